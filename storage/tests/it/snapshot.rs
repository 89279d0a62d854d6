//! Tests that a snapshot preserves its point in time, independent of later changes to the original.

use crate::world::*;
use disk::crash::Exploration;
use disk::{CrashVfs, Vfs};
use model::{Metadata, Replica, Shard, ShardSet, Sink, Source};
use std::path::Path;
use std::sync::Arc;

/// Returns a world whose data directory is the snapshot `dir`.
fn restored(vfs: &CrashVfs, dir: &str) -> World {
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.dir = dir.into();
    world
}

#[test]
fn a_snapshot_keeps_what_there_was_and_can_be_opened() {
    let vfs = CrashVfs::new();
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.retention_ms = Some(5 * WINDOW);
    world.set_now(3 * WINDOW);
    let engine = world.open();
    let family = Metadata { family: "m".into(), help: "Help.".into(), ..Metadata::default() };
    engine.describe(&[family], false).unwrap();
    for i in 0..20 {
        write(&engine, &labels("m", i), &[(10, 1.0), (WINDOW + 10, 2.0)]);
    }
    engine.flush_all().unwrap();
    write(&engine, &labels("m", 3), &[(2 * WINDOW, 3.0)]);
    let before = read_all(&engine);
    let flushed = engine.snapshot(Path::new("/blocks-only"), false).unwrap();
    let snapshot = engine.snapshot(Path::new("/snapshot"), true).unwrap();
    assert_eq!((flushed.blocks + 1, snapshot.blocks), (snapshot.blocks, engine.stats().blocks));
    let again = engine.snapshot(Path::new("/snapshot"), true).unwrap_err().to_string();
    assert!(again.contains("new or empty"), "{again}");

    // The original receives another write, and then all of its data expires.
    write(&engine, &labels("m", 3), &[(2 * WINDOW + 1, 4.0)]);
    world.set_now(100 * WINDOW);
    engine.maintain().unwrap();
    assert!(read_all(&engine).is_empty() && engine.stats().blocks == 0);
    let copy = restored(&vfs, "/snapshot").open();
    assert!(read_all(&copy) == before);
    assert_eq!(copy.identity(), engine.identity());
    assert_eq!(copy.metadata(Some("m")).unwrap()[0].help, "Help.");
    assert!(copy.verify().is_empty() && copy.stats().suspect.is_empty());
    write(&copy, &labels("m", 3), &[(4 * WINDOW, 5.0)]);
    let without_head = restored(&vfs, "/blocks-only").open();
    assert_eq!(floats(&without_head, &labels("m", 3)), [(10, 1.0), (WINDOW + 10, 2.0)]);
}

#[test]
fn snapshots_report_the_space_that_only_they_hold_and_can_be_deleted() {
    let vfs = CrashVfs::new();
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.retention_ms = Some(5 * WINDOW);
    let engine = world.open();
    (0..20).for_each(|i| write(&engine, &labels("m", i), &[(10, 1.0)]));
    let path = |name: &str| engine.snapshots_dir().join(name);
    let taken = ["a", "b"].map(|name| engine.snapshot(&path(name), true).unwrap());
    let small_bytes = engine.snapshots().unwrap()[0].own_bytes;
    assert_eq!(engine.snapshot_totals(), model::SnapshotTotals { count: 2, bytes: 2 * small_bytes });

    // Both snapshots hold the expired blocks, so neither frees them alone.
    world.set_now(100 * WINDOW);
    engine.maintain().unwrap();
    assert_eq!(engine.snapshots().unwrap()[0].own_bytes, small_bytes);
    assert_eq!(engine.snapshot_totals().bytes, 2 * small_bytes + taken[0].bytes);

    let user = restored(&vfs, path("b").to_str().unwrap()).open();
    assert!(engine.delete_snapshot("b").unwrap_err().to_string().contains("is using this snapshot"));
    drop(user);
    assert_eq!(engine.delete_snapshot("..").unwrap(), None);
    assert!(engine.delete_snapshot("b").unwrap().is_some());
    assert_eq!(engine.delete_snapshot("a").unwrap().unwrap().own_bytes, small_bytes + taken[0].bytes);
    assert_eq!(engine.snapshot_totals(), model::SnapshotTotals::default());
}

#[test]
fn half_a_snapshot_is_never_taken_for_a_whole() {
    let vfs = CrashVfs::new();
    let world = World::on(Arc::new(vfs.clone()));
    let engine = world.open();
    (0..8).for_each(|i| write(&engine, &labels("m", i), &[(10, 1.0)]));
    engine.flush_all().unwrap();
    let (before, from) = (read_all(&engine), vfs.operations());
    engine.snapshot(Path::new("/snapshot"), true).unwrap();
    let (mut refused, mut whole) = (0, 0);
    let journal = vfs.journal();
    let states = journal.states(&Exploration { subsets_max: 16, samples: 4, seed: 3 });
    for crash in states.filter(|crash| crash.after >= from) {
        match restored(&crash.vfs, "/snapshot").try_open() {
            Err(_) => refused += 1,
            Ok(engine) => {
                let found = read_all(&engine);
                assert!(found.is_empty() || found == before, "{crash}");
                whole += u32::from(!found.is_empty());
            }
        }
    }
    assert!(refused > 0 && whole > 0, "{refused} refused, {whole} whole");
}

#[test]
fn missing_shards_become_damage_if_the_snapshot_or_the_number_of_its_series_shows_them() {
    for (series, is_marked, missing) in
        [(4, true, &[Shard(3)][..]), (4, false, &[]), (200, false, &[Shard(3)])]
    {
        let vfs = CrashVfs::new();
        let engine = World::on(Arc::new(vfs.clone())).open();
        (0..series).for_each(|i| write(&engine, &labels("m", i), &[(10, 1.0)]));
        engine.forget(Shard(3)).unwrap();
        let (covered, path): (ShardSet, _) = ((0..3).map(Shard).collect(), Path::new("/snapshot"));
        engine.snapshot_covering(&covered, path, true).unwrap();
        if !is_marked {
            // Older releases write no such folder.
            vfs.rename(&path.join("blocks/covered"), Path::new("/elsewhere")).unwrap();
        }
        let warning = storage::coverage::check(Arc::new(vfs.clone()), path).unwrap();
        assert_eq!(warning.is_some_and(|text| text.contains("only 3 of")), !missing.is_empty());
        let damage = restored(&vfs, "/snapshot").open().damage();
        assert_eq!(damage.iter().map(|damage| damage.shard).collect::<Vec<_>>(), missing);
    }
}
