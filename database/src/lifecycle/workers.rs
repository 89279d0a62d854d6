//! The engine's background threads: one commits the WAL, and one runs each [`Chore`].
//!
//! They run until the node stops. A panic during a commit or flush aborts the process ([`storage::critical`]). After
//! any other panic, the work is retried.

use super::Chore;
use crate::resources::{Environment, Supervisor};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::Duration;

pub struct Workers {
    engine: Arc<storage::Engine>,
    commit: std::thread::JoinHandle<()>,
    /// The thread of each chore. Dropping a sender stops its thread.
    background: [(std::thread::JoinHandle<()>, mpsc::Sender<()>); 5],
    /// Tells a running compaction to stop at the next series.
    is_stopping: Arc<AtomicBool>,
}

/// Nice value of a low-priority thread, which gives it about a tenth of a contended core.
const NICE: i32 = 10;

impl Workers {
    pub(crate) fn start(env: &Environment, chores: [Chore; 5]) -> Workers {
        let engine = &env.engine;
        let supervisor = &env.resources.supervisor;
        let committing = engine.clone();
        let commit = spawn("commit", move || {
            if let Err(error) = committing.commit_loop() {
                tracing::error!(%error, "the write-ahead log failed: writes are refused, reads continue; restart on a healthy disk");
            }
        });
        let is_stopping = Arc::new(AtomicBool::new(false));
        let background = chores.map(|chore| {
            let engine = engine.clone();
            let is_stopping = is_stopping.clone();
            every(supervisor, chore.interval, chore.name, move || {
                if chore.is_low_priority {
                    // On Linux this affects only the calling thread. If it is not permitted, work at normal priority.
                    let _ = rustix::process::setpriority_process(None, NICE);
                }
                (chore.work)(&engine, &mut || !is_stopping.load(Relaxed))
            })
        });
        Workers { engine: engine.clone(), commit, background, is_stopping }
    }

    /// Optionally flushes the head, stops the background threads, and then commits and closes the WAL. Blocks.
    pub fn stop(self, flush: bool) -> storage::Result<()> {
        if flush {
            flush_for_stop(&self.engine);
        }
        self.is_stopping.store(true, Relaxed);
        for (thread, keep) in self.background {
            drop(keep);
            let _ = thread.join();
        }
        let closed = self.engine.close();
        let _ = self.commit.join();
        closed
    }
}

/// Flushes the head to blocks. An error is logged and returned; it only makes the next start slower.
pub(crate) fn flush_for_stop(engine: &storage::Engine) -> Option<storage::Error> {
    let error = engine.flush_all().err()?;
    tracing::warn!(%error, "cannot flush samples from memory to blocks; the next start replays the write-ahead log");
    Some(error)
}

/// Spawns a thread that runs `work` every `interval` until the returned sender is dropped. Consecutive identical errors
/// are logged only once.
fn every(
    supervisor: &Arc<Supervisor>,
    interval: Duration,
    name: &'static str,
    mut work: impl FnMut() -> storage::Result<()> + Send + 'static,
) -> (std::thread::JoinHandle<()>, mpsc::Sender<()>) {
    let supervisor = supervisor.clone();
    let (keep, kept) = mpsc::channel();
    let thread = spawn(name, move || {
        let repeat = || {
            let mut before = None;
            while kept.recv_timeout(interval) == Err(mpsc::RecvTimeoutError::Timeout) {
                let failure = work().err().map(|error| error.to_string());
                if let Some(error) = failure.as_ref().filter(|_| failure != before) {
                    tracing::error!(%error, work = name, "a background task failed and will be retried");
                }
                before = failure;
            }
        };
        supervisor.run_blocking(name, |delay| _ = kept.recv_timeout(delay), repeat);
    });
    (thread, keep)
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> std::thread::JoinHandle<()> {
    std::thread::Builder::new().name(name.to_string()).spawn(work).expect("cannot spawn a thread")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_that_a_bug_stopped_begins_again() {
        let (tell, told) = mpsc::channel();
        let mut times = 0;
        let panicked =
            Supervisor::new(model::Clock::new(Arc::new(|| model::Timestamp(0)), Arc::new(|| 0), 0));
        let observed = panicked.clone();
        let (thread, keep) = every(&panicked, Duration::from_millis(1), "test", move || {
            times += 1;
            assert!(times != 2, "planted");
            let condition = observed.message();
            let _ = tell.send((times, condition.is_some_and(|text| text.contains("\"test\""))));
            Ok(())
        });
        assert_eq!(told.iter().take(3).collect::<Vec<_>>(), [(1, false), (3, true), (4, true)]);
        drop(keep);
        thread.join().unwrap();
    }
}
