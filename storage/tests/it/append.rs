//! Tests of which rows an append accepts or rejects, and of the conflict rule.

use crate::world::*;
use model::{AppendOptions, RejectReason, Sink, Written};
use proptest::prelude::*;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

#[test]
fn a_series_is_created_only_from_labels_that_were_checked() {
    let world = World::real();
    let engine = world.open();
    let a = labels("a", 1);
    let rows = Rows::default().floats(&*engine, &a, &[(1, 1.0)]).unchecked();
    let appended = rows.append(&engine);
    assert_eq!((appended.unknown, appended.written), (vec![0], Written::default()));
    assert_eq!(read_all(&engine).len(), 0);

    let mut checked = rows.0.clone();
    checked.series[0].checked = true;
    let appended =
        engine.append(&Arc::new(checked), AppendOptions { only: Some(&[0]), ..Default::default() }).unwrap();
    assert_eq!((appended.unknown, appended.written.floats), (vec![], 1));
    // The series now exists, so a batch whose labels were not validated is accepted.
    let appended = Rows::default().floats(&*engine, &a, &[(2, 2.0)]).unchecked().append(&engine);
    assert_eq!((appended.unknown, appended.written.floats), (vec![], 1));
    assert_eq!(floats(&engine, &a), [(1, 1.0), (2, 2.0)]);
}

#[test]
fn every_sample_goes_to_its_series_however_senders_order_them() {
    let world = World::real();
    let engine = world.open();
    let all: Vec<_> = (0..200).map(|i| labels("a", i)).collect();
    // Two senders create the series in turn, and one series appears twice in a batch.
    let orders: [Vec<usize>; 5] = [
        (0..200).step_by(2).chain([0]).collect(),
        (1..200).step_by(2).collect(),
        (0..200).collect(),
        (0..200).rev().collect(),
        (0..200).map(|i| i * 77 % 200).filter(|i| i % 5 != 0).collect(),
    ];
    let mut expected = vec![Vec::new(); all.len()];
    for (t, order) in (1..).zip(&orders) {
        let mut rows = Rows::default();
        for &i in order {
            rows = rows.floats(&*engine, &all[i], &[(t, i as f64)]);
            expected[i].push((t, i as f64));
        }
        assert_eq!(rows.append(&engine).written.floats, order.len() as u64);
    }
    for (labels, mut expected) in all.iter().zip(expected) {
        expected.dedup();
        assert_eq!(floats(&engine, labels), expected);
    }
}

#[test]
fn only_the_series_asked_for_are_appended() {
    let world = World::real();
    let engine = world.open();
    let all: Vec<_> = (0..20).map(|i| labels("a", i)).collect();
    let rows = all.iter().fold(Rows::default(), |rows, l| rows.floats(&*engine, l, &[(1, 1.0)]));
    engine
        .append(&Arc::new(rows.0), AppendOptions { only: Some(&[3, 17, 5]), ..Default::default() })
        .unwrap();
    let there: Vec<_> = read_all(&engine).into_keys().collect();
    let mut expected = vec![labels("a", 3), labels("a", 5), labels("a", 17)];
    expected.sort();
    assert_eq!(there, expected);
}

#[test]
fn rows_out_of_bounds_are_refused_one_by_one_and_the_rest_is_kept() {
    let mut world = World::real();
    world.options.retention_ms = Some(1000);
    world.options.future_max_ms = 100;
    world.set_now(10_000);
    let engine = world.open();
    let (a, b) = (labels("a", 1), labels("b", 1));
    let rows = [(8_998, 1.0), (8_999, 2.0), (9_000, 3.0), (10_100, 4.0), (10_101, 5.0)];
    let appended = Rows::default()
        .floats(&*engine, &a, &rows)
        .floats(&*engine, &b, &[(20_000, 1.0)])
        .histograms(&*engine, &a, &[(1, 0, histogram(1)), (9_500, 0, histogram(1))])
        .append(&engine);
    assert_eq!(appended.written, Written { floats: 2, histograms: 1 });
    let rejected: Vec<_> =
        appended.rejected.iter().map(|r| (r.series, r.timestamp, r.rows, r.reason)).collect();
    let mut expected = vec![
        (0, 8_998, 2, RejectReason::TooOld),
        (0, 10_101, 1, RejectReason::TooFarInFuture),
        (1, 20_000, 1, RejectReason::TooFarInFuture),
        (2, 1, 1, RejectReason::TooOld),
    ];
    let mut rejected = rejected;
    rejected.sort_by_key(|r| (r.0, r.1));
    expected.sort_by_key(|r| (r.0, r.1));
    assert_eq!(rejected, expected);
    assert_eq!(floats(&engine, &a), [(9_000, 3.0), (10_100, 4.0)]);
    // A series whose rows were all rejected is not created.
    assert!(!read_all(&engine).contains_key(&b));
    assert_eq!(engine.stats().series, 1);
}

#[test]
fn the_limit_on_series_spares_those_that_are_there() {
    let mut world = World::real();
    world.options.series_max = 2;
    let engine = world.open();
    write(&engine, &labels("a", 1), &[(1, 1.0)]);
    write(&engine, &labels("a", 2), &[(1, 1.0)]);
    let appended = Rows::default()
        .floats(&*engine, &labels("a", 3), &[(1, 1.0), (2, 1.0)])
        .floats(&*engine, &labels("a", 1), &[(2, 2.0)])
        .append(&engine);
    assert_eq!(appended.written.floats, 1);
    assert_eq!(appended.rejected.len(), 1);
    assert_eq!((appended.rejected[0].reason, appended.rejected[0].rows), (RejectReason::SeriesLimit, 2));
}

#[test]
fn other_labels_under_the_same_id_are_refused() {
    let world = World::real();
    let engine = world.open();
    let (a, b) = (labels("a", 1), labels("b", 2));
    write(&engine, &a, &[(1, 1.0)]);
    let mut rows = Rows::default().floats(&*engine, &b, &[(2, 2.0)]);
    rows.0.series[0].id = engine.key().id(a.as_bytes());
    let appended = rows.append(&engine);
    assert_eq!(appended.rejected[0].reason, RejectReason::IdCollision);
    assert_eq!(floats(&engine, &a), [(1, 1.0)]);
}

#[test]
fn timestamps_far_apart_and_negative_are_kept() {
    let world = World::real();
    let engine = world.open();
    let a = labels("a", 1);
    let rows = [(i64::MIN + 1, 1.0), (-5, 2.0), (0, 3.0), (1, f64::NAN), (1 + (1 << 33), 5.0)];
    world.now.store(i64::MAX / 2, Relaxed);
    write(&engine, &a, &rows);
    let same = |found: Vec<(i64, f64)>| {
        assert_eq!(
            found.iter().map(|r| (r.0, r.1.to_bits())).collect::<Vec<_>>(),
            rows.map(|r| (r.0, r.1.to_bits()))
        );
    };
    same(floats(&engine, &a));
    drop(engine);
    same(floats(&world.open(), &a));
}

/// An operation on the engine between two appends.
#[derive(Clone, Copy, Debug)]
enum Between {
    Nothing,
    Restart,
    Flush,
    Maintain,
}

fn between() -> impl Strategy<Value = Between> {
    prop_oneof![
        6 => Just(Between::Nothing),
        1 => Just(Between::Restart),
        1 => Just(Between::Flush),
        1 => Just(Between::Maintain),
    ]
}

/// Generates a series, timestamp, start timestamp and value from small domains, so that rows collide. Value 9 stands
/// for a histogram and 8 for a stale marker.
fn row() -> impl Strategy<Value = (u32, i64, i64, u64)> {
    (0u32..3, 0i64..60, prop_oneof![4 => Just(0i64), 1 => 1i64..3], 0u64..10)
        .prop_map(|(series, t, start, v)| (series, t * 97, start, v))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// With any order of conflicts, out-of-order samples, flushes and restarts, the engine matches a simple map.
    #[test]
    fn content_does_not_depend_on_the_order_of_arrival_nor_on_flushes_and_restarts(
        rows in prop::collection::vec((prop::collection::vec(row(), 1..40), between()), 1..12)
    ) {
        let world = World::real();
        world.set_now(10 * WINDOW);
        let mut engine = world.open();
        let mut expected: std::collections::BTreeMap<(u32, i64), (model::value::Value, i64)> = Default::default();
        for (rows, between) in &rows {
            let mut batch = Rows::default();
            for &(series, t, start, v) in rows {
                let l = labels("m", series);
                let value = match v {
                    9 => model::value::Value::Histogram(std::sync::Arc::new(histogram(t as u64 % 3))),
                    8 => model::value::Value::Float(model::value::stale()),
                    v => model::value::Value::Float(v as f64),
                };
                batch = match &value {
                    model::value::Value::Histogram(h) => batch.histograms(&*engine, &l, &[(t, start, (**h).clone())]),
                    model::value::Value::Float(v) if start != 0 => batch.with_starts(&*engine, &l, &[(t, start, *v)]),
                    model::value::Value::Float(v) => batch.floats(&*engine, &l, &[(t, *v)]),
                };
                let known = expected.entry((series, t)).or_insert_with(|| (value.clone(), start));
                if value.cmp_conflict(&known.0).then(start.cmp(&known.1)).is_gt() {
                    *known = (value, start);
                }
            }
            batch.append(&engine);
            engine.commit().unwrap();
            match between {
                Between::Nothing => {}
                Between::Restart => {
                    drop(engine);
                    engine = world.open();
                }
                Between::Flush => drop(engine.flush_all().unwrap()),
                Between::Maintain => drop(engine.maintain().unwrap()),
            }
        }
        let check = |engine: &storage::Engine| {
            let found = read_all(engine);
            for series in 0..3 {
                let found = found.get(&labels("m", series)).cloned().unwrap_or_default();
                let mut wanted = Plain::default();
                for ((_, t), (value, start)) in expected.range((series, i64::MIN)..=(series, i64::MAX)) {
                    match value {
                        model::value::Value::Float(v) => wanted.floats.push((*t, *start, v.to_bits())),
                        model::value::Value::Histogram(h) => wanted.histograms.push((*t, *start, (**h).clone())),
                    }
                }
                assert_eq!(found, wanted, "series {series}");
            }
        };
        check(&engine);
        engine.flush_all().unwrap();
        check(&engine);
        drop(engine);
        check(&world.open());
    }
}

#[test]
fn samples_from_all_of_time_are_kept_through_flush_and_restart() {
    let world = World::real();
    let now = 1_700_000_000_000;
    world.set_now(now);
    let engine = world.open();
    // Write enough samples to get chunks that span thousands of years, and more windows than a flush has blocks.
    let year_one = -62_135_596_800_000;
    let moments = [i64::MIN, i64::MIN + 1000, -(1 << 61), year_one, -1, 0, 1_000_000_000_000, now - 100_000];
    let rows: Vec<(i64, f64)> =
        moments.iter().flat_map(|&t| (0..20).map(move |i| (t + i * 700, (t / 1000 + i) as f64))).collect();
    let mut sorted = rows.clone();
    sorted.sort_by_key(|row| row.0);
    sorted.dedup_by_key(|row| row.0);
    let straight = labels("straight", 0);
    write(&engine, &straight, &sorted);
    // One series with only the earliest timestamp, and one with all samples in reverse order.
    write(&engine, &labels("first", 0), &[(i64::MIN, 1.0)]);
    let late: Vec<(i64, f64)> = sorted.iter().rev().copied().collect();
    write(&engine, &labels("late", 0), &late);
    let check = |engine: &storage::Engine| {
        assert!(floats(engine, &straight) == sorted && floats(engine, &labels("late", 0)) == sorted);
        assert_eq!(floats(engine, &labels("first", 0)), [(i64::MIN, 1.0)]);
        let range = model::TimeRange::new(i64::MIN, i64::MIN);
        assert_eq!(read(engine, &[], range).len(), 3);
        assert_eq!(read(engine, &[], model::TimeRange::new(year_one, year_one)).len(), 2);
    };
    check(&engine);
    drop(engine);
    let engine = world.open();
    check(&engine);
    engine.maintain().unwrap();
    check(&engine);
    engine.flush_all().unwrap();
    check(&engine);
    // No sample is stored twice, and the number of blocks is bounded.
    let stats = engine.stats();
    assert_eq!(stats.block_samples + stats.head_samples, 2 * sorted.len() as u64 + 1);
    assert!(stats.blocks <= 3 * 2 * 16, "{} blocks", stats.blocks);
    drop(engine);
    check(&world.open());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn single_rows_have_the_same_effect_with_and_without_their_labels(
        batches in prop::collection::vec(prop::collection::vec((0u32..5, 0i64..12, 0u8..8), 1..12), 1..8)
    ) {
        const NOW: i64 = 10 * WINDOW;
        let outcomes = [true, false].map(|has_labels| {
            let mut world = World::on(Arc::new(disk::CrashVfs::new()));
            world.options.shards = 2;
            world.options.retention_ms = Some(5 * WINDOW);
            world.set_now(NOW);
            let engine = world.open();
            (0..5).for_each(|i| write(&engine, &labels("m", i), &[(NOW - 8, 0.0)]));

            let mut answers = Vec::new();
            for entries in &batches {
                let mut rows = Rows::default();
                for &(i, step, kind) in entries {
                    // Some rows are expired, late, duplicates, out of order, stale markers or have a start.
                    let t = [NOW - 6 * WINDOW, NOW - WINDOW].get(step as usize).copied().unwrap_or(NOW - step);
                    let v = if kind == 0 { f64::from_bits(model::value::STALE_NAN_BITS) } else { kind.into() };
                    rows = rows.with_starts(&*engine, &labels("m", i), &[(t, i64::from(kind == 1), v)]);
                }
                let appended = if has_labels { rows } else { rows.unchecked() }.append(&engine);
                let digest = |shard| model::Replica::digest(&*engine, model::Shard(shard), model::TimeRange::new(0, NOW));
                answers.push(format!("{:?} {:?} {:?}", appended.written, appended.rejected, [0, 1].map(digest)));
            }
            engine.commit().unwrap();
            let before = (answers, format!("{:?}", engine.stats()), engine.active_series(), read_all(&engine));
            drop(engine);
            (before, read_all(&world.open()))
        });
        prop_assert_eq!(format!("{:?}", outcomes[0]), format!("{:?}", outcomes[1]));
    }
}
