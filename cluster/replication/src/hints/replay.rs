//! Schedules the delivery of hints to one node.
//!
//! ```text
//!            Load                Send (by id)          Send (by labels)
//!  idle ──────────► loading ──► ready ──────► sent ──────────────► sent
//!   ▲                            │  ▲           │ acknowledged       │
//!   └──── Remove, all sent ──────┘  └───────────┴────────────────────┘
//! ```
//!
//! Consecutive hints are joined, so that they share an fsync at the node, and are then treated as one.
//! A hint is sent in one part, or in several if it exceeds the frame size, possibly after adding labels that the node
//! asked for. After a temporary refusal, a part is retried with exponential backoff until the hint expires. A part is
//! dropped only if it can never be delivered.

use crate::hints::{Chunk, Hint};
use crate::rows::{self, Decoder, Limits, NoNumbers, sections};
use crate::write::{FrameLimits, Header, Reply, Session, encode_sections, pieces};
use bytes::Bytes;
use cluster_core::placement::NodeId;
use cluster_core::view::{Health, View};
use disk::log::SegmentNumber;
use model::{Batch, Replica, Shard, Timestamp};
use planted::plant;
use std::collections::VecDeque;

/// Initial delay before a retry, and the delay before checking an empty store again.
const PAUSE_MS: u64 = 1000;

/// Maximum number of times that consecutive refusals double the retry delay.
const DOUBLINGS_MAX: u32 = 5;

/// Maximum size of joined hints.
const JOINED_BYTES_MAX: usize = 1 << 20;

/// The context for one step of a [`Replay`].
pub struct Situation<'a> {
    /// Current time on the monotonic clock.
    pub now_ms: u64,
    /// Hints from before this time have expired.
    pub oldest: Timestamp,
    pub view: &'a View,
    /// Identifies this run of the process in frame headers.
    pub session: Session,
    /// The local replica, used to look up labels.
    pub replica: &'a dyn Replica,
    /// Timeout for a reply.
    pub timeout_ms: u32,
    /// Size limits of a frame.
    pub frame_limits: FrameLimits,
}

/// An input to a [`Replay`].
#[derive(Clone, Debug)]
pub enum Event<'a> {
    /// Time has passed.
    Tick,
    /// The result of [`Effect::Load`].
    Loaded(Option<Chunk>),
    /// The node's reply to [`Effect::Send`].
    Reply(&'a [u8]),
    /// The pending send or load failed.
    Failed,
}

/// An action that a [`Replay`] asks its caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Load the oldest hints for the node.
    Load,
    /// Send this write frame to the node, and deliver the reply as [`Event::Reply`].
    Send(Bytes),
    /// Remove this segment, because all its hints are delivered or discarded.
    Remove(SegmentNumber),
}

/// Delivery statistics for loaded hints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// Number of hints that the node has acknowledged.
    pub delivered: u64,
    /// Number of hints dropped in whole or in part because they can never be delivered. Of joined hints, one counts.
    pub dropped: u64,
    /// Bytes of hints that expired before the node accepted them.
    pub expired_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    Loading,
    Ready,
    Sent { round: u8 },
}

/// A part of a hint that fits into one frame.
#[derive(Debug)]
struct SectionGroup {
    sections: Vec<u8>,
    /// 1 if the series are identified as in the hint, 2 for a resend with the labels that the node asked for.
    round: u8,
}

/// The hint being delivered.
#[derive(Debug, Default)]
struct Current {
    /// Number of hints that were joined.
    count: usize,
    missed_at: Option<Timestamp>,
    /// The remaining parts, in sending order.
    parts: VecDeque<SectionGroup>,
    /// Whether the node has acknowledged any part.
    taken: bool,
    /// Whether any part was dropped.
    given_up: bool,
}

/// State machine that delivers the hints for one node.
#[derive(Debug)]
pub struct Replay {
    node: NodeId,
    bytes_per_second: u64,
    state: State,
    chunk: Option<Chunk>,
    /// Number of hints in `chunk` that are finished or in progress.
    begun: usize,
    /// Number of hints in `chunk` that are not joined, because the node has rejected one of them.
    single: usize,
    current: Current,
    /// The number of the latest deletion at the time the hints were loaded.
    deleted: i64,
    /// Whether the pending load started before the latest series deletion, so that its result must be discarded.
    is_outdated: bool,
    ready_ms: u64,
    refusals: u32,
    why_refused: String,
    replayed: Replayed,
    why_dropped: String,
}

impl Replay {
    /// Creates a replay for `node`, rate-limited to `bytes_per_second`.
    pub fn new(node: NodeId, bytes_per_second: u64) -> Replay {
        Replay {
            node,
            bytes_per_second: bytes_per_second.max(1),
            state: State::Idle,
            chunk: None,
            begun: 0,
            single: 0,
            current: Current::default(),
            deleted: 0,
            is_outdated: false,
            ready_ms: 0,
            refusals: 0,
            why_refused: String::new(),
            replayed: Replayed::default(),
            why_dropped: String::new(),
        }
    }

    /// Returns the delivery statistics.
    pub fn replayed(&self) -> Replayed {
        self.replayed
    }

    /// Returns the reason why the most recently dropped hint was dropped.
    pub fn why_dropped(&self) -> &str {
        &self.why_dropped
    }

    /// Returns the node's reason for refusing the current hint, if it has refused it.
    pub fn why_refused(&self) -> Option<&str> {
        (self.refusals > 0).then_some(&self.why_refused)
    }

    /// Returns the time at which the next tick is due, or `None` while waiting for a result or for the node to return.
    pub fn wake_at_ms(&self, view: &View) -> Option<u64> {
        (view.answers(self.node) && matches!(self.state, State::Idle | State::Ready)).then_some(self.ready_ms)
    }

    /// Handles an event and returns the next effect, if any.
    pub fn step(&mut self, situation: &Situation<'_>, event: Event<'_>) -> Option<Effect> {
        let is_stale = self.deleted < situation.view.deleted;
        plant!(KeepHints, let is_stale = false);
        if is_stale {
            // Discard the loaded hints: they may contain deleted samples, and the store has already dropped them.
            (self.deleted, self.chunk, self.current) = (situation.view.deleted, None, Current::default());
            self.is_outdated = self.state == State::Loading;
        }
        match (self.state, event) {
            (State::Loading, Event::Loaded(_)) if std::mem::take(&mut self.is_outdated) => {
                self.state = State::Idle;
            }
            (State::Loading, Event::Loaded(Some(chunk))) => {
                self.state = State::Ready;
                self.chunk = Some(chunk);
                self.begun = 0;
                self.single = 0;
            }
            (State::Loading, Event::Loaded(None) | Event::Failed) => {
                self.state = State::Idle;
                self.pause(situation);
            }
            (State::Sent { .. }, Event::Failed) => {
                self.state = State::Ready;
                self.pause(situation);
            }
            (State::Sent { round }, Event::Reply(reply)) => match Reply::decode(reply) {
                // Ignore replies to earlier frames. A peer that could not decode the header replies with round 0.
                Ok((of, _)) if of != round && of != 0 => return None,
                Ok((_, reply)) => self.replied(situation, round, reply),
                Err(malformed) => self.refused(situation, &malformed.to_string()),
            },
            _ => {}
        }
        self.next(situation)
    }

    fn replied(&mut self, situation: &Situation<'_>, round: u8, reply: Reply) {
        self.state = State::Ready;
        match reply {
            Reply::Appended { unknown, .. } => {
                let part = self.current.parts.pop_front();
                self.refusals = 0;
                self.current.taken = true;
                if let (1, false, Some(part)) = (round, unknown.is_empty(), part) {
                    self.by_labels(situation, &part, &unknown);
                }
            }
            Reply::StaleEpoch { .. } | Reply::BehindEpoch { .. } => self.pause(situation),
            Reply::NotHeld { shard } => {
                self.refused(situation, &format!("it has no replica of shard {}", shard.0));
            }
            Reply::Failed { why } => self.refused(situation, &why),
            Reply::Never { .. } if self.current.count > 1 => {
                self.single = self.begun;
                self.begun -= std::mem::take(&mut self.current).count;
            }
            Reply::Never { why } => {
                self.current.parts.pop_front();
                self.give_up(&why);
            }
        }
    }

    fn pause(&mut self, situation: &Situation<'_>) {
        self.ready_ms = situation.now_ms + PAUSE_MS;
    }

    /// Records a temporary refusal and schedules a retry with exponential backoff.
    fn refused(&mut self, situation: &Situation<'_>, why: &str) {
        why.clone_into(&mut self.why_refused);
        self.state = State::Ready;
        self.ready_ms = situation.now_ms + (PAUSE_MS << self.refusals.min(DOUBLINGS_MAX));
        self.refusals += 1;
    }

    fn give_up(&mut self, why: &str) {
        self.current.given_up = true;
        why.clone_into(&mut self.why_dropped);
    }

    /// Finishes the current hint and updates the statistics.
    fn end(&mut self) {
        let Current { count, taken, given_up, .. } = std::mem::take(&mut self.current);
        self.refusals = 0;
        self.replayed.dropped += u64::from(given_up);
        self.replayed.delivered += if taken { count.saturating_sub(given_up.into()) as u64 } else { 0 };
    }

    fn next(&mut self, situation: &Situation<'_>) -> Option<Effect> {
        let up = situation.view.nodes.get(&self.node).is_some_and(|peer| peer.health == Health::Up);
        if !up || situation.now_ms < self.ready_ms {
            return None;
        }
        if self.state == State::Idle {
            self.state = State::Loading;
            return Some(Effect::Load);
        }
        if self.state != State::Ready {
            return None;
        }
        loop {
            if self.current.missed_at.is_some_and(|at| at < situation.oldest) {
                let left = std::mem::take(&mut self.current).parts;
                self.replayed.expired_bytes +=
                    left.iter().map(|part| part.sections.len() as u64).sum::<u64>();
            }
            while let Some(part) = self.current.parts.front() {
                match held(situation.view, self.node, &part.sections) {
                    Some(sections) if sections.len() > situation.frame_limits.bytes => {
                        self.current.parts.pop_front();
                        self.give_up("a histogram does not fit into a frame");
                    }
                    Some(sections) => return Some(self.send(situation, sections)),
                    // The node no longer holds any shard of this part.
                    None => drop(self.current.parts.pop_front()),
                }
            }
            self.end();
            let Some(chunk) = &self.chunk else { break };
            let bytes_max =
                if self.begun < self.single { 0 } else { JOINED_BYTES_MAX.min(situation.frame_limits.bytes) };
            let Some((count, Hint { missed_at, sections })) = join(&chunk.hints[self.begun..], bytes_max)
            else {
                break;
            };
            self.begun += count;
            self.current.count = count;
            self.current.missed_at = Some(missed_at);
            match parts(situation, &sections) {
                Ok(parts) => self.current.parts = parts,
                Err(error) => self.give_up(&error.to_string()),
            }
        }
        self.state = State::Idle;
        self.chunk.take().map(|chunk| Effect::Remove(chunk.segment))
    }

    /// Sends `sections`, the subset of the first part that belongs to the node's shards.
    fn send(&mut self, situation: &Situation<'_>, sections: Vec<u8>) -> Effect {
        let Situation { view, session, timeout_ms, now_ms, .. } = situation;
        let round = self.current.parts.front().map_or(1, |part| part.round);
        let mut body = Vec::with_capacity(Header::BYTES + sections.len());
        Header { epoch: view.epoch(), timeout_ms: *timeout_ms, session: *session, round }.encode(&mut body);
        body.extend_from_slice(&sections);
        if let Some(part) = self.current.parts.front_mut() {
            // Keep exactly the sections sent, because positions in the reply refer to them.
            part.sections = sections;
        }
        self.state = State::Sent { round };
        self.ready_ms = now_ms + body.len() as u64 * 1000 / self.bytes_per_second;
        Effect::Send(Bytes::from(body))
    }

    /// Queues the series at `positions` in `part` to be resent next, with their labels.
    fn by_labels(&mut self, situation: &Situation<'_>, part: &SectionGroup, positions: &[u32]) {
        let mut sent = Batch::default();
        for section in sections(&part.sections) {
            let decoded = section.and_then(|section| decode(situation, &section, &mut sent));
            if let Err(error) = decoded {
                return self.give_up(&error.to_string());
            }
        }
        let (mut labelled, mut only) = (std::mem::take(&mut sent.series), Vec::new());
        for &position in positions {
            let Some(series) = labelled.get_mut(position as usize) else {
                return self.give_up("it asks for series that it was not sent");
            };
            let at = sent.bytes.len();
            if situation.replica.labels_of(series.id, &mut sent.bytes) {
                (series.checked, series.labels_at) = (true, at as u32);
                series.labels_len = (sent.bytes.len() - at) as u32;
                only.push(position);
            }
        }
        sent.series = labelled;
        if only.len() < positions.len() {
            self.give_up("it lacks series whose labels this node no longer has");
        }
        for sections in encoded(situation, &sent, &only).into_iter().rev() {
            self.current.parts.push_front(SectionGroup { sections, round: 2 });
        }
    }
}

/// Joins the first of `hints` with as many further ones as fit into `bytes_max`. Also returns their number.
fn join(hints: &[Hint], bytes_max: usize) -> Option<(usize, Hint)> {
    let mut joined = hints.first()?.clone();
    let mut count = 1;
    while let Some(next) =
        hints.get(count).filter(|next| joined.sections.len() + next.sections.len() <= bytes_max)
    {
        joined.sections.extend_from_slice(&next.sections);
        joined.missed_at = joined.missed_at.max(next.missed_at);
        count += 1;
    }
    Some((count, joined))
}

/// Encodes the series in `only` as groups of sections that each fit into a frame.
fn encoded(situation: &Situation<'_>, batch: &Batch, only: &[u32]) -> Vec<Vec<u8>> {
    let shards = situation.view.shards();
    match pieces(batch, Some(only), &situation.frame_limits) {
        None if only.is_empty() => Vec::new(),
        None => vec![encode_sections(batch, Some(only), shards)],
        Some(pieces) => pieces.iter().map(|piece| encode_sections(&piece.batch, None, shards)).collect(),
    }
}

fn decode(
    situation: &Situation<'_>,
    section: &rows::Section<'_>,
    into: &mut Batch,
) -> Result<(), rows::Error> {
    let view = situation.view;
    let decoder = Decoder { key: view.key, shards: view.shards(), limits: Limits::default() };
    decoder.decode(section, &mut NoNumbers, into, &mut Vec::new())
}

/// Splits a hint into parts that fit into frames. An oversized hint dates from before large writes were split.
fn parts(situation: &Situation<'_>, hint: &[u8]) -> Result<VecDeque<SectionGroup>, rows::Error> {
    let part = |sections: Vec<u8>| SectionGroup { sections, round: 1 };
    let bytes_max = situation.frame_limits.bytes;
    if hint.len() <= bytes_max {
        return Ok(VecDeque::from([part(hint.to_vec())]));
    }
    let (mut parts, mut gathered) = (VecDeque::new(), Vec::new());
    for section in sections(hint) {
        let section = section?;
        if gathered.len() + section.bytes.len() > bytes_max && !gathered.is_empty() {
            parts.push_back(part(std::mem::take(&mut gathered)));
        }
        if section.bytes.len() <= bytes_max {
            gathered.extend_from_slice(section.bytes);
            continue;
        }
        let mut batch = Batch::default();
        decode(situation, &section, &mut batch)?;
        let all: Vec<u32> = (0..batch.series.len() as u32).collect();
        parts.extend(encoded(situation, &batch, &all).into_iter().map(part));
    }
    if !gathered.is_empty() {
        parts.push_back(part(gathered));
    }
    Ok(parts)
}

/// Returns the sections for the shards that `node` holds, or `None` if there are none or the hint is malformed.
fn held(view: &View, node: NodeId, hint: &[u8]) -> Option<Vec<u8>> {
    let holds = |shard: Shard| view.placement.replicas(shard).iter().any(|r| r.node == node);
    let mut held = Vec::with_capacity(hint.len());
    for section in sections(hint) {
        let section = section.ok()?;
        if holds(section.shard) {
            held.extend_from_slice(section.bytes);
        }
    }
    (!held.is_empty()).then_some(held)
}
