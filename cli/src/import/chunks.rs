//! Decodes Prometheus's chunks of floats and native histograms. `ingest::remote_read` encodes them, and shows their layout.
//!
//! Every function returns `None` for invalid input.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::prompb::{Histogram, STALE_NAN, Sample, Span};
use std::iter::repeat_with;

/// The bit widths of integers in histogram chunks.
const INTEGER_WIDTHS: [u32; 8] = [3, 6, 9, 12, 18, 25, 56, 64];

/// The bit widths for the delta of deltas of timestamps in float chunks.
const TIME_WIDTHS: [u32; 4] = [14, 17, 20, 64];

pub const CUSTOM_BUCKETS_SCHEMA: i32 = -53;

/// Maximum total number of buckets, spans and bounds in the histograms of a chunk. Each takes 8 bytes.
const ITEMS_MAX: usize = 1 << 24;

/// Decodes a chunk of the type XOR.
pub fn floats(data: &[u8]) -> Option<Vec<Sample>> {
    let mut bits = Bits { data, at: 0 };
    let count = bits.take(16)? as usize;
    let mut samples = Vec::with_capacity(count);
    let (mut time, mut value) = (Column::default(), Column::default());
    for index in 0..count {
        if index == 0 {
            time.raw = bits.zigzag()?;
            value.raw = bits.take(64)?;
        } else {
            time.add(if index == 1 { bits.varint()? } else { bits.signed(&TIME_WIDTHS)? });
            value.read_xor(&mut bits)?;
        }
        samples.push(Sample { value: value.float(), timestamp: time.integer() });
    }
    Some(samples)
}

/// Decodes a chunk of the type XOR2, and drops its start timestamps.
pub fn xor2(data: &[u8]) -> Option<Vec<Sample>> {
    let mut bits = Bits { data, at: 0 };
    let count = bits.take(16)?;
    let has_first_start = bits.take(1)? == 1;
    // The index of the first sample that is followed by a start timestamp, or 0.
    let starts_from = bits.take(7)?;

    let mut samples = Vec::with_capacity(count as usize);
    let mut time = Column::default();
    // The last value that was not a stale marker.
    let mut value = Column::default();
    for index in 0..count {
        let raw = match index {
            0 => {
                time.raw = bits.zigzag()?;
                let raw = bits.take(64)?;
                value.raw = if raw == STALE_NAN { 0 } else { raw };
                if has_first_start {
                    bits.varint()?;
                }
                raw
            }
            1 => {
                time.add(bits.varint()?);
                value.read_xor2(&mut bits)?
            }
            _ => read_joint(&mut bits, &mut time, &mut value)?,
        };
        if (1..=index).contains(&starts_from) {
            bits.signed(&INTEGER_WIDTHS)?;
        }
        samples.push(Sample { value: f64::from_bits(raw), timestamp: time.integer() });
    }
    Some(samples)
}

/// Reads a sample of an XOR2 chunk whose prefix describes both columns, and returns the bits of its value.
fn read_joint(bits: &mut Bits, time: &mut Column, value: &mut Column) -> Option<u64> {
    let width = match bits.ones(5)? {
        2 => 13,
        3 => 20,
        4 => 64,
        prefix => {
            time.add(0);
            if prefix == 1 {
                let is_new = bits.take(1)? == 1;
                value.read_window(bits, is_new)?;
            }
            return Some(if prefix == 5 { STALE_NAN } else { value.raw });
        }
    };
    let unused = 64 - width;
    time.add(((bits.take(width)? << unused).cast_signed() >> unused).cast_unsigned());
    value.read_xor2(bits)
}

/// Decodes a chunk of the type HISTOGRAM or FLOAT_HISTOGRAM.
pub fn histograms(data: &[u8], is_float: bool) -> Option<Vec<Histogram>> {
    let mut bits = Bits { data, at: 0 };
    let (count, header) = (bits.take(16)? as usize, bits.take(8)? >> 6);
    if count == 0 {
        return Some(Vec::new());
    }
    let layout = layout(&mut bits)?;
    let length = |spans: &[Span]| spans.iter().map(|span| span.length as usize).sum::<usize>();
    let (positive, negative) = (length(&layout.positive_spans), length(&layout.negative_spans));
    let others = layout.positive_spans.len() + layout.negative_spans.len() + layout.custom_values.len();
    if positive + negative + others > ITEMS_MAX / count {
        return None;
    }

    let first = |raw: Option<u64>| Some(Column { raw: raw?, ..Column::default() });
    let mut time = first(bits.signed(&INTEGER_WIDTHS))?;
    let mut first_total = || first(if is_float { bits.take(64) } else { bits.unsigned() });
    let (mut total, mut zero) = (first_total()?, first_total()?);
    let mut sum = first(bits.take(64))?;
    let first_bucket = || first(if is_float { bits.take(64) } else { bits.signed(&INTEGER_WIDTHS) });
    let mut buckets: Vec<Column> =
        repeat_with(first_bucket).take(positive + negative).collect::<Option<_>>()?;

    let read = if is_float { Column::read_xor } else { Column::read_integer };
    let mut histograms = Vec::new();
    for index in 0..count {
        if index > 0 {
            time.read_integer(&mut bits)?;
            read(&mut total, &mut bits)?;
            read(&mut zero, &mut bits)?;
            sum.read_xor(&mut bits)?;
        }
        let (timestamp, sum) = (time.integer(), sum.float());
        // A stale marker has no buckets.
        if sum.to_bits() == STALE_NAN {
            histograms.push(Histogram {
                timestamp,
                sum,
                count_float: is_float.then_some(0.0),
                ..Histogram::default()
            });
            continue;
        }
        if index > 0 {
            buckets.iter_mut().try_for_each(|bucket| read(bucket, &mut bits))?;
        }
        // "No reset" is not passed on, because the previous sample in the target can be another one.
        let reset_hint = match (header, index) {
            (0b11, _) => Histogram::GAUGE,
            (0b10, 0) => Histogram::RESET,
            _ => Histogram::UNKNOWN,
        };
        let mut histogram = Histogram { timestamp, sum, reset_hint, ..layout.clone() };
        let (positive, negative) = buckets.split_at_checked(positive)?;
        if is_float {
            (histogram.count_float, histogram.zero_count_float) = (Some(total.float()), Some(zero.float()));
            histogram.positive_counts = positive.iter().map(Column::float).collect();
            histogram.negative_counts = negative.iter().map(Column::float).collect();
        } else {
            (histogram.count_int, histogram.zero_count_int) = (Some(total.raw), Some(zero.raw));
            histogram.positive_deltas = positive.iter().map(Column::integer).collect();
            histogram.negative_deltas = negative.iter().map(Column::integer).collect();
        }
        histograms.push(histogram);
    }
    Some(histograms)
}

/// Reads the fields that all histograms of a chunk share.
fn layout(bits: &mut Bits) -> Option<Histogram> {
    let zero_threshold = f64::from_bits(match bits.take(8)? {
        0 => 0,
        0xff => bits.take(64)?,
        // A power of two, from 2^-243 to 2^10.
        exponent => (exponent + 779) << 52,
    });
    let small = |bits: &mut Bits| i32::try_from(bits.signed(&INTEGER_WIDTHS)? as i64).ok();
    let span =
        |bits: &mut Bits| Some(Span { length: bits.unsigned()?.try_into().ok()?, offset: small(bits)? });
    let schema = small(bits)?;
    let (positive_spans, negative_spans) = (bits.list(span)?, bits.list(span)?);
    let bound = |bits: &mut Bits| match bits.unsigned()? {
        0 => bits.take(64).map(f64::from_bits),
        thousandths => Some((thousandths - 1) as f64 / 1000.0),
    };
    let custom_values = if schema == CUSTOM_BUCKETS_SCHEMA { bits.list(bound)? } else { Vec::new() };
    Some(Histogram {
        zero_threshold,
        schema,
        positive_spans,
        negative_spans,
        custom_values,
        ..Histogram::default()
    })
}

/// A reader of a bit stream, which begins with the most significant bit of each byte.
struct Bits<'a> {
    data: &'a [u8],
    /// Number of bits read.
    at: usize,
}

impl Bits<'_> {
    /// Reads 1 to 64 bits.
    fn take(&mut self, count: u32) -> Option<u64> {
        let end = self.at + count as usize;
        let bytes = self.data.get(self.at / 8..end.div_ceil(8))?;
        let word = bytes.iter().fold(0, |word, byte| word << 8 | u128::from(*byte));
        self.at = end;
        Some((word >> (end.wrapping_neg() % 8)) as u64 & u64::MAX >> (64 - count))
    }

    /// Reads a protobuf-style varint.
    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(8)?;
            value |= (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a signed varint, and returns its two's complement.
    fn zigzag(&mut self) -> Option<u64> {
        self.varint().map(|zigzag| zigzag >> 1 ^ (zigzag & 1).wrapping_neg())
    }

    /// Reads one bits until a zero bit or until there are `max`, and returns their number.
    fn ones(&mut self, max: u32) -> Option<u32> {
        let mut count = 0;
        while count < max && self.take(1)? == 1 {
            count += 1;
        }
        Some(count)
    }

    /// Reads an integer and returns it with its width. A prefix of n one bits selects the n-th of `widths`.
    fn sized(&mut self, widths: &[u32]) -> Option<(u64, u32)> {
        let mut width = 0;
        for next in widths {
            if self.take(1)? == 0 {
                break;
            }
            width = *next;
        }
        Some((if width == 0 { 0 } else { self.take(width)? }, width))
    }

    fn unsigned(&mut self) -> Option<u64> {
        Some(self.sized(&INTEGER_WIDTHS)?.0)
    }

    /// Reads a signed integer, and returns its two's complement.
    fn signed(&mut self, widths: &[u32]) -> Option<u64> {
        Some(match self.sized(widths)? {
            // Unlike two's complement, the range has one more positive value than negative values.
            (value, width @ 1..64) if value > 1 << (width - 1) => value.wrapping_sub(1 << width),
            (value, _) => value,
        })
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.unsigned().filter(|count| *count <= ITEMS_MAX as u64)?;
        (0..count).map(|_| item(self)).collect()
    }
}

/// The decoder of one number that each sample of a chunk has.
#[derive(Default)]
struct Column {
    /// The bits of the current value.
    raw: u64,
    /// The last change of an integer.
    delta: u64,
    /// Numbers of zeros around the last explicit window of a float's XOR.
    leading: u32,
    trailing: u32,
}

impl Column {
    fn float(&self) -> f64 {
        f64::from_bits(self.raw)
    }

    fn integer(&self) -> i64 {
        self.raw as i64
    }

    /// Applies a delta of deltas.
    fn add(&mut self, change: u64) {
        self.delta = self.delta.wrapping_add(change);
        self.raw = self.raw.wrapping_add(self.delta);
    }

    fn read_integer(&mut self, bits: &mut Bits) -> Option<()> {
        bits.signed(&INTEGER_WIDTHS).map(|change| self.add(change))
    }

    fn read_xor(&mut self, bits: &mut Bits) -> Option<()> {
        match bits.ones(2)? {
            0 => Some(()),
            prefix => self.read_window(bits, prefix == 2),
        }
    }

    /// Like [`Column::read_xor`], with a code for a stale marker. Returns the bits of the sample.
    fn read_xor2(&mut self, bits: &mut Bits) -> Option<u64> {
        match bits.ones(3)? {
            0 => {}
            3 => return Some(STALE_NAN),
            prefix => self.read_window(bits, prefix == 2)?,
        }
        Some(self.raw)
    }

    /// Reads the changed bits of a float, in a new window or in the last one.
    fn read_window(&mut self, bits: &mut Bits, is_new: bool) -> Option<()> {
        if is_new {
            self.leading = bits.take(5)? as u32;
            // A length of 64 is written as 0.
            let length = (bits.take(6)? as u32 + 63) % 64 + 1;
            self.trailing = 64_u32.checked_sub(self.leading + length)?;
        }
        self.raw ^= bits.take(64 - self.leading - self.trailing)? << self.trailing;
        Some(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;

    /// Packs binary digits into bytes, and ignores other characters.
    fn pack(text: &str) -> Vec<u8> {
        let digits: Vec<u8> = text.chars().filter_map(|c| Some(c.to_digit(2)? as u8)).collect();
        digits.chunks(8).map(|byte| byte.iter().zip((0..8).rev()).map(|(bit, at)| bit << at).sum()).collect()
    }

    fn float(value: f64) -> String {
        format!("{:064b}", value.to_bits())
    }

    /// A histogram with a custom bound in each of the two encodings, and a stale marker. Sarsen writes neither the short
    /// encoding nor a marker after another sample, and Debian's Prometheus has no custom bounds.
    fn custom_chunk() -> Vec<u8> {
        let layout = format!("00000000 1110-111001011 10-001 10-011 0 0 10-010 10-110 0-{}", float(0.0075));
        let first = format!("10-100 10-110 0 {} 10-001 10-001 10-001", float(2.5));
        let marker = format!("10-011 0 0 11-00000-000000-{:064b}", 2.5_f64.to_bits() ^ STALE_NAN);
        pack(&format!("{:016b} 10000000 {layout} {first} {marker}", 2))
    }

    #[test]
    fn custom_bounds_and_a_trailing_stale_marker_are_decoded() {
        let decoded = histograms(&custom_chunk(), false).unwrap();
        let expected = Histogram {
            count_int: Some(6),
            zero_count_int: Some(0),
            sum: 2.5,
            schema: CUSTOM_BUCKETS_SCHEMA,
            positive_spans: vec![Span { offset: 0, length: 3 }],
            positive_deltas: vec![1, 1, 1],
            custom_values: vec![0.005, 0.0075],
            reset_hint: Histogram::RESET,
            timestamp: 4,
            ..Histogram::default()
        };
        assert_eq!((decoded.len(), &decoded[0]), (2, &expected));
        assert_eq!((decoded[1].timestamp, decoded[1].sum.to_bits()), (7, STALE_NAN));
        assert!(decoded[1].positive_spans.is_empty());
    }

    #[test]
    fn a_truncated_chunk_is_refused_and_a_damaged_one_does_not_panic() {
        let xor = pack(&format!(
            "{:016b} 00000001 {} 00000101 0 10-{:014b} 11-00000-000001-1",
            3,
            float(1.5),
            0x3fff
        ));
        let samples = [(-1, 1.5), (4, 1.5), (8, -1.5)].map(|(timestamp, value)| Sample { value, timestamp });
        assert_eq!(floats(&xor).unwrap(), samples);
        assert!((0..xor.len()).all(|length| floats(&xor[..length]).is_none()));
        let custom = custom_chunk();
        assert!((0..custom.len()).all(|length| histograms(&custom[..length], false).is_none()));
        for chunk in [xor, custom] {
            for (at, byte) in (0..chunk.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
                let mut damaged = chunk.clone();
                damaged[at] = byte;
                let _ = (floats(&damaged), histograms(&damaged, false), histograms(&damaged, true));
            }
        }
    }
}
