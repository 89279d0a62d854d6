//! Compares the shared objects rendered from the spec with the existing objects. Finds objects to apply, objects to
//! delete, and name conflicts.

use super::caches::Key;
use super::observer::{ClusterCache, Observer};
use crate::api::{Group, SarsenCluster, names};
use crate::plan::{Budget, Desired, Shared};
use crate::render::security::{self, Origin, RequiredSecret};
use crate::render::{self, APPLIED_HASH};
use k8s_openapi::api::core::v1 as core;
use kube::api::{DynamicObject, PartialObjectMeta};
use kube::{Api, Resource, ResourceExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MONITOR: &str = "ServiceMonitor";
/// Kinds that are not watched. A cluster has at most one object of each kind, named after the cluster.
const UNWATCHED: [&str; 3] = [MONITOR, "NetworkPolicy", "Certificate"];

/// Cached results of rendering a spec. Valid until the cluster's UID, generation or disruption budget changes.
#[derive(Debug)]
pub(super) struct Rendered {
    of: (Option<String>, Option<i64>, Budget),
    /// Hash of the pod spec, by group.
    hashes: BTreeMap<String, String>,
    /// The shared objects, each with its hash.
    objects: Vec<(Shared, Option<String>)>,
    problems: Vec<String>,
}

impl Rendered {
    fn new(cluster: &SarsenCluster, budget: Budget) -> Rendered {
        let stamped = |object: DynamicObject| {
            let hash = object.annotations().get(APPLIED_HASH).cloned();
            let kind = object.types.as_ref().map(|types| types.kind.clone()).unwrap_or_default();
            (Shared { kind, name: object.name_any() }, hash)
        };
        let hash = |group: &Group| (group.name.clone(), render::spec_hash(cluster, group));
        Rendered {
            of: (cluster.uid(), cluster.metadata.generation, budget),
            hashes: cluster.spec.groups.iter().map(hash).collect(),
            objects: render::shared(cluster, budget).into_iter().map(stamped).collect(),
            problems: render::invalid_settings(&cluster.spec.config),
        }
    }

    /// Returns the names of the desired objects of `kind`.
    fn names(&self, kind: &str) -> BTreeSet<String> {
        let of_kind = self.objects.iter().filter(|(shared, _)| shared.kind == kind);
        of_kind.map(|(shared, _)| shared.name.clone()).collect()
    }
}

impl Observer {
    /// Returns the cluster's desired state, and how the shared objects differ from it.
    pub(super) async fn wanted(
        &self,
        cluster: &SarsenCluster,
        key: &Key,
        budget: Budget,
        pods: &[Arc<core::Pod>],
        memory: &mut ClusterCache,
    ) -> Desired {
        let of = (cluster.uid(), cluster.metadata.generation, budget);
        let known = memory.rendered.take().filter(|rendered| rendered.of == of);
        if known.is_none() {
            memory.secrets.clear();
        }
        let rendered = known.unwrap_or_else(|| Arc::new(Rendered::new(cluster, budget)));
        memory.rendered = Some(rendered.clone());
        self.recheck_conflicts(cluster, key, memory).await;
        let (configs, services, budgets) =
            (self.caches.configs.list(key), self.caches.services.list(key), self.caches.budgets.list(key));
        let mut stale = Vec::new();
        for (shared, hash) in &rendered.objects {
            let Shared { kind, name } = shared;
            let found = match kind.as_str() {
                "ConfigMap" => hash_of(&configs, name),
                "Service" => hash_of(&services, name),
                "PodDisruptionBudget" => {
                    // Compare the PodDisruptionBudget's spec as well as its hash: a manual edit could allow unsafe
                    // evictions.
                    let kept = |one: &&Arc<_>| render::is_budget(one, cluster, budget);
                    hash_of(&budgets, name).filter(|_| budgets.iter().any(|one| kept(&one)))
                }
                MONITOR if !self.has_monitors => continue,
                _ => {
                    if memory.unwatched.get(kind) != Some(hash) {
                        memory.unwatched.remove(kind);
                        if let Ok(Some(found)) = self.meta(key, kind, name).await {
                            memory.unwatched.insert(kind.clone(), hash_of(&[Arc::new(found)], name));
                        }
                    }
                    memory.unwatched.get(kind).cloned().flatten()
                }
            };
            if found != *hash && !memory.conflicts.contains_key(shared) {
                stale.push(shared.clone());
            }
        }
        let (to_make, mut problems) = self.check_secrets(cluster, key, memory).await;
        stale.extend(to_make);
        problems.extend(rendered.problems.iter().chain(memory.conflicts.values()).cloned());
        let mut surplus = self.surplus(cluster, key, &rendered, memory).await;
        let mut needed = rendered.names("ConfigMap");
        needed.extend(pods.iter().flat_map(|pod| configs_of(pod)));
        let prefix = render::names::config(&key.name, "");
        let configs = unneeded(configs, cluster, "ConfigMap", &needed);
        surplus.extend(configs.filter(|shared| shared.name.starts_with(&prefix)));
        let needed = rendered.names("PodDisruptionBudget");
        surplus.extend(unneeded(budgets, cluster, "PodDisruptionBudget", &needed));
        Desired { budget, hashes: rendered.hashes.clone(), stale, surplus, problems }
    }

    /// Drops the recorded name conflicts whose object is now deleted or belongs to this cluster.
    async fn recheck_conflicts(&self, cluster: &SarsenCluster, key: &Key, memory: &mut ClusterCache) {
        for shared in memory.conflicts.keys().cloned().collect::<Vec<_>>() {
            let is_free = match self.meta(key, &shared.kind, &shared.name).await {
                Ok(Some(found)) => {
                    found.labels().get(names::CLUSTER) == Some(&cluster.name_any())
                        || cluster.owns(&found.metadata)
                }
                Ok(None) => true,
                Err(_) => false,
            };
            if is_free {
                memory.conflicts.remove(&shared);
            }
        }
    }

    /// Returns the Secrets of `spec.security` that the operator must create, and errors for other unusable Secrets.
    async fn check_secrets(
        &self,
        cluster: &SarsenCluster,
        key: &Key,
        memory: &mut ClusterCache,
    ) -> (Vec<Shared>, Vec<String>) {
        let (mut to_make, mut problems) = (Vec::new(), Vec::new());
        for RequiredSecret { name, origin, keys } in security::secrets(cluster) {
            if memory.secrets.contains(&name) {
                continue;
            }
            let api = Api::<core::Secret>::namespaced(self.client.clone(), &key.namespace);
            match (api.get_opt(&name).await, origin) {
                (Ok(Some(secret)), _) => {
                    let data = secret.data.unwrap_or_default();
                    match keys.iter().find(|key| data.get(**key).is_none_or(|value| value.0.is_empty())) {
                        Some(key) => problems.push(format!("the Secret {name} lacks the key {key}: add it")),
                        None => drop(memory.secrets.insert(name)),
                    }
                }
                (Ok(None), Origin::Tokens | Origin::SelfSigned) => to_make.push(Shared { kind: "Secret".into(), name }),
                (Ok(None), Origin::Given) => problems.push(format!("the Secret {name} does not exist: create it")),
                (Ok(None), Origin::Issued) => problems.push(format!(
                    "cert-manager has not created the Secret {name} yet: `kubectl describe certificate {}` says why",
                    key.name
                )),
                (Err(error), _) => problems.push(format!("the Secret {name} cannot be read: {error}")),
            }
        }
        (to_make, problems)
    }

    /// Returns the unwatched objects that an earlier spec created and the current spec does not need.
    async fn surplus(
        &self,
        cluster: &SarsenCluster,
        key: &Key,
        rendered: &Rendered,
        memory: &mut ClusterCache,
    ) -> Vec<Shared> {
        let mut surplus = Vec::new();
        for kind in UNWATCHED.into_iter().filter(|kind| self.has_monitors || *kind != MONITOR) {
            if !rendered.names(kind).is_empty() || memory.unwatched.get(kind) == Some(&None) {
                continue;
            }
            memory.unwatched.remove(kind);
            match self.meta(key, kind, &key.name).await {
                Ok(Some(found)) if cluster.owns(&found.metadata) => {
                    surplus.push(Shared { kind: kind.into(), name: key.name.clone() })
                }
                // Retry on the next reconcile, unless the kind is not installed (404) or the Role predates it (403).
                Err(error) if !matches!(&error, kube::Error::Api(status) if matches!(status.code, 403 | 404)) =>
                    {}
                _ => drop(memory.unwatched.insert(kind.into(), None)),
            }
        }
        surplus
    }

    /// Fetches an object's metadata from the API server.
    async fn meta(
        &self,
        key: &Key,
        kind: &str,
        name: &str,
    ) -> Result<Option<PartialObjectMeta<DynamicObject>>, kube::Error> {
        let resource = render::resource(kind);
        Api::<DynamicObject>::namespaced_with(self.client.clone(), &key.namespace, &resource)
            .get_metadata_opt(name)
            .await
    }
}

fn hash_of<K: ResourceExt>(objects: &[Arc<K>], name: &str) -> Option<String> {
    let found = objects.iter().find(|object| object.meta().name.as_deref() == Some(name))?;
    found.annotations().get(APPLIED_HASH).cloned()
}

/// Returns the names of the ConfigMaps that a pod mounts.
fn configs_of(pod: &core::Pod) -> impl Iterator<Item = String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| volume.config_map.as_ref().map(|config| config.name.clone()))
}

fn unneeded<K: Resource>(
    objects: Vec<Arc<K>>,
    cluster: &SarsenCluster,
    kind: &str,
    needed: &BTreeSet<String>,
) -> impl Iterator<Item = Shared> {
    let is_surplus = |object: &Arc<K>| {
        cluster.owns(object.meta())
            && object.meta().deletion_timestamp.is_none()
            && !needed.contains(&object.name_any())
    };
    objects.into_iter().filter(is_surplus).map(|object| Shared { kind: kind.into(), name: object.name_any() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{self, Action, Observed};
    use crate::render::sample;
    use k8s_openapi::api::core::v1::ConfigMap;

    #[test]
    fn only_owned_and_unused_config_maps_are_surplus() {
        let cluster = sample::cluster();
        let ours = render::shared(&cluster, Budget::default()).remove(0);
        let config = |name: &str, owned: bool| {
            let mut config = ConfigMap { metadata: ours.metadata.clone(), ..ConfigMap::default() };
            config.metadata.name = Some(name.into());
            if !owned {
                config.metadata.owner_references = None;
            }
            Arc::new(config)
        };
        let pod = render::pod(&cluster, &cluster.spec.groups[0], "metrics-a-1");
        let used: BTreeSet<String> = configs_of(&pod).collect();
        assert_eq!(used, [ours.name_any()].into());
        let mut going = config("metrics-config-3", true);
        Arc::make_mut(&mut going).metadata.deletion_timestamp =
            Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(jiff::Timestamp::UNIX_EPOCH));
        let all = vec![
            config(&ours.name_any(), true),
            config("metrics-config-1", true),
            config("metrics-config-2", false),
            going,
        ];
        let surplus: Vec<String> =
            unneeded(all, &cluster, "ConfigMap", &used).map(|shared| shared.name).collect();
        assert_eq!(surplus, ["metrics-config-1"]);
        // Objects owned by an earlier cluster with the same name are left to the garbage collector.
        let mut anew = cluster.clone();
        anew.metadata.uid = Some("another".into());
        assert_eq!(unneeded(vec![config("x", true)], &anew, "ConfigMap", &used).count(), 0);
    }

    #[test]
    fn surplus_objects_are_deleted_one_at_a_time_unless_paused() {
        let shared = |name: &str| Shared { kind: "ConfigMap".into(), name: name.into() };
        let mut observed = Observed {
            name: "metrics".into(),
            spec: Some(sample::cluster().spec),
            wanted: Desired { surplus: vec![shared("x"), shared("y")], ..Desired::default() },
            ..Observed::default()
        };
        let deleted = |observed: &Observed| -> Vec<Action> {
            let actions = plan::plan(observed).actions;
            actions.into_iter().filter(|action| matches!(action, Action::DeleteShared(_))).collect()
        };
        assert_eq!(deleted(&observed), [Action::DeleteShared(shared("x"))]);
        observed.paused = true;
        assert_eq!(deleted(&observed), []);
    }
}
