//! `rate`, `increase` and `delta` over `anchored` and `smoothed` ranges.

use super::counter::{Resets, SeriesResets};
use super::level::{Level, between, record_outcome};
use super::range::{Slide, Window};
use crate::annotations::{Merging, Notes};
use crate::engine::Point;
use crate::eval::{Samples, Track};
use std::ops::Range;

/// `rate`, `increase` and `delta` without extrapolation.
///
/// `anchored` measures from the last sample at or before the window's start to the last sample inside the window.
/// `smoothed` measures between values interpolated at the window's edges.
pub struct ExtendedRate {
    /// Whether a decrease is a counter reset.
    counter: bool,
    /// Whether to divide by the window's width.
    per_second: bool,
    /// True for `smoothed`, false for `anchored`.
    smoothed: bool,
    restarts: SeriesResets,
}

impl ExtendedRate {
    pub fn new(counter: bool, per_second: bool, smoothed: bool) -> ExtendedRate {
        ExtendedRate { counter, per_second, smoothed, restarts: SeriesResets::default() }
    }

    /// Computes the result for a window that contains only floats or only histograms.
    fn of<L: Level>(
        &self,
        window: &Window,
        track: &Track<L>,
        inside: Range<usize>,
        restarts: &Resets,
        notes: &mut Notes,
    ) -> Option<Point> {
        let (times, levels) = (&track.times, &track.values);
        let anchor =
            inside.start.checked_sub(1).filter(|i| times[*i] > window.start.saturating_sub(window.lookback));
        let first = anchor.unwrap_or(inside.start);
        let mut last = inside.end.checked_sub(1).filter(|i| *i >= first);
        let at_end = last.is_some_and(|i| times[i] == window.end);
        let follows =
            inside.end < times.len() && times[inside.end] <= window.end.saturating_add(window.lookback);
        let interpolate_right = self.smoothed && !at_end && follows;
        if interpolate_right {
            last = Some(inside.end);
        }
        let last = last?;
        if times[last] <= window.start || times[first] > window.end {
            return None;
        }
        let resets = restarts.within(first + 1..last + 1);
        let is_first_lost = resets.first() == Some(&(first + 1));
        if !L::are_comparable(&levels[first..=last], self.counter, is_first_lost, notes) {
            return None;
        }
        // Interpolates the value at time `t` between samples `i` and `i + 1`.
        let at = |i: usize, t: i64| {
            let part = (t - times[i]) as f64 / (times[i + 1] - times[i]) as f64;
            between(
                &levels[i],
                &levels[i + 1],
                part,
                resets.contains(&(i + 1)) && track.events_in_gap(i + 1).is_none(),
            )
            .ok()
        };
        let interpolate_left = self.smoothed && times[first] < window.start;
        let left = if interpolate_left { at(first, window.start)? } else { levels[first].clone() };
        let mut result =
            if interpolate_right && last > first { at(last - 1, window.end)? } else { levels[last].clone() };
        record_outcome(result.subtract(&left), Merging::Subtraction, notes)?;
        // The interpolated left value already accounts for a reset between the first two samples.
        let passed = if interpolate_left { first + 1 } else { first };
        for &i in resets.iter().filter(|i| **i > passed) {
            record_outcome(result.add(track.lost_before(i)), Merging::Addition, notes)?;
        }
        if self.per_second {
            result.divide(window.seconds());
        }
        Some(result.into_point())
    }
}

impl Slide for ExtendedRate {
    fn begin(&mut self, samples: &Samples) {
        self.restarts.find(samples, self.counter, false);
    }

    fn at(&mut self, window: &Window, notes: &mut Notes) -> Option<Point> {
        if window.is_mixed(notes) {
            return None;
        }
        let samples = window.samples;
        let is_of_histograms = if window.floats.is_empty() && window.histograms.is_empty() {
            // The window is empty, so infer the sample type from the rest of the series.
            samples.floats.times.is_empty()
        } else {
            window.floats.is_empty()
        };
        if is_of_histograms {
            self.of(window, &samples.histograms, window.histograms.clone(), &self.restarts.histograms, notes)
        } else {
            self.of(window, &samples.floats, window.floats.clone(), &self.restarts.floats, notes)
        }
    }
}
