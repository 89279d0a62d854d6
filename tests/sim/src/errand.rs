//! Random scenarios ("errands") for the simulated operator, generated once per run.
//!
//! An errand is a sequence of steps that mixes operations with failures: a draining node dies, its replacement dies, or
//! a zone returns before its replicas are rebuilt. An errand may be cut short before any failure, and the cluster must
//! be able to recover from that point.

use super::network::Machine;
use crate::random::Random;

/// One step of an errand.
#[derive(Clone, Debug)]
pub enum Step {
    /// Starts a standby node on an unused machine. The node holds no shards until an operation assigns some.
    Fetch(Machine),
    /// Destroys a machine's disk as soon as that is safe.
    Destroy(Machine),
    /// Makes machines temporarily unavailable.
    Away {
        machines: Vec<Machine>,
        /// Duration of the outage.
        ms: u64,
        /// Whether the machines are powered off rather than partitioned.
        off: bool,
    },
    /// Requests an operation, retrying until the cluster accepts it.
    Ask(Intent),
}

/// An operation that the operator requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Moves all replicas off the node.
    Drain(Machine),
    /// Removes the node permanently.
    Remove {
        node: Machine,
        /// Whether to skip draining because the node is unreachable.
        lost: bool,
    },
    /// Replaces the node `old` with the node `new`.
    Replace {
        old: Machine,
        new: Machine,
        /// Whether the old node is unreachable.
        lost: bool,
    },
    /// Rebuilds the node's replicas elsewhere. The node may rejoin later.
    Heal(Machine),
}

/// The machines available to the simulated operator's scenarios.
pub struct Ground<'a> {
    /// Failure domain of each machine. Extended for each [`Step::Fetch`].
    pub zones: &'a mut Vec<usize>,
    /// First start time of each machine. Extended for each [`Step::Fetch`].
    pub starts_ms: &'a mut Vec<Option<u64>>,
    /// Machines that run from the start and are not scheduled to leave the cluster.
    pub staying: Vec<Machine>,
    /// Number of machines that may leave without a replacement.
    pub spare: usize,
}

impl Ground<'_> {
    /// Adds an unused machine in the same zone as `beside`.
    fn fetch(&mut self, beside: Machine) -> Machine {
        self.zones.push(self.zones[beside]);
        self.starts_ms.push(None);
        self.zones.len() - 1
    }
}

/// Steps, each with its delay in milliseconds after the previous step.
pub type Errand = Vec<(u64, Step)>;

/// Generates a random errand, or returns `None` if no machine is available.
pub fn draw(rng: &mut Random, ground: &mut Ground<'_>) -> Option<Errand> {
    if ground.staying.is_empty() {
        return None;
    }
    let old = ground.staying.swap_remove(rng.below(ground.staying.len() as u64) as usize);
    let begin_ms = rng.between(4_000, 20_000);
    let kind = rng.below(100);
    let shrinks = (25..50).contains(&kind) && ground.spare > 0;
    ground.spare -= usize::from(shrinks);
    let mut errand = match kind {
        0..25 => zone_is_away(rng, ground, old),
        25..38 if shrinks => removal(rng, old),
        25..50 if shrinks => drained(rng, ground, old),
        _ => replacement(rng, ground, old),
    };
    errand[0].0 += begin_ms;
    Some(errand)
}

/// Returns a random delay in milliseconds: either short, or long enough for the previous operation to make progress.
fn later(rng: &mut Random) -> u64 {
    if rng.percent(50) { rng.between(100, 2_500) } else { rng.between(2_500, 12_000) }
}

fn zone_is_away(rng: &mut Random, ground: &mut Ground<'_>, one: Machine) -> Errand {
    let zone = ground.zones[one];
    let beside = ground.staying.iter().copied().filter(|machine| ground.zones[*machine] == zone);
    let machines: Vec<Machine> = std::iter::once(one).chain(beside).collect();
    let away =
        Step::Away { machines: machines.clone(), ms: rng.between(20_000, 50_000), off: rng.percent(50) };
    let mut errand = vec![(0, away)];
    errand.extend(machines.iter().map(|machine| (rng.between(0, 500), Step::Ask(Intent::Heal(*machine)))));
    if rng.percent(40) {
        // One machine of the zone never returns.
        errand.push((later(rng), Step::Destroy(one)));
        let new = ground.fetch(one);
        errand.push((0, Step::Fetch(new)));
        errand.push((later(rng), Step::Ask(Intent::Replace { old: one, new, lost: true })));
    }
    errand
}

fn removal(rng: &mut Random, old: Machine) -> Errand {
    vec![
        (0, Step::Ask(Intent::Remove { node: old, lost: false })),
        (later(rng), Step::Destroy(old)),
        (0, Step::Ask(Intent::Remove { node: old, lost: true })),
    ]
}

/// Generates an errand that drains a node, destroys it midway, and replaces it with a standby.
fn drained(rng: &mut Random, ground: &mut Ground<'_>, old: Machine) -> Errand {
    let new = ground.fetch(old);
    let mut errand =
        vec![(0, Step::Fetch(new)), (0, Step::Ask(Intent::Drain(old))), (later(rng), Step::Destroy(old))];
    errand.push((0, Step::Ask(Intent::Replace { old, new, lost: true })));
    errand
}

fn replacement(rng: &mut Random, ground: &mut Ground<'_>, old: Machine) -> Errand {
    let new = ground.fetch(old);
    let mut errand = Vec::new();
    let is_lost = match rng.below(10) {
        0..3 => {
            errand.push((0, Step::Destroy(old)));
            true
        }
        // The old node keeps running but is partitioned.
        3..5 => {
            let ms = rng.between(14_000, 40_000);
            errand.push((0, Step::Away { machines: vec![old], ms, off: false }));
            true
        }
        _ => false,
    };
    errand.push((0, Step::Fetch(new)));
    errand.push((rng.between(0, 2_000), Step::Ask(Intent::Replace { old, new, lost: is_lost })));
    let middle = later(rng);
    match rng.below(4) {
        // The new node dies.
        0 | 1 if is_lost || rng.percent(70) => {
            errand.push((middle, Step::Destroy(new)));
            let next = ground.fetch(new);
            errand.push((0, Step::Fetch(next)));
            if is_lost || rng.percent(50) {
                errand.push((0, Step::Ask(Intent::Replace { old: new, new: next, lost: true })));
            } else {
                errand.push((0, Step::Ask(Intent::Replace { old, new: next, lost: false })));
                errand.push((0, Step::Ask(Intent::Remove { node: new, lost: true })));
            }
        }
        // The old node dies.
        1 | 2 if !is_lost => {
            errand.push((middle, Step::Destroy(old)));
            let wish = match rng.percent(70) {
                true => Intent::Replace { old, new, lost: true },
                false => Intent::Remove { node: old, lost: true },
            };
            errand.push((0, Step::Ask(wish)));
        }
        // The replacement is redirected to a different new node.
        3 if !is_lost => {
            let dies = rng.percent(50);
            if dies {
                errand.push((middle, Step::Destroy(old)));
            }
            let next = ground.fetch(new);
            errand.push((0, Step::Fetch(next)));
            errand.push((later(rng), Step::Ask(Intent::Replace { old, new: next, lost: dies })));
            errand.push((later(rng), Step::Ask(Intent::Remove { node: new, lost: false })));
        }
        _ => {}
    }
    errand
}

#[cfg(test)]
mod tests {
    use super::super::swarm::Swarm;
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn every_kind_is_drawn_and_who_comes_has_a_machine_of_its_own() {
        let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
        for swarm in (0..1_000).map(Swarm::of) {
            let (mut fetched, mut going) = (BTreeSet::new(), BTreeSet::new());
            for (_, step) in swarm.errands.iter().flatten() {
                let kind = match step {
                    Step::Fetch(machine) => {
                        let is_new = fetched.insert(*machine) && swarm.starts_ms[*machine].is_none();
                        let others = swarm.departures.iter().flat_map(|departure| &departure.instead);
                        assert!(is_new && !others.into_iter().any(|other| other == machine), "{swarm:?}");
                        "fetch"
                    }
                    Step::Destroy(machine) => {
                        assert!(going.insert(*machine), "a machine dies twice: {swarm:?}");
                        "destroy"
                    }
                    Step::Away { .. } => "away",
                    Step::Ask(Intent::Drain(_)) => "drain",
                    Step::Ask(Intent::Heal(_)) => "heal",
                    Step::Ask(Intent::Remove { lost, .. }) => {
                        if *lost {
                            "remove lost"
                        } else {
                            "remove"
                        }
                    }
                    Step::Ask(Intent::Replace { lost, .. }) => {
                        if *lost {
                            "replace lost"
                        } else {
                            "replace"
                        }
                    }
                };
                *kinds.entry(kind).or_default() += 1;
            }
        }
        assert!(kinds.len() == 9 && kinds.values().all(|count| *count > 20), "{kinds:?}");
    }
}
