//! One lane to one peer: its send queue, pending requests and connection.
//!
//! ```text
//!   Connecting ──► Up ◄──► Reconnecting      while Connecting or Reconnecting, frames are queued;
//!        │         ▲            │            while Broken, sends fail immediately
//!        └─────► Broken ◄───────┘
//! ```
//!
//! A lost connection does not show that the peer is down: peers also drop the connections of a node that stalls. Reads
//! and writes, which are idempotent, therefore fail only if one immediate attempt to reconnect fails too.

use super::channel::{Channel, Connection, Dial, Unconnected};
use super::codec::Codec;
use super::frame::{Frame, RequestFrame, ResponseFrame, Status};
use super::handshake::{self, Identity, Known, Refused};
use super::peers::Table;
use super::{Bounds, Counters, Error, Event, Kind, Lane};
use crate::Refusal;
use bytes::Bytes;
use cluster_core::placement::NodeId;
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::error::Error as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Streaming;

pub(super) const FRAMES: &str = "/sarsen.Peer/Frames";
pub(super) const CALL: &str = "/sarsen.Peer/Call";
pub(super) const JOIN: &str = "/sarsen.Peer/Join";

/// Minimum lifetime of a connection that resets the reconnect backoff.
const GOOD: Duration = Duration::from_secs(1);

/// Time without a working connection before its cause is logged. A join or a restart of the peer is normally shorter.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// Part of the reconnect delay that an incoming connection from the peer cannot cut short.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// One lane to one peer.
pub(super) struct Link {
    node: NodeId,
    lane: Lane,
    bounds: Bounds,
    counters: Arc<Counters>,
    state: Mutex<State>,
    /// Notified when the phase changes, to wake streamed calls that wait for a connection.
    changed: Notify,
    /// Notified when the peer connects to this node.
    called: Notify,
}

#[derive(Default)]
struct State {
    phase: Phase,
    /// Generation of the connection that may drain the queue. The streams of older connections end.
    generation: u64,
    queue: VecDeque<RequestFrame>,
    queue_bytes: usize,
    waker: Option<Waker>,
    next_id: u64,
    waiting: BTreeMap<u64, Waiting>,
    /// The current connection, on which streamed calls open their own streams.
    channel: Option<Channel>,
}

struct Waiting {
    kind: Kind,
    /// The frame to send once more if the connection is lost.
    retry: Option<RequestFrame>,
    answer: oneshot::Sender<Result<Bytes, Error>>,
}

#[derive(Default)]
enum Phase {
    #[default]
    Connecting,
    Up,
    Reconnecting,
    Broken(String),
}

/// The parameters that a link needs to connect.
pub(super) struct LinkContext {
    pub identity: Arc<Identity>,
    pub table: Arc<Table>,
    /// The peer's address according to the replicated state.
    pub address: String,
    /// Fallback addresses to try while too few voters are connected.
    pub join: Arc<[String]>,
    pub seed: u64,
    pub events: mpsc::UnboundedSender<Event>,
}

impl Link {
    pub fn new(node: NodeId, lane: Lane, bounds: Bounds, counters: Arc<Counters>) -> Arc<Link> {
        Arc::new(Link {
            node,
            lane,
            bounds,
            counters,
            state: Mutex::default(),
            changed: Notify::new(),
            called: Notify::new(),
        })
    }

    /// Signals that the peer has connected to this node and is therefore up. This cuts the reconnect delay short.
    pub fn called(&self) {
        self.called.notify_one();
    }

    /// Whether the link has a connection with a completed handshake.
    pub fn is_up(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Up)
    }

    /// Whether the link's first connection attempt is still pending.
    pub fn is_untried(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Connecting)
    }

    /// Returns an upper bound on the time for which the link stays up after its peer has died.
    pub fn failure_timeout(&self) -> Duration {
        2 * self.bounds.ping_interval + self.bounds.ping_timeout
    }

    /// Returns the number of queued frames, their size in bytes, and the number of pending requests.
    pub fn depth(&self) -> (usize, usize, usize) {
        let state = self.state.lock();
        (state.queue.len(), state.queue_bytes, state.waiting.len())
    }

    /// Queues a one-way frame.
    pub fn send(&self, kind: Kind, body: Bytes) -> Result<(), Error> {
        self.enter(kind, 0, body, None).map(drop)
    }

    /// Queues a request with the timeout `within`. The frame is queued before this returns, which fixes its order.
    pub fn call(
        self: &Arc<Link>,
        kind: Kind,
        body: Bytes,
        within: Duration,
    ) -> impl Future<Output = Result<Bytes, Error>> + Send + use<> {
        let (answer, answered) = oneshot::channel();
        let entered = self.enter(kind, milliseconds(within), body, Some(answer));
        let deadline = Instant::now() + within;
        let forget = entered.map(|id| Forget(self.clone(), id));
        let node = self.node;
        async move {
            let forget = forget?;
            let result = match timeout_at(deadline, answered).await {
                Ok(Ok(result)) => result,
                Ok(Err(_)) => Err(Error::Lost(node)),
                Err(_) => Err(Error::Deadline(node)),
            };
            drop(forget);
            result
        }
    }

    fn enter(
        &self,
        kind: Kind,
        timeout_ms: u32,
        body: Bytes,
        answer: Option<oneshot::Sender<Result<Bytes, Error>>>,
    ) -> Result<u64, Error> {
        let node = self.node;
        let (got, max) = (body.len(), self.bounds.frame_bytes_max);
        if got > max {
            return Err(Error::TooLarge { got, max });
        }
        let mut state = self.state.lock();
        if let Phase::Broken(why) = &state.phase {
            return Err(Error::Unreachable { node, why: why.clone() });
        }
        let frames = state.queue.len().max(state.waiting.len());
        if frames >= self.bounds.queue_frames_max || state.queue_bytes + got > self.bounds.queue_bytes_max {
            return Err(Error::Busy(node));
        }
        let mut id = 0;
        if let Some(answer) = answer {
            state.next_id += 1;
            id = state.next_id;
            let retry =
                (self.lane == Lane::Write).then(|| RequestFrame { kind, id, timeout_ms, body: body.clone() });
            state.waiting.insert(id, Waiting { kind, retry, answer });
        }
        state.queue_bytes += got;
        state.queue.push_back(RequestFrame { kind, id, timeout_ms, body });
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(id)
    }

    /// Sends a request on a new stream and returns the streamed response.
    pub async fn stream(
        &self,
        identity: &Identity,
        kind: Kind,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Streaming<ResponseFrame>, Error> {
        let node = self.node;
        let (got, max) = (body.len(), self.bounds.frame_bytes_max);
        if got > max {
            return Err(Error::TooLarge { got, max });
        }
        let call = |channel: Channel| {
            let timeout_ms = milliseconds(deadline.saturating_duration_since(Instant::now()));
            let frame = RequestFrame { kind, id: 0, timeout_ms, body: body.clone() };
            self.counters.sent(kind, frame.wire_bytes());
            let mut request = tonic::Request::new(frame);
            handshake::greet(identity, channel.token.as_ref(), node, request.metadata_mut());
            let mut client = channel.client(&self.bounds);
            async move {
                client.ready().await.map_err(|error| tonic::Status::from_error(error.into()))?;
                client.server_streaming(request, PathAndQuery::from_static(CALL), Codec::new()).await
            }
        };
        let calling = async {
            let (generation, channel) = self.channel_after(0).await?;
            let mut response = call(channel).await;
            // A status has a source only if it comes from the connection, not from the peer.
            if response.as_ref().is_err_and(|status| status.source().is_some())
                && let Ok(Ok((_, channel))) =
                    timeout(self.bounds.connect_timeout, self.channel_after(generation)).await
            {
                response = call(channel).await;
            }
            response.map(tonic::Response::into_inner).map_err(|status| self.error(&status))
        };
        timeout_at(deadline, calling).await.map_err(|_| Error::Deadline(node))?
    }

    /// Waits for a connection that is newer than `generation`, and returns it with its generation.
    async fn channel_after(&self, generation: u64) -> Result<(u64, Channel), Error> {
        loop {
            let changed = self.changed.notified();
            {
                let state = self.state.lock();
                if let Phase::Broken(why) = &state.phase {
                    return Err(Error::Unreachable { node: self.node, why: why.clone() });
                }
                if let Some(channel) = state.channel.as_ref().filter(|_| state.generation > generation) {
                    return Ok((state.generation, channel.clone()));
                }
            }
            changed.await;
        }
    }

    pub fn received(&self, kind: Kind, bytes: usize) {
        self.counters.received(kind, bytes);
    }

    /// Converts a gRPC status from the peer or the connection into a transport error.
    pub fn error(&self, status: &tonic::Status) -> Error {
        let (node, why) = (self.node, status.message().to_owned());
        match status.code() {
            tonic::Code::ResourceExhausted => Error::PeerBusy(node),
            tonic::Code::Unavailable | tonic::Code::Unknown | tonic::Code::Cancelled => Error::Lost(node),
            _ => Error::Failed { node, why },
        }
    }

    /// Keeps the link connected, reconnecting with exponential backoff. Never returns.
    pub async fn keep(self: Arc<Link>, way: LinkContext) {
        let mut rng = way.seed ^ self.node.0 as u64 ^ (self.lane as u64) << 32;
        let (first, longest) = self.bounds.backoff;
        let mut pause = first;
        let mut told = String::new();
        let mut tries = 0;
        let mut worked_at = Instant::now();
        let mut warned = String::new();
        let mut is_retry = false;
        loop {
            let mut addresses = way.table.addresses(self.node, &way.join);
            let address = match addresses.len() {
                0 => way.address.clone(),
                count => addresses.swap_remove(tries % count),
            };
            self.counters.connecting();
            let within = if is_retry { self.bounds.connect_timeout } else { self.bounds.open_timeout() };
            let opened = timeout(within, self.open(&way, &address)).await;
            let began = Instant::now();
            let (why, refused) = match opened {
                Ok(Ok((answers, _connection))) => {
                    told.clear();
                    match self.lane {
                        Lane::Write => drop(way.events.send(Event::Connected(self.node))),
                        _ => self.tell(&way, Event::Seen(self.node)),
                    }
                    self.receive(answers).await
                }
                Ok(Err(failed)) => failed,
                Err(_) => (format!("{address} did not answer within {} s", within.as_secs_f64()), None),
            };
            is_retry = self.is_up() && refused.is_none() && (!is_retry || began.elapsed() > GOOD);
            if began.elapsed() <= GOOD {
                tries += 1;
            } else {
                (worked_at, warned) = (Instant::now(), String::new());
            }
            // Another node may listen at a fallback address. Report a failure there only if the peer itself refused.
            let elsewhere = |refused: &Refused| matches!(refused.reason, Refusal::Node | Refusal::Cluster);
            let counts =
                address == way.address || refused.as_ref().is_some_and(|refused| !elsewhere(refused));
            let is_lasting =
                worked_at.elapsed() >= WARN_AFTER || refused.as_ref().is_some_and(is_misconfiguration);
            // All lanes to a peer tend to fail together, so only the control lane logs a warning.
            if self.lane == Lane::Control && counts && is_lasting && warned != why {
                tracing::warn!(node = %self.node, %address, %why, "no connection to a peer");
                warned.clone_from(&why);
            }
            if told != why && counts {
                tracing::debug!(node = %self.node, lane = ?self.lane, %why, "no connection to a peer");
                self.tell(
                    &way,
                    match refused {
                        Some(Refused { reason, why }) => Event::Refused { by: self.node, reason, why },
                        None => Event::Lost(self.node),
                    },
                );
                told.clone_from(&why);
            }
            pause = if began.elapsed() > GOOD { first } else { (pause * 2).min(longest) };
            if is_retry {
                self.disconnect(Phase::Reconnecting);
                continue;
            }
            // A failure at a fallback address says nothing about this peer.
            self.down(if counts || told.is_empty() { why } else { told.clone() });
            // Jitter of 50 to 100 % of the backoff keeps peers from reconnecting in lockstep.
            let pausing = pause / 2 + pause.mul_f64(draw(&mut rng) / 2.0);
            tokio::time::sleep(pausing.min(PAUSE_MIN)).await;
            tokio::select! {
                () = tokio::time::sleep(pausing.saturating_sub(PAUSE_MIN)) => {}
                () = self.called.notified() => pause = first,
            }
        }
    }

    fn tell(&self, way: &LinkContext, event: Event) {
        if self.lane == Lane::Control {
            // The receiver is dropped when the node stops.
            let _ = way.events.send(event);
        }
    }

    async fn open(
        self: &Arc<Link>,
        way: &LinkContext,
        address: &str,
    ) -> Result<(Streaming<ResponseFrame>, Connection), Unconnected> {
        let failed = |why: String| (format!("{address}: {why}"), None);
        let Identity { token, tls, .. } = &*way.identity;
        let dial = Dial { address, peer: Some(self.node), token: token.as_ref(), tls: tls.as_deref() };
        let opened = Channel::open(dial, &self.bounds, &self.counters).await;
        let (channel, connection) =
            opened.map_err(|(why, refused)| (format!("{address}: {why}"), refused))?;
        let generation = {
            let mut state = self.state.lock();
            state.generation += 1;
            state.generation
        };
        let mut request = tonic::Request::new(Outgoing { link: self.clone(), generation });
        handshake::greet(&way.identity, channel.token.as_ref(), self.node, request.metadata_mut());
        let mut client = channel.client(&self.bounds);
        client.ready().await.map_err(|error| failed(error.to_string()))?;
        let answers = client
            .streaming(
                request,
                PathAndQuery::from_static(FRAMES),
                Codec::<RequestFrame, ResponseFrame>::new(),
            )
            .await
            .map_err(|status| (format!("{address}: {}", status.message()), Refused::of(&status)))?;
        let run = handshake::answered(answers.metadata()).map_err(failed)?;
        // Check the server's start count too: a node on a stale data directory may serve before it learns that.
        way.table.meet(self.node, run).map_err(|refused| failed(refused.why))?;
        let answers = answers.into_inner();
        let mut state = self.state.lock();
        state.phase = Phase::Up;
        state.channel = Some(channel);
        self.changed.notify_waiters();
        Ok((answers, connection))
    }

    /// Dispatches responses to the pending requests until the connection ends.
    async fn receive(&self, mut answers: Streaming<ResponseFrame>) -> Unconnected {
        loop {
            let answer = match answers.message().await {
                Ok(Some(answer)) => answer,
                Ok(None) => return ("the peer ended the connection".to_owned(), None),
                Err(status) => {
                    let why = format!("the connection was lost: {}", status.message());
                    return (why, Refused::of(&status));
                }
            };
            let bytes = answer.wire_bytes();
            // A missing entry means that the request timed out or was cancelled.
            let Some(waiting) = self.state.lock().waiting.remove(&answer.id) else { continue };
            self.counters.received(waiting.kind, bytes);
            let _ = waiting.answer.send(outcome(self.node, answer));
        }
    }

    /// Marks the link as broken and fails all pending requests.
    pub fn down(&self, why: String) {
        self.disconnect(Phase::Broken(why));
    }

    /// Enters `phase`, and either fails each pending request or queues it again, in the original order. Also ends the
    /// outgoing stream, which would otherwise keep the connection open.
    fn disconnect(&self, phase: Phase) {
        let state = &mut *self.state.lock();
        state.generation += 1;
        state.channel = None;
        state.queue.clear();
        // Dropping a pending request gives its caller `Error::Lost`.
        state.waiting.retain(|_, waiting| {
            let retry = waiting.retry.take().filter(|_| matches!(phase, Phase::Reconnecting));
            retry.map(|frame| state.queue.push_back(frame)).is_some()
        });
        state.queue_bytes = state.queue.iter().map(|frame| frame.body.len()).sum();
        state.phase = phase;
        if let Some(sender) = state.waker.take() {
            sender.wake();
        }
        self.changed.notify_waiters();
    }
}

/// Returns whether a refusal lasts until a user changes the settings or certificates of a node.
fn is_misconfiguration(refused: &Refused) -> bool {
    matches!(
        refused.reason,
        Refusal::Token | Refusal::Version | Refusal::Certificate | Refusal::Expired | Refusal::Unencrypted
    )
}

/// Converts a response frame into the caller's result.
pub(super) fn outcome(node: NodeId, answer: ResponseFrame) -> Result<Bytes, Error> {
    match answer.status {
        Status::Done => Ok(answer.body),
        Status::Busy => Err(Error::PeerBusy(node)),
        Status::Failed => {
            Err(Error::Failed { node, why: String::from_utf8_lossy(&answer.body).into_owned() })
        }
    }
}

fn milliseconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX).max(1)
}

/// Returns a pseudorandom number in `[0, 1)`, using splitmix64 (Steele, Lea and Flood 2014).
fn draw(rng: &mut u64) -> f64 {
    *rng = rng.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (*rng ^ (*rng >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((z ^ (z >> 31)) >> 11) as f64 / (1u64 << 53) as f64
}

/// A guard that unregisters a pending request when dropped. If the frame is still queued, it is then not sent.
struct Forget(Arc<Link>, u64);

impl Drop for Forget {
    fn drop(&mut self) {
        self.0.state.lock().waiting.remove(&self.1);
    }
}

/// The outgoing stream of one connection, which drains the link's queue.
struct Outgoing {
    link: Arc<Link>,
    generation: u64,
}

impl tokio_stream::Stream for Outgoing {
    type Item = RequestFrame;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<RequestFrame>> {
        let mut state = self.link.state.lock();
        if state.generation != self.generation {
            return Poll::Ready(None);
        }
        while let Some(frame) = state.queue.pop_front() {
            state.queue_bytes -= frame.body.len();
            if frame.id == 0 || state.waiting.contains_key(&frame.id) {
                self.link.counters.sent(frame.kind, frame.wire_bytes());
                return Poll::Ready(Some(frame));
            }
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}
