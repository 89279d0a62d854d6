//! Tests of the state files that have a copy, when both are lost or a second file is damaged too.

use crate::world::*;
use disk::fault::{Fault, Operation, Rule};
use disk::{CrashVfs, FaultVfs, Vfs};
use model::Replica;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::PastDeletions;

/// Returns a directory whose blocks have the series `kept`, and the deleted series `secret`.
fn filled() -> (CrashVfs, World) {
    let vfs = CrashVfs::new();
    let mut world = World::on(Arc::new(vfs.clone()));
    let engine = world.open();
    for name in ["kept", "secret"] {
        write(&engine, &labels(name, 0), &[(1, 1.0)]);
    }
    engine.flush_all().unwrap();
    delete_metric(&engine, 1, "secret").unwrap();
    world.options.past_deletions = PastDeletions::Applied;
    (vfs, world)
}

fn segment(vfs: &CrashVfs) -> PathBuf {
    Path::new("/data/wal").join(vfs.list("/data/wal".as_ref()).unwrap().remove(0).name)
}

fn corrupt(vfs: &CrashVfs, name: &str) {
    vfs.flip_bit(&Path::new("/data").join(name), 20, 0).unwrap();
}

fn remove(vfs: &CrashVfs, name: &str) {
    vfs.remove(&Path::new("/data").join(name)).unwrap();
}

#[test]
fn each_copy_is_restored_from_the_other() {
    let (vfs, world) = filled();
    for name in ["identity", "contents", "deletions"] {
        for file in [name, &format!("{name}.copy"), name] {
            corrupt(&vfs, file);
            let engine = world.open();
            assert_eq!(engine.damaged_copies(), [file]);
            assert_eq!((read_all(&engine).len(), engine.damage()), (1, vec![]), "{file}");
        }
    }
}

#[test]
fn copy_stands_in_for_a_file_with_a_bad_sector() {
    let (vfs, mut world) = filled();
    let faulty = FaultVfs::new(vfs);
    let rules = faulty.clone();
    faulty.observe(Some(Arc::new(move |_, path| {
        rules.clear();
        if ["identity", "contents", "deletions"].iter().any(|name| path.ends_with(name)) {
            rules.add(Rule::new(Operation::Read, Fault::Eio));
        }
    })));
    world.vfs = Arc::new(faulty);
    let engine = world.open();
    assert_eq!((read_all(&engine).len(), engine.damaged_copies().len()), (1, 3));
}

#[test]
fn replica_without_contents_still_reports_a_missing_block() {
    let (vfs, mut world) = filled();
    vfs.remove(&world.open().blocks()[0].path).unwrap();
    remove(&vfs, "contents");
    world.options.is_replicated = true;
    assert!(world.open().stats().suspect[0].contains("missing"));
}

#[test]
fn deletion_in_a_lost_log_spares_the_rows_of_the_new_log() {
    let (vfs, world) = filled();
    vfs.remove(&segment(&vfs)).unwrap();
    remove(&vfs, "wal.end");
    write(&world.open(), &labels("secret", 0), &[(2, 2.0)]);
    assert_eq!(floats(&world.open(), &labels("secret", 0)), [(2, 2.0)]);
}

#[test]
fn lost_deletions_prevent_the_start_until_that_is_accepted() {
    for lose in [corrupt, remove] {
        let (vfs, mut world) = filled();
        lose(&vfs, "deletions");
        lose(&vfs, "deletions.copy");
        let error = world.try_open().map(drop).unwrap_err().to_string();
        assert!(error.contains("unknown which stored samples were deleted"), "{error}");

        remove(&vfs, "contents");
        world.options.is_replicated = true;
        assert!(world.try_open().is_err(), "repair would spread the deleted samples");
        world.options.is_replicated = false;
        for _ in 0..2 {
            assert!(world.open().stats().suspect[0].contains("may have reappeared"));
        }
    }
}

#[test]
fn missing_deletions_are_noticed_without_a_cluster_and_in_a_snapshot() {
    let (vfs, mut world) = filled();
    world.open().snapshot("/snapshot".as_ref(), true).unwrap();
    world.options.past_deletions = PastDeletions::Unknown;
    for dir in ["/data", "/snapshot"] {
        remove(&vfs, &format!("{dir}/deletions"));
        remove(&vfs, &format!("{dir}/deletions.copy"));
        world.options.dir = dir.into();
        assert!(matches!(world.try_open(), Err(storage::Error::Corrupt { .. })), "{dir}");
    }
}

#[test]
fn cut_log_without_its_end_marker_is_damage() {
    for len in [0, 45] {
        let (vfs, world) = filled();
        vfs.open(&segment(&vfs), disk::OpenMode::Write).unwrap().set_len(len).unwrap();
        remove(&vfs, "wal.end");
        assert!(world.open().stats().suspect[0].contains("wal.end"));
    }
}

#[test]
fn corrupt_contents_do_not_hide_a_missing_block() {
    for files in [&["contents"][..], &["contents", "contents.copy"]] {
        let (vfs, world) = filled();
        vfs.remove(&world.open().blocks()[0].path).unwrap();
        files.iter().for_each(|file| corrupt(&vfs, file));
        for _ in 0..2 {
            assert!(world.open().stats().suspect[0].contains("missing"), "{files:?}");
        }
    }
}

#[test]
fn new_cluster_keeps_the_deletions_of_the_directory_and_applies_its_own() {
    let (_, mut world) = filled();
    world.options.past_deletions = PastDeletions::None;
    let engine = world.open();
    assert_eq!((engine.deleted(), read_all(&engine).len()), (0, 1));
    delete_metric(&engine, 1, "kept").unwrap();
    assert_eq!(read_all(&engine).len(), 0);
}

#[test]
fn deletion_whose_log_record_is_damaged_spares_the_rows_after_the_restart() {
    let (vfs, world) = filled();
    let segment = segment(&vfs);
    vfs.flip_bit(&segment, vfs.read(&segment).unwrap().len() as u64 - 1, 0).unwrap();
    write(&world.open(), &labels("secret", 0), &[(2, 2.0)]);
    assert_eq!(floats(&world.open(), &labels("secret", 0)), [(2, 2.0)]);
}
