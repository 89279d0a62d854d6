//! The part of a spec that a rolling update changes.

use super::{ClusterSpec, PodTemplate, SarsenCluster, Security};
use k8s_openapi::api::core::v1::{LocalObjectReference, ResourceRequirements};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The fields of a spec from which a group's pods and their configuration files are rendered. Each PVC records the last
/// template that worked, so that its pod can be recreated whatever the spec has become.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Template {
    pub image: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    pub config: BTreeMap<String, serde_json::Value>,
    pub pod_template: PodTemplate,
    /// The security settings, except the NetworkPolicy.
    pub security: Security,
}

impl ClusterSpec {
    /// Returns the template of the group's pods.
    pub fn template(&self, group: &str) -> Template {
        let own = self.group(group).and_then(|group| group.resources.as_ref());
        Template {
            image: self.image.clone(),
            image_pull_policy: self.image_pull_policy.clone(),
            image_pull_secrets: self.image_pull_secrets.clone(),
            resources: own.or(self.resources.as_ref()).cloned(),
            config: self.config.clone(),
            pod_template: self.pod_template.clone(),
            security: Security { network_policy: None, ..self.security.clone() },
        }
    }
}

impl SarsenCluster {
    /// Returns a copy of the cluster in which every group has `template`.
    pub fn with_template(&self, template: &Template) -> SarsenCluster {
        let Template {
            image,
            image_pull_policy,
            image_pull_secrets,
            resources,
            config,
            pod_template,
            security,
        } = template.clone();
        let mut spec = ClusterSpec {
            image,
            image_pull_policy,
            image_pull_secrets,
            resources,
            config,
            pod_template,
            security,
            ..self.spec.clone()
        };
        spec.groups.iter_mut().for_each(|group| group.resources = None);
        SarsenCluster { metadata: self.metadata.clone(), spec, status: None }
    }
}
