//! Notices that the nodes accept different credentials, as after a revocation that has missed a machine. No I/O.

use api::{Problem, ProblemKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Time for which the credentials may differ while a change reaches all machines.
const GRACE: Duration = Duration::from_secs(30);
/// Maximum number of credentials, and of nodes for each, that the problem names.
const NAMED_MAX: usize = 3;
/// Number of digits of a node id in a message. Commands accept this prefix.
const ID_DIGITS: usize = 8;

/// The credentials of one node.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Digests {
    /// The digest of all of them.
    all: u64,
    /// The digest of each, by its description. It is sent only while the nodes differ, because it can be large.
    each: BTreeMap<String, u64>,
}

#[derive(Default)]
pub struct Comparison {
    /// The time since which the nodes differ.
    since: Option<Instant>,
    pub problem: Option<Problem>,
}

impl Comparison {
    /// Returns the part of this node's digests that the other nodes need.
    pub fn digests(&self, each: &BTreeMap<String, u64>) -> Digests {
        let all = each.values().fold(0, |all: u64, digest| all.wrapping_add(*digest));
        Digests { all, each: if self.since.is_some() { each.clone() } else { BTreeMap::new() } }
    }

    /// Compares the digests of all nodes that have credentials, by the ids of the nodes.
    pub fn update(&mut self, nodes: &BTreeMap<&str, &Digests>) {
        if BTreeSet::from_iter(nodes.values().map(|digests| digests.all)).len() <= 1 {
            *self = Comparison::default();
            return;
        }
        let since = *self.since.get_or_insert_with(Instant::now);
        self.problem = (since.elapsed() >= GRACE).then(|| describe(nodes));
    }
}

fn describe(nodes: &BTreeMap<&str, &Digests>) -> Problem {
    let nodes = Vec::from_iter(nodes.iter().filter(|(_, digests)| !digests.each.is_empty()));
    let names = BTreeSet::from_iter(nodes.iter().flat_map(|(_, digests)| digests.each.keys()));
    let difference = |name: &String| {
        let mut groups = BTreeMap::<_, Vec<String>>::new();
        for (id, digests) in &nodes {
            groups.entry(digests.each.get(name)).or_default().push(id.chars().take(ID_DIGITS).collect());
        }
        // The nodes that lack a token may be the only ones with the revocation, so those that have it are named.
        let is_lacked = groups.remove(&None).is_some();
        match groups.values().min_by_key(|ids| ids.len())? {
            fewest if groups.len() > 1 => Some(format!("{name} differs on {}", first_few(fewest.clone()))),
            ids => is_lacked.then(|| format!("{name} exists only on {}", first_few(ids.clone()))),
        }
    };

    let mut cause = "the nodes accept different credentials".to_owned();
    let differences = Vec::from_iter(names.into_iter().filter_map(difference));
    if !differences.is_empty() {
        cause += &format!(": {}", first_few(differences));
    }
    let fix =
        "finish the change on the other nodes, so that all have the same `web_config_file` and token files";
    Problem::new(ProblemKind::CredentialsDiffer, cause, fix)
}

fn first_few(mut items: Vec<String>) -> String {
    let more = items.split_off(items.len().min(NAMED_MAX)).len();
    items.extend((more > 0).then(|| format!("and {more} more")));
    items.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn difference_is_named_once_it_outlasts_the_grace() {
        let mut comparison = Comparison::default();
        let mut compare = |nodes: [&[(&str, u64)]; 3]| {
            let digests = nodes.map(|each| {
                comparison.digests(&each.iter().map(|(name, digest)| (name.to_string(), *digest)).collect())
            });
            comparison.update(&["a", "b", "c"].into_iter().zip(&digests).collect());
            comparison.problem.clone().map(|problem| problem.cause)
        };
        let usual = [("new", 1), ("rotated", 2)];
        let missed = [("old", 8), ("rotated", 4)];

        assert_eq!(compare([&usual, &usual, &missed]), None);
        tokio::time::advance(GRACE).await;
        let cause = compare([&usual, &usual, &missed]).unwrap();
        assert!(
            cause.ends_with(": new exists only on a, b, old exists only on c, rotated differs on c"),
            "{cause}"
        );

        assert_eq!(compare([&usual; 3]), None);
        assert_eq!(compare([&usual, &missed, &missed]), None, "the next change has its own grace");
    }
}
