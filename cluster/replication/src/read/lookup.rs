//! State machine for a label or series lookup. The result is the union over a quorum of each shard's replicas.

use super::answer::{ChunkOutcome, Incoming};
use super::coordinator::{self, Coordinator, FailureReason, Mode, Outcome, Plan, ReplicaRead};
use super::range_digests::Item;
use super::select::{Bounds, Effect, Event, count_received};
use super::wire::{Body, Chunk, LookupKind, Question};
use cluster_core::view::View;
use model::{Account, Error, LabelQuery, Labels, Limited, Reservation, ShardSet, Warning, labels};
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A lookup in progress. The local replica is queried like a remote one, through [`super::serve`].
pub struct Lookup {
    view: Arc<View>,
    what: LookupKind,
    query: LabelQuery,
    plan: Plan,
    bounds: Bounds,
    coordinator: Coordinator,
    received: u64,
    memory: Reservation,
    incoming: BTreeMap<u32, (Incoming, Collected)>,
    end: Option<Result<Limited<Vec<u8>>, Error>>,
}

/// The response of one replica.
#[derive(Default)]
struct Collected {
    items: Vec<Vec<u8>>,
    truncated: bool,
    warnings: Vec<Warning>,
}

impl Lookup {
    /// Creates a lookup. Its first event must be [`Event::Tick`].
    pub fn new(view: Arc<View>, what: LookupKind, query: LabelQuery, plan: Plan, bounds: Bounds) -> Lookup {
        let all = ShardSet::all(view.shards());
        let shards = query.shards.as_ref().unwrap_or(&all);
        let plan = Plan { digests: false, ..plan };
        let coordinator = Coordinator::new(&view, shards, plan.clone());
        let (incoming, memory) = (BTreeMap::new(), query.account.charge(0));
        Lookup { view, what, query, plan, bounds, coordinator, received: 0, memory, incoming, end: None }
    }

    /// Handles an event and returns the effects to perform.
    pub fn step(&mut self, now_ms: u64, event: Event) -> Vec<Effect> {
        self.end = self.end.take().or_else(|| self.account().check().err().map(|denied| Err(denied.into())));
        if self.end.is_some() {
            return Vec::new();
        }
        let event = match event {
            Event::Own { .. } => unreachable!("BUG: a lookup got a direct read of the local replica"),
            Event::Chunk { number, bytes } => match self.chunk(number, &bytes) {
                Some(event) => event,
                None => return Vec::new(),
            },
            Event::Failed { number, why } => match self.incoming.get(&number) {
                Some((incoming, _)) if incoming.open => self.failed(number, FailureReason::Failed(why)),
                _ => return Vec::new(),
            },
            Event::Tick => coordinator::Event::Tick,
        };
        let asks = self.coordinator.step(now_ms, event);
        let effects = asks.into_iter().map(|ask| self.begin(now_ms, ask)).collect();
        self.end = match self.coordinator.outcome() {
            None => None,
            Some(Outcome::Unavailable(error)) => Some(Err(error)),
            Some(Outcome::Done { answers, mut warnings }) => {
                // A backup saves what is left, and lists the gaps itself.
                if !matches!(self.what, LookupKind::Scanned) {
                    warnings
                        .extend(self.view.gap_warning(&answers.keys().copied().collect(), self.query.range));
                }
                let used: BTreeSet<u32> = answers.values().flatten().map(|answer| answer.number).collect();
                Some(Ok(self.union(&used, warnings)))
            }
        };
        effects
    }

    /// Returns the time at which the next [`Event::Tick`] is due.
    pub fn wake_at_ms(&self) -> u64 {
        self.coordinator.wake_at_ms().unwrap_or(u64::MAX).min(self.plan.deadline_ms)
    }

    pub(super) fn account(&self) -> &Account {
        &self.query.account
    }

    /// Returns whether the result is available.
    pub fn is_done(&self) -> bool {
        self.end.is_some()
    }

    /// Returns whether the lookup failed because a placement change has not reached every node, so a retry may succeed.
    pub fn is_behind(&self) -> bool {
        matches!(self.end, Some(Err(Error::Unavailable { .. }))) && self.coordinator.is_behind()
    }

    /// Returns false, because no response to a lookup depends on the local copy.
    pub(super) fn is_void(&self) -> bool {
        false
    }

    /// Returns the result of a series lookup.
    pub fn series(self) -> Result<Limited<Labels>, Error> {
        self.finish(Labels::from_canonical)
    }

    /// Returns the result of a lookup of label names or values.
    pub fn texts(self) -> Result<Limited<String>, Error> {
        self.finish(|item| String::from_utf8_lossy(item).into_owned())
    }

    /// Returns the encoded items of any lookup.
    pub(super) fn items(self) -> Result<Limited<Vec<u8>>, Error> {
        self.finish(<[u8]>::to_vec)
    }

    /// Sorts the union and applies the limit. This is correct because each replica returns its smallest items.
    fn finish<T: Ord>(self, one: impl Fn(&[u8]) -> T) -> Result<Limited<T>, Error> {
        let found = self.end.expect("BUG: the lookup is not done")?;
        let mut items: Vec<T> = found.items.iter().map(|item| one(item)).collect();
        items.sort_unstable();
        let limit = self.query.limit.unwrap_or(usize::MAX);
        let truncated = found.truncated || items.len() > limit;
        items.truncate(limit);
        Ok(Limited { items, truncated, warnings: found.warnings })
    }

    fn begin(&mut self, now_ms: u64, ask: ReplicaRead) -> Effect {
        let ReplicaRead { number, node: to, shards, mode, damaged } = ask;
        debug_assert_eq!(mode, Mode::Whole);
        self.incoming.insert(number, (Incoming::new(shards.clone()), Collected::default()));
        let query = LabelQuery { shards: Some(shards), ..self.query.clone() };
        let timeout_ms = self.plan.deadline_ms.saturating_sub(now_ms);
        let body = Body::Lookup { what: self.what.clone(), query, damaged };
        let request = Question { epoch: self.view.epoch(), timeout_ms, body }.encode();
        Effect::Send { number, to, request, timeout_ms }
    }

    fn failed(&mut self, number: u32, why: FailureReason) -> coordinator::Event {
        if let Some((incoming, got)) = self.incoming.get_mut(&number) {
            incoming.open = false;
            *got = Collected::default();
        }
        coordinator::Event::Failed { number, why }
    }

    fn chunk(&mut self, number: u32, bytes: &[u8]) -> Option<coordinator::Event> {
        if let Err(error) = count_received(&mut self.received, bytes.len(), &self.bounds, &mut self.memory) {
            self.end = Some(Err(error));
            return None;
        }
        let (incoming, got) = self.incoming.get_mut(&number).filter(|(incoming, _)| incoming.open)?;
        let why = match incoming.take(bytes) {
            ChunkOutcome::Begun => return Some(coordinator::Event::Heard { number }),
            ChunkOutcome::Content(Chunk::Items(items)) => {
                let is_right = |item: &&[u8]| match &self.what {
                    LookupKind::Series => {
                        labels::is_canonical(item)
                            && incoming.covers(self.view.key.id(item).shard(self.view.shards()))
                    }
                    LookupKind::Digests(ranges) => {
                        Item::parse(item, ranges.len()).is_some_and(|item| incoming.covers(item.shard()))
                    }
                    LookupKind::Summarized(_) => {
                        Item::parse(item, 1).is_some_and(|item| incoming.covers(item.shard()))
                    }
                    LookupKind::Scanned => {
                        Item::parse(item, 2).is_some_and(|item| incoming.covers(item.shard()))
                    }
                    LookupKind::Names | LookupKind::Values(_) => std::str::from_utf8(item).is_ok(),
                };
                if items.iter().all(is_right) {
                    incoming.add(items.len() as u64);
                    got.items.extend(items.into_iter().map(<[u8]>::to_vec));
                    return Some(coordinator::Event::Heard { number });
                }
                FailureReason::Malformed("unexpected chunk type".into())
            }
            ChunkOutcome::Content(_) => FailureReason::Malformed("unexpected chunk type".into()),
            ChunkOutcome::Complete { shards, refused, truncated, warnings } => {
                incoming.open = false;
                (got.truncated, got.warnings) = (truncated, warnings);
                return Some(coordinator::Event::Answered { number, shards, refused });
            }
            ChunkOutcome::Limit { max, got } => {
                let (what, key) = ("series examined by one lookup", "limits.query_series_max");
                self.end = Some(Err(Error::Limit { what, key, max, got }));
                return None;
            }
            ChunkOutcome::Failed(why) => why,
        };
        Some(self.failed(number, why))
    }

    fn union(&mut self, used: &BTreeSet<u32>, mut warnings: Vec<Warning>) -> Limited<Vec<u8>> {
        let (mut items, mut truncated) = (BTreeSet::new(), false);
        for (_, (_, got)) in self.incoming.iter_mut().filter(|(number, _)| used.contains(number)) {
            plant!(LookUpOne if !items.is_empty(), break);
            items.extend(std::mem::take(&mut got.items));
            truncated |= got.truncated;
            warnings.append(&mut got.warnings);
        }
        Limited { items: items.into_iter().collect(), truncated, warnings }
    }
}
