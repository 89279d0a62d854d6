//! Turns stored samples into series.
//!
//! A sample belongs to the slot at its time rounded down to the step, and the later one of two wins. Where summaries have
//! replaced samples, the step is that of the summaries, and each slot combines all samples of its time.

use crate::evaluator::Context;
use crate::parser::Path;
use crate::reducer::Reducer;
use crate::series::{Series, Slots};
use crate::steps::{Inferred, infer};
use crate::time::{HOUR, MINUTE, Range, floor};
use crate::{Result, tags};
use model::downsample::{Resolution, Tiers};
use model::{Labels, Matcher, Samples, Selection, SeriesSet, TimeRange, Warning};
use std::collections::HashSet;
use std::sync::Arc;

/// Minimum time from which a step is inferred, so that zooming in does not change it.
const INFERRED_FROM: i64 = HOUR;
/// Minimum time after the range that is read, because the last slot ends after it.
const READ_AFTER: i64 = 10 * MINUTE;
/// The step of a series without a setting, if neither it nor another one of its pattern has regular samples.
const STEP_DEFAULT: i64 = MINUTE;

impl Context<'_> {
    pub fn fetch_path(self, path: &Path) -> Result<Vec<Series>> {
        let tags = path.tags.iter().map(|(tag, value)| Matcher::equal(tags::label_of(tag), value));
        let matchers = tags.chain([path.pattern.matcher(self.evaluator.account)?]).collect();
        self.fetch(matchers, &path.text, |labels| self.evaluator.tags_of(labels).count() == path.tags.len())
    }

    /// Returns the series that satisfy `matchers` and `is_wanted`, sorted by name.
    pub fn fetch(
        self,
        matchers: Vec<Matcher>,
        expression: &str,
        is_wanted: impl Fn(&Labels) -> bool,
    ) -> Result<Vec<Series>> {
        let evaluator = self.evaluator;
        let range = Range { until: self.range.until.min(self.request.now), ..self.range };
        if range.from > range.until {
            return Ok(Vec::new());
        }

        let longest_step = self.request.step.or(evaluator.options.steps.longest()).unwrap_or(0);
        let times = TimeRange::new(
            range.from.min(range.until - INFERRED_FROM) * 1000,
            (range.until + longest_step.max(READ_AFTER)) * 1000,
        );
        let series_max = evaluator.options.series_max;
        let account = evaluator.account.clone();
        let set = evaluator.source.select(&Selection {
            matchers: matchers.clone(),
            range: times,
            series_max,
            shards: None,
            account,
        })?;
        for replaced in evaluator.source.replacements(&matchers, times)? {
            let text = format!(
                "raw samples are missing, because the rollup `{}` has replaced them",
                replaced.rollup.rule
            );
            evaluator.warn(&[Warning::Other(text)]);
        }

        let known = evaluator.source.series(&evaluator.lookup(matchers, range, Some(series_max)))?;
        evaluator.warn(set.warnings());
        evaluator.warn(&known.warnings);
        let _memory =
            evaluator.account.reserve(known.items.iter().map(|labels| 3 * labels.memory() as u64).sum())?;

        let mut fetch = Fetch {
            context: self,
            set: &*set,
            range,
            times,
            expression: expression.into(),
            points: 0,
            list: Vec::new(),
        };
        let mut silent: HashSet<&[u8]> = known.items.iter().map(Labels::as_bytes).collect();
        let mut samples = Samples::default();
        let mut irregular = Vec::new();
        let mut finest = None::<i64>;
        for index in 0..set.len() {
            let labels = set.labels(index);
            silent.remove(labels.as_bytes());
            if !is_wanted(&labels) {
                continue;
            }

            fetch.read(index, &mut samples)?;
            match self.configured_step(&labels).map_or_else(|| infer(&samples.timestamps), Inferred::Regular)
            {
                Inferred::Regular(step) => {
                    finest = Some(finest.map_or(step, |finest| finest.min(step)));
                    fetch.add(&labels, step, Some((index, &samples)))?;
                }
                Inferred::AtMost(step) => irregular.push((index, step)),
            }
        }

        let usual = finest.unwrap_or(STEP_DEFAULT);
        for (index, step_max) in irregular {
            fetch.read(index, &mut samples)?;
            fetch.add(&set.labels(index), usual.min(step_max), Some((index, &samples)))?;
        }

        // A series of nulls must not make the common step of the others longer.
        let usual = fetch.list.iter().map(|series| series.slots.step).min().unwrap_or(usual);
        for labels in
            known.items.iter().filter(|labels| silent.contains(labels.as_bytes()) && is_wanted(labels))
        {
            fetch.add(labels, self.configured_step(labels).unwrap_or(usual), None)?;
        }

        fetch.list.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(fetch.list)
    }

    fn configured_step(self, labels: &Labels) -> Option<i64> {
        self.request.step.or_else(|| self.evaluator.options.steps.of(labels.metric_name()?))
    }
}

/// The series of one path or `seriesByTag` that have been read so far.
struct Fetch<'a> {
    context: Context<'a>,
    set: &'a dyn SeriesSet,
    range: Range,
    /// The selected times.
    times: TimeRange,
    expression: Arc<str>,
    /// Total number of slots in `list`.
    points: usize,
    list: Vec<Series>,
}

impl Fetch<'_> {
    fn read(&self, index: usize, samples: &mut Samples) -> Result<()> {
        let evaluator = self.context.evaluator;
        evaluator.check()?;
        self.set.read(index, self.times, samples)?;
        evaluator.samples_read.update(|read| read + samples.len() as u64);
        Ok(())
    }

    /// Adds a series. `stored` is its index in the set with its samples, unless it has none in the range.
    fn add(&mut self, labels: &Labels, step: i64, stored: Option<(usize, &Samples)>) -> Result<()> {
        let evaluator = self.context.evaluator;
        let from_ms = self.range.from * 1000;
        let tiers =
            stored.and_then(|(index, _)| self.set.tiers(index)).filter(|tiers| from_ms < tiers.horizon);
        let resolutions = tiers.map_or(Vec::new(), |tiers| covering(tiers, from_ms));
        let step = resolutions.first().map_or(step, |resolution| {
            let seconds = resolution.ms() / 1000;
            floor(step + seconds - 1, seconds)
        });

        let start = floor(self.range.from, step) + step;
        let slots = Slots { start, end: (floor(self.range.until, step) + step).max(start + step), step };
        self.points += slots.count();
        evaluator.check_points(self.points)?;

        let path = labels.metric_name().unwrap_or_default();
        let name = tags::tagged_name(path, evaluator.tags_of(labels));
        let mut series = self.context.new_series(&name, slots, slots.count())?;
        series.expression = self.expression.clone();
        if name != path {
            for (tag, value) in evaluator.tags_of(labels).chain([("name", path)]) {
                series.tag(tag, value)?;
            }
        }

        match (stored, tiers.filter(|_| !resolutions.is_empty())) {
            (Some(stored), Some(tiers)) => self.combine(&mut series, stored, tiers, &resolutions)?,
            (Some((_, samples)), None) => {
                for (time, value) in floats(samples) {
                    if let Some(slot) = series.values.get_mut(position(slots, time)) {
                        *slot = value;
                    }
                }
            }
            (None, _) => {}
        }
        self.list.push(series);
        Ok(())
    }

    /// Fills the slots from the summaries up to the horizon, and from the samples after it.
    fn combine(
        &self,
        series: &mut Series,
        (index, samples): (usize, &Samples),
        tiers: &Tiers,
        resolutions: &[Resolution],
    ) -> Result<()> {
        let reducer = self.context.consolidation;
        let slots = series.slots;
        let _memory = self.context.evaluator.account.reserve(4 * series.values.len() as u64)?;
        let mut counts = vec![0u32; series.values.len()];
        let mut add = |time: i64, value: f64, count: u32| {
            let at = position(slots, time);
            if let Some(slot) = series.values.get_mut(at) {
                let is_average = matches!(reducer, Reducer::Average | Reducer::AverageZero);
                *slot = if is_average { Reducer::Sum } else { reducer }.apply(&[*slot, value]);
                counts[at] = if is_average { counts[at].saturating_add(count) } else { 1 };
            }
        };

        tiers.read((self.set, index), self.times, resolutions, |summaries| {
            for one in summaries.iter().filter(|one| one.count > 0 && one.histograms.is_none()) {
                // An interval includes its end, but a slot its start. So the last sample may belong to the next slot.
                let last = one.floats.last;
                let is_split =
                    position(slots, one.last.time) != position(slots, one.first.time) && last.is_finite();
                let value = match reducer {
                    Reducer::Min => one.min,
                    Reducer::Max => one.max,
                    Reducer::First => one.floats.first,
                    Reducer::Last => last,
                    _ if is_split => one.floats.sum - last,
                    _ => one.floats.sum,
                };
                add(one.first.time, value, one.count - u32::from(is_split));
                if is_split {
                    add(one.last.time, last, 1);
                }
            }
            self.context.evaluator.check()
        })?;
        for (time, value) in floats(samples).filter(|(time, _)| *time > tiers.horizon) {
            add(time, value, 1);
        }

        for (value, count) in series.values.iter_mut().zip(counts) {
            *value /= f64::from(count);
        }
        Ok(())
    }
}

/// Returns the finest resolution that reaches back to `from_ms`, or else the coarsest, and then the coarser ones.
fn covering(tiers: &Tiers, from_ms: i64) -> Vec<Resolution> {
    let first = tiers.resolutions.iter().position(|(_, expired_until)| *expired_until <= from_ms);
    let first = first.unwrap_or(tiers.resolutions.len().saturating_sub(1));
    tiers.resolutions[first..].iter().map(|(resolution, _)| *resolution).collect()
}

/// Returns the samples that are numbers, which stale markers are not.
fn floats(samples: &Samples) -> impl Iterator<Item = (i64, f64)> {
    let all = samples.timestamps.iter().copied().zip(samples.values.iter().copied());
    all.filter(|(_, value)| !value.is_nan())
}

/// Returns the position of the slot of a timestamp in milliseconds. It is beyond all slots if that is before the first.
fn position(slots: Slots, time: i64) -> usize {
    u64::try_from(time - slots.start * 1000)
        .map_or(usize::MAX, |after| (after / (slots.step as u64 * 1000)) as usize)
}
