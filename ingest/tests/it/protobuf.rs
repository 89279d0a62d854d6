//! Tests of the protobuf exposition format that the Go client library pushes, with bodies encoded by `prost`.

use crate::sink::{KEY, Memory};
use ingest::exposition::{self, Options};
use ingest::{Limits, Reply, store};
use model::{Batch, MetricType};
use prost::Message;
use std::sync::Arc;

#[derive(Clone, PartialEq, Message)]
struct Family {
    #[prost(string, optional, tag = "1")]
    name: Option<String>,
    #[prost(string, optional, tag = "2")]
    help: Option<String>,
    #[prost(int32, optional, tag = "3")]
    kind: Option<i32>,
    #[prost(message, repeated, tag = "4")]
    metric: Vec<Metric>,
}

#[derive(Clone, PartialEq, Message)]
struct Metric {
    #[prost(message, repeated, tag = "1")]
    label: Vec<Label>,
    #[prost(message, optional, tag = "2")]
    gauge: Option<Value>,
    #[prost(message, optional, tag = "3")]
    counter: Option<Value>,
    #[prost(message, optional, tag = "4")]
    summary: Option<Summary>,
    #[prost(message, optional, tag = "5")]
    untyped: Option<Value>,
    #[prost(int64, optional, tag = "6")]
    timestamp_ms: Option<i64>,
    #[prost(message, optional, tag = "7")]
    histogram: Option<Histogram>,
}

#[derive(Clone, PartialEq, Message)]
struct Label {
    #[prost(string, optional, tag = "1")]
    name: Option<String>,
    #[prost(string, optional, tag = "2")]
    value: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct Value {
    #[prost(double, optional, tag = "1")]
    value: Option<f64>,
    /// Counters only.
    #[prost(message, optional, tag = "2")]
    exemplar: Option<Exemplar>,
}

#[derive(Clone, PartialEq, Message)]
struct Summary {
    #[prost(uint64, optional, tag = "1")]
    count: Option<u64>,
    #[prost(double, optional, tag = "2")]
    sum: Option<f64>,
    #[prost(message, repeated, tag = "3")]
    quantile: Vec<Quantile>,
}

#[derive(Clone, PartialEq, Message)]
struct Quantile {
    #[prost(double, optional, tag = "1")]
    quantile: Option<f64>,
    #[prost(double, optional, tag = "2")]
    value: Option<f64>,
}

#[derive(Clone, PartialEq, Message)]
struct Histogram {
    #[prost(uint64, optional, tag = "1")]
    count: Option<u64>,
    #[prost(double, optional, tag = "2")]
    sum: Option<f64>,
    #[prost(message, repeated, tag = "3")]
    bucket: Vec<Bucket>,
    /// Native histograms only.
    #[prost(sint32, optional, tag = "5")]
    schema: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct Bucket {
    #[prost(uint64, optional, tag = "1")]
    count: Option<u64>,
    #[prost(double, optional, tag = "2")]
    upper_bound: Option<f64>,
    #[prost(message, optional, tag = "3")]
    exemplar: Option<Exemplar>,
}

#[derive(Clone, PartialEq, Message)]
struct Exemplar {
    #[prost(message, repeated, tag = "1")]
    label: Vec<Label>,
    #[prost(double, optional, tag = "2")]
    value: Option<f64>,
    #[prost(message, optional, tag = "3")]
    timestamp: Option<Time>,
}

#[derive(Clone, PartialEq, Message)]
struct Time {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

const PUSHED: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

fn import(body: &[u8]) -> (Memory, Reply) {
    let (sink, limits) = (Memory::default(), Limits::default());
    let mut batch = Batch::default();
    let options = Options { default_timestamp: 7, ..Options::default() };
    let reply = match exposition::import(body, Some(PUSHED), &options, &mut batch, KEY, &limits) {
        Ok(decoded) => Reply::stored(None, &store(&sink, &mut Arc::new(batch), decoded, &limits).unwrap()),
        Err(refusal) => Reply::refused(None, &refusal),
    };
    (sink, reply)
}

fn family(name: &str, kind: i32, metric: Metric) -> Family {
    let label = Label { name: Some("path".into()), value: Some("/".into()) };
    let metric = Metric { label: vec![label], ..metric };
    Family { name: Some(name.into()), help: Some("Help.".into()), kind: Some(kind), metric: vec![metric] }
}

fn pushed() -> Vec<u8> {
    let value = |value| Some(Value { value: Some(value), exemplar: None });
    let bucket = |bound, count| Bucket { count: Some(count), upper_bound: Some(bound), exemplar: None };
    let histogram = Histogram {
        count: Some(5),
        sum: Some(2.5),
        bucket: vec![bucket(1.0, 2), bucket(2.5, 4)],
        schema: None,
    };
    let native = Histogram { count: Some(3), sum: Some(1.5), bucket: vec![], schema: Some(3) };
    let quantile = Quantile { quantile: Some(0.5), value: Some(f64::NAN) };
    let summary = Summary { count: Some(9), sum: Some(4.5), quantile: vec![quantile] };
    [
        family("done_total", 0, Metric { counter: value(3.0), ..Metric::default() }),
        family("level", 1, Metric { gauge: value(1.5), timestamp_ms: Some(-5), ..Metric::default() }),
        family("odd", 3, Metric { untyped: value(0.0), ..Metric::default() }),
        family("wait", 4, Metric { histogram: Some(histogram), ..Metric::default() }),
        family("lag", 4, Metric { histogram: Some(native), ..Metric::default() }),
        family("size", 2, Metric { summary: Some(summary), ..Metric::default() }),
    ]
    .iter()
    .flat_map(Message::encode_length_delimited_to_vec)
    .collect()
}

#[test]
fn counters_and_buckets_have_exemplars() {
    let exemplar = |timestamp| {
        let label = Label { name: Some("trace_id".into()), value: Some("t".into()) };
        Some(Exemplar { label: vec![label], value: Some(0.5), timestamp })
    };
    let counter = Value { value: Some(1.0), exemplar: exemplar(None) };
    let time = Time { seconds: 1_500_000_000, nanos: 250_000_000 };
    let bucket = Bucket { count: Some(1), upper_bound: Some(1.0), exemplar: exemplar(Some(time)) };
    let histogram = Histogram { count: Some(1), sum: Some(0.5), bucket: vec![bucket], schema: None };
    let body: Vec<u8> = [
        family("done_total", 0, Metric { counter: Some(counter), ..Metric::default() }),
        family("wait", 4, Metric { histogram: Some(histogram), ..Metric::default() }),
    ]
    .iter()
    .flat_map(Message::encode_length_delimited_to_vec)
    .collect();
    assert_eq!(
        import(&body).0.exemplars(),
        [
            r#"done_total{path="/"} 7 0.5 {trace_id="t"}"#,
            r#"wait_bucket{le="1.0", path="/"} 1500000000250 0.5 {trace_id="t"}"#
        ]
    );
}

#[test]
fn every_type_gives_the_series_of_the_text_format() {
    let (sink, reply) = import(&pushed());
    assert_eq!((reply.status, reply.body.as_str()), (204, ""));
    assert_eq!(
        sink.dump(),
        [
            r#"done_total{path="/"} 7=3"#,
            r#"lag_bucket{le="+Inf", path="/"} 7=3"#,
            r#"lag_count{path="/"} 7=3"#,
            r#"lag_sum{path="/"} 7=1.5"#,
            r#"level{path="/"} -5=1.5"#,
            r#"odd{path="/"} 7=0"#,
            r#"size_count{path="/"} 7=9"#,
            r#"size_sum{path="/"} 7=4.5"#,
            r#"size{path="/", quantile="0.5"} 7=NaN"#,
            r#"wait_bucket{le="+Inf", path="/"} 7=5"#,
            r#"wait_bucket{le="1.0", path="/"} 7=2"#,
            r#"wait_bucket{le="2.5", path="/"} 7=4"#,
            r#"wait_count{path="/"} 7=5"#,
            r#"wait_sum{path="/"} 7=2.5"#,
        ]
    );
    let kinds: Vec<MetricType> = sink.metadata().iter().map(|m| m.metric_type).collect();
    assert!(kinds.contains(&MetricType::Summary) && kinds.contains(&MetricType::Histogram), "{kinds:?}");
}

#[test]
fn what_is_cut_off_or_nameless_is_refused() {
    let whole = pushed();
    let (_, reply) = import(&whole[..whole.len() - 1]);
    assert!(reply.status == 400 && reply.body.contains("malformed protobuf"), "{}", reply.body);
    let nameless = family(
        "",
        1,
        Metric { gauge: Some(Value { value: Some(1.0), exemplar: None }), ..Metric::default() },
    );
    let (sink, reply) = import(&nameless.encode_length_delimited_to_vec());
    assert_eq!((reply.status, sink.dump().len()), (400, 0));
    assert!(reply.body.contains("no metric name"), "{}", reply.body);
}
