//! Decompresses gzip and zstd bodies in steps of bounded size.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use crate::{Limits, Refusal};
use flate2::write::MultiGzDecoder;
use std::borrow::Cow;
use std::io::Write;
use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, get_error_name};

/// Maximum input of one gzip step. Gzip expands by at most 1,032 times, so this yields about 1 MiB.
const GZIP_STEP_BYTES: usize = 1 << 10;

/// Maximum size of a zstd window as a power of two: 8 MiB, as in RFC 9659. Only `zstd --long` and `zstd --ultra` use
/// larger ones.
const WINDOW_LOG_MAX: u32 = 23;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Gzip,
    Zstd,
}

impl Compression {
    /// Number of bytes that [`Compression::detect`] needs.
    pub const MAGIC_BYTES: usize = 4;

    /// Parses `Content-Encoding`. Rejects other compressions with 415.
    pub fn declared(content_encoding: Option<&str>) -> Result<Option<Compression>, Refusal> {
        match content_encoding.unwrap_or_default().trim().to_ascii_lowercase().as_str() {
            "" | "identity" => Ok(None),
            "gzip" => Ok(Some(Compression::Gzip)),
            "zstd" => Ok(Some(Compression::Zstd)),
            other => Err(Refusal::new(
                415,
                format!("{other} encoding (compression) is not accepted here; only gzip and zstd are"),
            )),
        }
    }

    /// Recognizes a compression by its magic bytes, for senders that omit `Content-Encoding` or set a wrong one.
    pub fn detect(head: &[u8]) -> Option<Compression> {
        match head {
            [0x1f, 0x8b, ..] => Some(Compression::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Compression::Zstd),
            _ => None,
        }
    }

    /// Replaces the content of `into` with the decompressed `body`. Exceeding the size limit fails with `status`.
    pub(crate) fn decompress(
        self,
        mut body: &[u8],
        into: &mut Vec<u8>,
        limits: &Limits,
        status: u16,
    ) -> Result<(), Refusal> {
        into.clear();
        let (mut decompressor, mut reserved) = (Decompressor::new(self), 0);
        while decompressor.step(&mut body, true, into)? {
            limits.check_decoded(into.len(), status)?;
            let needed = into.len().max(decompressor.memory());
            if needed > reserved {
                limits.reserve(needed - reserved)?;
                reserved = needed;
            }
        }
        Ok(())
    }
}

/// Returns the content of a complete `body`, which may be compressed.
pub fn decompress<'a>(
    body: &'a [u8],
    declared: Option<Compression>,
    limits: &Limits,
) -> Result<Cow<'a, [u8]>, Refusal> {
    let Some(compression) = Compression::detect(body).or(declared).filter(|_| !body.is_empty()) else {
        return limits.check_decoded(body.len(), 413).map(|()| body.into());
    };
    let mut content = Vec::new();
    compression.decompress(body, &mut content, limits, 413)?;
    Ok(content.into())
}

/// The state of one compressed stream, which may consist of several concatenated files.
pub struct Decompressor(State);

enum State {
    /// `None` after the end of the stream.
    Gzip(Option<Box<MultiGzDecoder<Vec<u8>>>>),
    Zstd(Zstd),
}

struct Zstd {
    context: DCtx<'static>,
    is_within_frame: bool,
}

impl Decompressor {
    pub fn new(compression: Compression) -> Decompressor {
        Decompressor(match compression {
            Compression::Gzip => State::Gzip(Some(Box::new(MultiGzDecoder::new(Vec::new())))),
            Compression::Zstd => State::Zstd(Zstd::new()),
        })
    }

    /// Consumes the front of `input` and appends to `into`: about 1 MiB at most.
    ///
    /// Returns false if more input is needed or, if `is_end`, the stream is complete. Input that was not consumed must
    /// be passed again.
    pub fn step(&mut self, input: &mut &[u8], is_end: bool, into: &mut Vec<u8>) -> Result<bool, Refusal> {
        match &mut self.0 {
            State::Gzip(decoder) => gzip(decoder, input, is_end, into)
                .map_err(|error| Refusal::bad(format!("the body is not gzip: {error}"))),
            State::Zstd(zstd) => zstd
                .step(input, is_end, into)
                .map_err(|error| Refusal::bad(format!("the body is not zstd: {error}"))),
        }
    }

    /// Returns the size of the decompressor's own buffers.
    pub fn memory(&self) -> usize {
        match &self.0 {
            State::Zstd(zstd) => zstd.context.sizeof(),
            State::Gzip(_) => 0,
        }
    }
}

fn gzip(
    state: &mut Option<Box<MultiGzDecoder<Vec<u8>>>>,
    input: &mut &[u8],
    is_end: bool,
    into: &mut Vec<u8>,
) -> std::io::Result<bool> {
    let Some(decoder) = state.as_mut().filter(|_| is_end || !input.is_empty()) else { return Ok(false) };
    if input.is_empty() {
        decoder.try_finish()?;
        into.append(decoder.get_mut());
        *state = None;
    } else {
        decoder.write_all(input.split_off(..input.len().min(GZIP_STEP_BYTES)).unwrap_or_default())?;
        into.append(decoder.get_mut());
    }
    Ok(true)
}

impl Zstd {
    fn new() -> Zstd {
        let mut context = DCtx::create();
        let result = context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX));
        assert!(result.is_ok(), "BUG: zstd refuses the window limit");
        Zstd { context, is_within_frame: false }
    }

    fn step(&mut self, input: &mut &[u8], is_end: bool, into: &mut Vec<u8>) -> Result<bool, &'static str> {
        if input.is_empty() && !self.is_within_frame {
            return Ok(false);
        }
        // A frame that fits into the output is decompressed in one pass, without a window.
        let start = into.len();
        into.resize(start + input.len().saturating_mul(24).clamp(128 << 10, 1 << 20), 0);
        let (mut source, mut target) =
            (InBuffer::around(input), OutBuffer::around_pos(into.as_mut_slice(), start));
        let result = self.context.decompress_stream(&mut target, &mut source);
        let (read, end) = (source.pos(), target.pos());
        into.truncate(end);
        *input = input.get(read..).unwrap_or_default();
        self.is_within_frame = 0
            != result.map_err(|code| match get_error_name(code) {
                "Frame requires too much memory for decoding" => {
                    "its window is larger than 8 MiB; compress it without `--long` and `--ultra`"
                }
                other => other,
            })?;
        match read > 0 || end > start {
            false if is_end => Err("it is cut off"),
            has_progressed => Ok(has_progressed),
        }
    }
}
