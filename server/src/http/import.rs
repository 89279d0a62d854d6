//! Import endpoints for Prometheus's exposition formats and for JSON lines.

use super::body::Incoming;
use super::write::{Failure, Way, answer, respond, take, text};
use super::{params::Params, target};
use crate::app::App;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Request, header};
use axum::response::Response;
use flate2::write::MultiGzDecoder;
use ingest::json_lines::{self, Lines, Pieces};
use ingest::store::Decoded;
use ingest::{Refusal, Reply, Stored, exposition};
use model::{Batch, Timestamp};
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Amount of buffered text at which a JSON lines import stores a batch.
const PIECE_BYTES: usize = 1 << 20;

/// Maximum input bytes to decompress at once. Files compress by about 100 times at best, so this yields a few pieces.
const COMPRESSED_BYTES: usize = 16 << 10;

/// Maximum time that an import keeps retrying one batch while the node is busy.
const PATIENCE: Duration = Duration::from_secs(120);

/// `POST /api/v1/import/prometheus`: imports text, OpenMetrics or protobuf, optionally gzipped. Parameters: `timestamp`
/// (the default for lines without one), `timestamp_unit` (`s` or `ms`) and `extra_label=name=value` (for every series).
pub async fn prometheus(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    match text_options(target::query(request.extensions(), request.uri())) {
        Ok(options) => answer(None, exposed(&app, request, options, None).await),
        Err(refusal) => respond(Reply::refused(None, &refusal)),
    }
}

/// Stores a body in a Prometheus exposition format, followed by the text lines in `and`. The body may be empty if `and`
/// is given.
pub(super) async fn exposed(
    app: &Arc<App>,
    request: Request<Body>,
    options: exposition::Options,
    and: Option<String>,
) -> Result<Stored, Failure> {
    let headers = request.headers();
    let gzip = is_gzip(headers).map_err(Failure::Refused)?;
    let kind = text(headers, header::CONTENT_TYPE).map(str::to_string);
    let (limits, stamped) = (app.ingest(), Some(Timestamp(options.default_timestamp)));
    let decode = |body: &[u8], batch: &mut Batch, key| {
        batch.bytes.clear();
        // Detect gzip by its magic bytes, in case the sender omitted `Content-Encoding`.
        let plain = if gzip || body.starts_with(b"\x1f\x8b") { Some(gunzip(body, &limits)?) } else { None };
        let body = plain.as_deref().unwrap_or(body);
        let decoded = match &and {
            Some(_) if body.is_empty() => Decoded::default(),
            _ => exposition::import(body, kind.as_deref(), &options, batch, key, &limits)?,
        };
        if let Some(lines) = &and {
            exposition::parse(lines.as_bytes(), exposition::Format::Text, &options, batch, key, &limits)?;
        }
        Ok(decoded)
    };
    take(app, request, stamped, decode).await
}

fn text_options(query: &str) -> Result<exposition::Options, Refusal> {
    let params = Params::new(query, b"");
    let mut options =
        exposition::Options { default_timestamp: crate::time::now().0, ..exposition::Options::default() };
    options.timestamp(params.get("timestamp"), params.get("timestamp_unit"))?;
    params.all("extra_label").try_for_each(|label| options.extra_label(label))?;
    Ok(options)
}

/// `POST /api/v1/import`: imports JSON lines, optionally gzipped. Lines are stored as they arrive, so the body size is
/// unlimited. `extra_label=name=value` adds a label to every series.
pub async fn lines(State(app): State<Arc<App>>, request: Request<Body>) -> Response {
    answer(None, import_lines(&app, request).await)
}

async fn import_lines(app: &Arc<App>, request: Request<Body>) -> Result<Stored, Failure> {
    let (parts, body) = request.into_parts();
    let mut options = exposition::Options::default();
    let params = Params::new(target::query(&parts.extensions, &parts.uri), b"");
    params.all("extra_label").try_for_each(|label| options.extra_label(label)).map_err(Failure::Refused)?;
    let limits = app.ingest();
    let way = Way::open(app, &parts)?;
    let mut incoming = Incoming::new(body, app.config.limits.body_rate_min.0);
    let mut plain = Plain::new(is_gzip(&parts.headers).map_err(Failure::Refused)?);
    let mut pieces = Pieces::new(limits.line_bytes_max);
    let (mut batch, mut all) = (Arc::new(Batch::default()), Stored::nothing());
    loop {
        let came = incoming.next().await?;
        let is_end = came.is_none();
        let came = came.unwrap_or_default();
        for bytes in came.chunks(COMPRESSED_BYTES).chain(is_end.then_some(&[][..])) {
            plain.read(bytes, |text| pieces.push(text)).map_err(Failure::Refused)?;
            if pieces.waiting() < PIECE_BYTES && !is_end {
                continue;
            }
            let lines = pieces.take(is_end).map_err(Failure::Refused)?;
            all.add(store(&way, &mut batch, &lines, &options, &limits).await?);
        }
        if is_end {
            return Ok(all);
        }
    }
}

/// Stores `lines`, retrying while the node is busy. Failing instead would force the sender to restart a long upload.
async fn store(
    way: &Way<'_>,
    batch: &mut Arc<Batch>,
    lines: &Lines,
    options: &exposition::Options,
    limits: &ingest::Limits,
) -> Result<Stored, Failure> {
    let until = Instant::now() + PATIENCE;
    loop {
        let decode = |rows: &mut Batch, key| {
            rows.bytes.clear();
            json_lines::decode(lines, &options.extra_labels, rows, key, limits)
        };
        match way.store(batch, None, decode).await {
            Err(Failure::Sink(model::Error::Busy { retry_after_s, .. }))
                if Instant::now() + Duration::from_secs(retry_after_s.into()) < until =>
            {
                tokio::time::sleep(Duration::from_secs(retry_after_s.into())).await;
            }
            outcome => return outcome,
        }
    }
}

/// Returns whether `Content-Encoding` is gzip. Rejects other compressions with 415.
fn is_gzip(headers: &HeaderMap) -> Result<bool, Refusal> {
    match text(headers, header::CONTENT_ENCODING).map(str::trim) {
        None | Some("" | "identity") => Ok(false),
        Some(coding) if coding.eq_ignore_ascii_case("gzip") => Ok(true),
        Some(other) => {
            let message = format!("{other} encoding (compression) is not accepted here; only gzip is");
            Err(Refusal::new(415, message))
        }
    }
}

/// Decompresses `body`, stopping at the size or ratio limit so that a decompression bomb cannot exhaust memory.
fn gunzip(body: &[u8], limits: &ingest::Limits) -> Result<Vec<u8>, Refusal> {
    let by_ratio = body.len().saturating_mul(limits.decoded_ratio_max);
    let (max, key) = if by_ratio < limits.decoded_bytes_max {
        (by_ratio, ingest::limits::DECODED_RATIO_MAX)
    } else {
        (limits.decoded_bytes_max, ingest::limits::DECODED_BYTES_MAX)
    };
    let mut plain = Vec::new();
    let mut decoder = flate2::read::MultiGzDecoder::new(body).take(max as u64 + 1);
    decoder.read_to_end(&mut plain).map_err(not_gzip)?;
    if plain.len() > max {
        let message =
            format!("the body decompresses to more than {max} bytes; send smaller requests or raise `{key}`");
        return Err(Refusal { status: 413, message, limit: Some(key) });
    }
    Ok(plain)
}

fn not_gzip(error: std::io::Error) -> Refusal {
    Refusal::new(400, format!("the body is not gzip: {error}"))
}

/// Decoder for a stream that may be gzipped.
enum Plain {
    /// No gzip encoding was declared, and no bytes have arrived yet to detect it from.
    Unknown,
    As,
    Gzip(Box<MultiGzDecoder<Vec<u8>>>),
}

impl Plain {
    fn new(is_gzip: bool) -> Plain {
        if is_gzip { Plain::Gzip(Box::new(MultiGzDecoder::new(Vec::new()))) } else { Plain::Unknown }
    }

    /// Decodes `bytes` and passes the output to `each`. An empty slice marks the end of the stream, for both.
    fn read(
        &mut self,
        bytes: &[u8],
        mut each: impl FnMut(&[u8]) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        if matches!(self, Plain::Unknown) && !bytes.is_empty() {
            // Detect gzip by its first magic byte, in case the sender omitted `Content-Encoding`.
            *self = if bytes[0] == 0x1f { Plain::new(true) } else { Plain::As };
        }
        match self {
            Plain::Gzip(decoder) if bytes.is_empty() => {
                decoder.try_finish().map_err(not_gzip)?;
                let text = std::mem::take(decoder.get_mut());
                if !text.is_empty() {
                    each(&text)?;
                }
                each(&[])
            }
            Plain::Gzip(decoder) => {
                decoder.write_all(bytes).map_err(not_gzip)?;
                let text = std::mem::take(decoder.get_mut());
                if text.is_empty() { Ok(()) } else { each(&text) }
            }
            Plain::Unknown | Plain::As => each(bytes),
        }
    }
}
