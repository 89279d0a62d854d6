//! Derives the fields of earlier releases from the problems. Each has one text for all problems of a kind.

use api::{Problem, ProblemKind};
use std::collections::BTreeMap;

/// Maximum number of problems of one kind that a text describes.
const DESCRIBED_MAX: usize = 10;

/// The text of each active condition.
pub type Conditions = BTreeMap<ProblemKind, String>;

/// Returns the kinds that are conditions.
pub fn all_conditions() -> impl Iterator<Item = ProblemKind> {
    ProblemKind::ALL.iter().copied().filter(|kind| kind.condition() == Some(*kind))
}

pub fn conditions<'a>(problems: impl Iterator<Item = &'a Problem>) -> Conditions {
    join(problems.filter_map(|problem| Some((problem.kind.condition()?, problem))))
}

/// Returns the text of each [`api::Notice`], by its kind.
pub fn notices(problems: &[Problem]) -> BTreeMap<String, String> {
    join(problems.iter().map(|problem| (problem.kind.notice().to_owned(), problem)))
}

fn join<'a, K: Ord>(problems: impl Iterator<Item = (K, &'a Problem)>) -> BTreeMap<K, String> {
    let mut groups = BTreeMap::<K, Vec<&Problem>>::new();
    for (key, problem) in problems {
        groups.entry(key).or_default().push(problem);
    }

    let describe = |group: Vec<&Problem>| {
        let mut texts = Vec::from_iter(group.iter().take(DESCRIBED_MAX).map(|one| describe(one)));
        if group.len() > DESCRIBED_MAX {
            texts.push(format!("and {} more", group.len() - DESCRIBED_MAX));
        }
        texts.join("; ")
    };
    groups.into_iter().map(|(key, group)| (key, describe(group))).collect()
}

fn describe(problem: &Problem) -> String {
    match problem.refusals.first() {
        Some(refusal) => format!("{}: {refusal}", refusal.effect()),
        None => problem.text(),
    }
}

/// Returns whether clients without credentials may read a condition's text, because it names no namespace and no series.
pub fn is_public(condition: ProblemKind) -> bool {
    use ProblemKind::*;
    matches!(
        condition,
        ReadOnly
            | Sick
            | ClockDoubted
            | Damage
            | WorkRestarted
            | Unauthenticated
            | OpenNode
            | Unencrypted
            | CertificateExpiring
            | CredentialsInvalid
    )
}
