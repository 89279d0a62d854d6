//! Calls of functions over range vectors, evaluated by sliding a window over the samples of each series.
//!
//! Both ends of the window only move forward, so a series costs its samples, the steps that they span, and the function
//! itself. See [`crate::functions::range`].

use super::column::Filler;
use super::outline::Outline;
use super::scan::{Collect, Collector};
use super::select::{estimated_samples, has_metric_name};
use super::summaries::Reading;
use super::{
    Arguments, Column, Detail, Evaluator, Samples, Series, Steps, column, fail, is_absent, output,
    strip_parens,
};
use crate::annotations::{Notes, rfc3339};
use crate::ast::{Call, Expr, Extension, Kind, MatrixSelector, Span, Subquery};
use crate::engine::Error;
use crate::functions::range::{Factory, Prepared, Slide, Window};
use crate::functions::{Argument, FUNCTIONS, Function, Run};
use model::{Labels, TimeRange};
use std::ops::Range;

/// A prepared call of a function over a range vector.
pub struct RangeCall<'e> {
    source: RangeVector<'e>,
    /// The span of the range vector argument.
    span: Span,
    function: &'static Function,
    factory: Factory,
}

enum RangeVector<'e> {
    Matrix(&'e MatrixSelector),
    Subquery(&'e Subquery),
}

/// The windows of a range vector.
#[derive(Clone, Copy)]
pub struct Windows {
    /// The end time of each window.
    ends: Steps,
    width: i64,
    lookback: i64,
    extension: Extension,
    /// The evaluation steps, before `@` and `offset` are applied.
    steps: Steps,
}

impl<'a> Evaluator<'a> {
    /// Prepares `call`, evaluating its other arguments. Returns `None` if it is not a range function.
    pub fn range_call<'e>(&self, call: &'e Call, steps: Steps) -> Result<Option<RangeCall<'e>>, Error> {
        match call.function.run {
            Run::Range(function) => self.range_call_with(call, function, steps).map(Some),
            _ => Ok(None),
        }
    }

    /// Prepares a range call of `function` over the range vector argument of `call`.
    pub fn range_call_with<'e>(
        &self,
        call: &'e Call,
        function: fn(&Arguments) -> Prepared,
        steps: Steps,
    ) -> Result<RangeCall<'e>, Error> {
        let args = Arguments { evaluator: self, call, steps };
        let Some(at) = call.function.args.iter().position(|a| *a == Argument::Range) else {
            return fail("BUG: a range call without a range vector");
        };
        check_extension(call.function, args.extension())?;
        let expr = &call.args[at];
        let (source, factory) = (range_vector(expr)?, function(&args)?);
        Ok(RangeCall { source, span: expr.span, function: call.function, factory })
    }

    /// Evaluates a range call without dropping metric names.
    pub fn collect_range_call(&self, range_call: &RangeCall, steps: Steps) -> Result<Vec<Series>, Error> {
        Ok(Collect::join(self.scan_range_call(range_call, steps, || Collect::new(self, steps))?))
    }

    /// Evaluates a range call and drops the marked metric names, unless name removal is delayed.
    pub fn eval_range_call(&self, range_call: &RangeCall, steps: Steps) -> Result<Vec<Series>, Error> {
        let series = self.collect_range_call(range_call, steps)?;
        let drops = !self.options.delayed_name_removal && series.iter().any(|s| s.drop_name);
        if !drops {
            return Ok(series);
        }
        let unique = super::can_drop_names(&series);
        let series: Vec<Series> = series.into_iter().map(super::without_metadata).collect();
        if !unique {
            output::reject_duplicates(&series)?;
        }
        Ok(series)
    }

    /// Returns whether two series of this call may have equal labels once their names are dropped.
    pub fn names_may_collide(&self, range_call: &RangeCall) -> bool {
        match range_call.source {
            RangeVector::Matrix(matrix) => !has_metric_name(&matrix.selector.matchers),
            RangeVector::Subquery(_) => true,
        }
    }

    /// Streams the series of a range call into one collector per thread, without dropping metric names.
    pub fn scan_range_call<S: Collector>(
        &self,
        range_call: &RangeCall,
        steps: Steps,
        sink: impl Fn() -> S + Sync,
    ) -> Result<Vec<S>, Error> {
        match range_call.source {
            RangeVector::Matrix(matrix) => self.scan_matrix(range_call, matrix, steps, sink),
            RangeVector::Subquery(subquery) => self.scan_subquery(range_call, subquery, steps, sink),
        }
    }

    /// Returns the windows of a range selector.
    pub fn windows(&self, matrix: &MatrixSelector, steps: Steps) -> Result<Windows, Error> {
        let selector = &matrix.selector;
        Ok(Windows {
            ends: self.evaluation_times(selector.at, self.offset(&selector.offset)?, steps),
            width: self.positive_millis(&matrix.range)?,
            lookback: self.lookback,
            extension: selector.extension,
            steps,
        })
    }

    fn scan_matrix<S: Collector>(
        &self,
        range_call: &RangeCall,
        matrix: &MatrixSelector,
        steps: Steps,
        sink: impl Fn() -> S + Sync,
    ) -> Result<Vec<S>, Error> {
        let selector = &matrix.selector;
        let windows = self.windows(matrix, steps)?;
        let range = windows.samples();
        let detail = self.totals_only.detail(range_call.span);
        let set = self.select(&selector.matchers, range)?;
        let work = set.len() as u64 * (4 + 2 * estimated_samples(range) + steps.count as u64);
        let is_plain = windows.extension == Extension::None;
        let reading = Reading {
            needs: range_call.function.needs,
            may_skip: is_plain,
            use_starts: is_plain && self.options.start_timestamps,
            range,
            ends: windows.ends,
            width: windows.width,
            span: range_call.span,
        };
        let state = || (Outline::default(), Samples::default(), (range_call.factory)());
        self.scan(
            &*set,
            (steps, work),
            range_call.drops_name(),
            state,
            sink,
            |(outline, samples, function), (labels, index), column| {
                let _held = self.read_outline(&*set, index, &reading, outline)?;
                if outline.read.is_empty() {
                    column.reset(0);
                    return Ok(0);
                }
                samples.take(&mut outline.read, detail);
                outline.mark_gaps(samples);
                let notes = function.run(self, windows, samples, column)?;
                self.note(range_call, labels, &notes, column);
                Ok(windows.seeing(samples).start)
            },
        )
    }

    fn scan_subquery<S: Collector>(
        &self,
        range_call: &RangeCall,
        subquery: &Subquery,
        steps: Steps,
        sink: impl Fn() -> S + Sync,
    ) -> Result<Vec<S>, Error> {
        let ends = self.evaluation_times(subquery.at, self.offset(&subquery.offset)?, steps);
        let width = self.positive_millis(&subquery.range)?;
        let (inner, series) = self.subquery(subquery, ends, width)?;
        let windows = Windows { ends, width, lookback: self.lookback, extension: Extension::None, steps };
        let work = series.len() as u64 * (inner.count as u64 + steps.count as u64);
        self.in_parts(series.len(), work, |part| {
            let (mut samples, mut column) = (Samples::default(), Column::default());
            let (mut function, mut sink) = ((range_call.factory)(), sink());
            for series in &series[part] {
                self.check_canceled()?;
                to_samples(inner, &series.column, &mut samples);
                let notes = function.run(self, windows, &samples, &mut column)?;
                self.note(range_call, &series.labels, &notes, &column);
                if !column.is_empty() {
                    let drop_name = range_call.drops_name() || series.drop_name;
                    sink.push(&series.labels, drop_name, windows.seeing(&samples).start, &mut column)?;
                }
            }
            Ok(sink)
        })
    }

    /// Runs the function over the windows of one series. Overwrites `column` with the steps of [`Windows::seeing`].
    pub fn slide(
        &self,
        windows: Windows,
        samples: &Samples,
        function: &mut (impl Slide + ?Sized),
        column: &mut Column,
    ) -> Result<Notes, Error> {
        /// Maximum total number of window samples processed between cancellation checks.
        const UNCHECKED: usize = 1 << 18;
        let mut notes = Notes::default();
        let seen = windows.seeing(samples);
        column.reset(seen.len());
        let (mut column, mut unchecked) = (Filler::new(column, &self.budget), 0);
        let (mut floats, mut histograms) = (0..0, 0..0);
        // Use binary search for the first window, which may hold hours of samples. Later windows advance by a few.
        floats.end = samples.floats.times.partition_point(|&t| t <= windows.ends.at(seen.start));
        function.begin(samples);
        for step in seen.clone() {
            let end = windows.ends.at(step);
            let start = end.saturating_sub(windows.width);
            slide(&mut floats, &samples.floats.times, start, end);
            slide(&mut histograms, &samples.histograms.times, start, end);
            if floats.is_empty() && histograms.is_empty() && windows.extension == Extension::None {
                continue;
            }
            unchecked += floats.len() + histograms.len();
            if unchecked > UNCHECKED {
                self.check_canceled()?;
                unchecked = 0;
            }
            let window = Window {
                samples,
                floats: floats.clone(),
                histograms: histograms.clone(),
                start,
                end,
                lookback: self.lookback,
                step,
                time: windows.steps.at(step),
            };
            if let Some(point) = function.at(&window, &mut notes) {
                column.set(step - seen.start, point)?;
            }
        }
        function.end()?;
        Ok(notes)
    }

    /// Adds the annotations for one series.
    fn note(&self, range_call: &RangeCall, labels: &Labels, notes: &Notes, column: &Column) {
        let name = column::metric_name(labels);
        if !notes.is_empty() {
            self.annotations.lock().note(range_call.span, name, notes);
        }
        // Check the name only for float results, because native histogram names have no counter suffix.
        if range_call.function.wants_counter
            && !name.is_empty()
            && !looks_like_counter(name)
            && column.has_floats()
        {
            let text = "metric might not be a counter, name does not end in _total/_sum/_count/_bucket:";
            self.annotations.lock().info(range_call.span, format!("{text} {name:?}"));
        }
    }

    /// Evaluates a top-level range vector in an instant query, returning its raw samples.
    pub fn range_vector(&self, expr: &Expr, at: i64) -> Result<Vec<(Labels, Samples)>, Error> {
        let steps = Steps::once(at);
        match range_vector(expr)? {
            RangeVector::Matrix(matrix) => {
                let selector = &matrix.selector;
                if selector.extension != Extension::None {
                    return fail("anchored and smoothed can only be used inside of functions");
                }
                let end = self.evaluation_times(selector.at, self.offset(&selector.offset)?, steps).start;
                let width = self.positive_millis(&matrix.range)?;
                let range = TimeRange::new(end.saturating_sub(width).saturating_add(1), end);
                let set = self.select(&selector.matchers, range)?;
                let mut all = Vec::new();
                let mut held = Vec::new();
                for index in 0..set.len() {
                    self.check_canceled()?;
                    let (mut read, mut samples) = (model::Samples::default(), Samples::default());
                    held.push(self.read(&*set, index, range, &mut read)?);
                    held.push(self.budget.hold_with(0, size_of::<(Labels, Samples)>() + read.memory())?);
                    samples.take(&mut read, Detail::Whole);
                    if let Some(tiers) = set.tiers(index).filter(|tiers| range.min.0 <= tiers.horizon) {
                        let text = format!(
                            "the samples up to {} have expired, except for the first and the last of each summary",
                            rfc3339(tiers.horizon)
                        );
                        self.annotations.lock().info(expr.span, text);
                    }
                    if !samples.is_empty() {
                        all.push((set.labels(index), samples));
                    }
                }
                Ok(all)
            }
            RangeVector::Subquery(subquery) => {
                let ends = self.evaluation_times(subquery.at, self.offset(&subquery.offset)?, steps);
                let width = self.positive_millis(&subquery.range)?;
                let (inner, series) = self.subquery(subquery, ends, width)?;
                let _copies = self.budget.hold_with(0, 2 * size_of::<f64>() * inner.count * series.len())?;
                let convert = |series: Series| {
                    let mut samples = Samples::default();
                    to_samples(inner, &series.column, &mut samples);
                    let series = if series.drop_name { super::without_metadata(series) } else { series };
                    (series.labels, samples)
                };
                Ok(series.into_iter().map(convert).filter(|(_, s)| !s.is_empty()).collect())
            }
        }
    }
}

impl RangeCall<'_> {
    fn drops_name(&self) -> bool {
        !self.function.keeps_name
    }
}

impl Windows {
    /// Returns the steps whose windows can have a result.
    fn seeing(&self, samples: &Samples) -> Range<usize> {
        if self.extension != Extension::None {
            return 0..self.ends.count;
        }
        let span = |times: &[i64]| Some(TimeRange::new(*times.first()?, *times.last()?));
        let spans = [span(&samples.floats.times), span(&samples.histograms.times)];
        self.ends.seeing(spans.into_iter().flatten().reduce(TimeRange::hull), self.width)
    }

    /// Returns the time range that covers the samples of all windows.
    pub fn samples(&self) -> TimeRange {
        let (before, after) = match self.extension {
            Extension::None => (0, 0),
            Extension::Anchored => (self.lookback, 0),
            Extension::Smoothed => (self.lookback, self.lookback),
        };
        // The lower bound is inclusive: a sample just outside the window helps detect a reset in the next sample.
        TimeRange::new(
            self.ends.start.saturating_sub(self.width).saturating_sub(before),
            self.ends.end().saturating_add(after),
        )
    }
}

/// Advances `window` to the indexes of the sorted `times` that lie in `(start, end]`.
#[inline]
fn slide(window: &mut Range<usize>, times: &[i64], start: i64, end: i64) {
    while window.end < times.len() && times[window.end] <= end {
        window.end += 1;
    }
    while window.start < window.end && times[window.start] <= start {
        window.start += 1;
    }
}

fn range_vector(expr: &Expr) -> Result<RangeVector<'_>, Error> {
    match &strip_parens(expr).kind {
        Kind::Matrix(matrix) => Ok(RangeVector::Matrix(matrix)),
        Kind::Subquery(subquery) => Ok(RangeVector::Subquery(subquery)),
        _ => fail("BUG: expected a range vector"),
    }
}

/// Converts a subquery's result column to samples.
fn to_samples(steps: Steps, column: &Column, samples: &mut Samples) {
    samples.clear();
    for (step, value) in column.floats.iter().enumerate() {
        if !is_absent(*value) {
            samples.floats.times.push(steps.at(step));
            samples.floats.values.push(*value);
        }
    }
    for (step, histogram) in &column.histograms {
        samples.push_computed(steps.at(*step as usize), histogram);
    }
}

fn looks_like_counter(name: &str) -> bool {
    ["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| name.ends_with(suffix))
}

/// Fails if `function` does not support the `anchored` or `smoothed` modifier in `extension`.
fn check_extension(function: &Function, extension: Extension) -> Result<(), Error> {
    let modifier = match extension {
        Extension::None => return Ok(()),
        Extension::Anchored => "anchored",
        Extension::Smoothed => "smoothed",
    };
    if function.extensions.contains(&extension) {
        return Ok(());
    }
    let able = FUNCTIONS.iter().filter(|f| f.extensions.contains(&extension)).map(|f| f.name);
    let able = able.collect::<Vec<_>>().join(", ");
    fail(format!("{modifier} modifier can only be used with: {able} - not with {}", function.name))
}
