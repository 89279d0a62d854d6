//! Tests of the protobuf exposition format that the Go client library pushes, with bodies encoded by `prost`.

use crate::files::run;
use crate::sink::Memory;
use ingest::exposition::{Options, encode};
use ingest::{Import, Limits, Reply};
use model::MetricType;
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Counts, ResetHint, Span};
use prost::Message;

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
    #[prost(double, optional, tag = "4")]
    count_float: Option<f64>,
    #[prost(message, repeated, tag = "12")]
    positive_span: Vec<BucketSpan>,
    #[prost(sint64, repeated, tag = "13")]
    positive_delta: Vec<i64>,
    #[prost(double, repeated, tag = "14")]
    positive_count: Vec<f64>,
}

#[derive(Clone, PartialEq, Message)]
struct BucketSpan {
    #[prost(sint32, tag = "1")]
    offset: i32,
    #[prost(uint32, tag = "2")]
    length: u32,
}

#[derive(Clone, PartialEq, Message)]
struct Bucket {
    #[prost(uint64, optional, tag = "1")]
    count: Option<u64>,
    #[prost(double, optional, tag = "2")]
    upper_bound: Option<f64>,
    #[prost(message, optional, tag = "3")]
    exemplar: Option<Exemplar>,
    #[prost(double, optional, tag = "4")]
    count_float: Option<f64>,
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
    let options = Options { default_timestamp: 7, ..Options::default() };
    run(Import::exposition(Some(PUSHED), options, Limits::default()), body, 5)
}

fn family(name: &str, kind: i32, metric: Metric) -> Family {
    let label = Label { name: Some("path".into()), value: Some("/".into()) };
    let metric = Metric { label: vec![label], ..metric };
    Family { name: Some(name.into()), help: Some("Help.".into()), kind: Some(kind), metric: vec![metric] }
}

fn pushed() -> Vec<u8> {
    let value = |value| Some(Value { value: Some(value), exemplar: None });
    let bucket = |bound, count| Bucket { count: Some(count), upper_bound: Some(bound), ..Bucket::default() };
    let histogram = Histogram {
        count: Some(5),
        sum: Some(2.5),
        bucket: vec![bucket(1.0, 2), bucket(2.5, 4)],
        ..Histogram::default()
    };
    let native = Histogram { count: Some(3), sum: Some(1.5), schema: Some(3), ..Histogram::default() };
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
    let bucket =
        Bucket { count: Some(1), upper_bound: Some(1.0), exemplar: exemplar(Some(time)), count_float: None };
    let histogram =
        Histogram { count: Some(1), sum: Some(0.5), bucket: vec![bucket], ..Histogram::default() };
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

#[test]
fn explicit_zeros_count_as_absent() {
    let exemplar = Exemplar { label: vec![], value: Some(0.5), timestamp: Some(Time::default()) };
    let bucket =
        Bucket { count: Some(2), upper_bound: Some(1.0), exemplar: Some(exemplar), count_float: Some(0.0) };
    let histogram = Histogram {
        count: Some(5),
        sum: Some(2.5),
        count_float: Some(0.0),
        bucket: vec![bucket],
        ..Histogram::default()
    };
    let gauge = Some(Value { value: Some(0.0), exemplar: None });
    let metric = Metric { histogram: Some(histogram), timestamp_ms: Some(0), gauge, ..Metric::default() };
    let (sink, _) = import(&family("wait", 4, metric).encode_length_delimited_to_vec());
    assert_eq!(
        sink.dump(),
        [
            r#"wait_bucket{le="+Inf", path="/"} 7=5"#,
            r#"wait_bucket{le="1.0", path="/"} 7=2"#,
            r#"wait_count{path="/"} 7=5"#,
            r#"wait_sum{path="/"} 7=2.5"#,
        ]
    );
    assert!(sink.exemplars()[0].contains("} 7 0.5"), "{:?}", sink.exemplars());
}

#[test]
fn no_label_is_lost_at_the_limit() {
    let with_labels = |empty: usize, full: usize| {
        let label =
            |i| Label { name: Some(format!("l{i}")), value: Some(if i < empty { "" } else { "x" }.into()) };
        let gauge = Some(Value { value: Some(1.0), exemplar: None });
        let metric = Metric { label: (0..empty + full).map(label).collect(), gauge, ..Metric::default() };
        let family = Family { name: Some("a".into()), help: None, kind: Some(1), metric: vec![metric] };
        import(&family.encode_length_delimited_to_vec())
    };
    assert_eq!(with_labels(270, 1).0.dump(), [r#"a{l270="x"} 7=1"#]);
    let (sink, reply) = with_labels(10, 270);
    assert!(sink.dump().is_empty() && reply.body.contains("limits.labels_per_series_max"), "{reply:?}");
}

#[test]
fn histograms_are_encoded_with_their_buckets() {
    let integer = model::Histogram {
        reset_hint: ResetHint::Unknown,
        schema: -2,
        zero_threshold: 0.0,
        sum: 4.5,
        counts: Counts::Integer { count: 4, zero: 0, positive: vec![3, 1], negative: vec![] },
        positive_spans: vec![Span { offset: 1, length: 2 }],
        negative_spans: vec![],
        custom_values: vec![],
    };
    let floats = |count, positive| Counts::Float { count, zero: 0.0, positive, negative: vec![] };
    let gauge = model::Histogram {
        counts: floats(2.0, vec![1.5, 0.5]),
        reset_hint: ResetHint::Gauge,
        ..integer.clone()
    };
    let empty = model::Histogram { counts: floats(0.0, vec![0.0, 0.0]), ..integer.clone() };
    let custom =
        model::Histogram { schema: CUSTOM_BUCKETS_SCHEMA, custom_values: vec![1.0, 2.0], ..integer.clone() };
    let mut families = encode::Families::default();
    for histogram in [&integer, &empty, &custom, &gauge] {
        families.push("h", [("a", "b")].into_iter(), 9, encode::Value::Histogram(histogram));
    }
    let body = families.finish();
    let mut rest = &body[..];
    let [counters, gauges] = [(); 2].map(|()| Family::decode_length_delimited(&mut rest).unwrap());
    assert_eq!((counters.kind, gauges.kind, rest.len()), (Some(4), Some(5), 0));
    let native = Histogram {
        sum: Some(4.5),
        schema: Some(-2),
        positive_span: vec![BucketSpan { offset: 1, length: 2 }],
        ..Histogram::default()
    };
    let bucket = |bound, count| Bucket { count, upper_bound: Some(bound), ..Bucket::default() };
    let bucket = vec![bucket(1.0, None), bucket(2.0, Some(3))];
    let found = counters.metric.into_iter().chain(gauges.metric).map(|metric| metric.histogram.unwrap());
    assert_eq!(
        found.collect::<Vec<_>>(),
        [
            Histogram { count: Some(4), positive_delta: vec![3, -2], ..native.clone() },
            Histogram { positive_span: vec![BucketSpan::default()], ..native.clone() },
            Histogram { count: Some(4), sum: Some(4.5), bucket, ..Histogram::default() },
            Histogram { count_float: Some(2.0), positive_count: vec![1.5, 0.5], ..native },
        ]
    );
}
