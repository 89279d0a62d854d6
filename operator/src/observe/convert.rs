//! Converts PVCs, pods and Nodes into the planner's types.

use crate::api::{Lose, SarsenCluster, Template, names};
use crate::plan::{
    Claim, ClaimPhase, Contents, DrillMark, Host, Leaving, Machine, Ms, Pod, Refill, Replaces, Suspect,
    Trouble, TroubleKind, bytes, instant,
};
use crate::render::{HELD, variants};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The taint that marks a machine as permanently shut down.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// The value of the annotation [`names::TEMPLATE`].
#[derive(Serialize, Deserialize)]
pub struct RecordedTemplate {
    /// UID of the `SarsenCluster`.
    pub cluster: Option<String>,
    pub template: Template,
}

/// Returns the template that the PVC records for `cluster`. A recreated `SarsenCluster` starts from its own spec.
pub fn template(object: &core::PersistentVolumeClaim, cluster: &SarsenCluster) -> Option<Template> {
    let recorded: RecordedTemplate = serde_json::from_str(object.annotations().get(names::TEMPLATE)?).ok()?;
    (recorded.cluster == cluster.metadata.uid).then_some(recorded.template)
}

/// Returns the instance name and the parsed PVC without its [`template`], or `None` if the PVC lacks the operator's labels.
pub fn claim(object: &core::PersistentVolumeClaim) -> Option<(String, Claim)> {
    let (labels, notes) = (object.labels(), object.annotations());
    let note = |name: &str| notes.get(name).filter(|text| !text.is_empty()).cloned();
    let (spec, status) = (object.spec.as_ref()?, object.status.as_ref());
    let size = |sizes: Option<&BTreeMap<String, Quantity>>| sizes?.get("storage").and_then(bytes);
    // A restored PVC carries the machine of its original.
    let is_original = note(names::HOST_CLAIM).is_none_or(|uid| Some(uid) == object.uid());
    let claim = Claim {
        uid: object.uid()?,
        group: labels.get(names::GROUP)?.clone(),
        phase: match status.and_then(|status| status.phase.as_deref()) {
            Some("Bound") => ClaimPhase::Bound,
            Some("Lost") => ClaimPhase::Lost,
            _ => ClaimPhase::Pending,
        },
        version: object.metadata.resource_version.clone().unwrap_or_default(),
        volume: spec.volume_name.clone().filter(|name| !name.is_empty()),
        class: spec.storage_class_name.clone(),
        requested: size(spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()))
            .unwrap_or(0),
        capacity: size(status.and_then(|status| status.capacity.as_ref())).unwrap_or(0),
        deleting: object.metadata.deletion_timestamp.is_some(),
        replaces: note(names::REPLACES).map(|old| Replaces {
            old,
            why: note(names::REPLACES_WHY).unwrap_or_default(),
            since: note(names::REPLACES_SINCE).and_then(|text| instant(&text)).unwrap_or(0),
        }),
        suspect: note(names::SUSPECT_WHY)
            .and_then(|why| Some(Suspect { since: instant(&note(names::SUSPECT_SINCE)?)?, why })),
        leaving: note(names::LEAVING).map(|why| match why == Leaving::Abandoned.word() {
            true => Leaving::Abandoned,
            // An unknown value must not cause a deletion, so it is not treated as abandoned.
            false => Leaving::ScaleIn,
        }),
        retired: note(names::RETIRED).and_then(|text| instant(&text)),
        node_id: note(names::NODE_ID),
        contents: match note(names::CLUSTER_ID) {
            None => Contents::Unknown,
            Some(none) if none == names::NO_CLUSTER => Contents::Nothing,
            Some(id) => Contents::Of(id),
        },
        creates: note(names::CREATES).is_some(),
        replace: note(names::REPLACE).is_some_and(|text| text != "false"),
        requests_refill: note(names::REFILL).is_some_and(|text| text == "true"),
        invalid_refill: note(names::REFILL).filter(|text| text.parse::<bool>().is_err()),
        refill: note(names::REFILLS).map(|node| Refill {
            node,
            since: note(names::REFILLS_SINCE).and_then(|text| instant(&text)).unwrap_or(0),
        }),
        drill: note(names::DRILL).map(|by| DrillMark {
            by,
            // An unknown value must not cause the volume to be treated as lost.
            lose: if note(names::DRILL_LOSES).as_deref() == Some("Node") { Lose::Node } else { Lose::Zone },
        }),
        host: note(names::HOST).filter(|_| is_original).map(|name| Host {
            name,
            uid: note(names::HOST_UID).unwrap_or_default(),
            machine: note(names::HOST_MACHINE).unwrap_or_default(),
        }),
        template: None,
        updating: note(names::UPDATING),
        scaled: note(names::SCALED_TO).and_then(|nodes| {
            Some(crate::plan::Scaled {
                nodes: nodes.parse().ok()?,
                why: note(names::SCALED_WHY).unwrap_or_default(),
            })
        }),
        short_since: note(names::SHORT_SINCE).and_then(|text| instant(&text)),
        // Earlier releases wrote `true`.
        vacated: note(names::VACATED).map(|text| instant(&text).unwrap_or(0)),
        released: note(names::RELEASED).is_some(),
        home: note(names::HOME),
        founds: note(names::FOUNDS),
    };
    Some((labels.get(names::INSTANCE)?.clone(), claim))
}

/// Returns the instance name and the parsed pod, or `None` if the pod lacks the operator's labels.
pub fn pod(object: &core::Pod) -> Option<(String, Pod)> {
    let labels = object.labels();
    let (spec, status) = (object.spec.as_ref()?, object.status.as_ref());
    let condition = |kind: &str| {
        let conditions = status.and_then(|status| status.conditions.as_ref());
        conditions.into_iter().flatten().find(|condition| condition.type_ == kind)
    };
    let is = |kind: &str| condition(kind).is_some_and(|condition| condition.status == "True");
    let scheduled = condition("PodScheduled").filter(|condition| condition.status == "False");
    let unschedulable = scheduled.filter(|condition| condition.reason.as_deref() == Some("Unschedulable"));
    let ended = status.and_then(ended);
    let origin =
        variants::namespace_of(object).filter(|origin| Some(*origin) != object.metadata.namespace.as_deref());
    // A pod that was restored from another namespace would answer for the original's database.
    let is_over = ended.is_some() || origin.is_some();
    let ready = condition("Ready").filter(|condition| condition.status == "True" && !is_over);
    let pod = Pod {
        uid: object.uid()?,
        group: labels.get(names::GROUP)?.clone(),
        hash: labels.get(names::SPEC_HASH).cloned().unwrap_or_default(),
        created: created(&object.metadata).unwrap_or(0),
        machine: spec.node_name.clone().filter(|name| !name.is_empty()),
        unschedulable: unschedulable.map(|condition| condition.message.clone().unwrap_or_default()),
        // The IP address of a terminated pod may have been reassigned.
        ip: status.and_then(|status| status.pod_ip.clone()).filter(|ip| !ip.is_empty() && !is_over),
        started: status.filter(|_| !is_over).and_then(container).and_then(started),
        containers_ready: is("ContainersReady") && !is_over,
        ready: ready.map(|condition| {
            condition.last_transition_time.as_ref().map_or(0, |time| time.0.as_millisecond())
        }),
        gate: condition(names::GATE).map(|condition| condition.status == "True"),
        deleting: object.metadata.deletion_timestamp.is_some(),
        orphaned: !object.owner_references().iter().any(|owner| owner.controller == Some(true)),
        trouble: status
            .filter(|_| !is_over)
            .and_then(container)
            .and_then(|status| trouble(status, status.ready)),
        ended,
        changes: String::new(),
        answer: None,
        founder: object.annotations().get(names::FOUNDER).cloned(),
        origin: origin.map(str::to_owned),
    };
    Some((labels.get(names::INSTANCE)?.clone(), pod))
}

/// Like [`pod`], for a pod that checks a new template. It has ended once its container has succeeded, even if an
/// injected sidecar keeps running.
pub fn check(object: &core::Pod) -> Option<(String, Pod)> {
    let (instance, mut check) = pod(object)?;
    let container = object.status.as_ref().and_then(container);
    let exit = container.and_then(|container| container.state.as_ref()?.terminated.as_ref());
    if exit.is_some_and(|exit| exit.exit_code == 0) {
        check.ended = Some("Succeeded".into());
    }
    if check.ended.is_none() {
        // A check has no probe, so its container is ready whenever the kubelet repeats it.
        check.trouble = container.and_then(|container| trouble(container, false));
    }
    Some((instance, check))
}

/// Returns the status of the database container.
pub fn container(status: &core::PodStatus) -> Option<&core::ContainerStatus> {
    status.container_statuses.as_ref()?.iter().find(|status| status.name == "sarsen")
}

fn started(container: &core::ContainerStatus) -> Option<Ms> {
    let running = container.state.as_ref()?.running.as_ref()?;
    Some(running.started_at.as_ref().map_or(0, |time| time.0.as_millisecond()))
}

/// Returns the reason that a pod is in a terminal phase, such as eviction, machine shutdown or kubelet rejection.
fn ended(status: &core::PodStatus) -> Option<String> {
    let phase = status.phase.as_deref().filter(|phase| matches!(*phase, "Failed" | "Succeeded"))?;
    let reason = status.reason.as_deref().filter(|reason| !reason.is_empty()).unwrap_or(phase);
    Some(match status.message.as_deref().unwrap_or_default().trim() {
        "" => reason.to_owned(),
        message => format!("{reason}: {message}"),
    })
}

/// Returns the reason that the database container is not running, from its waiting state or its last exit.
fn trouble(container: &core::ContainerStatus, has_recovered: bool) -> Option<Trouble> {
    let (state, last) = (container.state.as_ref(), container.last_state.as_ref());
    let ended = state.and_then(|state| state.terminated.as_ref());
    let waiting = state.and_then(|state| state.waiting.as_ref());
    let reason = waiting.and_then(|waiting| waiting.reason.as_deref()).unwrap_or_default();
    if !matches!(reason, "" | "ContainerCreating" | "PodInitializing" | "CrashLoopBackOff") {
        let kind = if reason.contains("Image") { TroubleKind::Image } else { TroubleKind::Start };
        let message =
            format!("{reason}: {}", waiting.and_then(|it| it.message.as_deref()).unwrap_or_default());
        return Some(Trouble { kind, message });
    }
    let last = last.and_then(|last| last.terminated.as_ref()).filter(|_| !has_recovered);
    let ended = ended.or(last)?;
    let error = match (ended.exit_code, ended.reason.as_deref()) {
        // The container runtime reports the latter for the containers that were running when their machine rebooted.
        (0, _) | (255, Some("Unknown")) => return None,
        (_, Some("OOMKilled")) => {
            "OOMKilled: it has exceeded its memory limit, so raise resources.limits.memory"
        }
        // The last line holds the error.
        _ => ended.message.as_deref().unwrap_or_default().trim().lines().last().unwrap_or_default(),
    };
    Some(Trouble {
        kind: exit(ended.exit_code, error),
        message: format!("exit code {}: {error}", ended.exit_code),
    })
}

/// Classifies an exit code of `sarsen server` and its last error (see docs/reference/errors.md).
fn exit(code: i32, error: &str) -> TroubleKind {
    match code {
        10 if error.contains(api::EMPTY_DISK) => TroubleKind::EmptyDisk,
        10 => TroubleKind::Wiped,
        // The volume holds another node's data, or an outdated copy of this node's data.
        11 | 12 => TroubleKind::Foreign,
        13 => TroubleKind::Copied,
        14 => TroubleKind::Removed,
        16 => TroubleKind::DiskFailed,
        // This includes a wrong token (15). The user must fix that, and a replacement would not help.
        _ => TroubleKind::Crash,
    }
}

/// Returns the name and the parsed fields of a Node.
pub fn machine(object: &core::Node) -> Option<(String, Machine)> {
    let (spec, status) = (object.spec.as_ref(), object.status.as_ref());
    let conditions = status.and_then(|status| status.conditions.as_ref());
    let ready = conditions.into_iter().flatten().find(|condition| condition.type_ == "Ready");
    let taints = spec.and_then(|spec| spec.taints.as_ref());
    let machine = Machine {
        uid: object.uid()?,
        machine: status
            .and_then(|status| status.node_info.as_ref())
            .map(|info| info.machine_id.clone())
            .unwrap_or_default(),
        labels: object.labels().clone(),
        ready: ready.is_some_and(|condition| condition.status == "True"),
        out_of_service: taints.into_iter().flatten().any(|taint| taint.key == OUT_OF_SERVICE),
        deleting: object.metadata.deletion_timestamp.is_some(),
        cordoned: spec.and_then(|spec| spec.unschedulable).unwrap_or(false),
        taints: taints
            .into_iter()
            .flatten()
            .filter(|taint| taint.effect != "PreferNoSchedule")
            .cloned()
            .collect(),
        allocatable: status.and_then(|status| status.allocatable.clone()).unwrap_or_default(),
        is_protected: HELD
            .iter()
            .all(|(key, value)| object.annotations().get(*key).is_some_and(|it| it == value)),
        held_claims: object.annotations().iter().filter_map(held_claims).collect(),
    };
    Some((object.name_any(), machine))
}

/// Parses the namespace and the PVCs of a Node annotation, if it begins with [`names::HELD_CLAIMS`].
fn held_claims((key, list): (&String, &String)) -> Option<(String, BTreeSet<String>)> {
    Some((key.strip_prefix(names::HELD_CLAIMS)?.to_owned(), list.split(',').map(str::to_owned).collect()))
}

/// Returns the object's creation time.
pub fn created(meta: &ObjectMeta) -> Option<Ms> {
    meta.creation_timestamp.as_ref().map(|time| time.0.as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    fn of<T: DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    fn at(text: &str) -> Ms {
        instant(text).unwrap()
    }

    fn labels() -> Value {
        json!({ "sarsen.dev/cluster": "metrics", "sarsen.dev/group": "a", "sarsen.dev/instance": "metrics-a-1", "sarsen.dev/spec-hash": "0123456789ab" })
    }

    #[test]
    fn every_field_of_a_claim_is_read() {
        let object = of(json!({
            "metadata": {
                "name": "data-metrics-a-1", "namespace": "db", "uid": "claim-1", "resourceVersion": "77", "labels": labels(),
                "deletionTimestamp": "2026-01-01T00:00:09Z",
                "annotations": {
                    "sarsen.dev/replaces": "metrics-a-0",
                    "sarsen.dev/replaces-reason": "NodeGone",
                    "sarsen.dev/replaces-since": "2026-01-01T00:00:01.5Z",
                    "sarsen.dev/suspect-since": "2026-01-01T00:00:02Z",
                    "sarsen.dev/suspect-reason": "VolumeLost",
                    "sarsen.dev/leaving": "abandoned",
                    "sarsen.dev/retired-since": "2026-01-01T00:00:03Z",
                    "sarsen.dev/node-id": "ab12",
                    "sarsen.dev/cluster-id": "cd34",
                    "sarsen.dev/creates-cluster": "true",
                    "sarsen.dev/host": "machine-1",
                    "sarsen.dev/host-uid": "machine-uid",
                    "sarsen.dev/host-machine-id": "0f0f",
                    "sarsen.dev/replace": "true",
                    "sarsen.dev/drill": "weekly",
                    "sarsen.dev/drill-loses": "Node",
                    "sarsen.dev/host-claim-uid": "claim-1",
                    "sarsen.dev/updating-to": "0123456789ab",
                    "sarsen.dev/vacated": "true",
                    "sarsen.dev/refill": "true",
                    "sarsen.dev/refills-node": "ab11",
                    "sarsen.dev/refills-since": "2026-01-01T00:00:04Z",
                    "sarsen.dev/namespace": "production",
                    "sarsen.dev/founds-fork": "db",
                    "sarsen.dev/scaled-to": "3",
                    "sarsen.dev/scaled-reason": "a figure",
                    "sarsen.dev/short-of-room-since": "2026-01-01T00:00:05Z",
                },
            },
            "spec": {
                "accessModes": ["ReadWriteOnce"], "volumeName": "pv-1", "storageClassName": "local",
                "resources": { "requests": { "storage": "10Gi" } },
            },
            "status": { "phase": "Bound", "capacity": { "storage": "20Gi" } },
        }));
        let wanted = Claim {
            uid: "claim-1".into(),
            group: "a".into(),
            phase: ClaimPhase::Bound,
            version: "77".into(),
            volume: Some("pv-1".into()),
            class: Some("local".into()),
            requested: 10 << 30,
            capacity: 20 << 30,
            deleting: true,
            replaces: Some(Replaces {
                old: "metrics-a-0".into(),
                why: "NodeGone".into(),
                since: at("2026-01-01T00:00:01.5Z"),
            }),
            suspect: Some(Suspect { since: at("2026-01-01T00:00:02Z"), why: "VolumeLost".into() }),
            leaving: Some(Leaving::Abandoned),
            retired: Some(at("2026-01-01T00:00:03Z")),
            node_id: Some("ab12".into()),
            contents: Contents::Of("cd34".into()),
            creates: true,
            replace: true,
            drill: Some(DrillMark { by: "weekly".into(), lose: Lose::Node }),
            host: Some(Host { name: "machine-1".into(), uid: "machine-uid".into(), machine: "0f0f".into() }),
            template: None,
            updating: Some("0123456789ab".into()),
            scaled: Some(crate::plan::Scaled { nodes: 3, why: "a figure".into() }),
            short_since: Some(at("2026-01-01T00:00:05Z")),
            vacated: Some(0),
            requests_refill: true,
            invalid_refill: None,
            refill: Some(Refill { node: "ab11".into(), since: at("2026-01-01T00:00:04Z") }),
            released: false,
            home: Some("production".into()),
            founds: Some("db".into()),
        };
        assert_eq!(claim(&object), Some(("metrics-a-1".into(), wanted)));
        let mut restored: core::PersistentVolumeClaim = object;
        restored.metadata.uid = Some("claim-2".into());
        assert_eq!(claim(&restored).unwrap().1.host, None);
    }

    #[test]
    fn missing_annotations_default_and_foreign_claims_are_ignored() {
        let mut object =
            json!({ "metadata": { "name": "x", "uid": "claim-1", "labels": labels() }, "spec": {} });
        let wanted = Claim { uid: "claim-1".into(), group: "a".into(), ..Claim::default() };
        assert_eq!(claim(&of(object.clone())).unwrap().1, wanted);
        for (note, value) in
            [("replace", "false"), ("replace", ""), ("suspect-reason", "NodeGone"), ("retired-since", "soon")]
        {
            object["metadata"]["annotations"] = json!({ format!("sarsen.dev/{note}"): value });
            assert_eq!(claim(&of(object.clone())).unwrap().1, wanted, "{note}");
        }
        // An unknown value must not cause a deletion.
        object["metadata"]["annotations"] = json!({ "sarsen.dev/leaving": "whatever" });
        assert_eq!(claim(&of(object.clone())).unwrap().1.leaving, Some(Leaving::ScaleIn));
        object["status"] = json!({ "phase": "Lost" });
        assert_eq!(claim(&of(object.clone())).unwrap().1.phase, ClaimPhase::Lost);
        object["metadata"]["labels"] = json!({ "sarsen.dev/cluster": "metrics" });
        assert_eq!(claim(&of(object)), None);
    }

    /// Returns the JSON of a ready pod.
    fn ready() -> Value {
        let is = |kind: &str| json!({ "type": kind, "status": "True", "lastTransitionTime": "2026-01-01T00:01:00Z" });
        json!({
            "metadata": { "name": "metrics-a-1", "uid": "pod-1", "labels": labels(), "creationTimestamp": "2026-01-01T00:00:00Z" },
            "spec": { "nodeName": "machine-1", "containers": [{ "name": "sarsen" }] },
            "status": {
                "phase": "Running", "podIP": "10.0.0.1",
                "conditions": [is("PodScheduled"), is("ContainersReady"), is("sarsen.dev/shards-available"), is("Ready")],
                "containerStatuses": [
                    { "name": "proxy", "ready": false, "image": "", "imageID": "", "restartCount": 9, "state": { "terminated": { "exitCode": 10 } } },
                    { "name": "sarsen", "ready": true, "image": "sarsen:1", "imageID": "", "restartCount": 0, "state": { "running": { "startedAt": "2026-01-01T00:00:30Z" } } },
                ],
            },
        })
    }

    #[test]
    fn every_field_of_a_pod_is_read() {
        let wanted = Pod {
            ended: None,
            changes: String::new(),
            uid: "pod-1".into(),
            group: "a".into(),
            hash: "0123456789ab".into(),
            created: at("2026-01-01T00:00:00Z"),
            machine: Some("machine-1".into()),
            unschedulable: None,
            ip: Some("10.0.0.1".into()),
            started: Some(at("2026-01-01T00:00:30Z")),
            containers_ready: true,
            ready: Some(at("2026-01-01T00:01:00Z")),
            gate: Some(true),
            deleting: false,
            orphaned: true,
            trouble: None,
            answer: None,
            founder: None,
            origin: None,
        };
        assert_eq!(pod(&of(ready())), Some(("metrics-a-1".into(), wanted)));
        let mut other = ready();
        other["metadata"]["labels"] = json!({ "app": "other" });
        assert_eq!(pod(&of(other)), None);
    }

    #[test]
    fn only_an_unschedulable_pod_reports_the_scheduler_message() {
        let waits = |reason: &str| {
            let mut object = ready();
            object["spec"].as_object_mut().unwrap().remove("nodeName");
            object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:02:00Z");
            object["status"] = json!({ "phase": "Pending", "conditions": [
                { "type": "PodScheduled", "status": "False", "reason": reason, "message": "0/3 nodes are available" },
            ] });
            pod(&of(object)).unwrap().1
        };
        let pod = waits("Unschedulable");
        assert_eq!(pod.unschedulable.as_deref(), Some("0/3 nodes are available"));
        assert_eq!((pod.machine, pod.ip, pod.ready, pod.gate), (None, None, None, None));
        assert!(pod.deleting && !pod.containers_ready);
        assert_eq!(waits("SchedulingGated").unschedulable, None);
    }

    /// Returns the problem detected for a pod whose container has the given current and last states.
    fn troubled(state: Value, last: Value) -> Option<Trouble> {
        let mut object = ready();
        let container = &mut object["status"]["containerStatuses"][1];
        (container["ready"], container["state"], container["lastState"]) = (json!(false), state, last);
        pod(&of(object)).unwrap().1.trouble
    }

    fn ended(code: i32) -> Value {
        let message = "starting\nerror: the directory is not what it was; put it back\n";
        json!({ "terminated": { "exitCode": code, "message": message } })
    }

    #[test]
    fn a_failed_check_stays_failed_while_it_is_repeated() {
        let mut object = ready();
        object["status"]["containerStatuses"][1]["lastState"] = ended(2);
        assert_eq!(pod(&of(object.clone())).unwrap().1.trouble, None);
        let trouble = check(&of(object)).unwrap().1.trouble;
        assert_eq!(trouble.map(|trouble| trouble.kind), Some(TroubleKind::Crash));
    }

    #[test]
    fn exit_codes_are_read_as_the_database_means_them() {
        for (code, kind) in [
            (1, TroubleKind::Crash),
            (2, TroubleKind::Crash),
            (10, TroubleKind::Wiped),
            (11, TroubleKind::Foreign),
            (12, TroubleKind::Foreign),
            (13, TroubleKind::Copied),
            (14, TroubleKind::Removed),
            (15, TroubleKind::Crash),
            (16, TroubleKind::DiskFailed),
            (137, TroubleKind::Crash),
        ] {
            let message = format!("exit code {code}: error: the directory is not what it was; put it back");
            assert_eq!(troubled(ended(code), json!({})), Some(Trouble { kind, message }));
        }
        assert_eq!(troubled(ended(0), json!({})), None);
    }

    #[test]
    fn empty_disk_and_memory_limit_are_named() {
        let exit = |state: Value| troubled(json!({ "terminated": state }), json!({})).unwrap();
        let message = format!("starting\nerror: {} /data is a mounted disk without data\n", api::EMPTY_DISK);
        assert_eq!(exit(json!({ "exitCode": 10, "message": message })).kind, TroubleKind::EmptyDisk);
        let killed = exit(json!({ "exitCode": 137, "reason": "OOMKilled", "message": "ready" }));
        assert!(killed.message.contains("raise resources.limits.memory"), "{killed:?}");
    }

    #[test]
    fn between_two_attempts_the_reason_is_that_of_the_last_one() {
        let back_off = json!({ "waiting": { "reason": "CrashLoopBackOff", "message": "back-off 5m0s restarting failed container" } });
        let kind = |trouble: Option<Trouble>| trouble.map(|trouble| trouble.kind);
        assert_eq!(kind(troubled(back_off.clone(), ended(10))), Some(TroubleKind::Wiped));
        // The container has restarted and is not ready yet.
        assert_eq!(kind(troubled(json!({ "running": {} }), ended(16))), Some(TroubleKind::DiskFailed));
        assert_eq!(troubled(back_off, json!({})), None);
        // The restarted container is ready.
        let mut object = ready();
        object["status"]["containerStatuses"][1]["lastState"] = ended(10);
        assert_eq!(pod(&of(object)).unwrap().1.trouble, None);
    }

    #[test]
    fn a_terminated_pod_is_never_ready_and_has_no_address() {
        for (phase, reason, message, said) in [
            (
                "Failed",
                "Evicted",
                "The node was low on resource: memory.",
                "Evicted: The node was low on resource: memory.",
            ),
            ("Failed", "Terminated", "", "Terminated"),
            ("Succeeded", "", "", "Succeeded"),
        ] {
            let mut object = ready();
            object["status"]["phase"] = json!(phase);
            (object["status"]["reason"], object["status"]["message"]) = (json!(reason), json!(message));
            object["status"]["containerStatuses"][1]["state"] = ended(137);
            let pod = pod(&of(object)).unwrap().1;
            assert_eq!(pod.ended.as_deref(), Some(said));
            assert_eq!((pod.trouble, pod.ip, pod.ready, pod.containers_ready), (None, None, None, false));
        }
    }

    #[test]
    fn a_failed_image_pull_is_not_a_crash() {
        let waits = |reason: &str| json!({ "waiting": { "reason": reason, "message": "no such image" } });
        for reason in ["ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull"] {
            let message = format!("{reason}: no such image");
            let wanted = Some(Trouble { kind: TroubleKind::Image, message });
            assert_eq!(troubled(waits(reason), ended(10)), wanted);
        }
        assert_eq!(troubled(waits("ContainerCreating"), json!({})), None);
    }

    #[test]
    fn every_other_reason_to_wait_is_reported_and_a_reboot_is_not_a_crash() {
        for reason in ["CreateContainerConfigError", "CreateContainerError", "RunContainerError", "NewReason"]
        {
            let wanted = Trouble { kind: TroubleKind::Start, message: format!("{reason}: no") };
            assert_eq!(
                troubled(json!({ "waiting": { "reason": reason, "message": "no" } }), json!({})),
                Some(wanted)
            );
        }
        assert_eq!(
            troubled(json!({ "terminated": { "exitCode": 255, "reason": "Unknown" } }), json!({})),
            None
        );
    }

    #[test]
    fn a_pod_from_another_namespace_is_never_contacted() {
        let mut object = ready();
        object["spec"]["containers"][0]["args"] =
            json!(["--cluster-advertise", "$(POD_NAME).db-nodes.here.svc:7421"]);
        for (namespace, origin) in [("here", None), ("there", Some("here"))] {
            object["metadata"]["namespace"] = json!(namespace);
            let pod = pod(&of(object.clone())).unwrap().1;
            assert_eq!((pod.origin.as_deref(), pod.ip.is_some()), (origin, origin.is_none()));
        }
    }

    #[test]
    fn a_machine_is_read_with_its_taints_and_cordon() {
        let object = |taint: &str, ready: &str| {
            of(json!({
                "metadata": { "name": "machine-1", "uid": "machine-uid", "labels": { "topology.kubernetes.io/zone": "eu-1a" } },
                "spec": { "unschedulable": true, "taints": [{ "key": taint, "effect": "NoExecute" }] },
                "status": {
                    "conditions": [{ "type": "MemoryPressure", "status": "True" }, { "type": "Ready", "status": ready }],
                    "allocatable": { "memory": "8Gi" },
                    "nodeInfo": {
                        "machineID": "0f0f", "systemUUID": "", "bootID": "", "kernelVersion": "", "osImage": "", "containerRuntimeVersion": "",
                        "kubeletVersion": "", "kubeProxyVersion": "", "operatingSystem": "", "architecture": "",
                    },
                },
            }))
        };
        let wanted = Machine {
            deleting: false,
            uid: "machine-uid".into(),
            machine: "0f0f".into(),
            labels: [("topology.kubernetes.io/zone".to_owned(), "eu-1a".to_owned())].into(),
            ready: true,
            out_of_service: true,
            cordoned: true,
            taints: of(json!([{ "key": OUT_OF_SERVICE, "effect": "NoExecute" }])),
            allocatable: [("memory".to_owned(), Quantity("8Gi".into()))].into(),
            ..Machine::default()
        };
        let read = machine(&object("node.kubernetes.io/out-of-service", "True"));
        assert_eq!(read, Some(("machine-1".into(), wanted)));
        let away = machine(&object("node.kubernetes.io/unreachable", "Unknown")).unwrap().1;
        assert!(!away.ready && !away.out_of_service);
        let new = of(json!({ "metadata": { "name": "machine-2", "uid": "2" } }));
        assert_eq!(machine(&new).unwrap().1, Machine { uid: "2".into(), ..Machine::default() });
    }
}
