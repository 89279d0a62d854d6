//! Decodes the records of a write-ahead log. A record is a type byte and any number of rows.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::LABELS_MAX;
use super::input::Input;
use crate::import::chunks::CUSTOM_BUCKETS_SCHEMA;
use crate::import::prompb::{Histogram, Sample, Span};
use std::ops::RangeInclusive;

/// Maximum number of spans, buckets or bounds on one side of a histogram.
const BUCKETS_MAX: u64 = 1 << 20;

pub enum Row<'a> {
    /// The labels of a series, for [`labels`].
    Series(&'a [u8]),
    Tombstone(RangeInclusive<i64>),
    Float(Sample),
    Histogram(Box<Histogram>),
}

/// Passes each row to `take`, after the id of its series.
pub fn decode(record: &[u8], take: &mut dyn FnMut(u64, Row)) -> Result<(), String> {
    let Some((&kind, rows)) = record.split_first() else { return Ok(()) };
    let input = &mut Input(rows);
    let decoded = match kind {
        1 | 3 => definitions(input, kind, take),
        2 | 7..=10 => samples(input, kind, take),
        11..=13 => samples_with_start(input, kind, take),
        // Exemplars, markers of mapped chunks, and metadata.
        4..=6 => Some(()),
        _ => return Err(format!("record type {kind} is not supported")),
    };
    decoded.ok_or_else(|| format!("a record of type {kind} is invalid"))
}

/// Reads the names and values of a series.
pub fn labels<'a>(input: &mut Input<'a>) -> Option<Vec<[&'a [u8]; 2]>> {
    input.list(LABELS_MAX, |input| Some([input.string()?, input.string()?]))
}

/// Reads series or tombstones.
fn definitions(input: &mut Input, kind: u8, take: &mut dyn FnMut(u64, Row)) -> Option<()> {
    while !input.0.is_empty() {
        let id = input.u64()?;
        if kind == 1 {
            let start = input.0;
            labels(input)?;
            take(id, Row::Series(start.get(..start.len() - input.0.len())?));
        } else {
            take(id, Row::Tombstone(input.signed()?..=input.signed()?));
        }
    }
    Some(())
}

/// Reads rows whose ids and times are relative to a base.
fn samples(input: &mut Input, kind: u8, take: &mut dyn FnMut(u64, Row)) -> Option<()> {
    if input.0.is_empty() {
        return Some(());
    }
    let base_id = input.u64()?;
    let base_time = input.u64()?.cast_signed();
    while !input.0.is_empty() {
        let id = base_id.wrapping_add_signed(input.signed()?);
        let time = base_time.wrapping_add(input.signed()?);
        take(id, value(input, kind, time)?);
    }
    Some(())
}

/// Reads rows whose ids are relative to the previous row, and whose times to the first. Drops their start timestamps.
fn samples_with_start(input: &mut Input, kind: u8, take: &mut dyn FnMut(u64, Row)) -> Option<()> {
    let mut id = 0u64;
    let mut first_time = None;
    while !input.0.is_empty() {
        id = id.wrapping_add_signed(input.signed()?);
        let time = input.signed()?.wrapping_add(first_time.unwrap_or(0));
        if first_time.is_none() || input.byte()? == 2 {
            input.signed()?;
        }
        first_time.get_or_insert(time);
        take(id, value(input, kind, time)?);
    }
    Some(())
}

fn value(input: &mut Input, kind: u8, timestamp: i64) -> Option<Row<'static>> {
    Some(match kind {
        2 | 11 => Row::Float(Sample { timestamp, value: input.float()? }),
        _ => Row::Histogram(Histogram { timestamp, ..histogram(input, matches!(kind, 8 | 10 | 13))? }.into()),
    })
}

fn histogram(input: &mut Input, is_float: bool) -> Option<Histogram> {
    let mut histogram = Histogram {
        reset_hint: input.byte()?.into(),
        schema: input.signed()?.try_into().ok()?,
        zero_threshold: input.float()?,
        ..Histogram::default()
    };
    if is_float {
        histogram.zero_count_float = Some(input.float()?);
        histogram.count_float = Some(input.float()?);
    } else {
        histogram.zero_count_int = Some(input.varint()?);
        histogram.count_int = Some(input.varint()?);
    }
    histogram.sum = input.float()?;

    let span = |input: &mut Input| {
        Some(Span { offset: input.signed()?.try_into().ok()?, length: input.varint()?.try_into().ok()? })
    };
    histogram.positive_spans = input.list(BUCKETS_MAX, span)?;
    histogram.negative_spans = input.list(BUCKETS_MAX, span)?;
    if is_float {
        histogram.positive_counts = input.list(BUCKETS_MAX, Input::float)?;
        histogram.negative_counts = input.list(BUCKETS_MAX, Input::float)?;
    } else {
        histogram.positive_deltas = input.list(BUCKETS_MAX, Input::signed)?;
        histogram.negative_deltas = input.list(BUCKETS_MAX, Input::signed)?;
    }
    if histogram.schema == CUSTOM_BUCKETS_SCHEMA {
        histogram.custom_values = input.list(BUCKETS_MAX, Input::float)?;
    }
    Some(histogram)
}
