//! Quorum reads: presents the replicas of all shards as a single data source.
//!
//! ```text
//!   ClusterSource ─► Request ─► Select / Lookup ──► Coordinator        chooses replicas and counts the quorum
//!                                │        │
//!                  local replica ┘        └ requests ──► serve (on the peer) ──► the peer's replica
//!                    lazily, with a                      digests, or rows
//!                    digest per series
//!                         └──────── compared ─── differing series are fetched ──► Set
//! ```
//!
//! A majority read must see every acknowledged sample, but replicas are almost always identical. So one replica is read
//! lazily, as on a single node, and the others are compared with it as coarsely as possible: first by cached digests of
//! a shard over minutes or hours ([`summary`]), then, where those differ, by per-series digests. Rows are transferred
//! only for series that differ or are missing.
//!
//! [`Coordinator`] counts responses without looking at their content. [`Select`] and [`Lookup`] handle the content.
//! [`ClientRead`] retries them when the placement changes. [`ClusterSource`] performs the effects on the query's thread.
//! A wide aggregation is split into [`fragment`]s, and the owner of each runs such a read for its own shards.
//!
//! Invariants:
//!
//! - A response counts for a shard only if it is complete, has the same placement epoch, and comes from a replica that
//!   holds the shard undamaged.
//! - Rows are accepted only under series ids that this node computed from their labels.
//! - The number of bytes buffered from other nodes is bounded.

mod answer;
mod attempts;
mod coordinator;
mod digests;
mod executor;
pub mod fragment;
mod latency;
mod lookup;
mod own;
mod packed;
mod range_digests;
pub mod request;
mod select;
mod serve;
mod set;
mod source;
mod summary;
mod union;
mod wire;

#[cfg(test)]
mod tests;

pub use coordinator::{Answer, Coordinator, Event as Heard, FailureReason, Mode, Outcome, Plan, ReplicaRead};
pub use executor::{Blocking, Executor, Inbox, Post};
pub use latency::PeerLoad;
pub use lookup::Lookup;
pub use own::{Own, OwnAnswer, OwnAsk, OwnWork};
pub use range_digests::{RANGES_MAX, is_summarized_locally, local_digests};
pub use request::{ClientRead, Options, Shared};
pub use select::{Bounds, Effect, Event, Select};
pub use serve::{Emit, Stop, serve};
pub use set::Set;
pub use source::{Asker, ClusterSource, OWN_FAILURES_MAX};
pub use summary::{Summaries, SummaryRange};
pub use wire::{Body, FragmentRequest, Group, LookupKind, Question};
