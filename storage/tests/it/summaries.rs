//! Tests of writing, keeping and removing summaries. `tests/promql` has those of their content.

use crate::world::*;
use disk::CrashVfs;
use disk::crash::Exploration;
use model::downsample::{DAY_MS, Downsampled, Downsampling, Resolution, Tier};
use model::namespace::{self, DEFAULT};
use model::{
    AppendOptions, Batch, Deletion, Labels, Lane, Matcher, Replica, Selection, Shard, Sink, Source, TimeRange,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::Engine;

const HOUR: i64 = 3_600_000;
const START: i64 = 20_439 * DAY_MS;
const NOW: i64 = START + 10 * DAY_MS;

fn hourly() -> Resolution {
    Resolution::from_ms(HOUR).unwrap()
}

fn settings(horizon: i64) -> BTreeMap<String, Downsampling> {
    let tiers = [HOUR, 6 * HOUR]
        .map(|ms| Tier { resolution: Resolution::from_ms(ms).unwrap(), retention_ms: i64::MAX });
    [(DEFAULT.into(), Downsampling { tiers: tiers.into(), horizon, dedup_ms: None })].into()
}

fn world(vfs: &CrashVfs) -> World {
    let mut world = World::on(Arc::new(vfs.clone()));
    (world.options.shards, world.options.block_window_ms, world.options.compaction_quiet_ms) =
        (1, 2 * HOUR, 0);
    world.options.downsampling = settings(i64::MIN);
    world.options.catalog_index_bytes_min = 0;
    world.set_now(NOW);
    world
}

/// Flushes, summarizes, merges and indexes until nothing is left to do, and returns the number of blocks written meanwhile.
fn settle(engine: &Engine) -> u64 {
    engine.flush_all().unwrap();
    // A new block of summaries also spans earlier days, which the second pass checks.
    let written = (0..2).map(|_| engine.compact(&mut || true).unwrap().written).sum();
    engine.write_catalogs(&mut || true).unwrap();
    engine.maintain().unwrap();
    written
}

fn is_summarized(engine: &Engine, until: i64) -> bool {
    let days = TimeRange::new(i64::MIN, until);
    engine.summarized(Shard(0), days, engine.downsampling_hash()).unwrap().is_some()
}

fn delete(engine: &Engine, deletion: Deletion) {
    let number = engine.deleted() + 1;
    engine.delete(number, &[Arc::new(Deletion { number, ..deletion })]).unwrap();
}

/// The number and the sum of samples, by series and by the end of their hour.
type Totals = BTreeMap<(Labels, i64), (u32, f64)>;

/// Returns the totals according to the hourly summaries that a query would get.
fn summarized(engine: &Arc<Engine>, horizon: i64) -> Totals {
    let source = Downsampled { stored: engine.clone(), tiers: settings(horizon)[DEFAULT].visible(None) };
    let range = TimeRange::new(START - DAY_MS, NOW);
    let selection =
        Selection { matchers: Vec::new(), range, series_max: 100, shards: None, account: Default::default() };
    let (set, mut totals) = (source.select(&selection).unwrap(), Totals::new());
    for index in 0..set.len() {
        let mut summaries = Vec::new();
        set.read_summaries(index, hourly(), range, &mut summaries).unwrap();
        totals
            .extend(summaries.iter().map(|one| ((set.labels(index), one.end), (one.count, one.floats.sum))));
    }
    totals
}

/// Returns the totals according to the stored samples.
fn sampled(engine: &Engine) -> Totals {
    let mut totals = Totals::new();
    for (labels, plain) in read(engine, &[], Lane::Samples.rows()) {
        for (t, _, bits) in plain.floats {
            let total =
                totals.entry((labels.clone(), hourly().align(TimeRange::new(t, t)).max.0)).or_default();
            *total = (total.0 + 1, total.1 + f64::from_bits(bits));
        }
    }
    totals
}

/// Writes five samples in the first hours of a day.
fn write_day(engine: &Engine, series: u32, day: i64) {
    let rows: Vec<_> =
        (1..6).map(|n| (START + day * DAY_MS + 5 * HOUR + n * 600_001, (n * day) as f64)).collect();
    write(engine, &labels("m", series), &rows);
}

#[test]
fn a_day_is_summarized_once_it_has_ended_and_only_once() {
    let world = world(&CrashVfs::new());
    world.set_now(START + 12 * HOUR);
    let engine = world.open();
    write_day(&engine, 0, 0);
    assert_eq!((settle(&engine), is_summarized(&engine, START + DAY_MS)), (0, false));
    world.set_now(START + DAY_MS + HOUR);
    assert_eq!((settle(&engine), is_summarized(&engine, START + DAY_MS)), (2, true), "one block per tier");
    assert_eq!(summarized(&engine, i64::MIN), sampled(&engine));
    assert_eq!(
        engine.summarized(Shard(0), Lane::Samples.rows(), engine.downsampling_hash() ^ 1).unwrap(),
        None
    );
    drop(engine);
    assert!(is_summarized(&world.open(), START + DAY_MS), "a restart does not forget it");
    world.vfs.remove(&world.options.dir.join("summarized")).unwrap();
    let engine = world.open();
    assert!(!is_summarized(&engine, START + DAY_MS));
    assert_eq!((settle(&engine), is_summarized(&engine, START + DAY_MS)), (0, true), "nothing has changed");
}

#[test]
fn a_day_with_damaged_samples_is_not_summarized() {
    let world = world(&CrashVfs::new());
    let engine = world.open();
    write_day(&engine, 0, 0);
    write_day(&engine, 0, 4);
    engine.flush_all().unwrap();
    let block = engine.blocks().into_iter().max_by_key(|block| block.span.min).unwrap();
    drop(engine);
    let file = world.vfs.open(&block.path, disk::OpenMode::Write).unwrap();
    file.write_all_at(&vec![0xaa; block.bytes as usize], 0).unwrap();
    let engine = world.open();
    settle(&engine);
    assert!(is_summarized(&engine, START + 2 * DAY_MS));
    assert!(!is_summarized(&engine, START + 5 * DAY_MS));
}

#[test]
fn samples_stay_until_the_horizon_has_passed_them_however_short_the_retention() {
    let engine = world(&CrashVfs::new()).open();
    (0..4).for_each(|day| write_day(&engine, 0, day));
    let all = sampled(&engine);
    engine.set_retention_and_durability(Some(HOUR), storage::Durability::Fsync);
    settle(&engine);
    engine.purge().unwrap();
    assert_eq!(sampled(&engine), all);
    engine.set_downsampling(settings(START + 5 * DAY_MS));
    engine.purge().unwrap();
    assert!(engine.blocks().iter().all(|block| Lane::of(block.span) == Lane::Summaries));
    assert_eq!(summarized(&engine, START + 5 * DAY_MS), all);
}

#[test]
fn held_samples_get_a_whole_grace_period_when_downsampling_is_turned_off() {
    let mut world = world(&CrashVfs::new());
    world.options.retention_grace_ms = DAY_MS as u64;
    let engine = world.open();
    write_day(&engine, 0, 0);
    engine.flush_all().unwrap();
    engine.set_retention_and_durability(Some(DAY_MS), storage::Durability::Fsync);
    let mut now = NOW;
    let mut has_blocks_after = |hours: i64| {
        for _ in 0..2 * hours {
            now += HOUR / 2;
            world.set_now(now);
            engine.maintain().unwrap();
        }
        !engine.blocks().is_empty()
    };
    assert!(has_blocks_after(48));
    engine.set_downsampling(BTreeMap::new());
    assert!(has_blocks_after(22));
    assert!(!has_blocks_after(6));
}

#[test]
fn summaries_from_another_replica_are_kept_flushed_and_deleted_like_samples() {
    let [from, to] = [(); 2].map(|()| world(&CrashVfs::new()).open());
    (0..2).for_each(|series| write_day(&from, series, 1));
    settle(&from);
    let ids: Vec<_> = from
        .series_digests(Shard(0), Lane::Summaries.rows())
        .unwrap()
        .into_iter()
        .map(|series| series.0)
        .collect();
    let mut batch = Batch::default();
    assert_eq!(from.export(Shard(0), Lane::Summaries.rows(), &ids, 1 << 20, &mut batch).unwrap(), None);
    assert_eq!(to.append(&Arc::new(batch), AppendOptions::repaired(0)).unwrap().rejected, []);
    assert_eq!(summarized(&to, NOW), sampled(&from));
    assert_eq!(
        to.digest(Shard(0), Lane::Summaries.rows()).unwrap(),
        from.digest(Shard(0), Lane::Summaries.rows()).unwrap()
    );
    for engine in [&from, &to] {
        let (selectors, range) = (vec![vec![Matcher::equal("i", "0")]], TimeRange::new(START, i64::MAX));
        delete(engine, Deletion { number: 0, selectors, range });
        settle(engine);
        engine.clean(&mut || true).unwrap();
        assert!(engine.blocks().iter().all(|block| block.series == 1), "{:?}", engine.blocks());
    }
    assert_eq!(summarized(&to, NOW), sampled(&from));
    assert_eq!(
        to.digest(Shard(0), Lane::Summaries.rows()).unwrap(),
        from.digest(Shard(0), Lane::Summaries.rows()).unwrap()
    );
}

#[test]
fn an_interval_that_a_deletion_ends_in_is_summarized_again() {
    let end = START + DAY_MS + 5 * HOUR + HOUR / 2;
    let selectors = vec![vec![Matcher::equal("i", "0")]];
    let of_range =
        |min, max| Deletion { number: 0, selectors: selectors.clone(), range: TimeRange::new(min, max) };
    for deletion in
        [Deletion::expiry(selectors.clone(), end), of_range(i64::MIN, end), of_range(end, i64::MAX)]
    {
        let engine = world(&CrashVfs::new()).open();
        (0..3).for_each(|day| write_day(&engine, 0, day));
        settle(&engine);
        assert!(is_summarized(&engine, START + 3 * DAY_MS));
        delete(&engine, deletion.clone());
        assert!(!is_summarized(&engine, START + 3 * DAY_MS), "{deletion:?}");
        settle(&engine);
        assert_eq!(summarized(&engine, NOW), sampled(&engine), "{deletion:?}");
    }
}

#[test]
fn an_expiry_that_takes_no_summaries_leaves_the_days_summarized() {
    let engine = world(&CrashVfs::new()).open();
    write_day(&engine, 0, 1);
    settle(&engine);
    let end = START + DAY_MS + 5 * HOUR + HOUR / 2;
    delete(&engine, Deletion::expiry(vec![vec![namespace::matcher("other")]], end));
    delete(&engine, Deletion::expiry_of_samples(vec![vec![namespace::matcher(DEFAULT)]], end));
    assert!(is_summarized(&engine, START + 3 * DAY_MS));
}

#[test]
fn only_the_namespaces_that_ask_for_it_are_summarized() {
    let engine = world(&CrashVfs::new()).open();
    let other = Labels::from_canonical(&[&namespace::prefix("other"), labels("m", 0).as_bytes()].concat());
    write(&engine, &other, &[(START + 1, 1.0)]);
    write_day(&engine, 0, 0);
    settle(&engine);
    let with_summaries = |engine: &Engine| {
        read(engine, &[namespace::any()], Lane::Summaries.rows()).into_keys().collect::<Vec<_>>()
    };
    assert_eq!(with_summaries(&engine), [labels("m", 0)]);
    engine.set_downsampling(
        ["other", DEFAULT].map(|name| (name.into(), settings(i64::MIN)[DEFAULT].clone())).into(),
    );
    assert!(!is_summarized(&engine, START + DAY_MS));
    settle(&engine);
    assert_eq!(with_summaries(&engine), [other, labels("m", 0)]);
}

#[test]
fn a_new_namespace_with_known_resolutions_leaves_the_days_summarized() {
    let mut world = world(&CrashVfs::new());
    let engine = world.open();
    write_day(&engine, 0, 0);
    settle(&engine);
    let mut all = settings(i64::MIN);
    all.insert("new".into(), all[DEFAULT].clone());
    engine.set_downsampling(all.clone());
    assert!(is_summarized(&engine, START + DAY_MS));
    drop(engine);
    all.insert("newer".into(), all[DEFAULT].clone());
    world.options.downsampling = all.clone();
    let engine = world.open();
    assert!(is_summarized(&engine, START + DAY_MS), "it was created while the node was down");
    all.get_mut(DEFAULT).unwrap().tiers.pop();
    engine.set_downsampling(all);
    assert!(
        !is_summarized(&engine, START + DAY_MS),
        "a restart does not forget which namespaces have series"
    );
}

#[test]
fn a_new_tier_counts_as_summarized_once_it_has_the_history_of_the_finer_one() {
    let [kept, purged] = [(); 2].map(|()| world(&CrashVfs::new()).open());
    let (horizon, daily) = (START + 5 * DAY_MS, Tier { resolution: Resolution::DAY, retention_ms: i64::MAX });
    let mut more = settings(horizon);
    more.get_mut(DEFAULT).unwrap().tiers.push(daily);
    let digests = [(&kept, None), (&purged, Some(HOUR))].map(|(engine, retention_ms)| {
        write_day(engine, 0, 1);
        settle(engine);
        engine.set_downsampling(settings(horizon));
        engine.set_retention_and_durability(retention_ms, storage::Durability::Fsync);
        engine.purge().unwrap();
        engine.set_downsampling(more.clone());
        assert!(!is_summarized(engine, horizon));
        settle(engine);
        assert_eq!(read(engine, &[], Resolution::DAY.rows(TimeRange::new(START, horizon))).len(), 1);
        engine.summarized(Shard(0), TimeRange::new(i64::MIN, horizon), engine.downsampling_hash()).unwrap()
    });
    assert!(sampled(&purged).is_empty() && !sampled(&kept).is_empty());
    assert!(digests[0].is_some() && digests[0] == digests[1], "replaced samples do not count: {digests:?}");
}

#[test]
fn hourly_summaries_take_less_than_a_tenth_of_the_samples() {
    let (mut world, mut random) = (world(&CrashVfs::new()), 1u64);
    world.options.wal.segment_bytes = 64 << 20;
    world.options.downsampling.values_mut().for_each(|settings| settings.tiers.truncate(1));
    let engine = world.open();
    let mut below = |end: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        ((random >> 33) % end) as f64
    };
    // A constant, a rare event, a busy counter, CPU seconds, a temperature and the free memory.
    for series in 0..6 {
        let mut total = 0.0;
        let mut value = || {
            total +=
                [0.0, f64::from(below(200) == 0.0), below(500), 1_000.0 + below(60), 0.0, below(99) - 49.0]
                    [series];
            [8.0, total, total, total / 100.0, (400.0 + below(50)) / 10.0, 4096.0 * (1e6 + total)][series]
        };
        let rows: Vec<_> = (0..8 * 5_760).map(|n| (START + 7_000 + n * 15_000, value())).collect();
        write(&engine, &labels("m", series as u32), &rows);
    }
    settle(&engine);
    // The frame and the index of a block are the same for any number of samples.
    let bytes = |are_summaries: bool| {
        let blocks = engine
            .blocks()
            .into_iter()
            .filter(|block| (Lane::of(block.span) == Lane::Summaries) == are_summaries);
        blocks
            .flat_map(|block| world.block(&block).stats().sections.into_iter().take(3))
            .map(|part| part.1)
            .sum::<u64>()
    };
    println!("{} bytes of samples, {} bytes of {} summaries", bytes(false), bytes(true), 6 * 8 * 24);
    assert!(bytes(true) > 0 && 10 * bytes(true) < bytes(false));
}

/// The history of a workload. A position in it is the number of file system operations so far.
struct History {
    vfs: CrashVfs,
    /// The position at which each horizon was agreed.
    horizons: Vec<(usize, i64)>,
    /// The totals before the horizon moved.
    totals: Totals,
}

fn workload() -> History {
    let vfs = CrashVfs::new();
    let (engine, mut horizons) = (world(&vfs).open(), vec![(0, i64::MIN)]);
    [0, 1, 3].into_iter().for_each(|day| (0..2).for_each(|series| write_day(&engine, series, day)));
    settle(&engine);
    // A late sample, an overwritten one, and a deletion of part of an hour.
    write(&engine, &labels("m", 0), &[(START + 5 * HOUR + 5, -3.0), (START + 5 * HOUR + 600_001, 9.0)]);
    settle(&engine);
    let (selectors, at) = (vec![vec![Matcher::equal("i", "1")]], START + DAY_MS + 5 * HOUR);
    delete(&engine, Deletion { number: 0, selectors, range: TimeRange::new(at, at + HOUR / 2) });
    settle(&engine);
    let totals = sampled(&engine);
    engine.set_retention_and_durability(Some(DAY_MS), storage::Durability::Fsync);
    // Samples expire by the retention of the storage, and then by a deletion.
    for horizon in [START + 2 * DAY_MS, START + 4 * DAY_MS] {
        assert!(is_summarized(&engine, horizon));
        horizons.push((vfs.operations(), horizon));
        engine.set_downsampling(settings(horizon));
        settle(&engine);
    }
    delete(&engine, Deletion::expiry_of_samples(vec![vec![namespace::matcher(DEFAULT)]], START + 4 * DAY_MS));
    settle(&engine);
    assert!(engine.stats().blocks_expired > 0 && sampled(&engine).is_empty());
    History { vfs, horizons, totals }
}

#[test]
fn no_crash_while_summarizing_or_expiring_loses_a_summary_or_leaves_a_wrong_one_in_use() {
    let History { vfs, horizons, totals } = workload();
    let share = crate::crash::CrashShare::from_env();
    let mut count = 0;
    let exploration = Exploration { subsets_max: 8, samples: 4, seed: 1 };
    for crash in share.select(vfs.journal().states(&exploration)) {
        let horizon = horizons.iter().rfind(|(position, _)| *position <= crash.after).unwrap().1;
        let mut world = world(&crash.vfs);
        world.options.downsampling = settings(horizon);
        world.options.retention_ms = (horizon > i64::MIN).then_some(DAY_MS);
        // Block ids must differ from those of the first run.
        let random = world.options.random.clone();
        world.options.random = Arc::new(move || !random());
        let engine = world.try_open().unwrap_or_else(|error| panic!("{error}\n{crash}"));
        assert_eq!(engine.stats().suspect, [""; 0], "{crash}");
        let expected = if horizon > i64::MIN { totals.clone() } else { sampled(&engine) };
        let found = summarized(&engine, horizon);
        assert!(found.iter().all(|(key, total)| expected.get(key) == Some(total)), "{found:?}\n{crash}");
        assert!(expected.keys().all(|key| key.1 > horizon || found.contains_key(key)), "{found:?}\n{crash}");
        settle(&engine);
        assert_eq!(summarized(&engine, horizon), expected, "{crash}");
        count += 1;
    }
    println!("{count} states");
    assert!(count >= 500 / share.count, "only {count} states");
}
