//! Raft consensus, which orders the commands of the control plane.
//!
//! ```text
//!   tick, receive, propose, read, change, persisted            Effect::{Persist, Send, Commit, Restore, Read, …}
//!  ─────────────────────────────────────────────────► Member ─────────────────────────────────────────────────►
//!                                                   (no I/O, no clock)                     Persist goes to │
//!                                                                                           a Store ◄──────┘
//! ```
//!
//! A [`Member`] returns effects, and its owner performs them in order. A [`Store`] writes the records of
//! [`Effect::Persist`] to a dedicated segment log (layout in `docs/format/raft.md`). Only this module depends on the
//! Raft library; elsewhere, messages and records are opaque bytes.
//!
//! Invariants:
//!
//! * A vote or an acknowledgement of entries is sent only after [`Member::persisted`] confirms the records behind it.
//!   The member waits for at most one `Persist` at a time.
//! * Commands are delivered in order, once each per `Member` instance. After a restart, delivery begins with the latest
//!   snapshot ([`Effect::Restore`]) and repeats all later commands. The state machine persists nothing itself, so there
//!   is no second applied index that could disagree with the log.
//! * A member is identified by an id and a random incarnation, which is stored in the first record of its log. A node
//!   that loses its log needs a new incarnation, which existing members reject, so it must rejoin under a new id.
//! * Timeouts derive from the seed in [`Options`], so the same inputs give the same effects.

mod history;
mod member;
mod message;
mod record;
mod store;
mod voters;

pub use member::{Change, Dropped, Effect, Member, Membership, Options};
pub use message::Refused;
pub use record::{Batch, Durable, Identity};
pub use store::{Error, Store};
pub use voters::{Candidate, Step, choose_voters};

#[cfg(test)]
mod tests;
