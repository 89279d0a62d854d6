//! Tests the plugin's output for a sample cluster with a lost machine and an unschedulable pod.

use super::args::Cli;
use super::events::latest;
use super::snapshot::{Operator, Snapshot};
use super::{plan, replace, status, why};
use crate::api::SarsenCluster;
use crate::plan::Ms;
use crate::plan::instant;
use clap::CommandFactory;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Event;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn now() -> Ms {
    instant("2026-01-01T12:00:00Z").unwrap()
}

fn of<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn cluster(status: Value) -> SarsenCluster {
    let group =
        |zone: &str| json!({ "name": zone, "nodes": 1, "topology": { "values": [format!("eu-{zone}")] } });
    of(json!({
        "apiVersion": "sarsen.dev/v1alpha1", "kind": "SarsenCluster",
        "metadata": { "name": "metrics", "namespace": "db" },
        "spec": { "image": "sarsen:1", "groups": [group("a"), group("b"), group("c")], "storage": { "size": "10Gi" } },
        "status": status,
    }))
}

fn labels(instance: &str) -> Value {
    let group = instance.split('-').nth(1);
    json!({ "sarsen.dev/cluster": "metrics", "sarsen.dev/group": group, "sarsen.dev/instance": instance })
}

fn claim(instance: &str, notes: Value) -> Value {
    json!({
        "metadata": { "name": format!("data-{instance}"), "uid": instance, "labels": labels(instance), "annotations": notes },
        "spec": {},
    })
}

fn pod(instance: &str, machine: Option<&str>, conditions: Value) -> Value {
    json!({
        "metadata": { "name": instance, "uid": instance, "labels": labels(instance) },
        "spec": { "nodeName": machine, "containers": [] },
        "status": { "conditions": conditions },
    })
}

fn ready() -> Value {
    let is =
        |kind: &str| json!({ "type": kind, "status": "True", "lastTransitionTime": "2026-01-01T08:00:00Z" });
    json!([is("ContainersReady"), is("Ready")])
}

fn machine(name: &str, zone: &str) -> Value {
    json!({ "metadata": { "name": name, "uid": name, "labels": { "topology.kubernetes.io/zone": zone } } })
}

fn known(mut status: Value, waiting: Value, claims: Value, pods: Value) -> Snapshot {
    let machines: Vec<_> = of(json!([machine("m1", "eu-a"), machine("m3", "eu-b"), machine("m5", "eu-c")]));
    status["waiting"] = waiting;
    let operator = Operator::Holds("sarsen-operator-1".into());
    Snapshot::new(
        cluster(status),
        &of::<Vec<_>>(claims),
        &of::<Vec<_>>(pods),
        Some(&machines),
        operator,
        now(),
    )
}

fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({ "type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": "2026-01-01T11:58:00Z" })
}

/// Returns a cluster with one replacement in progress and one suspect instance, whose pod is unschedulable.
fn troubled() -> Snapshot {
    let group = |name: &str, ready: u32, copying: u32| json!({ "name": name, "desired": 1, "instances": 1, "ready": ready, "updated": 1, "initializingShards": copying, "lastSerial": 2 });
    known(
        json!({
            "phase": "Replacing", "message": "metrics-a-2 is replacing metrics-a-1: Bootstrapping, 1073741824 of 4294967296 bytes",
            "ready": "1/3", "shards": "0/64", "version": "0.1.0",
            "groups": [group("a", 0, 64), group("b", 0, 0), group("c", 1, 0)],
            "replacements": [
                {
                    "old": "metrics-a-1", "new": "metrics-a-2", "reason": "NodeGone", "step": "Bootstrapping", "startedAt": "2026-01-01T11:55:00Z",
                    "bytesDone": 1u64 << 30, "bytesTotal": 4u64 << 30, "etaSeconds": 200,
                },
                {
                    "old": "metrics-b-1", "reason": "NodeNotReady", "step": "Suspect", "startedAt": "2026-01-01T11:59:20Z",
                    "message": "machine m3 is not ready, and the other nodes cannot reach the instance",
                },
            ],
            "conditions": [
                condition("Available", "False", "QuorumLost", "64 of 64 shards lack a majority of their copies"),
                condition("SpecValid", "True", "Valid", "the spec is valid"),
                condition("Paused", "False", "None", "reconciliation is active"),
                condition("Degraded", "True", "NodeNotReady", "machine m3 is not ready"),
            ],
        }),
        json!([
            { "about": "metrics-b-1", "reason": "Grace", "message": "metrics-b-1 counts as lost only after a grace period of 15m" },
            { "about": "", "reason": "Busy", "message": "pods are changed when all are ready" },
        ]),
        json!([
            claim(
                "metrics-a-1",
                json!({ "sarsen.dev/retired-since": "2026-01-01T11:56:00Z", "sarsen.dev/host": "m2" })
            ),
            claim(
                "metrics-a-2",
                json!({
                    "sarsen.dev/replaces": "metrics-a-1", "sarsen.dev/replaces-reason": "NodeGone", "sarsen.dev/replaces-since": "2026-01-01T11:55:00Z",
                })
            ),
            claim(
                "metrics-b-1",
                json!({
                    "sarsen.dev/suspect-reason": "NodeNotReady", "sarsen.dev/suspect-since": "2026-01-01T11:59:20Z", "sarsen.dev/host": "m3",
                })
            ),
            claim("metrics-c-1", json!({})),
        ]),
        json!([
            pod("metrics-a-2", Some("m1"), json!([{ "type": "ContainersReady", "status": "True" }])),
            pod(
                "metrics-b-1",
                None,
                json!([{
                    "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/6 nodes are available: 3 Insufficient memory.",
                }])
            ),
            pod("metrics-c-1", Some("m5"), ready()),
        ]),
    )
}

fn well() -> Snapshot {
    let group = |name: &str| json!({ "name": name, "desired": 1, "instances": 1, "ready": 1, "updated": 1 });
    let message = "every instance is ready, and every shard has its copies";
    let names = ["metrics-a-1", "metrics-b-1", "metrics-c-1"];
    known(
        json!({
            "phase": "Ready", "message": message, "ready": "3/3", "shards": "64/64", "version": "0.1.0",
            "groups": [group("a"), group("b"), group("c")],
            "conditions": [condition("Ready", "True", "Ready", message), condition("Progressing", "False", "Settled", "no changes are pending")],
        }),
        json!([]),
        names.map(|name| claim(name, json!({}))).into(),
        names.map(|name| pod(name, Some("m1"), ready())).into(),
    )
}

fn events() -> Vec<Event> {
    let event = |time: &str, kind: &str, name: &str, reason: &str, message: &str| {
        json!({
            "metadata": { "name": reason }, "involvedObject": { "kind": kind, "name": name }, "reason": reason, "message": message, "lastTimestamp": time,
        })
    };
    of(json!([
        event("2026-01-01T11:59:30Z", "Pod", "metrics-b-1", "FailedScheduling", "0/6 nodes are available"),
        event(
            "2026-01-01T11:59:20Z",
            "SarsenCluster",
            "metrics",
            "InstanceSuspect",
            "metrics-b-1: machine m3 is not ready"
        ),
        event("2026-01-01T11:59:10Z", "SarsenCluster", "metrics", "ReplacementStarted", "metrics-b-10 comes"),
        event("2026-01-01T11:59:00Z", "Pod", "other", "Pulled", "an image"),
        event("2026-01-01T09:00:00Z", "PersistentVolumeClaim", "data-metrics-b-1", "Provisioned", "a volume"),
    ]))
}

fn json(answer: impl serde::Serialize) -> String {
    serde_json::to_string_pretty(&answer).unwrap()
}

#[test]
fn the_status_shows_parts_and_what_waits() {
    insta::assert_snapshot!("status_troubled", status::status(&troubled()));
    insta::assert_snapshot!("status_troubled_json", json(status::status(&troubled())));
    insta::assert_snapshot!("status_well", status::status(&well()));
}

#[test]
fn all_databases_are_a_line_each() {
    let items = vec![
        status::Row::new(&troubled().cluster),
        status::Row::new(&cluster(Value::Null)),
        status::Row::unreadable("old".into(), "it cannot be read".into()),
    ];
    insta::assert_snapshot!("clusters", status::Clusters { namespace: "db".into(), items });
    let none = status::Clusters { namespace: "db".into(), items: vec![] };
    assert_eq!(none.to_string(), "no databases in namespace db\n");
}

#[test]
fn the_plan_names_the_way_out() {
    let plans = plan::Plans(vec![plan::plan(&troubled()), plan::plan(&well())]);
    insta::assert_snapshot!("plan", plans);
    insta::assert_snapshot!("plan_json", json(plans));
}

#[test]
fn why_explains_an_instance_and_a_cluster() {
    insta::assert_snapshot!("why_instance", why::why(&troubled(), Some("metrics-b-1"), &events()));
    insta::assert_snapshot!("why_cluster", why::why(&troubled(), None, &events()));
    insta::assert_snapshot!("why_json", json(why::why(&troubled(), Some("metrics-b-1"), &events())));
    insta::assert_snapshot!("why_well", why::why(&well(), Some("metrics-b-1"), &[]));
}

#[test]
fn only_the_latest_events_are_shown() {
    let event = |minute: u32| json!({ "metadata": {}, "involvedObject": { "name": "x" }, "eventTime": format!("2026-01-01T11:{minute:02}:00.5Z") });
    let events: Vec<Event> = (0..30).rev().map(|minute| of(event(minute))).collect();
    let shown = latest(&events, &["x".to_owned()]);
    assert_eq!(shown.len(), 20);
    assert_eq!(shown[0].time.to_string(), "2026-01-01T11:10:00.5Z");
}

#[test]
fn a_replacement_is_explained_and_refused_where_there_is_nothing_to_replace() {
    let known = troubled();
    let instances = known.instances();
    let of = |name: &str| instances.iter().find(|one| one.name == name).unwrap();
    insta::assert_snapshot!("replace", replace::explain(&known, of("metrics-c-1")));
    assert!(replace::check(&known, of("metrics-c-1")).is_ok());
    let refused = replace::check(&known, of("metrics-a-1")).unwrap_err().to_string();
    assert_eq!(refused, "metrics-a-2 is already replacing metrics-a-1");
}

#[test]
fn an_operator_is_there_as_long_as_its_lease_lasts() {
    let lease = |holder: Value, renewed: &str| -> Lease {
        of(
            json!({ "metadata": {}, "spec": { "holderIdentity": holder, "leaseDurationSeconds": 15, "renewTime": renewed } }),
        )
    };
    let held = Operator::Holds("pod-1".into());
    assert_eq!(Operator::of(Some(&lease(json!("pod-1"), "2026-01-01T11:59:50.000000Z")), now()), held);
    assert_eq!(
        Operator::of(Some(&lease(json!("pod-1"), "2026-01-01T11:59:44.000000Z")), now()),
        Operator::Gone
    );
    assert_eq!(Operator::of(Some(&lease(json!(null), "2026-01-01T11:59:59.000000Z")), now()), Operator::Gone);
    assert_eq!(Operator::of(None, now()), Operator::Gone);
}

#[test]
fn the_command_line_is_sound() {
    Cli::command().debug_assert();
}
