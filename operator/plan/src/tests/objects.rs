//! Simulates bad templates, check pods, and the objects that people and other controllers edit or delete.

use super::super::*;
use super::world::{Dice, World};
use std::collections::{BTreeMap, BTreeSet};

/// Size of the largest volume that can be provisioned.
pub const DISK_BYTES_MAX: u64 = 500 << 30;
/// Message for the Secret that the user provides.
pub const SECRET_MISSING: &str = "the Secret certificate does not exist: create it";

#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// Images that pass their check and then crash.
    pub crashing: BTreeSet<String>,
    /// Whether every container crashes, whatever its image.
    pub all_crash: bool,
    /// Used bytes by instance. A node whose volume is full refuses writes.
    pub bytes_used: BTreeMap<String, u64>,
    /// Instances that the database finds sick while they run.
    pub sick: BTreeSet<String>,
    /// Instances that are still receiving samples that they missed.
    pub catching_up: BTreeSet<String>,
    pub unpullable: BTreeSet<String>,
    /// Check pods by instance.
    pub checks: BTreeMap<String, Pod>,
    /// Whether the Secret that the user provides is deleted.
    pub lacks_secret: bool,
    /// Shared objects that were edited or deleted.
    pub stale: BTreeSet<Shared>,
    pub unmarked: BTreeSet<Shared>,
    /// Whether the actions being executed were planned from a stale cache.
    pub is_cached: bool,
}

impl Objects {
    pub fn is_stale(&self, kind: &str) -> bool {
        self.stale.iter().any(|object| object.kind == kind)
    }

    pub fn desired(&self) -> Desired {
        let missing = self.lacks_secret.then(|| Missing { message: SECRET_MISSING.into(), is_in_spec: true });
        Desired {
            stale: self.stale.iter().cloned().collect(),
            unmarked: self.unmarked.iter().cloned().collect(),
            missing: missing.into_iter().collect(),
            ..Desired::default()
        }
    }
}

impl World {
    /// Returns the spec's image, which also serves as the hash of its template.
    pub fn image(&self) -> String {
        format!("v{}", self.version)
    }

    pub fn lacks_secret(&self) -> bool {
        !self.token || self.objects.lacks_secret
    }

    /// Returns the reason that the pod's container does not run.
    pub fn obstacle(&self, pod: &Pod) -> Option<TroubleKind> {
        match pod.containers_ready {
            true => self.objects.all_crash.then_some(TroubleKind::Crash),
            _ if self.objects.is_stale("ConfigMap") => Some(TroubleKind::Mount),
            _ if self.objects.unpullable.contains(&pod.hash) => Some(TroubleKind::Image),
            _ if self.lacks_secret() => Some(TroubleKind::Start),
            _ if self.objects.all_crash => Some(TroubleKind::Crash),
            _ => self.objects.crashing.contains(&pod.hash).then_some(TroubleKind::Crash),
        }
    }

    /// Advances the check pods by one tick.
    pub fn run_checks(&mut self, dice: &mut Dice) {
        if self.broken_version {
            self.objects.crashing.insert(self.image());
        }
        for (name, mut check) in self.objects.checks.clone() {
            let on = check.machine.as_ref().map(|machine| self.boxes.get(machine));
            match on {
                // Kubernetes evicts the pod from an unreachable machine.
                Some(on) if on.is_none_or(|on| !on.power || !on.kubelet) => check.deleting |= dice.one_in(5),
                _ if check.ended.is_some() => {}
                _ => {
                    let kind = self.obstacle(&check).filter(|kind| *kind != TroubleKind::Crash);
                    check.trouble = kind.map(|kind| Trouble { kind, message: "it says so".into() });
                    check.ended = kind.is_none().then(|| "Succeeded".into());
                }
            }
            self.objects.checks.insert(name, check);
        }
    }

    /// Executes the part of an action that concerns these objects, and asserts that it spreads no mistake.
    pub fn act_on_objects(&mut self, action: &Action) {
        match action {
            Action::CreateToken => assert!(self.token || !self.let_in, "the join token is replaced"),
            Action::Apply(object) => drop(self.objects.stale.remove(object)),
            Action::Mark(object) => drop(self.objects.unmarked.remove(object)),
            Action::CreateCheck { instance, machine, .. } => {
                let (uid, hash, machine) = (self.fresh("check"), self.image(), machine.clone());
                let check = Pod { uid, hash, machine, created: self.now, ..Pod::default() };
                self.objects.checks.entry(instance.clone()).or_insert(check);
            }
            Action::DeleteCheck { uid, .. } => self.objects.checks.retain(|_, check| check.uid != *uid),
            Action::CreatePod { instance, template, .. } if !self.pods.contains_key(instance) => {
                let Objects { crashing, unpullable, .. } = &self.objects;
                let is_bad = crashing.contains(&template.image) || unpullable.contains(&template.image);
                let Some(claim) = self.claims.get(instance).filter(|claim| claim.template.is_some()) else {
                    return;
                };
                let is_updated = claim.updating.is_some() || self.objects.is_cached;
                // An image can be removed from the registry after it has worked.
                let works = self.pods.values().any(|pod| pod.hash == template.image && pod.containers_ready);
                assert!(
                    !is_bad || is_updated || works,
                    "{instance} gets {} outside the rollout",
                    template.image
                );
            }
            Action::DeletePod { instance, end: Deletion::Rollout, .. } if self.runs(instance) => {
                let Some(on) = self.box_of(instance).filter(|on| on.kubelet && on.object) else { return };
                let is_local = self.disk_of(instance).is_some_and(|disk| disk.network.is_none());
                assert!(
                    !((on.cordoned || on.tainted) && is_local && self.may_look),
                    "{instance} cannot be scheduled again"
                );
                assert!(!self.lacks_secret(), "{instance} cannot start without its Secrets");
                let has_worked = self.claims[instance].template.is_some();
                let check = Subject { about: instance.clone(), kind: "create_check" };
                let is_checked = has_worked && !self.refusals.contains_key(&check);
                let is_unpullable = self.objects.unpullable.contains(&self.image());
                assert!(!(is_checked && is_unpullable), "{instance} cannot pull its new image");
            }
            _ => {}
        }
    }
}
