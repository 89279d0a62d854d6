//! Encodes samples as length-delimited protobuf metric families, the only exposition format with native histograms.
//!
//! The decoder in `protobuf` lists the messages. A native histogram has these further fields:
//!
//! ```text
//! Histogram { schema = 5, zero_threshold = 6, zero_count = 7, zero_count_float = 8,
//!             negative_span = 9, negative_delta = 10, negative_count = 11,
//!             positive_span = 12, positive_delta = 13, positive_count = 14 }
//! ```

use crate::remote_write::encode::{bytes_always, deltas, double, doubles, key, message, number, spans};
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Counts, ResetHint, Span};
use model::{Histogram, MetricType, varint};

/// The `Content-Type` of this format.
pub const CONTENT_TYPE: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// A float with the type of its metric. Types other than counter and gauge are written as untyped.
    Float(f64, MetricType),
    Histogram(&'a Histogram),
}

/// A writer that puts consecutive samples of the same name and type into one family.
#[derive(Default)]
pub struct Families {
    out: Vec<u8>,
    /// The name and type number of the metric family being written.
    open: (String, u64),
    /// The encoded fields of the metric family being written.
    family: Vec<u8>,
}

impl Families {
    /// Appends a sample. `labels` must not include the metric name.
    pub fn push(
        &mut self,
        name: &str,
        labels: impl Iterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
        timestamp: i64,
        value: Value<'_>,
    ) {
        let (kind, field) = match value {
            Value::Float(_, MetricType::Counter) => (0, 3),
            Value::Float(_, MetricType::Gauge | MetricType::Info | MetricType::StateSet) => (1, 2),
            Value::Float(..) => (3, 5),
            Value::Histogram(histogram) => (if histogram.reset_hint == ResetHint::Gauge { 5 } else { 4 }, 7),
        };
        if self.family.is_empty() || self.open.0 != name || self.open.1 != kind {
            self.close();
            self.open = (name.to_owned(), kind);
            bytes_always(&mut self.family, 1, name.as_bytes());
            key(&mut self.family, 3, 0);
            varint::put(&mut self.family, kind);
        }
        message(&mut self.family, 4, |out| {
            for (name, value) in labels {
                message(out, 1, |out| {
                    bytes_always(out, 1, name.as_ref().as_bytes());
                    bytes_always(out, 2, value.as_ref().as_bytes());
                });
            }
            message(out, field, |out| match value {
                Value::Float(value, _) => double(out, 1, value),
                Value::Histogram(value) => histogram(out, value),
            });
            number(out, 6, timestamp as u64);
        });
    }

    /// Returns the approximate size of the output.
    pub fn bytes(&self) -> usize {
        self.out.len() + self.family.len()
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.close();
        self.out
    }

    fn close(&mut self) {
        if !self.family.is_empty() {
            varint::put(&mut self.out, self.family.len() as u64);
            self.out.append(&mut self.family);
        }
    }
}

fn histogram(out: &mut Vec<u8>, histogram: &Histogram) {
    double(out, 2, histogram.sum);
    match histogram.counts {
        Counts::Integer { count, .. } => number(out, 1, count),
        Counts::Float { count, .. } => double(out, 4, count),
    }
    if histogram.schema == CUSTOM_BUCKETS_SCHEMA {
        return classic_buckets(out, histogram);
    }
    number(out, 5, varint::zigzag(histogram.schema.into()));
    double(out, 6, histogram.zero_threshold);
    let (mut negative_spans, mut positive_spans) =
        (&histogram.negative_spans[..], &histogram.positive_spans[..]);
    match &histogram.counts {
        Counts::Integer { zero, positive, negative, .. } => {
            number(out, 7, *zero);
            deltas(out, 10, negative);
            deltas(out, 13, positive);
        }
        // Omit the spans of an empty float histogram. Decoders would treat it as an integer histogram, and expect
        // bucket deltas for its spans.
        Counts::Float { count: 0.0, zero: 0.0, .. } => (negative_spans, positive_spans) = (&[], &[]),
        Counts::Float { zero, positive, negative, .. } => {
            double(out, 8, *zero);
            doubles(out, 11, negative);
            doubles(out, 14, positive);
        }
    }
    spans(out, 9, negative_spans);
    // An empty span tells readers that a histogram without buckets is native.
    let is_empty = negative_spans.is_empty() && positive_spans.is_empty();
    spans(out, 12, if is_empty { &[Span { offset: 0, length: 0 }] } else { positive_spans });
}

/// Writes custom buckets as those of a classic histogram, because the format has no other form for them.
fn classic_buckets(out: &mut Vec<u8>, histogram: &Histogram) {
    let (counts, is_float): (Vec<f64>, bool) = match &histogram.counts {
        Counts::Integer { positive, .. } => (positive.iter().map(|&count| count as f64).collect(), false),
        Counts::Float { positive, .. } => (positive.clone(), true),
    };
    let mut next = 0i64;
    let indexes = histogram.positive_spans.iter().flat_map(|span| {
        let first = next + i64::from(span.offset);
        next = first + i64::from(span.length);
        first..next
    });
    let (mut buckets, mut total) = (indexes.zip(counts).peekable(), 0.0);
    for (index, &bound) in (0..).zip(&histogram.custom_values) {
        total += buckets.next_if(|(at, _)| *at == index).map_or(0.0, |(_, count)| count);
        message(out, 3, |out| {
            match is_float {
                true => double(out, 4, total),
                false => number(out, 1, total as u64),
            }
            double(out, 2, bound);
        });
    }
}
