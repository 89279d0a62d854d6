//! Fuzzes the parser for the series notation of PromQL test scripts.
#![no_main]

libfuzzer_sys::fuzz_target!(|line: &str| {
    // Repetitions expand a few bytes into many values. Long input would spend too long reaching the parser's limit.
    if line.len() < 200 {
        let _ = query::parser::series::parse(line);
    }
});
