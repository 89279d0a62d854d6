//! Runs the control plane in the node: one task steps the [`Controller`], and another writes the Raft log.
//!
//! ```text
//!   peers, this node ─► inputs (bounded) ─► task: Controller ─┬─► Raft log ─► Persisted
//!                                            ▲  every 100 ms  ├─► peers ─► Reply, Failed
//!                                            └────────────────┴─► view, responses
//! ```

use super::Error;
use super::performer::{Moment, PeerRequest, Thread};
use super::serve::Respond;
use super::shared::{Health, Shared};
use bytes::Bytes;
use cluster_control::raft::{Batch, Store};
use cluster_control::{Answer, Controller, Effect, Event, NodeFile, Phase, TICK_MS, Target};
use cluster_core::machine::Machine;
use cluster_core::peer::{self, Kind, PeerAddress, Refusal};
use cluster_core::placement::{NodeId, NodeState};
use cluster_core::state::{Constraints, Outcome, State};
use cluster_core::stop::{Reason, Stop};
use cluster_core::view::View;
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of (peer, reason) pairs that are remembered so that each kind of rejected message is logged once.
const LOGGED_MAX: usize = 1024;
/// Maximum lateness of a tick that keeps the original schedule. A longer delay shifts the schedule instead, because a
/// burst of ticks would make every peer appear to time out.
const TICK_SLACK_MS: u64 = 10;
/// Interval between reports of disk space and damage.
const REPORT_MS: u64 = 2_000;
/// Interval for housekeeping: accounting for under-replication, expiring requests and retrying failed deletions.
const LOOK_MS: u64 = 1_000;
/// Time after which an unanswered request is dropped. No caller waits longer.
const ANSWER_MS: u64 = 60_000;

/// A message to the controller's task.
pub(super) enum Input {
    /// An event to pass to the controller.
    Event(Event),
    /// A request from a peer, or from a joining node if `from` is `None`.
    Request {
        from: Option<NodeId>,
        body: Vec<u8>,
        respond: Respond,
    },
    /// A local request. `event` builds the event from a new token, and `done` receives the matching [`Effect::Done`].
    Local {
        event: Box<dyn FnOnce(u64) -> Event + Send>,
        done: oneshot::Sender<Result<Outcome, Error>>,
    },
    /// A local request for a copy of the replicated state. `done` is dropped if the node is still joining.
    Look {
        done: oneshot::Sender<(State, Constraints)>,
    },
    /// The data directory now has its identity file, so the node may persist its membership.
    Identified,
    /// A write to the Raft log failed.
    Failed(Stop),
    Stop,
}

/// The task that steps the controller.
pub(super) struct Control {
    shared: Arc<Shared>,
    controller: Controller,
    log: mpsc::UnboundedSender<Batch>,
    /// Pending requests from peers, each with its deadline.
    requests: BTreeMap<u64, (u64, Respond)>,
    done: BTreeMap<u64, oneshot::Sender<Result<Outcome, Error>>>,
    count: u64,
    /// A node file that records membership, held back until the data directory has its identity.
    held: Option<NodeFile>,
    identified: bool,
    logged: BTreeSet<(Option<NodeId>, String)>,
    /// A view that is not accepted yet, because applying its series deletions failed.
    unaccepted: Option<Arc<View>>,
    /// Applied log index of the state from which the transport last received the peer list.
    peers_at: Option<u64>,
    looked_ms: u64,
    report_at_ms: u64,
    over: bool,
}

/// Persists the controller's batches to the Raft log until the controller's task ends or a write fails.
pub(super) async fn write_log(shared: Arc<Shared>, store: Store, mut log: mpsc::UnboundedReceiver<Batch>) {
    let (store, mut waiting) = (Arc::new(store), Vec::new());
    while log.recv_many(&mut waiting, shared.options.inputs_max).await > 0 {
        let (mut batches, store, node) = (std::mem::take(&mut waiting), store.clone(), shared.clone());
        let last = batches[batches.len() - 1].sequence;
        // Group commit: only the last batch that needs an fsync performs one.
        batches.iter_mut().rev().filter(|batch| batch.sync).skip(1).for_each(|batch| batch.sync = false);
        let writing = shared.performer.run(Thread::RaftLog, move || {
            let _watched = node.watch("the thread of the Raft log");
            batches.iter().try_for_each(|batch| store.persist(batch))
        });
        plant!(PersistedEarly, {
            shared.log_progress.send_modify(|(_, written)| *written = last);
            shared.tell_control(Event::Persisted(last)).await;
            continue;
        });
        let written = writing.await;
        plant!(IgnoreLogFailure, let written = written.map(|_| Ok(())));
        match written {
            Ok(Err(error)) => {
                let why = format!(
                    "the log of the control plane cannot be written ({error}); restart on a healthy disk with free space"
                );
                let _ = shared.inputs.send(Input::Failed(Stop { why, ..error.into() })).await;
                return;
            }
            Ok(_) => {
                shared.log_progress.send_modify(|(_, written)| *written = last);
                shared.tell_control(Event::Persisted(last)).await;
            }
            Err(_) => return,
        }
    }
}

impl Control {
    /// `identified` is true if the data directory already has its identity file.
    pub fn new(
        shared: Arc<Shared>,
        controller: Controller,
        log: mpsc::UnboundedSender<Batch>,
        identified: bool,
    ) -> Control {
        Control {
            looked_ms: shared.performer.now_ms(),
            report_at_ms: 0,
            peers_at: None,
            shared,
            controller,
            log,
            requests: BTreeMap::new(),
            done: BTreeMap::new(),
            count: 0,
            held: None,
            identified,
            logged: BTreeSet::new(),
            unaccepted: None,
            over: false,
        }
    }

    /// Runs until the node stops or fails. `effects` are the initial effects from [`Controller::new`].
    pub async fn run(mut self, effects: Vec<Effect>, mut inputs: mpsc::Receiver<Input>) {
        let shared = self.shared.clone();
        let (_watched, performer) = (shared.watch("the control plane"), &shared.performer);
        self.perform(effects).await;
        let mut tick_ms = performer.now_ms();
        let mut tick = performer.wake_at(tick_ms);
        while !self.over {
            tokio::select! { biased;
                () = &mut tick => {
                    self.tick().await;
                    tick_ms = tick_ms.max(performer.now_ms().saturating_sub(TICK_SLACK_MS)) + TICK_MS;
                    tick = performer.wake_at(tick_ms);
                }
                Some(input) = inputs.recv() => {
                    if let Some(event) = self.take(input).await {
                        self.step(event).await;
                    }
                }
            }
        }
    }

    async fn tick(&mut self) {
        self.step(Event::Tick).await;
        let now_ms = self.shared.performer.now_ms();
        if now_ms >= self.looked_ms + LOOK_MS {
            self.shared.count_under_replication(now_ms - std::mem::replace(&mut self.looked_ms, now_ms));
            self.shared.findings.lock().laggard = self.controller.laggard();
            self.requests.retain(|_, (until_ms, _)| *until_ms > now_ms);
            if let Some(view) = self.unaccepted.clone() {
                self.accept(view).await;
            }
        }
        if now_ms >= self.report_at_ms {
            self.report_at_ms = now_ms + REPORT_MS;
            self.shared.performer.spawn(Box::pin(report(self.shared.clone())));
        }
    }

    /// Handles an input and returns the resulting event for the controller, if any.
    async fn take(&mut self, input: Input) -> Option<Event> {
        match input {
            Input::Event(event) => return Some(event),
            Input::Request { from, body, respond } => {
                self.count += 1;
                self.requests.insert(self.count, (self.shared.performer.now_ms() + ANSWER_MS, respond));
                return Some(Event::Request { from, id: self.count, body });
            }
            Input::Local { event, done } => {
                self.count += 1;
                self.done.insert(self.count, done);
                return Some(event(self.count));
            }
            // The caller may have dropped the receiver.
            Input::Look { done } => {
                drop(done.send((self.controller.state()?.clone(), self.controller.constraints())))
            }
            Input::Identified => {
                self.identified = true;
                let file = self.held.take()?;
                self.remember(file).await;
            }
            Input::Failed(stop) => self.end(stop),
            Input::Stop => self.over = true,
        }
        None
    }

    async fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.controller.step(self.shared.now(), event, &mut effects);
        self.perform(effects).await;
    }

    async fn perform(&mut self, effects: Vec<Effect>) {
        self.shared.performer.observe(Moment::Stepped(&self.controller));
        self.follow_peers();
        for effect in effects {
            if self.over {
                return;
            }
            match effect {
                Effect::Persist(batch) => {
                    self.shared.log_progress.send_modify(|(queued, _)| *queued = batch.sequence);
                    // The send fails only if the log task has failed, and that task reports its own failure.
                    let _ = self.log.send(batch);
                }
                // Raft tolerates lost messages.
                Effect::Send { to, bytes } => drop(self.shared.performer.send(to, Kind::Raft, bytes.into())),
                Effect::Call { to, id, body, timeout_ms } => self.call(to, id, body.into(), timeout_ms),
                Effect::Respond { id, body } => self.respond(id, body),
                Effect::Survey { id, mut survey } => {
                    survey.compared = self.shared.compared();
                    self.respond(id, Answer::Survey(survey).encode());
                }
                Effect::Joined(directory) => {
                    // Prefer the state's cluster id: a directory copied with `--fork` keeps the original cluster's id.
                    let state = self.controller.state();
                    self.shared.open_port(state.map_or(directory.cluster, |state| state.cluster().id));
                    self.follow_peers();
                }
                Effect::Remember(file) if file.phase == Phase::Member && !self.identified => {
                    plant!(MemberBeforeIdentity, self.remember(file).await);
                    // Membership is persisted after the identity, so a missing identity means an unfinished join.
                    self.held = Some(file);
                }
                Effect::Remember(file) => self.remember(file).await,
                Effect::View(view) => self.accept(view).await,
                Effect::Outlook(outlook) => *self.shared.outlook.lock() = outlook,
                Effect::Held(None) => {}
                Effect::Held(Some(brake)) => {
                    tracing::warn!(why = %brake, "a node has been away or sick for longer than node_loss_grace, but its \
                         copies are not being rebuilt");
                }
                Effect::Health(nodes) => {
                    let copies = self.controller.copies().into();
                    *self.shared.health.lock() =
                        Health { nodes, copies, usage: self.controller.usage().into() };
                }
                Effect::Done { token, result } => {
                    if let Some(done) = self.done.remove(&token) {
                        let _ = done.send(result.map_err(Error::Control));
                    }
                }
                Effect::Progress(text) => (self.shared.options.progress)(text),
                Effect::Refused { from, why } => {
                    self.shared.control_refused();
                    if self.logged.len() < LOGGED_MAX && self.logged.insert((from, why.clone())) {
                        let peer = from.zip(self.shared.view()).map(|(from, view)| view.address_of(from));
                        tracing::warn!(peer = peer.unwrap_or_default(), %why, "rejected a control plane message from a peer");
                    }
                }
                Effect::Fatal(stop) => self.end(stop),
            }
        }
    }

    fn respond(&mut self, id: u64, body: Vec<u8>) {
        if let Some((_, respond)) = self.requests.remove(&id) {
            respond(Ok(body.into()));
        }
    }

    fn end(&mut self, stop: Stop) {
        self.over = true;
        self.shared.fail(stop);
    }

    async fn remember(&mut self, file: NodeFile) {
        let node = self.shared.clone();
        let write = move || file.write(&node.disk, &node.options.data_dir);
        let written = self.shared.performer.run(Thread::Any, write).await;
        plant!(IgnoreFileFailure, let written = written.map(|_| Ok(())));
        match written {
            Ok(Err(error)) => self.end(error.into()),
            Ok(_) => *self.shared.facts.lock() = (&file).into(),
            Err(_) => self.over = true,
        }
    }

    /// Passes the current peer addresses to the transport. They come from the replicated state, not from the view: a
    /// node whose log lacks its last known placement has no view, and must reach its peers to get one.
    fn follow_peers(&mut self) {
        let Some(state) = self.controller.state().filter(|_| self.shared.reachable_ms.get().is_some()) else {
            return;
        };
        plant!(PeersFromView if self.controller.view().is_none(), return);
        if self.peers_at.replace(state.applied()) == Some(state.applied()) {
            return;
        }
        let voters = self.controller.voters();
        let mut peers = BTreeMap::new();
        let mut gone = BTreeSet::new();
        for (id, node) in state.nodes().iter().filter(|(id, _)| **id != self.controller.me()) {
            if node.state == NodeState::Gone {
                gone.insert(*id);
            } else {
                let address = node.profile.address.clone();
                let is_voter = voters.contains(id);
                peers.insert(*id, PeerAddress { address, starts: node.profile.starts, is_voter });
            }
        }
        self.shared.performer.set_peers(&peers, &gone);
    }

    /// Applies the view's series deletions and then switches to the view. If the deletions fail, for example on a full
    /// disk, the node keeps its old placement and retries later.
    async fn accept(&mut self, view: Arc<View>) {
        let is_new = self.unaccepted.take().is_none();
        if let Err(error) = self.shared.accept_view(view.clone()).await {
            if is_new {
                tracing::error!(%error, "cannot apply a series deletion, so this node keeps its old placement; free \
                     some disk space");
            }
            self.unaccepted = Some(view);
        }
        let is_behind = self.unaccepted.is_some();
        plant!(ClaimAcceptance, let is_behind = false);
        self.shared.is_behind.store(is_behind, std::sync::atomic::Ordering::SeqCst);
        self.controller.stay_under(is_behind.then(|| self.shared.known_view().epoch()));
    }

    fn call(&self, to: Target, id: u64, body: Bytes, timeout_ms: u64) {
        let Shared { performer, process, inputs, .. } = &*self.shared;
        let (inputs, is_joining) = (inputs.clone(), self.controller.view().is_none());
        let reply = match to {
            Target::Node(to) => performer.ask(PeerRequest { to, kind: Kind::Control, body, timeout_ms }),
            Target::Address(address) => performer.ask_address(address, *process, body, timeout_ms),
        };
        performer.spawn(Box::pin(async move {
            let event = match reply.await {
                Ok(body) => Event::Reply { id, body: body.into() },
                Err(error) => match permanent_rejection(&error).filter(|_| is_joining) {
                    Some(reason) => Event::Unwelcome(Stop::new(reason, error.to_string())),
                    None => {
                        let is_own_address =
                            matches!(error, peer::Error::Join { reason: Some(Refusal::Node), .. });
                        Event::Failed { id, why: error.to_string(), is_own_address }
                    }
                },
            };
            // The receiver is dropped when the node stops.
            let _ = inputs.send(Input::Event(event)).await;
        }));
    }
}

/// Reports disk space, damage and bootstrap progress to the controller.
pub(super) async fn report(shared: Arc<Shared>) {
    let node = shared.clone();
    let looking = shared.performer.run(Thread::Any, move || {
        node.disk.refill();
        let mut report = (node.options.report)();
        let Some(data) = node.data() else { return (report, Vec::new()) };

        // Disk space is reported only once the data is open: the leader takes it as proof that deletions are applied.
        let (progress, copies) = data.filled.lock().clone();
        let mut occupancy = data.replica.occupancy();
        if let Ok(space) = node.vfs.space(&node.options.data_dir) {
            // The leader reserves room for the bytes that a move still expects, so they must not count twice.
            report.disk_free = space.free.saturating_add(progress.bytes_preallocated).min(space.total);
            report.disk_total = space.total;
            occupancy.disk_free = (progress.bytes_preallocated > 0).then_some(space.free);
        }
        report.damage = u32::try_from(data.replica.damage().len()).unwrap_or(u32::MAX);
        if data.replica.is_read_only() {
            report.disk_free = 0;
        }

        node.findings.lock().occupancy = Some(occupancy);
        (report, copies)
    });
    if let Ok((report, copies)) = looking.await {
        shared.tell_control(Event::Copying(copies)).await;
        shared.tell_control(Event::Report(report)).await;
    }
}

/// Returns the reason to stop if `error` is a permanent rejection of a join with the current settings.
fn permanent_rejection(error: &peer::Error) -> Option<Reason> {
    let peer::Error::Join { reason: Some(refusal), .. } = error else { return None };
    match refusal {
        Refusal::Token => Some(Reason::Token),
        Refusal::Version | Refusal::Certificate | Refusal::Unencrypted => Some(Reason::Other),
        _ => None,
    }
}
