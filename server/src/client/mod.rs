//! Implementations of the client subcommands.

mod autopilot;
pub mod cluster;
pub mod deletion;
mod http;
pub mod jobs;
pub mod ns;
mod operation;
pub mod profile;
pub mod query;
pub mod snapshot;
pub mod status;
mod table;
mod tls;
pub mod tsdb;

use crate::terminal::escaped;
use serde_json::Value;

/// How an answer is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Columns for people.
    Table,
    /// The data as the API gives it.
    Json,
}

/// Deserializes a response's `data` into an [`api`] type for display: control characters in its strings are escaped.
/// JSON output should print the raw `data` instead, to preserve its strings and the fields added by newer nodes.
fn read<T: serde::de::DeserializeOwned>(data: &Value) -> anyhow::Result<T> {
    T::deserialize(printable(data))
        .map_err(|error| anyhow::anyhow!("the answer cannot be read: {error}; is it a Sarsen?"))
}

fn printable(value: &Value) -> Value {
    match value {
        Value::String(text) => escaped(text).into(),
        Value::Array(items) => items.iter().map(printable).collect(),
        Value::Object(fields) => fields.iter().map(|(key, value)| (escaped(key), printable(value))).collect(),
        other => other.clone(),
    }
}
