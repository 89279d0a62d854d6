//! `GET /api/v1/export`: streams series and their samples as JSON lines, with no limit on the total size.
//!
//! The time range is halved until each part is empty or at most a day long, and each remaining part is read one shard
//! at a time. Memory therefore does not grow with the range, and long empty ranges are cheap. The query permit is
//! released between response pieces.

use super::endpoint::Read;
use super::error::ApiError;
use super::gzip;
use super::json::{Json, put_float};
use super::params::Params;
use super::pieces::{PIECE_BYTES, Pieces};
use axum::http::{HeaderValue, header};
use axum::response::Response;
use model::{Error, Matcher, Samples, Selection, SeriesId, SeriesSet, ShardSet, Source, TimeRange};
use std::collections::HashSet;

/// Maximum time range that is read from a shard at once.
const WINDOW_MS: i64 = 24 * 3600 * 1000;

/// Maximum number of samples per line, because importers limit line length. `max_rows_per_line` can reduce it.
const ROWS: usize = 10_000;

/// Streams the series that match any `match[]`, between `start` and `end`.
pub async fn export(read: Read) -> Result<Response, ApiError> {
    let export = Export::new(&read.params, read.app.database()?.cluster.view().shards())?;
    let gzip = gzip::accepted(&read.request.headers).then(gzip::Stream::default);
    let is_gzip = gzip.is_some();
    let mut response = read.stream(gzip, export).await?;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/stream+json; charset=utf-8"));
    if is_gzip {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

/// State of an export in progress.
struct Export {
    selectors: Vec<Vec<Matcher>>,
    rows_per_line: usize,
    /// Stack of the parts that remain to be exported.
    parts: Vec<ShardSpan>,
    /// The part currently being read.
    open: Option<Open>,
    samples: Samples,
    /// Number of native histogram samples skipped because the format cannot represent them.
    histograms_left_out: u64,
}

impl Pieces for Export {
    const NAME: &str = "an export";

    fn next(&mut self, source: &dyn Source) -> Result<Vec<u8>, Error> {
        let mut json = Json::default();
        self.write(source, &mut json)?;
        Ok(json.0)
    }

    fn is_done(&self) -> bool {
        self.parts.is_empty() && self.open.is_none()
    }
}

/// One part of an export: a time range on a set of shards.
struct ShardSpan {
    range: TimeRange,
    shards: ShardSet,
}

/// Read position within one part, which has one series set per selector.
struct Open {
    range: TimeRange,
    sets: Vec<Box<dyn SeriesSet>>,
    /// Index of the next series in the last set.
    next: usize,
    /// Series already written, to remove duplicates when there are several selectors.
    written: HashSet<SeriesId>,
}

impl Export {
    fn new(params: &Params, shards: u32) -> Result<Export, ApiError> {
        let selectors = params.selectors()?;
        if selectors.is_empty() {
            return Err(ApiError::bad_data("no match[] parameter provided"));
        }
        if let Some(format) = params.get("format") {
            let text = format!("{format:?} is not written here; without `format` the answer is JSON lines");
            return Err(ApiError::parameter("format", text));
        }
        let rows =
            params.int("max_rows_per_line").map_err(|text| ApiError::parameter("max_rows_per_line", text))?;
        let rows = rows.and_then(|rows| usize::try_from(rows).ok()).filter(|&rows| rows > 0);
        let range = params.lookup_range()?;
        let parts = vec![ShardSpan { range, shards: ShardSet::all(shards) }];
        Ok(Export {
            selectors,
            rows_per_line: rows.unwrap_or(ROWS).min(ROWS),
            parts: if range.min <= range.max { parts } else { Vec::new() },
            open: None,
            samples: Samples::default(),
            histograms_left_out: 0,
        })
    }

    /// Appends lines until `json` holds a full piece or the export is complete.
    fn write(&mut self, source: &dyn Source, json: &mut Json) -> Result<(), Error> {
        while json.0.len() < PIECE_BYTES {
            if let Some(mut open) = self.open.take() {
                if self.write_next(&mut open, json)? {
                    self.open = Some(open);
                }
                continue;
            }
            let Some(ShardSpan { range, shards }) = self.parts.pop() else { break };
            if range.max.0.saturating_sub(range.min.0) >= WINDOW_MS {
                if self.has_any(source, range)? {
                    let middle = range.min.0.midpoint(range.max.0);
                    let (early, late) =
                        (TimeRange::new(range.min.0, middle), TimeRange::new(middle + 1, range.max.0));
                    self.parts.push(ShardSpan { range: late, shards: shards.clone() });
                    self.parts.push(ShardSpan { range: early, shards });
                }
            } else if shards.len() > 1 {
                let one = |shard| ShardSpan { range, shards: ShardSet::from_iter([shard]) };
                self.parts.extend(shards.iter().map(one));
            } else {
                let selections = self.selections(range, usize::MAX, Some(shards));
                let sets = source.select_all(&selections)?;
                self.open = Some(Open { range, sets, next: 0, written: HashSet::new() });
            }
        }
        if self.is_done() && self.histograms_left_out > 0 {
            let histograms = self.histograms_left_out;
            tracing::warn!(histograms, "an export has no native histograms: its format has none");
        }
        Ok(())
    }

    fn selections(&self, range: TimeRange, series_max: usize, shards: Option<ShardSet>) -> Vec<Selection> {
        let of = |matchers: &Vec<Matcher>| Selection {
            matchers: matchers.clone(),
            range,
            series_max,
            shards: shards.clone(),
        };
        self.selectors.iter().map(of).collect()
    }

    /// Returns whether `range` may contain matching samples.
    fn has_any(&self, source: &dyn Source, range: TimeRange) -> Result<bool, Error> {
        for selection in self.selections(range, 1, None) {
            match source.select(&selection) {
                Ok(set) if set.is_empty() => {}
                // Exceeding the limit of one series also shows that there is data.
                Ok(_) | Err(Error::Limit { .. }) => return Ok(true),
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Advances `open` by one series and writes that series. Returns false when the part is exhausted.
    fn write_next(&mut self, open: &mut Open, json: &mut Json) -> Result<bool, Error> {
        let Some(set) = open.sets.last() else { return Ok(false) };
        if open.next == set.len() {
            open.sets.pop();
            open.next = 0;
            return Ok(true);
        }
        let index = open.next;
        open.next += 1;
        if self.selectors.len() > 1 && !open.written.insert(set.id(index)) {
            return Ok(true);
        }
        set.read(index, open.range, &mut self.samples)?;
        self.histograms_left_out += self.samples.histograms.len() as u64;
        if self.samples.timestamps.is_empty() {
            return Ok(true);
        }
        let labels = set.labels(index);
        let (timestamps, values) = (&self.samples.timestamps, &self.samples.values);
        for (timestamps, values) in
            timestamps.chunks(self.rows_per_line).zip(values.chunks(self.rows_per_line))
        {
            json.raw("{\"metric\":").labels(&labels);
            json.raw(",\"values\":").list(values, |json, &value| put_value(json, value));
            json.raw(",\"timestamps\":").list(timestamps, |json, &at| {
                json.int(at);
            });
            json.raw("}\n");
        }
        Ok(true)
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
