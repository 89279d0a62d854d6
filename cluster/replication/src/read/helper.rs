//! Reusable threads for reads of the local replica. Starting a thread costs over a tenth of a small query.

use parking_lot::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::Builder;

/// Maximum number of threads that wait for work.
const IDLE_MAX: usize = 8;

/// The most recently used thread is last.
static IDLE: Mutex<Vec<Helper>> = Mutex::new(Vec::new());

type Job = Box<dyn FnOnce() + Send>;

/// A thread that runs one job at a time. It ends when this handle is dropped.
struct Helper {
    jobs: Sender<Job>,
    done: Receiver<()>,
}

impl Helper {
    fn start() -> Option<Helper> {
        let ((jobs, queue), (report, done)) = (channel::<Job>(), channel());
        let work = move || {
            queue.iter().try_for_each(|job| {
                job();
                report.send(())
            })
        };
        Builder::new().name("local-read".into()).spawn(work).ok().map(|_| Helper { jobs, done })
    }
}

/// Jobs that run on other threads. Dropping this waits for them, and panics if one has panicked.
#[derive(Default)]
pub(super) struct Jobs(Vec<Helper>);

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
        assert!(finished == started || std::thread::panicking(), "BUG: a local read has panicked");
    }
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
    fn a_panic_reaches_the_caller_and_spares_later_jobs() {
        assert!(std::panic::catch_unwind(|| Jobs::default().start(|| panic!("a bug"))).is_err());
        let (sender, ran) = channel();
        Jobs::default().start(move || sender.send(()).unwrap());
        assert!(ran.try_recv().is_ok());
    }
}
