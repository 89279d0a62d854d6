//! Collects the series of a result and keeps label sets unique.

use super::column::{histogram_bytes, series_bytes};
use super::{Column, Series, budget::Budget, same_labelset};
use crate::engine::{Error, Point};
use model::Labels;
use std::collections::HashMap;
use std::sync::Arc;

/// A builder for a result vector, with one series per label set.
pub struct Output {
    steps: usize,
    budget: Arc<Budget>,
    index: HashMap<Labels, usize>,
    series: Vec<Series>,
    /// For each series, the `writer` id passed to the last successful [`Output::set`].
    writer: Vec<usize>,
    /// Memory of the histograms that were set since the last series was created.
    histogram_bytes: usize,
}

impl Output {
    pub fn new(steps: usize, budget: &Arc<Budget>) -> Output {
        Output {
            steps,
            budget: budget.clone(),
            index: HashMap::new(),
            series: Vec::new(),
            writer: Vec::new(),
            histogram_bytes: 0,
        }
    }

    /// Returns the index of the series with `labels`, creating the series if necessary.
    pub fn slot(&mut self, labels: Labels, drop_name: bool) -> Result<usize, Error> {
        if let Some(slot) = self.index.get(&labels) {
            return Ok(*slot);
        }
        let mut column = Column::absent(self.steps);
        let bytes = series_bytes(&labels) + std::mem::take(&mut self.histogram_bytes);
        column.held = self.budget.hold_with(self.steps, bytes)?;
        let slot = self.series.len();
        self.index.insert(labels.clone(), slot);
        self.series.push(Series { labels, drop_name, column });
        self.writer.push(usize::MAX);
        Ok(slot)
    }

    /// Sets a value and records the caller-chosen id `writer`. If `step` already has a value, fails with the id of the
    /// series' last writer.
    pub fn set(&mut self, slot: usize, step: usize, point: Point, writer: usize) -> Result<(), usize> {
        let column = &mut self.series[slot].column;
        if column.has(step) {
            return Err(self.writer[slot]);
        }
        self.writer[slot] = writer;
        match point {
            Point::Float(value) => column.floats[step] = value,
            Point::Histogram(histogram) => {
                self.histogram_bytes += histogram_bytes(&histogram);
                let at = column.histograms.partition_point(|(s, _)| *s < step as u32);
                column.histograms.insert(at, (step as u32, histogram));
            }
        }
        Ok(())
    }

    /// Returns the non-empty series in creation order.
    pub fn finish(self) -> Vec<Series> {
        let mut series = self.series;
        series.retain(|s| !s.column.is_empty());
        series
    }
}

/// Merges series with equal labels. Fails if two of them have a value at the same step.
pub fn merge_duplicates(vector: Vec<Series>) -> Result<Vec<Series>, Error> {
    let mut index: HashMap<Labels, usize> = HashMap::with_capacity(vector.len());
    let mut merged: Vec<Series> = Vec::with_capacity(vector.len());
    for series in vector {
        match index.get(&series.labels) {
            Some(&at) => {
                if !merged[at].column.merge(&series.column) {
                    return same_labelset();
                }
            }
            None => {
                index.insert(series.labels.clone(), merged.len());
                merged.push(series);
            }
        }
    }
    Ok(merged)
}

/// Fails when two series have the same labels.
pub fn reject_duplicates(vector: &[Series]) -> Result<(), Error> {
    let mut seen = std::collections::HashSet::with_capacity(vector.len());
    if vector.iter().all(|series| seen.insert(&series.labels)) { Ok(()) } else { same_labelset() }
}
