//! The repair scheduler: decides which ranges to pull from which peer, and when.

use super::copying::Copying;
use super::message::{RepairQuery, RepairRequest, Reply};
use super::pair::{Pair, back_off};
use super::pull::{Cause, Fault, Next, Pull, Pulled, Rank, Tally};
use super::windows;
use super::work::{Done, RepairWork};
use super::wound::Wound;
use crate::Refusal;
use cluster_core::loss::Compared;
use cluster_core::machine::{self, Level, Machine, Now};
use cluster_core::placement::{NodeId, Phase};
use cluster_core::quorum::{Consistency, readers};
use cluster_core::view::{Health, View};
use cluster_core::wire::Id;
use model::{Damage, Lane, Shard, TimeRange};
use planted::plant;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Maximum number of attempts for a reported difference. After that, it is left to the scheduled rounds.
const SUSPECT_TRIES: u32 = 4;
/// Initial delay before retrying a failed pull.
const RETRY_MS: u64 = 5_000;
/// Delay before retrying a pull that was rejected because the placements differ.
const PLACEMENT_MS: u64 = 1_000;
/// Retry delay and maximum number of retries when a peer with another epoch rejects a request for a moving shard.
const AGAIN_MS: u64 = 100;
const AGAIN_MAX: u32 = 50;
/// Interval between checks for local damage.
const DAMAGE_MS: u64 = 5_000;
/// Time to keep waiting for a response after its timeout.
const GRACE_MS: u64 = 2_000;
/// Consecutive pulls with digest mismatches before a warning is logged. Concurrent writes explain a single one.
const MISMATCHES_BEFORE_WARNING: u32 = 3;

/// Scheduling and rate limits for repair.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Interval between comparisons of a shard's recent windows with each peer.
    pub recent_interval_ms: u64,
    /// Maximum age of a window that counts as recent.
    pub recent_ms: i64,
    /// Interval between comparisons of the older windows.
    pub old_interval_ms: u64,
    /// Minimum age of the rows to compare. Younger rows may still be in flight to the replicas. Ranges end at
    /// multiples of it.
    pub settle_ms: i64,
    /// Timeout for a peer's response.
    pub timeout_ms: u32,
    /// Maximum number of concurrent pulls. Each has one request in flight.
    pub pulls_max: usize,
    /// Maximum number of queued reports of differences.
    pub suspects_max: usize,
    /// Rate limit for fetching, in bytes per second.
    pub bytes_per_s: u64,
    /// Retention if the namespace sets none; 0 means forever. Data that is about to expire is not compared.
    pub retention_ms: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            recent_interval_ms: 600_000,
            recent_ms: 48 * 3_600_000,
            old_interval_ms: 24 * 3_600_000,
            settle_ms: 60_000,
            timeout_ms: 30_000,
            pulls_max: 4,
            suspects_max: 1024,
            bytes_per_s: 16 << 20,
            retention_ms: 0,
        }
    }
}

/// An input to [`Repair`], which needs several ticks per second.
pub type Event = machine::Event<Done, Notice>;

/// An action for the caller. Peers handle requests with [`super::serve`]; local work is done by [`super::perform`].
pub type Effect = machine::Effect<RepairWork, Copied>;

/// The moving shards whose local copy is complete, each with its move's epoch
/// ([`cluster_core::placement::Placement::changed`]).
pub type Copied = Vec<(Shard, u64)>;

/// A notification from another component.
#[derive(Clone, Debug)]
pub enum Notice {
    /// Bootstrap has finished copying a shard's files ([`crate::bootstrap::Report::Filled`]), so repair may start to
    /// fetch the rest. This may arrive before or after the view that contains the move.
    Filled {
        shard: Shard,
        /// The epoch at which the move began.
        since: u64,
    },
    /// Replicas were observed to differ.
    Suspect {
        shard: Shard,
        range: TimeRange,
        /// The peer whose copy differs, if known.
        peer: Option<NodeId>,
    },
}

/// Repair status, and counters since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of time ranges whose digests were compared.
    pub compared: u64,
    /// Number of windows found to differ.
    pub divergent: u64,
    /// Number of recent windows that differed in their last comparison, over all shards and peers.
    pub divergent_now: u64,
    /// Number of rows fetched. All of a series' rows in a window are fetched if any of them differ.
    pub rows: u64,
    /// Size of the fetched rows in bytes.
    pub bytes: u64,
    /// Number of fetched rows that were missing locally and were appended.
    pub appended: u64,
    /// Number of failed pulls, excluding those rejected because the placements differed.
    pub failed: u64,
    /// Number of responses rejected as malformed or not matching the request.
    pub refused: u64,
    /// Number of pulls in which a peer's rows did not match its digests.
    pub unlike: u64,
    /// Number of damaged ranges not yet repaired.
    pub damages: u64,
    /// Number of damaged ranges repaired.
    pub mended: u64,
    /// Number of moving shards that this node is copying.
    pub copying: u64,
    /// Number of those copies that are complete.
    pub copied: u64,
    /// Whether the pulls have appended rows since repair last had nothing to do.
    pub is_catching_up: bool,
    /// Number of pulls in progress.
    pub running: u64,
    /// Number of (shard, peer) pairs whose scheduled comparison is due.
    pub waiting: u64,
    /// Estimated time to finish the due comparisons, based on the average duration of a pull.
    pub eta_ms: u64,
}

/// The event that a running pull is waiting for.
enum Waiting {
    Peer {
        token: u64,
        until_ms: u64,
        /// The request, kept if it may be retried under another epoch.
        ask: Option<RepairQuery>,
    },
    /// The peer has a different placement. The request is retried at `at_ms`.
    Placement {
        ask: RepairQuery,
        at_ms: u64,
    },
    Here {
        token: u64,
    },
    /// The rate limit is exhausted.
    Budget(RepairQuery),
}

struct Running {
    pull: Pull,
    waiting: Waiting,
    /// Number of times that the current request was rejected for a different epoch.
    again: u32,
}

/// A pull suspended in favor of more urgent work, with the request to send when it resumes.
struct PausedPull {
    pull: Pull,
    ask: RepairQuery,
    since_ms: u64,
}

/// A candidate for the next pull.
enum PullCandidate {
    Damage(Shard, NodeId),
    /// A full comparison of a moving shard with a peer. The last field is the epoch at which the move began.
    Copy(Shard, NodeId, u64),
    /// A reported difference between replicas, as an index into `Repair::suspects`.
    Suspect(usize),
    Recent(Shard, NodeId),
    Old(Shard, NodeId),
}

impl PullCandidate {
    fn rank(&self) -> Rank {
        match self {
            PullCandidate::Damage(..) => Rank::Damage,
            PullCandidate::Copy(..) => Rank::Copy,
            PullCandidate::Suspect(_) => Rank::Suspect,
            PullCandidate::Recent(..) => Rank::Recent,
            PullCandidate::Old(..) => Rank::Old,
        }
    }
}

/// The repair state machine of one node.
pub struct Repair {
    options: Options,
    view: Option<Arc<View>>,
    pairs: BTreeMap<(Shard, NodeId), Pair>,
    running: BTreeMap<Shard, Running>,
    /// Suspended pulls, at most one per shard, peer and priority.
    resting: BTreeMap<(Shard, NodeId, Rank), PausedPull>,
    pulled: Pulled,
    pulled_since_ms: u64,
    copying: BTreeMap<Shard, Copying>,
    copied: Vec<(Shard, u64)>,
    /// Per shard, the epoch of the latest move for which bootstrap has finished.
    filled: BTreeMap<Shard, u64>,
    wounds: BTreeMap<u64, Wound>,
    /// The shards that have damage, even if it is only pending.
    damaged: BTreeSet<Shard>,
    /// Maps the token of each pending [`RepairWork::Mend`] to its damage number.
    mending: BTreeMap<u64, u64>,
    damage_asked: Option<u64>,
    damage_due_ms: u64,
    suspects: VecDeque<(Shard, NodeId, TimeRange, u32)>,
    /// Token bucket for the rate limit, in bytes. It is negative after a large response.
    allowance: i64,
    allowed_ms: u64,
    token: u64,
    finished: u64,
    finished_ms: u64,
    /// The value of [`Progress::appended`] when repair last had nothing to do.
    appended_when_idle: u64,
    progress: Progress,
}

impl Machine for Repair {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => self.tick(now, effects),
            Event::View(view) => self.see(now, view),
            Event::Answer { token, reply } => {
                let waits =
                    |waiting: &Waiting| matches!(waiting, Waiting::Peer { token: t, .. } if *t == token);
                if let Some(mut running) = self.take(waits) {
                    self.allowance -= i64::try_from(reply.len()).unwrap_or(i64::MAX);
                    let reply = Reply::decode(&reply);
                    let Some(reply) = self.postpone(now, &mut running, reply) else {
                        self.running.insert(running.pull.shard, running);
                        return self.end(now, effects);
                    };
                    let next = match reply {
                        Ok(reply) => running.pull.answered(reply),
                        Err(e) => Next::Failed(Fault::Lie(e.to_string())),
                    };
                    self.proceed(now, running.pull, next, effects);
                }
            }
            Event::Failed { token, why } => {
                let waits =
                    |waiting: &Waiting| matches!(waiting, Waiting::Peer { token: t, .. } if *t == token);
                if let Some(running) = self.take(waits) {
                    self.proceed(now, running.pull, Next::Failed(Fault::Away(why)), effects);
                }
            }
            Event::Done { token, done } => self.done(now, token, done, effects),
            Event::Notice(Notice::Filled { shard, since }) => drop(self.filled.insert(shard, since)),
            Event::Notice(Notice::Suspect { shard, range, peer }) => self.suspect(shard, range, peer),
        }
        self.end(now, effects);
    }
}

impl Repair {
    /// Creates the state machine. Request tokens start after `tokens_from`, which must differ between restarts so that
    /// late responses to an earlier process are not mistaken for current ones.
    pub fn new(options: Options, tokens_from: u64) -> Repair {
        Repair {
            options,
            view: None,
            pairs: BTreeMap::new(),
            running: BTreeMap::new(),
            resting: BTreeMap::new(),
            pulled: Pulled::default(),
            pulled_since_ms: 0,
            copying: BTreeMap::new(),
            copied: Vec::new(),
            filled: BTreeMap::new(),
            wounds: BTreeMap::new(),
            damaged: BTreeSet::new(),
            mending: BTreeMap::new(),
            damage_asked: None,
            damage_due_ms: 0,
            suspects: VecDeque::new(),
            allowance: 0,
            allowed_ms: 0,
            token: tokens_from,
            finished: 0,
            finished_ms: 0,
            appended_when_idle: 0,
            progress: Progress::default(),
        }
    }

    /// Returns the current status, including the counters of unfinished pulls.
    pub fn progress(&self, now: Now) -> Progress {
        let due = |pair: &&Pair| pair.recent_due_ms <= now.ms || pair.old_due_ms <= now.ms;
        let waiting = self.pairs.values().filter(due).count() as u64;
        let each_ms = self.finished_ms.checked_div(self.finished).unwrap_or(0);
        let running = self.running.values().map(|running| &running.pull);
        let begun: Vec<Tally> = running
            .chain(self.resting.values().map(|resting| &resting.pull))
            .map(|pull| pull.tally)
            .collect();
        let all = |before: u64, of: fn(&Tally) -> u64| before + begun.iter().map(of).sum::<u64>();
        let appended = all(self.progress.appended, |tally| tally.appended);
        Progress {
            is_catching_up: appended > self.appended_when_idle && self.copying.is_empty(),
            compared: all(self.progress.compared, |tally| tally.compared),
            divergent: all(self.progress.divergent, |tally| tally.divergent),
            rows: all(self.progress.rows, |tally| tally.rows),
            appended,
            bytes: all(self.progress.bytes, |tally| tally.bytes),
            divergent_now: self.pairs.values().map(|pair| pair.divergent).sum(),
            damages: self.wounds.len() as u64,
            copying: self.copying.len() as u64,
            copied: self.copied.len() as u64,
            running: self.running.len() as u64,
            waiting,
            eta_ms: waiting * each_ms / self.options.pulls_max.max(1) as u64,
            ..self.progress
        }
    }

    /// Returns how far the comparisons with each peer have come since the process started.
    pub fn compared(&self) -> impl Iterator<Item = Compared> {
        self.pairs.iter().filter_map(|((shard, peer), pair)| {
            Some(Compared { shard: shard.0.into(), peer: Id::of(peer), until_ms: pair.compared_until? })
        })
    }

    /// Returns the [`Damage::number`]s of the damage that the other replicas cannot repair.
    pub fn exhausted(&self) -> impl Iterator<Item = u64> {
        self.wounds.iter().filter(|(_, wound)| wound.is_exhausted()).map(|(number, _)| *number)
    }

    /// Returns whether repair of a moving shard may start, because no more block files are expected.
    fn is_filled(&self, shard: Shard, copying: &Copying) -> bool {
        // A node that already held the shard receives no files.
        let stays = |view: &View| !matches!(view.placement.phase(shard), Phase::Copying(_));
        self.filled.get(&shard) == Some(&copying.since) || self.view.as_deref().is_some_and(stays)
    }

    /// Runs after every event: starts new pulls, and reports changes to the set of complete copies.
    fn end(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.begin(now, effects);
        if self.running.is_empty() {
            self.appended_when_idle = self.progress.appended
                + self.resting.values().map(|one| one.pull.tally.appended).sum::<u64>();
        }
        let Some(view) = &self.view else { return };
        let is_complete = |shard: Shard, copying: &Copying| {
            plant!(TrustFiles if self.is_filled(shard, copying), return true);
            copying.is_complete(view, shard)
        };
        let complete = self.copying.iter().filter(|(shard, copying)| is_complete(**shard, copying));
        let copied: Vec<(Shard, u64)> = complete
            .filter(|(shard, _)| !self.damaged.contains(shard))
            .map(|(shard, copying)| (*shard, copying.since))
            .collect();
        if self.copied != copied {
            self.copied.clone_from(&copied);
            effects.push(Effect::Report(copied));
        }
    }

    /// Schedules a retry and returns `None` if a request for a moving shard was rejected for a different epoch, up to
    /// [`AGAIN_MAX`] times. Otherwise returns the reply.
    fn postpone<E>(
        &self,
        now: Now,
        running: &mut Running,
        reply: Result<Reply, E>,
    ) -> Option<Result<Reply, E>> {
        let meets = matches!(reply, Ok(Reply::Refused(Refusal::Stale { .. } | Refusal::Behind { .. })))
            && running.again < AGAIN_MAX;
        match &mut running.waiting {
            Waiting::Peer { ask, .. } if meets && ask.is_some() => {
                let ask = ask.take()?;
                running.again += 1;
                running.waiting = Waiting::Placement { ask, at_ms: now.ms + AGAIN_MS };
                None
            }
            _ => Some(reply),
        }
    }

    fn take(&mut self, waits: impl Fn(&Waiting) -> bool) -> Option<Running> {
        let shard = *self.running.iter().find(|(_, running)| waits(&running.waiting))?.0;
        self.running.remove(&shard)
    }

    fn next_token(&mut self) -> u64 {
        self.token = self.token.wrapping_add(1);
        self.token
    }

    fn see(&mut self, now: Now, view: Arc<View>) {
        // Old rounds that began without a horizon left out the summaries, so they start again.
        if has_summaries(&view) && !self.view.as_deref().is_some_and(has_summaries) {
            self.pairs.values_mut().for_each(|pair| pair.old_due_ms = now.ms);
            self.running.retain(|_, running| running.pull.cause != Cause::Old);
            self.resting.retain(|_, resting| resting.pull.cause != Cause::Old);
        }
        let came_back = |peer: NodeId| {
            let health = |view: &View| view.nodes.get(&peer).map(|peer| peer.health);
            let before = self.view.as_deref().and_then(health);
            before == Some(Health::Down) && health(&view).is_some_and(|health| health != Health::Down)
        };
        let mut pairs = BTreeMap::new();
        for number in 0..view.shards() {
            let shard = Shard(number as u16);
            for peer in others(&view, shard) {
                let mut pair = self.pairs.get(&(shard, peer)).copied().unwrap_or_else(|| Pair {
                    recent_due_ms: now.ms,
                    old_due_ms: now.ms,
                    ..Pair::default()
                });
                if came_back(peer) {
                    (pair.recent_due_ms, pair.not_before_ms, pair.failures) = (now.ms, now.ms, 0);
                }
                pairs.insert((shard, peer), pair);
            }
        }
        let known = std::mem::take(&mut self.copying);
        for (shard, copying) in Copying::of(&view, known.clone()) {
            if known.get(&shard) != Some(&copying) {
                // For a new move, previously pulled rows may no longer exist locally.
                self.pulled.forget(shard);
            }
            self.copying.insert(shard, copying);
        }
        let copying =
            |shard: &Shard, since: u64| self.copying.get(shard).is_some_and(|copying| copying.since == since);
        self.running.retain(|shard, running| match running.pull.cause {
            Cause::Copy(since) => copying(shard, since),
            Cause::Damage(_) => holds(&view, *shard),
            _ => pairs.contains_key(&(*shard, running.pull.peer)),
        });
        self.resting.retain(|(shard, peer, _), _| pairs.contains_key(&(*shard, *peer)));
        self.suspects.retain(|(shard, peer, ..)| pairs.contains_key(&(*shard, *peer)));
        self.filled.retain(|shard, since| view.placement.changed(*shard) <= *since);
        self.pairs = pairs;
        self.view = Some(view);
    }

    fn suspect(&mut self, shard: Shard, range: TimeRange, whose: Option<NodeId>) {
        let Some(view) = &self.view else { return };
        for peer in others(view, shard).into_iter().filter(|peer| whose.is_none_or(|whose| whose == *peer)) {
            let known = self.suspects.iter().any(|s| (s.0, s.1, s.2) == (shard, peer, range));
            if !known && self.suspects.len() < self.options.suspects_max {
                self.suspects.push_back((shard, peer, range, 0));
            }
        }
    }

    fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        // Refill the token bucket, which holds at most one second's worth of bytes.
        let limit = i64::try_from(self.options.bytes_per_s).unwrap_or(i64::MAX);
        let passed = now.ms.saturating_sub(self.allowed_ms).min(1_000);
        let earned = u128::from(self.options.bytes_per_s) * u128::from(passed) / 1_000;
        // Keep the old refill time until at least one byte has accrued, so that rounding loses nothing.
        if earned > 0 || self.options.bytes_per_s == 0 {
            self.allowed_ms = now.ms;
            self.allowance = self.allowance.saturating_add(earned as i64).min(limit);
        }

        if now.ms.saturating_sub(self.pulled_since_ms) > self.options.old_interval_ms {
            self.pulled_since_ms = now.ms;
            self.pulled.clear();
        }
        let late =
            |waiting: &Waiting| matches!(waiting, Waiting::Peer { until_ms, .. } if *until_ms < now.ms);
        while let Some(running) = self.take(late) {
            let fault = Fault::Away("no answer in time".to_owned());
            self.proceed(now, running.pull, Next::Failed(fault), effects);
        }
        let due = |waiting: &Waiting| matches!(waiting, Waiting::Placement { at_ms, .. } if *at_ms <= now.ms);
        while let Some(Running { pull, waiting: Waiting::Placement { ask, .. }, again }) = self.take(due) {
            self.resume_pull(now, pull, Next::Ask(ask), again, effects);
        }
        while self.allowance > 0 {
            let Some(Running { pull, waiting: Waiting::Budget(ask), .. }) =
                self.take(|waiting| matches!(waiting, Waiting::Budget(_)))
            else {
                break;
            };
            self.proceed(now, pull, Next::Ask(ask), effects);
        }
        if self.damage_asked.is_none() && self.damage_due_ms <= now.ms && self.view.is_some() {
            self.damage_due_ms = now.ms + DAMAGE_MS;
            let token = self.next_token();
            self.damage_asked = Some(token);
            effects.push(Effect::Work { token, local: RepairWork::Damage });
        }
        self.mend(now, effects);
    }

    /// Performs a pull's next action.
    fn proceed(&mut self, now: Now, pull: Pull, next: Next, effects: &mut Vec<Effect>) {
        self.resume_pull(now, pull, next, 0, effects);
    }

    fn resume_pull(&mut self, now: Now, mut pull: Pull, next: Next, again: u32, effects: &mut Vec<Effect>) {
        let Some(view) = &self.view else { return };
        let shard = pull.shard;
        let waiting = match next {
            Next::Ask(ask) if Pull::may_rest(&ask) && self.is_outranked(now, &pull) => {
                let key = (shard, pull.peer, pull.cause.rank());
                self.resting.insert(key, PausedPull { pull, ask, since_ms: now.ms });
                return;
            }
            Next::Ask(ask @ RepairQuery::Export { .. }) if self.allowance <= 0 => Waiting::Budget(ask),
            Next::Ask(ask) => {
                let timeout_ms = self.options.timeout_ms;
                pull.deleted = view.deleted;
                let kept = matches!(pull.cause, Cause::Copy(_)).then(|| ask.clone());
                let request = RepairRequest { epoch: view.epoch(), timeout_ms, shard, ask }.encode();
                let token = self.next_token();
                effects.push(Effect::Ask { token, peer: pull.peer, request, timeout_ms });
                Waiting::Peer { token, until_ms: now.ms + u64::from(timeout_ms) + GRACE_MS, ask: kept }
            }
            Next::Work(local) => {
                let token = self.next_token();
                effects.push(Effect::Work { token, local });
                Waiting::Here { token }
            }
            Next::Finished => return self.finish(now, pull, effects),
            Next::Failed(fault) => return self.give_up(now, pull, fault, effects),
        };
        self.running.insert(shard, Running { pull, waiting, again });
    }

    fn done(&mut self, now: Now, token: u64, done: Done, effects: &mut Vec<Effect>) {
        if self.damage_asked == Some(token) {
            self.damage_asked = None;
            if let Done::Damage(damages) = done {
                self.wounded(damages);
            }
            return self.mend(now, effects);
        }
        if self.copying.values().any(|copying| copying.syncing.values().any(|work| *work == token)) {
            let well = done == Done::Synced;
            self.copying.values_mut().for_each(|copying| copying.synced(now.ms, token, well));
            return;
        }
        if let Some(number) = self.mending.remove(&token) {
            match done {
                Done::Mended { was_open } => {
                    self.wounds.remove(&number);
                    self.progress.mended += u64::from(was_open);
                    self.damage_due_ms = now.ms;
                }
                other => {
                    if let Some(wound) = self.wounds.get_mut(&number) {
                        wound.mending = false;
                        wound.not_before_ms = now.ms + RETRY_MS;
                    }
                    let why = if let Done::Failed(why) = &other { why } else { "unexpected result" };
                    let text =
                        format!("damage {number} is repaired, but recording that failed: {why}; retrying");
                    effects.push(Effect::Log { level: Level::Warn, text });
                }
            }
            return;
        }
        if let Some(mut running) = self.take(|w| matches!(w, Waiting::Here { token: t } if *t == token)) {
            let next = running.pull.done(done, &mut self.pulled);
            self.proceed(now, running.pull, next, effects);
        }
    }

    /// Updates the tracked damage from the replica's current list.
    fn wounded(&mut self, damages: Vec<Damage>) {
        self.wounds.retain(|_, wound| wound.mending || damages.contains(&wound.damage));
        self.damaged = damages.iter().map(|damage| damage.shard).collect();
        for damage in damages.into_iter().filter(|damage| !damage.is_pending()) {
            let known = self.wounds.get(&damage.number).is_some_and(|wound| wound.damage == damage);
            if !known {
                self.pulled.forget(damage.shard);
                let pairs = self.pairs.iter_mut().filter(|((shard, _), _)| *shard == damage.shard);
                pairs.for_each(|(_, pair)| pair.not_before_ms = 0);
                if let Some(copying) = self.copying.get_mut(&damage.shard) {
                    copying.restart();
                }
                self.wounds.insert(damage.number, Wound::new(damage));
            }
        }
    }

    /// Marks each damaged range as repaired if enough undamaged peers have been pulled.
    fn mend(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Some(view) = &self.view else { return };
        for wound in self.wounds.values_mut().filter(|wound| !wound.mending && wound.not_before_ms <= now.ms)
        {
            let Damage { number, shard, range, .. } = wound.damage;
            let others = others(view, shard);
            let outcome = if !holds(view, shard) {
                "in a shard that this node does not hold any more"
            } else if wound.is_repaired(&others) {
                "repaired from other replicas"
            } else {
                wound.end_round(view, &others, now.ms);
                continue;
            };
            let what = &wound.damage.what;
            let text =
                format!("damage {outcome} (shard {}, {} to {}: {what})", shard.0, range.min, range.max);
            effects.push(Effect::Log { level: Level::Info, text });
            self.token = self.token.wrapping_add(1);
            self.mending.insert(self.token, number);
            wound.mending = true;
            effects.push(Effect::Work { token: self.token, local: RepairWork::Mend { number } });
        }
    }

    fn finish(&mut self, now: Now, pull: Pull, effects: &mut Vec<Effect>) {
        self.count(now, &pull);
        let options = self.options;
        if let (Cause::Copy(_), Some(copying)) = (&pull.cause, self.copying.get_mut(&pull.shard)) {
            match pull.is_whole() {
                true => {
                    self.token = self.token.wrapping_add(1);
                    copying.syncing.insert(pull.peer, self.token);
                    effects.push(Effect::Work { token: self.token, local: RepairWork::Sync });
                }
                false => copying.ended(now.ms, pull.peer, false),
            }
        }
        let Some(pair) = self.pairs.get_mut(&(pull.shard, pull.peer)) else {
            return self.note_pulled(&pull, false);
        };
        pair.failures = 0;
        pair.unlike = if pull.unlike > 0 { pair.unlike + 1 } else { 0 };
        if pair.unlike > 0 {
            self.progress.unlike += 1;
            let first =
                if self.damaged.contains(&pull.shard) { RETRY_MS } else { options.recent_interval_ms };
            pair.not_before_ms = now.ms + back_off(first, pair.unlike, options.old_interval_ms);
        }
        if matches!(pull.cause, Cause::Recent | Cause::Old) && pull.is_whole() {
            let recent = (windows::recent_start(pull.settled, options.recent_ms), pull.settled);
            pair.note_compared(pull.cause == Cause::Recent, recent);
        }
        let told = pair.unlike == MISMATCHES_BEFORE_WARNING;
        match pull.cause {
            Cause::Recent => {
                pair.recent_due_ms = now.ms + options.recent_interval_ms;
                pair.divergent = pull.tally.divergent;
            }
            Cause::Old => pair.old_due_ms = now.ms + options.old_interval_ms,
            Cause::Damage(_) if pull.unlike == 0 => self.note_pulled(&pull, true),
            Cause::Damage(_) | Cause::Copy(_) | Cause::Suspect(..) => {}
        }
        if told {
            let text = format!(
                "{} sends rows of shard {} that do not match its digests, {MISMATCHES_BEFORE_WARNING} times in a row; repairing \
                 from it less often",
                self.name(pull.peer),
                pull.shard.0
            );
            effects.push(Effect::Log { level: Level::Warn, text });
        }
        self.mend(now, effects);
    }

    /// Records a pull for its damage, if any. Only a finished pull from a replica can be part of a proof.
    fn note_pulled(&mut self, pull: &Pull, is_from_replica: bool) {
        let Cause::Damage(damages) = &pull.cause else { return };
        for damage in damages {
            let is_undamaged =
                is_from_replica && !pull.damaged.iter().any(|range| range.overlaps(&damage.range));
            if let Some(wound) = self.wounds.get_mut(&damage.number).filter(|wound| wound.damage == *damage) {
                wound.pulled.insert(pull.peer, is_undamaged);
            }
        }
    }

    fn give_up(&mut self, now: Now, pull: Pull, fault: Fault, effects: &mut Vec<Effect>) {
        self.count(now, &pull);
        let name = self.name(pull.peer);
        let longest = self.options.recent_interval_ms;
        if let (Cause::Copy(_), Some(copying)) = (&pull.cause, self.copying.get_mut(&pull.shard)) {
            copying.ended(now.ms, pull.peer, false);
        }
        let Some(pair) = self.pairs.get_mut(&(pull.shard, pull.peer)) else {
            return self.note_pulled(&pull, false);
        };
        if let Fault::Placement = fault {
            pair.not_before_ms = now.ms + PLACEMENT_MS;
        } else {
            pair.failures = pair.failures.saturating_add(1);
            pair.not_before_ms = now.ms + back_off(RETRY_MS, pair.failures, longest);
            self.progress.failed += 1;
        }
        let shard = pull.shard.0;
        let told = match fault {
            Fault::Lie(why) => {
                self.progress.refused += 1;
                pair.not_before_ms = now.ms + longest;
                Some(format!("rejected the repair response of {name} for shard {shard}: {why}"))
            }
            // Log only the first of consecutive failures.
            Fault::Own(why) if pair.failures == 1 => {
                Some(format!("repair of shard {shard} is postponed: {why}"))
            }
            _ => None,
        };
        effects.extend(told.map(|text| Effect::Log { level: Level::Warn, text }));
        if let Cause::Suspect(range, tries) = pull.cause
            && tries + 1 < SUSPECT_TRIES
            && self.suspects.len() < self.options.suspects_max
        {
            self.suspects.push_back((pull.shard, pull.peer, range, tries + 1));
        }
    }

    fn count(&mut self, now: Now, pull: &Pull) {
        self.progress.compared += pull.tally.compared;
        self.progress.divergent += pull.tally.divergent;
        self.progress.rows += pull.tally.rows;
        self.progress.appended += pull.tally.appended;
        self.progress.bytes += pull.tally.bytes;
        self.finished += 1;
        self.finished_ms += now.ms.saturating_sub(pull.started_ms);
    }

    fn name(&self, peer: NodeId) -> String {
        let known = self.view.as_ref().and_then(|view| view.nodes.get(&peer));
        match known {
            Some(known) => format!("node {peer} at {}", known.address),
            None => format!("node {peer}"),
        }
    }

    /// Starts pulls until the concurrency limit is reached or nothing is due.
    fn begin(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while self.running.len() < self.options.pulls_max {
            let Some((pull, next)) = self.most_urgent(now).and_then(|wish| self.take_up(now, wish)) else {
                return;
            };
            self.proceed(now, pull, next, effects);
        }
    }

    /// Returns whether more urgent work than `pull` could start now. `pull` must not be in `running`.
    fn is_outranked(&self, now: Now, pull: &Pull) -> bool {
        // Only scheduled rounds are suspended, because only they are resumed automatically.
        let rank = pull.cause.rank();
        rank >= Rank::Recent && self.most_urgent(now).is_some_and(|wish| wish.rank() < rank)
    }

    /// Returns whether a pull of `shard` from `peer` can start now. A moving shard waits for its block files, since
    /// every time window would differ before that.
    fn is_ready(&self, now: Now, shard: Shard, peer: NodeId) -> bool {
        self.is_up(peer)
            && !self.running.contains_key(&shard)
            && self.copying.get(&shard).is_none_or(|copying| self.is_filled(shard, copying))
            && self.pairs.get(&(shard, peer)).is_none_or(|pair| pair.not_before_ms <= now.ms)
    }

    fn is_up(&self, peer: NodeId) -> bool {
        self.view.as_ref().is_some_and(|view| view.is_live(peer))
    }

    /// Returns the most urgent work that can start: damage, then copies of moving shards, then reported differences
    /// (newest first), then the longest-overdue recent round, then the longest-overdue old round. A recent round that
    /// is a whole interval overdue comes before reported differences, and one such old round runs beside both.
    fn most_urgent(&self, now: Now) -> Option<PullCandidate> {
        let view = self.view.as_deref()?;
        for wound in self.wounds.values() {
            let shard = wound.damage.shard;
            let wanted = |peer: &NodeId| wound.wants(*peer, now.ms) && self.is_ready(now, shard, *peer);
            if let Some(peer) = wound.sources(view, &others(view, shard)).find(wanted) {
                return Some(PullCandidate::Damage(shard, peer));
            }
        }
        let may = |shard: Shard, copying: &Copying| {
            self.is_filled(shard, copying) && !copying.is_complete(view, shard)
        };
        let making = self.copying.iter().filter(|(shard, copying)| may(**shard, copying));
        for (shard, copying) in making {
            let ready = |peer: &NodeId| self.is_up(*peer) && !self.running.contains_key(shard);
            if let Some(peer) = copying.sources(view, *shard, now.ms).into_iter().find(ready) {
                return Some(PullCandidate::Copy(*shard, peer, copying.since));
            }
        }
        let due_by = |ms: u64, of: fn(&Pair) -> u64| {
            let due = self.pairs.iter().filter(|(_, pair)| of(pair) <= ms);
            due.filter(|((shard, peer), _)| self.is_ready(now, *shard, *peer))
                .min_by_key(|(_, pair)| of(pair))
                .map(|(key, _)| *key)
        };
        let recent = |ms| {
            due_by(ms, |pair| pair.recent_due_ms).map(|(shard, peer)| PullCandidate::Recent(shard, peer))
        };
        let old =
            |ms| due_by(ms, |pair| pair.old_due_ms).map(|(shard, peer)| PullCandidate::Old(shard, peer));
        let overdue_ms = now.ms.checked_sub(self.options.recent_interval_ms);
        // On a busy node, some recent round or reported difference is always waiting.
        let lowest_priority = self.running.values().map(|running| running.pull.cause.rank()).max();
        if lowest_priority.is_some_and(|rank| rank < Rank::Old)
            && let Some(overdue) = overdue_ms.and_then(old)
        {
            return Some(overdue);
        }
        let ready = self.suspects.iter().enumerate().filter(|(_, s)| self.is_ready(now, s.0, s.1));
        // Reports with fewer failed attempts come first.
        if let Some((at, _)) = ready.min_by_key(|(_, (_, _, range, tries))| (*tries, Reverse(range.max))) {
            // Under constant writes, reads keep reporting differences, but only in the ranges that they read. Do not
            // let them starve the scheduled comparison.
            return overdue_ms.and_then(recent).or(Some(PullCandidate::Suspect(at)));
        }
        recent(now.ms).or_else(|| old(now.ms))
    }

    /// Creates or resumes the pull for `wish`, and returns it with its first action.
    fn take_up(&mut self, now: Now, wish: PullCandidate) -> Option<(Pull, Next)> {
        if let PullCandidate::Recent(shard, peer) | PullCandidate::Old(shard, peer) = wish
            && let Some(mut resting) = self.resting.remove(&(shard, peer, wish.rank()))
        {
            // Exclude the suspension from the pull's duration.
            resting.pull.started_ms += now.ms.saturating_sub(resting.since_ms);
            return Some((resting.pull, Next::Ask(resting.ask)));
        }
        let view = self.view.as_deref()?;
        let retention_ms = view.retention_ms().map_or(self.options.retention_ms, i64::unsigned_abs);
        // Ranges of whole minutes are compared without reading their rows.
        let young = now.wall.0.saturating_sub(self.options.settle_ms - 1);
        let settled = young.saturating_sub(young.rem_euclid(self.options.settle_ms.max(1)) + 1);
        let held_from = view.details.held_from();
        let floor = windows::floor(now.wall.0, retention_ms).min(held_from.unwrap_or(i64::MAX));
        let kept = |range: TimeRange, until: i64| {
            // Summaries are stored after all samples, and expire by deletions.
            let bounds = if Lane::of(range) == Lane::Summaries {
                Lane::Summaries.rows()
            } else {
                TimeRange::new(floor, until)
            };
            let range = range.intersection(bounds);
            (range.min <= range.max).then_some(range)
        };
        let (shard, peer, cause, ranges) = match wish {
            PullCandidate::Damage(shard, peer) => {
                // One pull covers all damaged ranges of the shard.
                let damages: Vec<Damage> = self
                    .wounds
                    .values()
                    .filter(|w| w.damage.shard == shard && w.wants(peer, now.ms))
                    .map(|w| w.damage.clone())
                    .collect();
                // Do not clip to the retention: a wrong clock could mark damage as repaired with nothing fetched.
                let parts = damages.iter().flat_map(|damage| windows::split(damage.range));
                let mut ranges: Vec<TimeRange> = parts.collect();
                ranges.sort_unstable_by_key(|range| (range.min, range.max));
                ranges.dedup();
                (shard, peer, Cause::Damage(damages), ranges)
            }
            PullCandidate::Copy(shard, peer, since) => {
                // The old replicas delete the shard afterwards, so compare all time regardless of the local clock and
                // retention. Writes keep arriving, so digest mismatches are not held against the peer.
                let all = windows::all_time(settled);
                let mut pull = Pull::new(shard, peer, Cause::Copy(since), all, i64::MIN, now.ms);
                let next = pull.onward();
                return Some((pull, next));
            }
            PullCandidate::Suspect(at) => {
                let (shard, peer, range, tries) = self.suspects.remove(at)?;
                let ranges = kept(range, settled).map_or(Vec::new(), windows::split);
                (shard, peer, Cause::Suspect(range, tries), ranges)
            }
            PullCandidate::Recent(shard, peer) => {
                let recent = windows::recent(settled, self.options.recent_ms, floor);
                plant!(SkipRecentWindows, let recent = Default::default());
                (shard, peer, Cause::Recent, recent)
            }
            PullCandidate::Old(shard, peer) => {
                let before = windows::recent_start(settled, self.options.recent_ms).saturating_sub(1);
                let old = kept(TimeRange::ALL, before)
                    .into_iter()
                    .chain(has_summaries(view).then_some(Lane::Summaries.rows()));
                (shard, peer, Cause::Old, old.flat_map(windows::split).collect())
            }
        };
        let mut pull = Pull::new(shard, peer, cause, ranges, settled, now.ms);
        let next = pull.onward();
        Some((pull, next))
    }
}

/// Returns whether this node has a replica of `shard`, even an initializing one.
pub(super) fn holds(view: &View, shard: Shard) -> bool {
    view.placement.replicas(shard).iter().any(|replica| replica.node == view.me)
}

/// Returns whether summaries have replaced samples. Hidden summaries count, because they come back if their tiers do.
fn has_summaries(view: &View) -> bool {
    view.details.namespaces.values().any(|one| one.horizon.is_some())
}

/// Returns the other replicas that have a complete copy of `shard`, or none if this node does not hold the shard.
fn others(view: &View, shard: Shard) -> Vec<NodeId> {
    if !holds(view, shard) {
        return Vec::new();
    }
    let (mut may, _) = readers(view.placement.replicas(shard), Consistency::Majority);
    may.retain(|node| *node != view.me);
    may
}
