//! See `decoders::graphite`.
#![no_main]

use fuzz::decoders::graphite::{check, seeds};

libfuzzer_sys::fuzz_target!(init: fuzz::plant("graphite", seeds()), |bytes: &[u8]| {
    check(bytes);
});
