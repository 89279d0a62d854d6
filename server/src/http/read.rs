//! `POST /api/v1/read`: Prometheus remote read, for Prometheus or Thanos to evaluate queries over Sarsen's data.
//!
//! Clients that accept streamed responses get each series as it is read. Other clients get a single message, which must
//! be held in memory and so has the same limits as a query response.

use super::Rejected;
use super::body::{self, Bounds};
use super::endpoint::{Context, Read};
use super::error::{ApiError, Kind};
use super::params::Params;
use super::pieces::{PIECE_BYTES, Pieces};
use super::write;
use crate::app::App;
use crate::node::{SAMPLE_BYTES, query_options};
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use ingest::remote_read::{self, Frames, Query, ResponseType, Results};
use model::{Error, Labels, Samples, Selection, SeriesSet, Source, TimeRange};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Configuration key that limits the request size. A read request is the equivalent of a query's text.
const REQUEST_BYTES_MAX: &str = "limits.query_text_bytes_max";

const STREAM: &str = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";

/// Responds with the series that match each query in the request.
pub async fn remote_read(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    begin(app, request).await.unwrap_or_else(|mut error| {
        // Remote read clients do not know 422 and show the body verbatim, so send 400 and plain text.
        if error.kind == Kind::Execution {
            error.status = Some(StatusCode::BAD_REQUEST);
        }
        write::answer(None, Err(error.into()))
    })
}

async fn begin(app: Arc<App>, request: Request<Body>) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let params = Params::of_url(&parts);
    let read = Read::new(app.clone(), parts, params)?;
    let limits = &app.config.limits;
    let bytes_max = limits.query_text_bytes_max.0;
    let bounds = Bounds { bytes_max, key: REQUEST_BYTES_MAX, rate_min: limits.body_rate_min.0, memory: None };
    let mut bytes = Vec::new();
    body::receive(&read.request.headers, body, &mut bytes, bounds).await?;
    let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
    let request = remote_read::Request::decode(&bytes, bytes_max, REQUEST_BYTES_MAX).map_err(refused)?;
    let response_type = request.response_type().map_err(refused)?;
    match response_type {
        ResponseType::Samples => {
            let body = read.evaluate(move |context, _| samples(context, &request.queries)).await?;
            let headers = [
                (header::CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf")),
                (header::CONTENT_ENCODING, HeaderValue::from_static("snappy")),
            ];
            Ok((headers, body).into_response())
        }
        ResponseType::StreamedXorChunks => {
            let stream = Stream::new(&app, request.queries);
            let mut response = read.stream(None, stream).await?;
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(STREAM));
            Ok(response)
        }
    }
}

fn refused(refusal: ingest::Refusal) -> ApiError {
    ApiError { rejected: refusal.limit.map(Rejected::by), ..ApiError::bad_data(refusal.message) }
}

/// The series selected by one query.
struct Found {
    /// Index of the query in the request.
    query: usize,
    range: TimeRange,
    labels_only: bool,
    set: Box<dyn SeriesSet>,
    /// Unread series in descending label order. They are popped in ascending order, which clients need for merging.
    left: Vec<(Labels, usize)>,
}

impl Found {
    fn select(source: &dyn Source, place: usize, query: &Query, series_max: usize) -> Result<Found, Error> {
        let Query { range, matchers, labels_only } = query;
        let selection = Selection { matchers: matchers.clone(), range: *range, series_max, shards: None };
        let set = source.select(&selection)?;
        for warning in set.warnings() {
            tracing::warn!("remote read has no place for this warning: {warning}");
        }
        let mut left: Vec<(Labels, usize)> = (0..set.len()).map(|index| (set.labels(index), index)).collect();
        left.sort_unstable_by(|a, b| b.cmp(a));
        Ok(Found { query: place, range: *range, labels_only: *labels_only, set, left })
    }

    /// Reads the next series into `samples` and returns its labels, or `None` at the end.
    fn read_next(&mut self, samples: &mut Samples) -> Result<Option<Labels>, Error> {
        while let Some((labels, index)) = self.left.pop() {
            samples.clear();
            if self.labels_only {
                return Ok(Some(labels));
            }
            self.set.read(index, self.range, samples)?;
            if !samples.is_empty() {
                return Ok(Some(labels));
            }
        }
        Ok(None)
    }
}

/// Adds `samples` to `held` and fails if the total exceeds `max`. Histograms are weighted by their memory size.
fn check(held: &mut u64, samples: &Samples, max: u64) -> Result<(), Error> {
    let histograms: usize = samples.histograms.iter().map(|(.., histogram)| histogram.memory()).sum();
    *held += samples.timestamps.len() as u64 + histograms as u64 / SAMPLE_BYTES;
    if *held > max {
        let what = "samples held in memory by one query";
        return Err(Error::Limit { what, key: "limits.query_samples_max", max, got: *held });
    }
    Ok(())
}

/// Encodes the results of all queries as a single message.
fn samples(context: &Context, queries: &[Query]) -> Result<Vec<u8>, ApiError> {
    let options = query_options(&context.app.config);
    let once = || {
        let (mut results, mut samples, mut held) = (Results::default(), Samples::default(), 0);
        for (place, query) in queries.iter().enumerate() {
            results.begin();
            let mut found = Found::select(context.source, place, query, options.series_max)?;
            while let Some(labels) = found.read_next(&mut samples)? {
                if context.cancel.load(Ordering::Relaxed) {
                    return Err(Error::Canceled);
                }
                check(&mut held, &samples, options.samples_max)?;
                results.push(&labels, &samples);
                context.check_answer(results.bytes())?;
            }
        }
        context.app.metrics.query(held, context.queued);
        Ok(results.finish())
    };
    match once() {
        // The damage is now recorded, so a retry reads from other replicas.
        Err(Error::Corrupt { .. }) => Ok(once()?),
        done => Ok(done?),
    }
}

/// State of a streamed remote read response.
struct Stream {
    /// Stack of the remaining queries, each with its index in the request.
    queries: Vec<(usize, Query)>,
    open: Option<Found>,
    samples: Samples,
    series_max: usize,
    samples_max: u64,
}

impl Stream {
    fn new(app: &App, queries: Vec<Query>) -> Stream {
        let options = query_options(&app.config);
        Stream {
            queries: queries.into_iter().enumerate().rev().collect(),
            open: None,
            samples: Samples::default(),
            series_max: options.series_max,
            samples_max: options.samples_max,
        }
    }
}

impl Pieces for Stream {
    const NAME: &str = "a remote read";

    fn next(&mut self, source: &dyn Source) -> Result<Vec<u8>, Error> {
        let mut frames = Frames::default();
        while frames.0.len() < PIECE_BYTES {
            if let Some(found) = &mut self.open {
                match found.read_next(&mut self.samples)? {
                    Some(labels) => {
                        check(&mut 0, &self.samples, self.samples_max)?;
                        frames.push(found.query, &labels, &self.samples);
                    }
                    None => self.open = None,
                }
            } else if let Some((place, query)) = self.queries.pop() {
                self.open = Some(Found::select(source, place, &query, self.series_max)?);
            } else {
                break;
            }
        }
        Ok(frames.0)
    }

    fn is_done(&self) -> bool {
        self.queries.is_empty() && self.open.is_none()
    }
}
