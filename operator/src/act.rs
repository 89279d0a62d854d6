//! Executes the actions of a plan, one at a time. This module makes no decisions.
//!
//! Actions carry the observed object UID or placement epoch as a precondition. If it is stale, the API server or the
//! database rejects the request, and the next reconcile observes the new state.

use crate::api::{Group, SarsenCluster, Storage, names};
use crate::database::{self, Client as Database};
use crate::observe::convert::RecordedTemplate;
use crate::observe::{earlier_configs, identify, ready_ips};
use crate::plan::{
    Action, Deletion, Identity, Note, Observed, Request, Shared, format_bytes, protected_pods, volume_size,
};
use crate::render::security::{self, Origin};
use crate::render::{self, variants};
use crate::secrets;
use hyper::Method;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim as Pvc, Pod, Secret};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Debug;

/// Timeout for a request that makes the database open an object store.
const BACKUPS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// The reasons for which a pod's readiness gate is closed.
pub const GATE_CLOSED: &str =
    "it does not have all its copies yet, is sick, or cannot be reached by the other nodes";

/// The reason that an action failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Kube(#[from] kube::Error),
    #[error(transparent)]
    Database(#[from] database::Error),
    /// Generating a self-signed certificate failed.
    #[error(transparent)]
    Certificate(#[from] rcgen::Error),
    /// The API server does not know the `Certificate` kind.
    #[error("cert-manager is not installed: install it, or remove spec.security.tls.issuerRef")]
    NoCertManager,
    /// An object was still not as rendered after it had been patched.
    #[error("an admission policy changes these fields: {0}; exempt the object from the policy")]
    Mutated(Value),
    /// The target of the action no longer exists.
    #[error("{0} no longer exists")]
    Gone(String),
    /// An object with the required name exists and does not belong to this cluster.
    #[error(
        "{} {} already exists and does not belong to this cluster{owner}: delete it if it is unused, or choose another name for the cluster or the group",
        .object.kind, .object.name
    )]
    NameTaken {
        object: Shared,
        /// Message fragment that names the owning cluster. Empty if no other cluster owns the object.
        owner: String,
    },
    /// The database cannot use a setting, such as the location of backups.
    #[error(transparent)]
    Setting(database::Error),
    /// The database does not know the endpoint of the cold tier.
    #[error("this release of the database has no cold tier: upgrade spec.image, or remove spec.cold")]
    NoColdTier,
}

impl Error {
    /// Returns whether the action failed because it was planned from stale state. The next reconcile resolves this.
    pub fn is_outdated(&self) -> bool {
        match self {
            Error::Kube(kube::Error::Api(status)) => {
                status.is_conflict()
                    || status.is_not_found()
                    || status.is_already_exists()
                    || is_uid_mismatch(status)
            }
            Error::Database(database::Error::Refused { status, .. }) => {
                *status == hyper::StatusCode::CONFLICT
            }
            Error::Gone(_) | Error::Database(database::Error::NoReadyNode) => true,
            _ => false,
        }
    }

    /// Returns the error message if the API server or the database responded with a rejection.
    pub fn refusal(&self) -> Option<String> {
        match self {
            Error::Kube(kube::Error::Api(status)) => Some(status.message.clone()),
            Error::Database(database::Error::Refused { .. })
            | Error::NoCertManager
            | Error::NoColdTier
            | Error::Mutated(_)
            | Error::Setting(_) => Some(self.to_string()),
            _ => None,
        }
    }

    /// Returns whether the error is permanent: a retry would fail until the user changes something.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Error::Setting(_) | Error::NoColdTier)
            || matches!(self, Error::Kube(kube::Error::Api(status)) if (400..500).contains(&status.code) && status.code != 429)
    }
}

/// Replaces the 404 with which an older database answers a request about the cold tier.
fn explain_missing_cold_tier(error: Error) -> Error {
    match error {
        Error::Setting(database::Error::Refused { status: hyper::StatusCode::NOT_FOUND, .. }) => {
            Error::NoColdTier
        }
        other => other,
    }
}

/// Returns whether a patch failed its UID precondition. If the object was recreated, the API server treats the UID in
/// the patch as an attempt to change an immutable field.
fn is_uid_mismatch(status: &kube::core::Status) -> bool {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    status.code == 422 && causes.into_iter().any(|cause| cause.field == "metadata.uid")
}

/// Executes actions for one cluster.
pub struct Executor<'a> {
    pub client: &'a Client,
    pub database: &'a Database,
    pub cluster: &'a SarsenCluster,
    /// The state that the actions were planned from.
    pub observed: &'a Observed,
    /// Whether pods get IPv6 addresses.
    pub has_ipv6: bool,
}

impl Executor<'_> {
    /// Executes one action.
    pub async fn act(&self, action: &Action) -> Result<(), Error> {
        match action {
            Action::AddFinalizer | Action::RemoveFinalizer => {
                let on = *action == Action::AddFinalizer;
                Ok(set_finalizer(self.client, self.cluster, names::FINALIZER, on).await?)
            }
            Action::CreateToken => {
                self.create_secret(&render::token_secret(self.cluster, &secrets::join_token())).await
            }
            Action::Apply(shared) if shared.kind == "Secret" => self.generate(shared).await,
            Action::Apply(shared) => self.apply(shared).await.map_err(|error| match error {
                Error::Kube(kube::Error::Api(status))
                    if status.code == 404 && shared.kind == "Certificate" =>
                {
                    Error::NoCertManager
                }
                error => error,
            }),
            Action::DeleteShared(shared) => self.delete_shared(shared).await,
            Action::CreateClaim { instance, group, replaces } => {
                self.create_claim(instance, group, replaces.as_ref()).await
            }
            Action::Note { instance, uid, note } => {
                self.annotate(instance, uid, annotations(self.cluster, uid, note)).await
            }
            Action::Mark(object) => self.mark(object).await,
            Action::ExpandClaim { instance, uid } => self.expand(instance, uid).await,
            Action::DeleteClaim { instance, uid, version, .. } => {
                let params = delete_if(Some(uid.clone()), Some(version.clone()));
                self.api::<Pvc>().delete(&render::names::claim(instance), &params).await?;
                Ok(())
            }
            Action::CreatePod { instance, group, template, founder } => {
                let cluster = self.cluster.with_template(template);
                // The object may have been created again without the group, whose instances must run to be drained.
                let former = Group {
                    name: group.clone(),
                    topology: None,
                    nodes: 0,
                    max_nodes: None,
                    storage: None,
                    resources: None,
                };
                let mut pod = render::pod(&cluster, cluster.spec.group(group).unwrap_or(&former), instance);
                if self.has_ipv6 {
                    variants::listen_on_ipv6(&mut pod);
                }
                if let Some(founder) = founder {
                    variants::fork(&mut pod, &cluster, founder);
                }
                self.check_created(create_pod(&self.api(), &pod, false).await, "Pod", instance).await
            }
            Action::CreateCheck { instance, group, machine } => {
                let check = variants::check(self.cluster, self.group(group)?, instance, machine.clone());
                Ok(create_pod(&self.api(), &check, false).await?)
            }
            Action::DeleteCheck { instance, uid } => {
                // The pod has no state, so there is no need to wait for a kubelet that may be unreachable.
                let params = delete_if(Some(uid.clone()), None).grace_period(0);
                self.api::<Pod>().delete(&render::names::check(instance), &params).await?;
                Ok(())
            }
            Action::DeletePod { instance, uid, end, .. } => {
                let mut params = delete_if(Some(uid.clone()), None);
                match end {
                    Deletion::Graceful | Deletion::Finished => {}
                    Deletion::Rollout => self.begin_update(instance).await?,
                    Deletion::Force => params.grace_period_seconds = Some(0),
                    Deletion::Immediate => params.grace_period_seconds = Some(1),
                }
                self.api::<Pod>().delete(instance, &params).await?;
                Ok(())
            }
            Action::SetGate { instance, uid, open } => self.set_gate(instance, uid, *open).await,
            Action::Adopt { instance, uid } => self.adopt(instance, uid).await,
            Action::Admin(request) => self.call_admin_api(request).await,
        }
    }

    fn namespace(&self) -> String {
        self.cluster.namespace().unwrap_or_default()
    }

    fn api<K: Kind>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace())
    }

    fn group(&self, name: &str) -> Result<&Group, Error> {
        self.cluster.spec.group(name).ok_or_else(|| Error::Gone(format!("group {name}")))
    }

    /// Records on the instance's PVC that its next pod is created from the spec, if the API server would accept that pod.
    async fn begin_update(&self, instance: &str) -> Result<(), Error> {
        let claim = self.observed.claims.get(instance).ok_or_else(|| Error::Gone(instance.into()))?;
        let next = render::pod(self.cluster, self.group(&claim.group)?, instance);
        self.dry_run_update(instance, &next).await?;
        let hash = next.labels().get(names::SPEC_HASH).cloned();
        self.annotate(instance, &claim.uid, vec![(names::UPDATING, hash)]).await
    }

    /// Checks with a dry run that the API server would accept the instance's updated pod.
    async fn dry_run_update(&self, instance: &str, next: &Pod) -> Result<(), Error> {
        match create_pod(&self.api(), next, true).await {
            Ok(()) => Ok(()),
            // The API server checks for a name conflict last, so all other checks have passed.
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            Err(kube::Error::Api(status)) if status.message.contains("exceeded quota") => {
                // Deleting the old pod frees its quota, so only an increase is a problem.
                let there = self.api::<Pod>().get(instance).await?;
                match render::requests_more(next, &there) {
                    true => Err(kube::Error::Api(status).into()),
                    false => Ok(()),
                }
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Generates a Secret for `spec.security`. Keeps an existing Secret, unless it holds the certificate of a database in
    /// another namespace.
    async fn generate(&self, object: &Shared) -> Result<(), Error> {
        let name = &object.name;
        let needed = security::required(self.cluster).into_iter().find(|needed| needed.object == *object);
        let data = match needed.map(|needed| needed.origin) {
            Some(Origin::Tokens) => secrets::tokens(),
            Some(Origin::SelfSigned) => {
                let data = secrets::certificate(security::dns_names(self.cluster), self.observed.now)?;
                let host = render::names::host(&self.observed.name, &self.observed.namespace);
                let found =
                    self.api::<Secret>().get_opt(name).await?.and_then(|it| it.data?.remove("tls.crt"));
                if found.is_some_and(|pem| !secrets::is_for_host(&pem.0, &host)) {
                    return self.patch::<Secret>(name, Patch::Merge(json!({ "stringData": data }))).await;
                }
                data
            }
            _ => return Err(Error::Gone(format!("Secret {name}"))),
        };
        self.create_secret(&render::secret(self.cluster, name.clone(), data)).await
    }

    async fn create_secret(&self, secret: &Secret) -> Result<(), Error> {
        match self.api::<Secret>().create(&PostParams::default(), secret).await {
            // Keep the existing Secret. It outlives the `SarsenCluster`, because retained PVCs are unusable without it.
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            other => Ok(other.map(drop)?),
        }
    }

    /// Creates or updates a shared object, and reverts the edits that others have made to it.
    async fn apply(&self, shared: &Shared) -> Result<(), Error> {
        let Shared { kind, name } = shared;
        let objects = render::shared(self.cluster, self.observed.wanted.budget).into_iter();
        let mut objects = objects.chain(earlier_configs(self.cluster, self.observed));
        let wanted = objects.find(|object| identify(object) == *shared);
        let Some(wanted) = wanted else { return Err(Error::Gone(format!("{kind} {name}"))) };
        let api = self.any(kind);
        // The caches hold only objects with the cluster label, so check for a name conflict directly.
        let found = api.get_opt(name).await?;
        if let Some(found) = &found {
            self.check_owner(shared, &found.metadata)?;
        }
        let (force, apply) = (PatchParams::apply(render::MANAGER).force(), Patch::Apply(&wanted));
        // Server-side apply keeps the fields that others have added, which may conflict with the operator's.
        let (found, applied) = match (api.patch(name, &force, &apply).await, found) {
            (Ok(applied), _) => (applied, Ok(())),
            (Err(error), Some(found)) if is_invalid(&error) => (found, Err(error.into())),
            (Err(error), _) => return Err(error.into()),
        };
        let Some(patch) = render::correction(&wanted, &found) else { return applied };
        match api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(patched) => {
                render::correction(&wanted, &patched).map_or(Ok(()), |rest| Err(Error::Mutated(rest)))
            }
            // An immutable field differs. The dry run ensures that the object can be created again.
            Err(error) if is_invalid(&error) => {
                let dry_run = PostParams { dry_run: true, ..PostParams::default() };
                match api.create(&dry_run, &wanted).await {
                    Err(kube::Error::Api(status)) if status.is_already_exists() => {}
                    other => drop(other?),
                }
                api.delete(name, &delete_if(found.uid(), None)).await?;
                api.patch(name, &force, &apply).await?;
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Sets the labels of a pod or PVC, the token hash of a pod, and the annotations that protect an object from pruning
    /// or eviction.
    async fn mark(&self, object: &Shared) -> Result<(), Error> {
        let Shared { kind, name } = object;
        let found = self.any(kind).get_metadata(name).await?;
        let mut metadata = json!({ "uid": found.uid() });
        let instance = match kind.as_str() {
            "Pod" => Some(name),
            "Secret" => None,
            _ => self.observed.claims.keys().find(|instance| names::claim(instance) == *name),
        };
        // A PVC that the user created may have a name from which the labels cannot be derived.
        if let Some(instance) = instance.filter(|it| it.starts_with(&format!("{}-", self.observed.name))) {
            metadata["labels"] = json!(render::instance_labels(self.cluster, instance));
        }
        let protection: &[_] = match kind.as_str() {
            "Pod" if protected_pods(self.observed).contains(&name.as_str()) => &render::PINNED,
            "Pod" => &[],
            _ => &render::KEEP,
        };
        let missing = protection.iter().copied().filter(|(key, _)| !found.annotations().contains_key(*key));
        metadata["annotations"] = json!(BTreeMap::from_iter(missing));
        if let Some(hash) = self.observed.wanted.token_hashes.get(name).filter(|_| kind == "Pod") {
            metadata["annotations"][names::TOKEN_HASH] = json!(hash);
        }
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        self.any(kind).patch_metadata(name, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    /// Sets annotations on the instance's PVC. A value of `None` removes the annotation.
    async fn annotate(&self, instance: &str, uid: &str, notes: Annotations) -> Result<(), Error> {
        let patch = json!({ "metadata": { "uid": uid, "annotations": BTreeMap::from_iter(notes) } });
        self.patch::<Pvc>(&names::claim(instance), Patch::Merge(patch)).await
    }

    async fn delete_shared(&self, shared: &Shared) -> Result<(), Error> {
        let Shared { kind, name } = shared;
        let api = self.any(kind);
        let Some(found) = api.get_metadata_opt(name).await? else { return Ok(()) };
        self.check_owner(shared, &found.metadata)?;
        if !self.cluster.owns(&found.metadata) {
            return Err(Error::Gone(format!("{kind} {name} of this cluster")));
        }
        api.delete(name, &delete_if(found.uid(), found.resource_version())).await?;
        Ok(())
    }

    fn any(&self, kind: &str) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.namespace(), &render::resource(kind))
    }

    /// Fails if the object does not belong to this cluster. The operator never takes over objects that it did not
    /// create.
    fn check_owner(&self, object: &Shared, found: &ObjectMeta) -> Result<(), Error> {
        let label = found.labels.as_ref().and_then(|labels| labels.get(names::CLUSTER));
        let owner = match label {
            Some(name) if *name == self.cluster.name_any() => return Ok(()),
            // The cluster owns the object, but its label was removed or edited.
            _ if self.cluster.owns(found) => return Ok(()),
            Some(other) => format!(", but to SarsenCluster {other}"),
            None => String::new(),
        };
        Err(Error::NameTaken { object: object.clone(), owner })
    }

    /// Interprets the result of a create request. `AlreadyExists` means either a stale cache or a name conflict.
    async fn check_created<K>(
        &self,
        made: Result<K, kube::Error>,
        kind: &str,
        name: &str,
    ) -> Result<(), Error> {
        let Err(error) = made else { return Ok(()) };
        if matches!(&error, kube::Error::Api(status) if status.is_already_exists())
            && let Some(found) = self.any(kind).get_metadata_opt(name).await?
        {
            self.check_owner(&Shared { kind: kind.into(), name: name.into() }, &found.metadata)?;
        }
        Err(error.into())
    }

    async fn create_claim(
        &self,
        instance: &str,
        group: &str,
        replaces: Option<&(String, String)>,
    ) -> Result<(), Error> {
        let storage =
            Storage { size: self.volume_size(group), ..self.cluster.spec.storage_of(group).clone() };
        let group = &Group { storage: Some(storage), ..self.group(group)?.clone() };
        let mut notes = BTreeMap::new();
        if let Some((old, why)) = replaces {
            notes.insert(names::REPLACES.to_owned(), old.clone());
            notes.insert(names::REPLACES_WHY.to_owned(), why.clone());
            notes.insert(names::REPLACES_SINCE.to_owned(), now());
        }
        let claim = render::claim(self.cluster, group, instance, notes);
        let made = self.api::<Pvc>().create(&PostParams::default(), &claim).await;
        self.check_created(made, "PersistentVolumeClaim", &claim.name_any()).await
    }

    /// Patches an object. Callers put the immutable UID into the patch, so that it fails on a recreated object.
    async fn patch<K: Kind>(&self, name: &str, patch: Patch<Value>) -> Result<(), Error> {
        self.api::<K>().patch(name, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    fn volume_size(&self, group: &str) -> Quantity {
        Quantity(format_bytes(volume_size(self.observed, &self.cluster.spec, group)))
    }

    async fn expand(&self, instance: &str, uid: &str) -> Result<(), Error> {
        let claim = self.observed.claims.get(instance).ok_or_else(|| Error::Gone(instance.into()))?;
        let size = self.volume_size(&claim.group);
        let patch = json!({ "metadata": { "uid": uid }, "spec": { "resources": { "requests": { "storage": size } } } });
        self.patch::<Pvc>(&render::names::claim(instance), Patch::Merge(patch)).await
    }

    async fn set_gate(&self, instance: &str, uid: &str, open: bool) -> Result<(), Error> {
        let (status, reason, message) = match open {
            true => ("True", "CopiesThere", "the instance has all its shard copies"),
            false => ("False", "CopiesMissing", GATE_CLOSED),
        };
        let condition = |kind: &str| {
            json!({
                "type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": now(),
            })
        };
        let mut conditions = vec![condition(names::GATE)];
        // The kubelet derives `Ready` from the gate, but not if its machine is dead.
        if !open && self.observed.pods.get(instance).is_some_and(|pod| pod.ready.is_some()) {
            conditions.push(condition("Ready"));
        }
        // A strategic merge patch merges conditions by type, which preserves the kubelet's conditions.
        let patch = json!({ "metadata": { "uid": uid }, "status": { "conditions": conditions } });
        self.api::<Pod>().patch_status(instance, &PatchParams::default(), &Patch::Strategic(patch)).await?;
        Ok(())
    }

    async fn adopt(&self, instance: &str, uid: &str) -> Result<(), Error> {
        // A strategic merge patch preserves other owner references.
        let patch = json!({ "metadata": { "uid": uid, "ownerReferences": [render::owner(self.cluster)] } });
        self.patch::<Pod>(instance, Patch::Strategic(patch)).await
    }

    /// Asks only one node, because each would wait for the same object store, or refuse alike.
    async fn call_one(&self, operation: &str, body: serde_json::Value) -> Result<(), Error> {
        let (ips, path) = (ready_ips(self.observed.pods.values()), format!("/api/v1/admin/{operation}"));
        let ip = ips.first().ok_or(database::Error::NoReadyNode)?;
        let nodes = self.database.clone().with_timeout(BACKUPS_TIMEOUT);
        nodes.post(ip, &path, &body).await.map(drop).map_err(Error::Setting)
    }

    async fn call_admin_api(&self, request: &Request) -> Result<(), Error> {
        let by = render::MANAGER;
        let (operation, body) = match request {
            Request::Create { instance } => {
                let ip = self.observed.pods.get(instance).and_then(|pod| pod.ip.as_deref());
                let ip = ip.ok_or_else(|| Error::Gone(instance.clone()))?;
                let body = json!(::api::CreateCluster { shards: crate::plan::shards(&self.cluster.spec) });
                self.database.post(ip, "/api/v1/admin/cluster/create", &body).await?;
                return Ok(());
            }
            Request::Restore(from) => {
                return self
                    .call_one("backups/restore", json!({ "location": from.location, "backup": from.backup }))
                    .await;
            }
            Request::Schedule(None) => {
                return self.call_one("backups/schedule", json!({ "every": "off" })).await;
            }
            Request::Schedule(Some(it)) => {
                let body = json!({
                    "location": it.location, "every": format!("{}s", it.interval_s), "keep": it.keep,
                    "bytes_per_second": it.bytes_per_second, "by": by,
                });
                return self.call_one("backups/schedule", body).await;
            }
            Request::Cold(cold) => {
                let body = json!(::api::SetCold {
                    location: Some(cold.location.clone()),
                    after: Some(cold.after.to_string()),
                    dry_run: false,
                });
                return self.call_one("cold/set", body).await.map_err(explain_missing_cold_tier);
            }
            Request::Tenancy(mode) => return self.call_one("tenancy", json!({ "mode": mode })).await,
            Request::Cancel { job } => (&*format!("jobs/{job}/cancel"), json!({})),
            Request::Add { node } => ("cluster/add", json!({ "node": node, "by": by })),
            Request::Replace { old, new, lost, epoch } => {
                ("cluster/replace", json!({ "old": old, "new": new, "lost": lost, "epoch": epoch, "by": by }))
            }
            Request::Remove { node, lost, epoch } => {
                ("cluster/remove", json!({ "node": node, "lost": lost, "epoch": epoch, "by": by }))
            }
            Request::ReplicationFactor { factor, epoch } => {
                ("cluster/replication-factor", json!({ "factor": factor, "epoch": epoch, "by": by }))
            }
            Request::Heal { node, epoch } => {
                ("cluster/heal", json!({ "node": node, "epoch": epoch, "by": by }))
            }
        };
        let path = format!("/api/v1/admin/{operation}");
        self.database.any(ready_ips(self.observed.pods.values()), Method::POST, &path, Some(&body)).await?;
        Ok(())
    }
}

/// A namespaced Kubernetes kind with a static type.
pub trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
}

impl<K> Kind for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + Sync
        + 'static
{
}

/// Adds or removes a finalizer. Fails with a conflict if `object` is stale.
pub async fn set_finalizer<K: Kind>(client: &Client, object: &K, name: &str, on: bool) -> kube::Result<()> {
    let mut list = object.finalizers().to_vec();
    list.retain(|other| other != name);
    if on {
        list.push(name.to_owned());
    }
    // The resource version prevents overwriting another client's change to the list.
    let patch = json!({ "metadata": { "finalizers": list, "resourceVersion": object.resource_version() } });
    let api = Api::<K>::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    api.patch_metadata(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?;
    Ok(())
}

/// Creates a pod. If the API server rejects the default user and group IDs, as OpenShift does, tries again without them.
pub async fn create_pod(api: &Api<Pod>, pod: &Pod, dry_run: bool) -> kube::Result<()> {
    let params = PostParams { dry_run, ..PostParams::default() };
    let Err(error) = api.create(&params, pod).await else { return Ok(()) };
    let names_ids =
        |message: &str| ["runAsUser", "runAsGroup", "fsGroup"].iter().any(|id| message.contains(id));
    match (&error, variants::without_default_ids(pod)) {
        (kube::Error::Api(status), Some(pod)) if names_ids(&status.message) => {
            api.create(&params, &pod).await.map(drop)
        }
        _ => Err(error),
    }
}

fn is_invalid(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 422)
}

/// Returns delete options with the given preconditions.
fn delete_if(uid: Option<String>, resource_version: Option<String>) -> DeleteParams {
    DeleteParams::background().preconditions(Preconditions { uid, resource_version })
}

/// Changes to annotations. A value of `None` removes the annotation.
type Annotations = Vec<(&'static str, Option<String>)>;

/// Returns the annotations to set for `note` on the PVC with the given UID.
fn annotations(cluster: &SarsenCluster, uid: &str, note: &Note) -> Annotations {
    match note {
        Note::Suspect(why) => {
            vec![(names::SUSPECT_WHY, Some(why.clone())), (names::SUSPECT_SINCE, Some(now()))]
        }
        Note::Clear => vec![(names::SUSPECT_WHY, None), (names::SUSPECT_SINCE, None), (names::VACATED, None)],
        Note::Leave(why) => vec![(names::LEAVING, Some(why.word().into()))],
        Note::Retire => vec![(names::RETIRED, Some(now()))],
        Note::Settle => {
            vec![(names::REPLACES, None), (names::REPLACES_WHY, None), (names::REPLACES_SINCE, None)]
        }
        Note::Create => vec![(names::CREATES, Some("true".into()))],
        Note::Identity(identity) => known(uid, identity),
        Note::Template(template) => {
            let recorded = RecordedTemplate { cluster: cluster.uid(), template: (**template).clone() };
            vec![(names::TEMPLATE, Some(json!(recorded).to_string())), (names::UPDATING, None)]
        }
        Note::Revert => vec![(names::UPDATING, None)],
        Note::Vacate => vec![(names::VACATED, Some(now()))],
        Note::Refill(node) => vec![(names::REFILLS, Some(node.clone())), (names::REFILLS_SINCE, Some(now()))],
        Note::EndRefill => vec![(names::REFILLS, None), (names::REFILLS_SINCE, None)],
        Note::DropRefillRequest => vec![(names::REFILL, None)],
        Note::Release(is_released) => vec![(names::RELEASED, is_released.then(|| "true".into()))],
        Note::Origin(namespace) => vec![(names::HOME, Some(namespace.clone()))],
        Note::Found => vec![(names::FOUNDS, cluster.namespace())],
        Note::Scale(scaled) => vec![
            (names::SCALED_TO, scaled.as_ref().map(|scaled| scaled.nodes.to_string())),
            (names::SCALED_WHY, scaled.as_ref().map(|scaled| scaled.why.clone())),
        ],
        Note::Short(is_short) => vec![(names::SHORT_SINCE, is_short.then(now))],
    }
}

fn known(uid: &str, identity: &Identity) -> Annotations {
    let host = identity.host.as_ref();
    let all = [
        (names::NODE_ID, identity.node_id.clone()),
        (names::CLUSTER_ID, identity.cluster_id.clone()),
        (names::HOST, host.map(|host| host.name.clone())),
        (names::HOST_UID, host.map(|host| host.uid.clone())),
        (names::HOST_MACHINE, host.map(|host| host.machine.clone())),
        (names::HOST_CLAIM, host.map(|_| uid.to_owned())),
        (names::HOME, identity.home.clone()),
    ];
    // A founder's mark must not be copied into a later backup.
    let joined = identity.home.as_ref().map(|_| (names::FOUNDS, None));
    // Omit unknown values, so that previously recorded values are kept.
    all.into_iter().filter(|(_, value)| value.is_some()).chain(joined).collect()
}

/// Returns the current time with sub-second precision. Truncating it would shorten grace periods.
fn now() -> String {
    Timestamp::now().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::StatusCode;
    use kube::core::Status;

    #[test]
    fn rejected_cold_tier_is_reported_and_backs_off() {
        for (status, message, expected) in [
            (StatusCode::NOT_FOUND, "no such endpoint", "has no cold tier: upgrade spec.image"),
            (StatusCode::CONFLICT, "upgrade all nodes", "upgrade all nodes"),
        ] {
            let refused = database::Error::Refused { url: "u".into(), status, message: message.into() };
            let error = explain_missing_cold_tier(Error::Setting(refused));
            assert!(error.is_permanent() && !error.is_outdated(), "{error}");
            assert!(error.refusal().unwrap().contains(expected), "{error}");
        }
    }

    #[test]
    fn errors_caused_by_stale_state_are_not_failures() {
        let kube = |code: u16, reason: &str| {
            Error::Kube(kube::Error::Api(Status::failure("no", reason).with_code(code).boxed()))
        };
        let invalid = |field: &str| {
            let details =
                json!({ "causes": [{ "reason": "FieldValueInvalid", "message": "no", "field": field }] });
            let mut status = Status::failure("no", "Invalid").with_code(422);
            status.details = Some(serde_json::from_value(details).unwrap());
            Error::Kube(kube::Error::Api(status.boxed()))
        };
        let refused = |status| {
            let url = "http://10.0.0.1:7420/x".to_owned();
            Error::Database(database::Error::Refused { url, status, message: "no".into() })
        };
        for outdated in [
            kube(409, "Conflict"),
            kube(409, "AlreadyExists"),
            kube(404, "NotFound"),
            invalid("metadata.uid"),
            refused(StatusCode::CONFLICT),
            Error::Database(database::Error::NoReadyNode),
            Error::Gone("x".into()),
        ] {
            assert!(outdated.is_outdated(), "{outdated}");
        }
        let object = Shared { kind: "Service".into(), name: "metrics".into() };
        for failure in [
            kube(403, "Forbidden"),
            kube(500, "InternalError"),
            invalid("spec.resources"),
            refused(StatusCode::BAD_REQUEST),
            refused(StatusCode::SERVICE_UNAVAILABLE),
            Error::NameTaken { object, owner: String::new() },
        ] {
            assert!(!failure.is_outdated(), "{failure}");
        }
    }

    #[test]
    fn a_name_conflict_reports_the_owner_and_a_fix() {
        let object = Shared { kind: "Pod".into(), name: "a-b-c-1".into() };
        let said = Error::NameTaken { object, owner: ", but to SarsenCluster a-b".into() }.to_string();
        assert!(
            said.starts_with(
                "Pod a-b-c-1 already exists and does not belong to this cluster, but to SarsenCluster a-b: "
            ),
            "{said}"
        );
        assert!(said.contains("choose another name"), "{said}");
    }

    #[test]
    fn unknown_values_do_not_overwrite_annotations() {
        let note = Note::Identity(Box::new(Identity { node_id: Some("ab".into()), ..Identity::default() }));
        let annotations = |note| annotations(&render::sample::cluster(), "uid", note);
        assert_eq!(annotations(&note), [(names::NODE_ID, Some("ab".to_owned()))]);
        assert_eq!(
            annotations(&Note::Clear),
            [(names::SUSPECT_WHY, None), (names::SUSPECT_SINCE, None), (names::VACATED, None)]
        );
    }
}
