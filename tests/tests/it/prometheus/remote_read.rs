//! Tests of remote read, in which a Prometheus evaluates queries over data stored in Sarsen.

use super::{differences, native};
use ingest::remote_read::{Query, Request, ResponseType};
use model::{Matcher, TimeRange};
use serde_json::Value;
use std::time::Duration;
use tests::client::Client;
use tests::cluster::Cluster;
use tests::peers;
use tests::process::free_port;
use tests::random::{Random, now};
use tests::until::until;
use tests::wire::{Buckets, Series, histogram, v1};

const NATIVE: &[&str] = &["--enable-feature=native-histograms"];

/// Number of scrapes to compare.
const SCRAPES: usize = 40;

/// Queries that must return the same result in the Prometheus that scraped the data and in one that reads from Sarsen.
const QUERIES: &[&str] = &[
    "requests_total",
    "{__name__=~\"scrape_.*\", job!=\"x\"}",
    "{__name__=~\"scrape_.*\", __name__!~\".*_seconds\"}",
    "rate(requests_total[10s])",
    "sum(increase(requests_total[20s]))",
    "up{job=\"app\"}",
];

/// Like `QUERIES`, for native histograms. Before 2.44, Prometheus ignores histograms in remote-read responses.
const NATIVE_QUERIES: &[&str] = &[
    "latency_seconds",
    "latency_seconds{path!=\"/\"}",
    "rate(latency_seconds[10s])",
    "sum(rate(latency_seconds[10s]))",
    "histogram_quantile(0.9, sum(rate(latency_seconds[10s])))",
];

/// Queries that Sarsen's own engine must also answer identically. Histogram rates are excluded because Prometheus 3.5
/// extrapolates them differently from 2.53.
const COUNTS: &[&str] = &[
    "requests_total",
    "histogram_count(latency_seconds)",
    "histogram_sum(latency_seconds)",
    "histogram_sum(latency_seconds) / histogram_count(latency_seconds)",
];

#[test]
#[ignore = "needs prometheus"]
fn a_prometheus_reads_back_what_another_wrote() {
    read_back(1);
}

#[test]
#[ignore = "needs prometheus"]
fn a_prometheus_reads_back_from_every_node_of_a_cluster_what_another_wrote() {
    read_back(3);
}

fn read_back(nodes: usize) {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let sarsen = Cluster::start(dir.path(), nodes);
    let clients = sarsen.clients();
    // Remote read adds the reader's external labels as matchers, so they must equal the writer's.
    let global = "global: {external_labels: {site: berlin}, scrape_interval: 1s, scrape_timeout: 1s}\n";
    let jobs = peers::scrape_config(&[("app", native::start())]);
    let (_, jobs) = jobs.split_once('\n').expect("more than one line");
    let write = format!(
        "{global}{jobs}remote_write:\n  - url: {}/api/v1/write\n    send_native_histograms: true\n    \
         queue_config: {{batch_send_deadline: 1s, min_backoff: 100ms}}\n",
        clients[0].base()
    );
    let writer = peers::prometheus_with(&dir.path().join("writer"), free_port(), &write, NATIVE);
    let readers: Vec<_> = clients
        .iter()
        .enumerate()
        .map(|(number, client)| {
            let read = format!(
                "{global}remote_read:\n  - {{url: {}/api/v1/read, read_recent: true}}\n",
                client.base()
            );
            peers::prometheus_with(&dir.path().join(format!("reader{number}")), free_port(), &read, NATIVE)
        })
        .collect();

    let scrapes = |client: &Client, end: f64| -> Result<Vec<(f64, f64)>, String> {
        let all = client.instant("up{job=\"app\"}[10m]", end)?;
        Ok(all.into_values().next().unwrap_or_default())
    };
    let bound = Duration::from_secs(SCRAPES as u64 * 4);
    let times = until("enough scrapes", bound, || {
        let all = scrapes(&writer.client, now().as_secs_f64())?;
        if all.len() >= SCRAPES { Ok(all) } else { Err(format!("{} scrapes", all.len())) }
    });
    let (first, last) = (times[0].0, times[SCRAPES - 1].0);
    // Query halfway between scrapes, because before 3.0 Prometheus includes a sample at the left boundary of a range.
    let (start, end) = (first + 20.5, last + 0.5);
    until("Sarsen to have them", Duration::from_secs(60), || {
        let (ours, theirs) = (count(&clients[0], end)?, count(&writer.client, end)?);
        if ours == theirs && ours > 0 { Ok(()) } else { Err(format!("{ours} of {theirs} samples")) }
    });

    let takes_histograms = |client: &Client| {
        let build = client.get("/api/v1/status/buildinfo").expect("an answer").json();
        let version = build["data"]["version"].as_str().expect("a version").to_owned();
        let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
        (numbers.next(), numbers.next()) >= (Some(2), Some(44))
    };
    let native = if takes_histograms(&readers[0].client) { NATIVE_QUERIES } else { &[] };
    for query in QUERIES.iter().chain(native) {
        let (start, end) = (start.to_string(), end.to_string());
        let both = |client: &Client| {
            let instant = answer(client, "/api/v1/query", &[("query", query), ("time", &end)]);
            let range = [("query", *query), ("start", &start), ("end", &end), ("step", "1")];
            (instant, answer(client, "/api/v1/query_range", &range))
        };
        let expected = both(&writer.client);
        assert_ne!(expected.0, "[]", "{query} has no answer");
        for reader in &readers {
            assert_eq!(both(&reader.client), expected, "{query}");
        }
    }
    for query in COUNTS {
        let expected = writer.client.range(query, start, end, 1.0).expect("an answer");
        assert!(!expected.is_empty(), "{query} has no answer");
        for client in &clients {
            let ours = client.range(query, start, end, 1.0).expect("an answer").into_iter();
            let ours = ours.map(|(mut labels, points)| {
                labels.remove("site").expect("the label of the writer");
                (labels, points)
            });
            assert_eq!(differences(&ours.collect(), &expected), [""; 0], "{query}");
        }
    }
    // Compare series lookups, which fetch no samples.
    for reader in &readers {
        let series = |client: &Client| answer(client, "/api/v1/series", &[("match[]", "{job=\"app\"}")]);
        assert_eq!(series(&reader.client), series(&writer.client));
    }
}

/// Returns the number of float and histogram samples of the job `app`.
fn count(client: &Client, end: f64) -> Result<usize, String> {
    let fields = [("query", "{job=\"app\"}[10m]"), ("time", &end.to_string())];
    let data = client.data("/api/v1/query", &fields)?;
    let series = data["result"].as_array().into_iter().flatten();
    let lists = series.flat_map(|series| [&series["values"], &series["histograms"]]);
    Ok(lists.filter_map(Value::as_array).map(Vec::len).sum())
}

/// Returns the result of a query as JSON, with the series sorted.
fn answer(client: &Client, path: &str, fields: &[(&str, &str)]) -> String {
    let mut data = client.data(path, fields).unwrap_or_else(|error| panic!("{fields:?}: {error}"));
    let result = if data.is_array() { &mut data } else { &mut data["result"] };
    if let Value::Array(series) = result {
        series.sort_by_key(|series| series["metric"].to_string() + &series.to_string());
    }
    result.to_string()
}

#[test]
#[ignore = "needs prometheus"]
fn a_stream_is_byte_for_byte_that_of_a_prometheus() {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let sarsen = Cluster::start(dir.path(), 1);
    let prometheus = peers::prometheus_with(&dir.path().join("peer"), free_port(), "", NATIVE);
    // Stay within one chunk: Prometheus cuts chunks at two-hour boundaries, and by a heuristic after about 30 samples.
    let hours = 2 * 3600 * 1000;
    let start = (now().as_millis() as i64 / hours - 1) * hours;
    let mut random = Random::new(7);
    let mut series = Vec::new();
    for (number, scale) in [0, 1, 1000, 100_000, 10_000_000].into_iter().enumerate() {
        let mut at = start;
        let (mut floats, mut histograms) = (
            Series::named("floats", "n", &number.to_string()),
            Series::named("histograms", "n", &number.to_string()),
        );
        let mut counts = [0u64; 4];
        let mut value = 0.0;
        for _ in 0..29 {
            at += 1 + random.below(scale / 100 + 2) as i64 + 1000;
            value = match random.below(4) {
                0 => value,
                1 => value + 1.0,
                2 => random.below(scale + 1) as f64 / 7.0,
                _ => -value,
            };
            floats = floats.sample(at, value);
            counts.iter_mut().for_each(|count| *count += random.below(scale + 1));
            let [zero, a, b, c] = counts;
            let buckets = Buckets {
                count: zero + a + b + c,
                sum: value,
                schema: number as i64 - 1,
                zero_count: zero,
                positive_spans: vec![(-2, 1), (3, 2)],
                positive_deltas: vec![a as i64, b as i64 - a as i64, c as i64 - b as i64],
                custom_values: vec![],
            };
            histograms = histograms.histogram(histogram(at, &buckets));
        }
        series.extend([floats, histograms]);
    }
    let body = v1::request(&series).snappy();
    let read = |name: &str| {
        let query = Query {
            range: TimeRange::new(start, start + hours),
            matchers: vec![Matcher::equal("__name__", name)],
            labels_only: false,
        };
        Request::encode(&[query], &[ResponseType::StreamedXorChunks])
    };
    let both = [&sarsen.nodes[0].client, &prometheus.client];
    for client in both {
        let answer = client.post_bytes("/api/v1/write", &body).expect("an answer");
        assert_eq!(answer, (204, vec![]), "{}", String::from_utf8_lossy(&answer.1));
    }
    for name in ["floats", "histograms"] {
        let [ours, theirs] =
            both.map(|client| client.post_bytes("/api/v1/read", &read(name)).expect("an answer"));
        assert!(theirs.0 == 200 && theirs.1.len() > 1000, "{theirs:?}");
        assert_eq!(ours, theirs, "{name}");
    }
}
