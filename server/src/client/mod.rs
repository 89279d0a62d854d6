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
pub mod tsdb;

/// How an answer is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Columns for people.
    Table,
    /// The data as the API gives it.
    Json,
}

/// Deserializes a response's `data` into an [`api`] type. JSON output should print the raw `data` instead, to preserve
/// fields added by newer nodes.
fn read<T: serde::de::DeserializeOwned>(data: &serde_json::Value) -> anyhow::Result<T> {
    T::deserialize(data)
        .map_err(|error| anyhow::anyhow!("the answer cannot be read: {error}; is it a Sarsen?"))
}
