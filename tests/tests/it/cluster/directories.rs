//! Tests of data directories that are missing, incomplete, stale, duplicated, read-only or full.

use super::*;
use disk::{RealVfs, Vfs};
use std::fs;
use std::path::Path;
use tests::files::copy;
use tests::namespaces::{inside, run};
use tests::until::until;

/// Starts a three-node cluster and writes some data.
fn filled(dir: &Path) -> Cluster {
    let cluster = Cluster::start(dir, 3);
    let loads = [Load::new("a", 20, yesterday(), 1_000)];
    under_load(&loads, &cluster.clients(), 3, || progress(&loads, 10));
    cluster
}

#[test]
fn a_wiped_directory_at_a_known_address_is_refused() {
    let dir = folder();
    let mut cluster = filled(dir.path());
    cluster.nodes[2].kill();
    fs::remove_dir_all(dir.path().join("node2/data")).expect("a folder can be removed");
    let said = cluster.nodes[2].refused(10);
    assert!(said.contains(&cluster.nodes[2].address), "{said}");
    assert!(said.contains("its directory is not mounted, put the directory back"), "{said}");
}

#[test]
#[ignore = "needs root"]
fn a_volume_that_cannot_be_written_is_a_failed_disk() {
    if !inside() {
        return;
    }
    run("ip link set lo up");
    let dir = folder();
    let mut cluster = Cluster::start(dir.path(), 1);
    cluster.nodes[0].terminate();
    let data = dir.path().join("node0/data").display().to_string();
    run(&format!("mount --bind {data} {data}"));
    run(&format!("mount -o remount,ro,bind {data}"));
    let said = cluster.nodes[0].refused(16);
    assert!(said.contains("Read-only file system"), "{said}");
    run(&format!("umount {data}"));
    cluster.nodes[0].start();
}

#[test]
fn a_directory_without_its_control_log_is_refused() {
    let dir = folder();
    let mut cluster = filled(dir.path());
    cluster.nodes[1].kill();
    fs::remove_dir_all(dir.path().join("node1/data/cluster/raft")).expect("a folder can be removed");
    let said = cluster.nodes[1].refused(10);
    assert!(said.contains("partly wiped"), "{said}");
}

#[test]
fn a_node_of_another_cluster_is_refused_by_name_and_told_what_to_do() {
    let dir = folder();
    let cluster = filled(dir.path());
    let facts = || {
        let status = cluster.nodes[0].status().expect("an answer");
        let ids: Vec<String> =
            status["nodes"].as_array().into_iter().flatten().map(|node| node["id"].to_string()).collect();
        (status["cluster"].as_str().expect("an id").to_owned(), status["epoch"].to_string(), ids)
    };
    let before = facts();
    let mut other = Cluster::start(&dir.path().join("other"), 1);
    let status = other.nodes[0].status().expect("an answer");
    let its_own = status["cluster"].as_str().expect("an id").to_owned();
    other.nodes[0].terminate();
    // Start a node on the other cluster's directory, with flags to join the first cluster.
    let join = [cluster.nodes[0].address.clone()];
    let settings = Settings::default();
    let folder = dir.path().join("other/node0");
    let said = Member::new(&folder, &settings, &join, Some(&cluster.token)).refused(11);
    let words = format!("the data directory belongs to cluster {its_own}, and --join names another");
    assert!(said.contains(&words) && said.contains(&before.0), "{said}");
    assert!(said.contains("remove --join") && said.contains("an empty data directory to join"), "{said}");
    assert_eq!(facts(), before);
    cluster.await_safe();
    // The first remedy in the error message, removing `--join`, must work.
    Member::new(&folder, &settings, &[], Some(&other.token)).start();
}

#[test]
fn a_copy_of_a_running_nodes_directory_is_refused() {
    let dir = folder();
    let mut cluster = filled(dir.path());
    cluster.nodes[1].terminate();
    copy(&dir.path().join("node1/data"), &dir.path().join("copy/data"));
    cluster.nodes[1].start();
    cluster.await_safe();
    let join = [cluster.nodes[0].address.clone()];
    let mut copied = Member::new(&dir.path().join("copy"), &Settings::default(), &join, Some(&cluster.token));
    let said = copied.refused(13);
    assert!(said.contains("copies of one data directory"), "{said}");
    cluster.await_safe();
}

#[test]
fn an_old_backup_of_a_directory_is_refused() {
    let dir = folder();
    let mut cluster = filled(dir.path());
    cluster.nodes[1].terminate();
    copy(&dir.path().join("node1/data"), &dir.path().join("backup"));
    for starts in [2, 3] {
        cluster.nodes[1].start();
        cluster.await_safe();
        // The cluster records how often each node has started, which reveals an outdated copy of a data directory.
        until("the start to be agreed on", PATIENCE, || {
            let status = cluster.nodes[0].status()?;
            let nodes = status["nodes"].as_array().ok_or("no nodes")?;
            let node = nodes.iter().find(|node| node["address"] == *cluster.nodes[1].address);
            if node.is_some_and(|node| node["starts"] == starts) { Ok(()) } else { Err(status.to_string()) }
        });
        cluster.nodes[1].terminate();
    }
    fs::remove_dir_all(dir.path().join("node1/data")).expect("a folder can be removed");
    copy(&dir.path().join("backup"), &dir.path().join("node1/data"));
    let said = cluster.nodes[1].refused(12);
    assert!(said.contains("old copy"), "{said}");
}

#[test]
fn an_old_copy_is_refused_although_the_start_after_it_was_never_agreed_on() {
    let dir = folder();
    let mut cluster = filled(dir.path());
    cluster.nodes[1].terminate();
    copy(&dir.path().join("node1/data"), &dir.path().join("backup"));
    // Keep the cluster from recording node 1's next start: a lone node has no leader, and two nodes need at least a
    // second to elect one.
    cluster.nodes[2].kill();
    until("there to be no leader", PATIENCE, || {
        let status = cluster.nodes[0].status()?;
        if status["leader"].is_null() { Ok(()) } else { Err(status.to_string()) }
    });
    cluster.nodes[1].start();
    // Node 1 is part of this write's majority, and its backup lacks the sample.
    import(&cluster.nodes[0], "after_the_copy 1\n");
    cluster.nodes[1].kill();
    fs::remove_dir_all(dir.path().join("node1/data")).expect("a folder can be removed");
    copy(&dir.path().join("backup"), &dir.path().join("node1/data"));
    // Starting from the backup repeats the killed process's start counter, so the node is refused as a duplicate (exit
    // code 13).
    let said = cluster.nodes[1].refused(13);
    assert!(said.contains("old copy"), "{said}");
}

/// Flushes the head to blocks and restarts the node, because a drained node counts as shutting down.
fn flush(node: &mut Member) {
    node.client.drain();
    node.terminate();
    node.start();
}

#[test]
fn a_part_of_a_directory_that_is_missing_is_fetched_from_the_copies() {
    let dir = folder();
    let mut cluster = Cluster::start_with(dir.path(), 3, &repaired_every("1s"));
    let loads = [Load::new("a", 20, yesterday(), 1_000)];
    under_load(&loads, &cluster.clients(), 3, || progress(&loads, 10));
    cluster.nodes.iter_mut().for_each(flush);
    cluster.await_safe();
    under_load(&loads, &cluster.clients(), 4, || progress(&loads, 10));
    for part in ["wal", "blocks"] {
        cluster.nodes[1].kill();
        fs::remove_dir_all(dir.path().join("node1/data").join(part)).expect("a folder can be removed");
        cluster.nodes[1].start();
        // Query results must be complete immediately, and the replica must be complete eventually.
        check_all(&loads, &cluster.clients());
        cluster.nodes[1].process.as_ref().expect("it runs").await_output("missing");
        until("the copy to be whole", PATIENCE, || {
            let status = cluster.nodes[1].status()?;
            let damage = cluster.nodes[1].client.get("/metrics")?.body;
            let damage =
                damage.lines().find(|line| line.starts_with("sarsen_storage_damage ")).unwrap_or_default();
            if damage.ends_with(" 0.0") { Ok(()) } else { Err(format!("{damage}: {status}")) }
        });
        cluster.await_safe();
        cluster.await_equal_digests(0, tests::random::now_ms() + 86_400_000, PATIENCE);
    }
    check_all(&loads, &cluster.clients());
}

/// Sets a stop flag on drop, so that a failing test does not hang while waiting for its threads.
struct Ending<'a>(&'a std::sync::atomic::AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn the_first_node_founds_no_other_cluster_when_its_volume_is_not_mounted() {
    let dir = folder();
    let mut cluster = filled(dir.path());
    cluster.nodes[0].kill();
    let (data, away) = (dir.path().join("node0/data"), dir.path().join("node0/away"));
    RealVfs.rename(&data, &away).expect("a folder can be renamed");
    // Restart the node without its data, with the command line that originally created the cluster. Clients keep
    // writing to it meanwhile.
    for _ in 0..2 {
        let client = cluster.nodes[0].client.clone();
        let over = std::sync::atomic::AtomicBool::new(false);
        let said = thread::scope(|scope| {
            let writing = scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    let answer = client.send("POST", "/api/v1/import/prometheus", &[], b"lost 1\n");
                    assert!(!answer.is_ok_and(|answer| answer.status == 204), "a write was acknowledged");
                }
            });
            let ending = Ending(&over);
            let said = cluster.nodes[0].refused(10);
            drop(ending);
            writing.join().expect("nothing is acknowledged");
            said
        });
        assert!(said.contains("put the directory back"), "{said}");
    }
    fs::remove_dir_all(&data).expect("a folder can be removed");
    RealVfs.rename(&away, &data).expect("a folder can be renamed");
    cluster.nodes[0].start();
    cluster.await_safe();
}

#[test]
#[ignore = "needs root"]
fn reads_go_on_and_a_node_starts_when_other_programs_have_filled_the_disk() {
    if !inside() {
        return;
    }
    run("ip link set lo up");
    let dir = folder();
    let (data, ballast) = (dir.path().join("node0/data"), dir.path().join("node0/data/ballast"));
    fs::create_dir_all(&data).expect("a folder can be made");
    run(&format!("mount -t tmpfs -o size=200m tmpfs {}", data.display()));
    let mut cluster = Cluster::start(dir.path(), 1);
    let node = &mut cluster.nodes[0];
    let import = |node: &Member, body: &str| {
        node.client
            .send("POST", "/api/v1/import/prometheus", &[], body.as_bytes())
            .map(|answer| answer.status)
    };
    assert_eq!(import(node, "kept 1\n"), Ok(204));
    let fill = || {
        let mut file =
            fs::OpenOptions::new().create(true).append(true).open(&ballast).expect("a file can be made");
        for piece in [1 << 20, 4096, 1] {
            while std::io::Write::write_all(&mut file, &vec![1; piece]).is_ok() {}
        }
    };
    let reads = |node: &Member| {
        let answer = node.client.instant("kept", tests::random::now_ms() as f64 / 1e3).expect("an answer");
        assert_eq!(answer.len(), 1);
    };
    fill();
    // Make the control plane write more changes than fit in one disk block.
    for round in 0..200 {
        node.client.retain(&format!("{}d", 1000 + round));
    }
    reads(node);
    for _ in 0..3 {
        node.kill();
        fill();
        node.start();
        reads(node);
    }
    RealVfs.remove(&ballast).expect("a file can be removed");
    until("writes to go on", PATIENCE, || match import(node, "kept 2\n") {
        Ok(204) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    node.terminate();
}
