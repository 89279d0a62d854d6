//! Decodes the exposition formats into a batch: Prometheus text 0.0.4, OpenMetrics 1.0 and protobuf.
//!
//! ```text
//! # HELP name text           # TYPE name type           # UNIT name unit (OpenMetrics)           # EOF (OpenMetrics)
//! name{label="value",..} value [timestamp] [# {label="value",..} value [timestamp]]
//! {"any name","any label"="value",..} value ..
//! ```
//!
//! A malformed line is reported with its line number, and the other lines are stored. Timestamps are integer
//! milliseconds in Prometheus text and decimal seconds in OpenMetrics, unless their magnitude or the request indicates
//! otherwise ([`Unit`]). An exemplar without a timestamp gets the timestamp of its sample.
//!
//! Unlike a scraper, the parser does not check rules that span lines, such as the order of families or the suffixes
//! allowed for a type. The only such effect is that `le` and `quantile` values are normalized after a `# TYPE` line.
//!
//! [`crate::Import`] detects the encoding and format of a body. [`parse`] expects UTF-8 text in a known format.
//!
//! The decoded labels are already canonical and validated, so the sink can create series on the first append.

mod bound;
pub mod encode;
mod lexer;
pub(crate) mod protobuf;
pub(crate) mod time;

pub(crate) use lexer::NORMAL_NAN;
pub use time::Unit;

use crate::problems::{Problems, Reason};
use crate::rows::{self, Pair, Rows};
use crate::store::Decoded;
use crate::{Limits, Refusal, limits};
use lexer::{Exemplar, Lexer};
use model::labels::METRIC_NAME;
use model::{Batch, Metadata, MetricType, SeriesKey};

/// The text format of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    /// Prometheus text, 0.0.4 and 1.0.0.
    Text,
    /// OpenMetrics 1.0.
    OpenMetrics,
    /// Prometheus text that may use the additions of OpenMetrics, for a body whose format is not known.
    Either,
}

/// Import options taken from the request's parameters.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Timestamp for lines that have none, in milliseconds: the `timestamp` parameter or the time of the request.
    pub default_timestamp: i64,
    /// Labels added to every series, replacing any label of the same name.
    pub extra_labels: Vec<(String, String)>,
    /// The unit of the timestamps in the body.
    pub unit: Unit,
}

impl Options {
    /// Applies the `timestamp` and `timestamp_unit` parameters.
    pub fn timestamp(&mut self, timestamp: Option<&str>, unit: Option<&str>) -> Result<(), Refusal> {
        self.unit = match unit {
            None => Unit::Likely,
            Some("s") => Unit::Seconds,
            Some("ms") => Unit::Milliseconds,
            Some(other) => {
                return Err(Refusal::bad(format!("timestamp_unit must be s or ms, got {other:?}")));
            }
        };
        if let Some(text) = timestamp {
            self.default_timestamp = time::milliseconds(text, Format::Text, self.unit).ok_or_else(|| {
                let unit = if self.unit == Unit::Seconds { "seconds" } else { "milliseconds" };
                Refusal::bad(format!("timestamp must be Unix {unit}, got {text:?}"))
            })?;
        }
        Ok(())
    }
}

/// Detects the format from the `Content-Type` or, if that specifies neither format, from a final `# EOF`.
pub fn detect(content_type: Option<&str>, body: &[u8]) -> Format {
    let is_closed = body.trim_ascii_end().ends_with(b"# EOF");
    declared(content_type).unwrap_or(if is_closed { Format::OpenMetrics } else { Format::Text })
}

/// Returns the format that a `Content-Type` specifies.
pub(crate) fn declared(content_type: Option<&str>) -> Option<Format> {
    let media = media(content_type);
    if media.eq_ignore_ascii_case("application/openmetrics-text") {
        return Some(Format::OpenMetrics);
    }
    let is_text = media.eq_ignore_ascii_case("text/plain") && parameter(content_type, "version").is_some();
    is_text.then_some(Format::Text)
}

/// Returns the media type of a `Content-Type`, without its parameters.
pub(crate) fn media(content_type: Option<&str>) -> &str {
    content_type.unwrap_or_default().split(';').next().unwrap_or_default().trim()
}

/// Returns the value of a `Content-Type` parameter.
pub(crate) fn parameter<'a>(content_type: Option<&'a str>, name: &str) -> Option<&'a str> {
    let mut parameters = content_type?.split(';').skip(1).filter_map(|part| part.split_once('='));
    parameters
        .find(|(n, _)| n.trim().eq_ignore_ascii_case(name))
        .map(|(_, value)| value.trim().trim_matches('"'))
}

/// The reason why a line is rejected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("expected {expected}, got {got}")]
    Unexpected { expected: &'static str, got: String },
    #[error("invalid {0}")]
    Invalid(&'static str),
    #[error(transparent)]
    Series(#[from] rows::Fault),
}

/// Parses `body` into `batch`, whose `bytes` receive only the label sets. After an error, the batch is partly filled
/// and must be cleared.
pub fn parse(
    body: &[u8],
    format: Format,
    options: &Options,
    batch: &mut Batch,
    key: SeriesKey,
    limits: &Limits,
) -> Result<Decoded, Refusal> {
    limits.check_decoded(body.len(), 413)?;
    resume(body, format, options, &mut Progress::default(), batch, key, limits)
}

/// The parser state that carries over when a request body is parsed in several chunks.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    /// Number of lines parsed.
    pub lines: u64,
    /// Whether another chunk of the body follows the chunk being parsed.
    pub continues: bool,
    /// Whether the last non-blank line was `# EOF`.
    is_closed: bool,
    /// The pending metadata of the family named by the most recent metadata lines.
    described: Metadata,
    /// The label to normalize according to the last `# TYPE`: `le`, `quantile`, or empty for none.
    bound_label: &'static [u8],
}

/// Parses the next complete lines of a body, like [`parse`].
pub(crate) fn resume(
    lines: &[u8],
    format: Format,
    options: &Options,
    progress: &mut Progress,
    batch: &mut Batch,
    key: SeriesKey,
    limits: &Limits,
) -> Result<Decoded, Refusal> {
    let mut parser = Parser {
        format,
        options,
        limits,
        rows: Rows::new(batch, key, limits, &options.extra_labels, std::str::from_utf8(lines).is_ok()),
        progress,
        problems: Problems::default(),
        exemplar: None,
        exemplars: 0,
    };
    parser.lines(lines)?;
    Ok(Decoded { problems: parser.problems, exemplars: parser.exemplars })
}

enum Line {
    Nothing,
    Sample {
        timestamp: i64,
        value: f64,
    },
    /// The metadata collected for a family so far, including this line.
    Metadata(Metadata),
    Eof,
}

struct Parser<'a> {
    format: Format,
    options: &'a Options,
    limits: &'a Limits,
    rows: Rows<'a>,
    progress: &'a mut Progress,
    problems: Problems,
    /// The exemplar of the current line.
    exemplar: Option<Exemplar<'a>>,
    /// Number of exemplars parsed.
    exemplars: u64,
}

impl<'a> Parser<'a> {
    fn lines(&mut self, body: &'a [u8]) -> Result<(), Refusal> {
        let mut lexer = Lexer::new(body);
        let (mut number, mut closed) = (self.progress.lines, self.progress.is_closed);
        while !lexer.is_done() {
            number += 1;
            lexer.byte_order_marks();
            let start = lexer.at();
            let line = self.line(&mut lexer).and_then(|line| lexer.end_of_line().map(|()| line));
            if line.is_err() {
                lexer.skip_line();
            }
            let (got, max) = (lexer.at() - start, self.limits.line_bytes_max);
            let line = line.and_then(|line| {
                limits::Exceeded::check("bytes of one line", got, max, limits::LINE_BYTES_MAX)
                    .map_err(rows::Fault::Limit)?;
                Ok(line)
            });
            // Concatenated files continue after `# EOF`, so only the last non-blank line counts.
            closed = matches!(line, Ok(Line::Eof)) || (closed && matches!(line, Ok(Line::Nothing)));
            let taken = match line {
                Ok(Line::Nothing | Line::Eof) => Ok(()),
                Ok(Line::Sample { timestamp, value }) => {
                    let added = self.rows.add_series(std::iter::once((timestamp, value)))?;
                    if self.exemplar.is_some()
                        && added.is_ok()
                        && let Some(Exemplar { labels, value, timestamp: own }) = self.exemplar.take()
                    {
                        self.rows.add_exemplar(&labels, own.unwrap_or(timestamp), value)?;
                    }
                    added.map_err(Fault::from)
                }
                Ok(Line::Metadata(described)) => {
                    if self.progress.described.family != described.family {
                        self.flush_metadata()?;
                    }
                    self.progress.described = described;
                    Ok(())
                }
                Err(fault) => Err(fault),
            };
            if let Err(fault) = taken {
                self.exemplar = None;
                let rows = u64::from(lexer.is_sample(start));
                self.problems.add(Reason::Line, rows, || format!("line {number}: {fault}"));
            }
        }
        (self.progress.lines, self.progress.is_closed) = (number, closed);
        if self.progress.continues {
            return Ok(());
        }
        self.flush_metadata()?;
        if self.format == Format::OpenMetrics && !closed {
            self.problems.add(Reason::Line, 0, || {
                format!("line {}: the body does not end with # EOF, so it may have been cut off", number + 1)
            });
        }
        Ok(())
    }

    fn line(&mut self, lexer: &mut Lexer<'a>) -> Result<Line, Fault> {
        lexer.blanks();
        match lexer.peek() {
            None | Some(b'\n' | b'\r') => Ok(Line::Nothing),
            Some(b'#') => self.comment(lexer),
            _ => self.read_sample(lexer),
        }
    }

    fn read_sample(&mut self, lexer: &mut Lexer<'a>) -> Result<Line, Fault> {
        self.rows.pairs.clear();
        if let Some(name) = lexer.metric_name() {
            self.rows.pairs.push((METRIC_NAME.as_bytes().into(), name.into()));
            lexer.blanks();
        } else if lexer.peek() != Some(b'{') {
            return Err(lexer.unexpected("a metric name"));
        }
        if lexer.take(b'{') {
            lexer.labels(&mut self.rows.pairs)?;
            lexer.blanks();
            let is_bound = |(name, _): &&mut Pair| name.as_ref() == self.progress.bound_label;
            if !self.progress.bound_label.is_empty()
                && let Some((_, bound)) = self.rows.pairs.iter_mut().find(is_bound)
                && let Some(spelled) = bound::normalize(bound)
            {
                *bound = spelled.into_bytes().into();
            }
        }
        let value = lexer.value()?;
        let mut timestamp = self.options.default_timestamp;
        lexer.blanks();
        if lexer.has_number() {
            timestamp = lexer.timestamp(self.format, self.options.unit)?;
            lexer.blanks();
        }
        if self.format != Format::Text && lexer.take(b'#') {
            self.exemplar = Some(lexer.exemplar()?);
            self.exemplars += 1;
        }
        Ok(Line::Sample { timestamp, value })
    }

    fn comment(&mut self, lexer: &mut Lexer<'a>) -> Result<Line, Fault> {
        lexer.take(b'#');
        let strict = self.format == Format::OpenMetrics;
        // `#HELP` without a space is a plain comment.
        let keyword = if lexer.comment_blank() {
            while lexer.comment_blank() {}
            lexer.word()
        } else {
            b""
        };
        match keyword {
            b"HELP" | b"TYPE" => {}
            b"UNIT" if self.format != Format::Text => {}
            b"EOF" if strict => return Ok(Line::Eof),
            _ if strict => {
                return Err(Fault::Invalid("comment: OpenMetrics allows only HELP, TYPE, UNIT and EOF"));
            }
            _ => {
                lexer.rest_of_line();
                return Ok(Line::Nothing);
            }
        }
        while lexer.comment_blank() {}
        let family = lexer.family_name()?;
        let family =
            std::str::from_utf8(&family).map_err(|_| rows::Fault::NotUtf8("a metric name"))?.to_string();
        // Skip only one blank after the name. Further blanks are part of the text.
        lexer.comment_blank();
        let text = lexer.rest_of_line();
        if !self.rows.utf8 && std::str::from_utf8(text).is_err() {
            return Err(rows::Fault::NotUtf8("a description").into());
        }
        let mut described = if self.progress.described.family == family {
            self.progress.described.clone()
        } else {
            Metadata { family, ..Metadata::default() }
        };
        match keyword {
            b"HELP" => {
                let text = lexer::unescape_help(text.trim_ascii_end(), strict);
                described.help = String::from_utf8_lossy(&text).into_owned();
            }
            b"UNIT" => described.unit = String::from_utf8_lossy(text.trim_ascii()).into_owned(),
            _ => {
                described.metric_type = metric_type(text.trim_ascii(), self.format)?;
                self.progress.bound_label = match described.metric_type {
                    MetricType::Histogram => b"le",
                    MetricType::Summary => b"quantile",
                    _ => b"",
                };
            }
        }
        Ok(Line::Metadata(described))
    }

    fn flush_metadata(&mut self) -> Result<(), Refusal> {
        let Metadata { family, metric_type, help, unit } = std::mem::take(&mut self.progress.described);
        self.rows.describe(family.as_bytes(), metric_type, help.as_bytes(), unit.as_bytes())
    }
}

fn metric_type(word: &[u8], format: Format) -> Result<MetricType, Fault> {
    Ok(match (word, format) {
        (b"counter", _) => MetricType::Counter,
        (b"gauge", _) => MetricType::Gauge,
        (b"histogram", _) => MetricType::Histogram,
        (b"summary", _) => MetricType::Summary,
        (b"untyped", Format::Text | Format::Either) | (b"unknown", Format::OpenMetrics | Format::Either) => {
            MetricType::Unknown
        }
        (b"gaugehistogram", Format::OpenMetrics | Format::Either) => MetricType::GaugeHistogram,
        (b"info", Format::OpenMetrics | Format::Either) => MetricType::Info,
        (b"stateset", Format::OpenMetrics | Format::Either) => MetricType::StateSet,
        _ => return Err(Fault::Invalid("metric type")),
    })
}
