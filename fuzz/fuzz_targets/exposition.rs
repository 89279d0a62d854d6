//! Fuzzes the import parsers: Prometheus text, OpenMetrics, protobuf and JSON lines.
#![no_main]

use ingest::Limits;
use ingest::exposition::{self, Format, Options};
use ingest::json_lines::{self, Pieces};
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
    for kind in [None, Some("application/vnd.google.protobuf")] {
        let mut batch = Batch::default();
        if let Ok(decoded) = exposition::import(body, kind, &options, &mut batch, sink.key(), &limits) {
            ingest::store(&sink, &mut batch.into(), decoded, &limits).expect("this sink does not fail");
        }
    }
    let (mut pieces, mut batch) = (Pieces::new(limits.line_bytes_max), Batch::default());
    if let Ok(lines) = pieces.push(body).and_then(|()| pieces.push(&[])).and_then(|()| pieces.take(true))
        && let Ok(decoded) =
            json_lines::decode(&lines, &options.extra_labels, &mut batch, sink.key(), &limits)
    {
        ingest::store(&sink, &mut batch.into(), decoded, &limits).expect("this sink does not fail");
    }
});
