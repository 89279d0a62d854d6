//! Fuzzes the decoder of `io.prometheus.write.v2.Request` and the path from there into a sink.
#![no_main]

libfuzzer_sys::fuzz_target!(|message: &[u8]| {
    fuzz::remote_write(ingest::remote_write::Protocol::V2, message);
});
