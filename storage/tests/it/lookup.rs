//! Tests of series selection and of label name and value queries.

use crate::world::*;
use disk::CrashVfs;
use model::{
    Error, LabelQuery, Labels, Limited, MatchOp, Matcher, Replica, Selection, Shard, ShardSet, Sink, Source,
    TimeRange,
};
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage::Engine;

fn hosts(engine: &Engine) -> Vec<Labels> {
    let mut all = Vec::new();
    for i in 0..30u32 {
        let host = format!("host-{}", i % 10);
        let mut pairs = vec![("__name__", if i < 20 { "cpu" } else { "memory" }), ("host", &host)];
        let zone = format!("z{}", i % 3);
        if i % 2 == 0 {
            pairs.push(("zone", &zone));
        }
        if i < 20 {
            pairs.push(("mode", ["user", "idle"][i as usize / 10]));
        }
        let labels = Labels::from_pairs(pairs).unwrap();
        write(engine, &labels, &[(100 + i64::from(i), f64::from(i))]);
        all.push(labels);
    }
    all
}

fn check(engine: &Engine, all: &[Labels]) {
    let matcher = |name: &str, op, value: &str| Matcher::new(name, op, value).unwrap();
    use MatchOp::*;
    let lists = [
        vec![],
        vec![matcher("__name__", Equal, "cpu")],
        vec![matcher("__name__", Equal, "none")],
        vec![matcher("host", Matches, "host-[1-3]"), matcher("mode", NotEqual, "idle")],
        vec![matcher("zone", Equal, "")],
        vec![matcher("zone", NotEqual, "")],
        vec![matcher("zone", Matches, "z0|")],
        vec![matcher("zone", NotMatches, "z.*")],
        vec![matcher("zone", NotMatches, ".+")],
        vec![matcher("nope", Equal, ""), matcher("__name__", NotMatches, "cpu|disk")],
        vec![matcher("nope", Matches, ".+")],
    ];
    for matchers in lists {
        let mut wanted: Vec<&Labels> =
            all.iter().filter(|l| matchers.iter().all(|m| m.matches(l.get(&m.name).unwrap_or("")))).collect();
        wanted.sort();
        let found = read(engine, &matchers, TimeRange::ALL);
        assert_eq!(found.keys().collect::<Vec<_>>(), wanted, "{matchers:?}");
    }
}

#[test]
fn matchers_mean_the_same_on_head_and_blocks() {
    let world = World::real();
    world.set_now(WINDOW);
    let engine = world.open();
    let all = hosts(&engine);
    check(&engine, &all);
    engine.flush_all().unwrap();
    check(&engine, &all);
    // Put half of the series in the head as well.
    for labels in all.iter().step_by(2) {
        write(&engine, labels, &[(500, 1.0)]);
    }
    check(&engine, &all);
}

#[test]
fn a_range_selects_the_series_that_have_samples_in_it() {
    let world = World::real();
    world.set_now(WINDOW);
    let engine = world.open();
    let all = hosts(&engine);
    let found = read(&engine, &[], TimeRange::new(103, 104));
    assert_eq!(found.len(), 2);
    assert!(found.contains_key(&all[3]) && found.contains_key(&all[4]));
    let query = LabelQuery {
        selectors: vec![],
        range: TimeRange::new(103, 104),
        limit: None,
        shards: None,
        account: Default::default(),
    };
    let zoned = LabelQuery { selectors: vec![vec![Matcher::equal("zone", "z1")]], ..query.clone() };
    for flushed in [false, true] {
        if flushed {
            engine.flush_all().unwrap();
        }
        assert_eq!(engine.series(&query).unwrap().items.len(), 2);
        assert_eq!(engine.label_values("host", &query).unwrap().items, ["host-3", "host-4"]);
        assert_eq!(engine.label_names(&query).unwrap().items, ["__name__", "host", "mode", "zone"]);
        assert_eq!(engine.label_values("__name__", &query).unwrap().items, ["cpu"]);
        assert_eq!(engine.label_values("host", &zoned).unwrap().items, ["host-4"]);
        let later = LabelQuery { range: TimeRange::new(200, 300), ..query.clone() };
        assert_eq!(engine.label_names(&later).unwrap().items, [""; 0]);
    }
    for i in 100..500 {
        write(
            &engine,
            &Labels::from_pairs([("__name__", "other"), ("i", &i.to_string())]).unwrap(),
            &[(900, 1.0)],
        );
    }
    write(&engine, &Labels::from_pairs([("__name__", "gone"), ("only", "old")]).unwrap(), &[(300, 1.0)]);
    engine.maintain().unwrap();
    let recent = LabelQuery { range: TimeRange::new(800, 1000), ..query };
    assert_eq!(engine.label_names(&recent).unwrap().items, ["__name__", "i"]);
}

#[test]
fn more_series_than_the_query_may_have_is_an_error_that_names_the_limit() {
    let world = World::real();
    world.set_now(WINDOW);
    let engine = world.open();
    hosts(&engine);
    let selection = Selection {
        matchers: vec![],
        range: TimeRange::ALL,
        series_max: 29,
        shards: None,
        account: Default::default(),
    };
    match engine.select(&selection) {
        Err(Error::Limit { max: 29, got: 30, .. }) => {}
        Err(e) => panic!("another error: {e}"),
        Ok(_) => panic!("it was allowed"),
    }
    assert_eq!(engine.select(&Selection { series_max: 30, ..selection }).unwrap().len(), 30);
}

#[test]
fn names_values_and_series_are_sorted_and_cut_at_the_limit() {
    let world = World::real();
    world.set_now(WINDOW);
    let engine = world.open();
    let mut all = hosts(&engine);
    all.sort();
    let query = |selectors, limit| LabelQuery {
        selectors,
        range: TimeRange::ALL,
        limit,
        shards: None,
        account: Default::default(),
    };
    for flushed in [false, true] {
        if flushed {
            engine.flush_all().unwrap();
        }
        assert_eq!(
            engine.label_names(&query(vec![], None)).unwrap().items,
            ["__name__", "host", "mode", "zone"]
        );
        let memory = vec![vec![Matcher::equal("__name__", "memory")]];
        assert_eq!(
            engine.label_names(&query(memory.clone(), None)).unwrap().items,
            ["__name__", "host", "zone"]
        );
        let modes = engine.label_values("mode", &query(vec![], Some(1))).unwrap();
        assert_eq!((modes.items, modes.truncated), (vec!["idle".to_owned()], true));
        let hosts = engine.label_values("host", &query(memory, Some(10))).unwrap();
        assert_eq!((hosts.items.len(), hosts.truncated), (10, false));
        let two = vec![vec![Matcher::equal("mode", "idle")], vec![Matcher::equal("host", "host-1")]];
        assert_eq!(engine.series(&query(two, None)).unwrap().items.len(), 12);
        assert_eq!(engine.series(&query(vec![], None)).unwrap().items, all);
    }
}

/// An operation in the property test.
#[derive(Clone, Debug)]
enum Step {
    /// Writes to a series, this many milliseconds before the current time.
    Write(u32, i64),
    Flush,
    /// Advances the clock and runs maintenance.
    Maintain(i64),
    /// Sets the retention, in windows.
    Keep(Option<i64>),
    Forget(u16),
    Restart,
    Ask(Question),
}

#[derive(Clone, Debug)]
struct Question {
    /// Start of the range in milliseconds before the current time, and its length. `None` means all time.
    range: Option<(i64, i64)>,
    selectors: usize,
    limit: Option<usize>,
    shards: Option<u16>,
}

const SERIES: u32 = 12;

fn step() -> impl Strategy<Value = Step> {
    let range = prop::option::weighted(0.8, (0..9 * WINDOW, prop_oneof![0..200i64, 0..9 * WINDOW]));
    let question =
        (range, 0..5usize, prop::option::weighted(0.2, 0..4usize), prop::option::weighted(0.2, 0..4u16))
            .prop_map(|(range, selectors, limit, shards)| Question { range, selectors, limit, shards });
    prop_oneof![
        12 => (0..SERIES, prop_oneof![3 => 0..500i64, 1 => 0..5 * WINDOW]).prop_map(|(i, late)| Step::Write(i, late)),
        2 => Just(Step::Flush),
        3 => (0..2 * WINDOW).prop_map(Step::Maintain),
        1 => prop::option::of(1..6i64).prop_map(Step::Keep),
        1 => (0..4u16).prop_map(Step::Forget),
        1 => Just(Step::Restart),
        12 => question.prop_map(Step::Ask),
    ]
}

/// Returns series that differ in their label names as well as their values.
fn various(i: u32) -> Labels {
    let (name, host) = (format!("m{}", i % 2), format!("h{}", i % 5));
    let odd = format!("odd{}", i % 3);
    Labels::from_pairs([("__name__", &*name), ("host", &*host), ("i", &*i.to_string()), (&*odd, "x")])
        .unwrap()
}

fn selectors(number: usize) -> Vec<Vec<Matcher>> {
    let m0 = Matcher::equal("__name__", "m0");
    let hosts = Matcher::new("host", MatchOp::Matches, "h[12]").unwrap();
    let none = Matcher::equal("odd1", "");
    [
        vec![],
        vec![vec![m0.clone()]],
        vec![vec![hosts.clone()]],
        vec![vec![m0, hosts], vec![none.clone()]],
        vec![vec![none]],
    ][number]
        .clone()
}

/// Returns the label names, the values of three labels, and the series.
fn look_up(engine: &Engine, query: &LabelQuery) -> (Vec<Limited<String>>, Limited<Labels>) {
    let values = ["host", "i", "odd2"].map(|name| engine.label_values(name, query).unwrap());
    ([vec![engine.label_names(query).unwrap()], values.into()].concat(), engine.series(query).unwrap())
}

/// Runs `steps` on an engine with a cache of `cache_bytes` and on one without a cache, and compares their results.
fn same_answers(steps: &[Step], cache_bytes: u64) -> Result<(), TestCaseError> {
    let worlds = [cache_bytes, 0].map(|cache_bytes| {
        let mut world = World::on(Arc::new(CrashVfs::new()));
        world.options.block_cache_bytes = cache_bytes;
        world.set_now(6 * WINDOW);
        world
    });
    let mut engines = [worlds[0].open(), worlds[1].open()];
    let (mut now, mut retention) = (6 * WINDOW, None);
    // `kept` has the rows that must still exist, and `ever` has all rows ever written.
    let mut kept: Vec<(u32, i64)> = Vec::new();
    let mut ever: Vec<(u32, i64)> = Vec::new();
    for step in steps {
        match step {
            Step::Write(i, late) => {
                let t = now - late;
                let is_too_old = retention.is_some_and(|windows| t < now - windows * WINDOW);
                for engine in &engines {
                    let rows = Rows::default().floats(&**engine, &various(*i), &[(t, t as f64)]);
                    prop_assert_eq!(!rows.append(engine).rejected.is_empty(), is_too_old);
                }
                if !is_too_old {
                    kept.push((*i, t));
                    ever.push((*i, t));
                }
            }
            Step::Flush => {
                for engine in &engines {
                    engine.flush_all().unwrap();
                }
            }
            Step::Maintain(passed) => {
                now += passed;
                worlds.iter().for_each(|world| world.set_now(now));
                for engine in &engines {
                    engine.maintain().unwrap();
                }
            }
            Step::Keep(windows) => {
                retention = *windows;
                let retention_ms = retention.map(|windows| windows * WINDOW);
                engines.iter().for_each(|engine| {
                    engine.set_retention_and_durability(retention_ms, storage::Durability::Fsync)
                });
            }
            Step::Forget(shard) => {
                for engine in &engines {
                    engine.forget(Shard(*shard)).unwrap();
                }
                kept.retain(|&(i, _)| engines[0].key().id(various(i).as_bytes()).shard(4) != Shard(*shard));
            }
            Step::Restart => {
                engines.iter().for_each(|engine| engine.close().unwrap());
                drop(engines);
                let retention_ms = retention.map(|windows| windows * WINDOW);
                engines = [worlds[0].open(), worlds[1].open()];
                engines.iter().for_each(|engine| {
                    engine.set_retention_and_durability(retention_ms, storage::Durability::Fsync)
                });
            }
            Step::Ask(Question { range, selectors: number, limit, shards }) => {
                let range = range
                    .map_or(TimeRange::ALL, |(back, long)| TimeRange::new(now - back, now - back + long));
                let asked =
                    shards.map(|shard| [Shard(shard), Shard(3 - shard)].into_iter().collect::<ShardSet>());
                let selectors = selectors(*number);
                let query = LabelQuery {
                    selectors: selectors.clone(),
                    range,
                    limit: *limit,
                    shards: asked.clone(),
                    account: Default::default(),
                };
                let found = look_up(&engines[0], &query);
                prop_assert_eq!(&found, &look_up(&engines[1], &query));
                for matchers in &selectors {
                    prop_assert_eq!(read(&engines[0], matchers, range), read(&engines[1], matchers, range));
                }
                if limit.is_some() {
                    continue;
                }
                // A series with a sample in the range must be found. One that is entirely before or after it must not.
                let visible = engines[0].visible(range);
                let fits = |i: u32| {
                    let labels = various(i);
                    let is = |m: &Matcher| m.matches(labels.get(&m.name).unwrap_or(""));
                    let shard = engines[0].key().id(labels.as_bytes()).shard(4);
                    (selectors.is_empty() || selectors.iter().any(|all| all.iter().all(is)))
                        && asked.as_ref().is_none_or(|asked| asked.contains(shard))
                };
                for i in (0..SERIES).filter(|&i| fits(i)) {
                    let labels = various(i);
                    let is_found = found.1.items.contains(&labels);
                    if kept.iter().any(|&(of, t)| of == i && visible.contains(t)) {
                        prop_assert!(is_found, "{} is missing", labels);
                    }
                    let times = || ever.iter().filter(|row| row.0 == i).map(|row| row.1);
                    if times().all(|t| t < visible.min.0) || times().all(|t| t > visible.max.0) {
                        prop_assert!(!is_found, "{} is not in the range", labels);
                    }
                }
                prop_assert!(
                    found.1.items.iter().all(|labels| (0..SERIES).any(|i| fits(i) && *labels == various(i)))
                );
                let names: BTreeSet<&str> =
                    found.1.items.iter().flat_map(|l| l.iter()).map(|l| l.0).collect();
                prop_assert_eq!(&found.0[0].items, &names.into_iter().collect::<Vec<_>>());
                for (at, name) in ["host", "i", "odd2"].into_iter().enumerate() {
                    let values: BTreeSet<&str> = found.1.items.iter().filter_map(|l| l.get(name)).collect();
                    prop_assert_eq!(&found.0[at + 1].items, &values.into_iter().collect::<Vec<_>>());
                }
            }
        }
        // Expired rows may have been deleted by this step.
        if let (Some(windows), Step::Maintain(_) | Step::Flush | Step::Restart) = (retention, step) {
            kept.retain(|&(_, t)| t >= now - windows * WINDOW);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn what_is_remembered_of_blocks_is_never_stale(
        steps in prop::collection::vec(step(), 1..120),
        cache_bytes in prop::sample::select(vec![64 << 20, 64 << 10, 8 << 10])
    ) {
        same_answers(&steps, cache_bytes)?;
    }
}

#[test]
fn passes_over_a_head_are_exact_while_it_is_rebuilt() {
    const SERIES: u32 = 3_000;
    let mut world = World::on(Arc::new(CrashVfs::new()));
    world.options.shards = 1;
    let engine = world.open();
    let kept = |i: u32| labels("kept", i);
    // Each deletion removes an early series, and so changes the slots of the later ones.
    let doomed = |i: u32| Labels::from_pairs([("__name__", format!("doomed_{i}").as_str())]).unwrap();
    for series in (0..100).map(doomed).chain((0..SERIES).map(kept)) {
        drop(Rows::default().floats(&*engine, &series, &[(100, 1.0)]).append(&engine));
    }
    let query = LabelQuery {
        selectors: vec![vec![Matcher::equal("__name__", "kept")]],
        range: TimeRange::ALL,
        limit: None,
        shards: None,
        account: Default::default(),
    };
    let bytes = || engine.bytes_by_metric("default", &ShardSet::all(1)).unwrap()["kept"];
    let expected_bytes = bytes();

    std::thread::scope(|scope| {
        let deleter = scope.spawn(|| {
            for i in 0..100 {
                delete_metric(&engine, i + 1, &format!("doomed_{i}")).unwrap();
            }
        });
        while !deleter.is_finished() {
            assert_eq!(engine.cardinality(1).series_by_metric, [("kept".to_owned(), SERIES.into())]);
            assert_eq!(engine.series(&query).unwrap().items.len(), SERIES as usize);
            assert_eq!(engine.label_values("i", &query).unwrap().items.len(), SERIES as usize);
            assert_eq!(read(&engine, &query.selectors[0], TimeRange::ALL).len(), SERIES as usize);
            assert_eq!(bytes(), expected_bytes);
        }
    });
    assert_eq!(engine.series_count(), u64::from(SERIES));
}

#[test]
fn label_pair_of_several_shards_counts_once() {
    let world = World::real();
    let engine = world.open();
    (0..100).for_each(|i| write(&engine, &labels("m", i), &[(1, 1.0)]));
    assert!(engine.shards() > 1);
    assert_eq!(engine.cardinality(1).label_pairs, 102);
}
