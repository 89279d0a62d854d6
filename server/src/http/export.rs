//! `GET /api/v1/export`: streams series and their samples as JSON lines, with no limit on the total size.

use super::endpoint::Read;
use super::error::ApiError;
use super::gzip;
use super::json::{Json, escaped_bytes_max, put_float};
use super::params::Params;
use super::pieces::{Answer, Content, PIECE_BYTES, Pieces};
use axum::response::Response;
use database::{Error, Export, Reader};
use model::{Account, Labels, Samples};

/// Maximum number of samples per line, because importers limit line length. `max_rows_per_line` can reduce it.
const ROWS: usize = 10_000;

/// Maximum length of a value and its timestamp.
const ROW_BYTES_MAX: usize = 48;

/// Streams the series that match any `match[]`, between `start` and `end`.
pub async fn export(read: Read) -> Result<Response, ApiError> {
    read.respond(|context, params| {
        let mut lines = Lines::new(params, context.account())?;
        let omission = lines.read_ahead(context.reader)?;
        let lines = Content::Pieces(Box::new(lines));
        let gzip_bytes_min = gzip::accepted(&context.request.headers).then_some(0);
        let warning = context.reader.approximation(params.lookup_range()?.min);
        let warning = warning
            .map(|text| format!("{text}; the field `summaries` has the rest, for an import into Sarsen"));
        let rolled_up = context.reader.rollup_warning(&params.selectors(context.account())?, params.lookup_range()?);
        let rolled_up = rolled_up.map(|text| format!("{text}; the series with the label __sarsen_rollup__ have their groups, for an import into Sarsen"));
        let warnings = warning.into_iter().chain(rolled_up).chain(omission);
        let answer = Answer::new("application/stream+json; charset=utf-8", lines).with_warnings(warnings);
        Ok(Answer { gzip_bytes_min, ..answer })
    })
    .await
}

/// An export in progress, formatted as JSON lines.
struct Lines {
    export: Export,
    rows_per_line: usize,
    samples: Samples,
    /// Number of native histogram samples skipped because the format cannot represent them.
    histograms_skipped: u64,
    /// The first piece, until it is sent.
    first: Option<(Vec<u8>, bool)>,
}

impl Pieces for Lines {
    fn next(&mut self, reader: &Reader) -> Result<(Vec<u8>, bool), Error> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        let mut json = Json::default();
        let mut memory = reader.account().charge(0);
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
            let summaries = self.export.summaries();
            let is_skipped = |time: i64| summaries.is_none_or(|summaries| time > summaries.horizon);
            self.histograms_skipped +=
                self.samples.histograms.iter().filter(|row| is_skipped(row.0)).count() as u64;
            let rows = self.samples.timestamps.len();
            let line_bytes = escaped_bytes_max(labels.as_bytes().len()) + 64;
            let summary_bytes = summaries.map_or(0, |summaries| line_bytes + 4 * summaries.rows.memory());
            memory.cover(
                json.0.len()
                    + summary_bytes
                    + ROW_BYTES_MAX * rows
                    + line_bytes * rows.div_ceil(self.rows_per_line),
            )?;
            self.write(&labels, &mut json);
        }
        Ok((json.0, false))
    }
}

impl Lines {
    fn new(params: &Params, account: &Account) -> Result<Lines, ApiError> {
        let selectors = params.selectors(account)?;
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
            first: None,
        })
    }

    /// Formats the first piece, and returns a warning unless the export is known to omit nothing. Headers cannot follow later.
    fn read_ahead(&mut self, reader: &Reader) -> Result<Option<String>, Error> {
        let (piece, is_last) = self.next(reader)?;
        self.first = Some((piece, is_last));
        let count = match (self.histograms_skipped, is_last) {
            (0, true) => return Ok(None),
            (0, false) => "any".to_owned(),
            (count, true) => count.to_string(),
            (count, false) => format!("at least {count}"),
        };
        Ok(Some(format!(
            "this format leaves out {count} native histograms; `sarsen import` copies them to another server"
        )))
    }

    fn write(&self, labels: &Labels, json: &mut Json) {
        let mut line = |timestamps: &[i64], values: &[f64], summaries: Option<&Samples>| {
            json.raw("{\"metric\":").labels(labels);
            json.raw(",\"values\":").list(values, |json, &value| put_value(json, value));
            json.raw(",\"timestamps\":").list(timestamps, |json, &at| {
                json.int(at);
            });
            if let Some(rows) = summaries {
                json.raw(",\"summaries\":\"").raw(&ingest::encode_summaries(rows)).raw("\"");
            }
            json.raw("}\n");
        };
        let (timestamps, values, mut from) = (&self.samples.timestamps, &self.samples.values, 0);
        if let Some(summaries) = self.export.summaries() {
            from = timestamps.partition_point(|time| *time <= summaries.horizon);
            line(&timestamps[..from], &values[..from], Some(&summaries.rows));
        }
        for (timestamps, values) in
            timestamps[from..].chunks(self.rows_per_line).zip(values[from..].chunks(self.rows_per_line))
        {
            line(timestamps, values, None);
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
