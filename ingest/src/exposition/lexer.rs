//! The lexer for the text formats. It reads past the end of a line only to decide whether a line ends there.
//!
//! ```text
//! line end := LF | CR LF
//!           | CR CR LF         a file converted to CR LF twice
//!           | CR               classic Mac OS: if the body has no LF, or a valid line follows
//!           | byte order mark  if a valid line follows: concatenated files, the first without a final line end
//! ```
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::time::{self, Unit};
use super::{Fault, Format};
use crate::rows::Pair;
use model::labels::METRIC_NAME;
use std::borrow::Cow;

/// The bit pattern that Prometheus stores for `NaN`. The stale marker is a different NaN that text cannot express.
pub(crate) const NORMAL_NAN: f64 = f64::from_bits(0x7ff8_0000_0000_0001);

/// U+FEFF in UTF-8. Windows tools write it at the start of a file, so concatenated files also have it in the middle.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// U+00A0 in UTF-8.
const NO_BREAK_SPACE: &[u8] = b"\xc2\xa0";

/// A cursor over the request body.
pub(super) struct Lexer<'a> {
    body: &'a [u8],
    at: usize,
    /// Whether the body contains no LF, in which case every CR ends a line.
    is_cr_only: bool,
}

/// A parsed exemplar whose labels are not yet validated.
pub(super) struct Exemplar<'a> {
    pub labels: Vec<Pair<'a>>,
    pub value: f64,
    /// Timestamp in milliseconds, if given.
    pub timestamp: Option<i64>,
}

/// Character class of letters and `_`. The classes are bit flags in [`CLASSES`].
const NAME: u8 = 1;
const DIGIT: u8 = 2;
const COLON: u8 = 4;
/// Character class of the bytes allowed in a number, including words such as `NaN`.
const NUMBER: u8 = 8;

#[expect(clippy::indexing_slicing, reason = "evaluated at compile time, where a panic is a compile error")]
const CLASSES: [u8; 256] = {
    let mut classes = [0; 256];
    let mut c = 0;
    while c < 256 {
        let byte = c as u8;
        if byte.is_ascii_alphabetic() || byte == b'_' {
            classes[c] |= NAME;
        }
        if byte.is_ascii_digit() {
            classes[c] |= DIGIT;
        }
        if byte == b':' {
            classes[c] |= COLON;
        }
        if byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'-' || byte == b'.' {
            classes[c] |= NUMBER;
        }
        c += 1;
    }
    classes
};

#[inline(always)]
fn is(byte: u8, class: u8) -> bool {
    CLASSES.get(usize::from(byte)).is_some_and(|c| c & class != 0)
}

impl<'a> Lexer<'a> {
    pub fn new(body: &'a [u8]) -> Lexer<'a> {
        // The search stops at the first LF, so it normally reads only one line.
        Lexer { body, at: 0, is_cr_only: !body.contains(&b'\n') }
    }

    pub fn is_done(&self) -> bool {
        self.at >= self.body.len()
    }

    pub fn at(&self) -> usize {
        self.at
    }

    #[inline(always)]
    fn rest(&self) -> &'a [u8] {
        self.body.get(self.at..).unwrap_or_default()
    }

    #[inline(always)]
    pub fn peek(&self) -> Option<u8> {
        self.body.get(self.at).copied()
    }

    /// Consumes `byte` if it is next, and returns whether it was.
    #[inline(always)]
    pub fn take(&mut self, byte: u8) -> bool {
        let there = self.peek() == Some(byte);
        self.at += usize::from(there);
        there
    }

    /// Consumes one space or tab.
    #[inline(always)]
    pub fn blank(&mut self) -> bool {
        self.take(b' ') || self.take(b'\t')
    }

    /// Consumes one space, tab or no-break space in a comment. Text copied from web pages has no-break spaces. In a
    /// sample they cause an error, but they would silently turn a metadata line into a plain comment.
    pub fn comment_blank(&mut self) -> bool {
        let len = if self.rest().starts_with(NO_BREAK_SPACE) { NO_BREAK_SPACE.len() } else { 0 };
        self.at += len;
        len > 0 || self.blank()
    }

    /// Skips byte order marks.
    #[inline]
    pub fn byte_order_marks(&mut self) {
        while self.rest().starts_with(BYTE_ORDER_MARK) {
            self.at += BYTE_ORDER_MARK.len();
        }
    }

    /// Skips spaces and tabs.
    #[inline(always)]
    pub fn blanks(&mut self) {
        while self.blank() {}
    }

    #[inline(always)]
    fn while_class(&mut self, class: u8) -> &'a [u8] {
        let rest = self.rest();
        let len = rest.iter().position(|b| !is(*b, class)).unwrap_or(rest.len());
        self.at += len;
        rest.get(..len).unwrap_or_default()
    }

    /// Returns an error that shows the upcoming input and says what was `expected` instead.
    #[cold]
    pub fn unexpected(&self, expected: &'static str) -> Fault {
        /// Maximum number of characters shown. Each takes up to four bytes.
        const SHOWN_MAX: usize = 20;
        let rest = self.rest();
        let shown = rest.get(..4 * SHOWN_MAX).unwrap_or(rest);
        let is_end = |b: &u8| *b == b'\n' || (*b == b'\r' && self.is_cr_only);
        let line = shown.split(is_end).next().unwrap_or_default();
        let got = match line.utf8_chunks().next() {
            _ if line.contains(&0) => "null bytes, which suggest UTF-16; save the file as UTF-8".to_string(),
            Some(chunk) if !chunk.valid().is_empty() => {
                format!("{:?}", chunk.valid().chars().take(SHOWN_MAX).collect::<String>())
            }
            Some(_) => "bytes that are not UTF-8".to_string(),
            None => "the end of the line".to_string(),
        };
        Fault::Unexpected { expected, got }
    }

    /// Consumes trailing blanks and the line terminator. Fails if anything else remains on the line.
    #[inline]
    pub fn end_of_line(&mut self) -> Result<(), Fault> {
        self.blanks();
        self.at += match self.rest() {
            [b'\n', ..] => 1,
            [b'\r', b'\n', ..] => 2,
            _ => self.line_end_len().ok_or_else(|| self.unexpected("the end of the line"))?,
        };
        Ok(())
    }

    /// Returns the length of the line terminator at the current position, if any. Handles the unusual forms too.
    fn line_end_len(&self) -> Option<usize> {
        match self.rest() {
            [] => Some(0),
            [b'\n', ..] => Some(1),
            [b'\r', b'\n', ..] => Some(2),
            [b'\r', b'\r', b'\n', ..] => Some(3),
            [b'\r', next @ ..] if self.is_cr_only || begins_line(next) => Some(1),
            rest => rest
                .strip_prefix(BYTE_ORDER_MARK)
                .filter(|next| begins_line(next))
                .map(|_| BYTE_ORDER_MARK.len()),
        }
    }

    /// Skips the rest of the line, including its terminator.
    pub fn skip_line(&mut self) {
        self.rest_of_line();
        self.at += self.line_end_len().unwrap_or(0);
    }

    /// Consumes and returns the rest of the line, excluding its terminator.
    pub fn rest_of_line(&mut self) -> &'a [u8] {
        let line = self.rest();
        let start = self.at;
        loop {
            let rest = self.rest();
            let is_end = |b: &u8| matches!(b, b'\n' | b'\r') || Some(b) == BYTE_ORDER_MARK.first();
            self.at += rest.iter().position(is_end).unwrap_or(rest.len());
            if self.line_end_len().is_some() {
                return line.get(..self.at - start).unwrap_or_default();
            }
            self.at += 1;
        }
    }

    /// Returns whether the line at offset `start` is neither blank nor a comment.
    pub fn is_sample(&self, start: usize) -> bool {
        let line = self.body.get(start..).unwrap_or_default();
        !matches!(line.iter().find(|b| !matches!(b, b' ' | b'\t')), None | Some(b'#' | b'\n' | b'\r'))
    }

    /// Returns whether a number, name or word may end at the current position.
    #[inline(always)]
    fn is_token_end(&self) -> bool {
        matches!(self.peek(), None | Some(b' ' | b'\t' | b'\n' | b'\r'))
            || self.rest().starts_with(BYTE_ORDER_MARK)
            || self.rest().starts_with(NO_BREAK_SPACE)
    }

    /// Reads a word, up to the next blank or the end of the line.
    pub fn word(&mut self) -> &'a [u8] {
        let (rest, start) = (self.rest(), self.at);
        while !self.is_token_end() {
            self.at += 1;
        }
        rest.get(..self.at - start).unwrap_or_default()
    }

    /// Reads an unquoted metric name.
    #[inline]
    pub fn metric_name(&mut self) -> Option<&'a [u8]> {
        is(self.peek()?, NAME | COLON).then(|| self.while_class(NAME | DIGIT | COLON))
    }

    /// Reads the optionally quoted metric name of a metadata line.
    pub fn family_name(&mut self) -> Result<Cow<'a, [u8]>, Fault> {
        let name = if self.peek() == Some(b'"') {
            self.quoted()?
        } else {
            self.metric_name().ok_or_else(|| self.unexpected("a metric name"))?.into()
        };
        match self.is_token_end() {
            true => Ok(name),
            false => Err(self.unexpected("a space after the metric name")),
        }
    }

    /// Reads and unescapes a double-quoted string.
    #[inline]
    fn quoted(&mut self) -> Result<Cow<'a, [u8]>, Fault> {
        if !self.take(b'"') {
            return Err(self.unexpected("a quoted string"));
        }
        let rest = self.rest();
        let len = plain_len(rest);
        let text = rest.get(..len).unwrap_or_default();
        self.at += len;
        match self.peek() {
            Some(b'"') => {
                self.at += 1;
                Ok(Cow::Borrowed(text))
            }
            Some(b'\\') => self.quoted_with_escapes(text.to_vec()).map(Cow::Owned),
            _ => Err(Fault::Invalid("string: missing closing quote")),
        }
    }

    #[cold]
    fn quoted_with_escapes(&mut self, mut text: Vec<u8>) -> Result<Vec<u8>, Fault> {
        loop {
            let byte = match self.peek() {
                None | Some(b'\n') => return Err(Fault::Invalid("string: missing closing quote")),
                Some(b'"') => {
                    self.at += 1;
                    return Ok(text);
                }
                Some(b'\\') => {
                    self.at += 1;
                    match self.peek() {
                        Some(b'n') => b'\n',
                        Some(byte @ (b'\\' | b'"')) => byte,
                        // Like Prometheus, keep an unknown escape sequence literally, as in `C:\DIR`.
                        _ => {
                            text.push(b'\\');
                            continue;
                        }
                    }
                }
                Some(byte) => byte,
            };
            text.push(byte);
            self.at += 1;
        }
    }

    /// Reads the labels after the opening brace. A quoted string without a value is the metric name, unless `into`
    /// already has a metric name.
    #[inline]
    pub fn labels(&mut self, into: &mut Vec<Pair<'a>>) -> Result<(), Fault> {
        loop {
            self.blanks();
            if self.take(b'}') {
                return Ok(());
            }
            let quoted = self.peek() == Some(b'"');
            let name = if quoted {
                self.quoted()?
            } else if self.peek().is_some_and(|b| is(b, NAME)) {
                self.while_class(NAME | DIGIT).into()
            } else {
                return Err(self.unexpected("a label name or }"));
            };
            if name.is_empty() {
                return Err(Fault::Invalid("name: must not be empty"));
            }
            self.blanks();
            if self.take(b'=') {
                self.blanks();
                into.push((name, self.quoted()?));
            } else if quoted && !into.iter().any(|(name, _)| name.as_ref() == METRIC_NAME.as_bytes()) {
                into.push((METRIC_NAME.as_bytes().into(), name));
            } else {
                return Err(self.unexpected("="));
            }
            self.blanks();
            if !self.take(b',') && self.peek() != Some(b'}') {
                return Err(self.unexpected(", or }"));
            }
        }
    }

    /// Returns whether the next byte can start a number.
    #[inline]
    pub fn has_number(&self) -> bool {
        self.peek().is_some_and(|b| is(b, NUMBER))
    }

    fn number(&mut self, expected: &'static str) -> Result<&'a str, Fault> {
        let before = self.at;
        let token = self.while_class(NUMBER);
        match std::str::from_utf8(token) {
            Ok(token) if !token.is_empty() && self.is_token_end() => Ok(token),
            _ => {
                self.at = before;
                Err(self.unexpected(expected))
            }
        }
    }

    /// Reads a sample value.
    #[inline]
    pub fn value(&mut self) -> Result<f64, Fault> {
        let before = self.at;
        let token = self.number("a value")?;
        match token.parse::<f64>() {
            Ok(value) if !value.is_nan() => Ok(value),
            Ok(_) if token.eq_ignore_ascii_case("nan") => Ok(NORMAL_NAN),
            _ => {
                self.at = before;
                Err(self.unexpected("a value"))
            }
        }
    }

    /// Reads a timestamp and converts it to milliseconds.
    #[inline]
    pub fn timestamp(&mut self, format: Format, unit: Unit) -> Result<i64, Fault> {
        let before = self.at;
        let expected = time::expected(format, unit);
        let token = self.number(expected)?;
        time::milliseconds(token, format, unit).ok_or_else(|| {
            self.at = before;
            self.unexpected(expected)
        })
    }

    /// Reads an exemplar after its `#`.
    pub fn exemplar(&mut self) -> Result<Exemplar<'a>, Fault> {
        self.blanks();
        if !self.take(b'{') {
            return Err(self.unexpected("the exemplar's labels"));
        }
        // An exemplar has no metric name. This placeholder makes `labels` reject a quoted string without a value.
        let mut labels = vec![(METRIC_NAME.as_bytes().into(), b"".into())];
        self.labels(&mut labels)?;
        labels.remove(0);
        self.blanks();
        let value = self.value()?;
        self.blanks();
        let has_timestamp = self.has_number();
        let timestamp =
            has_timestamp.then(|| self.timestamp(Format::OpenMetrics, Unit::Likely)).transpose()?;
        Ok(Exemplar { labels, value, timestamp })
    }
}

/// Returns whether `body` starts with a sample, a comment or an empty line.
///
/// One call may scan to the end of the body, but all calls together take linear time. A scan passes a CR or byte order
/// mark only inside quotes, and of two scans with different starts, only one can see a later CR or mark as quoted.
#[cold]
fn begins_line(body: &[u8]) -> bool {
    // Skip only one mark. Skipping all would take quadratic time on a long run of marks.
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let mut lexer = Lexer { body, at: 0, is_cr_only: false };
    lexer.blanks();
    if matches!(lexer.peek(), None | Some(b'\n' | b'\r' | b'#')) {
        return true;
    }
    let named = lexer.metric_name().is_some();
    lexer.blanks();
    let labelled = lexer.take(b'{');
    if labelled && lexer.labels(&mut Vec::new()).is_err() {
        return false;
    }
    lexer.blanks();
    (named || labelled) && lexer.value().is_ok()
}

/// Returns the number of bytes before the first quote, backslash or LF. Scans eight bytes at a time.
#[inline(always)]
fn plain_len(bytes: &[u8]) -> usize {
    const LOW: u64 = u64::MAX / 0xff;
    // Sets the high bit of each zero byte. Bytes above the lowest zero byte may be false positives.
    let zero = |word: u64| word.wrapping_sub(LOW) & !word & (LOW << 7);
    let (words, rest) = bytes.as_chunks::<8>();
    for (i, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let [quote, backslash, newline] = b"\"\\\n".map(|b| zero(word ^ (LOW * u64::from(b))));
        let found = quote | backslash | newline;
        if found != 0 {
            return 8 * i + found.trailing_zeros() as usize / 8;
        }
    }
    let tail = rest.iter().position(|b| matches!(b, b'"' | b'\\' | b'\n')).unwrap_or(rest.len());
    8 * words.len() + tail
}

/// Unescapes `\\` and `\n` in help text, and also `\"` if `quotes` is set (OpenMetrics). Other backslashes are kept.
pub(super) fn unescape_help(text: &[u8], quotes: bool) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return Cow::Borrowed(text);
    }
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        let escaped = match (byte, bytes.peek()) {
            (b'\\', Some(b'n')) => Some(b'\n'),
            (b'\\', Some(b'\\')) => Some(b'\\'),
            (b'\\', Some(b'"')) if quotes => Some(b'"'),
            _ => None,
        };
        if escaped.is_some() {
            bytes.next();
        }
        out.push(escaped.unwrap_or(byte));
    }
    Cow::Owned(out)
}
