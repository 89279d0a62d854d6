//! Imports of any length.

use crate::node::Node;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

const T: i64 = 1_700_000_040_000;

const TEXT: &str = "/api/v1/import/prometheus";

/// Returns lines of about 4 kB, each with another timestamp.
fn long_lines(count: i64) -> String {
    let value = "x".repeat(4000);
    (0..count).map(|i| format!("m{{a=\"{value}\"}} 1 {}\n", T + i)).collect()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut zipped = GzEncoder::new(Vec::new(), Compression::best());
    zipped.write_all(text.as_bytes()).unwrap();
    zipped.finish().unwrap()
}

fn samples(node: &Node) -> String {
    let answer =
        node.get(&format!("/api/v1/query?query=sum(count_over_time(m[1h]))&time={}", T / 1000 + 1000)).json();
    answer["data"]["result"][0]["value"][1].as_str().unwrap_or("0").to_owned()
}

#[test]
fn a_text_file_of_20_mb_is_stored_and_its_bad_lines_are_named() {
    let node = Node::start();
    let answer = node.post(TEXT, &[], format!("{}nonsense line\nm 1 {T}\n", long_lines(5000)).as_bytes());
    let expected = "line 5001: expected a value, got \"line\"\nsamples stored: 5001, rejected: 1\n";
    assert_eq!((answer.status, answer.text().as_str(), samples(&node).as_str()), (400, expected, "5001"));
}

#[test]
fn gzip_may_expand_by_any_ratio_in_bounded_memory() {
    let node = Node::start();
    assert_eq!(node.post(TEXT, &[], format!("other 1 {T}\n").as_bytes()).status, 204);
    let (before, text) = (node.resident_bytes(), long_lines(1000));
    let zipped = gzip(&text);
    assert!(text.len() > 123 * zipped.len());
    // Gzip files may be concatenated. These expand to 48 MB.
    let answer = node.post(TEXT, &[("Content-Type", "text/plain; version=0.0.4")], &zipped.repeat(12));
    assert_eq!((answer.status, answer.text().as_str(), samples(&node).as_str()), (204, "", "1000"));
    let grown = node.resident_bytes().saturating_sub(before);
    assert!(grown < 40 << 20, "grew by {grown} bytes");
}

#[test]
fn an_import_that_breaks_off_says_how_far_it_came() {
    let node = Node::start();
    let zipped = gzip(&long_lines(1000));
    let answer =
        node.post(TEXT, &[("Content-Type", "text/plain; version=0.0.4")], &zipped[..zipped.len() * 3 / 4]);
    let stored = samples(&node);
    let account = format!("the import stopped after line {stored} (samples stored: {stored}, rejected: 0)");
    assert!(answer.status == 400 && answer.text().contains(&account), "{}", answer.text());
}

#[test]
fn protobuf_that_begins_like_gzip_is_stored() {
    let node = Node::start();
    // The first byte is the message length, 31, which is also the first byte of gzip's magic number.
    let body = [b"\x1f\x0a\x0ename_of_length\x18\x01\x22\x0b\x12\x09\x09", &1f64.to_le_bytes()[..]].concat();
    assert_eq!(
        node.post("/metrics/job/a", &[("Content-Type", "application/vnd.google.protobuf")], &body).status,
        200
    );
    assert!(node.get("/federate?match[]=name_of_length").text().contains("} 1 "));
}

#[test]
fn json_lines_may_be_long_and_their_absence_gets_a_warning() {
    let node = Node::start();
    for body in [Vec::new(), gzip("")] {
        let answer = node.post("/api/v1/import", &[], &body);
        assert!(
            answer.status == 204 && answer.header("warning").unwrap().contains("no samples"),
            "{answer:?}"
        );
    }
    let (values, timestamps) = (vec![1; 400_000], (T..T + 400_000).collect::<Vec<_>>());
    let line = format!(r#"{{"metric":{{"__name__":"m"}},"values":{values:?},"timestamps":{timestamps:?}}}"#);
    assert_eq!(node.post("/api/v1/import", &[], line.as_bytes()).status, 204);
    assert_eq!(samples(&node), "400000");
}
