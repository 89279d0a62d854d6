//! Applies the settings of the `default` namespace to this node.
//!
//! Namespace settings are cluster-wide. In a single-node cluster, the node's configuration is copied to the namespace
//! at startup. With more nodes the namespace is authoritative, and a conflicting configuration only logs a warning.

use super::open;
use crate::config::{Auto, Config, Durability};
use crate::namespaces::{self, DEFAULT};
use cluster::node::Node;
use cluster::state::Command;
use cluster::view::Namespace;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// Polling interval for namespace settings. A change reaches every node within this time plus Raft's replication delay.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns the namespace with this node's configured values applied, or `None` if that changes nothing.
fn configured(config: &Config, now: &Namespace) -> Option<Namespace> {
    let mut wanted = *now;
    if let Auto::Set(retention) = config.retention {
        wanted.retention_ms = open::retention_ms(retention).map_or(0, i64::unsigned_abs);
    }
    if let Auto::Set(durability) = config.durability {
        wanted.fsync = durability == Durability::Fsync;
    }
    (wanted != *now).then_some(wanted)
}

/// Copies the configured values to the namespace on a single node. In a larger cluster, warns if they differ.
pub async fn reconcile(config: &Config, cluster: &Node) {
    let view = cluster.view();
    if config.retention_bytes.0 > 0 && view.nodes.len() > 1 {
        tracing::warn!(
            "`retention_bytes` does not count in a cluster of several nodes; set a retention with `sarsen ns apply`"
        );
    }
    let now = view.namespace();
    let Some(wanted) = configured(config, &now) else { return };
    let differ = |setting| (namespaces::get(&wanted, setting), namespaces::get(&now, setting));
    let told: Vec<String> = namespaces::SETTINGS
        .into_iter()
        .filter(|setting| differ(setting).0 != differ(setting).1)
        .map(|setting| {
            format!("{setting}: {} here, {} in the namespace", differ(setting).0, differ(setting).1)
        })
        .collect();
    let told = told.join("; ");
    if view.nodes.len() > 1 {
        tracing::warn!(
            told,
            "the configuration differs from the namespace `default`, which counts; change it with `sarsen ns apply`"
        );
        return;
    }
    let command = Command::ApplyNamespace { name: DEFAULT.to_string(), namespace: wanted };
    match cluster.propose(command).await {
        Ok(_) => tracing::info!(told, "the configuration was applied to the namespace `default`"),
        Err(error) => {
            tracing::warn!(%error, told, "the configuration could not be applied to the namespace `default`")
        }
    }
}

/// Keeps the engine's retention and durability in sync with the namespace.
pub struct Follower {
    cluster: Arc<Node>,
    engine: Arc<storage::Engine>,
    in_force: Namespace,
}

impl Follower {
    /// Creates a follower and applies the current settings to the engine.
    pub fn new(config: &Config, cluster: &Arc<Node>, engine: &Arc<storage::Engine>) -> Follower {
        let in_force = cluster.view().namespace();
        let follower = Follower { cluster: cluster.clone(), engine: engine.clone(), in_force };
        follower.apply();
        engine.keep_bytes(open::retention_bytes(config, &cluster.view()));
        follower
    }

    fn apply(&self) {
        let retention = open::retention_ms(namespaces::retention(&self.in_force));
        let durability = open::durability(namespaces::durability(&self.in_force));
        self.engine.keep(retention, durability);
    }

    /// Applies changes to the settings until `stopped` resolves.
    pub async fn run(&mut self, stopped: impl Future<Output = ()>) {
        let mut stopped = std::pin::pin!(stopped);
        loop {
            tokio::select! {
                () = tokio::time::sleep(INTERVAL) => {}
                () = &mut stopped => return,
            }
            let now = self.cluster.view().namespace();
            if now != self.in_force {
                let of = |namespace: &Namespace| {
                    namespaces::SETTINGS
                        .map(|setting| format!("{setting}={}", namespaces::get(namespace, setting)))
                        .join(" ")
                };
                tracing::info!(
                    was = of(&self.in_force),
                    is = of(&now),
                    "the namespace `default` has other settings"
                );
                self.in_force = now;
                self.apply();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Retention;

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
