//! Fuzzes Snappy decompression: no body may allocate more memory than the limits allow.
#![no_main]

use ingest::Limits;

libfuzzer_sys::fuzz_target!(|body: &[u8]| {
    let limits = Limits::default();
    let mut decoded = vec![];
    if ingest::remote_write::decompress(body, &mut decoded, &limits).is_ok() {
        assert!(decoded.len() <= limits.decoded_bytes_max);
    }
    assert!(decoded.capacity() <= limits.decoded_bytes_max * 2);
    // The limit on the ratio is for Snappy blocks, whose declared size is allocated at once.
    let is_stream = ingest::compression::Compression::detect(body).is_some();
    assert!(is_stream || decoded.capacity() <= (body.len() + 1) * limits.decoded_ratio_max * 2);
});
