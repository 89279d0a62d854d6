//! Clustering: shard placement, the Raft control plane, replicated reads and writes, and repair.
//!
//! Only [`runtime`] and [`transport`] use threads, sockets and clocks. The simulator runs all other code unchanged.

pub mod bootstrap;
pub mod control;
pub mod faults;
pub mod hints;
pub mod jobs;
pub mod machine;
pub mod node;
pub mod placement;
pub mod probe;
pub mod quorum;
pub mod raft;
pub mod read;
pub mod repair;
pub mod rows;
pub mod runtime;
pub mod safety;
pub mod state;
pub mod stop;
pub mod transport;
pub mod view;
pub mod wire;
pub mod write;

#[cfg(test)]
pub mod testing;
