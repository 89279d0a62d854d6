//! A harness that runs the planner against the simulated world, step by step.

use super::super::*;
use super::world::{Dice, World};
use operator_resources::ClusterSpec;
use std::collections::BTreeSet;

/// Maximum number of steps to wait for a condition.
const MOMENTS_MAX: usize = 400;

/// A function that alters the operator's observation.
pub type Input = fn(&mut Observed);
/// A function that changes the scenario.
pub type Change = fn(&mut Story);

/// A test scenario: a simulated world, and an override of the operator's view of it.
pub struct Story {
    pub world: World,
    dice: Dice,
    /// Alters each observation, to model states that the world does not simulate.
    pub seen: Input,
}

impl Story {
    /// Returns a healthy cluster with `machines` machines in each zone.
    pub fn settled(spec: ClusterSpec, machines: usize) -> Story {
        Story::of(World::new(spec, machines))
    }

    /// Runs `world` until it is healthy.
    pub fn of(world: World) -> Story {
        let mut story = Story::begun(world);
        story.until_well();
        story
    }

    /// Wraps `world` without running any steps.
    pub fn begun(world: World) -> Story {
        Story { world, dice: Dice(7), seen: |_| {} }
    }

    pub fn observe(&self) -> Observed {
        let mut observed = self.world.observe();
        (self.seen)(&mut observed);
        observed
    }

    /// Advances the world by one tick, then computes a plan, checks its invariants and executes it.
    pub fn step(&mut self) -> Plan {
        self.world.tick(&mut self.dice);
        let plan = plan(&self.observe());
        // A plan may have only one destructive action. Requests to rebuild the replicas of unreachable nodes are
        // exempt.
        let heals = |action: &&Action| matches!(action, Action::Admin(Request::Heal { .. }));
        let destructive = plan.actions.iter().filter(|action| action.is_destructive() && !heals(action));
        assert!(destructive.count() <= 1, "more than one thing is taken away: {:?}", plan.actions);
        for action in &plan.actions {
            self.world.act(action);
        }
        self.world.status = plan.status.clone();
        self.world.stands(&plan);
        self.world.drill();
        plan
    }

    /// Runs `count` steps and returns their actions.
    pub fn steps(&mut self, count: usize) -> Vec<Action> {
        (0..count).flat_map(|_| self.step().actions).collect()
    }

    /// Runs until `is_done` returns true, and returns all actions. Panics after `MOMENTS_MAX` steps.
    pub fn until(&mut self, what: &str, is_done: impl Fn(&World, &[Action]) -> bool) -> Vec<Action> {
        let mut done = Vec::new();
        for _ in 0..MOMENTS_MAX {
            done.extend(self.step().actions);
            if is_done(&self.world, &done) {
                return done;
            }
        }
        panic!("never: {what}\n{:#?}\n{done:#?}", plan(&self.observe()).deferrals);
    }

    /// Runs until the cluster is healthy and the plan is empty, and returns all actions.
    pub fn until_well(&mut self) -> Vec<Action> {
        let mut done = Vec::new();
        for _ in 0..MOMENTS_MAX {
            let plan = self.step();
            let nothing = plan.actions.is_empty();
            done.extend(plan.actions);
            if nothing && self.world.is_healthy().is_ok() {
                return done;
            }
        }
        panic!("never well: {:?}\n{:#?}", self.world.is_healthy(), plan(&self.observe()).deferrals);
    }

    /// Returns the name of the instance's machine.
    pub fn machine(&self, instance: &str) -> String {
        self.world.pods[instance].machine.clone().expect("it runs")
    }

    /// Permanently destroys the instance's machine and its local disks.
    pub fn destroy(&mut self, instance: &str) {
        let machine = self.machine(instance);
        self.world.boxes.remove(&machine);
        for disk in self.world.disks.values_mut() {
            if disk.machine == machine && disk.network.is_none() {
                disk.data = None;
            }
        }
    }

    /// Powers the instance's machine on or off.
    pub fn power(&mut self, instance: &str, power: bool) {
        let machine = self.machine(instance);
        self.world.boxes.get_mut(&machine).unwrap().power = power;
    }

    pub fn claim(&mut self, instance: &str) -> &mut Claim {
        self.world.claims.get_mut(instance).unwrap()
    }
}

/// Returns the replacements that were started, as (new instance, old instance, reason).
pub fn newcomers(done: &[Action]) -> Vec<(&str, &str, &str)> {
    done.iter()
        .filter_map(|action| match action {
            Action::CreateClaim { instance, replaces: Some((old, why)), .. } => {
                Some((instance.as_str(), old.as_str(), why.as_str()))
            }
            _ => None,
        })
        .collect()
}

/// Returns whether `done` contains no action that creates an instance, removes something or calls the database.
pub fn is_quiet(done: &[Action]) -> bool {
    !done.iter().any(|action| {
        action.needs_fresh_read() || matches!(action, Action::Note { note: Note::Leave(_), .. })
    })
}

/// Returns whether the plan has a deferral for `instance` with `reason`.
pub fn defers(plan: &Plan, instance: &str, reason: Reason) -> bool {
    plan.deferrals.iter().any(|deferral| deferral.instance == instance && deferral.reason == reason)
}

/// Returns the `lost` flag of each replacement that was committed to the placement.
pub fn commits(done: &[Action]) -> Vec<bool> {
    let lost = |action: &Action| match action {
        Action::Admin(Request::Replace { lost, .. }) => Some(*lost),
        _ => None,
    };
    done.iter().filter_map(lost).collect()
}

/// Returns the pods that `actions` delete. Asserts that none is deleted twice, because the second deletion would fail
/// and abort the rest of the plan.
pub fn deleted_pods(actions: &[Action]) -> BTreeSet<&str> {
    let mut pods = BTreeSet::new();
    for action in actions {
        if let Action::DeletePod { instance, .. } = action {
            assert!(pods.insert(instance.as_str()), "{instance} is deleted twice: {actions:?}");
        }
    }
    pods
}

/// Returns the instances whose PVCs were deleted.
pub fn deleted<'a>(done: &'a [Action]) -> Vec<&'a str> {
    let name = |action: &'a Action| match action {
        Action::DeleteClaim { instance, .. } => Some(instance.as_str()),
        _ => None,
    };
    done.iter().filter_map(name).collect()
}

/// Returns the instance's database node.
pub fn node<'a>(observed: &'a mut Observed, instance: &str) -> Option<&'a mut Node> {
    observed.database.as_mut()?.nodes.values_mut().find(|node| node.instance == instance)
}
