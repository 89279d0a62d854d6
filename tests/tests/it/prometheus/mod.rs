//! Differential tests: Sarsen and a real Prometheus must return equal results for the same data and queries.
//!
//! Prometheus and vmagent scrape a node exporter and Prometheus itself every second, and write to Sarsen. The tests
//! compare queries over the recorded period, on a single node and on each node of a three-node cluster. The single node
//! is behind a proxy that doubles slashes, adds a path prefix, and stalls bodies for longer than the node's timeout.
//!
//! Debian's Prometheus predates 3.0, which made ranges exclude their left boundary. Query times are therefore chosen
//! so that no range begins at the timestamp of a sample.

pub mod native;
mod queries;
mod random;
mod remote_read;

use queries::MAYBE_EMPTY;
pub use queries::{QUERIES, fill};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tests::client::{Client, LabelSet, Matrix};
use tests::cluster::{Cluster, Settings};
use tests::peers::{self, Peer};
use tests::process::free_port;
use tests::proxy;
use tests::random::now;
use tests::until::until;

/// Seconds of data to record before the comparison begins.
const RECORDED_S: f64 = 95.0;
/// Maximum number of seconds that a query looks back, summing its range, offset and subquery.
const LOOK_BACK_S: f64 = 65.0;

struct System {
    sarsen: Cluster,
    /// Counters of the proxy in front of a single node. `None` for a cluster.
    proxy: Option<&'static proxy::Seen>,
    prometheus: Peer,
    _node_exporter: Peer,
    _vmagent: Peer,
}

/// Starts all processes. Prometheus and vmagent write to different nodes of a cluster, or to a single node's proxy.
fn start(dir: &Path, nodes: usize) -> System {
    let prefix = "/metrics/db";
    let settings = Settings { environment: vec![("SARSEN_HTTP_PATH_PREFIX", prefix.into())] };
    let sarsen = Cluster::start_with(dir, nodes, &settings);
    let proxy = (nodes == 1).then(|| {
        let address = sarsen.nodes[0].client.base().trim_start_matches("http://");
        proxy::start(address, prefix).expect("a proxy can be started")
    });
    let write = |writer: usize| match proxy {
        Some((port, _)) => format!("http://127.0.0.1:{port}/api/v1/write"),
        None => format!("{}/api/v1/write", sarsen.nodes[writer % nodes].client.base()),
    };
    let node_exporter = peers::node_exporter(dir);
    let port = free_port();
    let jobs = [("node", node_exporter.port), ("prometheus", port)];
    let prometheus = peers::prometheus(dir, port, &jobs, &write(1));
    let vmagent = peers::vmagent(dir, &jobs, &write(2), &[]);
    let proxy = proxy.map(|(_, seen)| seen);
    System { sarsen, proxy, prometheus, _node_exporter: node_exporter, _vmagent: vmagent }
}

/// Waits until every job has `RECORDED_S` of data, and returns the start and end of the period that all jobs cover.
/// It polls only Sarsen, because queries to Prometheus would change the metrics that Prometheus exposes.
fn record(sarsen: &Client) -> (f64, f64) {
    let bound = Duration::from_secs_f64(RECORDED_S * 3.0);
    until("enough samples of every job", bound, || {
        let now = now().as_secs_f64();
        let scrapes = sarsen.instant("{__name__=~\"(vm:)?up\", job=~\"node|prometheus\"}[15m]", now)?;
        let first =
            scrapes.values().filter_map(|points| points.first()).map(|point| point.0).fold(0.0, f64::max);
        let last =
            scrapes.values().filter_map(|points| points.last()).map(|point| point.0).fold(now, f64::min);
        // Some queries read only the last seconds, so most of their scrapes must have succeeded.
        let recent = scrapes.values().map(|points| points.iter().rev().take(30));
        let fewest = recent.map(|points| points.filter(|point| point.1 == 1.0).count()).min().unwrap_or(0);
        match scrapes.len() {
            4 if last - first >= RECORDED_S && fewest >= 20 => Ok((first, last)),
            jobs => Err(format!("{jobs} jobs, {:.1} s, {fewest} of the last 30 scrapes", last - first)),
        }
    })
}

/// Waits until Sarsen has as many samples up to `end` as Prometheus, and returns their number.
fn catch_up(sarsen: &Client, prometheus: &Client, end: f64) -> usize {
    let samples = |client: &Client| -> Result<usize, String> {
        let all = client.instant("{job=~\"node|prometheus\", __name__!~\"vm:.*\"}[15m]", end)?;
        Ok(all.values().map(Vec::len).sum())
    };
    let want = samples(prometheus).expect("the Prometheus has its own samples");
    until("Sarsen to have every sample of the Prometheus", Duration::from_secs(60), || {
        let got = samples(sarsen)?;
        if got == want { Ok(got) } else { Err(format!("{got} of {want} samples")) }
    })
}

/// Returns the millisecond parts (0 to 999) of the sample timestamps.
fn milliseconds(sarsen: &Client, end: f64) -> BTreeSet<i64> {
    let scrapes = sarsen.instant("up{job=~\"node|prometheus\"}[15m]", end).expect("an answer");
    scrapes.values().flatten().map(|point| (point.0 * 1e3).round() as i64 % 1000).collect()
}

/// Returns the millisecond that is furthest from all of `used`, modulo 1000.
fn furthest(used: &BTreeSet<i64>) -> i64 {
    let distance = |ms: i64| {
        let gaps = used.iter().map(|used| (ms - used).rem_euclid(1000).min((used - ms).rem_euclid(1000)));
        gaps.min().unwrap_or(1000)
    };
    (0..1000).max_by_key(|ms| distance(*ms)).expect("there are milliseconds")
}

fn agree(a: f64, b: f64) -> bool {
    let greater = a.abs().max(b.abs());
    // The absolute tolerance covers the standard deviation of equal numbers, which is pure rounding error.
    let close = (a - b).abs() <= (1e-9 * greater).max(1e-15);
    a == b || a.is_nan() && b.is_nan() || greater.is_finite() && close
}

/// Describes up to five differences between two results.
pub fn differences(ours: &Matrix, theirs: &Matrix) -> Vec<String> {
    let name = |labels: &LabelSet| format!("{labels:?}");
    let mut found: Vec<String> = vec![];
    found.extend(
        theirs.keys().filter(|labels| !ours.contains_key(*labels)).map(|l| format!("missing {}", name(l))),
    );
    found.extend(
        ours.keys().filter(|labels| !theirs.contains_key(*labels)).map(|l| format!("excess {}", name(l))),
    );
    for (labels, points) in ours {
        let Some(expected) = theirs.get(labels) else { continue };
        let times = |points: &[(f64, f64)]| points.iter().map(|point| point.0).collect::<Vec<_>>();
        if times(points) != times(expected) {
            found.push(format!("other times {}: {points:?}, expected {expected:?}", name(labels)));
        } else if let Some((got, want)) =
            points.iter().zip(expected).find(|(got, want)| !agree(got.1, want.1))
        {
            found.push(format!("{} at {}: {}, expected {}", name(labels), got.0, got.1, want.1));
        }
    }
    found.truncate(5);
    found
}

/// Counts comparisons and records their failures.
#[derive(Default)]
struct Comparison {
    compared: usize,
    answered: BTreeSet<String>,
    failed: Vec<String>,
}

impl Comparison {
    fn take(
        &mut self,
        what: String,
        query: &str,
        ours: Result<Matrix, String>,
        theirs: Result<Matrix, String>,
    ) {
        self.compared += 1;
        let found = match (ours, theirs) {
            (Ok(ours), Ok(theirs)) => {
                if !theirs.is_empty() {
                    self.answered.insert(query.to_owned());
                }
                differences(&ours, &theirs)
            }
            (Err(error), Ok(_)) => vec![error],
            (_, Err(error)) => vec![format!("the Prometheus does not answer: {error}")],
        };
        if !found.is_empty() {
            self.failed.push(format!("{what}\n    {query}\n      {}", found.join("\n      ")));
        }
    }
}

/// Returns the label sets scraped from the node exporter, with `prefix` stripped from the metric names.
fn scraped(client: &Client, prefix: &str, time: f64) -> BTreeSet<LabelSet> {
    // The last scrape may have timed out, which marks all series as stale.
    let query =
        format!("last_over_time({{job=\"node\", __name__=~\"{prefix}(node|go|process|promhttp)_.*\"}}[5m])");
    let answer = client.instant(&query, time).expect("an answer");
    let plain = |mut labels: LabelSet| {
        let name = labels.remove("__name__").expect("a metric's name");
        labels.insert("__name__".into(), name.trim_start_matches(prefix).into());
        labels
    };
    answer.into_keys().map(plain).collect()
}

/// Asserts that every vmagent scrape is complete: its sample count equals `scrape_samples_scraped`.
fn check_vmagent(sarsen: &Client, first: f64, last: f64) {
    let window = format!("{:.0}s", last - first - 1.0);
    for job in ["node", "prometheus"] {
        let counts = sarsen.instant(&format!("vm:scrape_samples_scraped{{job=\"{job}\"}}[{window}]"), last);
        let counts = counts.expect("an answer").into_values().next().expect("vmagent's own count");
        assert!(counts.len() as f64 >= RECORDED_S * 0.8, "{job} was scraped {} times", counts.len());
        let query =
            format!("{{job=\"{job}\", __name__=~\"vm:.*\", __name__!~\"vm:(up|scrape_.*)\"}}[{window}]");
        let samples = sarsen.instant(&query, last).expect("an answer");
        let mut at: BTreeMap<i64, f64> = BTreeMap::new();
        for (time, _) in samples.into_values().flatten() {
            *at.entry((time * 1e3).round() as i64).or_default() += 1.0;
        }
        for (time, count) in &counts {
            let got = at.get(&((time * 1e3).round() as i64)).copied().unwrap_or(0.0);
            assert_eq!(got, *count, "samples of {job} at {time}");
        }
        println!("vmagent: {} scrapes of {job}, {:.0} samples", counts.len(), at.values().sum::<f64>());
    }
    let (from_prometheus, from_vmagent) = (scraped(sarsen, "", last), scraped(sarsen, "vm:", last));
    let differing: Vec<_> = from_prometheus.symmetric_difference(&from_vmagent).collect();
    assert!(
        differing.is_empty(),
        "Prometheus and vmagent wrote different series of one target: {differing:?}"
    );
    assert!(from_vmagent.len() > 100, "{} series", from_vmagent.len());
}

#[test]
#[ignore = "needs prometheus, prometheus-node-exporter, victoria-metrics"]
fn answers_equal_those_of_the_prometheus_that_wrote_the_data() {
    compare_with_the_writer(1);
}

#[test]
#[ignore = "needs prometheus, prometheus-node-exporter, victoria-metrics"]
fn answers_of_every_node_of_a_cluster_equal_those_of_the_prometheus_that_wrote_the_data() {
    compare_with_the_writer(3);
}

fn compare_with_the_writer(nodes: usize) {
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let system = start(dir.path(), nodes);
    let (clients, prometheus) = (system.sarsen.clients(), &system.prometheus.client);
    let (first, last) = record(&clients[0]);

    // Query only the period before Prometheus received its first query.
    let end = last.floor() - 1.0;
    for client in &clients {
        check_vmagent(client, first, last - 2.0);
        let samples = catch_up(client, prometheus, end);
        println!("{samples} samples in {:.1} s at {}", last - first, client.base());
    }
    if let Some(seen) = system.proxy {
        println!("through the proxy: {seen:?}");
        assert!(seen.paused.load(Relaxed) > 2, "{seen:?}");
    }
    let used = milliseconds(&clients[0], end);
    let offset = furthest(&used);
    // Subquery steps fall on whole seconds, so an inner range's length must keep its left boundary off the samples.
    let inner = format!("{}ms", 10_000 + (1000 - offset) % 1000);
    let end = end + offset as f64 / 1e3 - 1.0;
    let start = first + LOOK_BACK_S;
    println!("queries at .{offset:03} s, from {start} to {end}");
    assert!(end - start > 15.0, "the recording is too short");

    let mut comparison = Comparison::default();
    for template in QUERIES.iter().chain(MAYBE_EMPTY) {
        let query = fill(template, end, &inner);
        // The function was named `holt_winters` before Prometheus 3.0.
        let old = query.replace("double_exponential_smoothing", "holt_winters");
        for time in [end, end - 10.0] {
            let theirs = prometheus.instant(&old, time);
            for client in &clients {
                let what = format!("instant at {time:.3} at {}", client.base());
                comparison.take(what, template, client.instant(&query, time), theirs.clone());
            }
        }
        let steps = ((end - start) / 3.0).floor();
        let from = end - steps * 3.0;
        let theirs = prometheus.range(&old, from, end, 3.0);
        for client in &clients {
            let what = format!("range from {from:.3} to {end:.3} at {}", client.base());
            comparison.take(what, template, client.range(&query, from, end, 3.0), theirs.clone());
        }
    }

    println!("{} answers compared, {} differ", comparison.compared, comparison.failed.len());
    assert!(comparison.compared >= 150 * nodes);
    assert!(comparison.failed.is_empty(), "differences:\n{}", comparison.failed.join("\n"));
    let silent: Vec<_> = QUERIES.iter().filter(|query| !comparison.answered.contains(**query)).collect();
    assert!(silent.is_empty(), "queries that compared nothing with nothing: {silent:#?}");
}

#[test]
fn the_comparison_sees_missing_series_other_times_and_other_values() {
    let labels = |value: &str| LabelSet::from([("x".to_owned(), value.to_owned())]);
    let matrix = |value: &str, time: f64, number: f64| Matrix::from([(labels(value), vec![(time, number)])]);
    let a = matrix("a", 1.0, 2.0);
    assert!(differences(&a, &matrix("a", 1.0, 2.0 + 1e-10)).is_empty());
    assert_eq!(differences(&a, &matrix("a", 1.0, 2.0 + 1e-8)).len(), 1);
    assert_eq!(differences(&a, &matrix("a", 1.5, 2.0)).len(), 1);
    assert_eq!(differences(&a, &matrix("b", 1.0, 2.0)).len(), 2);
    assert!(agree(f64::NAN, f64::NAN) && !agree(f64::NAN, 1.0) && !agree(f64::INFINITY, 1.0));
}

#[test]
fn the_millisecond_of_the_queries_is_far_from_every_sample() {
    assert_eq!(furthest(&BTreeSet::from([0])), 500);
    assert_eq!(furthest(&BTreeSet::from([0, 400])), 700);
    assert_eq!(furthest(&BTreeSet::from([990, 10])), 500);
}
