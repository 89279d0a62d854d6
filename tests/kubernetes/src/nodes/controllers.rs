//! The controller loops. Each pass takes a snapshot of the cluster, computes actions, and executes them.
//!
//! Failed actions are not retried directly: the next pass decides again.

use super::collector::Collector;
use super::shared::Shared;
use super::status::second;
use super::volumes::{self, BY_HOSTNAME, Hosts, LOCAL, NETWORK, PROVISIONED_BY, SELECTED, TERM, Volumes};
use super::world::{OUT_OF_SERVICE, Snapshot, has_taint, is_over, node_of};
use super::{dns, record::Record};
use anyhow::Result;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use serde_json::json;
use std::fs;
use std::sync::Arc;
use std::time::Instant;

/// The context of one controller loop.
pub struct Controller {
    pub shared: Arc<Shared>,
    pub client: Client,
}

impl Controller {
    /// Runs the pod garbage collector forever.
    pub async fn collect(self) {
        let mut news = self.shared.world.news();
        let mut collector = Collector::default();
        loop {
            let world = self.shared.world.snapshot();
            for pod in collector.step(Instant::now(), &world, self.shared.parameters.quarantine) {
                report("collector", self.remove(&pod).await);
            }
            self.shared.wait(&mut news).await;
        }
    }

    async fn remove(&self, pod: &Pod) -> Result<()> {
        // Deletion is irreversible and the cache may be stale, so fetch the node again.
        let nodes: Api<Node> = Api::all(self.client.clone());
        let there = nodes.get_opt(node_of(pod).unwrap_or_default()).await?;
        if there.as_ref().is_some_and(|node| !has_taint(node, OUT_OF_SERVICE)) {
            return Ok(());
        }
        if !is_over(pod) {
            self.fail(pod, there.is_none()).await?;
        }
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default());
        let preconditions = Some(Preconditions { uid: pod.uid(), resource_version: None });
        let params = DeleteParams { grace_period_seconds: Some(0), preconditions, ..DeleteParams::default() };
        api.delete(&pod.name_any(), &params).await?;
        Ok(())
    }

    /// Marks a pod as failed before it is removed, because its kubelet cannot.
    async fn fail(&self, pod: &Pod, is_orphan: bool) -> Result<()> {
        let mut status = json!({"phase": "Failed"});
        if is_orphan {
            status["conditions"] = json!([{
                "type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC", "message": "PodGC: node no longer exists",
                "lastTransitionTime": second(Timestamp::now()),
            }]);
        }
        let patch = json!({"metadata": {"uid": pod.uid()}, "status": status});
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default());
        api.patch_status(&pod.name_any(), &PatchParams::default(), &Patch::Strategic(patch)).await?;
        Ok(())
    }

    /// Runs the volume controller forever, which provisions, expands, attaches, detaches and deletes volumes.
    pub async fn volumes(self) {
        let mut news = self.shared.world.news();
        let mut volumes = Volumes::default();
        loop {
            let (world, hosts) = (self.shared.world.snapshot(), self.hosts());
            for action in volumes.step(Instant::now(), &world, &hosts, &self.shared.parameters) {
                report("volumes", self.execute(action, &world).await);
            }
            self.shared.wait(&mut news).await;
        }
    }

    fn hosts(&self) -> Hosts {
        let machines = self.shared.machines.lock();
        let mut hosts = Hosts::default();
        for host in &machines.hosts {
            if host.is_connected() {
                hosts.living.insert(host.name.clone());
            }
            let mounted = host.records.values().filter(|record: &&Record| record.sandbox.is_some());
            let names = mounted.filter_map(|record| record.facts.as_ref()).flat_map(|facts| &facts.mounted);
            hosts.mounted.extend(names.map(|name| (host.name.clone(), name.clone())));
        }
        hosts
    }

    async fn execute(&self, action: volumes::Action, world: &Snapshot) -> Result<()> {
        use volumes::Action;
        let params = PatchParams::default();
        let all: Api<PersistentVolume> = Api::all(self.client.clone());
        let claims = |claim: &PersistentVolumeClaim| -> Api<PersistentVolumeClaim> {
            Api::namespaced(self.client.clone(), &claim.namespace().unwrap_or_default())
        };
        match action {
            Action::Provision(claim, node) => self.provision(&claim, node, world).await?,
            Action::Unselect(claim) => {
                let patch = json!({"metadata": {"annotations": {SELECTED: null}}});
                claims(&claim).patch(&claim.name_any(), &params, &Patch::Merge(patch)).await?;
            }
            Action::Reclaim(volume) => {
                if let Some(path) = volumes::path_of(&volume)
                    && let Err(error) = fs::remove_dir_all(path)
                    && error.kind() != std::io::ErrorKind::NotFound
                {
                    anyhow::bail!("{path}: {error}");
                }
                all.delete(&volume.name_any(), &DeleteParams::default()).await?;
            }
            Action::Grow(claim, volume) => {
                let capacity = json!({"storage": volumes::requested(&claim)});
                let patch = json!({"spec": {"capacity": capacity}});
                all.patch(&volume.name_any(), &params, &Patch::Merge(patch)).await?;
                let patch = json!({"status": {"capacity": capacity}});
                claims(&claim).patch_status(&claim.name_any(), &params, &Patch::Merge(patch)).await?;
            }
            Action::Attach(volume, node) => {
                let name = format!("csi-{}", volume.name_any());
                let attachment = json!({"metadata": {"name": name}, "spec": {"attacher": NETWORK, "nodeName": node,
                    "source": {"persistentVolumeName": volume.name_any()}}});
                let api: Api<VolumeAttachment> = Api::all(self.client.clone());
                let attachment: VolumeAttachment = serde_json::from_value(attachment)?;
                api.create(&PostParams::default(), &attachment).await?;
                let status = json!({"status": {"attached": true}});
                api.patch_status(&name, &params, &Patch::Merge(status)).await?;
            }
            Action::Detach(attachment) => {
                let api: Api<VolumeAttachment> = Api::all(self.client.clone());
                let preconditions = Some(Preconditions { uid: attachment.uid(), resource_version: None });
                api.delete(
                    &attachment.name_any(),
                    &DeleteParams { preconditions, ..DeleteParams::default() },
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn provision(
        &self,
        claim: &PersistentVolumeClaim,
        node: Option<String>,
        world: &Snapshot,
    ) -> Result<()> {
        let name = format!("pvc-{}", claim.uid().unwrap_or_default());
        let Some(class) = world.class(claim) else { return Ok(()) };
        let spec = claim.spec.clone().unwrap_or_default();
        let mut volume = json!({
            "metadata": {"name": name, "annotations": {PROVISIONED_BY: class.provisioner}},
            "spec": {
                "capacity": {"storage": volumes::requested(claim)}, "accessModes": spec.access_modes, "volumeMode": "Filesystem",
                "storageClassName": class.name_any(),
                "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
                "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": claim.namespace(),
                    "name": claim.name_any(), "uid": claim.uid()},
            },
        });
        let folder = if class.provisioner == LOCAL {
            let node = node.unwrap_or_default();
            let machines = self.shared.machines.lock();
            let host = machines.hosts.iter().find(|host| host.name == node);
            let Some(host) = host.filter(|host| host.is_connected()) else { return Ok(()) };
            let folder = host.disk().join(&name);
            volume["spec"]["local"] = json!({"path": folder});
            let term = class.parameters.as_ref().and_then(|parameters| parameters.get(TERM));
            volume["spec"]["nodeAffinity"] =
                volumes::affinity(term.map_or(BY_HOSTNAME, String::as_str), &node);
            folder
        } else {
            let folder = self.shared.network_disk().join(&name);
            volume["spec"]["csi"] = json!({"driver": NETWORK, "volumeHandle": folder});
            folder
        };
        fs::create_dir_all(folder)?;
        let api: Api<PersistentVolume> = Api::all(self.client.clone());
        match api.create(&PostParams::default(), &serde_json::from_value(volume)?).await {
            // An earlier pass created the volume, but the cache does not have it yet.
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            other => other.map(drop).map_err(Into::into),
        }
    }

    /// Keeps the shared hosts file up to date forever.
    pub async fn names(self) {
        let mut news = self.shared.world.news();
        let mut written = None;
        let mut cache = dns::Cache::default();
        loop {
            let current = dns::hosts(&self.shared.world.snapshot());
            let text = cache.answer(std::time::Instant::now(), self.shared.parameters.dns_ttl, current);
            if written.as_ref() != Some(&text) {
                match dns::write(&self.shared.hosts_file(), &text) {
                    Ok(()) => written = Some(text),
                    Err(error) => eprintln!("names: {error}"),
                }
            }
            self.shared.wait(&mut news).await;
        }
    }
}

/// Prints an error unless it is routine: a race with another client, or an unreachable API server.
pub(super) fn report(who: &str, result: Result<()>) {
    let Err(error) = result else { return };
    match error.downcast_ref::<kube::Error>() {
        Some(kube::Error::Api(status)) if status.code == 409 || status.is_not_found() => {}
        Some(kube::Error::Api(status)) => eprintln!("{who}: {}", status.message),
        Some(kube::Error::Service(_) | kube::Error::HyperError(_)) => {}
        _ => eprintln!("{who}: {error:#}"),
    }
}
