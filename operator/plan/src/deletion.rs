//! Handles the deletion of a `SarsenCluster`.
//!
//! Pods are garbage-collected through their owner references. PVCs are kept unless the spec says to delete them. Only
//! that case needs a finalizer, so other clusters can be deleted even after the operator is uninstalled.

use super::action::{Action, Deletion};
use super::collect::policy;
use super::draft::Draft;
use operator_resources::{ClusterSpec, DeletePolicy};

/// Returns whether any PVCs must be deleted with the cluster.
pub fn takes_claims(spec: &ClusterSpec) -> bool {
    let groups = spec.groups.iter().map(|group| spec.storage_of(&group.name).delete_policy);
    groups.chain([spec.storage.delete_policy]).any(|policy| policy == DeletePolicy::Delete)
}

/// Deletes the pods and PVCs whose policy is `Delete`, then removes the finalizer.
pub fn advance(draft: &mut Draft) {
    if !draft.observed.has_finalizer {
        return;
    }
    let to_delete = draft.select(|it| it.claim.is_some() && policy(draft, it) == DeletePolicy::Delete);
    if to_delete.is_empty() {
        draft.act(Action::RemoveFinalizer);
        return;
    }
    for instance in to_delete {
        let why = "the cluster is being deleted, and storage.deletePolicy is Delete";
        match instance.pod {
            Some(pod) if pod.deleting => {}
            Some(_) => drop(draft.delete_pod(&instance, Deletion::Graceful, why)),
            None => draft.delete_claim(&instance, why),
        }
    }
}
