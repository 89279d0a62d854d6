//! Benchmarks the write path on a real disk: creates series, then appends scrapes while a commit thread runs.
//!
//! Run with `cargo bench -p storage --bench append -- [series] [scrapes]`. Prints the CPU time of the whole process,
//! including commits, and then the cost of flushing everything to blocks.
#![allow(clippy::disallowed_methods, reason = "a benchmark looks at the clock and at /proc")]

mod support;

use model::{Batch, Sink, Timestamp};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Instant;
use storage::{Engine, Options};
use support::{cpu, memory_mib};

fn main() {
    // `cargo test --all-targets` runs this without `--bench`, as a smoke test.
    let default = if std::env::args().any(|a| a == "--bench") { (100_000, 40) } else { (2_000, 3) };
    let mut numbers = std::env::args().skip(1).filter_map(|a| a.parse::<usize>().ok());
    let (series, scrapes) = (numbers.next().unwrap_or(default.0), numbers.next().unwrap_or(default.1));
    let dir = tempfile::tempdir().unwrap();
    let now = Arc::new(AtomicI64::new(1_700_000_000_000));
    let clock = now.clone();
    let options = Options::new(dir.path(), || 7);
    let began = Instant::now();
    let clock = Arc::new(move || Timestamp(clock.load(Relaxed)));
    let engine = Engine::open(Arc::new(disk::RealVfs), options, clock, &|_| ()).unwrap();
    println!("open of an empty folder: {:.1} ms", began.elapsed().as_secs_f64() * 1e3);

    let mut batches = support::batches(engine.key(), series);

    std::thread::scope(|scope| {
        let committing = scope.spawn(|| engine.commit_loop().unwrap());
        let run = |what: &str, batches: &mut [Arc<Batch>], from: usize, to: usize| {
            let (began, cpu_before) = (Instant::now(), cpu());
            for scrape in from..to {
                let t = 1_700_000_000_000 + scrape as i64 * 15_000;
                now.store(t, Relaxed);
                let mut last = None;
                for (b, batch) in batches.iter_mut().enumerate() {
                    let rows = Arc::get_mut(batch).unwrap();
                    rows.timestamps.fill(t + b as i64 % 15);
                    for (i, value) in rows.values.iter_mut().enumerate() {
                        // A third constant, a third counters, a third gauges with two decimals.
                        let wave = ((scrape * 37 + i * 11) % 1000) as f64;
                        *value =
                            [i as f64, (i * 1000 + scrape * (i % 97)) as f64, wave / 100.0][i % 3].to_bits();
                    }
                    last = Some(engine.append(batch, Default::default()).unwrap());
                }
                assert!(last.is_some_and(|l| l.unknown.is_empty() && l.rejected.is_empty()));
            }
            engine.commit().unwrap();
            let samples = ((to - from) * series) as f64;
            let used = cpu() - cpu_before;
            println!(
                "{what}: {samples} samples, {:.2} s, {used:.2} CPU-s, {:.0} samples per CPU-s, {:.3} CPU-us each, RSS {:.0} MiB",
                began.elapsed().as_secs_f64(),
                samples / used,
                used * 1e6 / samples,
                memory_mib()
            );
        };
        run("create", &mut batches, 0, 1);
        batches.iter_mut().flat_map(|b| &mut Arc::get_mut(b).unwrap().series).for_each(|s| s.checked = false);
        run("steady", &mut batches, 1, scrapes + 1);
        let stats = engine.stats();
        println!("head: {} bytes a series", stats.head_bytes / stats.series.max(1));
        println!("log: {:.2} bytes a sample", stats.wal_bytes as f64 / stats.floats as f64);
        let (began, cpu_before) = (Instant::now(), cpu());
        engine.flush_all().unwrap();
        let stats = engine.stats();
        println!(
            "flush: {:.2} s, {:.2} CPU-s, {} blocks, {:.2} bytes a sample",
            began.elapsed().as_secs_f64(),
            cpu() - cpu_before,
            stats.blocks,
            stats.block_bytes as f64 / stats.floats as f64
        );
        engine.close().unwrap();
        committing.join().unwrap();
    });
}
