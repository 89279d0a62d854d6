//! The protobuf messages of Prometheus's remote read and remote write 1.
//!
//! Strings are bytes, so that the target judges invalid UTF-8. Doubles are `required`, because prost would omit `-0.0`.

use crate::names;
use prost::Message;
use prost::bytes::Bytes;
use std::ops::Range;

/// The bits of a stale marker.
pub const STALE_NAN: u64 = 0x7ff0_0000_0000_0002;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct Label {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// Formats labels as `name{a="b"}`.
pub fn series_name(labels: &[Label]) -> String {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    names::series_name(&labels.iter().map(|label| (text(&label.name), text(&label.value))).collect())
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Sample {
    #[prost(double, required, tag = "1")]
    pub value: f64,
    #[prost(int64, tag = "2")]
    pub timestamp: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Span {
    #[prost(sint32, tag = "1")]
    pub offset: i32,
    #[prost(uint32, tag = "2")]
    pub length: u32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Histogram {
    #[prost(uint64, optional, tag = "1")]
    pub count_int: Option<u64>,
    #[prost(double, optional, tag = "2")]
    pub count_float: Option<f64>,
    #[prost(double, required, tag = "3")]
    pub sum: f64,
    #[prost(sint32, tag = "4")]
    pub schema: i32,
    #[prost(double, tag = "5")]
    pub zero_threshold: f64,
    #[prost(uint64, optional, tag = "6")]
    pub zero_count_int: Option<u64>,
    #[prost(double, optional, tag = "7")]
    pub zero_count_float: Option<f64>,
    #[prost(message, repeated, tag = "8")]
    pub negative_spans: Vec<Span>,
    #[prost(sint64, repeated, tag = "9")]
    pub negative_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "10")]
    pub negative_counts: Vec<f64>,
    #[prost(message, repeated, tag = "11")]
    pub positive_spans: Vec<Span>,
    #[prost(sint64, repeated, tag = "12")]
    pub positive_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "13")]
    pub positive_counts: Vec<f64>,
    #[prost(int32, tag = "14")]
    pub reset_hint: i32,
    #[prost(int64, tag = "15")]
    pub timestamp: i64,
    #[prost(double, repeated, tag = "16")]
    pub custom_values: Vec<f64>,
}

impl Histogram {
    /// Values of `reset_hint`.
    pub const UNKNOWN: i32 = 0;
    pub const RESET: i32 = 1;
    pub const GAUGE: i32 = 3;
}

#[derive(Clone, PartialEq, Message)]
pub struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    pub histograms: Vec<Histogram>,
}

impl TimeSeries {
    pub fn timestamps(&self) -> impl Iterator<Item = i64> {
        let floats = self.samples.iter().map(|sample| sample.timestamp);
        floats.chain(self.histograms.iter().map(|histogram| histogram.timestamp))
    }

    /// Returns the number of floats and histograms.
    pub fn count(&self) -> usize {
        self.samples.len() + self.histograms.len()
    }

    /// Returns the time that the samples span, if there are any.
    pub fn range(&self) -> Option<Range<i64>> {
        Some(self.timestamps().min()?..self.timestamps().max()?.saturating_add(1))
    }

    /// Keeps the samples whose timestamp satisfies `is_kept`.
    pub fn retain(&mut self, is_kept: impl Fn(i64) -> bool) {
        self.samples.retain(|sample| is_kept(sample.timestamp));
        self.histograms.retain(|histogram| is_kept(histogram.timestamp));
    }

    /// Removes the marks of counter resets. Prometheus does not trust them either: each compares a histogram with one
    /// that may have been deleted since, or that a late sample has followed.
    pub fn forget_resets(&mut self) {
        for histogram in self.histograms.iter_mut().filter(|one| one.reset_hint != Histogram::GAUGE) {
            histogram.reset_hint = Histogram::UNKNOWN;
        }
    }

    /// Adds the samples of `more`.
    pub fn append(&mut self, more: TimeSeries) {
        self.samples.extend(more.samples);
        self.histograms.extend(more.histograms);
    }

    /// Sorts the samples, and keeps one for each timestamp: the first histogram, or else the first float.
    pub fn deduplicate(&mut self) {
        let TimeSeries { samples, histograms, .. } = self;
        samples.sort_by_key(|one| one.timestamp);
        samples.dedup_by_key(|one| one.timestamp);
        histograms.sort_by_key(|one| one.timestamp);
        histograms.dedup_by_key(|one| one.timestamp);
        if !histograms.is_empty() {
            samples.retain(|float| {
                histograms.binary_search_by_key(&float.timestamp, |one| one.timestamp).is_err()
            });
        }
    }

    /// Removes and returns the samples from `time` on. They must be sorted.
    pub fn split_off(&mut self, time: i64) -> TimeSeries {
        let TimeSeries { labels, samples, histograms } = self;
        TimeSeries {
            labels: labels.clone(),
            samples: samples.split_off(samples.partition_point(|one| one.timestamp < time)),
            histograms: histograms.split_off(histograms.partition_point(|one| one.timestamp < time)),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    pub timeseries: Vec<TimeSeries>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Matcher {
    /// An index into [`Matcher::OPERATORS`].
    #[prost(uint32, tag = "1")]
    operator: u32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub value: String,
}

impl Matcher {
    const OPERATORS: [&str; 4] = ["=", "!=", "=~", "!~"];

    pub fn new(name: &str, operator: &str, value: &str) -> Matcher {
        let operator = Matcher::OPERATORS.iter().position(|known| *known == operator);
        let operator = operator.expect("BUG: not an operator of a matcher") as u32;
        Matcher { operator, name: name.to_owned(), value: value.to_owned() }
    }

    pub fn operator(&self) -> &'static str {
        Matcher::OPERATORS[self.operator as usize]
    }

    /// Formats matchers as a selector.
    pub fn selector(matchers: &[Matcher]) -> String {
        let text = |Matcher { operator, name, value }: &Matcher| {
            let name = if names::is_legacy_name(name, false) { name.clone() } else { names::quoted(name) };
            format!("{name}{}{}", Matcher::OPERATORS[*operator as usize], names::quoted(value))
        };
        format!("{{{}}}", matchers.iter().map(text).collect::<Vec<_>>().join(","))
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Query {
    #[prost(int64, tag = "1")]
    pub start_ms: i64,
    #[prost(int64, tag = "2")]
    pub end_ms: i64,
    #[prost(message, repeated, tag = "3")]
    pub matchers: Vec<Matcher>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ReadRequest {
    #[prost(message, repeated, tag = "1")]
    pub queries: Vec<Query>,
    /// In order of preference: 0 for one message of samples, 1 for a stream of chunks.
    #[prost(uint32, repeated, tag = "2")]
    pub accepted_response_types: Vec<u32>,
}

/// A `ReadResponse`, a `QueryResult` or a `ChunkedReadResponse`, whose items are decoded one at a time to save memory.
#[derive(Clone, PartialEq, Message)]
pub struct List {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub items: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ChunkedSeries {
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    pub chunks: Vec<Chunk>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Chunk {
    #[prost(uint32, tag = "3")]
    pub encoding: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}
