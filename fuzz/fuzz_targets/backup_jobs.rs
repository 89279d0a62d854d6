//! See `decoders::backup_jobs`.
#![no_main]

use fuzz::decoders::backup_jobs::{check, seeds};

libfuzzer_sys::fuzz_target!(init: fuzz::plant("backup_jobs", seeds()), |bytes: &[u8]| {
    check(bytes);
});
