//! The engine's background threads: WAL commit, maintenance (flushes and retention), compaction and scrubbing.
//!
//! They run until the node stops. A panic during a commit or flush aborts the process ([`storage::critical`]). After
//! any other panic, the work is retried.

use crate::app::App;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Interval between runs of each background task.
pub const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum factor by which the interval grows after consecutive panics.
const PAUSES_MAX: u32 = 120;

/// Handles to the background threads.
pub struct Workers {
    commit: std::thread::JoinHandle<()>,
    /// The maintenance, compaction and scrub threads. Dropping a sender stops its thread.
    background: [(std::thread::JoinHandle<()>, mpsc::Sender<()>); 3],
    /// Tells a running compaction to stop at the next series.
    is_ending: Arc<AtomicBool>,
}

/// Nice value of the compaction thread, which gives it about a tenth of a contended core.
const NICE: i32 = 10;

impl Workers {
    pub fn start(app: &Arc<App>, engine: &Arc<storage::Engine>) -> Workers {
        let committing = engine.clone();
        let commit = spawn("commit", move || {
            if let Err(error) = committing.commit_loop() {
                tracing::error!(%error, "the write-ahead log failed: writes are refused, reads go on; restart on a healthy disk");
            }
        });
        let (maintaining, node) = (engine.clone(), app.clone());
        let maintain = every(app, MAINTENANCE_INTERVAL, "maintain", move || {
            if let Some(db) = node.opened() {
                maintaining.keep_bytes(super::open::retention_bytes(&node.config, &db.cluster.view()));
            }
            let done = maintaining.maintain()?;
            if done != storage::Maintained::default() {
                tracing::info!(?done, "maintained");
            }
            Ok(())
        });
        let (compacting, is_ending) = (engine.clone(), Arc::new(AtomicBool::new(false)));
        let ends = is_ending.clone();
        let compact = every(app, MAINTENANCE_INTERVAL, "compact", move || {
            // On Linux this affects only the calling thread. If it is not permitted, compact at normal priority.
            let _ = rustix::process::setpriority_process(None, NICE);
            let done = compacting.compact(&mut || !ends.load(Relaxed))?;
            if done != storage::Compacted::default() {
                tracing::info!(?done, "merged blocks");
            }
            Ok(())
        });
        let scrubbing = engine.clone();
        let period_ms = i64::try_from(app.config.scrub_period.as_millis()).unwrap_or(i64::MAX);
        let scrub = every(app, MAINTENANCE_INTERVAL, "scrub", move || {
            let before = scrubbing.scrub_progress();
            let budget = storage::pace(crate::time::now(), period_ms, &before);
            if budget > 0 && scrubbing.scrub_step(budget)?.damaged > before.damaged {
                tracing::error!(
                    "damaged blocks were found on the disk; `sarsen status` names them, and what other copies have is fetched"
                );
            }
            Ok(())
        });
        Workers { commit, background: [maintain, compact, scrub], is_ending }
    }

    /// Stops the background threads, and then commits and closes the WAL.
    pub fn stop(self, engine: &storage::Engine) -> storage::Result<()> {
        self.is_ending.store(true, Relaxed);
        for (thread, keep) in self.background {
            drop(keep);
            let _ = thread.join();
        }
        let closed = engine.close();
        let _ = self.commit.join();
        closed
    }
}

/// Spawns a thread that runs `work` every `interval` until the returned sender is dropped. Consecutive identical errors
/// are logged only once.
fn every(
    app: &Arc<App>,
    interval: Duration,
    name: &'static str,
    mut work: impl FnMut() -> storage::Result<()> + Send + 'static,
) -> (std::thread::JoinHandle<()>, mpsc::Sender<()>) {
    let (app, (keep, kept)) = (app.clone(), mpsc::channel());
    let thread = spawn(name, move || {
        let (mut before, mut pauses) = (None, 1);
        while kept.recv_timeout(interval * pauses) == Err(mpsc::RecvTimeoutError::Timeout) {
            let Ok(outcome) = catch_unwind(AssertUnwindSafe(&mut work)) else {
                pauses = (pauses * 2).min(PAUSES_MAX);
                let seconds = (interval * pauses).as_secs_f64();
                tracing::error!(
                    work = name,
                    seconds,
                    "a bug stopped background work; it begins again after a pause"
                );
                app.panicked_work.lock().insert(name);
                continue;
            };
            pauses = 1;
            app.panicked_work.lock().remove(name);
            let failure = outcome.err().map(|error| error.to_string());
            if let Some(error) = failure.as_ref().filter(|_| failure != before) {
                tracing::error!(%error, work = name, "background work failed and is tried again");
            }
            before = failure;
        }
    });
    (thread, keep)
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> std::thread::JoinHandle<()> {
    std::thread::Builder::new().name(name.to_string()).spawn(work).expect("no thread can be started")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::{self, Condition};
    use crate::config::Config;

    #[test]
    fn work_that_a_bug_stopped_begins_again() {
        let (tell, told) = mpsc::channel();
        let mut times = 0;
        let app = Arc::new(App::new(Config::default()));
        let observed = app.clone();
        let (thread, keep) = every(&app, Duration::from_millis(1), "test", move || {
            times += 1;
            assert!(times != 2, "planted");
            let condition = conditions::now(&observed).remove(&Condition::WorkRestarted);
            let _ = tell.send((times, condition.is_some_and(|text| text.contains("\"test\""))));
            Ok(())
        });
        assert_eq!(told.iter().take(3).collect::<Vec<_>>(), [(1, false), (3, true), (4, false)]);
        drop(keep);
        thread.join().unwrap();
    }
}
