//! `kubectl sarsen remove-finalizer`: allows deleting a cluster after the operator has been uninstalled.
//!
//! A cluster whose PVCs must be deleted with it has the operator's finalizer. Without an operator to remove the
//! finalizer, the cluster and its namespace can never finish deleting.

use super::args::Confirmation;
use super::connection::Connection;
use super::snapshot::Operator;
use super::{confirm, print};
use crate::api::{SarsenCluster, SarsenDrill, SarsenNamespace, names};
use crate::manifests::LEASE;
use crate::render::names::secret;
use anyhow::{Context, Result, bail};
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

/// Asks for confirmation, then removes the operator's finalizers from the cluster and the objects that refer to it.
pub async fn run(connection: &Connection, name: &str, confirmation: Confirmation) -> Result<()> {
    let namespace = &connection.namespace;
    match connection.has_operator().await? {
        Operator::Gone => {}
        Operator::Holds(holder) => bail!(
            "the operator {holder} manages namespace {namespace} and removes the finalizer itself: kubectl -n {namespace} delete sarsen {name}"
        ),
        Operator::Unknown => bail!(
            "cannot check for a running operator: you need permission to get the lease {LEASE} in namespace {namespace}"
        ),
    }
    // Use untyped objects, so that this also works for objects that this version cannot parse.
    let of = |kind: ApiResource| {
        Api::<DynamicObject>::namespaced_with(connection.client.clone(), namespace, &kind)
    };
    let clusters = of(ApiResource::erase::<SarsenCluster>(&()));
    let cluster = clusters.get_opt(name).await.with_context(|| format!("reading the database {name}"))?;
    let referring = [
        (of(ApiResource::erase::<SarsenNamespace>(&())), "SarsenNamespaces", names::NAMESPACE_FINALIZER),
        (of(ApiResource::erase::<SarsenDrill>(&())), "SarsenDrills", names::DRILL_FINALIZER),
    ];
    let mut held = Vec::new();
    for (api, kind, finalizer) in &referring {
        let objects = match api.list(&ListParams::default()).await {
            // An earlier release did not install the kind.
            Err(kube::Error::Api(status)) if status.is_not_found() => continue,
            other => other.with_context(|| format!("listing {kind}"))?,
        };
        let ours = objects.into_iter().filter(|object| object.data["spec"]["cluster"] == name);
        held.extend(ours.map(|object| (api, object, *finalizer)));
    }
    // These objects may remain after their cluster is deleted.
    if cluster.is_none() && held.is_empty() {
        bail!("{}", connection.clusters().await?.lacks(name));
    }
    held.extend(cluster.clone().map(|object| (&clusters, object, names::FINALIZER)));
    held.retain(|(_, object, finalizer)| object.finalizers().iter().any(|held| held == finalizer));
    let stays = describe_leftovers(name, namespace, cluster.as_ref());
    if held.is_empty() {
        return print(&format!("{name} does not have the operator's finalizer. {stays}"));
    }
    if !confirmation.yes && !confirmation.dry_run {
        confirm(&format!(
            "Remove the finalizer from {name}? If the operator is only temporarily down, start it instead."
        ))?;
    }
    for (api, object, finalizer) in held {
        let left: Vec<&String> = object.finalizers().iter().filter(|held| *held != finalizer).collect();
        // The resource version prevents dropping a finalizer that was added since the read.
        let patch = json!({ "metadata": { "resourceVersion": object.metadata.resource_version, "finalizers": left } });
        let params = PatchParams { dry_run: confirmation.dry_run, ..PatchParams::default() };
        let name = object.name_any();
        api.patch(&name, &params, &Patch::Merge(&patch))
            .await
            .with_context(|| format!("removing the finalizer from {name}"))?;
    }
    match confirmation.dry_run {
        true => print("Nothing was changed (dry run).\n"),
        false => print(&format!("Removed the finalizer. {stays}")),
    }
}

/// Describes the objects that remain after the cluster is deleted, and how to delete them.
fn describe_leftovers(name: &str, namespace: &str, cluster: Option<&DynamicObject>) -> String {
    let deletes = match cluster.map(|cluster| &cluster.metadata.deletion_timestamp) {
        None => format!("{name} is already deleted."),
        Some(Some(_)) => format!("{name} is being deleted, and its pods and services with it."),
        Some(None) => format!(
            "Now {name} can be deleted, and its pods and services with it: kubectl -n {namespace} delete sarsen {name}"
        ),
    };
    format!(
        "{deletes}\nIts claims and the secret {} are kept. To delete them and the data permanently:\n  \
         kubectl -n {namespace} delete pvc,secret -l {}={name}\n",
        secret(name),
        names::CLUSTER,
    )
}
