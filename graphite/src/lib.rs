//! Graphite's query language, evaluated on a [`model::Source`].
//!
//! ```text
//! target ─► parser ─► Expr ─► functions, at full resolution ─► `maxDataPoints` ─► Series
//!                              └─ fetch: pattern or tags ─► matchers ─► samples ─► step ─► slots
//! ```
//!
//! A path is a metric name, and tags are labels. Names, times and values are those of graphite-web 1.1.10, except for the
//! differences that `docs/use/graphite.md` lists.
//!
//! This crate is pure: it uses no files, sockets, system clocks or threads.

mod arguments;
mod evaluator;
mod fetch;
mod find;
mod functions;
mod number;
mod parser;
mod pattern;
mod reducer;
mod series;
mod steps;
mod tags;
#[cfg(test)]
mod tests;
pub mod time;

pub use evaluator::{Evaluator, Options, Render};
pub use find::Node;
pub use functions::describe_functions;
pub use parser::check_target;
pub use series::Series;
pub use steps::{Steps, parse_step};

/// The release of graphite-web whose behavior this crate has.
pub const VERSION: &str = "1.1.10";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is wrong, or exceeds a fixed bound.
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Source(#[from] model::Error),
}

impl From<model::Denied> for Error {
    fn from(denied: model::Denied) -> Error {
        Error::Source(denied.into())
    }
}

impl From<go_regex::Error> for Error {
    fn from(error: go_regex::Error) -> Error {
        match error {
            go_regex::Error::Account(denied) => denied.into(),
            go_regex::Error::Invalid { what, text } => {
                Error::Invalid(format!("invalid pattern: {what}: `{text:.100}`"))
            }
        }
    }
}

type Result<T, E = Error> = std::result::Result<T, E>;

fn invalid<T>(message: impl Into<String>) -> Result<T> {
    Err(Error::Invalid(message.into()))
}
