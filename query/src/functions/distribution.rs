//! The quantile and fraction functions for native and classic histograms.

use super::buckets::{self, Bucket};
use super::labels::is_label_name;
use super::range::warn_quantiles;
use crate::annotations::{MonotonicityFixes, for_metric};
use crate::engine::{Error, Point};
use crate::eval::{ABSENT, Arguments, Column, Output, Series, fail, is_absent, metric_name, same_labelset};
use crate::number;
use model::Labels;
use model::histogram::FloatHistogram;
use std::collections::HashMap;
use std::sync::Arc;

/// A classic or native histogram at all steps, identified by its labels (without `le` for classic buckets).
struct Distribution {
    labels: Labels,
    /// The classic buckets, each with its upper bound.
    buckets: Vec<(f64, Column)>,
    /// The native histograms, each with its step index.
    native: Vec<(u32, Arc<FloatHistogram>)>,
}

/// Evaluates `histogram_quantile`.
pub fn quantile(args: &Arguments) -> Result<Vec<Series>, Error> {
    let quantile = args.scalar(0)?;
    let histograms = histograms(args, 1)?;
    warn_quantiles(args.evaluator, &quantile, args.expr(0).span);
    quantiles_of(args, 1, &histograms, &quantile)
}

/// Evaluates `histogram_quantiles`, which computes several quantiles and distinguishes them by a label.
pub fn quantiles(args: &Arguments) -> Result<Vec<Series>, Error> {
    let label = args.string(1)?;
    if !is_label_name(&label) {
        return fail(format!("invalid label name {}", args.evaluator.written(args.expr(1))));
    }
    let histograms = histograms(args, 0)?;
    let mut output = Output::new(args.steps.count, &args.evaluator.budget);
    for index in 2..args.count() {
        let quantile = args.scalar(index)?;
        warn_quantiles(args.evaluator, &quantile, args.expr(index).span);
        for series in quantiles_of(args, 0, &histograms, &quantile)? {
            for (step, value) in series.column.floats.iter().enumerate() {
                if is_absent(*value) {
                    continue;
                }
                let labels = series.labels.with(&label, &open_metrics_float(quantile[step]));
                let slot = output.slot(labels, true)?;
                if output.set(slot, step, Point::Float(*value), 0).is_err() {
                    return same_labelset();
                }
            }
        }
    }
    Ok(output.finish())
}

/// Evaluates `histogram_fraction`: the fraction of observations between two values.
pub fn fraction(args: &Arguments) -> Result<Vec<Series>, Error> {
    let (lower, upper) = (args.scalar(0)?, args.scalar(1)?);
    each_step(args, 2, &histograms(args, 2)?, |labels, step, histogram| match histogram {
        Histogram::Classic(buckets) => buckets::fraction(lower[step], upper[step], buckets),
        Histogram::Native(histogram) => {
            if lower[step] < upper[step] && histogram.has_nan_observations() {
                let text =
                    "input to histogram_fraction has NaN observations, which are excluded from all fractions";
                add_info(args, 2, labels, text);
            }
            histogram.fraction(lower[step], upper[step])
        }
    })
}

/// Evaluates the argument at `index` and groups its series into histograms.
fn histograms(args: &Arguments, index: usize) -> Result<Vec<Distribution>, Error> {
    let mut found = Distributions::default();
    for Series { labels, mut column, .. } in args.vector(index)? {
        args.evaluator.check_canceled()?;
        let native = std::mem::take(&mut column.histograms);
        if !native.is_empty() {
            found.with(labels.clone()).native.extend(native);
            if column.is_empty() {
                continue;
            }
        }
        let le = labels.get("le").unwrap_or("");
        let Ok(bound) = le.parse() else {
            let text = format!("bucket label \"le\" is missing or has a malformed value of {le:?}");
            let text = for_metric(text, reported_name(args, &labels));
            args.evaluator.annotations.lock().warn(args.expr(index).span, text);
            continue;
        };
        found.with(labels.with("le", "")).buckets.push((bound, column));
    }
    Ok(found.all)
}

/// Histograms in order of first appearance.
#[derive(Default)]
struct Distributions {
    all: Vec<Distribution>,
    by_labels: HashMap<Labels, usize>,
}

impl Distributions {
    /// Returns the histogram with `labels`, creating it if necessary.
    fn with(&mut self, labels: Labels) -> &mut Distribution {
        let at = *self.by_labels.entry(labels).or_insert_with_key(|labels| {
            let labels = labels.clone();
            self.all.push(Distribution { labels, buckets: Vec::new(), native: Vec::new() });
            self.all.len() - 1
        });
        &mut self.all[at]
    }
}

/// A histogram at one step.
enum Histogram<'a> {
    Classic(&'a mut Vec<Bucket>),
    Native(&'a FloatHistogram),
}

/// Calls `compute` for each histogram at each step where it has data. Annotations point to the argument at `index`.
fn each_step(
    args: &Arguments,
    index: usize,
    histograms: &[Distribution],
    mut compute: impl FnMut(&Labels, usize, Histogram) -> f64,
) -> Result<Vec<Series>, Error> {
    let mut vector = Vec::with_capacity(histograms.len());
    let mut buckets = Vec::new();
    for Distribution { labels, buckets: classic, native } in histograms {
        args.evaluator.check_canceled()?;
        let mut column = Column::absent(args.steps.count);
        column.held = args.evaluator.budget.hold(args.steps.count)?;
        for (step, histogram) in native {
            column.floats[*step as usize] = compute(labels, *step as usize, Histogram::Native(histogram));
        }
        for (step, slot) in column.floats.iter_mut().enumerate() {
            buckets.clear();
            let there = classic.iter().filter(|(_, c)| !is_absent(c.floats[step]));
            buckets.extend(there.map(|(bound, c)| Bucket { bound: *bound, count: c.floats[step] }));
            if buckets.is_empty() {
                continue;
            }
            if !is_absent(*slot) {
                *slot = ABSENT;
                let text = "vector contains a mix of classic and native histograms";
                let text = for_metric(text, reported_name(args, labels));
                args.evaluator.annotations.lock().warn(args.expr(index).span, text);
                continue;
            }
            *slot = compute(labels, step, Histogram::Classic(&mut buckets));
        }
        vector.push(Series { labels: labels.clone(), drop_name: true, column });
    }
    vector.retain(|series| !series.column.is_empty());
    Ok(vector)
}

/// Computes `quantile[step]` of each histogram at each step. Annotations point to the argument at `index`.
fn quantiles_of(
    args: &Arguments,
    index: usize,
    histograms: &[Distribution],
    quantile: &[f64],
) -> Result<Vec<Series>, Error> {
    each_step(args, index, histograms, |labels, step, histogram| {
        let buckets = match histogram {
            Histogram::Classic(buckets) => buckets,
            Histogram::Native(histogram) => {
                let q = quantile[step];
                let value = histogram.quantile(q);
                if histogram.has_nan_observations() && (0.0..=1.0).contains(&q) {
                    let result = if value.is_nan() { "result is NaN" } else { "result is skewed higher" };
                    let text = format!("input to histogram_quantile has NaN observations, {result}");
                    add_info(args, index, labels, &text);
                }
                return value;
            }
        };
        let (value, fixed) = buckets::quantile(quantile[step], buckets);
        if let Some(fixed) = fixed {
            let time = args.steps.at(step);
            let forced = MonotonicityFixes {
                times: (time, time),
                buckets: (fixed.lowest, fixed.highest),
                diff_max: fixed.diff_max,
                count: 1,
            };
            let (span, step) = (args.expr(index).span, (args.steps == args.evaluator.query).then_some(time));
            args.evaluator.annotations.lock().forced_monotonicity(
                span,
                reported_name(args, labels),
                step,
                forced,
            );
        }
        value
    })
}

/// Returns the metric name for annotations. As in Prometheus, they have none unless name removal is delayed.
fn reported_name<'a>(args: &Arguments, labels: &'a Labels) -> &'a str {
    if args.evaluator.options.delayed_name_removal { metric_name(labels) } else { "" }
}

fn add_info(args: &Arguments, index: usize, labels: &Labels, text: &str) {
    let text = for_metric(text, reported_name(args, labels));
    args.evaluator.annotations.lock().info(args.expr(index).span, text);
}

/// Formats a `quantile` label value as OpenMetrics does: `1.0`, `0.5`, `1e-05`.
fn open_metrics_float(value: f64) -> String {
    let text = number::general(value);
    if text.bytes().all(|b| b.is_ascii_digit() || b == b'-') { text + ".0" } else { text }
}
