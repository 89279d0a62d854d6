//! Renders `spec.security`: Secret volumes, the web configuration, a NetworkPolicy and a cert-manager Certificate.

use super::{CLUSTER_PORT, HTTP_PORT, MANAGER, names, owned, selector, sign_in};
use crate::api::{Clients, SarsenCluster};
use crate::plan::Shared;
use kube::ResourceExt;
use serde_json::{Map, Value, json};

/// Name of the pod volume with the client tokens.
pub const CREDENTIALS_VOLUME: &str = "credentials";
/// Name of the pod volume with the TLS certificate.
pub const TLS_VOLUME: &str = "tls";
/// Name of the pod volume with the key for backups, and its key in the Secret.
pub(super) const BACKUP_VOLUME: &str = "backup";
pub(super) const BACKUP_KEY: &str = "key";
/// Directory under which the Secret volumes are mounted.
pub(super) const MOUNTS: &str = "/etc/sarsen-secrets";

/// Key of the operator's token in the credentials Secret. Each key starts with the role that it grants.
pub const OPERATOR_KEY: &str = "admin-operator";
/// Key of the ServiceMonitor's token in the credentials Secret.
pub const MONITOR_KEY: &str = "read-monitoring";

/// The source of a Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The operator generates the join token.
    JoinToken,
    /// The operator generates random tokens.
    Tokens,
    /// The operator generates a CA and a certificate.
    SelfSigned,
    /// cert-manager issues the certificate.
    Issued,
    /// The user provides the Secret.
    Given,
    /// The user provides the object, with the certificate authority of an issuer of tokens.
    Authority,
    /// The user provides the object, for a variable or a file in `podTemplate`.
    Variable,
    /// The user provides the Secret, for pulling the image.
    Registry,
}

/// Returns the name of the Secret with the client tokens.
pub fn credentials_name(cluster: &str) -> String {
    format!("{cluster}-credentials")
}

fn credentials(cluster: &SarsenCluster) -> Option<String> {
    cluster.spec.security.authentication.as_ref().map(|_| credentials_name(&cluster.name_any()))
}

/// Returns the name and origin of the TLS Secret. Each origin uses a different name, so that pods keep their
/// certificate until a rollout replaces them.
fn tls(cluster: &SarsenCluster) -> Option<(String, Origin)> {
    let tls = cluster.spec.security.tls.as_ref()?;
    Some(match (&tls.secret_name, &tls.issuer_ref) {
        (Some(name), _) => (name.clone(), Origin::Given),
        (None, Some(_)) => (format!("{}-tls-issued", cluster.name_any()), Origin::Issued),
        (None, None) => (format!("{}-tls", cluster.name_any()), Origin::SelfSigned),
    })
}

/// A Secret or ConfigMap without which a pod cannot start.
#[derive(Clone, Debug, PartialEq)]
pub struct Required {
    pub object: Shared,
    pub origin: Origin,
    /// Keys that the pod needs to start, or that the operator needs to connect to it.
    pub keys: Vec<String>,
}

/// Returns the objects that `spec.security`, the image and the pods' variables require.
pub fn required(cluster: &SarsenCluster) -> Vec<Required> {
    let mut all = Vec::new();
    let mut require = |kind: &str, name: &str, origin, keys: &[&str]| {
        let object = Shared { kind: kind.into(), name: name.into() };
        all.push(Required { object, origin, keys: keys.iter().map(ToString::to_string).collect() });
    };
    match &cluster.spec.security.join_token {
        None => {
            require("Secret", &names::secret(&cluster.name_any()), Origin::JoinToken, &[names::SECRET_KEY])
        }
        Some(token) => {
            for name in token.previous_secret_name.iter().chain([&token.secret_name]) {
                require("Secret", name, Origin::Given, &[names::SECRET_KEY]);
            }
        }
    }
    if let Some(name) = credentials(cluster) {
        require("Secret", &name, Origin::Tokens, &[OPERATOR_KEY]);
    }
    if let Some((name, origin)) = tls(cluster) {
        require("Secret", &name, origin, &["tls.crt", "tls.key", "ca.crt"]);
    }
    if let Some(name) = &cluster.spec.security.backup_key_secret_name {
        require("Secret", name, Origin::Given, &[BACKUP_KEY]);
    }
    for object in sign_in::authorities(cluster) {
        require(&object.kind, &object.name, Origin::Authority, &[sign_in::CA_KEY]);
    }
    for secret in cluster.spec.image_pull_secrets.iter().filter(|secret| !secret.name.is_empty()) {
        require("Secret", &secret.name, Origin::Registry, &[]);
    }
    let more = &cluster.spec.pod_template;
    more.secrets.iter().for_each(|name| require("Secret", name, Origin::Variable, &[]));
    more.config_maps.iter().for_each(|name| require("ConfigMap", name, Origin::Variable, &[]));
    for source in cluster.spec.pod_template.env.iter().filter_map(|variable| variable.value_from.as_ref()) {
        if let Some(secret) = source.secret_key_ref.as_ref().filter(|it| it.optional != Some(true)) {
            require("Secret", &secret.name, Origin::Variable, &[secret.key.as_str()]);
        }
        if let Some(config) = source.config_map_key_ref.as_ref().filter(|it| it.optional != Some(true)) {
            require("ConfigMap", &config.name, Origin::Variable, &[config.key.as_str()]);
        }
    }
    all
}

/// Returns pairs of volume name and Secret name. The kubelet updates mounted Secrets, so rotation needs no restart.
pub(super) fn volumes(cluster: &SarsenCluster) -> impl Iterator<Item = (&'static str, String)> {
    let credentials = credentials(cluster).map(|name| (CREDENTIALS_VOLUME, name));
    let backup = cluster.spec.security.backup_key_secret_name.clone().map(|name| (BACKUP_VOLUME, name));
    credentials.into_iter().chain(tls(cluster).map(|(name, _)| (TLS_VOLUME, name))).chain(backup)
}

/// Returns the nodes' web configuration file, or `None` if neither authentication nor TLS is enabled.
pub(super) fn web_config(cluster: &SarsenCluster) -> Option<String> {
    let mut file = Map::new();
    if let Some(authentication) = &cluster.spec.security.authentication {
        file.insert("bearer_tokens_dir".into(), format!("{MOUNTS}/{CREDENTIALS_VOLUME}").into());
        file.insert("anonymous_roles".into(), json!(authentication.anonymous_roles));
    }
    let issuers = sign_in::entries(cluster);
    if !issuers.is_empty() {
        file.insert("oidc".into(), issuers.into());
    }
    if let Some(tls) = &cluster.spec.security.tls {
        let path = |key: &str| format!("{MOUNTS}/{TLS_VOLUME}/{key}");
        file.insert(
            "tls_server_config".into(),
            json!({ "cert_file": path("tls.crt"), "key_file": path("tls.key") }),
        );
        file.insert("allow_plain_http".into(), tls.allow_plain_http.into());
    }
    (!file.is_empty()).then(|| serde_saphyr::to_string(&file).expect("BUG: cannot serialize settings"))
}

/// Returns the DNS names that clients use for the database.
pub fn dns_names(cluster: &SarsenCluster) -> Vec<String> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let (service, pods) =
        (names::host(&name, &namespace), format!("*.{}.{namespace}.svc", names::headless(&name)));
    vec![format!("{service}.cluster.local"), service, format!("{name}.{namespace}"), name, pods]
}

pub(super) fn certificate(cluster: &SarsenCluster) -> Option<Value> {
    let issuer = cluster.spec.security.tls.as_ref()?.issuer_ref.as_ref()?;
    Some(json!({
        "apiVersion": "cert-manager.io/v1",
        "kind": "Certificate",
        "metadata": owned(cluster, cluster.name_any(), "database"),
        "spec": { "secretName": tls(cluster)?.0, "issuerRef": issuer, "dnsNames": dns_names(cluster) },
    }))
}

pub(super) fn network_policy(cluster: &SarsenCluster) -> Option<Value> {
    let clients = &cluster.spec.security.network_policy.as_ref()?.clients;
    let pods = json!({ "matchLabels": selector(cluster) });
    let mut ports = vec![json!({ "port": HTTP_PORT })];
    ports.extend(
        super::config::listeners(cluster)
            .map(|(_, port, protocol)| json!({ "port": port, "protocol": protocol })),
    );
    let mut http = json!({ "ports": ports });
    if !clients.is_empty() {
        let operator =
            Clients { namespace: None, pod_labels: super::map([("app.kubernetes.io/name", MANAGER)]) };
        let peer = |clients: &Clients| {
            let namespace = clients.namespace.clone().or(cluster.namespace());
            json!({
                "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": namespace } },
                "podSelector": { "matchLabels": clients.pod_labels },
            })
        };
        http["from"] = clients.iter().chain([&operator]).map(peer).collect();
    }
    let own = json!({ "from": [{ "podSelector": pods }], "ports": [{ "port": CLUSTER_PORT }, { "port": HTTP_PORT }] });
    Some(json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": owned(cluster, cluster.name_any(), "database"),
        "spec": { "podSelector": pods, "policyTypes": ["Ingress"], "ingress": [own, http] },
    }))
}

/// Adds the credentials and TLS settings to a ServiceMonitor endpoint.
pub(super) fn admit_scraper(cluster: &SarsenCluster, endpoint: &mut Value) {
    if let Some(name) = credentials(cluster) {
        endpoint["authorization"] = json!({ "credentials": { "name": name, "key": MONITOR_KEY } });
    }
    if let Some((name, _)) = tls(cluster) {
        let host = names::host(&cluster.name_any(), &cluster.namespace().unwrap_or_default());
        endpoint["scheme"] = "https".into();
        endpoint["tlsConfig"] =
            json!({ "serverName": host, "ca": { "secret": { "name": name, "key": "ca.crt" } } });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Budget;
    use crate::render::{sample, shared};

    #[test]
    fn protected_database_matches_snapshot() {
        let mut cluster = sample::cluster();
        let security = json!({
            "authentication": { "anonymousRoles": ["read"] },
            "tls": { "issuerRef": { "name": "company", "kind": "ClusterIssuer" } },
            "networkPolicy": { "clients": [{ "namespace": "dashboards", "podLabels": { "app": "grafana" } }] },
        });
        cluster.spec.security = serde_json::from_value(security).unwrap();
        let objects = shared(&cluster, Budget::default()).into_iter();
        let mut bodies: Map<_, _> = objects.map(|object| (object.types.unwrap().kind, object.data)).collect();
        bodies.retain(|kind, _| kind != "Service" && kind != "PodDisruptionBudget");
        insta::assert_snapshot!(sample::yaml(&bodies));
    }
}
