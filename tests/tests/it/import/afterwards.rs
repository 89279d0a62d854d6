//! Tests of compatibility with the clients of Prometheus 3.14 and of M3.

use super::layout::minutes;
use super::*;

/// Returns a node with ten minutes of floats and of histograms, and the time of the last samples.
fn filled(dir: &TempDir, flags: &[&str]) -> (Sarsen, i64) {
    let node = start(dir, "node", flags);
    let samples = minutes(recent_window(), 10, 1);
    let (end, _) = samples[9];
    let observed = |series: Series, (time, count): &(i64, f64)| {
        let buckets = Buckets {
            count: *count as u64,
            positive_spans: vec![(0, 1)],
            positive_deltas: vec![*count as i64],
            ..Buckets::default()
        };
        series.histogram(histogram(*time, &buckets))
    };
    let all = [
        samples
            .iter()
            .fold(Series::named("m", "v", "FooBar"), |series, (time, value)| series.sample(*time, *value)),
        samples.iter().fold(Series::named("h", "v", "a"), observed),
        observed(Series::named("mixed", "v", "a").sample(end - 1, 1.0), &samples[9]),
        Series::named("odd", "v", "a").sample(end - 2, 1.0).sample(end - 1, f64::NAN).sample(end, 3.0),
    ];
    write(&node.client, &all);
    (node, end)
}

#[test]
fn language_has_the_changes_of_prometheus_3_14() {
    let dir = temporary();
    let (node, end) = filled(&dir, &[]);
    let cases = [
        ("count_over_time(m[2m*2])", 4.0),
        ("count_over_time(m[min_of(2m, 5m)])", 2.0),
        ("vector(max_of(1, 2))", 2.0),
        ("first_over_time(m[5m])", 6.0),
        ("start_timestamp(m)", 0.0),
        ("m offset -(5)", 10.0),
        ("histogram_count(increase(h[3m] anchored))", 3.0),
        ("resets(h[3m] anchored)", 0.0),
        ("m{v=~'(?i)foo.*|x'}", 10.0),
        ("count(absent(none smoothed))", 1.0),
    ];
    for (query, expected) in cases {
        assert_eq!(number(&node.client, query, end), expected, "{query}");
    }
    assert!(number(&node.client, "mad_over_time(odd[5m])", end).is_nan());
}

#[test]
fn answers_have_the_additions_of_prometheus_3_14() {
    let dir = temporary();
    let (node, end) = filled(&dir, &[]);
    let time = (end / 1000).to_string();
    let ask = |route: &str, query: &str, stats: &str| {
        let fields = [
            ("query", query),
            ("stats", stats),
            ("time", &time),
            ("start", &time),
            ("end", &time),
            ("step", "60"),
        ];
        node.client.form(&format!("/api/v1/{route}"), &fields).unwrap().json()
    };

    let all = ask("query", "m[5m]", "all");
    assert_eq!(
        (&all["data"]["stats"]["samples"]["samplesRead"], &all["warnings"]),
        (&json!(5), &Value::Null)
    );
    assert!(ask("query_range", "m", "all")["data"]["stats"]["samples"]["samplesReadPerStep"].is_array());
    assert_contains(&ask("query", "m", "yes")["warnings"].to_string(), &["`stats`"]);
    let sorted = node.client.get("/api/v1/query_range?query=sort(m)&start=1&end=61&step=60").unwrap().json();
    assert_contains(&sorted["warnings"].to_string(), &["sort is ineffective"]);

    for (query, expected) in [
        ("a + fill_left(1) fill_right(1) b", "a + fill(1) b"),
        ("a + fill_right(1) b", "a + fill_right(1) b"),
    ] {
        assert_eq!(ask("format_query", query, "")["data"], expected);
    }
    for (query, position) in [
        ("1 + topk(1, h)", "(1:5)"),
        ("1 + bottomk(1, h)", "(1:5)"),
        ("1 + max(h)", "(1:9)"),
        ("quantile_over_time(0.5, mixed[5m])", "(1:20)"),
    ] {
        assert_contains(&ask("query", query, "")["infos"].to_string(), &["ignored histogram", position]);
    }
}

#[test]
fn senders_of_m3_keep_their_names_and_units_beside_a_prefix() {
    let dir = temporary();
    let node = start(&dir, "node", &["--m3-compatibility=yes", "--http-path-prefix=/m3query"]);
    let mappers = [("M3-Map-Tags-JSON", r#"{"tagMappers":[{"write":{"tag":"site","value":"north"}}]}"#)];
    let time = recent_window();
    for (unit, stamp) in [("u", time * 1000), ("m", time / 60_000 + 1), ("h", time / HOUR_MS + 1)] {
        let path = format!("/api/v1/influxdb/write?db=x&precision={unit}");
        let line = format!("1st.tür,2a:b=c,site=south 9ms:p-x=1i {stamp}");
        assert_eq!(node.client.send("POST", &path, &mappers, line.as_bytes()).unwrap().status, 204);
    }

    let found = node.client.data("/m3query/api/v1/query", &[("query", "{site='north'}[1d]")]).unwrap();
    let series = &found["result"][0];
    assert_eq!(series["metric"], json!({"__name__": "_st_t__r_9ms:p_x", "_a_b": "c", "site": "north"}));
    assert_eq!(series["values"].as_array().unwrap().len(), 3);
}

#[test]
fn headers_of_m3_are_never_ignored_in_silence() {
    let dir = temporary();
    let (node, _) = filled(&dir, &["--m3-compatibility=yes"]);
    let headers = [
        ("M3-Metrics-Type", "aggregated"),
        ("M3-Storage-Policy", "5m:720h"),
        ("M3-Restrict-By-Storage-Policies", "1m:14d;5m:60d"),
        ("M3-Restrict-By-Tags-JSON", r#"{"match":[{"name":"v","type":"EQUAL","value":"a"}]}"#),
        ("M3-Limit-Max-Series", "1"),
        ("M3-Limit-Max-Range", "1m"),
        ("M3-Limit-Max-Returned-Series", "1"),
    ];
    for route in [
        "query?query=m",
        "query_range?query=m&start=1&end=61&step=60",
        "series?match[]=m",
        "labels",
        "label/v/values",
    ] {
        for header in headers {
            let answer = node.client.send("GET", &format!("/api/v1/{route}"), &[header], &[]).unwrap();
            let is_told = if route.starts_with("query") {
                answer.body.contains("warnings")
            } else {
                answer.header("warning").is_some()
            };
            assert!(answer.status != 200 || is_told, "{header:?} in {route}");
        }
    }
}
