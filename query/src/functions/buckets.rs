//! Quantiles and fractions of classic histograms, whose buckets are series that differ only in the `le` label.

use super::math::{max, min};

/// Relative tolerance within which two bucket counts are considered equal.
const SMALL_DELTA: f64 = 1e-12;

/// A bucket of a classic histogram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bucket {
    /// Inclusive upper bound.
    pub bound: f64,
    /// Cumulative number of observations up to `bound`.
    pub count: f64,
}

/// A summary of the corrections that made the bucket counts monotonic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Corrections {
    /// Upper bound of the lowest corrected bucket.
    pub lowest: f64,
    /// Upper bound of the highest corrected bucket.
    pub highest: f64,
    /// Largest correction.
    pub diff_max: f64,
}

/// Sorts the buckets and merges those with equal bounds. Returns false if the `+Inf` bucket is missing.
fn prepare(buckets: &mut Vec<Bucket>) -> bool {
    buckets.sort_by(|a, b| a.bound.total_cmp(&b.bound));
    if buckets.last().is_none_or(|b| b.bound != f64::INFINITY) {
        return false;
    }
    buckets.dedup_by(|next, kept| {
        let same = next.bound == kept.bound;
        if same {
            kept.count += next.count;
        }
        same
    });
    true
}

fn almost_equal(a: f64, b: f64) -> bool {
    if a == b || a.is_nan() && b.is_nan() {
        return true;
    }
    let sum = a.abs() + b.abs();
    let diff = (a - b).abs();
    if a == 0.0 || b == 0.0 || sum < f64::MIN_POSITIVE {
        return diff < SMALL_DELTA * f64::MIN_POSITIVE;
    }
    diff / sum.min(f64::MAX) < SMALL_DELTA
}

/// Makes the counts non-decreasing. Returns the corrections that exceeded the tolerance, if any.
fn make_monotonic(buckets: &mut [Bucket]) -> Option<Corrections> {
    let mut fixed: Option<Corrections> = None;
    let mut before = buckets[0].count;
    for bucket in &mut buckets[1..] {
        let count = bucket.count;
        if almost_equal(before, count) {
            bucket.count = before;
        } else if count < before {
            bucket.count = before;
            let this = Corrections { lowest: bucket.bound, highest: bucket.bound, diff_max: before - count };
            fixed = Some(fixed.map_or(this, |f| Corrections {
                lowest: min(f.lowest, this.lowest),
                highest: max(f.highest, this.highest),
                diff_max: max(f.diff_max, this.diff_max),
            }));
        } else {
            before = count;
        }
    }
    fixed
}

/// Returns the `q`-quantile, interpolated linearly within its bucket, and any monotonicity corrections.
pub fn quantile(q: f64, buckets: &mut Vec<Bucket>) -> (f64, Option<Corrections>) {
    if q.is_nan() {
        return (f64::NAN, None);
    }
    if q < 0.0 {
        return (f64::NEG_INFINITY, None);
    }
    if q > 1.0 {
        return (f64::INFINITY, None);
    }
    if !prepare(buckets) {
        return (f64::NAN, None);
    }
    let fixed = make_monotonic(buckets);
    let last = buckets.len() - 1;
    let total = buckets[last].count;
    if last == 0 || total == 0.0 {
        return (f64::NAN, fixed);
    }
    let mut rank = q * total;
    let at =
        buckets[..last].partition_point(|b| b.count.partial_cmp(&rank).is_none_or(std::cmp::Ordering::is_lt));
    if at == last {
        return (buckets[last - 1].bound, fixed);
    }
    if at == 0 && buckets[0].bound <= 0.0 {
        return (buckets[0].bound, fixed);
    }
    let mut start = 0.0;
    let mut count = buckets[at].count;
    if at > 0 {
        start = buckets[at - 1].bound;
        count -= buckets[at - 1].count;
        rank -= buckets[at - 1].count;
    }
    (start + (buckets[at].bound - start) * (rank / count), fixed)
}

/// Returns the fraction of observations between `lower` and `upper`.
pub fn fraction(lower: f64, upper: f64, buckets: &mut Vec<Bucket>) -> f64 {
    if !prepare(buckets) {
        return f64::NAN;
    }
    let total = buckets[buckets.len() - 1].count;
    if total == 0.0 || lower.is_nan() || upper.is_nan() {
        return f64::NAN;
    }
    if lower >= upper {
        return 0.0;
    }
    let rank_of = |value: f64| {
        let mut rank = 0.0;
        let mut low = if buckets[0].bound > 0.0 { 0.0 } else { f64::NEG_INFINITY };
        for bucket in buckets.iter() {
            if low >= value {
                return rank;
            }
            if bucket.bound > value {
                if low == f64::NEG_INFINITY {
                    // A bucket without a finite lower bound cannot be interpolated, so it counts in full.
                    return bucket.count;
                }
                return rank + (bucket.count - rank) * (value - low) / (bucket.bound - low);
            }
            rank = bucket.count;
            low = bucket.bound;
        }
        total
    };
    let clamp = |rank: f64| if rank > total { total } else { rank };
    (clamp(rank_of(upper)) - clamp(rank_of(lower))) / total
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buckets(pairs: &[(f64, f64)]) -> Vec<Bucket> {
        pairs.iter().map(|(bound, count)| Bucket { bound: *bound, count: *count }).collect()
    }

    const INF: f64 = f64::INFINITY;

    #[test]
    fn quantiles_interpolate_inside_a_bucket() {
        let mut b = buckets(&[(INF, 4.0), (1.0, 2.0), (2.0, 4.0)]);
        assert_eq!(quantile(0.75, &mut b), (1.5, None));
        assert_eq!(quantile(0.25, &mut b), (0.5, None));
        assert!(quantile(0.5, &mut buckets(&[(1.0, 2.0)])).0.is_nan());
        assert_eq!(quantile(1.0, &mut buckets(&[(1.0, 2.0), (INF, 3.0)])).0, 1.0);
        assert_eq!(quantile(-1.0, &mut b).0, -INF);
    }

    #[test]
    fn counts_that_fall_are_raised_and_reported() {
        let mut b = buckets(&[(1.0, 10.0), (2.0, 7.0), (3.0, 9.0), (INF, 12.0)]);
        let (value, fixed) = quantile(0.5, &mut b);
        assert_eq!(value, 0.6);
        assert_eq!(fixed, Some(Corrections { lowest: 2.0, highest: 3.0, diff_max: 3.0 }));
        let mut b = buckets(&[(1.0, 10.0), (2.0, 10.0 - 1e-13), (INF, 12.0)]);
        assert_eq!(quantile(0.5, &mut b).1, None);
    }

    #[test]
    fn fractions_count_what_lies_between() {
        let mut b = buckets(&[(0.0, 0.0), (0.2, 7.0), (1.0, 11.0), (INF, 11.0)]);
        assert_eq!(fraction(0.0, 0.2, &mut b), 7.0 / 11.0);
        assert_eq!(fraction(-1.0, 5.0, &mut b), 1.0);
        assert_eq!(fraction(1.0, 0.0, &mut b), 0.0);
        assert_eq!(fraction(f64::NEG_INFINITY, INF, &mut b), 1.0);
    }
}
