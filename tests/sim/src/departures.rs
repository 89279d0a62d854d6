//! Permanent node departures, and the nodes that replace them.
//!
//! The simulated administrator never causes data loss: it destroys a disk or removes a node only if enough replicas
//! remain elsewhere. The cluster's own handling of removals is checked by [`super::checks::follows`].

use super::faults::Action;
use super::machine::Disk;
use super::network::Machine;
use super::swarm::{Departure, How};
use super::world::{Event, Role, World};
use crate::random::Random;
use cluster_core::jobs::{Job, Kind, Step};
use cluster_core::placement::{NodeId, NodeState, ReplicaState};
use cluster_core::quorum::blocking;
use cluster_core::state::Command;
use cluster_core::view::{Peer, View};
use model::Shard;
use std::collections::BTreeSet;
use std::sync::Arc;

impl World {
    /// Starts a new node on a machine, wiping the disk first if it holds a removed node.
    pub(crate) fn enter(&mut self, machine: Machine) {
        if self.slots[machine].role == Role::Leaving {
            self.wipe(machine);
        }
        self.coming.remove(&machine);
        (self.slots[machine].role, self.slots[machine].entered) = (Role::Serving, true);
        self.start(machine);
    }

    /// Carries out departure `n`, or retries in a second if it is not safe yet.
    pub(crate) fn depart(&mut self, n: usize) {
        let Departure { machines, how, instead, .. } = self.env.swarm.departures[n].clone();
        let nodes: Vec<NodeId> = machines.iter().filter_map(|&machine| self.env.tenants[machine]).collect();
        if nodes.len() < machines.len() || !self.can_spare(&nodes, how) {
            return self.env.schedule.after(1_000, Event::Act(Action::Depart(n)));
        }
        let moving = self.env.newest.as_ref().map_or(0, |(_, view)| view.placement.moving().count());
        self.env.note(format_args!("{how:?} {machines:?} as {nodes:?} while {moving} shards move"));
        if how == How::Needed {
            return self.ask_in_vain(machines[0], nodes[0]);
        }
        self.coming.extend(&instead);
        if how == How::Abandoned {
            machines.iter().for_each(|machine| self.wipe(*machine));
            return self.replace(instead, 10_000);
        }
        self.leaving.insert(n, nodes.iter().copied().collect());
        for (&machine, &node) in machines.iter().zip(&nodes) {
            let after = match how {
                How::Lost => {
                    self.wipe(machine);
                    self.rng.between(500, 6_000)
                }
                How::Drained | How::Removed | How::Needed | How::Abandoned => 0,
                How::Banished => {
                    self.banish(machine);
                    self.rng.between(500, 3_000)
                }
            };
            if how != How::Lost {
                self.slots[machine].role = Role::Leaving;
            }
            self.env.schedule.after(after, Event::Act(Action::Dismiss(node, n)));
        }
    }

    /// Requests the removal of a node that holds the only replica of a shard. The cluster must refuse.
    fn ask_in_vain(&mut self, machine: Machine, node: NodeId) {
        let at = self.processes().map(|(at, _)| at).find(|at| *at != machine);
        if let Some(at) = at {
            self.with(at, |process, _| {
                process.command(Command::SetNodeState { id: node, state: NodeState::Gone })
            });
        }
    }

    /// Requests a new replication factor. A refusal is not retried, since another request may have changed the factor.
    pub(crate) fn replicate(&mut self, to: u8) {
        // Wait for drains: a higher factor could leave a draining node with no destination for its replicas.
        let empties =
            |(_, view): &(u64, Arc<View>)| view.nodes.values().any(|peer| peer.state == NodeState::Draining);
        // Also wait for drains that were requested but are not committed yet.
        let drains = self.leaving.keys().any(|n| self.env.swarm.departures[*n].how == How::Drained);
        let known: Vec<(Machine, u8)> = self
            .processes()
            .filter_map(|(at, process)| Some((at, process.view()?.replication_factor)))
            .collect();
        if known.is_empty() || drains || self.env.newest.as_ref().is_some_and(empties) {
            return self.env.schedule.after(1_000, Event::Act(Action::Replicate(to)));
        }
        let (at, from) = *self.rng.pick(&known);
        self.env.note(format_args!("{at} is asked for {to} copies instead of {from}"));
        self.with(at, |process, out| process.start_job(out, Kind::ReplicationFactor { from, to }));
    }

    /// Powers the machine off and replaces its disk with an empty disk.
    pub(crate) fn wipe(&mut self, machine: Machine) {
        self.stop(machine);
        let slot = &mut self.slots[machine];
        slot.disk = Disk::new(self.env.swarm.disk, Random::new(self.rng.number()));
        if self.healed {
            slot.disk.heal();
        }
        (slot.is_off, slot.role) = (true, Role::Idle);
        if let Some(node) = self.env.tenants[machine].take() {
            self.env.lost.insert(node, std::mem::take(&mut self.env.ghosts[machine]));
        }
        (self.env.epochs[machine], self.env.has_lost_disk[machine]) = (0, true);
    }

    /// Isolates the machine for a while so that it hears at most one peer. In half of the cases its own messages still
    /// reach the others.
    fn banish(&mut self, machine: Machine) {
        let one = self.rng.below(2 * self.slots.len() as u64) as Machine;
        let others = (0..self.slots.len()).filter(|other| *other != machine && *other != one);
        let mut cuts: Vec<(Machine, Machine)> = others.map(|other| (other, machine)).collect();
        if self.rng.percent(50) {
            cuts.extend(cuts.clone().into_iter().map(|(other, machine)| (machine, other)));
        }
        self.env.schedule.after(0, Event::Act(Action::Cut("banished", cuts.clone())));
        let back = self.rng.between(6_000, 25_000);
        self.env.schedule.after(back, Event::Act(Action::Join(cuts)));
    }

    /// Requests a node's removal, and repeats the request until the cluster has removed the node.
    pub(crate) fn dismiss(&mut self, node: NodeId, n: usize) {
        let how = self.env.swarm.departures[n].how;
        if self.env.newest.as_ref().is_some_and(|(_, view)| !view.nodes.contains_key(&node)) {
            return self.dismissed(node, n);
        }
        let views: Vec<(Machine, Arc<View>)> =
            self.processes().filter_map(|(at, process)| Some((at, process.view()?.clone()))).collect();
        if !views.is_empty() {
            let (at, view) = self.rng.pick(&views).clone();
            let is_asked = |peer: &Peer| peer.state == NodeState::Draining;
            let asked = view.nodes.get(&node).is_some_and(is_asked);
            match how {
                How::Drained if asked && self.healed && !self.has_room(node, 0) => {
                    self.lower_factor(at, &view)
                }
                // The removal job is already running.
                How::Drained if asked => {}
                How::Drained => self.with(at, |process, out| process.start_job(out, Kind::Remove(node))),
                _ => self.with(at, |process, _| {
                    process.command(Command::SetNodeState { id: node, state: NodeState::Gone })
                }),
            }
        }
        self.env.schedule.after(3_000, Event::Act(Action::Dismiss(node, n)));
    }

    /// Takes back a raise of the replication factor. A raise that is committed late can leave a drain without room.
    fn lower_factor(&mut self, at: Machine, view: &View) {
        let from = view.replication_factor;
        let to = self.env.swarm.replication_factor;
        if from <= to {
            return;
        }

        self.env.note(format_args!("{at} is asked to take back the factor of {from}"));
        let is_change = |job: &Job| job.is_active() && matches!(job.kind, Kind::ReplicationFactor { .. });
        let change = view.jobs.iter().find(|(_, job)| is_change(job));
        self.with(at, |process, out| match change {
            Some((&id, &Job { revision, .. })) => {
                process.command(Command::ChangeJob { id, revision, step: Step::Cancel, at_ms: out.now_ms() })
            }
            None => process.start_job(out, Kind::ReplicationFactor { from, to }),
        });
    }

    /// Records a node's removal. Schedules the replacements once all nodes of departure `n` are removed.
    fn dismissed(&mut self, node: NodeId, n: usize) {
        let Some(left) = self.leaving.get_mut(&n) else { return };
        left.remove(&node);
        self.removed += 1;
        if !left.is_empty() {
            return;
        }
        self.leaving.remove(&n);
        let Departure { how, instead, .. } = self.env.swarm.departures[n].clone();
        // A node that was removed while isolated gets time to reconnect before its machine is reused.
        self.replace(instead, if how == How::Banished { 30_000 } else { 10_000 });
    }

    /// Schedules new nodes to start on the given machines within `latest_ms`.
    fn replace(&mut self, instead: Vec<Machine>, latest_ms: u64) {
        for machine in instead {
            let after = self.rng.between(latest_ms / 3, latest_ms);
            self.env.schedule.after(after, Event::Act(Action::Enter(machine)));
        }
    }

    /// Returns whether the nodes are up and can safely depart now.
    pub(crate) fn can_spare(&self, nodes: &[NodeId], how: How) -> bool {
        let Some((_, view)) = &self.env.newest else { return false };
        let is_member = |node: &NodeId| view.nodes.get(node).is_some_and(|peer| peer.state == NodeState::Up);
        let may = nodes.iter().all(is_member) && self.spares(nodes, how);
        may && (how != How::Drained || nodes.iter().all(|node| self.has_room(*node, 0)))
    }

    /// Returns whether the replication factor can be met without a node, once `coming` new nodes have joined. Otherwise
    /// the node cannot be drained.
    pub(crate) fn has_room(&self, without: NodeId, coming: usize) -> bool {
        let Some((_, view)) = &self.env.newest else { return false };
        // The cluster may not have noticed a loss yet.
        let stays = |(node, peer): &(&NodeId, &Peer)| {
            **node != without && peer.state == NodeState::Up && !self.env.lost.contains_key(node)
        };
        view.nodes.iter().filter(stays).count() + coming >= usize::from(view.replication_factor)
    }

    /// Returns whether the departure of the given member nodes would leave enough replicas and voters.
    pub(crate) fn spares(&self, nodes: &[NodeId], how: How) -> bool {
        let Some((_, view)) = &self.env.newest else { return false };
        // Wait for other departures: it is not known yet which replicas they will leave.
        let mut departing = self.slots.iter().enumerate().filter(|(_, slot)| slot.role == Role::Leaving);
        let leaves = departing.any(|(at, _)| {
            self.env.tenants[at].is_some_and(|node| view.nodes.contains_key(&node) && !nodes.contains(&node))
        });
        let mut lost = self.env.lost.keys().filter(|node| view.nodes.contains_key(node));
        let heals = lost.any(|node| !view.held_by(*node).is_empty());
        if leaves || heals && !matches!(how, How::Lost | How::Abandoned) {
            return false;
        }
        if how == How::Needed {
            // Require a settled cluster, so that the node still holds its shards when the request arrives.
            let settled =
                view.placement.moving().next().is_none() && view.nodes.len() == self.serving().count();
            return settled && view.has_data && nodes.iter().all(|node| !view.held_by(*node).is_empty());
        }
        let gone: BTreeSet<NodeId> = self.env.lost.keys().chain(nodes).copied().collect();
        let stays = |node: &NodeId| !gone.contains(node) && view.nodes.contains_key(node);
        // A node that will be drained still counts as a replica: it leaves only after its data has been moved.
        let holds = |node: &&NodeId| stays(node) || how == How::Drained && nodes.contains(node);
        let enough = |all: &[NodeId]| all.iter().filter(holds).count() >= blocking(all.len());
        let shards = (0..view.shards()).map(|shard| Shard(shard as u16));
        let held = { shards }.all(|shard| {
            // Check the new replicas, since the end of the current move may already be committed. Also check the old
            // replicas, since enough of them must accept the cut-over.
            let after = view.placement.replicas(shard).iter().filter(|r| r.state != ReplicaState::Leaving);
            let after: Vec<NodeId> = after.map(|r| r.node).collect();
            enough(&view.placement.old_replicas(shard)) && enough(&after)
        });
        // Until the first write, each new member changes the placement at once, so any members may come to share a shard.
        let copies = usize::from(view.replication_factor).min(view.nodes.len());
        let missing = view.nodes.keys().filter(|node| !holds(node)).count();
        let held = held && (view.has_data || missing + blocking(copies) <= copies);
        let leads = self
            .processes()
            .any(|(_, process)| process.view().is_some_and(|view| view.leader == Some(view.me)));
        held && leads
            && self.processes().all(|(_, process)| {
                let Some(voters) = process.voters() else { return true };
                let live: Vec<&NodeId> = voters.iter().filter(|node| stays(node)).collect();
                // With fewer than three voters, another may be about to be added, and two voters tolerate no failure. A
                // departing non-voter may also be about to become a voter.
                let about_to = usize::from(!nodes.iter().all(|node| voters.contains(node)));
                voters.len() >= 3 && live.len() > (voters.len() + about_to) / 2
            })
    }
}
