//! Regular expressions with the syntax and semantics of Go's `regexp` package, as Prometheus uses it: anchored at both
//! ends, with `.` matching newlines.

mod alphabet;
mod anchored;
mod automaton;
mod class;
mod factor;
mod parse;
mod rewrite;
#[cfg(test)]
mod tests;
mod words;

pub use anchored::{Anchored, Table};
pub use rewrite::Rewrite;

/// An invalid expression. The message matches Go's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {what}: `{text}`")]
pub struct Error {
    what: &'static str,
    text: String,
}

impl Error {
    fn new(what: &'static str, text: &str) -> Error {
        Error { what, text: text.to_owned() }
    }

    fn too_large(expression: &str) -> Error {
        Error::new("expression too large", expression)
    }
}
