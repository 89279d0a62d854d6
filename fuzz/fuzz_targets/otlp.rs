//! See `decoders::otlp`.
#![no_main]

use fuzz::decoders::otlp::{check, seeds};

libfuzzer_sys::fuzz_target!(init: fuzz::plant("otlp", seeds()), |bytes: &[u8]| {
    check(bytes);
});
