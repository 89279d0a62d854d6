//! Regular expressions with the syntax and semantics of Go's `regexp` package, as Prometheus uses it: anchored at both
//! ends, with `.` matching newlines.

mod alphabet;
mod anchored;
mod automaton;
mod class;
mod factor;
mod parse;
mod rewrite;
mod search;
#[cfg(test)]
mod tests;
mod words;

pub use anchored::{Anchored, Table};
pub use rewrite::Rewrite;
pub use search::Search;

/// The reason why an expression cannot be compiled.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The expression is invalid. The message matches Go's.
    #[error("error parsing regexp: {what}: `{text}`")]
    Invalid { what: &'static str, text: String },
    /// The request's account refused the memory.
    #[error(transparent)]
    Account(#[from] resources::memory::Denied),
}

impl Error {
    fn new(what: &'static str, text: &str) -> Error {
        Error::Invalid { what, text: text.to_owned() }
    }

    fn too_large(expression: &str) -> Error {
        Error::new("expression too large", expression)
    }
}
