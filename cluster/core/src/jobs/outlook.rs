//! The leader's progress estimates. They reach all nodes in heartbeat responses and are not part of the Raft log.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::job::Short;
use super::{ACTIVE_MAX, TEXT_BYTES_MAX};
use crate::layout;
use crate::placement::NodeId;
use model::Shard;

/// Progress of the block transfer for one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyProgress {
    pub shard: Shard,
    /// Bytes of blocks received so far.
    pub bytes_done: u64,
    /// Total bytes of blocks expected. `None` until the peers have listed their blocks.
    pub bytes_total: Option<u64>,
}

/// The remaining copy work, in total and per job, and the reasons why it is blocked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    /// Number of replicas still to create.
    pub copies: u64,
    /// Estimated bytes still to copy.
    pub bytes: u64,
    /// Recent copy rate, or 0 if unknown.
    pub bytes_per_s: u64,
    /// Progress of each active job.
    pub jobs: Vec<Progress>,
    /// Messages that explain blocked moves and suggest a remedy.
    pub waits: Vec<String>,
    /// Reason why a node that is past the timeout has not been declared lost. Empty if there is no such node.
    pub held: String,
    /// Progress of each node that is receiving replicas.
    pub filling: Vec<Filling>,
}

/// The remaining copy work for one destination node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filling {
    pub node: NodeId,
    /// Number of replicas still to create on the node.
    pub copies: u64,
    /// Estimated bytes still to copy.
    pub bytes: u64,
    /// Estimated seconds until completion at the current rate.
    pub eta_s: Option<u64>,
}

/// The progress of one job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub id: u64,
    /// Number of replicas still to create.
    pub copies: u64,
    /// Estimated bytes still to copy.
    pub bytes: u64,
    /// Completed fraction, in thousandths.
    pub permille: u32,
    /// Recent copy rate, or 0 if unknown.
    pub bytes_per_s: u64,
    /// Estimated seconds until completion at the current rate.
    pub eta_s: Option<u64>,
    /// Reason why the job is blocked, with a remedy. Empty if it is not blocked.
    pub waits: String,
}

impl Outlook {
    /// Maximum number of entries in `waits`.
    pub const WAITS_MAX: usize = 8;
    /// Maximum number of entries in `filling`.
    pub const FILLING_MAX: usize = 1024;

    /// Returns the remaining work for a node, or `None` if it is not receiving replicas.
    pub fn to(&self, node: NodeId) -> Option<&Filling> {
        self.filling.iter().find(|filling| filling.node == node)
    }

    /// Returns the progress of a job, or `None` if it is not active.
    pub fn of(&self, id: u64) -> Option<&Progress> {
        self.jobs.iter().find(|progress| progress.id == id)
    }

    fn is_bounded(&self) -> bool {
        self.jobs.len() <= ACTIVE_MAX
            && self.waits.len() <= Outlook::WAITS_MAX
            && self.filling.len() <= Outlook::FILLING_MAX
    }
}

layout! { struct CopyProgress { shard, bytes_done, bytes_total } }
layout! { struct Outlook { copies, bytes, bytes_per_s, jobs, waits: Short, held: Short, filling } if Outlook::is_bounded }
layout! { struct Filling { node, copies, bytes, eta_s: PlusOne } }
layout! { struct Progress { id, copies, bytes, permille, bytes_per_s, eta_s: PlusOne, waits: Short } }

/// Selects the wire encoding for an optional number: a varint that is 0 for `None`, or the number plus one.
struct PlusOne;

layout! {
    Option<u64> as PlusOne:
        |value, out| out.varint(value.map_or(0, |value| value.saturating_add(1))),
        |input| Ok(input.varint()?.checked_sub(1));
}

/// Truncates `text` to at most `TEXT_BYTES_MAX` bytes, at a character boundary.
pub fn cut(mut text: String) -> String {
    while text.len() > TEXT_BYTES_MAX {
        text.pop();
    }
    text
}
