//! The control plane of one node: its Raft member, the replicated state, and the decisions based on them.
//!
//! ```text
//!   Tick, Message, Persisted, Request, Reply,                    Persist, Send, Call, Respond, Joined, Remember,
//!   Failed, Local, Read, Report, Seen, Lost, Unwelcome           View, Health, Done, Progress, Fatal
//!  ───────────────────────────────────────────► Controller ──────────────────────────────────────────────────►
//!                                              Member + State
//!
//!   start:  flags + identity + cluster/node + Raft log ── decide ──► Create | Join | Open | refused
//! ```
//!
//! The controller uses no I/O, clock or randomness of its own. Every node runs one, even in a single-node cluster.
//!
//! * **The leader** accepts proposals, chooses the voters, activates joining nodes, and replaces the placement while
//!   there is no data. It also collects heartbeats, declares silent or sick nodes lost ([`loss`]) and drives shard moves.
//! * **Followers** replicate the log, forward proposals to the leader, and send it a heartbeat every second.
//!
//! Invariants:
//!
//! * Without a leader, the last [`View`](cluster_core::view::View) remains in use. After a restart, the view is rebuilt from
//!   the local log without contacting a peer.
//! * The epochs of a process's views never decrease.
//! * A proposal is retried with the same token until its outcome is known or it times out. A command that is known
//!   to be committed is never reported as failed.
//! * A start is not registered while the node's registered process still answers.
//! * A member's address goes to another member only if that one answers there.
//! * A process stops if another start of its node is registered, since its data directory is then a copy or is stale.

mod autopilot;
mod compat;
mod controller;
mod event;
mod file;
pub mod fork;
mod health;
mod heartbeat;
mod jobs;
mod join;
pub mod loss;
mod meeting;
mod message;
mod proposal;
mod publish;
pub mod raft;
mod recovery;
mod start;
mod submit;

pub use controller::{ClusterParams, Controller, NodeParams};
pub use event::{
    CALL_TIMEOUT_MS, ControlError, CopyStatus, Effect, Event, NodeReport, Options, TICK_MS, Target,
};
pub use file::{Directory, Error, NodeFile, Phase, raft_dir};
pub use health::{COPIES_MAX, Copies, HealthEntry, Heard, Heartbeat, HeartbeatDetails};
pub use message::{Answer, Call};
pub use start::{Flags, Start, StartMode, decide, recover_state};

#[cfg(test)]
mod tests;
