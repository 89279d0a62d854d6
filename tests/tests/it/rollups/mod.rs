//! Tests of rollups on real processes. The namespace `all` keeps every raw sample, and is the oracle.

mod life_cycle;
mod senders;

use serde_json::Value;
use std::path::Path;
use std::process::Command;
use tests::client::{Client, Matrix};
use tests::cluster::{Cluster, Settings};
use tests::process::{BOUND, binary};
use tests::random::now_ms;
use tests::until::until;
use tests::wire::{Buckets, Series, histogram, v1};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const NAMESPACES: &str = "/api/v1/admin/namespaces";
const RULE: &str = "[{metrics: 'http_.*', without: [pod], keep_raw: 6h}]";
const PODS: i64 = 6;

/// Starts a cluster whose grace period is `grace`.
fn start(dir: &Path, nodes: usize, grace: &str) -> Cluster {
    let environment =
        [("SARSEN_RETENTION_GRACE", grace), ("SARSEN_HTTP_DELETE_SERIES", "yes"), ("SARSEN_SHARDS", "4")];
    let settings = Settings { environment: environment.map(|(name, value)| (name, value.to_owned())).into() };
    let cluster = Cluster::start_with(&tempfile::tempdir_in(dir).unwrap().keep(), nodes, &settings);
    set(&cluster.nodes[0].client, "all.retention", "forever");
    cluster
}

fn set(client: &Client, setting: &str, value: &str) {
    until("the change of a setting", BOUND, || client.data(NAMESPACES, &[(setting, value)]));
}

fn write(client: &Client, series: &[Series]) -> (u16, String) {
    until("a final response", BOUND, || {
        let answer = client.send("POST", "/api/v1/write", &[], &v1::request(series).snappy())?;
        if answer.status == 503 { Err(answer.body) } else { Ok((answer.status, answer.body)) }
    })
}

/// Runs the command line. Returns its output, or its errors if it fails.
fn sarsen(client: &Client, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(binary()).args(arguments).args(["--url", client.url()]).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// The time of a test's samples: whole hours, ending shortly before the present.
#[derive(Clone, Copy)]
struct Period {
    start: i64,
    end: i64,
}

impl Period {
    fn last(hours: i64) -> Period {
        let end = now_ms() / HOUR * HOUR;
        Period { start: end - hours * HOUR, end }
    }

    /// Returns the series of pods that come, restart and go: a counter, classic buckets and a native histogram. Only the
    /// scrapes whose number `is_sent` are included.
    fn series(self, is_sent: impl Fn(i64) -> bool) -> Vec<Series> {
        let scrapes = (self.end - self.start) / (2 * MINUTE);
        let mut all = Vec::new();
        for pod in 0..PODS {
            let named = |metric: &str, le: &str| {
                let [job, pod] = [pod % 2, pod].map(|number| number.to_string());
                let labels = [("__name__", metric), ("job", &*job), ("le", le), ("pod", &pod)];
                Series::new(&Vec::from_iter(labels.into_iter().filter(|(_, value)| !value.is_empty())))
            };
            let lifetime = if pod < 2 { 0..scrapes } else { (pod - 2) * scrapes / 5..pod * scrapes / 5 };
            let times = lifetime.filter(|scrape| is_sent(*scrape));
            let samples =
                Vec::from_iter(times.map(|scrape| {
                    (self.start + 2 * MINUTE * scrape + 7000 * pod + 1, scrape % 97 * (pod + 1))
                }));
            for (metric, le, factor) in
                [("http_total", "", 3), ("http_bucket", "1", 1), ("http_bucket", "+Inf", 3)]
            {
                all.push(samples.iter().fold(named(metric, le), |one, (time, count)| {
                    one.sample(*time, (count * factor) as f64)
                }));
            }
            let buckets = |count: i64| Buckets {
                count: 3 * count as u64,
                sum: count as f64,
                positive_spans: vec![(pod, 2)],
                positive_deltas: vec![count, count],
                ..Buckets::default()
            };
            all.push(samples.iter().fold(named("http_seconds", ""), |one, (time, count)| {
                one.histogram(histogram(*time, &buckets(*count)))
            }));
        }
        all
    }

    /// Writes all samples to the namespace of `client`, and to `all`.
    fn fill(self, client: &Client) {
        for client in [client, &client.in_namespace("all")] {
            assert_eq!(write(client, &self.series(|_| true)).0, 204);
        }
    }

    /// Evaluates a query every half hour. Fails if it gets a warning.
    fn range(self, client: &Client, query: &str, lookback: &str) -> Result<Vec<(String, f64, f64)>, String> {
        let [start, end] = [self.start, self.end].map(|ms| (ms / 1000).to_string());
        let fields = [
            ("query", query),
            ("start", &start),
            ("end", &end),
            ("step", "1800"),
            ("lookback_delta", lookback),
        ];
        let answer = client.form("/api/v1/query_range", &fields)?.json();
        if !answer["warnings"].is_null() {
            return Err(format!("{query}: {}", answer["warnings"]));
        }
        let result = answer["data"]["result"].as_array().ok_or(answer.to_string())?;
        let of_series = |series: &Value| {
            let point = |point: &Value| {
                (
                    series["metric"].to_string(),
                    point[0].as_f64().unwrap(),
                    point[1].as_str().unwrap().parse().unwrap(),
                )
            };
            Vec::from_iter(series["values"].as_array().unwrap().iter().map(point))
        };
        Ok(result.iter().flat_map(of_series).collect())
    }

    /// Compares the answers of `client` with those of `oracle`, behind, across and after the horizon.
    fn compare(self, client: &Client, oracle: &Client) -> Result<(), String> {
        let queries = [
            ("sum by (job) (rate(http_total[1h] smoothed))", "1h"),
            ("sum(increase(http_total{pod=~'.+'}[10h] smoothed))", "1h"),
            ("histogram_quantile(0.3, sum by (le) (rate(http_bucket[30m] smoothed)))", "1h"),
            ("histogram_quantile(0.9, sum by (job) (rate(http_seconds[30m] smoothed))) > 0", "1h"),
            ("count without (pod) (http_total)", "5m"),
            ("avg(http_total{job='1'})", "5m"),
            ("max(max_over_time(http_total[2h]))", "5m"),
        ];
        for (query, lookback) in queries {
            let [found, expected] =
                [self.range(client, query, lookback)?, self.range(oracle, query, lookback)?];
            let is_near = |(a, b): &(&(String, f64, f64), &(String, f64, f64))| {
                a.0 == b.0
                    && a.1 == b.1
                    && ((a.2 - b.2).abs() <= 1e-9 * b.2.abs() || a.2.is_nan() && b.2.is_nan())
            };
            let difference = found.iter().zip(&expected).find(|pair| !is_near(pair));
            if difference.is_some() || found.len() != expected.len() || found.is_empty() {
                return Err(format!(
                    "{query} has {} of {} points: {difference:?}",
                    found.len(),
                    expected.len()
                ));
            }
        }
        Ok(())
    }

    #[track_caller]
    fn assert_matches_oracle(self, client: &Client) {
        assert_eq!(self.compare(client, &client.in_namespace("all")), Ok(()));
    }

    /// Returns the raw samples of the first two hours.
    fn oldest_samples(self, client: &Client) -> Result<Matrix, String> {
        client.instant("http_total[2h]", (self.start + 2 * HOUR) as f64 / 1e3)
    }

    fn await_replaced(self, client: &Client) {
        until("the removal of raw samples", BOUND, || {
            self.oldest_samples(client)?.is_empty().then_some(()).ok_or("they are still there".to_owned())
        });
    }

    /// Rolls up the samples that are due.
    fn purge(self, client: &Client) {
        let output = sarsen(client, &["ns", "purge", "--yes"]).unwrap();
        assert!(!output.contains("warning"), "{output}");
        self.await_replaced(client);
    }
}
