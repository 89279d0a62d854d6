//! The points of one series in a result.

use crate::engine::Point;
use crate::eval::column::histogram_bytes;
use crate::eval::{ABSENT, Column, Samples, Steps, is_absent};
use model::TimeRange;
use model::histogram::FloatHistogram;
use std::sync::Arc;

/// Floats and histograms, each sorted by time. The floats of a range query stay in their column, at 8 bytes each.
#[derive(Clone, Debug)]
pub struct Points {
    times: Times,
    /// One slot for each of `times`, which may be absent.
    floats: Vec<f64>,
    histograms: Vec<(i64, Arc<FloatHistogram>)>,
}

#[derive(Clone, Debug)]
enum Times {
    Steps(Steps),
    Listed(Vec<i64>),
}

impl Points {
    pub(crate) fn of_column(steps: Steps, column: Column) -> Points {
        let histograms = column.histograms.into_iter().map(|(step, one)| (steps.at(step as usize), one));
        Points { times: Times::Steps(steps), floats: column.floats, histograms: histograms.collect() }
    }

    pub(crate) fn of_samples(Samples { floats, histograms, .. }: Samples) -> Points {
        let histograms = histograms.times.into_iter().zip(histograms.values).collect();
        Points { times: Times::Listed(floats.times), floats: floats.values, histograms }
    }

    /// Joins results of range queries whose steps are among those of `steps` and `step_ms`. Each piece contributes the
    /// points in its range, and these ranges must be disjoint. Returns `None` if there are no points.
    pub fn splice(steps: TimeRange, step_ms: i64, pieces: &[(&Points, TimeRange)]) -> Option<Points> {
        let index = |time: i64| ((time - steps.min.0) / step_ms) as usize;
        let steps = Steps { start: steps.min.0, step: step_ms, count: index(steps.max.0) + 1 };
        let (mut floats, mut histograms) = (vec![ABSENT; steps.count], Vec::new());
        for (points, range) in pieces {
            let wanted = points.floats().filter(|(time, _)| range.contains(*time));
            wanted.for_each(|(time, value)| floats[index(time)] = value);
            histograms.extend(points.histograms.iter().filter(|(time, _)| range.contains(*time)).cloned());
        }
        histograms.sort_by_key(|(time, _)| *time);
        let points = Points { times: Times::Steps(steps), floats, histograms };
        (points.floats().next().is_some() || !points.histograms.is_empty()).then_some(points)
    }

    /// Returns the floats with their timestamps in milliseconds.
    pub fn floats(&self) -> impl Iterator<Item = (i64, f64)> {
        let time = |index: usize| match &self.times {
            Times::Steps(steps) => steps.at(index),
            Times::Listed(times) => times[index],
        };
        let present = self.floats.iter().enumerate().filter(|(_, value)| !is_absent(**value));
        present.map(move |(index, value)| (time(index), *value))
    }

    pub fn floats_mut(&mut self) -> impl Iterator<Item = &mut f64> {
        self.floats.iter_mut().filter(|value| !is_absent(**value))
    }

    /// Returns an upper bound for the number of floats, in constant time.
    pub fn floats_max(&self) -> usize {
        self.floats.len()
    }

    pub fn histograms(&self) -> &[(i64, Arc<FloatHistogram>)] {
        &self.histograms
    }

    /// Returns all points in time order.
    pub fn to_vec(&self) -> Vec<(i64, Point)> {
        let floats = self.floats().map(|(time, value)| (time, Point::Float(value)));
        let histograms = self.histograms.iter().map(|(time, one)| (*time, Point::Histogram(one.clone())));
        let mut points: Vec<_> = floats.chain(histograms).collect();
        points.sort_by_key(|(time, _)| *time);
        points
    }

    /// Returns the memory in bytes.
    pub fn memory(&self) -> usize {
        let times = if let Times::Listed(times) = &self.times { times.capacity() } else { 0 };
        let histograms: usize = self.histograms.iter().map(|(_, one)| histogram_bytes(one)).sum();
        size_of::<Points>() + 8 * (times + self.floats.capacity()) + histograms
    }
}

impl FromIterator<(i64, f64)> for Points {
    fn from_iter<I: IntoIterator<Item = (i64, f64)>>(points: I) -> Points {
        let (times, floats) = points.into_iter().unzip();
        Points { times: Times::Listed(times), floats, histograms: Vec::new() }
    }
}
