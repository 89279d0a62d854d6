//! Simulates years of 2-hour windows with an accelerated clock, to show which costs grow with the age of the data.
//!
//! Run with `cargo bench -p storage --bench years -- [years] [shards]`. Uses `/dev/shm` if available, because the
//! fsyncs would take hours on a real disk.
#![allow(clippy::disallowed_methods, reason = "a benchmark looks at the clock and at /proc")]

mod support;

use model::{Matcher, Samples, Selection, Sink, Source, TimeRange, Timestamp};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Instant;
use storage::{Engine, Options};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const HOUR: i64 = 3_600_000;
const WINDOW: i64 = 2 * HOUR;
const FIRST: i64 = 1_700_000_000_000 / WINDOW * WINDOW;
/// Average number of series per shard: few enough for a short run, but enough that hardly any shard is empty.
const SERIES_OF_SHARD: usize = 5;
const SCRAPES: i64 = 8;

static NOW: AtomicI64 = AtomicI64::new(FIRST);

fn open(dir: &Path, shards: u32) -> Arc<Engine> {
    static DRAWN: AtomicU64 = AtomicU64::new(1);
    let mut options = Options::new(dir, || DRAWN.fetch_add(1, Relaxed).into());
    (options.shards, options.compaction_quiet_ms, options.disk_reserve_bytes) = (shards, 0, 0);
    // Each flush starts a segment, and preallocation is slow on a memory file system.
    options.wal.preallocate = false;
    // Keep the cache small, or its growth would hide all other memory growth.
    options.block_cache_bytes = 4 << 20;
    Engine::open(Arc::new(disk::RealVfs), options, Arc::new(|| Timestamp(NOW.load(Relaxed))), &|_| ())
        .unwrap()
}

/// Returns the best time, in microseconds, to read the last hour of one metric.
fn last_hour_us(engine: &Engine) -> f64 {
    let range = TimeRange::new(NOW.load(Relaxed) - HOUR, NOW.load(Relaxed));
    let matchers = vec![Matcher::equal("__name__", "node_metric_family_0_total")];
    let selection =
        Selection { matchers, range, series_max: usize::MAX, shards: None, account: Default::default() };
    let read = |_| {
        let (began, mut samples) = (Instant::now(), Samples::default());
        let set = engine.select(&selection).unwrap();
        (0..set.len()).for_each(|index| set.read(index, range, &mut samples).unwrap());
        assert!(!samples.is_empty());
        began.elapsed().as_secs_f64() * 1e6
    };
    (0..200).map(read).fold(f64::MAX, f64::min)
}

fn main() {
    // `cargo test --all-targets` runs this without `--bench`, as a smoke test.
    let windows_of_year = if std::env::args().any(|a| a == "--bench") { 365 * 12 } else { 4 };
    let mut numbers = std::env::args().filter_map(|a| a.parse::<u32>().ok());
    let (years, shards) = (numbers.next().unwrap_or(5), numbers.next().unwrap_or(64));
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let mut engine = open(dir.path(), shards);
    let mut batch = Arc::new(support::batch(engine.key(), 0..SERIES_OF_SHARD * shards as usize));
    let (mut blocks_max, mut flushed, mut merged) = (0, 0, 0);
    println!(
        "| year | most blocks | maps | bytes written for each flushed | memory, MiB | last hour, µs | start, s |"
    );
    for year in 1..=years {
        for _ in 0..windows_of_year {
            for _ in 0..SCRAPES {
                let (rows, t) = (Arc::make_mut(&mut batch), NOW.fetch_add(WINDOW / SCRAPES, Relaxed));
                rows.timestamps.fill(t);
                rows.values
                    .iter_mut()
                    .zip(1..)
                    .for_each(|(bits, i)| *bits = ((t % 9973 * i) as f64).to_bits());
                assert!(engine.append(&batch, Default::default()).unwrap().rejected.is_empty());
            }
            engine.flush_all().unwrap();
            blocks_max = blocks_max.max(engine.stats().blocks);
            if engine.compact(&mut || true).unwrap().merged > 0 {
                // Delete the input files of the compaction.
                engine.maintain().unwrap();
            }
        }
        let stats = engine.stats();
        (flushed, merged) = (flushed + stats.flushed_bytes, merged + stats.merged_bytes);
        let (memory, read_us) = (support::memory_mib(), last_hour_us(&engine));
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap().lines().count();
        let list = |dir: &Path| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let files = list(&dir.path().join("blocks/default")).flat_map(|shard| list(&shard)).count();
        assert_eq!(files as u64, stats.blocks, "files are left over");
        drop(engine);
        let began = Instant::now();
        engine = open(dir.path(), shards);
        let (start_s, written) = (began.elapsed().as_secs_f64(), (flushed + merged) as f64 / flushed as f64);
        println!(
            "| {year} | {blocks_max} | {maps} | {written:.2} | {memory:.0} | {read_us:.0} | {start_s:.2} |"
        );
    }
}
