//! `kubectl sarsen remove-finalizer`: allows deleting a cluster after the operator has been uninstalled.
//!
//! A cluster whose PVCs must be deleted with it has the operator's finalizer. Without an operator to remove the
//! finalizer, the cluster and its namespace can never finish deleting.

use super::args::Consent;
use super::connection::Connection;
use super::known::Operator;
use super::{confirm, say};
use crate::api::{SarsenCluster, SarsenNamespace, names};
use crate::manifests::LEASE;
use crate::render::names::secret;
use anyhow::{Context, Result, bail};
use kube::api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

/// Asks for confirmation, then removes the operator's finalizers from the cluster and its `SarsenNamespace` objects.
pub async fn run(connection: &Connection, name: &str, consent: Consent) -> Result<()> {
    let namespace = &connection.namespace;
    match connection.has_operator().await? {
        Operator::Gone => {}
        Operator::Holds(holder) => bail!(
            "the operator {holder} looks after namespace {namespace} and takes the finalizer off itself: kubectl -n {namespace} delete sarsen {name}"
        ),
        Operator::Unknown => bail!(
            "whether there is an operator cannot be seen: you need the right to get the lease {LEASE} in namespace {namespace}"
        ),
    }
    // Use untyped objects, so that this also works for objects that this version cannot parse.
    let of = |kind: ApiResource| {
        Api::<DynamicObject>::namespaced_with(connection.client.clone(), namespace, &kind)
    };
    let clusters = of(ApiResource::erase::<SarsenCluster>(&()));
    let cluster = clusters.get_opt(name).await.with_context(|| format!("reading the database {name}"))?;
    let settings = of(ApiResource::erase::<SarsenNamespace>(&()));
    let mut ours = settings.list(&ListParams::default()).await.context("listing SarsenNamespaces")?.items;
    ours.retain(|object| object.data["spec"]["cluster"] == name);
    // `SarsenNamespace` objects may remain after their cluster is deleted.
    if cluster.is_none() && ours.is_empty() {
        bail!("{}", connection.clusters().await?.lacks(name));
    }
    let of_settings = ours.iter().map(|object| (&settings, object, names::NAMESPACE_FINALIZER));
    let of_cluster = cluster.iter().map(|object| (&clusters, object, names::FINALIZER));
    let mut held: Vec<(&Api<DynamicObject>, &DynamicObject, &str)> = of_settings.chain(of_cluster).collect();
    held.retain(|(_, object, finalizer)| object.finalizers().iter().any(|held| held == finalizer));
    let stays = what_stays(name, namespace, cluster.as_ref());
    if held.is_empty() {
        return say(&format!("{name} has no finalizer of the operator. {stays}"));
    }
    if !consent.yes && !consent.dry_run {
        confirm(&format!(
            "Take the finalizer off {name}? If the operator is only down for now, start it instead."
        ))?;
    }
    for (api, object, finalizer) in held {
        let left: Vec<&String> = object.finalizers().iter().filter(|held| *held != finalizer).collect();
        // The resource version prevents dropping a finalizer that was added since the read.
        let patch = json!({ "metadata": { "resourceVersion": object.metadata.resource_version, "finalizers": left } });
        let params = PatchParams { dry_run: consent.dry_run, ..PatchParams::default() };
        let name = object.name_any();
        api.patch(&name, &params, &Patch::Merge(&patch))
            .await
            .with_context(|| format!("taking the finalizer off {name}"))?;
    }
    match consent.dry_run {
        true => say("Nothing was changed (dry run).\n"),
        false => say(&format!("The finalizer is off. {stays}")),
    }
}

/// Describes the objects that remain after the cluster is deleted, and how to delete them.
fn what_stays(name: &str, namespace: &str, cluster: Option<&DynamicObject>) -> String {
    let deletes = match cluster.map(|cluster| &cluster.metadata.deletion_timestamp) {
        None => format!("{name} is gone already."),
        Some(Some(_)) => format!("{name} is being deleted, and its pods and services with it."),
        Some(None) => format!(
            "Now {name} can be deleted, and its pods and services with it: kubectl -n {namespace} delete sarsen {name}"
        ),
    };
    format!(
        "{deletes}\nThe data stays: its claims, and the secret {} that they need. To delete them for good:\n  \
         kubectl -n {namespace} delete pvc,secret -l {}={name}\n",
        secret(name),
        names::CLUSTER,
    )
}
