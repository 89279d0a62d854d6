//! Encodes Prometheus's native histogram chunks (types HISTOGRAM and FLOAT_HISTOGRAM).
//!
//! ```text
//! chunk  := count: u16 BE, hint: 2 bits, 6 zero bits, layout, first, later*
//! layout := zero threshold, schema, positive spans, negative spans, bounds if they are custom
//! first  := time, count, zero count, sum, positive buckets, negative buckets
//! ```
//!
//! Later samples use delta-of-delta encoding for integers and XOR encoding for floats. Integer buckets are deltas from
//! the previous bucket, as in remote write. Readers rely on all histograms in a chunk having the same layout, with no
//! counter reset between them.

use super::bits::{Bits, XorEncoder};
use model::Histogram;
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Counts, ResetHint, Span};
use std::sync::Arc;

/// A native histogram sample: timestamp, start timestamp and histogram.
pub type Sample = (i64, i64, Arc<Histogram>);

/// Returns whether `next` can follow `before` in the same chunk.
pub fn fits(before: &Histogram, next: &Histogram) -> bool {
    let is_gauge = |histogram: &Histogram| histogram.reset_hint == ResetHint::Gauge;
    // A stale marker has no layout.
    !before.is_stale()
        && !next.is_stale()
        && is_gauge(before) == is_gauge(next)
        && before.schema == next.schema
        && before.zero_threshold.to_bits() == next.zero_threshold.to_bits()
        && before.positive_spans == next.positive_spans
        && before.negative_spans == next.negative_spans
        && before.custom_values == next.custom_values
        && match (&before.counts, &next.counts, next.reset_hint) {
            (Counts::Integer { .. }, Counts::Float { .. }, _) => false,
            (Counts::Float { .. }, Counts::Integer { .. }, _) => false,
            (_, _, ResetHint::Gauge | ResetHint::NoReset) => true,
            (_, _, ResetHint::Reset) => false,
            (before, next, ResetHint::Unknown) => !has_decreased(before, next),
        }
}

/// Returns whether any count decreased between two histograms with the same layout.
fn has_decreased(before: &Counts, next: &Counts) -> bool {
    fn any<T: PartialOrd>(before: &[T], next: &[T]) -> bool {
        before.iter().zip(next).any(|(before, next)| next < before)
    }
    match (before, next) {
        (
            Counts::Integer { count: a, zero: b, positive: c, negative: d },
            Counts::Integer { count, zero, positive, negative },
        ) => count < a || zero < b || any(c, positive) || any(d, negative),
        (
            Counts::Float { count: a, zero: b, positive: c, negative: d },
            Counts::Float { count, zero, positive, negative },
        ) => count < a || zero < b || any(c, positive) || any(d, negative),
        _ => true,
    }
}

/// Encodes a chunk of 1 to 65,535 histograms. Each adjacent pair must satisfy [`fits`].
pub fn encode(samples: &[Sample]) -> Vec<u8> {
    let first = &samples[0].2;
    let mut out = Bits::default();
    out.put(samples.len() as u64, 16);
    let hint = match first.reset_hint {
        ResetHint::Unknown => 0b00,
        ResetHint::NoReset => 0b01,
        ResetHint::Reset => 0b10,
        ResetHint::Gauge => 0b11,
    };
    out.put(hint << 6, 8);
    match (first.is_stale(), &first.counts) {
        (true, counts) => {
            let marker = [(samples[0].0, 0, Arc::new(marker(first.sum, counts)))];
            put_layout(&mut out, &marker[0].2);
            put_samples(&mut out, &marker);
        }
        (false, _) => {
            put_layout(&mut out, first);
            put_samples(&mut out, samples);
        }
    }
    out.into_bytes()
}

/// Returns a stale marker in the form that readers expect: empty except for the sum.
fn marker(sum: f64, like: &Counts) -> Histogram {
    let counts = match like {
        Counts::Integer { .. } => Counts::Integer { count: 0, zero: 0, positive: vec![], negative: vec![] },
        Counts::Float { .. } => Counts::Float { count: 0.0, zero: 0.0, positive: vec![], negative: vec![] },
    };
    Histogram {
        reset_hint: ResetHint::Unknown,
        schema: 0,
        zero_threshold: 0.0,
        sum,
        counts,
        positive_spans: vec![],
        negative_spans: vec![],
        custom_values: vec![],
    }
}

fn put_layout(out: &mut Bits, histogram: &Histogram) {
    put_threshold(out, histogram.zero_threshold);
    out.put_int(histogram.schema.into());
    put_spans(out, &histogram.positive_spans);
    put_spans(out, &histogram.negative_spans);
    if histogram.schema == CUSTOM_BUCKETS_SCHEMA {
        out.put_uint(histogram.custom_values.len() as u64);
        for &bound in &histogram.custom_values {
            // The format has a shorter encoding for round bounds, but the full encoding is valid for all.
            out.put(0, 1);
            out.put_float(bound);
        }
    }
}

/// Writes the zero threshold: one byte for zero and most powers of two, otherwise nine bytes.
fn put_threshold(out: &mut Bits, threshold: f64) {
    let (exponent, fraction) = (threshold.to_bits() >> 52, threshold.to_bits() << 12);
    match exponent {
        _ if threshold == 0.0 => out.put(0, 8),
        // From 2^-243 to 2^10.
        780..=1033 if fraction == 0 => out.put(exponent - 779, 8),
        _ => {
            out.put(0xff, 8);
            out.put_float(threshold);
        }
    }
}

fn put_spans(out: &mut Bits, spans: &[Span]) {
    out.put_uint(spans.len() as u64);
    for span in spans {
        out.put_uint(span.length.into());
        out.put_int(span.offset.into());
    }
}

/// A delta-of-delta encoder for a sequence of integers.
struct DeltaEncoder {
    before: i64,
    change: i64,
}

impl DeltaEncoder {
    /// Creates an encoder for the values after `first`, which the caller writes.
    fn after(first: i64) -> DeltaEncoder {
        DeltaEncoder { before: first, change: 0 }
    }

    fn put(&mut self, out: &mut Bits, value: i64) {
        let change = value.wrapping_sub(self.before);
        out.put_int(change.wrapping_sub(self.change));
        *self = DeltaEncoder { before: value, change };
    }
}

fn put_samples(out: &mut Bits, samples: &[Sample]) {
    let (time, _, first) = &samples[0];
    let (mut times, mut sums) = (DeltaEncoder::after(*time), XorEncoder::after(first.sum));
    out.put_int(*time);
    match &first.counts {
        Counts::Integer { count, zero, .. } => {
            out.put_uint(*count);
            out.put_uint(*zero);
            out.put_float(first.sum);
            let (totals, buckets) = integers(first);
            buckets.iter().for_each(|&bucket| out.put_int(bucket));
            let mut totals = totals.map(DeltaEncoder::after);
            let mut columns: Vec<DeltaEncoder> = buckets.into_iter().map(DeltaEncoder::after).collect();
            for (time, _, next) in &samples[1..] {
                let (next_totals, buckets) = integers(next);
                times.put(out, *time);
                totals.iter_mut().zip(next_totals).for_each(|(column, total)| column.put(out, total));
                sums.put(out, next.sum);
                columns.iter_mut().zip(buckets).for_each(|(column, bucket)| column.put(out, bucket));
            }
        }
        Counts::Float { .. } => {
            let (totals, buckets) = floats(first);
            totals.iter().chain([&first.sum]).chain(&buckets).for_each(|&value| out.put_float(value));
            let mut totals = totals.map(XorEncoder::after);
            let mut columns: Vec<XorEncoder> = buckets.into_iter().map(XorEncoder::after).collect();
            for (time, _, next) in &samples[1..] {
                let (next_totals, buckets) = floats(next);
                times.put(out, *time);
                totals.iter_mut().zip(next_totals).for_each(|(column, total)| column.put(out, total));
                sums.put(out, next.sum);
                columns.iter_mut().zip(buckets).for_each(|(column, bucket)| column.put(out, bucket));
            }
        }
    }
}

/// Returns the count and zero count of an integer histogram, and its buckets as deltas.
fn integers(histogram: &Histogram) -> ([i64; 2], Vec<i64>) {
    let Counts::Integer { count, zero, positive, negative } = &histogram.counts else {
        unreachable!("BUG: a chunk of integers with floats in it")
    };
    let mut buckets = Vec::with_capacity(positive.len() + negative.len());
    for side in [positive, negative] {
        let mut before = 0i64;
        for &bucket in side {
            buckets.push(bucket.wrapping_sub(before));
            before = bucket;
        }
    }
    ([*count as i64, *zero as i64], buckets)
}

/// Returns the count and zero count of a float histogram, and its buckets.
fn floats(histogram: &Histogram) -> ([f64; 2], Vec<f64>) {
    let Counts::Float { count, zero, positive, negative } = &histogram.counts else {
        unreachable!("BUG: a chunk of floats with integers in it")
    };
    ([*count, *zero], [positive.as_slice(), negative].concat())
}
