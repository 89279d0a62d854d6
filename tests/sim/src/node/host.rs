//! The simulator's [`Performer`]. Tasks cannot access the world directly, so effects are queued until the task yields.

use super::calls::{Chunks, Target};
use super::{Act, Process, Timer, address};
use crate::capacity::Buffer;
use crate::checks::control::Observed;
use crate::network::Machine;
use crate::world::Out;
use bytes::Bytes;
use cluster_core::peer::{Error, Kind, PeerAddress, ProcessId};
use cluster_core::placement::NodeId;
use cluster_node::Port;
use cluster_node::performer::{EachChunk, Moment, PeerRequest, Pending, Performer, Thread, Work};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use tokio::sync::oneshot;

/// A shared handle through which tasks access their machine.
#[derive(Clone)]
pub struct Host(pub(super) Arc<Shared>);

#[derive(Default)]
pub(super) struct Shared {
    pub machine: Machine,
    pub now_ms: AtomicU64,
    pub acts: Mutex<VecDeque<Act>>,
    pub observed: Mutex<Observed>,
}

impl Host {
    pub fn machine(&self) -> Machine {
        self.0.machine
    }

    pub fn performer(&self) -> &(dyn Performer + 'static) {
        self
    }

    /// Queues `act` to run after the current task yields.
    pub fn later(&self, act: impl FnOnce(&mut Process, &mut Out<'_>) + Send + 'static) {
        self.0.acts.lock().push_back(Box::new(act));
    }

    pub fn note_full(&self, buffer: Buffer) {
        self.later(move |_, out| _ = out.env.filled.insert(buffer));
    }

    /// Like [`Host::later`], but waits for the result of `act`.
    pub async fn with<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Process, &mut Out<'_>) -> T + Send + 'static,
    ) -> T {
        let (done, result) = oneshot::channel();
        self.later(|process, out| drop(done.send(act(process, out))));
        result.await.expect("BUG: a task outlives its process")
    }

    fn call(
        &self,
        to: Target,
        kind: Kind,
        body: Bytes,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Chunks, Error>> + use<> {
        let (done, answer) = oneshot::channel();
        self.later(move |process, out| process.call(out, to, (kind, body), timeout_ms, done));
        async { answer.await.expect("BUG: a task outlives its process") }
    }
}

impl Performer for Host {
    fn now_ms(&self) -> u64 {
        self.0.now_ms.load(Relaxed)
    }

    fn wake_at(&self, at_ms: u64) -> Pending<()> {
        let (host, mut is_set) = (self.clone(), false);
        Box::pin(poll_fn(move |context| {
            let left_ms = at_ms.saturating_sub(host.now_ms());
            if left_ms > 0 && !std::mem::replace(&mut is_set, true) {
                let waker = context.waker().clone();
                host.later(move |_, out| out.timer(left_ms, Timer::Wake(waker)));
            }
            if left_ms > 0 { Poll::Pending } else { Poll::Ready(()) }
        }))
    }

    fn spawn(&self, task: Pending<()>) {
        self.later(|process, _| process.executor.spawn(task));
    }

    fn work(&self, thread: Thread, work: Work) {
        self.later(move |process, out| process.work(out, thread, work));
    }

    fn complete(&self, future: std::pin::Pin<&mut dyn Future<Output = ()>>) {
        super::thread::complete(future);
    }

    fn read_executor(&self) -> Box<dyn cluster_replication::read::Executor> {
        Box::new(super::read::ReadExecutor::new(self))
    }

    fn address(&self) -> String {
        address(self.0.machine)
    }

    /// Does nothing, since a simulated process refuses all calls until `open` is called.
    fn wait(&self, _: ProcessId) {}

    fn open(&self, _: ProcessId, _: u128, _: String, _: Vec<String>, port: Port) {
        self.later(|process, _| process.calls.port = Some(port));
    }

    /// Does not refuse removed nodes. This models connections that were opened before the removal.
    fn set_peers(&self, peers: &BTreeMap<NodeId, PeerAddress>, _: &BTreeSet<NodeId>) {
        let peers = peers.iter().map(|(node, at)| (*node, super::machine_of(&at.address))).collect();
        self.later(|process, _| process.calls.peers = peers);
    }

    fn send(&self, to: NodeId, kind: Kind, body: Bytes) -> Result<(), Error> {
        self.later(move |process, out| _ = process.send(out, Target::Node(to), (kind, body), None));
        Ok(())
    }

    fn ask(&self, PeerRequest { to, kind, body, timeout_ms }: PeerRequest) -> Pending<Result<Bytes, Error>> {
        let chunks = self.call(Target::Node(to), kind, body, timeout_ms);
        Box::pin(async { Ok(chunks.await?.pop().unwrap_or_default()) })
    }

    fn stream(
        &self,
        PeerRequest { to, kind, body, timeout_ms }: PeerRequest,
        mut each: EachChunk,
    ) -> Pending<()> {
        let chunks = self.call(Target::Node(to), kind, body, timeout_ms);
        Box::pin(async move {
            let _ = match chunks.await {
                Ok(chunks) => chunks.into_iter().map(Ok).try_for_each(each),
                Err(error) => each(Err(error)),
            };
        })
    }

    fn ask_address(
        &self,
        address: String,
        _: ProcessId,
        body: Bytes,
        timeout_ms: u64,
    ) -> Pending<Result<Bytes, Error>> {
        let chunks = self.call(Target::Machine(super::machine_of(&address)), Kind::Control, body, timeout_ms);
        Box::pin(async { Ok(chunks.await?.pop().unwrap_or_default()) })
    }

    fn close(&self) -> Pending<()> {
        self.later(|process, _| process.calls.port = None);
        Box::pin(async {})
    }

    fn observe(&self, moment: Moment<'_>) {
        self.0.observed.lock().note(self, moment);
    }
}
