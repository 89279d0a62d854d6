//! Generates the manifests that install the operator.
//!
//! ```text
//! sarsen-operator manifests ─► in apply order: Namespace, CustomResourceDefinitions, ServiceAccount,
//!                              Roles and their bindings, ClusterRoles (optional), Service, Deployment
//! files ─────────────────────► operator/deploy: the same objects as a kustomize base and as a Helm chart
//! ```
//!
//! The chart's templates are the same objects with `{{ .Values… }}` placeholders, so all formats share one definition.

mod chart;
#[cfg(test)]
mod chart_tests;
mod deployment;
mod files;
mod rbac;

pub use files::files;

use crate::api;
use serde::Serialize;
use serde_json::{Value, json};

/// Name of the operator's own Kubernetes objects.
pub const NAME: &str = "sarsen-operator";
/// Name of the Lease for leader election.
pub const LEASE: &str = "sarsen-operator";
/// Port of /metrics, /healthz and /readyz.
pub const PORT: u16 = 8080;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Component {
    /// The CustomResourceDefinitions.
    Crds,
    /// The ServiceAccount, roles and bindings.
    Rbac,
    /// The operator's Deployment, and the Service for its metrics.
    Deployment,
}

/// Installation options. All fields are strings, so that they can hold template placeholders.
#[derive(Clone, Debug)]
pub struct Options {
    /// Namespace of the operator and its databases.
    pub namespace: String,
    /// Name of the Deployment, and the prefix of all other names.
    pub name: String,
    /// Name of the ServiceAccount.
    pub account: String,
    /// Whether the pod has a fixed user and group ID.
    pub has_user: bool,
    pub image: String,
    pub pull_policy: String,
    pub log_level: String,
}

impl Options {
    /// Returns the default options for `namespace`. The image defaults to this version of the operator.
    pub fn new(namespace: &str, image: Option<&str>) -> Options {
        let own = || format!("{NAME}:{}", env!("CARGO_PKG_VERSION"));
        Options {
            namespace: namespace.into(),
            name: NAME.into(),
            account: NAME.into(),
            has_user: true,
            image: image.map_or_else(own, Into::into),
            pull_policy: "IfNotPresent".into(),
            log_level: "info".into(),
        }
    }
}

/// Returns the objects of one component, or of all components and the Namespace if `only` is `None`.
pub fn objects(options: &Options, only: Option<Component>, cluster_scoped: bool) -> Vec<Value> {
    let is_wanted = |part| only.is_none_or(|only| only == part);
    let mut objects = vec![];
    if only.is_none() {
        objects.push(namespace(&options.namespace));
    }
    if is_wanted(Component::Crds) {
        objects.extend(api::crds().iter().map(value));
    }
    if is_wanted(Component::Rbac) {
        objects.push(rbac::account(options));
        objects.extend(rbac::namespaced(options));
        if cluster_scoped {
            objects.extend(rbac::cluster_scoped(options));
        }
    }
    if is_wanted(Component::Deployment) {
        objects.extend([deployment::service(options), deployment::deployment(options)]);
    }
    objects
}

/// Serializes the objects as a multi-document YAML stream.
pub fn yaml(objects: &[Value]) -> String {
    let texts: Vec<String> = objects
        .iter()
        .map(|object| serde_saphyr::to_string(object).expect("BUG: cannot serialize an object"))
        .collect();
    texts.join("---\n")
}

/// Returns the Namespace. It enforces the `restricted` Pod Security Standard, which operator and database pods meet.
fn namespace(name: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": { "name": name, "labels": { "pod-security.kubernetes.io/enforce": "restricted" } },
    })
}

fn metadata(namespace: Option<&str>, name: &str) -> Value {
    let labels = json!({ "app.kubernetes.io/name": NAME, "app.kubernetes.io/component": "operator" });
    let mut metadata = json!({ "name": name, "labels": labels });
    if let Some(namespace) = namespace {
        metadata["namespace"] = namespace.into();
    }
    metadata
}

fn value(object: &impl Serialize) -> Value {
    serde_json::to_value(object).expect("BUG: cannot serialize an object")
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::apps::v1::Deployment;
    use k8s_openapi::api::core::v1::{Namespace, Service, ServiceAccount};
    use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
    use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
    use serde::de::DeserializeOwned;

    /// Round-trips an object through its Kubernetes type, which drops unknown fields.
    fn known<K: DeserializeOwned + Serialize>(object: &Value) -> Value {
        value(&serde_json::from_value::<K>(object.clone()).expect("of that kind"))
    }

    #[test]
    fn every_field_is_one_that_kubernetes_knows() {
        for object in objects(&Options::new("sarsen", None), None, true) {
            let known = match object["kind"].as_str().unwrap() {
                "Namespace" => known::<Namespace>(&object),
                "CustomResourceDefinition" => known::<CustomResourceDefinition>(&object),
                "ServiceAccount" => known::<ServiceAccount>(&object),
                "Service" => known::<Service>(&object),
                "Role" => known::<Role>(&object),
                "RoleBinding" => known::<RoleBinding>(&object),
                "ClusterRole" => known::<ClusterRole>(&object),
                "ClusterRoleBinding" => known::<ClusterRoleBinding>(&object),
                "Deployment" => known::<Deployment>(&object),
                other => panic!("{other}"),
            };
            assert_eq!(known, object);
        }
    }

    #[test]
    fn parts_make_up_the_whole() {
        let options = Options::new("db", Some("registry.example/operator:2"));
        let kinds = |only, cluster_scoped| -> Vec<String> {
            let objects = objects(&options, only, cluster_scoped);
            objects.iter().map(|object| object["kind"].as_str().unwrap().to_owned()).collect()
        };
        let parts = [Component::Crds, Component::Rbac, Component::Deployment];
        for cluster_scoped in [false, true] {
            let joined: Vec<String> =
                parts.iter().flat_map(|&part| kinds(Some(part), cluster_scoped)).collect();
            assert_eq!(kinds(None, cluster_scoped)[1..], joined);
            assert_eq!(joined.contains(&"ClusterRole".to_owned()), cluster_scoped);
        }
        let text = yaml(&objects(&options, None, true));
        assert!(text.contains("image: registry.example/operator:2") && !text.contains("namespace: sarsen\n"));
    }

    #[test]
    fn namespaced_objects_are_in_the_chosen_namespace() {
        for object in objects(&Options::new("db", None), None, true) {
            let is_global = ["Namespace", "CustomResourceDefinition", "ClusterRole", "ClusterRoleBinding"]
                .contains(&object["kind"].as_str().unwrap());
            assert_eq!(object["metadata"]["namespace"].as_str(), (!is_global).then_some("db"), "{object}");
        }
    }

    /// The generated Namespace enforces this standard and would reject pods that violate it.
    #[test]
    fn pods_keep_the_restricted_standard() {
        let (cluster, group) = crate::render::sample::decorated();
        let database = value(&crate::render::pod(&cluster, &group, "metrics-c-1"));
        let operator = deployment::deployment(&Options::new("sarsen", None));
        assert_eq!(namespace("x")["metadata"]["labels"]["pod-security.kubernetes.io/enforce"], "restricted");
        for spec in [&database["spec"], &operator["spec"]["template"]["spec"]] {
            assert_eq!(spec["securityContext"]["runAsNonRoot"], true);
            assert_eq!(spec["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");
            for host in ["hostNetwork", "hostPID", "hostIPC", "initContainers"] {
                assert!(spec[host].is_null(), "{host}");
            }
            for container in spec["containers"].as_array().unwrap() {
                let context = &container["securityContext"];
                assert_eq!(context["allowPrivilegeEscalation"], false);
                assert_eq!(context["capabilities"], json!({ "drop": ["ALL"] }));
                assert!(context["privileged"].is_null());
            }
            for volume in spec["volumes"].as_array().into_iter().flatten() {
                let kinds = ["persistentVolumeClaim", "configMap", "emptyDir"];
                assert!(kinds.iter().any(|kind| volume[kind].is_object()), "{volume}");
            }
        }
    }
}
