//! Relays `kubectl sarsen accept-loss` to the database. The plugin cannot reach the nodes, and has no token for them, so
//! its request and the response are annotations of the `SarsenCluster`.

use crate::api::{SarsenCluster, names};
use crate::database::Client;
use crate::plan::{Instances, Observed};
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

/// Timeout for each request to the database.
pub const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub struct Request {
    /// Unix time in milliseconds after which the request is ignored, because the user no longer waits for it.
    pub expires_ms: i64,
    pub body: ::api::AcceptLoss,
}

#[derive(Serialize, Deserialize)]
pub struct Response {
    /// Identifies the request.
    pub expires_ms: i64,
    pub result: Result<::api::Loss, String>,
}

/// Answers the cluster's request, if it has one.
pub async fn relay(
    client: &kube::Client,
    nodes: Client,
    cluster: &SarsenCluster,
    observed: &Observed,
) -> kube::Result<()> {
    let Some(text) = cluster.annotations().get(names::LOSS_REQUEST) else { return Ok(()) };
    let api = Api::<SarsenCluster>::namespaced(client.clone(), &observed.namespace);
    let patch = async |metadata| {
        api.patch_metadata(
            &observed.name,
            &PatchParams::default(),
            &Patch::Merge(json!({ "metadata": metadata })),
        )
        .await
        .map(drop)
    };
    // The version keeps a stale cache from repeating the request.
    patch(json!({ "resourceVersion": cluster.resource_version(), "annotations": { names::LOSS_REQUEST: null } })).await?;
    let request = serde_json::from_str::<Request>(text).ok().filter(|it| it.expires_ms > observed.now);
    let Some(Request { expires_ms, body }) = request else { return Ok(()) };
    let response = Response { expires_ms, result: send(nodes.with_timeout(TIMEOUT), observed, &body).await };
    patch(json!({ "annotations": { names::LOSS_RESPONSE: json!(response).to_string() } })).await
}

async fn send(nodes: Client, observed: &Observed, body: &::api::AcceptLoss) -> Result<::api::Loss, String> {
    let ip = Instances::of(observed)
        .all
        .into_values()
        .filter(|it| it.is_up())
        .find_map(|it| it.pod?.ip.as_deref());
    let ip =
        ip.ok_or("no database node is reachable; if all volumes are lost, see `kubectl sarsen restore`")?;
    let response = nodes.post(ip, "/api/v1/admin/cluster/accept-loss", &json!(body)).await;
    let loss: ::api::Loss = serde_json::from_value(response.map_err(|error| error.to_string())?)
        .map_err(|error| error.to_string())?;
    if let Some(restore) = loss.restore.as_ref().filter(|_| !body.dry_run) {
        let started = nodes.post(ip, "/api/v1/admin/backups/restore", &json!(restore)).await;
        started.map_err(|error| {
            format!("the loss is accepted, but the backup is not being restored: {error}")
        })?;
    }
    Ok(loss)
}
