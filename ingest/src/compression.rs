//! Decompresses gzip and zstd bodies in steps of bounded size.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use crate::{Limits, Refusal};
use flate2::write::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use std::borrow::Cow;
use std::io::Write;

/// Maximum input of one gzip step. Gzip expands by at most 1,032 times, so this yields about 1 MiB.
const GZIP_STEP_BYTES: usize = 1 << 10;

/// Maximum size of a zstd block, before and after compression.
const BLOCK_BYTES: usize = 128 << 10;

/// Maximum size of a zstd window, as in RFC 9659. Only `zstd --long` and `zstd --ultra` use larger ones.
const WINDOW_BYTES: usize = 8 << 20;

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

#[derive(Default)]
struct Zstd {
    /// `None` between frames.
    frame: Option<Box<FrameDecoder>>,
    /// Remaining bytes of a skippable frame.
    skip: usize,
}

impl Decompressor {
    pub fn new(compression: Compression) -> Decompressor {
        Decompressor(match compression {
            Compression::Gzip => State::Gzip(Some(Box::new(MultiGzDecoder::new(Vec::new())))),
            Compression::Zstd => State::Zstd(Zstd::default()),
        })
    }

    /// Consumes the front of `input` and appends to `into`: about 1 MiB, or at most the [`Decompressor::memory`].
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

    /// Returns an upper bound of the decompressed bytes that are held back for later references.
    pub fn memory(&self) -> usize {
        match &self.0 {
            State::Zstd(Zstd { frame: Some(frame), .. }) => {
                frame.blocks_decoded().saturating_mul(BLOCK_BYTES).min(WINDOW_BYTES)
            }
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

impl Zstd {
    fn step(
        &mut self,
        input: &mut &[u8],
        is_end: bool,
        into: &mut Vec<u8>,
    ) -> Result<bool, Box<dyn std::error::Error>> {
        self.skip -= input.split_off(..self.skip.min(input.len())).map_or(0, <[u8]>::len);
        // The decoder cannot pause within a block, so wait for the largest one, with its header and the checksum.
        if !is_end && input.len() < BLOCK_BYTES + 7 {
            return Ok(false);
        }
        match &mut self.frame {
            None if self.skip > 0 => return Err("a skippable frame is cut off".into()),
            None if input.is_empty() => return Ok(false),
            None => self.begin_frame(input)?,
            Some(frame) => {
                let is_last = frame.decode_blocks(&mut *input, BlockDecodingStrategy::UptoBlocks(1))?;
                frame.collect_to_writer(into)?;
                if is_last {
                    let checksum = frame.get_checksum_from_data();
                    if checksum.is_some() && checksum != frame.get_calculated_checksum() {
                        return Err("its checksum does not match".into());
                    }
                    self.frame = None;
                }
            }
        }
        Ok(true)
    }

    fn begin_frame(&mut self, input: &mut &[u8]) -> Result<(), Box<dyn std::error::Error>> {
        let mut frame = Box::new(FrameDecoder::new());
        frame.set_max_window_size(WINDOW_BYTES as u64);
        match frame.init(input) {
            Ok(()) => self.frame = Some(frame),
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length, ..
            })) => {
                self.skip = length as usize;
            }
            Err(FrameDecoderError::WindowSizeTooBig { .. }) => {
                return Err(
                    "its window is larger than 8 MiB; compress it without `--long` and `--ultra`".into()
                );
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
