//! Delegates the parts of an aggregation to the owners of their shards.
//!
//! ```text
//! asked node ── fragment ──► owner ── majority read of its part ──► the other replicas
//!            ◄── result ────
//! ```
//!
//! Delegation is only an optimization. Any node can read any shard, so the asked node evaluates a part itself if the
//! owner is down, slow, under another placement or of an older release, or fails for any other reason.

use super::answer::{ChunkOutcome, Incoming};
use super::coordinator::FailureReason;
use super::request::Event;
use super::serve::{Emit, Stop, check_epoch};
use super::wire::{Body, CHUNK_BYTES, Chunk, FragmentRequest, Question};
use cluster_core::placement::{NodeId, readable};
use cluster_core::quorum::{Consistency, readers};
use cluster_core::view::View;
use model::fragment::{Division, Part};
use model::{Account, Selection, Shard, ShardSet, Source};
use std::collections::BTreeMap;

/// Cost of selecting and grouping one series, in samples.
const SERIES_WORK: u64 = 64;

/// Assumed scrape interval, for estimating the samples of a series.
const INTERVAL_MS: u64 = 15_000;

/// Work per part, in samples, from which delegation costs less than fetching the rows. An owner sends about three
/// requests, and each took 0.4 ms of CPU time on loopback.
const WORK_MIN: u64 = 70_000;

/// The same for a node that holds every shard. It fetches nothing, so delegation adds work and only spreads it.
const WORK_MIN_IF_HELD: u64 = 600_000;

/// Number of series per shard below which such a node never delegates, because one shard says little about the others.
const SERIES_MIN_IF_HELD: usize = 9;

/// Number of further shards that are counted if the first is close to the threshold for delegation.
const CONFIRMING_SHARDS: usize = 4;

/// An owner is slow if it takes this many times as long per shard as the first finished part, plus a margin.
const SLOW_FACTOR: u64 = 4;

/// The margin, in addition to the hedging delay that the owner's own read may need.
const SLOW_MARGIN_MS: u64 = 50;

/// Divides the shards among their readable replicas, in proportion to the number of shards that each node holds. The
/// result depends only on the placement.
fn parts(view: &View) -> Vec<Part> {
    let replicas: Vec<Vec<NodeId>> =
        view.placement.shards().iter().map(|replicas| readable(replicas)).collect();
    // The number of shards that each node owns so far, and that it holds.
    let mut counts: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    replicas.iter().flatten().for_each(|node| counts.entry(*node).or_default().1 += 1);
    let mut parts: Vec<Part> = Vec::new();
    for (shard, replicas) in replicas.iter().enumerate() {
        let load = |node: &NodeId| (((counts[node].0 + 1) << 32) / counts[node].1, *node);
        let owner = replicas.iter().copied().min_by_key(load).unwrap_or(view.me);
        counts.entry(owner).or_default().0 += 1;
        let at = parts.iter().position(|part| part.owner == owner.0).unwrap_or_else(|| {
            parts.push(Part { shards: ShardSet::default(), owner: owner.0 });
            parts.len() - 1
        });
        parts[at].shards.insert(Shard(shard as u16));
    }
    parts
}

/// Estimates whether shards have `least` series on average, from the counts of the `first` shard and of `others`.
///
/// A selection that was delegated by mistake is evaluated twice, so a close result is confirmed with more shards.
fn reaches(least: usize, first: usize, others: impl Iterator<Item = usize>) -> bool {
    let deviation = least.isqrt();
    let is_confirmed = || {
        let counts: Vec<usize> = others.take(CONFIRMING_SHARDS).collect();
        counts.iter().sum::<usize>() >= counts.len() * (least - deviation)
    };
    first >= least + 3 * deviation || first >= least && is_confirmed()
}

/// Returns the parts, and decides from a few shards of the local `replica` whether to delegate them.
pub(super) fn divide(
    view: &View,
    replica: &dyn Source,
    selection: &Selection,
    consistency: Consistency,
) -> Division {
    let (shards, parts) = (view.shards(), parts(view));
    let (mut held, mut is_available) = (Vec::new(), true);
    for (shard, replicas) in view.placement.shards().iter().enumerate() {
        let (may, need) = readers(replicas, consistency);
        is_available &= may.iter().filter(|node| view.answers(**node)).count() >= need;
        held.extend((may.contains(&view.me) && !view.is_own_disk_slow()).then_some(Shard(shard as u16)));
    }
    let count = |shard: &Shard| model::fragment::count(replica, *shard, selection);
    let counted = held.first().map(count);
    let samples = selection.range.max.0.saturating_sub(selection.range.min.0).max(0) as u64 / INTERVAL_MS;
    // The number of series per shard from which each part has `work` to do.
    let wide = |work: u64| {
        (work * parts.len() as u64).div_ceil(u64::from(shards).saturating_mul(SERIES_WORK + samples)) as usize
    };
    let (wide, wide_if_held) = (wide(WORK_MIN), wide(WORK_MIN_IF_HELD).max(SERIES_MIN_IF_HELD));
    let is_wide = |least| counted.is_none_or(|first| reaches(least, first, held[1..].iter().map(count)));
    let is_delegated = match held.len() == shards as usize {
        // A read of one replica stays on this node if it can.
        true => consistency != Consistency::One && is_wide(wide_if_held),
        false => is_wide(wide),
    };
    // The margin of two standard deviations makes it rare that a delegated selection turns out to be too small.
    let is_held_by_all = view.placement.shards().iter().all(|it| readable(it).len() >= parts.len());
    let least = if is_held_by_all { wide_if_held } else { wide };
    let series_min = least.saturating_sub(2 * least.isqrt() + 1) * shards as usize;
    // Without a quorum, a single read gives the error or warning that names all affected shards.
    Division {
        shards,
        series_per_shard: counted.unwrap_or(0),
        series_min,
        is_delegated: is_delegated && is_available,
        parts,
    }
}

enum State {
    /// The owner was asked, and has sent these bytes of its result.
    Pending(Incoming, Vec<u8>),
    /// The part can be passed to the query, with the owner's result if there is one.
    Ready(Option<Vec<u8>>),
    Taken,
}

/// Decides when each part of a fragment is passed to the query. Requests are numbered by the index of their part.
pub(super) struct Delegation<'a> {
    parts: &'a [Part],
    states: Vec<State>,
    began_ms: u64,
    margin_ms: u64,
    timeout_ms: u64,
    /// The part that was passed to the query last.
    current: Option<usize>,
    /// The duration and the number of shards of the first finished part.
    first: Option<(u64, u64)>,
}

impl<'a> Delegation<'a> {
    /// Starts waiting for the parts whose owner `is_asked`.
    pub fn new(
        parts: &'a [Part],
        is_asked: impl Fn(&Part) -> bool,
        now_ms: u64,
        hedge_after_ms: u64,
        timeout_ms: u64,
    ) -> Delegation<'a> {
        let state = |part: &Part| match is_asked(part) {
            true => State::Pending(Incoming::new(part.shards.clone()), Vec::new()),
            false => State::Ready(None),
        };
        Delegation {
            parts,
            states: parts.iter().map(state).collect(),
            began_ms: now_ms,
            margin_ms: SLOW_MARGIN_MS + hedge_after_ms,
            timeout_ms,
            current: None,
            first: None,
        }
    }

    /// Handles a chunk or the end of a response.
    pub fn step(&mut self, event: Event) {
        let (token, chunk) = match &event {
            Event::Chunk(token, chunk) => (token, Some(chunk)),
            Event::Failed(token, _) => (token, None),
            Event::Tick(_) | Event::Own(..) => return,
        };
        let index = token.number as usize;
        let State::Pending(incoming, bytes) = &mut self.states[index] else { return };
        let result = match chunk.map(|chunk| incoming.take(chunk)) {
            Some(ChunkOutcome::Begun) => return,
            Some(ChunkOutcome::Content(Chunk::Items(items))) => {
                incoming.add(items.len() as u64);
                return items.iter().for_each(|item| bytes.extend_from_slice(item));
            }
            Some(ChunkOutcome::Complete { shards, .. }) if shards == self.parts[index].shards => {
                Some(std::mem::take(bytes))
            }
            _ => None,
        };
        self.states[index] = State::Ready(result);
    }

    /// Returns the next part for the query, with its owner's result or else to be evaluated locally. The query must
    /// have finished the previous part.
    pub fn next(&mut self, now_ms: u64) -> Option<(usize, Option<Vec<u8>>)> {
        if let Some(index) = self.current.take() {
            let shards = self.parts[index].shards.len().max(1) as u64;
            self.first.get_or_insert((now_ms.saturating_sub(self.began_ms), shards));
        }
        let ready = self.states.iter().position(|state| matches!(state, State::Ready(_)));
        let is_slow = |index: &usize| self.slow_at_ms(*index).is_some_and(|at_ms| at_ms <= now_ms);
        self.current = ready.or_else(|| (0..self.states.len()).find(is_slow));
        let index = self.current?;
        match std::mem::replace(&mut self.states[index], State::Taken) {
            State::Ready(result) => Some((index, result)),
            _ => Some((index, None)),
        }
    }

    /// Returns the time at which the next owner is slow, or `None` if none is awaited.
    pub fn wake_at_ms(&self) -> Option<u64> {
        (0..self.states.len()).filter_map(|index| self.slow_at_ms(index)).min()
    }

    fn slow_at_ms(&self, index: usize) -> Option<u64> {
        let State::Pending(..) = self.states[index] else { return None };
        let Some((first_ms, first_shards)) = self.first else {
            return Some(self.began_ms + self.timeout_ms / 2);
        };
        let part_ms = first_ms * first_shards.max(self.parts[index].shards.len() as u64) / first_shards;
        let slow_ms = SLOW_FACTOR * part_ms + self.margin_ms;

        // This node needs time to evaluate the part itself. An owner that is hardly late is the better bet, though.
        let latest_ms = self.timeout_ms.saturating_sub(part_ms);
        let is_late_by_then = latest_ms >= part_ms + part_ms / 2;
        Some(self.began_ms + if is_late_by_then { slow_ms.min(latest_ms) } else { slow_ms })
    }
}

/// Decodes a fragment for its owner, and returns it with its timeout in milliseconds.
///
/// # Errors
/// Fails unless the owner has the sender's placement, and with it the sender's deletions.
pub fn accept(
    view: &View,
    request: &[u8],
    account: &Account,
) -> Result<(FragmentRequest, u64), FailureReason> {
    let Question { epoch, timeout_ms, body } = Question::decode_for(request, account)?;
    check_epoch(view, epoch)?;
    match body {
        Body::Fragment(request) => Ok((request, timeout_ms)),
        _ => Err(FailureReason::Malformed("it is not a fragment".to_owned())),
    }
}

/// Sends the result of a fragment with the shards that it covers, or the reason why there is none.
///
/// # Errors
/// Fails if `emit` does.
pub fn respond(result: Result<(ShardSet, Vec<u8>), FailureReason>, emit: Emit<'_>) -> Result<(), Stop> {
    let (shards, bytes) = match result {
        Ok(result) => result,
        Err(why) => return emit(Chunk::Refused(why).encode()),
    };
    emit(Chunk::Header { shards, refused: Vec::new() }.encode())?;
    bytes.chunks(CHUNK_BYTES).try_for_each(|item| emit(Chunk::Items(vec![item]).encode()))?;
    let count = bytes.len().div_ceil(CHUNK_BYTES) as u64;
    emit(Chunk::End { truncated: false, warnings: Vec::new(), count }.encode())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_owner_is_given_up_while_its_part_can_still_be_evaluated() {
        let parts =
            [0, 1].map(|number| Part { shards: ShardSet::from_iter([Shard(number)]), owner: number.into() });
        let given_up_ms = |own_part_ms| {
            let mut delegation = Delegation::new(&parts, |part| part.owner == 1, 0, 50, 8_000);
            assert_eq!(delegation.next(0), Some((0, None)));
            assert_eq!(delegation.next(own_part_ms), None);
            delegation.wake_at_ms().unwrap()
        };
        assert_eq!([100, 3_000].map(given_up_ms), [500, 5_000]);
        assert!(given_up_ms(5_000) > 8_000, "the part would not be evaluated in time");
    }

    #[test]
    fn one_shard_that_is_barely_wide_does_not_decide_alone() {
        assert!(!reaches(87, 90, [66, 71, 60, 69].into_iter()));
        assert!(reaches(87, 90, [80, 91, 85, 79].into_iter()));
        assert!(reaches(87, 90, std::iter::empty()));
        let uncounted = || std::iter::repeat_with(|| panic!("a clear result needs no further shard"));
        assert!(reaches(87, 120, uncounted()) && !reaches(87, 86, uncounted()));
    }
}
