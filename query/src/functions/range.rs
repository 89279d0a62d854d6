//! Functions over a window of samples.

use super::histogram_sum::HistogramSum;
use super::math::{self, Mean, Sum};
use crate::annotations::{Note, Notes};
use crate::ast::Span;
use crate::engine::{Error, Point};
use crate::eval::range_call::Windows;
use crate::eval::{Arguments, Column, Evaluator, Samples, fail};
use model::histogram::FloatHistogram;
use std::ops::Range;
use std::sync::Arc;

/// A range function's state while it slides over the windows of a series. Windows arrive in ascending time order.
pub trait Slide: Send {
    /// Called before the windows of each series.
    fn begin(&mut self, _samples: &Samples) {}

    /// Returns the result for one window, if any.
    fn at(&mut self, window: &Window, notes: &mut Notes) -> Option<Point>;

    /// Called after the windows of each series. An error fails the query.
    fn end(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Calls [`Evaluator::slide`]. As a method, the loop is compiled for each function and can inline it.
    fn run(
        &mut self,
        evaluator: &Evaluator,
        windows: Windows,
        samples: &Samples,
        column: &mut Column,
    ) -> Result<Notes, Error> {
        evaluator.slide(windows, samples, self, column)
    }
}

/// Creates one [`Slide`] state per thread.
pub type Factory = Box<dyn Fn() -> Box<dyn Slide> + Sync>;

/// The result of preparing a range function by evaluating its other arguments.
pub type Prepared = Result<Factory, Error>;

/// A left-open window `(start, end]` over the samples of one series.
pub struct Window<'a> {
    /// All samples read for the series, including those outside the window.
    pub samples: &'a Samples,
    /// Index range of the floats in the window.
    pub floats: Range<usize>,
    /// Index range of the histograms in the window.
    pub histograms: Range<usize>,
    /// Exclusive start time in milliseconds.
    pub start: i64,
    /// Inclusive end time in milliseconds.
    pub end: i64,
    /// Maximum distance outside the window at which `anchored` and `smoothed` use samples, in milliseconds.
    pub lookback: i64,
    /// Index of the evaluation step.
    pub step: usize,
    /// Timestamp of the evaluation step. Differs from `end` with `@` or `offset`.
    pub time: i64,
}

impl<'a> Window<'a> {
    /// Returns the timestamps of the floats in the window.
    pub fn times(&self) -> &'a [i64] {
        &self.samples.floats.times[self.floats.clone()]
    }

    /// Returns the float values in the window.
    pub fn values(&self) -> &'a [f64] {
        &self.samples.floats.values[self.floats.clone()]
    }

    /// Returns the native histograms in the window.
    pub fn histograms(&self) -> &'a [Arc<FloatHistogram>] {
        &self.samples.histograms.values[self.histograms.clone()]
    }

    /// Returns the number of samples in the window, including those that summaries leave out.
    pub fn count(&self) -> usize {
        self.samples.floats.count(&self.floats) + self.samples.histograms.count(&self.histograms)
    }

    /// Returns whether a sample precedes the window within the lookback delta, for use by `anchored`.
    pub fn has_anchor(&self) -> bool {
        let last = |times: &[i64], start: usize| start.checked_sub(1).map(|i| times[i]);
        let before = last(&self.samples.floats.times, self.floats.start)
            .max(last(&self.samples.histograms.times, self.histograms.start));
        before.is_some_and(|time| time > self.start.saturating_sub(self.lookback))
    }

    /// Returns the window's width in seconds.
    pub fn seconds(&self) -> f64 {
        self.end.saturating_sub(self.start) as f64 / 1000.0
    }

    /// Returns whether the window has both floats and histograms, and adds [`Note::Mixed`] if so.
    pub fn is_mixed(&self, notes: &mut Notes) -> bool {
        let is_mixed = !self.floats.is_empty() && !self.histograms.is_empty();
        if is_mixed {
            notes.add(Note::Mixed);
        }
        is_mixed
    }

    /// Adds [`Note::HistogramsIgnored`] if the window has both floats and histograms. For float-only functions.
    pub fn ignore_histograms(&self, notes: &mut Notes) {
        if !self.floats.is_empty() && !self.histograms.is_empty() {
            notes.add(Note::HistogramsIgnored { span: None });
        }
    }
}

/// Prepares a range function from a constructor of its state.
pub fn sliding<S: Slide + 'static>(state: impl Fn() -> S + Sync + 'static) -> Prepared {
    Ok(Box::new(move || Box::new(state())))
}

/// Adds a warning for each quantile outside `0..=1`.
pub fn warn_quantiles(evaluator: &Evaluator, quantiles: &[f64], span: Span) {
    let mut notes = Notes::default();
    quantiles.iter().for_each(|q| check_quantile(*q, span, &mut notes));
    evaluator.annotations.lock().note(span, "", &notes);
}

fn check_quantile(q: f64, span: Span, notes: &mut Notes) {
    if !(0.0..=1.0).contains(&q) {
        notes.add(Note::InvalidQuantile { bits: q.to_bits(), span });
    }
}

/// Adapts a stateless function to [`Slide`].
struct Plain<F>(Arc<F>);

impl<F: Fn(&Window, &mut Notes) -> Option<Point> + Send + Sync> Slide for Plain<F> {
    fn at(&mut self, window: &Window, notes: &mut Notes) -> Option<Point> {
        (self.0)(window, notes)
    }
}

/// Prepares a range function that computes each window independently.
pub fn plain(f: impl Fn(&Window, &mut Notes) -> Option<Point> + Send + Sync + 'static) -> Prepared {
    let f = Arc::new(f);
    sliding(move || Plain(f.clone()))
}

/// Like [`plain`], for a function that ignores histograms.
pub fn floats(f: impl Fn(&Window) -> Option<f64> + Send + Sync + 'static) -> Prepared {
    plain(move |window, notes| {
        if window.floats.is_empty() {
            return None;
        }
        window.ignore_histograms(notes);
        f(window).map(Point::Float)
    })
}

fn float(value: f64) -> Option<Point> {
    Some(Point::Float(value))
}

fn seconds(millis: i64) -> Option<Point> {
    float(millis as f64 / 1000.0)
}

/// `present_over_time`: 1 for every non-empty window.
pub fn present() -> Prepared {
    plain(|_, _| float(1.0))
}

/// `count_over_time`
pub fn count(window: &Window, _notes: &mut Notes) -> Option<Point> {
    float(window.count() as f64)
}

/// `quantile_over_time`. The quantile is validated only for windows that contain floats.
pub fn quantile(args: &Arguments) -> Prepared {
    let (quantile, span) = (args.scalar(0)?, args.expr(0).span);
    plain(move |window, notes| {
        if window.floats.is_empty() {
            return None;
        }
        check_quantile(quantile[window.step], span, notes);
        if !window.histograms.is_empty() {
            notes.add(Note::HistogramsIgnored { span: Some(span) });
        }
        float(math::quantile(quantile[window.step], &mut window.values().to_vec()))
    })
}

/// `deriv`: the per-second slope of a linear regression.
pub fn deriv(window: &Window) -> Option<f64> {
    Some(regression(window, *window.times().first()?)?.0)
}

/// `predict_linear`: the predicted value a given number of seconds after the evaluation time.
pub fn predict_linear(args: &Arguments) -> Prepared {
    let ahead = args.scalar(1)?;
    floats(move |w| {
        let (slope, intercept) = regression(w, w.time)?;
        Some(slope * ahead[w.step] + intercept)
    })
}

pub fn double_exponential_smoothing(args: &Arguments) -> Prepared {
    let (smoothing, trend): (Arc<[f64]>, Arc<[f64]>) = (args.scalar(1)?.into(), args.scalar(2)?.into());
    sliding(move || Smoothing { smoothing: smoothing.clone(), trend: trend.clone(), has_failed: false })
}

/// Returns the first or last sample of the window.
fn edge(window: &Window, last: bool) -> Option<(i64, Point)> {
    let pick = |range: &Range<usize>| match last {
        _ if range.is_empty() => None,
        true => Some(range.end - 1),
        false => Some(range.start),
    };
    let Samples { floats, histograms, .. } = window.samples;
    let float = pick(&window.floats).map(|i| (floats.times[i], Point::Float(floats.values[i])));
    let histogram = pick(&window.histograms)
        .map(|i| (histograms.times[i], Point::Histogram(histograms.values[i].clone())));
    match (float, histogram) {
        (Some(a), Some(b)) => Some(if (a.0 < b.0) == last { b } else { a }),
        (a, b) => a.or(b),
    }
}

/// `first_over_time`
pub fn first(window: &Window, _notes: &mut Notes) -> Option<Point> {
    edge(window, false).map(|(_, point)| point)
}

/// `last_over_time`
pub fn last(window: &Window, _notes: &mut Notes) -> Option<Point> {
    edge(window, true).map(|(_, point)| point)
}

/// `ts_of_first_over_time`
pub fn time_of_first(window: &Window, _notes: &mut Notes) -> Option<Point> {
    seconds(edge(window, false)?.0)
}

/// `ts_of_last_over_time`
pub fn time_of_last(window: &Window, _notes: &mut Notes) -> Option<Point> {
    seconds(edge(window, true)?.0)
}

/// Returns the sum or mean of the histograms in the window.
fn histograms(window: &Window, is_mean: bool, notes: &mut Notes) -> Option<Point> {
    let (first, others) = window.histograms().split_first()?;
    if others.is_empty() {
        return Some(Point::Histogram(first.clone()));
    }
    let mut sum = HistogramSum::new(first, is_mean);
    for histogram in others {
        if sum.add(histogram).is_err() {
            break;
        }
    }
    sum.finish(notes).map(|sum| Point::Histogram(Arc::new(sum)))
}

/// `sum_over_time`
pub fn sum(window: &Window, notes: &mut Notes) -> Option<Point> {
    if window.is_mixed(notes) {
        return None;
    }
    if window.floats.is_empty() {
        return histograms(window, false, notes);
    }
    let mut sum = Sum::default();
    window.values().iter().for_each(|v| sum.add(*v));
    float(if sum.sum.is_infinite() { sum.sum } else { sum.total() })
}

/// `avg_over_time`
pub fn avg(window: &Window, notes: &mut Notes) -> Option<Point> {
    if window.is_mixed(notes) {
        return None;
    }
    // A sample from a summary is the sum of several.
    if window.count() > window.floats.len() + window.histograms.len() {
        let mut mean = sum(window, notes)?;
        match &mut mean {
            Point::Float(sum) => *sum /= window.count() as f64,
            Point::Histogram(sum) => Arc::make_mut(sum).divide(window.count() as f64),
        }
        return Some(mean);
    }
    if window.floats.is_empty() {
        return histograms(window, true, notes);
    }
    float(mean(window.values()))
}

/// Returns the same result as [`Mean`], but several times faster by trying a simple [`Sum`] first. Falls back to
/// [`Mean`] only if that sum is not finite.
fn mean(values: &[f64]) -> f64 {
    let mut sum = Sum::default();
    values.iter().for_each(|v| sum.add(*v));
    if sum.sum.is_finite() {
        let count = values.len() as f64;
        return sum.sum / count + sum.correction / count;
    }
    let mut mean = Mean::default();
    values.iter().for_each(|v| mean.add(*v));
    mean.mean()
}

/// `ts_of_max_over_time`, `ts_of_min_over_time`: the timestamp of the last maximum or minimum.
pub fn time_of(window: &Window, notes: &mut Notes, better: fn(f64, f64) -> bool) -> Option<Point> {
    window.ignore_histograms(notes);
    let (times, values) = (window.times(), window.values());
    let mut best = 0;
    for (i, value) in values.iter().enumerate() {
        if better(*value, values[best]) || values[best].is_nan() {
            best = i;
        }
    }
    seconds(*times.get(best)?)
}

/// `mad_over_time`: the median absolute deviation.
pub fn mad(window: &Window) -> Option<f64> {
    let mut values = window.values().to_vec();
    if values.iter().any(|v| v.is_nan()) {
        return Some(f64::NAN);
    }
    let median = math::quantile(0.5, &mut values);
    values.iter_mut().for_each(|v| *v = (*v - median).abs());
    Some(math::quantile(0.5, &mut values))
}

/// Fits a least-squares line. Returns its per-second slope and its value at time `origin`.
fn regression(window: &Window, origin: i64) -> Option<(f64, f64)> {
    let (times, values) = (window.times(), window.values());
    if values.len() < 2 {
        return None;
    }
    if values.iter().all(|v| *v == values[0]) {
        return Some(if values[0].is_infinite() { (f64::NAN, f64::NAN) } else { (0.0, values[0]) });
    }
    let (mut x, mut y, mut xy, mut xx) = (Sum::default(), Sum::default(), Sum::default(), Sum::default());
    for (time, value) in times.iter().zip(values) {
        let at = (time - origin) as f64 / 1000.0;
        x.add(at);
        y.add(*value);
        xy.add(at * value);
        xx.add(at * at);
    }
    let n = values.len() as f64;
    let (x, y, xy, xx) = (x.total(), y.total(), xy.total(), xx.total());
    let slope = (xy - x * y / n) / (xx - x * x / n);
    Some((slope, y / n - slope * x / n))
}

/// Holt's linear method. The factors are validated only for windows that contain samples.
struct Smoothing {
    smoothing: Arc<[f64]>,
    trend: Arc<[f64]>,
    has_failed: bool,
}

impl Smoothing {
    /// Returns the error message if a factor is invalid at `step`.
    fn problem(&self, step: usize) -> Option<String> {
        let factors = [("smoothing", "sf", self.smoothing[step]), ("trend", "tf", self.trend[step])];
        let (what, letter, factor) =
            factors.into_iter().find(|(.., factor)| *factor <= 0.0 || *factor >= 1.0)?;
        Some(format!("invalid {what} factor. Expected: 0 < {letter} < 1, got: {factor:.6}"))
    }
}

impl Slide for Smoothing {
    fn at(&mut self, window: &Window, notes: &mut Notes) -> Option<Point> {
        self.has_failed = self.has_failed || self.problem(window.step).is_some();
        if self.has_failed || window.floats.is_empty() {
            return None;
        }
        window.ignore_histograms(notes);
        smoothed(window.values(), self.smoothing[window.step], self.trend[window.step]).map(Point::Float)
    }

    fn end(&mut self) -> Result<(), Error> {
        if !self.has_failed {
            return Ok(());
        }
        // Name the query's first invalid factor, which is the same whichever series is read first.
        (0..self.smoothing.len()).find_map(|step| self.problem(step)).map_or(Ok(()), fail)
    }
}

/// Returns the final smoothed value, or `None` for fewer than two values.
fn smoothed(values: &[f64], smoothing: f64, trend: f64) -> Option<f64> {
    if values.len() < 2 {
        return None;
    }
    let (mut before, mut level) = (0.0, values[0]);
    let mut slope = values[1] - values[0];
    for (i, value) in values.iter().enumerate().skip(1) {
        if i > 1 {
            slope = trend * (level - before) + (1.0 - trend) * slope;
        }
        let next = smoothing * value + (1.0 - smoothing) * (level + slope);
        before = level;
        level = next;
    }
    Some(level)
}

/// `min_over_time`, `max_over_time`
pub fn extreme(better: impl Fn(f64, f64) -> bool + Copy + Send + Sync + 'static) -> Prepared {
    sliding(move || Extreme { better, best: 0, seen: 0..0 })
}

/// A sliding minimum or maximum. While the current extreme stays in the window, only new samples are compared.
struct Extreme<F> {
    better: F,
    best: usize,
    seen: Range<usize>,
}

impl<F: Fn(f64, f64) -> bool + Send> Slide for Extreme<F> {
    fn begin(&mut self, _samples: &Samples) {
        self.seen = 0..0;
    }

    fn at(&mut self, window: &Window, notes: &mut Notes) -> Option<Point> {
        if window.floats.is_empty() {
            return None;
        }
        window.ignore_histograms(notes);
        let values = &window.samples.floats.values;
        let mut next = self.seen.end;
        if self.seen.is_empty() || self.best < window.floats.start {
            self.best = window.floats.start;
            next = self.best + 1;
        }
        let mut best = values[self.best];
        for (i, &value) in (next..).zip(&values[next..window.floats.end]) {
            if (self.better)(value, best) || best.is_nan() {
                (self.best, best) = (i, value);
            }
        }
        self.seen = window.floats.clone();
        float(best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_mean_by_a_plain_sum_is_the_running_mean(values in prop::collection::vec(any::<f64>(), 1..20)) {
            let mut running = Mean::default();
            values.iter().for_each(|v| running.add(*v));
            let (quick, running) = (mean(&values), running.mean());
            prop_assert!(quick == running || (quick.is_nan() && running.is_nan()), "{} {}", quick, running);
        }
    }
}
