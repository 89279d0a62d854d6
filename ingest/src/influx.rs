//! Decodes InfluxDB's line protocol.
//!
//! ```text
//! measurement[,tag=value…] field=value[,field=value…] [timestamp]
//! ```
//!
//! Each field becomes the series `measurement_field`, as in VictoriaMetrics. Booleans are 1 and 0. A string is stored
//! only if it is a number. Strings may contain line ends, so a body cannot be split into lines before it is parsed.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use crate::builder::{Builder, LabelSet, Rank};
use crate::import::encoding;
use crate::limits::Exceeded;
use crate::problems::{Problems, Reason};
use crate::series::Quoted;
use crate::store::Decoded;
use crate::{Limits, Refusal};
use model::{Batch, SeriesKey};
use std::borrow::Cow;

/// The unit of timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// This many units make a millisecond.
    Fraction(i64),
    /// A unit has this many milliseconds.
    Multiple(i64),
}

impl Precision {
    /// Parses the parameter `precision` of either API version.
    pub fn parse(text: &str) -> Result<Precision, Refusal> {
        Ok(match text {
            "n" | "ns" => Precision::Fraction(1_000_000),
            "u" | "us" | "µ" | "µs" => Precision::Fraction(1_000),
            "ms" => Precision::Multiple(1),
            "s" => Precision::Multiple(1_000),
            "m" => Precision::Multiple(60_000),
            "h" => Precision::Multiple(3_600_000),
            _ => {
                let message =
                    format!("invalid parameter \"precision\": {text:?} is not ns, us, ms, s, m or h");
                return Err(Refusal::bad(message));
            }
        })
    }

    /// Infers the unit from the size of a timestamp. This is right for the years 1974 to 2262.
    pub(crate) fn of(timestamp: i64) -> Precision {
        match timestamp.unsigned_abs() {
            100_000_000_000_000_000.. => Precision::Fraction(1_000_000),
            100_000_000_000_000.. => Precision::Fraction(1_000),
            100_000_000_000.. => Precision::Multiple(1),
            _ => Precision::Multiple(1_000),
        }
    }

    pub(crate) fn to_millis(self, timestamp: i64) -> Option<i64> {
        match self {
            Precision::Fraction(units) => timestamp.checked_div_euclid(units),
            Precision::Multiple(millis) => timestamp.checked_mul(millis),
        }
    }
}

/// The parameters of a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options<'a> {
    /// The timestamp of lines that have none, in milliseconds.
    pub default_timestamp: i64,
    /// `None` infers the unit of each timestamp.
    pub precision: Option<Precision>,
    /// The value of the label `db`, for lines without a tag of that name.
    pub database: &'a str,
    pub content_type: Option<&'a str>,
    /// Whether names get only the characters that M3 allows.
    pub escapes_names: bool,
}

/// The reason why a line is rejected.
#[derive(Debug, thiserror::Error)]
enum Fault<'a> {
    #[error("expected `=` after the tag {}; write a space or comma in a tag as `\\ ` or `\\,`", Quoted(.0))]
    Tag(Cow<'a, [u8]>),
    #[error("expected a field such as `value=1.5`, found {}", Quoted(.0))]
    Field(Cow<'a, [u8]>),
    #[error("invalid field value {}; expected a number such as 1.5 or 1i, a boolean, or a quoted string", Quoted(.0))]
    Value(&'a [u8]),
    #[error("a string has no closing quote")]
    OpenString,
    #[error("invalid timestamp {}; expected an integer in the unit of `precision`", Quoted(.0))]
    Timestamp(&'a [u8]),
    #[error("unexpected text {} at the end of the line", Quoted(.0))]
    Trailing(&'a [u8]),
    #[error(transparent)]
    Limit(#[from] Exceeded),
    #[error(transparent)]
    Request(#[from] Refusal),
}

/// Decodes a complete body into `batch`, replacing its content. Also returns the number of skipped string fields.
pub fn decode(
    body: &[u8],
    options: &Options,
    batch: &mut Batch,
    key: SeriesKey,
    limits: &Limits,
) -> Result<(Decoded, u64), Refusal> {
    let text = encoding::whole(body, options.content_type, limits)?;
    let mut parser = Parser {
        rest: &text,
        options,
        limits,
        builder: Builder::new(batch, key, limits),
        labels: LabelSet::default(),
        name: Vec::new(),
        fields: Vec::new(),
        strings: 0,
    };
    let (mut problems, mut lines) = (Problems::default(), LineNumbers { text: &text, counted: 0, ends: 0 });
    while parser.next_line() {
        let start = text.len() - parser.rest.len();
        match parser.line() {
            Ok(()) => {}
            Err(Fault::Request(refusal)) => return Err(refusal),
            Err(fault) => {
                parser.take_until(is_line_end);
                problems.add(Reason::Line, parser.fields.len().max(1) as u64, || {
                    match (lines.at(start), lines.at(text.len() - parser.rest.len())) {
                        (first, last) if first == last => format!("line {first}: {fault}"),
                        (first, last) => format!("lines {first} to {last}, joined by a string: {fault}"),
                    }
                });
            }
        }
    }
    if text.starts_with(b"#") && text.contains(&b'=') && !text.iter().copied().any(is_line_end) {
        let message = "the body is one comment without a line end, which `curl -d` strips; send files with `curl --data-binary`";
        problems.add(Reason::Line, 1, || message.to_owned());
    }
    Ok((Decoded { problems, exemplars: 0 }, parser.strings))
}

/// Finds the line numbers of ascending offsets in linear time.
struct LineNumbers<'a> {
    text: &'a [u8],
    counted: usize,
    ends: usize,
}

impl LineNumbers<'_> {
    fn at(&mut self, offset: usize) -> usize {
        let is_end = |at: &usize| matches!(self.text.get(*at..), Some(rest @ [b'\n' | b'\r', ..]) if !rest.starts_with(b"\r\n"));
        self.ends += (self.counted..offset).filter(is_end).count();
        self.counted = offset;
        self.ends + 1
    }
}

struct Parser<'a> {
    rest: &'a [u8],
    options: &'a Options<'a>,
    limits: &'a Limits,
    builder: Builder<'a>,
    labels: LabelSet<'a>,
    name: Vec<u8>,
    /// The numeric fields of the current line, which are stored once the whole line is known to be valid.
    fields: Vec<(Cow<'a, [u8]>, f64)>,
    strings: u64,
}

fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Replaces each byte with `_` that is no letter, no digit after the start, and not `allowed`.
fn escape(name: &mut [u8], allowed: &[u8]) {
    for (at, byte) in name.iter_mut().enumerate() {
        if !(byte.is_ascii_alphabetic() || at > 0 && byte.is_ascii_digit() || allowed.contains(byte)) {
            *byte = b'_';
        }
    }
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

impl<'a> Parser<'a> {
    /// Skips empty lines, comments, byte order marks and the DOS end-of-file byte. Returns false at the end.
    fn next_line(&mut self) -> bool {
        loop {
            match self.rest.trim_ascii_start() {
                [] => return false,
                [0xef, 0xbb, 0xbf, rest @ ..] | [0x1a, rest @ ..] => self.rest = rest,
                [b'#', rest @ ..] => {
                    self.rest = rest;
                    self.take_until(is_line_end);
                }
                line => {
                    self.rest = line;
                    return true;
                }
            }
        }
    }

    fn line(&mut self) -> Result<(), Fault<'a>> {
        self.fields.clear();
        let measurement = self.word(false);
        self.tags()?;
        self.take_until(|byte| !is_blank(byte));
        let strings = self.fields()?;
        let timestamp = self.timestamp()?;
        self.strings += strings;
        self.name.clear();
        if !measurement.is_empty() {
            self.limits.check_label(b"", &measurement)?;
            self.name.extend_from_slice(&measurement);
            self.name.push(b'_');
        }
        let prefix = self.name.len();
        for (field, value) in &self.fields {
            self.name.truncate(prefix);
            self.name.extend_from_slice(field);
            if self.options.escapes_names {
                escape(&mut self.name, b":");
            }
            self.builder.series(&self.name, &self.labels, None)?;
            self.builder.float(timestamp, 0, *value)?;
        }
        Ok(())
    }

    fn tags(&mut self) -> Result<(), Fault<'a>> {
        self.labels.clear();
        while self.eat(b',') {
            let mut name = self.word(true);
            if !self.eat(b'=') {
                return Err(Fault::Tag(name));
            }
            let value = self.word(false);
            if name.is_empty() {
                continue;
            }
            if self.options.escapes_names {
                escape(name.to_mut(), b"");
            }
            self.limits.check_label(&name, &value)?;
            self.labels.push(&name, &value, Rank::Unique);
            self.limits.check_label_count(self.labels.len())?;
        }
        self.labels.push(b"db", self.options.database.as_bytes(), Rank::Fallback);
        self.labels.finish("");
        Ok(())
    }

    /// Fills `self.fields`, and returns the number of skipped strings.
    fn fields(&mut self) -> Result<u64, Fault<'a>> {
        let mut strings = 0;
        loop {
            let name = self.word(true);
            if name.is_empty() || !self.eat(b'=') {
                return Err(Fault::Field(name));
            }
            let value = if self.eat(b'"') {
                parse::<f64>(self.string()?).filter(|number| number.is_finite())
            } else {
                let text = self.take_until(|byte| byte == b',' || is_blank(byte) || is_line_end(byte));
                Some(value(text).ok_or(Fault::Value(text))?)
            };
            if self.fields.len() == self.fields.capacity() {
                self.builder.budget.take(size_of_val(&*self.fields))?;
            }
            match value {
                Some(value) => self.fields.push((name, value)),
                None => strings += 1,
            }
            if !self.eat(b',') {
                return Ok(strings);
            }
        }
    }

    fn timestamp(&mut self) -> Result<i64, Fault<'a>> {
        let is_separated = !self.take_until(|byte| !is_blank(byte)).is_empty();
        let rest = self.take_until(|byte| is_line_end(byte) || byte == 0x1a).trim_ascii_end();
        if rest.is_empty() {
            return Ok(self.options.default_timestamp);
        }
        if !is_separated {
            return Err(Fault::Trailing(rest));
        }
        let to_millis =
            |given| self.options.precision.unwrap_or_else(|| Precision::of(given)).to_millis(given);
        parse(rest).and_then(to_millis).ok_or(Fault::Timestamp(rest))
    }

    /// Reads and unescapes a measurement, key or tag value. Only a key ends at `=`.
    #[inline]
    fn word(&mut self, is_key: bool) -> Cow<'a, [u8]> {
        let is_special = |byte| matches!(byte, b',' | b' ' | b'\n' | b'\r' | b'\\') || is_key && byte == b'=';
        let mut word = Cow::Borrowed(self.take_until(is_special));
        while self.eat(b'\\') {
            let escaped = b", =\\".iter().copied().find(|byte| self.eat(*byte));
            word.to_mut().push(escaped.unwrap_or(b'\\'));
            word.to_mut().extend_from_slice(self.take_until(is_special));
        }
        word
    }

    /// Reads the rest of a string, without unescaping it.
    fn string(&mut self) -> Result<&'a [u8], Fault<'a>> {
        let mut is_escaped = false;
        let is_end = |byte: &u8| {
            let was_escaped = std::mem::replace(&mut is_escaped, false);
            is_escaped = !was_escaped && *byte == b'\\';
            !was_escaped && *byte == b'"'
        };
        let len = self.rest.iter().position(is_end).ok_or(Fault::OpenString)?;
        let text = self.rest.split_off(..len).unwrap_or_default();
        self.eat(b'"');
        Ok(text)
    }

    #[inline]
    fn take_until(&mut self, is_end: impl Fn(u8) -> bool) -> &'a [u8] {
        let len = self.rest.iter().position(|byte| is_end(*byte)).unwrap_or(self.rest.len());
        self.rest.split_off(..len).unwrap_or_default()
    }

    #[inline]
    fn eat(&mut self, byte: u8) -> bool {
        self.rest.strip_prefix(&[byte]).inspect(|rest| self.rest = rest).is_some()
    }
}

fn value(text: &[u8]) -> Option<f64> {
    match text {
        [digits @ .., b'i'] => parse::<i64>(digits).map(|number| number as f64),
        [digits @ .., b'u'] => parse::<u64>(digits).map(|number| number as f64),
        b"t" | b"T" | b"true" | b"True" | b"TRUE" => Some(1.0),
        b"f" | b"F" | b"false" | b"False" | b"FALSE" => Some(0.0),
        _ => parse(text),
    }
}

pub(crate) fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}
