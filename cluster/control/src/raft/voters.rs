//! Chooses up to five voters, spread over failure domains, with as few membership changes as possible.

use super::{Change, Membership};
use cluster_core::placement::Domain;
use std::cmp::Reverse;

/// Maximum number of voters. Five tolerate two failures, and more would slow down every commit.
const VOTERS_MAX: usize = 5;

/// A node as seen by the leader when choosing voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Raft member id.
    pub member: u64,
    pub incarnation: u64,
    /// Failure domain, widest level first: region, zone, rack.
    pub zone: Domain,
    /// Whether the node was permanently removed.
    pub gone: bool,
    /// Whether the node was declared lost. It is demoted to learner after another node has been promoted in its place.
    pub lost: bool,
    /// Whether the node is drained and may shut down. It must be demoted first, while a quorum can still commit that.
    pub leaves: bool,
    /// Whether the node is up and caught up, as required for promotion. A voter is not demoted for this alone.
    pub well: bool,
}

/// A membership change and its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub change: Change,
    /// Human-readable reason.
    pub why: &'static str,
}

/// Returns the next membership change towards the best voter set, or `None` if none is needed. Every node becomes at
/// least a learner, and `leader` remains a voter.
///
/// A successor is promoted before its predecessor is demoted. The other order passes through two voters, and if one of
/// them dies then, not even the predecessor's return restores a majority.
pub fn choose_voters(nodes: &[Candidate], current: &Membership, leader: u64) -> Option<Step> {
    let step = |change, why| Some(Step { change, why });
    let is_member = |id: u64| current.voters.contains(&id) || current.learners.contains(&id);
    let mut nodes: Vec<&Candidate> = nodes.iter().collect();
    nodes.sort_by_key(|node| node.member);
    let known = |id: u64| nodes.iter().find(|node| node.member == id);
    let lost = |id: &&u64| **id != leader && known(**id).is_none_or(|node| node.gone);
    // Remove gone members first: a dead voter counts towards the quorum size and so reduces fault tolerance.
    if let Some(id) = current.voters.iter().chain(&current.learners).find(lost) {
        return step(Change::Remove { member: *id }, "it is gone");
    }
    if let Some(new) = nodes.iter().find(|node| !node.gone && !is_member(node.member)) {
        let change = Change::AddLearner { member: new.member, incarnation: new.incarnation };
        return step(change, "it is new, and every node follows");
    }
    let votes = |node: &Candidate| current.voters.contains(&node.member);
    // Whether the remaining voters have a healthy majority without `old`.
    let spared = |old: &Candidate| {
        let rest = || nodes.iter().filter(|node| votes(node) && node.member != old.member);
        2 * rest().filter(|node| node.well || node.member == leader).count() > rest().count()
    };
    let fit = |node: &Candidate| !node.gone && (node.well || votes(node));
    let stays = |node: &Candidate| !node.leaves || node.member == leader;
    let eligible: Vec<&Candidate> = nodes.iter().copied().filter(|node| fit(node) && stays(node)).collect();
    let first = *eligible.iter().find(|node| node.member == leader)?;
    // An even number of voters tolerates no more failures than one voter fewer.
    let count = (eligible.len() - 1 + eligible.len() % 2).min(VOTERS_MAX);
    let mut best = vec![first];
    while best.len() < count {
        let next = eligible
            .iter()
            .filter(|node| best.iter().all(|chosen| chosen.member != node.member))
            .min_by_key(|node| {
                let nearness: usize = best.iter().map(|chosen| chosen.zone.common_depth(&node.zone)).sum();
                (node.lost, nearness, Reverse(votes(node)), node.member)
            })?;
        best.push(next);
    }
    let voters: Vec<&Candidate> = eligible.iter().copied().filter(|node| votes(node)).collect();
    let missing = best.iter().find(|node| !votes(node));
    let surplus = voters.iter().filter(|node| best.iter().all(|chosen| chosen.member != node.member));
    let spare = surplus.max_by_key(|node| node.lost);
    // Demote a leaving voter before a surplus one, because its machine may be switched off at any moment.
    let leaving = nodes.iter().copied().find(|node| votes(node) && !stays(node) && spared(node));
    match (missing, spare) {
        (Some(new), _) if voters.len() < count => {
            step(Change::Promote { member: new.member }, "there are too few voters")
        }
        (Some(new), Some(_)) if voters.len() == count && risk(&best) < risk(&voters) => {
            step(Change::Promote { member: new.member }, "it replaces a lost voter, or adds a failure domain")
        }
        // Never reduce two voters to one here, since commits would then rest on a single copy.
        (_, Some(old)) if leaving.is_none() && voters.len() > count.max(2) && spared(old) => {
            let change = Change::AddLearner { member: old.member, incarnation: old.incarnation };
            step(change, "there are enough voters without it")
        }
        _ => {
            let old = leaving?;
            let change = Change::AddLearner { member: old.member, incarnation: old.incarnation };
            step(change, "it leaves")
        }
    }
}

/// Ranks a voter set by its lost nodes, and then by the failure domains that its nodes share. Lower is better.
fn risk(nodes: &[&Candidate]) -> (usize, usize) {
    let pairs = nodes
        .iter()
        .enumerate()
        .flat_map(|(i, a)| nodes[..i].iter().map(move |b| a.zone.common_depth(&b.zone)));
    (nodes.iter().filter(|node| node.lost).count(), pairs.sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successor_is_promoted_before_a_lost_voter_is_demoted() {
        for successor in [4, 6] {
            // The successor shares the leader's zone, so the handover worsens the spread.
            let node = |member: u64| Candidate {
                member,
                incarnation: 1,
                zone: format!("zone-{}", member % (successor - 1)).parse().unwrap(),
                gone: false,
                lost: member == 2,
                leaves: false,
                well: member != 2,
            };
            let nodes: Vec<Candidate> = (1..=successor).map(node).collect();
            let next = |learners: Vec<u64>| {
                let voters = (1..=successor).filter(|member| !learners.contains(member)).collect();
                choose_voters(&nodes, &Membership { voters, learners }, 1).map(|step| step.change)
            };
            assert_eq!(next(vec![successor]), Some(Change::Promote { member: successor }));
            assert_eq!(next(vec![]), Some(Change::AddLearner { member: 2, incarnation: 1 }));
            assert_eq!(next(vec![2]), None);
        }
    }

    #[test]
    fn no_step_leaves_the_voters_that_answer_without_a_majority() {
        // Try every combination of unresponsive and leaving voters.
        for (count, silent, leaving) in
            (3..=6u64).flat_map(|count| (0..1024).map(move |bits| (count, bits % 32, bits / 32)))
        {
            let is_in = |set: u64, member: u64| member > 1 && set >> (member - 2) & 1 == 1;
            let node = |member| Candidate {
                member,
                incarnation: 1,
                zone: Domain::default(),
                gone: false,
                lost: false,
                leaves: is_in(leaving, member),
                well: !is_in(silent, member),
            };
            let nodes: Vec<Candidate> = (1..=count).map(node).collect();
            let current = Membership { voters: (1..=count).collect(), ..Membership::default() };
            if let Some(Step { change: Change::AddLearner { member, .. }, why }) =
                choose_voters(&nodes, &current, 1)
            {
                let answering = nodes.iter().filter(|node| node.well && node.member != member).count() as u64;
                assert!(2 * answering > count - 1, "{member} loses its vote, since {why}: {nodes:?}");
                let is_in_turn = is_in(leaving, member) || nodes.iter().all(|node| !node.leaves);
                assert!(is_in_turn || silent > 0, "{member} stays and loses its vote first: {nodes:?}");
            }
        }
    }
}
