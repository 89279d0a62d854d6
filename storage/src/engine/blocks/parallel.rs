//! Spreads the flushes or merges of several shards over threads.

use crate::Result;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

/// Interval at which the caller asks whether the threads should go on.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs `work` on each item, and returns the results in any order. No further item is started after an error.
///
/// `work` gets a callback that follows `go_on`. New threads inherit the caller's priority. With one thread, the caller
/// does the work itself.
pub(in crate::engine) fn map<T: Sync, R: Send>(
    threads: usize,
    items: &[T],
    go_on: &mut dyn FnMut() -> bool,
    work: impl Fn(&T, &mut dyn FnMut() -> bool) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let threads = threads.min(items.len());
    if threads <= 1 {
        return items.iter().map(|item| work(item, go_on)).collect();
    }

    let next = AtomicUsize::new(0);
    let goes_on = AtomicBool::new(true);
    let take = || items.get(next.fetch_add(1, Relaxed));
    let run =
        |item| work(item, &mut || goes_on.load(Relaxed)).inspect_err(|_| next.store(items.len(), Relaxed));
    thread::scope(|scope| {
        let (running, ended) = channel::<()>();
        let start = |running| {
            scope.spawn(move || {
                let _running = running;
                Vec::from_iter(std::iter::from_fn(take).map(run))
            })
        };
        let workers = Vec::from_iter(std::iter::repeat_n(running, threads).map(start));
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            goes_on.fetch_and(go_on(), Relaxed);
        }
        workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic)))
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;

    #[test]
    fn threads_run_at_once_and_are_cancelled() {
        let all = Barrier::new(3);
        let results = map(3, &[1, 2, 3, 4, 5, 6], &mut || false, |item, go_on| {
            all.wait();
            while go_on() {
                thread::yield_now();
            }
            Ok(*item)
        });
        assert_eq!(results.unwrap().iter().sum::<i32>(), 21);
    }
}
