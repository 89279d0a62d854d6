//! The subcommands that talk to a running node. They use only its HTTP API.

pub mod args;
mod autopilot;
mod backup;
mod bench;
mod check;
mod cluster;
mod csv;
mod deletion;
mod demo;
mod events;
mod gaps;
mod http;
pub mod import;
mod jobs;
mod loss;
pub mod names;
mod ns;
mod operation;
pub mod profile;
pub mod query;
mod relabel;
pub mod rules;
mod snapshot;
mod status;
pub mod table;
mod tls;
pub mod tsdb;
mod usage;

use args::Command;
use common::terminal::escaped;
use serde_json::Value;
use std::io::Write;
use std::process::ExitCode;

pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    let outcome = match command {
        Command::Demo { keep } => demo::run(keep),
        Command::Query(command) => query::run(command),
        Command::Status { check: true, remote } => return check::run(&remote.url),
        Command::Status { check: false, remote } => status::run(&remote),
        Command::Events(remote) => events::run(&remote),
        Command::Cluster(command) => cluster::run(command),
        Command::Jobs(command) => jobs::run(command),
        Command::Import(options) => import::run(&options),
        Command::Bench(options) => bench::run(&options),
        Command::Ns(command) => ns::run(command),
        Command::Backup(command) => backup::run(command),
        Command::Snapshot { to, remote } => snapshot::run(&remote, to.as_deref()),
        Command::Delete { selectors, between, namespace, dry_run, yes, remote } => {
            deletion::run(&selectors, &between, &namespace, (dry_run, yes), &remote)
        }
    };
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Aligned columns.
    Table,
    /// The JSON that the API returns.
    Json,
}

/// Prints `data` as one line of JSON.
fn print_json(data: &Value) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout().lock(), "{}", escaped(&data.to_string()))?)
}

/// Deserializes a response's `data` into an [`api`] type for display: control characters in its strings are escaped.
/// JSON output should print the raw `data` instead, to preserve its strings and the fields added by newer nodes.
fn read<T: serde::de::DeserializeOwned>(data: &Value) -> anyhow::Result<T> {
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
