//! The deletions that expire summaries. No I/O.

use super::rules::{self, due_by};
use cluster_core::expiry::Round;
use model::downsample::{TIMES, Tier};
use model::{Deletion, Lane, TimeRange};
use std::collections::BTreeMap;

/// The namespaces that may have summaries, each with the tiers that it keeps.
type Summarized<'a> = [(&'a str, &'a [Tier])];

/// Returns the ranges of rows that a namespace with these tiers does not keep at the time `now_ms`, as first and last
/// timestamp. They end where blocks do.
fn expired_rows(tiers: &[Tier], now_ms: i64) -> Vec<(i64, i64)> {
    let (mut ranges, mut from) = (Vec::new(), Lane::Summaries.rows().min.0);
    for tier in tiers {
        let kept =
            tier.resolution.rows(TimeRange::new(tier.expired_until(now_ms).saturating_add(1), TIMES.max.0));
        let [_, cell] = tier.resolution.cells(tier.retention_ms);
        ranges.push((from, kept.min.0 - kept.min.0 % cell - 1));
        from = tier.resolution.rows(TIMES).max.0 + 1;
    }
    ranges.push((from, Lane::Summaries.rows().max.0));
    ranges.retain(|(first, last)| first <= last);
    ranges
}

/// Returns the deletions of the summaries that were expired throughout `round`, unless the previous one made them.
pub(super) fn due(all: &Summarized, round: &Round, now_ms: i64) -> Vec<Deletion> {
    let round = Round { previous_ms: round.previous_ms.filter(|_| !round.is_postponed), ..round.clone() };
    deletions(all, |name, tiers| due_by(&round, now_ms, name, |time_ms| expired_rows(tiers, time_ms)))
}

/// Returns the deletions of the summaries that have expired at the time `now_ms`.
pub(super) fn expired(all: &Summarized, now_ms: i64) -> Vec<Deletion> {
    deletions(all, |_, tiers| Some(expired_rows(tiers, now_ms)))
}

fn deletions(all: &Summarized, rows: impl Fn(&str, &[Tier]) -> Option<Vec<(i64, i64)>>) -> Vec<Deletion> {
    let mut names = BTreeMap::<(i64, i64), Vec<&str>>::new();
    for (name, tiers) in all {
        rows(name, tiers).into_iter().flatten().for_each(|rows| names.entry(rows).or_default().push(name));
    }
    let of_rows = |((first, last), names): ((i64, i64), Vec<&str>)| {
        let groups = selectors(names).into_iter();
        groups.map(move |selectors| Deletion { number: 0, selectors, range: TimeRange::new(first, last) })
    };
    names.into_iter().flat_map(of_rows).collect()
}

/// Returns the selectors of whole namespaces, in groups that each fit into a deletion.
pub(super) fn selectors<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<Vec<Vec<model::Matcher>>> {
    rules::pack(names.into_iter().map(|name| vec![model::namespace::matcher(name)]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namespace::tiers::parse;
    use cluster_core::expiry::Step;
    use model::downsample::{DAY_MS, Resolution};
    use proptest::prelude::*;

    #[test]
    fn a_change_stops_the_horizon_and_the_deletions_for_a_whole_round() {
        let (mut round, now_ms) = (None::<Round>, 20_000 * DAY_MS + 5);
        let tiers = parse("1h:1y").unwrap();
        let all = [("a", &tiers[..])];
        let mut next = |changes: bool| {
            let after = round.as_ref().map_or(0, |round| round.steps);
            Round::advance(&mut round, &Step { after, now_ms, ends: true, ..Step::default() });
            let round = round.as_mut().unwrap();
            if changes {
                round.mark("a");
            }
            (round.horizon_due("a", DAY_MS), due(&all, round, now_ms).len())
        };
        let horizon = Some(19_999 * DAY_MS);
        let expected = [(None, 2), (horizon, 0), (None, 0), (None, 2), (horizon, 0)];
        assert_eq!([false, false, true, false, false].map(&mut next), expected);
    }

    #[test]
    fn postponed_deletions_are_due_in_the_next_round() {
        let tiers = parse("1h:1y").unwrap();
        let all = [("a", &tiers[..])];
        let now_ms = 20_000 * DAY_MS;
        let counts = [false, true].map(|postpones| {
            let mut round = Some(Round { earliest_ms: now_ms, ..Round::default() });
            Round::advance(&mut round, &Step { now_ms, ends: true, postpones, ..Step::default() });
            due(&all, &round.unwrap(), now_ms).len()
        });
        assert_eq!(counts, [0, 2]);
    }

    proptest! {
        #[test]
        fn summaries_are_deleted_only_after_they_have_expired_and_not_much_later(
            days in 1i64..4_000, age_days in 0i64..6_000, now_ms in 0i64..1 << 42
        ) {
            let tiers = parse(&format!("5m:{days}d,1h:forever")).unwrap();
            let is_deleted = |minutes: i64| {
                let time = now_ms - age_days * DAY_MS;
                let rows = Resolution::from_ms(minutes * 60_000).unwrap().rows(TimeRange::new(time, time));
                expired_rows(&tiers, now_ms).iter().any(|&(first, last)| rows.overlaps(&TimeRange::new(first, last)))
            };
            prop_assert!(!is_deleted(60) && is_deleted(1) && is_deleted(10) && is_deleted(1440));
            let is_in_time = if is_deleted(5) { age_days > days } else { age_days <= days + days / 8 + 3 };
            prop_assert!(is_in_time);
        }
    }
}
