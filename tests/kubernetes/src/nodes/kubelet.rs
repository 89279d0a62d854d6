//! The I/O side of a kubelet: executes the effects returned by the host's `step` and feeds back the results.

use super::host::{Effect, Environment};
use super::launch::{Facts, config_data, field_of, files, needs, projections, secret_data};
use super::shared::Shared;
use super::volumes::{attached, is_network_volume, path_of};
use super::world::Snapshot;
use super::{probe, record::Record};
use anyhow::Result;
use k8s_openapi::api::core::v1::{
    ConfigMap, DownwardAPIVolumeFile, Pod, Secret, ServiceAccount, ServiceAccountTokenProjection,
};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use tests::namespaces::attempt;

/// The reason why a pod's volumes are not ready. Its containers only report `ContainerCreating`.
enum Obstacle {
    /// A controller has yet to bind or attach a volume.
    Awaited,
    /// A failure, with the reason and message of the event to record.
    Failed(&'static str, String),
}

impl From<String> for Obstacle {
    fn from(note: String) -> Obstacle {
        Obstacle::Failed("FailedMount", note)
    }
}

/// The kubelet of one host.
#[derive(Clone)]
pub struct Agent {
    pub shared: Arc<Shared>,
    /// Index of the host in `Machines::hosts`.
    pub index: usize,
    /// Name of the host.
    pub name: String,
    pub client: Client,
}

impl Agent {
    /// Reconciles the host's pods forever.
    pub async fn run(self) {
        let mut news = self.shared.world.news();
        loop {
            self.pass();
            self.shared.wait(&mut news).await;
        }
    }

    fn pass(&self) {
        let pods = self.shared.world.pods_of(&self.name);
        let around = Environment {
            now: Instant::now(),
            clock: Timestamp::now(),
            parameters: &self.shared.parameters,
            hosts: &self.shared.hosts_file(),
            logs: &self.shared.logs,
        };
        let effects = {
            let mut machines = self.shared.machines.lock();
            let machines = &mut *machines;
            let host = &mut machines.hosts[self.index];
            if host.is_connected() {
                host.hear(&pods, around.now);
            }
            host.step(&mut machines.network, &around)
        };
        for effect in effects {
            let agent = self.clone();
            // Requests can be slow, so run them in the background while the loop keeps checking processes.
            tokio::spawn(async move { agent.perform(effect).await });
        }
    }

    async fn perform(&self, effect: Effect) {
        match effect {
            Effect::Resolve(pod) => {
                let result = self.resolve(&pod).await;
                if let Err(Obstacle::Failed(reason, note)) = &result {
                    self.shared.warn(&self.client, "kubelet", &pod, reason, note).await;
                }
                let (first, last) = (self.shared.parameters.backoff, self.shared.parameters.backoff_max);
                self.with(&pod, |record| {
                    record.is_talking = false;
                    match result {
                        Ok(facts) => record.facts = Some(facts),
                        Err(Obstacle::Awaited) => {}
                        Err(Obstacle::Failed(..)) => {
                            record.delay = (record.delay * 2).clamp(first, last);
                            record.retry_at = Some(Instant::now() + record.delay);
                        }
                    }
                });
            }
            Effect::Report(pod, status) => {
                let result = self.report(&pod, &status).await;
                self.with(&pod, |record| {
                    record.is_talking = false;
                    if result.is_ok() {
                        record.sent = Some(status);
                    }
                });
                super::controllers::report("kubelet", result);
            }
            Effect::Remove(pod) => {
                let api: Api<Pod> =
                    Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default());
                let preconditions = Preconditions { uid: pod.uid(), resource_version: None };
                let params = DeleteParams {
                    grace_period_seconds: Some(0),
                    preconditions: Some(preconditions),
                    ..DeleteParams::default()
                };
                // `step` repeats this effect for as long as the pod exists.
                let result = api.delete(&pod.name_any(), &params).await;
                super::controllers::report("kubelet", result.map(drop).map_err(Into::into));
            }
            Effect::Tell(pod, reason, note) => {
                self.shared.warn(&self.client, "kubelet", &pod, reason, &note).await;
            }
            Effect::Ask { uid, container, start, kind, address, path, bound } => {
                let answer = probe::get(&address, &path, bound).await;
                let is_good = answer.is_ok_and(|status| (200..400).contains(&status));
                let mut machines = self.shared.machines.lock();
                machines.hosts[self.index].answered(&uid, &container, start, kind, is_good, Instant::now());
            }
            Effect::Hook { uid, requests, bound } => {
                for (address, path) in requests {
                    // A failed hook does not block termination.
                    let _ = probe::get(&address, &path, bound).await;
                }
                let mut machines = self.shared.machines.lock();
                let record = machines.hosts[self.index].records.get_mut(&uid);
                if let Some(ending) = record.and_then(|record| record.ending.as_mut()) {
                    ending.is_hooked = false;
                }
            }
        }
    }

    fn with(&self, pod: &Pod, change: impl FnOnce(&mut Record)) {
        let mut machines = self.shared.machines.lock();
        let uid = pod.uid().unwrap_or_default();
        if let Some(record) = machines.hosts[self.index].records.get_mut(&uid) {
            change(record);
        }
    }

    /// Returns whether the kubelet can currently reach the API server.
    pub(super) fn is_connected(&self) -> bool {
        self.shared.machines.lock().hosts[self.index].is_connected()
    }

    async fn report(&self, pod: &Pod, status: &Value) -> Result<()> {
        anyhow::ensure!(self.is_connected(), "cut off");
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default());
        // The uid prevents updating a newer pod with the same name.
        let mut patch = json!({"metadata": {"uid": pod.uid()}, "status": status});
        if let Some(ips) = patch["status"]["podIPs"].as_array_mut() {
            // A strategic merge would otherwise keep the pod's previous address in the list.
            ips.insert(0, json!({"$patch": "replace"}));
        }
        api.patch_status(&pod.name_any(), &PatchParams::default(), &Patch::Strategic(patch)).await?;
        Ok(())
    }

    /// Fetches a pod's ConfigMaps and Secrets, and prepares its volumes.
    async fn resolve(&self, pod: &Pod) -> Result<Facts, Obstacle> {
        let host_ip = self.shared.machines.lock().hosts[self.index].ip();
        let assigned_user = self.shared.parameters.assigned_user;
        let mut facts = Facts { host_ip, api: self.shared.api.clone(), assigned_user, ..Facts::default() };
        let world = self.shared.world.snapshot();
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        for volume in volumes.clone() {
            let Some(claim) = &volume.persistent_volume_claim else { continue };
            let (name, folder) = self.persistent(pod, &claim.claim_name, &world)?;
            let group = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref()?.fs_group);
            give(&folder, group.or(assigned_user))?;
            facts.folders.insert(volume.name.clone(), folder);
            facts.mounted.insert(name);
        }
        let namespace = pod.namespace().unwrap_or_default();
        let (configs, secrets) = needs(pod);
        for (name, is_optional) in configs {
            let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), &namespace);
            match api.get_opt(&name).await.map_err(|error| error.to_string())? {
                Some(config) => drop(facts.configs.insert(name, config_data(config))),
                None if is_optional => {}
                None => return Err(format!("configmap \"{name}\" not found").into()),
            }
        }
        for (name, is_optional) in secrets {
            let api: Api<Secret> = Api::namespaced(self.client.clone(), &namespace);
            match api.get_opt(&name).await.map_err(|error| error.to_string())? {
                Some(secret) => drop(facts.secrets.insert(name, secret_data(secret))),
                None if is_optional => {}
                None => return Err(format!("secret \"{name}\" not found").into()),
            }
        }
        let scratch = self.shared.machines.lock().hosts[self.index].scratch(&pod.uid().unwrap_or_default());
        for volume in volumes {
            let folder = scratch.join("volumes").join(&volume.name);
            let empty = BTreeMap::new();
            let fields = |of: Option<&[DownwardAPIVolumeFile]>| -> Vec<(String, Vec<u8>)> {
                let value = |path: &str| field_of(pod, path, &facts).unwrap_or_default().into_bytes();
                let items = of.unwrap_or_default().iter();
                items
                    .filter_map(|item| Some((item.path.clone(), value(&item.field_ref.as_ref()?.field_path))))
                    .collect()
            };
            let content = if let Some(config) = &volume.config_map {
                files(facts.configs.get(&config.name).unwrap_or(&empty), config.items.as_deref())
            } else if let Some(secret) = &volume.secret {
                let name = secret.secret_name.as_deref().unwrap_or_default();
                files(facts.secrets.get(name).unwrap_or(&empty), secret.items.as_deref())
            } else if let Some(downward) = &volume.downward_api {
                fields(downward.items.as_deref())
            } else if volume.projected.is_some() {
                let mut content = vec![];
                for source in projections(volume) {
                    if let Some(token) = &source.service_account_token {
                        content.push((token.path.clone(), self.token(pod, token).await?.into_bytes()));
                    } else if let Some(config) = &source.config_map {
                        let data = facts.configs.get(&config.name).unwrap_or(&empty);
                        content.extend(files(data, config.items.as_deref()));
                    } else if let Some(downward) = &source.downward_api {
                        content.extend(fields(downward.items.as_deref()));
                    }
                }
                content
            } else if volume.empty_dir.is_some() {
                vec![]
            } else if volume.persistent_volume_claim.is_some() {
                continue;
            } else {
                let why = format!("volume \"{}\" is of a kind that this kubelet does not know", volume.name);
                return Err(why.into());
            };
            put(&folder, &content).map_err(|error| format!("{}: {error}", folder.display()))?;
            facts.folders.insert(volume.name.clone(), folder);
        }
        Ok(facts)
    }

    /// Requests a service account token bound to the pod.
    async fn token(&self, pod: &Pod, wanted: &ServiceAccountTokenProjection) -> Result<String, String> {
        let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
        let api: Api<ServiceAccount> =
            Api::namespaced(self.client.clone(), &pod.namespace().unwrap_or_default());
        let request = json!({"spec": {
            "audiences": wanted.audience.iter().collect::<Vec<_>>(), "expirationSeconds": wanted.expiration_seconds,
            "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": pod.name_any(), "uid": pod.uid()},
        }});
        let request = serde_json::from_value(request).map_err(|error| error.to_string())?;
        let params = PostParams::default();
        let answer = api.create_token_request(account.unwrap_or("default"), &params, &request).await;
        let answer = answer.map_err(|error| format!("failed to fetch token: {error}"))?;
        Ok(answer.status.and_then(|status| status.token).unwrap_or_default())
    }

    /// Returns the name and directory of a claim's volume, if this host can mount it.
    fn persistent(&self, pod: &Pod, claim: &str, world: &Snapshot) -> Result<(String, PathBuf), Obstacle> {
        let namespace = pod.namespace().unwrap_or_default();
        let volume =
            world.claim(&namespace, claim).and_then(|claim| claim.spec.as_ref()?.volume_name.clone());
        let volume = volume.and_then(|name| world.volume(&name)).ok_or(Obstacle::Awaited)?;
        let name = volume.name_any();
        if is_network_volume(volume) {
            let attachments =
                world.attachments.iter().filter(|attachment| attached(attachment) == Some(&name));
            let mut places = attachments.map(|attachment| attachment.spec.node_name.as_str());
            match places.next() {
                Some(place) if place == self.name => {}
                Some(_) => {
                    let note = format!(
                        "Multi-Attach error for volume \"{name}\" Volume is already exclusively attached to one node \
                         and can't be attached to another"
                    );
                    return Err(Obstacle::Failed("FailedAttachVolume", note));
                }
                None => return Err(Obstacle::Awaited),
            }
        }
        let folder = path_of(volume).map(PathBuf::from).unwrap_or_default();
        match folder.is_dir() {
            true => Ok((name, folder)),
            false => Err(format!(
                "MountVolume.NewMounter initialization failed for volume \"{name}\" : path \"{}\" does not exist",
                folder.display()
            )
            .into()),
        }
    }
}

impl super::Kubernetes {
    /// Writes a changed Secret to the pods that mount it, as real kubelets do within a minute.
    pub fn refresh(&self, secret: Secret) {
        let (name, content) = (secret.metadata.name.clone(), files(&secret_data(secret), None));
        for record in self.shared.machines.lock().hosts.iter().flat_map(|host| host.records.values()) {
            let volumes = record.pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            let mounted =
                volumes.filter(|volume| volume.secret.as_ref().is_some_and(|of| of.secret_name == name));
            for folder in mounted.filter_map(|volume| record.facts.as_ref()?.folders.get(&volume.name)) {
                put(folder, &content).expect("a volume can be written");
                let files = folder.read_dir().expect("a volume can be listed").flatten();
                for removed in files.filter(|file| content.iter().all(|(name, _)| file.file_name() != **name))
                {
                    #[expect(clippy::disallowed_methods, reason = "a simulated volume needs no durability")]
                    fs::remove_file(removed.path()).expect("a file can be removed");
                }
            }
        }
    }
}

/// Gives `group` ownership of a volume, as `fsGroup` requires.
fn give(folder: &Path, group: Option<i64>) -> Result<(), String> {
    let Some(group) = group.and_then(|group| u32::try_from(group).ok()) else { return Ok(()) };
    let metadata = fs::metadata(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    // As with `OnRootMismatch`, check only the root, so that a large volume is not traversed at every start.
    if metadata.gid() == group && metadata.mode() & 0o2070 == 0o2070 {
        return Ok(());
    }
    attempt(&format!("chown -R :{group} {}", folder.display()))?;
    attempt(&format!("chmod -R g+rwX {}", folder.display()))?;
    attempt(&format!("chmod g+s {}", folder.display()))
}

/// Writes a volume's files into a directory that every container of the pod can access.
fn put(folder: &Path, content: &[(String, Vec<u8>)]) -> std::io::Result<()> {
    fs::create_dir_all(folder)?;
    fs::set_permissions(folder, fs::Permissions::from_mode(0o1777))?;
    for (name, bytes) in content {
        let path = folder.join(name);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(path, bytes)?;
    }
    Ok(())
}
