//! Kubelet heartbeats: registers the Node object, updates its conditions, and renews its lease.

use super::host::{Host, Shutdown};
use super::kubelet::Agent;
use super::status::second;
use super::world::ZONE;
use anyhow::{Context, Result};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use std::time::Instant;

/// The namespace of node leases.
const LEASES: &str = "kube-node-lease";

/// A node condition without its timestamps.
struct Condition {
    kind: &'static str,
    is_true: bool,
    reason: &'static str,
    message: &'static str,
}

/// Returns a host's current conditions, with the real kubelet's reasons and messages.
fn conditions(host: &Host, now: Instant) -> [Condition; 3] {
    let condition = |kind, is_true, reason, message| Condition { kind, is_true, reason, message };
    let (pressure, of_memory) = match host.is_under_pressure(now) {
        true => ("KubeletHasInsufficientMemory", "kubelet has insufficient memory available"),
        false => ("KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    };
    let (readiness, of_node) = match host.shutdown {
        Some(_) => ("KubeletNotReady", "node is shutting down"),
        None => ("KubeletReady", "kubelet is posting ready status"),
    };
    [
        condition("MemoryPressure", host.is_under_pressure(now), pressure, of_memory),
        condition("DiskPressure", false, "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        condition("Ready", host.shutdown.is_none(), readiness, of_node),
    ]
}

impl Condition {
    fn status(&self) -> &'static str {
        if self.is_true { "True" } else { "False" }
    }

    /// Returns the last transition time if `node` already has this condition with the same status.
    fn since(&self, node: Option<&Node>) -> Option<Timestamp> {
        let mut known = node?.status.as_ref()?.conditions.iter().flatten();
        let known = known.find(|known| known.type_ == self.kind && known.status == self.status())?;
        Some(known.last_transition_time.as_ref()?.0)
    }
}

impl Agent {
    /// Sends heartbeats forever.
    pub async fn heartbeat(self) {
        let mut interval = tokio::time::interval(self.shared.parameters.lease_interval);
        let mut registered = None;
        loop {
            interval.tick().await;
            let (is_connected, boot) = {
                let machines = self.shared.machines.lock();
                let host = &machines.hosts[self.index];
                (host.is_connected(), host.boot)
            };
            if !is_connected {
                continue;
            }
            // A deleted Node object is registered again only after the machine reboots.
            if registered != Some(boot) && self.register().await.is_ok() {
                registered = Some(boot);
            }
            // The next heartbeat retries after a failure.
            let _ = self.beat().await;
        }
    }

    async fn register(&self) -> Result<()> {
        let nodes: Api<Node> = Api::all(self.client.clone());
        if nodes.get_opt(&self.name).await?.is_none() {
            let node = {
                let machines = self.shared.machines.lock();
                let host = &machines.hosts[self.index];
                let labels = json!({
                    "kubernetes.io/hostname": host.name, "kubernetes.io/os": "linux", ZONE: host.zone,
                    // The topology keys of TopoLVM, OpenEBS and DirectPV.
                    "topology.topolvm.io/node": host.name, "openebs.io/nodename": host.name,
                    "directpv.min.io/identity": "directpv-min-io", "directpv.min.io/rack": "default",
                    "directpv.min.io/zone": "default", "directpv.min.io/node": host.name,
                });
                json!({"metadata": {"name": host.name, "labels": labels}, "spec": {"podCIDR": format!("10.244.{}.0/24", host.number)}})
            };
            nodes.create(&PostParams::default(), &serde_json::from_value(node)?).await?;
        }
        self.say(&self.conditions()).await
    }

    fn conditions(&self) -> [Condition; 3] {
        conditions(&self.shared.machines.lock().hosts[self.index], Instant::now())
    }

    async fn say(&self, conditions: &[Condition]) -> Result<()> {
        let nodes: Api<Node> = Api::all(self.client.clone());
        let now = Timestamp::now();
        let world = self.shared.world.snapshot();
        let known = world.node(&self.name);
        let condition = |condition: &Condition| {
            json!({"type": condition.kind, "status": condition.status(), "reason": condition.reason, "message": condition.message,
                "lastHeartbeatTime": second(now),
                "lastTransitionTime": second(condition.since(known.map(AsRef::as_ref)).unwrap_or(now))})
        };
        let conditions: Vec<Value> = conditions.iter().map(condition).collect();
        let status = {
            let machines = self.shared.machines.lock();
            let host = &machines.hosts[self.index];
            let amounts = json!({"cpu": self.shared.parameters.cpu, "memory": self.shared.parameters.memory, "pods": "110"});
            json!({
                "capacity": amounts, "allocatable": amounts, "conditions": conditions,
                "addresses": [{"type": "InternalIP", "address": host.ip()}, {"type": "Hostname", "address": host.name}],
                "nodeInfo": {"machineID": host.machine_id, "systemUUID": host.machine_id, "bootID": format!("{}-{}", host.machine_id, host.boot),
                    "kubeletVersion": "v1.34.3", "kubeProxyVersion": "", "kernelVersion": "", "osImage": "", "operatingSystem": "linux",
                    "architecture": "amd64", "containerRuntimeVersion": "nodes.test://1"},
            })
        };
        nodes
            .patch_status(&self.name, &PatchParams::default(), &Patch::Merge(json!({"status": status})))
            .await?;
        Ok(())
    }

    async fn beat(&self) -> Result<()> {
        let (world, conditions) = (self.shared.world.snapshot(), self.conditions());
        let node = world.node(&self.name);
        let is_known = |condition: &Condition| condition.since(node.map(AsRef::as_ref)).is_some();
        if node.is_some() && !conditions.iter().all(is_known) && self.is_connected() {
            self.say(&conditions).await?;
        }
        if let Some(Shutdown { is_told, .. }) = &mut self.shared.machines.lock().hosts[self.index].shutdown {
            *is_told |= conditions.iter().any(|condition| condition.kind == "Ready" && !condition.is_true);
        }
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), LEASES);
        let spec = json!({"holderIdentity": self.name, "leaseDurationSeconds": 40,
            "renewTime": k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime(Timestamp::now())});
        let renewal =
            leases.patch(&self.name, &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await;
        match renewal {
            Err(kube::Error::Api(status)) if status.is_not_found() => {
                let lease = json!({"metadata": {"name": self.name, "namespace": LEASES}, "spec": spec});
                leases.create(&PostParams::default(), &serde_json::from_value(lease)?).await?;
            }
            other => drop(other.context("renewing a lease")?),
        }
        Ok(())
    }
}
