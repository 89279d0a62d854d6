//! Derives the cluster's history from the changes of this node's view.
//!
//! The history is neither replicated nor stored. Each node records what it observes, so it also has a history without a
//! leader, and nodes can disagree during a partition. The log is the durable record.

use api::{Event, EventKind, EventLevel};
use cluster_core::health::Problem;
use cluster_core::jobs::{Job, Stage};
use cluster_core::placement::{NodeId, NodeState};
use cluster_core::safety::{self, Safety};
use cluster_core::view::{Health, Peer, View};
use common::time::print_duration_ms;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Maximum number of events in memory. Older events are dropped.
const EVENTS_MAX: usize = 1_000;
/// Time that a verdict or a placement must last before it is recorded. Probes and heartbeats are a second apart.
const SETTLE_MS: u64 = 1_000;
/// Time without a leader before that is recorded. A normal election is shorter.
const ELECTION_MS: u64 = 5_000;
/// Time that a node may take to connect after it first appears in the view, before its absence affects the verdict.
const CONNECT_MS: u64 = 30_000;
/// Time after a node's return in which a higher start count belongs to that return.
const RETURN_MS: u64 = 10_000;
/// Number of digits of a node id in a message. Commands accept this prefix.
const ID_DIGITS: usize = 8;

/// A reading of both clocks.
#[derive(Clone, Copy, Default)]
pub struct Now {
    /// Monotonic time, for durations.
    pub ms: u64,
    /// Unix time, for display.
    pub wall_ms: u64,
}

/// The recent events, and the state needed to derive the next ones.
pub struct History {
    events: VecDeque<Event>,
    /// Number of events ever recorded.
    count: u64,
    now: Now,
    /// The last observed view, and its assessment.
    view: Arc<View>,
    assessment: (Safety, String),
    nodes: BTreeMap<NodeId, Presence>,
    leader: Debounced<Option<NodeId>>,
    verdict: Debounced<(Safety, EventLevel)>,
    /// The epoch of the last change of any shard. A deletion also begins an epoch, but moves nothing.
    moved: Debounced<u64>,
}

/// The state of a node that the history keeps in addition to the last view.
struct Presence {
    first_seen_ms: u64,
    /// Time since which the node has not responded.
    silent_since: Option<Now>,
    /// Whether the current silence has been recorded as an event.
    is_down: bool,
    returned_ms: Option<u64>,
}

/// Suppresses short-lived changes of a value.
struct Debounced<T> {
    recorded: Option<T>,
    /// A value that differs from `recorded`, and the time at which it appeared.
    pending: Option<(T, u64)>,
}

impl<T: Copy + PartialEq> Debounced<T> {
    fn new(recorded: Option<T>) -> Debounced<T> {
        Debounced { recorded, pending: None }
    }

    /// Records `value` and returns true if it differs from the recorded value and has lasted for `delay_ms`.
    fn settles(&mut self, value: T, now_ms: u64, delay_ms: u64) -> bool {
        let earlier = self.pending.take().filter(|(pending, _)| *pending == value);
        let since_ms = earlier.map_or(now_ms, |(_, since_ms)| since_ms);
        if self.recorded == Some(value) {
            return false;
        }
        let has_settled = now_ms - since_ms >= delay_ms;
        match has_settled {
            true => self.recorded = Some(value),
            false => self.pending = Some((value, since_ms)),
        }
        has_settled
    }
}

impl History {
    /// Starts a history at `view`. Its nodes and finished jobs are not events.
    pub fn new(view: Arc<View>) -> History {
        History {
            events: VecDeque::new(),
            count: 0,
            now: Now::default(),
            assessment: safety::assess(&view),
            nodes: BTreeMap::new(),
            leader: Debounced::new(None),
            verdict: Debounced::new(None),
            moved: Debounced::new(Some(view.placement.last_change())),
            view,
        }
    }

    /// Returns the recent events, oldest first.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.events.iter()
    }

    /// Returns the Unix time in milliseconds since which `node` has not responded to this node.
    pub fn silent_since_ms(&self, node: NodeId) -> Option<u64> {
        Some(self.nodes.get(&node)?.silent_since?.wall_ms)
    }

    /// Records and returns the events since the previous call. Must be called regularly, even if the view is unchanged.
    ///
    /// `has_planned_moves` is true if the leader reports copies that remain to be made.
    pub fn observe(&mut self, now: Now, view: Arc<View>, has_planned_moves: bool) -> Vec<Event> {
        self.now = now;
        let before = std::mem::replace(&mut self.view, view.clone());
        if !Arc::ptr_eq(&before, &view) {
            self.assessment = safety::assess(&view);
        }
        let mut events = Vec::new();
        if self.count == 0 {
            let size = match view.nodes.len() {
                1 => "1 node".to_owned(),
                nodes => format!("{nodes} nodes"),
            };
            let predicate = format!("started in a cluster of {size}");
            events.push(about(&view, view.me, EventKind::Started, EventLevel::Info, &predicate));
        }
        self.observe_nodes(&before, &view, &mut events);
        events.extend(self.observe_leader());
        events.extend(view.jobs.iter().filter_map(|(id, job)| job_event(*id, before.jobs.get(id), job)));
        if view.autopilot_paused != before.autopilot_paused {
            let change = if view.autopilot_paused { "paused" } else { "resumed" };
            events.push(event(EventKind::Autopilot, EventLevel::Info, format!("the autopilot was {change}")));
        }
        events.extend(self.observe_placement(&before, has_planned_moves));
        events.extend(self.observe_verdict());
        for event in &mut events {
            self.count += 1;
            (event.number, event.time_ms) = (self.count, now.wall_ms);
            event.text = shorten_ids(&view, &event.text);
        }
        self.events.extend(events.iter().cloned());
        self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
        events
    }

    fn observe_nodes(&mut self, before: &View, view: &View, events: &mut Vec<Event>) {
        let now = self.now;
        for (&id, peer) in &view.nodes {
            let mut record = |kind, level, text: &str| events.push(about(view, id, kind, level, text));
            let earlier = before.nodes.get(&id);
            if earlier.is_none() {
                let zone = match peer.zone.segments() {
                    [] => String::new(),
                    _ => format!(" in zone {}", peer.zone),
                };
                record(EventKind::Joined, EventLevel::Info, &format!("joined{zone}"));
            }
            let unseen =
                Presence { first_seen_ms: now.ms, silent_since: None, is_down: false, returned_ms: None };
            let presence = self.nodes.entry(id).or_insert(unseen);
            if peer.health != Health::Up {
                presence.silent_since.get_or_insert(now);
            } else if let Some(since) = presence.silent_since.take()
                && std::mem::take(&mut presence.is_down)
            {
                presence.returned_ms = Some(now.ms);
                let text = format!("is back after {}", duration(now.ms - since.ms));
                record(EventKind::Returned, EventLevel::Info, &text);
            }
            if peer.health == Health::Down && !std::mem::replace(&mut presence.is_down, true) {
                record(EventKind::Down, EventLevel::Warn, "is down");
            }
            let Some(earlier) = earlier else { continue };
            if peer.starts > earlier.starts && id != view.me {
                let has_returned = presence.returned_ms.take().is_some_and(|at| now.ms - at < RETURN_MS);
                if !presence.is_down && !has_returned {
                    record(EventKind::Restarted, EventLevel::Info, "restarted");
                }
            }
            if peer.state == NodeState::Lost && earlier.state != NodeState::Lost {
                let effect = safety::lack_of_nodes(view);
                let effect = effect.as_deref().unwrap_or("its copies are rebuilt on other nodes");
                record(EventKind::Lost, EventLevel::Warn, &format!("was declared lost; {effect}"));
            }
        }
        for (&id, departed) in view.gone.iter().filter(|(id, _)| !before.gone.contains_key(id)) {
            self.nodes.remove(&id);
            let heir = departed.heir.map_or(String::new(), |heir| format!(" and replaced by {heir}"));
            events.push(about(view, id, EventKind::Removed, EventLevel::Info, &format!("was removed{heir}")));
        }
    }

    fn observe_leader(&mut self) -> Option<Event> {
        let leader = self.view.leader;
        let delay_ms = if leader.is_some() { 0 } else { ELECTION_MS };
        self.leader.settles(leader, self.now.ms, delay_ms).then(|| match leader {
            Some(leader) => about(&self.view, leader, EventKind::Leader, EventLevel::Info, "is the leader"),
            None => {
                let text = "the control plane has no leader; changes of the cluster wait until it has one";
                event(EventKind::Leader, EventLevel::Warn, text.to_owned())
            }
        })
    }

    /// Reports the end of shard moves, unless a job reports it.
    fn observe_placement(&mut self, before: &View, has_planned_moves: bool) -> Option<Event> {
        let view = &self.view;
        let moved = view.placement.last_change();
        if before.jobs != view.jobs || view.jobs.values().any(Job::is_active) {
            self.moved.recorded = Some(moved);
        }
        let is_moving = || has_planned_moves || view.placement.moving().next().is_some();
        if self.moved.recorded == Some(moved) || is_moving() {
            self.moved.pending = None;
            return None;
        }
        if !self.moved.settles(moved, self.now.ms, SETTLE_MS) {
            return None;
        }
        let (held, shards) = (view.held_by(view.me).len(), view.shards());
        let text = format!("shard moves finished; this node holds {held} of {shards} shards");
        Some(event(EventKind::Placement, EventLevel::Info, text))
    }

    /// Reports a change of the verdict. It is a warning only if a node is at fault, which a growing cluster is not.
    fn observe_verdict(&mut self) -> Option<Event> {
        let (view, (safety, summary)) = (&self.view, &self.assessment);
        let mut level = EventLevel::Info;
        if *safety >= Safety::Degraded {
            let is_new =
                |id| self.nodes.get(id).is_some_and(|it| self.now.ms - it.first_seen_ms < CONNECT_MS);
            let faulty =
                view.nodes.iter().filter(|(id, peer)| is_faulty(peer) && view.placement.is_held_by(**id));
            let (connecting, failed): (Vec<_>, Vec<_>) =
                faulty.partition(|(id, peer)| is_new(*id) && may_be_connecting(peer));
            if !connecting.is_empty() && failed.is_empty() {
                self.verdict.pending = None;
                return None;
            }
            if !failed.is_empty() || *safety > Safety::Degraded {
                level = EventLevel::Warn;
            }
        }
        self.verdict
            .settles((*safety, level), self.now.ms, SETTLE_MS)
            .then(|| event(EventKind::Verdict, level, format!("{}: {summary}", safety.title())))
    }
}

fn is_faulty(peer: &Peer) -> bool {
    peer.problem().is_some()
}

/// Returns whether all faults of a node are normal while it starts and connects to its peers.
fn may_be_connecting(peer: &Peer) -> bool {
    use Problem::*;
    peer.problems().all(|problem| {
        matches!(problem, Silent | Unreachable | NotConnected | Starting | Behind | PartlyUnreachable)
    })
}

/// Returns the event for a job whose stage differs from its stage in the previous view.
fn job_event(id: u64, earlier: Option<&Job>, job: &Job) -> Option<Event> {
    if earlier.is_some_and(|earlier| earlier.stage == job.stage) {
        return None;
    }
    let (level, change) = match &job.stage {
        Stage::Running if earlier.is_none() => (EventLevel::Info, format!("was started by {}", job.by)),
        Stage::Running => (EventLevel::Info, "was resumed".to_owned()),
        Stage::Paused => (EventLevel::Info, "was paused".to_owned()),
        Stage::Cancelled => (EventLevel::Info, "was cancelled".to_owned()),
        Stage::Done => {
            let took = duration(job.finished_ms.saturating_sub(job.created_ms));
            (EventLevel::Info, format!("finished after {took}"))
        }
        Stage::Failed(why) => (EventLevel::Warn, format!("failed: {why}")),
    };
    let text = format!("job {id} ({}) {change}", job.kind);
    let node = job.kind.leaving().or(job.kind.coming()).map(|node| node.to_string());
    Some(Event { job: Some(id), node, ..event(EventKind::Job, level, text) })
}

fn event(kind: EventKind, level: EventLevel, text: String) -> Event {
    Event { kind, level, text, ..Event::default() }
}

/// Returns an event whose text is a node's name followed by `predicate`.
fn about(view: &View, id: NodeId, kind: EventKind, level: EventLevel, predicate: &str) -> Event {
    let address = view.nodes.get(&id).map(|peer| &peer.address).or(view.gone.get(&id).map(|it| &it.address));
    let address = address.map_or(String::new(), |address| format!(" ({address})"));
    Event { node: Some(id.to_string()), ..event(kind, level, format!("node {id}{address} {predicate}")) }
}

fn shorten_ids(view: &View, text: &str) -> String {
    let ids = view.nodes.keys().chain(view.gone.keys()).map(NodeId::to_string);
    ids.fold(text.to_owned(), |text, id| text.replace(&id, id.get(..ID_DIGITS).unwrap_or(&id)))
}

/// Formats a duration in whole seconds.
fn duration(ms: u64) -> String {
    print_duration_ms(i64::try_from(ms - ms % 1_000).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
