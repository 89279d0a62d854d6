//! Senders whose data does not arrive.

use crate::words::words;
use serde::{Deserialize, Serialize};
use std::fmt;

words! {
    /// The reason why a sender's data was not stored.
    RefusalCause {
        /// The token, password or client certificate is missing, wrong or insufficient.
        Credentials = "credentials",
        /// The request was sent without TLS.
        Tls = "tls",
        /// A TLS handshake failed. The client need not be a sender.
        Handshake = "handshake",
        /// The URL is not that of a write route.
        Route = "route",
        /// The namespace does not exist.
        Namespace = "namespace",
        /// The headers, the parameters or the body are invalid.
        Format = "format",
        /// The request, or each of its samples, exceeds a limit.
        Limit = "limit",
        /// Some samples were rejected, and the others were stored.
        Samples = "samples",
        /// The sender has to wait for its namespace's rate, and loses nothing meanwhile. Only a problem lists this cause.
        Throttled = "throttled",
    }
}

/// The response of `GET /api/v1/status/senders`. It covers all nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Senders {
    /// The refusals of the last five minutes, lasting ones first.
    pub refused: Vec<Refusal>,
    pub silent: Vec<Silence>,
    /// The limits for which senders have to wait.
    pub throttled: Vec<crate::Problem>,
}

/// The recent refusals with one cause in one namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Refusal {
    pub cause: RefusalCause,
    /// Null if the requests were refused before their namespace was known.
    pub namespace: Option<String>,
    pub requests: u64,
    /// Time since the first request.
    pub first_seconds_ago: u64,
    /// Time since the last request.
    pub last_seconds_ago: u64,
    /// Whether the refusals keep recurring, unlike a stray request.
    pub lasting: bool,
    /// The most recent senders.
    pub senders: Vec<Client>,
    /// The path of the last request, or the protocol if it has none.
    pub route: String,
    /// The error that the last request got.
    pub error: String,
    pub fix: String,
}

/// A namespace whose senders have stopped.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Silence {
    pub namespace: String,
    /// Time since the last current sample arrived at any node.
    pub seconds: u64,
}

/// The identity of a client. It contains no secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Client {
    /// The IP address of the connection.
    pub address: String,
    /// The header `X-Forwarded-For`, which is not verified.
    pub forwarded_for: Option<String>,
    /// The name of the user, token or certificate, if it was accepted.
    pub user: Option<String>,
    /// The header `User-Agent`.
    pub agent: Option<String>,
    /// The uid of the Grafana dashboard that sent a query.
    pub dashboard: Option<String>,
    /// Whether this kind of sender repeats the refused request without end, so that its later samples wait.
    pub blocked: bool,
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{} at ", self.agent.as_deref().unwrap_or("a client"))?;
        if let Some(origin) = &self.forwarded_for {
            write!(f, "{origin} via ")?;
        }
        f.write_str(&self.address)?;
        if let Some(user) = &self.user {
            write!(f, " as `{user}`")?;
        }
        f.write_str(if self.blocked {
            " (blocked: it repeats the request, and its later samples wait)"
        } else {
            ""
        })
    }
}

impl Refusal {
    /// Describes the consequence for the senders.
    pub fn effect(&self) -> &'static str {
        match self.cause {
            RefusalCause::Handshake => "TLS handshakes fail",
            RefusalCause::Samples => "some samples are rejected",
            RefusalCause::Throttled => "writes have to wait",
            _ if self.senders.iter().any(|sender| sender.blocked) => {
                "writes are refused, and a sender is blocked"
            }
            _ => "writes are refused, and their samples are lost",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let senders = Vec::from_iter(self.senders.iter().map(Client::to_string));
        let to = if senders.len() > 1 { ", most recently to" } else { " to" };
        write!(f, "{}{to} {}", senders.join(", "), self.route)?;
        if let Some(namespace) = &self.namespace {
            write!(f, " in `{namespace}`")?;
        }
        write!(f, ": {}; {}", self.error, self.fix)
    }
}
