//! Keeps autoscalers from removing the machines that hold local volumes.
//!
//! The protection follows from the PVCs alone, so it outlasts their pods and their `SarsenCluster`. It ends when a PVC
//! is deleted, or the planner has [released](names::RELEASED) it.
//!
//! The annotations are set by server-side apply, with one field manager for each namespace. Kubernetes therefore keeps
//! them while another namespace's operator or a user has set them too.

use crate::api::names;
use crate::controller::Context;
use crate::observe::{Object, ParsedVolume};
use crate::plan::Machine;
use crate::render::HELD;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim as Pvc};
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks of the caches. A check sends no request unless something has changed.
const INTERVAL: Duration = Duration::from_millis(500);
/// Delay before retrying after an error.
const RETRY: Duration = Duration::from_secs(10);

/// The objects from which the protection follows.
#[derive(Clone, PartialEq)]
struct Inputs {
    claims: BTreeMap<String, Object<Pvc>>,
    volumes: Arc<BTreeMap<String, ParsedVolume>>,
    machines: Arc<BTreeMap<String, Machine>>,
}

/// Updates the annotations of machines until the future is dropped.
pub async fn run(context: &Context, namespace: &str) {
    let caches = &context.observer.caches;
    let (Some(volumes), Some(machines), Ok(())) = (&caches.volumes, &caches.machines, caches.filled().await)
    else {
        return;
    };
    let mut applied = None;
    let mut has_failed = false;
    loop {
        let inputs =
            Inputs { claims: caches.claims.by_name(), volumes: volumes.all(), machines: machines.all() };
        if applied.as_ref() != Some(&inputs) {
            let result = apply(context, namespace, inputs.clone()).await;
            if let (Err(error), false) = (&result, has_failed) {
                tracing::warn!(
                    %error,
                    "cannot protect a machine from autoscalers; if that is forbidden, apply the ClusterRole from \
                     `sarsen-operator manifests --cluster-scoped`"
                );
            }
            has_failed = result.is_err();
            applied = result.is_ok().then_some(inputs);
        }
        tokio::time::sleep(if has_failed { RETRY } else { INTERVAL }).await;
    }
}

async fn apply(context: &Context, namespace: &str, mut inputs: Inputs) -> kube::Result<()> {
    // The cache also drops a PVC whose label was removed, so only the API server can tell that it is gone.
    let api = Api::<Pvc>::namespaced(context.client.clone(), namespace);
    for name in uncached(&inputs, namespace) {
        if let Some(claim) = api.get_opt(&name).await? {
            inputs.claims.insert(name, Object(claim.into()));
        }
    }
    let wanted = wanted(&inputs);
    let mut result = Ok(());
    for (name, machine) in inputs.machines.iter() {
        let claims = wanted.get(name);
        if claims == machine.held_claims.get(namespace) && (claims.is_none() || machine.is_protected) {
            continue;
        }
        match annotate(context, namespace, name, &machine.uid, claims).await {
            Ok(()) => {
                tracing::info!(machine = name, ?claims, "changed the claims for which a machine is protected")
            }
            Err(kube::Error::Api(status)) if status.is_forbidden() => return Err(kube::Error::Api(status)),
            Err(error) => result = Err(error),
        }
    }
    result
}

/// Returns the PVCs for which a machine is protected, and which the cache lacks.
fn uncached(inputs: &Inputs, namespace: &str) -> Vec<String> {
    let held = inputs.machines.values().filter_map(|machine| machine.held_claims.get(namespace)).flatten();
    held.filter(|name| !inputs.claims.contains_key(*name)).cloned().collect()
}

/// Returns the names of the PVCs that need each machine.
fn wanted(inputs: &Inputs) -> BTreeMap<&String, BTreeSet<String>> {
    let mut wanted = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, Object(claim)) in &inputs.claims {
        let volume = claim.spec.as_ref().and_then(|spec| inputs.volumes.get(spec.volume_name.as_ref()?));
        let Some(volume) = volume.filter(|_| !claim.annotations().contains_key(names::RELEASED)) else {
            continue;
        };
        for (machine, _) in volume.affinity().holders(&inputs.machines) {
            wanted.entry(machine).or_default().insert(name.clone());
        }
    }
    wanted
}

/// Protects a machine for `claims`, or with `None` withdraws this namespace's protection.
async fn annotate(
    context: &Context,
    namespace: &str,
    machine: &str,
    uid: &str,
    claims: Option<&BTreeSet<String>>,
) -> kube::Result<()> {
    let mut metadata = json!({ "name": machine, "uid": uid });
    if let Some(claims) = claims {
        let list = Vec::from_iter(claims.iter().map(String::as_str)).join(",");
        metadata["annotations"] = json!(BTreeMap::from(HELD));
        metadata["annotations"][format!("{}{namespace}", names::HELD_CLAIMS)] = json!(list);
    }
    let node = Patch::Apply(json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata }));
    let params = PatchParams::apply(&context.observer.me).force();
    Api::<Node>::all(context.client.clone()).patch(machine, &params, &node).await.map(drop)
}
