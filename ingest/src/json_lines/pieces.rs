//! Splits a byte stream of any length into runs of complete UTF-8 lines.

use crate::exposition::encoding;
use crate::{Refusal, limits};
use encoding_rs::{Decoder, DecoderResult};

/// A run of complete lines in UTF-8.
#[derive(Debug)]
pub struct Lines {
    pub(super) text: Vec<u8>,
    /// The 1-based line number of the first line.
    pub(super) first: u64,
}

/// A buffer of received text: complete lines followed by at most one partial line.
#[derive(Default)]
pub struct Pieces {
    text: Vec<u8>,
    /// Number of lines already returned by [`Pieces::take`].
    taken: u64,
    source: Source,
    /// Maximum length of the buffered partial line.
    line_bytes_max: usize,
}

#[derive(Default)]
enum Source {
    /// Too few bytes have arrived to detect the encoding.
    #[default]
    Unknown,
    Utf8,
    Utf16(Box<Decoder>),
}

/// Number of bytes needed to detect the encoding.
const HEAD: usize = 4;

impl Pieces {
    pub fn new(line_bytes_max: usize) -> Pieces {
        Pieces { line_bytes_max, ..Pieces::default() }
    }

    /// Returns the number of buffered bytes.
    pub fn waiting(&self) -> usize {
        self.text.len()
    }

    /// Appends the next bytes of the stream. An empty slice marks the end of the stream.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        match &mut self.source {
            Source::Utf8 => self.text.extend_from_slice(bytes),
            Source::Utf16(decoder) => decode(decoder, bytes, &mut self.text)?,
            Source::Unknown => {
                self.text.extend_from_slice(bytes);
                if self.text.len() >= HEAD || bytes.is_empty() {
                    self.source = match encoding::utf16(&self.text)? {
                        None => Source::Utf8,
                        Some(encoding) => Source::Utf16(Box::new(encoding.new_decoder_with_bom_removal())),
                    };
                    if let Source::Utf16(decoder) = &mut self.source {
                        let head = std::mem::take(&mut self.text);
                        decode(decoder, &head, &mut self.text)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Removes and returns all complete lines, or everything if `is_end`. Fails if the partial line is too long.
    pub fn take(&mut self, is_end: bool) -> Result<Lines, Refusal> {
        let end = self.text.iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1);
        let end = if is_end { self.text.len() } else { end };
        let rest = self.text.split_off(end);
        if rest.len() > self.line_bytes_max {
            let key = limits::LINE_BYTES_MAX;
            let message = format!(
                "a line is longer than {} bytes; export with `max_rows_per_line=10000`, or raise `{key}`",
                self.line_bytes_max
            );
            return Err(Refusal { status: 413, message, limit: Some(key) });
        }
        let text = std::mem::replace(&mut self.text, rest);
        let first = self.taken + 1;
        self.taken += text.iter().filter(|&&byte| byte == b'\n').count() as u64;
        Ok(Lines { text, first })
    }
}

fn decode(decoder: &mut Decoder, mut bytes: &[u8], into: &mut Vec<u8>) -> Result<(), Refusal> {
    let is_end = bytes.is_empty();
    loop {
        let mut room = [0; 4 << 10];
        let (result, read, written) = decoder.decode_to_utf8_without_replacement(bytes, &mut room, is_end);
        into.extend_from_slice(room.get(..written).unwrap_or_default());
        bytes = bytes.get(read..).unwrap_or_default();
        match result {
            DecoderResult::InputEmpty => return Ok(()),
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => return Err(encoding::not_utf16()),
        }
    }
}

/// Trims whitespace, leading byte order marks (left by concatenating files) and a trailing DOS end-of-file byte.
pub(super) fn without_marks(mut line: &[u8]) -> &[u8] {
    while let Some(rest) = line.trim_ascii_start().strip_prefix("\u{feff}".as_bytes()) {
        line = rest;
    }
    line.strip_suffix(b"\x1a").unwrap_or(line).trim_ascii()
}
