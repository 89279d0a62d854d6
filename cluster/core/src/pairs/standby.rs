//! One node's part in the elections: it holds the samples of standby replicas, and proposes failovers.
//!
//! `now_ms` is monotonic time. A piece that the elected replica has not reached is never dropped.

use super::{Election, Progress};
use crate::placement::NodeId;
use model::{TimeRange, fair};
use std::collections::BTreeMap;

/// Lag of the elected replica that causes a failover, both in sample time and in running time.
const FAILOVER_MS: u64 = 10_000;
/// Lag in running time that causes a failover even if the standby has sent nothing more.
const FAILOVER_MAX_MS: u64 = 60_000;
/// Sample time by which the elected replica must have passed a piece to release it. Its queues advance unevenly.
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
/// Time without progress after which the elected replica may have missed a scrape.
const STALL_MS: u64 = 3_000;
/// Pieces that arrive within this time of a stall are compared with the stored samples.
const AROUND_STALL_MS: u64 = 10_000;

/// Elections by group.
pub type Elections = BTreeMap<String, Election>;

/// The samples of one replica in one request.
pub struct Piece<T> {
    pub group: String,
    pub replica: String,
    /// The oldest and newest sample time.
    pub range: TimeRange,
    /// Memory in bytes.
    pub bytes: u64,
    pub rows: T,
}

struct Held<T> {
    piece: Piece<T>,
    arrived_ms: u64,
    is_near_stall: bool,
}

/// This node's observations of one term.
struct Term {
    seen_ms: u64,
    progress_ms: i64,
    advanced_ms: u64,
    stalled_ms: Option<u64>,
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
    pub fn hold(
        &mut self,
        now_ms: u64,
        piece: Piece<T>,
        elections: &Elections,
        is_own: impl Fn(&str) -> bool,
    ) -> bool {
        let fits = |all: &Standby<T>| {
            let pieces = all.held.values().flatten().map(|held| &held.piece).chain([&piece]);
            fair::admits(all.bytes + piece.bytes, all.bytes_max, || {
                pieces.filter(|one| is_own(&one.group)).map(|one| one.bytes).sum()
            })
        };
        let is_spare = |piece: &Piece<T>, progress: &Progress, keep_ms| {
            elections.get(&piece.group).is_none_or(|election| {
                is_passed(piece, election, progress, keep_ms) && !may_predate(piece, election)
            })
        };
        for keep_ms in [KEEP_MS / 2, 0] {
            if !fits(self) {
                self.release(|held, progress| is_spare(&held.piece, progress, keep_ms));
            }
        }
        if self.bytes > 0 && !fits(self) {
            return is_spare(&piece, &self.progress, 0);
        }
        self.restore(now_ms, piece);
        true
    }

    /// Holds a piece regardless of the limit, such as one from [`Standby::take_due`] that could not be stored.
    pub fn restore(&mut self, now_ms: u64, piece: Piece<T>) {
        self.bytes += piece.bytes;
        let held = self.held.entry(piece.group.clone()).or_default();
        held.push(Held { piece, arrived_ms: now_ms, is_near_stall: false });
    }

    /// Releases the pieces that are no longer needed, and returns the failovers to propose. Call this every second.
    pub fn step(&mut self, now_ms: u64, elections: &Elections) -> Elections {
        let is_informed = self.exchanges.is_some_and(|(_, count)| count >= EXCHANGES_MIN);
        let (mut terms, mut candidates) = (BTreeMap::new(), Elections::new());
        for (group, election) in elections {
            let progress_ms = self.progress.of(election);
            let term = term(&mut self.terms, now_ms, election);
            if now_ms >= term.advanced_ms + STALL_MS {
                term.stalled_ms = Some(now_ms);
            }
            if progress_ms > term.progress_ms {
                (term.progress_ms, term.advanced_ms) = (progress_ms, now_ms);
            }
            let pieces = self.held.get_mut(group).map_or(&mut [][..], Vec::as_mut_slice);
            for held in pieces.iter_mut() {
                held.is_near_stall |=
                    term.stalled_ms.is_some_and(|at_ms| at_ms.abs_diff(held.arrived_ms) <= AROUND_STALL_MS);
            }
            if is_informed && let Some(candidate) = successor(now_ms, election, term, pieces) {
                candidates.insert(group.clone(), candidate);
            }
            terms.extend(self.terms.remove_entry(&election.term));
        }
        self.terms = terms;
        self.progress.retain(elections.values());
        self.release(|Held { piece, is_near_stall, .. }, progress| {
            elections.get(&piece.group).is_none_or(|election| {
                is_passed(piece, election, progress, KEEP_MS)
                    && !may_predate(piece, election)
                    && !is_near_stall
            })
        });
        candidates
    }

    /// Removes a piece whose samples should now fill [gaps](super::Gaps). Those of elected replicas come first.
    pub fn take_due(&mut self, now_ms: u64, elections: &Elections) -> Option<(Piece<T>, Election)> {
        let due = self.held.iter().filter_map(|(group, pieces)| {
            let election = elections.get(group)?;
            let age_ms = now_ms.saturating_sub(self.terms.get(&election.term)?.seen_ms);
            let rank = |Held { piece, arrived_ms, is_near_stall }: &Held<T>| {
                let is_elected = piece.replica == election.replica;
                let is_due = match is_elected {
                    true => age_ms >= GRACE_MS,
                    false => {
                        age_ms >= FORMER_GRACE_MS
                            && is_passed(piece, election, &self.progress, KEEP_MS)
                            && (*is_near_stall || may_predate(piece, election))
                    }
                };
                is_due.then_some((!is_elected, !may_predate(piece, election), *arrived_ms))
            };
            let (rank, index) =
                pieces.iter().enumerate().filter_map(|(index, held)| Some((rank(held)?, index))).min()?;
            Some((rank, group, index))
        });
        let (group, index) = due.min().map(|(_, group, index)| (group.clone(), index))?;
        let Held { piece, .. } = self.held.get_mut(&group)?.remove(index);
        self.bytes -= piece.bytes;
        Some((piece, elections.get(&group)?.clone()))
    }

    fn release(&mut self, is_released: impl Fn(&Held<T>, &Progress) -> bool) {
        self.held.retain(|_, pieces| {
            let released = pieces.extract_if(.., |held| is_released(held, &self.progress));
            self.bytes -= released.map(|held| held.piece.bytes).sum::<u64>();
            !pieces.is_empty()
        });
    }
}

fn term<'a>(terms: &'a mut BTreeMap<u64, Term>, now_ms: u64, election: &Election) -> &'a mut Term {
    let new = Term { seen_ms: now_ms, progress_ms: i64::MIN, advanced_ms: now_ms, stalled_ms: None };
    terms.entry(election.term).or_insert(new)
}

/// Returns whether the piece is a standby's, and at least `by_ms` behind the elected replica.
fn is_passed<T>(piece: &Piece<T>, election: &Election, progress: &Progress, by_ms: i64) -> bool {
    piece.replica != election.replica && piece.range.max.0.saturating_add(by_ms) <= progress.of(election)
}

/// Returns whether the piece has samples from a time that the elected replica may not cover.
fn may_predate<T>(piece: &Piece<T>, election: &Election) -> bool {
    piece.range.min.0 < election.settled_ms
}

/// Returns the standby that should replace the elected replica, if there is one.
fn successor<T>(now_ms: u64, election: &Election, term: &Term, pieces: &[Held<T>]) -> Option<Election> {
    let is_waiting =
        |held: &&Held<T>| held.piece.replica != election.replica && held.piece.range.max.0 > term.progress_ms;
    let waiting = || pieces.iter().filter(is_waiting);
    let newest = &waiting().max_by_key(|held| held.piece.range.max)?.piece;
    let first = waiting().find(|held| held.piece.replica == newest.replica)?;
    let waited_ms = now_ms.saturating_sub(first.arrived_ms.max(term.seen_ms));
    // With a long scrape interval one piece waits for a long time, so the standby must also have moved on.
    let lead_ms = newest.range.max.0.abs_diff(first.piece.range.max.0);
    (waited_ms.min(lead_ms) >= FAILOVER_MS || waited_ms >= FAILOVER_MAX_MS).then(|| Election {
        replica: newest.replica.clone(),
        term: election.term,
        handover_ms: term.progress_ms.max(first.piece.range.min.0),
        settled_ms: newest.range.max.0.saturating_add(SETTLE_MS),
    })
}
