//! Fills the disk at each file operation of a task, and restarts the engine before there is room again.

use super::*;
use disk::fault::{Fault, Rule};
use std::path::Path;
use std::sync::Once;

fn fill(vfs: &FaultVfs<CrashVfs>) {
    for operation in [Operation::Create, Operation::Write, Operation::Allocate] {
        vfs.add(Rule::new(operation, Fault::Enospc));
    }
    // The other folders exist.
    vfs.add(Rule::new(Operation::CreateFolder, Fault::Enospc).path("quarantine"));
}

/// Returns a world whose reserve is not affected by the faults of `vfs`.
fn with_reserve(vfs: &FaultVfs<CrashVfs>) -> World {
    let mut world = world(vfs);
    world.options.reserved = Some(Arc::new(vfs.inner().clone()));
    world
}

/// Fills the disk after `skipped` operations of `task`. Returns false if the task has no further operation.
fn survive(prepared: &CrashVfs, task: Task, skipped: usize, survivors: Survivors) -> bool {
    let what = format!("{task:?} after {skipped} operations, with survivors {survivors}");
    let vfs = FaultVfs::new(copy(prepared, Survivors::Everything));
    let engine = with_reserve(&vfs).open();
    let filled = Arc::new(Once::new());
    disturb_after(&vfs, skipped, {
        let vfs = vfs.clone();
        let filled = filled.clone();
        move || filled.call_once(|| fill(&vfs))
    });
    let mut finished = Vec::from_iter(task.run(&engine).ok().map(|()| task));
    vfs.observe(None);
    check(&engine, &[task], &finished, &what);

    let vfs = FaultVfs::new(copy(vfs.inner(), survivors));
    fill(&vfs);
    let start = || with_reserve(&vfs).try_open().unwrap_or_else(|error| panic!("{what}: {error}"));
    let engine = start();
    check(&engine, &[task], &finished, &what);
    assert!(Task::Write.run(&engine).is_err(), "{what}");

    // A node applies the deletions that it has missed before it answers.
    Task::Deletion.run(&engine).unwrap_or_else(|error| panic!("{what}: {error}"));
    finished.push(Task::Deletion);
    drop(engine);
    let mut engine = start();
    check(&engine, &[task, Task::Deletion], &finished, &what);

    // With room, writes resume with or without a restart, and the deletion does not apply to them.
    vfs.clear();
    if survivors == Survivors::Nothing {
        drop(engine);
        engine = start();
    }
    engine.maintain().unwrap();
    check(&engine, &[task, Task::Deletion], &finished, &what);
    write(&engine, &labels("doomed", 0), &[(NOW, 0.0)]);
    drop(engine);
    assert_eq!(floats(&start(), &labels("doomed", 0)), [(NOW, 0.0)], "{what}");
    filled.is_completed()
}

#[test]
fn engine_starts_and_answers_whenever_the_disk_has_filled() {
    let prepared = prepare();
    let mut cases = 0;
    for task in TASKS {
        for survivors in [Survivors::Everything, Survivors::Nothing] {
            cases += (0..).take_while(|skipped| survive(&prepared, task, *skipped, survivors)).count();
        }
    }
    assert!(cases > 150, "only {cases} cases");
}

#[test]
fn log_that_could_not_be_created_is_not_missing_at_the_next_start() {
    for operation in [Operation::Create, Operation::Write, Operation::Sync] {
        // Small files fit, but a segment does not.
        let vfs = FaultVfs::new(CrashVfs::new());
        vfs.add(Rule::new(operation, Fault::Enospc).path(".log"));
        let start = || world(&vfs).try_open().unwrap_or_else(|error| panic!("{operation:?}: {error}"));
        for _ in 0..3 {
            assert_eq!(start().damage(), [], "{operation:?}");
        }

        let engine = start();
        vfs.clear();
        engine.maintain().unwrap();
        write(&engine, &labels("kept", 0), &[(NOW, 1.0)]);
        drop(engine);

        // Once the log has records, its loss is noticed.
        let without_log = copy(vfs.inner(), Survivors::Everything);
        without_log.rename(Path::new("/data/wal"), Path::new("/lost")).unwrap();
        without_log.remove(Path::new("/data/wal.end")).unwrap();
        assert!(world(&without_log).try_open().is_err(), "{operation:?}");
        assert_eq!(floats(&start(), &labels("kept", 0)), [(NOW, 1.0)], "{operation:?}");
    }
}

#[test]
fn damage_that_a_start_finds_on_a_full_disk_is_reported_and_saved_later() {
    let vfs = FaultVfs::new(prepare());
    let block = world(&vfs).open().blocks().remove(0).path;
    vfs.open(&block, disk::OpenMode::Write).unwrap().set_len(10).unwrap();
    fill(&vfs);
    let damage = world(&vfs).open().damage();
    assert_eq!(damage.len(), 1);

    let engine = world(&vfs).open();
    vfs.clear();
    engine.maintain().unwrap();
    assert!(!vfs.exists(&block).unwrap());
    drop(engine);
    assert_eq!(world(&vfs).open().damage(), damage);
}
