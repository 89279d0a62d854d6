//! A pull: compares time ranges of one shard with one peer and fetches the differences. It sends one request at a time,
//! newest range first. The ranges pass an [`Outline`] first, unless the peer is of version 0.3.0.
//!
//! ```text
//!  ranges ─► Theirs ─► Ours ─┬─ equal, or already pulled: skip
//!     ▲                      ├─ differs, long: split ─► ranges
//!     └──────────────────────┴─ differs, a window ─► leaves ─► Page ─► Differ ─► Rows ─► Apply ─┐
//!                                                       ▲        ▲                  ▲  next rows │
//!                                                       └ done ──┴── next page ─────┴────────────┘
//! ```

use super::message::{EXPORT_SERIES_MAX, RepairQuery, Reply, Seen};
use super::outline::{Finding, Outline, Question};
use super::windows::{is_leaf, split};
use super::work::{Done, Listing, RepairWork};
use crate::Refusal;
use cluster_core::placement::NodeId;
use model::{Damage, Digest, SeriesId, Shard, TimeRange};
use std::collections::{BTreeMap, VecDeque};

/// Maximum number of pages of series per window. No real shard has that many series.
const PAGES_MAX: u32 = 1 << 10;
/// Maximum number of consecutive differing ranges before one leads to a window whose rows match the peer's digest. This
/// stops a faulty peer. Narrowing all time down to one window takes ten levels of 32 ranges.
const BARREN_MAX: u32 = 2048;
/// Maximum number of windows that do not match their digests before a pull stops.
const MISMATCHES_MAX: u32 = 64;
/// Maximum number of window digests in the [`Pulled`] cache.
const PULLED_MAX: usize = 1 << 17;

/// The reason for a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The local copy is damaged.
    Damage(Vec<Damage>),
    /// A difference was observed in this range. The number counts the failed attempts.
    Suspect(TimeRange, u32),
    /// The scheduled comparison of the recent windows.
    Recent,
    /// The scheduled comparison of the older windows.
    Old,
    /// A full pass for a shard that is moving to this node. Holds the epoch at which the move began.
    Copy(u64),
}

/// The priority of a pull, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Damage,
    Copy,
    Suspect,
    Recent,
    Old,
}

/// The next action of a pull.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Ask(RepairQuery),
    Work(RepairWork),
    /// Copy the files of a period, and call [`Pull::onward`].
    Fetch(TimeRange),
    Finished,
    Failed(Fault),
}

/// The reason why a pull failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The peer is unreachable or reported an error.
    Away(String),
    /// The two nodes have different placements, which is temporary.
    Placement,
    /// The peer's response is invalid.
    Lie(String),
    /// An operation on the local replica failed.
    Own(String),
}

/// The counters of one pull. Most are added to [`super::Progress`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub compared: u64,
    pub divergent: u64,
    pub rows: u64,
    pub appended: u64,
    pub bytes: u64,
    /// Number of periods that were fetched as files, because the local copy had nothing in them.
    pub missing_periods: u64,
}

/// Cache of the peers' digests for windows already pulled. A window is skipped while its digest is unchanged.
#[derive(Default)]
pub(super) struct Pulled(BTreeMap<(Shard, NodeId, i64), (i64, Digest)>);

impl Pulled {
    fn has(&self, shard: Shard, peer: NodeId, range: TimeRange, digest: Digest) -> bool {
        self.0.get(&(shard, peer, range.min.0)) == Some(&(range.max.0, digest))
    }

    fn insert(&mut self, shard: Shard, peer: NodeId, range: TimeRange, digest: Digest) {
        if self.0.len() >= PULLED_MAX {
            self.0.clear();
        }
        self.0.insert((shard, peer, range.min.0), (range.max.0, digest));
    }

    /// Clears the entries of a shard. Needed when this node may have lost some of its data.
    pub fn forget(&mut self, shard: Shard) {
        self.0.retain(|key, _| key.0 != shard);
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// A window whose digest differs from the peer's.
#[derive(Debug)]
struct Leaf {
    range: TimeRange,
    theirs: Digest,
    /// The local [`model::Replica::cold_digest`].
    cold: Digest,
    /// Number of pages requested so far. `sum` adds up their series digests and should finally equal `theirs`.
    pages: u32,
    sum: Digest,
    has_mismatch: bool,
    ours: Option<Listing>,
}

#[derive(Debug)]
enum State {
    Idle,
    TheirSums(Question),
    OurSums(Question, Vec<Option<Digest>>),
    Theirs(Vec<TimeRange>),
    Ours(Vec<TimeRange>, Vec<Seen>),
    /// Asks whether a window has changed during its pull because the peer has found damage in it.
    Recheck(TimeRange),
    Page(Leaf),
    Differ(Leaf, Option<SeriesId>),
    Rows {
        leaf: Leaf,
        wanted: Vec<(SeriesId, Digest)>,
        asked: usize,
        page: Option<SeriesId>,
    },
    Apply {
        leaf: Leaf,
        wanted: Vec<(SeriesId, Digest)>,
        done: usize,
        page: Option<SeriesId>,
    },
}

#[derive(Debug)]
pub(super) struct Pull {
    pub shard: Shard,
    pub peer: NodeId,
    pub cause: Cause,
    pub started_ms: u64,
    pub tally: Tally,
    /// Ranges in which the peer reports its own copy as damaged.
    pub damaged: Vec<TimeRange>,
    /// Number of windows whose rows did not match the peer's digests, excluding those that may have writes in flight.
    pub mismatches: u32,
    /// Number of series that the peer listed but sent no rows for.
    pub missing: u64,
    /// The number of the latest deletion at the time of the last request to the peer.
    pub deleted: i64,
    /// Number of differing ranges since the last window that matched its digest.
    barren: u32,
    /// Rows after this timestamp may still be in flight to a replica, so a digest mismatch there is expected.
    pub settled: i64,
    /// Whether the peer supports [`cluster_core::Feature::RepairSums`].
    pub has_sums: bool,
    outline: Outline,
    leaves: VecDeque<Leaf>,
    state: State,
}

impl Cause {
    /// Returns the priority. A smaller rank is more urgent.
    pub fn rank(&self) -> Rank {
        match self {
            Cause::Damage(_) => Rank::Damage,
            Cause::Copy(_) => Rank::Copy,
            Cause::Suspect(..) => Rank::Suspect,
            Cause::Recent => Rank::Recent,
            Cause::Old => Rank::Old,
        }
    }
}

impl Pull {
    /// Returns whether the pull has so far fetched everything that the peer should have.
    pub fn is_whole(&self) -> bool {
        self.damaged.is_empty() && self.mismatches == 0 && self.missing == 0
    }

    /// Creates a pull. It compares the newest ranges first, because they are queried most.
    pub fn new(
        shard: Shard,
        peer: NodeId,
        cause: Cause,
        mut ranges: Vec<TimeRange>,
        settled: i64,
        now_ms: u64,
    ) -> Pull {
        ranges.sort_unstable_by_key(|range| (range.max, range.min));
        let mut outline = Outline::default();
        outline.add(ranges);
        Pull {
            shard,
            peer,
            cause,
            started_ms: now_ms,
            tally: Tally::default(),
            damaged: Vec::new(),
            mismatches: 0,
            missing: 0,
            deleted: 0,
            barren: 0,
            settled,
            has_sums: false,
            outline,
            leaves: VecDeque::new(),
            state: State::Idle,
        }
    }

    /// Returns whether `ask` starts a new range or window, so that the pull can be suspended indefinitely before it.
    pub fn may_rest(ask: &RepairQuery) -> bool {
        matches!(
            ask,
            RepairQuery::Sums(_) | RepairQuery::Digests(_) | RepairQuery::Series { from: SeriesId(0), .. }
        )
    }

    /// Starts on the next differing window or the next batch of ranges, or finishes the pull.
    pub fn onward(&mut self) -> Next {
        if self.barren > BARREN_MAX || self.mismatches > MISMATCHES_MAX {
            self.mismatches = self.mismatches.max(1);
            return Next::Finished;
        }
        if let Some(leaf) = self.leaves.pop_front() {
            return self.page(leaf, SeriesId(0));
        }
        let Some(question) = self.outline.question() else { return Next::Finished };
        if !self.has_sums {
            return self.digests(question.ranges);
        }
        let ask = RepairQuery::Sums(question.ranges.clone());
        self.state = State::TheirSums(question);
        Next::Ask(ask)
    }

    fn digests(&mut self, ranges: Vec<TimeRange>) -> Next {
        self.state = State::Theirs(ranges.clone());
        Next::Ask(RepairQuery::Digests(ranges))
    }

    fn note_damage<D>(&mut self, ranges: &[TimeRange], seen: &[Seen<D>]) {
        self.damaged
            .extend(ranges.iter().zip(seen).filter(|(_, seen)| seen.damaged).map(|(range, _)| *range));
    }

    fn page(&mut self, mut leaf: Leaf, from: SeriesId) -> Next {
        leaf.pages += 1;
        if leaf.pages > PAGES_MAX {
            return Next::Failed(Fault::Lie(format!("more than {PAGES_MAX} pages of series in one window")));
        }
        let ask = RepairQuery::Series { range: leaf.range, from, cold: leaf.cold };
        self.state = State::Page(leaf);
        Next::Ask(ask)
    }

    /// Handles the peer's reply.
    pub fn answered(&mut self, reply: Reply) -> Next {
        match reply {
            Reply::Refused(Refusal::Failed { why }) => return Next::Failed(Fault::Away(why)),
            Reply::Refused(_) => return Next::Failed(Fault::Placement),
            _ => {}
        }
        match (std::mem::replace(&mut self.state, State::Idle), reply) {
            (State::Theirs(ranges), Reply::Digests(seen)) if ranges.len() == seen.len() => {
                self.note_damage(&ranges, &seen);
                let local = RepairWork::Digests { shard: self.shard, ranges: ranges.clone() };
                self.state = State::Ours(ranges, seen);
                Next::Work(local)
            }
            (State::TheirSums(question), Reply::Sums(seen)) if question.ranges.len() == seen.len() => {
                self.note_damage(&question.ranges, &seen);
                let local = RepairWork::Sums { shard: self.shard, ranges: question.ranges.clone() };
                self.state = State::OurSums(question, seen.into_iter().map(|seen| seen.digest).collect());
                Next::Work(local)
            }
            (State::Recheck(range), Reply::Digests(seen)) if seen.len() == 1 => {
                self.note_damage(&[range], &seen);
                self.onward()
            }
            (State::Page(mut leaf), Reply::Series { series, next }) => {
                leaf.sum += series.iter().map(|series| series.1).sum();
                let local = RepairWork::Differ {
                    shard: self.shard,
                    range: leaf.range,
                    theirs: series,
                    ours: leaf.ours.take(),
                };
                self.state = State::Differ(leaf, next);
                Next::Work(local)
            }
            (State::Rows { leaf, wanted, asked, page }, Reply::Rows { rows, next }) => {
                // The reply covers the requested series before `next`, or all of them if there is no `next`.
                let done = match next {
                    None => asked,
                    Some(next) => wanted[..asked].partition_point(|(id, _)| *id < next),
                };
                if done == 0 || next.is_some_and(|next| wanted[..asked].get(done).is_none_or(|w| w.0 != next))
                {
                    return Next::Failed(Fault::Lie("a page of rows makes no progress".to_owned()));
                }
                self.tally.bytes += rows.len() as u64;
                let local = RepairWork::Apply {
                    shard: self.shard,
                    range: leaf.range,
                    wanted: wanted[..done].to_vec(),
                    rows,
                    deleted: self.deleted,
                };
                self.state = State::Apply { leaf, wanted, done, page };
                Next::Work(local)
            }
            _ => Next::Failed(Fault::Lie("unexpected response type".to_owned())),
        }
    }

    /// Handles the result of a local operation.
    pub fn done(&mut self, done: Done, pulled: &mut Pulled) -> Next {
        match (std::mem::replace(&mut self.state, State::Idle), done) {
            (State::Ours(ranges, theirs), Done::Digests(ours)) => {
                for ((range, theirs), (ours, cold)) in ranges.into_iter().zip(theirs).zip(ours).rev() {
                    self.compared(range, theirs.digest, ours, cold, pulled);
                }
                self.onward()
            }
            (State::OurSums(question, theirs), Done::Sums(ours)) => {
                self.tally.compared += question.ranges.len() as u64;
                let (finding, splits) = self.outline.compare(question, &theirs, &ours);
                self.barren += splits;
                match finding {
                    Finding::Missing(period) => Next::Fetch(period),
                    Finding::Open(ranges) if ranges.is_empty() => self.onward(),
                    Finding::Open(ranges) => self.digests(ranges),
                }
            }
            (State::Differ(mut leaf, page), Done::Differ(wanted, ours)) => {
                leaf.ours = Some(ours);
                if wanted.is_empty() {
                    self.next_page(leaf, page, pulled)
                } else {
                    self.rows(leaf, wanted, page)
                }
            }
            (
                State::Apply { mut leaf, mut wanted, done, page },
                Done::Applied { fetched, appended, mismatches, missing },
            ) => {
                self.tally.rows += fetched;
                self.tally.appended += appended;
                self.missing += u64::from(missing);
                leaf.has_mismatch |= mismatches > 0;
                wanted.drain(..done);
                if wanted.is_empty() {
                    self.next_page(leaf, page, pulled)
                } else {
                    self.rows(leaf, wanted, page)
                }
            }
            (_, Done::Refused(why)) => Next::Failed(Fault::Lie(why)),
            (_, Done::Failed(why)) => Next::Failed(Fault::Own(why)),
            (state, done) => panic!("BUG: {done:?} while in {state:?}"),
        }
    }

    fn compared(
        &mut self,
        range: TimeRange,
        theirs: Digest,
        ours: Digest,
        cold: Digest,
        pulled: &mut Pulled,
    ) {
        self.tally.compared += 1;
        // There is nothing to pull from a range in which the peer has no data.
        if theirs == ours || theirs == Digest::default() {
            return;
        }
        self.barren += 1;
        if !is_leaf(range) {
            self.outline.add(split(range));
            return;
        }
        self.tally.divergent += 1;
        // After damage, rows from an earlier pull may be lost, so the cache does not apply.
        let lost = matches!(self.cause, Cause::Damage(_));
        if pulled.has(self.shard, self.peer, range, theirs) {
            self.barren = 0;
            if !lost {
                return;
            }
        }
        self.leaves.push_front(Leaf {
            range,
            theirs,
            cold,
            pages: 0,
            sum: Digest::default(),
            has_mismatch: false,
            ours: None,
        });
    }

    fn rows(&mut self, leaf: Leaf, wanted: Vec<(SeriesId, Digest)>, page: Option<SeriesId>) -> Next {
        let asked = wanted.len().min(EXPORT_SERIES_MAX);
        let series = wanted[..asked].iter().map(|(id, _)| *id).collect();
        let ask = RepairQuery::Export { range: leaf.range, series };
        self.state = State::Rows { leaf, wanted, asked, page };
        Next::Ask(ask)
    }

    fn next_page(&mut self, mut leaf: Leaf, page: Option<SeriesId>, pulled: &mut Pulled) -> Next {
        if let Some(from) = page {
            return self.page(leaf, from);
        }
        leaf.has_mismatch |= leaf.sum != leaf.theirs;
        if !leaf.has_mismatch {
            self.barren = 0;
            pulled.insert(self.shard, self.peer, leaf.range, leaf.theirs);
        } else if leaf.range.max.0 <= self.settled {
            self.mismatches += 1;
        } else if matches!(self.cause, Cause::Damage(_) | Cause::Copy(_)) {
            self.state = State::Recheck(leaf.range);
            return Next::Ask(RepairQuery::Digests(vec![leaf.range]));
        }
        self.onward()
    }
}
