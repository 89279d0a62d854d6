//! The repair scheduler: decides which ranges to pull from which peer, and when.

use super::copying::Copying;
use super::damaged_range::DamagedRange;
use super::event::{Effect, Event, Notice, Options, Progress, Report};
use super::message::{RepairQuery, RepairRequest, Reply};
use super::pair::{Pair, back_off};
use super::pull::{Cause, Fault, Next, Pull, Pulled, Rank, Tally};
use super::windows;
use super::work::{Done, RepairWork};
use crate::Refusal;
use crate::bootstrap::Period;
use cluster_core::loss::Compared;
use cluster_core::machine::{Level, Machine, Now};
use cluster_core::placement::{NodeId, Phase};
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
/// Delay before a request is repeated.
const AGAIN_MS: u64 = 100;
/// Maximum number of repetitions of a request that a peer with another epoch rejects.
const AGAIN_MAX: u32 = 50;
/// Maximum number of repetitions of a request that a responsive peer does not answer. All its threads may be scanning.
const TIMEOUTS_MAX: u32 = 4;
/// Consecutive failures at a peer before a warning is logged. Its restart explains a few.
const FAILURES_BEFORE_WARNING: u32 = 3;
/// Maximum number of intervals by which a round waits for a peer that is catching up.
const CATCH_UP_INTERVALS_MAX: u64 = 6;
/// Age up to which samples are usually in memory. A peer flushes them for a node that lacks a quarter.
const UNFLUSHED_MS: i64 = 40 * 60_000;
/// Interval between checks for local damage.
const DAMAGE_MS: u64 = 5_000;
/// Time to keep waiting for a response after its timeout.
const GRACE_MS: u64 = 2_000;
/// Consecutive pulls with digest mismatches before a warning is logged. Concurrent writes explain a single one.
const MISMATCHES_BEFORE_WARNING: u32 = 3;

/// A request to a peer, across its repetitions.
struct Request {
    ask: RepairQuery,
    id: u64,
    /// Number of repetitions since the peer last showed that it works on the request.
    again: u32,
}

/// The event that a running pull is waiting for.
enum Waiting {
    Peer {
        token: u64,
        sent_ms: u64,
        request: Request,
    },
    /// The request is repeated at `at_ms`.
    Retry {
        request: Request,
        at_ms: u64,
    },
    /// A local operation, or bootstrap.
    Here {
        token: u64,
    },
    /// The rate limit is exhausted.
    Budget(RepairQuery),
}

struct Running {
    pull: Pull,
    waiting: Waiting,
}

/// A pull suspended in favor of more urgent work, with the request to send when it resumes.
struct PausedPull {
    pull: Pull,
    ask: RepairQuery,
    since_ms: u64,
}

/// A range in which a peer's copy of a shard was reported to differ from this node's.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Difference {
    shard: Shard,
    peer: NodeId,
    range: TimeRange,
}

/// A reported difference that waits for its pull.
struct Suspect {
    difference: Difference,
    /// Number of failed pulls.
    tries: u32,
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
    paused: BTreeMap<(Shard, NodeId, Rank), PausedPull>,
    pulled: Pulled,
    pulled_since_ms: u64,
    copying: BTreeMap<Shard, Copying>,
    copied: Vec<(Shard, u64)>,
    /// Per shard, the epoch of the latest move for which bootstrap has finished.
    filled: BTreeMap<Shard, u64>,
    damaged_ranges: BTreeMap<u64, DamagedRange>,
    /// The shards that have damage, even if it is only pending.
    damaged: BTreeSet<Shard>,
    /// Maps the token of each pending [`RepairWork::CloseDamage`] to its damage number.
    closing: BTreeMap<u64, u64>,
    damage_asked: Option<u64>,
    damage_due_ms: u64,
    suspects: VecDeque<Suspect>,
    /// Token bucket for the rate limit, in bytes. It is negative after a large response.
    allowance: i64,
    allowed_ms: u64,
    token: u64,
    finished: u64,
    finished_ms: u64,
    /// The peers that support [`cluster_core::Feature::RepairSums`].
    upgraded: BTreeSet<NodeId>,
    progress: Progress,
}

impl Machine for Repair {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => self.tick(now, effects),
            Event::View(view) => self.see(now, view),
            Event::Answer { token, reply } => self.answered(now, token, Ok(&reply), effects),
            Event::Failed { token, why } => self.answered(now, token, Err(why), effects),
            Event::Notice(Notice::Fetched { token, samples }) => {
                self.progress.appended += samples;
                if let Some(mut pull) = self.take_local(token) {
                    let next = pull.onward();
                    self.proceed(now, pull, next, effects);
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
            paused: BTreeMap::new(),
            pulled: Pulled::default(),
            pulled_since_ms: 0,
            copying: BTreeMap::new(),
            copied: Vec::new(),
            filled: BTreeMap::new(),
            damaged_ranges: BTreeMap::new(),
            damaged: BTreeSet::new(),
            closing: BTreeMap::new(),
            damage_asked: None,
            damage_due_ms: 0,
            suspects: VecDeque::new(),
            allowance: 0,
            allowed_ms: 0,
            token: tokens_from,
            finished: 0,
            finished_ms: 0,
            upgraded: BTreeSet::new(),
            progress: Progress::default(),
        }
    }

    /// Sets the peers that support [`cluster_core::Feature::RepairSums`].
    pub fn set_upgraded(&mut self, peers: BTreeSet<NodeId>) {
        self.upgraded = peers;
    }

    /// Returns the current status, including the counters of unfinished pulls.
    pub fn progress(&self, now: Now) -> Progress {
        let due = |pair: &&Pair| pair.recent_due_ms <= now.ms || pair.old_due_ms <= now.ms;
        let waiting = self.pairs.values().filter(due).count() as u64;
        let each_ms = self.finished_ms.checked_div(self.finished).unwrap_or(0);
        let running = self.running.values().map(|running| &running.pull);
        let begun: Vec<Tally> =
            running.chain(self.paused.values().map(|paused| &paused.pull)).map(|pull| pull.tally).collect();
        let all = |before: u64, of: fn(&Tally) -> u64| before + begun.iter().map(of).sum::<u64>();
        Progress {
            is_catching_up: self.progress.is_catching_up && self.copying.is_empty(),
            compared: all(self.progress.compared, |tally| tally.compared),
            divergent: all(self.progress.divergent, |tally| tally.divergent),
            rows: all(self.progress.rows, |tally| tally.rows),
            appended: all(self.progress.appended, |tally| tally.appended),
            bytes: all(self.progress.bytes, |tally| tally.bytes),
            divergent_now: self.pairs.values().map(|pair| pair.divergent).sum(),
            damages: self.damaged_ranges.len() as u64,
            copying: self.copying.len() as u64,
            copied: self.copied.len() as u64,
            running: self.running.len() as u64,
            waiting,
            eta_ms: waiting * each_ms / self.options.pulls_max.max(1) as u64,
            ..self.progress
        }
    }

    /// Returns the reason why an incomplete copy fails repeatedly, if one does.
    pub fn copy_failure(&self) -> Option<&str> {
        let view = self.view.as_deref()?;
        self.copying.iter().find_map(|(shard, copying)| {
            copying.failure.as_deref().filter(|_| !copying.is_complete(view, *shard))
        })
    }

    /// Returns how far the comparisons with each peer have come since the process started.
    pub fn compared(&self) -> impl Iterator<Item = Compared> {
        self.pairs.iter().filter_map(|((shard, peer), pair)| {
            Some(Compared { shard: shard.0.into(), peer: Id::of(peer), until_ms: pair.compared_until? })
        })
    }

    /// Returns the [`Damage::number`]s of the damage that the other replicas cannot repair.
    pub fn exhausted(&self) -> impl Iterator<Item = u64> {
        self.damaged_ranges.iter().filter(|(_, damaged)| damaged.is_exhausted()).map(|(number, _)| *number)
    }

    /// Returns whether repair of a moving shard may start, because no more block files are expected.
    fn is_filled(&self, shard: Shard, copying: &Copying) -> bool {
        // A node that already held the shard receives no files.
        let stays = |view: &View| !matches!(view.placement.phase(shard), Phase::Copying(_));
        self.filled.get(&shard) == Some(&copying.since) || self.view.as_deref().is_some_and(stays)
    }

    /// Returns whether a pull makes up for damage or an absence. Others also find the rows of a backfill that are in
    /// flight, which is no reason to avoid this node.
    fn catches_up(&self, pull: &Pull) -> bool {
        pull.cause.rank() == Rank::Damage
            || pull.tally.missing_periods > 0
            || self.pairs.get(&(pull.shard, pull.peer)).is_some_and(|pair| !pair.is_caught_up)
    }

    /// Runs after every event: starts new pulls, and reports changes to the set of complete copies.
    fn end(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.begin(now, effects);
        self.progress.is_catching_up &= self.running.values().any(|running| self.catches_up(&running.pull));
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
            effects.push(Effect::Report(Report::Copied(copied)));
        }
    }

    /// Handles the reply to a request, or its failure.
    fn answered(&mut self, now: Now, token: u64, reply: Result<&[u8], String>, effects: &mut Vec<Effect>) {
        let found = self.take(|waiting| matches!(waiting, Waiting::Peer { token: own, .. } if *own == token));
        let Some(Running { mut pull, waiting: Waiting::Peer { sent_ms, request, .. } }) = found else {
            return;
        };
        self.allowance -= reply.as_ref().map_or(0, |bytes| bytes.len() as i64);
        let is_prompt = self.view.as_ref().is_some_and(|view| view.is_prompt(pull.peer));
        let has_timed_out = now.ms + AGAIN_MS >= sent_ms + u64::from(self.options.timeout_ms);
        let again = request.again + 1;
        let next = match reply.map(Reply::decode) {
            Ok(Ok(Reply::Working)) if is_prompt => {
                return self.repeat(now, pull, Request { again: 0, ..request });
            }
            Ok(Ok(Reply::Working)) => {
                Next::Failed(Fault::Away("it is sick, and its scan does not end".to_owned()))
            }
            Ok(Ok(Reply::Refused(Refusal::Stale { .. } | Refusal::Behind { .. }))) if again <= AGAIN_MAX => {
                return self.repeat(now, pull, Request { again, ..request });
            }
            Err(_) if has_timed_out && is_prompt && pull.has_sums && again <= TIMEOUTS_MAX => {
                return self.repeat(now, pull, Request { again, ..request });
            }
            Ok(Ok(reply)) => pull.answered(reply),
            Ok(Err(malformed)) => Next::Failed(Fault::Lie(malformed.to_string())),
            Err(why) => Next::Failed(Fault::Away(why)),
        };
        self.proceed(now, pull, next, effects);
    }

    fn repeat(&mut self, now: Now, pull: Pull, request: Request) {
        let waiting = Waiting::Retry { request, at_ms: now.ms + AGAIN_MS };
        self.running.insert(pull.shard, Running { pull, waiting });
    }

    fn send(&mut self, now: Now, mut pull: Pull, request: Request, effects: &mut Vec<Effect>) {
        let token = self.next_token();
        let Some(view) = &self.view else { return };
        let timeout_ms = self.options.timeout_ms;
        let id = pull.has_sums.then_some(request.id);
        let message = RepairRequest {
            epoch: view.epoch(),
            timeout_ms,
            shard: pull.shard,
            ask: request.ask.clone(),
            id,
        };
        pull.deleted = view.deleted;
        effects.push(Effect::Ask { token, peer: pull.peer, request: message.encode(), timeout_ms });
        self.running
            .insert(pull.shard, Running { pull, waiting: Waiting::Peer { token, sent_ms: now.ms, request } });
    }

    /// Takes the pull that waits for a local operation.
    fn take_local(&mut self, token: u64) -> Option<Pull> {
        Some(self.take(|waiting| matches!(waiting, Waiting::Here { token: own } if *own == token))?.pull)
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
            self.paused.retain(|_, paused| paused.pull.cause != Cause::Old);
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
                    pair.recent_due_ms = now.ms;
                    pair.not_before_ms = now.ms;
                    pair.failures = 0;
                    pair.is_caught_up = false;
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
        self.paused.retain(|(shard, peer, _), _| pairs.contains_key(&(*shard, *peer)));
        self.suspects
            .retain(|Suspect { difference, .. }| pairs.contains_key(&(difference.shard, difference.peer)));
        self.filled.retain(|shard, since| view.placement.changed(*shard) <= *since);
        self.pairs = pairs;
        self.view = Some(view);
    }

    fn suspect(&mut self, shard: Shard, range: TimeRange, whose: Option<NodeId>) {
        let Some(view) = &self.view else { return };
        for peer in others(view, shard).into_iter().filter(|peer| whose.is_none_or(|whose| whose == *peer)) {
            let difference = Difference { shard, peer, range };
            let is_known = self.suspects.iter().any(|suspect| suspect.difference == difference);
            if !is_known && self.suspects.len() < self.options.suspects_max {
                self.suspects.push_back(Suspect { difference, tries: 0 });
            }
        }
    }

    fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        // Refill the token bucket, which holds at most one second's worth of bytes.
        let throttle = self.view.as_ref().and_then(|view| view.move_bytes_per_second);
        let bytes_per_s = self.options.bytes_per_s.max(throttle.unwrap_or(0));
        let limit = i64::try_from(bytes_per_s).unwrap_or(i64::MAX);
        let passed = now.ms.saturating_sub(self.allowed_ms).min(1_000);
        let earned = i128::from(limit) * i128::from(passed) / 1_000;
        // Keep the old refill time until at least one byte has accrued, so that rounding loses nothing.
        if earned > 0 || limit == 0 {
            self.allowed_ms = now.ms;
            self.allowance = self.allowance.saturating_add(earned as i64).min(limit);
        }

        if now.ms.saturating_sub(self.pulled_since_ms) > self.options.old_interval_ms {
            self.pulled_since_ms = now.ms;
            self.pulled.clear();
        }

        let patience_ms = u64::from(self.options.timeout_ms) + GRACE_MS;
        let late = self.running.values().filter_map(|running| match running.waiting {
            Waiting::Peer { token, sent_ms, .. } if sent_ms + patience_ms < now.ms => Some(token),
            _ => None,
        });
        for token in Vec::from_iter(late) {
            self.answered(now, token, Err("no answer in time".to_owned()), effects);
        }

        let due = |waiting: &Waiting| matches!(waiting, Waiting::Retry { at_ms, .. } if *at_ms <= now.ms);
        while let Some(Running { pull, waiting: Waiting::Retry { request, .. } }) = self.take(due) {
            self.send(now, pull, request, effects);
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
        self.close_repaired(now, effects);
    }

    /// Performs a pull's next action.
    fn proceed(&mut self, now: Now, mut pull: Pull, next: Next, effects: &mut Vec<Effect>) {
        let shard = pull.shard;
        let waiting = match next {
            Next::Ask(_) if self.is_outdated(now, &pull) => {
                // A round or a copy is still due, and begins again.
                if let Cause::Suspect(range, _) = pull.cause {
                    self.suspect(shard, range, Some(pull.peer));
                }
                return self.count(now, &pull);
            }
            Next::Ask(ask) if Pull::may_rest(&ask) && self.is_outranked(now, &pull) => {
                let key = (shard, pull.peer, pull.cause.rank());
                self.paused.insert(key, PausedPull { pull, ask, since_ms: now.ms });
                return;
            }
            Next::Ask(ask @ RepairQuery::Export { .. }) if self.allowance <= 0 => Waiting::Budget(ask),
            Next::Ask(ask) => {
                let id = self.next_token();
                return self.send(now, pull, Request { ask, id, again: 0 }, effects);
            }
            // A move has already copied its files.
            Next::Fetch(_) if self.copying.contains_key(&shard) => {
                let next = pull.onward();
                return self.proceed(now, pull, next, effects);
            }
            Next::Fetch(range) => {
                let token = self.next_token();
                pull.tally.missing_periods += 1;
                self.progress.is_catching_up = true;
                let unflushed =
                    range.intersection(TimeRange::new(now.wall.0.saturating_sub(UNFLUSHED_MS), now.wall.0));
                let needs_flush = unflushed.max.0.saturating_sub(unflushed.min.0) >= UNFLUSHED_MS / 4;
                effects.push(Effect::Report(Report::Fetch(Period { shard, range, needs_flush, token })));
                Waiting::Here { token }
            }
            Next::Work(local) => {
                let token = self.next_token();
                effects.push(Effect::Work { token, local });
                Waiting::Here { token }
            }
            Next::Finished => return self.finish(now, pull, effects),
            Next::Failed(fault) => return self.give_up(now, pull, fault, effects),
        };
        self.running.insert(shard, Running { pull, waiting });
    }

    /// Returns whether a pull has become more expensive than a new one at the right time.
    fn is_outdated(&self, now: Now, pull: &Pull) -> bool {
        !pull.has_sums && self.upgraded.contains(&pull.peer)
            || pull.cause.rank() >= Rank::Suspect && self.is_premature(now, pull.shard, pull.peer)
    }

    /// Returns whether the differences from a peer are about to go away: hints are on their way to this node, or only
    /// the peer is catching up. An overdue round does not wait for that.
    fn is_premature(&self, now: Now, shard: Shard, peer: NodeId) -> bool {
        let (Some(view), Some(pair)) = (&self.view, self.pairs.get(&(shard, peer))) else { return false };
        let verdict = |node| view.nodes.get(&node).map(|node| &node.verdict);
        let has_hints = verdict(view.me).is_some_and(|verdict| verdict.has_hints);
        let is_behind = verdict(peer).is_some_and(|verdict| verdict.is_catching_up);
        let overdue_ms = now.ms.saturating_sub(pair.recent_due_ms);
        let interval_ms = self.options.recent_interval_ms;
        // A node that is already fetching would lose its progress.
        !self.progress.is_catching_up
            && (has_hints && overdue_ms < interval_ms
                || is_behind && overdue_ms / CATCH_UP_INTERVALS_MAX < interval_ms)
    }

    fn done(&mut self, now: Now, token: u64, done: Done, effects: &mut Vec<Effect>) {
        if self.damage_asked == Some(token) {
            self.damage_asked = None;
            if let Done::Damage(damages) = done {
                self.update_damage(damages);
            }
            return self.close_repaired(now, effects);
        }

        if self.copying.values().any(|copying| copying.syncing.values().any(|work| *work == token)) {
            let is_synced = done == Done::Synced;
            self.copying.values_mut().for_each(|copying| copying.synced(now.ms, token, is_synced));
            return;
        }

        if let Some(number) = self.closing.remove(&token) {
            match done {
                Done::DamageClosed { was_open } => {
                    self.damaged_ranges.remove(&number);
                    self.progress.repaired += u64::from(was_open);
                    self.damage_due_ms = now.ms;
                }
                other => {
                    if let Some(damaged) = self.damaged_ranges.get_mut(&number) {
                        damaged.is_closing = false;
                        damaged.not_before_ms = now.ms + RETRY_MS;
                    }
                    let why = if let Done::Failed(why) = &other { why } else { "unexpected result" };
                    let text =
                        format!("damage {number} is repaired, but recording that failed: {why}; retrying");
                    effects.push(Effect::Log { level: Level::Warn, text });
                }
            }
            return;
        }
        if let Some(mut pull) = self.take_local(token) {
            self.progress.is_catching_up |=
                self.catches_up(&pull) && matches!(done, Done::Applied { appended: 1.., .. });
            let next = pull.done(done, &mut self.pulled);
            self.proceed(now, pull, next, effects);
        }
    }

    /// Updates the tracked damage from the replica's current list.
    fn update_damage(&mut self, damages: Vec<Damage>) {
        self.damaged_ranges.retain(|_, damaged| damaged.is_closing || damages.contains(&damaged.damage));
        self.damaged = damages.iter().map(|damage| damage.shard).collect();
        for damage in damages.into_iter().filter(|damage| !damage.is_pending()) {
            let known =
                self.damaged_ranges.get(&damage.number).is_some_and(|damaged| damaged.damage == damage);
            if !known {
                self.pulled.forget(damage.shard);
                let pairs = self.pairs.iter_mut().filter(|((shard, _), _)| *shard == damage.shard);
                pairs.for_each(|(_, pair)| pair.not_before_ms = 0);
                if let Some(copying) = self.copying.get_mut(&damage.shard) {
                    copying.restart();
                }
                self.damaged_ranges.insert(damage.number, DamagedRange::new(damage));
            }
        }
    }

    /// Marks each damaged range as repaired if enough undamaged peers have been pulled.
    fn close_repaired(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Some(view) = &self.view else { return };
        for damaged in self
            .damaged_ranges
            .values_mut()
            .filter(|damaged| !damaged.is_closing && damaged.not_before_ms <= now.ms)
        {
            let Damage { number, shard, range, .. } = damaged.damage;
            let others = others(view, shard);
            let outcome = if !holds(view, shard) {
                "in a shard that this node does not hold any more"
            } else if damaged.is_repaired(&others) {
                "repaired from other replicas"
            } else {
                damaged.end_round(view, &others, now.ms);
                continue;
            };
            let what = &damaged.damage.what;
            let text =
                format!("damage {outcome} (shard {}, {} to {}: {what})", shard.0, range.min, range.max);
            effects.push(Effect::Log { level: Level::Info, text });
            self.token = self.token.wrapping_add(1);
            self.closing.insert(self.token, number);
            damaged.is_closing = true;
            effects.push(Effect::Work { token: self.token, local: RepairWork::CloseDamage { number } });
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
        pair.mismatches = if pull.mismatches > 0 { pair.mismatches + 1 } else { 0 };
        if pair.mismatches > 0 {
            self.progress.mismatches += 1;
            let first =
                if self.damaged.contains(&pull.shard) { RETRY_MS } else { options.recent_interval_ms };
            pair.not_before_ms = now.ms + back_off(first, pair.mismatches, options.old_interval_ms);
        }

        if matches!(pull.cause, Cause::Recent | Cause::Old) && pull.is_whole() {
            let recent = (windows::recent_start(pull.settled, options.recent_ms), pull.settled);
            pair.note_compared(pull.cause == Cause::Recent, recent);
        }
        let warns = pair.mismatches == MISMATCHES_BEFORE_WARNING;
        match pull.cause {
            Cause::Recent => {
                pair.recent_due_ms = now.ms + options.recent_interval_ms;
                pair.divergent = pull.tally.divergent;
                pair.is_caught_up = true;
            }
            Cause::Old => pair.old_due_ms = now.ms + options.old_interval_ms,
            Cause::Damage(_) if pull.mismatches == 0 => self.note_pulled(&pull, true),
            Cause::Damage(_) | Cause::Copy(_) | Cause::Suspect(..) => {}
        }

        if warns {
            let text = format!(
                "{} sends rows of shard {} that do not match its digests, {MISMATCHES_BEFORE_WARNING} times in a row; repairing \
                 from it less often",
                self.name(pull.peer),
                pull.shard.0
            );
            effects.push(Effect::Log { level: Level::Warn, text });
        }
        self.close_repaired(now, effects);
    }

    /// Records a pull for its damage, if any. Only a finished pull from a replica can be part of a proof.
    fn note_pulled(&mut self, pull: &Pull, is_from_replica: bool) {
        let Cause::Damage(damages) = &pull.cause else { return };
        for damage in damages {
            let is_undamaged =
                is_from_replica && !pull.damaged.iter().any(|range| range.overlaps(&damage.range));
            if let Some(damaged) =
                self.damaged_ranges.get_mut(&damage.number).filter(|damaged| damaged.damage == *damage)
            {
                damaged.pulled.insert(pull.peer, is_undamaged);
            }
        }
    }

    fn give_up(&mut self, now: Now, pull: Pull, fault: Fault, effects: &mut Vec<Effect>) {
        self.count(now, &pull);
        let name = self.name(pull.peer);
        // The failure of a whole node is reported once, and not for each of its shards.
        let is_prompt = self.view.as_ref().is_some_and(|view| view.is_prompt(pull.peer));
        let longest = self.options.recent_interval_ms;
        if let (Cause::Copy(_), Some(copying)) = (&pull.cause, self.copying.get_mut(&pull.shard)) {
            copying.ended(now.ms, pull.peer, false);
            if let Fault::Away(why) | Fault::Lie(why) | Fault::Own(why) = &fault
                && copying.failed[&pull.peer].0 >= FAILURES_BEFORE_WARNING
            {
                copying.failure = Some(format!("cannot copy shard {} from {name}: {why}", pull.shard.0));
            }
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
        let warning = match fault {
            Fault::Lie(why) => {
                self.progress.refused += 1;
                pair.not_before_ms = now.ms + longest;
                Some(format!("rejected the repair response of {name} for shard {shard}: {why}"))
            }
            // Log only the first of consecutive failures.
            Fault::Own(why) if pair.failures == 1 => {
                Some(format!("repair of shard {shard} is postponed: {why}"))
            }
            Fault::Away(why) if pair.failures == FAILURES_BEFORE_WARNING && is_prompt => {
                Some(format!("cannot compare shard {shard} with {name}: {why}; retrying"))
            }
            _ => None,
        };
        effects.extend(warning.map(|text| Effect::Log { level: Level::Warn, text }));

        if let Cause::Suspect(range, tries) = pull.cause
            && tries + 1 < SUSPECT_TRIES
            && self.suspects.len() < self.options.suspects_max
        {
            let difference = Difference { shard: pull.shard, peer: pull.peer, range };
            self.suspects.push_back(Suspect { difference, tries: tries + 1 });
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
            let Some((pull, next)) =
                self.most_urgent(now).and_then(|candidate| self.start_pull(now, candidate))
            else {
                return;
            };
            self.proceed(now, pull, next, effects);
        }
    }

    /// Returns whether more urgent work than `pull` could start now. `pull` must not be in `running`.
    fn is_outranked(&self, now: Now, pull: &Pull) -> bool {
        // Only scheduled rounds are suspended, because only they are resumed automatically.
        let rank = pull.cause.rank();
        rank >= Rank::Recent && self.most_urgent(now).is_some_and(|candidate| candidate.rank() < rank)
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
        for damaged in self.damaged_ranges.values() {
            let shard = damaged.damage.shard;
            let wanted = |peer: &NodeId| damaged.wants(*peer, now.ms) && self.is_ready(now, shard, *peer);
            if let Some(peer) = damaged.sources(view, &others(view, shard)).find(wanted) {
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

        let is_ready = |shard, peer| self.is_ready(now, shard, peer) && !self.is_premature(now, shard, peer);
        let due_by = |ms: u64, of: fn(&Pair) -> u64| {
            let due = self.pairs.iter().filter(|(_, pair)| of(pair) <= ms);
            due.filter(|((shard, peer), _)| is_ready(*shard, *peer))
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

        let suspects = self.suspects.iter().enumerate();
        let ready =
            suspects.filter(|(_, suspect)| is_ready(suspect.difference.shard, suspect.difference.peer));
        // Reports with fewer failed attempts come first.
        if let Some((at, _)) =
            ready.min_by_key(|(_, suspect)| (suspect.tries, Reverse(suspect.difference.range.max)))
        {
            // Under constant writes, reads keep reporting differences, but only in the ranges that they read. Do not
            // let them starve the scheduled comparison.
            return overdue_ms.and_then(recent).or(Some(PullCandidate::Suspect(at)));
        }
        recent(now.ms).or_else(|| old(now.ms))
    }

    /// Creates or resumes the pull for `candidate`, and returns it with its first action.
    fn start_pull(&mut self, now: Now, candidate: PullCandidate) -> Option<(Pull, Next)> {
        if let PullCandidate::Recent(shard, peer) | PullCandidate::Old(shard, peer) = candidate
            && let Some(mut paused) = self.paused.remove(&(shard, peer, candidate.rank()))
        {
            // Exclude the suspension from the pull's duration.
            paused.pull.started_ms += now.ms.saturating_sub(paused.since_ms);
            return Some((paused.pull, Next::Ask(paused.ask)));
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

        let (shard, peer, cause, ranges) = match candidate {
            PullCandidate::Damage(shard, peer) => {
                // One pull covers all damaged ranges of the shard.
                let damages: Vec<Damage> = self
                    .damaged_ranges
                    .values()
                    .filter(|damaged| damaged.damage.shard == shard && damaged.wants(peer, now.ms))
                    .map(|damaged| damaged.damage.clone())
                    .collect();
                // Do not clip to the retention: a wrong clock could mark damage as repaired with nothing fetched.
                let parts = damages.iter().flat_map(|damage| windows::split(damage.range));
                // Samples that lie in several damaged ranges are scanned once.
                let ranges = model::time::union(parts);
                (shard, peer, Cause::Damage(damages), ranges)
            }
            PullCandidate::Copy(shard, peer, since) => {
                // The old replicas delete the shard afterwards, so compare all time regardless of the local clock and
                // retention. Writes keep arriving, so digest mismatches are not held against the peer.
                (shard, peer, Cause::Copy(since), windows::all_time(settled))
            }
            PullCandidate::Suspect(at) => {
                let Suspect { difference: Difference { shard, peer, range }, tries } =
                    self.suspects.remove(at)?;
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
                    .chain(windows::future(settled))
                    .chain(has_summaries(view).then_some(Lane::Summaries.rows()));
                (shard, peer, Cause::Old, old.flat_map(windows::split).collect())
            }
        };

        let settled = if cause.rank() == Rank::Copy { i64::MIN } else { settled };
        let mut pull = Pull::new(shard, peer, cause, ranges, settled, now.ms);
        pull.has_sums = self.upgraded.contains(&peer);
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
///
/// A replica that is being dropped serves no reads. It counts here, because it may have the only other copy of a row.
fn others(view: &View, shard: Shard) -> Vec<NodeId> {
    if !holds(view, shard) {
        return Vec::new();
    }
    let mut others = view.placement.holding(shard);
    others.retain(|node| *node != view.me);
    others
}
