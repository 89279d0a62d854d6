//! Assesses whether the cluster's data is safe, and explains which failures could lose it.

use crate::placement::{NodeId, NodeState, Replica, ReplicaState};
use crate::quorum::{Consistency, readers};
use crate::view::{Health, Peer, View};
use model::Shard;

/// The safety level of a cluster's data, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Safety {
    /// Any single node can fail right now without data loss or downtime.
    Safe,
    /// Every shard has its configured number of replicas, but that is one or two: too few to tolerate a node failure.
    AsConfigured,
    /// The cluster has one node, and a replication factor above one. Reads and writes work, but no second copy exists.
    OneNode,
    /// Some replicas are missing, damaged or read-only. Reads and writes work.
    Degraded,
    /// Reads work, but writes to some shards are rejected because too many nodes are read-only.
    ReadOnly,
    /// Some shards have no live majority.
    Unavailable,
}

impl Safety {
    /// Returns the machine-readable level: `safe`, `degraded` or `unavailable`.
    pub fn word(self) -> &'static str {
        match self {
            Safety::Safe | Safety::AsConfigured => "safe",
            Safety::OneNode | Safety::Degraded => "degraded",
            Safety::ReadOnly | Safety::Unavailable => "unavailable",
        }
    }

    /// Returns the human-readable level.
    pub fn title(self) -> &'static str {
        match self {
            Safety::Safe => "SAFE",
            Safety::AsConfigured => "AS CONFIGURED",
            Safety::OneNode => "ONE NODE",
            Safety::Degraded => "DEGRADED",
            Safety::ReadOnly => "READ-ONLY",
            Safety::Unavailable => "UNAVAILABLE",
        }
    }
}

/// Returns a node's state as one word: its state in the control plane, or its observed health if that is worse.
pub fn state(peer: &Peer) -> &'static str {
    match (peer.state, peer.health) {
        (NodeState::Joining, _) => "joining",
        (NodeState::Draining, Health::Up) => "draining",
        (NodeState::Gone, _) => "gone",
        (NodeState::Lost, _) => "lost",
        (NodeState::Away, _) | (_, Health::Down) => "down",
        (_, Health::Suspect) => "suspect",
        (NodeState::Up, Health::Up) => "up",
    }
}

/// Returns an explanation for the user if a node needs attention.
pub fn explain(id: NodeId, peer: &Peer) -> Option<String> {
    let own = match (peer.state, peer.health) {
        (NodeState::Lost, _) => {
            "was away for too long: its copies are made on others, and it is welcome when it is back"
                .to_owned()
        }
        (_, Health::Down) => "is down; when it is back, it gets what it missed".to_owned(),
        (_, Health::Suspect) => {
            "does not answer, or is about to stop: it counts as away until it answers again".to_owned()
        }
        (NodeState::Joining, _) => {
            format!("has joined and stands by without copies; `sarsen cluster add {id}` gives it its share")
        }
        _ if peer.is_read_only => {
            format!("takes no writes; `sarsen status --url http://{}` says why", peer.http_address)
        }
        _ if peer.is_damaged => {
            "has damaged samples on its disk, which are brought from other copies if there are any".to_owned()
        }
        _ => return None,
    };
    Some(own)
}

/// Replica counts of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copies {
    /// Number of readable replicas on nodes that are up.
    pub live: usize,
    /// Number of readable replicas according to the placement.
    pub listed: usize,
    /// Number of replicas that a majority read needs.
    pub need: usize,
    /// Number of further node failures that the shard tolerates. Damaged replicas do not count for reads, nor read-only
    /// replicas for writes. During a move, writes need a majority of both the old and the new replicas.
    pub spare: usize,
    /// Whether enough replicas are writable to reach the write quorum.
    pub takes_writes: bool,
}

pub fn copies(view: &View) -> Vec<Copies> {
    let peer = |node: &NodeId| view.nodes.get(node).filter(|peer| peer.health == Health::Up);
    let live = |set: &[NodeId]| set.iter().filter(|node| peer(node).is_some()).count();
    let sound = |set: &[NodeId]| set.iter().filter(|node| peer(node).is_some_and(|p| !p.is_damaged)).count();
    let writable =
        |set: &[NodeId]| set.iter().filter(|node| peer(node).is_some_and(|p| !p.is_read_only)).count();
    let of = |(shard, replicas): (usize, &Vec<Replica>)| {
        let (may, need) = readers(replicas, Consistency::Majority);
        let old = view.placement.old_replicas(Shard(shard as u16));
        let stays = replicas.iter().filter(|replica| replica.state != ReplicaState::Leaving);
        let new: Vec<NodeId> = stays.map(|replica| replica.node).collect();
        let majority = |set: &[NodeId]| Consistency::Majority.need(set.len());
        let spare = [
            sound(&may).saturating_sub(need),
            writable(&old).saturating_sub(majority(&old)),
            writable(&new).saturating_sub(majority(&new)),
        ];
        Copies {
            live: live(&may),
            listed: may.len(),
            need,
            spare: spare.into_iter().min().unwrap_or(0),
            takes_writes: [&old, &new].iter().all(|set| writable(set) >= majority(set)),
        }
    };
    view.placement.shards().iter().enumerate().map(of).collect()
}

/// Returns "id (address)" for each node that holds replicas and satisfies `is`.
fn holders(view: &View, is: impl Fn(&Peer) -> bool) -> Vec<String> {
    let held = view.nodes.iter().filter(|(id, peer)| is(peer) && !view.held_by(**id).is_empty());
    held.map(|(id, peer)| format!("{id} ({})", peer.address)).collect()
}

/// Formats a list of nodes in the singular or plural: "node 1 (…) is down", "2 nodes are down: …".
fn several(nodes: &[String], one: &str, many: &str) -> Option<String> {
    match nodes {
        [] => None,
        [node] => Some(format!("node {node} {one}")),
        all => Some(format!("{} nodes {many}: {}", all.len(), all.join(", "))),
    }
}

/// Returns the safety level, and a message that describes the situation and how to improve it.
pub fn assess(view: &View) -> (Safety, String) {
    let copies = copies(view);
    let wanted = usize::from(view.replication_factor);
    let (total, (_, unavailable)) = (copies.len(), view.under_replicated());
    let fewest = copies.iter().map(|c| c.live).min().unwrap_or(0);
    let down = holders(view, |peer| peer.health == Health::Down);
    let suspect = holders(view, |peer| peer.health == Health::Suspect);
    let away = [several(&down, "is down", "are down"), several(&suspect, "does not answer", "do not answer")];
    let away = away.into_iter().flatten().collect::<Vec<_>>().join(", and ");
    let read_only = several(&holders(view, |peer| peer.is_read_only), "takes no writes", "take no writes");
    let members = view.nodes.values().filter(|peer| peer.state != NodeState::Joining).count();
    let is_alone = members == 1 && wanted > 1;
    if unavailable > 0 {
        let why = if away.is_empty() { "too few nodes answer".to_string() } else { away };
        return (
            Safety::Unavailable,
            format!(
                "{unavailable} of {total} shards lack a majority of their copies, since {why}. Their writes and majority reads \
                 answer 503 until it is back; nothing that was acknowledged is lost"
            ),
        );
    }
    let refusing = copies.iter().filter(|c| !c.takes_writes).count();
    if let Some(nodes) = read_only.as_ref().filter(|_| refusing > 0) {
        return (
            Safety::ReadOnly,
            format!(
                "writes of {refusing} of {total} shards are refused, since {nodes}. Queries are answered, and nothing that was acknowledged is \
                 lost. A full disk is the usual reason: writes go on by themselves when there is more room than `limits.disk_free_min`"
            ),
        );
    }
    if fewest < wanted && !is_alone {
        let short = copies.iter().filter(|c| c.live < wanted).count();
        let why = if !away.is_empty() {
            format!("{away}; when it is back, it gets what it missed")
        } else if members < wanted {
            format!("{members} of {wanted} nodes are there; add nodes with `sarsen server --join`")
        } else {
            match view.placement.moving().count() {
                0 => "copies are to be made".to_string(),
                1 => "copies are being made, of 1 shard now".to_string(),
                n => format!("copies are being made, of {n} shards now"),
            }
        };
        let one = if fewest == 1 { "losing one disk can lose data" } else { "no single loss loses data" };
        return (
            Safety::Degraded,
            format!(
                "{short} of {total} shards have {fewest} of {wanted} copies: {one}. Reads and writes work; {why}"
            ),
        );
    }
    if let Some(nodes) = read_only {
        let text = format!(
            "reads and writes work, and one more loss can stop writes: {nodes}. `sarsen status` there says why"
        );
        return (Safety::Degraded, text);
    }
    let damaged = holders(view, |peer| peer.is_damaged);
    if let Some(nodes) = several(&damaged, "has damaged samples", "have damaged samples") {
        let other =
            if fewest == 1 { "there is no other copy of them" } else { "other copies bring them back" };
        return (Safety::Degraded, format!("reads and writes work; {nodes}, and {other}"));
    }
    if is_alone {
        return (
            Safety::OneNode,
            format!(
                "reads and writes work, and the data is on this node's disk only: losing the disk loses the data. With {} more nodes \
                 (`sarsen server --join`) there are {wanted} copies",
                wanted - 1
            ),
        );
    }
    match (copies.iter().map(|c| c.spare).min().unwrap_or(0), wanted) {
        (0, 1) => (
            Safety::AsConfigured,
            "everything has its one copy: reads and writes work, and losing a disk loses the data on it"
                .to_string(),
        ),
        (0, _) => (
            Safety::AsConfigured,
            format!(
                "everything has its {wanted} copies: losing one disk loses nothing, and while a node is away, writes and reads of its shards stop"
            ),
        ),
        (1, _) => (
            Safety::Safe,
            format!(
                "every shard has its {wanted} copies: any one node can be lost without losing or stopping anything"
            ),
        ),
        (spare, _) => (
            Safety::Safe,
            format!(
                "every shard has its {wanted} copies: any {spare} nodes can be lost without losing or stopping anything"
            ),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::{Change, Domain, Node, Placement, Policy, compute};
    use std::num::{NonZeroU8, NonZeroU32};

    /// Returns a view of `nodes` nodes and 8 shards, which the first `holders` nodes hold. Nodes in `down` are down.
    fn view(nodes: u128, holders: u128, factor: u8, down: &[u128]) -> View {
        let member = |id| Node {
            id: NodeId(id),
            domain: Domain::default(),
            capacity: NonZeroU32::MIN,
            state: NodeState::Up,
        };
        let members: Vec<Node> = (1..=holders).map(member).collect();
        let replication_factor = NonZeroU8::new(factor).unwrap();
        let empty = Placement::empty(8).unwrap();
        let target = compute(&empty, &members, &Policy { replication_factor, shards: 8 }).unwrap();
        let peer = |id: u128| Peer {
            address: format!("10.0.0.{id}:7421"),
            http_address: format!("10.0.0.{id}:7420"),
            zone: Domain::default(),
            capacity: 1,
            state: NodeState::Up,
            health: if down.contains(&id) { Health::Down } else { Health::Up },
            is_read_only: false,
            is_damaged: false,
            starts: 1,
        };
        let nodes = (1..=nodes).map(|id| (NodeId(id), peer(id))).collect();
        View { nodes, ..View::at_rest(1, NodeId(1), &members, factor, empty.adopt(&target)) }
    }

    fn verdict_text(view: View) -> String {
        let (safety, text) = assess(&view);
        format!("{}: {text}", safety.word())
    }

    #[test]
    fn the_first_line_says_what_is_so_and_what_to_do() {
        assert_eq!(
            verdict_text(view(3, 3, 3, &[])),
            "safe: every shard has its 3 copies: any one node can be lost without losing or stopping anything"
        );
        assert_eq!(
            verdict_text(view(2, 2, 3, &[])),
            "degraded: 8 of 8 shards have 2 of 3 copies: no single loss loses data. Reads and writes work; \
             2 of 3 nodes are there; add nodes with `sarsen server --join`"
        );
        assert_eq!(
            verdict_text(view(3, 3, 3, &[2])),
            "degraded: 8 of 8 shards have 2 of 3 copies: no single loss loses data. Reads and writes work; \
             node 2 (10.0.0.2:7421) is down; when it is back, it gets what it missed"
        );
        // Two nodes have joined but have no replicas yet.
        assert!(verdict_text(view(3, 1, 3, &[])).ends_with("copies are to be made"));
        let mut growing = view(3, 1, 3, &[]);
        let begin = [0, 1].map(|n| Change::Begin { shard: Shard(n), from: None, to: Some(NodeId(2)) });
        growing.placement = growing.placement.change(&begin).unwrap();
        assert_eq!(
            verdict_text(growing.clone()),
            "degraded: 8 of 8 shards have 1 of 3 copies: losing one disk can lose data. Reads and writes work; \
             copies are being made, of 2 shards now"
        );
        // While a shard gets its second replica, writes need both replicas.
        growing.nodes.get_mut(&NodeId(2)).unwrap().health = Health::Down;
        assert!(verdict_text(growing).starts_with("unavailable: 2 of 8 shards"));
        let dark = verdict_text(view(3, 3, 3, &[2, 3]));
        assert!(dark.starts_with("unavailable: 8 of 8 shards lack a majority"), "{dark}");
        assert!(
            dark.contains("10.0.0.2:7421") && dark.contains("10.0.0.3:7421") && dark.contains("503"),
            "{dark}"
        );
        assert!(
            verdict_text(view(5, 5, 5, &[]))
                .ends_with("any 2 nodes can be lost without losing or stopping anything")
        );
    }

    #[test]
    fn one_copy_on_purpose_is_told_calmly_and_is_never_called_safe() {
        let titled = |view: &View| {
            let (safety, text) = assess(view);
            format!("{}: {text}", safety.title())
        };
        assert_eq!(
            titled(&view(1, 1, 3, &[])),
            "ONE NODE: reads and writes work, and the data is on this node's disk only: losing the disk loses the data. \
             With 2 more nodes (`sarsen server --join`) there are 3 copies"
        );
        assert_eq!(
            titled(&view(1, 1, 1, &[])),
            "AS CONFIGURED: everything has its one copy: reads and writes work, and losing a disk loses the data on it"
        );
        assert!(
            titled(&view(2, 2, 2, &[]))
                .starts_with("AS CONFIGURED: everything has its 2 copies: losing one disk")
        );
        // The machine-readable level remains one of the three known words.
        assert_eq!([1, 3].map(|factor| assess(&view(1, 1, factor, &[])).0.word()), ["safe", "degraded"]);
    }

    #[test]
    fn safe_means_that_any_one_node_can_go_this_second() {
        let changed = |change: fn(&mut Peer)| {
            let mut view = view(3, 3, 3, &[]);
            change(view.nodes.get_mut(&NodeId(2)).unwrap());
            assess(&view)
        };
        assert_eq!(changed(|_| ()).0, Safety::Safe);
        let (safety, text) = changed(|peer| peer.health = Health::Suspect);
        assert_eq!(safety, Safety::Degraded);
        assert!(
            text.contains("2 of 3 copies") && text.contains("node 2 (10.0.0.2:7421) does not answer"),
            "{text}"
        );
        let (safety, text) = changed(|peer| peer.is_read_only = true);
        assert_eq!(safety, Safety::Degraded);
        assert!(
            text.contains("one more loss can stop writes: node 2 (10.0.0.2:7421) takes no writes"),
            "{text}"
        );
        let (safety, text) = changed(|peer| peer.is_damaged = true);
        assert_eq!(safety, Safety::Degraded);
        assert!(
            text.contains("node 2 (10.0.0.2:7421) has damaged samples, and other copies bring"),
            "{text}"
        );
    }

    #[test]
    fn when_writes_are_refused_everywhere_the_first_line_says_so() {
        let mut view = view(3, 3, 3, &[]);
        view.nodes.values_mut().for_each(|peer| peer.is_read_only = true);
        let (safety, text) = assess(&view);
        assert_eq!((safety.title(), safety.word()), ("READ-ONLY", "unavailable"));
        assert!(
            text.starts_with("writes of 8 of 8 shards are refused, since 3 nodes take no writes: "),
            "{text}"
        );
        assert!(text.contains("Queries are answered") && text.contains("`limits.disk_free_min`"), "{text}");
    }

    #[test]
    fn a_node_that_waits_has_its_own_sentence() {
        let mut view = view(2, 1, 3, &[]);
        let peer = view.nodes.get_mut(&NodeId(2)).unwrap();
        peer.state = NodeState::Joining;
        let why = explain(NodeId(2), peer).unwrap();
        assert!(why.contains("`sarsen cluster add 2`"), "{why}");
        assert_eq!(assess(&view).0, Safety::OneNode, "it has no copies");
        assert_eq!(explain(NodeId(1), &view.nodes[&NodeId(1)]), None);
    }

    #[test]
    fn a_node_is_as_bad_as_the_worse_of_what_is_agreed_and_what_is_believed() {
        let of = |state_of, health| {
            let view = view(1, 1, 1, &[]);
            let peer = Peer { state: state_of, health, ..view.nodes[&NodeId(1)].clone() };
            state(&peer)
        };
        assert_eq!(of(NodeState::Up, Health::Up), "up");
        assert_eq!(of(NodeState::Up, Health::Suspect), "suspect");
        assert_eq!(of(NodeState::Up, Health::Down), "down");
        assert_eq!(of(NodeState::Draining, Health::Down), "down");
        assert_eq!(of(NodeState::Joining, Health::Up), "joining");
    }
}
