//! Finds the pod and the PVC of each instance, even if their labels were removed or edited.
//!
//! Objects are listed by label. An instance that is known from one of its parts but lacks its pod or PVC is also looked
//! up by name, because a PVC that only seems to be gone would be replaced without a grace period.

use super::convert;
use crate::act::Kind;
use crate::api::{SarsenCluster, Template, names};
use crate::plan::{self, Claim, Shared};
use crate::render;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim as Pvc, Pod};
use kube::{Api, Client, Resource, ResourceExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The pods and PVCs of one cluster, by instance name.
pub(super) struct Members<'a> {
    cluster: &'a SarsenCluster,
    pub pods: BTreeMap<String, Arc<Pod>>,
    claims: BTreeMap<String, Arc<Pvc>>,
    /// The objects whose labels or annotations must be restored.
    pub unmarked: BTreeSet<Shared>,
}

impl<'a> Members<'a> {
    /// Keeps those of the listed objects whose labels agree with their names.
    pub fn new(cluster: &'a SarsenCluster, pods: Vec<Arc<Pod>>, claims: Vec<Arc<Pvc>>) -> Members<'a> {
        let (pods, claims) = (labeled(cluster, pods, str::to_owned), labeled(cluster, claims, names::claim));
        let unprotected = claims.values().filter(|claim| !render::is_kept(&***claim));
        let unmarked = unprotected.map(|claim| identify(&**claim)).collect();
        Members { cluster, pods, claims, unmarked }
    }

    /// Returns the instances that have only a pod or only a PVC, except those that need no pod.
    pub fn incomplete(&self) -> Vec<String> {
        let podless = self.claims.iter().filter(|(name, claim)| {
            !self.pods.contains_key(*name) && !claim.annotations().contains_key(names::RETIRED)
        });
        let claimless = self.pods.keys().filter(|name| !self.claims.contains_key(*name));
        podless.map(|(name, _)| name).chain(claimless).cloned().collect()
    }

    /// Returns whether the instance has a pod or a PVC.
    pub fn has(&self, instance: &str) -> bool {
        self.pods.contains_key(instance) || self.claims.contains_key(instance)
    }

    /// Looks up the missing objects of an instance by name.
    pub async fn recover(&mut self, client: &Client, instance: &str) -> Result<(), kube::Error> {
        let cluster = self.cluster;
        if !self.pods.contains_key(instance) {
            let pod = self.fetch(client, instance, instance, |pod: &Pod| cluster.owns(pod.meta())).await?;
            self.pods.extend(pod.map(|pod| (instance.to_owned(), pod)));
        }
        if !self.claims.contains_key(instance) {
            let is_ours = |claim: &Pvc| claim.annotations().contains_key(names::CLUSTER_ID);
            let claim = self.fetch(client, instance, &names::claim(instance), is_ours).await?;
            self.claims.extend(claim.map(|claim| (instance.to_owned(), claim)));
        }
        Ok(())
    }

    /// Fetches an object of the instance, and returns it with the labels that it should have.
    async fn fetch<K: Kind>(
        &mut self,
        client: &Client,
        instance: &str,
        name: &str,
        is_ours: impl Fn(&K) -> bool,
    ) -> Result<Option<Arc<K>>, kube::Error> {
        let api = Api::<K>::namespaced(client.clone(), &self.cluster.namespace().unwrap_or_default());
        let Some(mut object) = api.get_opt(name).await?.filter(is_ours) else { return Ok(None) };
        let before = object.labels().clone();
        object.labels_mut().extend(render::instance_labels(self.cluster, instance));
        if *object.labels() != before {
            self.unmarked.insert(identify(&object));
        }
        Ok(Some(Arc::new(object)))
    }

    /// Converts the objects into the planner's types.
    pub fn convert(&self) -> (BTreeMap<String, plan::Pod>, BTreeMap<String, Claim>) {
        let claim = |object: &Arc<Pvc>| {
            let (instance, claim) = convert::claim(object)?;
            let template = convert::template(object, self.cluster).or_else(|| self.infer_template(&instance));
            Some((instance, Claim { template, ..claim }))
        };
        (
            self.pods.values().filter_map(|pod| convert::pod(pod)).collect(),
            self.claims.values().filter_map(claim).collect(),
        )
    }

    /// Returns the template of a ready pod that differs from the spec only in its image. Earlier releases recorded no
    /// template, and the operator and the image are often upgraded together.
    fn infer_template(&self, instance: &str) -> Option<Template> {
        let (object, spec) = (self.pods.get(instance)?, &self.cluster.spec);
        let container = object.spec.as_ref()?.containers.iter().find(|it| it.name == "sarsen")?;
        let image = container.image.clone().filter(|image| *image != spec.image)?;
        let pod = convert::pod(object)?.1;
        let template = Template { image, ..spec.template(&pod.group) };
        let earlier = self.cluster.with_template(&template);
        let hash = render::spec_hash(&earlier, earlier.spec.group(&pod.group)?);
        (pod.ready.is_some() && pod.hash == hash).then_some(template)
    }
}

/// Returns the objects whose instance and group labels agree with their name, by instance.
fn labeled<K: ResourceExt>(
    cluster: &SarsenCluster,
    objects: Vec<Arc<K>>,
    name_of: fn(&str) -> String,
) -> BTreeMap<String, Arc<K>> {
    let name = cluster.name_any();
    let by_instance = |object: Arc<K>| {
        let (instance, group) = (object.labels().get(names::INSTANCE)?, object.labels().get(names::GROUP)?);
        // A user may have created a PVC whose instance is not named after its group.
        let has_group =
            !instance.starts_with(&format!("{name}-")) || group == plan::group_of(&name, instance);
        (has_group && name_of(instance) == object.name_any()).then(|| (instance.clone(), object.clone()))
    };
    objects.into_iter().filter_map(by_instance).collect()
}

fn identify<K: Kind>(object: &K) -> Shared {
    Shared { kind: K::kind(&()).into(), name: object.name_any() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::sample;

    #[test]
    fn an_object_with_an_edited_label_is_looked_up_and_an_unprotected_claim_is_marked() {
        let cluster = sample::cluster();
        let group = &cluster.spec.groups[0];
        let pod = render::pod(&cluster, group, "metrics-a-1");
        let claim = render::claim(&cluster, group, "metrics-a-1", BTreeMap::new());
        let members =
            |claim: &Pvc| Members::new(&cluster, vec![pod.clone().into()], vec![claim.clone().into()]);
        assert!(members(&claim).incomplete().is_empty() && members(&claim).unmarked.is_empty());
        for label in [names::GROUP, names::INSTANCE] {
            let mut edited = claim.clone();
            edited.labels_mut().insert(label.into(), "b".into());
            assert_eq!(members(&edited).incomplete(), ["metrics-a-1"], "{label}");
        }
        let mut released = claim.clone();
        released.metadata.annotations = None;
        assert_eq!(members(&released).unmarked, [identify(&claim)].into());
    }
}
