//! The functions that turn several values into one. NaN stands for null, in arguments and results.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reducer {
    Average,
    /// The average in which nulls count as 0.
    AverageZero,
    Median,
    Sum,
    Min,
    Max,
    /// The first value minus the others.
    Diff,
    Stddev,
    Count,
    Range,
    /// Null if any value is.
    Multiply,
    First,
    Last,
}

use Reducer::*;

/// The names for `aggFunc` parameters.
pub(crate) const AGGREGATIONS: [(&str, Reducer); 16] = [
    ("average", Average),
    ("avg", Average),
    ("avg_zero", AverageZero),
    ("count", Count),
    ("current", Last),
    ("diff", Diff),
    ("last", Last),
    ("max", Max),
    ("median", Median),
    ("min", Min),
    ("multiply", Multiply),
    ("range", Range),
    ("rangeOf", Range),
    ("stddev", Stddev),
    ("sum", Sum),
    ("total", Sum),
];

/// The names for `consolidateBy`.
pub(crate) const CONSOLIDATIONS: &[&str] =
    &["average", "avg", "avg_zero", "first", "last", "max", "min", "sum"];

pub(crate) fn present(values: &[f64]) -> impl DoubleEndedIterator<Item = f64> + Clone {
    values.iter().copied().filter(|value| !value.is_nan())
}

/// Returns whether some of `values` are not null, and at least the share `x_files_factor` of the `expected` number.
pub(crate) fn are_enough(values: &[f64], expected: f64, x_files_factor: f64) -> bool {
    present(values).next().is_some()
        && (x_files_factor <= 0.0 || present(values).count() as f64 / expected >= x_files_factor)
}

fn sorted(values: &[f64]) -> Vec<f64> {
    let mut sorted = Vec::from_iter(present(values));
    sorted.sort_unstable_by(f64::total_cmp);
    sorted
}

impl Reducer {
    /// Returns the reducer with a name such as `sum` or `sumSeries`.
    pub fn named(name: &str) -> Option<Reducer> {
        let name = name.strip_suffix("Series").unwrap_or(name);
        let mut all = AGGREGATIONS.into_iter().chain([("first", First)]);
        all.find_map(|(known, reducer)| (known == name).then_some(reducer))
    }

    pub fn apply(self, values: &[f64]) -> f64 {
        let fold = |combine: fn(f64, f64) -> f64| present(values).reduce(combine).unwrap_or(f64::NAN);
        match self {
            Sum => present(values).reduce(|sum, value| sum + value).unwrap_or(f64::NAN),
            Count => present(values).count() as f64,
            Average => Sum.apply(values) / Count.apply(values),
            AverageZero => present(values).sum::<f64>() / values.len() as f64,
            Min => fold(f64::min),
            Max => fold(f64::max),
            Range => Max.apply(values) - Min.apply(values),
            Diff => fold(|rest, value| rest - value),
            Multiply => values.iter().copied().reduce(|product, value| product * value).unwrap_or(f64::NAN),
            First => present(values).next().unwrap_or(f64::NAN),
            Last => present(values).next_back().unwrap_or(f64::NAN),
            Stddev => {
                let average = Average.apply(values);
                let squares: f64 = present(values).map(|value| (value - average) * (value - average)).sum();
                (squares / Count.apply(values)).sqrt()
            }
            Median => match sorted(values) {
                all if all.is_empty() => f64::NAN,
                all if all.len() % 2 == 1 => all[all.len() / 2],
                all => (all[all.len() / 2 - 1] + all[all.len() / 2]) / 2.0,
            },
        }
    }
}

/// Returns a percentile by the method of the NIST handbook, whose rank is `percent` of the count plus one.
pub(crate) fn percentile(values: &[f64], percent: f64, interpolates: bool) -> f64 {
    let sorted = sorted(values);
    if sorted.is_empty() {
        return f64::NAN;
    }

    let rank = percent / 100.0 * (sorted.len() + 1) as f64;
    let at = |rank: f64| sorted[(rank as usize).clamp(1, sorted.len()) - 1];
    if interpolates { at(rank) + rank.fract() * (at(rank + 1.0) - at(rank)) } else { at(rank.ceil()) }
}
