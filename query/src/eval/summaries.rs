//! Reads a downsampled series: replaces summaries with the few samples that give a function the same result.
//!
//! ```text
//! windows      (─────────────────────────](─────────────────────────]
//! intervals  (────](────](────](────](────](────](────](────](────](────]
//!             cut   whole whole whole  cut  whole whole whole whole  cut
//! ```
//!
//! A whole interval gives its first and last sample, or one that carries its sum or extreme. A [`Gap`] tells the
//! function what lies in between. An interval that the edge of a window cuts is read from samples. Behind the horizon
//! there are none, so they are assumed to be evenly spaced, the summary is divided at the edge, and the answer is marked
//! as approximate.

use super::budget::Held;
use super::samples::{Gap, Track};
use super::{Evaluator, PlanNode, Samples, Steps};
use crate::annotations::rfc3339;
use crate::ast::Span;
use crate::engine::Error;
use crate::functions::{Level, between};
use model::downsample::{Resolution, Stamp, Summary, Tiers, Values};
use model::histogram::FloatHistogram;
use model::{SeriesSet, TimeRange, merge};
use std::sync::Arc;

/// Assumed time between samples, for estimating costs.
const INTERVAL_MS: i64 = 15_000;
/// Estimated costs in samples: of one summary, of the groups at the ends of the range, and of one more read of samples.
const SUMMARY_COST: i64 = 8;
const GROUPS_COST: i64 = 3_000;
const READ_COST: i64 = 2_000;

/// The properties of a window's samples that a function depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Every sample.
    Samples,
    /// The first and the last sample, and the number of samples.
    Ends,
    /// Like `Ends`, and the counter resets.
    Growth,
    /// The sum and the number of samples.
    Sum,
    Min,
    Max,
}

/// The way in which a selector uses its samples.
#[derive(Clone, Copy)]
pub struct Reading {
    pub needs: Needs,
    /// Whether summaries may replace samples that exist.
    pub may_skip: bool,
    /// Whether start timestamps show counter resets.
    pub use_starts: bool,
    pub range: TimeRange,
    /// The ends of the windows, and their width, which is 0 for an instant selector.
    pub ends: Steps,
    pub width: i64,
    pub span: Span,
}

/// The samples of one series, and the gaps among them. The buffers are reused.
#[derive(Default)]
pub struct Outline {
    pub read: model::Samples,
    /// The gaps, by the timestamp of the sample that follows each.
    gaps: Vec<(i64, Gap)>,
    lost_floats: Vec<(i64, f64)>,
    lost_histograms: Vec<(i64, Arc<FloatHistogram>)>,
    piece: model::Samples,
    summaries: Vec<Summary>,
}

impl Reading {
    /// Returns the earliest edge of a window at or after `t`. A sample at an edge is before it.
    #[inline]
    fn next_edge(&self, t: i64) -> i64 {
        let next = |shift: i64| match self.ends.before(t.saturating_add(shift)) {
            step if step < self.ends.count => self.ends.at(step).saturating_sub(shift),
            _ => i64::MAX,
        };
        next(0).min(next(self.width))
    }

    /// Returns whether no window has an edge inside the interval. `edge` caches the next edge for ascending intervals.
    #[inline]
    fn is_whole(&self, summary: &Summary, edge: &mut i64) -> bool {
        if *edge <= summary.after {
            *edge = self.next_edge(summary.after + 1);
        }
        *edge >= summary.end
    }

    /// Returns the distances from the nearest boundary of an interval that the starts and the ends of windows may have.
    fn misalignment(&self, resolution: Resolution) -> [i64; 2] {
        let (ms, Steps { start, step, count }) = (resolution.ms(), self.ends);
        [start, start.saturating_sub(self.width)].map(|edge| match edge.rem_euclid(ms) {
            _ if count > 1 && step % ms != 0 => ms,
            offset => offset.min(ms - offset),
        })
    }

    /// Returns the resolution that makes reading `range` cheapest, or `None` if samples are.
    fn cheapest(&self, tiers: &Tiers, range: TimeRange) -> Option<Resolution> {
        let length = range.max.0.saturating_sub(range.min.0);
        let cost = |resolution: Resolution| {
            let misaligned = self.misalignment(resolution).iter().filter(|distance| **distance > 0).count();
            let are_shared = self.ends.step > 0 && self.width % self.ends.step == 0;
            let steps = if self.ends.step == 0 { 1 } else { self.ends.count };
            let cuts = if are_shared { misaligned.min(1) } else { misaligned } * steps;
            GROUPS_COST
                + length / resolution.ms() * SUMMARY_COST
                + cuts as i64 * (READ_COST + resolution.ms() / INTERVAL_MS)
        };
        let best = tiers.resolutions.iter().map(|tier| tier.0).min_by_key(|resolution| cost(*resolution));
        best.filter(|best| {
            self.may_skip && self.needs != Needs::Samples && cost(*best) < length / INTERVAL_MS
        })
    }

    /// Returns the resolutions in the order in which they are tried behind the horizon: finest first, except that a
    /// coarser one goes first if it fits into the window, and no boundary of the finest lies between its own and an
    /// edge.
    fn preferred(&self, tiers: &Tiers) -> Vec<Resolution> {
        let mut all: Vec<Resolution> = tiers.resolutions.iter().map(|tier| tier.0).collect();
        let fits = |resolution: &Resolution| {
            let tolerance_ms = if self.width >= resolution.ms() { all[0].ms() } else { 1 };
            self.misalignment(*resolution).iter().all(|ms| *ms < tolerance_ms)
        };
        let fitting = all.iter().rposition(fits).filter(|_| self.needs != Needs::Samples);
        all[..=fitting.unwrap_or(0)].reverse();
        all
    }
}

impl Evaluator<'_> {
    /// Reads one series into `outline`, with summaries in place of samples where they are faster or all that is left.
    pub fn read_outline(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        reading: &Reading,
        outline: &mut Outline,
    ) -> Result<Held, Error> {
        outline.gaps.clear();
        let Some(tiers) = set.tiers(index) else {
            return self.read(set, index, reading.range, &mut outline.read);
        };
        let sampled = tiers.sampled(reading.range);
        let cheapest = sampled.and_then(|range| reading.cheapest(tiers, range));
        if cheapest.is_none() && sampled == Some(reading.range) {
            return self.read(set, index, reading.range, &mut outline.read);
        }
        outline.read.clear();
        outline.lost_floats.clear();
        outline.lost_histograms.clear();
        let mut used = Usage::default();
        let mut edge = i64::MIN;
        tiers.read((set, index), reading.range, &reading.preferred(tiers), |summaries| {
            let _held = self.hold_outline(outline, summaries)?;
            for summary in summaries {
                let is_whole = reading.is_whole(summary, &mut edge);
                let is_exact = is_whole && !summary.is_irregular && reading.needs != Needs::Samples;
                // The first millisecond of the range is outside of every window.
                used.add(summary, !is_exact && summary.end > reading.range.min.0);
                outline.push(summary, reading, is_whole);
            }
            Ok::<(), Error>(())
        })?;
        if let Some(range) = sampled {
            let mut next = range.min.0;
            let mut summaries = std::mem::take(&mut outline.summaries);
            // If all edges are boundaries of intervals, every interval is whole.
            if cheapest.is_some_and(|resolution| reading.misalignment(resolution) == [0, 0]) {
                edge = i64::MAX;
            }
            for (resolution, slice) in
                cheapest.into_iter().flat_map(|r| tiers.slices(range).map(move |s| (r, s)))
            {
                summaries.clear();
                set.read_summaries(index, resolution, slice, &mut summaries)?;
                let _held = self.hold_outline(outline, &summaries)?;
                for summary in &summaries {
                    // Other functions of histograms also depend on the reset hints of single samples.
                    let is_enough = summary.histograms.is_none() || reading.needs == Needs::Growth;
                    if is_enough && !summary.is_irregular && reading.is_whole(summary, &mut edge) {
                        outline.read_samples(set, index, TimeRange::new(next, summary.after))?;
                        outline.push(summary, reading, true);
                        used.add(summary, false);
                        next = summary.end + 1;
                    }
                }
            }
            outline.read_samples(set, index, TimeRange::new(next, range.max.0))?;
            outline.summaries = summaries;
        }
        self.report(&used, reading.span, tiers.horizon);
        self.count_read(&outline.read, reading.range)
    }

    /// Reserves the memory of the samples so far, and of the summaries that are about to be added.
    fn hold_outline(&self, outline: &Outline, summaries: &[Summary]) -> Result<Held, Error> {
        self.check_canceled()?;
        let each = summaries.last().map_or(0, Summary::memory);
        Ok(self.budget.hold_with(0, outline.read.memory() + summaries.len() * each)?)
    }

    fn report(&self, used: &Usage, span: Span, horizon: i64) {
        for &(resolution_ms, count, is_approximate) in &used.0 {
            let resolution = Resolution::from_ms(resolution_ms).expect("BUG: a summary without a resolution");
            if is_approximate {
                let horizon = rfc3339(horizon);
                let text = format!(
                    "the result is approximate: it uses summaries of {resolution}, because the samples up to {horizon} have expired"
                );
                self.annotations.lock().info(span, text);
            }
            if self.trace.is_some() {
                let text = format!("summaries of {resolution}");
                self.add_explained(vec![PlanNode { text, series: 1, samples: count, ..PlanNode::default() }]);
            }
        }
    }
}

/// For each resolution in milliseconds, the number of summaries used, and whether any gave an approximation.
#[derive(Default)]
struct Usage(Vec<(i64, u64, bool)>);

impl Usage {
    #[inline]
    fn add(&mut self, summary: &Summary, is_approximate: bool) {
        let ms = summary.end - summary.after;
        match self.0.iter_mut().find(|used| used.0 == ms) {
            Some(used) => *used = (ms, used.1 + 1, used.2 || is_approximate),
            None => self.0.push((ms, 1, is_approximate)),
        }
    }
}

/// A type of sample that an [`Outline`] can take.
trait Value: Level {
    fn push(self, stamp: Stamp, outline: &mut Outline);

    fn lost(outline: &mut Outline) -> &mut Vec<(i64, Self)>;
}

impl Value for f64 {
    #[inline]
    fn push(self, stamp: Stamp, outline: &mut Outline) {
        merge::push_float(&mut outline.read, stamp.time, self, stamp.start);
    }

    fn lost(outline: &mut Outline) -> &mut Vec<(i64, f64)> {
        &mut outline.lost_floats
    }
}

impl Value for Arc<FloatHistogram> {
    fn push(self, stamp: Stamp, outline: &mut Outline) {
        outline.read.histograms.push((stamp.time, stamp.start, Arc::new(self.to_sample())));
    }

    fn lost(outline: &mut Outline) -> &mut Vec<(i64, Self)> {
        &mut outline.lost_histograms
    }
}

/// Returns the fraction `part / whole` of `value`.
#[inline]
fn share<V: Level>(value: &V, part: i64, whole: i64) -> V {
    let mut value = value.clone();
    if part != whole {
        value.scale(part as f64 / whole as f64);
    }
    value
}

impl Outline {
    /// Appends the samples in `range`, which may be empty.
    fn read_samples(&mut self, set: &dyn SeriesSet, index: usize, range: TimeRange) -> Result<(), Error> {
        if range.min <= range.max {
            set.read(index, range, &mut self.piece)?;
            merge::append(&mut self.read, &self.piece);
        }
        Ok(())
    }

    #[inline]
    fn push(&mut self, summary: &Summary, reading: &Reading, is_whole: bool) {
        let extreme = match reading.needs {
            Needs::Min => Some(&summary.min),
            Needs::Max => Some(&summary.max),
            _ => None,
        };
        match &summary.histograms {
            _ if summary.count == 0 => {}
            Some(values) => self.push_pieces(summary, values, None, reading, is_whole),
            None => self.push_pieces(summary, &summary.floats, extreme, reading, is_whole),
        }
        summary.stale.into_iter().for_each(|time| model::value::stale().push(Stamp { time, start: 0 }, self));
    }

    /// Divides the samples of a summary at the edges of windows, and appends the ends of each piece.
    #[inline]
    fn push_pieces<V: Value>(
        &mut self,
        summary: &Summary,
        values: &Values<V>,
        extreme: Option<&V>,
        reading: &Reading,
        is_whole: bool,
    ) {
        // Samples are numbered from 0 to `last`.
        let (last, origin) = (i64::from(summary.count) - 1, summary.first.time);
        let length = summary.last.time - origin;
        let stamp = |number: i64| match number {
            0 => summary.first,
            _ if number == last => summary.last,
            _ => Stamp { time: origin + number * length / last, start: 0 },
        };
        let value = |number: i64| match number {
            _ if number == last => values.last.clone(),
            // An instant selector returns only values that the series had.
            _ if number == 0 || reading.needs == Needs::Ends => values.first.clone(),
            _ => between(&values.first, &values.last, number as f64 / last as f64, false)
                .unwrap_or_else(|_| values.first.clone()),
        };
        let kinds = 1 + usize::from(reading.use_starts);
        let resets = i64::from(summary.resets[0]) + if kinds > 1 { summary.resets[1].into() } else { 0 };
        let lost = values.lost[..kinds].iter().flatten().cloned().reduce(|mut total, more| {
            // Incompatible histograms have made the summary irregular.
            let _ = total.add(&more);
            total
        });
        let push = |outline: &mut Outline, previous: Option<i64>, number: i64| {
            let stamp = stamp(number);
            if let Some(previous) = previous {
                let resets = if resets == 0 { 0 } else { resets * number / last - resets * previous / last };
                outline.gaps.push((
                    stamp.time,
                    Gap { samples: (number - previous - 1) as u64, resets: Some(resets as u32) },
                ));
                V::lost(outline)
                    .extend(lost.as_ref().map(|lost| (stamp.time, share(lost, number - previous, last))));
            }
            value(number).push(stamp, outline);
        };
        let mut from = 0;
        while from <= last {
            let to = match if is_whole { i64::MAX } else { reading.next_edge(stamp(from).time) } {
                edge if edge >= summary.last.time || last == 0 => last,
                edge => ((edge - origin + 1) * last - 1) / length,
            };
            if let Some(extreme) = extreme {
                extreme.clone().push(stamp(to), self);
            } else if reading.needs == Needs::Sum {
                self.gaps.push((stamp(to).time, Gap { samples: (to - from) as u64, resets: None }));
                share(&values.sum, to - from + 1, last + 1).push(stamp(to), self);
            } else {
                push(self, (from > 0).then(|| from - 1), from);
                if to > from {
                    push(self, Some(from), to);
                }
            }
            from = to + 1;
        }
    }

    /// Adds the gaps to `samples`, which were taken from [`Outline::read`].
    pub fn mark_gaps(&mut self, samples: &mut Samples) {
        if !self.gaps.is_empty() {
            mark_gaps(&mut samples.floats, &self.gaps, &mut self.lost_floats);
            mark_gaps(&mut samples.histograms, &self.gaps, &mut self.lost_histograms);
        }
    }
}

fn mark_gaps<V>(track: &mut Track<V>, mut gaps: &[(i64, Gap)], lost: &mut Vec<(i64, V)>) {
    let mut samples = 0;
    for &time in &track.times {
        while let [(earlier, _), rest @ ..] = gaps
            && *earlier < time
        {
            gaps = rest;
        }
        let gap = gaps.first().filter(|gap| gap.0 == time).map(|gap| gap.1).unwrap_or_default();
        samples += gap.samples;
        track.gaps.push(Gap { samples, ..gap });
    }
    std::mem::swap(&mut track.lost, lost);
}
