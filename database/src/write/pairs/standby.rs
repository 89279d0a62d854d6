//! One node's part in the elections: it holds the samples of standby replicas, and proposes failovers.
//!
//! `now_ms` is monotonic time. A piece leaves only to be compared.

use super::gaps::{Check, INTERVAL_MAX_MS};
use super::scrapes::Wait;
use cluster_core::pairs::{Election, Elections, FilledScrapes, Progress};
use cluster_core::placement::NodeId;
use model::{SeriesId, TimeRange};
use resources::fair;
use std::collections::{BTreeMap, BTreeSet};

/// Lag of the elected replica that causes a failover, both in sample time and in running time.
const FAILOVER_MS: u64 = 10_000;
/// Lag in running time after which an overdue replica is replaced even if the standby has sent nothing more.
const FAILOVER_MAX_MS: u64 = 60_000;
/// The longest time for which a healthy replica sends nothing.
const PAUSE_MAX_MS: u64 = INTERVAL_MAX_MS as u64 + 2 * FAILOVER_MS;
/// Lag in sample time from which a stopping node counts a scrape as missed. Prometheus sends a batch within 5 s.
const DELIVERY_MS: i64 = 6_000;
/// Sample time by which the elected replica must have passed a sample before that counts as missing. Its queues advance unevenly.
const KEEP_MS: i64 = 30_000;
/// Sample time after a failover's proposal in which the former replica may still be stored.
const SETTLE_MS: i64 = 20_000;
/// Time for which a node trusts its elections after confirming them with the leader.
const LEASE_MS: u64 = 4_000;
/// Delay before the new replica is stored, in which the leases of nodes that missed the failover expire.
const GRACE_MS: u64 = LEASE_MS + 1_000;
/// Delay before a former replica may fill gaps, in which the nodes store the new replica's pieces.
const FORMER_GRACE_MS: u64 = 20_000;
/// Consecutive exchanges with one leader after which it has the progress of all nodes.
const EXCHANGES_MIN: u32 = 3;
/// Consecutive failed exchanges after which writes no longer wait for a lease.
const FAILURES_MAX: u32 = 2;
/// Sample time by which the elected replica has passed a piece at its first check, and the interval of further checks.
const CHECK_MS: u64 = 10_000;
/// Time in which a record reaches all nodes. That takes two exchanges with the leader, a second apart.
const SPREAD_MS: u64 = 4_000;
/// Sample time by which one standby precedes the next, so that only one of them fills a series.
const PRECEDENCE_MS: i64 = 20_000;

/// The samples of one replica in one request.
pub struct Piece<T> {
    pub group: String,
    pub replica: String,
    /// The oldest and newest sample time.
    pub range: TimeRange,
    /// The series with the lowest id, and the range of its samples. It recurs when the replica repeats a scrape.
    pub probe: Option<(SeriesId, TimeRange)>,
    /// Memory in bytes.
    pub bytes: u64,
    pub rows: T,
}

pub struct Held<T> {
    pub piece: Piece<T>,
    /// Whether an attempt to store it has failed.
    pub has_failed: bool,
    /// Whether its samples were found missing, and recorded, in an earlier check.
    is_recorded: bool,
    arrived_ms: u64,
    /// The time before which it is not checked again.
    rests_until_ms: u64,
}

/// This node's observations of one term.
struct Term {
    seen_ms: u64,
    progress_ms: i64,
    advanced_ms: u64,
    /// The longest time between two advances, in the previous and the current period of [`PAUSE_MAX_MS`].
    pauses_ms: [u64; 2],
}

impl Term {
    fn advance(&mut self, now_ms: u64, progress_ms: i64) {
        let period = |time_ms: u64| time_ms.saturating_sub(self.seen_ms) / PAUSE_MAX_MS;
        self.pauses_ms[1] = self.pauses_ms[1].max(now_ms.saturating_sub(self.advanced_ms));
        if period(now_ms) > period(self.advanced_ms) {
            self.pauses_ms = [self.pauses_ms[1], 0];
        }
        self.progress_ms = progress_ms;
        self.advanced_ms = now_ms;
    }

    /// Returns whether the elected replica has been silent for longer than between any of its scrapes.
    fn is_overdue(&self, now_ms: u64) -> bool {
        let pause_ms = self.pauses_ms[0].max(self.pauses_ms[1]);
        // Long pauses show few targets, and then the removal of one can lengthen them to a whole interval.
        let limit_ms = if pause_ms < FAILOVER_MS { FAILOVER_MS.max(3 * pause_ms) } else { PAUSE_MAX_MS };
        now_ms >= self.advanced_ms + limit_ms
    }
}

pub struct Standby<T> {
    /// Pieces by group, in order of arrival.
    held: BTreeMap<String, Vec<Held<T>>>,
    bytes: u64,
    bytes_max: u64,
    terms: BTreeMap<u64, Term>,
    progress: Progress,
    lease_until_ms: u64,
    /// The leader of the last exchange, and the number of consecutive exchanges with it.
    exchanges: Option<(NodeId, u32)>,
    /// Failed exchanges since the lease was renewed.
    failures: u32,
    is_stopping: bool,
    /// The newest held sample time of each group when the node began to stop.
    stopped_at_ms: BTreeMap<String, i64>,
}

impl<T> Standby<T> {
    pub fn new(bytes_max: u64) -> Standby<T> {
        let (held, terms, progress) = Default::default();
        Standby {
            held,
            bytes: 0,
            bytes_max,
            terms,
            progress,
            lease_until_ms: 0,
            exchanges: None,
            failures: 0,
            is_stopping: false,
            stopped_at_ms: BTreeMap::new(),
        }
    }

    /// Returns whether the node knows of every failover that has taken effect.
    pub fn has_lease(&self, now_ms: u64) -> bool {
        now_ms < self.lease_until_ms
    }

    /// Returns whether a write should wait for a new lease, as after a pause of this process. Once the leader is known to
    /// be unreachable, writes go on without one.
    pub fn expects_lease(&self, now_ms: u64) -> bool {
        !self.has_lease(now_ms) && self.failures < FAILURES_MAX
    }

    /// Returns the time from which the samples of `replica` are stored without a check, or `None` for a standby. A standby may
    /// have filled in for earlier ones. A node without a [lease](Standby::has_lease) may have missed a failover.
    pub fn unchecked_from(&self, election: &Election, replica: &str, has_lease: bool) -> Option<i64> {
        let filled_ms = match self.progress.has_standby.get(&election.term) {
            _ if !has_lease => i64::MAX,
            Some(_) => self.progress.of(election).saturating_sub(KEEP_MS - GRACE_MS as i64),
            None => i64::MIN,
        };
        (election.replica == replica).then_some(election.settled_ms.max(filled_ms))
    }

    /// Returns the time from which the elected replica may fill gaps.
    pub fn fills_from_ms(&mut self, now_ms: u64, election: &Election) -> u64 {
        let is_first = election.settled_ms == i64::MIN;
        if is_first { 0 } else { term(&mut self.terms, now_ms, election).seen_ms + GRACE_MS }
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Records that samples of the elected replica up to `newest_ms` are stored.
    pub fn advance(&mut self, election: &Election, newest_ms: i64) {
        self.progress.advance(election.term, newest_ms);
    }

    /// Records that a standby's scrapes of `target` are stored.
    pub fn record_fill(&mut self, target: u64, range: TimeRange) {
        self.progress.record_fill(target, range.min.0, range.max.0);
    }

    pub fn record_scrapes(&mut self, scrapes: &FilledScrapes) {
        self.progress.record_scrapes(scrapes);
    }

    /// Records that the node's elections include everything that was committed before `asked_ms`.
    pub fn renew_lease(&mut self, asked_ms: u64) {
        self.lease_until_ms = self.lease_until_ms.max(asked_ms + LEASE_MS);
        self.failures = 0;
    }

    /// Records the outcome of an exchange of progress: the leader and its answer, or `None` after a failure.
    pub fn exchanged(&mut self, answer: Option<(NodeId, Progress)>) {
        let before = self.exchanges.take();
        self.failures = self.failures.saturating_add(answer.is_none().into());
        if let Some((leader, progress)) = answer {
            self.progress.merge(&progress);
            let count = before.filter(|(former, _)| *former == leader).map_or(0, |(_, count)| count);
            self.exchanges = Some((leader, count.saturating_add(1)));
        }
    }

    /// Accepts a standby's piece. Returns false if there is no room, in which case the sender must retry. `is_own` tells
    /// the groups that count towards its [share](fair).
    pub fn hold(&mut self, now_ms: u64, piece: Piece<T>, is_own: impl Fn(&str) -> bool) -> bool {
        let pieces = self.held.values().flatten().map(|held| &held.piece).chain([&piece]);
        let own = || pieces.filter(|one| is_own(&one.group)).map(|one| one.bytes).sum();
        let fits = fair::admits(self.bytes + piece.bytes, self.bytes_max, own) || self.bytes == 0;
        if fits {
            self.insert(Held {
                piece,
                has_failed: false,
                is_recorded: false,
                arrived_ms: now_ms,
                rests_until_ms: 0,
            });
        }
        fits
    }

    /// Takes back the rest of a piece from [`Standby::take_due`], regardless of the limit.
    pub fn restore(&mut self, now_ms: u64, held: Held<T>) {
        // Pieces become due together, so that they are stored in their order.
        let rests_until_ms =
            if held.has_failed { now_ms + CHECK_MS / 5 } else { (now_ms + 1).next_multiple_of(CHECK_MS) };
        self.insert(Held { rests_until_ms, ..held });
    }

    /// Takes back missing samples of `held` until all nodes have their record, regardless of the limit.
    pub fn defer(&mut self, now_ms: u64, held: &Held<T>, bytes: u64, rows: T) {
        let Piece { group, replica, range, .. } = &held.piece;
        let piece =
            Piece { group: group.clone(), replica: replica.clone(), range: *range, probe: None, bytes, rows };
        self.insert(Held { piece, is_recorded: true, rests_until_ms: now_ms + SPREAD_MS, ..*held });
    }

    fn insert(&mut self, held: Held<T>) {
        self.bytes += held.piece.bytes;
        self.held.entry(held.piece.group.clone()).or_default().push(held);
    }

    /// Makes all pieces due, because the node stops.
    pub fn stop(&mut self) {
        self.is_stopping = true;
        for (group, pieces) in &self.held {
            let newest_ms = pieces.iter().map(|held| held.piece.range.max.0).max();
            self.stopped_at_ms.entry(group.clone()).or_insert(newest_ms.unwrap_or(i64::MIN));
        }
        self.held.values_mut().flatten().for_each(|held| held.rests_until_ms = 0);
    }

    pub fn is_empty(&self) -> bool {
        self.held.values().all(Vec::is_empty)
    }

    /// Returns the groups in which an election has replaced the replica, and samples of the new one are still held.
    pub fn failing_over<'a>(&'a self, elections: &'a Elections) -> impl Iterator<Item = &'a String> {
        self.held.iter().filter_map(|(group, pieces)| {
            let election = elections.get(group)?;
            pieces.iter().any(|held| held.piece.replica == election.replica).then_some(group)
        })
    }

    /// Returns the check for a piece, and records if it is from a standby.
    pub fn check(&mut self, now_ms: u64, piece: &Piece<impl Sized>, election: &Election) -> Check {
        let Piece { group, replica, range, .. } = piece;
        if *replica == election.replica {
            return Check {
                complete_ms: i64::MAX,
                regular_until_ms: if range.min.0 < election.settled_ms {
                    election.handover_ms
                } else {
                    i64::MAX
                },
                // After a failover that this node has missed, the newest samples are the other replica's.
                settled_ms: self.has_lease(now_ms).then_some(election.settled_ms),
                ..Check::FINAL
            };
        }
        self.progress.has_standby.insert(election.term, true);
        let is_settled = election.settled_ms == i64::MIN
            || self.terms.get(&election.term).is_some_and(|term| now_ms >= term.seen_ms + FORMER_GRACE_MS);
        let replicas = self.held.get(group).into_iter().flatten().map(|held| &held.piece.replica);
        let preceding =
            BTreeSet::from_iter(replicas.filter(|other| *other < replica && **other != election.replica));
        let complete_ms =
            self.progress.of(election).saturating_sub(KEEP_MS + PRECEDENCE_MS * preceding.len() as i64);
        let complete_ms = if is_settled { complete_ms } else { i64::MIN };

        let is_silent = self.is_silent(now_ms, election);
        let wait = if self.is_stopping {
            let newest_ms = self.stopped_at_ms.get(group).map_or(range.max.0, |ms| range.max.0.max(*ms));
            Wait::Stopping { complete_ms: newest_ms.saturating_sub(DELIVERY_MS) }
        } else {
            let term = self.terms.get(&election.term).filter(|_| is_silent);
            let silence_ms = term.map_or(0, |term| now_ms - term.advanced_ms);
            Wait::Running { complete_ms: complete_ms.saturating_add_unsigned(silence_ms) }
        };
        Check { complete_ms, is_final: self.is_stopping || is_silent, wait: Some(wait), ..Check::FINAL }
    }

    /// Returns whether the elected replica has stopped, although the nodes exchange their progress.
    fn is_silent(&self, now_ms: u64, election: &Election) -> bool {
        let is_silent = |term: &Term| {
            now_ms >= term.advanced_ms + FAILOVER_MAX_MS + CHECK_MS
                && term.progress_ms == self.progress.of(election)
        };
        self.is_informed() && self.terms.get(&election.term).is_some_and(is_silent)
    }

    fn is_informed(&self) -> bool {
        self.exchanges.is_some_and(|(_, count)| count >= EXCHANGES_MIN)
    }

    /// Returns the failovers to propose. Call this every second.
    pub fn step(&mut self, now_ms: u64, elections: &Elections) -> Elections {
        let is_informed = self.is_informed();
        let (mut terms, mut candidates) = (BTreeMap::new(), Elections::new());
        for (group, election) in elections {
            let progress_ms = self.progress.of(election);
            let term = term(&mut self.terms, now_ms, election);
            if progress_ms > term.progress_ms {
                term.advance(now_ms, progress_ms);
            }
            let pieces = self.held.get(group).map_or(&[][..], Vec::as_slice);
            if is_informed && let Some(candidate) = successor(now_ms, election, term, pieces, self.bytes_max)
            {
                candidates.insert(group.clone(), candidate);
            }
            terms.extend(self.terms.remove_entry(&election.term));
        }
        self.terms = terms;
        self.progress.retain(elections.values());
        self.held.retain(|_, pieces| !pieces.is_empty());
        candidates
    }

    /// Removes a piece that should now be compared with the stored samples. Those of elected replicas come first.
    pub fn take_due(&mut self, now_ms: u64, elections: &Elections) -> Option<(Held<T>, Check)> {
        let due = self.held.iter().filter_map(|(group, pieces)| {
            let Some(election) = elections.get(group) else {
                let (index, held) = pieces.iter().enumerate().min_by_key(|(_, held)| held.arrived_ms)?;
                return (now_ms >= held.rests_until_ms).then_some((true, held.arrived_ms, group, index));
            };
            let is_in_office = now_ms >= self.terms.get(&election.term)?.seen_ms + GRACE_MS;
            let is_urgent = self.bytes > self.bytes_max / 2 || self.is_silent(now_ms, election);
            let passed_ms =
                self.progress.of(election).saturating_sub_unsigned(if is_urgent { 0 } else { CHECK_MS });
            let rank = |(index, held): (usize, &Held<T>)| {
                let is_standby = held.piece.replica != election.replica;
                let is_due = if is_standby {
                    self.is_stopping || held.piece.range.max.0 <= passed_ms
                } else {
                    is_in_office
                };
                let is_rested = now_ms >= held.rests_until_ms || !is_standby && !held.has_failed;
                (is_due && is_rested).then_some((is_standby, held.arrived_ms, group, index))
            };
            pieces.iter().enumerate().filter_map(rank).min()
        });
        let (is_standby, _, group, index) = due.min()?;
        let held = self.held.get_mut(&group.clone())?.remove(index);
        self.bytes -= held.piece.bytes;
        // Without an election, the setting was turned off.
        let election = elections.get(&held.piece.group);
        let check = election.map_or(Check::FINAL, |election| self.check(now_ms, &held.piece, election));
        let is_repeated = held.has_failed || !is_standby;
        let wait =
            check.wait.or(election.map(|election| Wait::Replaced { handover_ms: election.handover_ms }));
        let can_defer = !check.is_final && !held.is_recorded;
        Some((held, Check { is_repeated, can_defer, wait, ..check }))
    }
}

fn term<'a>(terms: &'a mut BTreeMap<u64, Term>, now_ms: u64, election: &Election) -> &'a mut Term {
    let new =
        Term { seen_ms: now_ms, progress_ms: i64::MIN, advanced_ms: now_ms, pauses_ms: [PAUSE_MAX_MS, 0] };
    terms.entry(election.term).or_insert(new)
}

/// Returns the arrival time of the first piece that shows a second scrape of a series after `progress_ms`. A healthy
/// replica makes a scrape between the two, whatever its phase and interval are.
fn second_scrape_ms<T>(pieces: &[&Held<T>], progress_ms: i64) -> Option<u64> {
    let mut first_ms = BTreeMap::new();
    for held in pieces {
        let Some((series, range)) = held.piece.probe else { continue };
        for time in [range.min.0, range.max.0] {
            if time > progress_ms && *first_ms.entry(series).or_insert(time) != time {
                return Some(held.arrived_ms);
            }
        }
    }
    None
}

/// Returns the standby that should replace the elected replica, if there is one.
fn successor<T>(
    now_ms: u64,
    election: &Election,
    term: &Term,
    pieces: &[Held<T>],
    bytes_max: u64,
) -> Option<Election> {
    let is_waiting =
        |held: &&Held<T>| held.piece.replica != election.replica && held.piece.range.max.0 > term.progress_ms;
    let waiting = || pieces.iter().filter(is_waiting);
    let newest = &waiting().max_by_key(|held| held.piece.range.max)?.piece;
    let own = Vec::from_iter(waiting().filter(|held| held.piece.replica == newest.replica));
    let first = own.first()?;
    let waited_ms = now_ms.saturating_sub(first.arrived_ms.max(term.seen_ms));
    // With a long scrape interval one piece waits for a long time, so the standby must also have moved on.
    let lead_ms = newest.range.max.0.abs_diff(first.piece.range.max.0);
    // With few targets, a healthy replica is silent for as long as the standby is.
    let pause_ms = own.array_windows().map(|[a, b]| b.arrived_ms.saturating_sub(a.arrived_ms)).max();
    let is_ahead = waited_ms.min(lead_ms) >= FAILOVER_MS && waited_ms >= 2 * pause_ms.unwrap_or(0);
    if !is_ahead && waited_ms < FAILOVER_MAX_MS {
        return None;
    }

    // The standby of a healthy pair is ahead too, until the elected replica's next scrape.
    let has_missed_scrape = term.is_overdue(now_ms)
        || waited_ms >= PAUSE_MAX_MS
        || second_scrape_ms(&own, term.progress_ms)
            .is_some_and(|arrived_ms| now_ms >= arrived_ms + FAILOVER_MS);
    let lacks_room = own.iter().map(|held| held.piece.bytes).sum::<u64>() > bytes_max / 4;
    // The former replica may still deliver the scrapes that it has made since the standby's last request.
    let idle_ms = now_ms.saturating_sub(own.last()?.arrived_ms);
    (has_missed_scrape || lacks_room).then(|| Election {
        replica: newest.replica.clone(),
        term: election.term,
        handover_ms: term.progress_ms.max(first.piece.range.min.0),
        settled_ms: newest.range.max.0.saturating_add(SETTLE_MS).saturating_add_unsigned(idle_ms),
    })
}
