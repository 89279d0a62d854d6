//! The simulator's transport: packets between processes, and pending calls.

use super::{Process, Timer, address, blocking};
use crate::availability::Part;
use crate::capacity::Buffer;
use crate::checks::served::Served;
use crate::network::Machine;

use crate::world::Out;
use bytes::Bytes;
use cluster_core::peer::{Error, Event, Kind};
use cluster_core::placement::NodeId;
use cluster_node::{Declined, Port, Respond, Serving};
use cluster_replication::read::Question;
use std::collections::BTreeMap;
use std::fmt;
use tokio::sync::oneshot;

/// Silence after which a connection counts as broken. Models the pings of the real transport.
const BROKEN_MS: u64 = 7_000;

/// Maximum duration of a call. A real connection loses no message without breaking, which fails its calls.
const CALL_MS_MAX: u64 = 15_000;

/// The chunks of a response, in order.
pub type Chunks = Vec<Bytes>;

/// A message between processes.
#[derive(Clone)]
pub enum Packet {
    /// A request, or a one-way frame.
    Request {
        /// The sender and the intended receiver, or `None` if the sender addresses a machine, as when joining.
        between: Option<(NodeId, NodeId)>,
        /// The call number, or `None` for a one-way frame.
        call: Option<u64>,
        kind: Kind,
        body: Bytes,
    },
    /// A complete response.
    Reply { from: NodeId, call: u64, answer: Result<Chunks, Declined> },
    /// Connection refused: the intended node is not listening on that machine.
    Refused { call: u64 },
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sum = crc32fast::hash;
        match self {
            Packet::Request { call, kind, body, .. } => {
                write!(f, "{kind:?} {:x} {:08x}", call.unwrap_or(0), sum(body))
            }
            Packet::Reply { call, answer: Ok(chunks), .. } => {
                write!(f, "reply {call:x} {:08x}", sum(&chunks.concat()))
            }
            Packet::Reply { call, answer: Err(why), .. } => write!(f, "reply {call:x} {why:?}"),
            Packet::Refused { call } => write!(f, "refused {call:x}"),
        }
    }
}

/// The destination of a packet.
#[derive(Clone, Copy, PartialEq)]
pub enum Target {
    Node(NodeId),
    /// Any node that runs on the machine.
    Machine(Machine),
}

impl Target {
    fn error(self, why: &str) -> Error {
        match self {
            Target::Node(node) => Error::Unreachable { node, why: why.to_owned() },
            Target::Machine(at) => Error::Join { address: address(at), why: why.to_owned(), reason: None },
        }
    }
}

type Caller = oneshot::Sender<Result<Chunks, Error>>;

/// The connections of a process.
#[derive(Default)]
pub struct Calls {
    pub port: Option<Port>,
    pub peers: BTreeMap<NodeId, Machine>,
    /// Time of the last response from each connected peer.
    heard_ms: BTreeMap<NodeId, u64>,
    open: BTreeMap<u64, (Target, Kind, Caller)>,
}

impl Process {
    /// Sends a request. Returns `None` if the receiver's address is unknown.
    pub(super) fn send(
        &self,
        out: &mut Out<'_>,
        to: Target,
        (kind, body): (Kind, Bytes),
        call: Option<u64>,
    ) -> Option<()> {
        let (machine, between) = match to {
            Target::Node(node) => (*self.calls.peers.get(&node)?, Some((self.id(), node))),
            Target::Machine(machine) => (machine, None),
        };
        out.send(machine, Packet::Request { between, call, kind, body });
        Some(())
    }

    /// Sends a request. `caller` receives the response or an error within `timeout_ms`.
    pub(super) fn call(
        &mut self,
        out: &mut Out<'_>,
        to: Target,
        question: (Kind, Bytes),
        timeout_ms: u64,
        caller: Caller,
    ) {
        let kind = question.0;
        if let Target::Node(node) = to
            && let Some(max) = out.env.swarm.capacities.calls
            && self.calls.open.values().filter(|(target, of, _)| (*target, *of) == (to, kind)).count() >= max
        {
            self.host.note_full(Buffer::Calls);
            return drop(caller.send(Err(Error::Busy(node))));
        }

        let call = self.next_number();
        if self.send(out, to, question, Some(call)).is_none() {
            return drop(caller.send(Err(to.error("its address is not known"))));
        }
        self.calls.open.insert(call, (to, kind, caller));
        out.timer(timeout_ms.min(CALL_MS_MAX), Timer::Expire(call));
    }

    /// Handles a packet from the process on `machine`.
    pub fn receive(&mut self, out: &mut Out<'_>, machine: Machine, packet: Packet) {
        match packet {
            Packet::Request { between, call, kind, body } => {
                let port = self.calls.port.as_ref().filter(|_| between.is_none_or(|(_, to)| to == self.id()));
                let Some(serving) = port.and_then(Port::serve) else {
                    return call.into_iter().for_each(|call| out.send(machine, Packet::Refused { call }));
                };
                let served =
                    Served { from: between.map(|(from, _)| from), kind, body, view: self.view().cloned() };
                // Control plane messages go through one task's queue. Other calls run on threads, which may stall.
                let delay_ms = if matches!(kind, Kind::Raft | Kind::Control) { 0 } else { self.stall_ms() };
                let caller = call.map(|call| (machine, call));
                self.after(out, delay_ms, move |process, out| process.serve(out, serving, served, caller));
            }
            Packet::Reply { from, call, answer } => {
                let Some((to, _, caller)) = self.calls.open.remove(&call) else { return };
                if matches!(to, Target::Node(_)) && self.calls.heard_ms.insert(from, out.now_ms()).is_none() {
                    self.notice(Event::Seen(from));
                }
                let _ = caller.send(answer.map_err(|declined| match declined {
                    Declined::Busy => Error::PeerBusy(from),
                    Declined::Malformed(why) => Error::Failed { node: from, why },
                }));
            }
            Packet::Refused { call } => self.fail(call, "connection refused", u64::MAX),
        }
    }

    /// Fails a call with a timeout if it is still pending.
    pub(super) fn expire(&mut self, call: u64, now_ms: u64) {
        self.fail(call, "timed out", now_ms.saturating_sub(BROKEN_MS));
    }

    /// Fails a call, and marks the connection as broken unless the peer has responded since `since_ms`.
    fn fail(&mut self, call: u64, why: &str, since_ms: u64) {
        let Some((to, _, caller)) = self.calls.open.remove(&call) else { return };
        if let Target::Node(node) = to
            && self.calls.heard_ms.get(&node).is_none_or(|at_ms| *at_ms < since_ms)
        {
            self.calls.heard_ms.remove(&node);
            self.notice(Event::Lost(node));
        }
        let _ = caller.send(Err(to.error(why)));
    }

    fn notice(&mut self, event: Event) {
        if let Some(port) = self.calls.port.clone() {
            self.executor.spawn(Box::pin(async move { port.notice(event).await }));
        }
    }

    /// Passes a request to the node and sends back the response.
    fn serve(&mut self, out: &mut Out<'_>, serving: Serving, served: Served, caller: Option<(Machine, u64)>) {
        let (from, kind, body) = (served.from, served.kind, served.body.clone());
        let Some((machine, call)) = caller else { return serving.frame(from, kind, &body, None) };
        let served = served.begins(self, out);
        let reply = move |process: &mut Process, out: &mut Out<'_>, mut answer: Result<Chunks, Declined>| {
            served.check(out, &answer);
            if let Ok(chunks) = &mut answer {
                let count = chunks.len();
                out.env.network.spoil(kind, chunks);
                if kind == Kind::Read && chunks.len() < count {
                    let arrival_ms = out.now_ms() + out.env.swarm.network.delay_most_ms;
                    out.env.failures.note(Part::Link(out.me, machine), arrival_ms);
                }
            }
            out.send(machine, Packet::Reply { from: process.id(), call, answer });
        };
        if kind == Kind::Read && Question::is_fragment(&body) {
            let host = self.host.clone();
            return self.spawn(blocking(move || {
                let mut chunks = Vec::new();
                serving.fragment(&body, &Default::default(), &mut |chunk| {
                    chunks.push(chunk.into());
                    Ok(())
                });
                host.later(move |process, out| reply(process, out, Ok(chunks)));
            }));
        }
        if let (Some(from), true) = (from, kind.is_streamed()) {
            let answer = move || {
                let mut chunks = Vec::new();
                let ended = serving.stream(from, kind, &body, &mut |chunk| {
                    chunks.push(chunk.into());
                    Ok(())
                });
                ended.map(|()| chunks)
            };
            let is_slow = kind == Kind::Repair && out.env.swarm.has_large_shards;
            let Some(replica) = self.ghosted().filter(|_| is_slow) else { return reply(self, out, answer()) };
            let host = self.host.clone();
            return self.spawn(blocking(move || {
                let answer = replica.with_slow_scan(answer);
                host.later(move |process, out| reply(process, out, answer));
            }));
        }
        let host = self.host.clone();
        let respond: Respond = Box::new(move |answer| {
            host.later(move |process, out| reply(process, out, answer.map(|body| vec![body])))
        });
        serving.frame(from, kind, &body, Some(respond));
    }
}
