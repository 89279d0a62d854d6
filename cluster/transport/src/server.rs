//! The server side: accepts connections, authenticates callers and passes frames to the [`Handler`].

use super::codec::Codec;
use super::frame::{self, Frame, RequestFrame, ResponseFrame, Status};
use super::handshake::{self, Identity, Refused};
use super::link::{CALL, FRAMES, JOIN};
use super::net::{self, Counted, Stream};
use super::peers::Table;
use super::tls::{self, Proof};
use super::{Bounds, Counters, Handler, Kind, Listener};
use crate::Refusal;
use bytes::Bytes;
use cluster_core::placement::NodeId;
use http::{Request as HttpRequest, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Status as GrpcStatus, Streaming};

/// Maximum number of concurrent streams per connection.
const STREAMS_MAX: u32 = 256;

/// Body bytes per semaphore permit. A request takes one permit, plus one for each full multiple of this size.
const PLACE_BYTES: usize = 64 << 10;
/// Maximum number of chunks of a streamed response that are queued for the network.
const CHUNKS_MAX: usize = 4;
/// Maximum time for which the beginning of a streamed response waits for its end. A quick response then takes one write,
/// and wakes its caller once. This is far below the delay after which a read is hedged.
const GATHER_MAX: Duration = Duration::from_millis(2);
/// Maximum number of (address, reason) pairs that are remembered so that each refusal is logged once.
const TOLD_MAX: usize = 1024;
/// Delay after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A server pings this many times less often than its caller. It only frees the connections of dead callers, and pings
/// are most of an idle node's traffic.
const PING_FACTOR: u32 = 10;

/// The server for connections from peers.
#[derive(Clone)]
pub(super) struct Server(Arc<Shared>);

struct Shared {
    identity: Arc<Identity>,
    table: Arc<Table>,
    bounds: Bounds,
    counters: Arc<Counters>,
    handler: Arc<dyn Handler>,
    told: Mutex<BTreeSet<(IpAddr, Refusal)>>,
    /// Whether the node has no cluster yet.
    waits: bool,
}

impl Server {
    pub fn new(
        identity: &Arc<Identity>,
        table: &Arc<Table>,
        bounds: Bounds,
        counters: &Arc<Counters>,
        handler: Arc<dyn Handler>,
    ) -> Server {
        Server(Arc::new(Shared {
            identity: identity.clone(),
            table: table.clone(),
            bounds,
            counters: counters.clone(),
            handler,
            told: Mutex::default(),
            waits: false,
        }))
    }

    /// Creates the server of a node that has no cluster yet. It rejects every request with that reason.
    pub fn waiting(identity: Arc<Identity>, bounds: Bounds) -> Server {
        let (events, _) = mpsc::unbounded_channel();
        Server(Arc::new(Shared {
            identity,
            table: Arc::new(Table::new(events)),
            bounds,
            counters: Arc::default(),
            handler: Arc::new(NoHandler),
            told: Mutex::default(),
            waits: true,
        }))
    }

    /// Accepts connections until the future is dropped, which also closes them.
    pub async fn run(self, listener: Listener) {
        let places = Arc::new(Semaphore::new(self.0.bounds.connections_max));
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                Some(_) = connections.join_next() => continue,
            };
            match accepted {
                Ok((stream, from)) => match places.clone().try_acquire_owned() {
                    Ok(place) => {
                        let server = self.clone();
                        connections.spawn(async move {
                            server.connection(stream, from.ip()).await;
                            drop(place);
                        });
                    }
                    Err(_) => {
                        let why = "the connection limit is reached".to_owned();
                        self.refuse(from.ip(), &Refused { reason: Refusal::Connections, why });
                    }
                },
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection from a peer");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Peeks at the first byte, and performs the TLS handshake if that byte starts one.
    async fn admit(&self, stream: TcpStream, from: IpAddr) -> Option<(Stream, Proof)> {
        let Shared { identity, counters, table, waits, .. } = &*self.0;
        let mut first = [0];
        stream.peek(&mut first).await.ok().filter(|read| *read > 0)?;
        let stream = Box::new(Counted::new(stream, counters.clone()));
        let Some(tls) = &identity.tls else { return Some((stream, Proof::Clear)) };
        if first != [tls::FIRST_BYTE] {
            return Some((stream, tls.proof_in_clear()));
        }
        let (stream, proof, wanted) = match tls.accept(stream, *waits).await {
            Ok(accepted) => accepted,
            Err(error) => {
                if error.kind() == std::io::ErrorKind::InvalidData {
                    self.refuse(from, &Refused::garbage());
                }
                return None;
            }
        };
        // A caller with a different token distrusts this node too, and never sends the headers that name its cluster.
        if let (Proof::Refused(Refused { reason: Refusal::Token, .. }), Some(wanted)) = (&proof, wanted)
            && wanted != identity.node
        {
            table.claimed(from, None, wanted);
        }
        Some((stream, proof))
    }

    async fn connection(self, stream: TcpStream, from: IpAddr) {
        let Shared { bounds, counters, .. } = &*self.0;
        let _opened = Opened::new(counters);
        // The peer must send its first request within the connect timeout.
        let deadline = Instant::now() + bounds.connect_timeout;
        let Ok(Some((stream, proof))) = timeout_at(deadline, self.admit(stream, from)).await else { return };
        if let Proof::Refused(refused) = &proof {
            self.refuse(from, refused);
        }
        let called = Arc::new(AtomicBool::new(false));
        let service = {
            let (server, called, proof) = (self.clone(), called.clone(), proof.clone());
            service_fn(move |request| {
                called.store(true, Ordering::Relaxed);
                let (server, proof) = (server.clone(), proof.clone());
                async move { Ok::<_, Infallible>(server.answer(from, proof, request).await) }
            })
        };
        let mut serving = std::pin::pin!(
            hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .initial_stream_window_size(net::STREAM_WINDOW)
                .initial_connection_window_size(net::CONNECTION_WINDOW)
                .max_frame_size(net::HTTP_FRAME)
                .max_header_list_size(net::HEADERS_MAX)
                .max_concurrent_streams(STREAMS_MAX)
                .keep_alive_interval(PING_FACTOR * bounds.ping_interval)
                .keep_alive_timeout(bounds.ping_timeout)
                .serve_connection(TokioIo::new(stream), service)
        );
        let ended = timeout_at(deadline, &mut serving).await;
        match (ended, called.load(Ordering::Relaxed), proof) {
            (Err(_), true, Proof::Certificate | Proof::Clear) => drop(serving.await),
            (Err(_) | Ok(Err(_)), false, Proof::Clear) => self.refuse(from, &Refused::garbage()),
            _ => {}
        }
    }

    /// Counts a refusal, and logs it the first time for each address and reason.
    fn refuse(&self, from: IpAddr, refused: &Refused) {
        self.0.counters.refused(refused.reason);
        let mut told = self.0.told.lock();
        if told.len() < TOLD_MAX && told.insert((from, refused.reason)) {
            let reason = refused.reason.as_str();
            match refused.reason {
                // A node that starts looks for each peer at its join addresses. Only it knows whether to warn.
                Refusal::Node => tracing::info!(%from, reason, why = %refused.why, "refused a peer"),
                _ => tracing::warn!(%from, reason, why = %refused.why, "refused a peer"),
            }
        }
    }

    fn refused(&self, from: IpAddr, refused: &Refused) -> Response<Body> {
        self.refuse(from, refused);
        refused.status().into_http()
    }

    async fn answer(self, from: IpAddr, proof: Proof, request: HttpRequest<Incoming>) -> Response<Body> {
        let identity = self.0.identity.clone();
        let token = match proof {
            Proof::Certificate => None,
            Proof::Clear => identity.token.as_ref(),
            Proof::Refused(refused) => return refused.status().into_http(),
        };
        let metadata = MetadataMap::from_headers(request.headers().clone());
        let longest = self.0.bounds.frame_bytes_max + frame::HEADER_BYTES_MAX;
        let path = request.uri().path();
        // The next two refusals are expected during startup, so they are neither counted nor logged.
        if path == JOIN && handshake::is_self(&identity, &metadata) {
            return handshake::itself().status().into_http();
        }
        if self.0.waits {
            return handshake::waits().status().into_http();
        }
        if path == JOIN {
            return match handshake::check_non_member(token, &metadata) {
                Err(refused) => self.refused(from, &refused),
                Ok(()) => {
                    let mut grpc = tonic::server::Grpc::new(Codec::<ResponseFrame, RequestFrame>::new())
                        .max_decoding_message_size(longest);
                    grpc.unary(Joining { server: self, from }, request).await
                }
            };
        }
        let node = match handshake::check(&identity, token, &*self.0.table, &metadata) {
            Err(refused) => {
                if let Some((cluster, node)) = handshake::claimed(&identity, &metadata) {
                    self.0.table.claimed(from, Some(cluster), node);
                }
                return self.refused(from, &refused);
            }
            Ok(node) => node,
        };
        let _in_clear = token.and(identity.tls.as_ref()).map(|tls| tls.note_clear(node));
        if path == FRAMES {
            self.0.table.called(node, from, handshake::address(&metadata));
        }
        let caller = Caller { server: self, from, node, _in_clear };
        let mut grpc = tonic::server::Grpc::new(Codec::<ResponseFrame, RequestFrame>::new())
            .max_decoding_message_size(longest);
        match path {
            FRAMES => grpc.streaming(Frames(caller), request).await,
            CALL => grpc.server_streaming(Call(caller), request).await,
            _ => GrpcStatus::unimplemented("unknown method of the node-to-node service").into_http(),
        }
    }
}

/// The handler of a node that has no cluster yet. Requests are rejected before they reach it.
struct NoHandler;

impl Handler for NoHandler {
    fn frame(&self, _: NodeId, _: Kind, _: Bytes, _: Duration, _: Option<Reply>) {}

    fn stream(&self, _: NodeId, _: Kind, _: Bytes, _: Duration, emit: Emitter) {
        emit.busy();
    }

    fn join(&self, _: IpAddr, _: Bytes, _: Duration, reply: Reply) {
        reply.busy();
    }
}

/// A guard that counts a connection as open until it is dropped.
struct Opened(Arc<Counters>);

impl Opened {
    fn new(counters: &Arc<Counters>) -> Opened {
        counters.opened();
        Opened(counters.clone())
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        self.0.closed();
    }
}

/// A member that has passed the handshake.
#[derive(Clone)]
struct Caller {
    server: Server,
    from: IpAddr,
    node: NodeId,
    /// While this is held, this node may connect to the caller without TLS.
    _in_clear: Option<Arc<()>>,
}

impl Caller {
    /// Records a refusal if the stream ended because of an invalid or oversized frame.
    fn malformed(&self, status: &GrpcStatus) {
        if matches!(status.code(), tonic::Code::InvalidArgument | tonic::Code::OutOfRange) {
            let why = format!("node {} sent an invalid frame: {}", self.node, status.message());
            self.server.refuse(self.from, &Refused { reason: Refusal::Malformed, why });
        }
    }
}

/// Queue of responses for the network. Each holds its request's permits, which are released when it is sent.
type Answers = mpsc::UnboundedSender<Result<(ResponseFrame, Option<OwnedSemaphorePermit>), GrpcStatus>>;

struct Frames(Caller);

impl tower_service::Service<tonic::Request<Streaming<RequestFrame>>> for Frames {
    type Response = tonic::Response<Sending>;
    type Error = GrpcStatus;
    type Future = Ready<Result<tonic::Response<Sending>, GrpcStatus>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), GrpcStatus>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: tonic::Request<Streaming<RequestFrame>>) -> Self::Future {
        let caller = self.0.clone();
        // The semaphore bounds this channel, because each response holds its request's permits until it is sent.
        let (answers, sending) = mpsc::unbounded_channel();
        let own = caller.server.0.identity.run;
        tokio::spawn(receive(caller, request.into_inner(), answers));
        let mut response = tonic::Response::new(Sending(sending));
        handshake::answer(own, response.metadata_mut());
        ready(Ok(response))
    }
}

/// Reads frames in order and dispatches them. Stops reading while the stream has too few free permits.
async fn receive(caller: Caller, mut frames: Streaming<RequestFrame>, answers: Answers) {
    let Shared { bounds, counters, handler, .. } = &*caller.server.0;
    let all = bounds.served_frames_max;
    let places = Arc::new(Semaphore::new(all));
    loop {
        let frame = tokio::select! {
            frame = frames.message() => frame,
            () = answers.closed() => return,
        };
        let frame = match frame {
            Ok(Some(frame)) => frame,
            Ok(None) => return,
            Err(status) => {
                caller.malformed(&status);
                // The stream ends even if the error cannot be delivered.
                let _ = answers.send(Err(status));
                return;
            }
        };
        counters.received(frame.kind, frame.wire_bytes());
        let timeout = Duration::from_millis(u64::from(frame.timeout_ms));
        let mut reply = None;
        if frame.id != 0 {
            let wanted = (1 + frame.body.len() / PLACE_BYTES).min(all);
            let wanted = u32::try_from(wanted).unwrap_or(u32::MAX);
            // The semaphore is never closed.
            let Ok(place) = places.clone().acquire_many_owned(wanted).await else { return };
            reply = Some(Reply {
                kind: frame.kind,
                counters: counters.clone(),
                to: Some(To::Stream { id: frame.id, answers: answers.clone(), place }),
            });
        }
        handler.frame(caller.node, frame.kind, frame.body, timeout, reply);
    }
}

/// The outgoing responses of one stream.
struct Sending(mpsc::UnboundedReceiver<Result<(ResponseFrame, Option<OwnedSemaphorePermit>), GrpcStatus>>);

impl tokio_stream::Stream for Sending {
    type Item = Result<ResponseFrame, GrpcStatus>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx).map(|next| next.map(|answer| answer.map(|(answer, _place)| answer)))
    }
}

/// A handle for sending the response to one request. Dropping it unused sends an error response.
#[must_use]
pub struct Reply {
    kind: Kind,
    counters: Arc<Counters>,
    to: Option<To>,
}

enum To {
    Stream { id: u64, answers: Answers, place: OwnedSemaphorePermit },
    Once(oneshot::Sender<ResponseFrame>),
}

impl Reply {
    pub fn send(mut self, body: impl Into<Bytes>) {
        self.finish(Status::Done, body.into());
    }

    /// Responds that this node is overloaded and the request had no effect.
    pub fn busy(mut self) {
        self.finish(Status::Busy, Bytes::new());
    }

    /// Responds with an error message.
    pub fn fail(mut self, why: impl Into<String>) {
        self.finish(Status::Failed, Bytes::from(why.into()));
    }

    fn finish(&mut self, status: Status, body: Bytes) {
        let Some(to) = self.to.take() else { return };
        let id = if let To::Stream { id, .. } = &to { *id } else { 0 };
        let answer = ResponseFrame { status, id, body };
        self.counters.sent(self.kind, answer.wire_bytes());
        // The caller may have disconnected.
        match to {
            To::Stream { answers, place, .. } => drop(answers.send(Ok((answer, Some(place))))),
            To::Once(once) => drop(once.send(answer)),
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.finish(
            Status::Failed,
            Bytes::from_static(b"the handler dropped the request without a response"),
        );
    }
}

struct Call(Caller);

impl tower_service::Service<tonic::Request<RequestFrame>> for Call {
    type Response = tonic::Response<Emitting>;
    type Error = GrpcStatus;
    type Future = Pin<Box<dyn Future<Output = Result<tonic::Response<Emitting>, GrpcStatus>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), GrpcStatus>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: tonic::Request<RequestFrame>) -> Self::Future {
        let Caller { server, node, .. } = &self.0;
        let Shared { counters, handler, .. } = &*server.0;
        let frame = request.into_inner();
        counters.received(frame.kind, frame.wire_bytes());
        let (chunks, emitting) = mpsc::channel(CHUNKS_MAX);
        let timeout = Duration::from_millis(u64::from(frame.timeout_ms));
        let (gathered, mut gathering) = mpsc::channel(1);
        let emit = Emitter {
            kind: frame.kind,
            counters: counters.clone(),
            chunks,
            gathered,
            deadline: Instant::now() + timeout,
            runtime: Handle::current(),
        };
        handler.stream(*node, frame.kind, frame.body, timeout, emit);
        Box::pin(async move {
            let _ = tokio::time::timeout(GATHER_MAX, gathering.recv()).await;
            Ok(tonic::Response::new(Emitting(emitting)))
        })
    }
}

/// The outgoing chunks of one streamed response.
struct Emitting(mpsc::Receiver<ResponseFrame>);

impl tokio_stream::Stream for Emitting {
    type Item = Result<ResponseFrame, GrpcStatus>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx).map(|next| next.map(Ok))
    }
}

/// The error for a streamed response whose caller has disconnected or timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the caller is gone")]
pub struct Stopped;

/// A handle for sending the chunks of a streamed response. Dropping it completes the response.
pub struct Emitter {
    kind: Kind,
    counters: Arc<Counters>,
    chunks: mpsc::Sender<ResponseFrame>,
    /// Ends the wait of [`GATHER_MAX`] when the queue is full, or by being dropped after `chunks`.
    gathered: mpsc::Sender<()>,
    /// The time at which the caller's timeout expires.
    deadline: Instant,
    runtime: Handle,
}

impl Emitter {
    /// Whether the chunk queue is full, so that the next chunk would block.
    pub fn is_full(&self) -> bool {
        self.chunks.capacity() == 0
    }

    /// Whether the caller has cancelled the request or disconnected.
    pub fn is_stopped(&self) -> bool {
        self.chunks.is_closed()
    }

    /// Returns a future that completes when the caller cancels, disconnects or times out. The response does not end
    /// while the future exists.
    pub fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let (chunks, deadline) = (self.chunks.clone(), self.deadline);
        async move { timeout_at(deadline, chunks.closed()).await.unwrap_or(()) }
    }

    fn answer(&self, status: Status, body: Bytes) -> ResponseFrame {
        let answer = ResponseFrame { status, id: 0, body };
        self.counters.sent(self.kind, answer.wire_bytes());
        answer
    }

    /// Queues a response frame. Waits for space only until the deadline, because a connected caller may stop reading.
    fn send(&self, answer: ResponseFrame) -> Result<(), Stopped> {
        let answer = match self.chunks.try_send(answer) {
            Ok(()) => return Ok(()),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(Stopped),
            Err(mpsc::error::TrySendError::Full(answer)) => answer,
        };
        let _ = self.gathered.try_send(());
        let sent = self.runtime.block_on(async { timeout_at(self.deadline, self.chunks.send(answer)).await });
        sent.ok().and_then(Result::ok).ok_or(Stopped)
    }

    /// Sends a chunk. Blocks while the queue is full, so it must not be called on a runtime thread.
    pub fn emit(&self, body: impl Into<Bytes>) -> Result<(), Stopped> {
        self.send(self.answer(Status::Done, body.into()))
    }

    /// Ends the response with an error message. May block, so it must not be called on a runtime thread.
    pub fn fail(self, why: impl Into<String>) {
        let _ = self.send(self.answer(Status::Failed, Bytes::from(why.into())));
    }

    /// Responds that this node is overloaded. Valid only before the first chunk.
    pub fn busy(self) {
        let _ = self.chunks.try_send(self.answer(Status::Busy, Bytes::new()));
    }
}

struct Joining {
    server: Server,
    from: IpAddr,
}

impl tower_service::Service<tonic::Request<RequestFrame>> for Joining {
    type Response = tonic::Response<ResponseFrame>;
    type Error = GrpcStatus;
    type Future = Pin<Box<dyn Future<Output = Result<tonic::Response<ResponseFrame>, GrpcStatus>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), GrpcStatus>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: tonic::Request<RequestFrame>) -> Self::Future {
        let Shared { counters, handler, .. } = &*self.server.0;
        let frame = request.into_inner();
        counters.received(frame.kind, frame.wire_bytes());
        let (once, answered) = oneshot::channel();
        let reply = Reply { kind: frame.kind, counters: counters.clone(), to: Some(To::Once(once)) };
        let timeout = Duration::from_millis(u64::from(frame.timeout_ms));
        handler.join(self.from, frame.body, timeout, reply);
        Box::pin(async move {
            let answer = answered.await.map_err(|_| GrpcStatus::aborted("it gave up"))?;
            Ok(tonic::Response::new(answer))
        })
    }
}
