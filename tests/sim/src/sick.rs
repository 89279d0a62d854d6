//! The scenario of the seeds from [`FIRST_SEED`] on: one node misbehaves without dying, and nothing else fails.
//!
//! The other nodes must answer every request, name the sick one, blame no other, and empty it if they have room.

use super::checks::Check;
use super::clients::ClientRequest;
use super::faults::Action;
use super::machine::EPOCH_MS;
use super::network::Machine;
use super::swarm::{DiskWeather, NEVER_MS, NetworkWeather, Swarm};
use super::world::{Event, World};
use crate::random::{Random, mix};
use cluster_core::health::Problem;
use cluster_core::placement::{NodeId, NodeState};
use cluster_core::safety::{Safety, assess, explain};
use cluster_core::view::View;
use cluster_replication::read::LookupKind;
use std::sync::Arc;

/// The first seed of this scenario.
pub const FIRST_SEED: u64 = 26_000_000_000;
/// Time within which the other nodes must name the sick one.
const NAMED_MS: u64 = 30_000;
/// Maximum duration of a sickness.
const SICK_MS: u64 = 150_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sickness {
    HungDisk,
    SlowDisk,
    FullDisk,
    /// The node runs for a tenth of each second.
    Starved,
    /// No request reaches the node.
    NoWayIn,
    /// No request of the node reaches another.
    NoWayOut,
    /// The node and the leader cannot talk. Neither is more to blame, so clients use both.
    CutFromLeader,
}

const ALL: [Sickness; 7] = {
    use Sickness::*;
    [HungDisk, SlowDisk, FullDisk, Starved, NoWayIn, NoWayOut, CutFromLeader]
};

/// Returns a cluster with a reliable network and disks. Its last machine may join later, so that shards move.
pub fn swarm(seed: u64) -> Swarm {
    let mut rng = Random::new(mix(seed ^ mix(20)));
    let nodes = *rng.pick(&[3, 3, 4, 5, 6]);
    let idle = Swarm::idle(seed, nodes + 1);
    Swarm {
        starts_ms: (0..=nodes).map(|machine| (machine < nodes).then_some(0)).collect(),
        network: NetworkWeather { lost: 0, late: 0, flipped: 0, ..idle.network },
        disk: DiskWeather { stalls: 0, ..idle.disk },
        loss_grace_ms: *rng.pick(&[20_000, 20_000, NEVER_MS]),
        faults_ms: 0,
        ..idle
    }
}

/// Runs the scenario, and then lets the cluster converge as in any run.
pub fn act(world: &mut World) {
    match world.sicken() {
        Ok(()) => super::act(world),
        Err(why) => world.env.violated(Check::Sickness, why),
    }
}

impl World {
    fn sicken(&mut self) -> Result<(), String> {
        let nodes = self.slots.len() - 1;
        self.wait_for("all nodes to serve", |world| {
            world.processes().filter(|(_, process)| process.node().is_some()).count() == nodes
        })?;
        self.run_for(5_000);
        self.ask_all(&[0])?;
        self.wait_for("SAFE", |world| world.views().all(|(_, view)| assess(&view).0 == Safety::Safe))?;
        // The distance to each node is measured while it is healthy.
        self.run_for(10_000);

        let sickness = ALL[(self.env.swarm.seed % ALL.len() as u64) as usize];
        let leader = self.views().find(|(_, view)| view.leader == Some(view.me)).map_or(0, |(at, _)| at);
        let sick = match sickness {
            Sickness::CutFromLeader => (leader + 1) % nodes,
            _ if self.rng.percent(50) => leader,
            _ => self.rng.below(nodes as u64) as Machine,
        };
        let id = self.env.tenants[sick].ok_or("a machine has no node")?;
        let others: Vec<Machine> = (0..nodes).filter(|machine| *machine != sick).collect();
        let asked: Vec<Machine> =
            if sickness == Sickness::CutFromLeader { (0..nodes).collect() } else { others.clone() };
        self.env.note(format_args!("-- {sick} is sick: {sickness:?}"));
        self.inflict(sickness, sick, leader);

        let began_ms = self.env.schedule.now_ms();
        let mut joins_ms = self.rng.percent(50).then(|| began_ms + self.rng.below(NAMED_MS));
        let has_spare = nodes > 3 || joins_ms.is_some();
        let is_emptied =
            has_spare && self.env.swarm.loss_grace_ms < NEVER_MS && sickness != Sickness::CutFromLeader;
        loop {
            let now_ms = self.env.schedule.now_ms();
            if joins_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
                self.enter(nodes);
            }
            self.ask_all(&asked).map_err(|why| format!("{sick} is sick ({sickness:?}), and {why}"))?;
            self.check_blame(id, &others, now_ms >= began_ms + NAMED_MS)
                .map_err(|why| format!("{sick} is sick ({sickness:?}), and {why}"))?;
            let is_held = self.env.newest.as_ref().is_some_and(|(_, view)| view.placement.is_held_by(id));
            if now_ms >= began_ms + NAMED_MS + 10_000 && !(is_emptied && is_held) {
                break;
            }
            if now_ms >= began_ms + SICK_MS - 20_000 {
                return Err(format!("{sick} is sick ({sickness:?}), and is not emptied"));
            }
        }
        let node = self.slots[sick].process.as_ref().and_then(|process| process.node());
        let is_cut_off = node.is_some_and(|node| {
            node.own_problems().iter().any(|problem| matches!(problem, Problem::Behind | Problem::Isolated))
        });
        if sickness == Sickness::NoWayOut && !is_cut_off {
            return Err(format!("{sick} reaches no node, and is ready"));
        }
        Ok(())
    }

    fn inflict(&mut self, sickness: Sickness, sick: Machine, leader: Machine) {
        let others = (0..self.slots.len()).filter(|machine| *machine != sick);
        match sickness {
            Sickness::HungDisk => self.slots[sick].disk.is_hung = true,
            Sickness::SlowDisk => self.slots[sick].disk.delay_ms = *self.rng.pick(&[500, 3_000, 20_000]),
            Sickness::FullDisk => self.act(Action::FillDisk(sick, true)),
            Sickness::Starved => {
                for at_ms in (0..SICK_MS).step_by(1_000) {
                    self.env.schedule.after(at_ms, Event::Act(Action::Pause(sick)));
                    self.env.schedule.after(at_ms + 900, Event::Act(Action::Resume(sick)));
                }
            }
            Sickness::NoWayIn => others.for_each(|other| self.env.network.block_requests(other, sick)),
            Sickness::NoWayOut => others.for_each(|other| self.env.network.block_requests(sick, other)),
            Sickness::CutFromLeader => self.act(Action::Cut("link", vec![(sick, leader), (leader, sick)])),
        }
    }

    pub(crate) fn views(&self) -> impl Iterator<Item = (Machine, Arc<View>)> {
        self.processes().filter_map(|(at, process)| Some((at, process.view()?.clone())))
    }

    /// Sends a write, a read and a lookup to each of the machines.
    fn ask_all(&mut self, machines: &[Machine]) -> Result<(), String> {
        let now = EPOCH_MS + self.env.schedule.now_ms() as i64;
        let range = (now - 10_000, now);
        let requests = machines.iter().flat_map(|&machine| {
            let reads = [
                ClientRequest::Read { which: 0, range, consistency: None, partial: false },
                ClientRequest::Look { what: LookupKind::Series, which: 0, range, consistency: None },
            ];
            let writes = self.writes_of_all_series(machine, now - machine as i64, None);
            writes.into_iter().chain(reads.map(|read| (machine, read)))
        });
        let requests = requests.collect();
        self.demand(requests)?;
        self.run_for(500);
        Ok(())
    }

    /// Checks that the `others` declare only the node `sick` lost, and that they name it if that `is_due`.
    fn check_blame(&self, sick: NodeId, others: &[Machine], is_due: bool) -> Result<(), String> {
        for (at, view) in self.views().filter(|(at, _)| others.contains(at)) {
            if let Some((id, _)) =
                view.nodes.iter().find(|(id, peer)| **id != sick && peer.state == NodeState::Lost)
            {
                return Err(format!("node {id} is declared lost"));
            }
            let peer = &view.nodes[&sick];
            if is_due && peer.problem().is_none() && peer.state != NodeState::Lost {
                return Err(format!("the status at {at} says {:?} about it", explain(&view, sick)));
            }
        }
        Ok(())
    }
}
