//! Summaries: per-shard digests of time ranges, which a replica can provide without reading samples.
//!
//! ```text
//! local summary  │ 2 h │ 4 h │ 2 h │ 32 min │ … │ 2 min │ 1 min │ 1 min │
//! peer's digests   ==    ==    ==     ==         ==      ==      !=          compared series by series
//! ```
//!
//! The coordinating node takes its summary before it reads its local copy, and sends it with the digest request. If the
//! peer has the same digest for a piece, both copies have the same data there and no series needs to be read. Normally
//! only in-flight writes make pieces differ, so each piece lists the latest appends, and the peer
//! [finds the few series](Replica::reconcile) that it is ahead in. Otherwise all selected series are compared.

use super::digests::half;
use model::{Replica, Selection, SeriesId, Shard, ShardSet, TimeRange, Timestamp};
use planted::plant;
use std::collections::BTreeMap;

/// The digest of all of a shard's data in one time range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SummaryRange {
    /// The full range that the digest covers, which may extend beyond the range being read.
    pub range: TimeRange,
    /// The lower 64 bits of the digest.
    pub digest: u64,
    /// The digests of the [latest appends](Replica::arrivals) in the range.
    pub arrivals: Vec<u64>,
}

/// The digests of each shard's time ranges, in time order. Time that no range covers has no known digest.
pub type Summaries = BTreeMap<Shard, Vec<SummaryRange>>;

/// Returns the summaries of the local copies of `shards`.
pub(super) fn summaries(
    replica: &dyn Replica,
    shards: &ShardSet,
    range: TimeRange,
    with_arrivals: bool,
) -> Summaries {
    let of = |shard| {
        let pieces = replica.summary(shard, range).into_iter();
        let arrivals = if with_arrivals { replica.arrivals(shard) } else { Vec::new() };
        let pieces = pieces.map(|(range, digest)| {
            let arrivals = arrivals.iter().filter(|arrival| range.contains(arrival.minute));
            SummaryRange {
                range,
                digest: half(digest),
                arrivals: arrivals.map(|arrival| arrival.digest).collect(),
            }
        });
        (shard, pieces.collect::<Vec<_>>())
    };
    shards.iter().map(of).filter(|(_, pieces)| !pieces.is_empty()).collect()
}

/// The result of comparing received summaries with the local replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Compared {
    /// Shards in which the summary covers all selected rows.
    pub equal: ShardSet,
    /// Shards in which it covers those outside of `range`.
    pub partly: ShardSet,
    /// The smallest range that covers all possible differences in the `partly` shards.
    pub range: Option<TimeRange>,
}

impl Compared {
    /// Compares `summaries` with the replica's cached digests. Also returns, for those `partly` shards where they are
    /// known, the only selected series of which the sender may lack rows, in ascending order.
    pub fn of(
        replica: &dyn Replica,
        summaries: &Summaries,
        shards: &ShardSet,
        selection: &Selection,
    ) -> (Compared, BTreeMap<Shard, Vec<SeriesId>>) {
        let mut compared = Compared::default();
        let mut ahead = BTreeMap::new();
        for (&shard, pieces) in summaries.iter().filter(|(shard, _)| shards.contains(**shard)) {
            let ranges: Vec<TimeRange> = pieces.iter().map(|piece| piece.range).collect();
            let explain = |(SummaryRange { range, digest, arrivals }, known): (&SummaryRange, Option<_>)| {
                plant!(TrustSummaries, return Some((*range, Vec::new())));
                if known.map(half) == Some(*digest) {
                    return Some((*range, Vec::new()));
                }
                Some((*range, replica.reconcile(shard, *range, *digest, arrivals, &selection.matchers)?))
            };
            let explained: Vec<_> =
                pieces.iter().zip(replica.known_digests(shard, &ranges)).filter_map(explain).collect();
            let covered = explained.iter().filter(|(_, series)| series.is_empty());
            let Some(differing) = rest(selection.range, covered.map(|(range, _)| *range)) else {
                compared.equal.insert(shard);
                continue;
            };
            compared.partly.insert(shard);
            compared.range = Some(compared.range.map_or(differing, |known| known.hull(differing)));
            if rest(selection.range, explained.iter().map(|(range, _)| *range)).is_none() {
                let mut series: Vec<SeriesId> =
                    explained.into_iter().flat_map(|(_, series)| series).collect();
                series.sort_unstable();
                series.dedup();
                ahead.insert(shard, series);
            }
        }
        (compared, ahead)
    }
}

/// Returns the smallest range that contains every part of `range` not covered by `equal`, which must be in time order.
fn rest(range: TimeRange, equal: impl Iterator<Item = TimeRange>) -> Option<TimeRange> {
    let mut rest: Option<TimeRange> = None;
    let mut add = |gap: TimeRange| match &mut rest {
        None => rest = Some(gap),
        Some(rest) => rest.max = gap.max,
    };
    let mut next = Some(range.min);
    for equal in equal {
        let Some(at) = next else { break };
        if equal.min > at && at <= range.max {
            add(TimeRange { min: at, max: range.max.min(Timestamp(equal.min.0 - 1)) });
        }
        if equal.max >= at {
            next = equal.max.0.checked_add(1).map(Timestamp);
        }
    }
    if let Some(at) = next.filter(|at| *at <= range.max) {
        add(TimeRange { min: at, max: range.max });
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn what_is_left_is_the_hull_of_what_no_piece_covers(
            min in -5i64..5, len in 0i64..30, gaps in prop::collection::vec((0i64..6, 0i64..8), 0..6)
        ) {
            let range = TimeRange::new(min, min + len);
            let mut at = -10;
            let mut pieces = Vec::new();
            for (gap, len) in gaps {
                pieces.push(TimeRange::new(at + gap, at + gap + len));
                at += gap + len + 1;
            }
            let mut open = (range.min.0..=range.max.0).filter(|t| !pieces.iter().any(|piece| piece.contains(*t)));
            let first = open.next();
            let expected = first.map(|first| TimeRange::new(first, open.next_back().unwrap_or(first)));
            prop_assert_eq!(rest(range, pieces.iter().copied()), expected);
        }
    }

    #[test]
    fn the_ends_of_time_are_no_trap() {
        assert_eq!(rest(TimeRange::ALL, [TimeRange::ALL].into_iter()), None);
        assert_eq!(rest(TimeRange::ALL, [].into_iter()), Some(TimeRange::ALL));
        let half = TimeRange::new(0, i64::MAX);
        assert_eq!(rest(TimeRange::ALL, [half].into_iter()), Some(TimeRange::new(i64::MIN, -1)));
    }
}
