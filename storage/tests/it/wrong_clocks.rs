//! Tests that senders with wrong clocks neither stop compaction nor make files or work grow without bound.

use crate::world::*;
use disk::CrashVfs;
use model::{Replica, Shard, TimeRange};
use std::sync::Arc;
use storage::{Engine, Stats};

/// The number of the current time window. It is aligned to the time ranges that compaction merges.
const NOW: i64 = 1 << 20;
const WINDOWS: i64 = 100;

/// Maps the correct time to the time on a sender's faulty clock.
type Clock = fn(i64) -> i64;

fn world() -> World {
    let mut world = World::on(Arc::new(CrashVfs::new()));
    world.options.shards = 1;
    world.options.compaction_quiet_ms = 0;
    world.options.future_max_ms = i64::MAX;
    world.set_now(NOW * WINDOW);
    world
}

/// Runs one sender with a correct clock, and others whose timestamps `wrong` derives from the correct time. Compaction
/// runs only while every sender has rows in memory.
fn run(wrong: impl Fn(i64) -> Vec<i64>) -> (Arc<Engine>, Stats) {
    let world = world();
    let engine = world.open();
    let send = |t: i64| {
        let senders = (0..).zip([t].into_iter().chain(wrong(t)));
        senders.fold(Rows::default(), |rows, (i, t)| rows.floats(&*engine, &labels("m", i), &[(t, 1.0)]))
    };
    for t in (0..WINDOWS * 2).map(|half| NOW * WINDOW + WINDOW / 10 + half * WINDOW / 2) {
        world.set_now(t);
        engine.maintain().unwrap();
        assert_eq!(send(t).append(&engine).rejected, []);
        engine.maintain().unwrap();
        engine.compact(&mut || true).unwrap();
    }
    assert_eq!(floats(&engine, &labels("m", 0)).len() as i64, WINDOWS * 2);
    let stats = engine.stats();
    assert!(stats.flushes <= WINDOWS as u64 && stats.wal_segments <= 3, "{stats:?}");
    (engine, stats)
}

fn present_blocks(engine: &Engine) -> u64 {
    let present = TimeRange::new(NOW * WINDOW, (NOW + WINDOWS) * WINDOW);
    engine.blocks().iter().filter(|block| block.range.overlaps(&present)).count() as u64
}

#[test]
fn blocks_are_merged_beside_a_sender_with_a_wrong_clock() {
    let (_, alone) = run(|_| vec![]);
    assert!(alone.blocks <= 10, "{alone:?}");
    let clocks: [(&str, Clock); 3] =
        [("stands", |_| 5), ("behind", |t| t - NOW / 2 * WINDOW), ("ahead", |t| t + NOW * WINDOW)];
    for (name, clock) in clocks {
        let (engine, stats) = run(|t| vec![clock(t)]);
        assert_eq!(present_blocks(&engine), alone.blocks, "{name}");
        // Each flush can write two extra blocks, because the faulty sender's rows may span two windows.
        assert!(stats.blocks <= 3 * alone.blocks, "{name}: {stats:?}");
    }
}

#[test]
fn many_wrong_clocks_do_not_stretch_the_current_blocks() {
    let (engine, stats) = run(|_| (0..20).map(|host| host * 1024 * WINDOW).collect());
    assert!(present_blocks(&engine) <= 10 && stats.blocks <= 10 + 16 * 8, "{stats:?}");
}

#[test]
fn blocks_of_the_far_future_are_merged() {
    let engine = world().open();
    for window in 2 * NOW..2 * NOW + 16 {
        write(&engine, &labels("m", 0), &[(window * WINDOW, 1.0)]);
        engine.flush_all().unwrap();
    }
    engine.compact(&mut || true).unwrap();
    assert_eq!(engine.stats().blocks, 1);
}

#[test]
fn an_old_row_in_memory_does_not_hide_the_stored_digests_of_later_blocks() {
    let engine = world().open();
    let window = TimeRange::new((NOW - 100_000) * WINDOW, (NOW - 99_999) * WINDOW - 1);
    write(&engine, &labels("m", 0), &[(window.min.0, 1.0)]);
    engine.flush_all().unwrap();
    write(&engine, &labels("m", 0), &[(NOW * WINDOW, 1.0)]);
    write(&engine, &labels("m", 1), &[(5, 1.0)]);
    let known = engine.known_digests(Shard(0), &[window]);
    assert_eq!(known, [Some(engine.digest(Shard(0), window).unwrap())]);
}

/// Computing a shard's digest summary must not visit every minute up to a far-future sample, or it would never end.
#[test]
fn a_summary_ends_before_a_sample_of_the_far_future() {
    let engine = world().open();
    write(&engine, &labels("m", 0), &[(NOW * WINDOW, 1.0)]);
    write(&engine, &labels("m", 1), &[(i64::MAX - 1, 1.0)]);
    let summary = engine.summary(Shard(0), TimeRange::new(NOW * WINDOW, i64::MAX));
    assert!(summary.iter().any(|(range, _)| range.contains(NOW * WINDOW)), "{summary:?}");
    for (range, digest) in summary {
        assert_eq!(engine.digest(Shard(0), range).unwrap(), digest, "{range:?}");
    }
}

#[test]
fn waiting_for_the_oldest_row_leaves_a_block_for_every_window() {
    planted::activate(Some(planted::Bug::WaitForOldestRow));
    let (engine, _) = run(|_| vec![5]);
    planted::activate(None);
    assert_eq!(present_blocks(&engine), WINDOWS as u64 - 1);
}
