//! `kubectl sarsen replace`: asks the operator to replace an instance.

use super::args::Confirmation;
use super::connection::{Connection, unknown};
use super::snapshot::{InstanceReport, Operator, RoleReport, Snapshot};
use super::status::NO_OPERATOR;
use super::{confirm, print};
use crate::api::{FailureMode, names};
use crate::render::names::claim;
use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Patch, PatchParams};
use serde_json::json;

/// Explains the replacement, asks for confirmation, and annotates the instance's PVC.
pub async fn run(connection: &Connection, name: &str, confirmation: Confirmation) -> Result<()> {
    let instances = connection.instances().await?;
    let Some((_, cluster)) = instances.iter().find(|(instance, _)| instance == name) else {
        let known: Vec<String> = instances.into_iter().map(|(instance, _)| instance).collect();
        bail!("{}", unknown("instance", name, &connection.namespace, &known));
    };
    let known = connection.cluster(cluster).await?;
    let instances = known.instances();
    let instance = instances.iter().find(|one| one.name == name).context("the instance no longer exists")?;
    check(&known, instance)?;
    print(&explain(&known, instance))?;
    if !confirmation.yes && !confirmation.dry_run {
        confirm(&format!("Replace {name}?"))?;
    }
    let params = PatchParams { dry_run: confirmation.dry_run, ..PatchParams::default() };
    let patch = json!({ "metadata": { "annotations": { names::REPLACE: "true" } } });
    let claims = connection.api::<PersistentVolumeClaim>();
    claims
        .patch(&claim(name), &params, &Patch::Merge(&patch))
        .await
        .with_context(|| format!("annotating the claim {}", claim(name)))?;
    match confirmation.dry_run {
        true => print("Nothing was changed (dry run).\n"),
        false => print(&format!("{name} will be replaced. To follow it: kubectl sarsen status {cluster}\n")),
    }
}

/// Fails if the instance is already being replaced, is leaving or has been removed.
pub fn check(known: &Snapshot, instance: &InstanceReport) -> Result<()> {
    let name = &instance.name;
    if known.observed.claims.get(name).is_some_and(|claim| claim.replace) {
        bail!("{name} is already being replaced; for its progress, run kubectl sarsen why {name}");
    }
    match &instance.role {
        RoleReport::Member | RoleReport::Replaces { .. } => Ok(()),
        RoleReport::ReplacedBy { other } => bail!("{other} is already replacing {name}"),
        RoleReport::Leaving | RoleReport::Abandoned => {
            bail!("{name} is already being removed and needs no replacement")
        }
        RoleReport::Gone => bail!("{name} was already removed; only its claim is left"),
    }
}

/// Describes the effects of the replacement and the health of the other groups.
pub fn explain(known: &Snapshot, instance: &InstanceReport) -> String {
    let (name, group, reported) = (&instance.name, &instance.group, &known.observed.status);
    let mut text = format!(
        "{name} will be replaced by a new instance in group {group}, which copies all data from the other groups to a new volume.\n\
         {name} is then permanently removed from the database and its pod is deleted. Its claim is deleted once the copy is complete.\n"
    );
    text += &match reported.shards.as_str() {
        "" => "The state of the shards is unknown.\n".to_owned(),
        shards => format!("{shards} shards have all their copies now.\n"),
    };
    let others = reported.groups.iter().filter(|other| other.name != *group && other.desired > 0);
    for other in others {
        text += &format!("Group {}: {} of {} instances are ready.\n", other.name, other.ready, other.desired);
    }
    let spec = &known.cluster.spec;
    if known.operator == Operator::Gone {
        text += &format!("{NO_OPERATOR}\n");
    }
    if spec.failure_policy.mode == FailureMode::Off {
        text += "The replacement will not start while spec.failurePolicy.mode is Off.\n";
    }
    if spec.paused {
        text += "The replacement will not start while spec.paused is true.\n";
    }
    text
}
