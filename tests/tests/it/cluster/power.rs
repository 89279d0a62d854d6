//! Tests of power cuts and full disks on real file systems.

use super::*;
use std::fs;
use std::io::Write;
use std::path::Path;
use tests::namespaces::{inside, run};
use tests::random::Random;
use tests::volume::Volume;

const EXT4: &str = "mkfs.ext4 -b 4096 -m 0 -N 2048";
const XFS: &str = "mkfs.xfs";
const SNAPSHOT: &str = "/api/v1/admin/tsdb/snapshot";

/// Starts a cluster in which each data directory is a file system.
fn start(dir: &Path, mkfs: &str, nodes: usize) -> (Vec<Volume>, Cluster) {
    run("ip link set lo up");
    let volumes =
        (0..nodes).map(|node| Volume::create(mkfs, &dir.join(format!("node{node}/data")))).collect();
    let environment = vec![("SARSEN_SHARDS", "4".into()), ("SARSEN_HTTP_DELETE_SERIES", "yes".into())];
    (volumes, Cluster::start_with(dir, nodes, &Settings { environment }))
}

fn count(node: &Member, metric: &str) -> usize {
    let query = || node.client.instant(&format!("{metric}[2d]"), now_ms() as f64 / 1e3);
    tests::until::until("an answer", PATIENCE, query).values().map(Vec::len).sum()
}

/// Cuts the power of all nodes, and asserts that this loses an unsynced write.
fn cut_power(volumes: &[Volume], cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Member::kill);
    for (volume, node) in volumes.iter().zip(&cluster.nodes) {
        let witness = node.dir.join("data/witness");
        fs::File::options().create(true).append(true).open(&witness).unwrap().write_all(b"unsynced").unwrap();
        volume.cut_power();
        assert_ne!(fs::read(witness).unwrap_or_default(), b"unsynced", "the cut has no effect");
    }
    cluster.nodes.iter_mut().for_each(Member::spawn);
    cluster.nodes.iter_mut().for_each(Member::await_ready);
}

fn cut_power_under_load(mkfs: &str, nodes: usize) {
    let mut random = Random::announced("power cuts");
    let dir = folder();
    let (volumes, mut cluster) = start(dir.path(), mkfs, nodes);
    let clients = cluster.clients();
    let loads = ["a", "b"].map(|name| Load::new(name, 20, yesterday(), 1_000));
    under_load(&loads, &clients, random.number(), || {
        for _ in 0..10 {
            import(&cluster.nodes[0], &format!("secret 1 {}\n", yesterday()));
            post(&clients[0], SNAPSHOT, "");
            delete(&cluster.nodes[0], "secret");

            // The power fails during flushes and rewrites of blocks.
            let path = *random.pick(&[SNAPSHOT, "/api/v1/admin/tsdb/clean_tombstones"]);
            let _running = Vec::from_iter(clients.iter().map(|client| client.begin("POST", path, "", b"")));
            progress(&loads, random.between(1, 10) as i64);
            cut_power(&volumes, &mut cluster);
            progress(&loads, 2);
            assert_eq!(count(random.pick(&cluster.nodes), "secret"), 0);
        }
    });

    check_all(&loads, &clients);
    for node in &cluster.nodes {
        let log = fs::read_to_string(node.dir.join("log")).unwrap();
        assert!(!log.contains("damage") && !log.contains("corrupt"), "{log}");
    }
}

fn restart_without_room(mkfs: &str, fill: fn(&Volume)) {
    let dir = folder();
    let (volumes, mut cluster) = start(dir.path(), mkfs, 1);
    let node = &mut cluster.nodes[0];
    import(node, &format!("kept 1 {0}\nsecret 1 {0}\n", yesterday()));
    fill(&volumes[0]);
    // The flush may find the disk full, or may free the rest of a log segment.
    node.client.send("POST", SNAPSHOT, &[], b"").unwrap();
    node.kill();
    fill(&volumes[0]);

    node.start();
    assert_eq!([count(node, "kept"), count(node, "secret")], [1, 1]);
    delete(node, "secret");
    node.kill();
    node.start();
    assert_eq!([count(node, "kept"), count(node, "secret")], [1, 0]);

    volumes[0].free();
    import(node, &format!("secret 2 {}\n", yesterday()));
    cut_power(&volumes, &mut cluster);
    assert_eq!(["kept", "secret"].map(|metric| count(&cluster.nodes[0], metric)), [1, 1]);
}

#[test]
#[ignore = "needs root and mkfs.ext4"]
fn power_cuts_on_ext4_lose_nothing() {
    if inside() {
        cut_power_under_load(EXT4, 1);
        cut_power_under_load(EXT4, 3);
    }
}

#[test]
#[ignore = "needs root and mkfs.xfs"]
fn power_cuts_on_xfs_lose_nothing() {
    if inside() {
        cut_power_under_load(XFS, 1);
        cut_power_under_load(XFS, 3);
    }
}

#[test]
#[ignore = "needs root and mkfs.ext4"]
fn node_starts_answers_and_deletes_on_ext4_without_blocks_or_inodes() {
    if inside() {
        restart_without_room(EXT4, Volume::fill);
        restart_without_room(EXT4, Volume::exhaust_inodes);
    }
}

#[test]
#[ignore = "needs root and mkfs.xfs"]
fn node_starts_answers_and_deletes_on_full_xfs() {
    if inside() {
        restart_without_room(XFS, Volume::fill);
    }
}
