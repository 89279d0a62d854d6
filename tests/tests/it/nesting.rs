//! Tests that deeply nested input never overflows a node's stack, neither at a limit nor beyond it.

use serde_json::json;
use tests::client::{Client, Response};
use tests::cluster::{Member, Settings};
use tests::process::BOUND;
use tests::until::until;
use tests::wire::{Message, compress};

type Outcome = Result<Response, String>;
/// A name, a function that sends input of a given depth, an accepted depth and a refused depth.
type Case<'a> = (&'a str, &'a dyn Fn(usize) -> Outcome, usize, usize);

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/x-protobuf";

fn nest(open: &str, inner: &str, close: &str, depth: usize) -> String {
    open.repeat(depth) + inner + &close.repeat(depth)
}

fn post(client: &Client, path: &str, kind: &str, body: impl AsRef<[u8]>) -> Outcome {
    client.send("POST", path, &[("Content-Type", kind)], body.as_ref())
}

/// Uploads an alert with the template. If it is accepted, waits for its expansion.
fn expand(client: &Client, text: &str) -> Outcome {
    let name = format!("Alert{}", crc32fast::hash(text.as_bytes()));
    let rule = json!({"alert": name, "expr": "vector(1)", "annotations": {"text": text}});
    let group = json!({"name": "g", "interval": "200ms", "rules": [rule]});
    let response = post(client, "/config/v1/rules/templates", JSON, group.to_string())?;
    if response.status == 202 {
        until("the expansion", BOUND, || match client.get("/api/v1/alerts") {
            Ok(alerts) if !alerts.body.contains(&name) => Err(alerts.body),
            outcome => Ok(outcome),
        })?;
    }
    Ok(response)
}

/// Prints, explains and evaluates a query.
fn evaluate(client: &Client, text: &str) -> Outcome {
    let query = ("query", text);
    let response = client.form("/api/v1/query", &[query])?;
    for (path, fields) in [
        ("/api/v1/parse_query", &[query][..]),
        ("/api/v1/format_query", &[query]),
        ("/api/v1/query_exemplars", &[query]),
        ("/api/v1/query", &[query, ("explain", "1")]),
        ("/api/v1/query_range", &[query, ("start", "0"), ("end", "600"), ("step", "60")]),
    ] {
        let other = client.form(path, fields).map_err(|error| format!("{path}: {error}"))?;
        assert!([200, response.status].contains(&other.status), "{path}: {other:?}");
    }
    Ok(response)
}

/// Returns an OTLP request whose only point has an attribute of nested arrays.
fn otlp_arrays(depth: usize) -> Message {
    let wrap = |inner: Message, field: u32| Message::new().bytes(field, inner);
    let value = (0..depth).fold(Message::new(), |value, _| wrap(wrap(value, 1), 5));
    let mut point = wrap(Message::new().bytes(1, "a").bytes(2, value), 7).double(4, 1.0);
    point = point.double(3, f64::from_bits(tests::random::now_ms() as u64 * 1_000_000));
    [2, 2, 1].into_iter().fold(Message::new().bytes(1, "gauge").bytes(5, wrap(point, 1)), wrap)
}

#[test]
fn deep_input_is_handled_or_refused_at_every_entry_point() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Member::new(dir.path(), &Settings::default(), &[], None);
    node.start();
    let client = &node.client.clone();
    assert_eq!(client.post_bytes("/api/v1/import/prometheus", b"m{a=\"b\"} 1\n").unwrap().0, 204);

    let template = |text: String| expand(client, &text);
    let chain = |link: &str, n, last: &str| template(["{{if 0}}", &link.repeat(n), last, "{{end}}"].concat());
    let action = |inner: &str, n| nest("{{", &nest("(or ", inner, ")", n), "}}", 1);
    let blocks = |n| nest("{{if 1}}", "", "{{end}}", n);
    let regex = |n| nest("(", "b", ")+", n);
    let recursive = |n| {
        let body = action(&format!("(match `{}` `b`)", regex(124)), n);
        let call = r#"{{define "t"}}{{if lt (len .) 99}}{{template "t" (print . "x")}}{{else}}"#;
        template([call, &body, r#"{{end}}{{end}}{{template "t" ""}}"#].concat())
    };
    let yaml = |text: String| {
        let files = json!({"files": {"f": format!("groups: []\nmetadata:\n {text}")}});
        post(client, "/api/v1/admin/rules", JSON, files.to_string())
    };
    let aliases = |n| (0..n).map(|n: usize| format!("\n - &a{} [*a{n}]", n + 1)).collect::<String>();
    let settings = |text: String| post(client, "/api/v1/admin/namespaces", JSON, text);
    let relabel = |rules: String| settings(json!({"other": {"write_relabel_configs": rules}}).to_string());
    let lines = |values: String| {
        let line = r#"{"metric":{"__name__":"j"},"timestamps":[1000],"values":@}"#;
        post(client, "/api/v1/import", JSON, line.replace('@', &values))
    };
    let otlp = |value: String| {
        let request = r#"{"resourceMetrics":[{"resource":{"attributes":[{"key":"a","value":@}]}}]}"#;
        post(client, "/v1/metrics", JSON, request.replace('@', &value))
    };
    // The start and the end of a group with the unknown field number 15.
    let groups = |n| [vec![15 << 3 | 3; n], vec![15 << 3 | 4; n]].concat();
    let query = |text: String| evaluate(client, &text);
    let replace = |n| format!("label_replace(m, 'a', '$1', 'a', '{}')", regex(n));

    let cases: &[Case<'_>] = &[
        ("else if", &|n| chain("{{else if 0}}", n, &blocks(98)), 500, 4000),
        ("else with", &|n| chain("{{else\nwith 0}}", n, &action("1", 98)), 500, 4000),
        ("template blocks", &|n| template(blocks(n)), 99, 4000),
        ("template parentheses", &|n| template(action("1", n)), 99, 10_000),
        ("template pipeline", &|n| template(format!("{{{{1{}}}}}", "|or".repeat(n))), 20_000, 30_000),
        ("template fields", &|n| template(action(&".a".repeat(n), 0)), 30_000, 40_000),
        ("template values", &|n| template(format!("{{{{1{}}}}}", "|args".repeat(n))), 10_000, 20_000),
        ("template regex", &|n| template(action(&format!("match `{}` `b`", regex(n)), 0)), 20_000, 30_000),
        ("template calls", &recursive, 95, 10_000),
        ("YAML flow", &|n| yaml(nest("{a: ", "1", "}", n)), 60, 20_000),
        ("YAML blocks", &|n| yaml(nest("- ", "1", "", n)), 60, 20_000),
        ("YAML merges", &|n| yaml(nest("{<<: ", "{}", "}", n)), 60, 20_000),
        ("YAML aliases", &|n| yaml(format!("- &a0 []{}", aliases(n))), 50, 10_000),
        ("relabel list", &|n| relabel(nest("[", "", "]", n)), 1, 10_000),
        ("relabel regex", &|n| relabel(format!("[{{action: labeldrop, regex: '{}'}}]", regex(n))), 498, 5000),
        ("JSON settings", &|n| settings(nest(r#"{"other":"#, r#"{"retention":"1d"}"#, "}", n)), 1, 10_000),
        ("JSON lines", &|n| lines(nest("[", "1", "]", n)), 1, 100_000),
        ("OTLP JSON", &|n| otlp(nest(r#"{"arrayValue":{"values":["#, "{}", "]}}", n)), 40, 10_000),
        ("OTLP arrays", &|n| post(client, "/v1/metrics", PROTOBUF, otlp_arrays(n)), 30, 20_000),
        ("OTLP groups", &|n| post(client, "/v1/metrics", PROTOBUF, groups(n)), 0, 100_000),
        ("write groups", &|n| post(client, "/api/v1/write", PROTOBUF, compress(&groups(n))), 0, 100_000),
        ("read groups", &|n| post(client, "/api/v1/read", PROTOBUF, compress(&groups(n))), 0, 100_000),
        ("PromQL calls", &|n| query(nest("abs(", "m", ")", n)), 254, 5000),
        ("PromQL aggregations", &|n| query(nest("sum(", "m", ")", n)), 254, 5000),
        ("PromQL operators", &|n| query(nest("", "m", "+m", n)), 499, 10_000),
        ("PromQL subqueries", &|n| query(nest("last_over_time(", "m", "[1s:1s])", n)), 249, 2000),
        ("PromQL durations", &|n| query(format!("rate(m[step(){}])", "+1".repeat(n))), 490, 10_000),
        ("matcher", &|n| query(nest("abs(", &format!("m{{a=~'{}'}}", regex(n)), ")", 254)), 498, 10_000),
        ("label_replace", &|n| query(nest("", &replace(n), "+m", 497)), 498, 10_000),
    ];
    let mut failures = Vec::new();
    for &(name, send, accepted, refused) in cases {
        for (depth, statuses) in [(accepted, 200..300), (refused, 400..500)] {
            match send(depth) {
                Ok(response) if statuses.contains(&response.status) => {}
                Ok(response) => {
                    failures
                        .push(format!("{name}, {depth} deep: {} {:.200}", response.status, response.body));
                }
                Err(error) => {
                    failures.push(format!("{name}, {depth} deep: {error}"));
                    node.lose();
                    node.start();
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    node.terminate();
}

#[test]
fn a_deep_pattern_of_rule_files_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Member::new(dir.path(), &Settings::default(), &[], None);
    let output = node.set("SARSEN_RULE_FILES", &nest("./", "*.none", "", 20_000)).refused(2);
    assert!(output.contains("at most 100 folders deep"), "{output}");
    node.set("SARSEN_RULE_FILES", &nest("./", "*.none", "", 100)).start();
}
