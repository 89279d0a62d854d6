//! Tests of nodes that misbehave without dying, and of healthy ones that must not be taken for them.

use super::*;
use serde_json::Value;
use std::time::Instant;
use tests::distance::Distance;
use tests::faulty_disk::FaultyDisk;
use tests::grpc::Call;
use tests::process::{BOUND, free_port};
use tests::random::Random;
use tests::until::until;

/// Starts a node in each zone. The last one has a faulty disk.
pub fn with_faulty_disk(
    dir: &TempDir,
    zones: &[&str],
    environment: &[(&'static str, &str)],
) -> (Cluster, FaultyDisk) {
    let disk = FaultyDisk::in_folder(dir.path());
    let environment = environment.iter().map(|(name, value)| (*name, (*value).to_owned()));
    let mut settings = Settings { environment: environment.chain([("SARSEN_SHARDS", "8".into())]).collect() };
    let (last, others) = zones.split_last().expect("there are zones");
    let mut cluster = Cluster { nodes: Vec::new(), token: String::new() };
    others.iter().for_each(|zone| _ = cluster.add(dir.path(), zone, &settings));
    settings.environment.extend(disk.environment());
    cluster.add(dir.path(), last, &settings);
    cluster.nodes.iter_mut().for_each(Member::await_ready);
    cluster.await_safe();
    (cluster, disk)
}

/// Waits until the entry of `node` in the status at `at` satisfies `holds`.
pub fn await_member(at: &Member, node: &Member, what: &str, holds: impl Fn(&Value) -> bool) {
    until(what, 2 * BOUND, || {
        let status = at.status()?;
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        nodes
            .any(|one| one["address"] == node.address && holds(one))
            .then_some(())
            .ok_or_else(|| status.to_string())
    });
}

pub fn has(member: &Value, problem: &str) -> bool {
    member["problems"].as_array().is_some_and(|all| all.contains(&problem.into()))
}

#[test]
fn a_hung_disk_is_named_emptied_and_not_ready_until_it_recovers() {
    let dir = folder();
    let (cluster, disk) = with_faulty_disk(&dir, &["a", "b", "c", "c"], &[("SARSEN_NODE_LOSS_GRACE", "3s")]);
    let [healthy, .., hung] = &cluster.nodes[..] else { unreachable!() };
    let loads = [Load::new("w", 50, yesterday(), 1_000).every(Duration::from_millis(200))];
    import(healthy, "m 1\n");
    under_load(&loads, &cluster.clients()[..3], Random::announced("a hung disk").number(), || {
        disk.hang_syncs();
        await_member(healthy, hung, "a stalled disk", |member| has(member, "stalled"));
        assert!(hung.client.await_condition("sick", true).contains("completes no writes"));
        await_member(healthy, hung, "an empty node", |member| member["shards"] == 0);
        until("the node to step aside", BOUND, || {
            let answer = hung.client.get("/-/ready")?;
            (answer.status == 503 && answer.json()["state"] == "cut_off").then_some(()).ok_or(answer.body)
        });
        disk.end();
        await_member(healthy, hung, "its share", |member| {
            member["shards"] != 0 && member["impaired"] == false
        });
    });
    assert!(hung.client.is_ok("/-/ready"));
    loads[0].check(&hung.client).unwrap();
}

/// Starts three nodes without a block cache. The last one has a faulty disk, and on it a block with a sample of `m` at
/// `time`.
fn with_block_on_faulty_disk(dir: &TempDir, time: i64) -> (Cluster, FaultyDisk) {
    let environment =
        [("SARSEN_LIMITS_BLOCK_CACHE_BYTES_MAX", "1KiB"), ("SARSEN_LIMITS_QUERY_CONCURRENCY_MAX", "4")];
    let (cluster, disk) = with_faulty_disk(dir, &["a", "b", "c"], &environment);
    let node = &cluster.nodes[2];
    import(node, &format!("m 7 {time}\n"));
    // The import may be acknowledged before this node has it, and a snapshot flushes it.
    until("a block", BOUND, || {
        node.client.form("/api/v1/admin/tsdb/snapshot", &[])?;
        let is_empty = node.client.get("/metrics")?.body.contains("\nsarsen_storage_blocks 0");
        if is_empty { Err("none".to_owned()) } else { Ok(()) }
    });
    (cluster, disk)
}

fn query_at(node: &Member, time: i64) -> Result<Value, String> {
    node.client.data("/api/v1/query", &[("query", "m"), ("time", &(time / 1_000).to_string())])
}

#[test]
fn hung_reads_do_not_use_up_the_places_for_queries() {
    let dir = folder();
    let time = yesterday();
    let (cluster, disk) = with_block_on_faulty_disk(&dir, time);
    let [healthy, _, hung] = &cluster.nodes[..] else { unreachable!() };
    disk.hang_reads();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| query_at(hung, time));
        }
        await_member(healthy, hung, "a slow disk", |member| has(member, "slow_disk"));
        hung.client.await_condition("sick", true);
        let answer = until("an answer", BOUND, || query_at(hung, time));
        disk.end();
        assert_eq!(answer["result"][0]["value"][1], "7");
    });
}

#[test]
fn intermittent_read_errors_fail_no_query() {
    let dir = folder();
    let time = yesterday();
    let (cluster, disk) = with_block_on_faulty_disk(&dir, time);
    disk.fail_some_reads();
    for _ in 0..200 {
        assert_eq!(query_at(&cluster.nodes[2], time).unwrap()["result"][0]["value"][1], "7");
    }
}

#[test]
fn a_node_whose_reads_are_slow_answers_from_its_peers_until_they_are_fast_again() {
    let dir = folder();
    let time = yesterday();
    let (cluster, disk) = with_block_on_faulty_disk(&dir, time);
    let [healthy, _, slow] = &cluster.nodes[..] else { unreachable!() };
    let query = || query_at(slow, time);
    disk.slow_reads();
    await_member(healthy, slow, "a slow disk", |member| query().is_ok() && has(member, "slow_disk"));
    slow.client.await_condition("sick", true);
    // No query can now use the node's own block without marking it as damaged.
    disk.fail_until(Duration::from_millis(now_ms() as u64));
    assert_eq!(query().unwrap()["result"][0]["value"][1], "7");
    assert_eq!(slow.status().unwrap()["damage"], serde_json::json!([]));
    disk.end();
    cluster.await_safe();
}

#[test]
fn two_nodes_swap_their_addresses() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    cluster.await_voters(3);
    import(&cluster.nodes[0], "m 1\n");
    let [_, first, second] = &mut cluster.nodes[..] else { unreachable!() };
    let id = first.status().unwrap()["me"].clone();
    first.kill();
    second.kill();
    first.swap_addresses(second);
    first.spawn();
    second.spawn();
    await_member(&cluster.nodes[0], &cluster.nodes[1], "the new address", |member| member["id"] == id);
    await_member(&cluster.nodes[0], &cluster.nodes[2], "the other one", |member| member["id"] != id);
    cluster.await_safe();
}

#[test]
fn the_leader_swaps_its_address() {
    let dir = folder();
    // The first of two nodes is the only voter, so it leads before its new address is recorded.
    let mut cluster = Cluster::start(dir.path(), 2);
    let [leader, other] = &mut cluster.nodes[..] else { unreachable!() };
    let id = leader.status().unwrap()["me"].clone();
    leader.kill();
    other.kill();
    leader.swap_addresses(other);
    // Each knows only the former address of the other.
    leader.set("SARSEN_JOIN", &other.address).spawn();
    // The other node starts later, or its registration would free the address.
    await_member(leader, leader, "the new address", |member| member["id"] == id);
    other.spawn();
    await_member(leader, other, "the other one", |member| member["id"] != id);
    cluster.await_safe();
}

#[test]
fn the_last_node_stays_ready_and_says_that_requests_fail() {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    import(&cluster.nodes[0], "m 1\n");
    cluster.nodes[0].kill();
    cluster.nodes[2].kill();
    let last = &cluster.nodes[1];
    last.await_safety("unavailable");
    await_member(last, &cluster.nodes[2], "a dead node", |member| has(member, "down"));
    let ready = last.client.get("/-/ready").unwrap();
    assert!(ready.status == 200 && ready.body.contains("64 of 64 shards lack a majority"), "{ready:?}");
    let write = last.client.send("POST", "/api/v1/import/prometheus", &[], b"m 2\n").unwrap();
    assert!(write.body.contains("1 of the 2 replicas"), "{write:?}");
    assert_eq!(write.header("connection"), Some("close"), "the sender must be free to choose another node");
    // The first node is also the --join address, at which the last one looks for any peer.
    let mentions = [0, 2].map(|dead| write.body.matches(&cluster.nodes[dead].address).count());
    assert_eq!(mentions[0], mentions[1], "{write:?}");
}

/// Returns an OTLP request with one point of the gauge `m`.
fn otlp_request() -> Vec<u8> {
    let field = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
    let fixed = |number: u8, bits: u64| [&[number << 3 | 1][..], &bits.to_le_bytes()].concat();
    let point = [fixed(3, now_ms() as u64 * 1_000_000), fixed(4, 1f64.to_bits())].concat();
    let metric = [field(1, b"m"), field(5, &field(1, &point))].concat();
    field(1, &field(2, &field(2, &metric)))
}

/// Checks that the last of three nodes closes a gRPC connection whose write it refuses. `prepare` runs on a healthy cluster.
fn check_goaway(prepare: impl FnOnce(&Member)) {
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 3);
    cluster.await_voters(3);
    let address = format!("127.0.0.1:{}", free_port());
    cluster.nodes[1].terminate();
    cluster.nodes[1].set("SARSEN_OTLP_GRPC_LISTEN", &address).start();
    cluster.await_safe();
    prepare(&cluster.nodes[0]);
    cluster.nodes[0].kill();
    cluster.nodes[2].kill();
    cluster.nodes[1].await_safety("unavailable");

    let path = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
    let request = otlp_request();
    let mut call = Call::begin(&address, path, &[]).unwrap();
    call.send(&request, request.len()).unwrap();
    call.finish().unwrap();
    call.await_goaway().unwrap();
}

#[test]
fn grpc_connection_is_closed_after_a_refusal_for_lack_of_replicas() {
    check_goaway(|node| import(node, "m 1\n"));
}

#[test]
fn grpc_connection_is_closed_after_a_first_write_finds_no_leader() {
    check_goaway(|_| {});
}

#[test]
fn an_overloaded_cluster_with_a_distant_zone_moves_nothing_and_stays_ready() {
    let dir = folder();
    let distance = Distance::default();
    distance.set_round_trip(60);
    // With a short grace, even a passing false verdict moves shards. The memory is small, so that the nodes flush.
    let environment = [("SARSEN_NODE_LOSS_GRACE", "1m"), ("SARSEN_LIMITS_MEMORY_BYTES_MAX", "512MiB")];
    let settings = Settings { environment: environment.map(|(name, value)| (name, value.to_owned())).into() };
    let mut cluster = Cluster { nodes: Vec::new(), token: "a-token-for-this-test".into() };
    for (number, zone) in ["a", "a", "b", "c"].into_iter().enumerate() {
        let join = Vec::from_iter(cluster.nodes.first().map(|first| first.address.clone()));
        let home = dir.path().join(number.to_string());
        let mut node =
            Member::new(&home, &settings, &join, Some(&cluster.token)).with_arguments(&["--zone", zone]);
        if zone == "c" {
            let proxy = distance.proxy(&node.address);
            node.set("SARSEN_CLUSTER_ADVERTISE", &proxy);
        }
        node.start();
        cluster.nodes.push(node);
    }
    cluster.await_safe();
    import(&cluster.nodes[0], "m 1\n");
    let epoch = cluster.nodes[0].status().unwrap()["epoch"].clone();
    // Each writer sends its next request as soon as the last one is answered.
    let loads: Vec<Load> = (0..12).map(|n| Load::new(&format!("w{n}"), 2_000, yesterday(), 100)).collect();
    let mut blamed = std::collections::BTreeMap::<String, u32>::new();
    under_load(&loads, &cluster.clients(), Random::announced("overload").number(), || {
        let mut watch = |cluster: &Cluster, minutes: u64| {
            let end = Instant::now() + Duration::from_secs(60 * minutes);
            while Instant::now() < end {
                for node in &cluster.nodes {
                    let ready = node.client.get("/-/ready").unwrap();
                    assert_eq!(ready.status, 200, "{ready:?}");
                    let status = node.status().unwrap();
                    assert_eq!(status["epoch"], epoch, "{status}");
                    *blamed.entry(status["summary"].to_string()).or_default() += 1;
                }
                thread::park_timeout(Duration::from_secs(1));
            }
        };
        watch(&cluster, 8);
        for number in 0..cluster.nodes.len() {
            cluster.nodes[number].terminate();
            cluster.nodes[number].start();
            watch(&cluster, 3);
        }
    });
    let requests: i64 = loads.iter().map(Load::acknowledged).sum();
    println!("{} samples were written; the summaries were {blamed:#?}", 2_000 * requests);
}
