//! The simulated runtime of a node: a process with tasks, threads and connections in simulated time. It only executes
//! effects and contains no cluster logic.

mod calls;
mod executor;
mod host;
mod read;
mod thread;

pub use calls::Packet;
pub use host::Host;
pub use thread::blocking;

use super::availability::Part;
use super::network::Machine;
use super::program::Program;
use super::world::Out;
use crate::random::Random;
use calls::Calls;
use cluster_core::placement::NodeId;
use cluster_node::performer::{Thread, Work};
use disk::timed::{Access, Timings};
use executor::Executor;
use model::Replica;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

/// Percentage of work items that stall, each for up to `STALL_MS_MAX`.
const STALLS: u64 = 10;
const STALL_MS_MAX: u64 = 300;
/// Interval at which a sync checks whether its disk still hangs.
const HUNG_POLL_MS: u64 = 1_000;

/// A deferred action with access to the process and the world.
type Act = Box<dyn FnOnce(&mut Process, &mut Out<'_>) + Send>;

/// The action to take when a timer fires.
pub enum Timer {
    /// Wakes a sleeping task.
    Wake(Waker),
    /// Times out the call with this number.
    Expire(u64),
    /// Runs the planned action with this number.
    Act(u64),
}

/// A running process.
pub struct Process {
    pub(super) program: Program,
    pub(super) host: Host,
    pub(super) disk_timings: Arc<Timings>,
    executor: Executor,
    calls: Calls,
    /// Delayed actions. They are stored here rather than in the schedule so that they are dropped with the process.
    planned: BTreeMap<u64, Act>,
    /// Work queues of the threads that run their work in order.
    queues: BTreeMap<Thread, VecDeque<Work>>,
    numbers: u64,
    pub(super) rng: Random,
}

/// Returns the `host:port` of a machine.
pub fn address(machine: Machine) -> String {
    format!("m{machine}:7421")
}

fn machine_of(address: &str) -> Machine {
    let number = address.trim_start_matches('m').trim_end_matches(":7421");
    number.parse().expect("BUG: an address that no machine has")
}

impl Process {
    /// Creates a process without tasks.
    pub(super) fn new(out: &Out<'_>, program: Program) -> Process {
        let host = Host(Arc::new(host::Shared { machine: out.me, ..host::Shared::default() }));
        let clock = host.clone();
        Process {
            program,
            host,
            disk_timings: Timings::new(move || clock.performer().now()),
            executor: Executor::default(),
            calls: Calls::default(),
            planned: BTreeMap::new(),
            queues: BTreeMap::new(),
            numbers: out.run << 32,
            rng: out.dice(4),
        }
    }

    /// Runs `act`, and then all tasks until none can make progress.
    pub fn turn(&mut self, out: &mut Out<'_>, act: impl FnOnce(&mut Process, &mut Out<'_>)) {
        self.host.0.now_ms.store(out.now_ms(), Relaxed);
        act(self, out);
        while self.stopped().is_none() {
            let next = self.host.0.acts.lock().pop_front();
            match next {
                Some(act) => act(self, out),
                None if self.executor.poll_next() => {}
                None => break,
            }
        }
        // The commit loop also syncs the records that no write waits for.
        if self.replica().is_some_and(|engine| engine.oldest_uncommitted().is_some()) {
            self.sync_soon(out);
        }
        out.env.trace.add_log(out.env.schedule.now_ms(), out.me);
        out.disk.settle(out.disk.position());
    }

    /// Returns whether the Raft log has no pending writes. A node acts on a commit index before that is synced.
    pub(crate) fn is_raft_log_synced(&self) -> bool {
        self.queues.get(&Thread::RaftLog).is_none_or(VecDeque::is_empty)
    }

    /// Starts a task. Unlike those of the node, it need not be `Send`.
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + 'static) {
        self.executor.spawn(Box::pin(task));
    }

    /// Handles a timer that has fired.
    pub fn ring(&mut self, out: &mut Out<'_>, timer: Timer) {
        match timer {
            Timer::Wake(waker) => waker.wake(),
            Timer::Expire(call) => self.expire(call, out.now_ms()),
            Timer::Act(number) => self.planned.remove(&number).expect("BUG: a timer rings twice")(self, out),
        }
    }

    /// Runs `act` after `delay_ms`, or immediately if the delay is zero.
    pub(super) fn after(
        &mut self,
        out: &mut Out<'_>,
        delay_ms: u64,
        act: impl FnOnce(&mut Process, &mut Out<'_>) + Send + 'static,
    ) {
        if delay_ms == 0 {
            return act(self, out);
        }
        let number = self.next_number();
        self.planned.insert(number, Box::new(act));
        out.timer(delay_ms, Timer::Act(number));
    }

    /// Returns a random delay before a thread's next step. Returns zero until the node id is known, because the
    /// simulator needs the id as soon as the process has started.
    pub(super) fn stall_ms(&mut self) -> u64 {
        if self.program.me.is_some() && self.rng.percent(STALLS) { self.rng.below(STALL_MS_MAX) } else { 0 }
    }

    fn work(&mut self, out: &mut Out<'_>, thread: Thread, work: Work) {
        if thread == Thread::Any {
            let delay_ms = self.stall_ms();
            return self.after(out, delay_ms, |process, _| process.spawn(blocking(work)));
        }
        self.queues.entry(thread).or_default().push_back(work);
        let run_next = move |process: &mut Process, _: &mut Out<'_>| {
            process.queues.get_mut(&thread).and_then(VecDeque::pop_front).expect("BUG: work runs twice")();
        };
        if thread == Thread::RaftLog {
            return self.after_sync(out, run_next);
        }
        let delay_ms = self.stall_ms();
        self.after(out, delay_ms, run_next);
    }

    /// Runs `act` after the duration of a sync, which the node measures.
    pub(super) fn after_sync(
        &mut self,
        out: &mut Out<'_>,
        act: impl FnOnce(&mut Process, &mut Out<'_>) + Send + 'static,
    ) {
        let begun = self.disk_timings.begin(Access::Sync);
        let act: Act = Box::new(|process, out| {
            process.disk_timings.end(begun);
            act(process, out);
        });

        let sync_ms = out.disk.sync_ms();
        if sync_ms > out.env.swarm.disk.sync_most_ms {
            for part in [Part::Copies(out.me), Part::Leader(out.me)] {
                out.env.failures.note(part, out.now_ms() + sync_ms);
            }
        }
        self.after(out, sync_ms, |process, out| process.unless_hung(out, act));
    }

    fn unless_hung(&mut self, out: &mut Out<'_>, act: Act) {
        match out.disk.is_hung {
            true => self.after(out, HUNG_POLL_MS, |process, out| process.unless_hung(out, act)),
            false => act(self, out),
        }
    }

    /// Kills the process. Pending writes reach the disk, but a following power loss may discard them.
    pub fn kill(mut self) {
        self.program.interrupt();
        std::mem::take(&mut self.queues).into_values().flatten().for_each(|work| work());
    }

    /// Returns the Raft voters known to this process, or `None` while it is joining.
    pub fn voters(&self) -> Option<BTreeSet<NodeId>> {
        self.host.0.observed.lock().voters.clone()
    }

    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }
}

impl Drop for Process {
    /// Breaks a reference cycle: queued actions hold the node, which holds the host, which holds the actions.
    fn drop(&mut self) {
        // Unwinding the threads may queue more actions.
        self.executor = Executor::default();
        let acts = std::mem::take(&mut *self.host.0.acts.lock());
        drop(acts);
    }
}
