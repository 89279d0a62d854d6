//! Exponential backoff for actions that the API server or the database rejected.
//!
//! Each kind of action on each target has its own backoff, so a rejected action does not delay other actions. The state
//! is kept only in memory: a restarted operator retries immediately.

use crate::observe::Key;
use crate::plan::{Action, Ms, Refusal, Subject};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Initial retry delay in milliseconds. It doubles after each rejection.
const FIRST: Ms = 1_000;
/// Maximum retry delay in milliseconds.
const LONGEST: Ms = 300_000;
/// Number of consecutive rejections before a transient error is reported to the user.
const TRIES_BEFORE_REPORT: u32 = 3;
/// Number of consecutive attempts from stale state before they are reported. A cache catches up much sooner.
const OUTDATED_BEFORE_REPORT: u32 = 20;

/// The kind of a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The action was planned from stale state. It is retried without a delay.
    Outdated,
    Transient,
    /// A retry would fail until the user changes something.
    Permanent,
}

/// Rejected actions by cluster.
#[derive(Default)]
pub struct Refusals(Mutex<HashMap<Key, BTreeMap<Subject, Tried>>>);

struct Tried {
    refusal: Refusal,
    failure: Failure,
    tries: u32,
}

impl Refusals {
    /// Returns the cluster's rejected actions.
    pub fn of(&self, key: &Key) -> BTreeMap<Subject, Refusal> {
        let all = self.0.lock();
        let known = all.get(key).into_iter().flatten();
        known.map(|(subject, tried)| (subject.clone(), tried.refusal.clone())).collect()
    }

    /// Records a rejection and returns whether it is the first for this subject and spec generation.
    pub fn add(
        &self,
        key: &Key,
        action: &Action,
        (generation, now): (i64, Ms),
        why: &str,
        failure: Failure,
    ) -> bool {
        let mut all = self.0.lock();
        let known = all.entry(key.clone()).or_default();
        let tries = known
            .get(&action.subject())
            .filter(|tried| tried.refusal.generation == generation && tried.failure == failure)
            .map_or(1, |tried| tried.tries.saturating_add(1));
        let backoff = FIRST.saturating_mul(Ms::saturating_pow(2, tries - 1)).min(LONGEST);
        let (wait, is_permanent) = match failure {
            Failure::Outdated => (0, tries >= OUTDATED_BEFORE_REPORT),
            Failure::Transient => (backoff, tries >= TRIES_BEFORE_REPORT),
            Failure::Permanent => (backoff, true),
        };
        let refusal =
            Refusal { generation, message: format!("{action}: {why}"), again: now + wait, is_permanent };
        known.insert(action.subject(), Tried { refusal, failure, tries });
        tries == 1
    }

    /// Drops the rejections of actions that are not in `wanted`, because they succeeded or are no longer planned.
    pub fn keep(&self, key: &Key, wanted: &BTreeSet<Subject>) {
        let mut all = self.0.lock();
        if let Some(known) = all.get_mut(key) {
            known.retain(|subject, _| wanted.contains(subject));
            if known.is_empty() {
                all.remove(key);
            }
        }
    }

    /// Drops all rejections of a deleted cluster.
    pub fn forget(&self, key: &Key) {
        self.0.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_per_subject_and_resets_with_a_new_spec() {
        let (refusals, key) = (Refusals::default(), Key { namespace: "db".into(), name: "metrics".into() });
        let claim = |instance: &str| Action::CreateClaim {
            instance: instance.into(),
            group: "a".into(),
            replaces: None,
        };
        let waits = |action: &Action, generation| {
            refusals.add(&key, action, (generation, 0), "quota", Failure::Transient);
            refusals.of(&key)[&action.subject()].again
        };
        // Each attempt uses a different instance name, but all attempts share one backoff.
        let one: Vec<Ms> = (1..100).map(|n| waits(&claim(&format!("metrics-a-{n}")), 1)).collect();
        assert_eq!(one[..4], [1_000, 2_000, 4_000, 8_000]);
        assert!(one[9..].iter().all(|wait| *wait == LONGEST), "{one:?}");
        let pod = Action::CreatePod {
            instance: "metrics-a-1".into(),
            group: "a".into(),
            template: Box::default(),
            founder: None,
        };
        assert_eq!((waits(&pod, 1), waits(&claim("metrics-a-1"), 2)), (1_000, 1_000));
        assert!(!refusals.of(&key)[&pod.subject()].is_permanent, "it may pass");
        refusals.keep(&key, &[pod.subject()].into());
        assert_eq!(refusals.of(&key).into_keys().collect::<Vec<_>>(), [pod.subject()]);
        refusals.keep(&key, &BTreeSet::new());
        assert!(refusals.of(&key).is_empty() && refusals.0.lock().is_empty());
    }

    #[test]
    fn an_action_that_stays_outdated_is_reported_and_never_delayed() {
        let (refusals, key) = (Refusals::default(), Key { namespace: "db".into(), name: "metrics".into() });
        for tries in 1..=OUTDATED_BEFORE_REPORT {
            refusals.add(&key, &Action::AddFinalizer, (1, 7), "conflict", Failure::Outdated);
            let refusal = &refusals.of(&key)[&Action::AddFinalizer.subject()];
            assert_eq!((refusal.again, refusal.is_permanent), (7, tries == OUTDATED_BEFORE_REPORT));
        }
    }
}
