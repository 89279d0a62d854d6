//! Starts a second task at each file operation of a first one, and tests the crash points from there on.

use super::*;
use model::Metadata;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, mpsc};
use std::thread::JoinHandle;

/// A task on its own thread.
struct Running {
    /// Number of file operations before the task.
    start: usize,
    /// Returns the number of file operations at which the task has succeeded.
    thread: JoinHandle<usize>,
    /// The thread's directory in `/proc`.
    status: PathBuf,
}

/// Runs a task, and returns the number of file operations after its success.
fn finish(task: Task, engine: &Engine, vfs: &CrashVfs) -> usize {
    match task.run(engine) {
        Ok(()) => vfs.operations(),
        Err(error) => panic!("{task:?}: {error}"),
    }
}

impl Running {
    fn start(task: Task, engine: Arc<Engine>, vfs: CrashVfs) -> Running {
        let start = vfs.operations();
        let (tell, told) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            tell.send(std::fs::canonicalize("/proc/thread-self").unwrap()).unwrap();
            finish(task, &engine, &vfs)
        });
        Running { start, thread, status: told.recv().unwrap() }
    }

    /// Waits until the task has ended, or needs a lock of the other one. The disk is in memory, so it sleeps only then.
    fn await_standstill(&self) {
        let sleeps =
            || std::fs::read_to_string(self.status.join("stat")).is_ok_and(|stat| stat.contains(") S "));
        while !self.thread.is_finished() && !sleeps() {
            std::thread::yield_now();
        }
    }
}

/// Starts the second task after `skipped` operations of the first, and checks the crash states that `is_selected` picks.
/// Returns false if the first task has no further operation.
fn interleave(
    prepared: &CrashVfs,
    tasks: [Task; 2],
    skipped: usize,
    is_selected: &mut dyn FnMut() -> bool,
) -> bool {
    let disk = copy(prepared, Survivors::Everything);
    let vfs = FaultVfs::new(disk.clone());
    let engine = world(&vfs).open();
    let second = Arc::new(Mutex::new(None));
    disturb_after(&vfs, skipped, {
        let second = second.clone();
        let engine = engine.clone();
        let disk = disk.clone();
        move || {
            let start = || Running::start(tasks[1], engine.clone(), disk.clone());
            second.lock().unwrap().get_or_insert_with(start).await_standstill();
        }
    });

    let first_end = finish(tasks[0], &engine, &disk);
    vfs.observe(None);
    let Some(Running { start, thread, .. }) = second.lock().unwrap().take() else { return false };
    let ends = [first_end, thread.join().unwrap()];
    let what = format!("{:?} after {skipped} operations of {:?}", tasks[1], tasks[0]);
    check(&engine, &tasks, &tasks, &what);

    let journal = disk.journal();
    for after in start..=journal.len() {
        let finished = Vec::from_iter((0..2).filter(|task| ends[*task] <= after).map(|task| tasks[task]));
        for survivors in [Survivors::Everything, Survivors::Nothing, Survivors::Random(after as u64)] {
            if is_selected() || after == journal.len() {
                let crash = journal.crash(after, survivors);
                let what = format!("{what}, {crash}");
                let engine = world(&crash.vfs).try_open().unwrap_or_else(|error| panic!("{what}: {error}"));
                check(&engine, &tasks, &finished, &what);
            }
        }
    }
    true
}

#[test]
fn no_crash_between_two_tasks_loses_a_sample_or_undoes_a_deletion() {
    let prepared = prepare();
    let share = crate::crash::CrashShare::from_env();
    let mut states = 0;
    let mut is_selected = || {
        states += 1;
        share.includes(states)
    };
    let mut interleavings = 0;
    for first in TASKS {
        for second in TASKS.into_iter().filter(|second| *second != first) {
            let mut skipped = 0;
            while interleave(&prepared, [first, second], skipped, &mut is_selected) {
                skipped += 1;
            }
            interleavings += skipped;
        }
    }
    println!("{interleavings} interleavings with {states} crash states");
    assert!(interleavings > 500, "only {interleavings} interleavings");
}

#[test]
fn writes_continue_while_a_deletion_waits_for_the_block_of_a_flush() {
    let disk = prepare();
    let vfs = FaultVfs::new(disk.clone());
    let engine = world(&vfs).open();
    let (tell, told) = mpsc::channel();
    let is_first = AtomicBool::new(true);
    let observer = {
        let engine = engine.clone();
        move |operation, path: &Path| {
            if operation == Operation::Sync
                && path.iter().any(|part| part == "blocks")
                && is_first.swap(false, Relaxed)
            {
                let [deletion, write] = [Task::Deletion, Task::Write].map(|task| {
                    let running = Running::start(task, engine.clone(), disk.clone());
                    running.await_standstill();
                    running.thread
                });
                tell.send([deletion, write].map(|thread| (thread.is_finished(), thread))).unwrap();
            }
        }
    };
    vfs.observe(Some(Arc::new(observer)));

    Task::Flush.run(&engine).unwrap();
    vfs.observe(None);
    let [has_deleted, has_written] = told.try_recv().unwrap().map(|(is_finished, thread)| {
        thread.join().unwrap();
        is_finished
    });
    assert!(has_written && !has_deleted);
    let tasks = [Task::Flush, Task::Deletion, Task::Write];
    check(&engine, &tasks, &tasks, "a deletion and a write during a flush");
}

#[test]
fn writes_continue_while_a_deletion_searches_the_blocks() {
    let disk = prepare();
    let vfs = FaultVfs::new(disk.clone());
    let engine = world(&vfs).open();
    engine.describe(&[Metadata { family: "doomed".into(), ..Metadata::default() }], false).unwrap();
    let writes = Arc::new(Mutex::new(Vec::new()));
    let observer = {
        let engine = engine.clone();
        let writes = writes.clone();
        move |operation, path: &Path| {
            if operation == Operation::Read && path.iter().any(|part| part == "blocks") {
                let mut writes = writes.lock().unwrap();
                if writes.is_empty() {
                    let write = Running::start(Task::Write, engine.clone(), disk.clone());
                    write.await_standstill();
                    writes.push((write.thread.is_finished(), write.thread));
                }
            }
        }
    };
    vfs.observe(Some(Arc::new(observer)));

    Task::Deletion.run(&engine).unwrap();
    vfs.observe(None);
    let (has_written, write) = writes.lock().unwrap().pop().expect("the deletion reads a block");
    write.join().unwrap();
    assert!(has_written);
    assert_eq!(engine.metadata(None).unwrap(), []);
    let tasks = [Task::Deletion, Task::Write];
    check(&engine, &tasks, &tasks, "a write during the search of a deletion");
}
