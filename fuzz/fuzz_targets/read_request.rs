//! Fuzzes the decoder of `prometheus.ReadRequest`.
#![no_main]

use ingest::remote_read::Request;
use ingest::remote_write::encode::compress;

libfuzzer_sys::fuzz_target!(|message: &[u8]| {
    let read = |body: &[u8]| Request::decode(body, 1 << 20, "limits.x", &Default::default());
    if let Ok(request) = read(&compress(message)) {
        let again = read(&Request::encode(&request.queries, &[])).expect("an encoding of our own");
        assert_eq!(again.queries, request.queries);
    }
    let _ = read(message);
});
