//! The job record, the rules for conflicts between jobs, and the encoding.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::TEXT_BYTES_MAX;
use crate::layout;
use crate::placement::{Move, NodeId, Reason};
use crate::wire::{Malformed, Plain, Reader, Writer};
use std::fmt;

const VERSION: u8 = 1;

/// A durable cluster operation that outlives the client that requested it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// Incremented on every change. Commands must name the current revision (compare-and-swap).
    pub revision: u64,
    pub kind: Kind,
    pub stage: Stage,
    /// Unix time of the request in milliseconds, by the clock of the node that received it.
    pub created_ms: u64,
    /// Unix time at which the job ended, in milliseconds, or 0 while it is active.
    pub finished_ms: u64,
    /// The requester, for display.
    pub by: String,
    /// Number of replicas to create, as computed when the job started.
    pub copies: u64,
    /// Estimated total size of those replicas, in bytes.
    pub bytes: u64,
}

/// The operation that a job performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Gives a node its share of the replicas.
    Add(NodeId),
    /// Empties a node, which remains a member.
    Drain(NodeId),
    /// Empties a node and removes it permanently. A lost node is removed immediately and its replicas are rebuilt.
    Remove(NodeId),
    /// Combines [`Kind::Remove`] and [`Kind::Add`]: a node that holds little or no data takes over from another.
    Replace { old: NodeId, new: NodeId },
    /// Moves replicas to satisfy the failure domain spread and the fair shares.
    Rebalance,
    /// Changes the number of replicas per shard.
    ReplicationFactor { from: u8, to: u8 },
    /// Rebuilds the replicas of a lost node on other nodes.
    Heal(NodeId),
}

/// The status of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    Running,
    /// None of the job's moves start. Moves in progress run to completion.
    Paused,
    Done,
    /// The job was cancelled and reverted as far as possible.
    Cancelled,
    /// The job cannot complete, for the given reason.
    Failed(String),
}

/// A requested change of a job's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Stops starting the job's moves.
    Pause,
    Resume,
    /// Cancels the job and reverts it as far as possible.
    Cancel,
    /// Marks the job as done. Only the leader proposes this.
    Finish,
    /// Marks the job as failed, with the reason. Only the leader proposes this.
    Fail(String),
}

impl Kind {
    /// Returns the kind's short name.
    pub fn word(&self) -> &'static str {
        match self {
            Kind::Add(_) => "add",
            Kind::Drain(_) => "drain",
            Kind::Remove(_) => "remove",
            Kind::Replace { .. } => "replace",
            Kind::Rebalance => "rebalance",
            Kind::ReplicationFactor { .. } => "replication-factor",
            Kind::Heal(_) => "heal",
        }
    }

    /// Returns the node that the job moves replicas away from.
    pub fn leaving(&self) -> Option<NodeId> {
        match *self {
            Kind::Drain(node) | Kind::Remove(node) | Kind::Heal(node) | Kind::Replace { old: node, .. } => {
                Some(node)
            }
            Kind::Add(_) | Kind::Rebalance | Kind::ReplicationFactor { .. } => None,
        }
    }

    /// Returns the node that the job empties even if it is reachable. Unlike `leaving`, this excludes heal jobs.
    pub fn empties(&self) -> Option<NodeId> {
        self.leaving().filter(|_| !matches!(self, Kind::Heal(_)))
    }

    /// Returns the node that the job gives a share of the replicas.
    pub fn coming(&self) -> Option<NodeId> {
        match *self {
            Kind::Add(node) | Kind::Replace { new: node, .. } => Some(node),
            _ => None,
        }
    }

    /// Returns whether the move belongs to a job of this kind. A move may belong to several jobs.
    pub fn owns(&self, step: &Move) -> bool {
        let leaves = self.leaving().is_some_and(|node| step.from == Some(node));
        let comes = self.coming().is_some_and(|node| step.to == Some(node));
        let why = match self {
            Kind::Rebalance => matches!(
                step.reason,
                Reason::Crowded { .. }
                    | Reason::Missing { .. }
                    | Reason::Over { .. }
                    | Reason::Under { .. }
                    | Reason::MakesRoom(_)
            ),
            Kind::ReplicationFactor { .. } => {
                matches!(step.reason, Reason::TooFew { .. } | Reason::TooMany { .. })
            }
            _ => false,
        };
        leaves || comes || why
    }

    /// Returns whether this request, made for a lost node, continues the job `other` instead of starting a new job.
    pub fn is_lost_form_of(&self, other: &Kind) -> bool {
        match (self, other) {
            (Kind::Remove(node), Kind::Remove(old) | Kind::Replace { old, .. }) => node == old,
            (Kind::Replace { .. }, Kind::Replace { .. }) => self == other,
            _ => false,
        }
    }

    /// Returns whether this job supersedes `other`: both empty the same node, and this one removes it as lost or names
    /// a different replacement.
    pub fn supersedes(&self, lost: bool, other: &Kind) -> bool {
        let same = self.empties().is_some() && self.empties() == other.empties() && self != other;
        same && match (self, other) {
            (Kind::Replace { .. }, Kind::Replace { .. }) => true,
            (Kind::Replace { .. } | Kind::Remove(_), _) => lost,
            _ => false,
        }
    }

    /// Returns the reason why this job cannot start while `other` is active, or `None` if there is no conflict.
    ///
    /// The incoming node of another job may be replaced or removed, in case it fails. Other nodes then take its share.
    pub fn conflicts_with(&self, other: &Kind) -> Option<String> {
        let nodes = |kind: &Kind| [kind.leaving(), kind.coming()].into_iter().flatten().collect::<Vec<_>>();
        let replaces = matches!(self, Kind::Remove(_) | Kind::Replace { .. });
        let may = |node: NodeId| match self.leaving() == Some(node) {
            true if matches!(other, Kind::Heal(_)) => replaces,
            true => other.leaving() != Some(node) && (replaces || matches!(self, Kind::Heal(_))),
            false => false,
        };
        let common = nodes(self).into_iter().find(|node| nodes(other).contains(node) && !may(*node));
        match (self, other) {
            (Kind::Rebalance, Kind::Rebalance)
            | (Kind::ReplicationFactor { .. }, Kind::ReplicationFactor { .. }) => {
                Some("does the same".into())
            }
            _ => common.map(|node| format!("also involves node {node}")),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Add(node) => write!(f, "add {node}"),
            Kind::Drain(node) => write!(f, "drain {node}"),
            Kind::Remove(node) => write!(f, "remove {node}"),
            Kind::Replace { old, new } => write!(f, "replace {old} by {new}"),
            Kind::Rebalance => write!(f, "rebalance"),
            Kind::ReplicationFactor { from, to } => write!(f, "{to} copies instead of {from}"),
            Kind::Heal(node) => write!(f, "heal the copies of {node}"),
        }
    }
}

impl Stage {
    /// Returns the stage's short name.
    pub fn word(&self) -> &'static str {
        match self {
            Stage::Running => "running",
            Stage::Paused => "paused",
            Stage::Done => "done",
            Stage::Cancelled => "cancelled",
            Stage::Failed(_) => "failed",
        }
    }
}

impl Job {
    pub fn is_active(&self) -> bool {
        matches!(self.stage, Stage::Running | Stage::Paused)
    }

    /// Encodes the job without its revision, which the enclosing record stores.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        out.put(&self.kind);
        out.put(&self.stage);
        out.put(&self.created_ms);
        out.put(&self.finished_ms);
        out.put(&self.by);
        out.put(&self.copies);
        out.put(&self.bytes);
        out.0
    }

    /// Decodes the output of [`Job::encode`].
    pub(super) fn decode(revision: u64, bytes: &[u8]) -> Result<Job, Malformed> {
        let mut reader = Reader::new(bytes, "job");
        reader.version(VERSION)?;
        let (kind, stage) = reader.get()?;
        let (created_ms, finished_ms, by) = (reader.get()?, reader.get()?, short(&mut reader)?);
        let (copies, bytes) = reader.last()?;
        Ok(Job { revision, kind, stage, created_ms, finished_ms, by, copies, bytes })
    }
}

fn short(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    let text = reader.string()?;
    if text.len() > TEXT_BYTES_MAX { Err(reader.malformed()) } else { Ok(text) }
}

/// Selects the wire encoding for a string of at most `TEXT_BYTES_MAX` bytes.
pub(super) struct Short;

layout! {
    String as Short: |text, out| out.put(text), |input| short(input);
    Job as Plain:
        |job, out| out.put(&(job.revision, job.encode())),
        |input| Job::decode(input.varint()?, input.bytes()?);
}

layout! {
    enum Kind {
        1 => Add(node),
        2 => Drain(node),
        3 => Remove(node),
        4 => Replace { old, new },
        5 => Rebalance,
        6 => ReplicationFactor { from, to },
        7 => Heal(node),
    }
}

layout! { enum Stage { 0 => Running, 1 => Paused, 2 => Done, 3 => Cancelled, 4 => Failed(why: Short) } }
layout! { enum Step { 1 => Pause, 2 => Resume, 3 => Cancel, 4 => Finish, 5 => Fail(why: Short) } }
