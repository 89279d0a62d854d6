//! Tracks the days for which a shard's summaries are up to date.
//!
//! Invariant: for a listed day, each tier in the shard's blocks summarizes the finer data in the shard's blocks. A
//! change of the blocks takes the days that it affects off the list. Rows in the head are checked on each use.
//!
//! ```text
//! <dir>/summarized   a state file (`crate::note`): docs/format/summaries.md
//! ```
//!
//! The file names the blocks that its days hold for, so it may be out of date. Without it, all days are checked again.

use crate::block::Reader;
use crate::head::Head;
use crate::shard::{ShardStore, State};
use model::downsample::{Resolution, TIMES};
use model::{Lane, TimeRange, dedup};
use planted::plant;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

/// A set of timestamps, as ranges by their start. The ranges neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::engine) struct RangeSet(BTreeMap<i64, i64>);

impl RangeSet {
    pub fn iter(&self) -> impl Iterator<Item = TimeRange> {
        self.0.iter().map(|(min, max)| TimeRange::new(*min, *max))
    }

    /// Adds a range within [`TIMES`].
    fn insert(&mut self, range: TimeRange) {
        let near = TimeRange::new(range.min.0 - 1, range.max.0 + 1);
        let joined = self.take(near).into_iter().fold(range, TimeRange::hull);
        self.0.insert(joined.min.0, joined.max.0);
    }

    fn remove(&mut self, range: TimeRange) {
        for taken in self.take(range) {
            self.0.extend((taken.min < range.min).then(|| (taken.min.0, range.min.0 - 1)));
            self.0.extend((taken.max > range.max).then(|| (range.max.0 + 1, taken.max.0)));
        }
    }

    /// Removes and returns the ranges that overlap `range`.
    fn take(&mut self, range: TimeRange) -> Vec<TimeRange> {
        let earlier = self.0.range(..=range.max.0).rev().take_while(|(_, max)| **max >= range.min.0);
        let taken: Vec<TimeRange> = earlier.map(|(min, max)| TimeRange::new(*min, *max)).collect();
        taken.iter().for_each(|taken| _ = self.0.remove(&taken.min.0));
        taken
    }
}

/// Returns the times that the stored timestamps in `rows` are samples or summaries of.
pub(in crate::engine) fn times_of(rows: TimeRange) -> impl Iterator<Item = TimeRange> {
    let summaries = Resolution::all().filter(move |_| rows.overlaps(&Lane::Summaries.rows()));
    let samples = rows.overlaps(&TIMES).then(|| rows.intersection(TIMES));
    summaries.filter_map(move |resolution| resolution.times(rows)).chain(samples)
}

/// Returns the days whose summaries may depend on the stored timestamps in `rows`.
fn days_affected_by(rows: TimeRange) -> impl Iterator<Item = TimeRange> {
    // Deduplication looks at neighboring samples.
    let reach = dedup::widen(
        TimeRange::new(0, 0),
        if rows.overlaps(&Lane::Summaries.rows()) { 0 } else { dedup::INTERVAL_MS_MAX },
    );
    let widen = move |times: TimeRange| TimeRange::new(times.min.0 - reach.max.0, times.max.0 - reach.min.0);
    times_of(rows).map(move |times| Resolution::DAY.align(widen(times)))
}

/// One shard's summarized days, protected by the shard's lock.
#[derive(Default)]
pub(crate) struct Summarized {
    days: RangeSet,
    /// The days that are being summarized, unless their data has changed meanwhile.
    pub job: Option<TimeRange>,
}

impl Summarized {
    /// Records that the stored timestamps in `rows` have changed.
    pub fn changed(&mut self, rows: TimeRange) {
        for days in days_affected_by(rows) {
            self.job.take_if(|job| job.overlaps(&days));
            plant!(KeepStaleSummaries, continue);
            self.days.remove(days);
        }
    }

    /// Lists the days of the running job.
    pub fn finish(&mut self) {
        self.job.take().into_iter().for_each(|days| self.days.insert(days));
    }
}

fn without_head(mut days: RangeSet, head: &Head) -> RangeSet {
    head.spans().iter().flat_map(days_affected_by).for_each(|affected| days.remove(affected));
    days
}

fn clipped(days: &RangeSet, range: TimeRange) -> Vec<TimeRange> {
    days.iter().filter(|days| days.overlaps(&range)).map(|days| days.intersection(range)).collect()
}

impl State {
    /// Returns the parts of `range` in which summaries can stand in for all samples of the shard.
    pub fn summarized_in(&self, range: TimeRange) -> Vec<TimeRange> {
        plant!(SummariesIgnoreHead, return clipped(&self.summarized.days, range));
        match self.summarized.days.iter().any(|days| days.overlaps(&range)) {
            true => clipped(&without_head(self.summarized.days.clone(), &self.head), range),
            false => Vec::new(),
        }
    }

    /// Returns whether every day in `range` that has any data is summarized.
    pub fn is_summarized(&self, range: TimeRange) -> bool {
        let mut in_head = self.head.spans().iter().flat_map(days_affected_by);
        plant!(SummariesIgnoreHead, return clipped(&self.unsummarized(), range).is_empty());
        clipped(&self.unsummarized(), range).is_empty() && !in_head.any(|days| days.overlaps(&range))
    }

    /// Returns the days in `range` that can be summarized now, in time order.
    pub fn due_in(&self, range: TimeRange) -> Vec<TimeRange> {
        clipped(&without_head(self.unsummarized(), &self.head), range)
    }

    /// Returns the days in `range` that have rows in memory.
    pub fn unflushed_in(&self, range: TimeRange) -> Vec<TimeRange> {
        let mut days = RangeSet::default();
        self.head
            .spans()
            .iter()
            .flat_map(times_of)
            .for_each(|times| days.insert(Resolution::DAY.align(times)));
        clipped(&days, range)
    }

    /// Returns the days with rows in blocks whose summaries are not up to date.
    pub fn unsummarized_days(&self) -> Vec<TimeRange> {
        self.unsummarized().iter().collect()
    }

    fn unsummarized(&self) -> RangeSet {
        let mut days = RangeSet::default();
        let times = self.blocks.iter().flat_map(|block| times_of(block.meta().span));
        times.for_each(|times| days.insert(Resolution::DAY.align(times)));
        self.summarized.days.iter().for_each(|done| days.remove(done));
        days
    }
}

/// The id and the time span of each block.
type Blocks = BTreeSet<(u128, i64, i64)>;

/// The contents of the state file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct Saved {
    /// A hash of the settings of `namespaces`.
    settings: u64,
    /// The namespaces that have series in the days.
    pub namespaces: BTreeSet<String>,
    /// The number of the last deletion.
    deleted: i64,
    /// For each shard that has any, its days and its blocks.
    shards: BTreeMap<u16, (RangeSet, Blocks)>,
}

fn identify(blocks: &[Arc<Reader>]) -> Blocks {
    blocks.iter().map(|block| block.meta()).map(|meta| (meta.id, meta.span.min.0, meta.span.max.0)).collect()
}

impl Saved {
    pub fn of(settings: u64, namespaces: &BTreeSet<String>, deleted: i64, shards: &[ShardStore]) -> Saved {
        let of_shard = |shard: &ShardStore| {
            let state = shard.state.lock();
            let days = Some(&state.summarized.days).filter(|days| !days.0.is_empty())?;
            Some((shard.number.0, (days.clone(), identify(&state.blocks))))
        };
        let shards: BTreeMap<_, _> = shards.iter().filter_map(of_shard).collect();
        if shards.is_empty() {
            Saved::default()
        } else {
            Saved { settings, namespaces: namespaces.clone(), deleted, shards }
        }
    }

    /// Lists the saved days again, except those whose blocks have changed since.
    pub fn restore(&self, settings: u64, deleted: i64, shards: &[ShardStore]) {
        for shard in shards.iter().filter(|_| (self.settings, self.deleted) == (settings, deleted)) {
            let Some((days, blocks)) = self.shards.get(&shard.number.0) else { continue };
            let State { summarized, blocks: now, .. } = &mut *shard.state.lock();
            summarized.days = days.clone();
            for &(_, min, max) in blocks.symmetric_difference(&identify(now)) {
                summarized.changed(TimeRange::new(min, max));
            }
        }
    }

    pub fn render(&self) -> String {
        let mut text = format!("settings = {:016x}\ndeleted = {}\n", self.settings, self.deleted);
        self.namespaces.iter().for_each(|name| _ = writeln!(text, "namespace = {name}"));
        for (shard, (days, blocks)) in &self.shards {
            days.0.iter().for_each(|(min, max)| _ = writeln!(text, "days = {shard} {min} {max}"));
            blocks
                .iter()
                .for_each(|(id, min, max)| _ = writeln!(text, "block = {shard} {min} {max} {id:032x}"));
        }
        text
    }

    pub fn parse(body: &str) -> Option<Saved> {
        let mut lines = body.lines();
        let settings = u64::from_str_radix(lines.next()?.strip_prefix("settings = ")?, 16).ok()?;
        let deleted = lines.next()?.strip_prefix("deleted = ")?.parse().ok()?;
        let mut saved = Saved { settings, deleted, ..Saved::default() };
        for line in lines {
            if let Some(name) = line.strip_prefix("namespace = ") {
                saved.namespaces.insert(name.to_owned());
                continue;
            }
            let (key, mut words) = line.split_once(" = ").map(|(key, value)| (key, value.split(' ')))?;
            let (days, blocks) = saved.shards.entry(words.next()?.parse().ok()?).or_default();
            let (min, max) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            match key {
                "days" if min <= max => days.insert(Resolution::DAY.align(TimeRange::new(min, max))),
                "block" => _ = blocks.insert((u128::from_str_radix(words.next()?, 16).ok()?, min, max)),
                _ => return None,
            }
        }
        Some(saved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_range_set_has_exactly_the_timestamps_that_were_inserted_and_not_removed(
            changes in prop::collection::vec((any::<bool>(), 0i64..40, 0i64..10), 0..20)
        ) {
            let (mut ranges, mut expected) = (RangeSet::default(), BTreeSet::new());
            for (inserts, min, length) in changes {
                let range = TimeRange::new(min, min + length);
                expected.retain(|t| !range.contains(*t));
                if inserts {
                    ranges.insert(range);
                    expected.extend(min..=min + length);
                } else {
                    ranges.remove(range);
                }
            }
            let all: Vec<TimeRange> = ranges.iter().collect();
            prop_assert!(all.is_sorted_by(|a, b| a.max.0 + 1 < b.min.0));
            prop_assert!(all.iter().flat_map(|range| range.min.0..=range.max.0).eq(expected));
        }
    }

    #[test]
    fn the_example_of_the_format_page_round_trips() {
        let page = include_str!("../../../../docs/format/summaries.md");
        let body = page.split_once("sarsen summarized\n").unwrap().1.split_once("crc32 = ").unwrap().0;
        let saved = Saved::parse(body).unwrap();
        assert_eq!((saved.render().as_str(), saved.shards[&3].1.len()), (body, 2));
        assert_eq!(Saved::parse(&body.replace("block", "other")), None);
    }
}
