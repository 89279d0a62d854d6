//! See `decoders::arrivals`.
#![no_main]

use fuzz::decoders::arrivals::{check, seeds};

libfuzzer_sys::fuzz_target!(init: fuzz::plant("arrivals", seeds()), |bytes: &[u8]| {
    check(bytes);
});
