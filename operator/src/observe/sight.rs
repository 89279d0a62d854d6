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
pub struct Sight {
    /// Whether Nodes, PersistentVolumes and StorageClasses are readable.
    pub machines: bool,
    /// Whether CSIDrivers are readable.
    pub drivers: bool,
    /// Whether the ServiceMonitor CRD is installed.
    pub monitors: bool,
}

impl Sight {
    /// Probes the API server.
    pub async fn look(client: &Client) -> anyhow::Result<Sight> {
        let machines = may_list::<Node>(client).await?;
        let drivers = may_list::<CSIDriver>(client).await?;
        Ok(Sight { machines, drivers, monitors: has_monitors(client).await? })
    }

    /// Polls until the result differs from `self`.
    pub async fn changed(self, client: &Client) {
        loop {
            tokio::time::sleep(AGAIN).await;
            // A failed probe does not count as a change.
            if Sight::look(client).await.is_ok_and(|now| now != self) {
                return;
            }
        }
    }

    /// Logs a warning about missing permissions and their consequences.
    pub fn tell(self) {
        if !self.machines {
            tracing::warn!(
                "machines and volumes cannot be read: losses are known from pods and claims only, and a node that is lost is replaced when a person says so; \
                 apply the ClusterRole of `sarsen-operator manifests --cluster-scoped` to change that"
            );
        }
        if self.machines && !self.drivers {
            tracing::warn!(
                "drivers of volumes cannot be read: the pod of a lost machine whose volume is of a network is freed by a person; \
                 apply the ClusterRole of `sarsen-operator manifests --cluster-scoped`, which is newer than the one that is there"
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
        Err(error) => Err(error).with_context(|| format!("asking Kubernetes for its {}", K::plural(&()))),
    }
}

async fn has_monitors(client: &Client) -> anyhow::Result<bool> {
    match client.list_api_group_resources("monitoring.coreos.com/v1").await {
        Ok(list) => Ok(list.resources.iter().any(|resource| resource.kind == "ServiceMonitor")),
        Err(kube::Error::Api(status)) if status.code < 500 => Ok(false),
        Err(error) => Err(error).context("asking Kubernetes for the kind ServiceMonitor"),
    }
}
