//! Assesses whether the cluster's data is safe, and explains which failures could lose it.
//!
//! A replica counts while its peers' writes reach it and it accepts them ([`crate::health`]). Every verdict and count
//! in the status and the metrics comes from [`copies`].

use crate::cold::Cold;
use crate::health::Problem;
use crate::placement::{NodeId, NodeState, Replica, ReplicaState};
use crate::quorum::{Consistency, readers};
use crate::view::{Health, Namespace, Peer, View};
use model::Shard;
use std::collections::BTreeMap;

/// The safety level of a cluster's data, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Safety {
    /// Any single node can fail right now without data loss or downtime.
    Safe,
    /// Every shard has its configured number of replicas, but the settings do not tolerate a node failure.
    AsConfigured,
    /// The cluster has one node, and a replication factor above one. Reads and writes work, but no second copy exists.
    OneNode,
    /// Some replicas are missing, damaged or do not take every write, or there is a [gap](crate::gaps). Reads and writes work.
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

/// Returns whether a node has been drained of all its replicas.
pub fn is_empty(view: &View, id: NodeId) -> bool {
    view.nodes.get(&id).is_some_and(|peer| peer.state == NodeState::Draining)
        && !view.placement.is_held_by(id)
}

/// Returns the way out if the other nodes are too few or too full to rebuild the replicas of a lost one.
pub fn lack_of_nodes(view: &View) -> Option<String> {
    let holders = view.nodes.values().filter(|peer| peer.state.has_share()).count();
    if holders < usize::from(view.replication_factor) {
        let address = view.address_of(view.me);
        return Some(format!(
            "no other node can take its copies: add one with `sarsen server --join {address}`"
        ));
    }
    view.headroom.shortage.as_ref().map(|shortage| format!("the other nodes have {shortage}"))
}

/// Returns an explanation for the user if a node needs attention.
pub fn explain(view: &View, id: NodeId) -> Option<String> {
    let peer = view.nodes.get(&id)?;
    let predicate = |problem: Problem| problem.predicates().0;
    Some(match (peer.state, peer.problem()) {
        (NodeState::Lost, problem) => {
            let (cause, until) = match (peer.sickness(), problem) {
                (Some(sickness), _) => (predicate(sickness), "once it has recovered"),
                (None, None) => return Some("has recovered, and gets a share of the copies again shortly".to_owned()),
                (None, Some(_)) => ("was away for too long", "when it returns"),
            };
            match lack_of_nodes(view).filter(|_| view.placement.is_held_by(id)) {
                Some(lack) => format!("{cause}, and {lack}"),
                None => format!("{cause}: its copies are rebuilt on other nodes, and it gets a share again {until}"),
            }
        }
        // A stalled disk also keeps a node from storing the placement, and from answering while it tries.
        (_, Some(problem)) if problem < Problem::Stalled && peer.has(Problem::Stalled) => {
            format!("{}, and {}", predicate(problem), predicate(Problem::Stalled))
        }
        (_, Some(Problem::Down)) => format!(
            "is down; when it is back, it gets what it missed. If its disk is lost, run `sarsen cluster remove {id} --lost`"
        ),
        (_, Some(Problem::NotConnected)) if peer.verdict.has_failed => {
            "cannot be reached from this node (check `--cluster-advertise` and firewalls)".to_owned()
        }
        (NodeState::Joining, None) if peer.is_standby => {
            format!("has joined and stands by without copies; `sarsen cluster add {id}` gives it its share")
        }
        (NodeState::Joining, None | Some(Problem::Silent | Problem::NotConnected)) => "is joining".to_owned(),
        (_, Some(Problem::Silent)) => {
            "does not answer, or is about to stop: it counts as away until it answers again".to_owned()
        }
        (_, Some(Problem::PartlyUnreachable)) => {
            let senders: Vec<String> =
                peer.verdict.unreachable_from.iter().map(|node| view.address_of(*node)).collect();
            format!("cannot be reached from {}; check the network between them", senders.join(", "))
        }
        (_, Some(problem @ (Problem::ReadOnly | Problem::SlowDisk))) => {
            format!("{}; `sarsen status --url http://{}` says why", predicate(problem), peer.http_address)
        }
        (_, Some(Problem::Damaged)) => {
            "has damaged or unreadable samples, which are read again, and repaired from other copies if there are any"
                .to_owned()
        }
        (_, Some(problem)) => predicate(problem).to_owned(),
        (_, None) if open_nodes(view).contains(&id) => {
            "serves all data without credentials, unlike other nodes; restart it with `--web-config-file`"
                .to_owned()
        }
        (_, None) if is_empty(view, id) => {
            format!("holds no copies and can be stopped or removed; `sarsen cluster add {id}` fills it again")
        }
        (_, None) if peer.verdict.is_catching_up => "is catching up on samples that it missed".to_owned(),
        (_, None) => return None,
    })
}

/// Returns the nodes that serve clients without credentials although another node demands them.
pub fn open_nodes(view: &View) -> Vec<NodeId> {
    let is_mixed = view.nodes.values().any(|peer| peer.is_open == Some(false));
    view.nodes.iter().filter(|(_, peer)| is_mixed && peer.is_open == Some(true)).map(|(id, _)| *id).collect()
}

/// Replica counts of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copies {
    /// Number of complete replicas that serve reads now.
    pub serving: usize,
    /// Number of complete replicas that serve reads now, excluding those on nodes that are about to stop.
    pub live: usize,
    /// Number of complete replicas according to the placement.
    pub listed: usize,
    /// Number of replicas that a majority read needs.
    pub need: usize,
    /// Number of further node failures that the shard tolerates. Only replicas without any problem count. During a
    /// move, writes need a majority of both the old and the new replicas.
    pub spare: usize,
    /// Whether enough replicas respond to form the read and write quorums.
    pub is_available: bool,
    /// Whether enough replicas are writable to reach the write quorum.
    pub takes_writes: bool,
}

/// Returns the replica counts of each shard.
pub fn copies(view: &View) -> Vec<Copies> {
    // A removed node stays in the placement until its replicas are rebuilt.
    let problem = |node: &NodeId| view.nodes.get(node).map_or(Some(Problem::Down), Peer::problem);
    let count = |set: &[NodeId], blocks: fn(Problem) -> bool| {
        set.iter().filter(|node| !problem(node).is_some_and(blocks)).count()
    };
    let of = |(shard, replicas): (usize, &Vec<Replica>)| {
        let (may, need) = readers(replicas, Consistency::Majority);
        let old = view.placement.old_replicas(Shard(shard as u16));
        let stays = replicas.iter().filter(|replica| replica.state != ReplicaState::Leaving);
        let new: Vec<NodeId> = stays.map(|replica| replica.node).collect();
        // Returns the spare replicas beyond a majority in the old or the new replica set, whichever has fewer, or
        // `None` if either set has no majority.
        let surplus = |blocks: fn(Problem) -> bool| {
            let of_set =
                |set: &Vec<NodeId>| count(set, blocks).checked_sub(Consistency::Majority.need(set.len()));
            [&old, &new].map(of_set).into_iter().min().flatten()
        };
        Copies {
            serving: count(&may, Problem::blocks_reads),
            live: count(&may, |problem| problem.blocks_reads() || problem == Problem::Stopping),
            listed: may.len(),
            need,
            spare: surplus(|_| true).unwrap_or(0),
            is_available: surplus(Problem::blocks_reads).is_some(),
            takes_writes: surplus(Problem::blocks_writes).is_some(),
        }
    };
    view.placement.shards().iter().enumerate().map(of).collect()
}

/// Shard counts by replication status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shards {
    pub total: u32,
    /// Number of shards with fewer live replicas than the replication factor.
    pub under_replicated: u32,
    /// Number of shards without a live majority.
    pub unavailable: u32,
    /// Number of shards being moved.
    pub moving: u32,
    /// Lowest number of live, complete replicas of any shard.
    pub min_copies: u32,
}

/// Counts the shards by replication status.
pub fn shards(view: &View) -> Shards {
    let copies = copies(view);
    Shards {
        total: view.shards(),
        under_replicated: copies.iter().filter(|c| c.live < usize::from(view.replication_factor)).count()
            as u32,
        unavailable: copies.iter().filter(|c| !c.is_available).count() as u32,
        moving: view.placement.moving().count() as u32,
        min_copies: copies.iter().map(|c| c.live).min().unwrap_or(0) as u32,
    }
}

/// Describes the problems of the nodes that hold replicas, if any satisfies `is`: "node 1 (…) is down, and 2 nodes
/// take no writes: …".
fn describe(view: &View, is: impl Fn(Problem) -> bool) -> Option<String> {
    let mut nodes: BTreeMap<Problem, Vec<String>> = BTreeMap::new();
    for (id, peer) in &view.nodes {
        if let Some(problem) = peer.problem().filter(|problem| is(*problem) && view.placement.is_held_by(*id))
        {
            nodes.entry(problem).or_default().push(format!("{id} ({})", peer.address));
        }
    }
    let clauses = nodes.iter().map(|(problem, nodes)| match &nodes[..] {
        [node] => format!("node {node} {}", problem.predicates().0),
        all => format!("{} nodes {}: {}", all.len(), problem.predicates().1, all.join(", ")),
    });
    clauses.reduce(|all, clause| format!("{all}, and {clause}"))
}

/// Returns the safety level, and a message that describes the situation and how to improve it.
pub fn assess(view: &View) -> (Safety, String) {
    let copies = copies(view);
    let problem = outage(view, &copies).or_else(|| Some((Safety::Degraded, degradation(view, &copies)?)));
    let faults = view.details.cold.as_ref().and_then(Cold::describe_faults);
    let losses =
        [gaps(view), faults].into_iter().flatten().reduce(|all, more| format!("{all}. Also, {more}"));
    match (losses, problem) {
        (None, problem) => problem.unwrap_or_else(|| tolerance(view, &copies)),
        (Some(losses), None) => (Safety::Degraded, losses),
        (Some(losses), Some((safety, text))) => (safety, format!("{losses}. Apart from that, {text}")),
    }
}

/// Describes the open gaps, if there are any.
pub fn gaps(view: &View) -> Option<String> {
    Some(format!(
        "acknowledged samples may be lost: damaged disks have left a gap {}, and queries of that time get a warning; \
         repair the disks or restore a backup; `sarsen cluster accept-gaps` lists the gaps, and can give them up",
        crate::gaps::describe(view.open_gaps())?
    ))
}

/// Describes the requests that fail now, if any.
fn outage(view: &View, copies: &[Copies]) -> Option<(Safety, String)> {
    let (total, unavailable) = (copies.len(), copies.iter().filter(|c| !c.is_available).count());
    if unavailable > 0 {
        let why = describe(view, Problem::blocks_reads).unwrap_or_else(|| "too few nodes answer".to_owned());
        let text = format!(
            "{unavailable} of {total} shards lack a majority of their copies, since {why}. Their writes and majority reads \
             answer 503 until a majority is back; nothing that was acknowledged is lost. If the disks are gone for good, \
             `sarsen cluster accept-loss` shows how to continue"
        );
        return Some((Safety::Unavailable, text));
    }
    let refusing = copies.iter().filter(|c| !c.takes_writes).count();
    if refusing > 0 {
        let remedy = match view.nodes.values().any(|peer| peer.has(Problem::ReadOnly)) {
            true => {
                "The usual cause is a full disk: writes resume when the free space exceeds `limits.disk_free_min`"
            }
            false => "Check the disks",
        };
        let text = format!(
            "writes of {refusing} of {total} shards are refused, since {}. Queries are answered, and nothing that was \
             acknowledged is lost. {remedy}",
            describe(view, Problem::blocks_writes)?
        );
        return Some((Safety::ReadOnly, text));
    }
    let failing = |setting: &str, level: fn(&Namespace) -> Consistency, blocks: fn(Problem) -> bool| {
        let why = describe(view, blocks)?;
        let scope = namespaces_with(view, |one| level(one) == Consistency::All)?;
        Some(format!("`{setting}` is `all`{scope} and {why}"))
    };
    let causes = [
        failing("write_consistency", |one| one.write, Problem::blocks_writes),
        failing("read_consistency", |one| one.read, Problem::blocks_reads),
    ];
    let causes = causes.into_iter().flatten().reduce(|all, cause| format!("{all}, and since {cause}"))?;
    let text = format!("some requests answer 503, since {causes}; nothing that was acknowledged is lost");
    Some((Safety::Unavailable, text))
}

/// Names the namespaces that satisfy `is`, if any: " in `a`, `b`, `c` and 2 more". The text is empty if `default` is
/// the only namespace.
fn namespaces_with(view: &View, is: impl Fn(&Namespace) -> bool) -> Option<String> {
    let mut names = view.namespaces_in_use().filter(|(_, one)| is(one)).map(|(name, _)| format!("`{name}`"));
    let first = names.by_ref().take(3).reduce(|all, name| format!("{all}, {name}"))?;
    Some(match names.count() {
        _ if view.namespaces.len() == 1 => String::new(),
        0 => format!(" in {first}"),
        more => format!(" in {first} and {more} more"),
    })
}

/// Returns the number of nodes that may hold replicas.
fn members(view: &View) -> usize {
    view.nodes.values().filter(|peer| peer.state != NodeState::Joining).count()
}

/// Describes why the cluster tolerates fewer failures than it is configured for, if it does.
fn degradation(view: &View, copies: &[Copies]) -> Option<String> {
    let (wanted, members) = (usize::from(view.replication_factor), members(view));
    let (fewest, moving) = (copies.iter().map(|c| c.serving).min()?, view.placement.moving().count());
    let impaired = describe(view, |problem| !problem.blocks_reads() && problem != Problem::Damaged);
    let damaged = describe(view, |problem| problem == Problem::Damaged);
    if fewest < wanted && members > 1 {
        let (short, total) = (copies.iter().filter(|c| c.serving < wanted).count(), copies.len());
        let away = describe(view, Problem::blocks_reads);
        let is_lost =
            |(id, peer): (&NodeId, &Peer)| peer.state == NodeState::Lost && view.placement.is_held_by(*id);
        let has_lost = view.nodes.iter().any(is_lost);
        if let (Some(away), Some(lack), true) = (&away, lack_of_nodes(view), has_lost) {
            let risk =
                if copies.iter().any(|c| c.spare == 0) { "another failure stops writes" } else { "stay so" };
            return Some(format!(
                "{short} of {total} shards have {fewest} of {wanted} copies, and {risk}: {away}, and {lack}"
            ));
        }
        let why = match (away, moving) {
            (None, 0) if let Some(shortage) = &view.headroom.shortage => format!("the nodes have {shortage}"),
            (Some(away), _) if has_lost => format!("{away}; its copies are being rebuilt on other nodes"),
            (Some(away), _) => format!("{away}; when it is back, it gets what it missed"),
            _ if members < wanted => {
                format!("{members} of {wanted} nodes are there; add nodes with `sarsen server --join`")
            }
            (None, 0) => "copies are waiting to be made".to_owned(),
            (None, 1) => "copies are being made, of 1 shard now".to_owned(),
            (None, n) => format!("copies are being made, of {n} shards now"),
        };
        let risk = match damaged {
            Some(nodes) => {
                format!(
                    "losing one disk can lose data, since {nodes}. Writes work, but queries of those samples can fail"
                )
            }
            None if fewest == 1 => "losing one disk can lose data. Reads and writes work".to_owned(),
            None => "no single loss loses data. Reads and writes work".to_owned(),
        };
        let also = impaired.map_or(String::new(), |nodes| format!(". Also, {nodes}"));
        return Some(format!(
            "{short} of {total} shards have {fewest} of {wanted} copies: {risk}; {why}{also}"
        ));
    }
    if let Some(nodes) = impaired {
        if members == 1 {
            return Some(format!("reads and writes work, but {nodes}"));
        }
        return Some(format!(
            "reads and writes work, and one more loss can stop writes: {nodes}. `sarsen status` there says why"
        ));
    }
    if let Some(nodes) = damaged {
        let other = if fewest == 1 {
            "there is no other copy to repair them from"
        } else {
            "they are being repaired from other copies if those have them. Otherwise a gap is recorded, once all nodes run 0.3.0 or newer"
        };
        return Some(format!(
            "reads and writes work, except for queries of times that too few copies can read; {nodes}, and {other}"
        ));
    }
    if wanted < 3 || members == 1 {
        return None;
    }
    if copies.iter().any(|c| c.spare == 0) {
        return Some(format!(
            "every shard has its {wanted} copies, but until the moves of {moving} shards end, losing a node can stop their writes"
        ));
    }
    let is_up = |voter: &&NodeId| view.nodes.get(voter).is_some_and(|peer| peer.health == Health::Up);
    let (up, voters) = (view.voters.iter().filter(is_up).count(), view.voters.len());
    (up <= Consistency::Majority.need(voters)).then(|| {
        format!(
            "every shard has its {wanted} copies, but the control plane has {up} of {voters} voters up: losing one would stop changes of the cluster"
        )
    })
}

/// Describes the failures that a healthy cluster tolerates.
fn tolerance(view: &View, copies: &[Copies]) -> (Safety, String) {
    let wanted = view.replication_factor;
    if members(view) == 1 && wanted > 1 {
        let text = format!(
            "reads and writes work, and the data is on this node's disk only: losing the disk loses the data. With {} more nodes \
             (`sarsen server --join`) there are {wanted} copies",
            wanted - 1
        );
        return (Safety::OneNode, text);
    }
    let spare = copies.iter().map(|c| c.spare).min().unwrap_or(0);
    if spare == 0 && wanted == 1 {
        let text =
            "everything has its one copy: reads and writes work, and losing a disk loses the data on it";
        return (Safety::AsConfigured, text.to_owned());
    }
    let with = |setting: &str, is: fn(&Namespace) -> bool, effect: &str| {
        namespaces_with(view, is).map(|scope| format!("with `{setting}`{scope}, {effect}"))
    };
    let no_spare =
        "losing one disk loses nothing, and while a node is away, writes and reads of its shards stop";
    let limits = [
        with(
            "write_consistency=one",
            |one| one.write == Consistency::One,
            "losing a node can lose its latest writes",
        )
        .or_else(|| (spare == 0).then(|| no_spare.to_owned())),
        with(
            "write_consistency=all",
            |one| one.write == Consistency::All,
            "writes stop while a node is away",
        ),
        with("read_consistency=all", |one| one.read == Consistency::All, "reads stop while a node is away"),
    ];
    if let Some(limits) = limits.into_iter().flatten().reduce(|all, limit| format!("{all}; {limit}")) {
        return (Safety::AsConfigured, format!("everything has its {wanted} copies: {limits}"));
    }
    let nodes = if spare == 1 { "one node".to_owned() } else { format!("{spare} nodes") };
    let tolerated = format!("any {nodes} can be lost without losing or stopping anything");
    let is_late =
        |(id, peer): &(&NodeId, &Peer)| peer.verdict.is_catching_up && view.placement.is_held_by(**id);
    let late: Vec<String> =
        view.nodes.iter().filter(is_late).map(|(id, peer)| format!("{id} ({})", peer.address)).collect();
    let text = match &late[..] {
        [] => format!("every shard has its {wanted} copies: {tolerated}"),
        [node] => format!(
            "node {node} is catching up on samples that it missed. The other copies have them, so {tolerated}"
        ),
        all => format!(
            "nodes {} are catching up on samples that they missed. A majority has each, so {tolerated}",
            all.join(", ")
        ),
    };
    (Safety::Safe, text)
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
            is_standby: false,
            health: if down.contains(&id) { Health::Down } else { Health::Up },
            is_still_heard: false,
            verdict: Default::default(),
            is_open: None,
            reserve_bytes: 0,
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
    fn summary_names_the_state_and_the_fix() {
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
        assert!(verdict_text(view(3, 1, 3, &[])).ends_with("copies are waiting to be made"));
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
    fn a_missing_copy_does_not_hide_a_damaged_one() {
        let mut view = view(3, 3, 3, &[2]);
        view.nodes.get_mut(&NodeId(3)).unwrap().verdict.problems = [Problem::Damaged].into();
        assert_eq!(
            verdict_text(view),
            "degraded: 8 of 8 shards have 2 of 3 copies: losing one disk can lose data, since node 3 (10.0.0.3:7421) has \
             damaged samples. Writes work, but queries of those samples can fail; node 2 (10.0.0.2:7421) is down; when it \
             is back, it gets what it missed"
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
        let (safety, text) = changed(|peer| peer.verdict.problems = [Problem::ReadOnly].into());
        assert_eq!(safety, Safety::Degraded);
        assert!(
            text.contains("one more loss can stop writes: node 2 (10.0.0.2:7421) takes no writes"),
            "{text}"
        );
        let (safety, text) = changed(|peer| peer.verdict.problems = [Problem::Damaged].into());
        assert_eq!(safety, Safety::Degraded);
        assert!(
            text.contains("node 2 (10.0.0.2:7421) has damaged samples, and they are being repaired"),
            "{text}"
        );
    }

    #[test]
    fn a_node_that_is_heard_but_does_not_take_every_write_is_no_spare_copy() {
        use Problem::*;
        for (problem, cause, without_another) in [
            (Starting, "is starting", Safety::Unavailable),
            (Behind, "has not accepted", Safety::Unavailable),
            (Unreachable, "cannot be reached at its address", Safety::Unavailable),
            (Stalled, "has a disk", Safety::ReadOnly),
            (Isolated, "cannot reach enough", Safety::Degraded),
            (SlowDisk, "has a much slower disk", Safety::Degraded),
            (Slow, "answers much more slowly", Safety::Degraded),
            (Overloaded, "has more work", Safety::Degraded),
            (Stopping, "is about to stop", Safety::Degraded),
            (SeriesLimit, "is at its series limit", Safety::Degraded),
            (PartlyUnreachable, "cannot be reached by all", Safety::Degraded),
        ] {
            for (down, expected) in [(&[][..], Safety::Degraded), (&[3], without_another)] {
                let mut view = view(3, 3, 3, down);
                view.nodes.get_mut(&NodeId(2)).unwrap().verdict.problems = [problem].into();
                let (safety, text) = assess(&view);
                assert_eq!(safety, expected, "{text}");
                assert!(text.contains(&format!("node 2 (10.0.0.2:7421) {cause}")), "{text}");
            }
        }
    }

    #[test]
    fn a_cluster_that_grows_is_degraded_until_its_moves_end_and_three_nodes_vote() {
        let mut view = view(3, 2, 3, &[]);
        let mut change = |change: fn(Shard, u64) -> Change| {
            let changes = (0..8).map(Shard).map(|shard| change(shard, view.placement.changed(shard)));
            view.placement = view.placement.change(&changes.collect::<Vec<_>>()).unwrap();
            verdict_text(view.clone())
        };
        change(|shard, _| Change::Begin { shard, from: None, to: Some(NodeId(3)) });
        let text = change(|shard, since| Change::CutOver { shard, since });
        assert!(text.starts_with("degraded") && text.contains("until the moves of 8 shards end"), "{text}");
        let text = change(|shard, since| Change::Finish { shard, since });
        assert!(text.starts_with("degraded") && text.contains("2 of 2 voters"), "{text}");
        view.voters.insert(NodeId(3));
        assert_eq!(assess(&view).0, Safety::Safe);
    }

    #[test]
    fn verdict_covers_and_names_every_namespace() {
        use Consistency::{All, Majority, One};
        let settings = [("fast", One, Majority), ("strict", All, Majority), ("exact", Majority, All)];
        for (down, expected) in [(&[][..], Safety::AsConfigured), (&[2], Safety::Unavailable)] {
            let mut view = view(3, 3, 3, down);
            for (name, write, read) in settings {
                view.namespaces.insert(name.into(), Namespace { write, read, ..Namespace::default() });
                std::sync::Arc::make_mut(&mut view.details).namespaces.entry(name.into()).or_default();
            }
            let (safety, text) = assess(&view);
            assert_eq!(safety, expected);
            assert!(text.contains("in `strict`") && text.contains("in `exact`"), "{text}");
            assert_eq!(text.contains("in `fast`"), down.is_empty(), "{text}");
        }
    }

    #[test]
    fn the_verdict_follows_the_consistency_of_the_namespace() {
        let verdict = |write, down: &[u128]| {
            let mut view = view(3, 3, 3, down);
            view.namespaces.get_mut("default").unwrap().write = write;
            assess(&view).0
        };
        assert_eq!(verdict(Consistency::One, &[]), Safety::AsConfigured);
        assert_eq!(verdict(Consistency::All, &[]), Safety::AsConfigured);
        assert_eq!(verdict(Consistency::All, &[2]), Safety::Unavailable);
    }

    #[test]
    fn summary_reports_a_read_only_cluster() {
        let mut view = view(3, 3, 3, &[]);
        view.nodes.values_mut().for_each(|peer| peer.verdict.problems = [Problem::ReadOnly].into());
        let (safety, text) = assess(&view);
        assert_eq!((safety.title(), safety.word()), ("READ-ONLY", "unavailable"));
        assert!(
            text.starts_with("writes of 8 of 8 shards are refused, since 3 nodes take no writes: "),
            "{text}"
        );
        assert!(text.contains("Queries are answered") && text.contains("`limits.disk_free_min`"), "{text}");
    }

    #[test]
    fn lost_node_is_said_to_be_rebuilt_only_if_another_can_take_its_copies() {
        let lost = |nodes| {
            let mut view = view(nodes, 3, 3, &[2]);
            view.nodes.get_mut(&NodeId(2)).unwrap().state = NodeState::Lost;
            [assess(&view).1, explain(&view, NodeId(2)).unwrap()]
        };
        let stuck = lost(3);
        assert!(stuck[0].contains("another failure stops writes"), "{stuck:?}");
        assert!(stuck.iter().all(|text| text.ends_with("`sarsen server --join 10.0.0.1:7421`")), "{stuck:?}");
        assert!(lost(4).iter().all(|text| text.contains("rebuilt on other nodes")), "{:?}", lost(4));
    }

    #[test]
    fn node_that_catches_up_is_named_in_a_safe_status() {
        let mut view = view(3, 3, 3, &[]);
        view.nodes.get_mut(&NodeId(2)).unwrap().verdict.is_catching_up = true;
        assert!(explain(&view, NodeId(2)).unwrap().starts_with("is catching up"));
        assert!(verdict_text(view).starts_with("safe: node 2 (10.0.0.2:7421) is catching up"));
    }

    #[test]
    fn a_node_that_waits_has_its_own_sentence() {
        let mut view = view(2, 1, 3, &[]);
        let peer = view.nodes.get_mut(&NodeId(2)).unwrap();
        peer.state = NodeState::Joining;
        assert_eq!(explain(&view, NodeId(2)).unwrap(), "is joining");
        view.nodes.get_mut(&NodeId(2)).unwrap().is_standby = true;
        let why = explain(&view, NodeId(2)).unwrap();
        assert!(why.contains("`sarsen cluster add 2`"), "{why}");
        assert_eq!(assess(&view).0, Safety::OneNode, "it has no copies");
        assert_eq!(explain(&view, NodeId(1)), None);
    }

    #[test]
    fn node_state_is_the_worse_of_membership_and_health() {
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
