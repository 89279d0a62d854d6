//! Selectors as text in settings and files. Unlike those in queries, they need no matcher that excludes the empty string.

use model::Matcher;
use query::ast::Kind;

pub(crate) fn print(selector: &[Matcher]) -> String {
    format!("{{{}}}", selector.iter().map(Matcher::to_string).collect::<Vec<_>>().join(","))
}

/// Parses a selector. The error is a message for the user.
pub fn parse(text: &str) -> Result<Vec<Matcher>, String> {
    // The parser demands a matcher that excludes the empty string, so one is added and removed again.
    let extended = text.strip_prefix('{').map(|rest| format!("{{a='a',{rest}"));
    match query::parser::parse(extended.as_deref().unwrap_or(text)).map(|expr| expr.kind) {
        Ok(Kind::Vector(mut found)) if found.offset.is_none() && found.at.is_none() => {
            Ok(found.matchers.split_off(extended.is_some().into()))
        }
        Ok(_) => Err(format!("`{text}` is not a selector such as {{env=\"dev\"}}")),
        Err(error) => Err(format!("`{text}` is not a selector: {}", error.message)),
    }
}
