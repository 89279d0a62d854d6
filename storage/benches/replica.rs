//! Benchmarks replica operations: appends by series id, reads with digests, window digests and exports.
//!
//! Run with `cargo bench -p storage --bench replica -- [series]`. The data is one hour of 15 s scrapes, first in the
//! head and then in blocks. Times are single-threaded wall-clock times, mostly the best of several rounds.
#![allow(clippy::disallowed_methods, reason = "a benchmark looks at the clock")]

mod support;

use model::{
    AppendOptions, Batch, Digest, Matcher, Replica, Samples, Selection, SeriesId, Shard, Sink, Source,
    TimeRange, Timestamp,
};
use std::hint::black_box;
use std::sync::Arc;
use std::time::Instant;
use storage::{Engine, Options};

const SCRAPES: i64 = 240;
const FIRST: i64 = 1_700_000_000_000 / 7_200_000 * 7_200_000;

fn open(dir: &std::path::Path) -> Arc<Engine> {
    let options = Options::new(dir, || 7);
    let clock = Arc::new(|| Timestamp(FIRST + SCRAPES * 15_000));
    Engine::open(Arc::new(disk::RealVfs), options, clock, &|_| ()).unwrap()
}

/// Returns the best time of `rounds` runs in nanoseconds, divided by `count`.
fn best(rounds: usize, count: u64, mut work: impl FnMut()) -> f64 {
    let time = |_| {
        let began = Instant::now();
        work();
        began.elapsed().as_nanos() as f64 / count as f64
    };
    (0..rounds).map(time).fold(f64::INFINITY, f64::min)
}

/// Appends all scrapes and returns the seconds taken, excluding the first. Later replicated batches have no labels.
fn fill(engine: &Engine, series: usize, replicated: bool) -> f64 {
    let mut batches = support::batches(engine.key(), series);
    let mut took = 0.0;
    for scrape in 0..SCRAPES {
        let began = Instant::now();
        for (b, batch) in batches.iter_mut().enumerate() {
            let rows = Arc::get_mut(batch).unwrap();
            rows.timestamps.fill(FIRST + scrape * 15_000 + b as i64 % 15);
            for (i, value) in rows.values.iter_mut().enumerate() {
                // A third constant, a third counters, a third gauges with two decimals.
                let wave = ((scrape as usize * 37 + i * 11) % 1000) as f64;
                let counter = (i * 1000 + scrape as usize * (i % 97)) as f64;
                *value = [i as f64, counter, wave / 100.0][i % 3].to_bits();
            }
            let appended = match replicated {
                true => engine.append(batch, AppendOptions::replicated(0)),
                false => engine.append(batch, AppendOptions::default()),
            };
            let appended = appended.unwrap();
            assert!(appended.unknown.is_empty() && appended.rejected.is_empty());
        }
        took += if scrape > 0 { began.elapsed().as_secs_f64() } else { 0.0 };
        engine.commit().unwrap();
        for batch in &mut batches {
            let batch = Arc::get_mut(batch).unwrap();
            batch.series.iter_mut().for_each(|s| s.checked = false);
            if replicated {
                batch.bytes.clear();
                batch.series.iter_mut().for_each(|s| s.labels_len = 0);
            }
        }
    }
    took
}

/// Reads all samples as a query does, optionally computing digests as for a reply to a peer.
fn select(engine: &Engine, samples: u64, with_digests: bool) {
    let range = TimeRange::new(FIRST, FIRST + SCRAPES * 15_000);
    let matchers = vec![Matcher::equal("job", "node-exporter")];
    let selection =
        Selection { matchers, range, series_max: usize::MAX, shards: None, account: Default::default() };
    let set = engine.select(&selection).unwrap();
    let (mut into, mut count, mut sum) = (Samples::default(), 0, Digest::default());
    for i in 0..set.len() {
        set.read(i, range, &mut into).unwrap();
        count += into.timestamps.len() as u64;
        if with_digests {
            sum += Digest::of(set.id(i), &into);
        }
    }
    black_box(sum);
    assert_eq!(count, samples);
}

fn main() {
    // `cargo test --all-targets` runs this without `--bench`, as a smoke test.
    let full = std::env::args().any(|a| a == "--bench");
    let series = std::env::args().skip(1).find_map(|a| a.parse().ok());
    let series = series.unwrap_or(if full { 100_000 } else { 1000 });
    let rounds = if full { 5 } else { 1 };
    let samples = series as u64 * SCRAPES as u64;

    let one: Vec<(SeriesId, Samples)> = (0..200u128)
        .map(|i| {
            let timestamps: Vec<i64> = (0..SCRAPES).map(|t| FIRST + t * 15_000).collect();
            let values = timestamps.iter().map(|&t| (t as f64 + i as f64).sqrt()).collect();
            (SeriesId(i << 100 | i), Samples { timestamps, values, ..Samples::default() })
        })
        .collect();
    let hashing = best(200, 200 * SCRAPES as u64, || {
        black_box(one.iter().map(|(id, samples)| Digest::of(*id, samples)).sum::<Digest>());
    });
    println!("Digest::of: {hashing:.2} ns a sample");

    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let engines = [open(dirs[0].path()), open(dirs[1].path())];
    for (engine, replicated) in engines.iter().zip([false, true]) {
        let took = fill(engine, series, replicated);
        let each = took * 1e9 / (samples - series as u64) as f64;
        let what = if replicated { "replicated append, by id" } else { "append, with labels" };
        println!("{what}: {each:.1} ns a sample");
    }
    let [engine, peer] = &engines;
    let window = TimeRange::new(FIRST, FIRST + 7_200_000 - 1);
    let shards = || (0..64).map(Shard);
    for place in ["memory", "blocks"] {
        if place == "blocks" {
            engine.flush_all().unwrap();
        }
        let without = best(rounds, samples, || select(engine, samples, false));
        let with = best(rounds, samples, || select(engine, samples, true));
        println!(
            "select of {series} series x 1 h in {place}: {without:.1} ns a sample, with digests {with:.1}"
        );
        let scan = best(rounds, samples, || {
            shards().for_each(|shard| {
                black_box(engine.series_digests(shard, window).unwrap());
            });
        });
        println!("digests by series in {place}: {scan:.1} ns a sample");
        let (first, again) = (Instant::now(), |began: Instant| began.elapsed().as_secs_f64() * 1e6 / 64.0);
        let sum: Digest = shards().map(|shard| engine.digest(shard, window).unwrap()).sum();
        let first = again(first);
        let began = Instant::now();
        assert_eq!(sum, shards().map(|shard| engine.digest(shard, window).unwrap()).sum());
        println!("digest of a window in {place}: {first:.1} us, remembered {:.1} us a shard", again(began));
    }
    let peers: Digest = shards().map(|shard| peer.digest(shard, window).unwrap()).sum();
    assert_eq!(peers, shards().map(|shard| engine.digest(shard, window).unwrap()).sum());

    let began = Instant::now();
    let mut exported = 0;
    for shard in shards() {
        let ids: Vec<_> = engine.series_digests(shard, window).unwrap().into_iter().map(|s| s.0).collect();
        let mut rest = &ids[..];
        while !rest.is_empty() {
            let mut batch = Batch::default();
            let next = engine.export(shard, window, rest, 4 << 20, &mut batch).unwrap();
            exported += batch.timestamps.len() as u64;
            rest = next.map_or(&[], |next| &rest[rest.binary_search(&next).unwrap()..]);
        }
    }
    assert_eq!(exported, samples);
    println!(
        "export in parts of 4 MiB: {:.1} ns a sample",
        began.elapsed().as_nanos() as f64 / samples as f64
    );
}
