//! Hinted handoff: stores the writes that a node missed and delivers them when it is back.
//!
//! ```text
//! <data>/cluster/hints/<node>/     one segment log per target node
//! record := at:i64  sections       time of the missed write in ms; existing series by number, new series by labels
//! ```
//!
//! Hints only speed up convergence; repair guarantees it. Hints are therefore limited in size and age, are dropped
//! oldest first, and never count as an acknowledgement. The [`Store`] keeps them on disk, and one [`Replay`] per target
//! node schedules their delivery. A segment is deleted once all its hints are delivered or discarded.
//! `docs/format/hints.md` describes the bytes.

pub mod delivery;
mod numbers;
mod replay;
mod store;
#[cfg(test)]
mod tests;

pub use replay::{Effect, Event, Replay, Replayed, Situation};
pub use store::{Chunk, Counts, Hint, Options, Store};
