//! Compares the shared objects rendered from the spec with the existing objects. Finds objects to apply, objects to
//! delete, and name conflicts.

use super::caches::Key;
use super::observer::{ClusterCache, Observer};
use crate::api::{Group, SarsenCluster, names};
use crate::plan::{self, Budget, Observed, Shared};
use crate::render;
use k8s_openapi::api::core::v1 as core;
use kube::api::DynamicObject;
use kube::{Api, Resource, ResourceExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MONITOR: &str = "ServiceMonitor";
/// Kinds that are read in every reconcile instead of being watched. A cluster has at most one object of each kind, named
/// after the cluster.
const UNWATCHED: [&str; 3] = [MONITOR, "NetworkPolicy", "Certificate"];

/// Cached results of rendering a spec. Valid until the cluster's UID, generation or disruption budget changes.
#[derive(Debug)]
pub(super) struct Rendered {
    of: (Option<String>, Option<i64>, Budget),
    /// Hash of the pod spec, by group.
    hashes: BTreeMap<String, String>,
    /// The hash that a pod spec with another replication factor stands for. The setting only matters when a database
    /// is created, so it restarts no pod.
    equivalents: BTreeMap<String, String>,
    objects: Vec<DynamicObject>,
    problems: Vec<String>,
}

impl Rendered {
    fn new(cluster: &SarsenCluster, budget: Budget) -> Rendered {
        let hash = |group: &Group| (group.name.clone(), render::spec_hash(cluster, group));
        let hashes: BTreeMap<String, String> = cluster.spec.groups.iter().map(hash).collect();
        let mut equivalents = BTreeMap::new();
        let mut other = cluster.clone();
        for factor in [1, 3, 5, 7] {
            other.spec.replication_factor = factor;
            let pair = |group: &Group| (render::spec_hash(&other, group), hashes[&group.name].clone());
            equivalents.extend(cluster.spec.groups.iter().map(pair));
        }
        Rendered {
            of: (cluster.uid(), cluster.metadata.generation, budget),
            hashes,
            equivalents,
            objects: render::shared(cluster, budget),
            problems: [
                render::invalid_settings(&cluster.spec.config),
                render::sign_in::invalid_values(cluster),
            ]
            .concat(),
        }
    }
}

/// Returns the kind and name of a rendered object.
pub fn identify(object: &DynamicObject) -> Shared {
    let kind = object.types.as_ref().map(|types| types.kind.clone()).unwrap_or_default();
    Shared { kind, name: object.name_any() }
}

/// Returns the ConfigMaps of the recorded templates that the spec no longer has.
pub fn earlier_configs(cluster: &SarsenCluster, observed: &Observed) -> Vec<DynamicObject> {
    let mut templates = observed.templates();
    templates
        .retain(|it| !cluster.spec.groups.iter().any(|group| cluster.spec.template(&group.name) == **it));
    templates.into_iter().map(|template| render::config_map(&cluster.with_template(template))).collect()
}

impl Observer {
    /// Records in `observed` the cluster's desired state, and how the shared objects differ from it.
    pub(super) async fn compare(
        &self,
        cluster: &SarsenCluster,
        key: &Key,
        pods: &[Arc<core::Pod>],
        observed: &mut Observed,
        memory: &mut ClusterCache,
    ) {
        self.check_required(cluster, pods, observed).await;
        observed.wanted.problems.extend(self.check_issuers(cluster).await);
        let rejections = self.check_admission(cluster, observed, memory).await;
        observed.wanted.missing.extend(rejections);
        let budget = plan::budget(observed);
        let of = (cluster.uid(), cluster.metadata.generation, budget);
        let known = memory.rendered.take().filter(|rendered| rendered.of == of);
        let rendered = known.unwrap_or_else(|| Arc::new(Rendered::new(cluster, budget)));
        memory.rendered = Some(rendered.clone());
        self.recheck_conflicts(cluster, key, memory).await;
        let updating = observed.claims.values_mut().filter_map(|claim| claim.updating.as_mut());
        for hash in observed.pods.values_mut().map(|pod| &mut pod.hash).chain(updating) {
            rendered.equivalents.get(hash).into_iter().for_each(|wanted| hash.clone_from(wanted));
        }

        let earlier = earlier_configs(cluster, observed);
        let (wanted, mut needed) = (&mut observed.wanted, BTreeSet::new());
        for object in rendered.objects.iter().chain(&earlier) {
            let shared = identify(object);
            let is_skipped =
                memory.conflicts.contains_key(&shared) || (shared.kind == MONITOR && !self.has_monitors);
            if !needed.insert(shared.clone()) || is_skipped {
                continue;
            }
            let found = match self.caches.shared.get(shared.kind.as_str()) {
                Some(cache) => cache.of(key).get(&shared.name).map(|found| found.0.clone()),
                // Applying the object reports the reason that it cannot be read.
                None => self.get(key, &shared.kind, &shared.name).await.ok().flatten().map(Arc::new),
            };
            if found.is_none_or(|found| render::correction(object, &found).is_some()) {
                wanted.stale.push(shared);
            }
        }
        let mounted = pods.iter().flat_map(|pod| configs_of(pod));
        needed.extend(mounted.map(|name| Shared { kind: "ConfigMap".into(), name }));
        wanted.surplus = self.surplus(cluster, key, &needed, memory).await;
        wanted.problems.extend(rendered.problems.iter().chain(memory.conflicts.values()).cloned());
        (wanted.budget, wanted.hashes) = (budget, rendered.hashes.clone());
    }

    /// Drops the recorded name conflicts whose object is now deleted or belongs to this cluster.
    async fn recheck_conflicts(&self, cluster: &SarsenCluster, key: &Key, memory: &mut ClusterCache) {
        for shared in memory.conflicts.keys().cloned().collect::<Vec<_>>() {
            let is_free = match self.get(key, &shared.kind, &shared.name).await {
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

    /// Returns the objects that an earlier spec created and that are not `needed`.
    async fn surplus(
        &self,
        cluster: &SarsenCluster,
        key: &Key,
        needed: &BTreeSet<Shared>,
        memory: &mut ClusterCache,
    ) -> Vec<Shared> {
        let mut surplus = Vec::new();
        for kind in UNWATCHED.into_iter().filter(|kind| self.has_monitors || *kind != MONITOR) {
            let shared = Shared { kind: kind.into(), name: key.name.clone() };
            if needed.contains(&shared) {
                memory.absent.remove(kind);
            } else if !memory.absent.contains(kind) {
                match self.get(key, kind, &key.name).await {
                    Ok(Some(found)) if cluster.owns(&found.metadata) => surplus.push(shared),
                    // Retry on the next reconcile, unless the kind is not installed (404) or the Role predates it (403).
                    Err(error) if !matches!(&error, kube::Error::Api(status) if matches!(status.code, 403 | 404)) =>
                        {}
                    _ => drop(memory.absent.insert(kind)),
                }
            }
        }
        let unneeded = |kind: &str| unneeded(self.caches.shared[kind].list(key), cluster, kind, needed);
        let prefix = render::names::config(&key.name, "");
        surplus.extend(unneeded("ConfigMap").into_iter().filter(|shared| shared.name.starts_with(&prefix)));
        surplus.extend(unneeded("PodDisruptionBudget"));
        surplus
    }

    /// Fetches an object from the API server.
    async fn get(&self, key: &Key, kind: &str, name: &str) -> Result<Option<DynamicObject>, kube::Error> {
        Api::<DynamicObject>::namespaced_with(self.client.clone(), &key.namespace, &render::resource(kind))
            .get_opt(name)
            .await
    }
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
    needed: &BTreeSet<Shared>,
) -> Vec<Shared> {
    let is_ours =
        |object: &&Arc<K>| cluster.owns(object.meta()) && object.meta().deletion_timestamp.is_none();
    let ours =
        objects.iter().filter(is_ours).map(|object| Shared { kind: kind.into(), name: object.name_any() });
    ours.filter(|shared| !needed.contains(shared)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Action, Desired};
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
        assert_eq!(configs_of(&pod).collect::<Vec<_>>(), [ours.name_any()]);
        let used = [identify(&ours)].into();
        let mut going = config("metrics-config-3", true);
        Arc::make_mut(&mut going).metadata.deletion_timestamp = Some(
            k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(k8s_openapi::jiff::Timestamp::UNIX_EPOCH),
        );
        let all = vec![
            config(&ours.name_any(), true),
            config("metrics-config-1", true),
            config("metrics-config-2", false),
            going,
        ];
        let surplus: Vec<String> =
            unneeded(all, &cluster, "ConfigMap", &used).into_iter().map(|shared| shared.name).collect();
        assert_eq!(surplus, ["metrics-config-1"]);
        // Objects owned by an earlier cluster with the same name are left to the garbage collector.
        let mut anew = cluster.clone();
        anew.metadata.uid = Some("another".into());
        assert_eq!(unneeded(vec![config("x", true)], &anew, "ConfigMap", &used).len(), 0);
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
