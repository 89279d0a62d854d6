//! Simulates the load of a database, and checks each decision to scale it.

use super::super::*;
use super::world::{Dice, World};
use operator_resources::Group;

/// Share of a limit from which the manual promises another instance.
const SHARE_MAX: f64 = 0.7;

#[derive(Clone, Debug, Default)]
pub struct Load {
    /// All active series, in series limits of one node.
    pub series: f64,
    pub explosion: Explosion,
    /// The number of instances that the operator has decided on.
    pub scaled_to: u32,
}

impl World {
    /// Returns the used share of each node's series limit.
    pub fn series_share(&self) -> f64 {
        let holders = self.db.nodes.values().filter(|member| member.state == NodeState::Up).count();
        self.load.series * self.full() as f64 / holders.max(self.full()) as f64
    }

    /// Returns the number of instances that the group must have.
    pub fn wanted(&self, group: &Group) -> usize {
        group.nodes.max(self.load.scaled_to.min(group.max_nodes.unwrap_or(0))) as usize
    }

    /// Returns whether a group must still grow.
    pub fn must_grow(&self) -> bool {
        let has_room = |group: &Group| self.wanted(group) < group.max_nodes.unwrap_or(0) as usize;
        self.series_share() >= SHARE_MAX
            && self.load.explosion == Explosion::None
            && self.spec.groups.iter().any(has_room)
    }

    /// Changes the load or a maximum.
    pub fn change_load(&mut self, dice: &mut Dice) {
        match dice.below(8) {
            0 if self.load.explosion == Explosion::None => self.load.explosion = Explosion::Named,
            0 => self.load.explosion = Explosion::None,
            1 => self.spec.groups[dice.below(3)].max_nodes = Some(1 + dice.below(4) as u32),
            _ => self.load.series = dice.below(30) as f64 / 10.0,
        }
        self.tell(format_args!(
            "{:?}, {:?}",
            self.load,
            Vec::from_iter(self.spec.groups.iter().map(|it| it.max_nodes))
        ));
    }

    /// Asserts that `action` scales only as the manual allows, and records its decision.
    pub fn check_scaling(&mut self, action: &Action) {
        let group_of = |instance: &str| self.spec.group(group_of("db", instance)).filter(|it| it.scales());
        let members = |group: &Group| Instances::of(&self.observe()).members(&group.name).count();
        match action {
            Action::CreateClaim { instance, replaces: None, .. } if !self.claims.contains_key(instance) => {
                let is_beyond = group_of(instance).is_some_and(|group| members(group) >= self.wanted(group));
                assert!(!is_beyond, "{instance} is more than was decided: {:?}", self.load);
            }
            Action::Note { instance, note: Note::Leave(Leaving::ScaleIn), .. } => {
                let stays = self.claims.get(instance).is_some_and(Claim::stays);
                let is_needed = group_of(instance).is_some_and(|group| members(group) <= self.wanted(group));
                assert!(!(stays && is_needed), "the operator removes {instance} by itself");
            }
            Action::Note { note: Note::Scale(Some(Scaled { nodes, .. })), .. }
                if *nodes > self.load.scaled_to =>
            {
                let is_step = |group: &Group| {
                    self.wanted(group) + 1 == *nodes as usize && group.max_nodes >= Some(*nodes)
                };
                assert!(self.must_grow(), "the cluster grows without a need: {:?}", self.load);
                assert!(self.spec.groups.iter().any(is_step), "{nodes} is not one step within a maximum");
                assert!(self.db.shards.iter().flatten().all(|copy| copy.state == CopyState::Available));
                self.load.scaled_to = *nodes;
            }
            _ => {}
        }
    }

    /// Adopts a lower number of instances once no PVC records the former one.
    pub fn check_record(&mut self) {
        let claims = self.claims.values().filter(|claim| claim.stays());
        let recorded = claims.filter_map(|claim| Some(claim.scaled.as_ref()?.nodes)).max().unwrap_or(0);
        let ceiling =
            self.spec.groups.iter().filter_map(|group| Some(group.max_nodes?.max(group.nodes))).max();
        assert!(
            recorded >= self.load.scaled_to.min(ceiling.unwrap_or(0)),
            "the growth is forgotten: {:?}",
            self.load
        );
        self.load.scaled_to = recorded;
    }
}
