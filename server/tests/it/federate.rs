//! `/federate`: the latest samples as text or protobuf.

use crate::node::{Node, request};
use ingest::remote_write::encode::{self, Series};
use model::histogram::{Counts, ResetHint, Span};
use model::{Histogram, HistogramRow, Metadata, MetricType};

#[test]
fn the_newest_samples_are_text_with_types_and_times() {
    let node = Node::start();
    let t = server::time::now().0 - 10_000;
    let one = |labels: &[(&str, &str)], points: &[(i64, f64)]| Series::new(labels, points);
    let histogram = Histogram {
        reset_hint: ResetHint::Unknown,
        schema: 0,
        zero_threshold: 0.0,
        sum: 4.5,
        counts: Counts::Integer { count: 3, zero: 0, positive: vec![1, 2], negative: vec![] },
        positive_spans: vec![Span { offset: 0, length: 2 }],
        negative_spans: vec![],
        custom_values: vec![],
    };
    let native = Series {
        histograms: vec![HistogramRow { timestamp: t, start: 0, histogram }],
        ..one(&[("__name__", "native"), ("instance", "a")], &[])
    };
    let series = [
        one(&[("__name__", "requests_total"), ("instance", "a")], &[(t - 1000, 1.0), (t, 2.5)]),
        one(&[("__name__", "sum:x"), ("text", "a\\b\"c\nd")], &[(t, f64::INFINITY)]),
        one(&[("__name__", "gone")], &[(t, 1.0), (t + 1, model::value::stale())]),
        one(&[("__name__", "old")], &[(t - 300_000, 1.0)]),
        one(&[("__name__", "h_bucket"), ("instance", "a"), ("le", "+Inf")], &[(t, 3.0)]),
        one(&[("__name__", "h_count"), ("instance", "a")], &[(t, 3.0)]),
        one(&[("__name__", "h_cold"), ("instance", "a")], &[(t, 7.0)]),
        one(&[("__name__", "http.size"), ("my.label", "a"), ("instance", "a")], &[(t, 1.0)]),
        native,
    ];
    let metadata = |family: &str, metric_type| Metadata {
        family: family.into(),
        metric_type,
        help: "Help.".into(),
        unit: String::new(),
    };
    let metadata = [metadata("requests_total", MetricType::Counter), metadata("h", MetricType::Histogram)];
    let body = encode::compress(&encode::v1(&series, &metadata));
    assert_eq!(node.post("/api/v1/write", &[], &body).status, 204);

    let path = "/federate?match[]={__name__!=%22%22}&match[]=requests_total";
    let answer = node.get(path);
    assert_eq!(answer.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    let expected = format!(
        "# TYPE h histogram\n\
         h_bucket{{instance=\"a\",le=\"+Inf\"}} 3 {t}\n\
         h_count{{instance=\"a\"}} 3 {t}\n\
         # TYPE h_cold untyped\n\
         h_cold{{instance=\"a\"}} 7 {t}\n\
         # TYPE http_size untyped\n\
         http_size{{instance=\"a\",my_label=\"a\"}} 1 {t}\n\
         # TYPE native histogram\n\
         native_bucket{{instance=\"a\",le=\"+Inf\"}} 3 {t}\n\
         native_sum{{instance=\"a\"}} 4.5 {t}\n\
         native_count{{instance=\"a\"}} 3 {t}\n\
         # TYPE requests_total counter\n\
         requests_total{{instance=\"a\"}} 2.5 {t}\n\
         # TYPE sum:x untyped\n\
         sum:x{{text=\"a\\\\b\\\"c\\nd\",instance=\"\"}} +Inf {t}\n"
    );
    assert_eq!(answer.text(), expected);

    let modern = [("Accept", "text/plain;version=1.0.0;escaping=allow-utf-8")];
    let answer = request(&node.url, "GET", "/federate?match[]={%22http.size%22}", &modern, &[]);
    let expected =
        format!("# TYPE \"http.size\" untyped\n{{\"http.size\",instance=\"a\",\"my.label\"=\"a\"}} 1 {t}\n");
    assert_eq!(answer.text(), expected);

    // A scraper that prefers protobuf gets the buckets of native histograms.
    let protobuf =
        "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
    let scrape = |weight: &str| {
        let accept = format!("{protobuf};q={weight},text/plain;version=0.0.4;q=0.4,*/*;q=0.1");
        request(&node.url, "GET", path, &[("Accept", &accept)], &[])
    };
    assert_eq!(scrape("0.3").body, node.get(path).body);
    let (answer, other) = (scrape("0.6"), Node::start());
    let kind = answer.header("content-type").unwrap();
    assert_eq!(kind.replace(' ', ""), protobuf);
    let span_and_deltas = b"\x6a\x02\x02\x02\x62\x02\x10\x02";
    assert!(answer.body.windows(span_and_deltas.len()).any(|bytes| bytes == span_and_deltas));
    assert_eq!(other.post("/api/v1/import/prometheus", &[("Content-Type", kind)], &answer.body).status, 204);
    let samples = |node: &Node| {
        let text = node.get(path).text();
        text.lines()
            .filter(|line| !line.starts_with('#'))
            .map(str::to_owned)
            .collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(samples(&other), samples(&node));

    // The output can be imported into another node.
    let text = node.get(path).body;
    assert_eq!(Node::start().post("/api/v1/import/prometheus", &[], &text).status, 204);
    assert_eq!(node.get("/federate").text(), "");
    let wrong = node.get("/federate?match[]=(");
    assert_eq!((wrong.status, wrong.json()["errorType"].as_str()), (400, Some("bad_data")));
}
