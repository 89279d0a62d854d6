//! Scaling out: three instances become six by themselves, as series grow or disks fill.

use super::*;
use std::ops::Range;
use tests::namespaces::inside;

const SIX: [&str; 6] = ["db-a-1", "db-a-2", "db-b-1", "db-b-2", "db-c-1", "db-c-2"];
const SERIES_MAX: u64 = 5_000;

fn groups(max_nodes: u32) -> Value {
    let scalable =
        |zone| json!({"name": zone, "nodes": 1, "maxNodes": max_nodes, "topology": {"values": [zone]}});
    json!(["a", "b", "c"].map(scalable))
}

/// Writes `text` once. Any refusal fails the test.
fn write_once(client: &Client, text: &str) {
    let answer = client.send("POST", "/api/v1/import/prometheus", &[], text.as_bytes()).expect("an answer");
    assert_eq!(answer.status, 204, "{}", answer.body);
}

impl Case {
    fn write_once(&self, text: &str) {
        write_once(&Client::at(&self.service.address()), text);
    }

    /// Writes the ten metrics of each of these hosts.
    fn add_hosts(&self, hosts: Range<u64>) {
        let of_host = |host| (0..10).map(move |metric| format!("m{metric}{{host=\"{host}\"}} 1\n"));
        self.write_once(&String::from_iter(hosts.flat_map(of_host)));
    }

    /// Returns the highest share of `resource` that a node uses.
    fn fullest(&self, resource: &str) -> f64 {
        let status = self.clients()[0].get("/api/v1/status/cluster").expect("a ready node answers").json();
        let nodes = status["data"]["nodes"].as_array().into_iter().flatten();
        nodes.filter_map(|node| node["fullness"][resource].as_f64()).fold(0.0, f64::max)
    }

    /// Asserts that every node counts `count` results for `query` at `time_ms`.
    fn assert_counted(&self, query: &str, time_ms: i64, count: u64) {
        for client in self.clients() {
            let fields = [("query", query), ("time", &(time_ms as f64 / 1e3).to_string())];
            let data = client.data("/api/v1/query", &fields).expect("an answer");
            assert_eq!(data["result"][0]["value"][1], count.to_string(), "{}", client.base());
        }
    }

    fn own_object(&self) -> DynamicObject {
        let api = self.clusters();
        self.kubernetes.must(async move { api.get(NAME).await })
    }

    /// Waits for the six instances, and asserts that the operator has explained them and left the spec alone.
    fn await_growth(&self, before: &DynamicObject, figure: &str) {
        // The writers of the load repeat a refused request.
        let text = String::from_iter((0..100).map(|number| format!("probe{{number=\"{number}\"}} 1\n")));
        until("six ready pods", HEALED, || {
            let clients = self.clients();
            clients.iter().for_each(|client| write_once(client, &text));
            (clients.len() == SIX.len()).then_some(()).ok_or(format!("{} are ready", clients.len()))
        });
        self.report("three instances become six under load", self.await_instances(&SIX));
        let notes = self.notes("ScalingOut");
        assert!(notes.len() == 1 && notes[0].contains(figure), "{notes:?}");

        let after = self.own_object();
        assert_eq!(
            (after.metadata.generation, &after.data["spec"]),
            (before.metadata.generation, &before.data["spec"])
        );
    }
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn groups_grow_with_the_series_and_shrink_with_their_maximum() {
    if !inside() {
        return;
    }
    let mut spec = small_spec();
    spec["config"]["limits"]["series_max"] = SERIES_MAX.into();
    // New pods cannot find each other until a cached miss has expired.
    let case = Case::ready(Parameters { dns_ttl: Duration::from_secs(20), ..Parameters::default() }, spec);
    let pods = case.uids();
    case.change(json!({"groups": groups(2), "scaleOutDelay": "10s"}));
    let before = case.own_object();

    case.under_load(|_| {
        case.add_hosts(0..360);
        case.await_status("the figure", |status| {
            status["waiting"].to_string().contains("of its series limit")
        });
        let plan = case.plugin("plan db").expect("a plan");
        assert!(plan.contains("% of its series limit"), "{plan}");
        case.await_growth(&before, "% of its series limit");
        assert!(pods.iter().all(|(name, uid)| case.uids()[name] == *uid), "a pod was restarted");

        // The cluster takes more series than three instances could.
        until("the relief", HEALED, || (case.fullest("series") < 0.5).then_some(()).ok_or("not yet".into()));
        case.kill_operator();
        let operator = case.start_operator();
        case.add_hosts(360..740);
        case.add_hosts(0..360);
        case.await_status("the maximum", |status| {
            message(status, "ScalingLimited").contains("raise maxNodes")
        });
        until("the metric of the alert", HEALED, || {
            let metrics = operator.get("/metrics")?.body;
            metrics.contains("sarsen_operator_scaling_limited{").then_some(()).ok_or(metrics)
        });
        assert!(case.pods().into_keys().eq(SIX));
    });
    case.assert_counted("count({host=~'.+'} == 1)", now_ms(), 7_400);

    case.change(json!({"groups": groups(1), "config": {"limits": {"series_max": 4 * SERIES_MAX}}}));
    case.await_status("three instances", |status| {
        condition(status, "Ready") == "True" && case.pods().len() == 3
    });
    case.assert_counted("count(last_over_time({host=~'.+'}[1h]) == 1)", now_ms(), 7_400);
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn named_explosion_adds_no_instance() {
    if !inside() {
        return;
    }
    let mut spec = small_spec();
    spec["groups"] = groups(2);
    spec["config"]["limits"]["series_max"] = SERIES_MAX.into();
    let case = Case::ready(Parameters::default(), spec);
    let is_short = |status: &Value| status["waiting"].to_string().contains("of its series limit");

    // Until the nodes refuse its series, an explosion looks like growth.
    let requests = |ids: Range<u64>| String::from_iter(ids.map(|id| format!("requests{{id=\"{id}\"}} 1\n")));
    case.write_once(&requests(0..4_000));
    case.await_status("the figure", is_short);

    let client = Client::at(&case.service.address());
    until("the end of the need", HEALED, || {
        client.send("POST", "/api/v1/import/prometheus", &[], requests(4_000..6_000).as_bytes())?;
        let share = case.fullest("series");
        (share > 0.85 && !is_short(&case.status()))
            .then_some(())
            .ok_or(format!("{share} in {}", case.status()))
    });

    case.change(json!({"scaleOutDelay": "0s"}));
    let generation = case.own_object().metadata.generation;
    case.await_status("the new delay", |status| status["observedGeneration"].as_i64() == generation);
    assert!(!is_short(&case.status()) && case.notes("ScalingOut").is_empty(), "{}", case.diagnostics());
}

#[test]
#[ignore = "needs root and kube-apiserver"]
fn groups_grow_as_their_disks_fill() {
    if !inside() {
        return;
    }
    let case = Case::on(Parameters::default());
    let _disks = ["a1", "a2", "b1", "b2", "c1", "c2"].map(|host| case.kubernetes.device_of(host, 320 << 20));
    let mut spec = small_spec();
    spec["groups"] = groups(2);
    spec["scaleOutDelay"] = "5s".into();
    spec["config"]["limits"]["wal_bytes_max"] = "4MiB".into();
    case.create(NAME, spec);
    case.await_ready();
    let before = case.own_object();

    // Long random labels fill a disk with few samples. These are too old to count as active series.
    let mut random = Random::announced("labels");
    let time_ms = now_ms() - 7_200_000;
    let mut series = 0;
    case.under_load(|_| {
        while case.status()["groups"][0]["desired"] == 1 {
            if case.fullest("disk") < 0.72 {
                let mut line = |_| {
                    let value = String::from_iter((0..100).map(|_| format!("{:016x}", random.number())));
                    format!("history{{id=\"{value}\"}} 1 {time_ms}\n")
                };
                case.write_once(&String::from_iter((0..1_000).map(&mut line)));
                series += 1_000;
            }
            assert!(case.began.elapsed() < 2 * HEALED, "{}", case.diagnostics());
            thread::park_timeout(Duration::from_millis(100));
        }
        case.await_growth(&before, "% of its disk");
    });
    case.assert_counted("count(history == 1)", time_ms, series);
}
