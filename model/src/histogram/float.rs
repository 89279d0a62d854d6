//! The histogram representation used for computation.

use super::buckets::{Amount, Buckets};
use super::layout::Layout;
use super::{CUSTOM_BUCKETS_SCHEMA, Counts, Histogram, ResetHint};
use std::sync::Arc;

/// A native histogram for computation, with buckets stored by index and all counts of type `N`.
///
/// `N` is a float, or an accumulator for a sum or mean while histograms are aggregated.
#[derive(Clone, Debug)]
pub struct FloatHistogram<N = f64> {
    pub reset_hint: ResetHint,
    pub layout: Layout,
    /// The zero bucket covers `-zero_threshold..=zero_threshold`.
    pub zero_threshold: f64,
    /// Number of observations in the zero bucket.
    pub zero: N,
    /// Total number of observations.
    pub count: N,
    /// Sum of all observations.
    pub sum: N,
    /// The buckets above zero, or all buckets in a custom layout.
    pub positive: Buckets<N>,
    /// The buckets below zero. Each has the index of the positive bucket that mirrors it.
    pub negative: Buckets<N>,
}

/// A bucket with its bounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bucket {
    pub lower: f64,
    pub upper: f64,
    /// The inclusive bounds.
    pub ends: Ends,
    /// The assumed distribution of observations within the bucket.
    pub scale: Scale,
    /// Number of observations.
    pub count: f64,
}

/// The scale on which a bucket's observations are assumed to be uniformly distributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// For custom buckets, and for buckets that reach zero.
    Linear,
    /// For exponential buckets.
    Logarithmic,
}

/// The inclusive bounds of a bucket, numbered as in the HTTP API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ends {
    Upper = 0,
    Lower = 1,
    Both = 3,
}

impl FloatHistogram {
    /// Converts a stored sample. Pass another histogram of the series as `like` to share its bounds and index lists.
    pub fn new(sample: &Histogram, like: Option<&FloatHistogram>) -> FloatHistogram {
        let floats = |counts: &[i64]| counts.iter().map(|count| *count as f64).collect();
        let (count, zero, positive, negative) = match &sample.counts {
            Counts::Integer { count, zero, positive, negative } => {
                (*count as f64, *zero as f64, floats(positive), floats(negative))
            }
            Counts::Float { count, zero, positive, negative } => {
                (*count, *zero, positive.clone(), negative.clone())
            }
        };
        let layout = match (sample.schema, like.map(|like| &like.layout)) {
            (CUSTOM_BUCKETS_SCHEMA, Some(Layout::Custom(bounds))) if bounds[..] == sample.custom_values => {
                Layout::Custom(bounds.clone())
            }
            (CUSTOM_BUCKETS_SCHEMA, _) => Layout::Custom(sample.custom_values.as_slice().into()),
            (schema, _) => Layout::Exponential(schema),
        };
        FloatHistogram {
            reset_hint: sample.reset_hint,
            layout,
            zero_threshold: sample.zero_threshold,
            zero,
            count,
            sum: sample.sum,
            positive: Buckets::from_spans(&sample.positive_spans, positive, like.map(|like| &like.positive)),
            negative: Buckets::from_spans(&sample.negative_spans, negative, like.map(|like| &like.negative)),
        }
    }

    /// Converts to the stored representation, with float counts.
    pub fn to_sample(&self) -> Histogram {
        let (positive_spans, positive) = self.positive.to_spans();
        let (negative_spans, negative) = self.negative.to_spans();
        let (schema, custom_values) = match &self.layout {
            Layout::Exponential(schema) => (*schema, Vec::new()),
            Layout::Custom(bounds) => (CUSTOM_BUCKETS_SCHEMA, bounds.to_vec()),
        };
        Histogram {
            reset_hint: self.reset_hint,
            schema,
            zero_threshold: self.zero_threshold,
            sum: self.sum,
            counts: Counts::Float { count: self.count, zero: self.zero, positive, negative },
            positive_spans,
            negative_spans,
            custom_values,
        }
    }

    /// Returns a copy with the count and sum, but no buckets.
    pub fn totals(&self) -> FloatHistogram {
        FloatHistogram {
            layout: self.layout.clone(),
            zero: 0.0,
            positive: Buckets::default(),
            negative: Buckets::default(),
            ..*self
        }
    }

    /// Removes the empty buckets. Estimates then no longer take them as evidence of observations on their side of zero.
    pub fn compact(&mut self) {
        self.positive.compact();
        self.negative.compact();
    }

    /// Iterates over the non-empty buckets, from lowest to highest. If the zero threshold lies inside a bucket, that
    /// bucket ends at the threshold.
    pub fn buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> {
        let threshold = self.zero_threshold;
        self.nominal_buckets().map(move |mut bucket| {
            if bucket.lower > 0.0 {
                bucket.lower = bucket.lower.max(threshold);
            } else if bucket.upper < 0.0 {
                bucket.upper = bucket.upper.min(-threshold);
            }
            bucket
        })
    }

    /// Like [`Self::buckets`], but with the bounds of the layout, even where they overlap the zero bucket.
    pub fn nominal_buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> {
        let negative = self.negative.iter().rev().map(|(index, count)| self.bucket_below(index, count));
        let zero = (self.zero != 0.0).then(|| self.zero_bucket());
        let positive = self.positive.iter().map(|(index, count)| self.bucket_above(index, count));
        negative.chain(zero).chain(positive)
    }

    /// Returns the positive bucket `index`.
    pub(super) fn bucket_above(&self, index: i32, count: f64) -> Bucket {
        let (lower, upper) = (self.layout.lower(index), self.layout.upper(index));
        // The lowest exponential bounds underflow to zero.
        let scale = if self.layout.is_custom() || lower == 0.0 { Scale::Linear } else { Scale::Logarithmic };
        let ends = if lower == f64::NEG_INFINITY { Ends::Both } else { Ends::Upper };
        Bucket { lower, upper, ends, scale, count }
    }

    /// Returns the negative bucket `index`.
    pub(super) fn bucket_below(&self, index: i32, count: f64) -> Bucket {
        let mirror = self.bucket_above(index, count);
        Bucket { lower: -mirror.upper, upper: -mirror.lower, ends: Ends::Lower, ..mirror }
    }

    pub(super) fn zero_bucket(&self) -> Bucket {
        let width = self.zero_threshold;
        Bucket { lower: -width, upper: width, ends: Ends::Both, scale: Scale::Linear, count: self.zero }
    }

    /// Returns whether the layouts are equal and all counts and the sum are bitwise equal. Ignores reset hints.
    pub fn is_same(&self, other: &FloatHistogram) -> bool {
        self.layout == other.layout
            && self.zero_threshold == other.zero_threshold
            && [self.zero, self.count, self.sum].map(f64::to_bits)
                == [other.zero, other.count, other.sum].map(f64::to_bits)
            && self.positive.has_same_counts(&other.positive)
            && self.negative.has_same_counts(&other.negative)
    }
}

impl<N> FloatHistogram<N> {
    /// Returns a histogram with `f` applied to every count and to the sum.
    pub fn map<M>(&self, f: impl Fn(&N) -> M) -> FloatHistogram<M> {
        FloatHistogram {
            reset_hint: self.reset_hint,
            layout: self.layout.clone(),
            zero_threshold: self.zero_threshold,
            zero: f(&self.zero),
            count: f(&self.count),
            sum: f(&self.sum),
            positive: self.positive.map(&f),
            negative: self.negative.map(&f),
        }
    }

    /// Returns the memory use in units of one float sample (16 bytes).
    pub fn size(&self) -> usize {
        let bytes = size_of::<Self>() + (self.positive.len() + self.negative.len()) * size_of::<N>();
        bytes / 16
    }
}

impl<N: Amount> FloatHistogram<N> {
    /// Returns the smallest zero threshold of at least `width` that does not split a non-empty bucket.
    pub(super) fn wider_zero(&self, width: f64) -> f64 {
        if width == self.zero_threshold {
            return width;
        }
        let cut = |buckets: &Buckets<N>| {
            let (layout, mut buckets) = (&self.layout, buckets.iter());
            let above = buckets.find(|(index, _)| layout.upper(*index) > width);
            above.filter(|(index, _)| layout.lower(*index) < width).map(|(index, _)| layout.upper(index))
        };
        match (cut(&self.positive), cut(&self.negative)) {
            (None, None) => width,
            (a, b) => self.wider_zero(a.unwrap_or(width).max(b.unwrap_or(width))),
        }
    }

    /// Converts to a layout from [`Layout::common`] and a zero threshold from [`Self::wider_zero`].
    pub(super) fn fit(&mut self, layout: &Layout, zero_threshold: f64) {
        if zero_threshold != self.zero_threshold {
            let own = &self.layout;
            let is_inside = |index: i32| own.upper(index) <= zero_threshold;
            self.zero += self.positive.take_first(is_inside);
            self.zero += self.negative.take_first(is_inside);
            self.zero_threshold = zero_threshold;
        }
        if *layout != self.layout {
            let own = &self.layout;
            self.positive.rearrange(|index| own.bucket_in(index, layout));
            self.negative.rearrange(|index| own.bucket_in(index, layout));
            self.layout = layout.clone();
        }
    }
}

impl From<&Histogram> for FloatHistogram {
    fn from(sample: &Histogram) -> FloatHistogram {
        FloatHistogram::new(sample, None)
    }
}

impl From<&Histogram> for Arc<FloatHistogram> {
    fn from(sample: &Histogram) -> Arc<FloatHistogram> {
        Arc::new(sample.into())
    }
}
