//! Reads a downsampled series: replaces summaries with the few samples that give a function the same result.
//!
//! ```text
//! windows      (─────────────────────────](─────────────────────────]
//! intervals  (────](────](────](────](────](────](────](────](────](────]
//!             cut   whole whole whole  cut  whole whole whole whole  cut
//! ```
//!
//! A whole interval gives its first and last sample, or one that carries its sum or extreme. A gap tells the
//! function what lies in between. An interval that the edge of a window cuts is read from samples. Behind the horizon
//! there are none, so they are estimated, the summary is divided at the edge, and the answer is marked
//! as approximate.

use super::budget::Held;
use super::outline::Outline;
use super::{Evaluator, PlanNode, Steps};
use crate::approximation::Approximation;
use crate::ast::Span;
use crate::engine::Error;
use model::downsample::{Resolution, Summary, Tiers};
use model::{SeriesSet, TimeRange};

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
    /// The last two samples.
    Slope,
    /// The number of changes.
    Changes,
}

impl Needs {
    /// Returns whether every summary has these properties exactly.
    pub(super) fn is_summarized(self) -> bool {
        !matches!(self, Needs::Samples | Needs::Slope | Needs::Changes)
    }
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

impl Reading {
    /// Returns the earliest edge of a window at or after `t`. A sample at an edge is before it.
    #[inline]
    pub(super) fn next_edge(&self, t: i64) -> i64 {
        let next = |shift: i64| match self.ends.before(t.saturating_add(shift)) {
            step if step < self.ends.count => self.ends.at(step).saturating_sub(shift),
            _ => i64::MAX,
        };
        next(0).min(next(self.width))
    }

    /// Returns whether a sample at `t` is in a window.
    pub(super) fn covers(&self, t: i64) -> bool {
        let step = self.ends.before(t);
        step < self.ends.count && self.ends.at(step).saturating_sub(self.width) < t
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
        best.filter(|best| self.may_skip && self.needs.is_summarized() && cost(*best) < length / INTERVAL_MS)
    }

    /// Returns the resolutions in the order in which they are tried behind the horizon: finest first, unless a coarser one
    /// gives the same result.
    fn preferred(&self, tiers: &Tiers) -> Vec<Resolution> {
        let mut all: Vec<Resolution> = tiers.resolutions.iter().map(|tier| tier.0).collect();
        let fitting =
            all.iter().rposition(|one| self.needs.is_summarized() && self.misalignment(*one) == [0, 0]);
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
        outline.clear();
        let Some(tiers) = set.tiers(index) else {
            return self.read(set, index, reading.range, &mut outline.read);
        };
        let sampled = tiers.sampled(reading.range);
        let mut cheapest = sampled.and_then(|range| reading.cheapest(tiers, range));
        if let Some((resolution, range)) = cheapest.zip(sampled) {
            // The estimate has assumed a scrape interval.
            let middle = range.min.0.midpoint(range.max.0);
            set.read(
                index,
                TimeRange::new(middle + 1, middle.saturating_add(resolution.ms())),
                &mut outline.read,
            )?;
            let samples_min =
                self.options.summary_samples_min * if reading.needs == Needs::Ends { 2 } else { 1 };
            cheapest.take_if(|_| (1..samples_min).contains(&outline.read.timestamps.len()));
            outline.read.clear();
        }
        if cheapest.is_none() && sampled == Some(reading.range) {
            return self.read(set, index, reading.range, &mut outline.read);
        }

        let mut used = Usage::default();
        let mut edge = i64::MIN;
        tiers.read((set, index), reading.range, &reading.preferred(tiers), |summaries| {
            let _held = self.hold_outline(outline, summaries)?;
            for summary in summaries {
                let is_whole = reading.is_whole(summary, &mut edge);
                let is_exact = is_whole && !summary.is_irregular && reading.needs.is_summarized();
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
                let horizon_s = horizon.div_euclid(1000);
                self.annotations.lock().approximate(span, Approximation::Summaries { resolution, horizon_s });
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
