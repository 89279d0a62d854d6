//! Converts one series to pieces: amounts that each belong to a span of time. Samples, summaries and the rows of groups
//! differ only in the length of their spans, so one sliding window serves all of them.

use super::Request;
use super::amount::Amount;
use crate::engine::Error;
use crate::eval::budget::Held;
use crate::eval::{Evaluator, is_absent};
use model::downsample::{Resolution, Stamp, Summary, summarized_rows};
use model::histogram::FloatHistogram;
use model::rollup::{Field, PREDECESSOR_MS};
use model::value::is_restart;
use model::{Samples, SeriesSet, TimeRange};
use std::sync::Arc;

/// The amount of the time `(after, end]`.
#[derive(Clone)]
pub(super) struct Piece {
    after: i64,
    end: i64,
    amount: Amount,
}

impl Piece {
    /// Returns the part that lies in `(after, end]`, which must overlap the piece. An increase is spread evenly.
    fn cut(&self, after: i64, end: i64, field: Field) -> Piece {
        let mut part =
            Piece { after: after.max(self.after), end: end.min(self.end), amount: self.amount.clone() };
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
    pieces: Vec<Piece>,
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
            self.pieces.push(Piece { after: time - 1, end, amount });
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
            let piece = |amount| Piece { after: summary.first.time - 1, end: summary.last.time, amount };
            self.pieces.extend(extreme_of(summary, field).map(piece));
        }
        for (Stamp { time, .. }, value) in &self.samples {
            if let Some(Amount::Float(value)) = value {
                self.pieces.push(Piece { after: time - 1, end: *time, amount: Amount::Float(*value) });
            }
        }
    }

    /// Makes a piece of the increase of each raw sample since its predecessor. NaN is skipped like a stale marker.
    pub fn increases(&mut self, interval_ms: i64, use_starts: bool) {
        self.pieces.clear();
        let increase = |before: Option<(Stamp, &Amount)>, Stamp { time, start }: Stamp, value: &Amount| {
            let is_recent = |earlier: i64| {
                time - earlier < PREDECESSOR_MS
                    || earlier > time - 1 - (time - 1).rem_euclid(interval_ms) - PREDECESSOR_MS
            };
            match before.filter(|(stamp, _)| is_recent(stamp.time)) {
                Some((stamp, _)) if use_starts && is_restart(stamp.time, stamp.start, time, start) => {
                    value.clone()
                }
                Some((_, before)) => value.since(before),
                None if use_starts && start != 0 && start < time && is_recent(start) => value.clone(),
                None => value.zero(),
            }
        };
        let mut summarized: Option<(Stamp, Amount)> = None;
        for summary in self.summaries.iter().filter(|summary| summary.count > 0) {
            let [first, last, _] = values_of(summary);
            let mut amount =
                increase(summarized.as_ref().map(|(stamp, last)| (*stamp, last)), summary.first, &first);
            amount.add_scaled(&increase_in(summary, use_starts), 1.0);
            self.pieces.push(Piece { after: summary.first.time - 1, end: summary.last.time, amount });
            summarized = Some((summary.last, last));
        }
        let mut before = summarized.as_ref().map(|(stamp, last)| (*stamp, last));
        for (stamp, value) in &self.samples {
            let Some(value) = value.as_ref().filter(|one| !matches!(one, Amount::Float(one) if one.is_nan()))
            else {
                continue;
            };
            self.pieces.push(Piece {
                after: stamp.time - 1,
                end: stamp.time,
                amount: increase(before, *stamp, value),
            });
            before = Some((*stamp, value));
        }
    }

    /// Makes a piece of each row of a group's `field`.
    pub fn rows(&mut self, field: Field, interval_ms: i64) {
        self.pieces.clear();
        let mut push = |first: i64, end: i64, amount: Amount| {
            let after = (first - interval_ms).max(self.pieces.last().map_or(i64::MIN, |before| before.end));
            let amount = if field == Field::Irregular { Amount::Irregular } else { amount };
            self.pieces.extend((after < end).then_some(Piece { after, end, amount }));
        };
        for summary in self.summaries.iter().filter(|summary| summary.count > 0) {
            let [mut first, last, sum] = values_of(summary);
            let amount = match field {
                // After a change of type, the sum has only the later rows.
                Field::Increase if summary.is_irregular => {
                    first.add_scaled(&last, 1.0);
                    let is_whole = u64::from(summary.count) == summarized_rows(summary.version);
                    if is_whole && !matches!(first, Amount::Irregular) { sum } else { Amount::Irregular }
                }
                Field::Increase => sum,
                Field::Min | Field::Max => extreme_of(summary, field).unwrap_or(last),
                _ => last,
            };
            push(summary.first.time, summary.last.time, amount);
        }
        for (stamp, value) in &self.samples {
            value.iter().for_each(|value| push(stamp.time, stamp.time, value.clone()));
        }
    }

    /// Returns the parts of the pieces that lie in the sorted `times`.
    pub fn pieces_within(&mut self, times: &[TimeRange], field: Field) -> &[Piece] {
        let Some((first, last)) = self.pieces.first().zip(self.pieces.last()) else { return &[] };
        if !times.iter().any(|times| times.contains(first.after + 1) && times.contains(last.end)) {
            let parts = times.iter().flat_map(|times| {
                let overlapping =
                    self.pieces.iter().filter(|one| one.end >= times.min.0 && one.after < times.max.0);
                overlapping.map(|one| one.cut(times.min.0.saturating_sub(1), times.max.0, field))
            });
            self.pieces = parts.collect();
        }
        &self.pieces
    }
}

/// A window that moves forward over pieces, in amortized constant time per piece.
///
/// The pieces that lie wholly inside are `from..to`. The total of `middle..to` is kept as pieces enter. For each earlier
/// piece, `suffixes` has the total up to `middle`, so that nothing is ever subtracted.
pub(super) struct Window<'a> {
    pieces: &'a [Piece],
    field: Field,
    from: usize,
    middle: usize,
    to: usize,
    /// In reverse order: the last element is that of `from`.
    suffixes: Vec<Option<Amount>>,
    entered: Option<Amount>,
    /// Whether the last window had only a part of a piece.
    pub has_cut: bool,
}

impl<'a> Window<'a> {
    pub fn new(pieces: &'a [Piece], field: Field) -> Window<'a> {
        Window {
            pieces,
            field,
            from: 0,
            middle: 0,
            to: 0,
            suffixes: Vec::new(),
            entered: None,
            has_cut: false,
        }
    }

    /// Returns whether a piece ends at the `end` of the last window.
    pub fn is_at_end(&self, end: i64) -> bool {
        self.to.checked_sub(1).is_some_and(|last| self.pieces[last].end == end)
    }

    /// Returns the total of `(start, end]`. Neither may be less than in the previous call.
    #[inline]
    pub fn slide_to(&mut self, start: i64, end: i64) -> Option<Amount> {
        let Window { pieces, field, .. } = *self;
        let entering = self.to;
        while pieces.get(self.from).is_some_and(|piece| piece.after < start) {
            self.from += 1;
        }
        while pieces.get(self.to).is_some_and(|piece| piece.end <= end) {
            self.to += 1;
        }
        if self.from >= entering {
            self.middle = self.from;
            self.entered = None;
        }
        if self.from > self.middle {
            self.middle = self.to;
            self.entered = None;
            self.suffixes.clear();
            let mut total = None;
            for piece in pieces[self.from..self.to].iter().rev() {
                Amount::merge(&mut total, Some(&piece.amount), field);
                self.suffixes.push(total.clone());
            }
        }
        for piece in pieces.get(entering.max(self.middle)..self.to).unwrap_or_default() {
            Amount::merge(&mut self.entered, Some(&piece.amount), field);
        }
        self.suffixes.truncate(self.middle - self.from);
        let mut total = self.entered.clone();
        Amount::merge(&mut total, self.suffixes.last().and_then(Option::as_ref), field);

        // If the window lies inside one piece, `to` is that piece, and is less than `from`.
        let first = self.from.checked_sub(1).map(|before| &pieces[before]).filter(|piece| piece.end > start);
        let last = pieces.get(self.to).filter(|piece| self.to >= self.from && piece.after < end);
        self.has_cut = first.is_some() || last.is_some();
        for piece in first.into_iter().chain(last) {
            Amount::merge(&mut total, Some(&piece.cut(start, end, field).amount), field);
        }
        total
    }
}
