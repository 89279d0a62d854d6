//! State shared by the components of a node: the cluster view, access to time and the network, and the local data.

use super::control::Input;
use super::fence::Announcements;
use super::hints::Hints;
use super::performer::{Moment, Performer, Queue, Thread};
use super::probes::Findings;
use super::{Error, Options, Port};
use cluster_control::{CopyStatus, Event, HealthEntry, NodeFile};
use cluster_core::jobs::{CopyProgress, Outlook};
use cluster_core::machine::Now;
use cluster_core::peer::ProcessId;
use cluster_core::placement::NodeId;
use cluster_core::safety;
use cluster_core::state::{Command, Constraints, Outcome, State};
use cluster_core::stop::Stop;
use cluster_core::usage::Usage;
use cluster_core::view::View;
use cluster_replication::write::{Dictionary, MetadataCache, Receiver, Session};
use cluster_replication::{bootstrap, read, repair};
use disk::ReserveVfs;
use model::{Forgotten, Replica, Shard};
use parking_lot::Mutex;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};

/// The health of each node, and the progress of the replicas being copied.
#[derive(Clone, Default)]
pub(super) struct Health {
    pub nodes: Arc<Vec<(NodeId, HealthEntry)>>,
    pub copies: Arc<BTreeMap<Shard, CopyStatus>>,
    pub usage: Arc<Usage>,
}

pub(super) struct Shared {
    pub options: Options,
    pub vfs: Arc<dyn disk::Vfs>,
    /// File system for the control plane's files, with reserved space for when the disk is full.
    pub disk: ReserveVfs,
    pub performer: Arc<dyn Performer>,
    pub process: ProcessId,
    pub inputs: mpsc::Sender<Input>,
    pub facts: Mutex<Facts>,
    current: watch::Sender<Option<Arc<View>>>,
    pub health: Mutex<Health>,
    pub outlook: Mutex<Arc<Outlook>>,
    /// Total time since startup during which this node saw an under-replicated shard.
    short_ms: AtomicU64,
    failed: watch::Sender<Option<Stop>>,
    /// Whether a peer has accepted this node's token.
    accepted: watch::Sender<bool>,
    /// Time at which this node started to accept requests from cluster members.
    pub reachable_ms: OnceLock<u64>,
    /// Whether the error that two clusters claim this address has been logged.
    pub claimed: AtomicBool,
    /// Whether the node has announced that it is about to stop.
    pub is_leaving: AtomicBool,
    /// Whether the node keeps an old view because it cannot accept the current one.
    pub is_behind: AtomicBool,
    pub findings: Mutex<Findings>,
    /// Number of samples that were written through this node.
    pub samples: AtomicU64,
    /// The start count of each peer when it last reported its feature version, and that version.
    pub peer_features: Mutex<BTreeMap<NodeId, (u64, u32)>>,
    /// The callbacks for the questions of peers, by subject.
    pub responders: Mutex<std::collections::BTreeMap<u8, super::questions::Responder>>,
    /// Sequence numbers of the last batch that was queued for the Raft log, and of the last one that was written.
    pub log_progress: watch::Sender<(u64, u64)>,
    data: OnceLock<Data>,
    pub rules: OnceLock<super::rules::Responder>,
    control_refused: AtomicU64,
    /// Memory held by writes that have been answered but still wait for slow replicas.
    pub lingering_bytes: AtomicUsize,
    /// The reason that the most recent copy of a shard's blocks failed, if it did.
    pub fill_failure: Mutex<Option<String>>,
    /// Held while proposing that the cluster has data, so that only one task does so at a time.
    proposing_has_data: tokio::sync::Mutex<()>,
    /// Held while deletions are applied, so that opening the data and accepting a view cannot interleave.
    deleting: tokio::sync::Mutex<()>,
    pub announcements: Arc<Announcements>,
}

/// The local replica and the state of the write, read, hint, repair and bootstrap paths.
pub(super) struct Data {
    pub replica: Arc<dyn Replica>,
    pub receiver: Receiver,
    pub dictionary: Arc<Dictionary>,
    pub session: Session,
    pub sent_metadata: Mutex<MetadataCache>,
    pub reading: Arc<read::Shared>,
    pub hints: Arc<Hints>,
    pub repair: mpsc::Sender<repair::Notice>,
    pub repair_server: repair::Server,
    pub repaired: Mutex<repair::Progress>,
    /// See [`repair::Repair::copy_failure`].
    pub copy_failure: Mutex<Option<String>>,
    pub compared: Mutex<Vec<cluster_core::loss::Compared>>,
    /// The numbers of the damage records that the other replicas cannot repair.
    pub exhausted: Mutex<BTreeSet<u64>>,
    /// Number of damage records that were closed without the help of repair.
    pub recovered: AtomicU64,
    pub bootstrap: mpsc::Sender<bootstrap::Notice>,
    /// Bootstrap progress, in total and per shard.
    pub filled: Mutex<(bootstrap::Progress, Vec<CopyProgress>)>,
}

/// A node's identity and join state, available before it has a view of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facts {
    pub node: NodeId,
    /// Id of the cluster that the node belongs to or is joining, if known.
    pub cluster: Option<u128>,
    /// For a fork, the id of the cluster that wrote the data first.
    pub origin: Option<u128>,
    /// Whether the node is waiting for a cluster to join, or for the command to create one.
    pub waits: bool,
}

impl From<&NodeFile> for Facts {
    fn from(file: &NodeFile) -> Facts {
        let cluster = (file.cluster != 0).then_some(file.cluster);
        Facts { node: file.node, cluster, origin: file.origin, waits: file.waits() }
    }
}

fn set_holdings(data: &Data, view: &View) {
    for shard in (0..view.shards()).map(|shard| Shard(shard as u16)) {
        data.replica.set_holding(shard, view.holding(shard));
    }
}

/// A guard that stops the node if it is dropped during a panic.
pub(super) struct PanicGuard<'a> {
    shared: &'a Shared,
    what: &'static str,
}

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let why = format!("{} ended by a bug; see the log; restart the node", self.what);
            self.shared.fail(Stop::other(why));
        }
    }
}

impl Shared {
    pub fn new(
        options: Options,
        vfs: Arc<dyn disk::Vfs>,
        disk: ReserveVfs,
        performer: Arc<dyn Performer>,
        process: ProcessId,
        inputs: mpsc::Sender<Input>,
        facts: Facts,
    ) -> Arc<Shared> {
        Arc::new(Shared {
            options,
            vfs,
            disk,
            performer,
            process,
            inputs,
            facts: Mutex::new(facts),
            current: watch::channel(None).0,
            health: Mutex::default(),
            outlook: Mutex::default(),
            short_ms: AtomicU64::new(0),
            failed: watch::channel(None).0,
            accepted: watch::channel(false).0,
            reachable_ms: OnceLock::new(),
            claimed: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            is_behind: AtomicBool::new(false),
            findings: Mutex::default(),
            samples: AtomicU64::new(0),
            peer_features: Mutex::default(),
            responders: Mutex::default(),
            log_progress: watch::channel((0, 0)).0,
            data: OnceLock::new(),
            rules: OnceLock::new(),
            control_refused: AtomicU64::new(0),
            lingering_bytes: AtomicUsize::new(0),
            fill_failure: Mutex::default(),
            proposing_has_data: tokio::sync::Mutex::new(()),
            deleting: tokio::sync::Mutex::new(()),
            announcements: Arc::default(),
        })
    }

    pub fn now(&self) -> Now {
        Now { ms: self.performer.now_ms(), wall: self.options.clock.now() }
    }

    /// Enables traffic to and from peers once the cluster id is known. Later calls have no effect.
    pub fn open_port(self: &Arc<Shared>, cluster: u128) {
        if self.reachable_ms.set(self.performer.now_ms()).is_err() {
            return;
        }
        let options = &self.options;
        let address = options.advertise.clone().unwrap_or_else(|| self.performer.address());
        let join =
            options.join.iter().filter(|at| **at != address && **at != options.listen).cloned().collect();
        self.performer.open(self.process, cluster, address, join, Port(Arc::downgrade(self)));
    }

    /// Returns the current view, or `None` while the node is joining.
    pub fn view(&self) -> Option<Arc<View>> {
        self.current.borrow().clone()
    }

    /// Returns the current view. Panics if the node has not joined yet.
    pub fn known_view(&self) -> Arc<View> {
        self.view().expect("BUG: a node that has joined has no view")
    }

    /// Waits until the current view satisfies `holds`, and returns that view.
    pub async fn view_where(&self, holds: impl Fn(&Arc<View>) -> bool) -> Arc<View> {
        let mut views = self.views();
        let current = views.wait_for(|current| current.as_ref().is_some_and(&holds)).await;
        current.ok().and_then(|current| current.clone()).expect("BUG: a watch channel has lost its sender")
    }

    /// Waits until the current view is no longer `known`, and returns the new view.
    pub async fn view_after(&self, known: &Arc<View>) -> Arc<View> {
        self.view_where(|view| !Arc::ptr_eq(view, known)).await
    }

    /// Deletes the local data of a shard that this node gave up at epoch `since`, if the current view confirms that.
    ///
    /// The view cannot change during the deletion, because [`watch::Sender::borrow`] holds a lock that
    /// [`Shared::set_view`] needs. The deletion does not wait for the disk while it holds that lock.
    pub fn forget(&self, shard: Shard, since: u64) {
        let Some(data) = self.data() else { return };
        let outcome = {
            let current = self.current.borrow();
            let given_up = |view: &Arc<View>| bootstrap::is_given_up(view, shard, since);
            if !current.as_ref().is_some_and(given_up) {
                return;
            }
            data.replica.forget(shard)
        };
        match outcome {
            Ok(Forgotten { series: 0, blocks: 0 }) | Err(model::Error::Busy(_)) => {}
            Ok(Forgotten { series, blocks }) => {
                tracing::debug!(
                    shard = shard.0,
                    series,
                    blocks,
                    "removed the local data of a shard that has moved away"
                )
            }
            Err(error) => {
                tracing::warn!(shard = shard.0, %error, "cannot remove the local data of a shard that has moved away")
            }
        }
    }

    /// Passes an event to the control plane, or drops it if the queue is full.
    pub fn offer_control(&self, event: Event) {
        if let Err(TrySendError::Full(_)) = self.inputs.try_send(Input::Event(event)) {
            self.performer.observe(Moment::Full(Queue::Inputs));
        }
    }

    /// Reports a difference to repair. If the queue is full, a scheduled round finds the difference later.
    pub fn offer_repair(&self, notice: repair::Notice) {
        if let Err(TrySendError::Full(_)) = self.open_data().repair.try_send(notice) {
            self.performer.observe(Moment::Full(Queue::Notices));
        }
    }

    pub fn views(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.current.subscribe()
    }

    /// Applies the view's new series deletions and then makes it the current view.
    pub async fn accept_view(&self, view: Arc<View>) -> Result<(), Error> {
        let _alone = self.deleting.lock().await;
        let is_news = self.view().is_none_or(|current| current.deleted < view.deleted);
        if let (Some(data), true) = (self.data(), is_news) {
            plant!(ViewBeforeDeletion, self.set_view(view.clone()));
            let deleted = self.delete(data, view.clone()).await;
            plant!(AcceptFailedDeletion, let deleted = Ok(()));
            if deleted.is_err() {
                // Keep the old placement but update node health, so that the status cannot wrongly stay "safe".
                self.set_view(Arc::new(self.known_view().with_health_of(&view)));
                return deleted;
            }
            // The deletion may have removed metric metadata that clients still send, so forward it to peers again.
            self.resend_metadata();
        }
        self.set_view(view);
        Ok(())
    }

    /// Applies the cluster's series deletions to `data` and then makes it available to the node.
    pub async fn open(&self, data: Data) -> Result<(), Error> {
        let _alone = self.deleting.lock().await;
        let view = self.view();
        plant!(OpenWithoutDeletions, let view = None);
        if let Some(view) = view {
            self.delete(&data, Arc::new(view.for_opening(data.replica.deleted()))).await?;
        }
        self.view().iter().for_each(|view| set_holdings(&data, view));
        self.findings.lock().occupancy = Some(data.replica.occupancy());
        assert!(self.data.set(data).is_ok(), "BUG: a node serves twice");
        Ok(())
    }

    /// Applies those of the view's deletions that the replica has not applied yet.
    async fn delete(&self, data: &Data, view: Arc<View>) -> Result<(), Error> {
        let (hints, replica) = (data.hints.clone(), data.replica.clone());
        let announcements = self.announcements.clone();
        let accepted = self.known_view().deleted;
        let deleting = self.performer.run(Thread::Any, move || {
            announcements.announce(accepted, &view);
            if replica.deleted() >= view.deleted {
                return Ok(());
            }
            hints.store.delete(view.deleted).map_err(Stop::from)?;
            replica.delete(view.deleted, &view.deletions).map_err(|error| Stop::other(error.to_string()))
        });
        Ok(deleting.await??)
    }

    fn set_view(&self, view: Arc<View>) {
        self.performer.observe(Moment::Accepted(&view));
        self.data().iter().for_each(|data| set_holdings(data, &view));
        let deleted = view.deleted;
        self.current.send_replace(Some(view));
        self.announcements.accept(deleted);
    }

    /// Forgets which metric metadata was forwarded, so that it is sent again. A new or returning peer may lack some.
    pub fn resend_metadata(&self) {
        if let Some(data) = self.data() {
            data.sent_metadata.lock().forget();
        }
    }

    /// Adds `elapsed_ms` to the under-replicated time if any shard is under-replicated in the current view.
    pub fn count_under_replication(&self, elapsed_ms: u64) {
        if self.view().is_some_and(|view| safety::shards(&view).under_replicated > 0) {
            self.short_ms.fetch_add(elapsed_ms, Ordering::Relaxed);
        }
    }

    pub fn short_ms(&self) -> u64 {
        self.short_ms.load(Ordering::Relaxed)
    }

    /// Returns a copy of the replicated state as applied on this node.
    pub async fn state(&self) -> Result<State, Error> {
        Ok(self.state_with_constraints().await?.0)
    }

    pub async fn state_with_constraints(&self) -> Result<(State, Constraints), Error> {
        let (done, state) = oneshot::channel();
        self.inputs.send(Input::Look { done }).await.map_err(|_| Error::Stopped)?;
        state.await.map_err(|_| Error::Stopped)
    }

    /// Records a fatal condition, which tells the node to stop.
    pub fn fail(&self, stop: Stop) {
        tracing::error!(reason = %stop.reason, why = %stop, "the node must stop");
        // Keep the first failure: later failures may be its consequences.
        self.failed.send_if_modified(|failed| {
            let is_first = failed.is_none();
            failed.get_or_insert(stop);
            is_first
        });
    }

    pub fn has_failed(&self) -> bool {
        self.failed.borrow().is_some()
    }

    /// Returns a guard that stops the node if its holder panics. Essential tasks and threads hold this guard.
    pub fn watch(&self, what: &'static str) -> PanicGuard<'_> {
        PanicGuard { shared: self, what }
    }

    /// Waits for a fatal condition and returns it.
    pub async fn failed(&self) -> Stop {
        let mut failed = self.failed.subscribe();
        let stop = failed.wait_for(Option::is_some).await.ok().and_then(|stop| stop.clone());
        stop.expect("BUG: a watch channel has lost its sender")
    }

    /// Records that a peer has accepted this node's token.
    pub fn accept(&self) {
        self.accepted.send_if_modified(|accepted| !std::mem::replace(accepted, true));
    }

    pub fn is_accepted(&self) -> bool {
        *self.accepted.borrow()
    }

    /// Waits until a peer has accepted this node's token.
    pub async fn accepted(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.accepted.subscribe().wait_for(|accepted| *accepted).await;
    }

    pub fn data(&self) -> Option<&Data> {
        self.data.get()
    }

    /// Returns the node's data. Panics if the data is not open yet.
    pub fn open_data(&self) -> &Data {
        self.data().expect("BUG: a node serves without data")
    }

    pub fn control_refused(&self) {
        self.control_refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of control plane messages that were rejected as invalid.
    pub fn control_refusals(&self) -> u64 {
        self.control_refused.load(Ordering::Relaxed)
    }

    /// Sends an event to the controller. Does nothing if the node has stopped.
    pub async fn tell_control(&self, event: Event) {
        let _ = self.inputs.send(Input::Event(event)).await;
    }

    /// Sends the controller an event built from a new token, and waits for the outcome.
    pub async fn ask_control(
        &self,
        event: impl FnOnce(u64) -> Event + Send + 'static,
    ) -> Result<Outcome, Error> {
        let (done, outcome) = oneshot::channel();
        self.inputs.send(Input::Local { event: Box::new(event), done }).await.map_err(|_| Error::Stopped)?;
        outcome.await.map_err(|_| Error::Stopped)?
    }

    /// Proposes a change to the replicated state and waits for the outcome.
    pub async fn propose(&self, id: Option<u128>, command: Command) -> Result<Outcome, Error> {
        self.ask_control(move |token| Event::Local { token, id, command }).await
    }

    /// Records in the replicated state that the cluster has data, and returns a view that reflects it.
    pub async fn propose_has_data(&self) -> Result<Arc<View>, ()> {
        let _alone = self.proposing_has_data.lock().await;
        if !self.known_view().has_data {
            self.await_callers().await?;
            self.propose(None, Command::NoteData).await.map_err(drop)?;
            self.view_where(|view| view.has_data).await;
            self.log_first_write();
        }
        Ok(self.known_view())
    }

    /// Logs the placement at the time of the first write, so that users can look it up later.
    fn log_first_write(&self) {
        let Some(view) = self.view() else { return };
        let copies = view.placement.shards().iter().map(Vec::len).min().unwrap_or(0);
        let (nodes, wanted) = (view.nodes.len(), view.replication_factor);
        tracing::info!(
            nodes,
            copies,
            wanted,
            epoch = view.epoch(),
            "received the cluster's first write; from now on, placement changes move data"
        );
    }
}
