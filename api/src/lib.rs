//! The JSON of Sarsen's own HTTP API, as types. The server writes them; the command line, the operator and the web page read them.
//!
//! An answer may come from a node of another version. So readers ignore unknown fields, take the default for a missing field unless
//! decisions depend on it, and read an unknown word as `Unknown`. Requests refuse unknown fields: a misspelt `dry_run` must not change anything.
//!
//! The formats that Prometheus defines are not here. The server writes those straight from its columns.

mod autopilot;
mod cardinality;
mod cluster;
mod data;
mod jobs;
mod namespaces;
mod node;
mod placement;
mod queries;
#[cfg(test)]
mod schema;
mod words;

pub use autopilot::*;
pub use cardinality::*;
pub use cluster::*;
pub use data::*;
pub use jobs::*;
pub use namespaces::*;
pub use node::*;
pub use placement::*;
pub use queries::*;
