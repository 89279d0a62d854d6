//! Fuzzes the parsers of Graphite's targets, times and steps. Any result is allowed, but not a panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| {
    let _ = graphite::check_target(text);
    let _ = graphite::time::parse_time(text, 1_800_000_000);
    if let Ok(steps) = graphite::Steps::parse(text) {
        let normal = steps.to_string();
        assert_eq!(graphite::Steps::parse(&normal).map(|again| again.to_string()), Ok(normal));
    }
});
