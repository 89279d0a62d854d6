//! `GET /api/v1/export`: streams series and their samples as JSON lines, with no limit on the total size.

use super::endpoint::Read;
use super::error::ApiError;
use super::gzip;
use super::json::{Json, put_float};
use super::params::Params;
use super::pieces::{PIECE_BYTES, Pieces};
use axum::http::{HeaderValue, header};
use axum::response::Response;
use database::{Error, Export, Reader};
use model::{Labels, Samples};

/// Maximum number of samples per line, because importers limit line length. `max_rows_per_line` can reduce it.
const ROWS: usize = 10_000;

/// Streams the series that match any `match[]`, between `start` and `end`.
pub async fn export(read: Read) -> Result<Response, ApiError> {
    let lines = Lines::new(&read.params)?;
    let gzip = gzip::accepted(&read.request.headers).then(gzip::Stream::default);
    let is_gzip = gzip.is_some();
    let mut response = read.stream(gzip, lines).await?;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/stream+json; charset=utf-8"));
    if is_gzip {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

/// An export in progress, formatted as JSON lines.
struct Lines {
    export: Export,
    rows_per_line: usize,
    samples: Samples,
    /// Number of native histogram samples skipped because the format cannot represent them.
    histograms_skipped: u64,
}

impl Pieces for Lines {
    const NAME: &str = "an export";

    fn next(&mut self, reader: &Reader) -> Result<(Vec<u8>, bool), Error> {
        let mut json = Json::default();
        while json.0.len() < PIECE_BYTES {
            let Some(labels) = self.export.next(reader, &mut self.samples)? else {
                if let histograms @ 1.. = self.histograms_skipped {
                    tracing::warn!(
                        histograms,
                        "an export skipped native histograms, which its format cannot represent"
                    );
                }
                return Ok((json.0, true));
            };
            self.histograms_skipped += self.samples.histograms.len() as u64;
            self.write(&labels, &mut json);
        }
        Ok((json.0, false))
    }
}

impl Lines {
    fn new(params: &Params) -> Result<Lines, ApiError> {
        let selectors = params.selectors()?;
        if selectors.is_empty() {
            return Err(ApiError::bad_data("no match[] parameter provided"));
        }
        if let Some(format) = params.get("format") {
            let text = format!("{format:?} is not supported; omit `format` to get JSON lines");
            return Err(ApiError::parameter("format", text));
        }
        let rows =
            params.int("max_rows_per_line").map_err(|text| ApiError::parameter("max_rows_per_line", text))?;
        let rows = rows.and_then(|rows| usize::try_from(rows).ok()).filter(|&rows| rows > 0);
        Ok(Lines {
            export: Export::new(selectors, params.lookup_range()?),
            rows_per_line: rows.unwrap_or(ROWS).min(ROWS),
            samples: Samples::default(),
            histograms_skipped: 0,
        })
    }

    fn write(&self, labels: &Labels, json: &mut Json) {
        let (timestamps, values) = (&self.samples.timestamps, &self.samples.values);
        for (timestamps, values) in
            timestamps.chunks(self.rows_per_line).zip(values.chunks(self.rows_per_line))
        {
            json.raw("{\"metric\":").labels(labels);
            json.raw(",\"values\":").list(values, |json, &value| put_value(json, value));
            json.raw(",\"timestamps\":").list(timestamps, |json, &at| {
                json.int(at);
            });
            json.raw("}\n");
        }
    }
}

/// Appends a value as importers expect it: `null` for a stale marker, and a string for NaN and the infinities.
fn put_value(json: &mut Json, value: f64) {
    match value {
        _ if model::value::is_stale(value) => json.raw("null"),
        f64::INFINITY => json.raw("\"Infinity\""),
        f64::NEG_INFINITY => json.raw("\"-Infinity\""),
        _ if value.is_nan() => json.raw("\"NaN\""),
        _ => {
            put_float(&mut json.0, value);
            json
        }
    };
}
