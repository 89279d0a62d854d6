//! Start timestamps, from remote write 2.0 through storage to queries.

use crate::node::Node;
use ingest::remote_write::encode::{self, Sample, Series};
use model::histogram::{Counts, ResetHint, Span};
use model::{Histogram, HistogramRow};
use std::path::Path;

const T: i64 = 1_700_000_040_000;
const MINUTE: i64 = 60_000;

/// Returns a float counter and a histogram counter from `(timestamp, start timestamp, count)` rows.
fn counters(case: &str, rows: &[(i64, i64, u32)]) -> [Series; 2] {
    let float =
        |&(timestamp, start, count): &(i64, i64, u32)| Sample { timestamp, start, value: count.into() };
    let histogram = |&(timestamp, start, count): &(i64, i64, u32)| {
        let histogram = Histogram {
            reset_hint: ResetHint::Unknown,
            schema: 0,
            zero_threshold: 0.0,
            sum: count.into(),
            counts: Counts::Integer {
                count: count.into(),
                zero: 0,
                positive: vec![count.into()],
                negative: vec![],
            },
            positive_spans: vec![Span { offset: 0, length: 1 }],
            negative_spans: vec![],
            custom_values: vec![],
        };
        HistogramRow { timestamp, start, histogram }
    };
    let empty = |suffix: &str| Series::new(&[("__name__", &format!("{case}_{suffix}"))], &[]);
    [
        Series { samples: rows.iter().map(float).collect(), ..empty("total") },
        Series { histograms: rows.iter().map(histogram).collect(), ..empty("seconds") },
    ]
}

fn start(dir: &Path, environment: &[(&str, &str)]) -> Node {
    Node::on(dir, &[&[("SARSEN_SELF_SCRAPE_INTERVAL", "0")], environment].concat())
}

/// Evaluates `query` one minute after `T`, and returns its only value.
fn value(node: &Node, query: &str) -> Option<f64> {
    let answer = node.get(&format!("/api/v1/query?query={query}&time={}", (T + MINUTE) / 1000));
    assert_eq!(answer.status, 200, "{query}: {}", answer.text());
    answer.json()["data"]["result"][0]["value"][1].as_str().map(|text| text.parse().unwrap())
}

/// Checks the answers of `node` for both kinds of counter.
fn check(node: &Node, uses_starts: bool) {
    for (function, case, range, with, without) in [
        ("increase", "new", "5m", 5.0, Some(0.0)),
        ("rate", "new", "100s", 0.05, Some(0.0)),
        ("increase", "single", "5m", 5.0, None),
        ("increase", "old", "5m", 0.0, Some(0.0)),
        ("irate", "restarted", "5m", 2.0, Some(1.0)),
    ] {
        let expected = if uses_starts { Some(with) } else { without };
        let floats = format!("{function}({case}_total[{range}])");
        let histograms = format!("histogram_count({function}({case}_seconds[{range}]))");
        for query in [floats, histograms] {
            assert_eq!(value(node, &query), expected, "{query}");
        }
    }
    for suffix in ["total", "seconds"] {
        assert_eq!(value(node, &format!("resets(restarted_{suffix}[5m])")), Some(f64::from(uses_starts)));
        assert_eq!(value(node, &format!("start_timestamp(single_{suffix})")), Some((T / 1000) as f64));
    }
}

#[test]
fn counters_begin_at_their_start_timestamps_if_the_setting_is_on() {
    let on = [("SARSEN_QUERY_START_TIMESTAMPS", "yes")];
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &on);
    let (recent, old) = (T - 15_000, T - 60 * MINUTE);
    let series = [
        counters("new", &[(T, recent, 5), (T + MINUTE, recent, 5)]),
        counters("single", &[(T + MINUTE, T, 5)]),
        counters("old", &[(T, old, 5), (T + MINUTE, old, 5)]),
        counters("restarted", &[(T, old, 60), (T + MINUTE, T + 1000, 120)]),
    ];
    let headers = [
        ("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request"),
        ("Content-Encoding", "snappy"),
    ];
    let answer = node.post("/api/v1/write", &headers, &encode::compress(&encode::v2(series.as_flattened())));
    assert_eq!(answer.status, 204, "{}", answer.text());
    check(&node, true);

    // Kill the node, so that the next one replays the log.
    drop(node);
    let node = start(dir.path(), &[]);
    check(&node, false);

    // A snapshot writes the samples to blocks.
    let answer = node.post("/api/v1/admin/tsdb/snapshot", &[], &[]);
    assert!(answer.json()["data"]["blocks"].as_u64() > Some(0), "{}", answer.text());
    let (status, log) = node.stop();
    assert!(status.success(), "{log}");
    check(&start(dir.path(), &on), true);
}
