//! Parses the database's responses into the planner's types.
//!
//! A response may come from another version of the database, so parsing is defensive: optional fields may be missing,
//! and unknown values get the conservative interpretation.

use super::client::{ApiResult, Error};
use crate::api::{Cold, Span};
use crate::plan::{
    Backups, ColdTier, Copy, CopyState, Database, Health, Impairment, Job, Membership, Node, NodeState,
    Restore, Schedule, Trouble, TroubleKind, Verdict,
};
use crate::render::names::instance_of_address;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The address that a fork reports for a node that has not started yet.
const NOT_STARTED: &str = "not started";

/// The assignment of shards to nodes at one epoch.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    pub epoch: u64,
    /// The replicas of each shard.
    pub shards: Vec<Vec<Copy>>,
}

/// The settings of a database namespace, by setting name.
pub type Settings = BTreeMap<String, String>;

/// Returns the `data` field of a successful response, or the error of a failed response.
pub fn parse_response(url: &str, status: StatusCode, body: &[u8]) -> ApiResult {
    let invalid = |what: String| Error::InvalidResponse { url: url.to_owned(), what };
    let answer: Value = match serde_json::from_slice(body) {
        Ok(answer) => answer,
        Err(_) if !status.is_success() => Value::Null,
        Err(error) => return Err(invalid(error.to_string())),
    };
    if !status.is_success() {
        let response = answer["error"]
            .as_str()
            .map_or_else(|| String::from_utf8_lossy(body).trim().to_owned(), str::to_owned);
        let message = response.chars().take(500).collect();
        return Err(Error::Refused { url: url.to_owned(), status, message });
    }
    match answer {
        Value::Object(mut fields) => Ok(fields.remove("data").unwrap_or_default()),
        _ => Err(invalid("expected a JSON object".into())),
    }
}

/// Parses a node's cluster membership from its `/api/v1/status/node` response.
pub fn reply(response: &Value) -> Option<Membership> {
    let status = api::NodeStatus::deserialize(response).ok()?;
    if let Some(cluster) = status.cluster.filter(|id| !id.is_empty()) {
        return Some(Membership::Joined(cluster));
    }
    (status.state == api::Phase::Waiting).then_some(Membership::Waiting)
}

/// Detects a disk failure in a node's status. After such a failure the process keeps serving reads and does not exit.
pub fn failed_disk(response: &Value) -> Option<Trouble> {
    let api::NodeStatus { state, reason, .. } = api::NodeStatus::deserialize(response).ok()?;
    (state == api::Phase::DiskFailed).then_some(Trouble { kind: TroubleKind::DiskFailed, message: reason })
}

impl Placement {
    /// Parses a `/api/v1/status/placement` response.
    pub fn read(response: &Value) -> Option<Placement> {
        let copy = |replica: api::Replica| {
            let state = match replica.state {
                api::ReplicaState::Available => CopyState::Available,
                api::ReplicaState::Leaving => CopyState::Leaving,
                api::ReplicaState::Arrived => CopyState::Arrived,
                // A replica in an unknown state counts as incomplete.
                api::ReplicaState::Initializing | api::ReplicaState::Unknown => CopyState::Initializing,
            };
            Copy { node: replica.node, state }
        };
        let api::Placement { epoch, shards, .. } = api::Placement::deserialize(response).ok()?;
        let shards = shards.into_iter().map(|shard| shard.replicas.into_iter().map(copy).collect());
        Some(Placement { epoch, shards: shards.collect() })
    }
}

/// Parses a `/api/v1/status/cluster` response. `placement` must be from the same epoch. `me` is this operator's name as
/// a lease holder. A fork has no address for a node that has not started yet, so `name_of` supplies its instance name,
/// given its ID and zone.
pub fn database(
    response: &Value,
    placement: &Placement,
    me: &str,
    name_of: &dyn Fn(&str, &str) -> String,
) -> Option<Database> {
    let status = api::ClusterStatus::deserialize(response).ok()?;
    let instance = |address: &str, id: &str, zone: &str| match address {
        NOT_STARTED => Some(name_of(id, zone)),
        _ => instance_of_address(address).map(str::to_owned),
    };
    let gone = status.gone.iter().filter_map(|gone| instance(&gone.address, &gone.id, ""));
    let node = |member: api::Member| node(instance(&member.address, &member.id, &member.zone)?, member);
    Some(Database {
        cluster_id: status.cluster,
        epoch: status.epoch,
        has_leader: status.leader.is_some(),
        has_data: status.has_data != Some(false),
        has_gaps: !status.gaps.is_empty(),
        factor: usize::from(status.replication_factor),
        nodes: status.nodes.into_iter().filter_map(node).collect(),
        gone: gone.collect(),
        shards: placement.shards.clone(),
        jobs: status.jobs.into_iter().filter_map(job).collect(),
        holds_lease: status.autopilot.lease.is_some_and(|lease| lease.holder == me),
        backups: backups(status.backups),
        cold: cold_tier(status.cold.unwrap_or_default(), &status.problems.unwrap_or_default()),
        verdict: match status.safety {
            api::Safety::Safe => Verdict::Safe,
            api::Safety::Unavailable => Verdict::Unavailable(status.summary),
            api::Safety::Degraded | api::Safety::Unknown => Verdict::Degraded(status.summary),
        },
        tenancy: None,
        copies_without_room: status.headroom.map_or(0, |headroom| headroom.copies_without_room),
        throttle: status.moves.limit_bytes_per_second,
        explosion: Default::default(),
    })
}

fn backups(backups: api::Backups) -> Backups {
    let failure = backups.failure();
    let restore = backups.jobs.into_iter().rfind(|job| job.task == api::BackupTask::Restore);
    Backups {
        schedule: backups.schedule.map(|schedule| Schedule {
            is_own: schedule.by == crate::render::MANAGER,
            location: schedule.location,
            interval_s: schedule.interval_s,
            keep: schedule.keep,
            bytes_per_second: schedule.bytes_per_second,
        }),
        failure,
        last: backups.last.and_then(|last| last.started_ms.try_into().ok()),
        restore: restore.map(|job| match job.state {
            api::JobState::Done => Restore::Done,
            api::JobState::Failed => Restore::Failed(job.problems.join("; ")),
            api::JobState::Cancelled => Restore::Failed("it was cancelled".into()),
            _ => Restore::Running(
                [vec![format!("{} of {} shards", job.shards_done, job.shards)], job.waits_for]
                    .concat()
                    .join("; "),
            ),
        }),
    }
}

fn cold_tier(tier: api::ColdTier, problems: &[api::Problem]) -> ColdTier {
    let message = |kind| problems.iter().find(|problem| problem.kind == kind).map(api::Problem::text);
    // The database prints weeks and years, as for a retention.
    let after = tier.after.as_deref().and_then(Span::retention);
    ColdTier {
        setting: tier.location.zip(after).map(|(location, after)| Cold { location, after }),
        loss: message(api::ProblemKind::ColdObjectLost),
        failure: message(api::ProblemKind::ColdFailing),
    }
}

fn node(instance: String, member: api::Member) -> Option<(String, Node)> {
    let state = match member.member_state.unwrap_or_else(|| api::MemberState::from_word(&member.state)) {
        api::MemberState::Joining => NodeState::Standby,
        api::MemberState::Draining => NodeState::Draining,
        api::MemberState::Lost => NodeState::Lost,
        api::MemberState::Gone => return None,
        api::MemberState::Up | api::MemberState::Unknown => NodeState::Up,
    };
    let health = match member.health {
        // The operator takes a node that is up as proof that its volume has joined the fork.
        _ if member.address == NOT_STARTED => Health::Down,
        api::Health::Up => Health::Up,
        api::Health::Suspect => Health::Suspect,
        api::Health::Down | api::Health::Unknown => Health::Down,
    };
    let filling = member.filling.unwrap_or_default();
    let disk = member.disk.unwrap_or_default();
    let node = Node {
        instance,
        state,
        health,
        impairment: match (member.read_only, member.impaired) {
            (true, _) => Impairment::ReadOnly,
            (false, true) => Impairment::Partial,
            (false, false) => Impairment::None,
        },
        is_catching_up: member.catching_up,
        sickness: member.sick.then(|| member.why.unwrap_or_else(|| "is sick".into())),
        bytes_used: disk.total_bytes.saturating_sub(disk.free_bytes),
        bytes_total: disk.total_bytes,
        bytes_reserved: disk.reserve_bytes,
        bytes_data: member.data_bytes.unwrap_or(0),
        bytes_snapshots: member.snapshots.map_or(0, |snapshots| snapshots.own_bytes),
        disk_share: member.fullness.disk,
        series_share: member.fullness.series,
        is_at_series_limit: member.problems.iter().any(|problem| problem == "series_limit"),
        samples_per_second: member.samples_per_second.unwrap_or(0),
        seen_by: member.seen_by.map(|seen| (seen.count, seen.of)),
        bytes_left: filling.bytes,
        eta_s: filling.eta_s,
        version: member.version.unwrap_or_default(),
    };
    Some((member.id, node))
}

/// Parses a `GET /api/v1/admin/namespaces` response. Settings are kept as a map, because the operator compares them by
/// name.
pub fn namespaces(response: &Value) -> Option<BTreeMap<String, Settings>> {
    let namespace = |response: &Value| {
        let mut settings: Settings = response
            .as_object()?
            .iter()
            .filter_map(|(setting, value)| Some((setting.clone(), value.as_str()?.to_owned())))
            .collect();
        Some((settings.remove("name")?, settings))
    };
    response.as_array()?.iter().map(namespace).collect()
}

/// Converts a job, or returns `None` if it is no longer active.
fn job(job: api::Job) -> Option<Job> {
    let api::Job { id, kind, state, leaving, coming, bytes, bytes_left, eta_s, .. } = job;
    state.is_active().then_some(Job { id, kind, leaving, coming, bytes, bytes_left, eta_s })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;
    use std::assert_matches;

    const NODE: &str = "0a0b0c0d0e0f01020304050607080900";

    fn database(response: &Value, placement: &Placement, me: &str) -> Option<Database> {
        super::database(response, placement, me, &|id, zone| format!("{zone}/{id}"))
    }

    #[test]
    fn a_node_of_a_fork_that_has_not_started_is_named_by_its_id() {
        let mut response = status();
        response["nodes"][1]["address"] = json!(NOT_STARTED);
        assert_eq!(database(&response, &Placement::default(), "me").unwrap().nodes["b1"].instance, "b/b1");
    }

    /// Returns a cluster status in the format of `database/src/admin/status.rs`.
    fn status() -> Value {
        let address = |instance: &str| format!("{instance}.metrics-nodes.db.svc:7421");
        json!({
            "safety": "degraded", "summary": "one node is away",
            "cluster": "00112233445566778899aabbccddeeff", "me": NODE, "leader": NODE,
            "epoch": 42, "has_data": false, "replication_factor": 3,
            "shards": { "total": 1, "under_replicated": 1, "unavailable": 0, "min_copies": 2, "moving": 0 },
            "nodes": [
                {
                    "id": NODE, "zone": "a", "state": "up", "health": "up", "address": address("metrics-a-1"),
                    "http_address": "10.0.0.1:7420", "capacity": 100, "starts": 1, "shards": 64, "voter": true,
                    "read_only": true, "disk": { "free_bytes": 30, "total_bytes": 100, "reserve_bytes": 5 },
                    "sick": true, "why": "takes no writes", "problems": ["read_only", "series_limit"],
                    "data_bytes": 60, "snapshots": { "count": 1, "own_bytes": 8 },
                    "fullness": { "disk": 0.75, "series": 0.5 }, "samples_per_second": 9,
                    "version": "0.1.0", "seen_by": { "count": 2, "of": 2 }, "epoch": 42, "copies": { "initializing": 0, "available": 64, "leaving": 0 },
                },
                {
                    "id": "b1", "zone": "b", "state": "down", "member_state": "draining", "health": "down",
                    "address": address("metrics-b-1"), "seen_by": { "count": 0, "of": 1 },
                },
                {
                    "id": "c1", "zone": "c", "state": "joining", "health": "suspect", "address": address("metrics-c-1"),
                    "copies": { "initializing": 3, "available": 0, "leaving": 0 }, "filling": { "copies": 3, "bytes": 1000, "eta_s": 7 },
                },
                { "id": "c2", "zone": "c", "state": "gone", "health": "down", "address": address("metrics-c-2") },
                { "id": "x", "zone": "c", "state": "lost", "health": "down", "address": address("metrics-x-1") },
            ],
            "gone": [{ "id": "a0", "address": address("metrics-a-0"), "gone_ms": 1767323045678_i64, "replaced_by": NODE }, { "id": "a00" }],
            "jobs": [
                { "id": 7, "kind": "replace", "state": "running", "leaving": "b1", "coming": "c1", "bytes": 5000, "bytes_left": 1000, "eta_s": 7 },
                { "id": 6, "kind": "add", "state": "done", "coming": NODE, "bytes": 1 },
            ],
            "waits_for": ["node b1 is away"],
            "headroom": { "copies_without_room": 4 }, "moves": { "limit_bytes_per_second": 1024 },
            "autopilot": { "paused": false, "lease": { "holder": "sarsen-operator/db", "ttl_s": 60 }, "held": null },
        })
    }

    fn placement() -> Value {
        let replica = |node: &str, state: &str| json!({ "node": node, "state": state });
        json!({
            "epoch": 42, "replication_factor": 3,
            "shards": [{
                "shard": 0, "state": "under_replicated", "live": 2, "need": 2,
                "replicas": [
                    replica(NODE, "available"), replica("b1", "leaving"), replica("c1", "initializing"),
                    replica("x", "arrived"), replica("y", "something new"),
                ],
            }],
        })
    }

    #[test]
    fn every_field_of_a_status_is_read() {
        let placement = Placement::read(&placement()).unwrap();
        let read = database(&status(), &placement, "sarsen-operator/db").unwrap();
        assert_eq!((read.cluster_id.as_str(), read.epoch), ("00112233445566778899aabbccddeeff", 42));
        assert_eq!((read.has_leader, read.factor, read.holds_lease), (true, 3, true));
        assert!(!read.has_data);
        assert_eq!((read.copies_without_room, read.throttle), (4, Some(1024)));
        assert_eq!(read.verdict, Verdict::Degraded("one node is away".into()));
        assert_eq!(read.gone, ["metrics-a-0".to_owned()].into());
        let a = Node {
            instance: "metrics-a-1".into(),
            state: NodeState::Up,
            health: Health::Up,
            impairment: Impairment::ReadOnly,
            is_catching_up: false,
            sickness: Some("takes no writes".into()),
            bytes_used: 70,
            bytes_total: 100,
            bytes_reserved: 5,
            bytes_data: 60,
            bytes_snapshots: 8,
            disk_share: Some(0.75),
            series_share: Some(0.5),
            is_at_series_limit: true,
            samples_per_second: 9,
            seen_by: Some((2, 2)),
            bytes_left: 0,
            eta_s: None,
            version: "0.1.0".into(),
        };
        let b = Node {
            instance: "metrics-b-1".into(),
            // Taken from `member_state`, not from `state`, which also reflects the node's health.
            state: NodeState::Draining,
            health: Health::Down,
            seen_by: Some((0, 1)),
            ..Node::default()
        };
        let c = Node {
            instance: "metrics-c-1".into(),
            state: NodeState::Standby,
            health: Health::Suspect,
            bytes_left: 1000,
            eta_s: Some(7),
            ..Node::default()
        };
        let x = Node {
            instance: "metrics-x-1".into(),
            state: NodeState::Lost,
            health: Health::Down,
            ..Node::default()
        };
        let nodes = [(NODE, a), ("b1", b), ("c1", c), ("x", x)].map(|(id, node)| (id.to_owned(), node));
        assert_eq!(read.nodes, nodes.into());
        let job = Job {
            id: 7,
            kind: "replace".into(),
            leaving: Some("b1".into()),
            coming: Some("c1".into()),
            bytes: 5000,
            bytes_left: Some(1000),
            eta_s: Some(7),
        };
        assert_eq!(read.jobs, [job], "and none that is over");
        let states: Vec<CopyState> = read.shards[0].iter().map(|copy| copy.state).collect();
        use CopyState::{Arrived, Available, Initializing, Leaving};
        assert_eq!(states, [Available, Leaving, Initializing, Arrived, Initializing]);
    }

    #[test]
    fn cold_tier_is_read_with_its_problems() {
        let read = |response: &Value| database(response, &Placement::default(), "me").unwrap().cold;
        let mut response = status();
        assert_eq!(read(&response), ColdTier::default());

        for (after, hours) in [("2h", 2), ("1d12h", 36), ("2w", 14 * 24), ("1y", 365 * 24)] {
            response["cold"] = json!({ "location": "s3://b", "after": after });
            let setting = Cold { location: "s3://b".into(), after: Span::hours(hours) };
            assert_eq!(read(&response).setting, Some(setting));
        }

        response["cold"] = json!({ "location": null, "after": null });
        response["problems"] = json!([
            { "kind": "gap", "cause": "a gap", "fix": "accept it" },
            { "kind": "cold_object_lost", "cause": "x is missing", "fix": "restore it" },
            { "kind": "cold_failing", "cause": "403", "fix": "check the credentials" },
        ]);
        let expected = ColdTier {
            setting: None,
            loss: Some("x is missing; restore it".into()),
            failure: Some("403; check the credentials".into()),
        };
        assert_eq!(read(&response), expected);
    }

    #[test]
    fn lease_is_held_only_by_its_named_holder() {
        let lease = |holder: Value| {
            let mut response = status();
            response["autopilot"]["lease"] = holder;
            database(&response, &Placement::default(), "me").unwrap().holds_lease
        };
        assert!(lease(json!({ "holder": "me" })));
        assert!(!lease(json!({ "holder": "another" })));
        assert!(!lease(Value::Null));
    }

    #[test]
    fn a_missing_has_data_field_means_that_there_is_data() {
        for (says, has_data) in [(json!(false), false), (json!(true), true), (Value::Null, true)] {
            let mut response = status();
            response["has_data"] = says;
            assert_eq!(database(&response, &Placement::default(), "me").unwrap().has_data, has_data);
        }
    }

    #[test]
    fn a_status_without_required_fields_is_rejected() {
        for field in ["cluster", "epoch", "replication_factor", "nodes"] {
            let mut response = status();
            response.as_object_mut().unwrap().remove(field);
            assert_eq!(database(&response, &Placement::default(), "me"), None, "{field}");
        }
        let mut response = status();
        response["leader"] = Value::Null;
        assert!(!database(&response, &Placement::default(), "me").unwrap().has_leader);
        for broken in [json!({}), json!({ "epoch": 1 }), json!({ "epoch": 1, "shards": [{}] })] {
            assert!(Placement::read(&broken).is_none(), "{broken}");
        }
    }

    #[test]
    fn membership_and_disk_failure_are_parsed_from_the_node_status() {
        let waiting =
            json!({ "state": "waiting", "reason": "no cluster yet", "node": "a1", "cluster": null });
        assert_eq!(reply(&waiting), Some(Membership::Waiting));
        let starting = json!({ "state": "starting", "cluster": "00ff", "epoch": 4 });
        assert_eq!(reply(&starting), Some(Membership::Joined("00ff".into())));
        // A node that has found a cluster will not create another.
        assert_eq!(
            reply(&json!({ "state": "waiting", "cluster": "00ff" })),
            Some(Membership::Joined("00ff".into()))
        );
        assert_eq!(reply(&json!({ "state": "starting", "cluster": null })), None);

        let failed = json!({ "state": "disk_failed", "reason": "the disk failed: EIO", "cluster": "00ff" });
        let trouble = Trouble { kind: TroubleKind::DiskFailed, message: "the disk failed: EIO".into() };
        assert_eq!(failed_disk(&failed), Some(trouble));
        assert_eq!(failed_disk(&starting), None);
    }

    #[test]
    fn a_rejection_keeps_the_message_of_the_node() {
        let refused = |status: u16, body: &str| match parse_response(
            "http://x/y",
            StatusCode::from_u16(status).unwrap(),
            body.as_bytes(),
        ) {
            Err(Error::Refused { status, message, .. }) => (status.as_u16(), message),
            other => panic!("{other:?}"),
        };
        let body = r#"{"status":"error","errorType":"conflict","error":"the epoch is 43"}"#;
        assert_eq!(refused(409, body), (409, "the epoch is 43".into()));
        assert_eq!(refused(502, " bad gateway\n"), (502, "bad gateway".into()));
        assert_eq!(refused(500, &"é".repeat(10_000)).1.chars().count(), 500);
    }

    #[test]
    fn only_an_object_is_an_answer() {
        let ok = |body: &str| parse_response("http://x/y", StatusCode::OK, body.as_bytes());
        assert_eq!(ok(r#"{"status":"success","data":[1]}"#).unwrap(), json!([1]));
        assert_eq!(ok("{}").unwrap(), Value::Null);
        for invalid in ["", "[1]", "<html>"] {
            assert_matches!(ok(invalid), Err(Error::InvalidResponse { .. }), "{invalid}");
        }
    }

    #[test]
    fn the_list_of_namespaces_is_read() {
        let response = json!([{ "name": "default", "retention": "90d", "durability": "fsync", "shards": 3 }]);
        let all = namespaces(&response).unwrap();
        assert_eq!((all["default"]["retention"].as_str(), all["default"].len()), ("90d", 2));
        assert_eq!(namespaces(&json!([{ "retention": "90d" }])), None);
        assert_eq!(namespaces(&json!({})), None);
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            "\\PC{0,8}".prop_map(Value::from),
        ];
        leaf.prop_recursive(3, 16, 4, |inner| {
            let keys = prop_oneof!["id", "name", "address", "node", "state", "replicas", "\\PC{0,4}"];
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::hash_map(keys, inner, 0..4)
                    .prop_map(|fields| Value::Object(fields.into_iter().collect())),
            ]
        })
    }

    /// Generates a valid response with one value replaced by arbitrary JSON.
    fn twisted(real: Value) -> impl Strategy<Value = Value> {
        let path = prop::collection::vec(any::<prop::sample::Index>(), 1..4);
        (any_json(), path).prop_map(move |(other, path)| {
            let mut whole = real.clone();
            put(&mut whole, &path, other);
            whole
        })
    }

    fn put(place: &mut Value, path: &[prop::sample::Index], other: Value) {
        match (path, place) {
            ([index, rest @ ..], Value::Object(fields)) if !fields.is_empty() => {
                let index = index.index(fields.len());
                put(fields.values_mut().nth(index).expect("a field"), rest, other);
            }
            ([index, rest @ ..], Value::Array(items)) if !items.is_empty() => {
                let index = index.index(items.len());
                put(&mut items[index], rest, other);
            }
            (_, place) => *place = other,
        }
    }

    proptest! {
        #[test]
        fn malformed_responses_cause_no_panic(
            any in any_json(),
            status in twisted(status()),
            placement in twisted(placement()),
            bytes in any::<Vec<u8>>(),
            code in 200u16..600,
        ) {
            for response in [&any, &status, &placement] {
                let read = Placement::read(response);
                database(response, &read.unwrap_or_default(), "me");
                reply(response);
                failed_disk(response);
                namespaces(response);
            }
            let _ = parse_response("http://x/y", StatusCode::from_u16(code).unwrap(), &bytes);
        }
    }
}
