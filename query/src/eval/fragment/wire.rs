//! The protobuf messages that describe a fragment and its result. `docs/format/read.md` lists the fields.

use crate::engine::Error;
use crate::eval::{Steps, fail};
use crate::functions::EncodedSum;
use model::{Labels, labels};
use prost::Message;

/// An aggregation within a query, with all settings that affect its result.
#[derive(Clone, PartialEq, Message)]
pub struct Program {
    /// The whole query, so that annotations keep their positions.
    #[prost(string, tag = "1")]
    pub text: String,
    /// Offset in `text` at which the aggregation's argument starts.
    #[prost(uint32, tag = "2")]
    pub argument_start: u32,
    #[prost(uint32, tag = "3")]
    pub argument_end: u32,
    /// The steps of the aggregation, which differ from those of the query within a subquery.
    #[prost(message, required, tag = "4")]
    pub steps: Grid,
    #[prost(message, required, tag = "5")]
    pub query: Grid,
    #[prost(int64, tag = "6")]
    pub query_step: i64,
    #[prost(sint64, tag = "7")]
    pub query_end: i64,
    #[prost(int64, tag = "8")]
    pub lookback_ms: i64,
    #[prost(int64, tag = "9")]
    pub subquery_step_ms: i64,
    #[prost(bool, tag = "10")]
    pub start_timestamps: bool,
    #[prost(uint64, tag = "11")]
    pub samples_max: u64,
    #[prost(uint64, tag = "12")]
    pub series_max: u64,
    #[prost(uint64, tag = "13")]
    pub subquery_steps_max: u64,
    #[prost(uint64, tag = "14")]
    pub series_per_shard: u64,
    #[prost(bool, tag = "15")]
    pub explain: bool,
    #[prost(bool, tag = "16")]
    pub by_step: bool,
}

/// The encoding of [`Steps`].
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Grid {
    #[prost(sint64, tag = "1")]
    start: i64,
    #[prost(int64, tag = "2")]
    step: i64,
    #[prost(uint64, tag = "3")]
    count: u64,
}

/// The partial aggregation of one part. The fields from `annotations` onwards are set only by another node.
#[derive(Clone, PartialEq, Message)]
pub struct Partial {
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<Row>,
    /// Number of series selected.
    #[prost(uint64, tag = "2")]
    pub series: u64,
    /// Up to two distinct combinations of `__type__` and `__unit__` among the series, if the fragment drops them.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub metadata: Vec<Vec<u8>>,
    #[prost(message, required, tag = "4")]
    pub annotations: EncodedAnnotations,
    #[prost(uint64, tag = "5")]
    pub samples_read: u64,
    #[prost(uint64, tag = "6")]
    pub bytes_read: u64,
    #[prost(uint64, repeated, tag = "7")]
    pub by_step: Vec<u64>,
    /// Evaluation time, if the program asks for an explanation.
    #[prost(uint64, tag = "8")]
    pub micros: u64,
}

/// One group, or one candidate of `topk`.
#[derive(Clone, PartialEq, Message)]
pub struct Row {
    /// Canonical label bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub labels: Vec<u8>,
    /// For each step, either [`crate::eval::ABSENT`] or the numbers of the aggregation's state.
    #[prost(double, repeated, tag = "2")]
    pub numbers: Vec<f64>,
    #[prost(message, repeated, tag = "3")]
    pub histograms: Vec<HistogramStep>,
}

/// The histograms of one group at one step.
#[derive(Clone, PartialEq, Message)]
pub struct HistogramStep {
    #[prost(uint32, tag = "1")]
    pub step: u32,
    #[prost(message, required, tag = "2")]
    pub sum: EncodedSum,
    /// Metric name of the first histogram.
    #[prost(string, tag = "3")]
    pub first: String,
    /// Metric name of the first histogram that could not be added.
    #[prost(string, optional, tag = "4")]
    pub incompatible: Option<String>,
}

/// The annotations that the evaluation of a fragment can produce.
#[derive(Clone, PartialEq, Message)]
pub struct EncodedAnnotations {
    #[prost(message, repeated, tag = "1")]
    pub warnings: Vec<Annotation>,
    #[prost(message, repeated, tag = "2")]
    pub infos: Vec<Annotation>,
    #[prost(string, repeated, tag = "3")]
    pub from_source: Vec<String>,
}

/// A message about a span of the query.
#[derive(Clone, PartialEq, Message)]
pub struct Annotation {
    #[prost(string, tag = "1")]
    pub text: String,
    #[prost(uint32, tag = "2")]
    pub start: u32,
    #[prost(uint32, tag = "3")]
    pub end: u32,
}

/// Returns the error for a message that breaks the rules of its format.
pub fn malformed<T>() -> Result<T, Error> {
    fail("a fragment or its result is malformed")
}

impl From<Steps> for Grid {
    fn from(steps: Steps) -> Grid {
        Grid { start: steps.start, step: steps.step, count: steps.count as u64 }
    }
}

impl TryFrom<Grid> for Steps {
    type Error = Error;

    fn try_from(Grid { start, step, count }: Grid) -> Result<Steps, Error> {
        let Some(last) = u32::try_from(count).ok().and_then(|count| count.checked_sub(1)) else {
            return malformed();
        };
        match step > 0 && step.checked_mul(last.into()).is_some() {
            true => Ok(Steps { start, step, count: count as usize }),
            false => malformed(),
        }
    }
}

impl Partial {
    /// Returns the memory of the rows, in bytes.
    pub fn memory(&self) -> usize {
        let row = |row: &Row| size_of::<Row>() + size_of_val(&row.histograms[..]) + row.encoded_len();
        self.rows.iter().map(row).sum()
    }
}

impl Row {
    /// Creates a row with one number per step.
    pub fn of_floats(labels: &Labels, floats: Vec<f64>) -> Row {
        Row { labels: labels.as_bytes().to_vec(), numbers: floats, histograms: Vec::new() }
    }

    pub fn checked_labels(&self) -> Result<Labels, Error> {
        if labels::is_canonical(&self.labels) {
            Ok(Labels::from_canonical(&self.labels))
        } else {
            malformed()
        }
    }
}
