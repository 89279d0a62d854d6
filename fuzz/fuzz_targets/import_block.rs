//! Fuzzes the decoders of a Prometheus block in `sarsen import`. They may refuse the input, but must not panic.
#![no_main]

use cli::import::files::block::{Index, read_chunk, read_tombstones};

fn checked(body: &[u8]) -> Vec<u8> {
    [body, &crc32c::crc32c(body).to_be_bytes()].concat()
}

fn entry(len: usize, body: &[u8]) -> Vec<u8> {
    let mut entry = Vec::new();
    model::varint::put(&mut entry, len as u64);
    [entry, checked(body)].concat()
}

fn index(symbols: &[u8], series: &[u8]) -> Vec<u8> {
    let mut index =
        [&b"\xba\xaa\xd7\x00\x02"[..], &(symbols.len() as u32).to_be_bytes(), &checked(symbols)].concat();
    let start = index.len();
    index.resize(start.next_multiple_of(16), 0);
    index.extend(entry(series.len(), series));
    let toc = [5, start, index.len(), 0, 0, 0].map(|offset| (offset as u64).to_be_bytes());
    [index, checked(toc.as_flattened())].concat()
}

const SYMBOLS: &[u8] = b"\0\0\0\x02\x01a\x01b";
const SERIES: &[u8] = &[1, 0, 1, 2, 2, 5, 8, 1, 5, 40];

libfuzzer_sys::fuzz_target!(init: fuzz::plant("import_block", vec![index(SYMBOLS, SERIES), SERIES.into()]), |bytes: &[u8]| {
    // With valid checksums, mutations reach the contents.
    for file in [bytes.to_vec(), index(bytes, SERIES), index(SYMBOLS, bytes)] {
        let entries_max = file.len() / 16 + 1;
        assert!(Index::open(file.into()).map_or(0, Iterator::count) <= entries_max);
    }
    for file in [bytes.to_vec(), entry(bytes.len().saturating_sub(1), bytes)] {
        let _ = read_chunk(&mut file.into(), 0);
    }
    let _ = read_tombstones([&b"\x01\x30\xba\x30\x01"[..], &checked(bytes)].concat().into());
});
