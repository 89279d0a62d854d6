//! Benchmarks a start after `kill -9`: one process creates series and exits without closing, and another reopens them.
//!
//! Run with `cargo bench -p storage --bench restart -- [series] [scrapes]`. Separate processes isolate the CPU time and
//! memory of each phase. Uses the same allocator as the server.
#![allow(clippy::disallowed_methods, reason = "a benchmark looks at the clock and at /proc")]

mod support;

use model::{Sink, Timestamp};
use parking_lot::Mutex;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;
use storage::{Engine, Options};
use support::{cpu, memory_mib};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const FIRST: i64 = 1_700_000_000_000;
const INTERVAL: i64 = 15_000;

fn open(dir: &Path, scrapes: usize, progress: &(dyn Fn(storage::Progress) + Sync)) -> Arc<Engine> {
    let now = Timestamp(FIRST + scrapes as i64 * INTERVAL);
    Engine::open(Arc::new(disk::RealVfs), Options::new(dir, || 7), Arc::new(move || now), progress).unwrap()
}

fn create(dir: &Path, series: usize, scrapes: usize) {
    let engine = open(dir, scrapes, &|_| ());
    let at_rest = memory_mib();
    let committing = engine.clone();
    std::thread::spawn(move || committing.commit_loop().unwrap());
    for scrape in 0..scrapes {
        let (mut wall, mut used) = (0.0, 0.0);
        // Build a few batches at a time, so that they use little memory. Building them is not timed.
        for from in (0..series).step_by(20_000) {
            let batches = (from..(from + 20_000).min(series)).step_by(2000).map(|from| {
                let mut batch = support::batch(engine.key(), from..(from + 2000).min(series));
                batch.timestamps.fill(FIRST + scrape as i64 * INTERVAL);
                batch.values.iter_mut().enumerate().for_each(|(i, v)| *v = ((i * scrape) as f64).to_bits());
                Arc::new(batch)
            });
            let batches: Vec<_> = batches.collect();
            let (began, cpu_before) = (Instant::now(), cpu());
            for batch in &batches {
                assert!(engine.append(batch, Default::default()).unwrap().rejected.is_empty());
            }
            engine.commit().unwrap();
            wall += began.elapsed().as_secs_f64();
            used += cpu() - cpu_before;
        }
        println!(
            "scrape {scrape}: {wall:.2} s, {used:.2} CPU-s, {:.2} CPU-us a series",
            used * 1e6 / series as f64
        );
    }
    let stats = engine.stats();
    println!(
        "memory: {:.0} MiB more than at rest; {} bytes a series by the engine's own account",
        memory_mib() - at_rest,
        stats.head_bytes / stats.series
    );
    println!("log: {} MiB", stats.wal_bytes >> 20);
    // Exit without closing or dropping anything, like `kill -9`.
    std::process::exit(0);
}

fn reopen(dir: &Path, series: usize, scrapes: usize) {
    let began = Instant::now();
    let phases = Mutex::new(Vec::<(&str, f64)>::new());
    let engine = open(dir, scrapes, &|progress| {
        let mut phases = phases.lock();
        let at = began.elapsed().as_secs_f64();
        match phases.last_mut().filter(|last| last.0 == progress.phase) {
            Some(last) => last.1 = at,
            None => phases.push((progress.phase, at)),
        }
    });
    let opened = began.elapsed().as_secs_f64();
    for (phase, until) in phases.into_inner() {
        println!("open: {phase} until {until:.2} s");
    }
    println!("open: ready after {opened:.2} s, {:.2} CPU-s, RSS {:.0} MiB", cpu(), memory_mib());
    let stats = engine.stats();
    assert_eq!((stats.series, stats.head_samples), (series as u64, (series * scrapes) as u64));
    assert!(stats.suspect.is_empty(), "{:?}", stats.suspect);
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|a| a != "--bench").collect();
    // `cargo test --all-targets` runs this without `--bench`, as a smoke test.
    let default = if std::env::args().any(|a| a == "--bench") { (1_000_000, 2) } else { (2_000, 2) };
    let mut numbers = arguments.iter().filter_map(|a| a.parse::<usize>().ok());
    let (series, scrapes) = (numbers.next().unwrap_or(default.0), numbers.next().unwrap_or(default.1));
    if let [role, dir, ..] = &arguments[..]
        && dir.contains('/')
    {
        return match role.as_str() {
            "create" => create(Path::new(dir), series, scrapes),
            _ => reopen(Path::new(dir), series, scrapes),
        };
    }
    let dir = tempfile::tempdir().unwrap();
    // Open twice, because the second start also reads the WAL that the first one left.
    for role in ["create", "open", "open"] {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let status =
            command.arg(role).arg(dir.path()).args([series, scrapes].map(|n| n.to_string())).status();
        assert!(status.unwrap().success(), "{role} failed");
    }
}
