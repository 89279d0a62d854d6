//! Benchmarks typical dashboard queries: label names, label values, and selecting a few series out of many.
//!
//! Run with `cargo bench -p storage --bench lookup -- [series] [hours] [WORDS]`. `WORDS` filters the cases by name. The
//! data is scraped every 15 s and stored in 2-hour blocks, with ten more minutes in the head. Times are
//! single-threaded: the first round, with cold caches, and the best of many more.
#![allow(clippy::disallowed_methods, reason = "a benchmark looks at the clock")]

use model::{
    Batch, BatchSeries, LabelQuery, Labels, MatchOp, Matcher, Samples, Selection, Sink, Source, TimeRange,
    Timestamp,
};
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::{Engine, Options};

const WINDOW: i64 = 7_200_000;
const FIRST: i64 = 1_700_000_000_000 / WINDOW * WINDOW;
const STEP: i64 = 15_000;

/// Returns eleven labels. With the default 20,000 series, `cpu` and `mode` have 2 values and `instance` has 1,000.
fn labels(i: usize) -> Labels {
    let (host, series) = (i / 20, i % 20);
    let pairs = [
        ("__name__", format!("node_metric_family_{}_total", series / 2)),
        ("cluster", "production-eu-west-1".into()),
        ("cpu", (series % 2).to_string()),
        ("instance", format!("node-{host:05}.example.internal:9100")),
        ("job", "node-exporter".into()),
        ("mode", ["idle", "user"][series % 2].into()),
        ("namespace", "monitoring".into()),
        ("pod", format!("node-exporter-{:08x}", host * 2_654_435_761)),
        ("rack", format!("rack-{}", host / 40)),
        ("team", format!("team-{}", host % 12)),
        ("zone", ["a", "b", "c"][host % 3].into()),
    ];
    Labels::from_pairs(pairs.iter().map(|(n, v)| (*n, v.as_str()))).unwrap()
}

fn fill(engine: &Engine, series: usize, scrapes: std::ops::Range<i64>) {
    let mut batch = Batch::default();
    for i in 0..series {
        let labels = labels(i);
        batch.series.push(BatchSeries {
            id: engine.key().id(labels.as_bytes()),
            checked: true,
            labels_at: batch.bytes.len() as u32,
            labels_len: labels.as_bytes().len() as u32,
            floats_at: i as u32,
            floats_len: 1,
            histograms_at: 0,
            histograms_len: 0,
        });
        batch.bytes.extend_from_slice(labels.as_bytes());
    }
    batch.timestamps.resize(series, 0);
    batch.values.resize(series, 0);
    let mut batch = Arc::new(batch);
    for scrape in scrapes {
        let rows = Arc::get_mut(&mut batch).unwrap();
        for (i, (time, value)) in rows.timestamps.iter_mut().zip(&mut rows.values).enumerate() {
            // Each target has its own scrape offset.
            *time = FIRST + scrape * STEP + (i / 20 * 7919) as i64 % STEP;
            let wave = ((scrape as usize * 37 + i * 11) % 1000) as f64;
            let counter = (i * 1000 + scrape as usize * (i % 97)) as f64;
            *value = [i as f64, counter, wave / 100.0][i % 3].to_bits();
        }
        let appended = engine.append(&batch, Default::default()).unwrap();
        assert!(appended.unknown.is_empty() && appended.rejected.is_empty());
        drop(appended);
        engine.commit().unwrap();
        Arc::get_mut(&mut batch).unwrap().series.iter_mut().for_each(|s| s.checked = false);
    }
}

/// Prints the duration and result count of `work`.
fn time(what: &str, mut work: impl FnMut() -> usize) {
    let mut words = std::env::args().skip(1).filter(|a| a != "--bench" && a.parse::<usize>().is_err());
    if words.next().is_some_and(|words| !what.contains(&words)) {
        return;
    }
    let began = Instant::now();
    let found = work();
    let first = began.elapsed();
    let (mut best, mut rounds) = (Duration::MAX, 0);
    while rounds < 10 || (rounds < 1000 && began.elapsed() < Duration::from_millis(300)) {
        let began = Instant::now();
        assert_eq!(black_box(work()), found);
        best = best.min(began.elapsed());
        rounds += 1;
    }
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    println!("{what:48} {:9.3} ms, at first {:9.3} ms; {found} found", ms(best), ms(first));
}

fn main() {
    // `cargo test --all-targets` runs this without `--bench`, as a smoke test.
    let default = if std::env::args().any(|a| a == "--bench") { (20_000, 6) } else { (200, 2) };
    let mut numbers = std::env::args().skip(1).filter_map(|a| a.parse::<usize>().ok());
    let (series, hours) = (numbers.next().unwrap_or(default.0), numbers.next().unwrap_or(default.1));
    let dir = tempfile::tempdir().unwrap();
    let flushed = hours as i64 * 3_600_000 / STEP;
    let end = FIRST + (flushed + 40) * STEP;
    let clock = Arc::new(move || Timestamp(end));
    let engine =
        Engine::open(Arc::new(disk::RealVfs), Options::new(dir.path(), rand()), clock, &|_| ()).unwrap();
    // Flush one window at a time, as a running server would.
    for from in (0..flushed).step_by((WINDOW / STEP) as usize) {
        fill(&engine, series, from..flushed.min(from + WINDOW / STEP));
        engine.flush_all().unwrap();
    }
    fill(&engine, series, flushed..flushed + 40);
    println!("{series} series, {hours} h, {} blocks", engine.stats().blocks);

    let all = TimeRange::ALL;
    // This range starts inside the first window, like a dashboard's "last N hours".
    let last = TimeRange::new(FIRST + 10 * 60_000, end);
    let query = |range, selectors| LabelQuery {
        selectors,
        range,
        limit: None,
        shards: None,
        account: Default::default(),
    };
    for (name, range) in [("all", all), ("cut", last)] {
        let query = query(range, vec![]);
        time(&format!("names, {name}"), || engine.label_names(&query).unwrap().items.len());
        for label in ["mode", "instance"] {
            let what = format!("values of {label}, {name}");
            time(&what, || engine.label_values(label, &query).unwrap().items.len());
        }
    }
    let metric = Matcher::equal("__name__", "node_metric_family_3_total");
    let of_metric = query(last, vec![vec![metric.clone()]]);
    time("names of a metric, cut", || engine.label_names(&of_metric).unwrap().items.len());
    time("values of instance of a metric, cut", || {
        engine.label_values("instance", &of_metric).unwrap().items.len()
    });
    time("series of a metric, cut", || engine.series(&of_metric).unwrap().items.len());

    let one = labels(series / 2);
    let every: Vec<Matcher> = one.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
    let some = ["__name__", "instance", "mode"].map(|name| Matcher::equal(name, one.get(name).unwrap()));
    let host = Matcher::equal("instance", one.get("instance").unwrap());
    let like = Matcher::new("instance", MatchOp::Matches, "node-0001.+").unwrap();
    let listed = |hosts: usize| {
        let hosts: Vec<String> =
            (0..hosts).map(|host| format!("node-{host:05}.example.internal:9100")).collect();
        let hosts = hosts.join("|").replace('.', "\\.");
        vec![Matcher::new("instance", MatchOp::Matches, hosts).unwrap()]
    };
    let selections = [
        ("the series of 10 hosts by a list", listed(10)),
        ("the series of 20,000 hosts by a list", listed(20_000)),
        ("one series by all labels", every),
        ("one series by three labels", some.to_vec()),
        ("a host's series", vec![host]),
        ("a metric's series of some hosts", vec![metric.clone(), like]),
        ("a metric's series", vec![metric]),
        ("nothing", vec![Matcher::equal("instance", "no such host")]),
    ];
    let mut samples = Samples::default();
    for (what, matchers) in selections {
        let selection = Selection {
            matchers,
            range: last,
            series_max: usize::MAX,
            shards: None,
            account: Default::default(),
        };
        time(&format!("select {what}"), || engine.select(&selection).unwrap().len());
        time(&format!("select and read {what}"), || {
            let set = engine.select(&selection).unwrap();
            let mut read = 0;
            for i in 0..set.len() {
                set.read(i, last, &mut samples).unwrap();
                read += samples.timestamps.len();
            }
            read
        });
    }
    engine.close().unwrap();
}

/// Returns a generator of unique block ids.
fn rand() -> impl Fn() -> u128 {
    let drawn = std::sync::atomic::AtomicU64::new(1);
    move || u128::from(drawn.fetch_add(1, std::sync::atomic::Ordering::Relaxed))
}
