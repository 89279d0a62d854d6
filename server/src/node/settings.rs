//! Reconciles this node's configuration with the settings of the `default` namespace.
//!
//! Namespace settings are cluster-wide. In a single-node cluster, the node's configuration is copied to the namespace
//! at startup. With more nodes the namespace is authoritative, and a conflicting configuration is a condition.

use crate::config::{Auto, Config, Durability, Retention};
use api::{Problem, ProblemKind};
use cluster_core::state::Command;
use cluster_core::view::{Namespace, View};
use cluster_node::Node;
use database::namespace::{self, DEFAULT};

/// Returns the namespace with this node's configured values applied, or `None` if that changes nothing.
fn configured(config: &Config, now: &Namespace) -> Option<Namespace> {
    let mut wanted = *now;
    if let Auto::Set(retention) = config.retention {
        wanted.retention_ms = match retention {
            Retention::Forever => 0,
            Retention::Millis(ms) => ms.unsigned_abs(),
        };
    }
    if let Auto::Set(durability) = config.durability {
        wanted.fsync = durability == Durability::Fsync;
    }
    (wanted != *now).then_some(wanted)
}

/// Returns the settings that differ, as arguments of `sarsen ns apply` with the values of `wanted`.
fn differences(wanted: &Namespace, now: &Namespace) -> String {
    let changed = namespace::SETTINGS
        .into_iter()
        .filter(|name| namespace::get(wanted, name) != namespace::get(now, name));
    Vec::from_iter(changed.map(|name| format!("{name}={}", namespace::get(wanted, name)))).join(" ")
}

/// Describes the configured values that a cluster of several nodes does not use.
pub fn ignored(config: &Config, view: &View) -> Vec<Problem> {
    let mut all = Vec::from_iter(overridden(config, view));
    if config.retention_bytes.0 > 0 && view.nodes.len() > 1 && !config.retention_bytes_in_cluster {
        let cause = "`retention_bytes` has no effect in a cluster of several nodes";
        let fix = "set `retention_bytes_in_cluster`, or a retention with `sarsen ns apply`";
        all.push(Problem::new(ProblemKind::ConfigurationIgnored, cause, fix).with_reason("retention_bytes"));
    }
    all
}

/// Describes the configured values that differ from the namespace's.
fn overridden(config: &Config, view: &View) -> Option<Problem> {
    let now = view.namespace();
    let wanted = configured(config, &now).filter(|_| view.nodes.len() > 1)?;
    let cause = format!(
        "the configuration differs from the namespace `default`, which takes precedence and has {}",
        differences(&now, &wanted)
    );
    let fix = format!(
        "run `sarsen ns apply default {}`, or remove the key and restart",
        differences(&wanted, &now)
    );
    Some(Problem::new(ProblemKind::ConfigurationIgnored, cause, fix).with_reason("overridden"))
}

/// Copies the configured values to the namespace on a single node.
pub async fn reconcile(config: &Config, cluster: &Node) {
    let view = cluster.view();
    if view.nodes.len() > 1 {
        return;
    }
    let now = view.namespace();
    let Some(wanted) = configured(config, &now) else { return };
    let differences = differences(&wanted, &now);
    let command = Command::ApplyNamespace { name: DEFAULT.to_string(), namespace: wanted };
    match cluster.propose(command).await {
        Ok(_) => tracing::info!(differences, "the configuration was applied to the namespace `default`"),
        Err(error) => {
            tracing::warn!(%error, differences, "the configuration could not be applied to the namespace `default`")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_set_here_is_wanted_of_the_namespace() {
        let now = Namespace { retention_ms: 86_400_000, ..Namespace::default() };
        assert_eq!(configured(&Config::default(), &now), None);
        let config = Config { durability: Auto::Set(Durability::Interval), ..Config::default() };
        assert_eq!(configured(&config, &now), Some(Namespace { fsync: false, ..now }));
        let config = Config { retention: Auto::Set(Retention::Forever), ..Config::default() };
        assert_eq!(configured(&config, &now), Some(Namespace { retention_ms: 0, ..now }));
        let config = Config { retention: Auto::Set(Retention::Millis(86_400_000)), ..Config::default() };
        assert_eq!(configured(&config, &now), None);
    }
}
