//! Graphite's plaintext protocol, received in short reads.

use ingest::{Limits, graphite};

pub fn check(bytes: &[u8]) -> bool {
    let (mut stream, limits) =
        (graphite::Stream::default(), Limits { line_bytes_max: 500, ..Limits::default() });
    let mut is_accepted = true;
    let received = bytes.chunks(23).chain([&[][..]]).try_for_each(|bytes| {
        stream.push(bytes)?;
        while let Some(lines) = stream.lines(&limits)? {
            is_accepted &=
                super::check_batch(|batch, key, limits| graphite::decode(lines, 1_000, batch, key, limits));
        }
        Ok::<(), ingest::Refusal>(())
    });
    received.is_ok() && is_accepted
}

pub fn seeds() -> Vec<Vec<u8>> {
    let utf16 = "\u{feff}a.b 1 -1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    vec![b"a.b.c 1.5 1700000000\ndisk used;host=a;dc=x nan 1700000000.5\r\nnow 2".to_vec(), utf16]
}
