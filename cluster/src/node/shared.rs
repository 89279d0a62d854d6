//! What the parts of a node share: the view, the way to others, the data once it is open.

use super::control::Input;
use super::hints::Hints;
use super::performer::{Moment, Performer, Thread};
use super::{Error, Options, Port};
use crate::control::{CopyStatus, Event, NodeFile, Sighting};
use crate::faults::{Mistake, planted};
use crate::jobs::Outlook;
use crate::machine::Now;
use crate::placement::NodeId;
use crate::state::{Command, Outcome, State};
use crate::stop::Stop;
use crate::transport::{Identity, Stranger};
use crate::view::View;
use crate::write::{Described, Dictionary, Receiver, Session};
use crate::{bootstrap, read, repair};
use disk::ReserveVfs;
use model::{Forgotten, Replica, Shard};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{mpsc, oneshot, watch};

/// How the nodes are, which of them vote, and the copies that they make.
#[derive(Clone, Default)]
pub(super) struct Health {
    pub nodes: Arc<Vec<(NodeId, Sighting)>>,
    pub voters: Arc<BTreeSet<NodeId>>,
    pub copies: Arc<BTreeMap<Shard, CopyStatus>>,
}

/// What the parts of a node share.
pub(super) struct Shared {
    pub options: Options,
    pub vfs: Arc<dyn disk::Vfs>,
    /// For the control plane's files.
    pub disk: ReserveVfs,
    pub performer: Arc<dyn Performer>,
    /// This node's identity without its cluster.
    pub stranger: Stranger,
    pub inputs: mpsc::Sender<Input>,
    pub facts: Mutex<Facts>,
    current: watch::Sender<Option<Arc<View>>>,
    pub health: Mutex<Health>,
    pub outlook: Mutex<Arc<Outlook>>,
    /// For how long shards had fewer copies than are wanted, since the start, as far as this node saw.
    short_ms: AtomicU64,
    failed: watch::Sender<Option<Stop>>,
    /// Whether a peer has taken this node's token for the cluster's.
    accepted: watch::Sender<bool>,
    /// Since when nodes of a cluster can call this one.
    pub reachable_ms: OnceLock<u64>,
    /// Whether it was logged that two clusters claim this address.
    pub claimed: AtomicBool,
    data: OnceLock<Data>,
    control_refused: AtomicU64,
    /// Of requests that are answered and wait for slow replicas.
    pub lingering_bytes: AtomicUsize,
    /// Held by the task that tells the control plane that there is data.
    noting: tokio::sync::Mutex<()>,
    /// Held while series are deleted, so that no data is opened and no view accepted meanwhile.
    deleting: tokio::sync::Mutex<()>,
}

/// The node's replica and what moves its rows.
pub(super) struct Data {
    pub replica: Arc<dyn Replica>,
    pub receiver: Receiver,
    pub dictionary: Arc<Dictionary>,
    pub session: Session,
    pub described: Mutex<Described>,
    pub reading: Arc<read::Shared>,
    pub hints: Arc<Hints>,
    pub repair: mpsc::Sender<repair::Notice>,
    pub repaired: Mutex<repair::Progress>,
    pub bootstrap: mpsc::Sender<bootstrap::Notice>,
    /// How far bootstrap is, in all and with each copy.
    pub filled: Mutex<(bootstrap::Progress, Vec<bootstrap::CopyProgress>)>,
}

/// What a node knows of itself before it knows its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The node's id.
    pub node: NodeId,
    /// Its cluster, or that which it joins.
    pub cluster: Option<u128>,
    /// It waits until there is a cluster to join, or until it is told to make one.
    pub waits: bool,
}

impl From<&NodeFile> for Facts {
    fn from(file: &NodeFile) -> Facts {
        let cluster = (file.cluster != 0).then_some(file.cluster);
        Facts { node: file.node, cluster, waits: file.waits() }
    }
}

/// Reports a panic of its holder.
pub(super) struct Watched<'a> {
    shared: &'a Shared,
    what: &'static str,
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let why = format!("{} ended by a bug, see the log; restart the node", self.what);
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
        stranger: Stranger,
        inputs: mpsc::Sender<Input>,
        facts: Facts,
    ) -> Arc<Shared> {
        Arc::new(Shared {
            options,
            vfs,
            disk,
            performer,
            stranger,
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
            data: OnceLock::new(),
            control_refused: AtomicU64::new(0),
            lingering_bytes: AtomicUsize::new(0),
            noting: tokio::sync::Mutex::new(()),
            deleting: tokio::sync::Mutex::new(()),
        })
    }

    pub fn now(&self) -> Now {
        Now { ms: self.performer.now_ms(), wall: self.options.clock.now() }
    }

    /// The cluster is known: peers may call and be called. Only the first call counts.
    pub fn open_port(self: &Arc<Shared>, cluster: u128) {
        if self.reachable_ms.set(self.performer.now_ms()).is_err() {
            return;
        }
        let (options, Stranger { node, run, token, tls }) = (&self.options, self.stranger.clone());
        let address = options.advertise.clone().unwrap_or_else(|| self.performer.address());
        let join =
            options.join.iter().filter(|at| **at != address && **at != options.listen).cloned().collect();
        let identity = Identity { cluster, node, run, token, tls, address };
        self.performer.open(identity, join, Port(Arc::downgrade(self)));
    }

    /// `None` while the node joins.
    pub fn view(&self) -> Option<Arc<View>> {
        self.current.borrow().clone()
    }

    /// The view of a node that has joined.
    pub fn known_view(&self) -> Arc<View> {
        self.view().expect("BUG: a node that has joined has no view")
    }

    /// Resolves with the first accepted view that satisfies the condition.
    pub async fn view_where(&self, holds: impl Fn(&Arc<View>) -> bool) -> Arc<View> {
        let mut views = self.views();
        let current = views.wait_for(|current| current.as_ref().is_some_and(&holds)).await;
        current.ok().and_then(|current| current.clone()).expect("BUG: the sender lives as long as this")
    }

    /// Resolves with the view that has replaced this one.
    pub async fn view_after(&self, known: &Arc<View>) -> Arc<View> {
        self.view_where(|view| !Arc::ptr_eq(view, known)).await
    }

    /// Forgets what is here of a shard that this node has given up at that epoch, if that is still so. As long as the view is looked at, no other
    /// takes its place ([`watch::Sender::borrow`] holds a lock that [`Shared::set_view`] waits for), and forgetting does not wait for the disk.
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
            Ok(Forgotten { series: 0, blocks: 0 }) | Err(model::Error::Busy { .. }) => {}
            Ok(Forgotten { series, blocks }) => {
                tracing::info!(
                    shard = shard.0,
                    series,
                    blocks,
                    "what was left of a shard that others hold is removed"
                )
            }
            Err(error) => {
                tracing::warn!(shard = shard.0, %error, "what is left of a shard that others hold cannot be removed")
            }
        }
    }

    pub fn views(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.current.subscribe()
    }

    /// Works under this view from now on, and makes first what was deleted under it.
    pub async fn accept_view(&self, view: Arc<View>) -> Result<(), Error> {
        let _alone = self.deleting.lock().await;
        let is_news = self.view().is_none_or(|current| current.deleted < view.deleted);
        if let (Some(data), true) = (self.data(), is_news) {
            if planted(Mistake::ViewBeforeDeletion) {
                self.set_view(view.clone());
            }
            let deleted = self.delete(data, view.clone()).await;
            if deleted.is_err() && !planted(Mistake::AcceptFailedDeletion) {
                // The status must not go on saying SAFE by the health of an old view.
                self.set_view(Arc::new(self.known_view().with_health_of(&view)));
                return deleted;
            }
        }
        self.set_view(view);
        Ok(())
    }

    /// The data of this node, from now on. What the cluster has deleted is deleted first.
    pub async fn open(&self, data: Data) -> Result<(), Error> {
        let _alone = self.deleting.lock().await;
        if let Some(view) = self.view().filter(|_| !planted(Mistake::OpenWithoutDeletions)) {
            self.delete(&data, view).await?;
        }
        assert!(self.data.set(data).is_ok(), "BUG: a node serves twice");
        Ok(())
    }

    /// Makes the deletions of a view that were not made yet.
    async fn delete(&self, data: &Data, view: Arc<View>) -> Result<(), Error> {
        let (hints, replica) = (data.hints.clone(), data.replica.clone());
        let deleting = self.performer.run(Thread::Any, move || {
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
        self.current.send_replace(Some(view));
    }

    /// A peer is new or back after an absence, and may not know every metric family.
    pub fn tell_metadata_again(&self) {
        if let Some(data) = self.data() {
            data.described.lock().forget();
        }
    }

    /// So much time has gone by under the view there is.
    pub fn note_safety(&self, elapsed_ms: u64) {
        if self
            .view()
            .is_some_and(|current| current.fewest_copies() < usize::from(current.replication_factor))
        {
            self.short_ms.fetch_add(elapsed_ms, Ordering::Relaxed);
        }
    }

    pub fn short_ms(&self) -> u64 {
        self.short_ms.load(Ordering::Relaxed)
    }

    /// Everything that is agreed on, as far as this node knows.
    pub async fn state(&self) -> Result<State, Error> {
        let (done, state) = oneshot::channel();
        self.inputs.send(Input::Look { done }).await.map_err(|_| Error::Stopped)?;
        state.await.map_err(|_| Error::Stopped)
    }

    /// The node must stop.
    pub fn fail(&self, stop: Stop) {
        tracing::error!(reason = %stop.reason, why = %stop, "the node must stop");
        // What came first is the reason; what comes later may follow from it.
        self.failed.send_if_modified(|failed| {
            let is_first = failed.is_none();
            failed.get_or_insert(stop);
            is_first
        });
    }

    pub fn has_failed(&self) -> bool {
        self.failed.borrow().is_some()
    }

    /// To be held by a task or thread without which the node does not work: if it panics, the node must stop.
    pub fn watch(&self, what: &'static str) -> Watched<'_> {
        Watched { shared: self, what }
    }

    /// Resolves when the node must stop, with the reason.
    pub async fn failed(&self) -> Stop {
        let mut failed = self.failed.subscribe();
        let stop = failed.wait_for(Option::is_some).await.ok().and_then(|stop| stop.clone());
        stop.expect("BUG: the sender lives as long as this")
    }

    /// A peer has let this node in.
    pub fn accept(&self) {
        self.accepted.send_if_modified(|accepted| !std::mem::replace(accepted, true));
    }

    pub fn is_accepted(&self) -> bool {
        *self.accepted.borrow()
    }

    /// Resolves when a peer has let this node in.
    pub async fn accepted(&self) {
        // The sender lives as long as this.
        let _ = self.accepted.subscribe().wait_for(|accepted| *accepted).await;
    }

    pub fn data(&self) -> Option<&Data> {
        self.data.get()
    }

    /// The data of a node that serves.
    pub fn open_data(&self) -> &Data {
        self.data().expect("BUG: a node serves without data")
    }

    pub fn control_refused(&self) {
        self.control_refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Messages of the control plane that made no sense.
    pub fn control_refusals(&self) -> u64 {
        self.control_refused.load(Ordering::Relaxed)
    }

    /// Gives the controller an event, unless the node has stopped.
    pub async fn tell_control(&self, event: Event) {
        let _ = self.inputs.send(Input::Event(event)).await;
    }

    /// Gives the controller an event with a new token, and resolves with its outcome.
    pub async fn ask_control(
        &self,
        event: impl FnOnce(u64) -> Event + Send + 'static,
    ) -> Result<Outcome, Error> {
        let (done, outcome) = oneshot::channel();
        self.inputs.send(Input::Local { event: Box::new(event), done }).await.map_err(|_| Error::Stopped)?;
        outcome.await.map_err(|_| Error::Stopped)?
    }

    /// Changes what is agreed on.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        self.ask_control(|token| Event::Local { token, command }).await
    }

    /// Has the cluster take note that there is data. Resolves with a view that says so.
    pub async fn note_data(&self) -> Result<Arc<View>, ()> {
        let _alone = self.noting.lock().await;
        if !self.known_view().has_data {
            self.await_callers().await?;
            self.propose(Command::NoteData).await.map_err(drop)?;
            self.view_where(|view| view.has_data).await;
            self.tell_settled();
        }
        Ok(self.known_view())
    }

    /// Logs the moment, so that the user can look it up later.
    fn tell_settled(&self) {
        let Some(view) = self.view() else { return };
        let copies = view.placement.shards().iter().map(Vec::len).min().unwrap_or(0);
        let (nodes, wanted) = (view.nodes.len(), view.replication_factor);
        tracing::info!(
            nodes,
            copies,
            wanted,
            epoch = view.epoch(),
            "the first data came to this node: from now on copies are moved, and no placement is replaced"
        );
    }
}
