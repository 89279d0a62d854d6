//! Runs all selectors of one query, or one lookup, including retries.
//!
//! ```text
//! Tick ─► Ask, Work ─► Chunk, Failed, Own ─► Cancel ─► over
//!  ▲                                           │
//!  └─── a replica has a different placement ───┘
//! ```

use super::attempts::Attempts;
use super::coordinator::Plan;
use super::latency::Latencies;
use super::lookup::Lookup;
use super::own::{OwnAnswer, OwnAsk};
use super::select::{self, Bounds, Select};
use super::serve::{Stop, serve};
use super::source::OWN_FAILURES_MAX;
use cluster_core::machine::{Machine, Now};
use cluster_core::placement::NodeId;
use cluster_core::quorum::Consistency;
use cluster_core::view::View;
use model::{Account, Replica};
use parking_lot::Mutex;
use planted::plant;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Settings for the quorum reads of one query.
#[derive(Clone, Debug)]
pub struct Options {
    /// How many replicas must respond.
    pub consistency: Consistency,
    /// Whether a missing quorum produces a warning instead of an error.
    pub partial: bool,
    /// Timeout for a read, including retries.
    pub timeout_ms: u64,
    /// Maximum number of bytes that other nodes may send for one selector (`limits.query_fetch_bytes_max`).
    pub fetch_bytes_max: u64,
    /// Maximum number of threads that one read uses to compute digests.
    pub threads: usize,
    /// Oldest timestamp to read. It is fixed up front so that all replicas respond for the same range.
    pub oldest: i64,
}

/// State shared by all reads on a node. The lock is held only briefly.
#[derive(Default)]
pub struct Shared(Mutex<Latencies>);

impl Shared {
    pub(super) fn hedge_after_ms(&self) -> u64 {
        self.0.lock().hedge_after_ms()
    }
}

/// The state machine for one attempt at one selector or lookup.
pub trait Reader {
    /// Handles an event and returns the effects to perform.
    fn step(&mut self, now_ms: u64, event: select::Event) -> Vec<select::Effect>;
    /// Returns the time at which the next tick is due.
    fn wake_at_ms(&self) -> u64;
    /// Returns whether the result is available.
    fn is_done(&self) -> bool;
    /// Returns whether the attempt failed because a replica has a different placement.
    fn is_behind(&self) -> bool;
    /// Returns whether the attempt failed because the local copy could not be read.
    fn is_void(&self) -> bool;
    /// Returns the account of the request.
    fn account(&self) -> &Account;
}

macro_rules! reader {
    ($($name:ty),*) => {$(
        impl Reader for $name {
            fn step(&mut self, now_ms: u64, event: select::Event) -> Vec<select::Effect> {
                <$name>::step(self, now_ms, event)
            }
            fn wake_at_ms(&self) -> u64 {
                <$name>::wake_at_ms(self)
            }
            fn is_done(&self) -> bool {
                <$name>::is_done(self)
            }
            fn is_behind(&self) -> bool {
                <$name>::is_behind(self)
            }
            fn is_void(&self) -> bool {
                <$name>::is_void(self)
            }
            fn account(&self) -> &Account {
                <$name>::account(self)
            }
        }
    )*};
}
reader!(Select, Lookup);

/// Identifies one remote or local read within a [`ClientRead`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token {
    pub(super) attempt: u32,
    pub(super) reader: usize,
    pub(super) number: u32,
}

/// An input to a [`ClientRead`].
pub enum Event {
    /// The time from [`ClientRead::wake_at_ms`] was reached. Carries the node's current view. Always the first event.
    Tick(Arc<View>),
    /// A chunk of a response.
    Chunk(Token, Vec<u8>),
    /// The response stream ended. Ignored if the response was already complete.
    Failed(Token, String),
    /// The result of a local read.
    Own(Token, OwnAnswer),
}

/// An action that a [`ClientRead`] asks its caller to perform.
pub enum Effect {
    /// Send a request to a peer and stream the response back in chunks.
    Ask {
        token: Token,
        peer: NodeId,
        /// The encoded request.
        request: Vec<u8>,
        timeout_ms: u64,
    },
    /// Read the local replica, on a thread that may block.
    Work(LocalRead),
    /// Cancel all in-flight requests to peers.
    Cancel,
}

/// A read of the local replica.
pub struct LocalRead {
    pub token: Token,
    view: Arc<View>,
    threads: usize,
    deadline_ms: u64,
    way: LocalAccess,
}

enum LocalAccess {
    Direct(OwnAsk),
    /// An encoded request, which the local replica serves as it would for a peer.
    Served(Vec<u8>, Account),
}

impl LocalRead {
    /// Performs the read, passes any chunks to `emit`, and returns the final event. Blocks.
    pub fn perform(
        self,
        replica: &dyn Replica,
        now_ms: &(dyn Fn() -> u64 + Sync),
        mut emit: impl FnMut(Vec<u8>) -> Result<(), Stop>,
    ) -> Event {
        let LocalRead { token, view, threads, deadline_ms, way } = self;
        match way {
            LocalAccess::Direct(ask) => {
                Event::Own(token, ask.perform(&view, replica, threads, &|| now_ms() >= deadline_ms))
            }
            LocalAccess::Served(question, account) => {
                // `serve` fails only if the reader has stopped or the deadline has passed.
                let _ = serve(&view, replica, &question, 1, &account, now_ms, &mut emit);
                Event::Failed(token, "the answer ended".to_owned())
            }
        }
    }
}

/// Creates the state machines for one attempt of a read: one per selector or lookup.
pub(super) type Begin<R> = Box<dyn Fn(&Arc<View>, &Plan, &Bounds) -> Vec<R> + Send>;

/// The state machine for one client read, across all its attempts.
pub struct ClientRead<R> {
    begin: Begin<R>,
    options: Options,
    shared: Arc<Shared>,
    /// See [`Plan::arrivals`].
    arrivals: bool,
    attempts: Attempts,
    /// Number of attempts that the local copy has made fail.
    own_failures: u32,
    stage: Stage,
    ticked_ms: u64,
    readers: Vec<R>,
    asked: BTreeMap<Token, Asked>,
}

enum Stage {
    /// The next attempt begins at this time.
    Waiting(u64),
    Reading(Arc<View>),
    Over,
}

/// Timing of a request to a peer.
struct Asked {
    node: NodeId,
    /// Time of the request, or of the last chunk.
    heard_ms: u64,
    /// The longest gap before a chunk, once there is one.
    silence_ms: Option<u64>,
}

impl<R: Reader> Machine for ClientRead<R> {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        let (token, event) = match event {
            Event::Tick(view) => return self.tick(now.ms, view, effects),
            Event::Chunk(token, bytes) => (token, select::Event::Chunk { number: token.number, bytes }),
            Event::Failed(token, why) => (token, select::Event::Failed { number: token.number, why }),
            Event::Own(token, answer) => (token, select::Event::Own { number: token.number, answer }),
        };
        // Drop events from earlier attempts, because every attempt reuses the same request numbers.
        let is_earlier = token.attempt != self.attempts.made();
        plant!(MixAttempts, let is_earlier = false);
        if is_earlier {
            return;
        }
        if let Some(asked) = self.asked.get_mut(&token) {
            asked.silence_ms = asked.silence_ms.max(Some(now.ms.saturating_sub(asked.heard_ms)));
            asked.heard_ms = now.ms;
        }
        self.step_reader(now.ms, token.reader, event, effects);
        self.end_attempt(now.ms, effects);
    }
}

impl<R: Reader> ClientRead<R> {
    pub(super) fn new(
        begin: Begin<R>,
        options: Options,
        shared: Arc<Shared>,
        arrivals: bool,
        now_ms: u64,
    ) -> ClientRead<R> {
        let attempts = Attempts::until(now_ms.saturating_add(options.timeout_ms));
        let stage = Stage::Waiting(now_ms);
        ClientRead {
            begin,
            options,
            shared,
            arrivals,
            attempts,
            own_failures: 0,
            stage,
            ticked_ms: now_ms,
            readers: Vec::new(),
            asked: BTreeMap::new(),
        }
    }

    /// Returns the time at which the next tick is due, or `None` if the request has finished.
    pub fn wake_at_ms(&self) -> Option<u64> {
        match self.stage {
            Stage::Waiting(at_ms) => Some(at_ms),
            Stage::Reading(_) => {
                self.readers
                    .iter()
                    .filter(|reader| !reader.is_done())
                    .map(R::wake_at_ms)
                    .min()
                    // A select past its deadline may still be waiting for the local replica. Avoid busy-looping.
                    .map(|at_ms| at_ms.max(self.ticked_ms + 1))
            }
            Stage::Over => None,
        }
    }

    /// Returns the selects or lookups of the last attempt, which hold the results.
    pub fn finish(self) -> Vec<R> {
        self.readers
    }

    fn tick(&mut self, now_ms: u64, view: Arc<View>, effects: &mut Vec<Effect>) {
        self.ticked_ms = now_ms;
        if matches!(self.stage, Stage::Waiting(at_ms) if at_ms <= now_ms) {
            let bounds = Bounds { fetch_bytes_max: self.options.fetch_bytes_max };
            self.readers = (self.begin)(&view, &self.plan(now_ms), &bounds);
            self.stage = Stage::Reading(view);
        }
        for reader in 0..self.readers.len() {
            self.step_reader(now_ms, reader, select::Event::Tick, effects);
        }
        self.end_attempt(now_ms, effects);
    }

    fn plan(&self, now_ms: u64) -> Plan {
        let latencies = self.shared.0.lock();
        let consistency = self.options.consistency;
        plant!(RetryAtOne if self.attempts.made() > 0, let consistency = Consistency::One);
        Plan {
            consistency,
            partial: self.options.partial,
            digests: true,
            arrivals: self.arrivals,
            avoids_own: self.own_failures >= OWN_FAILURES_MAX,
            hedge_after_ms: latencies.hedge_after_ms(),
            deadline_ms: self.attempts.deadline_ms(),
            load: latencies.loads(now_ms),
        }
    }

    fn step_reader(&mut self, now_ms: u64, reader: usize, event: select::Event, effects: &mut Vec<Effect>) {
        let Stage::Reading(view) = &self.stage else { return };
        let token = |number| Token { attempt: self.attempts.made(), reader, number };
        let (threads, deadline_ms) = (self.options.threads, self.attempts.deadline_ms());
        let work = |number, way| {
            Effect::Work(LocalRead { token: token(number), view: view.clone(), threads, deadline_ms, way })
        };
        for effect in self.readers[reader].step(now_ms, event) {
            effects.push(match effect {
                select::Effect::Own(ask) => work(ask.number, LocalAccess::Direct(ask)),
                select::Effect::Send { number, to, request, .. } if to == view.me => {
                    work(number, LocalAccess::Served(request, self.readers[reader].account().clone()))
                }
                select::Effect::Send { number, to, request, timeout_ms } => {
                    self.shared.0.lock().begin(to);
                    let asked = Asked { node: to, heard_ms: now_ms, silence_ms: None };
                    self.asked.insert(token(number), asked);
                    Effect::Ask { token: token(number), peer: to, request, timeout_ms }
                }
            });
        }
    }

    /// If all selects or lookups are done, records the peers' latencies and decides whether to retry.
    fn end_attempt(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let Stage::Reading(view) = &self.stage else { return };
        if !self.readers.iter().all(R::is_done) {
            return;
        }
        let mut latencies = self.shared.0.lock();
        for Asked { node, heard_ms, silence_ms } in std::mem::take(&mut self.asked).into_values() {
            latencies.end(now_ms, node, silence_ms.unwrap_or(now_ms - heard_ms), silence_ms.is_some());
        }
        self.own_failures += u32::from(self.readers.iter().any(R::is_void));
        let again = self.attempts.again_after_ms(self.readers.iter().any(R::is_behind), view.epoch(), now_ms);
        self.stage = again.map_or(Stage::Over, |after_ms| Stage::Waiting(now_ms + after_ms));
        effects.push(Effect::Cancel);
    }
}
