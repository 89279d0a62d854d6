//! Decodes OpenTelemetry's `ExportMetricsServiceRequest`, and translates it to series as Prometheus does.
//!
//! ```text
//! JSON --json--> protobuf --request--> resources, scopes, metrics --point--> series
//!                                         names, attributes            `--> Deltas, if they are summed
//! ```
//!
//! The protobuf is read in place. The types of `opentelemetry-proto` 0.33 allocate for every attribute, which took
//! 2.1 µs for a point with nine, and turn two bytes of input into 208 bytes of memory before any limit is checked.
//!
//! Unlike in Prometheus, an invalid point does not reject its request, and a zero threshold is kept.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

mod attributes;
pub mod deltas;
mod json;
mod names;
mod point;
mod request;

use crate::import::encoding;
use crate::limits::Exceeded;
use crate::remote_write::wire::{Cursor, Malformed};
use crate::store::Decoded;
use crate::{Limits, Refusal, Stored, exposition};
use model::{Batch, SeriesKey, varint};
use serde_json::json;

/// Maximum size of the problems in an answer. gRPC escapes them into a header, of which clients take 8 KiB.
pub const MESSAGE_BYTES_MAX: usize = 2_200;

/// The settings of the translation. They correspond to the `otlp` section of Prometheus's configuration.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// Whether characters outside Prometheus's legacy set become `_`.
    pub escape_names: bool,
    /// Whether metric names get their unit, and `_total` or `_ratio`.
    pub add_suffixes: bool,
    /// The resource attributes that become labels of every series. `*` stands for all.
    pub promote_resource_attributes: &'a [String],
    /// Whether `target_info` also has the attributes that make up `job` and `instance`.
    pub keep_identifying_resource_attributes: bool,
    /// Whether the instrumentation scope becomes labels.
    pub promote_scope_metadata: bool,
    /// Whether histograms with explicit bounds become native histograms.
    pub convert_histograms_to_nhcb: bool,
    pub delta: DeltaPolicy,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Options {
            escape_names: true,
            add_suffixes: true,
            promote_resource_attributes: &[],
            keep_identifying_resource_attributes: false,
            promote_scope_metadata: false,
            convert_histograms_to_nhcb: false,
            delta: DeltaPolicy::Refuse,
        }
    }
}

/// The treatment of points with delta temporality.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeltaPolicy {
    Refuse,
    /// Set them aside in [`Export::deltas`].
    Sum,
    /// Store their values unchanged.
    Keep,
}

/// The results of decoding a request, besides its batch.
#[derive(Debug, Default)]
pub struct Export {
    /// Number of data points, including rejected ones.
    pub points: u64,
    pub deltas: deltas::Points,
}

/// The encoding of a request and of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Protobuf,
    Json,
}

impl Format {
    /// Parses `Content-Type`, which defaults to protobuf. Rejects other types with 415.
    pub fn of(content_type: Option<&str>) -> Result<Format, Refusal> {
        match exposition::media(content_type).to_ascii_lowercase().as_str() {
            "" | "application/x-protobuf" | "application/protobuf" => Ok(Format::Protobuf),
            "application/json" => Ok(Format::Json),
            other => Err(Refusal::new(
                415,
                format!(
                    "unsupported Content-Type {other:?}; send application/x-protobuf or application/json"
                ),
            )),
        }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Format::Protobuf => "application/x-protobuf",
            Format::Json => "application/json",
        }
    }

    /// Encodes the `ExportMetricsServiceResponse` to a request with this many `points`.
    ///
    /// The sink rejects samples, and one histogram point has several, so the reported number can be too high.
    pub fn response(self, stored: &Stored, points: u64) -> Vec<u8> {
        let message = stored.problems.text_within(MESSAGE_BYTES_MAX);
        let rejected = stored.problems.tallies().map(|(_, tally)| tally.rows).sum::<u64>().min(points);
        match self {
            Format::Protobuf if message.is_empty() => Vec::new(),
            Format::Json if message.is_empty() => b"{}".to_vec(),
            Format::Protobuf => {
                let (partial_success, mut response) = (number_and_text(rejected, &message), vec![0x0a]);
                varint::put(&mut response, partial_success.len() as u64);
                [response, partial_success].concat()
            }
            Format::Json => {
                let partial = json!({"rejectedDataPoints": rejected.to_string(), "errorMessage": message});
                json!({"partialSuccess": partial}).to_string().into()
            }
        }
    }

    /// Encodes a `google.rpc.Status`.
    pub fn status(self, code: u8, message: &str) -> Vec<u8> {
        match self {
            Format::Protobuf => number_and_text(code.into(), message),
            Format::Json => json!({"code": code, "message": message}).to_string().into(),
        }
    }
}

/// Encodes a message whose field 1 is a varint and whose field 2 is a string.
fn number_and_text(number: u64, text: &str) -> Vec<u8> {
    let mut message = vec![0x08];
    varint::put(&mut message, number);
    message.push(0x12);
    varint::put(&mut message, text.len() as u64);
    message.extend_from_slice(text.as_bytes());
    message
}

/// Decodes a decompressed request into `batch`, replacing its content.
pub fn decode(
    body: &[u8],
    format: Format,
    options: &Options,
    batch: &mut Batch,
    key: SeriesKey,
    limits: &Limits,
) -> Result<(Decoded, Export), Refusal> {
    match format {
        Format::Protobuf => request::decode(body, options, batch, key, limits),
        Format::Json => {
            let message = json::to_protobuf(&encoding::whole(body, None, limits)?, limits)?;
            request::decode(&message, options, batch, key, limits)
        }
    }
}

/// The reason why points are rejected.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("the name has no letter or digit")]
    MetricName,
    #[error("the attribute name {0} has no letter or digit")]
    AttributeName(String),
    #[error("the aggregation temporality is not set")]
    NoTemporality,
    #[error(
        "delta temporality is not accepted; set `otlp_delta: sum` on every node, or \
         OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE=cumulative at the sender"
    )]
    Delta,
    #[error("a point has no time")]
    NoTime,
    #[error("a point has no value")]
    NoValue,
    #[error("a bucket index is out of range")]
    BucketIndex,
    #[error(transparent)]
    Histogram(#[from] model::histogram::Invalid),
    #[error(transparent)]
    Limit(#[from] Exceeded),
    #[error("{1} in the attribute {0}")]
    Attribute(String, Exceeded),
    /// Rejects the whole request.
    #[error(transparent)]
    Request(#[from] Refusal),
}

impl From<Malformed> for Fault {
    fn from(malformed: Malformed) -> Fault {
        Fault::Request(malformed.into())
    }
}

/// Iterates over the payloads of the length-delimited fields whose key is `wanted`. Stop at the first error.
fn fields(mut message: Cursor<'_>, wanted: u32) -> impl Iterator<Item = Result<Cursor<'_>, Malformed>> {
    let mut next = move || {
        while !message.is_done() {
            match message.key()? {
                key if key == wanted => return message.message().map(Some),
                key => message.unknown(key, 1 << (wanted >> 3))?,
            }
        }
        Ok(None)
    };
    std::iter::from_fn(move || next().transpose())
}

/// Returns the payload of a singular length-delimited field, which is empty if the field is absent.
fn field(message: Cursor<'_>, wanted: u32) -> Result<Cursor<'_>, Malformed> {
    fields(message, wanted).try_fold(Cursor::new(&[]), |_, field| field)
}
