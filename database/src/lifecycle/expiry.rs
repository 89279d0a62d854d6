//! The deletions that follow from the retentions of namespaces and selectors. No I/O.

use crate::namespace::retention::Rule;
use cluster_core::expiry::Round;
use cluster_core::state::RECORD_BYTES_MAX;
use model::{Deletion, Matcher, namespace};
use std::collections::BTreeMap;

/// The time range of a flushed block.
const WINDOW_MS: i64 = 2 * 3_600_000;
/// Number of deletions per retention period. Each rewrites some blocks, and expired samples take space in between.
const STEPS: i64 = 8;

/// Returns the time before which the end of `round` deletes the samples of a rule of `namespace`, if it does.
pub(crate) fn due(round: &Round, now_ms: i64, namespace: &str, retention_ms: i64) -> Option<i64> {
    due_by(round, now_ms, namespace, |time_ms| last_step(time_ms.saturating_sub(retention_ms), retention_ms))
}

/// Rounds the end of expired samples down to that of a deletion.
pub(super) fn last_step(end: i64, retention_ms: i64) -> i64 {
    let step_ms = WINDOW_MS << (retention_ms / STEPS / WINDOW_MS).max(1).ilog2();
    end.div_euclid(step_ms).saturating_mul(step_ms)
}

/// Like [`due`], for any data. `expired` returns the data that has expired at a time.
pub(super) fn due_by<T: PartialOrd>(
    round: &Round,
    now_ms: i64,
    namespace: &str,
    expired: impl Fn(i64) -> T,
) -> Option<T> {
    let now = expired(round.earliest_ms.min(now_ms));
    let is_new =
        lists(&round.skipped, namespace) || round.previous_ms.is_none_or(|previous| expired(previous) < now);
    (is_new && !lists(&round.changed, namespace)).then_some(now)
}

/// Returns whether the sorted `names` have `namespace`.
fn lists(names: &[String], namespace: &str) -> bool {
    names.binary_search_by(|name| name.as_str().cmp(namespace)).is_ok()
}

/// Combines the rules of namespaces into deletions. `end` returns the time before which a retention has expired samples.
pub(crate) fn expiries<'a>(
    rules: impl IntoIterator<Item = (&'a str, Rule)>,
    end: impl Fn(&str, i64) -> Option<i64>,
) -> Vec<Deletion> {
    let mut by_end = BTreeMap::<i64, Vec<Vec<Matcher>>>::new();
    for (name, Rule { selector, retention_ms }) in rules {
        let Some(end) = end(name, retention_ms) else { continue };
        let selector = if selector.is_empty() {
            vec![namespace::matcher(name)]
        } else {
            namespace::confine(name, &selector)
        };
        by_end.entry(end).or_default().push(selector);
    }
    let of_end =
        |(end, selectors)| pack(selectors).into_iter().map(move |group| Deletion::expiry(group, end));
    by_end.into_iter().flat_map(of_end).collect()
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
    use proptest::prelude::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn the_deletions_of_many_namespaces_are_valid() {
        let names: Vec<String> = (0..5_000).map(|n| format!("{n:0150}")).chain(["default".into()]).collect();
        let rules =
            names.iter().map(|name| (name.as_str(), Rule { selector: Vec::new(), retention_ms: DAY_MS }));
        let all = expiries(rules, |_, retention_ms| Some(10 * DAY_MS - retention_ms));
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
                if let Some(end) = ended.and_then(|round| due(round, now_ms, "a", retention_ms)) {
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
