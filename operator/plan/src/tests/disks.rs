//! Simulates local disks, network disks, and processes that keep writing after their pod is deleted.

use super::super::*;
use super::world::{Box_, World};

/// Delay before a network disk is force-detached from an unreachable machine, in milliseconds.
const DETACH: Ms = 360_000;

#[derive(Clone, Debug)]
pub struct Disk {
    /// The machine that holds a local disk, or that a network disk was last attached to.
    pub machine: String,
    pub machine_id: String,
    /// ID of the database node whose data the disk holds.
    pub data: Option<String>,
    pub object: bool,
    /// Whether the disk's directory is missing, which prevents pods from starting.
    pub missing: bool,
    pub network: Option<Network>,
}

/// The state of a network disk.
#[derive(Clone, Debug)]
pub struct Network {
    /// Whether the disk can be attached to only one machine at a time.
    pub exclusive: bool,
    /// Time since which no pod has used the disk on the machine that it is attached to.
    pub unused: Option<Ms>,
}

/// A process that keeps running after its Pod object is deleted, because its kubelet is unreachable.
#[derive(Clone, Debug)]
pub struct Zombie {
    pub instance: String,
    pub machine: String,
    pub machine_id: String,
}

impl Disk {
    /// Returns whether a process on the given machine can write to the disk.
    pub fn is_usable_at(&self, machine_id: &str) -> bool {
        self.machine_id == machine_id || self.network.as_ref().is_some_and(|network| !network.exclusive)
    }
}

impl World {
    pub fn disk_of(&self, instance: &str) -> Option<&Disk> {
        self.disks.get(self.claims.get(instance)?.volume.as_deref()?)
    }

    /// Returns the machines that run a process of the instance with write access to its disk.
    pub fn writers(&self, instance: &str) -> Vec<&Box_> {
        let Some(disk) = self.disk_of(instance) else { return Vec::new() };
        let own = self.zombies.iter().filter(|zombie| zombie.instance == instance);
        let zombies = own
            .filter_map(|zombie| self.boxes.get(&zombie.machine))
            .filter(|on| disk.is_usable_at(&on.machine));
        self.box_of(instance).filter(|_| self.runs(instance)).into_iter().chain(zombies).collect()
    }

    /// Removes the Pod object. The process becomes a zombie if its machine is powered and its disk is an exclusive
    /// network disk, which can move to another machine.
    ///
    /// For disks that two machines can use at once, the model assumes that the object is removed only when the machine
    /// is really off. Otherwise Kubernetes itself would run the pod twice.
    pub fn remove_pod(&mut self, name: &str) {
        let Some(on) = self.box_of(name).filter(|on| on.power) else {
            self.pods.remove(name);
            return;
        };
        let machine_id = on.machine.clone();
        let network = self.disk_of(name).and_then(|disk| disk.network.as_ref());
        let moves = network.is_some_and(|network| network.exclusive);
        let Some(pod) = self.pods.remove(name) else { return };
        if let Some(machine) = pod.machine.filter(|_| pod.containers_ready && moves) {
            self.zombies.push(Zombie { instance: name.into(), machine, machine_id });
        }
    }

    /// Removes the zombies whose machine is off, whose kubelet has reconnected, or that have lost their disk.
    pub fn bury(&mut self) {
        let (boxes, claims, disks) = (&self.boxes, &self.claims, &self.disks);
        self.zombies.retain(|zombie| {
            let volume = claims.get(&zombie.instance).and_then(|claim| claim.volume.as_ref());
            let lives = |on: &Box_| on.machine == zombie.machine_id && on.power && !(on.kubelet && on.object);
            boxes.get(&zombie.machine).is_some_and(lives)
                && volume
                    .and_then(|volume| disks.get(volume))
                    .is_some_and(|disk| disk.is_usable_at(&zombie.machine_id))
        });
    }

    /// Detaches network disks from machines that no longer use them, and attaches them where a pod is waiting.
    pub fn attachments(&mut self) {
        for (name, pod) in &self.pods {
            let Some(volume) = self.claims.get(name).and_then(|claim| claim.volume.as_ref()) else {
                continue;
            };
            let Some(disk) = self.disks.get_mut(volume) else { continue };
            let (Some(network), Some(machine)) = (&mut disk.network, &pod.machine) else { continue };
            let Some(on) = self.boxes.get(machine) else { continue };
            if disk.machine == *machine && disk.machine_id == on.machine {
                network.unused = None;
                continue;
            }
            let since = *network.unused.get_or_insert(self.now);
            let there = self.boxes.get(&disk.machine).filter(|there| there.machine == disk.machine_id);
            let is_free = match there {
                Some(there) if there.out_of_service => true,
                Some(there) => there.object && there.power && there.kubelet,
                None => false,
            };
            if is_free || !network.exclusive || self.now - since >= DETACH {
                (disk.machine, disk.machine_id, network.unused) = (machine.clone(), on.machine.clone(), None);
            }
        }
        // Detaching a disk stops the zombie that was writing to it.
        self.bury();
        for name in self.claims.keys() {
            let writers = self.writers(name);
            assert!(writers.len() <= 1, "{name} runs twice with its disk: {writers:?}");
        }
    }

    /// Returns whether `why` would replace an instance with an intact network disk because of a machine failure.
    pub fn is_of_machine(&self, instance: &str, why: &str) -> bool {
        let network = self.disk_of(instance).is_some_and(|disk| disk.network.is_some() && disk.object);
        network && !["Requested", "VolumeLost", "StorageGrowth", "NodeSick"].contains(&why)
    }

    /// Returns whether treating `node` as lost would be a mistake: its network disk is intact, and its removal was not
    /// requested.
    pub fn is_needlessly_lost(&self, node: &str) -> bool {
        let instance = &self.db.nodes[node].instance;
        let network = self.disk_of(instance).is_some_and(|disk| disk.network.is_some());
        let asked = self.claims.get(instance).is_none_or(|claim| {
            claim.replace
                || claim.drill.is_some()
                || claim.deleting
                || claim.leaving == Some(Leaving::Abandoned)
        });
        network && !asked && self.is_intact(node)
    }
}
