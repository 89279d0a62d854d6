//! Ends a node whose shutdown waits for a stalled disk.
//!
//! A stalled disk can block every thread of the main runtime, so the watchdog has its own thread and signal listeners.
//! It never cuts short a shutdown whose disk works, such as a long flush.

use super::Signals;
use crate::{exit, stderr};
use cluster_core::stop::Reason;
use disk::timed::{CommitWatch, Timings};
use model::Replica;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between checks of the disk.
const INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Watchdog {
    pub cluster: Arc<cluster_node::Node>,
    pub engine: Arc<storage::Engine>,
    pub disk_timings: Arc<Timings>,
    pub shutdown_timeout: Duration,
}

impl Watchdog {
    /// Starts the thread, which runs until the process ends.
    pub fn start(self) -> std::io::Result<()> {
        let (tell, told) = std::sync::mpsc::channel();
        std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            let Err(error) = self.run(|| drop(tell.send(Ok(()))));
            let _ = tell.send(Err(error));
        })?;
        told.recv().expect("BUG: the watchdog has panicked")
    }

    /// Calls `listening` as soon as no signal can be missed.
    fn run(&self, listening: impl FnOnce()) -> std::io::Result<std::convert::Infallible> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let _context = runtime.enter();
        let signals = Signals::new()?;
        listening();

        runtime.block_on(self.await_stalled_shutdown(signals));
        stderr::print_last_line(
            "error: the disk is stalled, so the database could not be closed within `shutdown_timeout`; check the disk. \
             The next start recovers as after a crash",
        );
        // A stall may pass, so it does not get the exit code that asks for a replacement.
        std::process::exit(exit::code(Reason::Other).into())
    }

    async fn await_stalled_shutdown(&self, mut signals: Signals) {
        let started = Instant::now();
        let mut commits = CommitWatch::default();
        let mut stopping_since = None;
        loop {
            tokio::select! {
                () = sleep(INTERVAL) => {}
                () = signals.next(), if stopping_since.is_none() => stopping_since = Some(Instant::now()),
                _ = self.cluster.failed(), if stopping_since.is_none() => stopping_since = Some(Instant::now()),
            }

            let is_stalled = commits.is_stalled(started.elapsed(), self.engine.oldest_uncommitted())
                || self.disk_timings.is_hung();
            // Leave at least one interval for the exit itself.
            let is_due =
                stopping_since.is_some_and(|since| since.elapsed() + 2 * INTERVAL >= self.shutdown_timeout);
            if is_stalled && is_due {
                return;
            }
        }
    }
}
