//! See `decoders::fragment`.
#![no_main]

use fuzz::decoders::fragment::{check, seeds};

libfuzzer_sys::fuzz_target!(init: fuzz::plant("fragment", seeds()), |bytes: &[u8]| {
    check(bytes);
});
