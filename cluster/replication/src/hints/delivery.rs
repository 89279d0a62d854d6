//! Hint delivery: runs one [`Replay`] per node that has missed writes, and maintains the [`Store`].

use super::replay::{self, Replay, Replayed, Situation};
use super::{Chunk, Store};
use crate::write::{FrameLimits, Session};
use cluster_core::machine::{self, Level, Machine, Now};
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use disk::log::SegmentNumber;
use model::{Replica, Timestamp};
use planted::plant;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

/// Interval between commits of the store. Repair restores the rows of hints lost in a crash.
const COMMIT_MS: u64 = 1_000;
/// Interval between removals of expired hints.
const EXPIRE_MS: u64 = 60_000;
/// Timeout for a node's reply to a hint.
const REPLY_MS: u32 = 10_000;
/// Maximum delivery rate per node. Only one frame is in flight, so a slower node sets the pace itself.
const BYTES_PER_SECOND: u64 = 128 << 20;

type Event = machine::Event<Done, Infallible>;
type Effect = machine::Effect<HintWork, Infallible>;

/// An operation on the store. Operations must be performed in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HintWork {
    /// [`Store::commit`].
    Commit,
    /// [`Store::expire`].
    Expire,
    /// [`Store::load`].
    Load(NodeId),
    /// [`Store::remove`].
    Remove(NodeId, SegmentNumber),
    /// [`Store::forget`].
    Forget(NodeId),
}

/// The result of a [`HintWork`].
#[derive(Debug)]
pub struct Done {
    /// The hints loaded by [`HintWork::Load`], or the disk error of any operation.
    pub loaded: Result<Option<Chunk>, disk::Error>,
    /// The nodes that have pending hints after the operation.
    waiting: Vec<NodeId>,
}

/// Performs an operation on the store. Blocks.
pub fn perform(store: &Store, now: Timestamp, local: HintWork) -> Done {
    let loaded = match local {
        HintWork::Commit => store.commit().map(|()| None),
        HintWork::Expire => store.expire(now).map(|()| None),
        HintWork::Load(node) => store.load(node, now),
        HintWork::Remove(node, segment) => store.remove(node, segment).map(|()| None),
        HintWork::Forget(node) => store.forget(node).map(|()| None),
    };
    Done { loaded, waiting: store.nodes().into_iter().map(|(node, _)| node).collect() }
}

/// Delivery settings, fixed for the lifetime of the process.
pub struct DeliveryOptions {
    /// Identifies this run of the process in frame headers.
    pub session: Session,
    /// The local replica, used to look up labels.
    pub replica: Arc<dyn Replica>,
    /// Size limits of a frame.
    pub frame_limits: FrameLimits,
    /// Maximum age of a hint.
    pub age_max_ms: u64,
}

/// State machine that sends missed writes to nodes that have come back.
pub struct Delivery {
    options: DeliveryOptions,
    view: Option<Arc<View>>,
    replays: BTreeMap<NodeId, Replay>,
    /// Maps each pending token to the node whose replay is waiting for the result.
    awaited: BTreeMap<u64, NodeId>,
    /// The token of the commit in progress.
    committing: Option<u64>,
    tokens: u64,
    commit_at_ms: u64,
    expire_at_ms: u64,
    replayed: Replayed,
}

impl Machine for Delivery {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => self.tick(now, effects),
            Event::View(view) => self.view = Some(view),
            Event::Answer { token, reply } => self.resume(now, token, replay::Event::Reply(&reply), effects),
            Event::Failed { token, .. } => self.resume(now, token, replay::Event::Failed, effects),
            Event::Done { token, done } if self.committing == Some(token) => {
                self.committing = None;
                self.follow_store(&done.waiting, effects);
            }
            Event::Done { token, done } => {
                let event = done.loaded.map_or(replay::Event::Failed, replay::Event::Loaded);
                self.resume(now, token, event, effects);
            }
        }
    }
}

impl Delivery {
    /// Creates the state machine. It learns which nodes have hints from the result of its first commit.
    pub fn new(options: DeliveryOptions) -> Delivery {
        Delivery {
            options,
            view: None,
            replays: BTreeMap::new(),
            awaited: BTreeMap::new(),
            committing: None,
            tokens: 0,
            commit_at_ms: 0,
            expire_at_ms: EXPIRE_MS,
            replayed: Replayed::default(),
        }
    }

    /// Returns the delivery statistics for all nodes.
    pub fn replayed(&self) -> Replayed {
        self.replayed
    }

    /// Returns the time at which the next tick is due.
    pub fn wake_at_ms(&self, now_ms: u64) -> u64 {
        let ready = self.replays.values().filter_map(|replay| replay.wake_at_ms(self.view.as_deref()?));
        ready.fold(self.commit_at_ms, u64::min).max(now_ms + 1)
    }

    fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if now.ms >= self.commit_at_ms {
            self.commit_at_ms = now.ms + COMMIT_MS;
            self.committing = self.committing.or_else(|| Some(self.work(HintWork::Commit, effects)));
        }
        if now.ms >= self.expire_at_ms {
            self.expire_at_ms = now.ms + EXPIRE_MS;
            self.work(HintWork::Expire, effects);
        }
        for node in self.replays.keys().copied().collect::<Vec<_>>() {
            self.step_replay(now, node, replay::Event::Tick, effects);
        }
    }

    /// Keeps one replay per cluster member that has hints, and drops the hints for nodes that are no longer members.
    fn follow_store(&mut self, waiting: &[NodeId], effects: &mut Vec<Effect>) {
        let Some(view) = self.view.clone() else { return };
        self.replays.retain(|node, _| waiting.contains(node) && view.nodes.contains_key(node));
        self.awaited.retain(|_, node| self.replays.contains_key(node));
        for &node in waiting {
            if view.nodes.contains_key(&node) {
                self.replays.entry(node).or_insert_with(|| Replay::new(node, BYTES_PER_SECOND));
            } else {
                plant!(KeepHintsOfRemoved, continue);
                self.work(HintWork::Forget(node), effects);
            }
        }
    }

    fn work(&mut self, local: HintWork, effects: &mut Vec<Effect>) -> u64 {
        self.tokens += 1;
        effects.push(Effect::Work { token: self.tokens, local });
        self.tokens
    }

    fn resume(&mut self, now: Now, token: u64, event: replay::Event<'_>, effects: &mut Vec<Effect>) {
        if let Some(node) = self.awaited.remove(&token) {
            self.step_replay(now, node, event, effects);
        }
    }

    fn step_replay(&mut self, now: Now, node: NodeId, event: replay::Event<'_>, effects: &mut Vec<Effect>) {
        let (Some(view), Some(replay)) = (&self.view, self.replays.get_mut(&node)) else { return };
        let situation = Situation {
            now_ms: now.ms,
            oldest: Timestamp(now.wall.0.saturating_sub_unsigned(self.options.age_max_ms)),
            view,
            session: self.options.session,
            replica: &*self.options.replica,
            timeout_ms: REPLY_MS,
            frame_limits: self.options.frame_limits,
        };
        let (before, why_dropped) = (replay.replayed(), replay.why_dropped().to_owned());
        let why_refused = replay.why_refused().map(str::to_owned);
        let wanted = replay.step(&situation, event);
        let after = replay.replayed();
        self.replayed.delivered += after.delivered - before.delivered;
        self.replayed.dropped += after.dropped - before.dropped;
        self.replayed.expired_bytes += after.expired_bytes - before.expired_bytes;

        // Log a reason only when it changes.
        let mut warn = |what: &str, why: &str| {
            let text = format!("{what} ({}: {why})", view.address_of(node));
            effects.push(Effect::Log { level: Level::Warn, text });
        };
        if after.dropped > before.dropped && (before.dropped == 0 || why_dropped != replay.why_dropped()) {
            warn("dropped a hint; repair will deliver its rows instead", replay.why_dropped());
        }
        if let Some(why) = replay.why_refused().filter(|why| why_refused.as_deref() != Some(why)) {
            warn("a node rejects its hints; retrying until they expire", why);
        }
        match wanted {
            None => {}
            Some(replay::Effect::Remove(segment)) => {
                self.work(HintWork::Remove(node, segment), effects);
            }
            Some(replay::Effect::Load) => {
                let token = self.work(HintWork::Load(node), effects);
                self.awaited.insert(token, node);
            }
            Some(replay::Effect::Send(frame)) => {
                self.tokens += 1;
                self.awaited.insert(self.tokens, node);
                effects.push(Effect::Ask {
                    token: self.tokens,
                    peer: node,
                    request: frame.into(),
                    timeout_ms: REPLY_MS,
                });
            }
        }
    }
}
