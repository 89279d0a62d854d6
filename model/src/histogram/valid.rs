//! Histogram validation.

use super::{CUSTOM_BUCKETS_SCHEMA, Counts, EXPONENTIAL_SCHEMAS, Histogram, RESERVED_SCHEMAS, Span};

/// The reason why a histogram is invalid. The messages match those of Prometheus's remote write receiver.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Invalid {
    /// The schema is outside the reserved range.
    #[error(
        "histogram has an unknown schema, which must be between -9 and 52 for exponential buckets, or -53 for custom buckets, got schema {0}"
    )]
    UnknownSchema(i32),
    /// The schema is reserved, but below the supported range.
    #[error(
        "histogram has an invalid schema, which must be between -4 and 8 for exponential buckets, or -53 for custom buckets, got schema {0}"
    )]
    InvalidSchema(i32),
    #[error("histogram with exponential schema must not have custom bounds")]
    ExponentialWithBounds,
    #[error(
        "{side}: span number {number} with offset {offset}: histogram has a span whose offset is negative"
    )]
    NegativeOffset {
        /// `positive side`, `negative side` or `custom buckets`.
        side: &'static str,
        /// Span number, starting at 1.
        number: usize,
        offset: i32,
    },
    /// The spans cover a different number of buckets than there are counts.
    #[error(
        "{side}: spans need {need} buckets, have {have} buckets: histogram spans specify different number of buckets than provided"
    )]
    SpansMismatch {
        /// `positive side`, `negative side` or `custom buckets`.
        side: &'static str,
        /// Number of buckets that the spans cover.
        need: u64,
        /// Number of bucket counts provided.
        have: usize,
    },
    #[error(
        "{side}: bucket number {number} has observation count of {count}: histogram has a bucket whose observation count is negative"
    )]
    NegativeBucket {
        /// `positive side` or `negative side`.
        side: &'static str,
        /// Bucket number, starting at 1.
        number: usize,
        count: f64,
    },
    /// The zero bucket has a negative count.
    #[error(
        "zero bucket has observation count of {0}: histogram has a bucket whose observation count is negative"
    )]
    NegativeZero(f64),
    /// The total count is negative.
    #[error("observation count is {0}: histogram's observation count is negative")]
    NegativeCount(f64),
    /// The buckets exceed the total count. Applies if the sum is NaN, because NaN observations are in no bucket.
    #[error(
        "{found} observations found in buckets, but the Count field is {count}: histogram's observation count should be at least the number of observations found in the buckets"
    )]
    CountTooSmall {
        /// Sum of the bucket counts.
        found: u128,
        count: u64,
    },
    /// The bucket counts do not add up to the total count.
    #[error(
        "{found} observations found in buckets, but the Count field is {count}: histogram's observation count should equal the number of observations found in the buckets (in absence of NaN)"
    )]
    CountMismatch {
        /// Sum of the bucket counts.
        found: u128,
        count: u64,
    },
    /// The spans extend beyond the last custom bucket.
    #[error(
        "custom buckets: only {bounds} custom bounds defined which is insufficient to cover total span length of {need}: histogram custom bounds are too few"
    )]
    TooFewBounds {
        bounds: usize,
        /// Number of buckets that the spans cover, including gaps.
        need: u64,
    },
    /// The custom bounds are not strictly increasing.
    #[error(
        "custom buckets: previous bound is {previous} and current is {current}: histogram custom bounds must be in strictly increasing order"
    )]
    BoundsOrder {
        previous: f64,
        /// The first bound that is not greater than its predecessor.
        current: f64,
    },
    /// The last bound is +Inf, which must be left implicit.
    #[error(
        "custom buckets: last +Inf bound must not be explicitly defined: histogram custom bounds must be finite"
    )]
    InfiniteBound,
    #[error("custom buckets: histogram custom bounds must not be NaN")]
    NanBound,
    /// A custom layout has no zero bucket, so its count must be 0.
    #[error("custom buckets: must have zero count of 0")]
    CustomWithZeroCount,
    /// A custom layout has no zero bucket, so its threshold must be 0.
    #[error("custom buckets: must have zero threshold of 0")]
    CustomWithZeroThreshold,
    /// A custom layout starts at -Inf on the positive side, so it has no negative spans.
    #[error("custom buckets: must not have negative spans")]
    CustomWithNegativeSpans,
    /// A custom layout starts at -Inf on the positive side, so it has no negative buckets.
    #[error("custom buckets: must not have negative buckets")]
    CustomWithNegativeBuckets,
}

impl Histogram {
    /// Checks that spans, buckets, bounds and counts are consistent. Accepts schemas up to 52, which
    /// [`Histogram::reduce_resolution`] must lower before the histogram is stored.
    pub fn validate(&self) -> Result<(), Invalid> {
        let (positive, negative) = match &self.counts {
            Counts::Integer { positive, negative, .. } => (positive.len(), negative.len()),
            Counts::Float { positive, negative, .. } => (positive.len(), negative.len()),
        };
        match self.schema {
            CUSTOM_BUCKETS_SCHEMA => self.validate_custom(positive, negative)?,
            schema if !RESERVED_SCHEMAS.contains(&schema) => return Err(Invalid::UnknownSchema(schema)),
            schema if schema < *EXPONENTIAL_SCHEMAS.start() => return Err(Invalid::InvalidSchema(schema)),
            _ => {
                validate_spans("positive side", &self.positive_spans, positive)?;
                validate_spans("negative side", &self.negative_spans, negative)?;
                if !self.custom_values.is_empty() {
                    return Err(Invalid::ExponentialWithBounds);
                }
            }
        }
        self.validate_counts()
    }

    fn validate_counts(&self) -> Result<(), Invalid> {
        fn sum(side: &'static str, buckets: &[i64]) -> Result<u128, Invalid> {
            buckets.iter().enumerate().try_fold(0u128, |sum, (i, &count)| match u128::try_from(count) {
                Ok(count) => Ok(sum + count),
                Err(_) => Err(Invalid::NegativeBucket { side, number: i + 1, count: count as f64 }),
            })
        }
        let positive_or = |side, buckets: &[f64]| match buckets.iter().position(|c| *c < 0.0) {
            Some(i) => Err(Invalid::NegativeBucket { side, number: i + 1, count: buckets[i] }),
            None => Ok(()),
        };
        match &self.counts {
            Counts::Integer { count, zero, positive, negative } => {
                let found =
                    sum("negative side", negative)? + sum("positive side", positive)? + u128::from(*zero);
                let count = *count;
                if self.sum.is_nan() {
                    // NaN observations are included in the count, but are in no bucket.
                    if found > u128::from(count) {
                        return Err(Invalid::CountTooSmall { found, count });
                    }
                } else if found != u128::from(count) {
                    return Err(Invalid::CountMismatch { found, count });
                }
            }
            // Float totals are subject to rounding, so they are not compared with the buckets.
            Counts::Float { count, zero, positive, negative } => {
                positive_or("negative side", negative)?;
                positive_or("positive side", positive)?;
                if *zero < 0.0 {
                    return Err(Invalid::NegativeZero(*zero));
                }
                if *count < 0.0 {
                    return Err(Invalid::NegativeCount(*count));
                }
            }
        }
        Ok(())
    }

    fn validate_custom(&self, positive: usize, negative: usize) -> Result<(), Invalid> {
        if self.custom_values.iter().any(|bound| bound.is_nan()) {
            return Err(Invalid::NanBound);
        }
        // The first bound may be -Inf. Its bucket then holds only observations of -Inf.
        if let Some([previous, current]) = self.custom_values.array_windows().find(|[a, b]| b <= a) {
            return Err(Invalid::BoundsOrder { previous: *previous, current: *current });
        }
        if self.custom_values.last() == Some(&f64::INFINITY) {
            return Err(Invalid::InfiniteBound);
        }
        let side = "custom buckets";
        if let Some(first) = self.positive_spans.first().filter(|s| s.offset < 0) {
            return Err(Invalid::NegativeOffset { side, number: 1, offset: first.offset });
        }
        validate_spans(side, &self.positive_spans, positive)?;
        let need = self.positive_spans.iter().map(|s| u64::from(s.length) + s.offset as u64).sum();
        if need > self.custom_values.len() as u64 + 1 {
            return Err(Invalid::TooFewBounds { bounds: self.custom_values.len(), need });
        }
        let zero = match &self.counts {
            Counts::Integer { zero, .. } => *zero != 0,
            Counts::Float { zero, .. } => *zero != 0.0,
        };
        if zero {
            return Err(Invalid::CustomWithZeroCount);
        }
        if self.zero_threshold != 0.0 {
            return Err(Invalid::CustomWithZeroThreshold);
        }
        if !self.negative_spans.is_empty() {
            return Err(Invalid::CustomWithNegativeSpans);
        }
        if negative > 0 {
            return Err(Invalid::CustomWithNegativeBuckets);
        }
        Ok(())
    }
}

fn validate_spans(side: &'static str, spans: &[Span], have: usize) -> Result<(), Invalid> {
    // The first offset is an index and may be negative. The others are gaps and must not be.
    if let Some(i) = spans.iter().skip(1).position(|s| s.offset < 0) {
        return Err(Invalid::NegativeOffset { side, number: i + 2, offset: spans[i + 1].offset });
    }
    let need: u64 = spans.iter().map(|s| u64::from(s.length)).sum();
    if need != have as u64 {
        return Err(Invalid::SpansMismatch { side, need, have });
    }
    Ok(())
}
