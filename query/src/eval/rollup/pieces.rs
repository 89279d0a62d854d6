//! Converts one series to pieces: amounts that each belong to a span of time. Samples, summaries and the rows of groups
//! differ only in the length of their spans, so one sliding window serves all of them.

use super::Request;
use super::amount::Amount;
use super::increase::{Counter, Replaced};
use crate::engine::Error;
use crate::eval::budget::Held;
use crate::eval::{Evaluator, Steps, is_absent};
use model::downsample::{Curve, Resolution, Stamp, Summary, Times, summarized_rows};
use model::histogram::FloatHistogram;
use model::rollup::Field;
use model::{Samples, SeriesSet, TimeRange};
use std::sync::Arc;

/// The amount of the time `(after, end]`.
#[derive(Clone)]
pub(super) struct Piece {
    pub after: i64,
    pub end: i64,
    pub amount: Amount,
    /// The time of the predecessor, if the amount is the increase between two samples.
    pub since: Option<i64>,
}

impl Piece {
    pub fn new(after: i64, end: i64, amount: Amount) -> Piece {
        Piece { after, end, amount, since: None }
    }

    /// Returns the part that lies in `(after, end]`, which must overlap the piece. An increase is spread evenly.
    pub fn cut(&self, after: i64, end: i64, field: Field) -> Piece {
        let mut part = Piece { after: after.max(self.after), end: end.min(self.end), ..self.clone() };
        if field == Field::Increase && part.end - part.after < self.end - self.after {
            part.amount.divide((self.end - self.after) as f64 / (part.end - part.after) as f64);
        }
        part
    }
}

/// The data of one series, and the buffers for its pieces.
#[derive(Default)]
pub(super) struct Input {
    /// The summaries that have replaced the oldest samples.
    summaries: Vec<Summary>,
    /// The samples after them. A stale marker has no value.
    samples: Vec<(Stamp, Option<Amount>)>,
    read: Samples,
    /// Sorted and disjoint.
    pub pieces: Vec<Piece>,
}

/// Returns the first value, the last value and the sum of a summary.
fn values_of(summary: &Summary) -> [Amount; 3] {
    match &summary.histograms {
        Some(values) => [&values.first, &values.last, &values.sum].map(|one| Amount::Histogram(one.clone())),
        None => [summary.floats.first, summary.floats.last, summary.floats.sum].map(Amount::Float),
    }
}

/// Returns the minimum or maximum of a summary of floats.
fn extreme_of(summary: &Summary, field: Field) -> Option<Amount> {
    summary.histograms.is_none().then_some(Amount::Float(if field == Field::Min {
        summary.min
    } else {
        summary.max
    }))
}

/// Returns the increase from the first to the last sample of a summary.
fn increase_in(summary: &Summary, use_starts: bool) -> Amount {
    let [first, mut increase, _] = values_of(summary);
    increase.add_scaled(&first, -1.0);
    for kind in 0..1 + usize::from(use_starts) {
        let lost = match &summary.histograms {
            Some(values) => values.lost[kind].clone().map(Amount::Histogram),
            None => summary.floats.lost[kind].map(Amount::Float),
        };
        lost.iter().for_each(|lost| increase.add_scaled(lost, 1.0));
    }
    increase
}

impl Input {
    /// Reads a series. Returns the reservation of its memory.
    pub fn read(
        &mut self,
        evaluator: &Evaluator,
        set: &dyn SeriesSet,
        index: usize,
        request: &Request,
    ) -> Result<Held, Error> {
        self.summaries.clear();
        self.samples.clear();
        let mut held = Held::default();
        let mut sampled = Some(request.range);
        if let Some(tiers) = set.tiers(index) {
            sampled = tiers.sampled(request.range);
            // The coarsest summaries that no window cuts are the cheapest, and as exact as any.
            let bounds = [request.ends.start, request.ends.step, request.fields[0].1.unwrap_or(0)];
            let is_aligned = |resolution: &Resolution| bounds.iter().all(|ms| ms % resolution.ms() == 0);
            let mut resolutions = Vec::from_iter(tiers.resolutions.iter().map(|tier| tier.0));
            resolutions.sort_by_key(|one| if is_aligned(one) { -one.ms() } else { one.ms() });
            tiers.read((set, index), request.range, &resolutions, |summaries| {
                let bytes = summaries.iter().map(|one| one.memory() + 4 * size_of::<Piece>()).sum();
                held.join(evaluator.budget.hold_with(0, bytes)?);
                evaluator.budget.count_read(summaries.len(), bytes);
                self.summaries.extend_from_slice(summaries);
                Ok::<(), Error>(())
            })?;
        }
        let Some(range) = sampled else { return Ok(held) };
        held.join(evaluator.read(set, index, range, &mut self.read)?);
        let Samples { timestamps, values, starts, histograms } = &self.read;
        let bytes = 3 * self.read.memory() + 4 * size_of::<Piece>() * (timestamps.len() + histograms.len());
        held.join(evaluator.budget.hold_with(0, bytes)?);
        self.samples.extend(timestamps.iter().zip(values).enumerate().map(|(at, (&time, &value))| {
            let start = starts.get(at).copied().unwrap_or(0);
            (Stamp { time, start }, (!is_absent(value)).then_some(Amount::Float(value)))
        }));
        let mut like: Option<Arc<FloatHistogram>> = None;
        for &(time, start, ref sample) in histograms {
            like = (!sample.is_stale()).then(|| Arc::new(FloatHistogram::new(sample, like.as_deref())));
            self.samples.push((Stamp { time, start }, like.clone().map(Amount::Histogram)));
        }
        if !histograms.is_empty() {
            self.samples.sort_by_key(|(stamp, _)| stamp.time);
        }
        Ok(held)
    }

    pub fn is_empty(&self) -> bool {
        self.summaries.is_empty() && self.samples.is_empty()
    }

    /// Makes a piece of each time in which an instant selector returns the same raw sample.
    pub fn values(&mut self, field: Field, lookback_ms: i64) {
        self.pieces.clear();
        let mut push = |time: i64, end: i64, value: Option<&Amount>| {
            if let Some(before) = self.pieces.last_mut() {
                before.end = before.end.min(time - 1);
            }
            let amount = match (field, value) {
                (_, None) | (Field::Min | Field::Max, Some(Amount::Histogram(_))) => return,
                (Field::Count, _) => Amount::Float(1.0),
                (_, Some(value)) => value.clone(),
            };
            self.pieces.push(Piece::new(time - 1, end, amount));
        };
        for summary in &self.summaries {
            let [first, last, _] = values_of(summary);
            if summary.count > 1 {
                push(summary.first.time, summary.last.time, Some(&first));
            }
            if summary.count > 0 {
                push(summary.last.time, summary.last.time.saturating_add(lookback_ms - 1), Some(&last));
            }
            summary.stale.into_iter().for_each(|time| push(time, time, None));
        }
        for (Stamp { time, .. }, value) in &self.samples {
            push(*time, time.saturating_add(lookback_ms - 1), value.as_ref());
        }
    }

    /// Makes a piece of each raw float.
    pub fn extremes(&mut self, field: Field) {
        self.pieces.clear();
        for summary in self.summaries.iter().filter(|summary| summary.count > 0) {
            let piece = |amount| Piece::new(summary.first.time - 1, summary.last.time, amount);
            self.pieces.extend(extreme_of(summary, field).map(piece));
        }
        for (Stamp { time, .. }, value) in &self.samples {
            if let Some(Amount::Float(value)) = value {
                self.pieces.push(Piece::new(time - 1, *time, Amount::Float(*value)));
            }
        }
    }

    /// Iterates over the last value of each summary, and over the samples that are neither stale markers nor NaN.
    pub fn levels(&self) -> impl DoubleEndedIterator<Item = (Stamp, Amount)> {
        let summaries = self.summaries.iter().filter(|summary| summary.count > 0);
        let last = |summary: &Summary| {
            let [_, last, _] = values_of(summary);
            (summary.last, last)
        };
        summaries.map(last).chain(self.sampled_levels())
    }

    fn sampled_levels(&self) -> impl DoubleEndedIterator<Item = (Stamp, Amount)> {
        let levels = self.samples.iter().filter_map(|(stamp, value)| Some((*stamp, value.clone()?)));
        levels.filter(|(_, value)| !matches!(value, Amount::Float(value) if value.is_nan()))
    }

    /// Makes a piece of each increase that no group has counted.
    pub fn increases(&mut self, replaced: &[Replaced], use_starts: bool) {
        let mut pieces = std::mem::take(&mut self.pieces);
        pieces.clear();
        let mut counter = Counter { last: None, replaced, use_starts };
        for summary in self.summaries.iter().filter(|summary| summary.count > 0) {
            let [first, last, _] = values_of(summary);
            pieces.push(counter.advance(summary.first, first));
            if summary.count > 1 {
                pieces.push(Piece::new(
                    summary.first.time,
                    summary.last.time,
                    increase_in(summary, use_starts),
                ));
            }
            counter.last = Some((summary.last, last));
        }
        pieces.extend(self.sampled_levels().map(|(stamp, value)| counter.advance(stamp, value)));
        self.pieces = pieces;
    }

    /// Makes a piece of each row of a group's `field`. Returns whether it has estimated the rows at `ends` from a summary.
    pub fn rows(&mut self, field: Field, interval_ms: i64, ends: Option<Steps>) -> bool {
        self.pieces.clear();
        let mut push = |first: i64, end: i64, amount: Amount| {
            let after = (first - interval_ms).max(self.pieces.last().map_or(i64::MIN, |before| before.end));
            let amount = if field == Field::Irregular { Amount::Irregular } else { amount };
            self.pieces.extend((after < end).then(|| Piece::new(after, end, amount)));
        };
        let mut times = Times::default();
        let mut curve = Curve::default();
        let mut is_estimate = false;
        for summary in self.summaries.iter().filter(|summary| summary.count > 0) {
            let [mut first, last, mut sum] = values_of(summary);
            let amount = match (field, ends) {
                // After a change of type, the sum has only the later rows.
                (Field::Increase, _) if summary.is_irregular => {
                    first.add_scaled(&last, 1.0);
                    let is_whole = u64::from(summary.count) == summarized_rows(summary.version);
                    if is_whole && !matches!(first, Amount::Irregular) { sum } else { Amount::Irregular }
                }
                (Field::Increase, _) => sum,
                (Field::Min | Field::Max, _) => extreme_of(summary, field).unwrap_or(last),
                (Field::Sum | Field::Count, None) => {
                    sum.divide(summary.count.into());
                    sum
                }
                (Field::Sum | Field::Count, Some(ends)) if summary.histograms.is_none() => {
                    let inner = ends.before(summary.first.time - interval_ms + 1)
                        ..ends.before(summary.last.time - interval_ms + 1);
                    if !inner.is_empty() {
                        is_estimate = true;
                        times.set(summary);
                        curve.set(summary, &times);
                    }
                    for number in inner.map(|step| times.last_until(ends.at(step) + interval_ms - 1)) {
                        push(times.of(number), times.of(number), Amount::Float(curve.value(number)));
                    }
                    push(summary.last.time, summary.last.time, last);
                    continue;
                }
                _ => last,
            };
            push(summary.first.time, summary.last.time, amount);
        }
        for (stamp, value) in &self.samples {
            value.iter().for_each(|value| push(stamp.time, stamp.time, value.clone()));
        }
        is_estimate
    }

    /// Multiplies each value by the length of its piece, so that the pieces add up like increases.
    pub fn integrate(&mut self) {
        self.pieces.iter_mut().for_each(|piece| piece.amount.divide(1.0 / (piece.end - piece.after) as f64));
    }

    /// Keeps the parts of the pieces that lie in the sorted `times`.
    pub fn restrict(&mut self, times: &[TimeRange], field: Field) {
        let Some((first, last)) = self.pieces.first().zip(self.pieces.last()) else { return };
        if !times.iter().any(|times| times.contains(first.after + 1) && times.contains(last.end)) {
            let parts = times.iter().flat_map(|times| {
                let overlapping =
                    self.pieces.iter().filter(|one| one.end >= times.min.0 && one.after < times.max.0);
                overlapping.map(|one| one.cut(times.min.0.saturating_sub(1), times.max.0, field))
            });
            self.pieces = parts.collect();
        }
    }
}
