//! Streams the series of a selection in an order that depends only on their labels.
//!
//! A [`model::Source`] returns series in any order, which typically follows from their ids. That order would show in
//! the rounding of sums, in the buckets of summed histograms, and in the series that messages name. All series enter
//! the evaluator here, so nothing else needs to care.
//!
//! A source is fastest when it is read in its own order. Series are therefore computed in batches: in the source's
//! order within a batch, and then passed on in sorted order.
//!
//! In a long query, most series cover few of the steps. A streamed column therefore begins at the first step that its
//! series can have a value at, and ends after the last.

use super::budget::Held;
use super::column::series_bytes;
use super::{Column, Evaluator, Series, Steps};
use crate::engine::Error;
use model::{Labels, SeriesSet};

/// Maximum number of series in a batch. With 64 shards, this still reads 64 adjacent series from each block.
const BATCH_SERIES_MAX: usize = 4096;

/// Target size of a batch's columns in samples, small enough to stay in the CPU's cache.
const BATCH_SAMPLES: usize = 1 << 17;

/// Factor by which a batch may exceed that size, if its series are longer than the earlier ones.
const BATCH_EXCESS_MAX: usize = 8;

/// Receives series one at a time as they are computed.
pub trait Collector: Send {
    /// Whether every series is kept with its labels.
    const KEEPS_SERIES: bool = false;

    /// Consumes one series, whose `column` begins at the step `first`. The column is the caller's scratch buffer; take
    /// its contents to keep them.
    fn push(
        &mut self,
        labels: &Labels,
        drop_name: bool,
        first: usize,
        column: &mut Column,
    ) -> Result<(), Error>;
}

/// A collector that keeps all series.
pub struct Collect<'a> {
    evaluator: &'a Evaluator<'a>,
    steps: usize,
    series: Vec<Series>,
}

impl<'a> Collect<'a> {
    pub fn new(evaluator: &'a Evaluator<'a>, steps: Steps) -> Collect<'a> {
        Collect { evaluator, steps: steps.count, series: Vec::new() }
    }

    /// Concatenates the series of several collectors in order.
    pub fn join(sinks: Vec<Collect<'_>>) -> Vec<Series> {
        let mut sinks = sinks.into_iter().map(|s| s.series);
        let mut all = sinks.next().unwrap_or_default();
        sinks.for_each(|series| all.extend(series));
        all
    }
}

impl Collector for Collect<'_> {
    const KEEPS_SERIES: bool = true;

    fn push(
        &mut self,
        labels: &Labels,
        drop_name: bool,
        first: usize,
        column: &mut Column,
    ) -> Result<(), Error> {
        let mut column = column.take_padded(first, self.steps);
        column.held = self.evaluator.budget.hold_with(column.size(), column.histogram_bytes() / 2)?;
        self.series.push(Series { labels: labels.clone(), drop_name, column });
        Ok(())
    }
}

impl Evaluator<'_> {
    /// Computes a column for each series of `set`, and streams the non-empty ones into one collector per thread.
    ///
    /// `compute(state, (labels, index), column)` must overwrite `column`, and return the step at which it begins. `work` is an
    /// estimate in samples.
    pub fn scan<T, S: Collector>(
        &self,
        set: &dyn SeriesSet,
        (steps, work): (Steps, u64),
        drop_name: bool,
        state: impl Fn() -> T + Sync,
        sink: impl Fn() -> S + Sync,
        compute: impl Fn(&mut T, (&Labels, usize), &mut Column) -> Result<usize, Error> + Sync,
    ) -> Result<Vec<S>, Error> {
        let _order = self.budget.hold_with(0, set.len() * size_of::<(Labels, usize)>())?;
        let mut series: Vec<(Labels, usize)> =
            (0..set.len()).map(|index| (set.labels(index), index)).collect();
        if S::KEEPS_SERIES {
            self.hold_operand(series.iter().map(|(labels, _)| series_bytes(labels)).sum())?;
        }
        // Any fixed order will do. For 3,200 series with 7 labels, sorting by bytes took 0.1 µs per series, and sorting
        // label by label 0.7 µs.
        series.sort_unstable_by(|a, b| a.0.as_bytes().cmp(b.0.as_bytes()));
        let batch_samples = BATCH_SAMPLES.min((self.options.samples_max / 64) as usize);
        let batch_len_max =
            BATCH_SERIES_MAX.min(BATCH_EXCESS_MAX * batch_samples / steps.count.max(1)).max(1);
        self.in_parts(series.len(), work, |part| {
            let (mut state, mut sink) = (state(), sink());
            let (mut columns, mut reads) = (Vec::new(), Vec::new());
            let (mut rest, mut batch_len, mut size_max) = (&series[part], 1, 1);
            while let Some(batch) =
                rest.split_off(..batch_len.min(rest.len())).filter(|batch| !batch.is_empty())
            {
                columns.resize_with(batch.len(), <(usize, Column)>::default);
                reads.clear();
                reads.extend(batch.iter().enumerate().map(|(at, (_, index))| (*index, at)));
                reads.sort_unstable();
                let mut held = Held::default();
                for &(index, at) in &reads {
                    self.check_canceled()?;
                    let (first, column) = &mut columns[at];
                    *first = compute(&mut state, (&batch[at].0, index), column)?;
                    size_max = size_max.max(column.size());
                    // Charge buffered histograms to the memory budget: they can be far larger than estimated when
                    // sizing the batch.
                    if batch.len() > 1 && !column.histograms.is_empty() {
                        held.join(self.budget.hold_with(column.size(), column.histogram_bytes() / 2)?);
                    }
                }
                drop(held);
                for ((labels, _), (first, column)) in batch.iter().zip(&mut columns) {
                    if !column.is_empty() {
                        sink.push(labels, drop_name, *first, column)?;
                    }
                }
                batch_len = (batch_samples / size_max).clamp(1, batch_len_max.min(8 * batch_len));
            }
            Ok(sink)
        })
    }
}
