//! JSON lines export and import between nodes, and Pushgateway-style pushes.

use crate::node::Node;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use std::collections::BTreeMap;
use std::io::{Read, Write};

const DAY: i64 = 24 * 3600 * 1000;

const T: i64 = 1_700_000_040_000;

/// Parses an export into values keyed by series and timestamp.
fn samples(text: &str) -> BTreeMap<(String, i64), String> {
    let mut all = BTreeMap::new();
    for line in text.lines() {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        let (values, timestamps) =
            (line["values"].as_array().unwrap(), line["timestamps"].as_array().unwrap());
        assert_eq!(values.len(), timestamps.len());
        for (value, at) in values.iter().zip(timestamps) {
            let key = (line["metric"].to_string(), at.as_i64().unwrap());
            assert!(all.insert(key, value.to_string()).is_none(), "{line} has a sample twice");
        }
    }
    all
}

/// Builds a JSON lines file of several megabytes, with samples on two days that are weeks apart.
fn file() -> String {
    let mut text = String::new();
    for series in 0..60 {
        let value = |i: i64| match (series + i) % 50 {
            0 => "null".to_string(),
            1 => "\"NaN\"".to_string(),
            2 => "\"-Infinity\"".to_string(),
            3 => "1.0e-300".to_string(),
            n => format!("{}", n as f64 / 7.0),
        };
        for begin in [T - 20 * DAY, T - DAY] {
            let values: Vec<String> = (0..1500).map(value).collect();
            let timestamps: Vec<String> = (0..1500).map(|i| (begin + i * 15_000).to_string()).collect();
            text.push_str(&format!(
                "{{\"metric\":{{\"__name__\":\"level\",\"tank\":\"№ {series}\"}},\"values\":[{}],\"timestamps\":[{}]}}\n",
                values.join(","),
                timestamps.join(",")
            ));
        }
    }
    text
}

#[test]
fn what_is_exported_from_one_node_is_whole_in_another() {
    let file = file();
    let one = Node::start();
    let answer = one.post("/api/v1/import", &[], file.as_bytes());
    assert_eq!((answer.status, answer.text().as_str()), (204, ""));
    let exported = one.get("/api/v1/export?match[]=level&match[]={tank!=%22%22}").text();
    let number = |text: &str| text.replace("1.0e-300", "1e-300");
    assert_eq!(samples(&exported), samples(&number(&file)));

    let two = Node::start();
    let mut zipped = GzEncoder::new(Vec::new(), Compression::fast());
    zipped.write_all(exported.as_bytes()).unwrap();
    // Gzip is accepted with and without `Content-Encoding`.
    let zipped = zipped.finish().unwrap();
    for headers in [&[("Content-Encoding", "gzip")][..], &[]] {
        assert_eq!(two.post("/api/v1/import?extra_label=site=b", headers, &zipped).status, 204);
    }
    let all = "/api/v1/export?match[]=level&max_rows_per_line=100";
    let answer = crate::node::request(&two.url, "GET", all, &[("Accept-Encoding", "gzip")], &[]);
    let mut text = String::new();
    match answer.header("content-encoding") {
        Some("gzip") => drop(GzDecoder::new(&answer.body[..]).read_to_string(&mut text).unwrap()),
        _ => text = answer.text(),
    }
    assert!(text.lines().all(|line| line.matches(',').count() <= 2 * 100 + 3));
    assert_eq!(
        samples(&text.replace(",\"site\":\"b\"", "").replace("\"site\":\"b\",", "")),
        samples(&exported)
    );
}

#[test]
fn an_export_has_the_time_and_the_series_that_are_asked_for() {
    let node = Node::start();
    assert_eq!(node.post("/api/v1/import", &[], file().as_bytes()).status, 204);
    let (begin, end) = (T / 1000 - 86_400, T / 1000 - 80_000);
    let path = format!("/api/v1/export?match[]={{tank=%22№ 7%22}}&start={begin}&end={end}");
    let found = samples(&node.get(&path.replace(' ', "%20").replace('№', "%E2%84%96")).text());
    assert!(found.keys().all(|(series, at)| series.contains("№ 7") && (begin..=end).contains(&(at / 1000))));
    assert!((400..440).contains(&found.len()), "{}", found.len());
    let nothing = node.get("/api/v1/export?match[]=absent");
    assert_eq!((nothing.status, nothing.text().as_str()), (200, ""));
    for (path, cause) in [
        ("/api/v1/export", "no match[] parameter provided"),
        ("/api/v1/export?match[]=up{", "unexpected end of input"),
        ("/api/v1/export?match[]=up&format=csv", "JSON lines"),
    ] {
        let answer = node.get(path);
        assert!(answer.status == 400 && answer.text().contains(cause), "{path}: {}", answer.text());
    }
}

#[test]
fn jobs_push_as_they_push_to_the_pushgateway() {
    let node = Node::start();
    let text =
        "# TYPE backup_bytes gauge\nbackup_bytes{volume=\"a\"} 5\nbackup_bytes{volume=\"b\",job=\"x\"} 6\n";
    let push = |method: &str, path: &str, body: &str| {
        crate::node::request(&node.url, method, path, &[], body.as_bytes())
    };
    // The Go client treats only 200 and 202 as success.
    assert_eq!(push("PUT", "/metrics/job/backup/instance/db%2F1", text).status, 200);
    assert_eq!(push("POST", "/metrics/job@base64/ZW1wdHk", "").status, 200);
    assert_eq!(push("POST", "/api/v1/import/prometheus/metrics/job/other", "done 1\n").status, 200);
    assert_eq!(push("DELETE", "/metrics/job/backup/instance/db%2F1", "").status, 202);
    let query =
        |query: &str| node.get(&format!("/api/v1/query?query={query}")).json()["data"]["result"].clone();
    let found = query("sum(backup_bytes{job=%22backup%22,instance=%22db/1%22})");
    assert_eq!(found[0]["value"][1], "11", "{found}");
    assert_eq!(query("count(time()-push_time_seconds%3C60)")[0]["value"][1], "3");
    let bad = push("PUT", "/metrics/job/backup", "a 1\nnonsense line\n");
    assert!(bad.status == 400 && bad.text().contains("line 2"), "{}", bad.text());
    assert_eq!(push("PUT", "/metrics/job/backup/instance", "a 1\n").status, 400);
    // `curl -d` strips the line breaks from a file, producing a body like this.
    let joined = push("PUT", "/metrics/job/backup", "# HELP a The a.# TYPE a gaugea 1");
    assert!(joined.status == 400 && joined.text().contains("no samples in"), "{}", joined.text());
    assert_eq!(node.get("/metrics/job/backup").status, 405);
}
