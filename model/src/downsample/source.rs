//! A source that joins the samples of each series with its summaries.

use super::{DAY_MS, Resolution, SAMPLES, Summary, TIMES};
use crate::fragment::{Division, EachPart, Fragment, Part};
use crate::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Reservation, Samples, Selection,
    SeriesId, SeriesSet, Source, Table, TimeRange, Warning, merge, value,
};
use std::sync::Arc;

/// Maximum number of groups of the finest resolution that are decoded at once.
const SLICE_GROUPS: i64 = 64;
/// The start of the year 2000. Earlier data is rare and is read as one slice, so that a range without a start has few.
const SLICED_FROM: i64 = 10_957 * DAY_MS;

/// The data that queries see of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tiers {
    /// Samples are read after this time, and summaries up to it.
    pub horizon: i64,
    /// The resolutions, finest first, each with the time after which it has not expired.
    pub resolutions: Vec<(Resolution, i64)>,
}

fn unless_empty(range: TimeRange) -> Option<TimeRange> {
    (range.min <= range.max).then_some(range)
}

impl Default for Tiers {
    /// Returns the tiers of a series that has only samples.
    fn default() -> Tiers {
        Tiers { horizon: i64::MIN, resolutions: Vec::new() }
    }
}

impl Tiers {
    /// Returns the part of `range` that is read from samples.
    pub fn sampled(&self, range: TimeRange) -> Option<TimeRange> {
        let first = if self.horizon == i64::MIN { i64::MIN } else { self.horizon + 1 };
        unless_empty(range.intersection(TimeRange::new(first, SAMPLES.max.0)))
    }

    /// Returns the part of `range` that is read from summaries, widened to whole intervals of every resolution.
    fn summarized(&self, range: TimeRange) -> Option<TimeRange> {
        let &(coarsest, _) = self.resolutions.last()?;
        let oldest = self.resolutions.iter().map(|&(_, after)| after).min()?;
        let kept = TimeRange::new(oldest.saturating_add(1), self.horizon).intersection(TIMES);
        unless_empty(range.intersection(kept)).map(|range| coarsest.align(range))
    }

    /// Returns the stored ranges that a read of `range` needs: that of samples, and then that of each resolution.
    pub fn stored(&self, range: TimeRange) -> impl Iterator<Item = Option<TimeRange>> {
        let summarized = self.summarized(range);
        let rows = self.resolutions.iter().map(move |&(resolution, after)| {
            let kept = summarized?.intersection(TimeRange::new(after.saturating_add(1), i64::MAX));
            unless_empty(kept).map(|kept| resolution.rows(kept))
        });
        std::iter::once(self.sampled(range)).chain(rows)
    }

    /// Divides `range` into whole days, or groups of them, whose summaries fit in a few megabytes.
    pub fn slices(&self, range: TimeRange) -> impl Iterator<Item = TimeRange> + use<> {
        let finest = self.resolutions.first().map_or(DAY_MS, |(resolution, _)| resolution.group_ms());
        let length = super::floor_day(SLICE_GROUPS * finest);
        let number = |t: i64| (t.clamp(SLICED_FROM, TIMES.max.0) - 1) / length;
        let slice = move |number: i64| {
            let min = if number * length < SLICED_FROM { TIMES.min.0 } else { number * length + 1 };
            TimeRange::new(min, (number + 1) * length).intersection(range)
        };
        (number(range.min.0)..=number(range.max.0)).map(slice).filter_map(unless_empty)
    }

    /// Calls `each` with the summaries of a series that overlap `range` up to the horizon, slice by slice in time order.
    /// Each time is covered by the first of `resolutions` that has a summary of it.
    pub fn read<E: From<Error>>(
        &self,
        (set, index): (&dyn SeriesSet, usize),
        range: TimeRange,
        resolutions: &[Resolution],
        mut each: impl FnMut(&[Summary]) -> Result<(), E>,
    ) -> Result<(), E> {
        let (mut chosen, mut read) = (Vec::<Summary>::new(), Vec::new());
        for slice in self.summarized(range).into_iter().flat_map(|range| self.slices(range)) {
            chosen.clear();
            for &resolution in resolutions {
                let starts = chosen.iter().map(|summary| summary.end + 1);
                let ends = chosen.iter().map(|summary| summary.after).chain([slice.max.0]);
                let gaps = std::iter::once(slice.min.0).chain(starts).zip(ends);
                let gaps = gaps.filter(|(min, max)| max - min + 1 >= resolution.ms());
                let gaps: Vec<TimeRange> = gaps.map(|(min, max)| TimeRange::new(min, max)).collect();
                // A group is decoded whole, so nearby gaps are read together.
                for near in gaps.chunk_by(|a, b| b.min.0 - a.max.0 < resolution.group_ms()) {
                    set.read_summaries(index, resolution, near[0].hull(near[near.len() - 1]), &mut read)?;
                }
                if chosen.is_empty() {
                    std::mem::swap(&mut chosen, &mut read);
                } else if !read.is_empty() {
                    let fills_gap = |summary: &Summary| {
                        let gap = gaps.get(gaps.partition_point(|gap| gap.max.0 < summary.end));
                        gap.is_some_and(|gap| gap.min.0 <= summary.after + 1)
                    };
                    chosen.extend(read.drain(..).filter(fills_gap));
                    chosen.sort_by_key(|summary| summary.end);
                }
            }
            let from = chosen.partition_point(|summary| summary.end < range.min.0);
            each(&chosen[from..chosen.partition_point(|summary| summary.after < range.max.0)])?;
        }
        Ok(())
    }
}

/// Reads a namespace's samples after its horizon, and its summaries before. No stored row of a summary gets past it.
pub struct Downsampled {
    pub stored: Arc<dyn Source>,
    pub tiers: Tiers,
}

impl Source for Downsampled {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        if self.tiers.resolutions.is_empty() && selection.range.max <= SAMPLES.max {
            return self.stored.select(selection);
        }
        Ok(self.select_all(std::slice::from_ref(selection))?.pop().expect("BUG: a selection without a set"))
    }

    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        if self.tiers.resolutions.is_empty() && selections.iter().all(|one| one.range.max <= SAMPLES.max) {
            return self.stored.select_all(selections);
        }
        let mut all = Vec::new();
        for selection in selections {
            // A group of rows covers much more time than was asked for, so the limit applies after the join.
            let series_max =
                |range: TimeRange| if range.max <= SAMPLES.max { selection.series_max } else { usize::MAX };
            let ranges = self.tiers.stored(selection.range).flatten();
            all.extend(ranges.map(|range| Selection {
                range,
                series_max: series_max(range),
                ..selection.clone()
            }));
        }
        let mut sets = if all.is_empty() { Vec::new() } else { self.stored.select_all(&all)? }.into_iter();
        let join = |selection: &Selection| {
            let levels = self.tiers.stored(selection.range).map(|range| range.and_then(|_| sets.next()));
            Ok(Box::new(Joined::new(levels.collect(), self.tiers.clone(), selection)?) as _)
        };
        selections.iter().map(join).collect()
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        let divide = |range| self.stored.divide(&Selection { range, ..selection.clone() });
        let divisions = self.tiers.stored(selection.range).flatten().filter_map(divide);
        divisions.reduce(|a, b| Division {
            series_per_shard: a.series_per_shard.max(b.series_per_shard),
            series_min: a.series_min.min(b.series_min),
            is_delegated: a.is_delegated || b.is_delegated,
            ..a
        })
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        self.stored.delegate(fragment, parts, each)
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.lookup(query, |query| self.stored.series(query), |labels| vec![labels])
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        let names = |labels: Labels| labels.iter().map(|(name, _)| name.to_owned()).collect();
        self.lookup(query, |query| self.stored.label_names(query), names)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        let value = |labels: Labels| Vec::from_iter(labels.get(name).map(str::to_owned));
        self.lookup(query, |query| self.stored.label_values(name, query), value)
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        self.stored.metadata(family)
    }

    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        self.stored.exemplars(selectors, range)
    }
}

/// The union of the series of several levels: the samples, and then each resolution.
struct Joined {
    levels: Vec<Option<Box<dyn SeriesSet>>>,
    /// For each series, its index in each level or [`ABSENT`]. Empty if only the first level was selected.
    indexes: Vec<u32>,
    len: usize,
    tiers: Tiers,
    warnings: Vec<Warning>,
    _memory: Reservation,
}

const ABSENT: u32 = u32::MAX;

impl Joined {
    fn new(
        levels: Vec<Option<Box<dyn SeriesSet>>>,
        tiers: Tiers,
        selection: &Selection,
    ) -> Result<Joined, Error> {
        let mut warnings: Vec<Warning> =
            levels.iter().flatten().flat_map(|set| set.warnings()).cloned().collect();
        warnings.sort();
        warnings.dedup();
        let total: usize = levels.iter().flatten().map(|set| set.len()).sum();
        if levels[1..].iter().all(Option::is_none) {
            let _memory = selection.account.charge(0);
            return Ok(Joined { levels, indexes: Vec::new(), len: total, tiers, warnings, _memory });
        }
        let _memory = selection.account.reserve((total * (32 + 4 * levels.len())) as u64)?;
        let (mut ids, mut by_id, mut indexes) = (Vec::new(), Table::default(), Vec::new());
        for (level, set) in levels.iter().enumerate().filter_map(|(level, set)| Some((level, set.as_ref()?)))
        {
            for (index, id) in (0..set.len()).map(|index| (index, set.id(index))) {
                let at = by_id.find(id, |at| ids[at]).unwrap_or_else(|| {
                    by_id.insert(id, ids.len() as u32, |at| ids[at]);
                    ids.push(id);
                    indexes.resize(indexes.len() + levels.len(), ABSENT);
                    ids.len() as u32 - 1
                });
                indexes[at as usize * levels.len() + level] = index as u32;
            }
        }
        let mut joined = Joined { levels, indexes, len: ids.len(), tiers, warnings, _memory };
        if joined.len > selection.series_max {
            joined.keep_within(selection)?;
        }
        Ok(joined)
    }

    /// Removes the series without data in the selected time. Fails if too many remain.
    fn keep_within(&mut self, selection: &Selection) -> Result<(), Error> {
        let finest_first = Vec::from_iter(self.tiers.resolutions.iter().map(|tier| tier.0));
        let width = self.levels.len();
        let mut kept = 0;
        for index in 0..self.len {
            let mut has_data = self.at(index, 0).is_some();
            if !has_data {
                self.tiers.read((self, index), selection.range, &finest_first, |summaries| {
                    has_data |= !summaries.is_empty();
                    Ok::<(), Error>(())
                })?;
            }
            if has_data {
                self.indexes.copy_within(index * width..(index + 1) * width, kept * width);
                kept += 1;
            }
            if kept > selection.series_max {
                let what = "series selected by one query";
                let key = "limits.query_series_max";
                return Err(Error::Limit { what, key, max: selection.series_max as u64, got: kept as u64 });
            }
        }
        self.len = kept;
        Ok(())
    }

    fn at(&self, index: usize, level: usize) -> Option<(&dyn SeriesSet, usize)> {
        let inner =
            self.indexes.get(index * self.levels.len() + level).map_or(index, |inner| *inner as usize);
        (inner != ABSENT as usize).then_some((self.levels[level].as_deref()?, inner))
    }

    fn any(&self, index: usize) -> (&dyn SeriesSet, usize) {
        (0..self.levels.len()).find_map(|level| self.at(index, level)).expect("BUG: a series is in no level")
    }
}

impl SeriesSet for Joined {
    fn len(&self) -> usize {
        self.len
    }

    fn id(&self, index: usize) -> SeriesId {
        let (set, index) = self.any(index);
        set.id(index)
    }

    fn labels(&self, index: usize) -> Labels {
        let (set, index) = self.any(index);
        set.labels(index)
    }

    /// Up to the horizon, returns the samples that the summaries keep.
    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        into.clear();
        if let (Some((set, index)), Some(range)) = (self.at(index, 0), self.tiers.sampled(range)) {
            set.read(index, range, into)?;
        }
        if range.min.0 > self.tiers.horizon {
            return Ok(());
        }
        let mut kept = Samples::default();
        let finest_first: Vec<Resolution> = self.tiers.resolutions.iter().map(|tier| tier.0).collect();
        self.tiers.read((self, index), range, &finest_first, |summaries| {
            summaries.iter().for_each(|summary| push_kept(summary, &mut kept));
            Ok::<(), Error>(())
        })?;
        kept.restrict(range);
        if !kept.is_empty() {
            merge::append(&mut kept, into);
            *into = kept;
        }
        Ok(())
    }

    fn tiers(&self, _index: usize) -> Option<&Tiers> {
        Some(&self.tiers).filter(|tiers| !tiers.resolutions.is_empty())
    }

    fn read_summaries(
        &self,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        let Some(tier) = self.tiers.resolutions.iter().position(|tier| tier.0 == resolution) else {
            return Ok(());
        };
        let kept = TimeRange::new(self.tiers.resolutions[tier].1.saturating_add(1), self.tiers.horizon);
        if let (Some((set, index)), Some(range)) =
            (self.at(index, 1 + tier), unless_empty(range.intersection(kept)))
        {
            let mut rows = Samples::default();
            set.read(index, resolution.rows(range), &mut rows)?;
            resolution.decode(&rows, range, into);
        }
        match (self.at(index, 0), self.tiers.sampled(range)) {
            (Some((set, index)), Some(range)) => set.read_summaries(index, resolution, range, into),
            _ => Ok(()),
        }
    }

    fn warnings(&self) -> &[Warning] {
        &self.warnings
    }
}

/// Appends the first and the last sample of a summary, and its stale marker.
fn push_kept(summary: &Summary, into: &mut Samples) {
    for is_last in [false, true].into_iter().take(summary.count as usize) {
        let stamp = if is_last { summary.last } else { summary.first };
        if let Some(values) = &summary.histograms {
            let histogram = if is_last { &values.last } else { &values.first };
            into.histograms.push((stamp.time, stamp.start, Arc::new(histogram.to_sample())));
        } else {
            let value = if is_last { summary.floats.last } else { summary.floats.first };
            merge::push_float(into, stamp.time, value, stamp.start);
        }
    }
    summary.stale.into_iter().for_each(|time| merge::push_float(into, time, value::stale(), 0));
}
