//! What a native histogram says of its observations, and parts of it.
//!
//! Inside a bucket, observations are taken to lie evenly: on a logarithmic scale where bounds are exponential, on a linear one in
//! custom buckets and in the zero bucket. A zero bucket with buckets on one side only is taken to lie on that side.

use super::float::{Bucket, FloatHistogram, Scale};

/// Which part of a histogram is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptSide {
    /// What lies at or below a value.
    Below,
    /// What lies above it.
    Above,
}

impl Bucket {
    /// The share of the observations that are at most `value`, which is above the lower bound.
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
        // From minus infinity. Where it reaches above zero, nothing below zero is expected; elsewhere nothing is known.
        if self.upper <= 0.0 { 1.0 } else { value.max(0.0) / self.upper }
    }

    /// Whether it begins at minus infinity, and nothing says how much of it lies above a value inside.
    fn cannot_tell_above(&self, value: f64) -> bool {
        self.lower == f64::NEG_INFINITY && value > self.lower && (value < 0.0 || self.upper == f64::INFINITY)
    }

    /// The value that this share of the observations does not exceed.
    fn value_at(&self, share: f64) -> f64 {
        if self.scale == Scale::Logarithmic {
            let (lower, upper) = (self.lower.abs().log2(), self.upper.abs().log2());
            return (lower + (upper - lower) * share).exp2().copysign(self.upper);
        }
        match (self.lower.is_finite(), self.upper.is_finite()) {
            (true, false) => self.lower,
            (false, _) if self.upper <= 0.0 => self.upper,
            (false, _) => self.upper * share,
            (true, true) => self.lower + (self.upper - self.lower) * share,
        }
    }

    /// The value that stands for all observations between two that lie in the bucket.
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
    /// The zero bucket, on the side where all others are.
    fn likely_zero(&self) -> Bucket {
        let mut bucket = self.zero_bucket();
        match (self.negative.is_empty(), self.positive.is_empty()) {
            (true, false) => bucket.lower = 0.0,
            (false, true) => bucket.upper = 0.0,
            _ => {}
        }
        bucket
    }

    /// [`FloatHistogram::buckets`] with that zero bucket.
    fn likely_buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> {
        self.buckets().map(|bucket| if bucket == self.zero_bucket() { self.likely_zero() } else { bucket })
    }

    /// The `q`-quantile. Observations of NaN are counted and lie above all buckets.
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
        // From the nearer end, where sums are smaller. With NaN among them, only the lower end is where it seems to be.
        let from_below = self.sum.is_nan() || q < 0.5;
        let rank = if from_below { q * self.count } else { (1.0 - q) * self.count };
        let (mut reached, mut found) = (0.0, None);
        let mut search = |bucket: Bucket| {
            reached += bucket.count;
            found = Some(bucket);
            reached >= rank
        };
        if from_below {
            self.likely_buckets().any(&mut search);
        } else {
            self.likely_buckets().rev().any(&mut search);
        }
        let Some(bucket) = found else { return f64::NAN };
        // Rounding may count more than there is.
        let reached = reached.min(self.count);
        if reached < rank && self.sum.is_nan() {
            return f64::NAN;
        }
        let inside = if from_below { rank - (reached - bucket.count) } else { reached - rank };
        bucket.value_at((inside / bucket.count).min(1.0))
    }

    /// The share of all observations that lie above `lower` and at most at `upper`.
    pub fn fraction(&self, lower: f64, upper: f64) -> f64 {
        if self.count == 0.0 || lower.is_nan() || upper.is_nan() {
            return f64::NAN;
        }
        if lower >= upper {
            return 0.0;
        }
        let below = |value: f64| {
            let buckets = self.likely_buckets().take_while(|bucket| bucket.lower < value);
            let rank: f64 = buckets.map(|bucket| bucket.count * bucket.share_below(value)).sum();
            rank.min(self.count)
        };
        (below(upper) - below(lower)) / self.count
    }

    /// The variance of the observations, as far as the buckets tell.
    pub fn variance(&self) -> f64 {
        let mean = self.sum / self.count;
        let square = |bucket: Bucket| {
            let value = match bucket.scale {
                Scale::Linear => (bucket.lower + bucket.upper) / 2.0,
                Scale::Logarithmic => bucket.middle(bucket.lower, bucket.upper),
            };
            bucket.count * (value - mean) * (value - mean)
        };
        self.buckets().map(square).sum::<f64>() / self.count
    }

    /// Only the observations on one side of a value. If some are left out, the sum is estimated from the buckets.
    pub fn part(&self, part: KeptSide, value: f64) -> FloatHistogram {
        let (mut count, mut sum, mut is_whole) = (0.0, 0.0, true);
        let mut keep = |bucket: Bucket| {
            let below = if bucket.lower < value { bucket.share_below(value) } else { 0.0 };
            let (share, lower, upper) = match part {
                KeptSide::Below => (below, bucket.lower, bucket.upper.min(value)),
                // As in Prometheus, such observations are on neither side.
                KeptSide::Above if bucket.cannot_tell_above(value) => (0.0, value, value),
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
        rest.zero = keep(self.likely_zero());
        rest.negative.each(|index, count| *count = keep(self.bucket_below(index, *count)));
        rest.positive.each(|index, count| *count = keep(self.bucket_above(index, *count)));
        if is_whole {
            return self.clone();
        }
        FloatHistogram { count, sum, ..rest }
    }
}
