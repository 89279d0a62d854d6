//! The JSON types of Sarsen's own HTTP API. The server writes them; the command line, the operator and the web page
//! read them. The formats that Prometheus defines are not here.
//!
//! A response may come from a node of another version. Readers therefore ignore unknown fields, default missing fields
//! unless decisions depend on them, and parse unknown enum values as `Unknown`. Requests reject unknown fields, so that
//! a misspelled `dry_run` cannot change anything.

mod acts;
mod autopilot;
mod backups;
mod cardinality;
mod cluster;
mod cold;
mod data;
mod events;
mod gaps;
mod jobs;
mod loss;
mod namespaces;
mod node;
mod placement;
mod problems;
mod queries;
mod rollups;
mod rules;
#[cfg(test)]
mod schema;
mod senders;
mod usage;
mod user;
mod words;

pub use acts::*;
pub use autopilot::*;
pub use backups::*;
pub use cardinality::*;
pub use cluster::*;
pub use cold::*;
pub use data::*;
pub use events::*;
pub use gaps::*;
pub use jobs::*;
pub use loss::*;
pub use namespaces::*;
pub use node::*;
pub use placement::*;
pub use problems::*;
pub use queries::*;
pub use rollups::*;
pub use rules::*;
pub use senders::*;
pub use usage::*;
pub use user::*;

/// The header that marks a remote write as a copy of another database, which may include that database's state.
pub const IMPORT_HEADER: &str = "x-sarsen-import";

/// The code in the last error of a node that could not join at a member's address, if its disk is mounted and has no data.
pub const EMPTY_DISK: &str = "[empty-disk]";
