//! Tasks, timeouts and blocking work, built on any [`Performer`].

use super::Error;
use super::performer::{Pending, Performer, Thread};
use tokio::sync::oneshot;

/// A task handle that cancels the task when dropped.
pub struct Task {
    alive: oneshot::Sender<()>,
}

impl Task {
    pub fn is_finished(&self) -> bool {
        self.alive.is_closed()
    }
}

impl dyn Performer {
    /// Spawns a task that runs until it completes or its handle is dropped.
    pub fn task(&self, task: impl Future<Output = ()> + Send + 'static) -> Task {
        let (alive, dropped) = oneshot::channel();
        self.spawn(Box::pin(async {
            tokio::select! { biased;
                _ = dropped => {}
                () = task => {}
            }
        }));
        Task { alive }
    }

    /// Returns a future that completes after `ms` milliseconds.
    pub fn pause(&self, ms: u64) -> Pending<()> {
        self.wake_at(self.now_ms().saturating_add(ms))
    }

    /// Returns the future's output, or `None` if it takes longer than `ms` milliseconds.
    pub async fn within<T>(&self, ms: u64, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! { biased;
            result = future => Some(result),
            () = self.pause(ms) => None,
        }
    }

    /// Blocks the calling work until `future` completes, and returns its output.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut output = None;
        self.complete(std::pin::pin!(async { output = Some(future.await) }));
        output.expect("BUG: a future was not completed")
    }

    /// Queues blocking work immediately, and returns a future for its result.
    ///
    /// # Errors
    /// Fails if the work panics, or if the node stops before it runs.
    pub fn run<T, F>(&self, thread: Thread, work: F) -> impl Future<Output = Result<T, Error>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let (done, result) = oneshot::channel();
        self.work(thread, Box::new(move || drop(done.send(work()))));
        async { result.await.map_err(|_| Error::Stopped) }
    }
}
