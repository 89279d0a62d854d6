//! Decides when a dead or sick node is declared lost, so that its replicas are rebuilt elsewhere.
//!
//! A node is *lost* when the leader has had no heartbeat from it for the grace period, and no node in contact with the
//! leader has heard from it recently. A [sick](cluster_core::health) node is lost after the same time, if the others
//! can take its replicas. Either is restored when it works again. Rebuilding many nodes because a switch failed would be
//! worse than waiting, so these safeguards ("brakes") apply:
//!
//! * No node is declared lost if several nodes are down and they exceed a configured share of the cluster. Before a
//!   sick node is declared lost, the sick ones count too.
//! * One failure domain is healed at a time. Nodes in other domains wait until its replicas have been rebuilt.
//! * No node is declared lost while the autopilot is paused or an external operator holds the lease.
//!
//! This module does not change the replicated state. The leader turns its verdicts into proposals.

use super::event::TICK_MS;
use cluster_core::placement::{Domain, NodeId, NodeState};
use std::fmt;

/// The thresholds for declaring nodes lost.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Time without a heartbeat, or of sickness, after which a node is declared lost.
    pub grace_ms: u64,
    /// Maximum percentage of nodes that may be down for any to be declared lost. A single down node is always allowed.
    pub dead_percent_max: u32,
}

/// Maximum time for which a lost node must be healthy before it is restored.
const RECOVERY_MS_MAX: u64 = 60_000;

/// A node's recent sickness, in the leader's running time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sickness {
    /// Time of sickness minus time of health, between zero and the grace period. A short recovery does not reset it.
    balance_ms: u64,
    /// Time since the node was last sick.
    healthy_ms: u64,
}

impl Sickness {
    pub fn tick(&mut self, is_sick: bool, policy: &Policy) {
        *self = match is_sick {
            true => Sickness {
                balance_ms: policy.grace_ms.max(TICK_MS).min(self.balance_ms + TICK_MS),
                healthy_ms: 0,
            },
            false => Sickness {
                balance_ms: self.balance_ms.saturating_sub(TICK_MS),
                healthy_ms: self.healthy_ms + TICK_MS,
            },
        };
    }

    fn is_acute(self) -> bool {
        self.balance_ms > 0 && self.healthy_ms == 0
    }

    pub fn is_overdue(self, policy: &Policy) -> bool {
        self.is_acute() && self.balance_ms >= policy.grace_ms
    }

    fn has_recovered(self) -> bool {
        self.balance_ms == 0 || self.healthy_ms >= RECOVERY_MS_MAX
    }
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
    pub sickness: Sickness,
    /// Whether the other nodes can take the node's replicas. Known only if its sickness is overdue.
    pub can_be_emptied: bool,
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
    /// So many nodes are sick or down that a shared cause is more likely.
    TooManySick { sick: usize, nodes: usize },
    /// The other nodes have no room for the replicas of this sick node.
    NoRoom(NodeId),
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
            Brake::TooManySick { sick, nodes } => write!(
                f,
                "{sick} of {nodes} nodes are sick or down, so a shared cause is more likely; fix that, or empty a node \
                 with `sarsen cluster heal ID`"
            ),
            Brake::NoRoom(node) => {
                write!(
                    f,
                    "the other nodes have no room for the copies of node {node}; add a node, disk space or memory"
                )
            }
            Brake::Domain(domain) if domain.segments().is_empty() => {
                f.write_str("the copies of another node are being rebuilt first")
            }
            Brake::Domain(domain) => write!(f, "the copies of {domain} are being rebuilt first"),
            Brake::Seen { node, by } => write!(f, "node {by} still hears node {node}"),
        }
    }
}

/// Decides whether to declare a node lost or to restore a lost node.
pub fn judge(members: &[Member], policy: &Policy, brake: Option<Brake>) -> Verdict {
    let is_back = |member: &&Member| {
        member.state == NodeState::Lost && member.follows && member.sickness.has_recovered()
    };
    if let Some(back) = members.iter().find(is_back) {
        return Verdict::Back(back.id);
    }
    let is_dead = |member: &Member| member.silent_ms.is_some_and(|silent| silent >= policy.grace_ms);
    let overdue = |member: &&Member| {
        member.state == NodeState::Up && (is_dead(member) || member.sickness.is_overdue(policy))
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
    let counted = || members.iter().filter(|member| member.state != NodeState::Joining);
    let nodes = counted().count();
    let is_too_many = |count: usize| count > 1 && count * 100 > nodes * policy.dead_percent_max as usize;
    let dead = counted().filter(|member| member.silent_ms.is_some()).count();
    if is_too_many(dead) {
        return Verdict::Held(Brake::TooMany { dead, nodes, percent_max: policy.dead_percent_max });
    }
    let sick = counted().filter(|member| member.silent_ms.is_some() || member.sickness.is_acute()).count();
    let healing = members.iter().find(|member| member.state == NodeState::Lost && member.is_healing);
    let mut held = Verdict::Wait;
    for member in late {
        let apart =
            healing.filter(|healing| !shares_fate(&healing.domain, &member.domain, healing.id == member.id));
        // Other nodes hear a sick node, so that proves nothing.
        let brake = match member.seen_by {
            None if is_dead(member) => None,
            Some(by) if !member.sickness.is_overdue(policy) => Some(Brake::Seen { node: member.id, by }),
            _ if is_too_many(sick) => Some(Brake::TooManySick { sick, nodes }),
            _ => (!member.can_be_emptied).then_some(Brake::NoRoom(member.id)),
        };
        match brake.or(apart.map(|healing| Brake::Domain(healing.domain.clone()))) {
            Some(brake) => held = Verdict::Held(brake),
            None => return Verdict::Lost(member.id),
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
            sickness: Sickness::default(),
            can_be_emptied: true,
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

    fn pass(members: &mut [Member], id: usize, is_sick: bool, ms: u64) {
        (0..ms / TICK_MS).for_each(|_| members[id - 1].sickness.tick(is_sick, &POLICY));
    }

    #[test]
    fn sick_node_is_lost_after_the_grace_despite_a_short_recovery_and_returns_after_a_long_one() {
        let mut all = six();
        pass(&mut all, 3, true, 600_000);
        pass(&mut all, 3, false, 10_000);
        pass(&mut all, 3, true, 309_000);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Wait);
        pass(&mut all, 3, true, 1_000);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Lost(NodeId(3)));
        all[2].state = NodeState::Lost;
        pass(&mut all, 3, false, 59_000);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Wait);
        pass(&mut all, 3, false, 1_000);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Back(NodeId(3)));
    }

    #[test]
    fn sick_node_stays_if_many_are_sick_or_the_others_have_no_room() {
        let mut all = six();
        pass(&mut all, 3, true, 900_000);
        assert_eq!(judge(&all, &POLICY, Some(Brake::Paused)), Verdict::Held(Brake::Paused));
        all[2].can_be_emptied = false;
        assert_eq!(judge(&all, &POLICY, None), Verdict::Held(Brake::NoRoom(NodeId(3))));
        [1, 5].into_iter().for_each(|id| pass(&mut all, id, true, 1_000));
        assert_eq!(judge(&all, &POLICY, None), Verdict::Held(Brake::TooManySick { sick: 3, nodes: 6 }));
        silent(&mut all, 6, 900_000);
        assert_eq!(
            judge(&all, &POLICY, None),
            Verdict::Lost(NodeId(6)),
            "a dead node does not wait for sick ones"
        );
    }

    #[test]
    fn one_of_two_may_be_lost() {
        let mut all = six();
        all.retain(|member| member.id.0 == 1 || member.id.0 == 3);
        (all[1].silent_ms, all[1].follows) = (Some(900_000), false);
        assert_eq!(judge(&all, &POLICY, None), Verdict::Lost(NodeId(3)));
    }
}
