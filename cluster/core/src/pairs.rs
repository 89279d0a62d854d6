//! The shared state of replicated senders. `docs/decisions/0011-pairs.md` has the reasons.
//!
//! The replicas of a *group* scrape the same targets. The control plane records one [`Election`] for each group:
//!
//! ```text
//! sample time ──────────────────┬──────────────────────┬─────────────────────────►
//!                           handover_ms            settled_ms
//! former replica   stored ──────┘ late samples fill gaps
//! new replica      held in memory, then fill gaps ─────┴ stored without a check
//! ```

use crate::layout;
use crate::wire::Plain;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Maximum number of groups per namespace.
pub const GROUPS_MAX: usize = 10_000;
/// Maximum number of targets for which a [`Fill`] is kept.
const FILLS_MAX: usize = 5_000;
/// Maximum number of [`FilledScrapes`]. They take 250 kB of each exchange at that number.
const FILLED_SCRAPES_MAX: usize = 10_000;
/// Sample time for which fills are remembered. It exceeds the time for which a node holds a sample.
const FILL_KEEP_MS: i64 = 900_000;

/// The replica of a group whose samples are stored. Times are sample times.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Election {
    #[prost(string, tag = "1")]
    pub replica: String,
    /// The election's number, which is unique in the cluster.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The time that the former replica had reached.
    #[prost(sint64, tag = "3")]
    pub handover_ms: i64,
    /// The time from which no samples of a former replica are expected in the database.
    #[prost(sint64, tag = "4")]
    pub settled_ms: i64,
}

/// Elections by group.
pub type Elections = BTreeMap<String, Election>;

impl Election {
    /// Returns the candidate for a group that has no election yet.
    pub fn first(replica: &str) -> Election {
        Election { replica: replica.to_owned(), term: 0, handover_ms: i64::MIN, settled_ms: i64::MIN }
    }
}

/// The sample times between which a standby has filled in scrapes of a target.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct Fill {
    #[prost(sint64, tag = "1")]
    from_ms: i64,
    #[prost(sint64, tag = "2")]
    until_ms: i64,
    /// The newest progress of any group when it was last extended.
    #[prost(sint64, tag = "3")]
    recorded_ms: i64,
}

/// A timestamp at which a standby has filled in series of a target.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FilledScrape {
    #[prost(sint64, tag = "1")]
    pub time_ms: i64,
    /// A hash of the standby's name.
    #[prost(fixed32, tag = "2")]
    pub replica: u32,
}

/// Filled scrapes, by a hash of their group, target and timestamp.
pub type FilledScrapes = BTreeMap<u64, FilledScrape>;

/// The newest sample time that the elected replica has stored, by term. The nodes merge theirs at the leader, outside
/// the Raft log.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Progress {
    #[prost(btree_map = "uint64, sint64", tag = "1")]
    newest_ms: BTreeMap<u64, i64>,
    /// Whether another replica has sent samples, by term.
    #[prost(btree_map = "uint64, bool", tag = "2")]
    pub has_standby: BTreeMap<u64, bool>,
    /// Recent fills, by a hash of the target.
    #[prost(btree_map = "fixed64, message", tag = "3")]
    fills: BTreeMap<u64, Fill>,
    /// The newest filled scrapes. Releases up to 0.4.0 neither record nor forward them.
    #[prost(btree_map = "fixed64, message", tag = "4")]
    scrapes: FilledScrapes,
}

impl Progress {
    pub fn advance(&mut self, term: u64, newest_ms: i64) {
        let known = self.newest_ms.entry(term).or_insert(newest_ms);
        *known = newest_ms.max(*known);
    }

    pub fn merge(&mut self, other: &Progress) {
        other.newest_ms.iter().for_each(|(term, newest_ms)| self.advance(*term, *newest_ms));
        self.has_standby.extend(&other.has_standby);
        for (target, fill) in &other.fills {
            self.merge_fill(*target, *fill);
        }
        self.record_scrapes(&other.scrapes);
    }

    pub fn scrapes(&self) -> &FilledScrapes {
        &self.scrapes
    }

    /// Adds filled scrapes, and forgets the oldest beyond the limit.
    pub fn record_scrapes(&mut self, scrapes: &FilledScrapes) {
        self.scrapes.extend(scrapes);
        if self.scrapes.len() > FILLED_SCRAPES_MAX {
            let mut by_age = Vec::from_iter(self.scrapes.iter().map(|(id, scrape)| (scrape.time_ms, *id)));
            let excess = by_age.len() - FILLED_SCRAPES_MAX;
            for (_, id) in by_age.select_nth_unstable(excess).0 {
                self.scrapes.remove(id);
            }
        }
    }

    /// Records that a standby's scrapes of `target` are stored.
    pub fn record_fill(&mut self, target: u64, from_ms: i64, until_ms: i64) {
        self.merge_fill(target, Fill { from_ms, until_ms, recorded_ms: self.latest_ms().max(until_ms) });
    }

    /// Returns the time in which the stored scrapes of `target` may be a standby's.
    pub fn filled(&self, target: u64) -> Option<RangeInclusive<i64>> {
        self.fills.get(&target).map(|fill| fill.from_ms..=fill.until_ms)
    }

    fn merge_fill(&mut self, target: u64, fill: Fill) {
        if self.fills.len() < FILLS_MAX || self.fills.contains_key(&target) {
            let known = self.fills.entry(target).or_insert(fill);
            known.from_ms = known.from_ms.min(fill.from_ms);
            known.until_ms = known.until_ms.max(fill.until_ms);
            known.recorded_ms = known.recorded_ms.max(fill.recorded_ms);
        }
    }

    fn latest_ms(&self) -> i64 {
        self.newest_ms.values().copied().max().unwrap_or(i64::MIN)
    }

    /// Forgets old fills, and all terms except those of `elections`.
    pub fn retain<'a>(&mut self, elections: impl Iterator<Item = &'a Election>) {
        let terms: BTreeSet<u64> = elections.map(|election| election.term).collect();
        let oldest_ms = self.latest_ms().saturating_sub(FILL_KEEP_MS);
        self.fills.retain(|_, fill| fill.recorded_ms >= oldest_ms);
        self.scrapes.retain(|_, scrape| scrape.time_ms >= oldest_ms);
        self.newest_ms.retain(|term, _| terms.contains(term));
        self.has_standby.retain(|term, _| terms.contains(term));
    }

    pub fn of(&self, election: &Election) -> i64 {
        self.newest_ms.get(&election.term).copied().unwrap_or(i64::MIN).max(election.handover_ms)
    }
}

layout! {
    Progress as Plain: |progress, out| out.message(progress), |input| input.message();
}
