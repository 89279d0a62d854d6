//! `kubectl sarsen restore`: sets `spec.restoreFrom`, and deletes the PVCs and pods of a database whose volumes are all
//! lost. The operator then creates the database again. An interrupted command can be repeated.

use super::args::Confirmation;
use super::connection::Connection;
use super::{confirm, print};
use crate::act::Kind;
use crate::api::{SarsenCluster, names};
use crate::plan::is_gone_for_good;
use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;

pub async fn run(
    connection: &Connection,
    name: &str,
    from: Option<String>,
    backup: Option<String>,
    confirmation: Confirmation,
) -> Result<()> {
    let spec = connection.cluster(name).await?.cluster.spec;
    let location = from.or(spec.backup.map(|it| it.location)).or(spec.restore_from.map(|it| it.location));
    let location = location.context("the spec names no location of backups; give one with --from")?;
    let lost = lost_instances(connection, name).await?;
    print(&format!(
        "These instances and their claims will be deleted: {}\nThe database starts again from {} at {location}. Later samples are lost.\n",
        lost.join(" "),
        backup.as_deref().unwrap_or("the newest backup")
    ))?;
    if !confirmation.yes && !confirmation.dry_run {
        confirm(&format!("Restore {name}?"))?;
        ensure!(
            lost_instances(connection, name).await? == lost,
            "the instances have changed; repeat the command"
        );
    }
    let params = PatchParams { dry_run: confirmation.dry_run, ..PatchParams::default() };
    let patch = json!({ "spec": { "restoreFrom": { "location": location, "backup": backup } } });
    connection
        .api::<SarsenCluster>()
        .patch(name, &params, &Patch::Merge(patch))
        .await
        .context("setting spec.restoreFrom")?;
    if confirmation.dry_run {
        return print("Nothing was changed (dry run).\n");
    }
    for instance in &lost {
        delete::<PersistentVolumeClaim>(connection, &names::claim(instance)).await?;
        delete::<Pod>(connection, instance).await?;
    }
    print(&format!("{name} will be restored. To follow it: kubectl sarsen status {name}\n"))
}

/// Returns the instances of the lost database. Fails if any may still have its data.
async fn lost_instances(connection: &Connection, name: &str) -> Result<Vec<String>> {
    let observed = connection.cluster(name).await?.observed;
    let is_answering =
        observed.status.conditions.iter().any(|it| it.type_ == "Available" && it.status != "Unknown");
    ensure!(
        !is_answering,
        "nothing was changed: a node of {name} still answers. If it lacks a majority, see `kubectl sarsen accept-loss`; \
         if it waits for a restore, correct spec.restoreFrom"
    );
    let mut claims = observed.claims;
    claims.retain(|_, claim| claim.is_used() || claim.replaces.is_some());
    for (instance, claim) in claims.iter().filter(|(_, claim)| claim.is_used()) {
        // A network volume outlives its machine, which only the operator's list of replacements shows.
        let is_listed = observed.status.replacements.iter().any(|it| it.old == *instance);
        if !(claim.deleting
            || claim.replace
            || is_listed && is_gone_for_good(claim, observed.pods.get(instance)))
        {
            bail!(
                "nothing was changed: the volume of {instance} may still have data. If it is lost for good: kubectl annotate pvc {} {}=true",
                names::claim(instance),
                names::REPLACE
            );
        }
    }
    Ok(claims.into_keys().collect())
}

async fn delete<K: Kind>(connection: &Connection, name: &str) -> Result<()> {
    match connection.api::<K>().delete(name, &DeleteParams::default().grace_period(0)).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        result => result.map(drop).with_context(|| format!("deleting {name}")),
    }
}
