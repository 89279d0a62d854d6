//! Clustering: shard placement, the Raft control plane, replicated reads and writes, and repair.
//!
//! This crate runs a [`node`] on tokio and the [`transport`], and re-exports the crates in its folder. The simulator
//! runs the same node without this crate and the transport.

pub mod runtime;

pub use cluster_control::{self as control, raft};
pub use cluster_core::{backups, gaps, health, namespaces, rules};
pub use cluster_core::{
    details, expiry, jobs, loss, machine, pairs, peer, placement, probe, quorum, safety, state, stop, view,
    wire,
};
pub use cluster_node as node;
pub use cluster_replication::{bootstrap, hints, read, repair, rows, write};
pub use cluster_transport as transport;
