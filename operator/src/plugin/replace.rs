//! `kubectl sarsen replace`: asks the operator to replace an instance.

use super::args::Consent;
use super::connection::{Connection, unknown};
use super::known::{InstanceReport, Known, Operator, RoleReport};
use super::status::NO_OPERATOR;
use super::{confirm, say};
use crate::api::{FailureMode, names};
use crate::render::names::claim;
use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Patch, PatchParams};
use serde_json::json;

/// Explains the replacement, asks for confirmation, and annotates the instance's PVC.
pub async fn run(connection: &Connection, name: &str, consent: Consent) -> Result<()> {
    let instances = connection.instances().await?;
    let Some((_, cluster)) = instances.iter().find(|(instance, _)| instance == name) else {
        let known: Vec<String> = instances.into_iter().map(|(instance, _)| instance).collect();
        bail!("{}", unknown("instance", name, &connection.namespace, &known));
    };
    let known = connection.cluster(cluster).await?;
    let instances = known.instances();
    let instance = instances.iter().find(|one| one.name == name).context("the instance went away")?;
    check(&known, instance)?;
    say(&explain(&known, instance))?;
    if !consent.yes && !consent.dry_run {
        confirm(&format!("Replace {name}?"))?;
    }
    let params = PatchParams { dry_run: consent.dry_run, ..PatchParams::default() };
    let patch = json!({ "metadata": { "annotations": { names::REPLACE: "true" } } });
    let claims = connection.api::<PersistentVolumeClaim>();
    claims
        .patch(&claim(name), &params, &Patch::Merge(&patch))
        .await
        .with_context(|| format!("annotating the claim {}", claim(name)))?;
    match consent.dry_run {
        true => say("Nothing was changed (dry run).\n"),
        false => say(&format!("{name} will be replaced. To follow it: kubectl sarsen status {cluster}\n")),
    }
}

/// Fails if the instance is already being replaced, is leaving or has been removed.
pub fn check(known: &Known, instance: &InstanceReport) -> Result<()> {
    let name = &instance.name;
    if known.observed.claims.get(name).is_some_and(|claim| claim.replace) {
        bail!("{name} is being replaced already; kubectl sarsen why {name} says what that waits for");
    }
    match &instance.role {
        RoleReport::Member | RoleReport::Replaces { .. } => Ok(()),
        RoleReport::ReplacedBy { other } => bail!("{other} takes the place of {name} already"),
        RoleReport::Leaving | RoleReport::Abandoned => {
            bail!("{name} leaves already, and nothing takes its place")
        }
        RoleReport::Gone => bail!("{name} is gone already; only its claim is left"),
    }
}

/// Describes the effects of the replacement and the health of the other groups.
pub fn explain(known: &Known, instance: &InstanceReport) -> String {
    let (name, group, said) = (&instance.name, &instance.group, &known.observed.status);
    let mut text = format!(
        "{name} gets a successor in group {group}, with a new volume, which copies everything from the other groups.\n\
         The database shuts {name} out for ever. Its pod is deleted then, and its claim when the successor has everything.\n"
    );
    text += &match said.shards.as_str() {
        "" => "How the copies are is not known.\n".to_owned(),
        shards => format!("{shards} shards have all their copies now.\n"),
    };
    let others = said.groups.iter().filter(|other| other.name != *group && other.desired > 0);
    for other in others {
        text += &format!("Group {}: {} of {} instances are ready.\n", other.name, other.ready, other.desired);
    }
    let spec = &known.cluster.spec;
    if known.operator == Operator::Gone {
        text += &format!("{NO_OPERATOR}\n");
    }
    if spec.failure_policy.mode == FailureMode::Off {
        text += "It waits until spec.failurePolicy.mode is not Off any more.\n";
    }
    if spec.paused {
        text += "It waits until spec.paused is false.\n";
    }
    text
}
