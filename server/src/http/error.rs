//! The API error type, and the single mapping from internal errors to HTTP statuses.

use super::Rejected;
use super::attempt::ErrorText;
use super::json::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cluster_control::ControlError;
use cluster_core::state::{Fault, Refusal};

/// `errorType` of Prometheus's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    BadData,
    Execution,
    Canceled,
    Timeout,
    Internal,
    NotFound,
    Conflict,
    Unavailable,
    Unauthorized,
    Forbidden,
}

impl Kind {
    /// Returns the `errorType` string and the HTTP status code.
    pub fn wire(self) -> (&'static str, u16) {
        match self {
            Kind::BadData => ("bad_data", 400),
            Kind::Execution => ("execution", 422),
            Kind::Canceled => ("canceled", 499),
            Kind::Timeout => ("timeout", 503),
            Kind::Internal => ("internal", 500),
            Kind::Unauthorized => ("unauthorized", 401),
            Kind::Forbidden => ("forbidden", 403),
            Kind::NotFound => ("not_found", 404),
            // The request conflicts with the current state, and only the user can resolve that.
            Kind::Conflict => ("conflict", 409),
            // Prometheus returns 500 here. Sarsen guarantees 503 for temporary conditions such as startup, overload or
            // a missing majority.
            Kind::Unavailable => ("unavailable", 503),
        }
    }
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub kind: Kind,
    /// Overrides the default status of `kind`, for example with 413.
    pub status: Option<StatusCode>,
    pub message: String,
    pub retry_after_s: Option<u32>,
    /// Reason label for the rejection metric, if a limit or the node's state caused the error.
    pub rejected: Option<Rejected>,
    /// For a command that timed out: `not_committed`, or `unknown` if it may still take effect.
    pub outcome: Option<&'static str>,
}

impl ApiError {
    pub fn new(kind: Kind, message: impl Into<String>) -> ApiError {
        ApiError {
            kind,
            status: None,
            message: message.into(),
            retry_after_s: None,
            rejected: None,
            outcome: None,
        }
    }

    pub fn bad_data(message: impl Into<String>) -> ApiError {
        ApiError::new(Kind::BadData, message)
    }

    /// Creates a 400 error for an invalid parameter, worded as in Prometheus.
    pub fn parameter(name: &str, message: impl std::fmt::Display) -> ApiError {
        ApiError::bad_data(format!("invalid parameter \"{name}\": {message}"))
    }

    /// Rewords a 400 error as one about the parameter `name`. Other errors stay as they are.
    pub fn in_parameter(self, name: &str) -> ApiError {
        if self.kind == Kind::BadData { ApiError::parameter(name, self.message) } else { self }
    }

    /// Creates a 413 error that names the limit, its value and its configuration key.
    pub fn too_large(what: &'static str, key: &'static str, max: u64, got: u64) -> ApiError {
        ApiError {
            status: Some(StatusCode::PAYLOAD_TOO_LARGE),
            ..ApiError::bad_data(model::Error::Limit { what, key, max, got }.to_string()).by(Rejected(key))
        }
    }

    /// Attaches the reason under which the rejection metric counts this error.
    pub fn by(self, rejected: Rejected) -> ApiError {
        ApiError { rejected: Some(rejected), ..self }
    }

    /// Creates a 503 error with a `Retry-After` header.
    pub fn busy(reason: impl Into<String>, retry_after_s: u32) -> ApiError {
        ApiError { retry_after_s: Some(retry_after_s), ..ApiError::new(Kind::Unavailable, reason) }
    }

    pub fn status(&self) -> StatusCode {
        self.status.unwrap_or_else(|| StatusCode::from_u16(self.kind.wire().1).expect("BUG: not a status"))
    }
}

impl Rejected {
    /// Returns the rejection reason for a database error. Corruption, I/O errors and cancellation are not rejections.
    pub fn of(error: &model::Error) -> Option<Rejected> {
        use model::Error::*;
        match error {
            Limit { key, .. } => Some(Rejected(key)),
            Busy(model::Busy::SeriesRate) => Some(Rejected("limits.series_created_rate_max")),
            Busy(model::Busy::NoLeaderForFirstWrite | model::Busy::NoLeaderForFirstRead) => {
                Some(Rejected::UNAVAILABLE)
            }
            Busy { .. } => Some(Rejected("busy")),
            ReadOnly { .. } => Some(Rejected("read_only")),
            Unavailable { .. } | Cold { .. } => Some(Rejected::UNAVAILABLE),
            SeriesRejected(_) | Corrupt { .. } | Io { .. } | Canceled => None,
        }
    }
}

impl From<model::Denied> for ApiError {
    fn from(denied: model::Denied) -> ApiError {
        model::Error::from(denied).into()
    }
}

impl From<model::Error> for ApiError {
    fn from(error: model::Error) -> ApiError {
        use model::Error::*;
        let message = error.to_string();
        let rejected = Rejected::of(&error);
        let error = match error {
            Limit { .. } | SeriesRejected(_) => ApiError::new(Kind::Execution, message),
            Busy(cause) => ApiError::busy(message, cause.retry_after_s()),
            ReadOnly { .. } => ApiError::busy(message, 60),
            Unavailable { .. } | Io { .. } | Cold { .. } => ApiError::busy(message, 5),
            Corrupt { .. } => ApiError::new(Kind::Internal, message),
            Canceled => ApiError::new(Kind::Canceled, message),
        };
        ApiError { rejected, ..error }
    }
}

impl From<database::Error> for ApiError {
    fn from(error: database::Error) -> ApiError {
        use database::Error::*;
        let message = error.to_string();
        match error {
            Data(error) => error.into(),
            Control(error) => error.into(),
            Decode(refusal) if refusal.is_temporary() => ApiError::busy(message, 1).by(Rejected("busy")),
            Decode(refusal) => {
                ApiError { rejected: refusal.limit.map(Rejected), ..ApiError::bad_data(message) }
            }
            Query(query::Error::Parse(_)) => ApiError::parameter("query", message),
            Query(query::Error::BadData(_)) | Invalid(_) => ApiError::bad_data(message),
            Query(query::Error::Canceled) | Stopped => ApiError::new(Kind::Canceled, message),
            Query(_) => ApiError::new(Kind::Execution, message),
            Overloaded { key, retry_after_s, .. } => ApiError::busy(message, retry_after_s).by(Rejected(key)),
            NamespaceLimit { key, .. } => ApiError::new(Kind::Execution, message).by(Rejected(key)),
            Timeout { key, .. } => ApiError::new(Kind::Timeout, message).by(Rejected(key)),
            NotFound(_) => ApiError::new(Kind::NotFound, message),
            Conflict(_) => ApiError::new(Kind::Conflict, message),
            Panicked => ApiError::new(Kind::Internal, message),
        }
    }
}

impl From<cluster_node::Error> for ApiError {
    fn from(error: cluster_node::Error) -> ApiError {
        use cluster_node::Error;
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
            Error::Behind => ApiError::busy(message, 5),
            _ => ApiError::busy(format!("{message}; reads and writes are not affected"), 5),
        };
        ApiError { outcome: Some(outcome), ..busy }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut json = Json::default();
        json.raw("{\"status\":\"error\",\"errorType\":").string(self.kind.wire().0);
        json.raw(",\"error\":").string(&self.message);
        if let Some(outcome) = self.outcome {
            json.raw(",\"outcome\":").string(outcome);
        }
        json.raw("}");
        let mut response =
            (self.status(), [(header::CONTENT_TYPE, "application/json")], json.0).into_response();
        if let Some(rejected) = self.rejected {
            response.extensions_mut().insert(rejected);
        }
        if let Some(seconds) = self.retry_after_s {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if self.outcome == Some("unknown") {
            response.extensions_mut().insert(super::audit::Unconfirmed);
        }
        response.extensions_mut().insert(ErrorText(self.message));
        response
    }
}
