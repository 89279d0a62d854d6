//! Tests of OTLP. The system tests compare recorded requests with what Prometheus stores for them.

use crate::allocations;
use crate::sink::{KEY, Memory};
use ingest::otlp::{self, DeltaPolicy, Format, Options};
use ingest::{Limits, Refusal, Stored};
use model::histogram::{Counts, Span};
use model::{Batch, MetricType};
use serde_json::{Value, json};

/// The timestamp of most points, in nanoseconds and in milliseconds.
const NANOS: u64 = 5_000_999_999;
const T: i64 = 5_000;

fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

fn request(resource: &[(&str, &str)], metrics: Value) -> Value {
    let scope = json!({"scope": {"name": "lib", "version": "1"}, "metrics": metrics});
    json!({"resourceMetrics": [{"scopeMetrics": [scope], "resource": {"attributes": attributes(resource)}}]})
}

fn gauge(name: &str, point: Value) -> Value {
    json!({"name": name, "gauge": {"dataPoints": [point]}})
}

fn one() -> Value {
    json!({"timeUnixNano": NANOS, "asInt": "1"})
}

fn store(request: &Value, options: &Options) -> Result<(Memory, Stored, u64), Refusal> {
    let (sink, limits, mut batch) = (Memory::default(), Limits::default(), Batch::default());
    let (decoded, export) =
        otlp::decode(request.to_string().as_bytes(), Format::Json, options, &mut batch, KEY, &limits)?;
    let stored = ingest::store(&sink, &mut batch.into(), decoded, &limits).unwrap();
    Ok((sink, stored, export.points))
}

fn accepted(request: &Value, options: &Options) -> Memory {
    let (sink, stored, _) = store(request, options).unwrap();
    assert_eq!(stored.problems.text(), "");
    sink
}

#[test]
fn names_follow_the_strategy() {
    let point = json!({"timeUnixNano": NANOS, "startTimeUnixNano": 2_000_000, "asDouble": 3, "attributes": attributes(&[("2.é", "x")])});
    let sum = json!({"isMonotonic": true, "aggregationTemporality": 2, "dataPoints": [point]});
    let request =
        request(&[], json!([{"name": "net.total..sent", "unit": "By/s", "description": "Sent", "sum": sum}]));
    for (escape_names, add_suffixes, expected) in [
        (true, true, r#"net_sent_bytes_per_second_total{key_2__="x"}"#),
        (true, false, r#"net_total_sent{key_2__="x"}"#),
        (false, true, r#"{"net.total..sent_bytes_per_second_total", "2.é"="x"}"#),
        (false, false, r#"{"net.total..sent", "2.é"="x"}"#),
    ] {
        let sink = accepted(&request, &Options { escape_names, add_suffixes, ..Options::default() });
        assert_eq!(sink.dump(), [format!("{expected} 5000=3@2")]);
        let metadata = &sink.metadata()[0];
        assert_eq!(
            (metadata.metric_type, &*metadata.help, &*metadata.unit),
            (MetricType::Counter, "Sent", "bytes_per_second")
        );
    }
}

#[test]
fn an_attribute_name_of_one_escaped_character_gets_a_prefix() {
    for name in ["_", ".", "é"] {
        let point = json!({"timeUnixNano": NANOS, "asInt": 1, "attributes": attributes(&[(name, "x")])});
        let sink = accepted(&request(&[], json!([gauge("m", point)])), &Options::default());
        assert_eq!(sink.dump(), [r#"m{key_="x"} 5000=1"#]);
    }
}

#[test]
fn the_resource_gives_job_instance_and_promoted_labels() {
    let resource = [
        ("service.name", "cart"),
        ("service.namespace", "shop"),
        ("service.instance.id", "i"),
        ("a.b", "r"),
        ("c", "r"),
    ];
    let own = attributes(&[("a_b", "2"), ("job", "own"), ("a.b", "1"), ("__name__", "x"), ("Z", "z")]);
    let request = request(
        &resource,
        json!([gauge("m", json!({"timeUnixNano": NANOS, "asInt": 1, "attributes": own}))]),
    );
    let promoted = ["a.b".to_owned(), "c".to_owned()];
    let options = Options {
        promote_resource_attributes: &promoted,
        promote_scope_metadata: true,
        ..Options::default()
    };
    assert_eq!(
        accepted(&request, &options).dump(),
        [
            r#"m{Z="z", a_b="1;2", c="r", instance="i", job="shop/cart", otel_scope_name="lib", otel_scope_version="1"} 5000=1"#,
            r#"target_info{a_b="r", c="r", instance="i", job="shop/cart"} 5000=1"#,
        ]
    );
}

#[test]
fn target_info_covers_every_point_but_not_long_gaps() {
    let points: Value =
        [1, 401, 1_700_000_000u64].map(|s| json!({"timeUnixNano": s * 1_000_000_000, "asInt": 1})).into();
    let request = request(
        &[("service.name", "s"), ("a", "b")],
        json!([{"name": "m", "gauge": {"dataPoints": points}}]),
    );
    let info = accepted(&request, &Options::default()).dump().remove(1);
    assert_eq!(info, r#"target_info{a="b", job="s"} 1000=1 151000=1 301000=1 1700000000000=1"#);
}

#[test]
fn a_histogram_has_cumulative_buckets_with_their_exemplars() {
    let exemplar =
        json!({"asDouble": 0.7, "traceId": "000102030405060708090A0B0C0D0E0F", "spanId": "AAECAwQFBgc="});
    let point = json!({"timeUnixNano": NANOS, "count": "6", "sum": 9, "bucketCounts": [1, "2", 3], "explicitBounds": [0.5, 1],
        "attributes": attributes(&[("a", "1"), ("z", "2")]), "exemplars": [exemplar]});
    let request = request(
        &[],
        json!([{"name": "h", "histogram": {"aggregationTemporality": 2, "dataPoints": [point]}}]),
    );
    let sink = accepted(&request, &Options::default());
    assert_eq!(
        sink.dump(),
        [
            r#"h_bucket{a="1", le="+Inf", z="2"} 5000=6"#,
            r#"h_bucket{a="1", le="0.5", z="2"} 5000=1"#,
            r#"h_bucket{a="1", le="1", z="2"} 5000=3"#,
            r#"h_count{a="1", z="2"} 5000=6"#,
            r#"h_sum{a="1", z="2"} 5000=9"#,
        ]
    );
    let ids = r#"{span_id="0001020304050607", trace_id="000102030405060708090a0b0c0d0e0f"}"#;
    assert_eq!(sink.exemplars(), [format!(r#"h_bucket{{a="1", le="1", z="2"}} 5000 0.7 {ids}"#)]);
    let native = accepted(&request, &Options { convert_histograms_to_nhcb: true, ..Options::default() });
    assert_eq!(native.histogram(r#"h{a="1", z="2"}"#, T).unwrap().custom_values, [0.5, 1.0]);
}

#[test]
fn exponential_buckets_keep_their_place_when_merged_across_a_gap() {
    let positive = json!({"offset": -2, "bucketCounts": [1, 2, 0, 0, 0, 0, 0, 0, 4]});
    let point = json!({"timeUnixNano": NANOS, "count": 7, "scale": 9, "positive": positive});
    let request = request(
        &[],
        json!([{"name": "x", "exponentialHistogram": {"aggregationTemporality": 2, "dataPoints": [point]}}]),
    );
    let histogram = accepted(&request, &Options::default()).histogram("x", T).unwrap();
    assert_eq!(histogram.positive_spans, [Span { offset: 0, length: 1 }, Span { offset: 3, length: 1 }]);
    assert_eq!(
        (histogram.schema, histogram.counts),
        (8, Counts::Integer { count: 7, zero: 0, positive: vec![3, 4], negative: vec![] })
    );
}

#[test]
fn invalid_points_are_counted_in_a_partial_success() {
    let sum = |temporality: u8| json!({"name": "s", "sum": {"aggregationTemporality": temporality, "dataPoints": [one(), one()]}});
    let exponential = |point: Value| json!({"name": "x", "exponentialHistogram": {"aggregationTemporality": 2, "dataPoints": [point]}});
    let with = |pairs: &[(&str, &str)]| {
        gauge("m", json!({"timeUnixNano": NANOS, "asInt": 1, "attributes": attributes(pairs)}))
    };
    for (metric, rejected, cause) in [
        (sum(1), "2", "otlp_delta: sum"),
        (sum(0), "2", "temporality is not set"),
        (gauge("...", one()), "1", "no letter or digit"),
        (gauge("m", json!({"asInt": 1})), "1", "no time"),
        (gauge("m", json!({"timeUnixNano": NANOS})), "1", "no value"),
        (with(&[("..", "x")]), "1", "attribute name \"..\""),
        (with(&[("a", &"x".repeat(5000))]), "1", "limits.label_value_bytes_max"),
        (exponential(json!({"timeUnixNano": NANOS, "scale": -53})), "1", "invalid schema"),
        (exponential(json!({"timeUnixNano": NANOS, "count": 1})), "1", "Count field is 1"),
        (
            exponential(
                json!({"timeUnixNano": NANOS, "count": 1, "positive": {"offset": i32::MAX, "bucketCounts": [1]}}),
            ),
            "1",
            "out of range",
        ),
    ] {
        let (sink, stored, points) =
            store(&request(&[], json!([metric, gauge("good", one())])), &Options::default()).unwrap();
        assert_eq!(sink.dump(), ["good 5000=1"]);
        let response: Value = serde_json::from_slice(&Format::Json.response(&stored, points)).unwrap();
        assert_eq!(response["partialSuccess"]["rejectedDataPoints"], rejected, "{response}");
        assert!(response["partialSuccess"]["errorMessage"].as_str().unwrap().contains(cause), "{response}");
    }
}

#[test]
fn the_protobuf_response_has_the_fields_of_the_specification() {
    #[derive(prost::Message)]
    struct Response {
        #[prost(message, tag = "1")]
        partial_success: Option<Partial>,
    }
    #[derive(prost::Message)]
    struct Partial {
        #[prost(int64, tag = "1")]
        rejected_data_points: i64,
        #[prost(string, tag = "2")]
        error_message: String,
    }
    let (_, stored, points) =
        store(&request(&[], json!([gauge("m", json!({}))])), &Options::default()).unwrap();
    let response: Response = prost::Message::decode(&*Format::Protobuf.response(&stored, points)).unwrap();
    let partial = response.partial_success.unwrap();
    assert_eq!(
        (partial.rejected_data_points, &*partial.error_message),
        (1, "metric \"m\": a point has no time")
    );
    assert_eq!(Format::Protobuf.response(&Stored::nothing(), 0), b"");
}

#[test]
fn kept_deltas_have_their_start_and_no_counter_type() {
    let point = json!({"timeUnixNano": NANOS, "startTimeUnixNano": 4_000_000_000u64, "asInt": 2});
    let request = request(
        &[],
        json!([{"name": "c", "unit": "s", "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]}}]),
    );
    let sink = accepted(&request, &Options { delta: DeltaPolicy::Keep, ..Options::default() });
    assert_eq!(sink.dump(), ["c_seconds_total 5000=2@4000"]);
    assert_eq!(sink.metadata()[0].metric_type, MetricType::Unknown);
    assert_eq!(
        accepted(&request, &Options { delta: DeltaPolicy::Sum, ..Options::default() }).dump(),
        [""; 0]
    );
}

#[test]
fn json_that_is_not_a_request_for_metrics_is_refused_with_the_cause() {
    let nested = (0..33).fold(json!({}), |inner, _| json!({"arrayValue": {"values": [inner]}}));
    for (request, cause) in [
        (json!({"resourceSpans": []}), "missing field `resourceMetrics`"),
        (json!([]), "an object with `resourceMetrics`"),
        (
            request(&[], json!([gauge("m", json!({"timeUnixNano": "today"}))])),
            "an integer for `timeUnixNano`",
        ),
        (request(&[], json!([gauge("m", json!({"asInt": 1.5}))])), "an integer for `asInt`"),
        (request(&[], json!([{"name": 5}])), "a string for `name`"),
        (
            request(&[], json!([gauge("m", json!({"attributes": [{"key": "a", "value": nested}]}))])),
            "nested deeper",
        ),
    ] {
        let refusal = store(&request, &Options::default()).map(drop).unwrap_err();
        assert!(refusal.status == 400 && refusal.message.contains(cause), "{refusal}");
    }
    assert!(accepted(&json!({}), &Options::default()).dump().is_empty());
}

fn nested(tags: &[u8], inner: &[u8]) -> Vec<u8> {
    tags.iter().rev().fold(inner.to_vec(), |inner, tag| {
        let mut outer = vec![tag << 3 | 2];
        model::varint::put(&mut outer, inner.len() as u64);
        [outer, inner].concat()
    })
}

/// The time and value of a number, or the time and count of another point.
const POINT: &[u8] = b"\x19\0\0\0\0\x01\0\0\0\x21\0\0\0\0\0\0\0\0";

#[test]
fn memory_is_bounded_by_the_limit_whatever_is_repeated() {
    let limits = Limits { batch_bytes_max: 1 << 20, ..Limits::default() };
    let many = |unit: &[u8]| unit.repeat((1 << 20) / unit.len());
    let metric = |kind: u8, points: &[u8]| {
        nested(&[1, 2, 2], &[nested(&[1], b"m"), nested(&[kind], &[b"\x10\x02", points].concat())].concat())
    };
    let point = |kind: u8, more: &[u8]| metric(kind, &nested(&[1], &[POINT, more].concat()));
    let attribute = [nested(&[1], b"a"), nested(&[2, 1], b"b")].concat();
    for (what, body) in [
        ("empty points", metric(5, &many(b"\x0a\0"))),
        ("points", metric(5, &many(&nested(&[1], POINT)))),
        ("attributes", point(5, &many(&nested(&[7], &attribute)))),
        ("elements", point(5, &nested(&[7, 2, 5], &many(b"\x0a\0")))),
        ("entries", point(5, &nested(&[7, 2, 6], &many(b"\x0a\0")))),
        ("exponential buckets", point(10, &nested(&[8, 2], &many(b"\x01")))),
        ("quantiles", point(11, &many(b"\x32\0"))),
        ("exemplars", point(7, &many(&nested(&[5], b"\x19\0\0\0\0\0\0\0\0")))),
        ("promoted attributes", nested(&[1, 1], &many(&nested(&[1], &attribute)))),
    ] {
        let options = Options { promote_resource_attributes: &["*".to_owned()], ..Options::default() };
        let (result, allocated) = allocations::during(|| {
            otlp::decode(&body, Format::Protobuf, &options, &mut Batch::default(), KEY, &limits).map(drop)
        });
        assert!(allocated.peak < 4 * limits.batch_bytes_max, "{what}: {allocated:?}");
        assert!(result.as_ref().err().is_none_or(|refusal| refusal.limit.is_some()), "{what}: {result:?}");
    }
    let json = format!("{{\"resourceMetrics\":[{}{{}}]}}", "{},".repeat(1 << 20));
    let result =
        otlp::decode(json.as_bytes(), Format::Json, &Options::default(), &mut Batch::default(), KEY, &limits);
    assert_eq!(result.unwrap_err().limit, Some("limits.write_batch_bytes_max"));
}

#[test]
fn points_are_decoded_without_an_allocation_per_series() {
    let point = |n: u32| {
        let attribute = [nested(&[1], b"http.route"), nested(&[2, 1], n.to_string().as_bytes())].concat();
        nested(
            &[1],
            &[POINT, &nested(&[9], &attribute), &nested(&[6], &[0; 16]), &nested(&[7], &[1; 8])].concat(),
        )
    };
    let points = [b"\x10\x02".to_vec(), (0..2000).flat_map(point).collect()].concat();
    let body = nested(&[1, 2, 2], &[nested(&[1], b"m"), nested(&[9], &points)].concat());
    let (limits, mut batch) = (Limits::default(), Batch::default());
    let mut decode =
        || otlp::decode(&body, Format::Protobuf, &Options::default(), &mut batch, KEY, &limits).map(drop);
    decode().unwrap();
    let (_, allocated) = allocations::during(decode);
    assert!(allocated.count < 40 && batch.series.len() == 6000, "{allocated:?}");
}
