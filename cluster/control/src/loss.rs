//! Decides when an unreachable node is declared lost, so that its replicas are rebuilt elsewhere.
//!
//! A node is *lost* when the leader has had no heartbeat from it for the grace period, and no node in contact with the
//! leader has heard from it recently. It is restored when it responds again. Rebuilding many nodes because a switch
//! failed would be worse than waiting, so these safeguards ("brakes") apply:
//!
//! * No node is declared lost if several nodes are down and they exceed a configured share of the cluster.
//! * One failure domain is healed at a time. Nodes in other domains wait until its replicas have been rebuilt.
//! * No node is declared lost while the autopilot is paused or an external operator holds the lease.
//!
//! This module does not change the replicated state. The leader turns its verdicts into proposals.

use cluster_core::placement::{Domain, NodeId, NodeState};
use std::fmt;

/// The thresholds for declaring nodes lost.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Time without a heartbeat after which a node is declared lost.
    pub grace_ms: u64,
    /// Maximum percentage of nodes that may be down for any to be declared lost. A single down node is always allowed.
    pub dead_percent_max: u32,
}

/// A cluster member as seen by the leader.
#[derive(Clone, Debug)]
pub struct Member {
    pub id: NodeId,
    pub domain: Domain,
    /// The state committed through Raft.
    pub state: NodeState,
    /// Time since the last heartbeat, if the node is down.
    pub silent_ms: Option<u64>,
    /// A node in contact with the leader that has recently heard from this node, if any.
    pub seen_by: Option<NodeId>,
    /// Whether the node is up, is caught up with the log, and is running as its registered process.
    pub follows: bool,
    /// Whether some of the node's replicas still have to be rebuilt elsewhere.
    pub is_healing: bool,
}

/// The result of [`judge`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No action is needed.
    Wait,
    /// Declare the node lost.
    Lost(NodeId),
    /// Mark the lost node as up again.
    Back(NodeId),
    /// A node is past the grace period, but a safeguard prevents declaring it lost.
    Held(Brake),
}

/// A safeguard that prevents declaring an overdue node lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Brake {
    /// An admin has paused the autopilot.
    Paused,
    /// The named external operator holds the lease and heals the cluster.
    Lease(String),
    /// So many nodes are down that a network failure is the more likely cause.
    TooMany {
        /// Number of nodes that are down.
        dead: usize,
        /// Total number of nodes, excluding joining ones.
        nodes: usize,
        /// The configured limit.
        percent_max: u32,
    },
    /// Another failure domain is still being healed.
    Domain(Domain),
    /// Another node still hears from the overdue node.
    Seen {
        /// The overdue node.
        node: NodeId,
        /// A node that has heard from it.
        by: NodeId,
    },
}

impl fmt::Display for Brake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Brake::Paused => {
                write!(f, "the autopilot is paused; resume it with `sarsen cluster autopilot resume`")
            }
            Brake::Lease(holder) => {
                write!(f, "{holder} holds the lease and is responsible for healing this cluster")
            }
            Brake::TooMany { dead, nodes, percent_max } => write!(
                f,
                "{dead} of {nodes} nodes seem dead, more than {percent_max} %, so a network partition is more likely; \
                 bring them back, or remove those that are lost with `sarsen cluster remove ID --lost`"
            ),
            Brake::Domain(domain) => write!(f, "the copies of {domain} are being rebuilt first"),
            Brake::Seen { node, by } => write!(f, "node {by} still hears node {node}"),
        }
    }
}

/// Decides whether to declare a node lost or to restore a lost node.
pub fn judge(members: &[Member], policy: &Policy, brake: Option<Brake>) -> Verdict {
    if let Some(back) = members.iter().find(|member| member.state == NodeState::Lost && member.follows) {
        return Verdict::Back(back.id);
    }
    let counts = |member: &&Member| member.state != NodeState::Joining;
    let overdue = |member: &&Member| {
        member.state == NodeState::Up && member.silent_ms.is_some_and(|silent| silent >= policy.grace_ms)
    };
    // Start with the node that has been silent longest, so that its domain is healed first.
    let mut late: Vec<&Member> = members.iter().filter(overdue).collect();
    late.sort_by_key(|member| (std::cmp::Reverse(member.silent_ms), member.id));
    if late.is_empty() {
        return Verdict::Wait;
    }
    if let Some(brake) = brake {
        return Verdict::Held(brake);
    }
    let nodes = members.iter().filter(counts).count();
    let dead = members.iter().filter(counts).filter(|member| member.silent_ms.is_some()).count();
    if dead > 1 && dead * 100 > nodes * policy.dead_percent_max as usize {
        return Verdict::Held(Brake::TooMany { dead, nodes, percent_max: policy.dead_percent_max });
    }
    let healing = members.iter().find(|member| member.state == NodeState::Lost && member.is_healing);
    let mut held = Verdict::Wait;
    for member in late {
        let apart =
            healing.filter(|healing| !shares_fate(&healing.domain, &member.domain, healing.id == member.id));
        match (member.seen_by, apart) {
            (Some(by), _) => held = Verdict::Held(Brake::Seen { node: member.id, by }),
            (None, Some(healing)) => held = Verdict::Held(Brake::Domain(healing.domain.clone())),
            (None, None) => return Verdict::Lost(member.id),
        }
    }
    held
}

/// Returns whether two nodes are in the same top-level domain. A node with an empty domain shares none.
fn shares_fate(a: &Domain, b: &Domain, same_node: bool) -> bool {
    same_node || a.segments().first().is_some_and(|first| b.segments().first() == Some(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy = Policy { grace_ms: 900_000, dead_percent_max: 40 };

    /// Returns six nodes in three zones: 1 and 2 in a, 3 and 4 in b, 5 and 6 in c.
    fn six() -> Vec<Member> {
        let member = |id: u128| Member {
            id: NodeId(id),
            domain: ["a", "b", "c"][(id as usize - 1) / 2].parse().unwrap(),
            state: NodeState::Up,
            silent_ms: None,
            seen_by: None,
            follows: true,
            is_healing: false,
        };
        (1..=6).map(member).collect()
    }

    fn silent(members: &mut [Member], id: usize, ms: u64) {
        (members[id - 1].silent_ms, members[id - 1].follows) = (Some(ms), false);
    }

    fn lost(members: &mut [Member], id: usize) {
        silent(members, id, 1_000_000);
        (members[id - 1].state, members[id - 1].is_healing) = (NodeState::Lost, true);
    }

    #[test]
    fn a_node_is_lost_after_the_grace_and_not_before() {
        let mut all = six();
        silent(&mut all, 3, 899_999);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Wait);
        silent(&mut all, 3, 900_000);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Lost(NodeId(3)));
    }

    #[test]
    fn whoever_answers_again_is_back_whatever_holds() {
        let mut all = six();
        lost(&mut all, 3);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Wait);
        all[2].follows = true;
        assert_eq!(judge(&all, &POLICY, Some(Brake::Paused)), Verdict::Back(NodeId(3)));
    }

    #[test]
    fn nobody_is_lost_while_paused_or_while_another_heals() {
        let mut all = six();
        silent(&mut all, 3, 900_000);
        assert_eq!(judge(&all, &POLICY, Some(Brake::Paused)), Verdict::Held(Brake::Paused));
        let lease = Brake::Lease("operator".into());
        assert_eq!(judge(&all, &POLICY, Some(lease.clone())), Verdict::Held(lease));
    }

    #[test]
    fn a_zone_may_be_lost_and_more_may_not() {
        let mut all = six();
        silent(&mut all, 3, 900_001);
        silent(&mut all, 4, 900_000);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Lost(NodeId(3)));
        lost(&mut all, 3);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Lost(NodeId(4)), "the other one of the zone");
        // A third node that has been down only briefly is enough to trigger the safeguard.
        silent(&mut all, 5, 11_000);
        let brake = Brake::TooMany { dead: 3, nodes: 6, percent_max: 40 };
        assert_eq!(judge(&all, &POLICY, None), Verdict::Held(brake));
    }

    #[test]
    fn one_domain_is_healed_after_the_other() {
        let mut all = six();
        lost(&mut all, 3);
        silent(&mut all, 5, 900_000);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Held(Brake::Domain("b".parse().unwrap())));
        all[2].is_healing = false;
        assert_eq!(judge(&all, &POLICY, None), Verdict::Lost(NodeId(5)));
    }

    #[test]
    fn whom_others_hear_is_not_lost() {
        let mut all = six();
        silent(&mut all, 3, 2_000_000);
        all[2].seen_by = Some(NodeId(5));
        let brake = Brake::Seen { node: NodeId(3), by: NodeId(5) };
        assert_eq!(judge(&all, &POLICY, None), Verdict::Held(brake));
        silent(&mut all, 4, 900_000);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Lost(NodeId(4)), "that one is");
    }

    #[test]
    fn one_of_two_may_be_lost() {
        let mut all = six();
        all.retain(|member| member.id.0 == 1 || member.id.0 == 3);
        (all[1].silent_ms, all[1].follows) = (Some(900_000), false);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Lost(NodeId(3)));
    }
}
