//! `kubectl sarsen accept-loss`: shows what may be missing, asks, and continues without the lost instances.

use super::args::Confirmation;
use super::connection::Connection;
use super::snapshot::Operator;
use super::status::NO_OPERATOR;
use super::{confirm, print};
use crate::api::{SarsenCluster, names};
use crate::loss::{Request, Response, TIMEOUT};
use crate::render::{self, instance_of_address};
use anyhow::{Context, Result, anyhow, ensure};
use common::time::print_rfc3339;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn run(
    connection: &Connection,
    name: &str,
    instances: &[String],
    confirmation: Confirmation,
) -> Result<()> {
    ensure!(connection.cluster(name).await?.operator != Operator::Gone, NO_OPERATOR);
    let addresses = instances.iter().map(|it| render::names::address(name, &connection.namespace, it));
    let mut nodes = Vec::from_iter(addresses);
    let planned = ask(connection, name, &nodes, true).await?;
    print(&describe(&planned))?;
    if confirmation.dry_run || (planned.is_empty() && nodes.is_empty()) {
        return Ok(());
    }
    if !confirmation.yes {
        confirm("These instances can never return. Are their volumes lost for good?")?;
    }
    nodes.extend(planned.nodes.iter().map(|node| node.id.clone()));
    ask(connection, name, &nodes, false).await.map_err(|error| match planned.restore {
        Some(_) => anyhow!("{error:#}. Repeat the command; if it has nothing to do, run `sarsen backup restore --keep-deleted --yes` before the next backup"),
        None => error,
    })?;
    print(&format!("The loss is accepted. To follow the new instances: kubectl sarsen status {name}\n"))
}

/// Sends a request through the operator.
async fn ask(connection: &Connection, name: &str, nodes: &[String], dry_run: bool) -> Result<::api::Loss> {
    let api = connection.api::<SarsenCluster>();
    let annotate = async |request: Option<String>| {
        let patch = json!({ "metadata": { "annotations": { names::LOSS_REQUEST: request, names::LOSS_RESPONSE: null } } });
        api.patch_metadata(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .context("annotating the cluster")
    };
    let expires_ms = connection.now().await + common::time::millis(TIMEOUT);
    let body = ::api::AcceptLoss { nodes: (!nodes.is_empty()).then(|| nodes.join(",")), dry_run };
    annotate(Some(json!(Request { expires_ms, body }).to_string())).await?;
    let poll = async {
        loop {
            let object = api.get_metadata(name).await?;
            let response = object
                .annotations()
                .get(names::LOSS_RESPONSE)
                .and_then(|it| serde_json::from_str::<Response>(it).ok());
            match response.filter(|it| it.expires_ms == expires_ms) {
                Some(response) => return response.result.map_err(anyhow::Error::msg),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    let result = tokio::time::timeout(3 * TIMEOUT, poll).await;
    annotate(None).await?;
    result
        .context("the operator does not answer; check its log, and that it has the version of this plugin")?
}

fn describe(loss: &::api::Loss) -> String {
    if loss.is_empty() {
        return "Nothing to do: no lost instance is a member of the database.\n".into();
    }
    let lost =
        Vec::from_iter(loss.nodes.iter().map(|node| instance_of_address(&node.address).unwrap_or(&node.id)));
    let lacking = Vec::from_iter(loss.shards.iter().filter(|shard| shard.may_lack_samples));
    let mut text = format!(
        "Lost: {}\n{} shards have no majority, {} may lack acknowledged samples, and {} have no copy left.\n",
        lost.join(" "),
        loss.shards.len(),
        lacking.len(),
        lacking.iter().filter(|shard| shard.remaining.is_empty()).count()
    );
    if let Some(from_ms) = lacking.iter().map(|shard| shard.from_ms).min() {
        let time = from_ms.map_or("of any time".into(), |ms| format!("from {} on", print_rfc3339(ms)));
        text += &format!("Samples {time} may be missing. ");
        text += &match loss.backup.as_ref().filter(|_| loss.restore.is_some()) {
            Some(backup) => format!("Those in the backup {} will be restored.\n", backup.name),
            None => "No backup has them.\n".into(),
        };
    }
    if loss.restarts_control_plane {
        text += "Changes of settings that no remaining instance has seen are lost.\n";
    }
    text
}
