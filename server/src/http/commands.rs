//! Sends commands to the control plane, and reports whether they were committed.

use super::error::{ApiError, Kind};
use crate::app::Database;
use axum::extract::FromRequestParts;
use axum::http::HeaderValue;
use axum::http::request::Parts;
use cluster::control::ControlError;
use cluster::node::Error;
use cluster::state::{Command, Fault, Outcome, Refusal};
use std::convert::Infallible;

/// The `Idempotency-Key` header, if the request has one. A command that is repeated with the same key applies once.
pub struct CommandId(Option<HeaderValue>);

impl<S: Sync> FromRequestParts<S> for CommandId {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<CommandId, Infallible> {
        Ok(CommandId(parts.headers.get("idempotency-key").filter(|key| !key.is_empty()).cloned()))
    }
}

impl CommandId {
    pub fn bytes(&self) -> Option<&[u8]> {
        self.0.as_ref().map(HeaderValue::as_bytes)
    }

    /// Proposes `command` and waits for its outcome.
    pub async fn propose(&self, db: &Database, command: Command) -> Result<Outcome, ApiError> {
        db.cluster.propose_once(self.bytes(), command).await.map_err(failed)
    }
}

/// Waits until this node has applied all committed commands, so that a request is not validated against a stale view.
pub async fn catch_up(db: &Database) -> Result<(), ApiError> {
    db.cluster.catch_up().await.map_err(failed)
}

/// Converts a control plane error to an API error.
pub fn failed(error: Error) -> ApiError {
    let (outcome, message, cause) = match &error {
        Error::Unconfirmed(cause) => ("unknown", error.to_string(), &**cause),
        _ => ("not_committed", format!("this request changed nothing: {error}"), &error),
    };
    let busy = match cause {
        Error::Control(ControlError::Refused(Refusal { fault, text })) => {
            return match fault {
                Fault::NotFound => ApiError::new(Kind::NotFound, text),
                Fault::Conflict => ApiError::new(Kind::Conflict, text),
                Fault::Invalid | Fault::Limit | Fault::Directory(_) => ApiError::bad_data(text),
            };
        }
        Error::Refused(stop) => return ApiError::new(Kind::Internal, stop.to_string()),
        Error::Control(ControlError::NoMajority { .. }) => ApiError::busy(message, 60),
        _ => ApiError::busy(format!("{message}; reads and writes go on meanwhile"), 5),
    };
    ApiError { outcome: Some(outcome), ..busy }
}
