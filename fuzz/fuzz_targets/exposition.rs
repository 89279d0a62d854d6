//! Fuzzes the import parsers: Prometheus text, OpenMetrics, protobuf and JSON lines.
#![no_main]

use ingest::exposition::{self, Format, Options};
use ingest::{Import, Limits};
use model::{Batch, Sink};

libfuzzer_sys::fuzz_target!(|body: &[u8]| {
    let (sink, limits) = (fuzz::Checked::default(), Limits { batch_bytes_max: 1 << 20, ..Limits::default() });
    let options = Options {
        default_timestamp: 1_000,
        extra_labels: vec![("extra".into(), "x".into())],
        ..Options::default()
    };
    for format in [Format::Text, Format::OpenMetrics] {
        let mut batch = Batch::default();
        if let Ok(decoded) = exposition::parse(body, format, &options, &mut batch, sink.key(), &limits) {
            ingest::store(&sink, &mut batch.into(), decoded, &limits).expect("this sink does not fail");
        }
    }
    let exposition = |kind, body_bytes_max| {
        Import::exposition(kind, options.clone(), Limits { body_bytes_max, ..limits.clone() })
    };
    for mut import in [
        exposition(None, usize::MAX),
        exposition(None, 0),
        exposition(Some("application/vnd.google.protobuf"), usize::MAX),
        Import::json_lines(options.extra_labels.clone(), limits.clone()),
    ] {
        import.piece_bytes = 64;
        // A refusal ends the import, and is a valid outcome.
        let _ = body.chunks(50).chain([&[][..]]).try_for_each(|bytes| {
            import.push(bytes)?;
            while import.advance()? {
                let mut batch = Batch::default();
                let decoded = import.decode(&mut batch, sink.key())?;
                ingest::store(&sink, &mut batch.into(), decoded, &limits).expect("this sink does not fail");
            }
            Ok::<(), ingest::Refusal>(())
        });
    }
});
