//! Tests that deleted samples disappear from all queries and later samples are kept, despite restarts and crashes.

use crate::world::*;
use disk::crash::{Exploration, Survivors};
use disk::{CrashVfs, Vfs};
use model::{
    AppendOptions, Deletion, Digest, Error, LabelQuery, Labels, MatchOp, Matcher, Replica, SealedBlocks,
    Shard, Sink, Source, TimeRange,
};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use storage::Engine;

const SERIES: u32 = 6;
const WINDOWS: i64 = 20;

fn world(vfs: Arc<dyn Vfs>) -> World {
    let mut world = World::on(vfs);
    world.options.shards = 2;
    world.options.compaction_quiet_ms = 0;
    world.options.future_max_ms = i64::MAX / 4;
    world.set_now(WINDOWS * WINDOW);
    world
}

fn deletion(number: i64, value: &str, range: TimeRange) -> Arc<Deletion> {
    let matcher = Matcher::new("i", MatchOp::Matches, value).unwrap();
    Arc::new(Deletion { number, selectors: vec![vec![Matcher::equal("__name__", "m"), matcher]], range })
}

fn delete(engine: &Engine, deletion: Arc<Deletion>) {
    engine.delete(deletion.number, &[deletion]).unwrap();
}

/// Returns the results of the series, label values and label names queries.
fn names(engine: &Engine, range: TimeRange) -> (Vec<Labels>, Vec<String>, Vec<String>) {
    let query =
        LabelQuery { selectors: vec![], range, limit: None, shards: None, account: Default::default() };
    let series = engine.series(&query).unwrap().items;
    (series, engine.label_values("i", &query).unwrap().items, engine.label_names(&query).unwrap().items)
}

fn fill(engine: &Engine, series: std::ops::Range<u32>, windows: std::ops::Range<i64>) {
    for i in series {
        let rows: Vec<_> =
            windows.clone().flat_map(|w| (0..5).map(move |n| (w * WINDOW + n * 150, n as f64))).collect();
        write(engine, &labels("m", i), &rows);
    }
}

#[test]
fn what_there_was_goes_from_memory_and_blocks_and_what_comes_later_stays() {
    let vfs = CrashVfs::new();
    let world = world(Arc::new(vfs.clone()));
    let engine = world.open();
    fill(&engine, 0..SERIES, 0..3);
    engine.flush_all().unwrap();
    fill(&engine, 0..SERIES, 3..5);
    delete(&engine, deletion(1, "1|2", TimeRange::ALL));
    write(&engine, &labels("m", 2), &[(0, 7.0), (4 * WINDOW, 8.0)]);
    let mut engine = Some(engine);
    for state in ["at once", "after a restart", "written anew"] {
        let engine = engine.take().unwrap_or_else(|| world.open());
        if state == "written anew" {
            assert!(engine.clean(&mut || true).unwrap().written > 0);
            engine.maintain().unwrap();
        }
        assert_eq!(floats(&engine, &labels("m", 1)), [], "{state}");
        assert_eq!(floats(&engine, &labels("m", 2)), [(0, 7.0), (4 * WINDOW, 8.0)], "{state}");
        assert_eq!(floats(&engine, &labels("m", 3)).len(), 25, "{state}");
        let (series, values, labels) = names(&engine, TimeRange::ALL);
        assert_eq!((series.len(), values.len(), labels.len()), (5, 5, 3), "{state}");
        assert!(!values.contains(&"1".to_owned()), "{state}");
        let second = names(&engine, TimeRange::new(WINDOW, 2 * WINDOW)).1;
        assert!(!second.contains(&"1".to_owned()) && second.contains(&"3".to_owned()), "{state}: {second:?}");
        assert!(engine.verify().is_empty(), "{state}");
        if state == "written anew" {
            let blocks: Vec<_> = (0..2).flat_map(|shard| engine.list(Shard(shard)).unwrap()).collect();
            assert_eq!(blocks.len() as u64, engine.stats().blocks, "they can be copied again");
        }
    }
}

#[test]
fn rows_that_were_let_in_before_a_deletion_are_refused_after_it() {
    let world = world(Arc::new(CrashVfs::new()));
    let engine = world.open();
    delete(&engine, deletion(3, "1", TimeRange::ALL));
    let batch = Arc::new(Rows::default().floats(&*engine, &labels("m", 1), &[(5, 1.0)]).0);
    assert!(matches!(engine.append(&batch, AppendOptions::replicated(2)), Err(Error::Busy { .. })));
    assert!(engine.append(&batch, AppendOptions::replicated(3)).is_ok());
    // Repeating the same deletion has no effect.
    delete(&engine, deletion(3, "1", TimeRange::ALL));
    drop(engine);
    let engine = world.open();
    delete(&engine, deletion(3, "1", TimeRange::ALL));
    assert!(matches!(engine.append(&batch, AppendOptions::replicated(2)), Err(Error::Busy { .. })));
}

#[test]
fn blocks_with_something_deleted_are_not_given_to_other_nodes() {
    let world = world(Arc::new(CrashVfs::new()));
    let engine = world.open();
    fill(&engine, 0..SERIES, 0..1);
    engine.flush_all().unwrap();
    let all =
        |engine: &Engine| (0..2).flat_map(|shard| engine.list(Shard(shard)).unwrap()).collect::<Vec<_>>();
    let (before, shard) = (all(&engine), engine.key().id(labels("m", 1).as_bytes()).shard(2));
    delete(&engine, deletion(1, "1", TimeRange::ALL));
    assert!(
        before.iter().all(|block| !SealedBlocks::read(&*engine, shard, block.id, 0, &mut [0; 8]).unwrap())
    );
    engine.compact(&mut || true).unwrap();
    // One block was rewritten. The other had no matching series, so peers can copy it again unchanged.
    assert_eq!(all(&engine).iter().filter(|block| before.contains(block)).count(), before.len() - 1);
    assert_eq!(all(&engine).len(), before.len());
}

/// Simulates a power failure at every point of a deletion, the block rewrite, and the removal of the old blocks.
#[test]
fn a_crash_leaves_a_deletion_whole_or_to_be_made_again() {
    let vfs = CrashVfs::new();
    let filled = world(Arc::new(vfs.clone()));
    let engine = filled.open();
    fill(&engine, 0..3, 0..2);
    engine.flush_all().unwrap();
    fill(&engine, 0..3, 2..3);
    engine.close().unwrap();
    drop(engine);
    let vfs = vfs.journal().crash(vfs.operations(), Survivors::Everything).vfs;
    let engine = world(Arc::new(vfs.clone())).open();
    let one = || deletion(1, "1", TimeRange::new(0, 2 * WINDOW + 200));
    delete(&engine, one());
    let begun = vfs.operations();
    write(&engine, &labels("m", 1), &[(7, 7.0)]);
    engine.clean(&mut || true).unwrap();
    engine.maintain().unwrap();
    let expected = read_all(&engine);
    let mut done = 0;
    for crash in vfs.journal().states(&Exploration { subsets_max: 32, samples: 8, seed: 5 }) {
        let engine = world(Arc::new(crash.vfs.clone())).open();
        let is_done = crash.after >= begun;
        done += u32::from(is_done);
        let before = floats(&engine, &labels("m", 1));
        // A node reapplies known deletions before it accepts writes.
        delete(&engine, one());
        let after = floats(&engine, &labels("m", 1));
        if is_done {
            assert_eq!(after, before, "{crash}: made, and made again");
        }
        assert!(after.iter().all(|row| *row == (7, 7.0) || row.0 > 2 * WINDOW + 200), "{crash}: {after:?}");
        write(&engine, &labels("m", 1), &[(7, 7.0)]);
        assert!(read_all(&engine) == expected, "{crash}");
        assert_eq!(engine.stats().suspect, [""; 0], "{crash}");
    }
    assert!(done > 10, "{done}");
}

#[derive(Clone, Debug)]
enum Deed {
    Write(u32, i64, f64),
    /// Deletes series `i` and `i + 1`. The other fields are the start and length of the range, in half windows.
    Delete(u32, i64, i64),
    FlushAll,
    Compact,
    Clean,
    Restart,
    Ask(i64),
    Snapshot,
}

fn deed() -> impl Strategy<Value = Deed> {
    prop_oneof![
        30 => (0..SERIES, 0..WINDOWS * 4, 0i64..5)
            .prop_map(|(series, t, v)| Deed::Write(series, t * WINDOW / 4, v as f64)),
        4 => (0..SERIES, 0..WINDOWS * 2, 0..WINDOWS).prop_map(|(series, from, len)| Deed::Delete(series, from, len)),
        3 => Just(Deed::FlushAll),
        2 => Just(Deed::Compact),
        1 => Just(Deed::Clean),
        2 => Just(Deed::Restart),
        2 => (0..WINDOWS).prop_map(Deed::Ask),
        1 => Just(Deed::Snapshot),
    ]
}

fn digests(engine: &Engine) -> Vec<Digest> {
    let window = |number| TimeRange::new(number * WINDOW, (number + 1) * WINDOW - 1);
    let ranges = || (0..WINDOWS).map(window).chain([TimeRange::ALL]);
    let of = |shard| ranges().map(move |range| (Shard(shard), range));
    (0..2).flat_map(of).map(|(shard, range)| engine.digest(shard, range).unwrap()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn any_history_with_deletions_ends_as_a_plain_map_does(deeds in prop::collection::vec(deed(), 1..120)) {
        let vfs = CrashVfs::new();
        let mut world = world(Arc::new(vfs.clone()));
        let mut engine = world.open();
        let mut truth: BTreeMap<(u32, i64), f64> = BTreeMap::new();
        let mut number = 0;
        for deed in &deeds {
            match *deed {
                Deed::Write(series, t, v) => {
                    write(&engine, &labels("m", series), &[(t, v)]);
                    let known = truth.entry((series, t)).or_insert(v);
                    *known = known.max(v);
                }
                Deed::Delete(series, from, len) => {
                    number += 1;
                    let range = TimeRange::new(from * WINDOW / 2, (from + len) * WINDOW / 2);
                    delete(&engine, deletion(number, &format!("{series}|{}", series + 1), range));
                    truth.retain(|(of, t), _| !(series..=series + 1).contains(of) || !range.contains(*t));
                }
                Deed::FlushAll => drop(engine.flush_all().unwrap()),
                Deed::Compact => {
                    engine.flush_all().unwrap();
                    world.set_now(600 * WINDOW);
                    engine.compact(&mut || true).unwrap();
                    engine.maintain().unwrap();
                    world.set_now(WINDOWS * WINDOW);
                }
                Deed::Clean => drop(engine.clean(&mut || true).unwrap()),
                Deed::Restart => {
                    drop(engine);
                    engine = world.open();
                }
                Deed::Ask(window) => {
                    digests(&engine);
                    names(&engine, TimeRange::new(window * WINDOW, (window + 1) * WINDOW));
                }
                Deed::Snapshot => {
                    let to = Path::new("/snapshots").join(vfs.operations().to_string());
                    engine.snapshot(&to, number % 2 == 0).unwrap();
                    if number % 2 == 0 {
                        drop(engine);
                        world.options.dir = to;
                        engine = world.open();
                    }
                }
            }
        }
        let expected = |series| -> Vec<(i64, f64)> {
            truth.iter().filter(|((of, _), _)| *of == series).map(|((_, t), v)| (*t, *v)).collect()
        };
        for series in 0..SERIES {
            prop_assert_eq!(floats(&engine, &labels("m", series)), expected(series), "series {}", series);
        }
        let there: Vec<u32> = (0..SERIES).filter(|series| !expected(*series).is_empty()).collect();
        let (series, values, _) = names(&engine, TimeRange::ALL);
        prop_assert_eq!(series, there.iter().map(|i| labels("m", *i)).collect::<Vec<_>>());
        prop_assert_eq!(values, there.iter().map(u32::to_string).collect::<Vec<_>>());
        // Compare with an engine that never had the deleted samples.
        let fresh = self::world(Arc::new(CrashVfs::new()));
        let fresh = fresh.open();
        truth.iter().for_each(|((series, t), v)| write(&fresh, &labels("m", *series), &[(*t, *v)]));
        prop_assert_eq!(engine.key(), fresh.key());
        prop_assert_eq!(digests(&engine), digests(&fresh));
    }
}
