//! HTTP responses to write requests.

use crate::remote_write::Protocol;
use crate::store::{Counted, Stored};
use model::Error;

/// An error that rejects a whole request, so that none of it is stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    pub status: u16,
    /// A description of the problem and how to fix it.
    pub message: String,
    /// The configuration key of the exceeded limit, if any.
    pub limit: Option<&'static str>,
}

impl Refusal {
    /// Creates a refusal that is not caused by a limit.
    pub fn new(status: u16, message: impl Into<String>) -> Refusal {
        Refusal { status, message: message.into(), limit: None }
    }

    /// Creates the refusal for memory that a request's account denied.
    pub fn of_account(error: model::Denied) -> Refusal {
        let status = if matches!(error, model::Denied::Limit { .. }) { 400 } else { 503 };
        Refusal { status, message: error.to_string(), limit: Some(resources::memory::KEY) }
    }

    /// Returns whether the same request can succeed later.
    pub fn is_temporary(&self) -> bool {
        self.status == 503
    }

    pub(crate) fn bad(message: impl Into<String>) -> Refusal {
        Refusal::new(400, message)
    }
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: u16,
    /// Protocol-specific headers. The server adds the content type and length.
    pub headers: Vec<(&'static str, String)>,
    /// Plain text, empty for success.
    pub body: String,
}

/// Default `Retry-After` delay in seconds, for errors that do not specify a delay.
const RETRY_AFTER_S: u32 = 5;

impl Reply {
    /// Returns the response for a request whose accepted samples are durable. `protocol` is `None` for imported text.
    ///
    /// Senders drop a request after 4xx and retry it after 5xx, so a permanent problem is always 400. Status 204 means
    /// that everything was stored: unlike Prometheus, Sarsen also reports invalid label sets in remote write 1.
    pub fn stored(protocol: impl Into<Option<Protocol>>, stored: &Stored) -> Reply {
        let protocol = protocol.into();
        let body = stored.problems.text();
        Reply {
            status: if body.is_empty() { 204 } else { 400 },
            headers: written(protocol, stored.written),
            body,
        }
    }

    /// Returns the response for a request rejected as a whole. `protocol` is `None` if unknown or for imported text.
    pub fn refused(protocol: impl Into<Option<Protocol>>, refusal: &Refusal) -> Reply {
        Reply {
            status: refusal.status,
            headers: written(protocol.into(), Counted::default()),
            body: refusal.message.clone(),
        }
    }

    /// Returns the response for a sink error. An error that is transient, or that an administrator can fix, is 503 so
    /// that the sender keeps the samples and retries.
    pub fn failed(protocol: impl Into<Option<Protocol>>, error: &Error) -> Reply {
        let (status, retry_after_s) = match error {
            Error::Busy(cause) => (503, Some(cause.retry_after_s())),
            Error::ReadOnly { .. }
            | Error::Unavailable { .. }
            | Error::Io { .. }
            | Error::Cold { .. }
            | Error::Canceled => (503, Some(RETRY_AFTER_S)),
            Error::Corrupt { .. } => (500, None),
            Error::Limit { .. } | Error::SeriesRejected(_) => (400, None),
        };
        let mut headers = written(protocol.into(), Counted::default());
        headers.extend(retry_after_s.map(|s| ("Retry-After", s.to_string())));
        Reply { status, headers, body: error.to_string() }
    }
}

/// Returns the remote write 2 count headers. Senders treat a success with missing or all-zero counts as a failure.
fn written(protocol: Option<Protocol>, counted: Counted) -> Vec<(&'static str, String)> {
    if protocol != Some(Protocol::V2) {
        return Vec::new();
    }
    vec![
        ("X-Prometheus-Remote-Write-Samples-Written", counted.samples.to_string()),
        ("X-Prometheus-Remote-Write-Histograms-Written", counted.histograms.to_string()),
        ("X-Prometheus-Remote-Write-Exemplars-Written", counted.exemplars.to_string()),
    ]
}
