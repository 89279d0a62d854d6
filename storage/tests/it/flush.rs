//! Tests that the heads and the WAL hold little more than one flush interval.

use crate::world::*;
use disk::CrashVfs;
use model::{Replica, Shard, TimeRange};
use std::sync::Arc;
use storage::Engine;

const MINUTE: i64 = 60_000;
const SERIES: u32 = 16;
/// Number of scrapes in a flush interval and its delay.
const SCRAPES_MAX: u64 = 151;

fn world() -> World {
    let mut world = World::on(Arc::new(CrashVfs::new()));
    world.options.block_window_ms = 120 * MINUTE;
    world.options.flushes_per_window = 4;
    world.options.compaction_quiet_ms = 0;
    world
}

fn scrape(engine: &Engine, t: i64) {
    let add = |rows: Rows, series| rows.floats(engine, &labels("m", series), &[(t, t as f64)]);
    (0..SERIES).fold(Rows::default(), add).append(engine);
    Engine::commit(engine).unwrap();
    engine.maintain().unwrap();
}

#[test]
fn a_window_is_flushed_in_parts_which_are_merged_when_it_has_ended() {
    let world = world();
    let engine = world.open();
    for now in (0..130 * MINUTE).step_by(15_000) {
        world.set_now(now);
        scrape(&engine, now);
        engine.compact(&mut || true).unwrap();
        assert!(engine.stats().head_samples <= u64::from(SERIES) * SCRAPES_MAX, "at {now}");
        if now == 119 * MINUTE {
            assert_eq!((engine.stats().flushes, engine.stats().blocks_merged), (3, 0));
        }
    }
    let spans = Vec::from_iter(engine.blocks().iter().map(|block| block.span));
    assert_eq!(spans, [TimeRange::new(0, 120 * MINUTE - 15_000); 4]);
    assert!(read_all(&engine).values().all(|plain| plain.floats.len() == 130 * 4));
}

#[test]
fn a_restart_replays_one_interval_and_knows_the_digest_of_every_minute() {
    let world = world();
    let engine = world.open();
    for now in (0..110 * MINUTE).step_by(15_000) {
        world.set_now(now);
        // Rows that are in flight at a boundary must not be replayed after their flush.
        write(&engine, &labels("ahead", 0), &[(now + 15_000, 1.0)]);
        engine.maintain().unwrap();
        scrape(&engine, now);
    }
    let minutes = Vec::from_iter((0..110).map(|n| TimeRange::new(n * MINUTE, (n + 1) * MINUTE - 1)));
    let known =
        |engine: &Engine| Vec::from_iter((0..4).flat_map(|n| engine.known_digests(Shard(n), &minutes)));
    let before = known(&engine);
    assert!(before.iter().all(Option::is_some));
    drop(engine);
    let engine = world.open();
    assert_eq!(engine.stats().head_samples, u64::from(SERIES + 1) * 20 * 4 + 1);
    assert_eq!(known(&engine), before);
}

#[test]
fn a_backfill_is_flushed_without_waiting_for_the_clock() {
    let mut world = world();
    world.options.wal_bytes_max = 256 << 10;
    world.set_now(130 * MINUTE);
    let engine = world.open();
    for t in (0..120 * MINUTE).step_by(15_000) {
        write(&engine, &labels("current", 0), &[(129 * MINUTE, 1.0)]);
        scrape(&engine, t);
        assert!(engine.stats().head_samples <= u64::from(SERIES + 1) * 161, "at {t}");
    }
    assert_eq!(engine.stats().flushes, 3);
}

#[test]
fn labels_alone_cause_no_flush() {
    let mut world = World::on(Arc::new(disk::CrashVfs::new()));
    world.options.wal_bytes_max = 16 << 10;
    let engine = world.open();
    for number in 0..100 {
        write(&engine, &labels(&"m".repeat(1_000), number), &[(0, 1.0)]);
    }
    assert!(engine.stats().wal_bytes > 5 * world.options.wal_bytes_max);
    assert_eq!(engine.maintain().unwrap().flushed, 0);
}

#[test]
fn writes_between_the_steps_of_flushes_are_read_and_replayed() {
    const SERIES: u32 = 10_000;
    let mut world = World::real();
    world.options.shards = 1;
    world.options.wal.pending_bytes_max = 64 << 20;
    world.options.future_max_ms = i64::MAX / 4;
    let engine = world.open();
    let times = Vec::from_iter((0..24).map(|step| step * WINDOW / 6));
    let check = |engine: &storage::Engine, count: usize| {
        let all = read_all(engine);
        assert_eq!(all.len(), SERIES as usize);
        assert!(all.values().all(|series| series.floats.iter().map(|row| &row.0).eq(&times[..count])));
    };
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for (step, &t) in times.iter().enumerate() {
                world.set_now(t);
                for number in (0..SERIES).rev() {
                    drop(Rows::default().floats(&*engine, &labels("m", number), &[(t, 1.0)]).append(&engine));
                }
                check(&engine, step + 1);
            }
        });
        while !writer.is_finished() {
            engine.maintain().unwrap();
        }
    });
    engine.commit().unwrap();
    assert!(engine.stats().flushes > 0);
    drop(engine);
    check(&world.open(), times.len());
}
