//! The field `summaries` of a line: the stored rows of summaries, in the encoding of `docs/format/summaries.md`.
//!
//! It is opaque because the timestamps of these rows do not fit into the numbers of most JSON tools.

use base64::prelude::{BASE64_STANDARD, Engine};
use model::downsample::{Resolution, TIMES};
use model::{Histogram, Input, Lane, Samples, varint};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The versions of summaries of up to one sample per millisecond.
const VERSIONS: Range<i64> = 1..1 << 51;

/// Encodes the rows of summaries for an export.
pub fn encode_summaries(rows: &Samples) -> String {
    let (mut out, mut before) = (Vec::new(), (0, 0));
    let mut put_key = |out: &mut Vec<u8>, row: i64, version: i64| {
        varint::put(out, varint::zigzag(row.wrapping_sub(before.0)));
        varint::put(out, varint::zigzag(version.wrapping_sub(before.1)));
        before = (row, version);
    };
    varint::put(&mut out, rows.timestamps.len() as u64);
    for ((row, version), value) in rows.timestamps.iter().zip(&rows.starts).zip(&rows.values) {
        put_key(&mut out, *row, *version);
        out.extend_from_slice(&value.to_le_bytes());
    }
    for (row, version, histogram) in &rows.histograms {
        put_key(&mut out, *row, *version);
        histogram.encode(&mut out);
    }
    BASE64_STANDARD.encode(out)
}

/// Decodes the output of [`encode_summaries`]. Returns `None` if it is malformed.
pub(super) fn decode(text: &str) -> Option<Samples> {
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    let (mut input, mut rows, mut before) = (Input(&bytes), Samples::default(), (0i64, 0i64));
    let mut take_key = |input: &mut Input<'_>| {
        before = (before.0.checked_add(input.signed()?)?, before.1.checked_add(input.signed()?)?);
        (Lane::at(before.0) == Lane::Summaries && VERSIONS.contains(&before.1)).then_some(before)
    };
    for _ in 0..input.varint()? {
        let (row, version) = take_key(&mut input)?;
        model::merge::push_float(&mut rows, row, input.float()?, version);
    }
    while !input.0.is_empty() {
        let (row, version) = take_key(&mut input)?;
        let (histogram, rest) = Histogram::decode(input.0)?;
        histogram.validate().ok()?;
        input.0 = rest;
        rows.histograms.push((row, version, Arc::new(histogram)));
    }
    let is_sorted =
        rows.timestamps.is_sorted_by(|a, b| a < b) && rows.histograms.is_sorted_by(|a, b| a.0 < b.0);
    (is_sorted && has_possible_resets(&rows)).then_some(rows)
}

/// Returns whether no summary has more counter resets than samples, so that adding them cannot overflow.
fn has_possible_resets(rows: &Samples) -> bool {
    let resolutions: BTreeSet<_> =
        rows.timestamps.iter().filter_map(|row| Resolution::of_row(*row)).collect();
    resolutions.into_iter().all(|resolution| {
        let (mut own, mut summaries) = (rows.clone(), Vec::new());
        own.restrict(resolution.rows(TIMES));
        resolution.decode(&own, TIMES, &mut summaries);
        summaries.iter().all(|summary| summary.resets.iter().all(|resets| *resets <= summary.count))
    })
}
