//! Tasks, time-outs and blocking work, on top of any [`Performer`].

use super::Error;
use super::performer::{Pending, Performer, Thread};
use tokio::sync::oneshot;

/// A task that ends when this is dropped.
pub struct Task {
    _alive: oneshot::Sender<()>,
}

impl dyn Performer {
    /// Runs a task until it is done or its handle is dropped.
    pub fn task(&self, task: impl Future<Output = ()> + Send + 'static) -> Task {
        let (_alive, dropped) = oneshot::channel();
        self.spawn(Box::pin(async {
            tokio::select! { biased;
                _ = dropped => {}
                () = task => {}
            }
        }));
        Task { _alive }
    }

    /// Resolves after a while.
    pub fn pause(&self, ms: u64) -> Pending<()> {
        self.wake_at(self.now_ms().saturating_add(ms))
    }

    /// The future's result, unless it takes longer than `ms`.
    pub async fn within<T>(&self, ms: u64, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! { biased;
            result = future => Some(result),
            () = self.pause(ms) => None,
        }
    }

    /// Queues work that may block, at once, and resolves with its result.
    ///
    /// # Errors
    /// When the work panics, or the node stops before it has run.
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
