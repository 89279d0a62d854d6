//! The client side of the command line.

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
