//! `POST /api/v1/read`: Prometheus remote read, for Prometheus or Thanos to evaluate queries over Sarsen's data.
//!
//! Clients that accept streamed responses get each series as it is read. Other clients get a single message, which must
//! be held in memory and so has the same limits as a query response.

use super::body::{self, Bounds};
use super::endpoint::{Context, Read};
use super::error::{ApiError, Kind};
use super::params::Params;
use super::pieces::{Answer, Content, PIECE_BYTES, Pieces};
use super::write;
use crate::app::App;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Request, StatusCode, header};
use axum::response::Response;
use database::{Error, Reader, Scan};
use ingest::remote_read::{self, Frames, Query, ResponseType, Results};
use model::Samples;
use std::sync::Arc;

/// Configuration key that limits the request size. A read request is the equivalent of a query's text.
const REQUEST_BYTES_MAX: &str = "limits.query_text_bytes_max";

/// Memory per sample: a timestamp and a value.
const SAMPLE_BYTES: u64 = 16;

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
    let (params, account) = (Params::of_url(&parts)?, Read::account(&app, &parts)?);
    let read = Read::new(app.clone(), parts, params, account.clone())?;
    let limits = &app.config.limits;
    let (bytes_max, rate_min) = (limits.query_text_bytes_max.0, limits.body_rate_min.0);
    let bounds = Bounds { bytes_max, key: REQUEST_BYTES_MAX, rate_min, account: &account, waits_in: None };
    let mut bytes = Vec::new();
    let memory = body::receive(&read.request.headers, body, &mut bytes, bounds).await?;
    let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
    read.respond(move |context, _| {
        let request = remote_read::Request::decode(&bytes, bytes_max, REQUEST_BYTES_MAX, context.account());
        drop((bytes, memory));
        let request = request.map_err(Error::from)?;
        let start = request.queries.iter().map(|query| query.range.min).min();
        let warning = start.and_then(|start| context.reader.approximation(start));
        let rolled_up = request.queries.iter().find_map(|query| {
            context.reader.rollup_warning(std::slice::from_ref(&query.matchers), query.range)
        });
        let warnings = warning.into_iter().chain(rolled_up);
        match request.response_type().map_err(Error::from)? {
            ResponseType::Samples => {
                let body = Content::Text(context.whole(samples(context, &request.queries)?)?);
                let mut answer = Answer::new("application/x-protobuf", body);
                answer.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("snappy"));
                Ok(answer.with_warnings(warnings))
            }
            ResponseType::StreamedXorChunks => {
                let stream = Stream { queries: request.queries, ..Stream::default() };
                Ok(Answer::new(STREAM, Content::Pieces(Box::new(stream))).with_warnings(warnings))
            }
        }
    })
    .await
}

/// Returns the scan for one query. Clients need the series in label order for merging.
fn scan(reader: &Reader, query: &Query) -> Scan {
    let series_max = reader.settings.query.series_max;
    let mut scan = Scan::new(std::slice::from_ref(&query.matchers), query.range, series_max, None);
    (scan.is_sorted, scan.labels_only) = (true, query.labels_only);
    scan
}

/// Adds `samples` to `held` and fails if the total exceeds `max`. Histograms are weighted by their memory size.
fn check(held: &mut u64, samples: &Samples, max: u64) -> Result<(), Error> {
    let histograms: usize = samples.histograms.iter().map(|(.., histogram)| histogram.memory()).sum();
    *held += samples.timestamps.len() as u64 + histograms as u64 / SAMPLE_BYTES;
    if *held > max {
        let what = "samples held in memory by one query";
        return Err(model::Error::Limit { what, key: "limits.query_samples_max", max, got: *held }.into());
    }
    Ok(())
}

/// Encodes the results of all queries as a single message.
fn samples(context: &Context, queries: &[Query]) -> Result<Vec<u8>, ApiError> {
    let reader = context.reader;
    let (mut results, mut samples, mut held) = (Results::default(), Samples::default(), 0);
    for query in queries {
        results.begin();
        let mut scan = scan(reader, query);
        scan.accepts_loss = true;
        while let Some(labels) = scan.next(reader, &mut samples)? {
            check(&mut held, &samples, reader.settings.query.samples_max)?;
            reader.check_held(held)?;
            context.reserve_answer(results.bytes() + samples.memory())?;
            results.push(&labels, &samples);
            context.check_answer(results.bytes())?;
        }
    }
    reader.count_query(held);
    // Finishing copies and compresses the message.
    context.reserve_answer(results.bytes() / 2 * 3)?;
    Ok(results.finish())
}

#[derive(Default)]
struct Stream {
    queries: Vec<Query>,
    /// Index of the query that is being read.
    current: usize,
    scan: Option<Scan>,
    samples: Samples,
}

impl Pieces for Stream {
    fn next(&mut self, reader: &Reader) -> Result<(Vec<u8>, bool), Error> {
        let (mut frames, mut memory) = (Frames::default(), reader.account().charge(0));
        while frames.0.len() < PIECE_BYTES
            && let Some(query) = self.queries.get(self.current)
        {
            let scan = self.scan.get_or_insert_with(|| scan(reader, query));
            if let Some(labels) = scan.next(reader, &mut self.samples)? {
                check(&mut 0, &self.samples, reader.settings.query.samples_max)?;
                memory.cover(frames.0.len() + 2 * self.samples.memory())?;
                frames.push(self.current, &labels, &self.samples);
            } else {
                (self.current, self.scan) = (self.current + 1, None);
            }
        }
        Ok((frames.0, self.current == self.queries.len()))
    }
}
