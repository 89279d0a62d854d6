//! See `decoders::compression`.
#![no_main]

use fuzz::decoders::compression::{check, seeds};

libfuzzer_sys::fuzz_target!(init: fuzz::plant("compression", seeds()), |bytes: &[u8]| {
    check(bytes);
});
