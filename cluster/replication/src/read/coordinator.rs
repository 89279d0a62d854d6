//! Chooses the replicas to ask for each shard, until a quorum has responded.
//!
//! ```text
//!                  ┌ silence ─► slow: the next replica is asked too; a late response still counts
//! asked ─► pending ┼ answered: full data or digests
//!                  └ failed (refused, damaged, timed out, unreachable): the next replica is asked
//! ```
//!
//! A shard is settled when enough replicas have responded and one of them sent full data ([`Mode::Whole`]). The others
//! send only digests, which are compared with that data. A shard is *lost* when no replica is left to ask.
//!
//! Invariants:
//!
//! - A node is asked for a shard once per mode, plus once more if a damaged copy has to be read, if it had an older
//!   placement and another replica is overdue, or if its fetch was given up and the other replicas have failed.
//! - Only replicas that the placement lists as readable are asked, and only their responses count.
//! - A damaged copy counts toward the quorum only if it is the shard's only copy, or a [gap](cluster_core::gaps) covers
//!   the damage.

use super::latency::PeerLoad;
use cluster_core::health::Problem;
use cluster_core::placement::NodeId;
use cluster_core::quorum::{Consistency, readers};
use cluster_core::view::{Health, Peer, View};
use model::{Error, Shard, ShardSet, Warning};
use planted::plant;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The parameters of one read attempt.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How many replicas must respond.
    pub consistency: Consistency,
    /// Whether a shard without a quorum yields partial data and a warning instead of an error.
    pub partial: bool,
    /// Whether replicas are compared by digests. Otherwise every replica sends full data.
    pub digests: bool,
    /// Whether summaries list the latest appends.
    pub arrivals: bool,
    /// Whether the local replica is read only if the others do not suffice.
    pub avoids_own: bool,
    /// Maximum silence of a replica that is not in `load`, after which another replica is also asked.
    pub hedge_after_ms: u64,
    /// Time on the caller's clock at which pending requests count as failed.
    pub deadline_ms: u64,
    pub load: BTreeMap<NodeId, PeerLoad>,
}

impl Plan {
    pub(super) fn load_of(&self, node: NodeId) -> PeerLoad {
        self.load.get(&node).copied().unwrap_or(PeerLoad { requests: 0, hedge_after_ms: self.hedge_after_ms })
    }
}

/// A replica's fitness for reads, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Healthy,
    /// The node lacks samples, so comparing with it is expensive.
    CatchingUp,
    /// The node answers, but late, or without the latest samples.
    Sick,
    Unresponsive(Health),
}

impl Fitness {
    fn of(view: &View, plan: &Plan, node: NodeId, peer: &Peer) -> Fitness {
        // The local replica needs no network, and fetching all rows from peers is expensive.
        if node == view.me {
            return if plan.avoids_own || view.is_own_disk_slow() { Fitness::Sick } else { Fitness::Healthy };
        }
        match peer.problem() {
            Some(problem) if problem.blocks_reads() => Fitness::Unresponsive(peer.health),
            _ if peer.health != Health::Up || peer.problems().any(Problem::is_sickness) => Fitness::Sick,
            _ if peer.verdict.is_catching_up => Fitness::CatchingUp,
            _ => Fitness::Healthy,
        }
    }
}

/// The kind of response requested from a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Full data.
    Whole,
    /// A digest of each series.
    Digests,
}

/// A request to one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaRead {
    /// Request number, unique within this read.
    pub number: u32,
    /// The target node, which may be the local one.
    pub node: NodeId,
    pub shards: ShardSet,
    pub mode: Mode,
    /// Whether the replica should respond even for shards that it knows to be damaged.
    pub damaged: bool,
}

/// The reason why a replica gave no usable response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailureReason {
    /// The replica's data in the requested range failed a checksum.
    Damaged(String),
    /// The replica has no readable copy of the shard.
    NotHeld,
    /// The request is stale: the replica has this newer placement epoch.
    Stale(u64),
    /// The replica still has this older placement epoch.
    Behind(u64),
    /// Series were deleted or expired between the replica's digests and the fetch.
    Changed,
    TimedOut,
    /// The replica was unreachable or reported an error.
    Failed(String),
    /// The request or the response was invalid.
    Malformed(String),
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FailureReason::Damaged(what) => write!(f, "damaged: {what}"),
            FailureReason::NotHeld => f.write_str("it holds no copy"),
            FailureReason::Stale(epoch) => write!(f, "it knows the newer placement {epoch}"),
            FailureReason::Behind(epoch) => write!(f, "it knows only the older placement {epoch}"),
            FailureReason::Changed => f.write_str("it lost series while it was read"),
            FailureReason::TimedOut => f.write_str("timed out"),
            FailureReason::Failed(what) => f.write_str(what),
            FailureReason::Malformed(what) => write!(f, "its answer was refused: {what}"),
        }
    }
}

/// An input to the [`Coordinator`]. `number` refers to [`ReplicaRead::number`].
#[derive(Clone, Debug)]
pub enum Event {
    /// A chunk of a response arrived.
    Heard { number: u32 },
    /// A response is complete.
    Answered {
        number: u32,
        /// The shards that the response covers.
        shards: ShardSet,
        /// The shards that the replica refused, with the reasons.
        refused: Vec<(Shard, FailureReason)>,
    },
    /// A request failed.
    Failed { number: u32, why: FailureReason },
    /// Invalidates a node's earlier responses, because the node failed before it delivered the remaining data.
    Withdrawn { node: NodeId, why: FailureReason },
    /// Time has passed.
    Tick,
}

/// A record that a replica responded for a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The [`ReplicaRead::number`] of the request.
    pub number: u32,
    pub node: NodeId,
    pub mode: Mode,
}

/// The result of a read attempt.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// Every shard has a quorum, or partial results are allowed.
    Done {
        /// The responses for each shard, in order of arrival.
        answers: BTreeMap<Shard, Vec<Answer>>,
        /// Warnings about data that may be missing.
        warnings: Vec<Warning>,
    },
    /// A shard has no quorum, and partial results are not allowed.
    Unavailable(Error),
}

#[derive(Clone, Debug)]
enum State {
    Pending { mode: Mode, number: u32 },
    Answered { mode: Mode, number: u32 },
    Failed(FailureReason),
}

#[derive(Clone, Debug)]
struct Tried {
    node: NodeId,
    state: State,
    /// Whether the request accepts damaged data.
    damaged: bool,
    /// Whether this is a second request to the node for this shard.
    again: bool,
    /// Whether the node has answered, and its fetch was then given up for another replica. The node may only be slow.
    is_given_up: bool,
}

struct Reading {
    need: usize,
    replicas: usize,
    /// Replicas not yet asked. The most preferred is last.
    candidates: Vec<NodeId>,
    /// Replicas already asked. An entry moves to the end when its response arrives.
    tried: Vec<Tried>,
}

/// A local read is hedged after 1/`OWN_PATIENCE` of the remaining time.
const OWN_PATIENCE: u64 = 3;

struct Pending {
    node: NodeId,
    heard_ms: u64,
    /// Maximum silence of the replica, after which another replica is also asked.
    patience_ms: u64,
    slow: bool,
    open: bool,
}

impl Pending {
    /// Returns the time at which the replica has been silent for half of the time that was left.
    fn overdue_ms(&self, deadline_ms: u64) -> u64 {
        self.heard_ms.midpoint(deadline_ms)
    }
}

/// Replica selection and quorum counting for one read attempt. See the module documentation.
pub struct Coordinator {
    me: NodeId,
    plan: Plan,
    names: BTreeMap<NodeId, String>,
    /// Nodes that answer without delay.
    well: BTreeSet<NodeId>,
    /// This node, if its disk is slow or failing. It is no hedge until a peer is [overdue](Pending::overdue_ms), because a
    /// query that has begun to read it cannot turn back.
    last_resort: Option<NodeId>,
    /// Whether a replica has been overdue.
    is_overdue: bool,
    shards: BTreeMap<Shard, Reading>,
    asks: Vec<Pending>,
    /// Whether the read has an outcome. It is kept, because finding that out visits all shards.
    is_decided: bool,
}

impl Coordinator {
    /// Creates a coordinator that ranks replicas by health, then prefers the local one, and then ranks by latency, distance
    /// and load.
    pub fn new(view: &View, shards: &ShardSet, plan: Plan) -> Coordinator {
        let zone = view.nodes.get(&view.me).map(|peer| &peer.zone);
        let (overlap, first) = (overlap(view, shards), shards.iter().next().unwrap_or(Shard(0)));
        let fitness: BTreeMap<NodeId, Fitness> =
            view.nodes.iter().map(|(node, peer)| (*node, Fitness::of(view, &plan, *node, peer))).collect();
        let fitness =
            |node: &NodeId| fitness.get(node).copied().unwrap_or(Fitness::Unresponsive(Health::Down));
        let reading = |shard: Shard| {
            let (may, need) = readers(view.placement.replicas(shard), plan.consistency);
            plant!(ReadOne, let need = 1);
            let healthy = may.iter().filter(|node| **node != view.me && fitness(node) == Fitness::Healthy);
            let fastest_ms = healthy.map(|node| plan.load_of(*node).hedge_after_ms).min();
            let rank = |node: &NodeId| {
                let peer = view.nodes.get(node);
                let near = peer.zip(zone).map_or(0, |(peer, zone)| peer.zone.common_depth(zone));
                let PeerLoad { requests, hedge_after_ms } = plan.load_of(*node);
                let is_late = fastest_ms.is_some_and(|ms| hedge_after_ms > ms.saturating_mul(2));
                let tie = match overlap.get(node) {
                    Some(count) => (Reverse(*count), spread(first, *node)),
                    None => (Reverse(0), spread(shard, *node)),
                };
                (fitness(node), *node != view.me, is_late, Reverse(near), requests, tie, *node)
            };
            let mut candidates = may;
            candidates.sort_by_key(rank);
            candidates.reverse();
            Reading { need, replicas: candidates.len(), candidates, tried: Vec::new() }
        };
        let names = view.nodes.iter().map(|(id, peer)| (*id, name(*id, &peer.address))).collect();
        let well = view.nodes.keys().copied().filter(|node| view.is_prompt(*node)).collect();
        let shards = shards.iter().filter(|shard| u32::from(shard.0) < view.shards());
        let shards = shards.map(|shard| (shard, reading(shard))).collect();
        let last_resort = (plan.avoids_own || view.has(view.me, Problem::SlowDisk)).then_some(view.me);
        Coordinator {
            me: view.me,
            plan,
            names,
            well,
            last_resort,
            is_overdue: false,
            shards,
            asks: Vec::new(),
            is_decided: false,
        }
    }

    /// Sets the time at which pending requests count as failed.
    pub(super) fn wait_until(&mut self, deadline_ms: u64) {
        self.plan.deadline_ms = deadline_ms;
    }

    /// Handles an event and returns the requests to send. The first event must be [`Event::Tick`].
    pub fn step(&mut self, now_ms: u64, event: Event) -> Vec<ReplicaRead> {
        let is_chunk = matches!(event, Event::Heard { .. });
        match event {
            Event::Heard { number } => {
                if let Some(ask) = self.asks.get_mut(number as usize) {
                    (ask.heard_ms, ask.slow) = (now_ms, false);
                }
            }
            Event::Answered { number, shards, refused } => self.answered(number, &shards, refused),
            Event::Failed { number, why } => self.failed(number, &why),
            Event::Withdrawn { node, why } => {
                for tried in self.shards.values_mut().flat_map(|r| &mut r.tried).filter(|t| t.node == node) {
                    tried.state = State::Failed(why.clone());
                    tried.is_given_up = node != self.me && why == FailureReason::TimedOut;
                }
                self.asks.iter_mut().filter(|ask| ask.node == node).for_each(|ask| ask.open = false);
            }
            Event::Tick => {}
        }
        for number in 0..self.asks.len() {
            let ask = &mut self.asks[number];
            if ask.open && now_ms >= self.plan.deadline_ms {
                self.failed(number as u32, &FailureReason::TimedOut);
            } else if ask.open && now_ms >= ask.heard_ms.saturating_add(ask.patience_ms) {
                ask.slow = true;
                if now_ms >= ask.overdue_ms(self.plan.deadline_ms) {
                    self.widen_choice();
                }
            }
        }

        // The passes below visit all shards, which is too slow for every chunk of every peer.
        if self.asks.iter().any(|ask| ask.slow) {
            self.give_up_for_retry();
        } else if is_chunk && now_ms < self.plan.deadline_ms {
            return Vec::new();
        }
        let asks = self.ask(now_ms);
        let mut readings = self.shards.values();
        self.is_decided = readings.clone().all(|reading| reading.is_met() || reading.is_lost())
            || !self.plan.partial && readings.any(Reading::is_lost);
        asks
    }

    /// Offers the replicas that were passed over, because an overdue one has probably failed.
    fn widen_choice(&mut self) {
        if std::mem::replace(&mut self.is_overdue, true) {
            return;
        }

        self.last_resort = None;
        // A replica that had an older placement has had time to learn the current one.
        for Reading { candidates, tried, .. } in self.shards.values_mut() {
            let behind =
                tried.iter().filter(|tried| matches!(tried.state, State::Failed(FailureReason::Behind(_))));
            candidates.extend(behind.map(|tried| tried.node));
        }
    }

    /// Stops waiting for a slow peer where another one has only had another placement, since a retry is faster.
    ///
    /// If that placement is older, the slow peer must be known as sick and the other one as healthy. Otherwise the retry
    /// has another view.
    fn give_up_for_retry(&mut self) {
        let Coordinator { shards, well, asks, plan, me, .. } = self;
        for reading in shards.values_mut().filter(|_| !plan.partial) {
            let is_passing =
                reading.tried.iter().any(|tried| well.contains(&tried.node) && tried.has_other_placement());
            let is_stale = reading
                .tried
                .iter()
                .any(|tried| matches!(tried.state, State::Failed(FailureReason::Stale(_))));
            for tried in reading.tried.iter_mut().filter(|tried| tried.node != *me) {
                let is_slow =
                    matches!(tried.state, State::Pending { number, .. } if asks[number as usize].slow);
                if is_slow && (is_stale || is_passing && !well.contains(&tried.node)) {
                    tried.state = State::Failed(FailureReason::TimedOut);
                }
            }
        }
    }

    /// Returns the time at which the next [`Event::Tick`] is due, or `None` if no request is pending.
    pub fn wake_at_ms(&self) -> Option<u64> {
        let open = self.asks.iter().filter(|ask| ask.open);
        open.map(|ask| match ask.slow {
            true if !self.is_overdue => ask.overdue_ms(self.plan.deadline_ms),
            true => self.plan.deadline_ms,
            false => self.plan.deadline_ms.min(ask.heard_ms.saturating_add(ask.patience_ms)),
        })
        .min()
    }

    /// Returns a node's name for use in messages.
    pub fn name_of(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| name(node, ""))
    }

    /// Returns whether any request failed because a placement change or a deletion has not yet reached every node.
    pub fn is_behind(&self) -> bool {
        let mut tried = self.shards.values().flat_map(|reading| &reading.tried);
        tried.any(|one| {
            one.has_other_placement() || matches!(one.state, State::Failed(FailureReason::Changed))
        })
    }

    /// Returns whether every shard that `node` responded for has enough other replicas that have responded, or that
    /// may still respond and satisfy `is_fit`.
    pub(super) fn can_do_without(&self, node: NodeId, is_fit: impl Fn(NodeId) -> bool) -> bool {
        let answered = |reading: &&Reading| reading.tried.iter().any(|t| t.node == node && t.is_answered());
        let has_enough = |reading: &Reading| {
            let others = reading.tried.iter().filter(|tried| tried.node != node);
            let asked =
                others.filter(|tried| reading.counts(tried) || tried.is_pending() && is_fit(tried.node));
            asked.count() + reading.candidates.iter().filter(|node| is_fit(**node)).count() >= reading.need
        };
        self.shards.values().filter(answered).all(has_enough)
    }

    /// Returns the outcome, or `None` while it is undecided.
    pub fn outcome(&self) -> Option<Outcome> {
        if !self.is_decided {
            return None;
        }
        let lost: Vec<(Shard, &Reading)> =
            self.shards.iter().filter(|(_, r)| r.is_lost()).map(|(s, r)| (*s, r)).collect();
        if !self.plan.partial && !lost.is_empty() {
            return Some(Outcome::Unavailable(self.unavailable(&lost)));
        }
        let answers = self.shards.iter().map(|(shard, reading)| (*shard, reading.answers())).collect();
        let mut warnings = self.partial(&lost);
        plant!(SilentGaps, warnings.clear());
        for (shard, reading) in &self.shards {
            for tried in reading.tried.iter().filter(|tried| tried.damaged && tried.is_answered()) {
                let node = self.name_of(tried.node);
                warnings.push(Warning::Missing {
                    shard: Some(*shard),
                    cause: format!("{node} has damaged data"),
                });
            }
        }
        Some(Outcome::Done { answers, warnings })
    }

    fn answered(&mut self, number: u32, covered: &ShardSet, refused: Vec<(Shard, FailureReason)>) {
        if let Some(ask) = self.asks.get_mut(number as usize) {
            ask.open = false;
        }
        let refused: BTreeMap<Shard, FailureReason> = refused.into_iter().collect();
        for (shard, reading) in &mut self.shards {
            let Some(at) = reading.pending(number) else { continue };
            let mut tried = reading.tried.remove(at);
            let State::Pending { mode, .. } = tried.state else { unreachable!("BUG: not pending") };
            tried.state = match refused.get(shard) {
                Some(why) => State::Failed(why.clone()),
                None if covered.contains(*shard) => State::Answered { mode, number },
                None => State::Failed(FailureReason::Malformed("it omits the shard".into())),
            };
            reading.tried.push(tried);
        }
    }

    fn failed(&mut self, number: u32, why: &FailureReason) {
        if let Some(ask) = self.asks.get_mut(number as usize) {
            ask.open = false;
        }
        for reading in self.shards.values_mut() {
            if let Some(at) = reading.pending(number) {
                reading.tried[at].state = State::Failed(why.clone());
            }
        }
    }

    /// Returns the requests that are still needed. Shards with the same node and parameters share one request.
    fn ask(&mut self, now_ms: u64) -> Vec<ReplicaRead> {
        if now_ms >= self.plan.deadline_ms {
            return Vec::new();
        }
        let mut wanted: BTreeMap<(NodeId, bool, bool), Vec<Shard>> = BTreeMap::new();
        let slow: Vec<bool> = self.asks.iter().map(|ask| ask.slow).collect();
        for (shard, reading) in &mut self.shards {
            for (node, mode, damaged) in reading.wanted(&slow, &self.plan, self.me, self.last_resort) {
                wanted.entry((node, mode == Mode::Digests, damaged)).or_default().push(*shard);
            }
        }
        let mut asks = Vec::new();
        for ((node, digests, damaged), shards) in wanted {
            let number = self.asks.len() as u32;
            let mode = if digests { Mode::Digests } else { Mode::Whole };
            for shard in &shards {
                let reading = self.shards.get_mut(shard).expect("BUG: a shard that is not read");
                reading.begin(node, mode, damaged, number);
            }
            // A local read is slow only when it is large, and fetching the rows remotely would then cost even more.
            let patience_ms = match node == self.me {
                true => (self.plan.deadline_ms - now_ms) / OWN_PATIENCE,
                false => self.plan.load_of(node).hedge_after_ms,
            };
            self.asks.push(Pending { node, heard_ms: now_ms, patience_ms, slow: false, open: true });
            asks.push(ReplicaRead { number, node, shards: shards.into_iter().collect(), mode, damaged });
        }
        asks
    }

    fn unavailable(&self, lost: &[(Shard, &Reading)]) -> Error {
        let worst = lost.iter().map(|(_, r)| r.lack()).max_by_key(|(have, need)| need - have);
        let (have, need) = worst.unwrap_or((0, 1));
        let mut missing = BTreeSet::new();
        for (_, reading) in lost {
            missing.extend(self.missing(reading));
        }
        Error::Unavailable {
            shards: lost.iter().map(|(shard, _)| shard.0).collect(),
            have: have as u8,
            need: need as u8,
            missing: missing.into_iter().collect(),
        }
    }

    /// Returns the warnings for a partial result. Shards that failed in the same way share one warning.
    fn partial(&self, lost: &[(Shard, &Reading)]) -> Vec<Warning> {
        let mut alike: BTreeMap<(usize, usize, BTreeSet<String>), Vec<u16>> = BTreeMap::new();
        for (shard, reading) in lost {
            let (have, need) = reading.lack();
            let lacks = (have, need, self.missing(reading).collect());
            alike.entry(lacks).or_default().push(shard.0);
        }
        let warning = |((have, need, missing), shards): ((usize, usize, BTreeSet<String>), Vec<u16>)| {
            let missing = missing.into_iter().collect();
            let lack = Error::Unavailable { shards, have: have as u8, need: need as u8, missing };
            Warning::missing(lack)
        };
        alike.into_iter().map(warning).collect()
    }

    fn missing<'a>(&'a self, reading: &'a Reading) -> impl Iterator<Item = String> + 'a {
        reading.tried.iter().filter_map(|tried| match &tried.state {
            State::Failed(why) => Some(format!("{} ({why})", self.name_of(tried.node))),
            _ => None,
        })
    }

    /// Returns the node that a request was sent to.
    pub fn node_of(&self, number: u32) -> Option<NodeId> {
        self.asks.get(number as usize).map(|ask| ask.node)
    }
}

impl Tried {
    fn has_other_placement(&self) -> bool {
        use FailureReason::*;
        matches!(self.state, State::Failed(Stale(_) | Behind(_) | NotHeld))
    }

    fn is_pending(&self) -> bool {
        matches!(self.state, State::Pending { .. })
    }

    fn is_answered(&self) -> bool {
        matches!(self.state, State::Answered { .. })
    }
}

impl Reading {
    fn pending(&self, number: u32) -> Option<usize> {
        let is = |tried: &Tried| matches!(tried.state, State::Pending { number: n, .. } if n == number);
        self.tried.iter().position(is)
    }

    fn answers(&self) -> Vec<Answer> {
        let answer = |tried: &Tried| match tried.state {
            State::Answered { mode, number } => Some(Answer { number, node: tried.node, mode }),
            _ => None,
        };
        self.tried.iter().filter_map(answer).collect()
    }

    /// Returns the number of responses that count toward the quorum.
    fn have(&self) -> usize {
        self.tried.iter().filter(|t| self.counts(t)).count()
    }

    /// Returns the responses received and needed for a shard without a quorum. If no replica sent rows, one response is
    /// reported as missing regardless of the number of digest responses.
    fn lack(&self) -> (usize, usize) {
        (self.have().min(self.need - 1), self.need)
    }

    /// Returns whether a response counts toward the quorum. A damaged copy counts only if it is the only copy.
    fn counts(&self, tried: &Tried) -> bool {
        tried.is_answered() && (!tried.damaged || self.replicas == 1)
    }

    fn has_whole(&self) -> bool {
        self.tried.iter().any(|t| matches!(t.state, State::Answered { mode: Mode::Whole, .. }))
    }

    fn is_pending(&self) -> bool {
        self.tried.iter().any(Tried::is_pending)
    }

    fn is_met(&self) -> bool {
        self.have() >= self.need && self.has_whole()
    }

    /// Returns whether the quorum is met once all pending requests are answered.
    fn may_be_met(&self) -> bool {
        let pending = || self.tried.iter().filter(|tried| tried.is_pending());
        let is_whole_pending = pending().any(|t| matches!(t.state, State::Pending { mode: Mode::Whole, .. }));
        self.have() + pending().count() >= self.need && (self.has_whole() || is_whole_pending)
    }

    /// Returns whether the quorum is unreachable. Assumes that the requests from [`Reading::wanted`] have been issued.
    fn is_lost(&self) -> bool {
        !self.is_met() && !self.is_pending()
    }

    fn begin(&mut self, node: NodeId, mode: Mode, damaged: bool, number: u32) {
        self.candidates.retain(|candidate| *candidate != node);
        let again = self.tried.iter().any(|tried| tried.node == node);
        self.tried.retain(|tried| tried.node != node);
        let state = State::Pending { mode, number };
        self.tried.push(Tried { node, state, damaged, again, is_given_up: false });
    }

    /// Returns the replicas to ask now, each with the mode and whether damaged data is accepted.
    fn wanted(
        &self,
        slow: &[bool],
        plan: &Plan,
        me: NodeId,
        last_resort: Option<NodeId>,
    ) -> Vec<(NodeId, Mode, bool)> {
        let awaited = |tried: &&Tried| match tried.state {
            State::Pending { number, .. } => !slow.get(number as usize).copied().unwrap_or(false),
            _ => false,
        };
        let awaited: Vec<&Tried> = self.tried.iter().filter(awaited).collect();
        let whole = |tried: &&Tried| matches!(tried.state, State::Pending { mode: Mode::Whole, .. });
        let mut has_whole = self.has_whole() || awaited.iter().any(whole);
        let mut have = self.have() + awaited.len();
        let mut wanted = Vec::new();
        for &node in self.candidates.iter().rev() {
            if have >= self.need && has_whole {
                return wanted;
            }
            if Some(node) == last_resort && self.may_be_met() {
                continue;
            }
            let mode = if has_whole && plan.digests && node != me { Mode::Digests } else { Mode::Whole };
            wanted.push((node, mode, false));
            has_whole |= mode == Mode::Whole;
            have += 1;
        }
        if !wanted.is_empty() || !awaited.is_empty() || (have >= self.need && has_whole) {
            return wanted;
        }
        self.wanted_again(plan)
    }

    /// Returns the replicas to ask a second time, when no untried one is left and all pending ones are slow.
    ///
    /// Once none is pending, a replica whose fetch was given up comes first. Then a damaged copy is used if it is the only
    /// copy or partial results are allowed. Otherwise a replica that sent digests is asked for its rows, if that can
    /// still produce a result.
    fn wanted_again(&self, plan: &Plan) -> Vec<(NodeId, Mode, bool)> {
        let given_up = self.tried.iter().find(|tried| tried.is_given_up && !tried.again);
        if let Some(tried) = given_up.filter(|_| !self.is_pending()) {
            let mode = if self.has_whole() { Mode::Digests } else { Mode::Whole };
            return vec![(tried.node, mode, false)];
        }

        let accepts_incomplete = !self.is_pending() && (self.replicas == 1 || plan.partial);
        let has_gaps = |t: &&Tried| matches!(t.state, State::Failed(FailureReason::Damaged(_))) && !t.damaged;
        let mut wanted = Vec::new();
        if accepts_incomplete {
            wanted.extend(self.tried.iter().filter(has_gaps).map(|tried| (tried.node, Mode::Whole, true)));
        }
        if wanted.is_empty() && !self.has_whole() && (self.have() >= self.need || accepts_incomplete) {
            let digests = self.tried.iter().find(|t| t.is_answered() && !t.again);
            wanted.extend(digests.map(|tried| (tried.node, Mode::Whole, false)));
        }
        wanted
    }
}

/// Returns the node's address, such as `127.0.0.1:7421`, or its id if it has no address.
fn name(node: NodeId, address: &str) -> String {
    if address.is_empty() { format!("node {node}") } else { address.to_owned() }
}

/// Counts how many of `shards` each node holds, if this node holds all of them. Peers then send only digests, so
/// asking few of them is cheaper than spreading the load.
fn overlap(view: &View, shards: &ShardSet) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    let known = shards.iter().filter(|shard| u32::from(shard.0) < view.shards());
    let nodes = known.flat_map(|shard| view.placement.replicas(shard)).map(|replica| replica.node);
    nodes.for_each(|node| *counts.entry(node).or_default() += 1);
    if counts.get(&view.me) == Some(&shards.len()) { counts } else { BTreeMap::new() }
}

/// Hashes a shard and a node into a tie-breaker, so that equally ranked replicas share the load.
fn spread(shard: Shard, node: NodeId) -> u64 {
    let mixed = (node.0 as u64 ^ (node.0 >> 64) as u64).wrapping_add(u64::from(shard.0) << 32 | 1);
    let mixed = mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 20
}
