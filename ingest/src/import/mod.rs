//! Decodes an imported body of any length, one batch at a time.
//!
//! ```text
//! push(bytes) ... until advance() is true --> decode(batch) --> store --> advance() ...
//! ```
//!
//! Text and JSON lines are cut into pieces at line ends. Protobuf is decoded whole. Text whose `Content-Type` names no
//! format is buffered up to [`Limits::body_bytes_max`], because only its end tells whether it is OpenMetrics.

pub(crate) mod encoding;
pub(crate) mod pieces;

use crate::exposition::{self, Format, Options, Progress, protobuf};
use crate::problems::Reason;
use crate::store::Decoded;
use crate::{Limits, Refusal, json_lines};
use model::{Batch, SeriesKey};
use pieces::Pieces;

/// Default amount of text per batch.
const PIECE_BYTES: usize = 1 << 20;

/// The state of one import.
pub struct Import {
    /// Amount of text per batch. A batch extends to the next line end.
    pub piece_bytes: usize,
    /// Extra lines of Prometheus text to import after the body, unless the body is rejected entirely. If this is set,
    /// the body may be empty.
    pub trailer: Option<String>,
    syntax: Syntax,
    options: Options,
    limits: Limits,
    pieces: Pieces,
    /// Number of bytes pushed.
    received: u64,
    /// The parser state at the start of the current chunk of the body.
    before: Position,
    /// The parser state at the end of the current chunk of the body, once that chunk has been decoded.
    after: Position,
    is_last: bool,
    pass: json_lines::Pass,
}

enum Syntax {
    /// `format` is `None` until it is known.
    Text {
        format: Option<Format>,
        charset: Option<String>,
    },
    Protobuf {
        body: Vec<u8>,
        is_complete: bool,
    },
    JsonLines,
}

/// The parser state that carries over from one chunk of the body to the next.
#[derive(Clone, Default)]
struct Position {
    progress: Progress,
    has_samples: bool,
    has_line_ends: bool,
    has_text: bool,
}

impl Import {
    /// Begins an import of Prometheus text, OpenMetrics or protobuf, in any supported encoding.
    pub fn exposition(content_type: Option<&str>, options: Options, limits: Limits) -> Import {
        let syntax = match exposition::media(content_type).eq_ignore_ascii_case(protobuf::MEDIA) {
            true => Syntax::Protobuf { body: Vec::new(), is_complete: false },
            false => Syntax::Text {
                format: exposition::declared(content_type),
                charset: exposition::parameter(content_type, "charset").map(str::to_owned),
            },
        };
        Import::new(syntax, options, limits)
    }

    /// Begins an import of JSON lines, which sets `extra_labels` on every series.
    pub fn json_lines(extra_labels: Vec<(String, String)>, limits: Limits) -> Import {
        Import::new(Syntax::JsonLines, Options { extra_labels, ..Options::default() }, limits)
    }

    fn new(syntax: Syntax, options: Options, limits: Limits) -> Import {
        Import {
            piece_bytes: PIECE_BYTES,
            trailer: None,
            syntax,
            options,
            limits,
            pieces: Pieces::default(),
            received: 0,
            before: Position::default(),
            after: Position::default(),
            is_last: false,
            pass: json_lines::Pass::default(),
        }
    }

    /// Appends the next bytes of the decompressed body. An empty slice marks its end.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        self.received += bytes.len() as u64;
        let Syntax::Protobuf { body, is_complete } = &mut self.syntax else { return self.pieces.push(bytes) };
        self.limits.check_decoded(body.len() + bytes.len(), 413)?;
        body.extend_from_slice(bytes);
        *is_complete = bytes.is_empty();
        Ok(())
    }

    /// Returns the memory of the buffered text, in bytes.
    pub fn memory(&self) -> usize {
        match &self.syntax {
            Syntax::Protobuf { body, .. } => body.capacity(),
            Syntax::Text { .. } | Syntax::JsonLines => self.pieces.memory(),
        }
    }

    /// Moves to the next chunk of the body. Returns false if more bytes are needed, or after the last chunk. A chunk
    /// with [summaries](Import::has_summaries) comes twice.
    pub fn advance(&mut self) -> Result<bool, Refusal> {
        self.pass.is_of_summaries = std::mem::take(&mut self.pass.has_skipped);
        if self.pass.is_of_summaries {
            return Ok(true);
        }
        if self.is_last {
            return Ok(false);
        }
        match &mut self.syntax {
            Syntax::Protobuf { is_complete, .. } => {
                self.is_last = *is_complete;
                return Ok(self.is_last);
            }
            Syntax::Text { format: format @ None, .. } => {
                let text = self.pieces.rest();
                if self.pieces.is_complete() {
                    *format = Some(exposition::detect(None, without_dos_end(text)));
                } else if text.len() > self.limits.body_bytes_max.max(self.piece_bytes) {
                    *format = Some(Format::Either);
                } else {
                    return Ok(false);
                }
            }
            Syntax::Text { .. } | Syntax::JsonLines => {}
        }
        if !self.pieces.advance(self.piece_bytes, self.limits.line_bytes_max)? {
            return Ok(false);
        }
        self.is_last = self.pieces.is_complete() && self.pieces.rest().is_empty();
        self.before = self.after.clone();
        Ok(true)
    }

    /// Returns whether the current chunk is the last of the body.
    pub fn is_last(&self) -> bool {
        self.is_last
    }

    /// Returns whether the current chunk decodes to the rows of summaries, instead of samples.
    pub fn has_summaries(&self) -> bool {
        self.pass.is_of_summaries
    }

    /// Returns whether a bare `NaN` in JSON lines has become a stale marker.
    pub fn has_bare_nan(&self) -> bool {
        self.pass.has_bare_nan
    }

    /// Returns the number of lines decoded.
    pub fn lines(&self) -> u64 {
        self.after.progress.lines
    }

    /// Decodes the current chunk of the body into `batch`, replacing its content. May be repeated, to retry a failed
    /// write.
    ///
    /// Text without samples and line ends is reported as a problem, because `curl -d` strips newlines and thereby turns a
    /// file that begins with a comment into one long comment.
    pub fn decode(&mut self, batch: &mut Batch, key: SeriesKey) -> Result<Decoded, Refusal> {
        batch.clear();
        let (options, limits, mut at) = (&self.options, &self.limits, self.before.clone());
        let piece = if self.is_last { without_dos_end(self.pieces.piece()) } else { self.pieces.piece() };
        let mut decoded = match &self.syntax {
            Syntax::Protobuf { body, .. } => protobuf::decode(body, options, batch, key, limits)?,
            Syntax::JsonLines => {
                let (lines, pass) = (&mut at.progress.lines, &mut self.pass);
                json_lines::decode(piece, lines, pass, &options.extra_labels, batch, key, limits)?
            }
            Syntax::Text { format, charset } => {
                let text = encoding::named(piece, charset.as_deref().filter(|_| !self.pieces.is_utf16()))?;
                let format = format.unwrap_or(Format::Either);
                at.progress.continues = !self.is_last;
                exposition::resume(&text, format, options, &mut at.progress, batch, key, limits)?
            }
        };
        at.has_samples |= !batch.series.is_empty();
        at.has_line_ends |= piece.iter().any(|byte| matches!(byte, b'\n' | b'\r'));
        at.has_text |= !json_lines::without_marks(piece).is_empty();
        if self.is_last {
            self.finish(&at, &mut decoded, batch, key)?;
        }
        self.after = at;
        Ok(decoded)
    }

    /// Like [`Import::decode`], under other limits, whose account keeps the memory of the batch.
    pub fn decode_within(
        &mut self,
        batch: &mut Batch,
        key: SeriesKey,
        limits: &Limits,
    ) -> Result<Decoded, Refusal> {
        let before = std::mem::replace(&mut self.limits, limits.clone());
        let decoded = self.decode(batch, key);
        self.limits = before;
        decoded
    }

    /// Completes the last batch: reports lost line ends, and adds the extra lines in `self.trailer`.
    fn finish(
        &self,
        at: &Position,
        decoded: &mut Decoded,
        batch: &mut Batch,
        key: SeriesKey,
    ) -> Result<(), Refusal> {
        if self.trailer.is_some() && self.received == 0 {
            *decoded = Decoded::default();
        }
        if matches!(self.syntax, Syntax::Text { .. }) && at.has_text && !at.has_samples && !at.has_line_ends {
            decoded.problems.add(Reason::Line, 0, || {
                let bytes = self.received;
                format!("no samples in {bytes} bytes; send files with `curl --data-binary`, because `-d` strips newlines")
            });
            // A `# HELP` comment would have swallowed the rest of the file.
            batch.metadata.clear();
        }
        if let Some(lines) = &self.trailer
            && (at.has_samples || decoded.problems.is_empty())
        {
            exposition::parse(lines.as_bytes(), Format::Text, &self.options, batch, key, &self.limits)?;
        }
        Ok(())
    }
}

/// Strips the DOS end-of-file byte, which `copy a+b` still appends.
fn without_dos_end(text: &[u8]) -> &[u8] {
    text.strip_suffix(b"\x1a").unwrap_or(text)
}
