//! Fuzzes the decoders of Prometheus's write-ahead log in `sarsen import`. They may refuse the input, but must not panic.
#![no_main]

use cli::import::files::record;
use cli::import::files::segment::Segment;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut rows = 0;
    let _ = record::decode(bytes, &mut |_, _| rows += 1);
    assert!(rows <= bytes.len());

    // With valid checksums, mutations reach the joining and the decompression.
    let mut framed = Vec::new();
    for (flags, body) in bytes.chunks(200).filter_map(<[u8]>::split_first) {
        framed.push(*flags);
        framed.extend((body.len() as u16).to_be_bytes());
        framed.extend(crc32c::crc32c(body).to_be_bytes());
        framed.extend(body);
    }
    for (file, is_last) in [(bytes.to_vec(), true), (framed, false)] {
        assert!(Segment::new(file.into(), is_last).count() <= bytes.len());
    }
});
