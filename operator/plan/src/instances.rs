//! Joins PVCs, pods, database nodes and machines into instances, by name.

use super::evidence::holders;
use super::observed::{
    Claim, Copy, CopyState, Database, Health, Impairment, Leaving, Machine, Node, NodeState, Observed, Pod,
    Replaces, TroubleKind,
};
use operator_resources::Group;
use std::collections::{BTreeMap, BTreeSet};

/// A PVC with its pod and its database node. Instance names are never reused.
#[derive(Clone, Debug)]
pub struct Instance<'a> {
    pub name: &'a str,
    pub group: &'a str,
    /// The PVC that defines the instance. `None` if only the pod or the database node remains.
    pub claim: Option<&'a Claim>,
    pub pod: Option<&'a Pod>,
    /// The database node and its ID.
    pub node: Option<(&'a str, &'a Node)>,
    pub role: Role,
    /// Whether the instance is a new one of a group that scales out, and no machine has room for its pod. It holds
    /// nothing, so no other work waits for it.
    pub awaits_machine: bool,
}

/// The lifecycle state of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Counts toward the desired size of its group.
    Member,
    /// Replaces an instance that has not been retired yet.
    Replacement,
    /// Marked for removal.
    Leaving(Leaving),
    /// Permanently removed from the placement. Its pod and PVC await cleanup, and so does a standby if the pod has
    /// joined again.
    Retired,
}

/// All instances of a cluster, by name.
pub struct Instances<'a> {
    pub all: BTreeMap<&'a str, Instance<'a>>,
    observed: &'a Observed,
}

impl<'a> Instances<'a> {
    /// Builds the instances from the observed PVCs, pods and database nodes.
    pub fn of(observed: &'a Observed) -> Instances<'a> {
        let members: BTreeMap<&str, (&str, &Node)> = observed
            .database
            .iter()
            .flat_map(|database| &database.nodes)
            .map(|(id, node)| (node.instance.as_str(), (id.as_str(), node)))
            .collect();
        let is_gone =
            |name: &str| observed.database.as_ref().is_some_and(|database| database.gone.contains(name));
        let retired = |name: &str| {
            let claim = observed.claims.get(name);
            let is_noted = claim.is_some_and(|claim| claim.retired.is_some());
            match members.get(name) {
                None => is_noted || (is_gone(name) && !claim.is_some_and(Claim::awaits_node)),
                // A pod with an empty volume joins as a new node once the old one is removed. The new node is kept only
                // during a refill.
                Some((_, node)) => {
                    let is_refilled = claim.is_some_and(|claim| claim.refill.is_some());
                    is_gone(name) && node.state == NodeState::Standby && !is_refilled
                }
            }
        };
        let names: BTreeSet<&str> = observed
            .claims
            .keys()
            .chain(observed.pods.keys())
            .map(String::as_str)
            .chain(members.keys().copied())
            .collect();
        let instance = |name: &'a str| {
            let (claim, pod) = (observed.claims.get(name), observed.pods.get(name));
            let group = match (claim, pod) {
                (Some(claim), _) => claim.group.as_str(),
                (None, Some(pod)) => pod.group.as_str(),
                (None, None) => group_of(&observed.name, name),
            };
            let role = match claim {
                _ if retired(name) => Role::Retired,
                // A leftover pod whose PVC no longer exists.
                None if observed.database.is_some() && !members.contains_key(name) => Role::Retired,
                Some(Claim { leaving: Some(why), .. }) => Role::Leaving(*why),
                Some(Claim { replaces: Some(replaces), .. }) => {
                    // An instance with neither a database node nor a PVC counts as retired.
                    let old = replaces.old.as_str();
                    let is_there = members.contains_key(old) || observed.claims.contains_key(old);
                    if is_there && !retired(old) { Role::Replacement } else { Role::Member }
                }
                _ => Role::Member,
            };
            let node = members.get(name).copied();
            let mut instance = Instance { name, group, claim, pod, node, role, awaits_machine: false };
            instance.awaits_machine =
                observed.spec.as_ref().and_then(|spec| spec.group(group)).is_some_and(Group::scales)
                    && role == Role::Member
                    && node.is_none()
                    && claim.is_some_and(|claim| !claim.is_used())
                    && instance.is_unschedulable();
            instance
        };
        let all = names.into_iter().map(|name| (name, instance(name))).collect();
        Instances { all, observed }
    }

    pub fn get(&self, name: &str) -> Option<&Instance<'a>> {
        self.all.get(name)
    }

    /// Returns the group's instances that have the role `Member`.
    pub fn members(&self, group: &str) -> impl Iterator<Item = &Instance<'a>> {
        self.all.values().filter(move |instance| instance.group == group && instance.role == Role::Member)
    }

    /// Returns the instance that is replacing `old`, until that replacement is complete.
    pub fn successor(&self, old: &str) -> Option<&Instance<'a>> {
        self.replacements().find(|(_, replaced)| *replaced == old).map(|(new, _)| new)
    }

    /// Returns the replacements in progress, as pairs of the new instance and the name of the old instance.
    pub fn replacements(&self) -> impl Iterator<Item = (&Instance<'a>, &'a str)> {
        let staying = self.all.values().filter(|new| matches!(new.role, Role::Member | Role::Replacement));
        staying.filter_map(|new| Some((new, new.replaces()?.old.as_str())))
    }

    /// Returns the name of the instance's current machine, or else of its last recorded machine.
    pub fn machine(&self, instance: &Instance<'a>) -> Option<&'a str> {
        let now = instance.pod.and_then(|pod| pod.machine.as_deref());
        now.or_else(|| instance.claim?.host.as_ref().map(|host| host.name.as_str()))
    }

    /// Returns an instance whose pod is unschedulable, and whose last machine or volume is where `occupant` runs.
    pub fn displaced_by(&self, occupant: &Instance) -> Option<&Instance<'a>> {
        let machine = occupant.pod?.machine.as_deref()?;
        let has_volume = |other| holders(self.observed, other).iter().any(|(name, _)| *name == machine);
        let is_home = |other| self.machine(other) == Some(machine) || has_volume(other);
        self.all.values().find(|it| it.is_unschedulable() && is_home(it))
    }

    /// Returns the instance's machine, or `None` if it does not exist or the operator may not read Node objects.
    pub fn machine_object(&self, instance: &Instance<'a>) -> Option<&'a Machine> {
        self.observed.machines.as_ref()?.get(self.machine(instance)?)
    }

    /// Returns whether the instance's machine is deleted, not ready or out of service. The operator does not wait for
    /// such a machine.
    pub fn machine_is_away(&self, instance: &Instance<'a>) -> bool {
        let (Some(machines), Some(name)) = (&self.observed.machines, self.machine(instance)) else {
            return false;
        };
        machines.get(name).is_none_or(|machine| !machine.ready || machine.out_of_service)
    }
}

impl<'a> Instance<'a> {
    pub fn node_id(&self) -> Option<&'a str> {
        self.node.map(|(id, _)| id)
    }

    /// Returns the replacement that this instance was created for, until it is complete.
    pub fn replaces(&self) -> Option<&'a Replaces> {
        self.claim?.replaces.as_ref()
    }

    /// Returns whether the instance has joined the database and is no longer a standby, so it holds or has held shards.
    pub fn is_placed(&self) -> bool {
        self.node.is_some_and(|(_, node)| node.state != NodeState::Standby)
    }

    /// Returns whether the pod is ready and the database reports the node as up.
    pub fn is_healthy(&self) -> bool {
        self.is_up() && self.pod.is_some_and(|pod| pod.ready.is_some() && !pod.deleting)
    }

    /// Returns whether the database reports the node as up.
    pub fn is_up(&self) -> bool {
        self.node.is_some_and(|(_, node)| node.health == Health::Up)
    }

    pub fn impairment(&self) -> Impairment {
        self.node.map_or(Impairment::None, |(_, node)| node.impairment)
    }

    /// Returns the database's explanation if the node is sick. A full volume does not count, because a replacement
    /// would be as full.
    pub fn sickness(&self) -> Option<&'a str> {
        self.node?.1.sickness.as_deref().filter(|_| self.impairment() != Impairment::ReadOnly)
    }

    /// Returns whether the node is down, and more than half of the other live nodes cannot reach it.
    pub fn is_unheard(&self) -> bool {
        let others_agree = |(hear, of): (u32, u32)| 2 * hear < of;
        self.node
            .is_some_and(|(_, node)| node.health == Health::Down && node.seen_by.is_some_and(others_agree))
    }

    /// Returns whether the scheduler finds no machine for the pod.
    pub fn is_unschedulable(&self) -> bool {
        self.pod.is_some_and(|pod| pod.unschedulable.is_some())
    }

    /// Returns the kind of trouble that the pod reports.
    pub fn trouble_kind(&self) -> Option<TroubleKind> {
        Some(self.pod?.trouble.as_ref()?.kind)
    }

    /// Returns whether the node responds, but rejects writes.
    pub fn refuses_writes(&self) -> bool {
        self.is_up() && self.impairment() == Impairment::ReadOnly
    }

    /// Returns whether the database reports the node as down, or does not know the node.
    pub fn is_down(&self) -> bool {
        self.node.is_none_or(|(_, node)| node.health == Health::Down)
    }
}

impl Database {
    /// Returns the replicas assigned to `node`, including incomplete replicas.
    pub fn copies<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Copy> {
        self.shards.iter().flatten().filter(move |copy| copy.node == node)
    }

    /// Returns whether any replica is being moved or rebuilt.
    pub fn is_moving(&self) -> bool {
        self.shards.iter().flatten().any(|copy| copy.state != CopyState::Available)
    }

    /// Returns whether `node` has received all its replicas. Replicas are copied in batches, and none is initializing
    /// between batches, so this also checks for a running job.
    pub fn is_filled(&self, node: &str) -> bool {
        self.initializing(node) == 0 && !self.is_being_filled(node)
    }

    /// Returns whether a running job is moving shards to `node`.
    pub fn is_being_filled(&self, node: &str) -> bool {
        self.jobs.iter().any(|job| job.coming.as_deref() == Some(node))
    }

    /// Returns the number of replicas that are still being copied to `node`.
    pub fn initializing(&self, node: &str) -> usize {
        self.copies(node).filter(|copy| copy.state == CopyState::Initializing).count()
    }

    /// Returns the complete replicas among `copies` whose nodes are up.
    pub fn live<'a>(&'a self, copies: &'a [Copy]) -> impl Iterator<Item = &'a Copy> {
        copies.iter().filter(|copy| copy.state != CopyState::Initializing && self.is_up(&copy.node))
    }

    /// Returns whether `node` is up.
    pub fn is_up(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| node.health == Health::Up)
    }
}

/// Extracts the group from an instance name of the form `<cluster>-<group>-<serial>`.
pub fn group_of<'a>(cluster: &str, instance: &'a str) -> &'a str {
    let rest = instance.strip_prefix(cluster).and_then(|rest| rest.strip_prefix('-')).unwrap_or(instance);
    rest.rsplit_once('-').map_or(rest, |(group, _)| group)
}
