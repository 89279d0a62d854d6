//! The pool of threads that all reads share. Starting a thread costs over a tenth of a small query.
//!
//! A job never waits for a thread, because a paused query keeps its threads. The gates bound their number.

use parking_lot::Mutex;
use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::Builder;

/// Maximum number of threads that wait for work.
const IDLE_MAX: usize = 64;

/// The most recently used thread is last.
static IDLE: Mutex<Vec<Helper>> = Mutex::new(Vec::new());

const NAME: &str = "read";

/// Returns whether the current thread belongs to the pool.
pub fn is_pooled() -> bool {
    std::thread::current().name() == Some(NAME)
}

type Job = Box<dyn FnOnce() + Send>;

/// A thread that runs one job at a time. It ends when this handle is dropped.
struct Helper {
    jobs: Sender<Job>,
    done: Receiver<()>,
}

impl Helper {
    fn start() -> Option<Helper> {
        let (jobs, queue) = channel::<Job>();
        let (report, done) = channel();
        let work = move || {
            queue.iter().try_for_each(|job| {
                job();
                report.send(())
            })
        };
        Builder::new().name(NAME.into()).spawn(work).ok().map(|_| Helper { jobs, done })
    }
}

/// Jobs that run on other threads. Dropping this waits for them, and panics if one has panicked.
#[derive(Default)]
pub struct Jobs(Vec<Helper>);

impl Jobs {
    /// Starts `job` on another thread, or runs it here if the operating system refuses a thread.
    pub fn start(&mut self, job: impl FnOnce() + Send + 'static) {
        let idle = IDLE.lock().pop();
        let Some(helper) = idle.or_else(Helper::start) else { return job() };
        helper.jobs.send(Box::new(job)).expect("BUG: an idle thread has ended");
        self.0.push(helper);
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        let started = self.0.len();
        self.0.retain(|helper| helper.done.recv().is_ok());
        let finished = self.0.len();
        let mut idle = IDLE.lock();
        let room = IDLE_MAX - idle.len();
        idle.extend(self.0.drain(..).take(room));
        drop(idle);
        assert!(finished == started || std::thread::panicking(), "BUG: a read has panicked");
    }
}

/// Splits `0..count` into `parts` contiguous ranges, runs them in parallel, and returns the results in order.
#[expect(unsafe_code, reason = "the standard library's scoped threads cannot be reused")]
pub fn in_parts<T: Send>(count: usize, parts: usize, run: impl Fn(Range<usize>) -> T + Sync) -> Vec<T> {
    let parts = parts.min(count).max(1);
    let results: Vec<Mutex<Option<T>>> = (0..parts).map(|_| Mutex::new(None)).collect();
    let run =
        |part: usize| *results[part].lock() = Some(run(count * part / parts..count * (part + 1) / parts));
    // SAFETY: only the jobs use the reference. `jobs` is dropped before all that it refers to, also after a panic, and
    // waits until each job has returned or unwound.
    let run =
        unsafe { std::mem::transmute::<&(dyn Fn(usize) + Sync), &'static (dyn Fn(usize) + Sync)>(&run) };
    let mut jobs = Jobs::default();
    (1..parts).for_each(|part| jobs.start(move || run(part)));
    run(0);
    drop(jobs);
    results.into_iter().filter_map(Mutex::into_inner).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;
    use std::sync::{Arc, Barrier};

    #[test]
    fn jobs_run_at_once_are_awaited_and_reuse_threads() {
        const COUNT: usize = 2;
        let (barrier, threads) = (Arc::new(Barrier::new(COUNT)), Arc::new(Mutex::new(Vec::new())));
        for round in 1..=100 {
            let mut jobs = Jobs::default();
            for _ in 0..COUNT {
                let (barrier, threads) = (barrier.clone(), threads.clone());
                jobs.start(move || {
                    barrier.wait();
                    threads.lock().push(std::thread::current().id());
                });
            }
            drop(jobs);
            assert_eq!(threads.lock().len(), round * COUNT);
        }
        // Other tests in the process may take idle threads, so some are new.
        assert!(threads.lock().iter().collect::<HashSet<_>>().len() < 100);
    }

    #[test]
    fn parts_cover_the_range_in_order() {
        assert_eq!(in_parts(10, 3, |part| part), [0..3, 3..6, 6..10]);
        assert_eq!(in_parts(0, 3, |part| part.len()), [0]);
    }

    #[test]
    fn a_panic_reaches_the_caller_and_spares_later_jobs() {
        assert!(std::panic::catch_unwind(|| Jobs::default().start(|| panic!("a bug"))).is_err());
        let (sender, ran) = channel();
        Jobs::default().start(move || sender.send(()).unwrap());
        assert!(ran.try_recv().is_ok());
    }
}
