//! The series limit: which series take a place, and which are refused first.

use crate::world::{Rows, World, labels};
use disk::CrashVfs;
use model::{
    AppendOptions, Deletion, Holding, Labels, Ledger, Matcher, RejectReason, Replica, Shard, Sink, TimeRange,
    namespace, value,
};
use std::assert_matches;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use storage::{Engine, Explosion, Growth, NamespaceOptions};

const MINUTE: i64 = 60_000;
const DAY: i64 = 24 * 60 * MINUTE;
const NOW: i64 = 100 * DAY + 10 * MINUTE;
const LIMIT: u32 = 2_000;

fn world() -> World {
    let mut world = World::on(Arc::new(CrashVfs::new()));
    world.options.block_window_ms = 120 * MINUTE;
    world.options.series_max = LIMIT.into();
    world.set_now(NOW);
    world
}

fn rows(engine: &Engine, metric: &str, series: Range<u32>, row: (i64, f64)) -> Rows {
    series.fold(Rows::default(), |rows, i| rows.floats(engine, &labels(metric, i), &[row]))
}

/// Writes one sample to each series, and returns how many were stored.
fn offer(engine: &Engine, metric: &str, series: Range<u32>, t: i64) -> u32 {
    let appended = rows(engine, metric, series, (t, 1.0)).append(engine);
    assert!(appended.rejected.iter().all(|one| one.reason == RejectReason::SeriesLimit));
    engine.commit().unwrap();
    appended.written.floats as u32
}

/// Fills the limit with metrics that are too small to count as an explosion.
fn fill(engine: &Engine, prefix: &str, t: i64) -> u32 {
    (0..LIMIT / 50).map(|n| offer(engine, &format!("{prefix}{n}"), 0..50, t)).sum()
}

#[test]
fn an_explosion_is_named_and_leaves_room_for_a_new_service() {
    let engine = world().open();
    assert_eq!(offer(&engine, "steady", 0..1_000, NOW), 1_000);
    assert_eq!((engine.series_limit(), engine.explosion()), (None, None));
    assert_eq!(offer(&engine, "boom", 0..5_000, NOW), 800);
    let named =
        Explosion { namespace: "default".into(), metric: "boom".into(), label: "i".into(), series: 800 };
    assert_eq!(engine.explosion(), Some(named));
    assert!(engine.is_at_series_limit() && !engine.series_limit().unwrap().is_full);
    assert_eq!(offer(&engine, "deployed", 0..90, NOW), 90);
    assert_eq!(offer(&engine, "boom", 5_000..6_000, NOW), 0);
}

/// Fills the limit with hosts whose metrics have these numbers of series, and returns the named cause.
fn growth_of_hosts(sizes: &[u32]) -> Option<Growth> {
    let engine = world().open();
    for host in (0..200).map(|host| host.to_string()) {
        let series = |(metric, cpu): (usize, u32)| {
            let pairs = [("__name__", &*format!("m{metric}")), ("cpu", &*cpu.to_string()), ("host", &*host)];
            Labels::from_pairs(pairs).unwrap()
        };
        let all =
            sizes.iter().enumerate().flat_map(|(metric, &size)| (0..size).map(move |cpu| (metric, cpu)));
        all.map(series)
            .fold(Rows::default(), |rows, one| rows.floats(&*engine, &one, &[(NOW, 1.0)]))
            .append(&engine);
    }
    engine.growth()
}

#[test]
fn metrics_that_grow_with_the_hosts_are_no_explosion() {
    let broad = Some(Growth::Broad { namespace: "default".into(), label: "host".into() });
    assert_eq!(growth_of_hosts(&[30, 30, 30]), broad);
    assert_eq!(growth_of_hosts(&[[30].as_slice(), &[1; 20]].concat()), broad);

    // The buckets, the sum and the count of one histogram.
    assert_matches!(growth_of_hosts(&[12, 1, 1]), Some(Growth::Explosion(_)));
}

#[test]
fn series_of_a_shard_that_has_left_free_their_places() {
    let engine = world().open();
    assert_eq!(fill(&engine, "m", NOW), LIMIT);
    let (shard, load) = engine.occupancy().shards[0];

    engine.set_holding(shard, Holding::Left);
    engine.maintain().unwrap();
    assert_eq!(fill(&engine, "m", NOW + 1), LIMIT, "its rows are still stored");
    assert_eq!(engine.active_series(), u64::from(LIMIT) - load.count);

    engine.set_holding(shard, Holding::Held);
    assert_eq!(fill(&engine, "m", NOW + 2), LIMIT);
    assert_eq!(engine.active_series(), u64::from(LIMIT));
}

#[test]
fn series_of_an_arriving_shard_are_no_growth() {
    let engine = world().open();
    (0..engine.shards()).for_each(|shard| engine.set_holding(Shard(shard as u16), Holding::Arriving));
    assert_eq!(offer(&engine, "large", 0..5_000, NOW), LIMIT);
}

#[test]
fn series_of_an_arrived_shard_are_no_growth_until_all_have_been_scraped() {
    for (later, admitted) in [(5 * MINUTE, LIMIT), (6 * MINUTE, LIMIT / 10 * 9)] {
        let world = world();
        let engine = world.open();
        for holding in [Holding::Arriving, Holding::Held] {
            (0..engine.shards()).for_each(|shard| engine.set_holding(Shard(shard as u16), holding));
        }

        world.set_now(NOW + later);
        assert_eq!(offer(&engine, "large", 0..5_000, NOW + later), admitted);
    }
}

#[test]
fn known_series_keep_their_places_during_a_snapshot() {
    let engine = world().open();
    assert_eq!(offer(&engine, "steady", 0..1_000, NOW), 1_000);
    assert_eq!(fill(&engine, "a", NOW), 1_000);
    engine.snapshot(Path::new("/snapshot"), true).unwrap();
    assert_eq!(engine.stats().head_samples, 0);
    assert_eq!(fill(&engine, "b", NOW + 1), 0);
    let appended = rows(&engine, "steady", 0..1_000, (NOW + 1, 1.0)).unchecked().append(&engine);
    assert_eq!((appended.written.floats, appended.unknown.len()), (1_000, 0));
}

#[test]
fn known_series_keep_their_places_across_restarts() {
    for (is_flushed, downtime) in [(false, 0), (true, 0), (false, DAY), (true, DAY)] {
        let mut world = world();
        let engine = world.open();
        assert_eq!(offer(&engine, "old", 0..100, NOW - DAY), 100);
        assert_eq!(offer(&engine, "ended", 0..100, NOW - 1), 100);
        rows(&engine, "ended", 0..100, (NOW, value::stale())).append(&engine);
        assert_eq!(fill(&engine, "a", NOW), LIMIT);
        if is_flushed {
            engine.flush_all().unwrap();
        }
        engine.close().unwrap();
        drop(engine);
        world.set_now(NOW + downtime);
        world.options.series_max /= 2;
        let engine = world.open();
        engine.maintain().unwrap();
        assert_eq!(engine.active_series(), u64::from(LIMIT), "flushed: {is_flushed}, downtime: {downtime}");
        assert_eq!(fill(&engine, "b", NOW + downtime + 1), 0);
        assert_eq!(fill(&engine, "a", NOW + downtime + 1), LIMIT);
    }
}

#[test]
fn series_that_fill_the_memory_keep_their_places_across_restarts() {
    for (is_flushed, shards) in [(false, 4), (true, 4), (true, 64)] {
        let mut world = world();
        world.options.shards = shards;
        world.options.series_max = u64::MAX;
        world.options.ledger = Ledger::new(8 << 20);
        let engine = world.open();
        let metrics = (0..).take_while(|n| offer(&engine, &format!("m{n}"), 0..50, NOW) == 50).count();
        assert_eq!(engine.series_limit().unwrap().key, "limits.memory_bytes_max");

        let active = engine.active_series();
        if is_flushed {
            engine.flush_all().unwrap();
        }
        drop(engine);

        let engine = world.open();
        assert_eq!(engine.active_series(), active, "flushed: {is_flushed}, shards: {shards}");
        fill(&engine, "new", NOW + 1);
        assert!((0..metrics).all(|n| offer(&engine, &format!("m{n}"), 0..50, NOW + 1) == 50));
    }
}

#[test]
fn deleted_series_free_their_places_at_once_and_for_good() {
    for is_flushed in [false, true] {
        let world = world();
        let engine = world.open();
        assert_eq!(offer(&engine, "boom", 0..5_000, NOW), 1_800);
        if is_flushed {
            engine.flush_all().unwrap();
        }
        let selectors = vec![vec![Matcher::equal("__name__", "boom")]];
        engine.delete(1, &[Arc::new(Deletion { number: 1, selectors, range: TimeRange::ALL })]).unwrap();
        assert_eq!((engine.series_count(), engine.series_limit(), engine.explosion()), (0, None, None));
        drop(engine);
        assert_eq!(fill(&world.open(), "a", NOW), LIMIT);
    }
}

#[test]
fn ended_and_silent_series_free_their_places() {
    let world = world();
    let engine = world.open();
    assert_eq!(fill(&engine, "a", NOW), LIMIT);
    rows(&engine, "a0", 0..50, (NOW + 1, value::stale())).append(&engine);
    assert_eq!(fill(&engine, "b", NOW), 50);

    world.set_now(NOW + 14 * MINUTE);
    engine.maintain().unwrap();
    assert_eq!(fill(&engine, "c", NOW + 14 * MINUTE), 0);
    // A sender that is catching up keeps its places.
    assert_eq!(offer(&engine, "a1", 0..50, NOW - DAY), 50);

    world.set_now(NOW + 17 * MINUTE);
    engine.maintain().unwrap();
    assert_eq!(fill(&engine, "c", NOW + 17 * MINUTE), LIMIT - 50);
    // An idle series needs a place again, although it is still in memory.
    assert_eq!(offer(&engine, "a2", 0..50, NOW + 17 * MINUTE), 0);
}

#[test]
fn backfilled_and_repaired_series_take_no_place() {
    let world = world();
    let engine = world.open();
    for day in (1..=10).rev() {
        assert_eq!(offer(&engine, "backfill", day * 500..(day + 1) * 500, NOW - i64::from(day) * DAY), 500);
    }
    engine.maintain().unwrap();
    engine.close().unwrap();
    drop(engine);
    let engine = world.open();
    let repair = |metric| {
        let batch = Arc::new(rows(&engine, metric, 0..500, (NOW, 1.0)).0);
        assert_eq!(engine.append(&batch, AppendOptions::repaired(0)).unwrap().written.floats, 500);
    };
    repair("before");
    assert_eq!(fill(&engine, "a", NOW), LIMIT);
    repair("after");
    assert_eq!(offer(&engine, "backfill", 0..500, NOW - DAY), 500);
    engine.flush_all().unwrap();
    assert_eq!(engine.series_count(), u64::from(LIMIT));
}

/// Offers `count` series of as many metrics to a namespace, and returns how many were stored.
fn offer_in(engine: &Engine, name: &str, count: u32) -> u64 {
    let stored = |i| {
        Labels::from_canonical(&[&namespace::prefix(name), labels(&format!("m{i}"), i).as_bytes()].concat())
    };
    let rows = (0..count).fold(Rows::default(), |rows, i| rows.floats(engine, &stored(i), &[(NOW, 1.0)]));
    let written = rows.append(engine).written.floats;
    engine.commit().unwrap();
    written
}

#[test]
fn a_namespace_keeps_to_its_limit_and_leaves_room_for_smaller_ones() {
    let world = world();
    let limits = [("default", None), ("limited", Some(100)), ("large", None), ("small", None)];
    let options =
        limits.map(|(name, series_max)| (name.to_owned(), NamespaceOptions { series_max, fsync: true }));
    for _ in 0..2 {
        let engine = world.open();
        engine.set_namespaces(options.clone().into());
        assert_eq!(offer_in(&engine, "limited", 500), 100);
        assert!((1_700..1_850).contains(&offer_in(&engine, "large", 5_000)));
        assert_eq!([offer_in(&engine, "small", 30), offer_in(&engine, "default", 30)], [30, 30]);
        let active = engine.active_series_by_namespace();
        assert_eq!([active["limited"], active["small"], active["default"]], [100, 30, 30]);
        assert_eq!(crate::world::read_all(&engine).len(), 30);
    }
}
