//! The deletions that remove hidden data at the end of a round of the grace period. No I/O.

use crate::namespace::{Lifetimes, Namespace};
use cluster_core::expiry::Round;
use cluster_core::state::RECORD_BYTES_MAX;
use model::downsample::{TIMES, Tier};
use model::time::WINDOW_MS;
use model::{Deletion, Lane, Matcher, TimeRange};
use std::collections::BTreeMap;

/// Number of deletions per retention period. Each rewrites some blocks, and expired samples take space in between.
const STEPS: i64 = 8;

/// Rounds the end of expired samples down to that of a deletion.
pub(super) fn last_step(end: i64, retention_ms: i64) -> i64 {
    let step_ms = WINDOW_MS << (retention_ms / STEPS / WINDOW_MS).max(1).ilog2();
    end.div_euclid(step_ms).saturating_mul(step_ms)
}

/// Returns the deletions of the hidden summaries. They end where blocks do.
fn summaries(lifetimes: &Lifetimes, tiers: &[Tier]) -> Vec<Deletion> {
    lifetimes.summaries_except(lifetimes.tiers.resolutions.iter().zip(tiers).map(
        |(&(resolution, after), tier)| {
            let kept = resolution.rows(TimeRange::new(after + 1, TIMES.max.0));
            let [_, cell] = resolution.cells(tier.retention_ms);
            TimeRange::new(kept.min.0 - kept.min.0 % cell, kept.max.0)
        },
    ))
}

/// Returns the deletions of the data that is hidden at a time, in whole steps. The storage removes the samples of the
/// `longest_ms` retention itself, and replaced samples go when the horizon moves.
pub(super) fn at(namespace: &Namespace, longest_ms: i64, time_ms: i64) -> Vec<Deletion> {
    let lifetimes = namespace.lifetimes(Some(time_ms)).for_removal();
    let in_steps = |Deletion { selectors, range, .. }| {
        let end = range.max.0 + 1;
        let retention_ms = time_ms.saturating_sub(end);
        (lifetimes.is_downsampled() || retention_ms < longest_ms)
            .then(|| Deletion::expiry(selectors, last_step(end, retention_ms)))
    };
    let samples = lifetimes.expired_samples().into_iter().filter_map(in_steps);
    samples.chain(summaries(&lifetimes, &namespace.config.downsample)).collect()
}

/// Returns the deletions of the data that was hidden throughout `round`, unless the previous round has made them.
pub(super) fn due(namespace: &Namespace, longest_ms: i64, round: &Round, now_ms: i64) -> Vec<Deletion> {
    if round.changed.binary_search_by(|name| name.as_str().cmp(namespace.name())).is_ok() {
        return Vec::new();
    }
    let previous_ms = round.previous_ms.filter(|_| !round.is_waiting(namespace.name()));
    let done = previous_ms.map(|time_ms| at(namespace, longest_ms, time_ms)).unwrap_or_default();
    let mut due = at(namespace, longest_ms, round.earliest_ms.min(now_ms));
    due.retain(|one| !done.contains(one) || round.is_postponed && Lane::of(one.range) == Lane::Summaries);
    due
}

/// Combines deletions of the same rows into as few as possible.
pub(super) fn combine(deletions: Vec<Deletion>) -> Vec<Deletion> {
    let mut by_range = BTreeMap::<_, Vec<Vec<Matcher>>>::new();
    deletions
        .into_iter()
        .for_each(|one| by_range.entry((one.range.min, one.range.max)).or_default().extend(one.selectors));
    let of_range = |((min, max), selectors)| {
        pack(selectors).into_iter().map(move |selectors| Deletion {
            number: 0,
            selectors,
            range: TimeRange { min, max },
        })
    };
    by_range.into_iter().flat_map(of_range).collect()
}

/// Divides selectors into groups that each fit into a deletion.
pub(crate) fn pack(selectors: impl IntoIterator<Item = Vec<Matcher>>) -> Vec<Vec<Vec<Matcher>>> {
    let mut groups = Vec::new();
    let mut room = 0;
    for selector in selectors {
        // Counting at least this much per matcher also keeps their number within the limit.
        let bytes_min = RECORD_BYTES_MAX / Deletion::MATCHERS_MAX;
        let bytes: usize = selector.iter().map(|one| bytes_min + one.name.len() + one.value.len()).sum();
        if bytes > room {
            groups.push(Vec::new());
            room = RECORD_BYTES_MAX;
        }
        room = room.saturating_sub(bytes);
        groups.last_mut().expect("BUG: no group was begun").push(selector);
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_core::expiry::Step;
    use cluster_core::placement::{NodeId, Placement};
    use cluster_core::view::View;
    use model::downsample::{DAY_MS, Resolution};
    use proptest::prelude::*;

    fn namespace(name: &str, setting: &str, text: &str) -> Namespace {
        let view = View::at_rest(1, NodeId(1), &[], 1, Placement::empty(1).unwrap());
        let mut namespace = std::sync::Arc::into_inner(Namespace::new(&view, name, None)).unwrap();
        namespace.config.set(setting, text).unwrap();
        namespace.horizon = (setting == "downsample").then_some(1 << 42);
        namespace
    }

    #[test]
    fn a_change_stops_the_horizon_and_the_deletions_for_a_whole_round() {
        let (mut round, now_ms) = (None::<Round>, 20_000 * DAY_MS + 5);
        let one = namespace("a", "downsample", "1h:1y");
        let mut next = |changes: bool| {
            let after = round.as_ref().map_or(0, |round| round.steps);
            Round::advance(&mut round, &Step { after, now_ms, ends: true, ..Step::default() });
            let round = round.as_mut().unwrap();
            if changes {
                round.mark("a");
            }
            (round.horizon_due("a", DAY_MS), due(&one, i64::MAX, round, now_ms).len())
        };
        let horizon = Some(19_999 * DAY_MS);
        let expected = [(None, 2), (horizon, 0), (None, 0), (None, 2), (horizon, 0)];
        assert_eq!([false, false, true, false, false].map(&mut next), expected);
    }

    #[test]
    fn tiers_that_cannot_be_parsed_keep_all_samples_and_summaries() {
        let mut one = namespace("a", "retention", "1d");
        one.horizon = Some(19_000 * DAY_MS);
        one.config.invalid.push(("downsample".into(), "unknown resolution".into()));
        assert_eq!(at(&one, i64::MAX, 20_000 * DAY_MS), []);
        assert_eq!(one.downsampling().map(|held| held.horizon), one.horizon);
        one.config.set("downsample", "off").unwrap();
        assert_eq!(at(&one, i64::MAX, 20_000 * DAY_MS).len(), 2);
    }

    #[test]
    fn postponed_deletions_are_due_in_the_next_round() {
        let one = namespace("a", "downsample", "1h:1y");
        let now_ms = 20_000 * DAY_MS;
        let counts = [false, true].map(|postpones| {
            let mut round = Some(Round { earliest_ms: now_ms, ..Round::default() });
            Round::advance(&mut round, &Step { now_ms, ends: true, postpones, ..Step::default() });
            due(&one, i64::MAX, &round.unwrap(), now_ms).len()
        });
        assert_eq!(counts, [0, 2]);
    }

    proptest! {
        #[test]
        fn summaries_are_deleted_only_after_they_have_expired_and_not_much_later(
            days in 1i64..4_000, age_days in 0i64..6_000, now_ms in 0i64..1 << 42
        ) {
            let one = namespace("a", "downsample", &format!("5m:{days}d,1h:forever"));
            let is_deleted = |minutes: i64| {
                let time = now_ms - age_days * DAY_MS;
                let rows = Resolution::from_ms(minutes * 60_000).unwrap().rows(TimeRange::new(time, time));
                at(&one, i64::MAX, now_ms).iter().any(|deletion| rows.overlaps(&deletion.range))
            };
            prop_assert!(!is_deleted(60) && is_deleted(1) && is_deleted(10) && is_deleted(1440));
            let is_in_time = if is_deleted(5) { age_days > days } else { age_days <= days + days / 8 + 3 };
            prop_assert!(is_in_time);
        }
    }

    #[test]
    fn the_deletions_of_many_namespaces_are_valid() {
        let names: Vec<String> = (0..5_000).map(|n| format!("{n:0150}")).chain(["default".into()]).collect();
        let all = combine(
            names
                .iter()
                .flat_map(|name| at(&namespace(name, "retention", "1d"), i64::MAX, 10 * DAY_MS))
                .collect(),
        );
        assert_eq!(all.iter().map(|one| one.selectors.len()).sum::<usize>(), names.len());
        for bytes in all.iter().map(Deletion::encode) {
            assert!(
                bytes.len() <= RECORD_BYTES_MAX
                    && Deletion::decode(1, &bytes).is_some_and(|one| one.is_expiry())
            );
        }
        assert!(all.len() < 20);
    }

    proptest! {
        /// Each hour, the retention may change and the clock may jump ahead for that hour. The grace period is a day.
        #[test]
        fn only_samples_that_were_hidden_for_a_whole_grace_period_are_deleted(
            events in prop::collection::vec((prop::option::weighted(0.02, 1..30i64), prop::bool::weighted(0.1)), 200),
        ) {
            let (mut round, mut retention_ms) = (None::<Round>, 10 * DAY_MS);
            let (mut hidden, mut deleted) = (Vec::new(), i64::MIN);
            for (hour, (days, jumps)) in (0..).zip(events.into_iter().chain([(None, false); 100])) {
                if let Some(days) = days {
                    retention_ms = days * DAY_MS;
                    round.iter_mut().for_each(|round| round.mark("a"));
                }
                let now_ms = 1000 * DAY_MS + hour * DAY_MS / 24 + if jumps { 365 * DAY_MS } else { 0 };
                hidden.push(now_ms - retention_ms);
                let ended = round.as_ref().filter(|round| round.ran_ms >= DAY_MS as u64);
                let one = namespace("a", "retention", &format!("{retention_ms}ms"));
                if let Some(end) = ended.and_then(|round| Some(due(&one, i64::MAX, round, now_ms).pop()?.range.max.0 + 1)) {
                    prop_assert!(hidden.len() > 24 && hidden.iter().rev().take(25).all(|hidden| end <= *hidden));
                    deleted = deleted.max(end);
                }
                let after = round.as_ref().map_or(0, |round| round.steps);
                let step = Step { after, elapsed_ms: DAY_MS as u64 / 24, now_ms, ends: ended.is_some(), postpones: false };
                // A repeated step counts once.
                (0..2).for_each(|_| Round::advance(&mut round, &step));
            }
            prop_assert!(deleted >= hidden[hidden.len() - 1] - retention_ms / STEPS - 3 * DAY_MS);
        }
    }
}
