//! Computes and caches the digests of a shard's time ranges.
//!
//! ```text
//! window ─▶ cached? ─▶ in only one block: use the block's stored digest
//!                   └▶ otherwise: scan and merge, then cache until a sample arrives in the window
//! ```
//!
//! Digests of recent minutes are maintained as rows arrive ([`crate::head::Minutes`]). [`model::Replica::summary`] and
//! [`model::Replica::known_digests`] use only stored, cached and per-minute digests, and never scan.
//!
//! Digests ignore retention, because clock differences would make equal replicas look different. Nodes only compare
//! ranges that are well within the retention.
//!
//! Samples with the same timestamp are merged before hashing, so digests can be added only for sources that do not
//! overlap in time. Where long blocks overlap, only the series that they share are read. A flush does not change visible data and keeps its cached digests. An append invalidates the
//! windows that it touches.

use crate::block::{Reader, fingerprint};
use crate::engine::Engine;
use crate::engine::read::select::{Cursors, Selected};
use crate::head::MINUTE_MS;
use crate::shard::{self, State};
use model::{Digest, Error, Lane, Matcher, Samples, SeriesId, TimeRange, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of cached windows per shard, at about 100 bytes each.
const WINDOWS_MAX: usize = 2048;

/// One shard's digest cache, protected by the shard's lock.
pub(crate) struct Digests {
    windows: BTreeMap<(Timestamp, Timestamp), Window>,
    /// Upper bound of the end of all cached windows.
    newest: Timestamp,
    /// Upper bound of the length of all cached windows, in milliseconds.
    longest: u64,
    /// A range known to overlap no cached window, so that consecutive writes to it skip the search.
    gap: Option<TimeRange>,
    /// Request counter. It provides the ids of scans, and the access times for LRU eviction.
    asked: u64,
}

struct Window {
    /// Id of the scans that may store their result here.
    ticket: u64,
    /// Value of the request counter at the last access.
    used: u64,
    /// `None` while the scan is running.
    digest: Option<Digest>,
}

impl Default for Digests {
    fn default() -> Digests {
        Digests { windows: BTreeMap::new(), newest: Timestamp::MIN, longest: 0, gap: None, asked: 0 }
    }
}

impl Digests {
    /// Invalidates the windows that overlap `range`. Called for every series of every append.
    #[inline]
    pub fn changed(&mut self, range: TimeRange) {
        let apart = |gap: TimeRange| gap.min <= range.min && range.max <= gap.max;
        if range.min <= self.newest && !self.gap.is_some_and(apart) {
            self.forget(range);
        }
    }

    #[cold]
    fn forget(&mut self, range: TimeRange) {
        // A window that starts more than `longest` before the range cannot overlap it.
        let from = range.min.0.saturating_sub_unsigned(self.longest);
        let near = self.windows.range((Timestamp(from), Timestamp::MIN)..=(range.max, Timestamp::MAX));
        let touched: Vec<_> = near.map(|(key, _)| *key).filter(|&(_, max)| max >= range.min).collect();
        for key in &touched {
            self.windows.remove(key);
        }
        if !touched.is_empty() {
            self.update_bounds();
        }
        let before = self.windows.keys().map(|key| key.1).filter(|max| *max < range.min).max();
        let behind = self.windows.keys().map(|key| key.0).filter(|min| *min > range.max).min();
        self.gap = Some(TimeRange {
            min: before.map_or(Timestamp::MIN, |max| Timestamp(max.0 + 1)),
            max: behind.map_or(Timestamp::MAX, |min| Timestamp(min.0 - 1)),
        });
    }

    fn update_bounds(&mut self) {
        self.newest = self.windows.keys().map(|key| key.1).max().unwrap_or(Timestamp::MIN);
        self.longest = self.windows.keys().map(|key| key.1.0.abs_diff(key.0.0)).max().unwrap_or(0);
    }

    fn get(&mut self, window: TimeRange) -> Option<Digest> {
        self.asked += 1;
        let known = self.windows.get_mut(&(window.min, window.max))?;
        known.used = self.asked;
        known.digest
    }

    /// Registers a scan of `window` and returns its id. A later write to the window invalidates the id.
    fn begin(&mut self, window: TimeRange) -> u64 {
        self.asked += 1;
        let (key, asked) = ((window.min, window.max), self.asked);
        if self.windows.len() >= WINDOWS_MAX && !self.windows.contains_key(&key) {
            // Evict the least recently used. Ranges whose ends move with time are never requested again.
            let oldest = self.windows.iter().min_by_key(|(_, window)| window.used).map(|(key, _)| *key);
            oldest.map(|key| self.windows.remove(&key));
            self.update_bounds();
        }
        self.gap = self.gap.filter(|gap| !gap.overlaps(&window));
        // A retry must not invalidate the scan that is still running.
        let ticket =
            self.windows.entry(key).or_insert(Window { ticket: asked, used: asked, digest: None }).ticket;
        self.newest = self.newest.max(window.max);
        self.longest = self.longest.max(window.max.0.abs_diff(window.min.0));
        ticket
    }

    /// Caches the result of a scan, unless the window was written to since the scan started.
    fn finish(&mut self, window: TimeRange, ticket: u64, digest: Digest) {
        let known = self.windows.get_mut(&(window.min, window.max));
        if let Some(known) = known.filter(|known| known.ticket == ticket) {
            known.digest = Some(digest);
        }
    }
}

/// Maximum number of windows of one range that are examined individually: ten years of 2-hour windows.
const WINDOWS_OF_RANGE_MAX: i128 = 43_800;

/// The head's time span, and a predicate for whether it may have samples in a window.
type InHead<'a> = (Option<TimeRange>, &'a dyn Fn(TimeRange) -> bool);

/// Sums the blocks' stored digests over `range`. Also returns the subranges that need a scan, because several blocks
/// share a window or the head has samples in it.
fn sum_stored(
    blocks: &[Arc<Reader>],
    range: TimeRange,
    window_ms: i64,
    (head, in_head): InHead<'_>,
) -> (Digest, Vec<TimeRange>) {
    let blocks = blocks.iter().map(|block| (block.meta().span, Some(&**block)));
    let mut places: Vec<(TimeRange, Option<&Reader>)> = blocks
        .chain(head.map(|span| (span, None)))
        .filter(|(span, _)| span.overlaps(&range))
        .map(|(span, block)| (span.intersection(range), block))
        .collect();
    places.sort_unstable_by_key(|place| place.0.min);
    let (mut sum, mut rest) = (Digest::default(), Vec::new());
    let mut places = &places[..];
    while let Some(((first, _), _)) = places.split_first() {
        // Group the sources whose time spans overlap.
        let (mut count, mut whole) = (0, *first);
        while let Some((span, _)) = places.get(count).filter(|place| count == 0 || place.0.min <= whole.max) {
            whole.max = whole.max.max(span.max);
            count += 1;
        }
        let (together, behind) = places.split_at(count);
        places = behind;
        match together {
            [(_, Some(block))] if let Some(digest) = block.digest(range) => sum += digest,
            _ => sum_stored_windows(together, whole, window_ms, in_head, &mut sum, &mut rest),
        }
    }
    (sum, rest)
}

/// Like [`sum_stored`], but handles each window of overlapping sources separately.
fn sum_stored_windows(
    places: &[(TimeRange, Option<&Reader>)],
    range: TimeRange,
    window_ms: i64,
    in_head: &dyn Fn(TimeRange) -> bool,
    sum: &mut Digest,
    rest: &mut Vec<TimeRange>,
) {
    let mut is_unknown = |window: TimeRange| match rest.last_mut() {
        Some(last) if last.max.0.checked_add(1) == Some(window.min.0) => last.max = window.max,
        _ => rest.push(window),
    };
    let Some(windows) = windows_of(range, window_ms) else { return is_unknown(range) };
    for window in windows {
        if in_head(window) {
            is_unknown(window);
            continue;
        }
        let of_blocks = places.iter().filter_map(|place| place.1).map(|block| block.digest(window));
        let mut holding = of_blocks.filter(|digest| *digest != Some(Digest::default()));
        match (holding.next(), holding.next()) {
            (None, _) => {}
            (Some(Some(digest)), None) => *sum += digest,
            _ => is_unknown(window),
        }
    }
}

/// Returns the windows that overlap `range`, clipped to it, or `None` if there are too many.
fn windows_of(range: TimeRange, window_ms: i64) -> Option<impl Iterator<Item = TimeRange>> {
    let (first, last) = (range.min.0.div_euclid(window_ms), range.max.0.div_euclid(window_ms));
    let window = move |number: i64| {
        let from = number.saturating_mul(window_ms);
        TimeRange::new(from.max(range.min.0), from.saturating_add(window_ms - 1).min(range.max.0))
    };
    (i128::from(last) - i128::from(first) < WINDOWS_OF_RANGE_MAX).then(|| (first..=last).map(window))
}

/// A locked view of the digests of one shard that are available without scanning.
struct KnownDigests<'a> {
    state: &'a mut State,
    window_ms: i64,
    /// Time bounds of all samples in the shard.
    bounds: TimeRange,
}

impl KnownDigests<'_> {
    /// Creates a view for ranges that end at or before `last`.
    fn new(state: &mut State, window_ms: i64, last: Timestamp) -> KnownDigests<'_> {
        // Summaries would extend the bounds far beyond the newest sample.
        let spans = state.blocks.iter().map(|block| block.meta().span);
        let spans =
            spans.filter(|span| last >= Lane::Summaries.rows().min || Lane::of(*span) == Lane::Samples);
        let nothing = TimeRange { min: Timestamp::MAX, max: Timestamp::MIN };
        let bounds = spans.chain(state.head.span()).fold(nothing, TimeRange::hull);
        KnownDigests { state, window_ms, bounds }
    }

    /// Clips `range` to the shard's bounds, widened to multiples of `cell_ms`. Returns `None` if they do not overlap.
    fn within(&self, range: TimeRange, cell_ms: i64) -> Option<TimeRange> {
        let (min, max) = (self.bounds.min.0, self.bounds.max.0);
        let range = TimeRange::new(range.min.0.max(floor(min, cell_ms)), range.max.0.min(ceil(max, cell_ms)));
        (self.bounds.overlaps(&range) && range.min <= range.max).then_some(range)
    }

    /// Returns the digest of `range` if it is available without scanning.
    fn digest(&mut self, range: TimeRange) -> Option<Digest> {
        let Some(minutes) = self.within(range, MINUTE_MS) else { return Some(Digest::default()) };
        if let Some(digest) = self.state.head.minutes.digest(minutes) {
            return Some(digest);
        }
        let (sum, unknown) = self.sum_known(self.within(range, self.window_ms)?);
        unknown.is_empty().then_some(sum)
    }

    /// Returns the sum of the stored, cached and per-minute digests in `range`, and the windows that have none.
    fn sum_known(&mut self, range: TimeRange) -> (Digest, Vec<TimeRange>) {
        let State { digests, head, blocks, .. } = &mut *self.state;
        let in_head = |window| head.may_overlap(window);
        let (mut sum, rest) = sum_stored(blocks, range, self.window_ms, (head.span(), &in_head));
        let mut unknown = Vec::new();
        for part in rest {
            let Some(windows) = windows_of(part, self.window_ms) else {
                unknown.push(part);
                continue;
            };
            for window in windows {
                match digests.get(window).or_else(|| head.minutes.digest(window)) {
                    Some(digest) => sum += digest,
                    None => unknown.push(window),
                }
            }
        }
        (sum, unknown)
    }

    /// Splits `range` into subranges with known digests, in time order. The digests of the gaps between them are
    /// unknown. A subrange at either end of the shard's data is extended to the end of `range`.
    fn summary(&mut self, range: TimeRange) -> Vec<(TimeRange, Digest)> {
        let Some(within) = self.within(range, self.window_ms) else {
            return vec![(range, Digest::default())];
        };
        let minutes_from = self.state.head.minutes.known_from();
        let mut at = floor(within.min.0, MINUTE_MS);
        let mut pieces: Vec<TimeRange> = Vec::new();
        if minutes_from > at {
            let first = floor(at, self.window_ms);
            let whole = TimeRange::new(first, ceil(within.max.0.min(minutes_from - 1), self.window_ms));
            let Some(windows) = windows_of(whole, self.window_ms) else { return Vec::new() };
            let (_, unknown) = self.sum_known(whole);
            let mut next = unknown.iter().peekable();
            let is_known = |window: &TimeRange| {
                while next.next_if(|part| part.max < window.min).is_some() {}
                next.peek().is_none_or(|part| !part.overlaps(window))
            };
            join(windows.filter(is_known).collect(), &mut pieces);
            // If the last window has no known digest, fall back to the per-minute digests that start inside it.
            let is_last_known = unknown.last().is_none_or(|last| last.max < whole.max);
            at = if is_last_known { whole.max.0.saturating_add(1) } else { minutes_from };
        }
        // Stop at the last minute with a digest, because one sample from the far future can be millions of minutes
        // away.
        let last = ceil(self.bounds.max.0, MINUTE_MS).min(self.state.head.minutes.counted_until());
        let (mut minutes, until) = (Vec::new(), range.max.0.min(last));
        while at <= until {
            let minute = TimeRange::new(at, ceil(at, MINUTE_MS));
            minutes.extend(self.state.head.minutes.sum(minute).map(|_| minute));
            at = minute.max.0.saturating_add(1);
        }
        join(minutes, &mut pieces);
        let digest = |piece| {
            let counted = self.state.head.minutes.sum(piece);
            (piece, counted.unwrap_or_else(|| self.sum_known(piece).0))
        };
        let mut pieces: Vec<(TimeRange, Digest)> = pieces.into_iter().map(digest).collect();
        // There are no samples outside the bounds, so extending the first and last subrange does not change their
        // digests.
        if let Some((first, _)) = pieces.first_mut().filter(|(first, _)| first.min <= self.bounds.min) {
            first.min.0 = first.min.0.min(floor(range.min.0, MINUTE_MS));
        }
        if let Some((last, _)) = pieces.last_mut().filter(|(last, _)| last.max >= self.bounds.max) {
            last.max.0 = last.max.0.max(ceil(range.max.0, MINUTE_MS));
        }
        pieces
    }
}

/// Rounds the timestamp `t` down to the first millisecond of its aligned interval.
fn floor(t: i64, cell_ms: i64) -> i64 {
    t.saturating_sub(t.rem_euclid(cell_ms))
}

/// Rounds the timestamp `t` up to the last millisecond of its aligned interval.
fn ceil(t: i64, cell_ms: i64) -> i64 {
    floor(t, cell_ms).saturating_add(cell_ms - 1)
}

/// Merges adjacent time intervals into groups of 1, 1, 2, 4, ... intervals, going back in time. Replicas mostly differ
/// in recent data, and only groups whose digests differ are compared in more detail.
fn join(cells: Vec<TimeRange>, pieces: &mut Vec<TimeRange>) {
    let first = pieces.len();
    let (mut length, mut room) = (1usize, 1);
    for range in cells.into_iter().rev() {
        match pieces[first..].last_mut() {
            Some(later) if room > 0 && range.max.0.checked_add(1) == Some(later.min.0) => {
                later.min = range.min
            }
            _ => {
                if pieces.len() > first + 1 {
                    length = length.saturating_mul(2);
                }
                room = length;
                pieces.push(range);
            }
        }
        room -= 1;
    }
    pieces[first..].reverse();
}

/// Reads the samples of `all` in the disjoint `ranges`, and returns their digest.
fn read_digest(mut all: Vec<Selected>, ranges: &[TimeRange]) -> crate::Result<Digest> {
    let mut places = Cursors::default();
    let mut samples = Samples::default();
    let mut digest = Digest::default();
    all.sort_by_cached_key(Selected::place);
    for series in &all {
        for range in ranges {
            digest += series.digest(*range, &mut places, &mut samples)?.unwrap_or_default();
        }
    }
    Ok(digest)
}

impl Engine {
    /// See [`model::Replica::summary`].
    pub(in crate::engine) fn summary_of(
        &self,
        shard: &shard::ShardStore,
        range: TimeRange,
    ) -> Vec<(TimeRange, Digest)> {
        KnownDigests::new(&mut shard.state.lock(), self.options.block_window_ms, range.max).summary(range)
    }

    /// See [`model::Replica::known_digests`].
    pub(in crate::engine) fn known_digests_of(
        &self,
        shard: &shard::ShardStore,
        ranges: &[TimeRange],
    ) -> Vec<Option<Digest>> {
        let mut state = shard.state.lock();
        let last = ranges.iter().map(|range| range.max).max().unwrap_or(Timestamp::MIN);
        let mut known = KnownDigests::new(&mut state, self.options.block_window_ms, last);
        ranges.iter().map(|range| known.digest(*range)).collect()
    }

    /// See [`model::Replica::reconcile`].
    pub(in crate::engine) fn reconcile_in(
        &self,
        shard: &shard::ShardStore,
        range: TimeRange,
        digest: u64,
        arrivals: &[u64],
        matchers: &[Matcher],
    ) -> Option<Vec<SeriesId>> {
        let mut state = shard.state.lock();
        let mut known = KnownDigests::new(&mut state, self.options.block_window_ms, range.max);
        let sum = known.within(range, MINUTE_MS).and_then(|minutes| known.state.head.minutes.sum(minutes));
        let own = sum.or_else(|| known.digest(range))?;
        let head = &mut state.head;
        let ahead = head.arrivals.get_or_insert_default().explain(
            range,
            (own.0 as u64).wrapping_sub(digest),
            arrivals,
        )?;
        if ahead.is_empty() {
            return Some(Vec::new());
        }
        let matching = crate::postings::resolve(&head.index, matchers).ok()?;
        let slots = ahead.into_iter().filter(|slot| matching.binary_search(slot).is_ok());
        Some(slots.map(|slot| head.series[slot as usize].id).collect())
    }

    /// See [`model::Replica::digest`].
    pub(in crate::engine) fn digest_of(
        &self,
        shard: &shard::ShardStore,
        range: TimeRange,
    ) -> Result<Digest, Error> {
        let window_ms = self.options.block_window_ms;
        let TimeRange { min: Timestamp(min), max: Timestamp(max) } = range;
        let first = ceil(min.saturating_sub(1), window_ms).saturating_add(1);
        let last = floor(max.saturating_add(1), window_ms).saturating_sub(1);
        if first >= last {
            return self.scan(shard, range);
        }
        // A block has no digest for a part of a window, which must not cause a scan of its other windows.
        let parts =
            [(min, first - 1), (first, last), (last + 1, max)].into_iter().filter(|(min, max)| min <= max);
        parts.map(|(min, max)| self.scan(shard, TimeRange::new(min, max))).sum()
    }

    /// Returns the digest of `range`, and reads only the samples that no known digest covers.
    fn scan(&self, shard: &shard::ShardStore, range: TimeRange) -> Result<Digest, Error> {
        // If this fails, such as in a read-only engine, the samples are read instead.
        let _ = self.rewrite_stubs_in(shard, range);

        let mut state = shard.state.lock();
        let known = state.digests.get(range);
        if let Some(known) = known
            .or_else(|| KnownDigests::new(&mut state, self.options.block_window_ms, range.max).digest(range))
        {
            return Ok(known);
        }
        let ticket = state.digests.begin(range);
        drop(state);

        let digest = self.digest_with(shard, range, |_| ())?;
        shard.state.lock().digests.finish(range, ticket, digest);
        Ok(digest)
    }

    /// Returns the digest that `range` would have after a `change` to the shard's blocks.
    pub(in crate::engine) fn digest_with(
        &self,
        shard: &shard::ShardStore,
        range: TimeRange,
        change: impl FnOnce(&mut Vec<Arc<Reader>>),
    ) -> crate::Result<Digest> {
        let window_ms = self.options.block_window_ms;
        let mut series = Vec::new();
        let mut collector = self.collector(range, false, &mut series);
        let mut blocks = {
            let mut state = shard.state.lock();
            collector.head_yielding(&mut state, |head| Ok(head.slots()))?;
            state.blocks.to_vec()
        };
        change(&mut blocks);

        let in_head = collector.head_windows(window_ms);
        let span = in_head.first().zip(in_head.last()).map(|(first, last)| {
            let (first, last) = (first.saturating_mul(window_ms), last.saturating_mul(window_ms));
            TimeRange::new(first, last.saturating_add(window_ms - 1))
        });
        let touches = |window: TimeRange| in_head.contains(&window.min.0.div_euclid(window_ms));
        let (mut digest, rest) = sum_stored(&blocks, range, window_ms, (span, &touches));
        let mut summed = Vec::new();
        for block in blocks.iter().filter(|block| rest.iter().any(|part| part.overlaps(&block.meta().span))) {
            // Short blocks that overlap share most of their series. A stub is never worth reading whole.
            let meta = block.meta();
            let is_long =
                meta.cold.is_some() || meta.span.max.0.abs_diff(meta.span.min.0) >= window_ms.unsigned_abs();
            match rest.iter().map(|part| block.digest(*part)).sum::<Option<Digest>>().filter(|_| is_long) {
                Some(stored) => {
                    digest += stored;
                    summed.push(block);
                }
                None => collector.block(block, |_| true)?,
            }
        }

        // Replace the parts of each shared series by their merge.
        let shared = self.shared_series(&summed, collector.ids())?;
        for block in summed {
            let numbers = block.find(self.key, &shared)?;
            let mut parts = Vec::new();
            self.collector(range, false, &mut parts).block_series(block, numbers.clone(), |_| true)?;
            digest = digest - read_digest(parts, &rest)?;
            collector.block_series(block, numbers, |_| true)?;
        }
        Ok(digest + read_digest(series, &rest)?)
    }

    /// Returns the fingerprints of `others`, and of the series that are in two of `blocks` that overlap in time.
    fn shared_series(
        &self,
        blocks: &[&Arc<Reader>],
        others: impl Iterator<Item = SeriesId>,
    ) -> crate::Result<Vec<u32>> {
        let mut shared = Vec::from_iter(others.map(fingerprint));
        for (at, block) in blocks.iter().enumerate() {
            let own = block.fingerprints(self.key)?;
            for other in blocks[..at].iter().filter(|other| other.meta().span.overlaps(&block.meta().span)) {
                shared.extend(
                    other.fingerprints(self.key)?.into_iter().filter(|one| own.binary_search(one).is_ok()),
                );
                shared.sort();
                shared.dedup();
            }
        }
        Ok(shared)
    }

    /// See [`model::Replica::cold_digest`].
    pub(in crate::engine) fn cold_digest_of(&self, shard: &shard::ShardStore, range: TimeRange) -> Digest {
        let stubs = shard.blocks().into_iter().filter(|block| block.meta().cold.is_some());
        stubs.map(|stub| stub.digest(range)).sum::<Option<Digest>>().unwrap_or_default()
    }

    /// See [`model::Replica::series_digests`].
    pub(in crate::engine) fn series_digests_of(
        &self,
        shard: &shard::ShardStore,
        range: TimeRange,
        shared: Digest,
    ) -> Result<Vec<(SeriesId, Digest)>, Error> {
        let omits_cold = shared != Digest::default() && shared == self.cold_digest_of(shard, range);
        let mut all = Vec::new();
        let mut digests = Vec::new();
        let mut collector = self.collector(range, false, &mut all);
        let (head, blocks) =
            self.view_shard(shard, range, |state| collector.head_yielding(state, |head| Ok(head.slots())));
        head?;
        let (stubs, others): (Vec<_>, Vec<_>) =
            blocks.iter().partition(|block| omits_cold && block.meta().cold.is_some());
        others.into_iter().try_for_each(|block| collector.block(block, |_| true))?;
        if omits_cold {
            let listed = BTreeSet::from_iter(collector.ids());
            stubs.into_iter().try_for_each(|stub| collector.block(stub, |id| listed.contains(&id)))?;
        }

        let mut places = Cursors::default();
        let mut samples = Samples::default();
        all.sort_by_cached_key(Selected::place);
        for series in all {
            digests
                .extend(series.digest(range, &mut places, &mut samples)?.map(|digest| (series.id, digest)));
        }
        if omits_cold {
            let listed = digests.iter().map(|series| series.1).sum();
            digests.push((SeriesId::OMITTED, self.digest_of(shard, range)? - listed));
        }
        digests.sort_unstable_by_key(|series| series.0);
        Ok(digests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn remember(digests: &mut Digests, window: TimeRange) {
        let ticket = digests.begin(window);
        digests.finish(window, ticket, Digest(7));
    }

    proptest! {
        #[test]
        fn a_change_forgets_the_windows_that_it_touches_and_no_other(
            windows in prop::collection::vec((-100i64..100, prop_oneof![4 => 0i64..9, 1 => 0i64..300]), 0..40),
            changes in prop::collection::vec((-150i64..150, 0i64..20), 1..8)
        ) {
            let mut digests = Digests::default();
            let windows: Vec<_> = windows.iter().map(|&(min, len)| TimeRange::new(min, min + len)).collect();
            windows.iter().for_each(|&window| remember(&mut digests, window));
            for (number, &(min, len)) in changes.iter().enumerate() {
                digests.changed(TimeRange::new(min, min + len));
                let changes: Vec<_> = changes[..=number].iter().map(|c| TimeRange::new(c.0, c.0 + c.1)).collect();
                for &window in &windows {
                    let touched = changes.iter().any(|change| change.overlaps(&window));
                    prop_assert_eq!(digests.get(window).is_none(), touched, "{:?}", window);
                }
            }
        }
    }

    #[test]
    fn a_write_invalidates_a_scan_and_a_retry_does_not() {
        let mut digests = Digests::default();
        let window = TimeRange::new(0, 9);
        let (first, second) = (digests.begin(window), digests.begin(window));
        digests.finish(window, first, Digest(1));
        assert_eq!(digests.get(window), Some(Digest(1)));
        digests.changed(TimeRange::new(9, 20));
        digests.finish(window, second, Digest(2));
        assert_eq!(digests.get(window), None);
        remember(&mut digests, window);
        assert_eq!(digests.get(window), Some(Digest(7)));
    }

    #[test]
    fn windows_that_nobody_asks_for_make_room() {
        let mut digests = Digests::default();
        let asked = TimeRange::new(0, 9);
        remember(&mut digests, asked);
        for end in 0..3 * WINDOWS_MAX as i64 {
            remember(&mut digests, TimeRange::new(10, 10 + end));
            assert!(digests.get(asked).is_some());
        }
        assert_eq!(digests.windows.len(), WINDOWS_MAX);
    }

    #[test]
    fn all_of_time_is_a_window_too() {
        let mut digests = Digests::default();
        remember(&mut digests, TimeRange::ALL);
        digests.changed(TimeRange::new(i64::MAX, i64::MAX));
        assert_eq!(digests.get(TimeRange::ALL), None);
        remember(&mut digests, TimeRange::ALL);
        digests.changed(TimeRange::new(i64::MIN, i64::MIN));
        assert_eq!(digests.get(TimeRange::ALL), None);
    }
}
