//! The engine's memory: it is counted correctly, and stays within the budget.

use crate::allocations::during;
use crate::world::{Rows, World, floats, histogram, labels, read, read_all, write};
use disk::CrashVfs;
use disk::crash::Exploration;
use model::{
    Busy, Deletion, Digest, Error, Labels, Ledger, Matcher, Metadata, Pressure, Replica, Shard, Share, Sink,
    TimeRange,
};
use std::assert_matches;
use std::ops::Range;
use std::sync::Arc;
use storage::Engine;

const HOUR: i64 = 3_600_000;
const NOW: i64 = 2_400 * HOUR + HOUR / 2;
const MIB: u64 = 1 << 20;

/// Creates a world on the real disk, whose files are not allocations, with all work on the caller's thread.
fn world(budget: u64, shards: u32) -> World {
    let mut world = World::real();
    world.options.ledger = Ledger::new(budget);
    world.options.shards = shards;
    world.options.block_window_ms = 2 * HOUR;
    world.options.compaction_quiet_ms = 0;
    world.options.replay_threads = Some(1);
    world.options.wal.segment_bytes = 16 * MIB;
    world.set_now(NOW);
    world
}

/// Runs `work` and checks that it allocates at most `budget` bytes at a time.
fn within<T>(budget: u64, what: &str, work: impl FnOnce() -> T) -> T {
    let (result, allocated) = during(work);
    println!("{what}: {} KiB of {} KiB", allocated.peak >> 10, budget >> 10);
    assert!(allocated.peak as u64 <= budget, "{what} took {} bytes of {budget}", allocated.peak);
    result
}

fn noise(n: u64) -> u64 {
    (n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

/// Returns labels with a unique, incompressible value of 4,000 bytes.
fn long(i: u32) -> Labels {
    let value: String = (0..250).map(|part| format!("{:016x}", noise(u64::from(i) << 8 | part))).collect();
    labels("long", i).with("trace", &value)
}

/// Returns labels like those of an exporter with 500 series on each host.
fn fleet(i: u32) -> Labels {
    let (host, series) = (i / 500, i % 500);
    let (name, instance) =
        (format!("node_family_{}_total", series / 8), format!("host-{host}.example.org:9100"));
    let (device, zone) = (format!("device{}", series % 8), format!("eu-west-{}", host % 3));
    let pairs = [("__name__", &*name), ("instance", &instance), ("device", &device), ("zone", &zone)];
    Labels::from_pairs(pairs.into_iter().chain([("job", "node-exporter"), ("env", "production")])).unwrap()
}

/// Writes one sample to each series, and returns how many were stored.
fn offer(engine: &Engine, labels: impl Fn(u32) -> Labels, series: Range<u32>, t: i64) -> Result<u64, Error> {
    let rows = series.fold(Rows::default(), |rows, i| rows.floats(engine, &labels(i), &[(t, 1.0)]));
    let appended = engine.append(&Arc::new(rows.0), Default::default());
    engine.commit().unwrap();
    Ok(appended?.written.floats)
}

fn digest(engine: &Engine) -> Digest {
    let of_shard = |shard| engine.series_digests(Shard(shard), TimeRange::ALL).unwrap();
    (0..engine.shards() as u16).flat_map(of_shard).map(|series| series.1).sum()
}

fn deletion(metric: &str, range: TimeRange) -> [Arc<Deletion>; 1] {
    [Arc::new(Deletion { number: 1, selectors: vec![vec![Matcher::equal("__name__", metric)]], range })]
}

#[test]
#[ignore = "needs time"]
fn the_counted_bytes_are_within_a_fifth_of_the_allocated_bytes() {
    fn counter(i: u32, times: Range<i64>) -> Vec<(i64, f64)> {
        times
            .map(|n| {
                (NOW - 2 * HOUR + n * 15_000, (n * 50 + noise(n as u64 + u64::from(i)) as i64 % 20) as f64)
            })
            .collect()
    }
    type Add = fn(Rows, &Engine, u32) -> Rows;
    let shapes: [(&str, u32, Add); 8] = [
        ("fleet, one sample", 100_000, |rows, e, i| rows.floats(e, &fleet(i), &counter(i, 0..1))),
        ("fleet, two hours", 8_000, |rows, e, i| rows.floats(e, &fleet(i), &counter(i, 0..480))),
        ("a unique value", 50_000, |rows, e, i| rows.floats(e, &labels("m", i), &[(NOW, 1.0)])),
        ("a unique name", 50_000, |rows, e, i| {
            rows.floats(e, &labels("m", 0).with(&format!("n{i}"), "v"), &[(NOW, 1.0)])
        }),
        ("a long value", 4_000, |rows, e, i| rows.floats(e, &long(i), &[(NOW, 1.0)])),
        ("out of order", 20_000, |rows, e, i| rows.floats(e, &fleet(i), &[(NOW, 1.0), (NOW - 1, 1.0)])),
        ("start timestamps", 20_000, |rows, e, i| rows.with_starts(e, &fleet(i), &[(NOW, 1, 1.0); 20])),
        ("histograms", 4_000, |rows, e, i| {
            rows.histograms(
                e,
                &fleet(i),
                &(0..40).map(|n| (NOW + n, 0, histogram(n as u64))).collect::<Vec<_>>(),
            )
        }),
    ];
    for (name, series, add) in shapes {
        let world = world(1 << 40, 64);
        let engine = world.open();
        let ((), allocated) = during(|| {
            // Small batches keep the buffers of the WAL, which are not counted, out of the comparison.
            let batch = series / 200;
            for from in (0..series).step_by(batch as usize) {
                (from..from + batch).fold(Rows::default(), |rows, i| add(rows, &engine, i)).append(&engine);
                engine.commit().unwrap();
            }
        });
        let (counted, held) = (world.options.ledger.total(), allocated.held as u64);
        println!(
            "{name}: {} bytes a series counted, {} allocated",
            counted / u64::from(series),
            held / u64::from(series)
        );
        assert!(counted.abs_diff(held) < held / 5, "{name}: {counted} bytes counted, {held} allocated");
        drop(engine);
        assert_eq!(world.options.ledger.total(), 0);
    }
}

#[test]
#[ignore = "needs time"]
fn long_labels_are_refused_by_their_size_and_a_restart_needs_only_half_the_memory() {
    let mut world = world(64 * MIB, 16);
    let stored = within(48 * MIB, "the explosion", || {
        let engine = world.open();
        assert_eq!(offer(&engine, fleet, 0..2_000, NOW).unwrap(), 2_000);
        let stored: u64 = (0..80).map(|n| offer(&engine, long, n * 100..(n + 1) * 100, NOW).unwrap()).sum();
        assert!((4_400..7_000).contains(&stored), "{stored} series");
        assert_eq!(engine.series_limit().unwrap().key, "limits.memory_bytes_max");
        assert_eq!(engine.explosion().unwrap().metric, "long");
        assert_eq!(offer(&engine, fleet, 0..2_500, NOW + 1).unwrap(), 2_500);
        digest(&engine)
    });
    world.options.ledger = Ledger::new(32 * MIB);
    within(26 * MIB, "the restart", || {
        let engine = world.open();
        assert_eq!((digest(&engine), engine.stats().head_samples), (stored, 0));
        (80..100).for_each(|n| _ = offer(&engine, long, n * 100..(n + 1) * 100, NOW + 2).unwrap());
        assert!(engine.is_at_series_limit());
        assert_eq!(offer(&engine, fleet, 0..2_500, NOW + 2).unwrap(), 2_500);
    });
}

#[test]
fn shared_long_labels_are_limited_too() {
    let world = world(64 * MIB, 16);
    let (engine, value) = (world.open(), "x".repeat(60_000));
    let shared = |i| labels("shared", i).with("same", &value);
    let stored: u64 = (0..80).map(|n| offer(&engine, shared, n * 50..(n + 1) * 50, NOW).unwrap()).sum();
    assert!(stored < 4_000, "{stored} series");
    within(16 * MIB, "the flush", || engine.flush_all().unwrap());
}

#[test]
#[ignore = "needs time"]
fn samples_have_their_room_above_the_active_series() {
    const BUDGET: u64 = 32 * MIB;
    // These series take 6/32 and 11/32 of the budget. A flush is due 2/32 above them, but not below 10/32.
    for (series, flushed_at) in [(1_500, 10), (2_700, 13)] {
        let world = world(BUDGET, 4);
        let engine = world.open();
        assert_eq!(offer(&engine, long, 0..series, NOW - 800_000).unwrap(), u64::from(series));

        let mut used = 0;
        for round in 0.. {
            if engine.relieve().unwrap().flushed > 0 {
                break;
            }
            let row = |n: u64| (NOW - 799_000 + n as i64, f64::from_bits(noise(n) >> 2));
            write(&engine, &long(0), &Vec::from_iter((round * 10_000..(round + 1) * 10_000).map(row)));
            used = world.options.ledger.used(Share::Head);
        }
        assert_eq!(used / (BUDGET / 32), flushed_at, "{series} series");
        assert_eq!(engine.active_series(), u64::from(series));
    }
}

/// Number of samples of the dense series. Decoded, they take 46 MiB.
const DENSE: i64 = 3_000_000;

/// Backfills 100 samples a second.
fn write_dense(engine: &Engine) {
    for from in (0..DENSE).step_by(20_000) {
        let row = |n| (NOW - 60 * HOUR + n * 10, (n % 1_000) as f64);
        write(engine, &labels("dense", 0), &(from..from + 20_000).map(row).collect::<Vec<_>>());
    }
}

#[test]
fn a_dense_series_is_flushed_merged_compared_and_deleted_in_slices() {
    let mut world = world(64 * MIB, 1);
    // The series fills two windows, so that each of its blocks is larger than the bound below.
    world.options.block_window_ms = 6 * HOUR;
    let engine = world.open();
    write_dense(&engine);
    let hour = TimeRange::new(NOW - 59 * HOUR + 5, NOW - 58 * HOUR + 4);
    within(12 * MIB, "the deletion", || engine.delete(1, &deletion("dense", hour)).unwrap());
    let before = within(12 * MIB, "the digest", || digest(&engine));
    within(12 * MIB, "the flush", || engine.flush_all().unwrap());
    world.set_now(NOW + 400 * HOUR);
    let merged = within(12 * MIB, "the merge", || engine.compact(&mut || true).unwrap());
    assert_eq!((merged.merged, merged.written), (2, 1));
    assert_eq!(within(12 * MIB, "the digest", || digest(&engine)), before);
    assert_eq!(engine.stats().block_samples, DENSE as u64 - 360_000);
    assert!(engine.verify().is_empty());
}

#[test]
fn a_shuffled_series_is_flushed_in_slices() {
    let mut world = world(64 * MIB, 1);
    world.options.block_window_ms = 24 * HOUR;
    let engine = world.open();
    for from in (0..600_000).step_by(20_000) {
        let row = |n: i64| (NOW - HOUR + n * 7_919 % 600_000, 1.0);
        write(&engine, &labels("dense", 0), &(from..from + 20_000).map(row).collect::<Vec<_>>());
    }
    within(12 * MIB, "the flush", || engine.flush_all().unwrap());
    assert_eq!(engine.stats().block_samples, 600_000);
}

#[test]
fn a_merge_whose_index_is_too_large_writes_several_blocks_once() {
    let world = world(64 * MIB, 1);
    let engine = world.open();
    for window in 0..12 {
        let t = NOW - 2 * HOUR * (17 + i64::from(window));
        assert_eq!(offer(&engine, long, window * 100..(window + 1) * 100, t).unwrap(), 100);
        engine.flush_all().unwrap();
    }
    let before = digest(&engine);
    within(12 * MIB, "the merge", || engine.compact(&mut || true).unwrap());
    assert!((2..12).contains(&engine.stats().blocks), "{} blocks", engine.stats().blocks);
    assert_eq!((digest(&engine), engine.compact(&mut || true).unwrap().merged), (before, 0));
    assert!(engine.verify().is_empty());
    engine.maintain().unwrap();
    drop(engine);
    assert_eq!(world.open().compact(&mut || true).unwrap().merged, 0, "after a restart");
}

/// Writes `count` incompressible samples to `kept` and `gone`, deletes `gone`, and writes it again.
fn write_and_delete(engine: &Engine, count: i64) {
    for from in (0..count).step_by(count as usize / 50) {
        let row = |n: i64| (NOW - HOUR + n, f64::from_bits(noise(n as u64) >> 2));
        let rows: Vec<_> = (from..from + count / 50).map(row).collect();
        ["kept", "gone"].iter().for_each(|name| write(engine, &labels(name, 0), &rows));
    }
    engine.delete(1, &deletion("gone", TimeRange::ALL)).unwrap();
    write(engine, &labels("gone", 0), &[(NOW - HOUR, 7.0)]);
}

#[test]
fn a_log_with_more_samples_than_fit_is_replayed_into_blocks() {
    let mut world = world(1 << 40, 1);
    let engine = world.open();
    write_and_delete(&engine, 1_500_000);
    let before = digest(&engine);
    drop(engine);
    world.options.ledger = Ledger::new(16 * MIB);
    let engine = within(16 * MIB, "the replay", || world.open());
    assert_eq!((digest(&engine), engine.stats().block_samples), (before, 1_500_001));
    drop(engine);
    assert_eq!(world.open().stats().block_samples, 1_500_001, "the log is replayed only once");
}

#[test]
fn log_of_a_crash_before_a_due_flush_is_replayed_into_memory() {
    const BUDGET: u64 = 16 * MIB;
    let world = world(BUDGET, 4);
    let engine = world.open();
    // A flush is due from five sixteenths of the budget.
    let mut round = 0;
    while world.options.ledger.used(Share::Head) < BUDGET / 16 * 6 {
        let sample =
            |k: u64| (NOW - 600_000 + (round * 100 + k) as i64, f64::from_bits(noise(round << 10 | k) >> 2));
        let samples = Vec::from_iter((0..100).map(sample));
        let rows = (0..40).fold(Rows::default(), |rows, i| rows.floats(&*engine, &labels("m", i), &samples));
        drop(rows.append(&engine));
        engine.commit().unwrap();
        round += 1;
    }
    drop(engine);

    let engine = within(BUDGET, "the replay", || world.open());
    assert_eq!((engine.stats().head_samples, engine.stats().blocks), (round * 4_000, 0));
    assert!(engine.relieve().unwrap().flushed > 0);
}

#[test]
fn a_crash_during_a_replay_into_blocks_loses_nothing_and_restores_no_deleted_sample() {
    let world = |vfs: &CrashVfs| {
        let mut world = World::on(Arc::new(vfs.clone()));
        world.options.block_window_ms = 2 * HOUR;
        world.set_now(NOW);
        world
    };
    let vfs = CrashVfs::new();
    let engine = world(&vfs).open();
    (0..8).for_each(|i| write(&engine, &labels("m", i), &[(NOW, 1.0)]));
    write_and_delete(&engine, 1_000);
    let expected = read_all(&engine);
    drop(engine);
    let open = |vfs: &CrashVfs, budget| {
        let mut world = world(vfs);
        world.options.ledger = Ledger::new(budget);
        // Block ids must not repeat those of the run that crashed.
        (0..budget % 1_000).for_each(|_| _ = (world.options.random)());
        world.open()
    };
    let written = vfs.operations();
    let blocks = open(&vfs, 30_000).stats().blocks;
    assert!(blocks > 4, "{blocks} blocks");
    let journal = vfs.journal();
    let exploration = Exploration { subsets_max: 2, samples: 1, seed: 1 };
    let states = journal.states(&exploration);
    for (number, crash) in states.filter(|crash| crash.after >= written).enumerate() {
        let engine = open(&crash.vfs, if number % 2 == 0 { 30_500 } else { 1 << 30 });
        assert_eq!(floats(&engine, &labels("gone", 0)), [(NOW - HOUR, 7.0)], "{crash}");
        assert!(read_all(&engine) == expected && engine.stats().suspect.is_empty(), "{crash}");
    }
}

#[test]
fn under_pressure_caches_shrink_then_the_head_flushes_then_new_series_wait() {
    let mut world = world(64 * MIB, 4);
    world.options.block_cache_bytes = 4 * MIB;
    let (engine, ledger) = (world.open(), &world.options.ledger);
    offer(&engine, fleet, 0..1_000, NOW).unwrap();
    engine.flush_all().unwrap();
    offer(&engine, long, 0..1_000, NOW - 24 * HOUR).unwrap();
    read_all(&engine);
    assert!(ledger.used(Share::Caches) > 0);
    let mut other = ledger.charge(Share::Writes, 0);
    let mut fill_to = |sixteenths: u64| other.set(other.bytes() + sixteenths * 4 * MIB + 1 - ledger.total());

    fill_to(12);
    assert_eq!((engine.relieve().unwrap().flushed, ledger.used(Share::Caches)), (0, 0));

    fill_to(13);
    assert!(engine.relieve().unwrap().flushed > 0);
    assert_eq!((engine.series_count(), ledger.pressure() < Pressure::Head), (1_000, true));

    fill_to(16);
    assert_matches!(offer(&engine, fleet, 0..1_001, NOW + 1), Err(Error::Busy(Busy::HeadFull)));
    assert_eq!(offer(&engine, fleet, 0..1_000, NOW + 2).unwrap(), 1_000);
    assert_eq!((floats(&engine, &fleet(0)).len(), engine.series_count()), (3, 1_000));
    drop(other);
    assert_eq!(offer(&engine, fleet, 0..1_001, NOW + 1).unwrap(), 1_001);
}

#[test]
#[ignore = "needs time"]
fn a_backfill_waits_for_a_flush_while_live_series_go_on() {
    let world = world(32 * MIB, 4);
    let engine = world.open();
    let backfill = |n: u32| offer(&engine, long, n * 100..(n + 1) * 100, NOW - 24 * HOUR);
    let refused = (0..100).find(|&n| backfill(n).is_err()).expect("the backfill never waits");
    assert_matches!(backfill(refused), Err(Error::Busy(Busy::HeadFull)));
    let batch = |t| Rows::default().floats(&*engine, &fleet(0), &[(t, 1.0)]).0;
    assert!(engine.is_outrunning_flushes(&batch(NOW - HOUR)) && !engine.is_outrunning_flushes(&batch(NOW)));
    assert_eq!((offer(&engine, fleet, 0..500, NOW).unwrap(), engine.series_limit()), (500, None));
    engine.relieve().unwrap();
    assert_eq!((engine.series_count(), backfill(refused).unwrap()), (500, 100));
}

#[test]
#[ignore = "needs time"]
fn a_selector_does_not_hold_the_series_outside_its_range() {
    let world = world(1 << 40, 64);
    let engine = world.open();
    (0..40).for_each(|n| _ = offer(&engine, long, n * 100..(n + 1) * 100, NOW - 2).unwrap());
    offer(&engine, fleet, 0..500, NOW).unwrap();
    engine.flush_all().unwrap();
    let found = within(8 * MIB, "the selection", || read(&engine, &[], TimeRange::new(NOW, NOW)));
    assert_eq!(found.len(), 500);
}

#[test]
fn cardinality_statistics_copy_only_the_labels_that_they_return() {
    let world = world(1 << 40, 4);
    let engine = world.open();
    offer(&engine, long, 0..1_000, NOW).unwrap();
    let found = within(MIB, "the statistics", || engine.cardinality(10));
    assert_eq!(found.bytes_by_label[0], ("trace".to_owned(), 4_000_000));
}

#[test]
fn metadata_and_exemplars_are_bounded_in_bytes() {
    let world = world(64 * MIB, 1);
    let engine = world.open();
    let ((), allocated) = during(|| {
        for i in 0..20_000 {
            let (family, help) = (format!("family{i}"), "h".repeat(500));
            engine.describe(&[Metadata { family, help, ..Metadata::default() }], false).unwrap();
            let trace = Labels::from_pairs([("trace_id", &*format!("{i:032}"))]).unwrap();
            let exemplar = model::Exemplar {
                series: fleet(i / 2),
                timestamp: NOW + i64::from(i),
                value: 1.0,
                labels: trace,
            };
            engine.append_exemplars(&[exemplar]).unwrap();
            if i % 200 == 199 {
                engine.maintain().unwrap();
                engine.commit().unwrap();
            }
        }
    });
    let (counted, held) = (world.options.ledger.total(), allocated.held as u64);
    assert!(
        counted <= 6 * MIB && counted.abs_diff(held) < held / 5,
        "{counted} bytes counted, {held} allocated"
    );
}

#[test]
fn writes_wait_for_a_stalled_disk_before_the_log_overflows() {
    let mut world = world(64 * MIB, 4);
    world.options.wal.pending_bytes_max = 1 << 20;
    let engine = world.open();
    let append = |i: u32| {
        let rows = Rows::default().floats(&*engine, &long(i), &[(NOW, 1.0)]);
        engine.append(&Arc::new(rows.0), Default::default()).map(|appended| appended.written.floats)
    };
    let refused = (0..1_000).find(|&i| append(i).is_err()).expect("the backlog has no limit");
    assert_matches!(append(refused), Err(Error::Busy(Busy::LogBacklog)));
    engine.commit().unwrap();
    assert_eq!(append(refused).unwrap(), 1);
}

#[test]
fn a_heavy_sender_waits_for_a_flush_and_leaves_room_for_a_light_one() {
    let world = world(32 * MIB, 4);
    let engine = world.open();
    assert_eq!(offer(&engine, fleet, 0..1_000, NOW).unwrap(), 1_000);
    let heavy = |n: u64| {
        let sample =
            |k: u64| (NOW - 600_000 + (n * 1_000 + k) as i64, f64::from_bits(noise(n << 10 | k) >> 2));
        let samples: Vec<_> = (0..1_000).map(sample).collect();
        let rows =
            (0..40).fold(Rows::default(), |rows, i| rows.floats(&*engine, &labels("heavy", i), &samples));
        engine.append(&Arc::new(rows.0), Default::default()).map(|_| engine.commit().unwrap())
    };
    let refused = (0..500).find(|&n| heavy(n).is_err()).expect("the sender never waits");
    assert_matches!(heavy(refused), Err(Error::Busy(Busy::HeadFull)));
    assert_eq!(offer(&engine, fleet, 0..1_000, NOW + 1).unwrap(), 1_000);
    engine.relieve().unwrap();
    assert!(heavy(refused).is_ok());
}
