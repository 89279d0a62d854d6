//! The error of all backup operations.

use cluster_control::ControlError;

impl From<model::Denied> for Error {
    fn from(denied: model::Denied) -> Error {
        model::Error::from(denied).into()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// The request conflicts with the current state, and only the user can resolve that.
    #[error("{0}")]
    Conflict(String),
    /// An object is missing, or fails its checksum or digest.
    #[error("{object} {why}")]
    Damaged { object: String, why: String },
    /// The location is unreachable or busy.
    #[error("cannot use {location}: {why}")]
    Store { location: String, why: String },
    /// This node lacks the credentials, the rights or the key for the location.
    #[error("cannot use {location}: {why}")]
    Denied { location: String, why: String },
    #[error(transparent)]
    Data(#[from] model::Error),
    #[error(transparent)]
    Control(#[from] cluster_node::Error),
}

impl Error {
    /// The job has ended, or the node is stopping.
    pub(crate) const STOPPED: Error = Error::Data(model::Error::Canceled);

    /// Returns whether the same operation can succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Error::Invalid(_)
            | Error::NotFound(_)
            | Error::Conflict(_)
            | Error::Damaged { .. }
            | Error::Denied { .. } => false,
            Error::Control(cluster_node::Error::Control(ControlError::Refused(_))) => false,
            // An object is missing or corrupt.
            Error::Data(model::Error::Cold { shard: Some(_), .. }) => false,
            Error::Store { .. } | Error::Data(_) | Error::Control(_) => true,
        }
    }
}

impl From<storage::Error> for Error {
    fn from(error: storage::Error) -> Error {
        Error::Data(error.into())
    }
}

impl From<disk::Error> for Error {
    fn from(error: disk::Error) -> Error {
        storage::Error::from(error).into()
    }
}
