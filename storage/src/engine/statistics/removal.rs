//! Measures the data that a deletion, a purge or a change of settings takes away, including hidden data.
//!
//! Samples and each resolution of summaries are *levels* that can stand for the same samples. A day of a series loses the
//! difference between its fullest level before and after.

use crate::engine::Engine;
use crate::engine::read::select::{Cursors, Selected};
use crate::engine::summaries::summarized::times_of;
use crate::shard::ShardStore;
use crate::{Result, postings};
use model::downsample::{self, DAY_MS, Resolution, Summary, TIMES, floor_day};
use model::time::gaps;
use model::{Deletion, Lane, Matcher, Replica, Samples, Shard, ShardSet, Share, TimeRange};
use std::collections::{BTreeMap, BTreeSet};

/// Number of series that are read whatever their size.
const SERIES_MIN: u64 = 64;
/// Cost of finding a series in a block, in rows.
const LOOKUP_ROWS: u64 = 100;

/// A change of the rows that exist.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Removal {
    /// The rows that are absent before the change.
    pub before: Vec<Deletion>,
    /// The rows that are absent after it.
    pub after: Vec<Deletion>,
    /// The time up to which summaries count. Later ones are made again from their samples.
    pub horizon: i64,
    /// Further samples that go, but only after they are summarized or rolled up.
    pub replaced: Vec<Deletion>,
}

/// The effect of a [`Removal`] on one copy of the data.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Loss {
    #[prost(uint64, tag = "1")]
    pub series: u64,
    #[prost(uint64, tag = "2")]
    pub samples: u64,
    #[prost(uint64, tag = "3")]
    pub summaries: u64,
    /// Estimated size in blocks.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// The earliest time of the removed data.
    #[prost(sint64, optional, tag = "5")]
    pub oldest: Option<i64>,
    /// Number of written samples of which no level remains.
    #[prost(uint64, tag = "6")]
    pub lost: u64,
    #[prost(sint64, optional, tag = "7")]
    pub lost_from: Option<i64>,
    #[prost(sint64, optional, tag = "8")]
    pub lost_to: Option<i64>,
    /// Whether the numbers are extrapolated from a part of the series.
    #[prost(bool, tag = "9")]
    pub is_estimate: bool,
}

impl Loss {
    /// Combines the numbers with `join`, and covers the times of both.
    pub fn join(self, other: Loss, join: impl Fn(u64, u64) -> u64) -> Loss {
        Loss {
            series: join(self.series, other.series),
            samples: join(self.samples, other.samples),
            summaries: join(self.summaries, other.summaries),
            bytes: join(self.bytes, other.bytes),
            lost: join(self.lost, other.lost),
            oldest: self.oldest.into_iter().chain(other.oldest).min(),
            lost_from: self.lost_from.into_iter().chain(other.lost_from).min(),
            lost_to: self.lost_to.max(other.lost_to),
            is_estimate: self.is_estimate || other.is_estimate,
        }
    }

    /// Extrapolates to `total` parts from some of them.
    pub fn of_parts(parts: impl ExactSizeIterator<Item = Loss>, total: usize) -> Loss {
        let scale = total as f64 / parts.len().max(1) as f64;
        let none = Loss { is_estimate: parts.len() < total, ..Loss::default() };
        let sum = parts.fold(none, |sum, part| sum.join(part, u64::saturating_add));
        sum.join(none, |number, _| (number as f64 * scale) as u64)
    }
}

impl Removal {
    /// Returns the deletions that take rows away.
    fn causes(&self) -> impl Iterator<Item = &Deletion> {
        self.after.iter().filter(|one| !self.before.contains(one)).chain(&self.replaced)
    }

    /// Returns the ranges to read, given the `spans` of the stored rows: all levels of the affected days.
    fn rows(&self, spans: &[TimeRange]) -> Vec<TimeRange> {
        let counted = TimeRange::new(TIMES.min.0, self.horizon);
        let mut times = Vec::new();
        for rows in self.causes().flat_map(Deletion::rows) {
            for rows in spans.iter().filter(|span| span.overlaps(&rows)).map(|span| span.intersection(rows)) {
                match Lane::of(rows) {
                    Lane::Samples => times.push(rows),
                    Lane::Summaries => times.extend(times_of(rows).map(|times| times.intersection(counted))),
                }
            }
        }
        let Some(times) = times.into_iter().filter(|times| times.min <= times.max).reduce(TimeRange::hull)
        else {
            return Vec::new();
        };
        let days = Resolution::DAY.align(times).hull(times).intersection(Lane::Samples.rows());
        let resolutions = Resolution::all().filter(|_| days.min.0 <= self.horizon);
        [days].into_iter().chain(resolutions.map(|one| one.rows(days.intersection(counted)))).collect()
    }
}

impl Engine {
    /// Measures `removal` in each of `shards`, until about `rows_max` rows are read. Omits shards that are damaged.
    pub fn measure(&self, removal: &Removal, shards: &ShardSet, rows_max: u64) -> BTreeMap<Shard, Loss> {
        let mut meter =
            Meter { removal, kept: BTreeMap::new(), cursors: Cursors::without_objects(), rows: 0, series: 0 };
        let mut all = BTreeMap::new();
        for shard in self.wanted(Some(shards)) {
            if meter.rows < rows_max || meter.series < SERIES_MIN {
                all.extend(self.measure_shard(shard, &mut meter, rows_max).map(|loss| (shard.number, loss)));
            }
        }
        all
    }

    fn measure_shard(&self, shard: &ShardStore, meter: &mut Meter, rows_max: u64) -> Result<Loss> {
        let removal = meter.removal;
        let mut selectors = Vec::from_iter(removal.causes().flat_map(|one| &one.selectors));
        selectors.dedup();
        let (mut spans, blocks) =
            self.view_shard(shard, TimeRange::ALL, |state| Vec::from_iter(state.head.spans().iter()));
        spans.extend(blocks.iter().map(|block| block.meta().span));
        let ranges = removal.rows(&spans);
        let mut all = self.select_stored(shard, &selectors, &ranges, &mut meter.rows)?;
        let _memory = self
            .budget
            .ledger
            .charge(Share::Maintenance, all.iter().map(Selected::memory).sum::<usize>() as u64);
        // Ids are hashes, so the first series are a random sample.
        all.sort_unstable_by_key(|series| series.id);
        let rows_max = meter.rows.saturating_add(rows_max);
        let mut parts = Vec::new();
        for series in &all {
            if meter.rows < rows_max || meter.series < SERIES_MIN {
                parts.push(meter.series(series, &ranges)?);
            }
        }
        Ok(Loss::of_parts(parts.into_iter(), all.len()))
    }

    /// Returns for each of `shards` whether a series of `selectors` has a sample in `times`, including hidden ones and
    /// those that summaries keep. Omits the shards for which an error or damage leaves that unknown.
    pub fn has_samples(
        &self,
        selectors: &[Vec<Matcher>],
        times: TimeRange,
        shards: &ShardSet,
    ) -> BTreeMap<Shard, bool> {
        let selectors = Vec::from_iter(selectors);
        let mut ranges = vec![times.intersection(Lane::Samples.rows())];
        ranges.extend(Resolution::all().map(|resolution| resolution.rows(times)));
        // Damage may be repaired during the search, or be found by it.
        let mut damage = self.damage();
        let search = |shard| Some((shard, self.search(shard, &selectors, &ranges, times).ok()?));
        let mut all: BTreeMap<Shard, bool> = self
            .wanted(Some(shards))
            .filter_map(search)
            .map(|(shard, found)| (shard.number, found))
            .collect();
        damage.extend(self.damage());
        damage.retain(|damage| ranges.iter().any(|range| range.overlaps(&damage.range)));
        all.retain(|shard, is_found| *is_found || damage.iter().all(|damage| damage.shard != *shard));
        all
    }

    fn search(
        &self,
        shard: &ShardStore,
        selectors: &[&Vec<Matcher>],
        ranges: &[TimeRange],
        times: TimeRange,
    ) -> Result<bool> {
        let all = self.select_stored(shard, selectors, ranges, &mut 0)?;
        let bytes = all.iter().map(Selected::memory).sum::<usize>() as u64;
        let _memory = self.budget.ledger.charge(Share::Maintenance, bytes);
        let keeps_sample = |summary: &Summary| {
            let ends = [summary.first.time, summary.last.time].into_iter().take(summary.count as usize);
            ends.chain(summary.stale).any(|time| times.contains(time))
        };
        let mut cursors = Cursors::without_objects();
        let mut rows = Samples::default();
        for (series, range) in all.iter().flat_map(|series| ranges.iter().map(move |range| (series, *range)))
        {
            let resolution = Resolution::of_row(range.min.0);
            for slice in series.measure(range, &mut cursors)?.split(range) {
                let Some(resolution) = resolution else {
                    series.read(slice, &mut cursors, &mut rows)?;
                    if rows.is_empty() {
                        continue;
                    }
                    return Ok(true);
                };
                // A group of summaries is decoded whole.
                let groups = resolution.times(slice).map_or(slice, |times| resolution.rows(times));
                series.read(groups, &mut cursors, &mut rows)?;
                let mut summaries = Vec::new();
                resolution.decode(&rows, times, &mut summaries);
                if summaries.iter().any(keeps_sample) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the series of `selectors` that may have rows in `ranges`, including hidden ones. Adds the work to `rows`.
    fn select_stored(
        &self,
        shard: &ShardStore,
        selectors: &[&Vec<Matcher>],
        ranges: &[TimeRange],
        rows: &mut u64,
    ) -> Result<Vec<Selected>> {
        let is_needed = |span: TimeRange| ranges.iter().any(|range| range.overlaps(&span));
        let mut all = Vec::new();
        let mut collector = self.collector(TimeRange::ALL, true, &mut all);
        let (head, blocks) = self.view_shard(shard, TimeRange::ALL, |state| {
            if state.head.spans().iter().any(is_needed) {
                for selector in selectors {
                    collector.head_yielding(state, |head| postings::resolve(&head.index, selector))?;
                }
            }
            Result::<()>::Ok(())
        });
        head?;
        for block in blocks.iter().filter(|block| is_needed(block.meta().span)) {
            let mut numbers = BTreeSet::new();
            for selector in selectors {
                numbers.extend(block.select(selector)?);
            }
            *rows += LOOKUP_ROWS * numbers.len() as u64;
            collector.block_series(block, numbers, |_| true)?;
        }
        Ok(all)
    }
}

struct Meter<'a> {
    removal: &'a Removal,
    /// The rows that exist before, that exist after, and that are not replaced, by the deletions that concern a series.
    kept: BTreeMap<Vec<bool>, [Vec<TimeRange>; 3]>,
    cursors: Cursors,
    /// The work so far.
    rows: u64,
    series: u64,
}

/// The samples that one level has of a day.
#[derive(Default)]
struct Level {
    before: u64,
    after: u64,
    removed: Option<TimeRange>,
}

/// Returns whether the sorted `ranges` contain `row`, and the last row with the same answer.
fn find(ranges: &[TimeRange], row: i64) -> (bool, i64) {
    match ranges.get(ranges.partition_point(|range| range.max.0 < row)) {
        Some(range) if range.contains(row) => (true, range.max.0),
        next => (false, next.map_or(i64::MAX, |range| range.min.0 - 1)),
    }
}

impl Meter<'_> {
    fn series(&mut self, series: &Selected, ranges: &[TimeRange]) -> Result<Loss> {
        let Removal { before, after, replaced, horizon } = self.removal;
        let lists = [&before[..], after, replaced];
        let applies = |one: &Deletion| one.concerns(&series.labels);
        let kept = self.kept.entry(lists.into_iter().flatten().map(applies).collect());
        let kept = kept.or_insert_with(|| {
            lists.map(|list| gaps(list.iter().filter(|one| applies(one)).flat_map(Deletion::rows)))
        });
        let mut loss = Loss::default();
        let mut removed_rows = 0;
        let mut levels = BTreeMap::<i64, BTreeMap<Option<Resolution>, Level>>::new();
        let mut rows = Samples::default();
        for range in ranges {
            let resolution = Resolution::of_row(range.min.0);
            for slice in series.measure(*range, &mut self.cursors)?.split(*range) {
                series.read(slice, &mut self.cursors, &mut rows)?;
                self.rows += rows.memory() as u64 / 16;
                if resolution.is_none() && !rows.histograms.is_empty() {
                    rows.timestamps.extend(rows.histograms.iter().map(|row| row.0));
                    rows.timestamps.sort();
                }
                let mut next = 0;
                while let Some(&row) = rows.timestamps.get(next) {
                    let found = kept.each_ref().map(|ranges| find(ranges, row));
                    let [was, is, is_unreplaced] = found.map(|(is_kept, _)| is_kept);
                    let is_removed = was && !(is && is_unreplaced);
                    let at = next;
                    let (count, times) = if let Some(resolution) = resolution {
                        next += 1;
                        removed_rows += u64::from(is_removed);
                        let Some(end) = resolution.counted_until(row).filter(|end| end <= horizon) else {
                            continue;
                        };
                        loss.summaries += u64::from(is_removed);
                        let version = rows.starts.get(at).copied().unwrap_or(0);
                        (downsample::summarized_rows(version), TimeRange::new(end - resolution.ms() + 1, end))
                    } else {
                        let day_end = floor_day(row.saturating_add(DAY_MS - 1)).max(row);
                        let last = found.iter().fold(day_end, |last, (_, until)| last.min(*until));
                        next = rows.timestamps.partition_point(|row| *row <= last);
                        loss.samples += u64::from(is_removed) * (next - at) as u64;
                        ((next - at) as u64, TimeRange::new(row, rows.timestamps[next - 1]))
                    };
                    loss.oldest = loss.oldest.into_iter().chain(is_removed.then_some(times.min.0)).min();
                    let level = levels
                        .entry(floor_day(times.min.0.saturating_sub(1)))
                        .or_default()
                        .entry(resolution)
                        .or_default();
                    level.before += u64::from(was) * count;
                    level.after += u64::from(is) * count;
                    level.removed = level
                        .removed
                        .into_iter()
                        .chain((was && !is).then_some(times))
                        .reduce(TimeRange::hull);
                }
            }
        }
        for day in levels.values() {
            let after = day.values().map(|level| level.after).max().unwrap_or(0);
            let fullest = day.values().rev().max_by_key(|level| level.before);
            if let Some(&Level { before, removed: Some(times), .. }) =
                fullest.filter(|level| level.before > after)
            {
                loss.lost += before - after;
                loss.lost_from.get_or_insert(times.min.0);
                loss.lost_to = Some(times.max.0);
            }
        }
        self.series += 1;
        let bytes = ((loss.samples + removed_rows) as f64 * series.bytes_per_row()) as u64;
        Ok(Loss { series: loss.oldest.is_some().into(), bytes, ..loss })
    }
}
