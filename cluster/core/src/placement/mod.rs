//! Assigns shards to nodes, as a pure function of the current placement, the nodes and the policy.
//!
//! ```text
//!   placement + nodes + policy ── compute ──▶ Target ── plan ──▶ moves, each with its reason
//!       ▲                                        │                  │
//!       └──────── adopt (no data yet) ───────────┘                  │
//!       └──────── begin, cut over, finish (or cancel): `Placement::change` ─┘
//! ```
//!
//! [`compute`] guarantees the following, in order of priority (details in `docs/design/placement.md`):
//!
//! 1. Every shard has as many replicas as the replication factor, or one per node if there are fewer nodes.
//! 2. A shard's replicas are spread over failure domains as widely as possible, top level first ([`spread`]).
//! 3. Every node and domain holds its fair share by capacity, rounded down or up ([`share`]).
//! 4. Subject to the above, the number of new replicas is minimal ([`flow`] proves it).
//! 5. The result is deterministic and independent of the order of the nodes.
//!
//! Room overrides 2 to 4: [`compute_within`] gives no replica to a node without [`room`] for its bytes or its series.
//!
//! This module uses no clock, randomness, files or network.

mod codec;
mod error;
mod flow;
mod node;
mod plan;
mod room;
mod share;
mod spread;
mod table;
mod target;
mod tree;

#[cfg(test)]
mod tests;

pub use error::Error;
pub use node::{Domain, Node, NodeId, NodeState, Policy};
pub use plan::{Move, Plan, Reason, plan};
pub use room::{Forecast, Resource, Room, Shortage, Space};
pub use table::{Change, Phase, Placement, Replica, ReplicaState, readable};
pub use target::{Load, Target, compute, compute_within};
