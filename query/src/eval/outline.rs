//! The few samples that stand for summaries in a function's input.

use super::Samples;
use super::samples::{Gap, Track};
use super::summaries::{Needs, Reading};
use crate::engine::Error;
use crate::functions::{Level, between};
use model::downsample::{Curve, Stamp, Summary, Times, Values};
use model::histogram::FloatHistogram;
use model::{SeriesSet, TimeRange, merge};
use std::sync::Arc;

/// Numbers of estimated samples in a window and in an interval that are enough for a function of all samples.
const WINDOW_SAMPLES: i64 = 256;
const INTERVAL_SAMPLES: i64 = 32;

/// The samples of one series, and the gaps among them. The buffers are reused.
#[derive(Default)]
pub struct Outline {
    pub read: model::Samples,
    pub(super) summaries: Vec<Summary>,
    /// The gaps, by the timestamp of the sample that follows each.
    gaps: Vec<(i64, Gap)>,
    lost_floats: Vec<(i64, f64)>,
    lost_histograms: Vec<(i64, Arc<FloatHistogram>)>,
    piece: model::Samples,
    /// The estimate of the current summary.
    times: Times,
    curve: Curve,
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
    pub(super) fn clear(&mut self) {
        self.read.clear();
        self.gaps.clear();
        self.lost_floats.clear();
        self.lost_histograms.clear();
    }

    /// Appends the samples in `range`, which may be empty.
    pub(super) fn read_samples(
        &mut self,
        set: &dyn SeriesSet,
        index: usize,
        range: TimeRange,
    ) -> Result<(), Error> {
        if range.min <= range.max {
            set.read(index, range, &mut self.piece)?;
            merge::append(&mut self.read, &self.piece);
        }
        Ok(())
    }

    /// Appends a summary. Unless it `is_whole`, it is divided at the edges of windows.
    #[inline]
    pub(super) fn push(&mut self, summary: &Summary, reading: &Reading, is_whole: bool) {
        let last = i64::from(summary.count) - 1;
        match (&summary.histograms, reading.needs) {
            _ if last < 0 => {}
            _ if !is_whole || !reading.needs.is_summarized() => self.push_estimate(summary, reading),
            (Some(values), _) => self.push_line(summary, values, reading, [0, last]),
            (None, Needs::Min) => summary.min.push(summary.last, self),
            (None, Needs::Max) => summary.max.push(summary.last, self),
            (None, _) => self.push_line(summary, &summary.floats, reading, [0, last]),
        }
        self.push_marker(summary.stale);
    }

    #[inline]
    fn push_marker(&mut self, time: Option<i64>) {
        time.into_iter().for_each(|time| model::value::stale().push(Stamp { time, start: 0 }, self));
    }

    fn push_estimate(&mut self, summary: &Summary, reading: &Reading) {
        let is_line = matches!(reading.needs, Needs::Growth | Needs::Slope);
        self.times.set(summary);
        if !is_line && summary.histograms.is_none() {
            self.curve.set(summary, &self.times);
        }
        self.push_marker(summary.pauses.opening(summary.first.time));
        let mut from = 0;
        while from < i64::from(summary.count) {
            let to = self.times.last_until(reading.next_edge(self.times.of(from)));
            match &summary.histograms {
                Some(values) => self.push_line(summary, values, reading, [from, to]),
                None if is_line => self.push_line(summary, &summary.floats, reading, [from, to]),
                None => self.push_curve(summary, reading, [from, to]),
            }
            self.push_marker(self.times.marker_after(to));
            from = to + 1;
        }
    }

    #[inline]
    fn stamp(&self, summary: &Summary, number: i64) -> Stamp {
        match number {
            0 => summary.first,
            _ if number + 1 == i64::from(summary.count) => summary.last,
            _ => Stamp { time: self.times.of(number), start: 0 },
        }
    }

    /// Appends a sample that stands for `omitted` earlier ones too.
    #[inline]
    fn push_after_gap(&mut self, stamp: Stamp, value: impl Value, omitted: i64, events: Option<i64>) {
        self.gaps
            .push((stamp.time, Gap { samples: omitted as u64, events: events.map(|count| count as u32) }));
        value.push(stamp, self);
    }

    /// Appends the floats `from..=to` of the estimated curve.
    fn push_curve(&mut self, summary: &Summary, reading: &Reading, [from, to]: [i64; 2]) {
        let end = self.stamp(summary, to);
        let corners = self.curve.corners(from, to).map(|number| self.curve.value(number));
        let extreme = corners.fold(f64::NAN, if reading.needs == Needs::Min { f64::min } else { f64::max });
        match reading.needs {
            Needs::Min | Needs::Max => extreme.push(end, self),
            Needs::Sum if !summary.floats.sum.is_finite() => {
                self.push_after_gap(end, summary.floats.sum, to - from, None)
            }
            Needs::Sum => self.push_after_gap(end, self.curve.sum(from, to), to - from, None),
            Needs::Samples if !reading.covers(end.time) => {}
            Needs::Samples => {
                // The choice must not depend on the edges of other windows.
                let enough =
                    (WINDOW_SAMPLES * (summary.end - summary.after) / reading.width).max(INTERVAL_SAMPLES);
                let stride = (i64::from(summary.count) / enough).max(1);
                let regular = (from + (-from).rem_euclid(stride)..=to).step_by(stride as usize);
                let corners = self
                    .curve
                    .corners((from - 1).max(0), to + 1)
                    .filter(|number| (from..=to).contains(number));
                let mut numbers: Vec<i64> = regular.chain(corners).collect();
                numbers.sort();
                numbers.dedup();
                numbers
                    .into_iter()
                    .for_each(|number| self.curve.value(number).push(self.stamp(summary, number), self));
            }
            _ => {
                for [previous, number] in ends(from, to) {
                    let changes = (number > 0)
                        .then(|| self.curve.changes_until(number) - self.curve.changes_until(previous));
                    self.push_after_gap(
                        self.stamp(summary, number),
                        self.curve.value(number),
                        number - previous - 1,
                        changes,
                    );
                }
            }
        }
    }

    /// Appends the samples `from..=to` as if they grew at a constant rate.
    #[inline]
    fn push_line<V: Value>(
        &mut self,
        summary: &Summary,
        values: &Values<V>,
        reading: &Reading,
        [from, to]: [i64; 2],
    ) {
        let last = i64::from(summary.count) - 1;
        if reading.needs == Needs::Sum {
            let sum = share(&values.sum, to - from + 1, last + 1);
            return self.push_after_gap(self.stamp(summary, to), sum, to - from, None);
        }
        let length = summary.last.time - summary.first.time;
        let kinds = 1 + usize::from(reading.use_starts);
        let resets: i64 = summary.resets[..kinds].iter().map(|count| i64::from(*count)).sum();
        let lost = values.lost[..kinds].iter().flatten().cloned().reduce(|mut total, more| {
            // Incompatible histograms have made the summary irregular.
            let _ = total.add(&more);
            total
        });
        let is_growth = matches!(reading.needs, Needs::Growth | Needs::Slope);
        for [previous, number] in ends(from, to) {
            let stamp = self.stamp(summary, number);
            let value = match number {
                0 => {
                    values.first.clone().push(stamp, self);
                    continue;
                }
                _ if number == last => values.last.clone(),
                // A line across a reset would fall at every sample.
                _ if !is_growth && (resets > 0 || reading.needs != Needs::Ends) => values.first.clone(),
                _ => between(
                    &values.first,
                    &values.last,
                    (stamp.time - summary.first.time) as f64 / length as f64,
                    false,
                )
                .unwrap_or_else(|_| values.first.clone()),
            };
            if let Some(lost) = &lost {
                let part = share(lost, stamp.time - self.stamp(summary, previous).time, length);
                V::lost(self).push((stamp.time, part));
            }
            let resets = if resets == 0 { 0 } else { resets * number / last - resets * previous / last };
            self.push_after_gap(stamp, value, number - previous - 1, is_growth.then_some(resets));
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

/// Returns the first and the last sample of a piece, each after the one that precedes it in the outline.
#[inline]
fn ends(from: i64, to: i64) -> impl Iterator<Item = [i64; 2]> {
    [[from - 1, from], [from, to]].into_iter().take(1 + usize::from(to > from))
}
