//! Encoders for both remote write versions, used by tests and benchmarks.

use model::histogram::{Counts, Span};
use model::{Histogram, HistogramRow, Metadata, varint};
use std::collections::HashMap;

/// A series to encode. Nothing is validated or sorted, so invalid requests can be built too.
#[derive(Clone, Debug, Default)]
pub struct Series {
    pub labels: Vec<(String, String)>,
    pub samples: Vec<Sample>,
    pub histograms: Vec<HistogramRow>,
    pub exemplars: Vec<Exemplar>,
    /// The family's metadata. Only version 2 sends it, without the family name.
    pub metadata: Option<Metadata>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// Timestamp in milliseconds.
    pub timestamp: i64,
    /// The value, sent bit for bit.
    pub value: f64,
    /// Start timestamp in milliseconds, or 0 if unset. Only version 2 sends it.
    pub start: i64,
}

#[derive(Clone, Debug, Default)]
pub struct Exemplar {
    pub labels: Vec<(String, String)>,
    pub value: f64,
    /// Timestamp in milliseconds.
    pub timestamp: i64,
}

impl Series {
    /// Creates a series from labels and `(timestamp, value)` samples.
    pub fn new(labels: &[(&str, &str)], samples: &[(i64, f64)]) -> Series {
        Series {
            labels: labels.iter().map(|(n, v)| (n.to_string(), v.to_string())).collect(),
            samples: samples
                .iter()
                .map(|&(timestamp, value)| Sample { timestamp, value, start: 0 })
                .collect(),
            ..Series::default()
        }
    }
}

/// Encodes an uncompressed `prometheus.WriteRequest`.
pub fn v1(series: &[Series], metadata: &[Metadata]) -> Vec<u8> {
    let mut out = Vec::new();
    for one in series {
        message(&mut out, 1, |out| {
            labels(out, &one.labels);
            for sample in &one.samples {
                message(out, 2, |out| {
                    double(out, 1, sample.value);
                    number(out, 2, sample.timestamp as u64);
                });
            }
            for exemplar in &one.exemplars {
                message(out, 3, |out| {
                    labels(out, &exemplar.labels);
                    double(out, 2, exemplar.value);
                    number(out, 3, exemplar.timestamp as u64);
                });
            }
            for row in &one.histograms {
                message(out, 4, |out| histogram(out, row.timestamp, &row.histogram));
            }
        });
    }
    for entry in metadata {
        message(&mut out, 3, |out| {
            number(out, 1, entry.metric_type as u64);
            bytes(out, 2, entry.family.as_bytes());
            bytes(out, 4, entry.help.as_bytes());
            bytes(out, 5, entry.unit.as_bytes());
        });
    }
    out
}

/// Encodes an uncompressed `io.prometheus.write.v2.Request`.
pub fn v2(series: &[Series]) -> Vec<u8> {
    let mut symbols = Symbols::default();
    symbols.get("");
    let mut body = Vec::new();
    for one in series {
        message(&mut body, 5, |out| {
            symbols.refs(out, &one.labels);
            for sample in &one.samples {
                message(out, 2, |out| {
                    double(out, 1, sample.value);
                    number(out, 2, sample.timestamp as u64);
                    number(out, 3, sample.start as u64);
                });
            }
            for row in &one.histograms {
                message(out, 3, |out| {
                    histogram(out, row.timestamp, &row.histogram);
                    number(out, 17, row.start as u64);
                });
            }
            for exemplar in &one.exemplars {
                message(out, 4, |out| {
                    symbols.refs(out, &exemplar.labels);
                    double(out, 2, exemplar.value);
                    number(out, 3, exemplar.timestamp as u64);
                });
            }
            if let Some(metadata) = &one.metadata {
                let (help, unit) = (symbols.get(&metadata.help), symbols.get(&metadata.unit));
                message(out, 5, |out| {
                    number(out, 1, metadata.metric_type as u64);
                    number(out, 3, help.into());
                    number(out, 4, unit.into());
                });
            }
        });
    }
    let mut out = Vec::new();
    for symbol in &symbols.list {
        bytes_always(&mut out, 4, symbol.as_bytes());
    }
    out.extend_from_slice(&body);
    out
}

/// Compresses a message into a snappy block.
pub fn compress(message: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(message).expect("BUG: a message of more than 4 GiB")
}

#[derive(Default)]
struct Symbols {
    list: Vec<String>,
    index: HashMap<String, u32>,
}

impl Symbols {
    fn get(&mut self, symbol: &str) -> u32 {
        if let Some(&index) = self.index.get(symbol) {
            return index;
        }
        let index = self.list.len() as u32;
        self.list.push(symbol.to_string());
        self.index.insert(symbol.to_string(), index);
        index
    }

    fn refs(&mut self, out: &mut Vec<u8>, labels: &[(String, String)]) {
        packed(out, 1, labels.iter().flat_map(|(n, v)| [n, v]), |out, symbol| {
            varint::put(out, self.get(symbol).into());
        });
    }
}

fn labels(out: &mut Vec<u8>, labels: &[(String, String)]) {
    for (name, value) in labels {
        message(out, 1, |out| {
            bytes_always(out, 1, name.as_bytes());
            bytes(out, 2, value.as_bytes());
        });
    }
}

pub(crate) fn histogram(out: &mut Vec<u8>, timestamp: i64, histogram: &Histogram) {
    let Histogram {
        reset_hint,
        schema,
        zero_threshold,
        sum,
        counts,
        positive_spans,
        negative_spans,
        custom_values,
    } = histogram;
    // Write oneof members even when zero, because the field number distinguishes integer from float histograms.
    match counts {
        Counts::Integer { count, zero, positive, negative } => {
            key(out, 1, 0);
            varint::put(out, *count);
            key(out, 6, 0);
            varint::put(out, *zero);
            spans(out, 8, negative_spans);
            deltas(out, 9, negative);
            spans(out, 11, positive_spans);
            deltas(out, 12, positive);
        }
        Counts::Float { count, zero, positive, negative } => {
            key(out, 2, 1);
            out.extend_from_slice(&count.to_bits().to_le_bytes());
            key(out, 7, 1);
            out.extend_from_slice(&zero.to_bits().to_le_bytes());
            spans(out, 8, negative_spans);
            doubles(out, 10, negative);
            spans(out, 11, positive_spans);
            doubles(out, 13, positive);
        }
    }
    double(out, 3, *sum);
    number(out, 4, varint::zigzag(i64::from(*schema)));
    double(out, 5, *zero_threshold);
    number(out, 14, *reset_hint as u64);
    number(out, 15, timestamp as u64);
    doubles(out, 16, custom_values);
}

pub(crate) fn spans(out: &mut Vec<u8>, field: u32, spans: &[Span]) {
    for span in spans {
        message(out, field, |out| {
            number(out, 1, varint::zigzag(span.offset.into()));
            number(out, 2, span.length.into());
        });
    }
}

pub(crate) fn deltas(out: &mut Vec<u8>, field: u32, buckets: &[i64]) {
    let mut before = 0i64;
    packed(out, field, buckets, |out, &count| {
        varint::put(out, varint::zigzag(count.wrapping_sub(before)));
        before = count;
    });
}

pub(crate) fn doubles(out: &mut Vec<u8>, field: u32, values: &[f64]) {
    packed(out, field, values, |out, value| out.extend_from_slice(&value.to_bits().to_le_bytes()));
}

pub(crate) fn key(out: &mut Vec<u8>, field: u32, wire_type: u32) {
    varint::put(out, u64::from(field << 3 | wire_type));
}

pub(crate) fn number(out: &mut Vec<u8>, field: u32, value: u64) {
    if value != 0 {
        key(out, field, 0);
        varint::put(out, value);
    }
}

pub(crate) fn double(out: &mut Vec<u8>, field: u32, value: f64) {
    if value.to_bits() != 0 {
        key(out, field, 1);
        out.extend_from_slice(&value.to_bits().to_le_bytes());
    }
}

fn bytes(out: &mut Vec<u8>, field: u32, value: &[u8]) {
    if !value.is_empty() {
        bytes_always(out, field, value);
    }
}

pub(crate) fn bytes_always(out: &mut Vec<u8>, field: u32, value: &[u8]) {
    key(out, field, 2);
    varint::put(out, value.len() as u64);
    out.extend_from_slice(value);
}

pub(crate) fn message(out: &mut Vec<u8>, field: u32, fill: impl FnOnce(&mut Vec<u8>)) {
    let mut inner = Vec::new();
    fill(&mut inner);
    bytes_always(out, field, &inner);
}

fn packed<T>(
    out: &mut Vec<u8>,
    field: u32,
    items: impl IntoIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    let mut inner = Vec::new();
    items.into_iter().for_each(|item| put(&mut inner, item));
    bytes(out, field, &inner);
}
