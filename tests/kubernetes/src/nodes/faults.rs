//! Fault injection for machines, disks and the network.

use super::cluster::Kubernetes;
use super::host::{Host, Kubelet};
use super::network::Sandbox;
use super::record::Record;
use super::shared::Machines;
use super::termination::Termination;
use super::volumes::path_of;
use super::world::Snapshot;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;
use tests::namespaces::{attempt, run};

/// The fate of a lost machine's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// The data is intact when the machine restarts.
    Kept,
    /// The disk is empty when the machine restarts.
    Gone,
}

impl Kubernetes {
    pub(super) fn host<T>(
        &self,
        name: &str,
        act: impl FnOnce(&mut Host, &mut super::network::Network) -> T,
    ) -> T {
        let mut machines = self.shared.machines.lock();
        let Machines { hosts, network } = &mut *machines;
        let host = hosts.iter_mut().find(|host| host.name == name);
        act(host.unwrap_or_else(|| panic!("there is no host {name}")), network)
    }

    /// Powers a machine off abruptly, killing all its processes.
    pub fn lose(&self, host: &str, disk: Disk) {
        self.host(host, |host, network| {
            host.power_off(network, Timestamp::now());
            if disk == Disk::Gone {
                host.records.clear();
                empty(&host.dir);
                fs::create_dir_all(host.disk()).expect("a host's disk can be made");
            }
        });
    }

    /// Starts a graceful shutdown, as for an upgrade. The node becomes not ready, its pods terminate and remain in
    /// phase `Failed`, and new pods are rejected. The machine then powers off and keeps its disk.
    pub fn shut_down(&self, host: &str) {
        let grace = self.shared.parameters.shutdown_grace;
        self.host(host, |host, _| {
            assert!(host.kubelet != Kubelet::Off, "{} is off", host.name);
            host.shut_down(Instant::now(), grace);
        });
    }

    /// Waits until a machine has finished shutting down.
    pub fn await_off(&self, host: &str) {
        tests::until::until(&format!("{host} to be off"), tests::process::BOUND, || {
            self.host(host, |host, _| match host.kubelet {
                Kubelet::Off => Ok(()),
                _ => Err(format!("{:?}, {} pods", host.shutdown, host.records.len())),
            })
        });
    }

    /// Evicts a pod for memory pressure, leaving it in phase `Failed`. The node then reports memory pressure for
    /// [`Parameters::pressure`](super::Parameters::pressure).
    pub fn evict_for_memory(&self, namespace: &str, pod: &str) {
        let (now, pressure) = (Instant::now(), self.shared.parameters.pressure);
        let mut machines = self.shared.machines.lock();
        let found = machines.hosts.iter_mut().find_map(|host| {
            let record = host
                .records
                .values_mut()
                .find(|record| is_named(record, namespace, &[pod]) && !record.is_gone && !record.is_over())?;
            record.terminate(Termination::evicted(&record.pod), now);
            host.pressure_until = Some(now + pressure);
            Some(())
        });
        assert!(found.is_some(), "no machine runs the pod {namespace}/{pod}");
    }

    /// Returns a machine to normal: powered on, plugged in, and with a working kubelet. Waits for any shutdown in
    /// progress to finish first.
    pub fn restore(&self, host: &str) {
        if self.host(host, |host, _| host.shutdown.is_some()) {
            self.await_off(host);
        }
        self.host(host, |host, _| {
            if host.kubelet == Kubelet::Off {
                host.boot += 1;
            }
            host.kubelet = Kubelet::Working;
            plug(host, true);
        });
    }

    /// Replaces a machine with a new one that has the same name and an empty disk.
    pub fn replace_machine(&self, host: &str) {
        self.lose(host, Disk::Gone);
        self.host(host, |host, _| host.machine_id = format!("{}-machine-{}", host.name, host.boot + 1));
        self.restore(host);
    }

    /// Cuts the kubelet off from the API server. The host's pods keep running.
    pub fn cut_kubelet(&self, host: &str) {
        self.host(host, |host, _| host.kubelet = Kubelet::Silent);
    }

    /// Disconnects a machine from the network, including its pods and its kubelet. The pods keep running.
    pub fn unplug(&self, host: &str) {
        self.host(host, |host, _| plug(host, false));
    }

    /// Cuts a pod off from other pods, or connects it again. It stays reachable for its kubelet and for clients.
    pub fn cut_off(&self, namespace: &str, pod: &str, others: &[&str], is_cut: bool) {
        let own = self.sandbox(namespace, pod).expect("the pod has a network").namespace;
        let verb = if is_cut { "add" } else { "del" };
        for other in others {
            let ip = self.address(namespace, other).expect("the pod has an address");
            run(&format!("ip -n {own} route {verb} blackhole {ip}"));
        }
    }

    /// Powers all machines of a zone on or off. Their disks are kept.
    pub fn power(&self, zone: &str, is_on: bool) {
        let names: Vec<String> = {
            let machines = self.shared.machines.lock();
            machines.hosts.iter().filter(|host| host.zone == zone).map(|host| host.name.clone()).collect()
        };
        for name in names {
            match is_on {
                true => self.restore(&name),
                false => self.lose(&name, Disk::Kept),
            }
        }
    }

    /// Deletes the Node object, as an autoscaler does for a lost machine, or an administrator might by mistake.
    pub fn delete_node_object(&self, host: &str) {
        let nodes: Api<Node> = Api::all(self.client());
        self.must(async move { nodes.delete(host, &DeleteParams::default()).await });
    }

    /// Adds a taint to a node.
    pub fn taint(&self, host: &str, key: &str, effect: &str) {
        let nodes: Api<Node> = Api::all(self.client());
        let taint = json!({"key": key, "effect": effect});
        // Controllers update taints concurrently, so patch with a `resourceVersion` and retry on conflict.
        tests::until::until("a taint to be taken", tests::process::BOUND, || {
            let attempt = async {
                let node = nodes.get(host).await?;
                let mut taints = serde_json::to_value(node.spec.iter().find_map(|spec| spec.taints.clone()))
                    .map_err(kube::Error::SerdeError)?;
                match taints.as_array_mut() {
                    Some(taints) => taints.push(taint.clone()),
                    None => taints = json!([taint]),
                }
                let patch = json!({"metadata": {"resourceVersion": node.resource_version()}, "spec": {"taints": taints}});
                nodes.patch(host, &PatchParams::default(), &Patch::Merge(patch)).await
            };
            self.wait(attempt).map_err(|error| error.to_string())
        });
    }

    /// Cordons or uncordons a node.
    pub fn cordon(&self, host: &str, is_cordoned: bool) {
        let nodes: Api<Node> = Api::all(self.client());
        let patch = json!({"spec": {"unschedulable": is_cordoned}});
        self.must(async move { nodes.patch(host, &PatchParams::default(), &Patch::Merge(patch)).await });
    }

    /// Returns the directory that holds a machine's local volumes.
    pub fn disk(&self, host: &str) -> PathBuf {
        self.host(host, |host, _| host.disk())
    }

    /// Returns the directory of a claim's volume, whether it is local or a network volume.
    pub fn folder(&self, namespace: &str, claim: &str) -> PathBuf {
        let client = self.client();
        let world = self.wait(async move { Snapshot::live(&client).await }).expect("the API server answers");
        let name = world.claim(namespace, claim).and_then(|claim| claim.spec.as_ref()?.volume_name.clone());
        let volume = name.and_then(|name| world.volume(&name).cloned());
        let path = volume.as_ref().and_then(|volume| path_of(volume)).map(PathBuf::from);
        path.unwrap_or_else(|| panic!("the claim {claim} has no volume"))
    }

    /// Empties a claim's volume while its pod keeps running.
    pub fn wipe(&self, namespace: &str, claim: &str) {
        empty(&self.folder(namespace, claim));
    }

    /// Kills a pod's processes and empties a claim's volume before they can restart.
    pub fn kill_and_wipe(&self, namespace: &str, pod: &str, claim: &str) {
        let folder = self.folder(namespace, claim);
        let mut machines = self.shared.machines.lock();
        kill_all(&mut machines, namespace, &[pod]);
        empty(&folder);
    }

    /// Kills the processes that use a claim's volume and removes its directory, while the machine stays up. New pods
    /// cannot mount the volume.
    pub fn remove_folder(&self, namespace: &str, claim: &str) {
        let folder = self.folder(namespace, claim);
        let mut machines = self.shared.machines.lock();
        let records = machines.hosts.iter_mut().flat_map(|host| host.records.values_mut());
        for record in records.filter(|record| {
            record.facts.as_ref().is_some_and(|facts| facts.folders.values().any(|own| *own == folder))
        }) {
            kill(record);
        }
        run(&format!("rm -r {}", folder.display()));
    }

    /// Copies a claim's volume while its pod is suspended, as a snapshot does. Returns the directory of the copy, which
    /// outlives the machine.
    pub fn snapshot(&self, namespace: &str, pod: &str, claim: &str) -> PathBuf {
        let folder = self.folder(namespace, claim);
        let copy = self.dir().join(format!("snapshot-{claim}"));
        self.freeze(namespace, pod, true);
        run(&format!("cp -a {} {}", folder.display(), copy.display()));
        self.freeze(namespace, pod, false);
        copy
    }

    /// Kills two pods and swaps the contents of their volumes before they can restart.
    pub fn swap(&self, namespace: &str, pods: [&str; 2], claims: [&str; 2]) {
        let folders = claims.map(|claim| self.folder(namespace, claim));
        let aside = folders[0].with_extension("aside");
        let mut machines = self.shared.machines.lock();
        kill_all(&mut machines, namespace, &pods);
        for (from, to) in [(&folders[0], &aside), (&folders[1], &folders[0]), (&aside, &folders[1])] {
            run(&format!("mv -T {} {}", from.display(), to.display()));
        }
    }

    /// Kills a pod's processes with SIGKILL. The kubelet restarts them.
    pub fn kill(&self, namespace: &str, pod: &str) {
        kill_all(&mut self.shared.machines.lock(), namespace, &[pod]);
    }

    /// Kills a pod's processes as the kernel does at their memory limit.
    pub fn kill_for_memory(&self, namespace: &str, pod: &str) {
        let mut machines = self.shared.machines.lock();
        let records = machines.hosts.iter_mut().flat_map(|host| host.records.values_mut());
        for record in records.filter(|record| is_named(record, namespace, &[pod])) {
            for process in record.containers.values_mut().filter_map(|container| container.process.as_mut()) {
                process.is_out_of_memory = true;
            }
            kill(record);
        }
    }

    /// Suspends (SIGSTOP) or resumes (SIGCONT) a pod's processes.
    pub fn freeze(&self, namespace: &str, pod: &str, is_frozen: bool) {
        let signal = if is_frozen { "STOP" } else { "CONT" };
        for pid in self.pids(namespace, pod) {
            run(&format!("kill -{signal} {pid}"));
        }
    }

    /// Returns the ids of a pod's running processes, even if the API server no longer has the pod.
    pub fn pids(&self, namespace: &str, pod: &str) -> Vec<u32> {
        let machines = self.shared.machines.lock();
        let records = machines.hosts.iter().flat_map(|host| host.records.values());
        let records = records.filter(|record| is_named(record, namespace, &[pod]));
        records
            .flat_map(|record| record.containers.values())
            .filter_map(|container| Some(container.process.as_ref()?.child.id()))
            .collect()
    }

    /// Returns a pod's IP address according to its host, even if the API server no longer has the pod.
    pub fn address(&self, namespace: &str, pod: &str) -> Option<String> {
        self.sandbox(namespace, pod).map(|sandbox| sandbox.ip)
    }

    /// Waits until a pod is on the network, then limits its inbound bandwidth to `kilobits` per second.
    pub fn slow(&self, namespace: &str, pod: &str, kilobits: u32) {
        tests::until::until("a pod to have a cable", tests::process::BOUND, || {
            self.sandbox(namespace, pod).ok_or("it has none")?.slow(kilobits)
        });
    }

    fn sandbox(&self, namespace: &str, pod: &str) -> Option<Sandbox> {
        let machines = self.shared.machines.lock();
        let mut records = machines.hosts.iter().flat_map(|host| host.records.values());
        let record = records.find(|record| is_named(record, namespace, &[pod]))?;
        record.sandbox.clone()
    }

    /// Returns the output of a pod's containers, from all runs whose logs are still on disk.
    pub fn output(&self, pod: &str) -> String {
        let mut folders = vec![];
        {
            let machines = self.shared.machines.lock();
            for host in &machines.hosts {
                let own = host.records.iter().filter(|(_, record)| record.pod.name_any() == pod);
                folders.extend(own.map(|(uid, _)| host.scratch(uid)));
            }
        }
        let mut text = String::new();
        for folder in folders {
            let mut logs: Vec<PathBuf> =
                fs::read_dir(&folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
            logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
            logs.sort();
            for log in logs {
                text.push_str(&String::from_utf8_lossy(&fs::read(log).unwrap_or_default()));
            }
        }
        text
    }
}

fn plug(host: &mut Host, is_plugged: bool) {
    host.is_plugged = is_plugged;
    for sandbox in host.records.values().filter_map(|record| record.sandbox.as_ref()) {
        sandbox.plug(is_plugged).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

fn is_named(record: &Record, namespace: &str, pods: &[&str]) -> bool {
    record.pod.namespace().as_deref() == Some(namespace) && pods.contains(&record.pod.name_any().as_str())
}

fn kill_all(machines: &mut Machines, namespace: &str, pods: &[&str]) {
    let records = machines.hosts.iter_mut().flat_map(|host| host.records.values_mut());
    records.filter(|record| is_named(record, namespace, pods)).for_each(kill);
}

fn kill(record: &mut Record) {
    for process in record.containers.values_mut().filter_map(|container| container.process.as_mut()) {
        process.child.kill().expect("a child can be killed");
        // `Child` caches the exit status, so the kubelet still sees it.
        process.child.wait().expect("a child can be waited for");
    }
}

/// Removes the contents of a directory, but not the directory itself.
fn empty(folder: &Path) {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    for entry in entries.flatten() {
        // Ignore failures: a running process may be creating and removing files concurrently.
        let _ = attempt(&format!("rm -rf {}", entry.path().display()));
    }
}
