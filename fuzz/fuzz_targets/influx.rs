//! See `decoders::influx`.
#![no_main]

use fuzz::decoders::influx::{check, seeds};

libfuzzer_sys::fuzz_target!(init: fuzz::plant("influx", seeds()), |bytes: &[u8]| {
    check(bytes);
});
