//! Sends the recorded OTLP requests in `tests/otlp`, and compares the stored data with their outcomes.

use super::{Node, gzip};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// The names of the settings in the cases, and the flags that correspond to them.
const SETTINGS: [(&str, &str); 7] = [
    ("default", ""),
    ("utf8", "--otlp-translation-strategy=NoUTF8EscapingWithSuffixes"),
    ("no-suffixes", "--otlp-translation-strategy=UnderscoreEscapingWithoutSuffixes"),
    ("untranslated", "--otlp-translation-strategy=NoTranslation"),
    (
        "promote",
        "--otlp-promote-resource-attributes=k8s.pod.name,deployment.environment.name,service.version \
         --otlp-keep-identifying-resource-attributes --otlp-promote-scope-metadata --otlp-convert-histograms-to-nhcb",
    ),
    ("delta-kept", "--otlp-delta=keep"),
    ("delta-summed", "--otlp-delta=sum"),
];

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[test]
fn every_recorded_case_has_its_best_outcome() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("otlp");
    let dirs = fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_dir());
    let read =
        |dir: &Path| serde_json::from_slice::<Value>(&fs::read(dir.join("case.json")).unwrap()).unwrap();
    let cases: Vec<_> = dirs.map(|dir| (read(&dir), dir)).collect();
    let (mut compared, mut failures) = (0, Vec::new());
    for (name, flags) in SETTINGS {
        let node = Node::start("", &flags.split_whitespace().collect::<Vec<_>>());
        for (case, dir) in &cases {
            // The first outcome is that of Prometheus, and later ones are better.
            let Some(outcome) = items(&case["outcomes"][name]).last() else { continue };
            compared += 1;
            failures.extend(
                check(&node, dir, case, outcome).err().map(|why| format!("{dir:?} with {name}: {why}")),
            );
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let recorded: usize = cases.iter().map(|(case, _)| case["outcomes"].as_object().unwrap().len()).sum();
    assert!(
        compared == recorded && compared > 0,
        "only {compared} of {recorded} outcomes have known settings"
    );
    println!("{} cases with {compared} outcomes", cases.len());
}

fn check(node: &Node, dir: &Path, case: &Value, outcome: &Value) -> Result<(), String> {
    for (request, answer) in items(&case["requests"]).zip(items(&outcome["answers"])) {
        let body = fs::read(dir.join(request["body"].as_str().unwrap())).unwrap();
        let body = if request["headers"]["Content-Encoding"] == "gzip" { gzip(&body) } else { body };
        let headers = request["headers"].as_object().unwrap();
        let headers: String =
            headers.iter().map(|(name, value)| format!("{name}: {}\r\n", value.as_str().unwrap())).collect();
        let (status, text) =
            node.client().begin("POST", "/api/v1/otlp/v1/metrics", &headers, &body)?.answer()?;
        if !items(&answer["status"]).any(|allowed| *allowed == status) {
            return Err(format!("{status} {text}"));
        }
    }
    let is_judged =
        |series: &&Value| !items(&outcome["ignore"]).any(|name| *name == series["labels"]["__name__"]);
    let mut stored = Vec::new();
    for selector in items(&case["select"]) {
        stored.extend(series(node, selector.as_str().unwrap(), case["until"].as_f64().unwrap() / 1000.0)?);
    }
    let sorted = |series: &mut dyn Iterator<Item = &Value>| {
        let mut series: Vec<_> = series.filter(is_judged).cloned().collect();
        series.sort_by_key(|series| series["labels"].to_string());
        series.dedup();
        series
    };
    let (stored, expected) = (sorted(&mut stored.iter()), sorted(&mut items(&outcome["series"])));
    match stored.iter().zip(&expected).find(|(stored, expected)| !is_same(stored, expected)) {
        Some((stored, expected)) => Err(format!("stored {stored}, expected {expected}")),
        None if stored.len() != expected.len() => Err(format!("stored {stored:?}, expected {expected:?}")),
        None => Ok(()),
    }
}

/// Returns the series of `selector` in the format of an outcome.
fn series(node: &Node, selector: &str, until: f64) -> Result<Vec<Value>, String> {
    let (end, start) = (until.to_string(), (until - 1800.0).to_string());
    let query = |query: &str| node.client().data("/api/v1/query", &[("query", query), ("time", &end)]);
    let (all, current) = (query(&format!("{selector}[30m]"))?, query(selector)?);
    let exemplars = node
        .client()
        .data("/api/v1/query_exemplars", &[("query", selector), ("start", &start), ("end", &end)])?;
    let millis = |seconds: &Value| (seconds.as_f64().unwrap() * 1000.0).round() as i64;
    let convert = |found: &Value| {
        let samples = items(&found["values"]).chain(items(&found["histograms"]));
        let samples: Value = samples.map(|sample| json!([millis(&sample[0]), sample[1]])).collect();
        let mut series = json!({"labels": found["metric"], "samples": samples});
        if !items(&current["result"]).any(|other| other["metric"] == found["metric"]) {
            series["stale"] = true.into();
        }
        if let Some(own) = items(&exemplars).find(|other| other["seriesLabels"] == found["metric"]) {
            let convert = |one: &Value| json!([millis(&one["timestamp"]), one["value"], one["labels"]]);
            series["exemplars"] = items(&own["exemplars"]).map(convert).collect();
        }
        series
    };
    Ok(items(&all["result"]).map(convert).collect())
}

/// Compares labels exactly, and the other strings as numbers, with the tolerance that bucket bounds need.
fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        _ if a == b => true,
        (Value::String(a), Value::String(b)) => a
            .parse::<f64>()
            .ok()
            .zip(b.parse::<f64>().ok())
            .is_some_and(|(a, b)| ((a - b) / a).abs() <= 1e-14),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
        }
        (Value::Object(fields), Value::Object(others)) => {
            a["labels"] == b["labels"]
                && fields.len() == others.len()
                && fields.iter().all(|(name, a)| is_same(a, &b[name]))
        }
        _ => false,
    }
}
