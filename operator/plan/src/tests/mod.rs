//! Tests the planner against a simulated cluster, with random fault histories and with named scenarios.

mod alarms;
mod backups;
mod clouds;
mod cold;
mod creation;
mod database;
mod disks;
mod drills;
mod histories;
mod interplay;
mod load;
mod losses;
mod machines;
mod mistakes;
mod named;
mod networks;
mod objects;
mod refills;
mod restores;
mod scaling;
mod story;
mod world;

use operator_resources::{ClusterSpec, Span};
use serde_json::json;

/// Returns a spec with three groups of `nodes` nodes each, and short grace periods.
fn spec(nodes: u32) -> ClusterSpec {
    let group =
        |name: &str| json!({ "name": name, "nodes": nodes, "topology": { "key": "zone", "values": [name] } });
    let mut spec: ClusterSpec = serde_json::from_value(json!({
        "image": "sarsen:1",
        "groups": [group("a"), group("b"), group("c")],
        "storage": { "size": "100Gi", "storageClassName": "local" },
    }))
    .unwrap();
    let policy = &mut spec.failure_policy;
    (policy.node_gone_grace, policy.pending_volume_grace) = (Span::seconds(60), Span::seconds(60));
    policy.node_not_ready_grace = Span::seconds(120);
    policy.retain_lost_volumes = Span::seconds(600);
    spec.rollout.progress_deadline = Span::seconds(600);
    spec
}
