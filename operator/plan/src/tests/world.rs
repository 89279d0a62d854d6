//! Simulates the operator's environment: machines, PVCs, volumes, pods, and a database that only tracks placement.
//! It is cruder than the real system, fails more often and returns staler data. Each step checks the safety invariants.

use super::super::*;
use super::database::Db;
use super::disks::{Disk, Network, Zombie};
use super::load::Load;
use super::objects::{DISK_BYTES_MAX, Objects};
use operator_resources::{ClusterSpec, ClusterStatus, DeletePolicy, SarsenDrill};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Simulated time per step, in milliseconds.
pub const TICK: Ms = 20_000;

/// A small seeded random number generator, which makes each history reproducible.
pub struct Dice(pub u64);

impl Dice {
    pub fn number(&mut self) -> u64 {
        // SplitMix64.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn below(&mut self, n: usize) -> usize {
        (self.number() % n.max(1) as u64) as usize
    }

    pub fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        from.get(self.below(from.len()))
    }
}

#[derive(Clone, Debug)]
pub struct Box_ {
    pub zone: String,
    pub object: bool,
    pub uid: String,
    pub machine: String,
    /// Whether the machine is powered on.
    pub power: bool,
    /// Whether the kubelet can reach the API server.
    pub kubelet: bool,
    /// Whether the machine's processes can reach other machines.
    pub network: bool,
    pub out_of_service: bool,
    pub cordoned: bool,
    /// Whether an autoscaler has marked the machine for removal.
    pub tainted: bool,
}

#[derive(Clone, Debug)]
pub struct World {
    pub now: Ms,
    pub spec: ClusterSpec,
    /// Represents the image and the configuration. Changing it starts a rollout.
    pub version: u32,
    /// Whether the current version crashes.
    pub broken_version: bool,
    pub objects: Objects,
    pub load: Load,
    pub paused: bool,
    pub boxes: BTreeMap<String, Box_>,
    pub claims: BTreeMap<String, Claim>,
    pub disks: BTreeMap<String, Disk>,
    pub pods: BTreeMap<String, Pod>,
    pub zombies: Vec<Zombie>,
    /// Groups that use network disks, each with whether its disks are exclusive.
    pub networks: BTreeMap<String, bool>,
    pub finalizer: bool,
    pub token: bool,
    pub status: ClusterStatus,
    /// Rejected actions, kept until they are retried.
    pub refusals: BTreeMap<Subject, Refusal>,
    pub db: Db,
    /// Whether a readiness gate was ever open, so that a client may have written.
    pub let_in: bool,
    pub serial: u64,
    /// Healthy pods that the operator deleted and that are not ready again yet, each with its group.
    pub disturbed: BTreeMap<String, String>,
    pub may_look: bool,
    pub expands: bool,
    /// Whether each machine has one static volume, which is a whole disk.
    pub is_static: bool,
    /// The drill, if any. It uses the health summary from the last reconcile.
    pub drill: Option<SarsenDrill>,
    pub health: Option<drill::HealthSummary>,
    /// Whether to print every step.
    pub is_told: bool,
}

fn bytes_of(spec: &ClusterSpec, group: &str) -> u64 {
    bytes(&spec.storage_of(group).size).unwrap()
}

impl World {
    pub fn new(spec: ClusterSpec, machines_per_zone: usize) -> World {
        let mut world = World {
            now: 1_800_000_000_000,
            spec,
            version: 1,
            broken_version: false,
            objects: Objects::default(),
            load: Load::default(),
            paused: false,
            boxes: BTreeMap::new(),
            claims: BTreeMap::new(),
            disks: BTreeMap::new(),
            pods: BTreeMap::new(),
            zombies: Vec::new(),
            networks: BTreeMap::new(),
            finalizer: false,
            token: false,
            status: ClusterStatus::default(),
            refusals: BTreeMap::new(),
            db: Db::default(),
            let_in: false,
            serial: 0,
            disturbed: BTreeMap::new(),
            may_look: true,
            expands: false,
            is_static: false,
            drill: None,
            health: None,
            is_told: std::env::var_os("SEED").is_some(),
        };
        for zone in ["a", "b", "c"] {
            for _ in 0..machines_per_zone {
                world.new_box(zone);
            }
        }
        world
    }

    /// Prints a step if tracing is enabled.
    pub fn tell(&self, what: impl std::fmt::Display) {
        if self.is_told {
            println!("{:>6} {what}", (self.now - 1_800_000_000_000) / 1000);
        }
    }

    pub fn fresh(&mut self, what: &str) -> String {
        self.serial += 1;
        format!("{what}{}", self.serial)
    }

    pub fn new_box(&mut self, zone: &str) {
        let (uid, machine) = (self.fresh("uid"), self.fresh("machine"));
        let name = self.fresh(zone);
        self.boxes.insert(
            name,
            Box_ {
                zone: zone.into(),
                object: true,
                uid,
                machine,
                power: true,
                kubelet: true,
                network: true,
                out_of_service: false,
                cordoned: false,
                tainted: false,
            },
        );
    }

    pub fn box_of(&self, instance: &str) -> Option<&Box_> {
        self.boxes.get(self.pods.get(instance)?.machine.as_deref()?)
    }

    /// Returns whether the instance's process is running in its pod with access to its disk.
    pub fn runs(&self, instance: &str) -> bool {
        let Some(pod) = self.pods.get(instance) else { return false };
        let (Some(on), Some(disk)) = (self.box_of(instance), self.disk_of(instance)) else { return false };
        on.power && pod.containers_ready && disk.is_usable_at(&on.machine)
    }

    pub fn is_up(&self, node: &str) -> bool {
        let Some(member) = self.db.nodes.get(node) else { return false };
        self.disk_of(&member.instance).is_some_and(|disk| disk.data.as_deref() == Some(node))
            && self.writers(&member.instance).iter().any(|on| on.network)
    }

    /// Counts the shard's complete replicas on intact disks, running or not, excluding the node `without`.
    fn intact(&self, shard: usize, without: Option<&str>) -> usize {
        let complete = self.db.shards[shard].iter().filter(|copy| copy.state != CopyState::Initializing);
        complete
            .filter(|copy| Some(copy.node.as_str()) != without)
            .filter(|copy| self.is_intact(&copy.node))
            .count()
    }

    /// Returns whether the node's disk exists and holds its data.
    pub fn is_intact(&self, node: &str) -> bool {
        let member = self.db.nodes.get(node);
        let member = member.filter(|it| self.claims.get(&it.instance).is_some_and(|claim| !claim.deleting));
        member.and_then(|member| self.disk_of(&member.instance)).is_some_and(|disk| {
            let there = self.boxes.get(&disk.machine).is_some_and(|on| on.machine == disk.machine_id);
            disk.object && (there || disk.network.is_some()) && disk.data.as_deref() == Some(node)
        })
    }

    /// Returns whether the instance is a member with a copy of a shard whose other intact copies are no majority.
    fn is_needed(&self, instance: &str) -> bool {
        let is_short = |(shard, copies): (usize, &Vec<Copy>)| {
            let own = copies.iter().find(|copy| self.db.nodes[&copy.node].instance == instance);
            own.is_some_and(|own| self.intact(shard, Some(&own.node)) < self.majority())
        };
        self.claims.get(instance).is_some_and(Claim::stays) && self.db.shards.iter().enumerate().any(is_short)
    }

    /// Returns whether the machine's disks can be destroyed without permanently losing client data.
    pub fn may_destroy(&self, machine: &str) -> bool {
        let is_founded = self.claims.values().any(|claim| matches!(claim.contents, Contents::Of(_)));
        !is_founded || self.may_lose(machine)
    }

    /// Returns whether the voters and every shard keep an intact majority without the machine's disks.
    pub fn may_lose(&self, machine: &str) -> bool {
        let nodes: Vec<&String> = self
            .db
            .nodes
            .iter()
            .filter(|(_, member)| self.disk_of(&member.instance).is_some_and(|disk| disk.machine == machine))
            .map(|(id, _)| id)
            .collect();
        let left = self.db.voters.iter().filter(|id| !nodes.contains(id) && self.is_intact(id)).count();
        let all = self.db.voters.len();
        nodes.len() <= 1
            && (all == 0 || 2 * left > all)
            && (0..self.db.shards.len()).all(|shard| {
                self.intact(shard, nodes.first().map(|node| node.as_str()))
                    >= self.majority().min(self.full()) + self.displaced(shard)
            })
    }

    /// Returns whether a shard will lack an intact majority once its move has finished.
    pub fn moves_onto_lost_volume(&self) -> bool {
        (0..self.db.shards.len()).any(|shard| {
            let has = |node: &String| self.db.shards[shard].iter().any(|copy| copy.node == *node);
            let waiting =
                self.db.replacing.iter().filter(|(old, (new, _))| {
                    has(old) && !has(new) && self.is_up(new) && !self.is_intact(new)
                });
            let displaced = self.displaced(shard) + waiting.count();
            displaced > 0 && self.intact(shard, None) < self.majority() + displaced
        })
    }

    /// Counts the intact replicas that the shard's move will give up for nodes that still run on a deleted volume.
    fn displaced(&self, shard: usize) -> usize {
        let copies = &self.db.shards[shard];
        let doomed = copies.iter().filter(|copy| self.is_up(&copy.node) && !self.is_intact(&copy.node));
        doomed.count().min(copies.len().saturating_sub(self.full()))
    }

    /// Returns whether the instance's volume can be deleted without permanently losing client data.
    pub fn may_lose_instance(&self, instance: &str) -> bool {
        self.disk_of(instance).is_some_and(|disk| self.may_lose(&disk.machine))
    }

    pub fn full(&self) -> usize {
        usize::from(self.spec.replication_factor)
    }

    pub fn majority(&self) -> usize {
        self.full() / 2 + 1
    }

    pub fn has_leader(&self) -> bool {
        2 * self.db.voters.iter().filter(|node| self.is_up(node)).count() > self.db.voters.len()
    }

    pub fn responds(&self) -> bool {
        self.db.nodes.keys().any(|node| self.is_up(node))
    }

    /// Returns the operator's view of the world.
    pub fn observe(&self) -> Observed {
        let answers = self.responds();
        let machines = self.boxes.iter().filter(|(_, on)| on.object).map(|(name, on)| {
            let labels = [("zone", &on.zone), ("kubernetes.io/hostname", name)];
            let machine = Machine {
                uid: on.uid.clone(),
                machine: on.machine.clone(),
                labels: labels.map(|(key, value)| (key.to_owned(), value.clone())).into(),
                ready: on.power && on.kubelet,
                out_of_service: on.out_of_service,
                cordoned: on.cordoned,
                taints: Vec::from_iter(on.tainted.then(super::clouds::taint)),
                ..Machine::default()
            };
            (name.clone(), machine)
        });
        let volumes = self.disks.iter().filter(|(_, disk)| disk.object).map(|(name, disk)| {
            let here = Term::from([("kubernetes.io/hostname".to_owned(), [disk.machine.clone()].into())]);
            let affinity = Affinity(Vec::from_iter(disk.network.is_none().then_some(here)));
            let exclusive = disk.network.as_ref().is_some_and(|network| network.exclusive);
            (name.clone(), Volume { affinity, exclusive, ..Volume::default() })
        });
        let groups = self.spec.groups.iter().map(|group| group.name.clone());
        Observed {
            now: self.now,
            name: "db".into(),
            namespace: "here".into(),
            generation: 1,
            deleting: false,
            has_finalizer: self.finalizer,
            paused: self.paused,
            spec: Some(ClusterSpec { image: self.image(), ..self.spec.clone() }),
            status: self.status.clone(),
            wanted: Desired {
                hashes: groups.map(|group| (group, self.image())).collect(),
                ..self.objects.desired()
            },
            claims: self.claims.clone(),
            pods: self.seen_pods(),
            checks: self.objects.checks.clone(),
            machines: self.may_look.then(|| Arc::new(machines.collect())),
            volumes: self.may_look.then(|| volumes.collect()),
            classes: Some(Arc::new(
                [(
                    "local".to_owned(),
                    Class { expands: self.expands, is_default: true, is_static: self.is_static },
                )]
                .into(),
            )),
            has_token: self.token,
            database: answers.then(|| self.seen_database()),
            refusals: self.refusals.clone(),
        }
    }

    fn seen_pods(&self) -> BTreeMap<String, Pod> {
        let see = |(name, pod): (&String, &Pod)| {
            let mut pod = pod.clone();
            let silent = self.box_of(name).is_some_and(|on| !on.power || !on.kubelet || !on.object);
            if silent {
                (pod.containers_ready, pod.ready) = (false, None);
            }
            // As in the real operator, nodes report their own membership only while there is no leader.
            if self.runs(name) && !(self.responds() && self.has_leader()) {
                pod.answer = Some(match self.disk_of(name).and_then(|disk| disk.data.as_ref()) {
                    Some(node) if !self.db.nodes.contains_key(node) => Membership::Joined("another".into()),
                    Some(_) => Membership::Joined(self.db.id.clone()),
                    // A node with an empty disk learns the cluster ID from the other nodes.
                    None if self.responds() => Membership::Joined(self.db.id.clone()),
                    None => Membership::Waiting,
                });
            }
            (name.clone(), pod)
        };
        self.pods.iter().map(see).collect()
    }

    /// Advances Kubernetes and the database by one tick.
    pub fn tick(&mut self, dice: &mut Dice) {
        self.now += TICK;
        self.run_checks(dice);
        self.kubernetes(dice);
        self.database(dice);
    }

    fn kubernetes(&mut self, dice: &mut Dice) {
        // Pods on deleted machines are garbage-collected. Pods on unreachable machines are stuck.
        let names: Vec<String> = self.pods.keys().cloned().collect();
        for name in names {
            let pod = self.pods[&name].clone();
            let on = self.box_of(&name).cloned();
            match (&pod.machine, on) {
                (Some(_), None) => {
                    self.pods.remove(&name);
                }
                (Some(_), Some(on)) if !on.object || on.out_of_service => {
                    if dice.one_in(3) {
                        self.remove_pod(&name);
                    }
                }
                (Some(_), Some(on)) if on.power && on.kubelet => {
                    if pod.deleting {
                        self.pods.remove(&name);
                    } else {
                        self.run(&name, dice);
                    }
                }
                (Some(_), Some(_)) => {}
                (None, _) if pod.deleting => {
                    self.pods.remove(&name);
                }
                (None, _) => self.place(&name),
            }
        }
        self.bury();
        self.attachments();
        for on in self.boxes.values_mut() {
            // A reinstalled or returning machine registers a new Node object.
            if !on.object && on.power && on.kubelet {
                on.object = true;
                self.serial += 1;
                on.uid = format!("uid{}", self.serial);
            }
        }
        let names: Vec<String> = self.claims.keys().cloned().collect();
        for name in names {
            let claim = self.claims.get_mut(&name).unwrap();
            // Kubernetes marks a PVC as lost when its PersistentVolume is deleted.
            let volume = claim.volume.as_ref().and_then(|volume| self.disks.get(volume));
            if volume.is_some_and(|disk| !disk.object) {
                claim.phase = ClaimPhase::Lost;
            }
            let claim = &self.claims[&name];
            if claim.deleting && !self.pods.contains_key(&name) {
                // Another copy was lost after the user deleted the PVC. Like every other fault, the deletion is
                // cancelled if it would destroy the majority of a shard.
                if self.is_needed(&name) {
                    self.claims.get_mut(&name).unwrap().deleting = false;
                    continue;
                }
                if let Some(volume) = &claim.volume {
                    self.disks.remove(volume);
                }
                self.claims.remove(&name);
            }
        }
        let Self { disturbed, pods, .. } = self;
        disturbed.retain(|name, _| pods.get(name).is_none_or(|pod| pod.ready.is_none()));
        // A pod that could not run anyway no longer counts as disrupted by the operator.
        let could_run = |name: &String| {
            let node = self.db.nodes.iter().find(|(_, member)| member.instance == *name).map(|(id, _)| id);
            let on = self.disk_of(name).and_then(|disk| self.boxes.get(&disk.machine));
            node.is_some_and(|node| self.is_intact(node))
                && on.is_some_and(|on| on.power && on.kubelet && on.network)
        };
        let gone: Vec<String> = self.disturbed.keys().filter(|name| !could_run(name)).cloned().collect();
        self.disturbed.retain(|name, _| !gone.contains(name));
    }

    fn place(&mut self, name: &str) {
        let Some(claim) = self.claims.get(name) else { return };
        let group = self.pods[name].group.clone();
        let taken: BTreeSet<String> = self.pods.values().filter_map(|pod| pod.machine.clone()).collect();
        let fits = |machine: &String, on: &Box_| {
            on.object
                && on.power
                && on.kubelet
                && !on.out_of_service
                && !on.cordoned
                && !on.tainted
                && on.zone == group
                && !taken.contains(machine)
        };
        let on = match &claim.volume {
            Some(volume) => match self.disks.get(volume) {
                Some(disk) if disk.network.is_some() => {
                    self.boxes.iter().find(|(machine, on)| fits(machine, on))
                }
                Some(disk) => {
                    self.boxes.get_key_value(&disk.machine).filter(|(machine, on)| fits(machine, on))
                }
                None => None,
            },
            None => self.boxes.iter().find(|(machine, on)| {
                // A machine has room for one volume. Rebuilding the machine or removing the folder frees a dynamic one.
                let is_here = |disk: &Disk| {
                    let is_freed = disk.missing || disk.machine_id != on.machine;
                    disk.network.is_none() && disk.machine == **machine && (self.is_static || !is_freed)
                };
                let used = self.disks.values().any(is_here);
                fits(machine, on) && !used && claim.requested <= DISK_BYTES_MAX
            }),
        };
        let Some((machine, id)) = on.map(|(machine, on)| (machine.clone(), on.machine.clone())) else {
            self.pods.get_mut(name).unwrap().unschedulable = Some("0 nodes are available".into());
            return;
        };
        if claim.volume.is_none() {
            let volume = format!("pv-{name}");
            let network =
                self.networks.get(&group).map(|exclusive| Network { exclusive: *exclusive, unused: None });
            let (machine, missing) = (machine.clone(), false);
            let disk = Disk { machine, machine_id: id, data: None, object: true, missing, network };
            self.disks.insert(volume.clone(), disk);
            let claim = self.claims.get_mut(name).unwrap();
            (claim.volume, claim.phase, claim.capacity) = (Some(volume), ClaimPhase::Bound, claim.requested);
        }
        let pod = self.pods.get_mut(name).unwrap();
        (pod.machine, pod.unschedulable) = (Some(machine), None);
    }

    /// Simulates one kubelet sync of a pod.
    fn run(&mut self, name: &str, dice: &mut Dice) {
        let obstacle = self.obstacle(&self.pods[name]);
        let machine_id = self.box_of(name).map(|on| on.machine.clone());
        let Some(volume) = self.claims.get(name).and_then(|claim| claim.volume.clone()) else { return };
        let member =
            self.db.nodes.iter().find(|(_, member)| member.instance == *name).map(|(id, _)| id.clone());
        let now = self.now;
        let is_removed =
            |data: &Option<String>| data.is_some() && member.is_none() && self.db.gone.contains(name);
        // A wiped disk is detected only if a leader can tell that the instance had a node before.
        let is_decided_in = self.responds() && self.has_leader();
        let Some(disk) = self.disks.get_mut(&volume) else { return };
        if disk.network.is_some() {
            // The disk is not attached to this machine yet.
            if machine_id.as_ref().is_none_or(|id| !disk.is_usable_at(id)) {
                return;
            }
        } else if Some(&disk.machine_id) != machine_id.as_ref() {
            // A different machine with the same name has an empty directory.
            disk.machine_id = machine_id.unwrap_or_default();
            disk.data = None;
        }
        let data = disk.data.clone();
        let missing = disk.missing;
        let gone = is_removed(&data);
        let pod = self.pods.get_mut(name).unwrap();
        if pod.ended.is_some() {
            return;
        }
        let trouble = match (&data, &member) {
            // The mount point of a static volume exists without its disk.
            _ if missing && self.is_static => Some(TroubleKind::Wiped),
            _ if missing => Some(TroubleKind::VolumeMissing),
            _ if obstacle.is_some() => obstacle,
            _ if gone => Some(TroubleKind::Removed),
            (None, Some(_)) if is_decided_in && self.is_static => Some(TroubleKind::EmptyDisk),
            (None, Some(_)) if is_decided_in => Some(TroubleKind::Wiped),
            (Some(data), Some(id)) if data != id => Some(TroubleKind::Foreign),
            _ => None,
        };
        if let Some(kind) = trouble {
            pod.trouble = Some(Trouble { kind, message: "it says so".into() });
            (pod.containers_ready, pod.ready, pod.started) = (false, None, None);
            return;
        }
        pod.trouble = None;
        pod.started.get_or_insert(now);
        if !pod.containers_ready {
            pod.containers_ready = !dice.one_in(3);
        }
        if pod.containers_ready && pod.gate == Some(true) {
            pod.ready.get_or_insert(now);
        } else {
            pod.ready = None;
        }
        pod.ip = Some("10.0.0.1".into());
    }

    /// Executes an action if its preconditions still hold, and asserts that it is safe.
    pub fn act(&mut self, action: &Action) {
        self.tell(action);
        self.check_scaling(action);
        self.act_on_objects(action);
        match action {
            Action::AddFinalizer => self.finalizer = true,
            Action::RemoveFinalizer => self.finalizer = false,
            Action::CreateToken => self.token = true,
            Action::Apply(_)
            | Action::DeleteShared(_)
            | Action::Adopt { .. }
            | Action::Mark(_)
            | Action::CreateCheck { .. }
            | Action::DeleteCheck { .. } => {}
            Action::CreateClaim { instance, group, replaces } => {
                assert!(!self.db.gone.contains(instance), "the name {instance} was used before");
                let uid = self.fresh("claim");
                let now = self.now;
                let requested = volume_size(&self.observe(), &self.spec, group);
                if let Some((old, why)) = replaces {
                    assert!(
                        !self.is_of_machine(old, why),
                        "{old} is replaced ({why}), but its network volume is intact"
                    );
                }
                self.claims.entry(instance.clone()).or_insert_with(|| Claim {
                    uid,
                    group: group.clone(),
                    requested,
                    class: Some("local".into()),
                    contents: Contents::Nothing,
                    replaces: replaces.clone().map(|(old, why)| Replaces { old, why, since: now }),
                    ..Claim::default()
                });
            }
            Action::Note { instance, uid, note } => {
                let now = self.now;
                let Some(claim) = self.claims.get_mut(instance).filter(|claim| claim.uid == *uid) else {
                    return;
                };
                match note {
                    Note::Suspect(why) => claim.suspect = Some(Suspect { since: now, why: why.clone() }),
                    Note::Clear => (claim.suspect, claim.vacated) = (None, None),
                    Note::Template(template) => {
                        (claim.template, claim.updating) = (Some((**template).clone()), None)
                    }
                    Note::Revert => claim.updating = None,
                    Note::Vacate => claim.vacated = Some(now),
                    Note::Refill(node) => {
                        let disk = claim.volume.as_ref().and_then(|volume| self.disks.get(volume));
                        let is_empty = disk.is_some_and(|disk| disk.data.as_ref() != Some(node));
                        assert!(is_empty || claim.requests_refill, "the disk of {instance} is given up");
                        claim.refill = Some(Refill { node: node.clone(), since: now });
                    }
                    Note::EndRefill => claim.refill = None,
                    Note::DropRefillRequest => {
                        claim.requests_refill = false;
                        claim.invalid_refill = None;
                    }
                    Note::Release(is_released) => {
                        let is_member = self.db.nodes.values().any(|member| member.instance == *instance);
                        let is_wanted = !is_member || !self.spec.disruption_budget.enabled;
                        assert!(
                            !is_released || is_wanted,
                            "the machine of {instance} is released with its data"
                        );
                        claim.released = *is_released;
                    }
                    Note::Origin(namespace) => claim.home = Some(namespace.clone()),
                    Note::Found => claim.founds = Some("here".into()),
                    Note::Short(is_short) => claim.short_since = is_short.then_some(now),
                    Note::Scale(scaled) => {
                        claim.scaled = scaled.clone();
                        self.check_record();
                    }
                    Note::Leave(why) => claim.leaving = Some(*why),
                    Note::Retire => claim.retired = Some(now),
                    Note::Settle => claim.replaces = None,
                    Note::Create => claim.creates = true,
                    Note::Identity(identity) => {
                        claim.node_id = identity.node_id.clone().or(claim.node_id.take());
                        if let Some(id) = &identity.cluster_id {
                            claim.contents = Contents::Of(id.clone());
                        }
                        claim.home = identity.home.clone().or(claim.home.take());
                        claim.host = identity.host.clone().or(claim.host.take());
                    }
                }
            }
            Action::ExpandClaim { instance, uid } => {
                let wanted = self
                    .claims
                    .get(instance)
                    .map(|claim| volume_size(&self.observe(), &self.spec, &claim.group));
                let Some(claim) = self.claims.get_mut(instance).filter(|claim| claim.uid == *uid) else {
                    return;
                };
                claim.requested = wanted.unwrap();
                if claim.requested <= DISK_BYTES_MAX {
                    claim.capacity = claim.capacity.max(claim.requested);
                }
            }
            Action::DeleteClaim { instance, uid, .. } => {
                let Some(claim) = self.claims.get(instance).filter(|claim| claim.uid == *uid) else { return };
                let is_member = self.db.nodes.values().any(|member| member.instance == *instance);
                let gone = self.db.gone.contains(instance) && !is_member;
                let never = claim.contents == Contents::Nothing && (!is_member || !self.let_in);
                assert!(gone || never, "the claim of {instance} is deleted, but its node is not removed");
                if claim.leaving == Some(Leaving::ScaleIn) {
                    assert_eq!(
                        self.spec.storage.delete_policy,
                        DeletePolicy::Delete,
                        "the claim of {instance} must be retained"
                    );
                }
                self.claims.get_mut(instance).unwrap().deleting = true;
            }
            Action::CreatePod { instance, group, template, founder } => {
                let uid = self.fresh("pod");
                let hash =
                    if founder.is_some() { fork_hash(&template.image) } else { template.image.clone() };
                let (group, created, founder) = (group.clone(), self.now, founder.clone());
                let pod = Pod { uid, group, hash, created, founder, ..Pod::default() };
                self.pods.entry(instance.clone()).or_insert(pod);
            }
            Action::DeletePod { instance, uid, end, .. } => self.delete_pod(instance, uid, *end),
            Action::SetGate { instance, uid, open } => {
                let Some(pod) = self.pods.get_mut(instance).filter(|pod| pod.uid == *uid) else { return };
                pod.gate = Some(*open);
                self.let_in |= *open;
            }
            Action::Admin(request) => self.ask(request),
        }
    }

    fn delete_pod(&mut self, instance: &str, uid: &str, end: Deletion) {
        let force = end == Deletion::Force;
        let Some(pod) = self.pods.get(instance).filter(|pod| pod.uid == *uid).cloned() else { return };
        if self.let_in && self.claims.get(instance).is_some_and(|claim| claim.deleting) {
            assert!(
                pod.ended.is_some() || !self.is_needed(instance),
                "only its pod keeps the PVC of {instance}"
            );
        }
        let node =
            self.db.nodes.iter().find(|(_, member)| member.instance == *instance).map(|(id, _)| id.clone());
        if let Some(node) = node.filter(|node| {
            // A zombie may keep the node reachable from another machine after this pod has terminated.
            end != Deletion::Finished && self.let_in && self.is_up(node) && !pod.deleting
        }) {
            assert!(
                self.keeps_quorum(&node) || self.db.shards.is_empty(),
                "{instance} was needed: {:?}",
                self.db
            );
            assert!(end != Deletion::Rollout || self.keeps_writes(&node), "writes fail without {instance}");
            let holds = self.db.shards.iter().flatten().any(|copy| copy.node == node);
            if holds {
                let other = self.disturbed.iter().find(|(_, group)| **group != pod.group);
                assert!(other.is_none(), "{instance} is disturbed while {other:?} is");
                self.disturbed.insert(instance.into(), pod.group.clone());
            }
            assert!(!force, "{instance} is force-deleted, but its node is reachable");
        }
        if force {
            let disk = self.disk_of(instance).filter(|_| !self.db.gone.contains(instance));
            if let Some(network) = disk.and_then(|disk| disk.network.as_ref()) {
                // A leaving instance that is abandoned or is not a member never gets a new pod.
                let is_member = self.db.nodes.values().any(|member| member.instance == *instance);
                let goes = match self.claims[instance].leaving {
                    Some(Leaving::Abandoned) => true,
                    Some(Leaving::ScaleIn) => !is_member,
                    None => false,
                };
                assert!(network.exclusive || goes, "{instance} is force-deleted and could run twice");
            }
            let member = self.db.nodes.iter().find(|(_, member)| member.instance == *instance);
            if let Some((id, _)) = member.filter(|_| self.let_in) {
                assert!(self.keeps_quorum(id), "{instance} is force-deleted, but is needed: {:?}", self.db);
            }
            self.remove_pod(instance);
        } else if end == Deletion::Finished {
            assert!(pod.ended.is_some(), "{instance} is deleted as terminated, but is running");
            self.pods.remove(instance);
        } else {
            self.pods.get_mut(instance).unwrap().deleting = true;
            let image = self.image();
            if let Some(claim) = self.claims.get_mut(instance).filter(|_| end == Deletion::Rollout) {
                claim.updating = Some(image);
            }
        }
    }

    /// Simulates a temporary rejection of `action` by the API server.
    pub fn refuse(&mut self, action: &Action) {
        self.tell(format_args!("refused: {action}"));
        let refusal =
            Refusal { generation: 1, message: "no".into(), again: self.now + 3 * TICK, is_permanent: true };
        self.refusals.insert(action.subject(), refusal);
    }

    /// Simulates a kubelet eviction, which terminates the instance's pod permanently.
    pub fn end(&mut self, instance: &str) {
        let Some(pod) = self.pods.get_mut(instance) else { return };
        (pod.containers_ready, pod.ready) = (false, None);
        pod.ended = Some("Evicted: the node was low on resource: memory".into());
    }

    /// Checks that the cluster has reached its desired state. The error describes the first difference.
    pub fn is_healthy(&self) -> Result<(), String> {
        for group in &self.spec.groups {
            let there: Vec<&String> = self
                .claims
                .iter()
                .filter(|(_, claim)| {
                    claim.group == group.name && claim.leaving.is_none() && claim.retired.is_none()
                })
                .map(|(name, _)| name)
                .collect();
            if there.len() != self.wanted(group) || self.must_grow() {
                return Err(format!(
                    "group {} has {there:?}, {} are wanted: {:?}",
                    group.name,
                    self.wanted(group),
                    self.load
                ));
            }
            for name in there {
                let pod = self.pods.get(name);
                if pod.is_none_or(|pod| pod.ready.is_none() || pod.hash != self.image()) {
                    return Err(format!("{name}: {pod:?}"));
                }
                let claim = &self.claims[name];
                if claim.replaces.is_some()
                    || claim.refill.is_some()
                    || claim.suspect.is_some()
                    || claim.capacity < bytes_of(&self.spec, &group.name)
                {
                    return Err(format!("{name}: {claim:?}"));
                }
            }
        }
        for (shard, copies) in self.db.shards.iter().enumerate() {
            let live = copies
                .iter()
                .filter(|copy| copy.state == CopyState::Available && self.is_up(&copy.node))
                .count();
            if live != self.full() || copies.len() != self.full() {
                return Err(format!("shard {shard} has {copies:?}"));
            }
        }
        match self.db.shards.is_empty() {
            true => Err("there is no database".into()),
            false => Ok(()),
        }
    }
}
