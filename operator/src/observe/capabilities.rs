//! Detects the operator's cluster-scoped permissions and the optional CRDs. Both can change at run time.

use anyhow::Context as _;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::api::ListParams;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::time::Duration;

/// Interval between checks for changes.
const AGAIN: Duration = Duration::from_secs(30);

/// The cluster-scoped kinds that the operator's ClusterRole lets it read, and the optional CRDs that are installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// Whether Nodes, PersistentVolumes and StorageClasses are readable.
    pub machines: bool,
    /// Whether CSIDrivers are readable.
    pub drivers: bool,
    /// Whether the ServiceMonitor CRD is installed.
    pub monitors: bool,
}

impl Capabilities {
    /// Probes the API server.
    pub async fn probe(client: &Client) -> anyhow::Result<Capabilities> {
        let machines = may_list::<Node>(client).await?;
        let drivers = may_list::<CSIDriver>(client).await?;
        Ok(Capabilities { machines, drivers, monitors: has_monitors(client).await? })
    }

    /// Polls until the result differs from `self`.
    pub async fn changed(self, client: &Client) {
        loop {
            tokio::time::sleep(AGAIN).await;
            // A failed probe does not count as a change.
            if Capabilities::probe(client).await.is_ok_and(|now| now != self) {
                return;
            }
        }
    }

    /// Logs a warning about missing permissions and their consequences.
    pub fn warn_if_limited(self) {
        if !self.machines {
            tracing::warn!(
                "no permission to read Nodes and PersistentVolumes: instances on lost machines must be replaced manually; \
                 apply the ClusterRole from `sarsen-operator manifests --cluster-scoped`"
            );
        }
        if self.machines && !self.drivers {
            tracing::warn!(
                "no permission to read CSIDrivers: pods with network volumes must be deleted manually when their machine is lost; \
                 update the ClusterRole with `sarsen-operator manifests --cluster-scoped`"
            );
        }
    }
}

/// Returns whether the operator may list the cluster-scoped kind `K`.
async fn may_list<K>(client: &Client) -> anyhow::Result<bool>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    match Api::<K>::all(client.clone()).list_metadata(&ListParams::default().limit(1)).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(false),
        Err(error) => Err(error).with_context(|| format!("listing {}", K::plural(&()))),
    }
}

async fn has_monitors(client: &Client) -> anyhow::Result<bool> {
    match client.list_api_group_resources("monitoring.coreos.com/v1").await {
        Ok(list) => Ok(list.resources.iter().any(|resource| resource.kind == "ServiceMonitor")),
        Err(kube::Error::Api(status)) if status.code < 500 => Ok(false),
        Err(error) => Err(error).context("checking for the ServiceMonitor CRD"),
    }
}

/// Returns whether this process has a global IPv6 address. It runs in a pod, so the database's pods have one too.
pub fn has_ipv6() -> bool {
    let addresses = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    // The fourth column is the scope.
    addresses.lines().any(|line| line.split_whitespace().nth(3) == Some("00"))
}
