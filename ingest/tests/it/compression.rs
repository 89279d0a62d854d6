//! Tests of the compressions.

use crate::allocations;
use ingest::Limits;
use ingest::compression::{Compression, Decompressor, decompress};
use std::io::Write;

fn compress(compression: Compression, bytes: &[u8]) -> Vec<u8> {
    if compression == Compression::Zstd {
        let mut compressor = zstd::bulk::Compressor::new(1).unwrap();
        compressor.include_checksum(true).unwrap();
        return compressor.compress(bytes).unwrap();
    }
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn in_steps(compression: Compression, body: &[u8], len: usize) -> Vec<u8> {
    let mut decompressor = Decompressor::new(compression, &Default::default());
    let mut pending = Vec::new();
    let mut output = Vec::new();
    for bytes in body.chunks(len).chain([&[][..]]) {
        pending.extend_from_slice(bytes);
        let mut input = pending.as_slice();
        while decompressor.step(&mut input, bytes.is_empty(), &mut output).unwrap() {}
        pending.drain(..pending.len() - input.len());
    }
    output
}

const BOTH: [Compression; 2] = [Compression::Gzip, Compression::Zstd];

#[test]
fn concatenated_files_are_decompressed_however_they_arrive() {
    let text: String =
        (0..40_000u64).map(|n| format!("{:x}\n", n.wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect();
    for compression in BOTH {
        let skippable: &[u8] =
            if compression == Compression::Zstd { b"\x50\x2a\x4d\x18\x02\0\0\0ab" } else { b"" };
        let body =
            [&compress(compression, text.as_bytes()), skippable, &compress(compression, b"end")].concat();
        let expected = format!("{text}end");
        assert!(decompress(&body, None, &Limits::default()).unwrap() == expected.as_bytes());
        assert!(in_steps(compression, &body, 999) == expected.as_bytes(), "{compression:?}");
    }
}

#[test]
fn a_body_that_is_cut_off_or_changed_is_refused() {
    for compression in BOTH {
        let body = compress(compression, b"m 1\nm 2\n");
        let status =
            |body: &[u8]| decompress(body, Some(compression), &Limits::default()).unwrap_err().status;
        for len in 1..body.len() {
            assert_eq!(status(&body[..len]), 400, "{compression:?} cut at {len}");
        }
        let mut changed = body.clone();
        changed[body.len() - if compression == Compression::Gzip { 5 } else { 1 }] ^= 1;
        assert_eq!([status(&changed), status(b"plain text, not compressed")], [400; 2]);
    }
}

#[test]
fn decompression_stops_at_the_limit() {
    let limits = Limits { decoded_bytes_max: 1 << 20, ..Limits::default() };
    // A zstd frame with a window of 128 KiB, and blocks that each repeat one byte 131,072 times.
    let zstd = [&b"\x28\xb5\x2f\xfd\x00\x38"[..], &b"\x02\x00\x10x".repeat(10_000)].concat();
    for body in [compress(Compression::Gzip, &vec![0; 1 << 20]).repeat(100), zstd.clone()] {
        let (result, allocated) = allocations::during(|| decompress(&body, None, &limits).map(drop));
        let refusal = result.unwrap_err();
        assert_eq!((refusal.status, refusal.limit), (413, Some("limits.write_decoded_bytes_max")));
        assert!(allocated.peak < 8 << 20, "{allocated:?}");
    }
    assert_eq!(ingest::remote_write::decompress(&zstd, &mut Vec::new(), &limits).unwrap_err().status, 400);
    let wide = decompress(b"\x28\xb5\x2f\xfd\x00\x88\x01\x00\x00", None, &limits).unwrap_err();
    assert!(wide.message.contains("--long"), "{wide}");
}

#[test]
fn both_forms_of_snappy_and_deflate_are_decompressed_however_they_arrive() {
    use std::io::Read;
    let text = String::from_iter((0..90_000).map(|n| format!("m {n}\n"))).into_bytes();
    let read = |reader: &mut dyn Read| {
        let mut all = Vec::new();
        reader.read_to_end(&mut all).map(|_| all).unwrap()
    };
    for (compression, body) in [
        (Compression::Snappy, snap::raw::Encoder::new().compress_vec(&text).unwrap()),
        (Compression::Snappy, read(&mut snap::read::FrameEncoder::new(&text[..]))),
        (Compression::Deflate, read(&mut flate2::read::ZlibEncoder::new(&text[..], Default::default()))),
        (Compression::Deflate, read(&mut flate2::read::DeflateEncoder::new(&text[..], Default::default()))),
    ] {
        assert!(
            [7, body.len()].iter().all(|len| in_steps(compression, &body, *len) == text),
            "{compression:?}"
        );
        assert!(decompress(&body[..body.len() - 1], Some(compression), &Limits::default()).is_err());
        let small = Limits { decoded_bytes_max: 1000, ..Limits::default() };
        assert!(decompress(&body, Some(compression), &small).unwrap_err().limit.is_some());
    }
}
