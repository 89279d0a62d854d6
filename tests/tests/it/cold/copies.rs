//! Snapshots and forks of a node with cold blocks.

use super::*;
use tests::namespaces::run;

/// Starts a node on a copy of the directory `data`.
fn start_copy(scene: &Scene, data: &Path, arguments: &[&str]) -> Cluster {
    let home = tempfile::tempdir_in(scene.dir.path()).unwrap().keep();
    run(&format!("cp -r --sparse=always {} {}/data", data.display(), home.display()));
    let mut node = Member::new(&home, &scene.settings, &[], None).with_arguments(arguments);
    node.start();
    Cluster { nodes: vec![node], token: String::new() }
}

#[test]
fn snapshot_can_be_dumped_restored_and_served() {
    let scene = Scene::new(1);
    let snapshot = scene.dir.path().join("snapshot");
    sarsen(&scene.client, &format!("snapshot {}", snapshot.display())).unwrap();

    let mut dump = Command::new(binary());
    let dump = dump
        .args(["tsdb", "dump", "--match", "m{number='1'}", "--data-dir"])
        .arg(&snapshot)
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&dump.stdout).lines().count() as i64, 2 * PERIOD / MINUTE, "{dump:?}");

    let restored = start(scene.dir.path(), 1, &scene.settings);
    backup(&restored.nodes[0].client, &format!("restore --snapshots {}", snapshot.display())).unwrap();
    assert_eq!(digest(&restored.nodes[0].client, "m[1d]", scene.end), scene.expected);

    let served = start_copy(&scene, &snapshot, &[]);
    assert_eq!(digest(&served.nodes[0].client, "m[1d]", scene.end), scene.expected);
    await_stored(&served, 2 * SHARDS);
    let objects = blocks(&scene.folder());
    sarsen(&served.nodes[0].client, "cold off --yes").unwrap();
    await_stored(&served, 0);
    assert_eq!(blocks(&scene.folder()), objects);
}

#[test]
fn fork_changes_no_object_of_its_original_and_reports_those_that_it_has_removed() {
    let mut scene = Scene::new(1);
    scene.cluster.nodes[0].terminate();
    let data = scene.cluster.nodes[0].dir.join("data");
    let [emptied, idle] = ["emptied", "idle"].map(|name| start_copy(&scene, &data, &["--fork", name]));
    scene.cluster.nodes[0].start();
    let objects = blocks(&scene.folder());

    let client = &emptied.nodes[0].client;
    assert_eq!(digest(client, "m[1d]", scene.end), scene.expected);
    delete(client, &[("match[]", "m")]);
    client.form("/api/v1/admin/tsdb/clean_tombstones", &[]).unwrap();
    await_stored(&emptied, 0);
    assert_eq!(blocks(&scene.folder()), objects);
    scene.assert_whole();

    sarsen(&scene.client, "cold off --yes").unwrap();
    scene.await_rewritten(&objects, 0);
    assert_has(&ask(&idle.nodes[0].client, "m[1d]", scene.end, &[]).body, &["it is missing"]);
    idle.nodes[0].client.await_condition("cold_object_lost", true);
}
