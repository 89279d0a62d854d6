//! State machine for one select: asks replicas, compares their digests, and fetches the series that differ.
//!
//! ```text
//! local summary ─► ask ─► local series, digests, full data ─► local digests ─► compare ─► fetch differences ─► set
//!                   ▲                                                                       │ a fetch failed
//!                   └───────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Replicas are compared once, for the selection's whole range. After that, reading costs the same as on a single node.

use super::answer::{ChunkOutcome, Incoming, Received, Rules};
use super::coordinator::{self, Answer, Coordinator, FailureReason, Mode, Outcome, Plan, ReplicaRead};
use super::own::{Own, OwnAnswer, OwnAsk, OwnWork};
use super::packed::Unpacker;
use super::set::{FetchedRows, Set};
use super::summary::{Compared, Summaries};
use super::union::{ById, Union, Wanted};
use super::wire::{Body, Chunk, Group, Question};
use cluster_core::placement::NodeId;
use cluster_core::quorum::Consistency;
use cluster_core::view::{Health, View};
use model::{Account, Busy, Error, Reservation, Selection, SeriesId, Shard, ShardSet, TimeRange, Warning};
use planted::plant;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// An action that a select or lookup asks its caller to perform.
#[derive(Debug)]
pub enum Effect {
    /// Read the local replica with [`OwnAsk::perform`] and deliver the result as [`Event::Own`].
    Own(OwnAsk),
    /// Send a request to a node. Deliver the response as [`Event::Chunk`]s and the end of the stream as
    /// [`Event::Failed`]. A lookup also queries the local node this way.
    Send {
        /// Request number, unique within this read.
        number: u32,
        to: NodeId,
        /// The encoded request.
        request: Vec<u8>,
        timeout_ms: u64,
    },
}

/// An input to a select or lookup. `number` is the request number from the corresponding [`Effect`].
pub enum Event {
    /// A local read finished.
    Own { number: u32, answer: OwnAnswer },
    /// A chunk of a response arrived.
    Chunk { number: u32, bytes: Vec<u8> },
    /// The response stream ended, whether or not the response was complete.
    Failed {
        number: u32,
        /// Human-readable reason.
        why: String,
    },
    /// Time has passed. Always the first event of a read.
    Tick,
}

/// Resource limits for a read.
#[derive(Clone, Debug)]
pub struct Bounds {
    /// Maximum number of bytes that other nodes may send.
    pub fetch_bytes_max: u64,
}

/// Maximum number of series per fetch request.
const FETCH_SERIES_MAX: usize = 1 << 16;

/// First request number used for fetches. Lower numbers belong to the coordinator.
const FETCHES: u32 = 1 << 31;

/// Idle timeout for a fetch, as a multiple of the hedging delay. Applies only if another replica can take over.
const FETCH_PATIENCE: u64 = 4;

/// Minimum idle timeout for a fetch. A busy replica takes much longer to produce a chunk of rows than a header.
const FETCH_PATIENCE_MIN_MS: u64 = 1000;

/// 1/`FETCH_SHARE` of the remaining time is reserved for fetches.
const FETCH_SHARE: u64 = 4;

/// A select in progress.
pub struct Select {
    view: Arc<View>,
    selection: Selection,
    plan: Plan,
    bounds: Bounds,
    coordinator: Coordinator,
    unpacker: Unpacker,
    received: u64,
    /// Memory of the received chunks and of the tables that index them.
    memory: Reservation,
    /// Cached digests of the local shards, taken before the shards are read.
    summary: Summary,
    /// Results of local selects. Usually there is one; damaged shards are read separately.
    own: Vec<Own>,
    /// Local digest computations, finished or pending, indexed by request number.
    stretches: Vec<Stretch>,
    incoming: BTreeMap<u32, (Incoming, Collected)>,
    union: Option<Union>,
    fetches: BTreeMap<u32, Fetch>,
    fetch_number: u32,
    begun: bool,
    /// Whether the local copy failed after peers were compared with its digests, so that the read must be retried.
    is_void: bool,
    end: Option<Result<(), Error>>,
}

enum Summary {
    /// The local shard digests are being fetched. The listed requests are held back until they are ready.
    Awaited(Vec<ReplicaRead>),
    Known(Summaries),
}

/// The digests of the local series for a set of shards and a time range.
struct Stretch {
    /// The request whose response lists the only series to hash, if not all are needed.
    listed_by: Option<u32>,
    shards: ShardSet,
    range: TimeRange,
    /// One digest per local series, or `None` while they are being computed.
    digests: Option<Vec<u64>>,
}

/// The response of one replica.
#[derive(Default)]
struct Collected {
    compared: Compared,
    digests: Vec<(SeriesId, u64)>,
    rows: Received,
}

impl Collected {
    /// Returns the series that the response has digests or rows of.
    fn series(&self) -> impl Iterator<Item = SeriesId> {
        self.digests.iter().map(|(id, _)| *id).chain(self.rows.sections.iter().map(|packed| packed.id))
    }
}

struct Fetch {
    node: NodeId,
    incoming: Incoming,
    wanted: HashMap<SeriesId, Requested, ById>,
    rows: Received,
    heard_ms: u64,
}

/// A series that a fetch asks for.
#[derive(Clone, Copy)]
struct Requested {
    needs_labels: bool,
    has_arrived: bool,
}

impl Fetch {
    /// Checks and stores a chunk of the response.
    fn take(
        &mut self,
        bytes: &[u8],
        selection: &Selection,
        unpacker: &mut Unpacker,
    ) -> Result<(), FailureReason> {
        match self.incoming.take(bytes) {
            ChunkOutcome::Begun => {}
            ChunkOutcome::Content(Chunk::Sections(_)) => {
                let expected = |id: SeriesId, labels: bool| {
                    self.wanted.get(&id).is_some_and(|series| series.needs_labels == labels)
                };
                let rules =
                    Rules { matchers: &selection.matchers, range: selection.range, expected: &expected };
                let known = self.rows.sections.len();
                let count = self.rows.take(bytes, unpacker, &rules).map_err(FailureReason::Malformed)?;
                self.incoming.add(count);

                for packed in &self.rows.sections[known..] {
                    if let Some(series) = self.wanted.get_mut(&packed.id) {
                        series.has_arrived = true;
                    }
                }
            }
            ChunkOutcome::Complete { refused, .. } => {
                if let Some((_, why)) = refused.into_iter().next() {
                    return Err(why);
                }
                if self.wanted.values().any(|series| !series.has_arrived) {
                    return Err(FailureReason::Changed);
                }
                self.incoming.open = false;
            }
            ChunkOutcome::Content(_) | ChunkOutcome::Limit { .. } => {
                return Err(FailureReason::Malformed("unexpected chunk type".into()));
            }
            ChunkOutcome::Failed(why) => return Err(why),
        }
        Ok(())
    }
}

impl Select {
    /// Creates a select. Its first event must be [`Event::Tick`].
    pub fn new(view: Arc<View>, selection: Selection, plan: Plan, bounds: Bounds) -> Select {
        let all = ShardSet::all(view.shards());
        let shards = selection.shards.as_ref().unwrap_or(&all);
        let plan = Plan { digests: true, ..plan };
        Select {
            coordinator: Coordinator::new(&view, shards, plan.clone()),
            unpacker: Unpacker::new(view.key, view.shards()),
            memory: selection.account.charge(0),
            view,
            selection,
            plan,
            bounds,
            received: 0,
            summary: Summary::Known(Summaries::new()),
            own: Vec::new(),
            stretches: Vec::new(),
            incoming: BTreeMap::new(),
            union: None,
            fetches: BTreeMap::new(),
            fetch_number: FETCHES,
            begun: false,
            is_void: false,
            end: None,
        }
    }

    /// Handles an event and returns the effects to perform.
    pub fn step(&mut self, now_ms: u64, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        if self.end.is_none() {
            self.end = match self.advance(now_ms, event, &mut effects) {
                Ok(true) => Some(Ok(())),
                Ok(false) => None,
                Err(error) => Some(Err(error)),
            };
        }
        effects
    }

    /// Handles an event, and returns whether the result is complete. An error ends the select.
    fn advance(&mut self, now_ms: u64, event: Event, effects: &mut Vec<Effect>) -> Result<bool, Error> {
        self.account().check()?;
        let is_first = !self.begun;
        if is_first {
            self.begun = true;
            self.share_time(now_ms);
        }

        let asks = match event {
            Event::Own { number, answer } => self.own(now_ms, number, answer)?,
            Event::Chunk { number, bytes } => {
                count_received(&mut self.received, bytes.len(), &self.bounds, &mut self.memory)?;
                if number < FETCHES {
                    self.chunk(now_ms, number, bytes)?
                } else {
                    self.fetched(now_ms, number, &bytes)
                }
            }
            Event::Failed { number, why } => self.failed(now_ms, number, FailureReason::Failed(why)),
            Event::Tick => self.tick(now_ms),
        };
        match self.summarize(is_first, &asks) {
            Some(effect) => {
                self.summary = Summary::Awaited(asks);
                effects.push(effect);
            }
            None => self.begin(now_ms, asks, effects),
        }

        if self.union.is_none() {
            self.settle(now_ms, effects)?;
        }
        let is_complete = self.union.is_some() && self.fetches.values().all(|fetch| !fetch.incoming.open);
        if is_complete {
            self.take_labels();
        }
        Ok(is_complete)
    }

    /// Handles the timeouts of fetches and of the coordinator.
    fn tick(&mut self, now_ms: u64) -> Vec<ReplicaRead> {
        let mut late = Vec::new();
        for (number, fetch) in &self.fetches {
            if fetch.incoming.open && now_ms >= self.fetch_until_ms(fetch) {
                late.push(*number);
            }
        }

        let mut asks = Vec::new();
        for number in late {
            asks.extend(self.failed(now_ms, number, FailureReason::TimedOut));
        }
        asks.extend(self.coordinator.step(now_ms, coordinator::Event::Tick));
        asks
    }

    /// On the first step, returns the effect that gets the local shard digests, if peers will be compared with them.
    fn summarize(&self, is_first: bool, asks: &[ReplicaRead]) -> Option<Effect> {
        let is_compared =
            self.plan.consistency != Consistency::One && asks.iter().any(|ask| ask.mode == Mode::Digests);
        let own = asks.iter().find(|ask| ask.node == self.view.me && !ask.damaged)?;
        let work = OwnWork::Summary {
            shards: own.shards.clone(),
            range: self.selection.range,
            with_arrivals: self.plan.arrivals,
        };
        (is_first && is_compared).then_some(Effect::Own(OwnAsk { number: own.number, work }))
    }

    /// Returns the time at which the next [`Event::Tick`] is due.
    pub fn wake_at_ms(&self) -> u64 {
        let fetches = self.fetches.values().filter(|fetch| fetch.incoming.open);
        let fetches = fetches.map(|fetch| self.fetch_until_ms(fetch));
        fetches.chain(self.coordinator.wake_at_ms()).min().unwrap_or(u64::MAX).min(self.plan.deadline_ms)
    }

    /// Returns the time at which a silent fetch times out. If only a sick or suspected replica can take over, the fetch
    /// gets half of the remaining time. If none can, it gets all, since a slow response is better than none.
    fn fetch_until_ms(&self, fetch: &Fetch) -> u64 {
        let is_alive = |node| self.view.nodes.get(&node).is_some_and(|peer| peer.health != Health::Down);
        if !self.coordinator.can_do_without(fetch.node, is_alive) {
            return self.plan.deadline_ms;
        }
        if !self.coordinator.can_do_without(fetch.node, |node| self.view.is_prompt(node)) {
            return fetch.heard_ms.midpoint(self.plan.deadline_ms);
        }

        let hedge_delay = self
            .plan
            .load_of(fetch.node)
            .hedge_after_ms
            .saturating_mul(FETCH_PATIENCE)
            .max(FETCH_PATIENCE_MIN_MS);
        self.plan.deadline_ms.min(fetch.heard_ms.saturating_add(hedge_delay))
    }

    pub(super) fn account(&self) -> &Account {
        &self.selection.account
    }

    /// Returns whether [`Select::finish`] can be called.
    pub fn is_done(&self) -> bool {
        self.end.is_some()
    }

    /// Returns whether a retry may succeed: the select failed because a placement change has not reached every node,
    /// or because the local copy failed after peers were compared with it.
    pub fn is_behind(&self) -> bool {
        matches!(self.end, Some(Err(Error::Unavailable { .. })))
            && (self.is_void || self.coordinator.is_behind())
    }

    pub(super) fn is_void(&self) -> bool {
        self.is_void
    }

    /// Returns the selected series, or the error that ended the select.
    pub fn finish(self) -> Result<Set, Error> {
        self.end.expect("BUG: the read is not done")?;
        let mut union = self.union.expect("BUG: the read was not settled");
        let key = self.view.key;
        let mut chunks = Vec::new();
        let mut parts = union.parts;
        for (number, (_, got)) in self.incoming {
            if let Some(rows) = union.whole.remove(&number) {
                parts.extend(rows.iter().map(|(series, at)| {
                    FetchedRows::new(*series, &got.rows.sections[*at as usize], chunks.len())
                }));
                chunks.extend(got.rows.chunks);
            }
        }
        for fetch in self.fetches.into_values() {
            for packed in &fetch.rows.sections {
                let series = union.index[&packed.id];
                parts.push(FetchedRows::new(series, packed, chunks.len()));
            }
            chunks.extend(fetch.rows.chunks);
        }
        parts.sort_unstable();
        Ok(Set {
            range: self.selection.range,
            own: self.own.into_iter().take(union.own_sets).map(|own| own.set).collect(),
            owned: union.owned,
            others: union.others,
            parts,
            chunks,
            key,
            shards: self.view.shards(),
            warnings: union.warnings,
            differing: union.differing,
            differing_range: union.differing_range,
            account: self.selection.account,
            own_failures: Default::default(),
            _memory: self.memory,
        })
    }

    /// Moves the coordinator's deadline earlier to reserve time for fetches.
    fn share_time(&mut self, now_ms: u64) {
        let left = self.plan.deadline_ms.saturating_sub(now_ms);
        self.coordinator.wait_until(self.plan.deadline_ms - left / FETCH_SHARE);
    }

    fn begin(&mut self, now_ms: u64, asks: Vec<ReplicaRead>, effects: &mut Vec<Effect>) {
        for ask in asks {
            if let Summary::Awaited(waiting) = &mut self.summary {
                waiting.push(ask);
                continue;
            }
            let ReplicaRead { number, node, shards, mode, damaged } = ask;
            let selection = Selection { shards: Some(shards.clone()), ..self.selection.clone() };
            if node == self.view.me {
                let work = OwnWork::Select { selection, damaged };
                effects.push(Effect::Own(OwnAsk { number, work }));
                continue;
            }
            let summaries = self.summaries(mode, &shards);
            self.incoming.insert(number, (Incoming::new(shards), Collected::default()));
            let body = Body::Select { selection, mode, damaged, summaries };
            effects.push(self.send(now_ms, number, node, body));
        }
    }

    /// Returns the local shard digests to send with a request. Only digest requests carry them.
    fn summaries(&self, mode: Mode, shards: &ShardSet) -> Summaries {
        match &self.summary {
            Summary::Known(known) if mode == Mode::Digests => {
                let wanted = known.iter().filter(|(shard, _)| shards.contains(**shard));
                wanted.map(|(shard, pieces)| (*shard, pieces.clone())).collect()
            }
            _ => Summaries::new(),
        }
    }

    fn send(&self, now_ms: u64, number: u32, to: NodeId, body: Body) -> Effect {
        let timeout_ms = self.plan.deadline_ms.saturating_sub(now_ms);
        let request = Question { epoch: self.view.epoch(), timeout_ms, body }.encode();
        Effect::Send { number, to, request, timeout_ms }
    }

    fn own(&mut self, now_ms: u64, number: u32, answer: OwnAnswer) -> Result<Vec<ReplicaRead>, Error> {
        let event = match answer {
            OwnAnswer::Summary(known) => {
                return match std::mem::replace(&mut self.summary, Summary::Known(known)) {
                    Summary::Awaited(waiting) => Ok(waiting),
                    Summary::Known(_) => Ok(Vec::new()),
                };
            }
            OwnAnswer::Select(Ok(own)) => {
                let (shards, refused) = (own.shards.clone(), own.refused.clone());
                self.own.push(own);
                coordinator::Event::Answered { number, shards, refused }
            }
            OwnAnswer::Digests(Ok(digests)) => {
                // The entry for these digests is gone if the local copy has failed in the meantime.
                if let Some(stretch) = self.stretches.get_mut(number as usize) {
                    stretch.digests = Some(digests);
                }
                return Ok(Vec::new());
            }
            OwnAnswer::Select(Err(
                error @ (Error::Limit { .. } | Error::Busy(Busy::Memory) | Error::Canceled),
            )) => return Err(error),
            OwnAnswer::Select(Err(error)) => {
                coordinator::Event::Failed { number, why: FailureReason::Failed(error.to_string()) }
            }
            OwnAnswer::Digests(Err(error)) => {
                let why = match error {
                    Error::Canceled => FailureReason::TimedOut,
                    // Treat any other error as damage to the local copy.
                    error => FailureReason::Damaged(error.to_string()),
                };
                self.own.clear();
                self.stretches.clear();
                self.fetches.clear();
                self.union = None;
                coordinator::Event::Withdrawn { node: self.view.me, why }
            }
        };
        Ok(self.coordinator.step(now_ms, event))
    }

    fn chunk(&mut self, now_ms: u64, number: u32, bytes: Vec<u8>) -> Result<Vec<ReplicaRead>, Error> {
        let Some((incoming, got)) = self.incoming.get_mut(&number).filter(|(incoming, _)| incoming.open)
        else {
            return Ok(Vec::new());
        };

        let shards = self.view.shards();
        let event = match incoming.take(&bytes) {
            ChunkOutcome::Begun => Ok(coordinator::Event::Heard { number }),
            ChunkOutcome::Content(Chunk::Compared(compared)) => {
                let is_first = got.digests.is_empty() && got.compared == Compared::default();
                let known = match &self.summary {
                    Summary::Known(known) => known,
                    Summary::Awaited(_) => {
                        unreachable!("BUG: a peer was asked before the local summary was ready")
                    }
                };
                let was_told = |shards: &ShardSet| shards.iter().all(|shard| known.contains_key(&shard));
                let was_told = was_told(&compared.equal) && was_told(&compared.partly);
                let range = self.selection.range;
                let lies_within = |r: TimeRange| range.min <= r.min && r.min <= r.max && r.max <= range.max;
                let right = compared.range.map_or(compared.partly.is_empty(), lies_within);
                got.compared = compared;
                match is_first && was_told && right {
                    true => Ok(coordinator::Event::Heard { number }),
                    false => Err(FailureReason::Malformed(
                        "it contains a comparison that was not requested".into(),
                    )),
                }
            }
            ChunkOutcome::Content(Chunk::Digests(digests)) => {
                let is_due = |shard| incoming.covers(shard) && !got.compared.equal.contains(shard);
                let right = digests.iter().all(|(id, _)| is_due(id.shard(shards)));
                got.digests.extend(digests.iter());
                incoming.add(digests.iter().len() as u64);
                match right {
                    true => Ok(coordinator::Event::Heard { number }),
                    false => Err(FailureReason::Malformed("it contains series of other shards".into())),
                }
            }
            ChunkOutcome::Content(Chunk::Sections(_)) => {
                let expected = |id: SeriesId, labels: bool| labels && incoming.covers(id.shard(shards));
                let rules = Rules {
                    matchers: &self.selection.matchers,
                    range: self.selection.range,
                    expected: &expected,
                };
                match got.rows.take(&bytes, &mut self.unpacker, &rules) {
                    Ok(count) => {
                        incoming.add(count);
                        Ok(coordinator::Event::Heard { number })
                    }
                    Err(what) => Err(FailureReason::Malformed(what)),
                }
            }
            ChunkOutcome::Content(_) => Err(FailureReason::Malformed("unexpected chunk type".into())),
            ChunkOutcome::Complete { shards, refused, .. } => {
                let mut ids: Vec<SeriesId> = got.digests.iter().map(|(id, _)| *id).collect();
                ids.sort_unstable();
                if ids.is_sorted_by(|a, b| a < b) {
                    incoming.open = false;
                    Ok(coordinator::Event::Answered { number, shards, refused })
                } else {
                    Err(FailureReason::Malformed("it contains a series twice".into()))
                }
            }
            ChunkOutcome::Limit { max, got } => return Err(too_many_series(max, got)),
            ChunkOutcome::Failed(why) => Err(why),
        };

        Ok(match event {
            Ok(event) => self.coordinator.step(now_ms, event),
            Err(why) => self.failed(now_ms, number, why),
        })
    }

    /// Handles the end of a response stream, which is a failure unless the response was complete.
    fn failed(&mut self, now_ms: u64, number: u32, why: FailureReason) -> Vec<ReplicaRead> {
        if number < FETCHES {
            let Some((incoming, got)) = self.incoming.get_mut(&number) else {
                return self.coordinator.step(now_ms, coordinator::Event::Failed { number, why });
            };
            if !std::mem::take(&mut incoming.open) {
                return Vec::new();
            }
            *got = Collected::default();
            return self.coordinator.step(now_ms, coordinator::Event::Failed { number, why });
        }
        match self.fetches.get(&number) {
            Some(fetch) if fetch.incoming.open => {
                let node = fetch.node;
                // The failed peer's digests were part of the comparison, so it must be redone.
                self.fetches.clear();
                self.union = None;
                self.share_time(now_ms);
                self.coordinator.step(now_ms, coordinator::Event::Withdrawn { node, why })
            }
            _ => Vec::new(),
        }
    }

    fn fetched(&mut self, now_ms: u64, number: u32, bytes: &[u8]) -> Vec<ReplicaRead> {
        let Some(fetch) = self.fetches.get_mut(&number).filter(|fetch| fetch.incoming.open) else {
            return Vec::new();
        };

        fetch.heard_ms = now_ms;
        match fetch.take(bytes, &self.selection, &mut self.unpacker) {
            Ok(()) => Vec::new(),
            Err(why) => self.failed(now_ms, number, why),
        }
    }

    /// Once there is a quorum and the local digests are ready, compares the responses and fetches the differences.
    fn settle(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> Result<(), Error> {
        let (answers, mut warnings) = match self.coordinator.outcome() {
            None => return Ok(()),
            Some(Outcome::Unavailable(error)) => return Err(error),
            Some(Outcome::Done { answers, warnings }) => (answers, warnings),
        };
        if let Some(error) = self.void(&answers) {
            self.is_void = true;
            return Err(error);
        }

        let used = Used::new(&answers);
        if !self.hash_own(&used, effects) {
            return Ok(());
        }

        warnings.extend(self.view.gap_warning(&answers.keys().copied().collect(), self.selection.range));
        let mut union = self.compare(&answers, &used, warnings);
        union.own_sets = self.own.len();
        if union.count() > self.selection.series_max {
            return Err(too_many_series(self.selection.series_max as u64, union.count() as u64));
        }

        let wanted = union.wanted();
        plant!(SkipFetch, let wanted = Default::default());
        self.union = Some(union);
        self.fetch(now_ms, wanted, effects);
        Ok(())
    }

    /// Returns an error if a peer responded relative to the local digests but the local copy could not be read. Such a
    /// response omits the data that both copies share, so it is useless on its own.
    fn void(&self, answers: &BTreeMap<Shard, Vec<Answer>>) -> Option<Error> {
        let is_relative = |shard: Shard, answer: &Answer| {
            answer.mode == Mode::Digests
                && self.incoming.get(&answer.number).is_some_and(|(_, got)| {
                    got.compared.equal.contains(shard) || got.compared.partly.contains(shard)
                })
        };
        let is_own = |answer: &Answer| answer.mode == Mode::Whole && answer.node == self.view.me;
        let lost = answers.iter().filter(|(shard, answers)| {
            answers.iter().any(|answer| is_relative(**shard, answer)) && !answers.iter().any(is_own)
        });
        let shards: Vec<u16> = lost.map(|(shard, _)| shard.0).collect();
        let missing =
            vec![format!("{} (its own copy could not be read)", self.coordinator.name_of(self.view.me))];
        (!shards.is_empty()).then_some(Error::Unavailable { shards, have: 0, need: 1, missing })
    }

    /// Starts any missing local digest computations. Returns whether all digests needed for the comparison are ready.
    fn hash_own(&mut self, used: &Used, effects: &mut Vec<Effect>) -> bool {
        let mut needed: Vec<(Option<u32>, ShardSet, TimeRange)> = Vec::new();
        let mut full = ShardSet::default();
        let owned = |shard: &Shard| self.own.iter().any(|own| own.shards.contains(*shard));
        for (number, (mode, node, covered)) in &used.0 {
            if *node == self.view.me {
                continue;
            }
            let Compared { equal, partly, range } = match mode {
                Mode::Digests => &self.incoming[number].1.compared,
                Mode::Whole => &Compared::default(),
            };
            let rest = covered.iter().filter(|shard| !equal.contains(*shard) && !partly.contains(*shard));
            full.extend(rest.filter(owned));
            let range = range.filter(|_| !self.incoming[number].1.digests.is_empty());
            needed.extend(range.map(|range| (Some(*number), partly.clone(), range)));
        }
        if !full.is_empty() {
            needed.push((None, full, self.selection.range));
        }
        let mut is_ready = true;
        for (listed_by, shards, range) in needed {
            let known =
                self.stretches.iter().find(|known| known.listed_by == listed_by && known.shards == shards);
            is_ready &= known.is_some_and(|known| known.digests.is_some());
            if known.is_none() {
                let sets = self.own.iter().map(|own| own.set.clone()).collect();
                let number = self.stretches.len() as u32;
                let only = listed_by.map(|number| self.incoming[&number].1.series().collect());
                let work = OwnWork::Digests { sets, shards: shards.clone(), only, range };
                effects.push(Effect::Own(OwnAsk { number, work }));
                self.stretches.push(Stretch { listed_by, shards, range, digests: None });
            }
        }
        is_ready
    }

    fn own_digests(&self, is_it: impl Fn(&Stretch) -> bool) -> Option<&[u64]> {
        self.stretches.iter().find(|stretch| is_it(stretch)).and_then(|stretch| stretch.digests.as_deref())
    }

    /// Fills in the labels of remote-only series from the fetched sections.
    fn take_labels(&mut self) {
        let union = self.union.as_mut().expect("BUG: nothing was compared");
        for packed in self.fetches.values_mut().flat_map(|fetch| &mut fetch.rows.sections) {
            if let Some(labels) = packed.labels.take() {
                let at = union.index[&packed.id] as usize - union.owned;
                union.others[at].1 = labels;
            }
        }
    }

    fn fetch(&mut self, now_ms: u64, wanted: Vec<Wanted>, effects: &mut Vec<Effect>) {
        for Wanted { node, range, groups } in wanted {
            for groups in requests(groups) {
                let number = self.fetch_number;
                self.fetch_number += 1;
                let shards: ShardSet = groups.iter().map(|group| group.shard).collect();
                let mut wanted = HashMap::default();
                for group in &groups {
                    let requested = Requested { needs_labels: group.labels, has_arrived: false };
                    wanted.extend(group.series.iter().map(|id| (*id, requested)));
                }

                let incoming = Incoming::new(shards);
                let fetch = Fetch { node, incoming, wanted, rows: Received::default(), heard_ms: now_ms };
                self.fetches.insert(number, fetch);
                effects.push(self.send(now_ms, number, node, Body::Fetch { range, groups }));
            }
        }
    }

    /// Joins the responses by series, and determines which series to fetch from which replica.
    fn compare(&self, answers: &BTreeMap<Shard, Vec<Answer>>, used: &Used, warnings: Vec<Warning>) -> Union {
        let shards = self.view.shards();
        let mut union = Union::default();
        union.warnings = warnings;
        let listed: HashSet<SeriesId, ById> =
            self.incoming.values().flat_map(|(_, got)| got.series()).collect();
        for own in &self.own {
            if !listed.is_empty() {
                let all = (0..own.set.len()).map(|i| own.set.id(i)).zip(union.owned as u32..);
                union.index.extend(all.filter(|(id, _)| listed.contains(id)));
            }
            union.owned += own.set.len();
        }
        union.digests.resize(union.owned, 0);
        for full in self.stretches.iter().filter(|stretch| stretch.range == self.selection.range) {
            let digests = union.digests.iter_mut().zip(full.digests.iter().flatten());
            digests.filter(|(_, digest)| **digest != 0).for_each(|(known, digest)| *known = *digest);
        }
        for (number, (mode, node, covered)) in &used.0 {
            if *mode == Mode::Whole && *node != self.view.me {
                union.add_whole(
                    *number,
                    &self.incoming[number].1.rows.sections,
                    shards,
                    covered,
                    self.selection.range,
                );
            }
        }
        for (number, (mode, node, covered)) in &used.0 {
            if *mode == Mode::Whole {
                continue;
            }
            let got = &self.incoming[number].1;
            let Compared { partly, range, .. } = &got.compared;
            let own = self.own_digests(|stretch| stretch.listed_by == Some(*number));
            for &(id, digest) in &got.digests {
                let shard = id.shard(shards);
                if !covered.contains(shard) || !self.has_whole(answers, shard) {
                    continue;
                }
                let (range, own) = match range {
                    Some(range) if partly.contains(shard) => (*range, own),
                    _ => (self.selection.range, None),
                };
                union.add_digest((*node, shard, range), (id, digest), own);
            }
        }
        union
    }

    /// Returns whether any replica sent full data for the shard. In a partial result a shard may have only digests,
    /// which then cannot be compared with anything.
    fn has_whole(&self, answers: &BTreeMap<Shard, Vec<Answer>>, shard: Shard) -> bool {
        answers.get(&shard).is_some_and(|answers| answers.iter().any(|answer| answer.mode == Mode::Whole))
    }
}

/// For each request number: the mode, the node, and the shards for which the response counts.
struct Used(BTreeMap<u32, (Mode, NodeId, ShardSet)>);

impl Used {
    fn new(answers: &BTreeMap<Shard, Vec<Answer>>) -> Used {
        let mut used: BTreeMap<u32, (Mode, NodeId, ShardSet)> = BTreeMap::new();
        for (shard, answers) in answers {
            for answer in answers {
                let entry = used.entry(answer.number);
                entry.or_insert((answer.mode, answer.node, ShardSet::default())).2.insert(*shard);
            }
        }
        Used(used)
    }
}

fn too_many_series(max: u64, got: u64) -> Error {
    Error::Limit { what: "series selected by one query", key: "limits.query_series_max", max, got }
}

/// Splits groups into requests of at most [`FETCH_SERIES_MAX`] series.
fn requests(groups: Vec<Group>) -> Vec<Vec<Group>> {
    let mut requests = vec![Vec::new()];
    let mut room = FETCH_SERIES_MAX;
    for group in groups {
        let mut rest = &group.series[..];
        while !rest.is_empty() {
            if room == 0 {
                requests.push(Vec::new());
                room = FETCH_SERIES_MAX;
            }
            let (series, behind) = rest.split_at(rest.len().min(room));
            let last = requests.last_mut().expect("BUG: no request");
            last.push(Group { shard: group.shard, labels: group.labels, series: series.to_vec() });
            room -= series.len();
            rest = behind;
        }
    }
    requests.retain(|request| !request.is_empty());
    requests
}

/// Adds a chunk of `bytes` to `received`, and reserves the memory for all chunks and for the values parsed from them.
pub(super) fn count_received(
    received: &mut u64,
    bytes: usize,
    bounds: &Bounds,
    memory: &mut Reservation,
) -> Result<(), Error> {
    *received += bytes as u64;
    let (max, got) = (bounds.fetch_bytes_max, *received);
    if got > max {
        let (what, key) = ("bytes fetched from other nodes by one query", "limits.query_fetch_bytes_max");
        return Err(Error::Limit { what, key, max, got });
    }
    Ok(memory.cover(2 * got as usize)?)
}
