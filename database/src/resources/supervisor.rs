//! Restarts background work after a panic, and reports that in the status.

use futures_util::FutureExt;
use model::Clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// Time for which a panic is reported. It exceeds the delay of the shipped alert.
const REPORTED_MS: u64 = 15 * 60_000;
/// Delay before the first restart. It doubles while the work keeps panicking.
const DELAY_MIN: Duration = Duration::from_millis(500);
const DELAY_MAX: Duration = Duration::from_secs(60);

pub struct Supervisor {
    clock: Clock,
    /// The running time of the last panic and the delay after it, by the name of the work.
    panics: Mutex<BTreeMap<&'static str, (u64, Duration)>>,
}

impl Supervisor {
    pub fn new(clock: Clock) -> Arc<Supervisor> {
        Arc::new(Supervisor { clock, panics: Mutex::default() })
    }

    /// Runs `work` until it ends without a panic. `sleep` provides the delay before a restart.
    pub async fn run<F: Future<Output = ()>, S: Future>(
        self: Arc<Self>,
        name: &'static str,
        sleep: impl Fn(Duration) -> S,
        mut work: impl FnMut() -> F,
    ) {
        while AssertUnwindSafe(work()).catch_unwind().await.is_err() {
            sleep(self.record(name)).await;
        }
    }

    /// Like [`Supervisor::run`], for work that blocks.
    pub fn run_blocking(&self, name: &'static str, sleep: impl Fn(Duration), mut work: impl FnMut()) {
        while catch_unwind(AssertUnwindSafe(&mut work)).is_err() {
            sleep(self.record(name));
        }
    }

    /// Runs `work` once. Returns `None` if it panics.
    pub(super) fn catch<T>(&self, name: &'static str, work: impl FnOnce() -> T) -> Option<T> {
        catch_unwind(AssertUnwindSafe(work)).map_err(|_| self.record(name)).ok()
    }

    /// Records a panic, and returns the delay before the restart.
    fn record(&self, name: &'static str) -> Duration {
        tracing::error!(work = name, "a background task panicked; restarting it after a delay");
        let now_ms = self.clock.running_ms();
        let mut panics = self.panics.lock();
        let recent = panics.get(name).filter(|(at_ms, _)| now_ms < at_ms + REPORTED_MS);
        let delay = recent.map_or(DELAY_MIN, |(_, delay)| DELAY_MAX.min(2 * *delay));
        panics.insert(name, (now_ms, delay));
        delay
    }

    /// Returns the text of the condition, if work has panicked recently.
    pub fn message(&self) -> Option<String> {
        let now_ms = self.clock.running_ms();
        let panics = self.panics.lock();
        let recent = panics.iter().filter(|(_, (at_ms, _))| now_ms < at_ms + REPORTED_MS);
        let names =
            recent.map(|(name, _)| format!("{name:?}")).reduce(|all, name| format!("{all}, {name}"))?;
        Some(format!(
            "background work panicked and was restarted ({names}); please report this bug with the log"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Timestamp;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    #[test]
    fn panics_restart_work_with_growing_delays_and_are_reported_for_a_while() {
        static NOW_MS: AtomicU64 = AtomicU64::new(0);
        let supervisor =
            Supervisor::new(Clock::new(Arc::new(|| Timestamp(0)), Arc::new(|| NOW_MS.load(Relaxed)), 0));
        let sleep = async |delay: Duration| NOW_MS.fetch_add(delay.as_millis() as u64, Relaxed);
        let starts = Mutex::new(Vec::new());
        let work = || async {
            starts.lock().push((NOW_MS.load(Relaxed), supervisor.message().is_some()));
            assert!(starts.lock().len() > 3, "planted");
        };
        supervisor.clone().run("loop", sleep, work).now_or_never().unwrap();
        assert_eq!(*starts.lock(), [(0, false), (500, true), (1500, true), (3500, true)]);
        assert_eq!(supervisor.catch("step", || panic!("planted")), None::<()>);
        assert!(supervisor.message().unwrap().contains(r#"("loop", "step")"#));
        NOW_MS.fetch_add(REPORTED_MS, Relaxed);
        assert_eq!(supervisor.message(), None);
    }
}
