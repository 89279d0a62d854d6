//! The history of the cluster, as one node has observed it.

use crate::words::words;
use serde::{Deserialize, Serialize};

words! {
    /// The kind of an event.
    EventKind {
        /// The responding node started.
        Started = "started",
        /// A node joined the cluster.
        Joined = "joined",
        /// A node has not responded for long enough to count as down.
        Down = "down",
        /// A node that was down responds again.
        Returned = "returned",
        /// A node restarted before it counted as down.
        Restarted = "restarted",
        /// A node was declared lost, so its copies are rebuilt on other nodes.
        Lost = "lost",
        /// A node was permanently removed.
        Removed = "removed",
        /// The control plane has another leader, or none.
        Leader = "leader",
        /// A job started, was paused or resumed, or ended.
        Job = "job",
        /// Shard moves that belong to no job finished.
        Placement = "placement",
        /// The autopilot was paused or resumed.
        Autopilot = "autopilot",
        /// The verdict in the first line of the status changed.
        Verdict = "verdict",
    }
}

words! {
    /// The level at which an event is logged.
    EventLevel {
        /// The event is part of normal operation.
        Info = "info",
        /// The event is a failure, or the consequence of one.
        Warn = "warn",
    }
}

/// The response of `GET /api/v1/status/events`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Events {
    /// The most recent events since the responding node started, oldest first.
    pub events: Vec<Event>,
    /// The most recent acts of administrators at any node, oldest first. They outlast restarts.
    pub acts: Vec<crate::Act>,
}

/// A change in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Event {
    /// Position in the responding node's history, starting at 1 when the node starts.
    pub number: u64,
    /// Time at which the responding node recorded the event, in Unix milliseconds.
    pub time_ms: u64,
    pub kind: EventKind,
    pub level: EventLevel,
    /// The message, as in the node's log.
    pub text: String,
    /// Id of the node that the event is about.
    pub node: Option<String>,
    /// Id of the job that the event is about.
    pub job: Option<u64>,
}
