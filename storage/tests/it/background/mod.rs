//! Disturbs the engine's tasks at each of their file operations, with another task or with a full disk.

mod full_disk;
mod interleaved;

use crate::world::*;
use disk::crash::Survivors;
use disk::fault::Operation;
use disk::{CrashVfs, FaultVfs, Vfs};
use model::{Exemplar, Labels, Matcher, Replica, Sink, Source, TimeRange};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use storage::{Durability, Engine};

const NOW: i64 = 10 * WINDOW;
/// The times of the samples that never expire: two blocks of one window, another block, and the head.
const TIMES: [i64; 4] = [5 * WINDOW, 5 * WINDOW + 1, 6 * WINDOW, NOW];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Task {
    Write,
    Flush,
    Merge,
    Expiry,
    Deletion,
    Cleaning,
}

const TASKS: [Task; 6] =
    [Task::Write, Task::Flush, Task::Merge, Task::Expiry, Task::Deletion, Task::Cleaning];

impl Task {
    fn run(self, engine: &Engine) -> Result<(), model::Error> {
        match self {
            Task::Write => {
                let rows = Rows::default().floats(engine, &labels("written", 0), &[(NOW, 1.0)]);
                engine.append(&Arc::new(rows.0), Default::default())?;
                engine.commit()?;
            }
            Task::Flush => assert!(engine.flush_all()?.segments_removed > 0),
            Task::Merge => _ = engine.compact(&mut || true)?,
            Task::Expiry => {
                engine.set_retention_and_durability(Some(7 * WINDOW), Durability::Fsync);
                engine.maintain()?;
            }
            Task::Deletion => delete_metric(engine, 2, "doomed")?,
            Task::Cleaning => _ = engine.clean(&mut || true)?,
        }
        Ok(())
    }
}

/// Returns a single node without retention, which refuses to start if any listed file is missing.
fn world(vfs: &(impl Vfs + Clone)) -> World {
    static DRAWN: AtomicU64 = AtomicU64::new(1);
    let mut world = World::on(Arc::new(vfs.clone()));
    world.options.shards = 1;
    world.options.alone = true;
    world.options.compaction_quiet_ms = 0;
    world.options.replay_threads = Some(1);
    world.options.wal.segment_bytes = 2 << 10;
    world.options.wal.preallocate = true;
    world.options.random = Arc::new(|| DRAWN.fetch_add(1, Relaxed).into());
    world.set_now(NOW);
    world
}

/// Returns a disk on which every task has work to do.
fn prepare() -> CrashVfs {
    let vfs = CrashVfs::new();
    let engine = world(&vfs).open();
    write(&engine, &labels("old", 0), &[(1, 1.0)]);
    for time in TIMES {
        engine.flush_all().unwrap();
        for name in ["kept", "deleted", "doomed"] {
            write(&engine, &labels(name, 0), &[(time, 1.0)]);
        }
    }
    let exemplar =
        Exemplar { series: labels("doomed", 0), timestamp: NOW, value: 1.0, labels: Labels::default() };
    engine.append_exemplars(&[exemplar]).unwrap();
    delete_metric(&engine, 1, "deleted").unwrap();
    engine.close().unwrap();
    copy(&vfs, Survivors::Everything)
}

fn copy(vfs: &CrashVfs, survivors: Survivors) -> CrashVfs {
    vfs.journal().crash(vfs.operations(), survivors).vfs
}

/// Calls `disturb` before each of this thread's operations that change the disk, except for the first `skipped`.
fn disturb_after(vfs: &FaultVfs<CrashVfs>, skipped: usize, disturb: impl Fn() + Send + Sync + 'static) {
    let thread = std::thread::current().id();
    let count = AtomicUsize::new(0);
    vfs.observe(Some(Arc::new(move |operation, _| {
        let is_read = matches!(operation, Operation::Open | Operation::Read | Operation::List);
        if !is_read && std::thread::current().id() == thread && count.fetch_add(1, Relaxed) >= skipped {
            disturb();
        }
    })));
}

/// Asserts that the engine reports no damage, and has exactly the samples that the tasks allow.
fn check(engine: &Engine, begun: &[Task], finished: &[Task], what: &str) {
    let all = read_all(engine);
    let count = |name| all.get(&labels(name, 0)).map_or(0, |series| series.floats.len());
    assert_eq!(engine.stats().suspect, [""; 0], "{what}");
    assert_eq!((count("kept"), count("deleted")), (TIMES.len(), 0), "{what}");
    assert!(count("old") == 1 || begun.contains(&Task::Expiry), "{what}");
    assert!(count("written") == 1 || !finished.contains(&Task::Write), "{what}");
    assert!(count("doomed") == TIMES.len() || begun.contains(&Task::Deletion), "{what}");
    if finished.contains(&Task::Deletion) || engine.deleted() == 2 {
        let exemplars = engine.exemplars(&[vec![Matcher::equal("job", "test")]], TimeRange::ALL).unwrap();
        assert_eq!((engine.deleted(), count("doomed"), exemplars.items.len()), (2, 0, 0), "{what}");
    }
}

#[test]
fn every_task_changes_the_disk() {
    for task in TASKS {
        let vfs = prepare();
        let engine = world(&vfs).open();
        let before = vfs.operations();
        task.run(&engine).unwrap();
        let stats = engine.stats();
        assert!(vfs.operations() > before, "{task:?}");
        assert_eq!(stats.blocks_expired > 0, task == Task::Expiry);
        assert_eq!(stats.blocks_merged > 0, matches!(task, Task::Merge | Task::Cleaning));
    }
}
