//! Import endpoints for Prometheus's exposition formats and for JSON lines.
//!
//! Lines are stored as they arrive, so the size of a body is unlimited. An error therefore says how much was stored.

use super::body::Incoming;
use super::params::Params;
use super::warning::Warning;
use super::write::{self, Failure, RequestWriter, answer, answer_with, text};
use crate::app::App;
use crate::memory::reserve_body;
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Request, header};
use axum::response::Response;
use database::{Error, Origin, Rows};
use ingest::compression::{Compression, Decompressor};
use ingest::{Import, Stored, exposition};
use model::{Batch, Reservation, Timestamp};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Size above which text is not decoded between other requests. Extra labels can make every short line expensive.
const LARGE_BYTES: u64 = 4 << 10;

/// Maximum time that an import keeps retrying one batch while the node is busy.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

/// `POST /api/v1/import/prometheus`: imports text, OpenMetrics or protobuf, optionally compressed.
pub async fn prometheus(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    import_exposition(&app, request, Vec::new(), None).await
}

pub(super) fn exposition_params() -> Vec<&'static str> {
    [&["timestamp", "timestamp_unit"][..], &write::PARAMS].concat()
}

/// Stores a body in a Prometheus exposition format, with `labels` on every series, followed by the lines in `trailer`.
pub(super) async fn import_exposition(
    app: &Arc<App>,
    request: Request<Body>,
    labels: Vec<(String, String)>,
    trailer: Option<String>,
) -> Response {
    let (parts, body) = request.into_parts();
    let begin = || {
        let params = Params::of_url(&parts)?;
        let writer = RequestWriter::open(app, &parts, &params, &exposition_params(), labels)?;
        let mut options =
            exposition::Options { default_timestamp: crate::time::now().0, ..Default::default() };
        options.timestamp(params.get("timestamp"), params.get("timestamp_unit"))?;
        let assigned_time = Some(Timestamp(options.default_timestamp));
        let mut upload = Upload::new(app, writer, |extra_labels, limits| {
            let content_type = text(&parts.headers, header::CONTENT_TYPE);
            Import::exposition(content_type, exposition::Options { extra_labels, ..options }, limits)
        });
        upload.import.trailer = trailer;
        Ok(Upload { assigned_time, is_text: true, ..upload })
    };
    run(begin(), &parts, body).await
}

/// `POST /api/v1/import`: imports JSON lines, optionally compressed.
pub async fn lines(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    let (parts, body) = request.into_parts();
    let writer = Params::of_url(&parts)
        .and_then(|params| RequestWriter::open(&app, &parts, &params, &write::PARAMS, Vec::new()));
    let upload = writer.map(|writer| Upload::new(&app, writer, Import::json_lines));
    run(upload.map_err(Failure::Api), &parts, body).await
}

/// Receives and stores the body, and responds with the outcome.
async fn run(upload: Result<Upload<'_>, Failure>, request: &Parts, body: Body) -> Response {
    let mut upload = match upload {
        Ok(upload) => upload,
        Err(failure) => return answer(None, Err(failure)),
    };
    let outcome = upload.receive(&request.headers, body).await;
    if upload.import.has_bare_nan() {
        let text = "a bare NaN is stored as a stale marker, which ends its series; for the value NaN, put it in quotes";
        Warning::of(&request.extensions).set("bare_nan", text.to_owned());
    }
    let Upload { stored, lines, .. } = upload;
    let rejected: u64 = stored.problems.tallies().map(|(_, tally)| tally.rows).sum();
    if outcome.is_ok()
        && stored.problems.is_empty()
        && stored.written.samples == 0
        && stored.written.histograms == 0
    {
        Warning::of(&request.extensions).set("no_samples", "the import stored no samples".to_owned());
    }
    let counts = format!("samples stored: {}, rejected: {rejected}", stored.written.samples);
    match outcome {
        Ok(()) => answer_with(None, Ok(stored), &format!("\n{counts}")),
        Err(failure) if lines == 0 => answer(None, Err(failure)),
        Err(failure) => {
            let problems = stored.problems.text();
            let note = format!(
                "\nthe import stopped after line {lines} ({counts}); sending it again is safe\n{problems}"
            );
            answer_with(None, Err(failure), &note)
        }
    }
}

struct Upload<'a> {
    app: &'a App,
    writer: RequestWriter<'a>,
    import: Import,
    /// The timestamp of samples that have none.
    assigned_time: Option<Timestamp>,
    /// Whether the body is in a Prometheus exposition format. Such bodies may be buffered whole, and mostly come from
    /// clients with short timeouts.
    is_text: bool,
    /// Memory of the buffered text.
    memory: Reservation,
    stored: Stored,
    /// Number of lines whose samples are in `stored`.
    lines: u64,
}

impl<'a> Upload<'a> {
    /// Starts an upload. The callback `import` creates the decoder, which adds the request's extra labels while it
    /// parses.
    fn new(
        app: &'a App,
        mut writer: RequestWriter<'a>,
        import: impl FnOnce(Vec<(String, String)>, ingest::Limits) -> Import,
    ) -> Upload<'a> {
        let import = import(std::mem::take(&mut writer.ticket.scope.labels), writer.db.env.settings().ingest);
        let (memory, stored) = (writer.ticket.scope.account.charge(0), Stored::nothing());
        Upload { app, writer, import, assigned_time: None, is_text: false, memory, stored, lines: 0 }
    }

    async fn receive(&mut self, headers: &HeaderMap, body: Body) -> Result<(), Failure> {
        let declared = Compression::declared(text(headers, header::CONTENT_ENCODING))?;
        let mut incoming = Incoming::new(body, self.app.config.limits.body_rate_min.0);
        let mut pending = Vec::new();
        while pending.len() < Compression::MAGIC_BYTES
            && let Some(bytes) = incoming.next().await?
        {
            pending.extend_from_slice(&bytes);
        }
        match Compression::detect(&pending).or(declared) {
            Some(compression) => {
                let limits = ingest::Limits {
                    account: self.writer.ticket.scope.account.nested(),
                    ..self.writer.db.env.settings().ingest
                };
                self.decompress(Decompressor::new(compression, &limits), pending, incoming).await?
            }
            None => {
                self.take(&std::mem::take(&mut pending), 0).await?;
                while let Some(bytes) = incoming.next().await? {
                    self.take(&bytes, 0).await?;
                }
            }
        }
        self.import.push(&[])?;
        self.store_pieces().await
    }

    /// Stores a compressed body, whose first bytes are `pending`.
    async fn decompress(
        &mut self,
        mut decompressor: Decompressor,
        mut pending: Vec<u8>,
        mut incoming: Incoming,
    ) -> Result<(), Failure> {
        let mut is_end = false;
        loop {
            let (mut input, mut output) = (pending.as_slice(), Vec::new());
            while decompressor.step(&mut input, is_end, &mut output)? {
                self.take(&std::mem::take(&mut output), pending.len() + decompressor.memory()).await?;
            }
            if is_end {
                return Ok(());
            }
            pending.drain(..pending.len() - input.len());
            self.take(&[], pending.len() + decompressor.memory()).await?;
            match incoming.next().await? {
                Some(bytes) => pending.extend_from_slice(&bytes),
                None => is_end = true,
            }
        }
    }

    /// Buffers decompressed bytes, and stores each batch of lines that is now complete. `other_memory` is that of the
    /// decompression.
    async fn take(&mut self, bytes: &[u8], other_memory: usize) -> Result<(), Failure> {
        if !bytes.is_empty() {
            self.import.push(bytes)?;
        }
        let memory = self.import.memory() + other_memory;
        reserve_body(&self.app.resources, &mut self.memory, memory as u64).await?;
        self.store_pieces().await
    }

    async fn store_pieces(&mut self) -> Result<(), Failure> {
        while self.import.advance()? {
            let stored = self.store().await?;
            self.stored.add(stored);
            self.lines = self.import.lines();
            // Storing a batch without samples never yields, so many such batches in a row would block the runtime's
            // thread.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Stores the current batch of lines, retrying while the node is busy. Failing instead would force the sender to
    /// restart a long upload.
    async fn store(&mut self) -> Result<Stored, Failure> {
        let is_short_text = self.is_text && self.lines == 0 && self.import.is_last();
        let until = Instant::now() + if is_short_text { Duration::ZERO } else { RETRY_TIMEOUT };
        if !self.is_text {
            self.writer.ticket.origin =
                if self.import.has_summaries() { Origin::Summaries } else { Origin::Import };
        }
        loop {
            let is_large = self.memory.bytes() > LARGE_BYTES;
            let fill = &mut |rows: &mut Batch, key, limits: &ingest::Limits| {
                self.import.decode_within(rows, key, limits)
            };
            let RequestWriter { db, ticket, .. } = &mut self.writer;
            db.writes.renew(ticket);
            let assigned_time = self.assigned_time;
            let outcome = db
                .writes
                .write(ticket, Rows { batch: &mut Arc::default(), fill, assigned_time, is_large, program: 0 })
                .await;
            let delay_s = match &outcome {
                Err(Error::Data(model::Error::Busy(cause))) => Some(cause.retry_after_s()),
                outcome => outcome.as_ref().err().and_then(Error::throttled_s),
            };
            match delay_s.map(|seconds| Duration::from_secs(seconds.into())) {
                Some(delay) if Instant::now() + delay < until => tokio::time::sleep(delay).await,
                _ => {
                    let stored = outcome?;
                    self.writer.progress.stored(&stored);
                    return Ok(stored);
                }
            }
        }
    }
}
