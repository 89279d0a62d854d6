//! The types and rules that all parts of the cluster share: placement, quorums, the replicated state and a node's view
//! of it. This crate does no I/O.

pub mod advice;
pub mod backups;
pub mod cold;
pub mod details;
pub mod duties;
pub mod expiry;
mod feature;
pub mod gaps;
pub mod headroom;
pub mod health;
pub mod jobs;
pub mod loss;
pub mod machine;
pub mod namespaces;
mod outcome;
pub mod pairs;
pub mod peer;
pub mod placement;
pub mod probe;
pub mod quorum;
pub mod rollups;
pub mod rules;
pub mod safety;
mod shares;
pub mod state;
pub mod stop;
pub mod usage;
pub mod view;
pub mod wire;

pub use feature::Feature;
