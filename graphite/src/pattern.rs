//! Patterns of paths: `*`, `?`, `[a-c]` and `{a,b}` within a node, and `**` for any number of nodes.
//!
//! A pattern becomes one regular expression, so braces are never expanded.

use crate::{Result, invalid};
use model::labels::METRIC_NAME;
use model::{Account, MatchOp, Matcher};

/// Maximum nesting of braces.
const BRACE_DEPTH_MAX: usize = 8;
/// Maximum number of alternatives in all braces of a pattern.
const ALTERNATIVES_MAX: usize = 10_000;

#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    pub regex: String,
    /// The only path that matches, if there are no wildcards.
    literal: Option<String>,
    /// The number of nodes, if all matching paths have the same.
    pub depth: Option<usize>,
}

impl Pattern {
    pub fn parse(text: &str) -> Result<Pattern> {
        let mut pattern = Pattern { regex: String::new(), literal: Some(String::new()), depth: Some(1) };
        let mut open_braces = 0;
        let mut alternatives = 0;
        let mut is_node_start = true;
        let mut rest = text.chars();

        while let Some(c) = rest.next() {
            let after = rest.as_str();
            match c {
                '*' if is_node_start && (after == "*" || after.starts_with("*.")) => {
                    pattern.push_wildcard(if after == "*" { ".+" } else { r"(?:[^.]+\.)*" });
                    pattern.depth = None;
                    rest.nth(1);
                    continue;
                }
                '*' => pattern.push_wildcard("[^.]*"),
                '?' => pattern.push_wildcard("[^.]"),
                '[' if let Some((class, tail)) = split_class(after) => {
                    pattern.push_wildcard(&class);
                    rest = tail.chars();
                }
                '{' => {
                    pattern.push_wildcard("(?:");
                    open_braces += 1;
                    alternatives += 1;
                }
                ',' if open_braces > 0 => {
                    pattern.push_wildcard("|");
                    alternatives += 1;
                }
                '}' if open_braces > 0 => {
                    pattern.push_wildcard(")");
                    open_braces -= 1;
                }
                _ => {
                    let c = if c == '\\' { rest.next().unwrap_or(c) } else { c };
                    if c == '.' {
                        pattern.depth = pattern.depth.filter(|_| open_braces == 0).map(|depth| depth + 1);
                    }
                    pattern.push_literal(c);
                }
            }
            is_node_start = c == '.';

            if open_braces > BRACE_DEPTH_MAX {
                return invalid(format!("braces are nested more than {BRACE_DEPTH_MAX} deep"));
            }
            if alternatives > ALTERNATIVES_MAX {
                return invalid(format!(
                    "the braces of a path have more than {ALTERNATIVES_MAX} alternatives; use `*`"
                ));
            }
        }

        if open_braces > 0 { invalid(format!("`{text:.100}` lacks a `}}`")) } else { Ok(pattern) }
    }

    fn push_wildcard(&mut self, regex: &str) {
        self.regex += regex;
        self.literal = None;
    }

    fn push_literal(&mut self, c: char) {
        regex_syntax::escape_into(c.encode_utf8(&mut [0; 4]), &mut self.regex);
        if let Some(literal) = &mut self.literal {
            literal.push(c);
        }
    }

    /// Returns the matcher for the series with a matching path.
    pub fn matcher(&self, account: &Account) -> Result<Matcher> {
        Ok(match &self.literal {
            Some(path) => Matcher::equal(METRIC_NAME, path),
            None => Matcher::within(METRIC_NAME.to_owned(), MatchOp::Matches, self.regex.clone(), account)?,
        })
    }
}

/// Translates the class that follows a `[`, and returns the text after it. Returns `None` if the node has no `]`.
fn split_class(text: &str) -> Option<(String, &str)> {
    let (negation, text) = text.strip_prefix('!').map_or(("", text), |text| ("^.", text));
    let (end, last) = text.char_indices().find(|&(at, c)| c == '.' || at > 0 && "[]".contains(c))?;
    if last != ']' {
        return None;
    }

    let is_range = |at: usize| at > 0 && at + 1 < end;
    let member = |(at, c): (usize, char)| match c {
        '-' if is_range(at) => c.to_string(),
        _ => regex_syntax::escape(&c.to_string()),
    };
    let members: String = text[..end].char_indices().map(member).collect();
    Some((format!("[{negation}{members}]"), &text[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_stay_within_a_node_except_the_double_star() {
        for (text, matching, others) in [
            ("a.*.c", "a.b.c a..c", "a.b.b.c a.c"),
            ("a?.[b-d]x", "a1.cx", "a.cx a1.ex a..cx"),
            ("[!a-]", "b", "a - ."),
            ("{a,b{c,d}*}.e", "a.e bc.e bdx.e", "b.e ax.e"),
            ("a.**.c", "a.c a.b.c a.b.b.c", "a.bc"),
            ("a.**", "a.b a.b.c", "a"),
            (r"a\*.\{b\}.[*]", "a*.{b}.*", "ax.b.x"),
            ("a[.b]+", "a[.b]+", "ab"),
        ] {
            let matcher = Pattern::parse(text).unwrap().matcher(&Account::default()).unwrap();
            assert!(matching.split(' ').all(|path| matcher.matches(path)), "{text}");
            assert!(!others.split(' ').any(|path| matcher.matches(path)), "{text}");
        }
    }

    #[test]
    fn depth_is_known_unless_it_varies() {
        let depth = |text| Pattern::parse(text).unwrap().depth;
        assert_eq!(["*", "a.{b,c}.*", "a.**", "{a.b,c}"].map(depth), [Some(1), Some(3), None, None]);
    }
}
