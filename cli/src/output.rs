//! The format of the output, and the conversion of responses for it.

use common::terminal::escaped;
use serde_json::Value;
use std::io::Write;

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Aligned columns.
    Table,
    /// The JSON that the API returns.
    Json,
}

/// Prints `data` as one line of JSON.
pub fn print_json(data: &Value) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout().lock(), "{}", escaped(&data.to_string()))?)
}

/// Deserializes a response's `data` into an [`api`] type for display: control characters in its strings are escaped.
/// JSON output should print the raw `data` instead, to preserve its strings and the fields added by newer nodes.
pub fn read<T: serde::de::DeserializeOwned>(data: &Value) -> anyhow::Result<T> {
    T::deserialize(printable(data))
        .map_err(|error| anyhow::anyhow!("cannot parse the response: {error}; is this a Sarsen node?"))
}

fn printable(value: &Value) -> Value {
    match value {
        Value::String(text) => escaped(text).into(),
        Value::Array(items) => items.iter().map(printable).collect(),
        Value::Object(fields) => fields.iter().map(|(key, value)| (escaped(key), printable(value))).collect(),
        other => other.clone(),
    }
}
