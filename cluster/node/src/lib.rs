//! A cluster node: the wiring between its state machines. The same code runs in production and in the simulator.
//!
//! ```text
//!   start ──► Starting ──► Boot ── serve(replica) ──► Node ── sink, source, propose, status
//!     │                                                │
//!     └─ the control plane and its log                 └─ repair, bootstrap, hints, requests from peers
//! ```
//!
//! Time, tasks, threads and peers are accessed only through a [`performer::Performer`]. The module uses only tokio's
//! channels and biased `select!`, which need no runtime.
//!
//! The control plane runs from [`start`] onwards. A node whose data takes minutes to open therefore takes part in Raft
//! meanwhile, and rejects data requests. Shutdown has the reverse order: background tasks, connections, the Raft log.
//!
//! Locking: the locks in [`Shared`] are held briefly and are not nested. Only the two async mutexes are held across an
//! `await`.

mod background;
mod bootstrap;
mod compat;
mod control;
mod copies;
mod damage;
mod deletion;
mod digests;
mod features;
mod fence;
mod founding;
mod hints;
mod horizon;
mod loss;
mod namespaces;
mod options;
mod pairs;
pub mod performer;
mod probes;
mod questions;
mod race;
mod repair;
mod rules;
mod serve;
mod shared;
mod sink;
mod source;
mod start;
mod status;
mod tasks;
mod write;

pub use cluster_replication::read::OWN_FAILURES_MAX;
pub use fence::{DeletionCursor, Fence};
pub use hints::HintStatus;
pub use horizon::HorizonMove;
pub use options::{Directory, Options, ReadOptions, RunFragment};
pub use questions::Subject;
pub use serve::{Declined, Port, Respond, Serving};
pub use shared::Facts;
pub use sink::{Accepted, SinkOptions};
pub use start::{Boot, Handle, Starting, start};
pub use status::Status;
pub use tasks::Task;
pub use write::{Witness, Write};

use cluster_control::{ControlError, Event};
use cluster_core::health::Problem;
use cluster_core::jobs;
use cluster_core::placement::NodeId;
use cluster_core::probe::Evidence;
use cluster_core::quorum::Consistency;
use cluster_core::state::{Command, CommandRequest, Outcome};
use cluster_core::stop::{Reason, Stop};
use cluster_core::view::View;
use cluster_replication::bootstrap::Notice;
use control::Input;
use model::{AppendOptions, Batch, Sink};
use parking_lot::Mutex;
use performer::{Performer, Thread};
use shared::{Data, Shared};
use start::Running;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Timeout for transferring leadership at shutdown. Afterwards the node stops anyway.
const LEAVE_WITHIN_MS: u64 = 3_000;

/// An error from starting a node or from an operation on it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The data directory, the settings and the cluster are inconsistent, or a disk operation failed.
    #[error(transparent)]
    Refused(#[from] Stop),
    /// Binding the address for cluster traffic failed.
    #[error(
        "cannot listen on {address} for other nodes: {why}; choose another address with --cluster-listen"
    )]
    Listen {
        address: String,
        /// The operating system's error message.
        why: String,
    },
    /// A control plane request failed, and changed nothing.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// A proposal was not confirmed, and may still be committed.
    #[error("the change may or may not have been committed: {0}")]
    Unconfirmed(Box<Error>),
    /// The node keeps an outdated view, because it cannot apply a series deletion.
    #[error(
        "this node has an outdated view of the cluster, because it cannot apply a series deletion; free some disk \
         space, or ask another node"
    )]
    Behind,
    #[error("the node is stopping")]
    Stopped,
}

impl Error {
    /// Returns the category of the error, for reporting a failed start.
    pub fn reason(&self) -> Reason {
        match self {
            Error::Refused(stop) => stop.reason,
            _ => Reason::Other,
        }
    }
}

/// A running node. Every method may be called from any thread.
pub struct Node {
    shared: Arc<Shared>,
    running: Mutex<Option<Running>>,
}

impl Node {
    /// Returns this node's current view of the cluster.
    pub fn view(&self) -> Arc<View> {
        self.shared.known_view()
    }

    fn data(&self) -> &Data {
        self.shared.open_data()
    }

    pub fn me(&self) -> NodeId {
        self.view().me
    }

    /// Returns the address on which this node listens for peers.
    pub fn address(&self) -> String {
        self.shared.performer.address()
    }

    pub fn performer(&self) -> &(dyn Performer + 'static) {
        &*self.shared.performer
    }

    /// Returns the file system of the data directory.
    pub fn vfs(&self) -> &Arc<dyn disk::Vfs> {
        &self.shared.vfs
    }

    /// Returns 128 bits from [`Options::random`].
    pub fn random(&self) -> u128 {
        (self.shared.options.random)()
    }

    /// Returns a cursor that is before every deletion which the current view lacks.
    pub fn deletions(&self) -> DeletionCursor {
        self.shared.announcements.cursor()
    }

    /// Returns a sink that writes to the cluster.
    pub fn sink_with(&self, options: SinkOptions) -> Arc<dyn Sink> {
        Arc::new(sink::ClusterSink { shared: self.shared.clone(), options })
    }

    /// Returns a sink without a fence, for the samples within the longest retention.
    pub fn sink(&self, consistency: Option<Consistency>) -> Arc<dyn Sink> {
        self.sink_with(self.plain_options(consistency))
    }

    fn plain_options(&self, consistency: Option<Consistency>) -> SinkOptions {
        let accepted = Accepted::Samples { retention_ms: self.view().retention_ms(), horizon: None };
        SinkOptions { consistency, accepted, fence: Fence::None, is_provisional: false, is_internal: false }
    }

    /// Runs the first half of [`Sink::append`]; [`Write::append`] is the second. The split lets the simulator
    /// interleave other events.
    pub fn begin_write(
        &self,
        consistency: Option<Consistency>,
        batch: &Arc<Batch>,
        options: AppendOptions<'_>,
    ) -> Write {
        Write::begin(&self.shared, &self.plain_options(consistency), batch, options)
    }

    /// Proposes a change to the replicated state. This node need not be the leader.
    ///
    /// # Errors
    /// Fails if the command is rejected, or with [`Error::Unconfirmed`] if no leader confirms it in time.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        self.propose_once(None, command).await
    }

    /// Like [`Node::propose`]. If the same command was recently proposed with the same `id`, on any node, it changes
    /// nothing and returns the first result.
    pub async fn propose_once(&self, id: Option<&[u8]>, command: Command) -> Result<Outcome, Error> {
        self.propose_as(id.map(|id| self.token(id, &command)), command).await
    }

    /// Returns the token of the request with this `id` that asks for `command`.
    fn token(&self, id: &[u8], command: &Command) -> u128 {
        let intent = CommandRequest { token: 0, command: command.intent() }.encode();
        self.view().key.id(&[&intent, id].concat()).0
    }

    async fn propose_as(&self, token: Option<u128>, command: Command) -> Result<Outcome, Error> {
        self.shared.require_feature_of(&command).await?;
        self.shared.propose(token, command).await.map_err(|error| match error {
            Error::Control(ControlError::Refused(_) | ControlError::Busy) => error,
            error => Error::Unconfirmed(error.into()),
        })
    }

    /// Waits until [`Node::view`] reflects everything that was committed before the call.
    ///
    /// # Errors
    /// Fails if no leader responds in time, or with [`Error::Behind`].
    pub async fn catch_up(&self) -> Result<(), Error> {
        self.shared.ask_control(|token| Event::Read { token }).await?;
        if self.shared.is_behind.load(Ordering::SeqCst) { Err(Error::Behind) } else { Ok(()) }
    }

    /// Returns the progress of copying and jobs, as last reported by the leader.
    pub fn outlook(&self) -> Arc<jobs::Outlook> {
        self.shared.outlook.lock().clone()
    }

    /// Returns the problems that this node finds with itself. They are current even while the view is not.
    pub fn own_problems(&self) -> BTreeSet<Problem> {
        probes::report(&self.shared).problems
    }

    /// Returns whether the node has started so recently that its peers may still report it as unreachable.
    pub fn has_just_started(&self) -> bool {
        probes::may_predate_port(&self.shared)
    }

    /// Passes all metadata to the other nodes again, when clients next send it.
    pub fn resend_metadata(&self) {
        self.shared.resend_metadata();
    }

    pub fn disk_latency(&self) -> disk::timed::Latency {
        self.shared.findings.lock().disk
    }

    /// Returns the status of the cluster and of this node.
    pub fn status(&self) -> Status {
        let view = self.view();
        let (transport, queues) = self.shared.performer.traffic();
        let health = self.shared.health.lock().clone();
        let mut repair = *self.data().repaired.lock();
        repair.repaired += self.data().recovered.load(Ordering::Relaxed);
        let samples_per_s = self.shared.findings.lock().samples_per_s.clone();
        Status {
            disk: self.disk_latency(),
            samples_per_s,
            health: health.nodes,
            outlook: self.outlook(),
            short_ms: self.shared.short_ms(),
            copies: health.copies,
            usage: health.usage,
            view,
            transport,
            queues,
            repair,
            hints: self.data().hints.status(),
            damage: self.data().replica.damage(),
            control_refused: self.shared.control_refusals(),
        }
    }

    /// Computes the plan for a job from this node's copy of the replicated state, without changing anything.
    ///
    /// # Errors
    /// Returns the error with which the job itself would be rejected.
    pub async fn preview(&self, kind: jobs::Kind, lost: bool) -> Result<jobs::Preview, Error> {
        let (state, constraints) = self.shared.state_with_constraints().await?;
        let health = self.shared.health.lock().nodes.clone();
        let computed = self.shared.performer.run(Thread::Any, move || {
            let known: BTreeMap<NodeId, u64> =
                health.iter().map(|(node, seen)| (*node, seen.beat.report.data_bytes)).collect();
            let sizes = jobs::sizes(state.placement(), |node| known.get(&node).copied().unwrap_or(0));
            let size = |shard: model::Shard| sizes.get(usize::from(shard.0)).copied().unwrap_or(0);
            state.preview(&kind, lost, &constraints, size)
        });
        Ok(computed.await??)
    }

    /// Returns this node's configured rate limit for fetching blocks, in bytes per second.
    pub fn copying_limit(&self) -> u64 {
        self.shared.options.bootstrap.bytes_per_s
    }

    /// Reports the recent client latency and its baseline without block transfers. Bootstrap slows down when latency
    /// rises.
    pub async fn tell_latency(&self, latency: Duration, usual: Duration) {
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let _ = self
            .data()
            .bootstrap
            .send(Notice::Latency { latency_us: us(latency), usual_us: us(usual) })
            .await;
    }

    /// Deletes the local data of a shard that this node gave up at epoch `since`, if the current view confirms that.
    /// Bootstrap does this by itself after a delay. Blocks.
    pub fn forget(&self, shard: model::Shard, since: u64) {
        self.shared.forget(shard, since);
    }

    /// Returns the progress of bootstrap on this node.
    pub fn filling(&self) -> cluster_replication::bootstrap::Progress {
        self.data().filled.lock().0
    }

    /// Waits for a fatal condition and returns its cause and remedy. Examples: another process runs on a copy of the
    /// data directory, the directory is stale, the node was removed, or a write to the Raft log failed.
    pub async fn failed(&self) -> Stop {
        self.shared.failed().await
    }

    /// Prepares for shutdown: transfers leadership to another live node, if any, and tells peers to prefer other
    /// replicas. Returns when the transfer is done, or after a timeout.
    pub async fn leave(&self) {
        let has_heir = |view: &View| view.nodes.keys().any(|node| *node != view.me && view.answers(*node));
        let leaving = async {
            self.shared.is_leaving.store(true, Ordering::Relaxed);
            let (node, evidence) = (self.me(), Evidence::Reported(probes::report(&self.shared)));
            self.shared.tell_control(Event::Probed { node, evidence, occupancy: None }).await;
            self.shared.tell_control(Event::Leave).await;
            // The controller handles inputs in order, so the view shows the stop once this returns.
            let _ = self.shared.state().await;
            self.shared.view_where(|view| view.leader != Some(view.me) || !has_heir(view)).await;
        };
        self.shared.performer.within(LEAVE_WITHIN_MS, leaving).await;
    }

    /// Stops the background tasks, closes the connections and then closes the Raft log. Acknowledged writes are
    /// already durable.
    pub async fn stop(&self) {
        let Some(mut running) = self.running.lock().take() else { return };
        running.background.clear();
        self.shared.performer.close().await;
        let hints = self.data().hints.clone();
        // Each step fails only if its component has already stopped.
        let _ = self.shared.performer.run(Thread::Hints, move || hints.close()).await;
        let _ = self.shared.inputs.send(Input::Stop).await;
        let _ = (&mut running.log_closed).await;
    }
}
