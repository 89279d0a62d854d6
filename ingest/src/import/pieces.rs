//! Splits a byte stream of any length into runs of complete lines, in linear time. UTF-16 is converted to UTF-8.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::encoding;
use crate::{Refusal, limits};
use encoding_rs::{Decoder, DecoderResult};
use std::ops::Range;

/// A buffer of received text: the current piece (a run of complete lines), followed by text not yet split off.
#[derive(Default)]
pub(crate) struct Pieces {
    text: Vec<u8>,
    /// Byte range in `text` of the run of lines being decoded.
    piece: Range<usize>,
    /// Number of bytes after `piece` that the search for the next split point can skip.
    searched: usize,
    source: Source,
    /// Whether the stream has contained an LF. Until then, the text is split at CRs.
    has_line_feed: bool,
    is_complete: bool,
}

#[derive(Default)]
enum Source {
    /// Too few bytes have arrived to detect the encoding.
    #[default]
    Unknown,
    Bytes,
    Utf16 {
        decoder: Box<Decoder>,
        has_zero: bool,
    },
}

/// Number of bytes needed to detect the encoding.
const HEAD: usize = 4;

impl Pieces {
    pub fn piece(&self) -> &[u8] {
        self.text.get(self.piece.clone()).unwrap_or_default()
    }

    /// Returns the buffered text after the run of lines being decoded.
    pub fn rest(&self) -> &[u8] {
        self.text.get(self.piece.end..).unwrap_or_default()
    }

    /// Returns whether the end of the stream has been pushed.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub fn memory(&self) -> usize {
        self.text.capacity()
    }

    pub fn is_utf16(&self) -> bool {
        matches!(self.source, Source::Utf16 { .. })
    }

    /// Appends the next bytes of the stream. An empty slice marks the end of the stream.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        self.is_complete = bytes.is_empty();
        if !matches!(self.source, Source::Unknown) {
            return self.append(bytes);
        }
        self.text.extend_from_slice(bytes);
        if self.text.len() < HEAD && !self.is_complete {
            return Ok(());
        }
        let head = std::mem::take(&mut self.text);
        self.source = encoding::utf16(&head)?.map_or(Source::Bytes, |encoding| Source::Utf16 {
            decoder: Box::new(encoding.new_decoder_with_bom_removal()),
            has_zero: false,
        });
        self.append(&head)
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        let before = self.text.len();
        if let Source::Utf16 { decoder, has_zero } = &mut self.source {
            *has_zero = *has_zero || bytes.contains(&0);
            let is_valid = decode(decoder, bytes, self.is_complete, &mut self.text);
            if !*has_zero && (!is_valid || (self.is_complete && !self.text.is_empty())) {
                return Err(encoding::no_zero_bytes());
            }
            if !is_valid {
                return Err(encoding::not_utf16());
            }
        } else {
            self.text.extend_from_slice(bytes);
        }
        self.has_line_feed =
            self.has_line_feed || self.text.get(before..).is_some_and(|new| new.contains(&b'\n'));
        Ok(())
    }

    /// Moves to the next run of lines, which ends at the first line end after `piece_bytes` or with the stream. Returns
    /// false if more text is needed. Fails if that line end is more than `line_bytes_max` away.
    pub fn advance(&mut self, piece_bytes: usize, line_bytes_max: usize) -> Result<bool, Refusal> {
        if matches!(self.source, Source::Unknown) {
            return Ok(false);
        }
        let (rest, from) = (self.rest(), self.searched.max(piece_bytes));
        let line_end = self.line_end();
        let found = rest.get(from..).and_then(|tail| tail.iter().position(|&byte| byte == line_end));
        let waiting = rest.len();
        if let Some(len) = found.map(|at| from + at + 1).or(self.is_complete.then_some(waiting)) {
            self.piece = self.piece.end..self.piece.end + len;
            self.searched = 0;
            return Ok(true);
        }
        if waiting.saturating_sub(piece_bytes) > line_bytes_max {
            let key = limits::LINE_BYTES_MAX;
            let message = format!(
                "a line is longer than {line_bytes_max} bytes; send files with `curl --data-binary`, export JSON lines with \
                 `max_rows_per_line=10000`, or raise `{key}`"
            );
            return Err(Refusal { status: 413, message, limit: Some(key) });
        }
        self.searched = waiting;
        if self.piece.end > 0 {
            self.text = self.text.split_off(self.piece.end);
            self.piece = 0..0;
        }
        Ok(false)
    }

    /// Like [`Pieces::advance`], but the run of lines ends at the last line end received so far.
    pub fn advance_to_last_line(&mut self, line_bytes_max: usize) -> Result<bool, Refusal> {
        let unsearched = self.rest().get(self.searched..).unwrap_or_default();
        self.searched += unsearched.iter().rposition(|&byte| byte == self.line_end()).unwrap_or(0);
        self.advance(0, line_bytes_max)
    }

    fn line_end(&self) -> u8 {
        if self.has_line_feed { b'\n' } else { b'\r' }
    }
}

/// Appends `bytes` as UTF-8. Returns false if they are malformed.
fn decode(decoder: &mut Decoder, mut bytes: &[u8], is_end: bool, into: &mut Vec<u8>) -> bool {
    loop {
        let mut room = [0; 4 << 10];
        let (result, read, written) = decoder.decode_to_utf8_without_replacement(bytes, &mut room, is_end);
        into.extend_from_slice(room.get(..written).unwrap_or_default());
        bytes = bytes.get(read..).unwrap_or_default();
        match result {
            DecoderResult::InputEmpty => return true,
            DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) => return false,
        }
    }
}
