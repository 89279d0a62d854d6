//! Estimates the samples of a summary. They are numbered from 0, and depend on nothing but the summary.
//!
//! Invariant: the estimate has the summary's number of samples, its first and last sample, and its minimum and maximum.
//! `docs/operate/downsampling.md` has the rules.

mod curve;
mod times;

pub use curve::Curve;
pub use times::Times;

/// Divides `total` into whole numbers, in proportion to `weights`. If all are 0, the first takes everything.
fn apportion(total: i64, weights: impl Iterator<Item = f64> + Clone) -> impl Iterator<Item = i64> {
    let sum: f64 = weights.clone().sum();
    weights.scan((0.0, 0), move |(passed, given), weight| {
        *passed += weight;
        let due = if *passed < sum { (total as f64 * (*passed / sum)).round() as i64 } else { total };
        Some(due - std::mem::replace(given, due))
    })
}
