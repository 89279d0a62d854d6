//! Tests that a deleted label value disappears from all query results at once, and from all files after cleaning.

use crate::world::*;
use disk::crash::{Exploration, Survivors};
use disk::fault::{Fault, Operation, Rule};
use disk::{CrashVfs, FaultVfs, OpenMode, Vfs};
use model::{AppendOptions, Deletion, Exemplar, Labels, Matcher, Metadata, Replica, Sink, Source, TimeRange};
use std::path::Path;
use std::sync::Arc;
use storage::Engine;

/// A label value to search files for. It shares no prefix with another value, so prefix compression leaves it whole.
const SECRET: &str = "zq-hunter2";

fn world(vfs: &(impl Vfs + Clone + 'static)) -> World {
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.shards = 1;
    world.options.compaction_quiet_ms = 0;
    world.options.catalog_index_bytes_min = 0;
    world.set_now(3 * WINDOW);
    world
}

fn leaked(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("password", SECRET)]).unwrap()
}

fn describe(engine: &Engine, family: &str, help: &str) {
    engine
        .describe(&[Metadata { family: family.into(), help: help.into(), ..Metadata::default() }], false)
        .unwrap();
}

fn families(engine: &Engine) -> Vec<String> {
    engine.metadata(None).unwrap().into_iter().map(|metadata| metadata.family).collect()
}

/// Writes the secret label value into a block, the WAL, an idle series, a help text and an exemplar. Also writes
/// unrelated series that must survive its deletion.
fn fill(engine: &Engine) {
    let others =
        |t| (0..20).fold(Rows::default(), |rows, i| rows.floats(engine, &labels("m", i), &[(t, 1.0)]));
    others(5)
        .floats(engine, &leaked("idle"), &[(5, 1.0)])
        .floats(engine, &leaked("m"), &[(5, 1.0)])
        .append(engine);
    others(3 * WINDOW).floats(engine, &leaked("login_total"), &[(3 * WINDOW, 1.0)]).append(engine);
    describe(engine, "login", SECRET);
    describe(engine, "m", "stays");
    let exemplar = Exemplar { series: leaked("m"), timestamp: 5, value: 1.0, labels: Labels::default() };
    assert_eq!(engine.append_exemplars(&[exemplar]).unwrap(), 1);
    engine.maintain().unwrap();
}

/// Like [`fill`], and flushes the first window.
fn filled(world: &World) -> Arc<Engine> {
    let engine = world.open();
    fill(&engine);
    world.set_now(3 * WINDOW + WINDOW / 2);
    engine.maintain().unwrap();
    engine.write_catalogs(&mut || true).unwrap();
    assert_eq!((engine.stats().blocks, engine.series_count()), (1, 23));
    engine
}

fn delete(engine: &Engine) {
    let selectors = vec![vec![Matcher::equal("password", SECRET)]];
    engine.delete(1, &[Arc::new(Deletion { number: 1, selectors, range: TimeRange::ALL })]).unwrap();
}

/// Returns the files below `dir` that contain the secret, plainly or in hexadecimal.
fn leaks_in(vfs: &dyn Vfs, dir: &Path) -> Vec<String> {
    let hex: String = SECRET.bytes().map(|byte| format!("{byte:02x}")).collect();
    let of_entry = |entry: disk::Entry| {
        let path = dir.join(entry.name);
        if entry.is_dir {
            return leaks_in(vfs, &path);
        }
        let text = String::from_utf8_lossy(&vfs.read(&path).unwrap()).into_owned();
        Vec::from_iter((text.contains(SECRET) || text.contains(&hex)).then(|| path.display().to_string()))
    };
    vfs.list(dir).unwrap().into_iter().flat_map(of_entry).collect()
}

fn leaks(vfs: &dyn Vfs) -> Vec<String> {
    leaks_in(vfs, Path::new("/data"))
}

fn assert_hidden(engine: &Engine, when: &str) {
    let answers = format!("{:?} {:?}", engine.cardinality(100), engine.metadata(None).unwrap());
    assert!(!answers.contains(SECRET) && !answers.contains("password"), "{when}: {answers}");
    assert_eq!(families(engine), ["m"], "{when}");
    assert_eq!(
        read_all(engine).values().map(|rows| rows.floats.len()).collect::<Vec<_>>(),
        [2; 20],
        "{when}"
    );
    assert_eq!(engine.exemplars(&[vec![]], TimeRange::ALL).unwrap().items, [], "{when}");
}

#[test]
fn a_deleted_value_leaves_statistics_and_help_at_once_and_all_files_with_cleaning() {
    let vfs = CrashVfs::new();
    let world = world(&vfs);
    let engine = filled(&world);
    let before = leaks(&vfs).join(" ");
    assert!(
        ["/wal/", "/blocks/", "/catalogs/", "/exemplars/"].iter().all(|folder| before.contains(folder)),
        "{before}"
    );
    delete(&engine);
    assert_hidden(&engine, "at once");
    assert_eq!((engine.series_count(), engine.cleaned()), (20, 0));
    assert!(leaks(&vfs).contains(&"/data/deletions".to_owned()));
    drop(engine);
    let engine = world.open();
    assert_hidden(&engine, "after a restart");
    assert_eq!(engine.series_count(), 20);
    engine.clean(&mut || true).unwrap();
    assert_eq!((leaks(&vfs), engine.cleaned()), (vec![], 1));
    assert_hidden(&engine, "after cleaning");
    // Only the deletion's sequence number is kept, which suffices to reject replicated rows from before the deletion.
    let late = Arc::new(Rows::default().floats(&*engine, &leaked("m"), &[(5, 1.0)]).0);
    assert!(engine.append(&late, AppendOptions::replicated(0)).is_err());
}

#[test]
fn an_idle_node_cleans_itself() {
    let vfs = CrashVfs::new();
    let world = world(&vfs);
    let engine = world.open();
    write(&engine, &leaked("m"), &[(5, 1.0)]);
    engine.flush_all().unwrap();
    write(&engine, &leaked("m"), &[(6, 1.0)]);
    delete(&engine);
    world.set_now(6 * WINDOW);
    engine.compact(&mut || true).unwrap();
    engine.maintain().unwrap();
    assert_eq!((leaks(&vfs), engine.cleaned()), (vec![], 1));
}

#[test]
fn help_stays_while_a_family_has_series_or_is_not_selected() {
    let engine = world(&CrashVfs::new()).open();
    write(&engine, &labels("old_bucket", 0), &[(5, 1.0)]);
    write(&engine, &labels("old_bucket", 1), &[(5, 1.0)]);
    engine.flush_all().unwrap();
    ["old", "elsewhere"].into_iter().for_each(|family| describe(&engine, family, "help"));
    for (number, left) in [(1, &["elsewhere", "old"][..]), (2, &["elsewhere"])] {
        let selector =
            vec![Matcher::equal("__name__", "old_bucket"), Matcher::equal("i", (number - 1).to_string())];
        let deletion = Deletion { number, selectors: vec![selector], range: TimeRange::ALL };
        engine.delete(number, &[Arc::new(deletion)]).unwrap();
        assert_eq!(families(&engine), left);
    }
}

#[test]
fn an_evicted_exemplar_leaves_its_log() {
    let vfs = CrashVfs::new();
    let mut world = world(&vfs);
    world.options.exemplars_max = 1;
    let engine = world.open();
    for (timestamp, series) in [(1, leaked("m")), (2, labels("m", 0))] {
        engine
            .append_exemplars(&[Exemplar { series, timestamp, value: 1.0, labels: Labels::default() }])
            .unwrap();
        engine.maintain().unwrap();
    }
    assert_eq!(leaks(&vfs).len(), 1);
    delete(&engine);
    engine.clean(&mut || true).unwrap();
    assert_eq!(leaks(&vfs), [""; 0]);
}

/// Overwrites the end of each block's file, so that the next start quarantines it.
fn destroy(vfs: &dyn Vfs, blocks: &[storage::block::Meta]) {
    for block in blocks {
        let file = vfs.open(&block.path, OpenMode::Write).unwrap();
        file.write_all_at(&[0xaa; 16], block.bytes - 16).unwrap();
        file.sync_data().unwrap();
    }
}

#[test]
fn cleaning_fails_until_the_quarantined_files_that_a_deletion_may_affect_are_replaced() {
    let vfs = CrashVfs::new();
    let world = world(&vfs);
    let engine = world.open();
    write(&engine, &leaked("m"), &[(5, 1.0)]);
    write(&engine, &labels("m", 0), &[(WINDOW, 1.0)]);
    engine.flush_all().unwrap();
    destroy(&vfs, &engine.blocks());
    drop(engine);
    let engine = world.open();
    let quarantined = || vfs.list(Path::new("/data/quarantine")).unwrap().len();
    let selectors = vec![vec![Matcher::equal("password", SECRET)]];
    engine.delete(1, &[Arc::new(Deletion { number: 1, selectors, range: TimeRange::new(0, 9) })]).unwrap();
    engine.flush_all().unwrap();
    engine.maintain().unwrap();
    assert_eq!((quarantined(), engine.cleaned()), (2, 0));
    assert!(engine.clean(&mut || true).unwrap_err().to_string().contains("damaged"));
    assert_eq!((quarantined(), engine.cleaned()), (2, 0));
    let affected = engine.damage().into_iter().find(|damage| damage.range.contains(5)).unwrap();
    engine.mark_repaired(affected.number).unwrap();
    engine.clean(&mut || true).unwrap();
    assert_eq!((quarantined(), engine.cleaned(), leaks(&vfs)), (1, 1, vec![]));
}

#[test]
fn cleaning_after_an_expiry_keeps_quarantined_files() {
    let vfs = CrashVfs::new();
    let world = world(&vfs);
    let engine = world.open();
    write(&engine, &labels("m", 0), &[(5, 1.0)]);
    engine.flush_all().unwrap();
    destroy(&vfs, &engine.blocks());
    drop(engine);
    let engine = world.open();
    let expiry = Deletion::expiry(vec![vec![model::namespace::matcher("other")]], 10);
    engine.delete(1, &[Arc::new(Deletion { number: 1, ..expiry })]).unwrap();
    engine.clean(&mut || true).unwrap();
    assert_eq!(vfs.list(Path::new("/data/quarantine")).unwrap().len(), 1);
}

/// Returns a world on a faulty disk, and its engine. The only block has the secret, and the log has nothing.
fn faulty(vfs: &CrashVfs) -> (FaultVfs<CrashVfs>, World, Arc<Engine>) {
    let faults = FaultVfs::new(vfs.clone());
    let world = world(&faults);
    let engine = world.open();
    write(&engine, &leaked("m"), &[(5, 1.0)]);
    engine.flush_all().unwrap();
    (faults, world, engine)
}

#[test]
fn deleted_samples_stay_deleted_if_the_removal_of_their_block_is_not_durable() {
    let vfs = CrashVfs::new();
    let (faults, _world, engine) = faulty(&vfs);
    delete(&engine);
    faults.add(Rule::new(Operation::SyncFolder, Fault::Eio).path("/blocks"));
    assert!(engine.clean(&mut || true).is_err());
    assert_eq!(engine.blocks().len(), 0);
    // This writes the file `deletions` again.
    engine.delete(2, &[]).unwrap();
    let after = vfs.journal().crash(vfs.operations(), Survivors::Nothing).vfs;
    assert_eq!(floats(&world(&after).open(), &leaked("m")), []);
}

#[test]
fn deleted_samples_stay_deleted_if_the_repair_of_their_block_is_not_recorded() {
    let (faults, world, engine) = faulty(&CrashVfs::new());
    delete(&engine);
    drop(engine);
    faults.add(Rule::new(Operation::Read, Fault::Eio).path(".block"));
    let engine = world.open();
    faults.clear();
    faults.add(Rule::new(Operation::Rename, Fault::Eio).path("damage.tmp"));
    assert!(engine.mark_repaired(engine.damage()[0].number).is_err());
    faults.clear();
    // This writes the file `deletions` again.
    engine.delete(2, &[]).unwrap();
    drop(engine);
    let engine = world.open();
    engine.damage().iter().for_each(|damage| drop(engine.recover(damage.number).unwrap()));
    assert_eq!(floats(&engine, &leaked("m")), []);
}

/// Simulates a power failure at every point of a deletion and of cleaning.
#[test]
fn after_a_crash_a_deletion_counts_as_cleaned_only_if_no_file_has_the_value() {
    let vfs = CrashVfs::new();
    let first = world(&vfs);
    let engine = first.open();
    write(&engine, &leaked("damaged"), &[(WINDOW, 1.0)]);
    engine.flush_all().unwrap();
    destroy(&vfs, &engine.blocks());
    drop(engine);
    drop(filled(&first));
    let restart = |vfs: &CrashVfs| {
        let mut world = world(vfs);
        // Reuse the block id generator, because a new test fixture would repeat earlier ids.
        world.options.random = first.options.random.clone();
        world.open()
    };
    let vfs = vfs.journal().crash(vfs.operations(), Survivors::Everything).vfs;
    let clean = |engine: &Engine| {
        engine.damage().iter().for_each(|damage| engine.mark_repaired(damage.number).unwrap());
        engine.clean(&mut || true).unwrap();
    };
    let engine = restart(&vfs);
    delete(&engine);
    clean(&engine);
    let mut cleaned = [0, 0];
    for crash in vfs.journal().states(&Exploration { subsets_max: 8, samples: 2, seed: 5 }) {
        let engine = restart(&crash.vfs);
        let is_cleaned = engine.cleaned() == 1;
        cleaned[usize::from(is_cleaned)] += 1;
        if is_cleaned {
            assert_eq!(leaks(&crash.vfs), [""; 0], "{crash}");
        }
        // A node reapplies known deletions before it serves.
        delete(&engine);
        assert_hidden(&engine, &crash.to_string());
        clean(&engine);
        assert_eq!(leaks(&crash.vfs), [""; 0], "{crash}");
        assert_hidden(&engine, &crash.to_string());
    }
    assert!(cleaned[0] > 10 && cleaned[1] > 0, "{cleaned:?}");
}

#[test]
fn a_restored_snapshot_does_not_repeat_a_deletion() {
    let vfs = CrashVfs::new();
    let mut world = world(&vfs);
    let engine = filled(&world);
    delete(&engine);
    engine.snapshot(Path::new("/snapshot"), false).unwrap();
    world.options.dir = "/snapshot".into();
    write(&world.open(), &leaked("m"), &[(7, 2.0)]);
    assert_eq!(floats(&world.open(), &leaked("m")), [(7, 2.0)]);
}

#[test]
fn deleted_series_of_a_large_head_are_hidden_at_once_and_freed_by_maintenance() {
    let world = world(&CrashVfs::new());
    let engine = world.open();
    let sample = [(3 * WINDOW, 1.0)];
    let rows = (0..5_000).fold(Rows::default(), |rows, i| rows.floats(&*engine, &labels("m", i), &sample));
    rows.floats(&*engine, &leaked("m"), &sample).append(&engine);

    delete(&engine);
    let statistics = engine.cardinality(10_000);
    assert!(statistics.series == 5_000 && !format!("{statistics:?}").contains("password"));
    assert_eq!(read_all(&engine).len(), 5_000);
    assert_eq!(engine.series_count(), 5_001, "appends must not wait for a rebuild of the head");

    engine.maintain().unwrap();
    assert_eq!(engine.series_count(), 5_000);
}

#[test]
fn size_of_a_large_head_follows_a_deletion_in_maintenance() {
    let world = world(&CrashVfs::new());
    let engine = world.open();
    let now = 3 * WINDOW;
    let rows =
        (0..5_000).fold(Rows::default(), |rows, i| rows.floats(&*engine, &labels("m", i), &[(now, 1.0)]));
    rows.append(&engine);
    engine.maintain().unwrap();
    let before = engine.stats();
    write(&engine, &labels("m", 0), &Vec::from_iter((0..1_000).map(|t| (t, t as f64))));

    let selectors = vec![vec![Matcher::equal("__name__", "m")]];
    engine.delete(1, &[Arc::new(Deletion { number: 1, selectors, range: TimeRange::new(0, 999) })]).unwrap();
    assert_eq!(floats(&engine, &labels("m", 0)), [(now, 1.0)]);
    assert!(engine.stats().head_bytes > before.head_bytes, "appends must not wait for a pass over the head");

    engine.maintain().unwrap();
    let after = engine.stats();
    assert_eq!((after.head_bytes, after.flushes), (before.head_bytes, before.flushes));
}

#[test]
fn deleted_series_of_a_block_do_not_count_as_usage() {
    let world = world(&CrashVfs::new());
    let engine = world.open();
    let all = model::ShardSet::all(1);
    write(&engine, &labels("m", 0), &[(5, 1.0)]);
    write(&engine, &leaked("secret"), &[(5, 1.0)]);
    engine.flush_all().unwrap();
    let before = engine.usage(&all).unwrap()["default"].bytes;

    delete(&engine);
    assert_eq!(Vec::from_iter(engine.bytes_by_metric("default", &all).unwrap().into_keys()), ["m"]);
    assert!((1..before).contains(&engine.usage(&all).unwrap()["default"].bytes));
}
