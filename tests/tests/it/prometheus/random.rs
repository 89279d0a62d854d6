//! Compares Sarsen with Prometheus on random expressions over random data.

use crate::import;
use serde_json::Value;
use std::collections::BTreeMap;
use tests::client::Client;
use tests::peers;
use tests::process::{Sarsen, free_port};
use tests::promql::Query;
use tests::random::{Random, now_ms};
use tests::wire::{Buckets, Series, histogram, v1};

/// Default number of expressions. `SARSEN_TEST_QUERIES` overrides it.
const QUERIES: u64 = 300;
/// Minimum percentage of the expressions for which both servers return series. About 80 is typical.
const NONEMPTY_PERCENT_MIN: u64 = 60;
/// Interval between the samples of a series.
const INTERVAL_MS: i64 = 15_000;
/// Number of samples per series, which covers two hours.
const SAMPLES: i64 = 480;

/// Generator of the test data. It keeps the counter and bucket counts of each job and instance.
struct Data {
    random: Random,
    counters: BTreeMap<(usize, usize), (f64, [i64; 6])>,
}

impl Data {
    /// Advances the counters and returns the samples of all series for `step`.
    fn at(&mut self, step: i64, time: i64) -> Vec<Series> {
        let mut series = vec![];
        for (job, instance) in (0..2).flat_map(|job| (0..3).map(move |instance| (job, instance))) {
            let (job_name, instance_name) = (["a", "b"][job], ["1", "2", "3"][instance]);
            let named = |name: &str| {
                Series::new(&[("__name__", name), ("instance", instance_name), ("job", job_name)])
            };
            let random = &mut self.random;
            let (counter, buckets) = self.counters.entry((job, instance)).or_insert((1e4, [1_000; 6]));
            // One instance restarts periodically, one is down for ten minutes, and one misses random scrapes.
            if instance == 1 && step % 150 == 149 {
                // Keep buckets far from zero, because Prometheus 2.42 does not clamp histogram extrapolation at zero.
                (*counter, *buckets) = (0.0, [1_000; 6]);
            }
            *counter += random.below(100) as f64;
            buckets.iter_mut().for_each(|count| *count += random.below(9) as i64);
            if instance == 2 && (200..240).contains(&step) || instance == 0 && random.percent(5) {
                continue;
            }
            // Keep the gauge negative, because Prometheus 2.42 extrapolates rates to zero differently across gaps.
            let temperature = (random.below(20_000) as f64 - 25_000.0) / 128.0 + job as f64;
            series.push(named("requests_total").sample(time, *counter));
            series.push(named("temperature").sample(time, temperature));
            let deltas = (0..6).map(|i| buckets[i] - if i > 0 { buckets[i - 1] } else { 0 });
            let native = Buckets {
                count: buckets.iter().sum::<i64>() as u64,
                sum: *counter,
                schema: 1 + job as i64,
                positive_spans: vec![(-1, 4), (2, 2)],
                positive_deltas: deltas.collect(),
                ..Buckets::default()
            };
            series.push(named("latency").histogram(histogram(time, &native)));
            let mut sum = 0;
            for (count, le) in buckets.iter().zip(["0.1", "0.5", "1", "2.5", "10", "+Inf"]) {
                sum += count;
                let labels = [
                    ("__name__", "latency_bucket"),
                    ("instance", instance_name),
                    ("job", job_name),
                    ("le", le),
                ];
                series.push(Series::new(&labels).sample(time, sum as f64));
            }
        }
        series
    }
}

/// Converts a query result to a sorted list of series, each with its labels as text and all its numbers.
fn normal(answer: Result<Value, String>) -> Result<Vec<(String, Vec<f64>)>, String> {
    fn numbers(value: &Value, into: &mut Vec<f64>) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| numbers(item, into)),
            Value::Object(fields) => fields.values().for_each(|item| numbers(item, into)),
            Value::String(text) => into.push(text.parse().expect("a number")),
            other => into.push(other.as_f64().expect("a number")),
        }
    }
    let data = answer?;
    let mut all: Vec<(String, Vec<f64>)> = vec![];
    for series in data["result"].as_array().into_iter().flatten() {
        let mut found = vec![];
        if let Some(fields) = series.as_object() {
            fields
                .iter()
                .filter(|(name, _)| *name != "metric")
                .for_each(|(_, value)| numbers(value, &mut found));
            all.push((series["metric"].to_string(), found));
        } else {
            numbers(series, &mut found);
            all.push((String::new(), found));
        }
    }
    all.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(all)
}

/// Compares with a tolerance, because Prometheus 2.42 sums differently and the last digits may differ.
fn is_near(a: f64, b: f64) -> bool {
    a == b || a.is_nan() && b.is_nan() || (a - b).abs() <= 1e-9 * a.abs().max(b.abs()).max(1e-3)
}

fn are_near(ours: &(String, Vec<f64>), theirs: &(String, Vec<f64>)) -> bool {
    let mut both = ours.1.iter().zip(&theirs.1);
    ours.0 == theirs.0 && ours.1.len() == theirs.1.len() && both.all(|(a, b)| is_near(*a, *b))
}

/// Errors that a generated expression may cause, identified by a substring that both servers' messages contain.
const ERRORS: [&str; 3] = [
    "vector cannot contain metrics with the same labelset",
    "many-to-many matching not allowed",
    "many-to-one matching must be explicit",
];

/// Returns the kind of an evaluation error, or `None` for any other failure.
fn error_kind(error: &str) -> Option<&'static str> {
    ERRORS.into_iter().find(|kind| error.starts_with("422: ") && error.contains(kind))
}

fn ask(client: &Client, text: &str, times: (i64, i64)) -> Result<Vec<(String, Vec<f64>)>, String> {
    let [start, end] = [times.0, times.1].map(|ms| (ms as f64 / 1e3).to_string());
    let parameters = [("query", text), ("start", &start), ("end", &end), ("step", "90")];
    normal(client.data("/api/v1/query_range", &parameters))
}

/// Returns whether a difference only amplifies the tolerated error of an operand, as `x ^ NaN` does at 1: an operand
/// differs in its last digits, and the answers agree once the operands are rounded.
fn is_rounding_error(clients: [&Client; 2], query: &Query, times: (i64, i64)) -> bool {
    let is_inexact = |operand: &Query| {
        let [ours, theirs] = clients.map(|client| format!("{:?}", ask(client, &operand.to_string(), times)));
        ours != theirs && compare(clients, operand, times).is_ok_and(|series| series > 0)
    };
    // `compare` also accepts some errors, which would prove nothing here.
    let rounded = query.with_rounded_operands();
    query.operands().into_iter().any(is_inexact)
        && clients.iter().all(|client| ask(client, &rounded.to_string(), times).is_ok())
        && compare(clients, &rounded, times).is_ok()
}

/// Returns the number of series on which both servers agree, or a description of their difference.
fn compare(clients: [&Client; 2], query: &Query, times: (i64, i64)) -> Result<usize, String> {
    let text = query.to_string();
    match clients.map(|client| ask(client, &text, times)) {
        // Prometheus 3 rejects an ambiguous match even if a comparison would drop the duplicates; 2.42 does not.
        [Err(ours), theirs]
            if error_kind(&ours) == Some(ERRORS[2])
                && theirs.as_ref().err().is_none_or(|error| error_kind(error).is_some()) =>
        {
            Ok(0)
        }
        // Series of two metrics that lose their names and never overlap are merged by Prometheus 3; 2.42 rejects them.
        [Ok(_), Err(theirs)] if text.contains(" or ") && error_kind(&theirs) == Some(ERRORS[0]) => Ok(0),
        [Err(ours), Err(theirs)]
            if error_kind(&ours).is_some() && error_kind(&ours) == error_kind(&theirs) =>
        {
            Ok(0)
        }
        [Ok(ours), Ok(theirs)] if ours.len() == theirs.len() => {
            let Some((ours, theirs)) =
                ours.iter().zip(&theirs).find(|(ours, theirs)| !are_near(ours, theirs))
            else {
                return Ok(ours.len());
            };
            let place = ours.1.iter().zip(&theirs.1).position(|(a, b)| !is_near(*a, *b)).unwrap_or(0);
            let around = |(labels, numbers): &(String, Vec<f64>)| {
                let some: Vec<f64> =
                    numbers.iter().skip(place.saturating_sub(12)).take(40).copied().collect();
                format!("{labels} {some:?}")
            };
            let (ours, theirs) = (around(ours), around(theirs));
            Err(format!("{text}\n  around number {place}\n  here:       {ours}\n  Prometheus: {theirs}"))
        }
        [ours, theirs] => Err(format!("{text}\n  here:       {ours:?}\n  Prometheus: {theirs:?}")),
    }
}

#[test]
#[ignore = "needs prometheus"]
fn random_expressions_have_the_same_answers() {
    let mut random = Random::announced("random expressions");
    let count = std::env::var("SARSEN_TEST_QUERIES").map_or(QUERIES, |text| text.parse().expect("a number"));
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let sarsen = Sarsen::start_silent(dir.path(), free_port());
    let prometheus = peers::prometheus_of_histograms(dir.path());
    let clients = [&sarsen.client, &prometheus.client];

    let times = write_data(&mut random, clients, true);
    let nonempty = compare_random(&mut random, clients, times, count);
    assert!(nonempty * 100 >= count * NONEMPTY_PERCENT_MIN, "only {nonempty} of {count} answers had series");
}

#[test]
#[ignore = "needs prometheus"]
fn history_imported_from_prometheus_has_the_same_answers() {
    let mut random = Random::announced("import from Prometheus");
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let sarsen = Sarsen::start_silent(dir.path(), free_port());
    let prometheus = peers::prometheus_of_histograms(dir.path());
    let times = write_data(&mut random, [&prometheus.client], true);
    import::succeeds(dir.path(), prometheus.client.url(), sarsen.client.url(), &[]);
    let nonempty = compare_random(&mut random, [&sarsen.client, &prometheus.client], times, QUERIES);
    assert!(nonempty * 100 >= QUERIES * NONEMPTY_PERCENT_MIN, "only {nonempty} answers had series");
}

#[test]
#[ignore = "needs prometheus and victoria-metrics"]
fn history_imported_from_victoria_metrics_has_the_answers_of_prometheus() {
    let mut random = Random::announced("import from VictoriaMetrics");
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let sarsen = Sarsen::start_silent(dir.path(), free_port());
    let (prometheus, victoria) =
        (peers::prometheus_of_histograms(dir.path()), peers::victoria_metrics(dir.path()));
    let times = write_data(&mut random, [&prometheus.client, &victoria.client], false);
    import::await_export(&victoria.client, import::count(&import::history(&prometheus.client)));
    import::succeeds(dir.path(), victoria.client.url(), sarsen.client.url(), &[]);
    let nonempty = compare_random(&mut random, [&sarsen.client, &prometheus.client], times, QUERIES);
    // The expressions about native histograms have no series here.
    assert!(nonempty >= QUERIES * 2 / 5, "only {nonempty} answers had series");
}

/// Writes two hours of the same random data to all `clients`, and returns the start and end for range queries.
fn write_data<const N: usize>(
    random: &mut Random,
    clients: [&Client; N],
    has_histograms: bool,
) -> (i64, i64) {
    // Keep samples off whole minutes, at which subqueries are evaluated.
    let end = now_ms() / INTERVAL_MS * INTERVAL_MS - 11_300;
    let start = end - (SAMPLES - 1) * INTERVAL_MS;
    let mut data = Data { random: Random::new(random.number()), counters: BTreeMap::new() };
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    for step in 0..SAMPLES {
        let mut series = data.at(step, start + step * INTERVAL_MS);
        series.retain(|series| has_histograms || series.histograms.is_empty());
        let body = v1::request(&series).snappy();
        for client in clients {
            let answer = client.send("POST", "/api/v1/write", &headers, &body).expect("an answer");
            assert_eq!(answer.status, 204, "{}", answer.body);
        }
    }

    // Choose query times so that no sample is exactly on a window boundary.
    (start + 45 * 60_000 + 7_000, end - 8_000)
}

/// Asserts that `count` random expressions have the same answers, and returns the number of answers with series.
fn compare_random(random: &mut Random, clients: [&Client; 2], times: (i64, i64), count: u64) -> u64 {
    let mut nonempty = 0;
    for _ in 0..count {
        let mut query = Query::random(random, 3);
        let mut found = match compare(clients, &query, times) {
            Ok(series) => {
                nonempty += u64::from(series > 0);
                continue;
            }
            Err(found) => found,
        };
        let fails = |simpler: Query| compare(clients, &simpler, times).err().map(|found| (simpler, found));
        while let Some(simpler) = query.simpler().into_iter().find_map(fails) {
            (query, found) = simpler;
        }
        assert!(is_rounding_error(clients, &query, times), "{found}");
        println!("differs by the rounding error of an operand: {query}");
    }
    println!("{nonempty} of {count} answers had series");
    nonempty
}
