//! The error of all database operations.

use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading or storing samples failed, or exceeded a limit.
    #[error(transparent)]
    Data(#[from] model::Error),
    /// A PromQL query is invalid or cannot be evaluated. Errors of its data are [`Error::Data`].
    #[error(transparent)]
    Query(query::Error),
    /// A write cannot be decoded. Nothing was stored.
    #[error(transparent)]
    Decode(#[from] ingest::Refusal),
    /// The control plane rejected a command, or did not confirm it.
    #[error(transparent)]
    Control(#[from] cluster_node::Error),
    /// A limit is temporarily reached. `key` is its configuration key.
    #[error("{message}")]
    Overloaded { message: String, key: &'static str, retry_after_s: u32 },
    /// A request is too large for a limit of its namespace. `key` is the setting.
    #[error("{message}")]
    NamespaceLimit { message: String, key: &'static str },
    /// `key` is the parameter or configuration key that set the timeout.
    #[error("query timed out after {} s (`{key}`)", timeout.as_secs_f64())]
    Timeout { timeout: Duration, key: &'static str },
    #[error("query was stopped by an administrator")]
    Stopped,
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// The request conflicts with the current state, and only the user can resolve that.
    #[error("{0}")]
    Conflict(String),
    /// The work panicked, and the panic hook has logged the details.
    #[error("internal error caused by a bug; the node's log has the details")]
    Panicked,
}

impl From<model::Denied> for Error {
    fn from(denied: model::Denied) -> Error {
        model::Error::from(denied).into()
    }
}

impl From<query::Error> for Error {
    fn from(error: query::Error) -> Error {
        match error {
            query::Error::Source(error) => Error::Data(error),
            error => Error::Query(error),
        }
    }
}

impl From<graphite::Error> for Error {
    fn from(error: graphite::Error) -> Error {
        match error {
            graphite::Error::Source(error) => Error::Data(error),
            graphite::Error::Invalid(message) => Error::Invalid(message),
        }
    }
}
