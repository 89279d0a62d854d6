//! Decompresses bodies in steps of bounded size.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use crate::limits::{DECODED_RATIO_MAX, over};
use crate::{Limits, Refusal};
use flate2::write::MultiGzDecoder;
use flate2::{Decompress, FlushDecompress, Status};
use std::borrow::Cow;
use std::io::{Read, Write};
use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, get_error_name};

/// Maximum input of one gzip step. Gzip expands by at most 1,032 times, so this yields about 1 MiB.
const GZIP_STEP_BYTES: usize = 1 << 10;

/// The start of a stream of snappy frames.
const SNAPPY_MAGIC: &[u8] = b"\xff\x06\0\0sNaPpY";
/// Input after which a step of snappy frames ends. They expand by about 20 times at most.
const SNAPPY_STEP_BYTES: usize = 48 << 10;

/// Maximum size of a zstd window as a power of two: 8 MiB, as in RFC 9659. Only `zstd --long` and `zstd --ultra` use
/// larger ones.
const WINDOW_LOG_MAX: u32 = 23;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    Gzip,
    Zstd,
    /// With or without the header of zlib.
    Deflate,
    /// One block, or a stream of frames.
    Snappy,
}

impl Compression {
    /// Number of bytes that [`Compression::detect`] needs.
    pub const MAGIC_BYTES: usize = 4;

    /// Parses `Content-Encoding`. Rejects other compressions with 415.
    pub fn declared(content_encoding: Option<&str>) -> Result<Option<Compression>, Refusal> {
        match content_encoding.unwrap_or_default().trim().to_ascii_lowercase().as_str() {
            "" | "identity" => Ok(None),
            "gzip" | "x-gzip" => Ok(Some(Compression::Gzip)),
            "deflate" | "zlib" => Ok(Some(Compression::Deflate)),
            "snappy" | "x-snappy-framed" => Ok(Some(Compression::Snappy)),
            "zstd" => Ok(Some(Compression::Zstd)),
            other => Err(Refusal::new(
                415,
                format!(
                    "{other} encoding (compression) is not accepted here; only gzip, zstd, snappy and deflate are"
                ),
            )),
        }
    }

    /// Recognizes a compression by its magic bytes, for senders that omit `Content-Encoding` or set a wrong one.
    pub fn detect(head: &[u8]) -> Option<Compression> {
        match head {
            [0xff, 6, 0, 0, ..] => Some(Compression::Snappy),
            [0x1f, 0x8b, ..] => Some(Compression::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Compression::Zstd),
            _ => None,
        }
    }

    /// Replaces the content of `into` with the decompressed `body`. Exceeding the size limit fails with `status`.
    pub fn decompress(
        self,
        mut body: &[u8],
        into: &mut Vec<u8>,
        limits: &Limits,
        status: u16,
    ) -> Result<(), Refusal> {
        into.clear();
        let (mut decompressor, mut reserved) = (Decompressor::new(self, limits), 0);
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
    Deflate {
        decoder: Option<Decompress>,
        has_ended: bool,
    },
    Snappy {
        is_framed: bool,
        limits: Limits,
    },
}

struct Zstd {
    context: DCtx<'static>,
    is_within_frame: bool,
}

impl Decompressor {
    pub fn new(compression: Compression, limits: &Limits) -> Decompressor {
        Decompressor(match compression {
            Compression::Gzip => State::Gzip(Some(Box::new(MultiGzDecoder::new(Vec::new())))),
            Compression::Zstd => State::Zstd(Zstd::new()),
            Compression::Deflate => State::Deflate { decoder: None, has_ended: false },
            Compression::Snappy => State::Snappy { is_framed: false, limits: limits.clone() },
        })
    }

    /// Consumes the front of `input` and appends to `into`: about 1 MiB at most, or one block of snappy.
    ///
    /// Returns false if more input is needed or, if `is_end`, the stream is complete. Input that was not consumed must
    /// be passed again.
    pub fn step(&mut self, input: &mut &[u8], is_end: bool, into: &mut Vec<u8>) -> Result<bool, Refusal> {
        match &mut self.0 {
            State::Deflate { decoder, has_ended } => deflate(decoder, has_ended, input, is_end, into)
                .map_err(|error| Refusal::bad(format!("the body is not deflate: {error}"))),
            State::Snappy { is_framed, limits } => {
                *is_framed |= input.starts_with(SNAPPY_MAGIC);
                if *is_framed {
                    return snappy_frames(input, is_end, into)
                        .map_err(|error| Refusal::bad(format!("the body is not snappy: {error}")));
                }
                limits.check_body(input.len())?;
                let is_complete = is_end && !input.is_empty();
                if is_complete {
                    snappy_block(std::mem::take(input), into, limits)?;
                }
                Ok(is_complete)
            }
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
            _ => 0,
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

/// Replaces the content of `into` with a decompressed block.
///
/// The declared length is checked before allocating. Snappy cannot compress by more than about 20:1, so the default
/// ratio limit rejects only bodies with a false declared length.
pub(crate) fn snappy_block(body: &[u8], into: &mut Vec<u8>, limits: &Limits) -> Result<(), Refusal> {
    let corrupt = |why: &dyn std::fmt::Display| Refusal::bad(format!("snappy: corrupt input ({why})"));
    if body.is_empty() {
        return Err(corrupt(&"the body is empty"));
    }
    let declared = snap::raw::decompress_len(body).map_err(|e| corrupt(&e))?;
    limits.check_decoded(declared, 400)?;
    let ratio = declared / body.len();
    if ratio > limits.decoded_ratio_max {
        let what = "the compression ratio";
        return Err(over(400, what, ratio, limits.decoded_ratio_max, DECODED_RATIO_MAX));
    }
    limits.reserve(declared)?;
    // Do not clear first: existing bytes will be overwritten, so only the added part needs zeroing.
    into.resize(declared, 0);
    match snap::raw::Decoder::new().decompress(body, into) {
        Ok(len) => {
            into.truncate(len);
            Ok(())
        }
        Err(error) => {
            into.clear();
            Err(corrupt(&error))
        }
    }
}

fn snappy_frames(input: &mut &[u8], is_end: bool, into: &mut Vec<u8>) -> std::io::Result<bool> {
    let mut len = 0;
    while len < SNAPPY_STEP_BYTES
        && let Some(&[_, a, b, c]) = input.get(len..len + 4)
        && let end = len + 4 + u32::from_le_bytes([a, b, c, 0]) as usize
        && end <= input.len()
    {
        len = end;
    }
    if len == 0 {
        return if is_end && !input.is_empty() {
            Err(std::io::Error::other("it is cut off"))
        } else {
            Ok(false)
        };
    }
    let frames = SNAPPY_MAGIC.chain(input.split_off(..len).unwrap_or_default());
    snap::read::FrameDecoder::new(frames).read_to_end(into).map(|_| true)
}

fn deflate(
    decoder: &mut Option<Decompress>,
    has_ended: &mut bool,
    input: &mut &[u8],
    is_end: bool,
    into: &mut Vec<u8>,
) -> Result<bool, String> {
    if *has_ended {
        return if input.is_empty() { Ok(false) } else { Err("other bytes follow it".to_owned()) };
    }
    if decoder.is_none() && input.len() < 2 && !is_end {
        return Ok(false);
    }
    let is_zlib = || matches!(**input, [a, b, ..] if a & 0x8f == 8 && u16::from_be_bytes([a, b]) % 31 == 0);
    let decoder = decoder.get_or_insert_with(|| Decompress::new(is_zlib()));
    let before = (decoder.total_in(), decoder.total_out());
    let mut output = Vec::with_capacity(128 << 10);
    let status = decoder
        .decompress_vec(input, &mut output, FlushDecompress::None)
        .map_err(|error| error.to_string())?;
    *has_ended = status == Status::StreamEnd;
    *input = input.get((decoder.total_in() - before.0) as usize..).unwrap_or_default();
    into.append(&mut output);
    match *has_ended || before != (decoder.total_in(), decoder.total_out()) {
        false if is_end => Err("it is cut off".to_owned()),
        has_progressed => Ok(has_progressed),
    }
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
        let mut result = self.context.decompress_stream(&mut target, &mut source);
        // Small frames share the output, which takes long to prepare.
        while result == Ok(0) && source.pos() < input.len() && target.pos() < target.capacity() {
            result = self.context.decompress_stream(&mut target, &mut source);
        }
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
