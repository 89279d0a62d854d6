//! Computes the cluster's PodDisruptionBudget.
//!
//! Kubernetes counts ready pods and knows nothing about shards. While every shard is fully replicated, any one pod may
//! be evicted. Otherwise no eviction is allowed, because it could cost a shard its majority. The same holds while an
//! evicted pod could not return.

use super::instances::Instances;
use super::observed::{Claim, Contents, CopyState, Database, Observed, Pod};
use super::restart;
use std::collections::BTreeMap;

/// The desired settings of the PodDisruptionBudget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    /// Minimum number of ready pods.
    pub ready: u32,
    /// Whether unready pods are also protected from eviction, because they may hold needed replicas.
    pub guards_unready: bool,
}

/// Returns the budget for the current state of the cluster.
pub fn budget(observed: &Observed) -> Budget {
    // A PVC that is being deleted disappears with its pod.
    let is_doomed = observed.claims.values().any(|claim| claim.deleting && stays(claim));
    let can_return = !is_doomed && restart::obstacles(observed, &Instances::of(observed)).is_empty();
    compute(&observed.claims, &observed.pods, observed.database.as_ref(), can_return)
}

fn stays(claim: &Claim) -> bool {
    claim.leaving.is_none() && claim.retired.is_none()
}

fn compute(
    claims: &BTreeMap<String, Claim>,
    pods: &BTreeMap<String, Pod>,
    database: Option<&Database>,
    can_return: bool,
) -> Budget {
    let instances = claims.values().filter(|claim| stays(claim)).count();
    // No client can have written data before a PVC records the cluster ID.
    let is_founded = claims.values().any(|claim| matches!(claim.contents, Contents::Of(_)));
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    if !is_founded || (can_return && database.is_some_and(is_whole)) {
        return Budget { ready: count(instances.saturating_sub(1)), guards_unready: false };
    }
    // An unready pod whose node is unreachable serves no replicas, so it must not block draining its machine.
    let is_needed = |(name, pod): (&String, &Pod)| {
        let heard = |database: &Database| {
            let mut nodes = database.nodes.iter().filter(|(_, node)| node.instance == *name);
            nodes.any(|(id, _)| database.is_up(id) && database.copies(id).next().is_some())
        };
        pod.ready.is_none() && database.is_some_and(heard)
    };
    Budget { ready: count(pods.len().max(instances)), guards_unready: pods.iter().any(is_needed) }
}

/// Returns whether every shard has all its replicas on reachable nodes, and no replica is moving.
fn is_whole(database: &Database) -> bool {
    database.shards.iter().all(|copies| {
        let settled = copies.iter().all(|copy| copy.state == CopyState::Available);
        settled && copies.iter().filter(|copy| database.is_up(&copy.node)).count() >= database.factor
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Copy, Health, Node};

    /// Returns four instances and two shards with three replicas each.
    fn cluster() -> (BTreeMap<String, Claim>, BTreeMap<String, Pod>, Database) {
        let names = ["a-1", "b-1", "c-1", "c-2"];
        let claim = Claim { contents: Contents::Of("id".into()), ..Claim::default() };
        let pod = Pod { ready: Some(1), ..Pod::default() };
        let node = |name: &str| Node { instance: name.into(), health: Health::Up, ..Node::default() };
        let copy = |node: &str| Copy { node: node.into(), state: CopyState::Available };
        let database = Database {
            factor: 3,
            nodes: names.map(|name| (name.to_owned(), node(name))).into(),
            shards: vec![["a-1", "b-1", "c-1"].map(copy).into(), ["a-1", "b-1", "c-2"].map(copy).into()],
            ..Database::default()
        };
        let claims = names.map(|name| (name.to_owned(), claim.clone())).into();
        (claims, names.map(|name| (name.to_owned(), pod.clone())).into(), database)
    }

    #[test]
    fn one_pod_may_go_while_every_shard_has_all_its_copies_and_none_else() {
        let (mut claims, pods, mut database) = cluster();
        let one = Budget { ready: 3, guards_unready: false };
        let none = Budget { ready: 4, guards_unready: false };
        assert_eq!(compute(&claims, &pods, Some(&database), true), one);
        assert_eq!(compute(&claims, &pods, None, true), none, "no node answers");
        database.shards[0][2].state = CopyState::Initializing;
        assert_eq!(compute(&claims, &pods, Some(&database), true), none, "a copy is being made");
        database.shards[0].remove(2);
        assert_eq!(compute(&claims, &pods, Some(&database), true), none, "a copy is missing");
        let (_, _, mut database) = cluster();
        database.nodes.get_mut("b-1").unwrap().health = Health::Down;
        assert_eq!(compute(&claims, &pods, Some(&database), true), none, "a node is away");
        // The database is not initialized yet.
        claims.values_mut().for_each(|claim| claim.contents = Contents::Nothing);
        assert_eq!(compute(&claims, &pods, Some(&database), true), one);
    }

    #[test]
    fn a_retired_pod_counts_only_while_shards_are_under_replicated() {
        let (mut claims, pods, mut database) = cluster();
        claims.get_mut("c-2").unwrap().retired = Some(1);
        assert_eq!(compute(&claims, &pods, Some(&database), true).ready, 2);
        database.shards[0].remove(0);
        assert_eq!(compute(&claims, &pods, Some(&database), true).ready, 4);
    }

    #[test]
    fn an_unready_pod_is_protected_only_if_its_node_is_up() {
        let (claims, mut pods, mut database) = cluster();
        pods.get_mut("c-2").unwrap().ready = None;
        database.shards[1][2].state = CopyState::Initializing;
        assert!(compute(&claims, &pods, Some(&database), true).guards_unready);
        database.nodes.get_mut("c-2").unwrap().health = Health::Down;
        assert!(!compute(&claims, &pods, Some(&database), true).guards_unready);
    }
}
