//! The choice of voters: up to five nodes, far from each other, with as few changes as possible.

use super::{Change, Membership};
use crate::placement::Domain;
use std::cmp::Reverse;

/// More voters make every agreement slower and are not needed: five survive two.
const VOTERS_MAX: usize = 5;

/// A node as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its number as a member.
    pub member: u64,
    /// Its incarnation as a member.
    pub incarnation: u64,
    /// Its failure domain, widest first: region, zone, rack.
    pub zone: Domain,
    /// Gone for ever.
    pub gone: bool,
    /// Away for so long that another shall vote instead of it, if there is one; it goes on as a learner when it is back.
    pub lost: bool,
    /// The node is being drained, and then goes. It must lose its vote first, or no quorum might be left to take the vote away.
    pub leaves: bool,
    /// Answers, and as a learner has caught up: it may be given a vote. A voter keeps its vote until it is gone.
    pub well: bool,
}

/// What to do next, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The change to propose.
    pub change: Change,
    /// For people.
    pub why: &'static str,
}

/// The next single step towards the best voters, or `None` when there is nothing to do. Every node follows at least as a learner;
/// `leader` keeps its vote.
pub fn choose_voters(nodes: &[Candidate], current: &Membership, leader: u64) -> Option<Step> {
    let step = |change, why| Some(Step { change, why });
    let is_member = |id: u64| current.voters.contains(&id) || current.learners.contains(&id);
    let mut nodes: Vec<&Candidate> = nodes.iter().collect();
    nodes.sort_by_key(|node| node.member);
    let known = |id: u64| nodes.iter().find(|node| node.member == id);
    let lost = |id: &&u64| **id != leader && known(**id).is_none_or(|node| node.gone);
    // A dead voter first: while it counts, every living one is needed the more.
    if let Some(id) = current.voters.iter().chain(&current.learners).find(lost) {
        return step(Change::Remove { member: *id }, "it is gone");
    }
    if let Some(new) = nodes.iter().find(|node| !node.gone && !is_member(node.member)) {
        let change = Change::AddLearner { member: new.member, incarnation: new.incarnation };
        return step(change, "it is new, and every node follows");
    }
    let votes = |node: &Candidate| current.voters.contains(&node.member);
    // Without this one, the others can still agree on something.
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
    // An even number survives no more than the odd one below.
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
    // It goes before a spare voter does: its machine may be switched off at any moment.
    let leaving = nodes.iter().copied().find(|node| votes(node) && !stays(node) && spared(node));
    match (missing, spare) {
        (Some(new), _) if voters.len() < count => {
            step(Change::Promote { member: new.member }, "there are too few voters")
        }
        (Some(new), Some(_)) if voters.len() == count && nearness(&best) < nearness(&voters) => {
            step(Change::Promote { member: new.member }, "the voters would be farther from each other")
        }
        // Two stay two: with one voter there would be a single copy that counts.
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
        // Every choice of voters that are silent, and of voters that leave.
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
