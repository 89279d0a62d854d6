//! The production [`Performer`], built on tokio, threads and the [`Transport`]. It makes no decisions.

mod handler;
mod load;
mod slots;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use cluster_core::peer::ProcessId;
use cluster_core::placement::NodeId;
use cluster_core::stop::Stop;
use cluster_node::performer::{EachChunk, PeerRequest, Pending, Performer, Thread, Work};
use cluster_node::{self as node, Directory, Options, Port, Starting};
use cluster_transport::tls::Tls;
use cluster_transport::{
    Bounds, Error, Identity, JoinIdentity, Kind, Listener, PeerAddress, Queues, Snapshot, Token, Transport,
    Waiting,
};
use handler::Calls;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

/// Starts a node on the current tokio runtime. See [`node::start`]. Without `tls`, connections are not encrypted.
///
/// # Errors
/// Fails like [`node::start`], and also if the token is invalid or the listen address cannot be bound.
pub async fn start(
    options: Options,
    tls: Option<Arc<Tls>>,
    vfs: Arc<dyn disk::Vfs>,
    existing: Option<Directory>,
) -> Result<Starting, node::Error> {
    let runtime = Runtime::bind(&options, tls).await?;
    node::start(options, vfs, existing, Arc::new(runtime)).await
}

/// Spawns a thread that executes work in order. It exits when the returned sender is dropped.
fn start_thread(name: &str) -> Result<mpsc::Sender<Work>, Stop> {
    let (sender, queue) = mpsc::channel::<Work>();
    let started =
        std::thread::Builder::new().name(name.into()).spawn(|| queue.into_iter().for_each(|work| work()));
    started
        .map(|_| sender)
        .map_err(|error| Stop::other(format!("the thread {name} cannot be started: {error}")))
}

struct Runtime {
    tokio: Handle,
    began: Instant,
    raft_log: mpsc::Sender<Work>,
    hints: mpsc::Sender<Work>,
    is_overloaded: Arc<AtomicBool>,
    bounds: Bounds,
    token: Option<Token>,
    tls: Option<Arc<Tls>>,
    address: String,
    /// The socket for connections from peers. `None` once the transport has taken it.
    listener: Mutex<Option<Listener>>,
    waiting: Mutex<Option<Waiting>>,
    transport: OnceLock<Arc<Transport>>,
}

impl Runtime {
    async fn bind(options: &Options, tls: Option<Arc<Tls>>) -> Result<Runtime, node::Error> {
        let listener = Listener::bind(&options.listen).await.map_err(|error| node::Error::Listen {
            address: options.listen.clone(),
            why: error.to_string(),
        })?;
        let invalid =
            || Stop::other("the join token must be 1 to 1024 visible ASCII characters without spaces");
        let is_overloaded = Arc::new(AtomicBool::new(false));
        let tokio = Handle::current();
        let flag = Arc::downgrade(&is_overloaded);
        // The thread has just started, so it accepts the work.
        let _ = start_thread("load")?.send(Box::new(move || load::watch(&tokio, &flag)));
        Ok(Runtime {
            is_overloaded,
            tokio: Handle::current(),
            began: Instant::now(),
            raft_log: start_thread("raft-log")?,
            hints: start_thread("hints")?,
            bounds: options.bounds,
            token: options.token.as_ref().map(|text| Token::new(text).ok_or_else(invalid)).transpose()?,
            tls,
            address: listener.address().to_string(),
            listener: Mutex::new(Some(listener)),
            waiting: Mutex::default(),
            transport: OnceLock::new(),
        })
    }

    fn join_identity(&self, ProcessId { node, run }: ProcessId) -> JoinIdentity {
        JoinIdentity { node, run, token: self.token.clone(), tls: self.tls.clone() }
    }

    fn transport(&self, node: NodeId) -> Result<&Arc<Transport>, Error> {
        self.transport
            .get()
            .ok_or_else(|| Error::Unreachable { node, why: "this node is starting".to_owned() })
    }

    fn chunks(
        &self,
        ask: PeerRequest,
    ) -> impl Future<Output = Result<cluster_transport::Chunks, Error>> + use<> {
        let transport = self.transport(ask.to).cloned();
        async move { transport?.stream(ask.to, ask.kind, ask.body, Duration::from_millis(ask.timeout_ms)).await }
    }
}

impl Performer for Runtime {
    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn wake_at(&self, at_ms: u64) -> Pending<()> {
        Box::pin(sleep_until(self.began + Duration::from_millis(at_ms)))
    }

    fn spawn(&self, task: Pending<()>) {
        self.tokio.spawn(task);
    }

    fn work(&self, thread: Thread, work: Work) {
        // A send fails only if the thread has panicked, which stops the node.
        match thread {
            Thread::Any => drop(self.tokio.spawn_blocking(work)),
            Thread::RaftLog => drop(self.raft_log.send(work)),
            Thread::Hints => drop(self.hints.send(work)),
        }
    }

    fn complete(&self, future: std::pin::Pin<&mut dyn Future<Output = ()>>) {
        self.tokio.block_on(future);
    }

    fn step_aside(&self) {
        slots::step_aside();
    }

    fn is_overloaded(&self) -> bool {
        self.is_overloaded.load(Ordering::Relaxed)
    }

    fn address(&self) -> String {
        self.address.clone()
    }

    fn wait(&self, me: ProcessId) {
        let listener = self.listener.lock().clone();
        *self.waiting.lock() =
            listener.map(|listener| Waiting::start(listener, self.join_identity(me), self.bounds));
    }

    fn open(&self, me: ProcessId, cluster: u128, address: String, join: Vec<String>, port: Port) {
        let listener = self.listener.lock().take().expect("BUG: the port is opened twice");
        self.waiting.lock().take();
        let JoinIdentity { node, run, token, tls } = self.join_identity(me);
        let identity = Identity { cluster, node, run, token, tls, address };
        let (seed, calls) = (identity.run.boot as u64, Arc::new(Calls::new(port.clone())));
        let (transport, mut noticed) = Transport::start(listener, identity, join, self.bounds, seed, calls);
        self.transport.get_or_init(|| transport);
        self.tokio.spawn(async move {
            while let Some(event) = noticed.recv().await {
                port.notice(event).await;
            }
        });
    }

    fn set_peers(&self, peers: &BTreeMap<NodeId, PeerAddress>, removed: &BTreeSet<NodeId>) {
        if let Some(transport) = self.transport.get() {
            transport.set_peers(peers, removed);
        }
    }

    fn send(&self, to: NodeId, kind: Kind, body: Bytes) -> Result<(), Error> {
        self.transport(to)?.send(to, kind, body)
    }

    fn ask(&self, ask: PeerRequest) -> Pending<Result<Bytes, Error>> {
        let (node, within) = (ask.to, Duration::from_millis(ask.timeout_ms));
        if ask.kind.is_streamed() {
            let (chunks, empty) =
                (self.chunks(ask), move || Err(Error::Failed { node, why: "nothing".to_owned() }));
            return Box::pin(async move { chunks.await?.next().await.unwrap_or_else(empty) });
        }
        let reply = self.transport(node).map(|transport| transport.call(node, ask.kind, ask.body, within));
        Box::pin(async { reply?.await })
    }

    fn stream(&self, ask: PeerRequest, mut each: EachChunk) -> Pending<()> {
        let chunks = self.chunks(ask);
        Box::pin(async move {
            match chunks.await {
                Ok(mut chunks) => while chunks.next().await.is_some_and(|chunk| each(chunk).is_continue()) {},
                Err(error) => _ = each(Err(error)),
            }
        })
    }

    fn ask_address(
        &self,
        address: String,
        me: ProcessId,
        body: Bytes,
        timeout_ms: u64,
    ) -> Pending<Result<Bytes, Error>> {
        let (me, bounds, within) = (self.join_identity(me), self.bounds, Duration::from_millis(timeout_ms));
        Box::pin(async move { cluster_transport::join(&address, &me, body, &bounds, within).await })
    }

    fn close(&self) -> Pending<()> {
        let transport = self.transport.get().cloned();
        Box::pin(async {
            if let Some(transport) = transport {
                transport.stop().await;
            }
        })
    }

    fn traffic(&self) -> (Snapshot, BTreeMap<NodeId, Queues>) {
        self.transport
            .get()
            .map(|transport| (transport.counters().snapshot(), transport.queues()))
            .unwrap_or_default()
    }
}
