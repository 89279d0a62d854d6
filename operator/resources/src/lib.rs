//! The operator's custom resources, in `sarsen.dev/v1alpha1`.
//!
//! [`SarsenCluster`] describes a database, [`SarsenNamespace`] the settings of one of its namespaces, and
//! [`SarsenDrill`] a deliberate failure. Constraints on a spec, or on a change to it, are CEL rules that the API server
//! enforces. The planner checks constraints that depend on other objects and reports them in the `SpecValid` condition.

#[cfg(test)]
mod admission;
mod backup;
mod cluster;
mod cold;
mod drill;
mod duration;
pub mod names;
mod namespace;
mod schema;
mod security;
mod sign_in;
mod status;
mod template;

pub use backup::*;
pub use cluster::*;
pub use cold::Cold;
pub use drill::*;
pub use duration::{Grace, Span};
pub use namespace::*;
pub use schema::crds;
pub use security::*;
pub use sign_in::*;
pub use status::*;
pub use template::Template;

/// The API group, which is also the prefix of labels and annotations.
pub const GROUP: &str = "sarsen.dev";
