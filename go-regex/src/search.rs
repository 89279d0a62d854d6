//! Unanchored matching and replacement, for templates.

use super::Error;
use super::parse::parse;
use super::rewrite::split;
use regex_automata::meta::Regex;

/// Maximum size of the compiled expression.
const PROGRAM_BYTES_MAX: usize = 1 << 20;

/// An expression as Go compiles it by default: `.` does not match a newline.
pub struct Search {
    regex: Regex,
    /// The number and the name of each group.
    groups: Vec<[String; 2]>,
}

impl Search {
    pub fn new(expression: &str) -> Result<Search, Error> {
        let text = format!("(?-s){expression}");
        let parsed = parse(&text, &|_, _| true)?;
        let config = Regex::config().nfa_size_limit(Some(PROGRAM_BYTES_MAX)).dfa(false);
        let regex = Regex::builder()
            .configure(config)
            .build_from_hir(&parsed.hir)
            .map_err(|_| Error::too_large(expression))?;
        let groups =
            parsed.groups.iter().map(|(number, name)| [number.to_string(), name.to_string()]).collect();
        Ok(Search { regex, groups })
    }

    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// Replaces every match with a template like that of a [`Rewrite`](super::Rewrite).
    pub fn replace_all(&self, text: &str, template: &str) -> String {
        let template = split(template);
        let mut result = String::new();
        let mut end = 0;
        for found in self.regex.captures_iter(text) {
            let Some(whole) = found.get_group(0) else { continue };
            let group = |reference: &str| {
                let mut named = self
                    .groups
                    .iter()
                    .enumerate()
                    .filter(|(_, names)| names.iter().any(|name| name == reference));
                named.find_map(|(index, _)| found.get_group(index)).map_or("", |span| &text[span])
            };
            result += &text[std::mem::replace(&mut end, whole.end)..whole.start];
            result.extend(template.iter().map(|token| token.unwrap_or_else(group)));
        }
        result + &text[end..]
    }
}
