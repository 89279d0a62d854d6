//! Decodes the two response types of remote read.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::chunks;
use super::prompb::{ChunkedSeries, Histogram, List, TimeSeries};
use super::server::{Failure, Kind, excerpt};
use super::source::{Consumer, MESSAGE_BYTES_MAX, damaged, too_large};
use prost::Message;
use prost::bytes::Bytes;
use std::cell::Cell;
use std::io::{BufRead, Read};

/// Decodes a response that is one compressed message of samples.
pub fn samples(body: impl Read, consume: &mut Consumer) -> Result<(), Failure> {
    let mut compressed = Vec::new();
    body.take(MESSAGE_BYTES_MAX + 1).read_to_end(&mut compressed).map_err(damaged)?;
    if compressed.len().max(snap::raw::decompress_len(&compressed).map_err(damaged)?) as u64
        > MESSAGE_BYTES_MAX
    {
        return Err(too_large());
    }
    let message = snap::raw::Decoder::new().decompress_vec(&compressed).map_err(damaged)?;
    drop(compressed);
    for result in List::decode(Bytes::from(message)).map_err(damaged)?.items {
        for series in List::decode(result).map_err(damaged)?.items {
            consume(TimeSeries::decode(series).map_err(damaged)?)?;
        }
    }
    Ok(())
}

/// Decodes a stream of frames, one chunk at a time. An unknown chunk encoding clears `accepts_chunks`.
pub fn stream(
    mut body: impl BufRead,
    accepts_chunks: &Cell<bool>,
    consume: &mut Consumer,
) -> Result<(), Failure> {
    while let Some(frame) = next_frame(&mut body)? {
        for series in List::decode(frame).map_err(damaged)?.items {
            let ChunkedSeries { labels, chunks } = ChunkedSeries::decode(series).map_err(damaged)?;
            for (index, chunk) in chunks.into_iter().enumerate() {
                let mut series = TimeSeries { labels: labels.clone(), ..TimeSeries::default() };
                let invalid = || damaged("invalid chunk");
                match chunk.encoding {
                    1 => series.samples = chunks::floats(&chunk.data).ok_or_else(invalid)?,
                    2 | 3 => {
                        series.histograms =
                            chunks::histograms(&chunk.data, chunk.encoding == 3).ok_or_else(invalid)?;
                    }
                    other => {
                        accepts_chunks.set(false);
                        let cause =
                            format!("the chunk encoding {other} is unknown, so plain samples are requested");
                        return Err(Kind::Temporary.because(cause));
                    }
                }
                // The first chunk may be cut to the requested range, so a reset in its header can belong to an earlier sample.
                if let (0, Some(first)) = (index, series.histograms.first_mut())
                    && first.reset_hint == Histogram::RESET
                {
                    first.reset_hint = Histogram::UNKNOWN;
                }
                consume(series)?;
            }
        }
    }
    Ok(())
}

/// Reads `length: varint, crc32c: u32 BE, message`, and returns the message. Returns `None` at the end of the stream.
fn next_frame(body: &mut impl BufRead) -> Result<Option<Bytes>, Failure> {
    let mut head = Vec::new();
    for byte in body.by_ref().bytes().take(10) {
        head.push(byte.map_err(damaged)?);
        if head.last() < Some(&0x80) {
            break;
        }
    }
    if head.is_empty() {
        return Ok(None);
    }
    let length = prost::decode_length_delimiter(&*head).map_err(damaged)?;
    if length as u64 > MESSAGE_BYTES_MAX {
        return Err(too_large());
    }
    let mut frame = Vec::with_capacity(4 + length);
    body.take(4 + length as u64).read_to_end(&mut frame).map_err(damaged)?;
    match frame.split_first_chunk() {
        Some((checksum, message))
            if message.len() == length && crc32c::crc32c(message).to_be_bytes() == *checksum =>
        {
            Ok(Some(Bytes::from(frame).slice(4..)))
        }
        // Prometheus appends the text of an error to a stream that has begun.
        _ => Err(match [head, frame].concat() {
            text if text.is_ascii() => damaged(excerpt(&text)),
            _ => damaged("wrong checksum"),
        }),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::super::prompb::Chunk;
    use super::*;

    /// Returns a frame with one chunk, which holds one float.
    fn frame(encoding: u32) -> Vec<u8> {
        let chunk = Chunk { encoding, data: vec![0, 1, 2, 0x40, 0, 0, 0, 0, 0, 0, 0].into() };
        let series = ChunkedSeries { labels: Vec::new(), chunks: vec![chunk] };
        let message = List { items: vec![series.encode_to_vec().into()] }.encode_to_vec();
        [&[message.len() as u8][..], &crc32c::crc32c(&message).to_be_bytes(), &message].concat()
    }

    fn count(body: &[u8], accepts_chunks: &Cell<bool>) -> Result<usize, Failure> {
        let mut count = 0;
        let mut consume = |series: TimeSeries| {
            count += series.samples.len();
            Ok(())
        };
        stream(body, accepts_chunks, &mut consume).map(|()| count)
    }

    #[test]
    fn a_stream_that_is_cut_or_damaged_or_ends_in_an_error_is_retried() {
        let (whole, accepts_chunks) = (frame(1), Cell::new(true));
        let failure = |body: &[u8]| count(&[&whole, body].concat(), &accepts_chunks).unwrap_err();
        assert_eq!(count(&whole.repeat(2), &accepts_chunks).unwrap(), 2);
        for at in 1..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            assert_eq!([failure(&whole[..at]).kind, failure(&changed).kind], [Kind::Temporary; 2]);
        }
        assert!(failure(b"block is corrupt\n").error.to_string().ends_with("block is corrupt"));
        assert!(accepts_chunks.get());
    }

    #[test]
    fn an_unknown_chunk_encoding_switches_to_plain_samples() {
        let accepts_chunks = Cell::new(true);
        assert_eq!(count(&frame(4), &accepts_chunks).unwrap_err().kind, Kind::Temporary);
        assert!(!accepts_chunks.get());
    }
}
