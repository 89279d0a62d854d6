//! Simulates a database that tracks only its nodes and its placement.

use super::super::*;
use super::world::{Dice, World};
use std::collections::{BTreeMap, BTreeSet};

const SHARDS: usize = 6;

#[derive(Clone, Debug, Default)]
pub struct Member {
    pub instance: String,
    pub state: NodeState,
    pub removing: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Db {
    pub id: String,
    pub epoch: u64,
    pub nodes: BTreeMap<String, Member>,
    pub gone: BTreeSet<String>,
    pub shards: Vec<Vec<Copy>>,
    /// Replacements in progress: the new node and the job ID, by the node being drained.
    pub replacing: BTreeMap<String, (String, u64)>,
    /// The control plane's voters. Unreachable voters are replaced while a majority is reachable.
    pub voters: BTreeSet<String>,
}

impl World {
    fn choose_voters(&mut self) {
        let heard = |(id, member): &(&String, &Member)| {
            member.state != NodeState::Standby && self.is_up(id) && self.is_intact(id)
        };
        let chosen: BTreeSet<String> =
            self.db.nodes.iter().filter(heard).take(5).map(|(id, _)| id.clone()).collect();
        if !chosen.is_empty() {
            self.db.voters = chosen;
        }
    }

    fn is_full(&self, node: &str) -> bool {
        let instance = &self.db.nodes[node].instance;
        self.objects
            .bytes_used
            .get(instance)
            .zip(self.claims.get(instance))
            .is_some_and(|(used, claim)| *used >= claim.capacity)
    }

    fn count_writable(&self, copies: &[Copy]) -> usize {
        let complete = copies.iter().filter(|copy| copy.state != CopyState::Initializing);
        complete.filter(|copy| self.is_up(&copy.node) && !self.is_full(&copy.node)).count()
    }

    /// Returns whether no further shard refuses writes when the running `node` stops.
    pub fn keeps_writes(&self, node: &str) -> bool {
        let mut affected = self.db.shards.iter().filter(|copies| copies.iter().any(|copy| copy.node == node));
        self.is_full(node) || affected.all(|copies| self.count_writable(copies) > self.majority())
    }

    fn verdict(&self) -> Verdict {
        match self.db.shards.iter().map(|copies| self.count_writable(copies)).min().unwrap_or(0) {
            fewest if fewest < self.majority() => Verdict::Unavailable("writes fail".into()),
            fewest if fewest < self.full() => Verdict::Degraded("no node may fail".into()),
            _ => Verdict::Safe,
        }
    }

    pub fn seen_database(&self) -> Database {
        let others = self.db.nodes.keys().filter(|node| self.is_up(node)).count() as u32;
        let node = |(id, member): (&String, &Member)| {
            let heard = self.is_up(id);
            let node = Node {
                instance: member.instance.clone(),
                state: member.state,
                health: if heard { Health::Up } else { Health::Down },
                seen_by: Some(if heard { (others - 1, others - 1) } else { (0, others) }),
                impairment: if self.is_full(id) { Impairment::ReadOnly } else { Impairment::None },
                sickness: self
                    .objects
                    .sick
                    .contains(&member.instance)
                    .then(|| "is slow".into())
                    .filter(|_| heard),
                is_catching_up: self.objects.catching_up.contains(&member.instance),
                bytes_used: self.objects.bytes_used.get(&member.instance).copied().unwrap_or(0),
                series_share: heard.then(|| self.series_share()),
                disk_share: heard.then_some(0.0),
                ..Node::default()
            };
            (id.clone(), node)
        };
        let removing = self.db.nodes.iter().filter(|(_, member)| member.removing);
        let remove = removing.zip(1..).map(|((id, _), number)| Job {
            id: number,
            kind: "remove".into(),
            leaving: Some(id.clone()),
            ..Job::default()
        });
        let replace = self.db.replacing.iter().map(|(old, (new, id))| Job {
            id: *id,
            kind: "replace".into(),
            leaving: Some(old.clone()),
            coming: Some(new.clone()),
            ..Job::default()
        });
        Database {
            cluster_id: self.db.id.clone(),
            epoch: self.db.epoch,
            has_leader: self.has_leader(),
            has_data: self.let_in,
            has_gaps: false,
            factor: self.full(),
            nodes: self.db.nodes.iter().map(node).collect(),
            gone: self.db.gone.clone(),
            shards: self.db.shards.clone(),
            jobs: remove.chain(replace).collect(),
            holds_lease: true,
            backups: Backups::default(),
            verdict: self.verdict(),
            explosion: self.load.explosion,
            ..Database::default()
        }
    }

    pub fn database(&mut self, dice: &mut Dice) {
        // A running pod with an empty disk joins the cluster.
        if self.has_leader() {
            let names: Vec<String> = self.pods.keys().cloned().collect();
            for name in names {
                let fresh = self.disk_of(&name).is_some_and(|disk| disk.data.is_none());
                let known = self.db.nodes.values().any(|member| member.instance == name);
                let reached =
                    self.box_of(&name).is_some_and(|on| on.network) && !self.objects.is_stale("Service");
                if fresh && !known && reached && self.runs(&name) {
                    let id = self.fresh("node");
                    let volume = self.claims[&name].volume.clone().unwrap();
                    self.disks.get_mut(&volume).unwrap().data = Some(id.clone());
                    self.db.nodes.insert(id, Member { instance: name, ..Member::default() });
                }
            }
        }
        if !self.has_leader() {
            return;
        }
        self.choose_voters();
        let ids: Vec<String> = self.db.nodes.keys().cloned().collect();
        for id in &ids {
            if self.db.nodes[id].state == NodeState::Lost && self.is_up(id) {
                self.db.nodes.get_mut(id).unwrap().state = NodeState::Up;
            }
        }
        self.moves(dice);
        for id in ids {
            let member = self.db.nodes[&id].clone();
            let holds = self.db.shards.iter().flatten().any(|copy| copy.node == id);
            let replaced = self.db.replacing.contains_key(&id);
            if member.state == NodeState::Draining && !holds && (member.removing || replaced) {
                self.forget(&id);
            }
        }
    }

    /// Takes one step per shard toward a full set of replicas on active nodes in distinct groups.
    fn moves(&mut self, dice: &mut Dice) {
        for shard in 0..self.db.shards.len() {
            let copies = self.db.shards[shard].clone();
            let live = |copy: &&Copy| copy.state != CopyState::Initializing && self.is_up(&copy.node);
            let complete = copies.iter().filter(|copy| copy.state != CopyState::Initializing).count();
            let enough = copies.iter().filter(live).count() >= self.majority().min(complete);
            let up = |node: &str| self.db.nodes.get(node).is_some_and(|member| member.state == NodeState::Up);
            let group = |node: &str| group_of("db", &self.db.nodes[node].instance).to_owned();
            // Finish or cancel an initializing replica.
            let coming = copies.iter().position(|copy| copy.state == CopyState::Initializing);
            if let Some(coming) = coming {
                if !up(&copies[coming].node) {
                    self.db.shards[shard].remove(coming);
                    self.db.epoch += 1;
                } else if enough && self.is_up(&copies[coming].node) && dice.one_in(2) {
                    self.db.shards[shard][coming].state = CopyState::Available;
                    self.db.epoch += 1;
                }
                continue;
            }
            // Remove a surplus replica.
            let placed: Vec<&Copy> = copies.iter().filter(|copy| up(&copy.node)).collect();
            let domains: BTreeSet<String> = placed.iter().map(|copy| group(&copy.node)).collect();
            // Of two replicas in one group, prefer removing the unreachable replica. Always keep a majority.
            let is_surplus = |copy: &Copy| {
                let twice = placed
                    .iter()
                    .filter(|other| up(&copy.node) && group(&other.node) == group(&copy.node))
                    .count()
                    > 1;
                let rest =
                    copies.iter().filter(|other| other.node != copy.node && self.is_up(&other.node)).count();
                (!up(&copy.node) || (twice && domains.len() >= self.full())) && rest >= self.majority()
            };
            let surplus = (0..copies.len())
                .filter(|n| is_surplus(&copies[*n]))
                .min_by_key(|n| self.is_up(&copies[*n].node));
            if domains.len() >= self.full() && placed.len() >= self.full() {
                if let Some(surplus) = surplus.filter(|_| copies.len() > self.full()) {
                    self.db.shards[shard].remove(surplus);
                    self.db.epoch += 1;
                }
                continue;
            }
            // Add a missing replica, in an unused group if possible.
            let load = |node: &str| self.db.shards.iter().flatten().filter(|copy| copy.node == node).count();
            let free = |node: &&String| {
                up(node) && self.is_up(node) && !copies.iter().any(|copy| copy.node == **node)
            };
            let all_domains: BTreeSet<String> =
                self.db.nodes.keys().filter(|node| up(node)).map(|node| group(node)).collect();
            let candidates: Vec<&String> = self
                .db
                .nodes
                .keys()
                .filter(free)
                .filter(|node| {
                    !domains.contains(&group(node))
                        || (all_domains.len() < self.full() && placed.len() < self.full())
                })
                .collect();
            let replaced =
                copies.iter().filter_map(|copy| self.db.replacing.get(&copy.node)).map(|(new, _)| new).next();
            let best = replaced
                .filter(|node| candidates.contains(node))
                .or(candidates.into_iter().min_by_key(|node| load(node)));
            if let Some(best) = best.cloned() {
                self.db.shards[shard].push(Copy { node: best, state: CopyState::Initializing });
                self.db.epoch += 1;
            }
        }
    }

    fn forget(&mut self, id: &str) {
        let member = self.db.nodes.remove(id).expect("a member");
        self.db.gone.insert(member.instance);
        self.db.voters.remove(id);
        self.db.replacing.remove(id);
        for copies in &mut self.db.shards {
            copies.retain(|copy| copy.node != id);
        }
        self.db.epoch += 1;
    }

    /// Returns whether every shard on the node `without` has a majority of live, complete replicas on other nodes.
    pub fn keeps_quorum(&self, without: &str) -> bool {
        self.db.shards.iter().filter(|copies| copies.iter().any(|copy| copy.node == without)).all(|copies| {
            let live = copies.iter().filter(|copy| {
                copy.node != without && copy.state != CopyState::Initializing && self.is_up(&copy.node)
            });
            live.count() >= self.majority()
        })
    }

    pub fn ask(&mut self, request: &Request) {
        match request {
            Request::Create { instance } => {
                if !self.runs(instance) || self.disk_of(instance).is_some_and(|disk| disk.data.is_some()) {
                    return;
                }
                // Creation may start over only if no client could write and no node of the first cluster can return.
                assert!(!self.let_in, "a second cluster is created");
                let left = self.claims.keys().find(|name| {
                    let claim = &self.claims[*name];
                    let stays = claim.leaving.is_none() && claim.retired.is_none();
                    let has_data = self.disk_of(name).is_some_and(|disk| disk.object && disk.data.is_some());
                    has_data && (stays || self.runs(name))
                });
                assert_eq!(
                    left, None,
                    "a second cluster is created while an instance of the first remains: {:?}",
                    self.db
                );
                self.db = Db { id: self.fresh("cluster"), ..Db::default() };
                let id = self.fresh("node");
                let volume = self.claims[instance].volume.clone().unwrap();
                self.disks.get_mut(&volume).unwrap().data = Some(id.clone());
                let copies = vec![Copy { node: id.clone(), state: CopyState::Available }];
                self.db.shards = vec![copies; SHARDS];
                self.db.voters.insert(id.clone());
                self.db
                    .nodes
                    .insert(id, Member { instance: instance.clone(), state: NodeState::Up, removing: false });
            }
            _ if !self.has_leader() => {}
            Request::Add { node } => {
                let waits = |member: &&mut Member| {
                    matches!(member.state, NodeState::Standby | NodeState::Draining) && !member.removing
                };
                if let Some(member) = self.db.nodes.get_mut(node).filter(waits) {
                    member.state = NodeState::Up;
                    self.db.epoch += 1;
                }
            }
            Request::Replace { old, new, lost, epoch } => {
                if *epoch != self.db.epoch
                    || !self.db.nodes.contains_key(old)
                    || !self.db.nodes.contains_key(new)
                {
                    return;
                }
                assert_ne!(self.db.nodes[old].state, NodeState::Standby, "a standby node is replaced");
                assert!(!*lost || self.keeps_quorum(old), "{old} is needed: {:?}", self.db);
                assert!(
                    !*lost || !self.is_needlessly_lost(old),
                    "{old} is declared lost, but its network volume is intact"
                );
                self.db.nodes.get_mut(new).unwrap().state = NodeState::Up;
                if *lost {
                    assert!(!self.is_up(old), "{old} is declared lost, but is reachable");
                    self.forget(old);
                } else {
                    self.db.nodes.get_mut(old).unwrap().state = NodeState::Draining;
                    self.serial += 1;
                    self.db.replacing.insert(old.clone(), (new.clone(), self.serial));
                }
                self.db.epoch += 1;
            }
            Request::Remove { node, lost, epoch } => {
                let Some(member) = self.db.nodes.get(node).cloned() else { return };
                if *epoch != self.db.epoch {
                    return;
                }
                if member.state == NodeState::Standby && *lost {
                    assert!(!self.is_up(node), "{node} is declared lost, but is reachable");
                    self.forget(node);
                } else if *lost {
                    assert!(!self.is_up(node), "{node} is declared lost, but is reachable");
                    assert!(self.keeps_quorum(node), "{node} is needed");
                    assert!(
                        !self.is_needlessly_lost(node),
                        "{node} is declared lost, but its network volume is intact"
                    );
                    self.forget(node);
                } else {
                    let member = self.db.nodes.get_mut(node).unwrap();
                    (member.state, member.removing) = (NodeState::Draining, true);
                    self.db.epoch += 1;
                }
            }
            Request::Cancel { job } => {
                let found = self.db.replacing.iter().find(|(_, (_, id))| id == job);
                if let Some((old, new)) = found.map(|(old, (new, _))| (old.clone(), new.clone())) {
                    self.db.replacing.remove(&old);
                    self.db.epoch += 1;
                    for (node, state) in [(old, NodeState::Up), (new, NodeState::Draining)] {
                        if let Some(member) = self.db.nodes.get_mut(&node) {
                            member.state = state;
                        }
                    }
                }
            }
            Request::ReplicationFactor { .. }
            | Request::Restore(_)
            | Request::Schedule(_)
            | Request::Cold(_)
            | Request::Tenancy(_) => {
                panic!("no history has this in its spec")
            }
            Request::Heal { node, epoch } => {
                if *epoch != self.db.epoch
                    && !self.db.nodes.values().any(|member| member.state == NodeState::Lost)
                {
                    return;
                }
                assert!(!self.is_up(node), "{node} is declared lost, but is reachable");
                if let Some(member) = self.db.nodes.get_mut(node) {
                    member.state = NodeState::Lost;
                    self.db.epoch += 1;
                }
            }
        }
    }
}
