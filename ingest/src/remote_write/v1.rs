//! Decodes remote write 1: `prometheus.WriteRequest`.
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
//! Labels are skipped, not parsed. The consecutive `labels` fields of a series are its label bytes, and their hash is
//! its id. Only if other fields come between them are they copied together after the end of the body.
//!
//! Most series have been seen before and end in a single sample. For those, the bytes before the sample are looked up
//! in [`Seen`]. A hit shows that they consist only of `labels` fields, so they need not be scanned again.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::fingerprint::Fingerprint;
use super::histogram;
use super::seen::{GROUP_SERIES, Seen, SeenReader};
use super::wire::{Cursor, Malformed, fixed64, len, trailing_six_byte_varint, varint};
use crate::limits::Budget;
use crate::problems::{Problems, Reason};
use crate::series::{Text, label_fields};
use crate::store::Decoded;
use crate::{Limits, Refusal, exemplars, metadata};
use model::{Batch, BatchSeries, Exemplar, Labels, MetricType, SeriesId, SeriesKey};
use smallvec::SmallVec;
use std::ops::Range;

const TIMESERIES: u32 = len(1);
const METADATA: u32 = len(3);
/// The `timeseries` field of version 2, which version 1 does not use.
const V2_TIMESERIES: u32 = len(5);

const LABELS: u32 = len(1);
const SAMPLES: u32 = len(2);
const EXEMPLARS: u32 = len(3);
const HISTOGRAMS: u32 = len(4);

const SAMPLE_VALUE: u32 = fixed64(1);
const SAMPLE_TIMESTAMP: u32 = varint(2);
const EXEMPLAR_LABELS: u32 = len(1);
const EXEMPLAR_VALUE: u32 = fixed64(2);
const EXEMPLAR_TIMESTAMP: u32 = varint(3);
const METADATA_TYPE: u32 = varint(1);
const METADATA_FAMILY: u32 = len(2);
const METADATA_HELP: u32 = len(4);
const METADATA_UNIT: u32 = len(5);

/// Decodes the `WriteRequest` in `batch.bytes` into the columns of `batch`. After an error, the batch is partly
/// filled and must be cleared.
pub fn decode_v1(
    batch: &mut Batch,
    key: SeriesKey,
    seen: &Seen,
    limits: &Limits,
) -> Result<Decoded, Refusal> {
    limits.check_decoded(batch.bytes.len(), 400)?;
    // Move the body out to read it while the columns grow. It is put back even on error, to reuse its allocation.
    let mut body = std::mem::take(&mut batch.bytes);
    let mut visitor = Visitor {
        batch,
        key,
        limits,
        budget: limits.budget(),
        fresh: Vec::new(),
        assembled: Vec::new(),
        pieces: Vec::new(),
        problems: Problems::default(),
        exemplars: 0,
    };
    let result = visitor.request(&body, seen.read(key));
    let Visitor { batch, fresh, assembled, problems, exemplars, .. } = visitor;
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
    /// Indexes of the series to add to [`Seen`].
    fresh: Vec<u32>,
    /// Assembled label bytes, which are appended to the body after decoding.
    assembled: Vec<u8>,
    /// The byte ranges of the current series' labels, if they are not contiguous.
    pieces: Vec<Range<usize>>,
    problems: Problems,
    exemplars: u64,
}

/// A series that appears to consist of labels and one sample.
struct Candidate<'a> {
    message: Cursor<'a>,
    /// Length and fingerprint of the bytes before the sample.
    labels_len: usize,
    fingerprint: Fingerprint,
    timestamp: i64,
    value: u64,
}

impl<'a> Candidate<'a> {
    /// Consumes the next field of `request` if it is such a series.
    #[inline(always)]
    fn take(request: &mut Cursor<'a>, seen: &SeenReader) -> Option<Candidate<'a>> {
        let mut rest = *request;
        if rest.is_done() || rest.key().ok()? != TIMESERIES {
            return None;
        }
        let message = rest.message().ok()?;
        let (labels, timestamp, value) = split_trailing_sample(message)?;
        let fingerprint = seen.fingerprint(labels)?;
        *request = rest;
        Some(Candidate { message, labels_len: labels.len(), fingerprint, timestamp, value })
    }
}

impl Visitor<'_> {
    fn request(&mut self, body: &[u8], mut seen: SeenReader) -> Result<(), Refusal> {
        let (mut message, mut group) = (Cursor::new(body), SmallVec::<Candidate, GROUP_SERIES>::new());
        while !message.is_done() {
            if let Some(first) = Candidate::take(&mut message, &seen) {
                if let Some(id) = seen.expected(first.fingerprint) {
                    self.candidate(body, &first, Some(id))?;
                    continue;
                }
                group.clear();
                group.push(first);
                while group.len() < GROUP_SERIES
                    && let Some(next) = Candidate::take(&mut message, &seen)
                {
                    group.push(next);
                }
                let mut ids = seen.ids(group.iter().map(|series| series.fingerprint));
                group.iter().try_for_each(|series| self.candidate(body, series, ids.next().flatten()))?;
                continue;
            }
            match message.key()? {
                TIMESERIES => {
                    let series = message.message()?;
                    self.series(body, series, None)?;
                }
                METADATA => {
                    let message = message.message()?;
                    self.metadata(message)?;
                }
                // Skipping this field would acknowledge a version 2 request with 204 and lose its samples.
                V2_TIMESERIES => {
                    message.skip_len()?;
                    return Err(super::wrong_version(super::Protocol::V2));
                }
                key => message.unknown(key, 1 << 1 | 1 << 3)?,
            }
        }
        Ok(())
    }

    /// Adds a series whose cached id is `id`.
    #[inline(always)]
    fn candidate(&mut self, body: &[u8], series: &Candidate, id: Option<SeriesId>) -> Result<(), Refusal> {
        let Some(id) = id else { return self.series(body, series.message, Some(series.labels_len)) };
        let rows = (self.batch.timestamps.len(), self.batch.histograms.len());
        self.float(series.timestamp, series.value)?;
        self.end_series(id, (series.message.at(), series.labels_len), rows)
    }

    /// Adds a series that is not cached. It is cached afterwards if its label bytes are `fingerprinted_len` long.
    fn series(
        &mut self,
        body: &[u8],
        mut message: Cursor,
        fingerprinted_len: Option<usize>,
    ) -> Result<(), Refusal> {
        let rows = (self.batch.timestamps.len(), self.batch.histograms.len());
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
                        self.save_label_range(&mut labels, at..message.at())?;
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
            if fingerprinted_len == Some(labels.len()) {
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
            exemplars::set_series(&mut self.batch.exemplars, exemplars_at, bytes, self.limits);
        }
        if rows == (self.batch.timestamps.len(), self.batch.histograms.len()) {
            return Ok(());
        }
        let (id, len) = (self.key.hash(bytes), bytes.len());
        self.end_series(id, (labels_at, len), rows)
    }

    #[inline(always)]
    fn float(&mut self, timestamp: i64, value: u64) -> Result<(), Refusal> {
        self.budget.take(16)?;
        self.batch.timestamps.push(timestamp);
        self.batch.values.push(value);
        Ok(())
    }

    /// Adds a series that owns all floats from `floats_at` and all histograms from `histograms_at` onward.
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

    /// Handles a label whose bytes are not adjacent to the previous label's: saves the byte range `labels` of the
    /// preceding labels, unless it is empty, and starts a new range with `label`.
    #[cold]
    fn save_label_range(&mut self, labels: &mut Range<usize>, label: Range<usize>) -> Result<(), Refusal> {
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
        metadata::add(
            [family, help, unit],
            metric_type,
            self.limits,
            &mut self.budget,
            &mut self.batch.metadata,
        )
    }
}

/// Splits a series message into its prefix and the timestamp and value bits of its final sample. Returns `None` unless
/// that sample has the usual encoding, with a six-byte timestamp.
#[inline(always)]
fn split_trailing_sample(message: Cursor<'_>) -> Option<(&[u8], i64, u64)> {
    // Layout: sample key and length, value key and 8 bytes (omitted if the value is 0), timestamp key and 6 bytes.
    let (rest, timestamp) = trailing_six_byte_varint(message.rest(), SAMPLE_TIMESTAMP)?;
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

/// Decodes an exemplar, leaving its series unset. Returns `None` if its labels are invalid or too long.
fn exemplar(mut message: Cursor) -> Result<Option<Exemplar>, Malformed> {
    let (mut pairs, mut timestamp, mut value) = (Vec::new(), 0, 0);
    while !message.is_done() {
        match message.key()? {
            EXEMPLAR_LABELS => {
                let label = label_fields(message.message()?, 0b110)?;
                // Bound memory use: one label over the limit is enough to drop the exemplar.
                if pairs.len() <= exemplars::CHARACTERS_MAX {
                    pairs.push(label);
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
