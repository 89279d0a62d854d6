//! Runs the tasks of one process in an order that depends on nothing but the seed.

use cluster::node::performer::Pending;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

/// The tasks that were woken. It is sorted, since tokio's `watch` wakes its receivers in a random order.
type Ready = Arc<Mutex<BTreeSet<u64>>>;

#[derive(Default)]
pub struct Executor {
    tasks: BTreeMap<u64, (Pending<()>, Waker)>,
    ready: Ready,
    spawned: u64,
}

struct Bell(u64, Ready);

impl Wake for Bell {
    fn wake(self: Arc<Bell>) {
        self.1.lock().insert(self.0);
    }
}

impl Executor {
    pub fn spawn(&mut self, mut task: Pending<()>) {
        self.spawned += 1;
        let waker = Waker::from(Arc::new(Bell(self.spawned, self.ready.clone())));
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.tasks.insert(self.spawned, (task, waker));
        }
    }

    /// Polls the oldest task that was woken. Whether there was one.
    pub fn poll_next(&mut self) -> bool {
        let Some(number) = self.ready.lock().pop_first() else { return false };
        if let Some((task, waker)) = self.tasks.get_mut(&number)
            && task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
        {
            self.tasks.remove(&number);
        }
        true
    }
}
