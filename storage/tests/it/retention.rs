//! Tests of reclaiming space: idle series in memory, old WAL segments, and expired blocks.

use crate::world::*;
use model::clock::{Clock, ClockTrust};
use model::{TimeRange, Timestamp};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use storage::{Engine, Lowered};

#[test]
fn windows_become_blocks_as_time_goes_on_and_the_log_stays_short() {
    let world = World::real();
    let engine = world.open();
    let mut expected = Vec::new();
    let mut segments = 0;
    for step in 1..200i64 {
        let t = step * 50;
        world.set_now(t);
        write(&engine, &labels("m", 0), &[(t, step as f64)]);
        expected.push((t, step as f64));
        engine.maintain().unwrap();
        segments = segments.max(engine.stats().wal_segments);
        assert_eq!(floats(&engine, &labels("m", 0)), expected);
    }
    let stats = engine.stats();
    // There is one block per window, and no sample is stored twice.
    assert_eq!((stats.blocks, stats.flushes), (9, 9));
    assert_eq!(stats.block_samples + stats.head_samples, 199);
    assert!(segments <= 3, "{segments} segments at the same time");
    for block in engine.blocks() {
        assert_eq!((block.range.min.0 % WINDOW, block.range.max.0 + 1 - block.range.min.0), (0, WINDOW));
    }
    drop(engine);
    let engine = world.open();
    assert_eq!(floats(&engine, &labels("m", 0)), expected);
    assert_eq!(engine.stats().suspect, [""; 0]);
}

#[test]
fn samples_past_the_retention_are_hidden_at_once_and_their_blocks_removed() {
    let mut world = World::real();
    world.options.retention_ms = Some(3 * WINDOW);
    let engine = world.open();
    for step in 1..100i64 {
        world.set_now(step * 100);
        write(&engine, &labels("m", 0), &[(step * 100, step as f64)]);
        engine.maintain().unwrap();
        let oldest = floats(&engine, &labels("m", 0))[0].0;
        assert_eq!(oldest, (step * 100 - 3 * WINDOW).max(100));
    }
    let stats = engine.stats();
    assert!(stats.blocks_expired >= 5 && stats.blocks <= 4, "{stats:?}");
    let mut files = 0;
    for shard in 0..4 {
        let dir = world.options.dir.join(format!("blocks/default/{shard}"));
        files += world.vfs.list(&dir).map_or(0, |entries| entries.len() as u64);
    }
    assert_eq!(files, stats.blocks);
}

#[test]
fn series_that_fell_silent_leave_memory_and_come_back_when_they_speak() {
    let world = World::real();
    world.set_now(100);
    let engine = world.open();
    for i in 0..50 {
        write(&engine, &labels("short", i), &[(100, f64::from(i))]);
    }
    for step in 2..30i64 {
        world.set_now(step * 100);
        write(&engine, &labels("long", 0), &[(step * 100, 1.0)]);
        engine.maintain().unwrap();
    }
    let stats = engine.stats();
    assert_eq!((stats.series, stats.series_dropped), (1, 50));
    // Series dropped from memory are still readable, but an append with unvalidated labels reports them as unknown.
    assert_eq!(read_all(&engine).len(), 51);
    let again = Rows::default().floats(&*engine, &labels("short", 7), &[(2950, 1.0)]);
    assert_eq!(again.unchecked().append(&engine).unknown, [0]);
    write(&engine, &labels("short", 7), &[(2950, 1.0)]);
    assert_eq!(engine.series_created(), 52);
    assert_eq!(floats(&engine, &labels("short", 7)), [(100, 7.0), (2950, 1.0)]);
    drop(engine);
    assert_eq!(floats(&world.open(), &labels("short", 7)), [(100, 7.0), (2950, 1.0)]);
}

#[test]
fn backfill_of_many_windows_makes_a_bounded_number_of_blocks() {
    let world = World::real();
    world.set_now(1000 * WINDOW);
    let engine = world.open();
    let rows: Vec<(i64, f64)> = (0..1000).map(|i| (i * WINDOW + 5, i as f64)).collect();
    write(&engine, &labels("m", 0), &rows);
    engine.flush_all().unwrap();
    assert!(engine.stats().blocks <= 16, "{} blocks", engine.stats().blocks);
    assert_eq!(floats(&engine, &labels("m", 0)), rows);
    let some = read(&engine, &[], TimeRange::new(100 * WINDOW, 102 * WINDOW));
    assert_eq!(some[&labels("m", 0)].floats.len(), 2);
}

#[test]
fn more_memory_than_allowed_is_flushed_at_once() {
    let mut world = World::real();
    world.options.head_bytes_max = 512 << 10;
    world.set_now(500);
    let engine = world.open();
    let noise = |i: u32, t: i64| f64::from(i.wrapping_mul(2_654_435_761)).sqrt() * t as f64;
    for i in 0..1000 {
        let rows: Vec<_> = (1..200).map(|t| (t, noise(i, t))).collect();
        write(&engine, &labels("m", i), &rows);
    }
    assert!(engine.stats().head_bytes > 512 << 10, "{:?}", engine.stats());
    engine.maintain().unwrap();
    let stats = engine.stats();
    assert!(stats.head_bytes < 512 << 10, "{} bytes", stats.head_bytes);
    assert_eq!((stats.series, stats.block_samples), (0, 199_000));
    assert_eq!(read_all(&engine).len(), 1000);
}

#[test]
fn a_log_that_nobody_adds_to_does_not_stay_for_ever() {
    let world = World::real();
    world.set_now(10 * WINDOW);
    let engine = world.open();
    write(&engine, &labels("m", 0), &[(9 * WINDOW + 500, 1.0)]);
    world.set_now(11 * WINDOW);
    engine.maintain().unwrap();
    world.set_now(13 * WINDOW);
    engine.maintain().unwrap();
    assert_eq!((engine.stats().blocks, engine.stats().head_samples), (1, 0));
    assert_eq!(floats(&engine, &labels("m", 0)), [(9 * WINDOW + 500, 1.0)]);
}

#[test]
fn readers_miss_nothing_while_windows_are_flushed_under_them() {
    use std::sync::atomic::{AtomicI64, Ordering};
    let world = World::real();
    let engine = world.open();
    let done = AtomicI64::new(0);
    const LAST: i64 = 1500;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for t in 1..=LAST {
                world.set_now(t);
                write(&engine, &labels("m", 0), &[(t, t as f64)]);
                done.store(t, Ordering::Release);
            }
        });
        scope.spawn(|| {
            while done.load(Ordering::Acquire) < LAST {
                engine.maintain().unwrap();
                engine.flush_all().unwrap();
            }
        });
        scope.spawn(|| {
            loop {
                let least = done.load(Ordering::Acquire);
                let found = floats(&engine, &labels("m", 0));
                assert!(found.len() as i64 >= least, "{} of {least}", found.len());
                assert!(found.iter().zip(1..).all(|(&(t, v), i)| t == i && v == t as f64));
                if least == LAST {
                    return;
                }
            }
        });
    });
    assert!(engine.stats().flushes > 0);
}

#[test]
fn the_log_is_bounded_also_when_data_of_one_window_comes_without_end() {
    let mut world = World::real();
    world.options.block_window_ms = 1 << 40;
    world.options.wal_bytes_max = 256 << 10;
    world.set_now(1 << 30);
    let engine = world.open();
    // Size of the WAL on disk, which a restart would have to replay.
    let log_bytes = || -> u64 {
        world.vfs.list(&world.options.dir.join("wal")).unwrap().iter().map(|entry| entry.len).sum()
    };
    let (mut most, mut rows) = (0, 0);
    for round in 0..60i64 {
        // Backfill ever older samples, so that no window boundary triggers a flush.
        let chunk: Vec<(i64, f64)> = (0..1000).map(|i| ((100 - round) * 1000 + i, i as f64)).collect();
        write(&engine, &labels("m", 0), &chunk);
        rows += chunk.len();
        most = most.max(log_bytes());
        engine.maintain().unwrap();
        assert!(log_bytes() <= 256 << 10, "{} bytes after maintenance", log_bytes());
    }
    assert!(most > 200 << 10, "only {most} bytes: the log never came near its bound");
    let flushes = engine.stats().flushes;
    assert!((1..20).contains(&flushes), "{flushes} flushes");
    drop(engine);
    assert_eq!(floats(&world.open(), &labels("m", 0)).len(), rows);
}

#[test]
fn another_retention_and_durability_are_in_force_at_once() {
    let world = World::real();
    let engine = world.open();
    world.set_now(10 * WINDOW);
    write(&engine, &labels("m", 0), &[(WINDOW, 1.0), (10 * WINDOW, 2.0)]);
    assert_eq!(floats(&engine, &labels("m", 0)).len(), 2);
    engine.set_retention_and_durability(
        Some(WINDOW),
        storage::Durability::Interval(std::time::Duration::from_millis(200)),
    );
    assert_eq!(floats(&engine, &labels("m", 0)), [(10 * WINDOW, 2.0)]);
    let old = Rows::default().floats(&*engine, &labels("m", 0), &[(WINDOW, 1.0)]).append(&engine);
    assert_eq!(old.rejected.len(), 1);
    // No commit thread runs here, so a write is acknowledged either immediately or never.
    let new = Rows::default().floats(&*engine, &labels("m", 0), &[(10 * WINDOW - 1, 3.0)]).append(&engine);
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let mut poll = |mut durable: model::Durable| durable.as_mut().poll(&mut context).is_ready();
    assert!(poll(new.durable));
    engine.set_retention_and_durability(None, storage::Durability::Fsync);
    let new = Rows::default().floats(&*engine, &labels("m", 0), &[(10 * WINDOW - 2, 3.0)]).append(&engine);
    assert!(!poll(new.durable));
}

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;
const NOW: i64 = 1_800_000_000_000;

/// Returns a world with production-scale settings: 2-hour windows and a one-day grace period.
fn days(retention_ms: Option<i64>) -> World {
    let mut world = World::on(Arc::new(disk::CrashVfs::new()));
    world.options.retention_ms = retention_ms;
    world.options.retention_grace_ms = DAY as u64;
    world.options.block_window_ms = 2 * HOUR;
    world.options.future_max_ms = HOUR;
    world.set_now(NOW);
    world
}

/// Writes and flushes `count` hourly samples, the newest one hour old.
fn hourly(engine: &Engine, count: i64) -> Vec<(i64, f64)> {
    let rows: Vec<_> = (0..count).map(|i| (NOW - (count - i) * HOUR, i as f64)).collect();
    write(engine, &labels("m", 0), &rows);
    engine.flush_all().unwrap();
    rows
}

/// Advances the clock by `for_ms`, running maintenance every `step_ms`.
fn run(world: &World, engine: &Engine, for_ms: i64, step_ms: i64) {
    for _ in 0..for_ms / step_ms {
        world.now.fetch_add(step_ms, Relaxed);
        engine.maintain().unwrap();
    }
}

#[test]
fn a_start_with_the_clock_a_year_ahead_removes_nothing() {
    let world = days(Some(30 * DAY));
    let engine = world.open();
    let rows = hourly(&engine, 600);
    engine.close().unwrap();
    drop(engine);
    world.set_now(NOW + YEAR);
    let engine = world.open();
    run(&world, &engine, 12_000, 1_000);
    write(&engine, &labels("m", 0), &[(NOW + YEAR, -1.0)]);
    engine.flush_all().unwrap();
    engine.close().unwrap();
    drop(engine);
    world.set_now(NOW + 12_000);
    let engine = world.open();
    engine.maintain().unwrap();
    assert_eq!(floats(&engine, &labels("m", 0))[..600], rows);
}

#[test]
fn a_shorter_retention_hides_at_once_and_can_be_taken_back_for_the_grace() {
    let world = days(None);
    let engine = world.open();
    let rows = hourly(&engine, 21 * 24);
    run(&world, &engine, 2 * DAY, HOUR / 2);
    let would = engine.amount_before(Timestamp(engine.clock().now().0 - 3 * DAY));
    assert_eq!((would.samples, would.oldest), (20 * 24, Some(Timestamp(rows[0].0))));
    assert!(would.bytes > 0);
    let shorten =
        |retention_ms| engine.set_retention_and_durability(retention_ms, storage::Durability::Fsync);
    shorten(Some(3 * DAY));
    assert_eq!(floats(&engine, &labels("m", 0)).len(), 24);
    assert_eq!(engine.hidden().samples, would.samples);
    run(&world, &engine, 23 * HOUR, HOUR / 2);
    let Some(Lowered { was: None, left_ms, .. }) = engine.shortened().unwrap().retention_ms else {
        panic!("it says nothing")
    };
    assert!(left_ms <= 2 * HOUR as u64, "{left_ms}");
    shorten(None);
    assert_eq!(floats(&engine, &labels("m", 0)), rows);
    shorten(Some(3 * DAY));
    run(&world, &engine, DAY + 2 * HOUR, HOUR / 2);
    shorten(None);
    assert!(floats(&engine, &labels("m", 0)).len() < 30, "it never frees anything");
}

#[test]
fn a_node_that_is_restarted_every_few_hours_frees_its_space_in_the_end() {
    let world = days(Some(7 * DAY));
    let engine = world.open();
    hourly(&engine, 7 * 24 - 1);
    drop(engine);
    for _ in 0..24 {
        let engine = world.open();
        run(&world, &engine, 3 * HOUR, HOUR / 6);
        // Drop without closing, as if the process was killed.
        drop(engine);
        world.now.fetch_add(12 * HOUR, Relaxed);
    }
    assert_eq!(world.open().stats().blocks, 0);
}

#[test]
fn a_raise_between_two_maintenances_restarts_the_grace() {
    let world = days(Some(2 * DAY));
    let engine = world.open();
    run(&world, &engine, 2 * DAY, HOUR / 2);
    let set = |retention_ms| engine.set_retention_and_durability(retention_ms, storage::Durability::Fsync);

    set(None);
    let rows = hourly(&engine, 100);
    set(Some(2 * DAY));
    run(&world, &engine, HOUR, HOUR / 2);

    set(None);
    assert_eq!(floats(&engine, &labels("m", 0)), rows);
}

#[test]
fn a_purge_does_not_wait() {
    let world = days(None);
    let engine = world.open();
    let rows = hourly(&engine, 100);
    write(&engine, &labels("late", 0), &rows[..10]);
    engine.set_retention_and_durability(Some(2 * DAY), storage::Durability::Fsync);
    let purged = engine.purge().unwrap();
    assert_eq!((purged.samples, purged.oldest), (52 + 10, Some(Timestamp(rows[0].0))));
    assert!(purged.bytes > 0);
    assert_eq!(engine.shortened(), None);
    engine.set_retention_and_durability(None, storage::Durability::Fsync);
    // A block is deleted only when all of its samples are expired.
    let left = floats(&engine, &labels("m", 0));
    assert!((48..=56).contains(&left.len()) && left[left.len() - 48..] == rows[52..], "{left:?}");
    assert!(floats(&engine, &labels("late", 0)).is_empty());
}

/// Like [`World::open`], but with a clock that detects implausible time changes.
fn doubting(world: &World) -> (Arc<Engine>, Clock) {
    let (now, ran) = (world.now.clone(), Arc::new(AtomicU64::new(0)));
    let wall = Arc::new(move || Timestamp(now.load(Relaxed)));
    let clock = Clock::new(wall, Arc::new(move || ran.fetch_add(1, Relaxed)), 5 * 60_000);
    (Engine::open(world.vfs.clone(), world.options.clone(), clock.clone(), &|_| ()).unwrap(), clock)
}

#[test]
fn crash_after_an_import_of_old_samples_casts_no_doubt_on_the_clock() {
    let world = days(Some(30 * DAY));
    let (engine, _) = doubting(&world);
    write(&engine, &labels("m", 0), &[(NOW - 10 * DAY, 1.0)]);
    drop(engine);
    assert_eq!(doubting(&world).1.doubt(), None);
}

#[test]
fn crash_does_not_revive_a_settled_doubt() {
    let world = days(Some(30 * DAY));
    run(&world, &world.open(), 2 * HOUR, HOUR / 2);
    world.set_now(NOW + 10 * DAY);
    let (engine, clock) = doubting(&world);
    assert!(clock.doubt().is_some());
    clock.confirm();
    engine.maintain().unwrap();
    drop(engine);
    assert_eq!(doubting(&world).1.doubt(), None);
}

#[test]
fn a_doubted_clock_hides_refuses_and_removes_nothing() {
    for error in [YEAR, -YEAR] {
        for is_older_release in [false, true] {
            let mut world = days(Some(30 * DAY));
            let engine = world.open();
            let rows = hourly(&engine, 600);
            engine.maintain().unwrap();
            engine.close().unwrap();
            drop(engine);
            if is_older_release {
                world.vfs.remove(&world.options.dir.join("retention")).unwrap();
            }
            world.set_now(NOW + error);
            world.options.retention_grace_ms = 0;
            let (engine, clock) = doubting(&world);
            assert_matches!(clock.standing(), ClockTrust::Doubted(_), "{:?}", clock.standing());
            assert_eq!(engine.maintain().unwrap().expired, 0);
            assert_eq!(floats(&engine, &labels("m", 0)), rows);
            let now = Rows::default().floats(&*engine, &labels("m", 0), &[(NOW, 1.0)]).append(&engine);
            assert_eq!((now.rejected, now.written.floats), (vec![], 1));
            assert_eq!(engine.purge().unwrap(), storage::Amount::default());
            engine.close().unwrap();
            drop(engine);
            // The wrong time must not have been saved, or the correct time would now look wrong.
            world.set_now(NOW + HOUR);
            let (engine, clock) = doubting(&world);
            assert_eq!(clock.standing(), ClockTrust::Unconfirmed);
            assert_eq!(floats(&engine, &labels("m", 0)).len(), 601);
        }
    }
}

#[test]
fn the_oldest_blocks_go_when_all_take_more_than_they_may() {
    let mut world = days(None);
    world.options.retention_grace_ms = 0;
    let engine = world.open();
    let rows = hourly(&engine, 40 * 24);
    let all = engine.stats().block_bytes;
    engine.set_size_limit(Some(all));
    engine.maintain().unwrap();
    engine.compact(&mut || true).unwrap();
    // Blocks are deleted whole, so compaction must not put a large share of the data into one.
    assert!((8..100).contains(&engine.stats().blocks), "{} blocks", engine.stats().blocks);
    let all = engine.stats().block_bytes;
    assert_eq!(floats(&engine, &labels("m", 0)), rows);
    engine.set_size_limit(Some(all / 2));
    engine.maintain().unwrap();
    let left = floats(&engine, &labels("m", 0));
    assert!(engine.stats().block_bytes <= all / 2);
    assert!(!left.is_empty() && left == rows[rows.len() - left.len()..], "{} samples", left.len());
    // Samples in the deleted time range can be written again.
    write(&engine, &labels("m", 0), &rows[..5]);
    assert_eq!(floats(&engine, &labels("m", 0)).len(), left.len() + 5);
}

#[test]
fn a_lowered_size_limit_is_announced_and_can_be_taken_back_for_the_grace() {
    let mut world = days(None);
    world.options.retention_bytes = Some(1 << 30);
    let engine = world.open();
    let rows = hourly(&engine, 100);
    run(&world, &engine, 2 * DAY, HOUR / 2);
    assert_eq!(engine.shortened(), None);
    drop(engine);
    world.options.retention_bytes = Some(50);
    // The grace period before deletion continues across restarts.
    for _ in 0..2 {
        run(&world, &world.open(), 11 * HOUR, HOUR / 2);
    }
    let engine = world.open();
    let Lowered { was, left_ms, before } = engine.shortened().unwrap().bytes.unwrap();
    assert_eq!(
        (was, engine.amount_before(before).samples, engine.hidden().samples),
        (Some(1 << 30), 100, 100)
    );
    assert!(left_ms <= 3 * HOUR as u64, "{left_ms}");
    engine.set_size_limit(was);
    assert_eq!(engine.shortened(), None);
    run(&world, &engine, 5 * HOUR, HOUR / 2);
    engine.set_size_limit(Some(50));
    run(&world, &engine, 23 * HOUR, HOUR / 2);
    assert_eq!(floats(&engine, &labels("m", 0)), rows);
    run(&world, &engine, 3 * HOUR, HOUR / 2);
    assert_eq!((engine.stats().blocks, engine.shortened()), (0, None));
}

#[test]
fn a_size_limit_has_its_grace_after_a_crash_and_a_purge_does_not_wait() {
    for earlier in [None, Some(50)] {
        let mut world = days(None);
        if earlier.is_some() {
            world.options.retention_bytes = earlier;
            run(&world, &world.open(), 2 * DAY, HOUR / 2);
        }
        // Run without a size limit, but too briefly for the periodic save of the retention state.
        world.options.retention_bytes = None;
        let engine = world.open();
        let rows = hourly(&engine, 100);
        engine.maintain().unwrap();
        drop(engine);
        world.options.retention_bytes = Some(50);
        let engine = world.open();
        engine.maintain().unwrap();
        assert_eq!(floats(&engine, &labels("m", 0)), rows, "{earlier:?}");
        assert_eq!(engine.purge().unwrap().samples, 100);
        assert_eq!((engine.stats().blocks, engine.shortened()), (0, None));
    }
}

#[test]
fn an_unchanged_size_limit_applies_without_a_grace() {
    let mut world = days(None);
    world.options.retention_bytes = Some(50);
    let engine = world.open();
    engine.maintain().unwrap();
    hourly(&engine, 100);
    drop(engine);
    run(&world, &world.open(), HOUR, HOUR);
    assert_eq!(world.open().stats().blocks, 0);
}
