//! Encoding of one series' native histograms. Consecutive histograms usually have the same bucket layout and slightly
//! higher counts, so the layout is stored once per *stretch* and each bucket is stored as a column over time.
//!
//! ```text
//! chunk   := stretches, until the requested number of histograms is reached      (only in memory)
//! stretch := histograms: varint | shape | ints of the reset hints | floats of the sums | columns
//! shape   := canonical bytes of a histogram without counts | positive, negative buckets: 2 x varint
//! columns := ints (floats for float histograms) for: count, zero, each positive and each negative bucket
//! ```

use super::{CHUNK_MAX, Input, floats, ints};
use model::histogram::{Counts, Histogram, ResetHint};
use model::varint;

/// Appends histograms, at most [`CHUNK_MAX`] of them.
pub fn encode(histograms: &[&Histogram], out: &mut Vec<u8>) {
    let shaped: Vec<(Vec<u8>, &Histogram)> = histograms.iter().map(|h| (shape(h), *h)).collect();
    for stretch in shaped.chunk_by(|a, b| a.0 == b.0) {
        let Some((shape, first)) = stretch.first() else { continue };
        let all = || stretch.iter().map(|one| one.1);
        varint::put(out, stretch.len() as u64);
        out.extend_from_slice(shape);
        ints::encode(&all().map(|h| h.reset_hint as i64).collect::<Vec<_>>(), out);
        floats::encode(&all().map(|h| h.sum).collect::<Vec<_>>(), out);
        match first.counts {
            Counts::Integer { .. } => put_columns(all().map(integers), |column| ints::encode(column, out)),
            Counts::Float { .. } => put_columns(all().map(reals), |column| floats::encode(column, out)),
        }
    }
}

/// Decodes `count` histograms and returns them with the remaining bytes.
pub fn decode(bytes: &[u8], count: usize) -> Option<(Vec<Histogram>, &[u8])> {
    let mut all = Vec::new();
    let mut input = Input(bytes);
    while all.len() < count {
        let rows = input.count((count - all.len()).min(CHUNK_MAX)).filter(|&rows| rows > 0)?;
        let (shape, rest) = Histogram::decode(input.0)?;
        input = Input(rest);
        // Each bucket's column takes at least one byte, so the input length bounds the bucket counts.
        let (positive, negative) = (input.count(rest.len())?, input.count(rest.len())?);
        let mut hints = vec![0; rows];
        let rest = ints::decode(input.0, &mut hints)?;
        let mut sums = Vec::new();
        let mut rest = floats::decode(rest, rows, &mut sums)?;
        let width = 2 + positive + negative;
        let counts: Vec<Counts> = match shape.counts {
            Counts::Integer { .. } => {
                let mut column = vec![0; rows];
                let counted = take_columns(rows, width, || {
                    rest = ints::decode(rest, &mut column)?;
                    Some(column.clone())
                })?;
                counted.into_iter().map(|row| of_integers(&row, positive)).collect::<Option<_>>()?
            }
            Counts::Float { .. } => {
                let counted = take_columns(rows, width, || {
                    let mut column = Vec::new();
                    rest = floats::decode(rest, rows, &mut column)?;
                    Some(column)
                })?;
                counted.into_iter().map(|row| of_reals(&row, positive)).collect::<Option<_>>()?
            }
        };
        all.extend(hints.into_iter().zip(sums).zip(counts).map(|((hint, sum), counts)| Histogram {
            reset_hint: ResetHint::from_wire(hint as u64),
            sum,
            counts,
            ..shape.clone()
        }));
        input = Input(rest);
    }
    Some((all, input.0))
}

/// Encodes the fields shared by all histograms of a stretch.
fn shape(histogram: &Histogram) -> Vec<u8> {
    let (counts, positive, negative) = match &histogram.counts {
        Counts::Integer { positive, negative, .. } => {
            let none = Counts::Integer { count: 0, zero: 0, positive: Vec::new(), negative: Vec::new() };
            (none, positive.len(), negative.len())
        }
        Counts::Float { positive, negative, .. } => {
            let none = Counts::Float { count: 0.0, zero: 0.0, positive: Vec::new(), negative: Vec::new() };
            (none, positive.len(), negative.len())
        }
    };
    let empty = Histogram {
        reset_hint: ResetHint::Unknown,
        sum: 0.0,
        counts,
        schema: histogram.schema,
        zero_threshold: histogram.zero_threshold,
        positive_spans: histogram.positive_spans.clone(),
        negative_spans: histogram.negative_spans.clone(),
        custom_values: histogram.custom_values.clone(),
    };
    let mut bytes = Vec::new();
    empty.encode(&mut bytes);
    varint::put(&mut bytes, positive as u64);
    varint::put(&mut bytes, negative as u64);
    bytes
}

/// Returns the counts of an integer histogram: total, zero bucket, positive buckets, negative buckets.
fn integers(histogram: &Histogram) -> Vec<i64> {
    match &histogram.counts {
        Counts::Integer { count, zero, positive, negative } => {
            [&[*count as i64, *zero as i64], &positive[..], &negative[..]].concat()
        }
        Counts::Float { .. } => Vec::new(),
    }
}

fn of_integers(row: &[i64], positive: usize) -> Option<Counts> {
    let ([count, zero], buckets) = row.split_first_chunk()?;
    let (positive, negative) = buckets.split_at_checked(positive)?;
    let (positive, negative) = (positive.to_vec(), negative.to_vec());
    Some(Counts::Integer { count: *count as u64, zero: *zero as u64, positive, negative })
}

/// Like [`integers`], for a float histogram.
fn reals(histogram: &Histogram) -> Vec<f64> {
    match &histogram.counts {
        Counts::Float { count, zero, positive, negative } => {
            [&[*count, *zero], &positive[..], &negative[..]].concat()
        }
        Counts::Integer { .. } => Vec::new(),
    }
}

fn of_reals(row: &[f64], positive: usize) -> Option<Counts> {
    let ([count, zero], buckets) = row.split_first_chunk()?;
    let (positive, negative) = buckets.split_at_checked(positive)?;
    Some(Counts::Float {
        count: *count,
        zero: *zero,
        positive: positive.to_vec(),
        negative: negative.to_vec(),
    })
}

/// Transposes rows of equal length and passes each column to `put`.
fn put_columns<T: Copy>(rows: impl Iterator<Item = Vec<T>>, mut put: impl FnMut(&[T])) {
    let mut rows: Vec<_> = rows.map(Vec::into_iter).collect();
    loop {
        let column: Vec<T> = rows.iter_mut().filter_map(Iterator::next).collect();
        if column.is_empty() {
            return;
        }
        put(&column);
    }
}

/// Transposes `width` columns from `take` into rows.
fn take_columns<T>(
    rows: usize,
    width: usize,
    mut take: impl FnMut() -> Option<Vec<T>>,
) -> Option<Vec<Vec<T>>> {
    let mut all: Vec<Vec<T>> = std::iter::repeat_with(|| Vec::with_capacity(width)).take(rows).collect();
    for _ in 0..width {
        all.iter_mut().zip(take()?).for_each(|(row, value)| row.push(value));
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::histogram::Span;
    use proptest::prelude::*;

    /// Generates mostly similar histograms, occasionally with other buckets, another type, or an arbitrary sum.
    fn histogram() -> impl Strategy<Value = Histogram> {
        let buckets = prop_oneof![4 => Just(3usize), 1 => 0..6usize];
        let number = prop_oneof![8 => 0..50u64, 1 => any::<u64>()];
        let numbers = (number.clone(), number.clone(), prop::collection::vec(number, 12));
        let sum =
            prop_oneof![8 => (0..1000i32).prop_map(f64::from), 1 => any::<u64>().prop_map(f64::from_bits)];
        let rare = prop::bool::weighted(0.1);
        (buckets, numbers, sum, 0..4u64, rare, rare).prop_map(
            |(buckets, (count, zero, all), sum, hint, is_float, is_custom)| {
                let (positive, negative) = (&all[..buckets], &all[6..6 + buckets / 2]);
                let floats = |list: &[u64]| list.iter().map(|v| f64::from_bits(*v)).collect::<Vec<_>>();
                let integers = |list: &[u64]| list.iter().map(|v| *v as i64).collect::<Vec<_>>();
                Histogram {
                    reset_hint: ResetHint::from_wire(hint),
                    schema: if is_custom { model::histogram::CUSTOM_BUCKETS_SCHEMA } else { 3 },
                    zero_threshold: 0.001,
                    sum,
                    counts: match is_float {
                        true => Counts::Float {
                            count: f64::from_bits(count),
                            zero: 0.5,
                            positive: floats(positive),
                            negative: floats(negative),
                        },
                        false => Counts::Integer {
                            count,
                            zero,
                            positive: integers(positive),
                            negative: integers(negative),
                        },
                    },
                    positive_spans: vec![Span { offset: -3, length: buckets as u32 }],
                    negative_spans: Vec::new(),
                    custom_values: if is_custom { vec![0.5, -0.0] } else { Vec::new() },
                }
            },
        )
    }

    fn canonical(histogram: &Histogram) -> Vec<u8> {
        let mut bytes = Vec::new();
        histogram.encode(&mut bytes);
        bytes
    }

    proptest! {
        #[test]
        fn histograms_come_back_to_the_bit(all in prop::collection::vec(histogram(), 0..130)) {
            let mut bytes = Vec::new();
            encode(&all.iter().collect::<Vec<_>>(), &mut bytes);
            bytes.push(7);
            let (again, rest) = decode(&bytes, all.len()).unwrap();
            prop_assert_eq!(rest, [7]);
            prop_assert!(all.iter().map(canonical).eq(again.iter().map(canonical)));
        }

        #[test]
        fn malformed_bytes_are_refused(bytes in prop::collection::vec(any::<u8>(), 0..60), count in 0..200usize) {
            let _ = decode(&bytes, count);
        }
    }

    #[test]
    fn counters_of_160_buckets_take_less_than_a_byte_a_bucket() {
        let mut seed = 1u64;
        let mut buckets = vec![0i64; 160];
        let all: Vec<Histogram> = (0..32)
            .map(|_| {
                for (i, bucket) in buckets.iter_mut().enumerate() {
                    seed =
                        seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                    *bucket += (seed >> 60) as i64 * i64::from(i % 3 == 0);
                }
                let count = buckets.iter().sum::<i64>() as u64;
                Histogram {
                    reset_hint: ResetHint::Unknown,
                    schema: 3,
                    zero_threshold: 0.001,
                    sum: count as f64 / 8.0,
                    counts: Counts::Integer { count, zero: 0, positive: buckets.clone(), negative: vec![] },
                    positive_spans: vec![Span { offset: 0, length: 160 }],
                    negative_spans: Vec::new(),
                    custom_values: Vec::new(),
                }
            })
            .collect();
        let mut bytes = Vec::new();
        encode(&all.iter().collect::<Vec<_>>(), &mut bytes);
        assert!(bytes.len() < 32 * 160 / 2, "{} bytes", bytes.len());
    }
}
