//! Functions that change only names.

use super::clamp_index;
use crate::arguments::Argument;
use crate::evaluator::Call;
use crate::parser::first_path;
use crate::series::Series;
use crate::{Result, invalid};
use go_regex::Search;

/// Maximum length that `aliasSub` may give a name in the worst case.
const SUBSTITUTED_BYTES_MAX: usize = 64 << 20;

/// Joins the given nodes of the path in the name of a series, and the values of the given tags.
pub fn key_of(series: &Series, nodes: &[Argument]) -> String {
    let path = first_path(&series.name).split(';').next().unwrap_or_default();
    let part = |node: &Argument| match node {
        Argument::Number(index) if index.value < 0.0 => path.rsplit('.').nth((-index.value) as usize - 1),
        Argument::Number(index) => path.split('.').nth(index.value as usize),
        Argument::Text(tag) => series.tags.get(*tag).map(String::as_str),
        _ => None,
    };
    Vec::from_iter(nodes.iter().map(|node| part(node).unwrap_or_default())).join(".")
}

pub fn alias_by_nodes(call: &Call) -> Result<Vec<Series>> {
    call.each(|series| series.alias(&key_of(series, call.arguments.all(1))))
}

/// Translates a replacement with references such as `\1` and `\g<name>` into the syntax of [`Search`].
fn template(replacement: &str) -> String {
    let mut template = String::new();
    let mut chars = replacement.chars();
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        let digits = rest.bytes().take(2).take_while(u8::is_ascii_digit).count();
        match c {
            '$' => template += "$$",
            '\\' if digits > 0 => {
                template += &format!("${{{}}}", &rest[..digits]);
                chars = rest[digits..].chars();
            }
            '\\' if let Some((group, tail)) =
                rest.strip_prefix("g<").and_then(|rest| rest.split_once('>')) =>
            {
                template += &format!("${{{group}}}");
                chars = tail.chars();
            }
            '\\' if rest.starts_with('\\') => template.extend(chars.next()),
            _ => template.push(c),
        }
    }
    template
}

pub fn substitute(call: &Call) -> Result<Vec<Series>> {
    let search = Search::new(call.arguments.text(1))?;
    let template = template(call.arguments.text(2));
    call.each(|series| {
        // There is at most one match at each position, and the groups of all matches do not overlap.
        let bytes_max = 2 * (series.name.len() + 1) * (template.len() + 1);
        if bytes_max > SUBSTITUTED_BYTES_MAX {
            return invalid("a name is too long for the replacement of `aliasSub`; shorten it with `alias` or `aliasByNode`");
        }
        let _memory = call.context.evaluator.account.reserve(bytes_max as u64)?;
        series.alias(&search.replace_all(&series.name, &template))
    })
}

/// Keeps the nodes from `start` up to `stop` of the text in the innermost parentheses. A `stop` of 0 means the end.
pub fn keep_nodes(call: &Call, start: i64, stop: i64) -> Result<Vec<Series>> {
    call.each(|series| {
        let name = series.name.clone();
        let inner = name.rfind('(').map_or(0, |at| at + 1)..name.find(')').unwrap_or(name.len());
        let nodes = Vec::from_iter(name.get(inner).unwrap_or_default().split('.'));

        let end = if stop == 0 { nodes.len() } else { clamp_index(stop, nodes.len()) };
        let kept = nodes.get(clamp_index(start, nodes.len())..end).unwrap_or_default().join(".");
        series.alias(kept.split(',').next().unwrap_or_default())
    })
}

/// Marks series for a way of drawing them. `length` is the argument that becomes part of the name, if any.
pub fn mark(call: &Call, length: Option<usize>) -> Result<Vec<Series>> {
    let function = call.function.name;
    let length = length.map(|index| call.arguments.number(index));
    call.each(|series| {
        series.tag(function, length.map_or("1".to_owned(), |length| length.to_string()))?;
        let rest = length.map(|length| format!(", {}", length.short())).unwrap_or_default();
        series.alias(&format!("{function}({}{rest})", series.name))
    })
}
