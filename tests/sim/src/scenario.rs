//! The scenarios, and the seeds that select them.

use crate::swarm::Swarm;
use crate::world::World;
use crate::{act, full, large, loss, outage, rot, rules, sick};
use std::ops::Range;

/// Number of seeds of each scenario among which a run of random seeds may begin.
pub const OFFSET_MAX: u64 = 1_000_000_000;

/// A kind of run. The [histories](crate::history) have their own driver, and the seeds after all of these.
pub struct Scenario {
    pub name: &'static str,
    /// The seeds from this one up to the first of the next scenario select this one.
    pub first_seed: u64,
    /// Percentage of the random seeds that this scenario gets.
    percent: u64,
    pub swarm: fn(u64) -> Swarm,
    pub act: fn(&mut World),
}

/// All scenarios, ordered by seed.
pub const ALL: [Scenario; 8] = [
    Scenario { name: "ordinary faults", first_seed: 0, percent: 45, swarm: Swarm::of, act },
    Scenario {
        name: "rules",
        first_seed: rules::FIRST_SEED,
        percent: 5,
        swarm: rules::swarm,
        act: rules::act,
    },
    Scenario {
        name: "full nodes",
        first_seed: full::FIRST_SEED,
        percent: 5,
        swarm: full::swarm,
        act: full::act,
    },
    Scenario {
        name: "accepted losses",
        first_seed: loss::FIRST_SEED,
        percent: 10,
        swarm: |seed| loss::swarm(Swarm::of(seed)),
        act: loss::act,
    },
    Scenario {
        name: "disk outages",
        first_seed: outage::FIRST_SEED,
        percent: 10,
        swarm: |seed| outage::swarm(Swarm::of(seed)),
        act,
    },
    Scenario {
        name: "lasting damage",
        first_seed: rot::FIRST_SEED,
        percent: 10,
        swarm: |seed| rot::swarm(Swarm::of(seed)),
        act: rot::act,
    },
    Scenario {
        name: "a sick node",
        first_seed: sick::FIRST_SEED,
        percent: 10,
        swarm: sick::swarm,
        act: sick::act,
    },
    Scenario {
        name: "large shards",
        first_seed: large::FIRST_SEED,
        percent: 5,
        swarm: |seed| large::swarm(Swarm::of(seed)),
        act,
    },
];

impl Scenario {
    /// Returns the scenario that `seed` selects.
    pub fn of(seed: u64) -> &'static Scenario {
        ALL.iter().rfind(|scenario| scenario.first_seed <= seed).expect("BUG: no scenario begins at 0")
    }

    /// Returns this scenario's share of `count` seeds, from its seed number `offset` on. The share is rounded up.
    pub fn seeds(&self, offset: u64, count: u64) -> Range<u64> {
        let first = self.first_seed + offset;
        first..first + (count * self.percent).div_ceil(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_gets_its_own_share_of_random_seeds() {
        for scenario in &ALL {
            let seeds = scenario.seeds(OFFSET_MAX, 1);
            assert!(!seeds.is_empty() && seeds.end < crate::history::FIRST_SEED);
            assert_eq!(Scenario::of(seeds.end).name, scenario.name);
        }
        assert_eq!(ALL.iter().flat_map(|scenario| scenario.seeds(0, 3_200)).count(), 3_200);
    }
}
