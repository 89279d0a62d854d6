//! The remote read endpoint, as used by Prometheus and Thanos.

use crate::node::{Answer, Node};
use ingest::remote_read::{Frames, Query, Request, ResponseType, Results};
use ingest::remote_write::encode::Series;
use model::{Labels, MatchOp, Matcher, Samples, TimeRange};

const T: i64 = 1_700_000_040_000;
const STREAM: ResponseType = ResponseType::StreamedXorChunks;

fn query(matchers: Vec<Matcher>) -> Query {
    Query { range: TimeRange::new(T, T + 1000), matchers, labels_only: false }
}

fn named(name: &str) -> Query {
    query(vec![Matcher::equal("__name__", name)])
}

fn read(node: &Node, queries: &[Query], accepted: &[ResponseType]) -> Answer {
    node.post("/api/v1/read", &[], &Request::encode(queries, accepted))
}

fn labels(name: &str, job: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("job", job)]).unwrap()
}

fn samples(points: &[(i64, f64)]) -> Samples {
    let (timestamps, values) = points.iter().copied().unzip();
    Samples { timestamps, values, ..Samples::default() }
}

fn filled() -> Node {
    let node = Node::start();
    let series = |name, job, value| {
        let points = [(T - 1, 0.5), (T, value), (T + 1000, model::value::stale()), (T + 1001, 0.5)];
        Series::new(&[("__name__", name), ("job", job)], &points)
    };
    let all = [series("m", "b", 2.0), series("m", "a", 1.0), series("n", "a", 3.0)];
    assert_eq!(node.write(&all).status, 204);
    node
}

/// Returns the expected samples of a series in the query range, including the stale marker at its inclusive end.
fn stored(value: f64) -> Samples {
    samples(&[(T, value), (T + 1000, model::value::stale())])
}

#[test]
fn readers_get_the_form_that_they_take_with_series_sorted() {
    let node = filled();
    let queries = [named("m"), named("absent"), named("n")];
    let answer = read(&node, &queries, &[]);
    assert_eq!((answer.status, answer.header("content-type")), (200, Some("application/x-protobuf")));
    assert_eq!(answer.header("content-encoding"), Some("snappy"));
    let mut expected = Results::default();
    expected.begin();
    expected.push(&labels("m", "a"), &stored(1.0));
    expected.push(&labels("m", "b"), &stored(2.0));
    expected.begin();
    expected.begin();
    expected.push(&labels("n", "a"), &stored(3.0));
    assert_eq!(answer.body, expected.finish());

    let answer = read(&node, &queries, &[STREAM, ResponseType::Samples]);
    let kind = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
    assert_eq!((answer.status, answer.header("content-type")), (200, Some(kind)));
    let mut expected = Frames::default();
    expected.push(0, &labels("m", "a"), &stored(1.0));
    expected.push(0, &labels("m", "b"), &stored(2.0));
    expected.push(2, &labels("n", "a"), &stored(3.0));
    assert_eq!(answer.body, expected.0);
}

#[test]
fn all_kinds_of_matchers_count_and_series_can_come_without_samples() {
    let node = filled();
    for (op, value, jobs) in [
        (MatchOp::Equal, "a", &["a"][..]),
        (MatchOp::NotEqual, "a", &["b"]),
        (MatchOp::Matches, "a|b", &["a", "b"]),
        (MatchOp::NotMatches, "[^b]", &["b"]),
    ] {
        let matchers = vec![Matcher::equal("__name__", "m"), Matcher::new("job", op, value).unwrap()];
        let query = Query { labels_only: true, ..query(matchers) };
        let mut expected = Frames::default();
        jobs.iter().for_each(|job| expected.push(0, &labels("m", job), &Samples::default()));
        assert_eq!(read(&node, &[query], &[STREAM]).body, expected.0, "{op:?}");
    }
}

#[test]
fn a_stream_of_many_pieces_is_whole() {
    let node = Node::start();
    let points: Vec<(i64, f64)> = (0..1000).map(|i| (T + i, (i * i) as f64 / 7.0)).collect();
    let jobs: Vec<String> = (0..500).map(|job| format!("{job:03}")).collect();
    let series: Vec<Series> =
        jobs.iter().map(|job| Series::new(&[("__name__", "m"), ("job", job)], &points)).collect();
    assert_eq!(node.write(&series).status, 204);
    let mut expected = Frames::default();
    jobs.iter().for_each(|job| expected.push(0, &labels("m", job), &samples(&points)));
    assert!(expected.0.len() > 3 << 20, "{}", expected.0.len());
    assert!(read(&node, &[named("m")], &[STREAM]).body == expected.0);
}

#[test]
fn what_cannot_be_answered_says_why_in_plain_text() {
    let node = Node::with(&[
        ("SARSEN_SELF_SCRAPE_INTERVAL", "0"),
        ("SARSEN_LIMITS_QUERY_SAMPLES_MAX", "3"),
        ("SARSEN_LIMITS_QUERY_SERIES_MAX", "1"),
    ]);
    let points: Vec<(i64, f64)> = (0..4).map(|i| (T + i, 1.0)).collect();
    let series = |name, job| Series::new(&[("__name__", name), ("job", job)], &points);
    assert_eq!(node.write(&[series("long", "a"), series("two", "a"), series("two", "b")]).status, 204);
    for accepted in [&[][..], &[STREAM]] {
        for (name, reason) in [("long", "limits.query_samples_max"), ("two", "limits.query_series_max")] {
            let answer = read(&node, &[named(name)], accepted);
            assert_eq!(answer.status, 400, "{}", answer.text());
            assert!(answer.text().contains(reason) && !answer.text().starts_with('{'), "{}", answer.text());
        }
    }
    let corrupt = node.post("/api/v1/read", &[], b"\xff\xff");
    assert_eq!(corrupt.status, 400);
    assert!(corrupt.text().contains("snappy"), "{}", corrupt.text());
    assert_eq!(node.get("/api/v1/read").status, 405);
}
