//! Detects whether the node has more work than its CPUs can do.
//!
//! A thread sleeps, and then sets a timer on the runtime. If both are late, the process was not running: it was stopped,
//! or its machine is swapping. If only the timer is late, it has waited behind the node's own work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Weak, mpsc};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// Interval between measurements.
const INTERVAL: Duration = Duration::from_millis(500);
/// Weight of the previous average against a new measurement. The average covers the pings behind a verdict.
const HISTORY: u32 = 31;
/// Average delay of a timer from which the runtime has a backlog. An idle runtime takes 2 ms.
const BACKLOG_MIN: Duration = Duration::from_millis(10);
/// Average delay of the thread from which the process is being paused. A CPU limit throttles for less than this.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Moving averages of the two delays.
#[derive(Default)]
struct Delays {
    thread: Duration,
    timer: Duration,
}

impl Delays {
    fn record(&mut self, thread: Duration, timer: Duration) {
        let average = |before: Duration, now: Duration| (before * HISTORY + now) / (HISTORY + 1);
        *self = Delays { thread: average(self.thread, thread), timer: average(self.timer, timer) };
    }

    fn is_overloaded(&self) -> bool {
        self.timer >= BACKLOG_MIN && self.thread < PAUSE_MIN
    }
}

/// Updates `is_overloaded` until it is dropped or the runtime shuts down. Blocks.
pub(super) fn watch(tokio: &Handle, is_overloaded: &Weak<AtomicBool>) {
    let mut delays = Delays::default();
    loop {
        let due = Instant::now() + INTERVAL;
        std::thread::park_timeout(INTERVAL);
        let woken = Instant::now();
        let (fire, fired) = mpsc::sync_channel(1);
        tokio.spawn(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            fire.send(())
        });
        let (Ok(()), Some(flag)) = (fired.recv(), is_overloaded.upgrade()) else { return };
        delays.record(woken.saturating_duration_since(due), woken.elapsed());
        flag.store(delays.is_overloaded(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_in_a_running_process_is_overload() {
        let is_overloaded = |thread_ms, timer_ms| {
            let mut delays = Delays::default();
            (0..20).for_each(|_| {
                delays.record(Duration::from_millis(thread_ms), Duration::from_millis(timer_ms))
            });
            delays.is_overloaded()
        };
        assert!(is_overloaded(1, 80));
        assert!(is_overloaded(45, 300), "throttled by a CPU limit");
        assert!(!is_overloaded(0, 2), "idle, perhaps behind a slow network");
        assert!(!is_overloaded(450, 900), "paused, with a backlog as a result");
    }
}
