//! `prometheus.WriteRequest`.
//!
//! ```text
//! WriteRequest   { timeseries = 1, metadata = 3 }
//! TimeSeries     { labels = 1, samples = 2, exemplars = 3, histograms = 4 }
//! Label          { name = 1, value = 2 }
//! Sample         { double value = 1, int64 timestamp = 2 }
//! Exemplar       { labels = 1, double value = 2, int64 timestamp = 3 }
//! MetricMetadata { type = 1, metric_family_name = 2, help = 4, unit = 5 }
//! ```
//!
//! Labels are passed over, not looked into: the `labels` fields of a series, as they lie one behind the other, are its
//! label bytes, and their hash is its id. Only if something lies between them are they put together behind the body.
//!
//! Most series are seen before and have one sample at their end. What precedes that sample is compared with what [`Seen`] remembers: bytes that were
//! whole labels once are so again.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::histogram;
use super::seen::{Known, Seen};
use super::wire::{Cursor, Malformed, fixed64, len, six_byte_varint_behind, varint};
use crate::limits::Budget;
use crate::problems::{Problems, Reason};
use crate::series::Text;
use crate::store::Decoded;
use crate::{Limits, Refusal, exemplars, metadata};
use model::{Batch, BatchSeries, Exemplar, Labels, Metadata, MetricType, SeriesId, SeriesKey};
use std::ops::Range;

const TIMESERIES: u32 = len(1);
const METADATA: u32 = len(3);
/// Version 1 has no such field.
const V2_TIMESERIES: u32 = len(5);

const LABELS: u32 = len(1);
const SAMPLES: u32 = len(2);
const EXEMPLARS: u32 = len(3);
const HISTOGRAMS: u32 = len(4);

const LABEL_NAME: u32 = len(1);
const LABEL_VALUE: u32 = len(2);
const SAMPLE_VALUE: u32 = fixed64(1);
const SAMPLE_TIMESTAMP: u32 = varint(2);
const EXEMPLAR_LABELS: u32 = len(1);
const EXEMPLAR_VALUE: u32 = fixed64(2);
const EXEMPLAR_TIMESTAMP: u32 = varint(3);
const METADATA_TYPE: u32 = varint(1);
const METADATA_FAMILY: u32 = len(2);
const METADATA_HELP: u32 = len(4);
const METADATA_UNIT: u32 = len(5);

/// Fills the columns of `batch` from the `WriteRequest` in its `bytes`. An error leaves them half filled: clear them.
pub fn decode_v1(
    batch: &mut Batch,
    key: SeriesKey,
    seen: &Seen,
    limits: &Limits,
) -> Result<Decoded, Refusal> {
    limits.check_decoded(batch.bytes.len(), 400)?;
    // The body is read while the columns grow; it goes back even when decoding fails, so that its memory is kept.
    let mut body = std::mem::take(&mut batch.bytes);
    let mut visitor = Visitor {
        batch,
        key,
        limits,
        budget: limits.budget(),
        known: seen.read(key),
        fresh: Vec::new(),
        assembled: Vec::new(),
        pieces: Vec::new(),
        problems: Problems::default(),
        exemplars: 0,
    };
    let result = visitor.request(&body);
    let Visitor { batch, known, fresh, assembled, problems, exemplars, .. } = visitor;
    drop(known);
    body.extend_from_slice(&assembled);
    batch.bytes = body;
    result?;
    if !fresh.is_empty() {
        seen.learn(key, batch, &fresh);
    }
    Ok(Decoded { problems, exemplars })
}

struct Visitor<'a> {
    batch: &'a mut Batch,
    key: SeriesKey,
    limits: &'a Limits,
    budget: Budget,
    known: Known<'a>,
    /// Indices of series that can be known the next time.
    fresh: Vec<u32>,
    /// Label bytes that go behind the body.
    assembled: Vec<u8>,
    /// Where the labels of one series lie, when not in one piece.
    pieces: Vec<Range<usize>>,
    problems: Problems,
    exemplars: u64,
}

impl Visitor<'_> {
    fn request(&mut self, body: &[u8]) -> Result<(), Refusal> {
        let mut message = Cursor::new(body);
        while !message.is_done() {
            match message.key()? {
                TIMESERIES => {
                    let series = message.message()?;
                    self.series(body, series)?;
                }
                METADATA => {
                    let message = message.message()?;
                    self.metadata(message)?;
                }
                // Read as version 1 this is an empty message: its samples would be lost behind a 204.
                V2_TIMESERIES => {
                    message.skip_len()?;
                    return Err(super::other_message(super::Protocol::V2));
                }
                key => message.unknown(key, 1 << 1 | 1 << 3)?,
            }
        }
        Ok(())
    }

    fn series(&mut self, body: &[u8], mut message: Cursor) -> Result<(), Refusal> {
        let rows = (self.batch.timestamps.len(), self.batch.histograms.len());
        let before = one_sample_behind(message);
        if let Some((labels, timestamp, value)) = before
            && let Some(id) = self.known.id(labels)
        {
            self.float(timestamp, value)?;
            return self.end_series(id, (message.at(), labels.len()), rows);
        }
        let mut labels = message.at()..message.at();
        let mut invalid = None;
        let exemplars_at = self.batch.exemplars.len();
        while !message.is_done() {
            let at = message.at();
            match message.key()? {
                LABELS => {
                    message.skip_len()?;
                    message.skip_run(LABELS)?;
                    if labels.end == at {
                        labels.end = message.at();
                    } else {
                        self.set_aside(&mut labels, at..message.at())?;
                    }
                }
                SAMPLES => {
                    let (timestamp, value) = sample(message.message()?)?;
                    self.float(timestamp, value)?;
                }
                HISTOGRAMS => {
                    let mut row = histogram::decode(message.message()?, &mut self.budget, false)?;
                    match histogram::accept(&mut row) {
                        Ok(()) => self.batch.histograms.push(row),
                        Err(why) => {
                            let (_, count) = invalid.get_or_insert((why, 0u64));
                            *count += 1;
                        }
                    }
                }
                EXEMPLARS => {
                    self.exemplars += 1;
                    if let Some(exemplar) = exemplar(message.message()?)? {
                        self.budget.take(size_of::<Exemplar>() + exemplar.labels.as_bytes().len())?;
                        self.batch.exemplars.push(exemplar);
                    }
                }
                key => message.unknown(key, 0b1_1110)?,
            }
        }
        let (labels_at, bytes) = if self.pieces.is_empty() {
            if before.is_some_and(|(before, ..)| before.len() == labels.len()) {
                self.budget.take(size_of::<u32>())?;
                self.fresh.push(self.batch.series.len() as u32);
            }
            (labels.start, body.get(labels).unwrap_or_default())
        } else {
            self.pieces.push(labels);
            let at = self.assembled.len();
            for piece in self.pieces.drain(..) {
                self.assembled.extend_from_slice(body.get(piece).unwrap_or_default());
            }
            (body.len() + at, self.assembled.get(at..).unwrap_or_default())
        };
        if let Some((why, count)) = invalid {
            self.problems
                .add(Reason::InvalidHistogram, count, || format!("{why} for series {}", Text(bytes)));
        }
        if self.batch.exemplars.len() > exemplars_at {
            self.budget.take(bytes.len())?;
            exemplars::give(&mut self.batch.exemplars, exemplars_at, bytes, self.limits);
        }
        if rows == (self.batch.timestamps.len(), self.batch.histograms.len()) {
            return Ok(());
        }
        let (id, len) = (self.key.id(bytes), bytes.len());
        self.end_series(id, (labels_at, len), rows)
    }

    #[inline(always)]
    fn float(&mut self, timestamp: i64, value: u64) -> Result<(), Refusal> {
        self.budget.take(16)?;
        self.batch.timestamps.push(timestamp);
        self.batch.values.push(value);
        Ok(())
    }

    /// Adds the series that has all rows from these on; labels are where they begin and how long they are.
    #[inline(always)]
    fn end_series(
        &mut self,
        id: SeriesId,
        (labels_at, labels_len): (usize, usize),
        (floats_at, histograms_at): (usize, usize),
    ) -> Result<(), Refusal> {
        self.budget.take(size_of::<BatchSeries>())?;
        self.batch.series.push(BatchSeries {
            id,
            checked: false,
            labels_at: labels_at as u32,
            labels_len: labels_len as u32,
            floats_at: floats_at as u32,
            floats_len: (self.batch.timestamps.len() - floats_at) as u32,
            histograms_at: histograms_at as u32,
            histograms_len: (self.batch.histograms.len() - histograms_at) as u32,
        });
        Ok(())
    }

    /// A label that does not follow the one before. `labels` goes on from it; what it held becomes a piece, unless this
    /// is the first label at all.
    #[cold]
    fn set_aside(&mut self, labels: &mut Range<usize>, label: Range<usize>) -> Result<(), Refusal> {
        let piece = std::mem::replace(labels, label);
        if !piece.is_empty() {
            self.budget.take(size_of::<Range<usize>>() + piece.len())?;
            self.pieces.push(piece);
        }
        Ok(())
    }

    fn metadata(&mut self, mut message: Cursor) -> Result<(), Refusal> {
        let (mut metric_type, mut family, mut help, mut unit) = (0, &[][..], &[][..], &[][..]);
        while !message.is_done() {
            match message.key()? {
                METADATA_TYPE => metric_type = message.varint()?,
                METADATA_FAMILY => family = message.bytes()?,
                METADATA_HELP => help = message.bytes()?,
                METADATA_UNIT => unit = message.bytes()?,
                key => message.unknown(key, 0b11_0110)?,
            }
        }
        let metric_type = MetricType::from_wire(metric_type & u64::from(u32::MAX));
        if let Some(entry) = metadata::entry(family, metric_type, help, unit, self.limits) {
            self.budget
                .take(size_of::<Metadata>() + entry.family.len() + entry.help.len() + entry.unit.len())?;
            self.batch.metadata.push(entry);
        }
        Ok(())
    }
}

/// What a series begins with, and the sample at its end, if one lies there in either of the two lengths that samples of this century have.
#[inline]
fn one_sample_behind(message: Cursor<'_>) -> Option<(&[u8], i64, u64)> {
    // Key and length; key and 8 bytes of the value, which is left out when it is 0; key and 6 bytes of the timestamp.
    let (rest, timestamp) = six_byte_varint_behind(message.rest(), SAMPLE_TIMESTAMP)?;
    let with_value = rest.split_last_chunk().and_then(|(rest, value)| {
        Some((rest.strip_suffix(&[SAMPLES as u8, 16, SAMPLE_VALUE as u8])?, u64::from_le_bytes(*value)))
    });
    let (labels, value) = with_value.or_else(|| Some((rest.strip_suffix(&[SAMPLES as u8, 7])?, 0)))?;
    Some((labels, timestamp as i64, value))
}

#[inline(always)]
fn sample(mut message: Cursor) -> Result<(i64, u64), Malformed> {
    let (mut timestamp, mut value) = (0, 0);
    while !message.is_done() {
        match message.key()? {
            SAMPLE_VALUE => value = message.fixed64()?,
            SAMPLE_TIMESTAMP => timestamp = message.varint()? as i64,
            key => message.unknown(key, 0b110)?,
        }
    }
    Ok((timestamp, value))
}

/// An exemplar of a series that is not known yet; `None` if it cannot be kept.
fn exemplar(mut message: Cursor) -> Result<Option<Exemplar>, Malformed> {
    let (mut pairs, mut timestamp, mut value) = (Vec::new(), 0, 0);
    while !message.is_done() {
        match message.key()? {
            EXEMPLAR_LABELS => {
                let mut label = message.message()?;
                let (mut name, mut text) = (&[][..], &[][..]);
                while !label.is_done() {
                    match label.key()? {
                        LABEL_NAME => name = label.bytes()?,
                        LABEL_VALUE => text = label.bytes()?,
                        key => label.unknown(key, 0b110)?,
                    }
                }
                // One more is enough to be refused.
                if pairs.len() <= exemplars::CHARACTERS_MAX {
                    pairs.push((name, text));
                }
            }
            EXEMPLAR_VALUE => value = message.fixed64()?,
            EXEMPLAR_TIMESTAMP => timestamp = message.varint()? as i64,
            key => message.unknown(key, 0b1110)?,
        }
    }
    let exemplar = |labels| {
        let (series, value) = (Labels::default(), f64::from_bits(value));
        Exemplar { series, timestamp, value, labels }
    };
    Ok(exemplars::labels(pairs).map(exemplar))
}
