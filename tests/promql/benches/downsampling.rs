//! Measures what summaries cost and save, on one shard of an in-process storage engine. Queries run on one thread.
//!
//! `cargo bench -p promql --bench downsampling`
#![allow(clippy::disallowed_methods, reason = "a benchmark looks at the clock")]

use model::downsample::{DAY_MS, Downsampled, Downsampling, Resolution, Tier, Tiers, floor_day};
use model::{Batch, BatchSeries, Labels, Sink, Source, Timestamp};
use query::Params;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Instant;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
/// The start of the data. A server summarizes a day after it has flushed the first two hours of the next one.
const START: i64 = 20_000 * DAY_MS + 2 * HOUR;
/// Number of runs of each query, of which the median counts.
const RUNS: usize = 9;

/// A generated series. Each scrape draws a number from `low..low + spread`, which a counter adds to its total.
struct Series {
    labels: Labels,
    total: Option<u64>,
    low: u64,
    spread: u64,
    divisor: f64,
}

/// Returns the series of one host.
fn host() -> Vec<Series> {
    let labels = |name: &str, [a, b]: [(&str, String); 2]| {
        Labels::from_pairs([("__name__", name), (a.0, a.1.as_str()), (b.0, b.1.as_str())]).unwrap()
    };
    let mut all = Vec::new();
    for n in 0..64_u64 {
        let pairs = [("cpu", (n / 8).to_string()), ("mode", (n % 8).to_string())];
        let (labels, low) = (labels("node_cpu_seconds_total", pairs), 1_000 >> (n % 8 * 2));
        all.push(Series { labels, total: Some(0), low, spread: low / 8 + 2, divisor: 100.0 });
    }
    for n in 0..24_u64 {
        let le = if n % 12 == 11 { "+Inf".to_owned() } else { (n % 12 + 1).to_string() };
        let pairs = [("handler", (n / 12).to_string()), ("le", le)];
        let labels = labels("http_request_duration_seconds_bucket", pairs);
        all.push(Series { labels, total: Some(0), low: n % 12 * 20, spread: 20, divisor: 1.0 });
    }
    for n in 0..9_u64 {
        let name = if n == 0 { "node_load1" } else { "node_hwmon_temp_celsius" };
        let labels = labels(name, [("chip", "0".to_owned()), ("sensor", n.to_string())]);
        all.push(Series { labels, total: None, low: 400, spread: 50, divisor: 10.0 });
    }
    all
}

fn resolution(ms: i64) -> Resolution {
    Resolution::from_ms(ms).unwrap()
}

/// Returns the CPU time of this process in nanoseconds, from the fields 14 and 15 of proc_pid_stat(5).
fn cpu_ns() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let ticks = stat.rsplit_once(')').unwrap().1.split_whitespace().skip(11).take(2);
    ticks.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() * 1e7
}

struct Store {
    engine: Arc<storage::Engine>,
    end: i64,
    /// CPU time of appending, flushing, summarizing and merging.
    ns_per_sample: f64,
    _folder: tempfile::TempDir,
}

impl Store {
    /// Writes the samples of a host day by day, with summaries at the `resolutions`.
    fn fill(days: i64, interval_ms: i64, resolutions: &[i64]) -> Store {
        let (folder, drawn) = (tempfile::tempdir().unwrap(), AtomicU64::new(1));
        let mut options = storage::Options::new(folder.path(), move || drawn.fetch_add(1, Relaxed).into());
        (options.shards, options.compaction_quiet_ms) = (1, 0);
        if !resolutions.is_empty() {
            let tier = |ms: &i64| Tier { resolution: resolution(*ms), retention_ms: 1_825 * DAY_MS };
            let tiers = resolutions.iter().map(tier).collect();
            let settings = Downsampling { tiers, horizon: i64::MIN, dedup_ms: None };
            options.downsampling.insert(model::namespace::DEFAULT.to_owned(), settings);
        }
        let now = Arc::new(AtomicI64::new(START));
        let shown = now.clone();
        let clock = Arc::new(move || Timestamp(shown.load(Relaxed)));
        let engine = storage::Engine::open(Arc::new(disk::RealVfs), options, clock, &|_| ()).unwrap();
        let (mut all, mut random, scrapes, began) = (host(), 1_u64, DAY_MS / interval_ms, cpu_ns());
        for day in 0..days {
            let mut batch = Batch::default();
            for series in &mut all {
                let bytes = series.labels.as_bytes();
                batch.series.push(BatchSeries {
                    id: engine.key().id(bytes),
                    checked: true,
                    labels_at: batch.bytes.len() as u32,
                    labels_len: bytes.len() as u32,
                    floats_at: batch.timestamps.len() as u32,
                    floats_len: scrapes as u32,
                    histograms_at: 0,
                    histograms_len: 0,
                });
                batch.bytes.extend_from_slice(bytes);
                for scrape in 0..scrapes {
                    random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    let number = series.low + (random >> 33) % series.spread;
                    series.total = series.total.map(|total| total + number);
                    batch.timestamps.push(START + day * DAY_MS + 7_000 + scrape * interval_ms);
                    batch.values.push((series.total.unwrap_or(number) as f64 / series.divisor).to_bits());
                }
            }
            now.store(START + (day + 1) * DAY_MS, Relaxed);
            assert!(engine.append(&Arc::new(batch), Default::default()).unwrap().rejected.is_empty());
            engine.commit().unwrap();
            engine.flush_all().unwrap();
            engine.compact(&mut || true).unwrap();
            engine.maintain().unwrap();
        }
        let ns_per_sample = (cpu_ns() - began) / (days * scrapes * all.len() as i64) as f64;
        Store { engine, end: START + days * DAY_MS, ns_per_sample, _folder: folder }
    }

    /// Returns the size of the blocks of one resolution, or of the samples.
    fn bytes(&self, resolution: Option<Resolution>) -> f64 {
        let blocks = self.engine.blocks().into_iter();
        let blocks = blocks.filter(|block| Resolution::of_row(block.span.min.0) == resolution);
        blocks.map(|block| block.bytes as f64).sum()
    }

    /// Returns a source that reads the summaries at the `resolutions`, and no samples up to `horizon`.
    fn downsampled(&self, horizon: i64, resolutions: &[i64]) -> Downsampled {
        let resolutions = resolutions.iter().map(|ms| (resolution(*ms), i64::MIN)).collect();
        Downsampled { stored: self.engine.clone(), tiers: Tiers { horizon, resolutions } }
    }
}

/// Returns the time in milliseconds of a query over the `length` before `end`.
fn query_ms(source: &dyn Source, text: &str, end: i64, length: i64, step: i64) -> f64 {
    let engine = query::Engine::new(query::Options { threads: 1, ..query::Options::default() });
    let run = |_| {
        let (began, start, end) = (Instant::now(), Timestamp(end - length), Timestamp(end));
        let answer = engine.range(source, text, start, end, step, &Params::default()).unwrap();
        assert!(answer.samples_read > 0, "{text} reads nothing");
        began.elapsed().as_secs_f64() * 1e3
    };
    let mut times: Vec<f64> = (0..RUNS).map(run).collect();
    times.sort_by(f64::total_cmp);
    times[RUNS / 2]
}

fn cpu_panel(window_ms: i64) -> String {
    format!("sum by (mode) (rate(node_cpu_seconds_total[{window_ms}ms]))")
}

fn month(days: i64, interval_ms: i64) {
    let tiers = [5 * MINUTE, HOUR];
    let (plain, tiered) = (Store::fill(days, interval_ms, &[]), Store::fill(days, interval_ms, &tiers));
    println!("{days} days at {} s, without and with summaries of 5m and 1h", interval_ms / 1_000);
    println!(
        "  writing: {:.1} and {:.1} ns of CPU time per sample",
        plain.ns_per_sample, tiered.ns_per_sample
    );
    for resolution in tiers.map(resolution) {
        let percent = 100.0 * tiered.bytes(Some(resolution)) / plain.bytes(None);
        println!("  {resolution}: {percent:.1} % of the bytes of the samples");
    }
    let latency = "histogram_quantile(0.99, sum by (le) (rate(http_request_duration_seconds_bucket[1h])))";
    let source = tiered.downsampled(i64::MIN, &tiers);
    for (text, length) in [
        (cpu_panel(HOUR).as_str(), days * DAY_MS),
        (latency, days * DAY_MS),
        ("avg(avg_over_time(node_hwmon_temp_celsius[30d]))", 0),
        ("max(node_load1)", days * DAY_MS),
    ] {
        let without = query_ms(&*plain.engine, text, plain.end, length, HOUR);
        let with = query_ms(&source, text, plain.end, length, HOUR);
        println!("  {without:7.2} and {with:7.2} ms, {:3.0} %: {text}", 100.0 * with / without);
    }
}

fn year(days: i64) {
    let (week, tiers) = (Store::fill(days.min(7), 15_000, &[]), [5 * MINUTE, HOUR, 12 * HOUR]);
    let ms = query_ms(&*week.engine, &cpu_panel(15 * MINUTE), week.end, 7 * DAY_MS, 15 * MINUTE);
    println!("a panel of a week at 15 s, in steps of 15m, without summaries: {ms:.2} ms");
    let year = Store::fill(days, 15_000, &tiers);
    let end = floor_day(year.end);
    for tiers in [&tiers[..2], &tiers[..]] {
        let source = year.downsampled(end - 30 * DAY_MS, tiers);
        let ms = query_ms(&source, &cpu_panel(12 * HOUR), end, days * DAY_MS, 12 * HOUR);
        let coarsest = resolution(tiers[tiers.len() - 1]);
        println!("a panel of {days} days, in steps of 12h, with summaries up to {coarsest}: {ms:.2} ms");
    }
}

fn main() {
    // `cargo test --all-targets` runs this without `--bench`. In that case, run a small smoke test.
    let is_full = std::env::args().any(|argument| argument == "--bench");
    let (month_days, year_days) = if is_full { (30, 365) } else { (1, 1) };
    month(month_days, 60_000);
    month(month_days, 15_000);
    year(year_days);
}
