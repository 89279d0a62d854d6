//! Which nodes seem to be alive: what the leader hears, what a node sees itself, and what follows from both.

use super::event::{NodeReport, Options};
use crate::bootstrap::CopyProgress;
use crate::faults::{Mistake, planted};
use crate::placement::NodeId;
use crate::view::Health;
use model::Shard;
use std::collections::BTreeMap;

/// What a node tells the leader each second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Beat {
    /// Which start of its directory this is.
    pub starts: u64,
    /// The process.
    pub boot: u128,
    /// How far it has applied what is agreed on.
    pub applied: u64,
    /// Of its view: it has accepted this placement, and never goes back behind it.
    pub epoch: u64,
    /// It is about to stop, and others should be asked first.
    pub leaving: bool,
    /// How it is.
    pub report: NodeReport,
}

/// What else a node tells the leader each second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tidings {
    /// The copies that it makes.
    pub copies: Copies,
    /// Nodes that it has heard of lately.
    pub sees: Vec<NodeId>,
}

/// What is known of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sighting {
    /// How it seems to be.
    pub health: Health,
    /// How long ago it was heard of.
    pub age_ms: u64,
    /// What it said then.
    pub beat: Beat,
    /// Whether other nodes hear it.
    pub heard: Heard,
}

/// How many of the other nodes that the leader hears, and the leader, have heard of a node lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    /// So many have.
    pub by: u32,
    /// So many could.
    pub of: u32,
}

/// What a node tells the leader of the copies that it makes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copies {
    /// Those that are complete, with the epoch at which their shards last changed.
    pub complete: Vec<(Shard, u64)>,
    /// How far each is: of [`COPIES_MAX`] at most.
    pub progress: Vec<CopyProgress>,
}

/// Copies whose progress one node tells.
pub const COPIES_MAX: usize = 1024;

/// What this node knows of the liveness of all nodes.
#[derive(Default)]
pub(super) struct Watch {
    nodes: BTreeMap<NodeId, Liveness>,
    /// Since when this node leads.
    since_ms: u64,
    /// Ticks are this process's own: while it does not run, no peer counts as silent.
    ticks: u64,
}

/// The signs of life of one node.
#[derive(Default)]
struct Liveness {
    /// Its last heartbeat to this node as the leader, and when that came.
    beat: Option<(u64, Beat)>,
    /// What came with that heartbeat.
    tidings: Tidings,
    /// How many nodes hear it, at the last count.
    heard: Heard,
    /// What the leader last told of it.
    told: Option<Sighting>,
    /// When this node last saw it, and whether the connection was lost since.
    seen: Option<(u64, bool)>,
    /// The tick at which its last message came.
    heard_at: Option<u64>,
}

/// A node of which nothing is known.
static NO_SIGNS: Liveness = Liveness {
    beat: None,
    tidings: Tidings { copies: Copies { complete: Vec::new(), progress: Vec::new() }, sees: Vec::new() },
    heard: Heard { by: 0, of: 0 },
    told: None,
    seen: None,
    heard_at: None,
};

impl Watch {
    fn of(&self, node: NodeId) -> &Liveness {
        self.nodes.get(&node).unwrap_or(&NO_SIGNS)
    }

    fn of_mut(&mut self, node: NodeId) -> &mut Liveness {
        self.nodes.entry(node).or_default()
    }

    /// This node leads from now on: every peer has the full time to be heard of.
    pub fn lead(&mut self, now_ms: u64) {
        self.since_ms = now_ms;
        for signs in self.nodes.values_mut() {
            (signs.beat, signs.tidings, signs.heard) = Default::default();
        }
    }

    pub fn beat(&mut self, now_ms: u64, from: NodeId, beat: Beat, tidings: Tidings) {
        let signs = self.of_mut(from);
        (signs.beat, signs.tidings) = (Some((now_ms, beat)), tidings);
        self.seen(now_ms, from);
    }

    pub fn last_beat(&self, node: NodeId) -> Option<&Beat> {
        self.of(node).beat.as_ref().map(|(_, beat)| beat)
    }

    /// Whether a node has reported its copy of a shard as complete, for the move or step that began at epoch `since`.
    pub fn has_copied(&self, node: NodeId, shard: Shard, since: u64) -> bool {
        self.of(node).tidings.copies.complete.contains(&(shard, since))
    }

    /// The progress that a node has reported for its copy of a shard.
    pub fn copy_of(&self, node: NodeId, shard: Shard) -> Option<CopyProgress> {
        self.of(node).tidings.copies.progress.iter().find(|copy| copy.shard == shard).copied()
    }

    /// The peers that this node has heard of lately.
    pub fn sees(&self, now_ms: u64, options: &Options) -> Vec<NodeId> {
        let lately = |(at, lost): (u64, bool)| !lost && now_ms.saturating_sub(at) < options.down_ms;
        self.nodes.iter().filter(|(_, signs)| signs.seen.is_some_and(lately)).map(|(node, _)| *node).collect()
    }

    /// A node that the leader hears, and that has heard of `node` lately.
    pub fn seen_by(&self, now_ms: u64, node: NodeId, options: &Options) -> Option<NodeId> {
        let sees = |signs: &Liveness| {
            signs.tidings.sees.contains(&node) && self.by_beat(now_ms, signs, options) == Health::Up
        };
        self.nodes.iter().find(|(_, signs)| sees(signs)).map(|(from, _)| *from)
    }

    pub fn adopt_table(&mut self, table: Vec<(NodeId, Sighting)>) {
        self.nodes.values_mut().for_each(|signs| signs.told = None);
        table.into_iter().for_each(|(node, sighting)| self.of_mut(node).told = Some(sighting));
    }

    pub fn seen(&mut self, now_ms: u64, node: NodeId) {
        let ticks = self.ticks;
        let signs = self.of_mut(node);
        (signs.seen, signs.heard_at) = (Some((now_ms, false)), Some(ticks));
    }

    pub fn tick(&mut self) {
        self.ticks += 1;
    }

    /// Whether to probe a silent node at this tick.
    pub fn is_to_be_asked(&self, node: NodeId, options: &Options) -> bool {
        let silence = self.ticks - self.of(node).heard_at.unwrap_or(0);
        silence > 0 && silence.is_multiple_of(options.ask_after_ticks)
    }

    pub fn lost(&mut self, now_ms: u64, node: NodeId) {
        self.of_mut(node).seen.get_or_insert((now_ms, true)).1 = true;
    }

    /// Forgets nodes that are not there any more.
    pub fn retain(&mut self, there: impl Fn(NodeId) -> bool) {
        self.nodes.retain(|node, _| there(*node));
    }

    /// What the leader knows of a node.
    pub fn sighting(&self, now_ms: u64, node: NodeId, options: &Options) -> Sighting {
        let signs = self.of(node);
        Sighting {
            health: self.by_beat(now_ms, signs, options),
            age_ms: self.age_ms(now_ms, signs),
            beat: signs.beat.map(|(_, beat)| beat).unwrap_or_default(),
            heard: signs.heard,
        }
    }

    /// The age of a node's last heartbeat, or of this node's leadership if none came since.
    fn age_ms(&self, now_ms: u64, signs: &Liveness) -> u64 {
        now_ms.saturating_sub(signs.beat.map_or(0, |(at, _)| at).max(self.since_ms))
    }

    /// A node's health by its heartbeats alone.
    fn by_beat(&self, now_ms: u64, signs: &Liveness, options: &Options) -> Health {
        let is_leaving = signs.beat.is_some_and(|(_, beat)| beat.leaving);
        by_age(self.age_ms(now_ms, signs), options).max(if is_leaving { Health::Suspect } else { Health::Up })
    }

    /// How many nodes hear a node, at the last count.
    pub fn heard_of(&self, node: NodeId) -> Heard {
        self.of(node).heard
    }

    /// Recounts how many nodes hear each node. This looks at every pair, so it runs once for all callers.
    pub fn count(&mut self, now_ms: u64, me: NodeId, nodes: &[NodeId], options: &Options) {
        let own = self.sees(now_ms, options);
        let is_up =
            |node: &NodeId| *node == me || self.by_beat(now_ms, self.of(*node), options) == Health::Up;
        let listeners: Vec<NodeId> = nodes.iter().copied().filter(is_up).collect();
        let mut by: BTreeMap<NodeId, u32> = BTreeMap::new();
        for listener in &listeners {
            let seen = if *listener == me { &own } else { &self.of(*listener).tidings.sees };
            seen.iter().filter(|seen| *seen != listener).for_each(|seen| *by.entry(*seen).or_default() += 1);
        }
        self.nodes.values_mut().for_each(|signs| signs.heard = Heard::default());
        for node in nodes {
            let of = listeners.iter().filter(|listener| *listener != node).count() as u32;
            self.of_mut(*node).heard = Heard { by: by.get(node).copied().unwrap_or(0).min(of), of };
        }
    }

    /// What the leader last told of a node.
    pub fn told_of(&self, node: NodeId) -> Option<&Sighting> {
        self.of(node).told.as_ref()
    }

    /// How a node is shown, and what it last said of itself. The health is that of [`Watch::health`], but suspect as soon as the node is silent.
    pub fn shown(&self, now_ms: u64, node: NodeId, leads: bool, options: &Options) -> (Health, NodeReport) {
        let signs = self.of(node);
        let is_silent = signs.heard_at.is_none_or(|at| self.ticks - at >= options.silent_ticks);
        let least = if is_silent { Health::Suspect } else { Health::Up };
        let shown = self.judge(now_ms, signs, leads, options).max(least);
        let shown =
            if planted(Mistake::CountSuspect) && shown == Health::Suspect { Health::Up } else { shown };
        (shown, signs.said(leads).map(|beat| beat.report).unwrap_or_default())
    }

    /// How a node seems to be. What this node sees itself counts more than what it is told: between these two nodes, it is true.
    pub fn health(&self, now_ms: u64, node: NodeId, leads: bool, options: &Options) -> Health {
        self.judge(now_ms, self.of(node), leads, options)
    }

    fn judge(&self, now_ms: u64, signs: &Liveness, leads: bool, options: &Options) -> Health {
        match signs.seen.map(|(at, lost)| (now_ms.saturating_sub(at), lost)) {
            // A connection does not show that its node stops soon.
            Some((age, false)) if age < options.suspect_ms => match signs.said(leads) {
                Some(beat) if beat.leaving => Health::Suspect,
                _ => Health::Up,
            },
            Some((age, true)) if age < options.down_ms => Health::Suspect,
            Some((_, true)) => Health::Down,
            _ if leads => self.by_beat(now_ms, signs, options),
            _ => signs.told.map_or(Health::Up, |told| told.health),
        }
    }
}

impl Liveness {
    /// Its last heartbeat: the leader receives it, and the other nodes are told.
    fn said(&self, leads: bool) -> Option<&Beat> {
        if leads {
            self.beat.as_ref().map(|(_, beat)| beat)
        } else {
            self.told.as_ref().map(|told| &told.beat)
        }
    }
}

fn by_age(age_ms: u64, options: &Options) -> Health {
    match age_ms {
        age if age < options.suspect_ms => Health::Up,
        age if age < options.down_ms => Health::Suspect,
        _ => Health::Down,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_heard_by_how_many_counts_those_only_that_are_heard_themselves() {
        let options = Options::default();
        let [one, two, three, four] = [1, 2, 3, 4].map(NodeId);
        let mut watch = Watch::default();
        watch.lead(0);
        let sees = |sees: &[NodeId]| Tidings { sees: sees.to_vec(), ..Tidings::default() };
        // Node 4 was heard of by every node, a while ago.
        watch.beat(1_000, four, Beat::default(), sees(&[one, two, three]));
        watch.beat(20_000, two, Beat::default(), sees(&[one, three, four]));
        watch.beat(20_000, three, Beat::default(), sees(&[one, two, three]));
        watch.count(20_000, one, &[one, two, three, four], &options);
        let heard = |node| (watch.heard_of(node).by, watch.heard_of(node).of);
        assert_eq!([one, two, three, four].map(heard), [(2, 2), (2, 2), (2, 2), (1, 3)]);
        assert_eq!(watch.sighting(20_000, four, &options).heard, Heard { by: 1, of: 3 });
    }
}
