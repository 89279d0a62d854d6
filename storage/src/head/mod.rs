//! The mutable part of a shard: its recent series and their newest samples.
//!
//! ```text
//! id ──Table──▶ slot ──▶ Series { open rows | sealed chunks | side buffer }
//!               └────▶ Index: its labels, their bytes, label ──▶ slots
//! ```
//!
//! An in-order float is appended to the open rows of its series, which are compressed into a chunk every 160 rows.
//! Other samples (out-of-order, histograms, those with a start timestamp) go to the side buffer, which most series
//! never allocate.
//!
//! The head does no I/O and no locking. Its shard's lock protects it.
//!
//! Invariants: slots are allocated in ascending order and are stable until a [`Rebuild`] replaces the head. The
//! sealed chunks of a series are sorted and disjoint. Frozen samples are a prefix of its in-order rows and of its runs.

mod activity;
mod arrivals;
mod chunk;
mod flushing;
mod index;
mod list;
mod minutes;
mod open;
mod rebuild;
mod run;
mod series;
mod side;
mod sorted;
mod spans;

use activity::Activity;
pub use activity::{Tick, weight};
use arrivals::Arrivals;
pub use flushing::{Flushing, Forgetting, FrozenSeries, Sorted};
pub use index::{Index, Translation};
use list::SeriesList;
pub use minutes::{MINUTE_MS, Minutes, RING_MS};
use planted::plant;
pub use rebuild::Rebuild;
pub use series::{Outcome, Scratch, Series, Snapshot};
use spans::Spans;

use crate::{Result, block, postings};
use model::{Deletion, Digest, DigestKey, Histogram, Labels, Lane, SeriesId, Table, TimeRange};
use std::ops::Range;
use std::sync::Arc;

/// Maximum factor by which sharing labels reduces the memory counted for series. Queries and repair copy the
/// labels of each series.
const SHARING_MAX: usize = 8;

/// The work that a deletion has left in a head. Each variant includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leftover {
    #[default]
    Nothing,
    /// The size and the spans still include the removed samples.
    Totals,
    /// The index still has the labels of removed series.
    Series,
}

/// The recently written series of one shard.
#[derive(Default)]
pub struct Head {
    table: Table,
    /// The slot after the most recently located series.
    next: u32,
    pub series: SeriesList,
    pub index: Index,
    activity: Activity,
    /// Reusable buffers for compression.
    pub scratch: Scratch,
    /// Approximate heap bytes used by samples.
    pub sample_bytes: usize,
    /// The greatest timestamp ever appended.
    pub newest: Option<i64>,
    /// Time ranges that cover all samples in the head.
    spans: Spans,
    /// The successor of `spans` while a flush removes its samples.
    next_spans: Option<Spans>,
    /// Per-minute digests of recent data, including data already flushed to blocks.
    pub minutes: Minutes,
    /// The latest appends. They are recorded once a read has compared this replica with another.
    pub arrivals: Option<Arrivals>,
    /// A token that is replaced whenever slots change their meaning.
    pub layout: Arc<()>,
}

impl Head {
    /// Returns the slot of a series.
    #[inline]
    pub fn find(&self, id: SeriesId) -> Option<u32> {
        self.table.find(id, |slot| self.series[slot].id)
    }

    /// Makes the next [`Head::locate`] begin at the probable slot of `id`.
    #[inline]
    pub fn expect(&mut self, id: SeriesId) {
        self.next = self.table.guess(id).unwrap_or(self.next);
    }

    /// Prefetches all that an append to the expected series needs, by returning a value that depends on it.
    #[inline]
    pub fn prefetch_expected(&self) -> usize {
        let of_series = self.slots().contains(&self.next).then(|| {
            let series = &self.series[self.next as usize];
            series.id.0 as usize ^ series.prefetch() ^ self.activity.until(self.next) as usize
        });
        self.minutes.prefetch() ^ self.oldest().unwrap_or(0) as usize ^ of_series.unwrap_or(0)
    }

    /// Replaces the contents of `slots` with the slot of each id, or `None` for an unknown series.
    pub fn locate(&mut self, ids: impl Iterator<Item = SeriesId> + Clone, slots: &mut Vec<Option<u32>>) {
        // Load all that an append needs now, so that the cache misses overlap.
        let mut prefetched = 0;
        let id_in = |slot: usize| {
            let series = &self.series[slot];
            prefetched ^= series.prefetch() ^ self.activity.until(slot as u32) as usize;
            series.id
        };
        slots.clear();
        self.table.locate(ids, &mut self.next, id_in, slots);
        std::hint::black_box(prefetched);
    }

    /// Appends a float, and updates the digests. The caller must call [`Head::record_range`].
    #[inline(always)]
    pub fn append_float(&mut self, now: i64, slot: u32, t: i64, start: i64, v: f64) -> Outcome {
        let series = &mut self.series[slot as usize];
        let digest = DigestKey::new(series.id).float_with_start(t, start, v);
        let outcome = series.append_float(t, start, v, &mut self.scratch, &mut self.sample_bytes);
        self.count(now, slot, t, digest, outcome);
        outcome
    }

    /// Like [`Head::append_float`], for a histogram.
    pub fn append_histogram(&mut self, now: i64, slot: u32, t: i64, start: i64, h: Histogram) {
        let series = &mut self.series[slot as usize];
        let digest = DigestKey::new(series.id).histogram(t, start, &h, &mut self.scratch.bytes);
        let outcome =
            series.append_histogram(t, start, Arc::new(h), &mut self.scratch, &mut self.sample_bytes);
        self.count(now, slot, t, digest, outcome);
    }

    #[inline(always)]
    fn count(&mut self, now: i64, slot: u32, t: i64, digest: Digest, outcome: Outcome) {
        if outcome == Outcome::Known || Lane::at(t) == Lane::Summaries {
            return;
        }
        self.minutes.count(now, t, digest, outcome == Outcome::Newest);
        if let Some(arrivals) = &mut self.arrivals {
            arrivals.add(now, slot, t, digest);
        }
    }

    /// Adds an idle series, which must not exist yet, and returns its slot.
    pub fn create(&mut self, id: SeriesId, canonical: &[u8]) -> u32 {
        let slot = self.index.insert(canonical);
        self.add_series(id, slot, canonical.len())
    }

    /// Like [`Head::create`]. See [`Index::insert_translated`].
    pub fn create_translated<'a>(
        &mut self,
        id: SeriesId,
        translation: &mut Translation,
        labels: impl Iterator<Item = (usize, &'a [u8])>,
    ) -> u32 {
        let mut label_bytes = 0;
        let slot =
            self.index.insert_translated(translation, labels.inspect(|label| label_bytes += label.1.len()));
        self.add_series(id, slot, label_bytes)
    }

    fn add_series(&mut self, id: SeriesId, slot: u32, label_bytes: usize) -> u32 {
        self.series.push(Series::new(id));
        self.table.insert(id, slot, |slot| self.series[slot].id);
        self.activity.push(weight(label_bytes));
        slot
    }

    #[inline]
    pub fn is_active(&self, slot: u32) -> bool {
        self.activity.until(slot) > 0
    }

    pub fn active_count(&self) -> usize {
        self.activity.count
    }

    /// Keeps a series active until the tick `until`. With 0 it becomes idle now.
    #[inline]
    pub fn set_active(&mut self, slot: u32, until: Tick) {
        self.activity.set(slot, until, || weight(self.index.label_bytes(slot)));
    }

    /// Makes the series idle that are not active beyond `now`, and returns whether there were any.
    pub fn lapse(&mut self, slots: Range<u32>, now: Tick) -> bool {
        let before = self.active_count();
        for slot in slots {
            if self.activity.until(slot) <= now {
                self.set_active(slot, 0);
            }
        }
        self.active_count() < before
    }

    /// Appends the canonical label bytes of a series.
    pub fn labels_bytes(&self, slot: u32, into: &mut Vec<u8>) {
        for label in self.index.labels_in(slot) {
            into.extend_from_slice(self.index.label(label));
        }
    }

    pub fn labels(&self, slot: u32) -> Labels {
        let mut bytes = Vec::with_capacity(256);
        self.labels_bytes(slot, &mut bytes);
        Labels::from_canonical(&bytes)
    }

    /// Returns whether the series has exactly these labels.
    pub fn has_labels(&self, slot: u32, canonical: &[u8]) -> bool {
        let mut rest = canonical;
        for label in self.index.labels_in(slot) {
            let Some(after) = rest.strip_prefix(self.index.label(label)) else { return false };
            rest = after;
        }
        rest.is_empty()
    }

    pub fn slots(&self) -> Range<u32> {
        0..self.series.len() as u32
    }

    /// Returns whether the head may have samples in `range`.
    pub fn may_overlap(&self, range: TimeRange) -> bool {
        self.spans.overlaps(range)
    }

    /// Restores the digests of the minutes whose samples are all in one of `blocks`, which must be all of the shard's.
    pub fn restore_minutes(&mut self, blocks: &[Arc<block::Reader>]) {
        let Some(last) = crate::shard::last_sample(blocks) else { return };
        self.minutes.seal(last);
        let known_from = self.minutes.known_from();
        let recent = Vec::from_iter(blocks.iter().filter(|block| block.meta().span.max.0 >= known_from));
        self.minutes.restore(|minute| {
            let is_in_head = self.spans.overlaps(minute);
            plant!(MinutesIgnoreHead, let is_in_head = false);
            if is_in_head {
                return None;
            }
            let digests = recent.iter().map(|block| block.digest(minute));
            let mut digests = digests.filter(|digest| *digest != Some(Digest::default()));
            let first = digests.next().unwrap_or(Some(Digest::default()));
            first.filter(|_| digests.next().is_none())
        });
    }

    pub fn spans(&self) -> &Spans {
        &self.spans
    }

    /// Returns the earliest timestamp in the head.
    pub fn oldest(&self) -> Option<i64> {
        self.spans.first()
    }

    /// Returns the time bounds of all samples in the head.
    pub fn span(&self) -> Option<TimeRange> {
        self.oldest().zip(self.newest).map(|(oldest, newest)| TimeRange::new(oldest, newest))
    }

    /// Returns whether the series may have samples in `range`.
    pub fn overlaps(&self, slot: u32, range: TimeRange) -> bool {
        let series = &self.series[slot as usize];
        let all_in =
            self.oldest().is_none_or(|t| range.contains(t)) && self.newest.is_none_or(|t| range.contains(t));
        !series.is_empty() && (all_in || series.overlaps(range))
    }

    /// Records that samples in `range` were appended.
    #[inline]
    pub fn record_range(&mut self, range: TimeRange) {
        self.newest = self.newest.max(Some(range.max.0));
        self.spans.add(range);
        if let Some(spans) = &mut self.next_spans {
            spans.add(range);
        }
    }

    /// Removes the samples that match `deletion`, and visits no other series. A matching series without samples becomes
    /// idle. No samples may be frozen.
    pub fn delete(&mut self, deletion: &Deletion, now: i64) -> Result<Leftover> {
        let mut ranges = deletion.rows();
        ranges.retain(|range| self.may_overlap(*range));
        let mut leftover = Leftover::Nothing;
        if !ranges.is_empty() {
            self.minutes.mark_mixed(now, deletion.range);
            leftover = Leftover::Totals;
        } else if deletion.is_expiry() {
            return Ok(leftover);
        }

        for selector in &deletion.selectors {
            for slot in postings::resolve(&self.index, selector)? {
                for &range in &ranges {
                    if self.overlaps(slot, range) {
                        self.series[slot as usize].delete(range, &mut self.scratch);
                    }
                }
                if self.series[slot as usize].is_empty() && !deletion.is_expiry() {
                    self.set_active(slot, 0);
                    leftover = Leftover::Series;
                }
            }
        }
        Ok(leftover)
    }

    /// Recomputes `sample_bytes` and the spans in one step.
    pub fn recount(&mut self) {
        let mut progress = Forgetting::default();
        self.forget(self.slots(), &mut progress);
        self.finish_forgetting(&progress);
    }

    /// Returns the approximate bytes used by samples, counting the inline rows of each series as one row.
    pub fn rows_bytes(&self) -> usize {
        self.sample_bytes + self.series.len() * size_of::<(i64, f64)>()
    }

    /// Returns the approximate memory usage in bytes.
    pub fn bytes(&self) -> usize {
        self.series_bytes() + self.sample_bytes
    }

    /// Returns the part of [`Head::bytes`] that series and their index use.
    pub fn series_bytes(&self) -> usize {
        let allocated = self.table.bytes() + self.series.bytes() + self.index.bytes() + self.activity.bytes();
        allocated.max(self.activity.total_weight / SHARING_MAX)
    }

    /// Estimates the part of [`Head::bytes`] that remains after a flush of everything.
    pub fn active_bytes(&self) -> usize {
        let share = self.activity.weight as f64 / self.activity.total_weight.max(1) as f64;
        (self.series_bytes() as f64 * share) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Samples, SeriesKey};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn content(snapshot: Option<Snapshot>) -> BTreeMap<i64, u64> {
        let (mut straight, mut side) = (Samples::default(), Vec::new());
        if let Some(snapshot) = snapshot {
            snapshot.runs(TimeRange::ALL, &mut straight, &mut side);
        }
        let all: Vec<&Samples> = std::iter::once(&straight).chain(&side).collect();
        let mut merged = Samples::default();
        crate::merge::merge(&all, &mut merged);
        merged.timestamps.iter().zip(&merged.values).map(|(&t, v)| (t, v.to_bits())).collect()
    }

    /// Generates mostly ascending timestamps, with some out of order.
    fn timestamps() -> impl Strategy<Value = Vec<i64>> {
        prop::collection::vec((0i64..20, prop::bool::weighted(0.2)), 0..400).prop_map(|steps| {
            let mut now = 0;
            let next = |(step, late): (i64, bool)| {
                now += step;
                if late { now / 2 } else { now }
            };
            steps.into_iter().map(next).collect()
        })
    }

    proptest! {
        #[test]
        fn series_are_located_in_whatever_order_they_are_asked_for(
            senders in prop::collection::vec((0u32..60, 1u32..20), 0..20), created in 0u32..50
        ) {
            let labels = |n: u32| Labels::from_pairs([("n", n.to_string().as_str())]).unwrap();
            let id = |n: u32| SeriesKey([1, 2, 3, 4]).id(labels(n).as_bytes());
            let mut head = Head::default();
            (0..created).for_each(|n| assert_eq!(head.create(id(n), labels(n).as_bytes()), n));
            let mut slots = Vec::new();
            // A batch can start at any series: after the previous batch, before it, or at series that do not exist.
            for (from, count) in senders {
                head.locate((from..from + count).map(id), &mut slots);
                let expected: Vec<_> = (from..from + count).map(|n| (n < created).then_some(n)).collect();
                prop_assert_eq!(&slots, &expected);
            }
            // All series are empty, so all are removed.
            prop_assert_eq!(head.drop_idle(), created as usize);
            head.locate((0..created).map(id), &mut slots);
            prop_assert!(slots.iter().all(Option::is_none));
        }

        #[test]
        fn a_flush_takes_exactly_what_is_before_the_cut_and_leaves_what_came_meanwhile(
            first in timestamps(), meanwhile in timestamps(), cut in 0i64..4000, shift in 0i64..4000
        ) {
            let labels = Labels::from_pairs([("a", "b")]).unwrap();
            let id = SeriesKey([1, 2, 3, 4]).id(labels.as_bytes());
            let mut head = Head::default();
            let slot = head.create(id, labels.as_bytes());
            let append = |head: &mut Head, t: i64| {
                let Head { series, scratch, sample_bytes, .. } = head;
                series[slot as usize].append_float(t, 0, t as f64, scratch, sample_bytes);
            };
            first.iter().for_each(|&t| append(&mut head, t));
            let mut flushing = Flushing::default();
            head.freeze(head.slots(), cut, &mut flushing);
            let mut taken = content(flushing.series.snapshots.pop());
            taken.retain(|t, _| *t < cut);
            let expected = |ts: &mut dyn Iterator<Item = i64>| ts.map(|t| (t, (t as f64).to_bits())).collect::<BTreeMap<_, _>>();
            prop_assert_eq!(taken, expected(&mut first.iter().copied().filter(|&t| t < cut)));
            // Samples that arrive while the block is being written, some of them older than the flush boundary.
            let meanwhile: Vec<i64> = meanwhile.iter().map(|t| t + shift).collect();
            meanwhile.iter().for_each(|&t| append(&mut head, t));
            let all = || first.iter().chain(&meanwhile).copied();
            prop_assert_eq!(content(head.series[slot as usize].snapshot(TimeRange::ALL)), expected(&mut all()));
            head.forget(head.slots(), &mut flushing.forgetting);
            head.finish_forgetting(&flushing.forgetting);
            let left = content(head.series[slot as usize].snapshot(TimeRange::ALL));
            let must = expected(&mut first.iter().copied().filter(|&t| t >= cut));
            prop_assert!(must.iter().all(|(t, v)| left.get(t) == Some(v)), "lost of {:?}", must);
            // A duplicate of a flushed sample need not stay in the head.
            for t in &meanwhile {
                prop_assert!(left.contains_key(t) || first.contains(t), "lost {}", t);
            }
            prop_assert!(left.keys().all(|t| *t >= cut || meanwhile.contains(t)));
        }
    }
}
