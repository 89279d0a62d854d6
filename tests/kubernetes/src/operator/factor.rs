//! The replication factor changes in place.

use super::*;
use tests::namespaces::inside;

#[test]
#[ignore = "needs root and kube-apiserver"]
fn replication_factor_goes_from_three_to_five_and_back() {
    if !inside() {
        return;
    }
    let case = Case::ready(five_zones(1), small_spec());
    let pods = case.uids();
    case.under_load(|loads| {
        for (factor, nodes) in [(5, 1), (3, 0)] {
            losses::await_more_writes(loads, 10);
            let groups = [group("a", 1), group("b", 1), group("c", 1), group("d", nodes), group("e", nodes)];
            case.change(json!({"replicationFactor": factor, "groups": groups}));
            case.await_status("the new factor", |status| {
                status["replicationFactor"] == factor
                    && condition(status, "Ready") == "True"
                    && case.pods().len() == factor
            });
            let placement = case.clients()[0].get("/api/v1/status/placement").expect("an answer").json();
            for shard in placement["data"]["shards"].as_array().expect("shards") {
                let copies = shard["replicas"].as_array().expect("copies");
                assert!(
                    copies.len() == factor && copies.iter().all(|copy| copy["state"] == "available"),
                    "{shard}"
                );
            }
        }
    });
    assert_eq!(case.uids(), pods, "no pod was restarted");
}
