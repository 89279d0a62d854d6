//! Compares regular expressions with Prometheus: both servers must match the same series, capture the same groups,
//! and reject the same expressions.
//!
//! Debian's Prometheus predates 3.0, so its `.` does not match a newline.

use std::collections::BTreeSet;
use tests::client::{Client, Matrix};
use tests::expressions::{expression, string};
use tests::peers;
use tests::process::{Sarsen, free_port};
use tests::random::{Random, now_ms};
use tests::wire::{Series, v1};

/// Default number of expressions. `SARSEN_TEST_EXPRESSIONS` overrides it.
const EXPRESSIONS: u32 = 400;

/// Returns `text` as a PromQL string literal.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn write(client: &Client, strings: &[String], time: i64) {
    let series: Vec<Series> =
        strings.iter().map(|string| Series::named("s", "x", string).sample(time, 1.0)).collect();
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    let answer = client.send("POST", "/api/v1/write", &headers, &v1::request(&series).snappy());
    assert_eq!(answer.expect("an answer").status, 204);
}

/// The error for a query whose regular expression does not compile.
#[derive(Debug, PartialEq)]
struct Refused;

/// Runs an instant query. Error messages are discarded, because Prometheus 2 includes its added anchors in them.
fn ask(client: &Client, query: &str, time: i64) -> Result<Matrix, Refused> {
    client.instant(query, time as f64 / 1e3).map_err(|answer| {
        assert!(answer.contains("error parsing regexp: "), "{query}: {answer}");
        Refused
    })
}

#[test]
#[ignore = "needs prometheus"]
fn expressions_find_the_same_as_in_a_prometheus() {
    let mut random = Random::announced("expressions");
    let count = std::env::var("SARSEN_TEST_EXPRESSIONS").ok();
    let count = count.map_or(EXPRESSIONS, |text| text.parse().expect("SARSEN_TEST_EXPRESSIONS is a number"));
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let sarsen = Sarsen::start_silent(dir.path(), free_port());
    let prometheus = peers::prometheus_to(dir.path(), free_port(), &[], &[]);
    let clients = [&sarsen.client, &prometheus.client];

    // One of the strings is empty, which yields a series without the label.
    let strings: BTreeSet<String> = (0..400).map(|_| string(&mut random)).collect();
    let strings: Vec<String> = strings.into_iter().collect();
    let (first, second) = strings.split_at(strings.len() / 2);
    let time = now_ms();
    clients.iter().for_each(|client| write(client, first, time));
    // Flush, so that half of the series are in a block and half are in the head.
    sarsen.client.drain();
    clients.iter().for_each(|client| write(client, second, time));
    for client in clients {
        assert_eq!(ask(client, "s", time).map(|found| found.len()), Ok(strings.len()));
    }

    let (mut found, mut refused) = (0, 0);
    for _ in 0..count {
        let expression = quoted(&expression(&mut random));
        let queries = [
            format!(
                "label_replace(s{{x=~{expression}}}, \"y\", \"$0,$1,${{2}},$3,$n\", \"x\", {expression})"
            ),
            format!("s{{x!~{expression}}}"),
        ];
        for query in queries {
            let [ours, theirs] = clients.map(|client| ask(client, &query, time));
            assert_eq!(ours, theirs, "{query}");
            found += ours.as_ref().map_or(0, Matrix::len);
            refused += usize::from(ours.is_err());
        }
    }
    println!("{count} expressions found {found} series, {refused} queries were refused");
    assert!(found > 0 && refused > 0);
}
