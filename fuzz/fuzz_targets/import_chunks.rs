//! Fuzzes the decoders of Prometheus's chunks in `sarsen import`.
#![no_main]

use cli::import::chunks;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let declared = bytes.first_chunk().map(|count| usize::from(u16::from_be_bytes(*count)));
    let histograms = [false, true].map(|is_float| chunks::histograms(bytes, is_float).map(|all| all.len()));
    let floats = [chunks::floats, chunks::xor2].map(|decode| decode(bytes).map(|all| all.len()));
    for decoded in histograms.into_iter().chain(floats) {
        assert!(decoded <= declared);
    }
});
