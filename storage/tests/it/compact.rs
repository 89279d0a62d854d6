//! Tests that compaction reduces the number of blocks and preserves the samples, despite interruptions and crashes.

use crate::world::*;
use disk::crash::{Exploration, Survivors};
use disk::fault::{Fault, Operation, Rule};
use disk::{CrashVfs, FaultVfs, RealVfs, Vfs};
use model::{Digest, Labels, Replica, Shard, TimeRange};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use storage::{Compacted, Engine};

/// Number of flush windows that the first compaction level merges.
const CELL: i64 = 16;

fn world(vfs: Arc<dyn Vfs>, shards: u32) -> World {
    let mut world = World::on(vfs);
    world.options.shards = shards;
    world.options.compaction_quiet_ms = 0;
    world.options.future_max_ms = i64::MAX / 4;
    world
}

/// Returns the samples of one window. The set of series varies between windows.
fn rows(window: i64) -> impl Iterator<Item = (Labels, Vec<(i64, f64)>)> {
    let row =
        move |series: i64, n: i64| (window * WINDOW + n * 100 + series, (window * 7 + n * series) as f64);
    (0..8)
        .filter(move |series| (window + series) % 5 > 0)
        .map(move |series| (labels("m", series as u32), (0..10).map(|n| row(series, n)).collect()))
}

/// Writes and flushes each window separately, creating one block per window and shard.
fn fill(world: &World, engine: &Engine, windows: std::ops::Range<i64>) {
    for window in windows {
        world.set_now((window + 1) * WINDOW);
        rows(window).for_each(|(labels, rows)| write(engine, &labels, &rows));
        engine.flush_all().unwrap();
    }
}

fn compact(engine: &Engine) -> Compacted {
    let done = engine.compact(&mut || true).unwrap();
    engine.maintain().unwrap();
    done
}

fn files(vfs: &dyn Vfs, shard: u32) -> Vec<String> {
    let names = vfs.list(&Path::new("/data/blocks/default").join(shard.to_string())).unwrap();
    names.into_iter().map(|entry| entry.name).collect()
}

/// Returns the digests of each window, of all time, and of a range that splits merged blocks.
fn digests(engine: &Engine, shard: u16, windows: i64) -> Vec<Digest> {
    let window = |number| TimeRange::new(number * WINDOW, (number + 1) * WINDOW - 1);
    let ranges =
        (0..windows).map(window).chain([TimeRange::ALL, TimeRange::new(3 * WINDOW, 20 * WINDOW - 1)]);
    ranges.map(|range| engine.digest(Shard(shard), range).unwrap()).collect()
}

#[test]
fn merged_blocks_answer_as_before_in_a_few_files() {
    let vfs = CrashVfs::new();
    let world = world(Arc::new(vfs.clone()), 2);
    let engine = world.open();
    let windows = 2 * CELL + 5;
    fill(&world, &engine, 0..windows);
    let (before, known) = (read_all(&engine), [0, 1].map(|shard| digests(&engine, shard, windows)));
    let done = compact(&engine);
    assert_eq!((done.merged, done.written), (2 * 2 * CELL as u64, 4));
    assert_eq!(engine.stats().blocks, 2 * (2 + 5));
    assert_eq!(engine.stats().merged_bytes, done.bytes);
    assert_eq!(compact(&engine), Compacted::default(), "nothing is left to do");
    let mut engine = Some(engine);
    for _ in ["as it is", "after a restart"] {
        let engine = engine.take().unwrap_or_else(|| world.open());
        assert!(read_all(&engine) == before);
        assert_eq!([0, 1].map(|shard| digests(&engine, shard, windows)), known);
        assert!(engine.verify().is_empty());
        let (from, to) = (17 * WINDOW + 333, 18 * WINDOW + 5);
        let part = read(&engine, &[], TimeRange::new(from, to));
        let inside = |rows: &Plain| rows.floats.iter().filter(|row| (from..=to).contains(&row.0)).count();
        assert_eq!(part.values().map(inside).sum::<usize>(), before.values().map(inside).sum::<usize>());
    }
    assert!((0..2).all(|shard| files(&vfs, shard).len() == 7), "{:?}", files(&vfs, 0));
}

#[test]
fn replicas_with_merged_blocks_and_without_are_compared_without_a_look_at_samples() {
    let all = 3 * CELL;
    let replica = |merges: bool| {
        let vfs = CrashVfs::new();
        let world = world(Arc::new(vfs.clone()), 1);
        let engine = world.open();
        fill(&world, &engine, 0..all);
        if merges {
            assert_eq!(compact(&engine).written, 3);
        }
        drop(engine);
        // Corrupt the first page of every block, which holds values, so that any read of samples fails.
        for name in files(&vfs, 0) {
            let path = Path::new("/data/blocks/default/0").join(name);
            vfs.open(&path, disk::OpenMode::Write).unwrap().write_all_at(&[0xff; 4], 20).unwrap();
        }
        world.open()
    };
    let (merged, plain) = (replica(true), replica(false));
    assert_eq!(digests(&merged, 0, all), digests(&plain, 0, all));
    let range = TimeRange::new(5 * WINDOW, all * WINDOW);
    let summary = merged.summary(Shard(0), range);
    assert!(summary.first().unwrap().0.min <= range.min && summary.last().unwrap().0.max >= range.max);
    let ranges: Vec<TimeRange> = summary.iter().map(|piece| piece.0).collect();
    let told: Vec<_> = summary.iter().map(|piece| Some(piece.1)).collect();
    assert_eq!(plain.known_digests(Shard(0), &ranges), told);
    assert_eq!(merged.stats().suspect, [""; 0]);
    assert!(merged.series_digests(Shard(0), TimeRange::ALL).is_err(), "the planted damage is none");
}

#[test]
fn what_goes_while_it_is_merged_does_not_come_back() {
    let vfs = CrashVfs::new();
    let world = world(Arc::new(vfs.clone()), 1);
    let engine = world.open();
    fill(&world, &engine, 0..CELL + 1);
    let mut asked = 0;
    let done = engine.compact(&mut || {
        asked += 1;
        if asked == 3 {
            engine.forget(Shard(0)).unwrap();
        }
        true
    });
    assert_eq!(done.unwrap().merged, 16);
    assert!(read_all(&engine).is_empty());
    engine.maintain().unwrap();
    assert_eq!(files(&vfs, 0), [""; 0]);
}

#[test]
fn an_interrupted_merge_leaves_nothing_behind() {
    let vfs = CrashVfs::new();
    let world = world(Arc::new(vfs.clone()), 1);
    let engine = world.open();
    fill(&world, &engine, 0..CELL + 1);
    let (before, there) = (read_all(&engine), files(&vfs, 0));
    let mut left = 4;
    let stopped = engine.compact(&mut || {
        left -= 1;
        left > 0
    });
    assert_eq!(stopped.unwrap(), Compacted::default());
    assert_eq!(files(&vfs, 0), there);
    assert!(read_all(&engine) == before);
}

#[test]
fn what_was_merged_before_an_interruption_counts() {
    let world = world(Arc::new(CrashVfs::new()), 1);
    let engine = world.open();
    fill(&world, &engine, 0..2 * CELL + 1);
    // Each merge has eight series, so this interrupts the second merge.
    let mut left = 12;
    let done = engine.compact(&mut || {
        left -= 1;
        left > 0
    });
    let (done, stats) = (done.unwrap(), engine.stats());
    assert_eq!((done.merged, done.written), (CELL as u64, 1));
    assert_eq!((stats.blocks_merged, stats.merged_bytes), (done.merged, done.bytes));
}

#[test]
fn late_samples_are_merged_in_and_the_retention_holds() {
    let mut world = world(Arc::new(CrashVfs::new()), 1);
    world.options.retention_ms = Some(200 * WINDOW);
    let engine = world.open();
    fill(&world, &engine, 0..CELL);
    // Write the same timestamps with greater values, as a second sender might.
    let late = labels("m", 1);
    let again: Vec<_> = (0..CELL).map(|window| (window * WINDOW + 1, 1e9 + window as f64)).collect();
    write(&engine, &late, &again);
    engine.flush_all().unwrap();
    fill(&world, &engine, CELL..CELL + 1);
    let before = read_all(&engine);
    assert!(compact(&engine).merged > CELL as u64);
    assert!(read_all(&engine) == before);
    assert!(again.iter().all(|row| floats(&engine, &late).contains(row)));
    world.set_now((200 + CELL) * WINDOW);
    engine.maintain().unwrap();
    assert!(read_all(&engine).values().all(|rows| rows.floats.iter().all(|row| row.0 >= CELL * WINDOW)));
    assert_eq!(engine.stats().blocks, 1);
}

/// Simulates a power failure at every point of a merge and of the removal of its inputs.
#[test]
fn a_crash_leaves_the_merged_blocks_or_the_one_that_came_of_them() {
    let vfs = CrashVfs::new();
    let filled = world(Arc::new(vfs.clone()), 1);
    let engine = filled.open();
    fill(&filled, &engine, 0..CELL + 1);
    let expected = read_all(&engine);
    engine.close().unwrap();
    drop(engine);
    let vfs = vfs.journal().crash(vfs.operations(), Survivors::Everything).vfs;
    let again = world(Arc::new(vfs.clone()), 1);
    again.set_now((CELL + 1) * WINDOW);
    let engine = again.open();
    assert_eq!(compact(&engine).merged, CELL as u64);
    let mut seen = BTreeMap::<u64, u32>::new();
    for crash in vfs.journal().states(&Exploration { subsets_max: 32, samples: 8, seed: 5 }) {
        let after = world(Arc::new(crash.vfs.clone()), 1);
        after.set_now((CELL + 1) * WINDOW);
        let engine = after.open();
        assert!(read_all(&engine) == expected, "{crash}");
        assert_eq!(engine.stats().suspect, [""; 0], "{crash}");
        *seen.entry(engine.stats().blocks).or_default() += 1;
        compact(&engine);
        assert_eq!(engine.stats().blocks, 2, "{crash}");
        assert!(read_all(&engine) == expected, "{crash}, merged again");
    }
    let (few, many) = (2, CELL as u64 + 1);
    assert!(
        seen.contains_key(&few) && seen.contains_key(&many) && seen.contains_key(&(many + 1)),
        "{seen:?}"
    );
}

/// Simulates five years of 2-hour windows in one shard. The `years` benchmark uses all 64 shards.
#[test]
#[ignore = "needs time"]
fn five_years_are_a_few_thousand_files_and_every_sample_is_written_three_times() {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let vfs = FaultVfs::new(RealVfs);
    let mut world = world(Arc::new(vfs.clone()), 1);
    world.options.dir = dir.path().to_owned();
    let windows = 5 * 365 * 12;
    let engine = world.open();
    let series: Vec<Labels> = (0..3).map(|i| labels("m", i)).collect();
    let bytes_of_last_hour = |now: i64| {
        let before = vfs.bytes_read();
        assert_eq!(read(&engine, &[], TimeRange::new(now - WINDOW / 2, now)).len(), series.len());
        vfs.bytes_read() - before
    };
    let (mut most, mut first_hour) = (0, 0);
    for window in 0..windows {
        world.set_now((window + 1) * WINDOW);
        let batch = series.iter().fold(Rows::default(), |batch, labels| {
            let row = |n: i64| (window * WINDOW + n * 20, ((window * 31 + n * n) % 1000) as f64);
            batch.floats(&*engine, labels, &(0..50).map(row).collect::<Vec<_>>())
        });
        assert_eq!(batch.append(&engine).rejected, []);
        engine.flush_all().unwrap();
        engine.compact(&mut || true).unwrap();
        most = most.max(engine.stats().blocks);
        if window == 0 {
            first_hour = bytes_of_last_hour(WINDOW);
        }
    }
    engine.maintain().unwrap();
    let (stats, last_hour) = (engine.stats(), bytes_of_last_hour(windows * WINDOW));
    let written = (stats.flushed_bytes + stats.merged_bytes) as f64 / stats.flushed_bytes as f64;
    assert!(64 * most <= 6_000, "{most} blocks");
    assert!(written <= 3.5, "{written} bytes written for each that was flushed");
    assert!(
        last_hour <= first_hour * 5 / 4,
        "the first hour took {first_hour} bytes, and the last {last_hour}"
    );
    engine.close().unwrap();
    drop(engine);
    let engine = world.open();
    assert_eq!(engine.stats().blocks, stats.blocks);
    let one = [model::Matcher::equal("i", "0")];
    let all = read(&engine, &one, TimeRange::ALL);
    assert_eq!(all.values().map(|rows| rows.floats.len()).sum::<usize>(), 50 * windows as usize);
}

#[test]
fn merged_blocks_are_not_missing_after_a_restart_on_a_full_disk() {
    let vfs = Arc::new(FaultVfs::new(CrashVfs::new()));
    let world = world(vfs.clone(), 1);
    let engine = world.open();
    fill(&world, &engine, 0..CELL + 2);
    let before = read_all(&engine);
    vfs.add(Rule::new(Operation::Write, Fault::Enospc).path("contents"));
    let _ = engine.compact(&mut || true);
    assert!(engine.blocks().len() < CELL as usize, "the blocks are merged");
    assert!(engine.maintain().is_err());
    drop(engine);
    let engine = world.open();
    assert_eq!(engine.damage(), []);
    assert_eq!(read_all(&engine), before);
}

#[test]
fn frequent_flushes_do_not_postpone_the_merges_of_other_times() {
    let mut world = world(Arc::new(CrashVfs::new()), 1);
    world.options.compaction_quiet_ms = 3 * WINDOW as u64;
    let engine = world.open();
    fill(&world, &engine, 0..CELL + 2);
    assert_eq!(compact(&engine).merged, 0);
    fill(&world, &engine, CELL + 2..CELL + 4);
    assert_eq!(compact(&engine).merged, CELL as u64);
}

#[test]
fn several_threads_flush_and_merge_as_one_does() {
    let [one, several] = [1, 3].map(|threads| {
        let mut world = world(Arc::new(CrashVfs::new()), 4);
        world.options.block_threads = threads;
        let engine = world.open();
        fill(&world, &engine, 0..CELL + 1);
        assert!(compact(&engine).written > 1 && engine.verify().is_empty());
        assert_eq!(compact(&engine), Compacted::default());
        drop(engine);
        read_all(&world.open())
    });
    assert!(one == several);
}
