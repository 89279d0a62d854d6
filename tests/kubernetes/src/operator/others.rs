//! The operator reverts changes that users or other programs make to a database's Kubernetes objects.

use super::*;
use k8s_openapi::api::core::v1::Service as KubernetesService;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::PropagationPolicy;
use tests::namespaces::inside;

#[test]
#[ignore = "needs root and kube-apiserver"]
fn external_changes_are_reverted_and_orphaned_pods_are_adopted() {
    if !inside() {
        return;
    }
    let case = Case::start();
    case.await_ready();
    let (client, merge) = (case.kubernetes.client(), PatchParams::default());

    // This budget would let a drain of all machines evict all pods at once.
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(client.clone(), NAMESPACE);
    let none = json!({"spec": {"minAvailable": 0}});
    case.kubernetes.must(budgets.patch(NAME, &merge, &Patch::Merge(none)));
    let allowed = || case.kubernetes.must(budgets.get(NAME)).spec.and_then(|spec| spec.min_available);
    until("the budget to be as it was", HEALED, || match allowed() {
        Some(IntOrString::Int(5)) => Ok(()),
        other => Err(format!("{other:?}")),
    });

    // Without its label, the Service is still found through its owner reference.
    let services: Api<KubernetesService> = Api::namespaced(client, NAMESPACE);
    let unlabelled = json!({"metadata": {"labels": {"sarsen.dev/cluster": null}}});
    case.kubernetes.must(services.patch(NAME, &merge, &Patch::Merge(unlabelled)));
    until("the label to be back", HEALED, || {
        let service = case.kubernetes.must(services.get(NAME));
        service.labels().contains_key("sarsen.dev/cluster").then_some(()).ok_or_else(|| case.diagnostics())
    });

    // Recreate the cluster object while its orphaned pods keep running. It must adopt them, so that they are deleted
    // with it.
    let (before, clusters) = (case.uids(), case.clusters());
    let orphan =
        DeleteParams { propagation_policy: Some(PropagationPolicy::Orphan), ..DeleteParams::default() };
    case.kubernetes.must(clusters.delete(NAME, &orphan));
    until("the object to be gone", HEALED, || match case.kubernetes.must(clusters.get_opt(NAME)) {
        None => Ok(()),
        Some(_) => Err("it is there".into()),
    });
    case.create(NAME, spec());
    case.await_ready();
    until("the pods to be owned", HEALED, || {
        let is_owned = |pod: &Pod| !pod.owner_references().is_empty();
        case.pods().values().all(is_owned).then_some(()).ok_or_else(|| case.diagnostics())
    });
    assert_eq!(case.uids(), before, "no pod was touched");
    case.delete_cluster();
}
