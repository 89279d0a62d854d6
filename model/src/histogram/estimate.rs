//! Estimates from native histograms: quantiles, fractions, variance and trimming.
//!
//! Observations are assumed to be uniformly distributed within a bucket: on a logarithmic scale in exponential buckets,
//! and on a linear scale in custom buckets and the zero bucket. If all other buckets are on one side of zero, the
//! observations in the zero bucket are assumed to be on that side too.

use super::float::{Bucket, Ends, FloatHistogram, Scale};

/// The side of a value that [`FloatHistogram::part`] keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptSide {
    /// Observations less than or equal to the value.
    Below,
    /// Observations greater than the value.
    Above,
}

impl Bucket {
    /// Returns the fraction of the bucket's observations at or below `value`, which must exceed the lower bound.
    fn share_below(&self, value: f64) -> f64 {
        if value >= self.upper {
            return 1.0;
        }
        if self.scale == Scale::Logarithmic {
            let (lower, upper) = (self.lower.abs().log2(), self.upper.abs().log2());
            return (value.abs().log2() - lower) / (upper - lower);
        }
        if self.lower.is_finite() {
            return (value - self.lower) / (self.upper - self.lower);
        }
        // The lower bound is -Inf. With a positive upper bound, assume that the bucket starts at zero. Otherwise the
        // distribution is unknown, and the whole bucket counts as below `value`.
        if self.upper <= 0.0 { 1.0 } else { value.max(0.0) / self.upper }
    }

    /// Returns whether the bucket starts at -Inf and the fraction above `value` cannot be estimated.
    fn is_unbounded_below(&self, value: f64) -> bool {
        self.lower == f64::NEG_INFINITY && value > self.lower && (value < 0.0 || self.upper == f64::INFINITY)
    }

    /// Returns the value at or below which the fraction `share` of the bucket's observations lies.
    fn value_at(&self, share: f64) -> f64 {
        if self.scale == Scale::Logarithmic {
            let (lower, upper) = (self.lower.abs().log2(), self.upper.abs().log2());
            // Start from the bound nearer to zero, because the other bound may be infinite.
            return if self.lower > 0.0 {
                (lower + (upper - lower) * share).exp2()
            } else {
                -(upper + (lower - upper) * (1.0 - share)).exp2()
            };
        }
        match (self.lower.is_finite(), self.upper.is_finite()) {
            (true, false) => self.lower,
            (false, _) if self.upper <= 0.0 => self.upper,
            (false, _) => self.upper * share,
            (true, true) => self.lower + (self.upper - self.lower) * share,
        }
    }

    /// Returns a representative value for the observations between `lower` and `upper` within this bucket.
    fn middle(&self, lower: f64, upper: f64) -> f64 {
        if self.scale == Scale::Logarithmic {
            return (lower * upper).sqrt().copysign(upper);
        }
        match (lower.is_finite(), upper.is_finite()) {
            (true, false) => lower,
            (false, _) if upper <= 0.0 => upper,
            (false, _) => upper / 2.0,
            (true, true) => (lower + upper) / 2.0,
        }
    }
}

impl FloatHistogram {
    /// Returns the zero bucket, restricted to one side of zero if all other buckets are on that side.
    fn effective_zero_bucket(&self) -> Bucket {
        let mut bucket = self.zero_bucket();
        match (self.negative.is_empty(), self.positive.is_empty()) {
            (true, false) => bucket.lower = 0.0,
            (false, true) => bucket.upper = 0.0,
            _ => {}
        }
        bucket
    }

    fn is_zero_bucket(&self, bucket: &Bucket) -> bool {
        bucket.ends == Ends::Both && !self.layout.is_custom()
    }

    /// Returns the buckets that estimates use. As in Prometheus, the zero bucket counts only if its count is positive.
    fn counted_buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> {
        self.buckets().filter(|bucket| bucket.count > 0.0 || !self.is_zero_bucket(bucket))
    }

    /// Like `counted_buckets`, but with the zero bucket from `effective_zero_bucket`.
    fn effective_buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> {
        self.counted_buckets()
            .map(|bucket| if self.is_zero_bucket(&bucket) { self.effective_zero_bucket() } else { bucket })
    }

    /// Returns the number of observations that are not NaN.
    fn count_without_nans(&self) -> f64 {
        if self.sum.is_nan() { self.counted_buckets().map(|bucket| bucket.count).sum() } else { self.count }
    }

    /// Returns whether NaN was observed. A sum of NaN alone does not prove that: it may be the sum of +Inf and -Inf.
    pub fn has_nan_observations(&self) -> bool {
        self.count_without_nans() < self.count
    }

    /// Estimates the `q`-quantile. NaN observations are included in the count and rank above all buckets.
    pub fn quantile(&self, q: f64) -> f64 {
        if q < 0.0 {
            return f64::NEG_INFINITY;
        }
        if q > 1.0 {
            return f64::INFINITY;
        }
        if self.count == 0.0 || q.is_nan() {
            return f64::NAN;
        }
        // Search from the nearer end to keep the running sum small. With NaN observations, ranks are only correct when
        // counted from below.
        let from_below = self.sum.is_nan() || q < 0.5;
        let rank = if from_below { q * self.count } else { (1.0 - q) * self.count };
        let (mut reached, mut found) = (0.0, None);
        let mut search = |bucket: Bucket| {
            reached += bucket.count;
            found = Some(bucket);
            reached >= rank
        };
        if from_below {
            self.effective_buckets().any(&mut search);
        } else {
            self.effective_buckets().rev().any(&mut search);
        }
        // Rounding errors can push the running sum above the total count.
        let reached = at_most(reached, self.count);
        if reached < rank && self.sum.is_nan() {
            return f64::NAN;
        }
        // The buckets of a float histogram may hold fewer observations than its count.
        let Some(bucket) = found else { return 0.0 };
        if reached < rank {
            return if bucket.scale == Scale::Linear { bucket.value_at(1.0) } else { bucket.upper };
        }
        let inside = if from_below { rank - (reached - bucket.count) } else { reached - rank };
        bucket.value_at(at_most(inside / bucket.count, 1.0))
    }

    /// Estimates the fraction of observations in `(lower, upper]`.
    pub fn fraction(&self, lower: f64, upper: f64) -> f64 {
        if self.count == 0.0 || lower.is_nan() || upper.is_nan() {
            return f64::NAN;
        }
        if lower >= upper {
            return 0.0;
        }
        let total = self.count_without_nans();
        let below = |value: f64| {
            let mut rank = 0.0;
            for bucket in self.effective_buckets() {
                if bucket.lower >= value {
                    return at_most(rank, total);
                }
                if bucket.upper > value {
                    return at_most(rank + bucket.count * bucket.share_below(value), total);
                }
                rank += bucket.count;
            }
            // The buckets of a rate add up to its count only approximately.
            total
        };
        (below(upper) - below(lower)) / self.count
    }

    /// Estimates the variance of the observations from the buckets.
    pub fn variance(&self) -> f64 {
        let mean = self.sum / self.count;
        let square = |bucket: Bucket| {
            let value = match bucket.scale {
                Scale::Linear => (bucket.lower + bucket.upper) / 2.0,
                Scale::Logarithmic => bucket.middle(bucket.lower, bucket.upper),
            };
            bucket.count * (value - mean) * (value - mean)
        };
        self.counted_buckets().map(square).sum::<f64>() / self.count
    }

    /// Returns a histogram of the observations on one side of `value`. If any are dropped, the sum is estimated from
    /// the buckets. As in Prometheus, this uses the nominal bounds of the buckets.
    pub fn part(&self, part: KeptSide, value: f64) -> FloatHistogram {
        let (mut count, mut sum, mut is_whole) = (0.0, 0.0, true);
        let mut keep = |bucket: Bucket| {
            let below = if bucket.lower < value { bucket.share_below(value) } else { 0.0 };
            let (share, lower, upper) = match part {
                KeptSide::Below => (below, bucket.lower, bucket.upper.min(value)),
                // As in Prometheus, if the bucket starts at -Inf and cannot be split, none of it counts as above.
                KeptSide::Above if bucket.is_unbounded_below(value) => (0.0, value, value),
                KeptSide::Above => (1.0 - below, bucket.lower.max(value), bucket.upper),
            };
            is_whole &= share == 1.0 || bucket.count == 0.0;
            let kept = bucket.count * share;
            if kept != 0.0 {
                count += kept;
                sum += kept * bucket.middle(lower, upper);
            }
            kept
        };
        let mut rest = self.clone();
        rest.compact();
        rest.zero = keep(rest.effective_zero_bucket());
        rest.negative.each(|index, count| *count = keep(self.bucket_below(index, *count)));
        rest.positive.each(|index, count| *count = keep(self.bucket_above(index, *count)));
        if is_whole {
            return self.clone();
        }
        rest.compact();
        FloatHistogram { count, sum, ..rest }
    }
}

/// Like [`f64::min`], but keeps a `value` of NaN.
fn at_most(value: f64, max: f64) -> f64 {
    if value > max { max } else { value }
}
