//! Tests that catalogs change no answer, and that a query reads what it selects.

use crate::world::*;
use disk::fault::{Fault, Operation, Rule};
use disk::{CrashVfs, FaultVfs, OpenMode, Vfs};
use model::{
    Batch, Deletion, LabelQuery, Labels, MatchOp, Matcher, Replica, Selection, Shard, Sink, Source,
    TimeRange, namespace, paths,
};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::Engine;

const FOLDER: &str = "/data/catalogs";
const END: i64 = 40 * WINDOW;

fn world(vfs: &(impl Vfs + Clone + 'static)) -> World {
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.shards = 2;
    world.options.compaction_quiet_ms = 0;
    world.options.catalog_index_bytes_min = 0;
    world.set_now(END);
    world
}

fn files(vfs: &dyn Vfs) -> Vec<PathBuf> {
    let entries = vfs.list(Path::new(FOLDER)).unwrap_or_default();
    entries.iter().map(|entry| Path::new(FOLDER).join(&entry.name)).collect()
}

fn write_catalogs(engine: &Engine) {
    engine.write_catalogs(&mut || true).unwrap();
    engine.maintain().unwrap();
}

fn lookup(selectors: Vec<Vec<Matcher>>, range: TimeRange) -> LabelQuery {
    LabelQuery { selectors, range, limit: None, shards: None, account: Default::default() }
}

#[derive(Clone, Debug)]
enum Step {
    /// Writes series with their timestamps, and the kind of their samples.
    Write(Vec<(Labels, BTreeSet<i64>, u8)>),
    Flush,
    Compact,
    Delete(Vec<Matcher>, TimeRange),
    Clean,
    Restart,
    WriteCatalogs,
    FlipBit(Index, Index),
    Truncate(Index, Index),
    Remove(Index),
    Ask(Vec<Vec<Matcher>>, TimeRange),
}

fn series() -> impl Strategy<Value = Labels> {
    let value = || select(vec!["", "a", "b", "ab"]);
    let name = select(vec!["", "a", "b", "ab", "a.", "a.b", "a.a.b", "a.b.a", "a.b.b", "b.a"]);
    (select(vec!["default", "default", "x", "y"]), name, value(), value()).prop_map(
        |(space, name, job, pod)| {
            let pairs = [("__name__", name), ("job", job), ("pod", pod), ("z", "1")];
            let labels = Labels::from_pairs(pairs).unwrap();
            Labels::from_canonical(&[&namespace::prefix(space), labels.as_bytes()].concat())
        },
    )
}

fn selector() -> impl Strategy<Value = Vec<Matcher>> {
    let op = select(vec![
        MatchOp::Equal,
        MatchOp::Equal,
        MatchOp::NotEqual,
        MatchOp::Matches,
        MatchOp::NotMatches,
    ]);
    let label = (
        select(vec!["__name__", "job", "pod"]),
        op.clone(),
        select(vec!["", "a", "b", "a.*", ".*b", "a|b", ".+"]),
    );
    let space = (Just(namespace::LABEL), op, select(vec!["", "x", ".*", "x|y"]));
    let matcher = prop_oneof![3 => label, 1 => space];
    prop::collection::vec(matcher.prop_map(|(name, op, value)| Matcher::new(name, op, value).unwrap()), 0..3)
}

fn range() -> impl Strategy<Value = TimeRange> {
    let part = (0..END, prop_oneof![0..10i64, 0..WINDOW, 0..END])
        .prop_map(|(min, len)| TimeRange::new(min, min + len));
    prop_oneof![4 => part, 1 => Just(TimeRange::ALL)]
}

fn step() -> impl Strategy<Value = Step> {
    let times = prop::collection::btree_set(prop_oneof![0..END, END - 3 * WINDOW..END], 1..6);
    prop_oneof![
        4 => prop::collection::vec((series(), times, 0..6u8), 1..12).prop_map(Step::Write),
        4 => Just(Step::Flush),
        1 => Just(Step::Compact),
        1 => (selector(), range()).prop_map(|(selector, range)| Step::Delete(selector, range)),
        1 => Just(Step::Clean),
        1 => Just(Step::Restart),
        6 => Just(Step::WriteCatalogs),
        1 => any::<(Index, Index)>().prop_map(|(file, at)| Step::FlipBit(file, at)),
        1 => any::<(Index, Index)>().prop_map(|(file, at)| Step::Truncate(file, at)),
        1 => any::<Index>().prop_map(Step::Remove),
        12 => (prop::collection::vec(selector(), 0..3), range()).prop_map(|(all, range)| Step::Ask(all, range)),
    ]
}

/// An engine that follows the steps. Only one that `has_catalogs` writes any.
struct Subject {
    vfs: CrashVfs,
    world: World,
    engine: Option<Arc<Engine>>,
    has_catalogs: bool,
}

impl Subject {
    fn new(has_catalogs: bool, cache_bytes: u64) -> Subject {
        let vfs = CrashVfs::new();
        let mut world = world(&vfs);
        world.options.block_cache_bytes = cache_bytes;
        Subject { vfs, engine: Some(world.open()), world, has_catalogs }
    }

    /// Performs a step, and returns its answers.
    fn perform(&mut self, step: &Step) -> Vec<String> {
        let engine = self.engine.as_deref().unwrap();
        let files = files(&self.vfs);
        let len = |path: &Path| self.vfs.read(path).unwrap().len().max(1);
        match step {
            Step::Write(series) => {
                series.iter().for_each(|(labels, times, kind)| append(engine, labels, times, *kind))
            }
            Step::Flush => _ = engine.flush_all().unwrap(),
            Step::Compact => _ = engine.compact(&mut || true).unwrap(),
            Step::Delete(selector, range) => {
                let number = engine.deleted() + 1;
                // A deletion needs a matcher, and all series have this label.
                let selectors = vec![[selector, &[Matcher::equal("z", "1")][..]].concat()];
                let deletion = Deletion { number, selectors, range: *range };
                engine.delete(number, &[Arc::new(deletion)]).unwrap();
            }
            Step::Clean => _ = engine.clean(&mut || true).unwrap(),
            Step::Restart => {
                engine.commit().unwrap();
                engine.maintain().unwrap();
                self.engine = None;
                self.engine = Some(self.world.open());
            }
            Step::WriteCatalogs if self.has_catalogs => engine.write_catalogs(&mut || true).unwrap(),
            Step::Ask(selectors, range) => return answers(engine, selectors, *range),
            _ if files.is_empty() => {}
            Step::FlipBit(file, at) => {
                let path = file.get(&files);
                // An empty file has no bit.
                let _ = self.vfs.flip_bit(path, at.index(len(path)) as u64, 3);
            }
            Step::Truncate(file, at) => {
                let path = file.get(&files);
                self.vfs.open(path, OpenMode::Write).unwrap().set_len(at.index(len(path)) as u64).unwrap();
            }
            Step::Remove(file) => self.vfs.remove(file.get::<PathBuf>(&files)).unwrap(),
            Step::WriteCatalogs => unreachable!("there are files without catalogs"),
        }
        Vec::new()
    }
}

fn append(engine: &Engine, labels: &Labels, times: &BTreeSet<i64>, kind: u8) {
    for &time in times {
        let rows = match kind {
            0 => Rows::default().histograms(engine, labels, &[(time, 0, histogram(time as u64 + 1))]),
            1 => Rows::default().with_starts(engine, labels, &[(time, 1, time as f64)]),
            _ => Rows::default().floats(engine, labels, &[(time, time as f64)]),
        };
        assert_eq!(rows.append(engine).rejected, []);
    }
}

/// Returns the results of all kinds of reads.
fn answers(engine: &Engine, selectors: &[Vec<Matcher>], range: TimeRange) -> Vec<String> {
    let query = lookup(selectors.to_vec(), range);
    let series = engine.series(&query).unwrap().items;
    let mut answers = vec![format!("{series:?}"), format!("{:?}", engine.label_names(&query).unwrap())];
    for name in ["__name__", "pod", namespace::LABEL] {
        answers.push(format!("{:?}", engine.label_values(name, &query).unwrap()));
    }

    for (depth, pattern) in [(1, ".*"), (2, r"a\..*"), (2, r"[^.]*\.b(\..*)?"), (3, "a.b.a|b")] {
        let pattern = Matcher::new("__name__", MatchOp::Matches, pattern).unwrap();
        let names = |more: &[Matcher]| {
            let selectors = selectors.iter().map(|matchers| [matchers, more].concat());
            engine.label_values("__name__", &lookup(selectors.collect(), range)).unwrap().items
        };

        let whole = names(std::slice::from_ref(&pattern));
        if !selectors.is_empty() {
            let expected = BTreeSet::from_iter(whole.iter().map(|path| paths::cut(path, depth)));
            assert_eq!(names(&[pattern, paths::depth_hint(depth)]), Vec::from_iter(expected));
        }
    }

    for matchers in selectors {
        let selection = Selection {
            matchers: matchers.clone(),
            range,
            series_max: 1_000,
            shards: None,
            account: Default::default(),
        };
        answers.push(engine.select(&selection).unwrap().len().to_string());
        answers.push(format!("{:?}", read(engine, matchers, range)));
    }

    let ids = BTreeSet::from_iter(series.iter().map(|labels| engine.key().id(labels.as_bytes())));
    for shard in [Shard(0), Shard(1)] {
        let ids = Vec::from_iter(ids.iter().copied().filter(|id| id.shard(2) == shard));
        let mut batch = Batch::default();
        engine.export(shard, range, &ids, usize::MAX, &mut batch).unwrap();
        answers.push(format!("{:?} {:?} {:?}", batch.bytes, batch.timestamps, batch.values));
    }
    answers
}

proptest! {
    #[test]
    fn catalogs_and_their_damage_change_no_answer(
        steps in prop::collection::vec(step(), 10..60),
        cache_bytes in select(vec![0, 1 << 20]),
        (panel, panel_range) in (selector(), range()),
    ) {
        let mut subjects = [false, true].map(|has_catalogs| Subject::new(has_catalogs, cache_bytes));
        for step in &steps {
            let [expected, found] = subjects.each_mut().map(|subject| subject.perform(step));
            prop_assert_eq!(found, expected, "{:?}", step);

            // A repeated selector finds its matches in the cache.
            let [expected, found] = subjects.each_ref().map(|one| read(one.engine.as_ref().unwrap(), &panel, panel_range));
            prop_assert_eq!(found, expected, "after {:?}", step);
        }
    }
}

/// Number of windows that [`fill`] writes, each to its own blocks.
const WINDOWS: i64 = 6;

/// Writes 100 series for each host. A tenth of them belongs to a pod that is replaced in every window.
fn fill(engine: &Engine, hosts: u32) {
    for window in 0..WINDOWS {
        let mut rows = Rows::default();
        for (host, number) in (0..hosts).flat_map(|host| (0..100).map(move |number| (host, number))) {
            let pod = if number < 10 { format!("p{host}-{window}") } else { String::new() };
            let pairs = [
                ("__name__", format!("m{}", number / 10)),
                ("cpu", (number % 10).to_string()),
                ("host", format!("h{host}")),
                ("pod", pod),
            ];
            let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (*name, &**value))).unwrap();
            let sample =
                |step: i64| (window * WINDOW + 100 * step + i64::from(host % 97), (step * step) as f64);
            rows = rows.floats(engine, &labels, &Vec::from_iter((0..9).map(sample)));
        }
        rows.append(engine);
        engine.flush_all().unwrap();
    }
    write_catalogs(engine);
}

/// Asks an engine, and returns the number of results.
type Query<'a> = &'a dyn Fn(&Engine) -> usize;

/// Returns the bytes that each of some narrow queries reads from a node with this many hosts, after a restart.
fn bytes_read(hosts: u32) -> [u64; 7] {
    let vfs = FaultVfs::new(CrashVfs::new());
    let mut world = world(&vfs);
    world.options.block_cache_bytes = 64 << 20;
    world.options.catalog_index_bytes_min = storage::Options::new("", || 0).catalog_index_bytes_min;
    fill(&world.open(), hosts);

    // Both ends of the range are inside blocks.
    let range = TimeRange::new(WINDOW / 2, WINDOWS * WINDOW - WINDOW / 2);
    let host = [Matcher::equal("__name__", "m5"), Matcher::equal("host", "h77")];
    let count = |engine: &Engine, matchers: &[Matcher]| read(engine, matchers, range).len();
    let fetch = |engine: &Engine| {
        let labels = Labels::from_pairs([("__name__", "m5"), ("cpu", "3"), ("host", "h77")]).unwrap();
        let id = engine.key().id(labels.as_bytes());
        let mut batch = Batch::default();
        engine.export(id.shard(2), range, &[id], usize::MAX, &mut batch).unwrap();
        batch.series.len()
    };
    let queries: [(Query<'_>, usize); 7] = [
        (&|engine| count(engine, &[&host[..], &[Matcher::equal("cpu", "3")]].concat()), 1),
        (&|engine| count(engine, &host), 10),
        (&|engine| count(engine, &[Matcher::equal("pod", "p77-2")]), 10),
        (&|engine| count(engine, &[Matcher::new("pod", MatchOp::Matches, "p77-[23].*").unwrap()]), 20),
        (&|engine| engine.label_names(&lookup(Vec::new(), range)).unwrap().items.len(), 4),
        (&|engine| engine.label_values("__name__", &lookup(Vec::new(), range)).unwrap().items.len(), 10),
        (&fetch, 1),
    ];
    queries.map(|(query, expected)| {
        let engine = world.open();
        let before = vfs.bytes_read();
        assert_eq!(query(&engine), expected);
        vfs.bytes_read() - before
    })
}

#[test]
fn narrow_queries_read_little_however_large_the_node_is() {
    let small = bytes_read(100);
    let large = bytes_read(1_000);
    println!("bytes read: {small:?} and {large:?}");

    // On a node with 64 shards, this is 8 MiB.
    assert!(large[0] < 2 * (128 << 10), "one series reads {} bytes", large[0]);
    assert!(large[1] <= 2 * small[1], "one host reads {} instead of {} bytes", large[1], small[1]);
    assert!(large[2..].iter().all(|bytes| *bytes < 256 << 10), "{large:?}");
}

#[test]
fn lookup_of_paths_skips_the_names_below_each_branch() {
    let vfs = FaultVfs::new(CrashVfs::new());
    let mut world = world(&vfs);
    world.options.block_cache_bytes = 64 << 20;
    let engine = world.open();
    let mut rows = Rows::default();
    for number in 0..40_000 {
        let path = format!("dc{}.host{}.metric{}", number % 4, number / 4 % 5, number / 20);
        // Only the last name of `dc3` has a late sample.
        let time = if path == "dc3.host4.metric999" { 2 } else { 1 };
        rows = rows.floats(&*engine, &Labels::from_pairs([("__name__", &*path)]).unwrap(), &[(time, 1.0)]);
    }
    rows.append(&engine);

    let children = |engine: &Engine, pattern: &str, depth: usize, range: TimeRange| {
        let pattern = Matcher::new("__name__", MatchOp::Matches, pattern).unwrap();
        let query = lookup(vec![vec![pattern, paths::depth_hint(depth)]], range);
        engine.label_values("__name__", &query).unwrap().items
    };
    let check = |engine: &Engine| {
        assert_eq!(children(engine, ".+", 1, TimeRange::ALL), ["dc0.", "dc1.", "dc2.", "dc3."]);
        assert_eq!(children(engine, r"dc2\.host[13]\..*", 2, TimeRange::ALL), ["dc2.host1.", "dc2.host3."]);
    };
    let check_late = |engine: &Engine| assert_eq!(children(engine, ".+", 1, TimeRange::new(2, 2)), ["dc3."]);
    check(&engine);
    check_late(&engine);

    engine.flush_all().unwrap();
    write_catalogs(&engine);
    drop(engine);
    let bytes_of = |query: &dyn Fn(&Engine)| {
        let engine = world.open();
        let before = vfs.bytes_read();
        query(&engine);
        vfs.bytes_read() - before
    };
    let walked = bytes_of(&check);
    let listed =
        bytes_of(&|engine| _ = engine.label_values("__name__", &lookup(Vec::new(), TimeRange::ALL)).unwrap());
    assert!(walked < listed / 3, "the walks read {walked} bytes, and the list of all names {listed}");
    check_late(&world.open());
}

#[test]
fn repeated_narrow_query_reads_nothing_from_the_disk() {
    let vfs = FaultVfs::new(CrashVfs::new());
    let mut world = world(&vfs);
    world.options.block_cache_bytes = 64 << 20;
    fill(&world.open(), 10);

    let engine = world.open();
    let matchers = [Matcher::equal("__name__", "m5"), Matcher::equal("host", "h7")];
    let bytes_of_query = || {
        let before = vfs.bytes_read();
        assert_eq!(read(&engine, &matchers, TimeRange::ALL).len(), 10);
        vfs.bytes_read() - before
    };

    assert!(bytes_of_query() > 0);
    assert_eq!(bytes_of_query(), 0);
}

#[test]
fn damaged_catalog_is_written_again() {
    let vfs = CrashVfs::new();
    let engine = world(&vfs).open();
    fill(&engine, 2);
    let expected = read_all(&engine);
    let old = files(&vfs);
    old.iter().for_each(|path| vfs.open(path, OpenMode::Write).unwrap().set_len(0).unwrap());

    assert_eq!(read_all(&engine), expected);
    write_catalogs(&engine);
    let stats = engine.stats();
    assert_eq!((stats.catalogs_damaged, stats.uncataloged_blocks, stats.suspect), (2, 0, Vec::new()));
    assert_eq!(files(&vfs).len(), old.len());
}

#[test]
fn catalog_is_removed_with_the_first_of_its_blocks() {
    let vfs = CrashVfs::new();
    let engine = world(&vfs).open();
    fill(&engine, 2);
    engine.forget(Shard(0)).unwrap();
    engine.maintain().unwrap();
    assert_eq!(files(&vfs).len(), 1);

    assert!(engine.compact(&mut || true).unwrap().merged > 0);
    engine.maintain().unwrap();
    assert_eq!((files(&vfs).len(), engine.stats().catalog_bytes), (0, 0));
}

#[test]
fn start_removes_files_that_belong_to_no_blocks() {
    let vfs = CrashVfs::new();
    let world = world(&vfs);
    let engine = world.open();
    fill(&engine, 2);
    let kept = files(&vfs);
    let bytes = engine.stats().catalog_bytes;
    drop(engine);

    for name in ["0-1.catalog", "9-1.catalog", "0-2.tmp"] {
        vfs.link(&kept[0], &Path::new(FOLDER).join(name)).unwrap();
    }
    assert_eq!(world.open().stats().catalog_bytes, bytes);
    assert_eq!(files(&vfs), kept);
}

#[test]
fn failed_write_leaves_no_file_and_is_repeated() {
    let vfs = FaultVfs::new(CrashVfs::new());
    let engine = world(&vfs).open();
    write(&engine, &labels("m", 1), &[(5, 1.0)]);
    engine.flush_all().unwrap();

    for operation in [Operation::Write, Operation::Sync, Operation::Read, Operation::Rename] {
        vfs.add(Rule::new(operation, Fault::Eio).path("catalogs"));
        assert!(engine.write_catalogs(&mut || true).is_err(), "{operation:?}");
        vfs.clear();
        assert_eq!((files(&vfs).len(), engine.stats().uncataloged_blocks), (0, 1), "{operation:?}");
    }
    write_catalogs(&engine);
    assert_eq!(files(&vfs).len(), 1);
}

#[test]
fn deletion_is_not_complete_while_a_catalog_of_its_blocks_is_written() {
    let vfs = CrashVfs::new();
    let engine = world(&vfs).open();
    write(&engine, &labels("m", 1), &[(5, 1.0)]);
    engine.flush_all().unwrap();

    // The third call comes from within the build.
    let mut calls = 0;
    let mut go_on = || {
        calls += 1;
        if calls == 3 {
            delete_metric(&engine, 1, "m").unwrap();
            engine.compact(&mut || true).unwrap();
            engine.flush_all().unwrap();
            engine.maintain().unwrap();
            assert_eq!((engine.stats().blocks, engine.cleaned()), (0, 0));
        }
        true
    };
    engine.write_catalogs(&mut go_on).unwrap();

    engine.maintain().unwrap();
    assert_eq!((files(&vfs).len(), engine.cleaned()), (0, 1));
}
