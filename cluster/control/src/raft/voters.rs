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
    /// Whether the node was declared lost. It is demoted to learner if another node can take over its vote.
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
    let is_lost = |node: &Candidate| node.lost && votes(node) && node.member != leader && spared(node);
    if nodes.iter().any(|node| !node.gone && node.well && !votes(node))
        && let Some(old) = nodes.iter().find(|node| is_lost(node))
    {
        let change = Change::AddLearner { member: old.member, incarnation: old.incarnation };
        return step(change, "it has been away for too long");
    }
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
                (nearness, Reverse(votes(node)), node.member)
            })?;
        best.push(next);
    }
    let voters: Vec<&Candidate> = eligible.iter().copied().filter(|node| votes(node)).collect();
    let missing = best.iter().find(|node| !votes(node));
    let spare = voters.iter().rev().find(|node| best.iter().all(|chosen| chosen.member != node.member));
    // Demote a leaving voter before a surplus one, because its machine may be switched off at any moment.
    let leaving = nodes.iter().copied().find(|node| votes(node) && !stays(node) && spared(node));
    match (missing, spare) {
        (Some(new), _) if voters.len() < count => {
            step(Change::Promote { member: new.member }, "there are too few voters")
        }
        (Some(new), Some(_)) if voters.len() == count && nearness(&best) < nearness(&voters) => {
            step(Change::Promote { member: new.member }, "the voters would span more failure domains")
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

fn nearness(nodes: &[&Candidate]) -> usize {
    let pairs = nodes
        .iter()
        .enumerate()
        .flat_map(|(i, a)| nodes[..i].iter().map(move |b| a.zone.common_depth(&b.zone)));
    pairs.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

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
