//! Renders the configuration files of the database nodes.

use super::{hash, names, security};
use crate::api::SarsenCluster;
use common::listen::Listen;
use common::setting::Setting;
use kube::ResourceExt;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Name of the main configuration file in the ConfigMap.
pub const FILE: &str = "sarsen.yaml";
/// Name of the web configuration file in the ConfigMap.
const WEB_FILE: &str = "web.yaml";
/// Mount path of the ConfigMap.
pub const MOUNT: &str = "/etc/sarsen";

/// Settings that users may not put in `spec.config`, each with the reason.
const RESERVED: [(&str, &str); 16] = [
    ("data_dir", "the operator sets it to the volume's mount path"),
    ("http_listen", "the operator sets it, since probes and services rely on it"),
    ("cluster_listen", "the operator sets it, since the nodes find each other by it"),
    ("cluster_advertise", "the operator sets it to the name of the pod"),
    ("join", "the operator sets it to the name of the headless service"),
    ("join_token", "the operator keeps it in a secret"),
    ("join_token_previous", "spec.security.joinToken names its secret"),
    ("web_config_file", "the operator writes it from spec.security"),
    ("backup_key_file", "spec.security.backupKeySecretName names its secret"),
    ("rejoin", "the operator replaces a node that has lost its part of the control plane"),
    ("zone", "it is the name of the group"),
    ("standby", "the operator gives nodes their shards"),
    ("replication_factor", "spec.replicationFactor sets it"),
    ("shards", "spec.shards sets it"),
    ("node_loss_grace", "spec.failurePolicy sets the grace periods"),
    ("node_loss_percent_max", "spec.failurePolicy.maxAffectedNodesPercent sets it"),
];

/// Returns an error for each reserved key. The database validates all other settings.
pub fn invalid_settings(config: &BTreeMap<String, Value>) -> Vec<String> {
    let taken = RESERVED.iter().filter(|(key, _)| config.contains_key(*key));
    taken.map(|(key, why)| format!("spec.config.{key} cannot be set: {why}; remove it")).collect()
}

/// Returns the name, number and protocol of each port on which `spec.config` accepts samples from other pods.
pub fn listeners(cluster: &SarsenCluster) -> impl Iterator<Item = (&'static str, u16, &'static str)> {
    let all = [
        ("otlp_grpc_listen", "grpc-otlp", "TCP"),
        ("graphite_listen", "graphite", "TCP"),
        ("graphite_listen", "graphite-udp", "UDP"),
    ];
    all.into_iter().filter_map(|(key, name, protocol)| {
        let address =
            Listen::parse(cluster.spec.config.get(key)?.as_str()?).filter(|it| !it.is_loopback())?;
        Some((name, address.port().filter(|port| *port > 0)?, protocol))
    })
}

/// Returns the contents of the main configuration file.
fn text(cluster: &SarsenCluster) -> String {
    let mut settings: Map<String, Value> = cluster.spec.config.clone().into_iter().collect();
    // Drop reserved keys, so that they have no effect before the user notices the error.
    settings.retain(|key, _| !RESERVED.iter().any(|(taken, _)| taken == key));
    settings.insert("replication_factor".into(), cluster.spec.replication_factor.into());
    settings.extend(cluster.spec.shards.map(|shards| ("shards".into(), shards.into())));
    if cluster.spec.security.backup_key_secret_name.is_some() {
        let path = [security::MOUNTS, security::BACKUP_VOLUME, security::BACKUP_KEY].join("/");
        settings.insert("backup_key_file".into(), path.into());
    }
    if security::web_config(cluster).is_some() {
        settings.insert("web_config_file".into(), format!("{MOUNT}/{WEB_FILE}").into());
        // With authentication or TLS, a `preStop` hook cannot call `/drain`, so the node flushes on shutdown instead.
        settings.insert("shutdown_flush".into(), true.into());
    }
    serde_saphyr::to_string(&settings).expect("BUG: cannot serialize settings")
}

/// Returns the contents of the ConfigMap by file name.
pub fn files(cluster: &SarsenCluster) -> BTreeMap<String, String> {
    let web = security::web_config(cluster).map(|web| (WEB_FILE.to_owned(), web));
    web.into_iter().chain([(FILE.to_owned(), text(cluster))]).collect()
}

/// Returns the ConfigMap's name. It contains a hash of the contents, so a running pod keeps its original configuration.
pub fn name(cluster: &SarsenCluster) -> String {
    names::config(&cluster.name_any(), &hash::of(&files(cluster).into_values().collect::<String>()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::sample;
    use serde_json::json;

    #[test]
    fn settings_of_the_operator_are_refused_by_name_and_others_are_not() {
        let config = |value: Value| serde_json::from_value::<BTreeMap<String, Value>>(value).unwrap();
        let fine =
            config(json!({"retention": "90d", "capacity": 50, "limits": {"series_max": 1, "zone": 1}}));
        assert_eq!(invalid_settings(&fine), [""; 0]);

        let all: BTreeMap<String, Value> =
            RESERVED.iter().map(|(key, _)| ((*key).into(), json!(1))).collect();
        assert_eq!(invalid_settings(&all).len(), RESERVED.len());
        assert_eq!(
            invalid_settings(&config(json!({"zone": "eu", "retention": "90d"}))),
            ["spec.config.zone cannot be set: it is the name of the group; remove it"]
        );

        let mut cluster = sample::cluster();
        cluster.spec.config = all;
        assert_eq!(text(&cluster), "replication_factor: 3\n");
        cluster.spec.shards = Some(256);
        assert_eq!(text(&cluster), "replication_factor: 3\nshards: 256\n");
    }

    #[test]
    fn config_map_name_changes_with_its_contents() {
        let mut cluster = sample::cluster();
        let before = name(&cluster);
        assert!(before.starts_with("metrics-config-"));
        cluster.spec.config.insert("retention".into(), "30d".into());
        assert_ne!(name(&cluster), before);
    }
}
