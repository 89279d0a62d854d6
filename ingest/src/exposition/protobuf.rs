//! Decodes length-delimited protobuf metric families, as pushed by the Go client library.
//!
//! ```text
//! MetricFamily { name = 1, help = 2, type = 3, metric = 4, unit = 5 }
//! Metric       { label = 1 { name = 1, value = 2 }, gauge = 2, counter = 3, summary = 4, untyped = 5,
//!                timestamp_ms = 6, histogram = 7 }
//! Counter      { value = 1, exemplar = 2 }
//! Summary      { count = 1, sum = 2, quantile = 3 { quantile = 1, value = 2 } }
//! Histogram    { count = 1, sum = 2, bucket = 3 { count = 1, upper_bound = 2, exemplar = 3, count_float = 4 },
//!                count_float = 4 }
//! Exemplar     { label = 1 { name = 1, value = 2 }, value = 2, timestamp = 3 { seconds = 1, nanos = 2 } }
//! ```
//!
//! The resulting series are the same as in the text format. A native histogram yields only its count, its sum and the
//! `+Inf` bucket, and its exemplars are ignored.
//!
//! Some encoders write every field, so a zero timestamp or float count is treated as absent, as in Prometheus. For the
//! same reason, a metric that has the value of its family's type has no other values.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::lexer::Exemplar;
use super::{Options, bound};
use crate::problems::{Problems, Reason};
use crate::remote_write::wire::{Cursor, Malformed, fixed64, len, varint};
use crate::rows::{Pair, Rows};
use crate::store::Decoded;
use crate::{Limits, Refusal, exemplars, series};
use model::labels::METRIC_NAME;
use model::{Batch, MetricType, SeriesKey};

/// The `Content-Type` of this format, without its parameters.
pub(crate) const MEDIA: &str = "application/vnd.google.protobuf";

/// Decodes `body` into `batch`, like [`super::parse`].
pub(crate) fn decode(
    body: &[u8],
    options: &Options,
    batch: &mut Batch,
    key: SeriesKey,
    limits: &Limits,
) -> Result<Decoded, Refusal> {
    let mut decoder = Decoder {
        rows: Rows::new(batch, key, limits, &options.extra_labels, false),
        default_timestamp: options.default_timestamp,
        extra_labels: &options.extra_labels,
        labels_max: limits.labels_max,
        problems: Problems::default(),
        exemplars: 0,
    };
    let mut families = Cursor::new(body);
    while !families.is_done() {
        decoder.family(families.message()?)?;
    }
    Ok(Decoded { problems: decoder.problems, exemplars: decoder.exemplars })
}

struct Decoder<'a> {
    rows: Rows<'a>,
    default_timestamp: i64,
    extra_labels: &'a [(String, String)],
    labels_max: usize,
    problems: Problems,
    exemplars: u64,
}

/// The fields shared by all series of one `Metric` message.
struct Metric<'a> {
    family: &'a [u8],
    labels: Vec<Pair<'a>>,
    timestamp: i64,
}

impl<'a> Decoder<'a> {
    fn family(&mut self, family: Cursor<'a>) -> Result<(), Refusal> {
        let (mut name, mut help, mut unit, mut kind) = (&[][..], &[][..], &[][..], 0);
        let mut fields = family;
        while !fields.is_done() {
            match fields.key()? {
                key if key == len(1) => name = fields.bytes()?,
                key if key == len(2) => help = fields.bytes()?,
                key if key == varint(3) => kind = fields.varint()?,
                key if key == len(5) => unit = fields.bytes()?,
                key => fields.unknown(key, 0)?,
            }
        }
        let (kind, value_key) = match kind {
            0 => (MetricType::Counter, len(3)),
            1 => (MetricType::Gauge, len(2)),
            2 => (MetricType::Summary, len(4)),
            4 => (MetricType::Histogram, len(7)),
            5 => (MetricType::GaugeHistogram, len(7)),
            _ => (MetricType::Unknown, len(5)),
        };
        self.rows.describe(name, kind, help, unit)?;
        // Read the metrics in a second pass, because the name may come after them.
        let mut fields = family;
        while !fields.is_done() {
            match fields.key()? {
                key if key == len(4) => self.metric(name, value_key, fields.message()?)?,
                key => fields.unknown(key, 0)?,
            }
        }
        Ok(())
    }

    /// Adds the series of a metric. `value_key` is the field that holds values of its family's type.
    fn metric(&mut self, family: &'a [u8], value_key: u32, metric: Cursor<'a>) -> Result<(), Refusal> {
        let mut common = Metric { family, labels: Vec::new(), timestamp: self.default_timestamp };
        let (mut fields, mut is_typed) = (metric, false);
        while !fields.is_done() {
            match fields.key()? {
                key if key == len(1) => {
                    let (name, value) = label(fields.message()?)?;
                    let is_replaced = self.extra_labels.iter().any(|(extra, _)| extra.as_bytes() == &*name);
                    // Bound memory use: one label over the limit is enough to reject the series. Labels that will be
                    // dropped must not count, or they would hide the labels after them.
                    if !value.is_empty() && !is_replaced && common.labels.len() <= self.labels_max {
                        common.labels.push((name, value));
                    }
                }
                key if key == varint(6) => match fields.varint()? {
                    0 => {}
                    timestamp => common.timestamp = timestamp as i64,
                },
                key => {
                    is_typed |= key == value_key;
                    fields.unknown(key, 0)?;
                }
            }
        }
        let mut fields = metric;
        while !fields.is_done() {
            match fields.key()? {
                key if is_typed && key != value_key => fields.unknown(key, 0)?,
                key if [len(2), len(3), len(5)].contains(&key) => {
                    let message = fields.message()?;
                    let [value, _] = doubles(message)?;
                    let is_added = self.sample(&common, "", None, value)?;
                    if key == len(3) {
                        self.exemplar(is_added, &common, message, len(2))?;
                    }
                }
                key if key == len(4) => self.summary(&common, fields.message()?)?,
                key if key == len(7) => self.histogram(&common, fields.message()?)?,
                key => fields.unknown(key, 0)?,
            }
        }
        Ok(())
    }

    fn summary(&mut self, common: &Metric<'a>, mut fields: Cursor<'a>) -> Result<(), Refusal> {
        let (mut count, mut sum) = (0, 0.0);
        while !fields.is_done() {
            match fields.key()? {
                key if key == varint(1) => count = fields.varint()?,
                key if key == fixed64(2) => sum = fields.double()?,
                key if key == len(3) => {
                    let [quantile, value] = doubles(fields.message()?)?;
                    self.sample(common, "", Some(("quantile", quantile)), value)?;
                }
                key => fields.unknown(key, 0)?,
            }
        }
        self.sample(common, "_sum", None, sum)?;
        self.sample(common, "_count", None, count as f64).map(drop)
    }

    fn histogram(&mut self, common: &Metric<'a>, mut fields: Cursor<'a>) -> Result<(), Refusal> {
        let (mut count, mut float_count, mut sum, mut has_all) = (0, 0.0, 0.0, false);
        while !fields.is_done() {
            match fields.key()? {
                key if key == varint(1) => count = fields.varint()?,
                key if key == fixed64(4) => float_count = fields.double()?,
                key if key == fixed64(2) => sum = fields.double()?,
                key if key == len(3) => {
                    let message = fields.message()?;
                    let (bound, observed) = bucket(message)?;
                    has_all |= bound == f64::INFINITY;
                    let is_added = self.sample(common, "_bucket", Some(("le", bound)), observed)?;
                    self.exemplar(is_added, common, message, len(3))?;
                }
                key => fields.unknown(key, 0)?,
            }
        }
        let count = either(count, float_count);
        if !has_all {
            self.sample(common, "_bucket", Some(("le", f64::INFINITY)), count)?;
        }
        self.sample(common, "_sum", None, sum)?;
        self.sample(common, "_count", None, count).map(drop)
    }

    /// Adds a sample to the batch. Returns false if its labels were rejected.
    fn sample(
        &mut self,
        common: &Metric<'a>,
        suffix: &str,
        bound: Option<(&'static str, f64)>,
        value: f64,
    ) -> Result<bool, Refusal> {
        let name = match suffix {
            "" => common.family.into(),
            suffix => [common.family, suffix.as_bytes()].concat().into(),
        };
        let pairs = &mut self.rows.pairs;
        pairs.clear();
        pairs.extend(common.labels.iter().cloned());
        pairs.push((METRIC_NAME.as_bytes().into(), name));
        pairs.extend(
            bound.map(|(name, bound)| {
                (name.as_bytes().into(), bound::format_bound(bound).into_bytes().into())
            }),
        );
        if let Err(fault) = self.rows.add_series(std::iter::once((common.timestamp, value)))? {
            let family = String::from_utf8_lossy(common.family);
            self.problems.add(Reason::InvalidLabels, 1, || format!("metric {family:?}: {fault}"));
            return Ok(false);
        }
        Ok(true)
    }

    /// Reads the exemplar in field `key` of a message, and adds it if the message's sample was added (`is_added`).
    fn exemplar(
        &mut self,
        is_added: bool,
        common: &Metric<'a>,
        mut fields: Cursor<'a>,
        key: u32,
    ) -> Result<(), Refusal> {
        while !fields.is_done() {
            let found = fields.key()?;
            if found != key {
                fields.unknown(found, 0)?;
                continue;
            }
            self.exemplars += 1;
            let exemplar = exemplar(fields.message()?)?;
            if is_added {
                let timestamp = exemplar.timestamp.unwrap_or(common.timestamp);
                self.rows.add_exemplar(&exemplar.labels, timestamp, exemplar.value)?;
            }
        }
        Ok(())
    }
}

fn exemplar(mut fields: Cursor<'_>) -> Result<Exemplar<'_>, Malformed> {
    let mut exemplar = Exemplar { labels: Vec::new(), value: 0.0, timestamp: None };
    while !fields.is_done() {
        match fields.key()? {
            key if key == len(1) => {
                let label = label(fields.message()?)?;
                // Bound memory use: one label over the limit is enough to drop the exemplar.
                if exemplar.labels.len() <= exemplars::CHARACTERS_MAX {
                    exemplar.labels.push(label);
                }
            }
            key if key == fixed64(2) => exemplar.value = fields.double()?,
            key if key == len(3) => {
                exemplar.timestamp =
                    Some(milliseconds(fields.message()?)?).filter(|&timestamp| timestamp != 0);
            }
            key => fields.unknown(key, 0)?,
        }
    }
    Ok(exemplar)
}

fn milliseconds(mut fields: Cursor<'_>) -> Result<i64, Malformed> {
    let (mut seconds, mut nanos) = (0i64, 0);
    while !fields.is_done() {
        match fields.key()? {
            key if key == varint(1) => seconds = fields.varint()? as i64,
            key if key == varint(2) => nanos = fields.varint()? as i64,
            key => fields.unknown(key, 0)?,
        }
    }
    Ok(seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000))
}

fn label(fields: Cursor<'_>) -> Result<Pair<'_>, Malformed> {
    series::label_fields(fields, 0).map(|(name, value)| (name.into(), value.into()))
}

/// Reads fields 1 and 2 of a message as doubles. A missing field is 0.
fn doubles(mut fields: Cursor<'_>) -> Result<[f64; 2], Malformed> {
    let mut doubles = [0.0; 2];
    while !fields.is_done() {
        match fields.key()? {
            key if key == fixed64(1) => doubles[0] = fields.double()?,
            key if key == fixed64(2) => doubles[1] = fields.double()?,
            key => fields.unknown(key, 0)?,
        }
    }
    Ok(doubles)
}

/// Reads a bucket's upper bound and cumulative count.
fn bucket(mut fields: Cursor<'_>) -> Result<(f64, f64), Malformed> {
    let (mut bound, mut count, mut float_count) = (0.0, 0, 0.0);
    while !fields.is_done() {
        match fields.key()? {
            key if key == varint(1) => count = fields.varint()?,
            key if key == fixed64(2) => bound = fields.double()?,
            key if key == fixed64(4) => float_count = fields.double()?,
            key => fields.unknown(key, 0)?,
        }
    }
    Ok((bound, either(count, float_count)))
}

/// Returns the float form of a count if it is set, and otherwise the integer form.
fn either(count: u64, float_count: f64) -> f64 {
    if float_count == 0.0 { count as f64 } else { float_count }
}
