//! Decodes Graphite's plaintext protocol.
//!
//! ```text
//! path[;tag=value…] value [seconds]
//! ```
//!
//! As in VictoriaMetrics, the path is the metric name, and a line is split from the right, so a path may have spaces.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use crate::builder::{Builder, LabelSet, Rank};
use crate::import::pieces::Pieces;
use crate::influx::{Precision, parse};
use crate::json_lines::without_marks;
use crate::limits::{Exceeded, LINE_BYTES_MAX};
use crate::problems::{Problems, Reason};
use crate::series::Quoted;
use crate::store::Decoded;
use crate::{Limits, Refusal};
use memchr::{memchr, memchr2_iter};
use model::{Batch, SeriesKey};

/// Splits the bytes of a connection into runs of complete lines.
#[derive(Default)]
pub struct Stream(Pieces);

impl Stream {
    /// Appends received bytes. An empty slice marks the end of the connection, which completes the last line.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        self.0.push(bytes)
    }

    /// Returns the memory of the buffered text, in bytes.
    pub fn memory(&self) -> usize {
        self.0.memory()
    }

    /// Returns the length of the line that has no end yet.
    pub fn unfinished(&self) -> usize {
        self.0.rest().len()
    }

    /// Returns the complete lines that were not returned yet, if there are any.
    pub fn lines(&mut self, limits: &Limits) -> Result<Option<&[u8]>, Refusal> {
        let max = limits.line_bytes_max;
        let has_lines = self.0.advance_to_last_line(max).map_err(|refusal| Refusal {
            message: format!("a line is longer than {max} bytes (raise `{LINE_BYTES_MAX}` to allow more)"),
            ..refusal
        })?;
        Ok(Some(self.0.piece()).filter(|lines| has_lines && !lines.is_empty()))
    }
}

/// The reason why a line is rejected.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("expected `path[;tag=value…] value [seconds]` in the plaintext protocol")]
    Syntax,
    #[error("the value is not a number")]
    Value,
    #[error("the timestamp is not a number of seconds")]
    Timestamp,

    #[error(transparent)]
    Limit(#[from] Exceeded),
}

/// Decodes complete lines into `batch`, replacing its content. `now` is the timestamp of lines that have none.
pub fn decode(
    text: &[u8],
    now: i64,
    batch: &mut Batch,
    key: SeriesKey,
    limits: &Limits,
) -> Result<Decoded, Refusal> {
    let (mut builder, mut tags) = (Builder::new(batch, key, limits), Tags::default());
    let (mut problems, mut start) = (Problems::default(), 0);
    for end in memchr2_iter(b'\n', b'\r', text).chain([text.len()]) {
        let line = without_marks(text.get(start..end).unwrap_or_default());
        start = end + 1;
        if matches!(line, [] | [b'#', ..]) {
            continue;
        }
        match read(line, now, &mut tags, limits) {
            // As for Carbon, NaN means that there is no value.
            Ok((.., value)) if value.is_nan() => {}
            Ok((path, timestamp, value)) => {
                builder.series(path, &tags.labels, None)?;
                builder.float(timestamp, 0, value)?;
            }
            Err(fault) => problems.add(Reason::Line, 1, || format!("{fault}: {}", Quoted(line))),
        }
    }
    Ok(Decoded { problems, exemplars: 0 })
}

/// Returns the path, timestamp and value of a line, and updates `tags`.
fn read<'a>(
    line: &'a [u8],
    now: i64,
    tags: &mut Tags<'a>,
    limits: &Limits,
) -> Result<(&'a [u8], i64, f64), Fault> {
    let (rest, last) = split_last_word(line).ok_or(Fault::Syntax)?;
    let (series, value, timestamp) = match split_last_word(rest) {
        Some((series, value)) => (series, value, timestamp(last, now).ok_or(Fault::Timestamp)?),
        None => (rest, last, now),
    };
    let value = parse(value).ok_or(Fault::Value)?;
    let (path, text) = series.split_at(memchr(b';', series).unwrap_or(series.len()));
    if path.is_empty() {
        return Err(Fault::Syntax);
    }
    tags.parse(text, limits)?;
    Ok((path, timestamp, value))
}

/// The tags of the latest line. Senders write the metrics of a host together, so the next line often has the same.
#[derive(Default)]
struct Tags<'a> {
    /// The text that `labels` were parsed from, if it was valid.
    text: Option<&'a [u8]>,
    labels: LabelSet<'a>,
}

impl<'a> Tags<'a> {
    fn parse(&mut self, text: &'a [u8], limits: &Limits) -> Result<(), Fault> {
        if self.text.take() != Some(text) {
            self.labels.clear();
            for tag in text.split(|byte| *byte == b';').filter(|tag| !tag.is_empty()) {
                let mut halves = tag.splitn(2, |byte| *byte == b'=');
                let Some((name @ [_, ..], value)) = halves.next().zip(halves.next()) else { continue };
                limits.check_label(name, value)?;
                self.labels.push(name, value, Rank::Unique);
                limits.check_label_count(self.labels.len())?;
            }
            self.labels.finish("");
        }
        self.text = Some(text);
        Ok(())
    }
}

fn split_last_word(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, word) =
        text.split_at_checked(text.iter().rposition(|byte| matches!(byte, b' ' | b'\t'))? + 1)?;
    Some((rest.trim_ascii_end(), word))
}

/// Converts seconds to milliseconds, and cuts a fraction. A number that is too large for seconds has a smaller unit.
fn timestamp(text: &[u8], now: i64) -> Option<i64> {
    let whole = || parse::<f64>(text).filter(|number| number.is_finite()).map(|number| number as i64);
    match parse(text).or_else(whole)? {
        0 | -1 => Some(now),
        given => Precision::of(given).to_millis(given),
    }
}
