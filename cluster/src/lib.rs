//! Many nodes as one: which node holds which shard, and how that is agreed on.
//!
//! Only [`runtime`] and [`transport`] know threads, sockets and clocks. The simulator runs everything else as it ships.

pub mod bootstrap;
pub mod control;
pub mod faults;
pub mod hints;
pub mod jobs;
pub mod machine;
pub mod node;
pub mod placement;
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
