//! Clustering: shard placement, the Raft control plane, replicated reads and writes, and repair.
//!
//! This crate runs a [`cluster_node`] on tokio and the [`cluster_transport`]. The simulator runs the same node without them.

pub mod runtime;
