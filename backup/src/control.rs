//! Lets the blocking work of a job wait: for futures, for its rate limit and between retries. Every wait ends when the job
//! is stopped.

use crate::{Error, Result};
use cluster_node::Node;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Initial and maximum delay before a retry.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Time for which an operation must have failed before that is reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// Maximum number of retries after access is denied, and the delay before each.
const DENIALS_MAX: u32 = 3;
const DENIAL_DELAY: Duration = Duration::from_secs(1);
/// Maximum length of a reported error, in bytes.
const TEXT_BYTES_MAX: usize = 1000;

/// Callback that publishes the error after which the work is trying again, or an empty text once it has succeeded.
pub(crate) type OnWait = Box<dyn Fn(String) + Send + Sync>;

pub(crate) struct Control {
    /// Provides time, tasks, files and randomness.
    pub node: Arc<Node>,
    stopped: watch::Receiver<bool>,
    /// 0 means no limit.
    bytes_per_second: u64,
    /// The time at which the bytes so far are paid for.
    paid_at: Mutex<Duration>,
    /// `None` for a request, which fails instead of trying again.
    on_wait: Option<OnWait>,
}

impl Control {
    /// Creates a control that stops when `stopped` becomes true or its sender is dropped.
    pub fn new(
        node: Arc<Node>,
        stopped: watch::Receiver<bool>,
        bytes_per_second: u64,
        on_wait: Option<OnWait>,
    ) -> Control {
        Control { node, stopped, bytes_per_second, paid_at: Mutex::default(), on_wait }
    }

    /// Returns the time of a monotonic clock.
    pub fn now(&self) -> Duration {
        self.node.performer().now()
    }

    pub fn check(&self) -> Result<()> {
        if *self.stopped.borrow() || self.stopped.has_changed().is_err() {
            Err(Error::STOPPED)
        } else {
            Ok(())
        }
    }

    pub fn wait<T>(&self, future: impl Future<Output = T>) -> Result<T> {
        let mut stopped = self.stopped.clone();
        self.node.performer().block_on(async {
            tokio::select! { biased;
                _ = stopped.wait_for(|stopped| *stopped) => Err(Error::STOPPED),
                output = future => Ok(output),
            }
        })
    }

    /// Runs cleanup in the background, even after a stop.
    pub fn detach(&self, future: impl Future<Output = ()> + Send + 'static) {
        self.node.performer().spawn(Box::pin(future));
    }

    pub fn pause(&self, duration: Duration) -> Result<()> {
        self.wait(self.node.performer().pause(duration.as_millis() as u64))
    }

    /// Waits until `bytes` more may be transferred.
    pub fn throttle(&self, bytes: usize) -> Result<()> {
        if self.bytes_per_second == 0 {
            return self.check();
        }
        let mut paid_at = self.paid_at.lock();
        let now = self.now();
        *paid_at = now.max(*paid_at) + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let delay = *paid_at - now;
        drop(paid_at);
        self.pause(delay)
    }

    /// Repeats `operation` while it fails with a temporary error.
    pub fn retry<T>(&self, mut operation: impl FnMut() -> Result<T>) -> Result<T> {
        let Some(on_wait) = &self.on_wait else { return operation() };
        let start = self.now();
        let mut delay = RETRY_MIN;
        let mut is_reported = false;
        let mut denials = 0;
        loop {
            match operation() {
                // Credentials are refused for a moment while they are renewed.
                Err(Error::Denied { .. }) if denials < DENIALS_MAX => {
                    denials += 1;
                    self.pause(DENIAL_DELAY)?;
                }
                Err(error) if error.is_temporary() => {
                    self.check()?;
                    // Messages vary in their timings, so a lasting failure is reported only at intervals.
                    if self.now() - start >= REPORT_AFTER && (!is_reported || delay == RETRY_MAX) {
                        on_wait(shorten(&error));
                        is_reported = true;
                    }
                    self.pause(delay)?;
                    delay = if delay == RETRY_MAX { RETRY_MIN * 10 } else { RETRY_MAX.min(delay * 2) };
                }
                result => {
                    if is_reported {
                        on_wait(String::new());
                    }
                    return result;
                }
            }
        }
    }
}

/// Returns the message of an error, cut to a length that suits the control plane.
pub(crate) fn shorten(error: &impl ToString) -> String {
    let mut text = error.to_string();
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}
