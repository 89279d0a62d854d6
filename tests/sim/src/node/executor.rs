//! A deterministic executor for the tasks of one process.

use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

/// Numbers of the woken tasks. The executor polls the lowest first, because tokio's `watch` wakes its receivers in
/// random order.
type Ready = Arc<Mutex<Vec<u64>>>;
type Task = Pin<Box<dyn Future<Output = ()>>>;

#[derive(Default)]
pub struct Executor {
    tasks: Vec<(u64, Task, Waker)>,
    ready: Ready,
    spawned: u64,
}

struct TaskWaker(u64, Ready);

impl Wake for TaskWaker {
    fn wake(self: Arc<TaskWaker>) {
        self.1.lock().push(self.0);
    }
}

impl Executor {
    pub fn spawn(&mut self, mut task: Task) {
        self.spawned += 1;
        let waker = Waker::from(Arc::new(TaskWaker(self.spawned, self.ready.clone())));
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.tasks.push((self.spawned, task, waker));
        }
    }

    /// Polls the oldest woken task. Returns `false` if no task was woken.
    pub fn poll_next(&mut self) -> bool {
        let mut ready = self.ready.lock();
        let Some(number) = ready.iter().min().copied() else { return false };
        ready.retain(|other| *other != number);
        drop(ready);
        if let Some(at) = self.tasks.iter().position(|(known, ..)| *known == number)
            && let (_, task, waker) = &mut self.tasks[at]
            && task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
        {
            drop(self.tasks.remove(at));
        }
        true
    }
}
