//! A node of a cluster: its machines, wired together. The same code ships and runs in the simulator.
//!
//! ```text
//!   start ──► Starting ──► Boot ── serve(replica) ──► Node ── sink, source, propose, status
//!     │                                                │
//!     └─ the control plane and its log                 └─ repair, bootstrap, hints, calls of peers
//! ```
//!
//! Time, tasks, threads and peers are reached only through a [`performer::Performer`]. Of tokio it uses the channels and the biased
//! `select!`, which need no runtime.
//!
//! The control plane runs from [`start`] on: a node whose data takes minutes to open votes meanwhile, and declines everything else.
//! Stopping goes the other way: background work, connections, the control plane's log.
//!
//! Locks: those of [`Shared`] are held for a moment and alone. Only the two asynchronous ones are held across an `await`.

mod background;
mod bootstrap;
mod clocks;
mod control;
mod deletion;
mod founding;
mod hints;
mod options;
pub mod performer;
mod race;
mod repair;
mod serve;
mod shared;
mod sink;
mod source;
mod start;
mod status;
mod tasks;
#[cfg(test)]
mod tests;
mod write;

pub use hints::HintStatus;
pub use options::{Directory, Options, ReadOptions};
pub use serve::{Declined, Port, Respond, Serving};
pub use shared::Facts;
pub use start::{Boot, Handle, Starting, start};
pub use status::{Shards, Status};
pub use tasks::Task;
pub use write::{Witness, Write};

use crate::bootstrap::Notice;
use crate::control::{ControlError, Event, Sighting};
use crate::jobs;
use crate::placement::NodeId;
use crate::quorum::Consistency;
use crate::state::{Command, Outcome};
use crate::stop::{Reason, Stop};
use crate::view::{Health, View};
use control::Input;
use model::{Batch, Sink};
use parking_lot::Mutex;
use performer::Thread;
use shared::{Data, Shared};
use start::Running;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long leadership may take to go to another node before this one stops all the same.
const LEAVE_WITHIN_MS: u64 = 3_000;

/// Why a node cannot start, or cannot do what was asked.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The directory, the settings and the cluster do not fit together, or the disk fails.
    #[error(transparent)]
    Refused(#[from] Stop),
    /// The address for other nodes cannot be listened on.
    #[error(
        "cannot listen on {address} for other nodes: {why}; choose another address with --cluster-listen"
    )]
    Listen {
        /// What was asked for.
        address: String,
        /// The operating system's message.
        why: String,
    },
    /// The change was not made.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

impl Error {
    /// Of what kind this is where it keeps a node from starting.
    pub fn reason(&self) -> Reason {
        match self {
            Error::Refused(stop) => stop.reason,
            Error::Listen { .. } | Error::Control(_) | Error::Stopped => Reason::Other,
        }
    }
}

/// A node at work. Every method may be called from any thread.
pub struct Node {
    shared: Arc<Shared>,
    running: Mutex<Option<Running>>,
}

impl Node {
    /// The cluster as this node sees it now.
    pub fn view(&self) -> Arc<View> {
        self.shared.known_view()
    }

    fn data(&self) -> &Data {
        self.shared.open_data()
    }

    /// This node's id.
    pub fn me(&self) -> NodeId {
        self.view().me
    }

    /// Where it listens for other nodes.
    pub fn address(&self) -> String {
        self.shared.performer.address()
    }

    /// Where writes go. `None`: as durable as the namespace says.
    pub fn sink(&self, consistency: Option<Consistency>) -> Arc<dyn Sink> {
        Arc::new(sink::ClusterSink { shared: self.shared.clone(), consistency })
    }

    /// The first half of [`Sink::append`]. The simulator lets anything happen before the second, [`Write::append`].
    pub fn begin_write(
        &self,
        consistency: Option<Consistency>,
        batch: &Arc<Batch>,
        only: Option<&[u32]>,
    ) -> Write {
        Write::begin(&self.shared, consistency, batch, only)
    }

    /// Changes what is agreed on, through any node.
    ///
    /// # Errors
    /// When the change makes no sense, or no leader took it in time.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        self.shared.propose(command).await
    }

    /// Resolves when everything that was agreed on before now is in [`Node::view`].
    ///
    /// # Errors
    /// When no leader confirmed it in time.
    pub async fn catch_up(&self) -> Result<(), Error> {
        self.shared.ask_control(|token| Event::Read { token }).await.map(drop)
    }

    /// How the cluster and this node's part in it are.
    pub fn status(&self) -> Status {
        let view = self.view();
        let (transport, queues) = self.shared.performer.traffic();
        let health = self.shared.health.lock().clone();
        let outlook = self.shared.outlook.lock().clone();
        let repair = *self.data().repaired.lock();
        let (under, unavailable) = view.under_replicated();
        Status {
            shards: Shards {
                total: view.shards(),
                under_replicated: under as u32,
                unavailable: unavailable as u32,
                moving: view.placement.moving().count() as u32,
                min_copies: view.fewest_copies() as u32,
            },
            health: health.nodes,
            outlook,
            short_ms: self.shared.short_ms(),
            copies: health.copies,
            voters: health.voters,
            view,
            transport,
            queues,
            repair,
            hints: self.data().hints.status(),
            damage: self.data().replica.damage(),
            control_refused: self.shared.control_refusals(),
        }
    }

    /// What a job would do, as this node knows the cluster. Nothing is changed.
    ///
    /// # Errors
    /// When it would be refused, with the same words.
    pub async fn preview(&self, kind: jobs::Kind, lost: bool) -> Result<jobs::Preview, Error> {
        let state = self.shared.state().await?;
        let health = self.shared.health.lock().nodes.clone();
        let computed = self.shared.performer.run(Thread::Any, move || {
            let known: BTreeMap<NodeId, u64> =
                health.iter().map(|(node, seen)| (*node, seen.beat.report.data_bytes)).collect();
            let sizes = jobs::sizes(state.placement(), |node| known.get(&node).copied().unwrap_or(0));
            let size = |shard: model::Shard| sizes.get(usize::from(shard.0)).copied().unwrap_or(0);
            let is_away = |seen: &Sighting| seen.health == Health::Down;
            let away = health.iter().filter(|(_, seen)| is_away(seen)).map(|(node, _)| *node).collect();
            jobs::preview(&state, &kind, lost, &away, size)
        });
        Ok(computed.await??)
    }

    /// Bytes a second of blocks that a node takes from others, as this one is set up.
    pub fn copying_limit(&self) -> u64 {
        self.shared.options.bootstrap.bytes_per_s
    }

    /// Bytes a second of blocks that may be copied to this node, whatever the cluster allows besides; 0 for no limit.
    pub async fn limit_filling(&self, bytes_per_s: u64) {
        let _ = self.data().bootstrap.send(Notice::Rate { bytes_per_s }).await;
    }

    /// How long clients wait of late, and how long they do when nothing is copied: filling yields to them.
    pub async fn tell_latency(&self, latency: Duration, usual: Duration) {
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let _ = self
            .data()
            .bootstrap
            .send(Notice::Foreground { latency_us: us(latency), usual_us: us(usual) })
            .await;
    }

    /// How far filling is.
    pub fn filling(&self) -> crate::bootstrap::Progress {
        self.data().filled.lock().0
    }

    /// Resolves when the node must stop, with the reason and the way out: another process runs with a copy of the directory,
    /// the directory is an old copy, the node was removed, the control plane's log failed.
    pub async fn failed(&self) -> Stop {
        self.shared.failed().await
    }

    /// Prepares for a stop. Another node, if there is one, leads the control plane. Other nodes ask this one last. Returns when that is so, or after a while.
    pub async fn leave(&self) {
        let has_heir = |view: &View| view.nodes.keys().any(|node| *node != view.me && view.answers(*node));
        let leaving = async {
            self.shared.tell_control(Event::Leave).await;
            self.shared.view_where(|view| view.leader != Some(view.me) || !has_heir(view)).await;
        };
        self.shared.performer.within(LEAVE_WITHIN_MS, leaving).await;
    }

    /// Ends background work and connections, in order, and closes the control plane's log. What was acknowledged is durable before.
    pub async fn stop(&self) {
        let Some(mut running) = self.running.lock().take() else { return };
        running.background.clear();
        self.shared.performer.close().await;
        let hints = self.data().hints.clone();
        // Each step fails only if its part of the node has ended already.
        let _ = self.shared.performer.run(Thread::Hints, move || hints.close()).await;
        let _ = self.shared.inputs.send(Input::Stop).await;
        let _ = (&mut running.log_closed).await;
    }
}
