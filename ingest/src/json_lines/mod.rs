//! Decodes the JSON lines format that VictoriaMetrics exports and imports: one series per line.
//!
//! ```text
//! {"metric":{"__name__":"up","job":"node"},"values":[1,0.5,null,"Infinity"],"timestamps":[1797797594000,…]}
//! ```
//!
//! Timestamps are in milliseconds. `null` is a stale marker, the only NaN that VictoriaMetrics stores. Sarsen writes
//! other NaNs as `"NaN"`. VictoriaMetrics before 1.80 wrote bare `NaN` and `+Inf`, which are accepted although they
//! are not valid JSON. A bare `NaN` is a stale marker, too.
//!
//! A line with the field `summaries` stands for these, and its samples are only for other importers.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

mod number;
mod summaries;

pub use summaries::encode_summaries;

use crate::problems::{Problems, Reason};
use crate::rows::{self, Rows};
use crate::store::Decoded;
use crate::{Limits, Refusal};
use model::{Batch, SeriesKey};
use number::{Millis, Number};
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use std::borrow::Cow;
use std::fmt;

/// The contents of one line.
#[derive(Deserialize)]
struct Series<'a> {
    #[serde(borrow)]
    metric: Metric<'a>,
    values: Vec<Number>,
    timestamps: Vec<Millis>,
    summaries: Option<String>,
}

/// One reading of some lines. Samples and summaries are stored in different ways, so a batch has only one kind.
#[derive(Clone, Copy, Default)]
pub(crate) struct Pass {
    /// Whether the lines with summaries are decoded, instead of the others.
    pub is_of_summaries: bool,
    /// Whether lines with summaries were skipped.
    pub has_skipped: bool,
    /// Whether a bare `NaN` has become a stale marker.
    pub has_bare_nan: bool,
}

/// Labels in input order. A list rather than a map, so that duplicates can be detected.
struct Metric<'a>(Vec<(Text<'a>, Text<'a>)>);

#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de: 'a, 'a> Deserialize<'de> for Metric<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Metric<'a>, D::Error> {
        struct Labels;
        impl<'de> Visitor<'de> for Labels {
            type Value = Metric<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object of label names and values")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Metric<'de>, A::Error> {
                let mut pairs = Vec::new();
                while let Some(pair) = map.next_entry()? {
                    pairs.push(pair);
                }
                Ok(Metric(pairs))
            }
        }
        deserializer.deserialize_map(Labels)
    }
}

/// The reason why a line is rejected.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("invalid UTF-8; save the file as UTF-8")]
    NotUtf8,
    #[error("expected a series such as {EXAMPLE}: {0}")]
    Json(serde_json::Error),
    #[error("{values} values but {timestamps} timestamps")]
    Lengths { values: usize, timestamps: usize },
    #[error("`summaries` is damaged; export the series again")]
    Summaries,
    #[error(transparent)]
    Series(#[from] rows::Fault),
}

const EXAMPLE: &str = r#"{"metric":{"__name__":"up"},"values":[1],"timestamps":[1797797594000]}"#;

/// Decodes complete lines into `batch`, adding `extra_labels` to every series. `number` counts the lines of the body.
pub(crate) fn decode(
    text: &[u8],
    number: &mut u64,
    pass: &mut Pass,
    extra_labels: &[(String, String)],
    batch: &mut Batch,
    key: SeriesKey,
    limits: &Limits,
) -> Result<Decoded, Refusal> {
    let mut problems = Problems::default();
    let mut rows = Rows::new(batch, key, limits, extra_labels, true);
    for line in text.split_inclusive(|&byte| byte == b'\n') {
        *number += 1;
        // Classic Mac OS files separate lines with CR alone.
        for line in line.split(|&byte| byte == b'\r') {
            let line = without_marks(line);
            if line.is_empty() {
                continue;
            }
            match read(line, pass, &mut rows)? {
                Ok(()) => {}
                Err((Fault::Json(_), _)) if *number == 1 && (line == b"[" || line.starts_with(b"[{")) => {
                    let message = "this is a JSON array, but the format has one series on each line; convert it with `jq -c '.[]'`";
                    return Err(Refusal::new(400, message));
                }
                // The first pass has reported these.
                Err((Fault::NotUtf8 | Fault::Json(_), _)) if pass.is_of_summaries => {}
                Err((fault, samples)) => {
                    problems.add(Reason::Line, samples, || format!("line {number}: {fault}"))
                }
            }
        }
    }
    Ok(Decoded { problems, exemplars: 0 })
}

/// Adds the series of one line. The inner error affects only this line, and includes the number of samples lost.
fn read(line: &[u8], pass: &mut Pass, rows: &mut Rows<'_>) -> Result<Result<(), (Fault, u64)>, Refusal> {
    let Ok(text) = std::str::from_utf8(line) else { return Ok(Err((Fault::NotUtf8, 1))) };
    let spelled;
    let series = match serde_json::from_str::<Series<'_>>(text) {
        Ok(series) => series,
        Err(error) => {
            let has_bare_nan;
            (spelled, has_bare_nan) = number::to_valid_json(text);
            pass.has_bare_nan |= has_bare_nan;
            match serde_json::from_str(&spelled) {
                Ok(series) => series,
                // The rewritten line is invalid too. Report the error for the line as the client sent it.
                Err(_) => return Ok(Err((Fault::Json(error), 1))),
            }
        }
    };
    if series.summaries.is_some() != pass.is_of_summaries {
        pass.has_skipped |= series.summaries.is_some();
        return Ok(Ok(()));
    }
    let (values, timestamps) = (series.values.len(), series.timestamps.len());
    if values != timestamps {
        let samples = values.max(timestamps) as u64;
        return Ok(Err((Fault::Lengths { values, timestamps }, samples)));
    }
    if values == 0 && series.summaries.is_none() {
        return Ok(Ok(()));
    }
    let bytes = |Text(text): &Text<'_>| Cow::Owned(text.as_bytes().to_vec());
    rows.pairs.clear();
    rows.pairs.extend(series.metric.0.iter().map(|(name, value)| (bytes(name), bytes(value))));
    if let Some(text) = &series.summaries {
        let Some(decoded) = summaries::decode(text) else { return Ok(Err((Fault::Summaries, 1))) };
        return Ok(rows.add_summaries(&decoded)?.map_err(|fault| (fault.into(), 1)));
    }
    let samples = series.timestamps.iter().zip(&series.values).map(|(at, value)| (at.0, value.0));
    Ok(rows.add_series(samples)?.map_err(|fault| (fault.into(), values as u64)))
}

/// Trims whitespace, leading byte order marks (left by concatenating files) and a trailing DOS end-of-file byte.
pub(crate) fn without_marks(mut line: &[u8]) -> &[u8] {
    while let Some(rest) = line.trim_ascii_start().strip_prefix("\u{feff}".as_bytes()) {
        line = rest;
    }
    let line = line.trim_ascii();
    line.strip_suffix(b"\x1a").unwrap_or(line).trim_ascii()
}
