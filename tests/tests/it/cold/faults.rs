//! An absent location, and missing and corrupt objects.

use super::*;
use disk::{RealVfs, Vfs};

fn await_faults(client: &Client, count: usize) {
    await_tier(client, "the faults", |tier| tier["faults"].as_array().map(Vec::len) == Some(count));
}

#[test]
fn start_write_lookup_and_recent_query_need_no_location_and_a_cold_query_is_never_empty() {
    let mut scene = Scene::new(3);
    let away = scene.dir.path().join("away");
    RealVfs.rename(&scene.folder(), &away).unwrap();
    scene.restart();
    scene.cluster.await_safe();

    let client = &scene.client;
    fill(client, "recent", now_ms() - MINUTE..now_ms());
    scene.assert_recent();
    let series = client.data("/api/v1/series", &[("match[]", "m"), ("start", "0")]).unwrap();
    assert_eq!(series.as_array().map(Vec::len), Some(101));
    for client in scene.cluster.clients() {
        assert_eq!(metric(&client, "sarsen_cold_requests_total"), 0.0);
    }

    let refused = ask(client, "{number='1'}[3d]", now_ms(), &[]);
    assert_eq!(refused.status, 503, "{refused:?}");
    assert_has(&refused.body, &["cold object", "may not be mounted"]);
    let partial = ask(client, "{number='1'}[3d]", now_ms(), &[("partial", "true")]).json();
    assert_has(&partial["warnings"].to_string(), &["cold samples are left out"]);
    assert_eq!(partial["data"]["result"].as_array().map(Vec::len), Some(1), "{partial}");

    assert_has(&client.await_condition("cold_failing", true), &["may not be mounted"]);
    assert_eq!(scene.cluster.nodes[0].status().unwrap()["safety"], "safe");
    RealVfs.rename(&away, &scene.folder()).unwrap();
    scene.assert_whole();
    client.await_condition("cold_failing", false);
}

#[test]
fn corrupt_object_fails_only_its_shard_and_period_until_it_is_put_back() {
    let mut scene = Scene::new(3);
    let object = blocks(&scene.folder()).remove(0);
    let bytes = fs::read(&object).unwrap();
    fs::write(&object, &bytes[..bytes.len() / 2]).unwrap();
    scene.restart();

    let client = &scene.client;
    let statuses =
        [scene.end - PERIOD, scene.end].map(|end| ask(client, "m[7h]", end - HOUR / 2, &[]).status);
    assert!(statuses == [200, 503] || statuses == [503, 200], "{statuses:?}");
    await_faults(client, 1);
    let partial = ask(client, "m[1d]", scene.end, &[("partial", "true")]).json();
    assert_eq!(partial["data"]["result"].as_array().map(Vec::len), Some(101));
    let name = object.display().to_string();
    assert_has(&sarsen(client, "status").unwrap(), &["DEGRADED", &name, "is corrupt"]);
    assert_has(&sarsen(client, "cold status").unwrap(), &[&name]);

    fill(client, "older", scene.end - 3 * PERIOD..scene.end - 2 * PERIOD);
    scene.flush();
    await_stored(&scene.cluster, 3 * SHARDS);

    fs::write(&object, bytes).unwrap();
    await_faults(client, 0);
    scene.cluster.await_safe();
    scene.assert_whole();
}

#[test]
fn backup_has_its_own_copy_and_restores_missing_objects() {
    let mut scene = Scene::new(3);
    let backups = scene.dir.path().join("backups").display().to_string();
    backup(&scene.client, &format!("create {backups}")).unwrap();
    let again = backup(&scene.client, "create").unwrap();
    assert!(again["transferred_bytes"].as_u64() < Some(again["bytes"].as_u64().unwrap() / 10), "{again}");

    let old = blocks(&scene.folder());
    old.iter().for_each(|object| RealVfs.remove(object).unwrap());
    scene.restart();
    let refused = ask(&scene.client, "m[1d]", scene.end, &[]);
    assert_has(&refused.body, &["it is missing"]);
    await_faults(&scene.client, old.len());

    backup(&scene.client, "restore --yes").unwrap();
    await_faults(&scene.client, 0);
    scene.assert_whole();
    await_stored(&scene.cluster, 2 * SHARDS);
    assert_eq!(blocks(&scene.folder()).len(), old.len());
    scene.assert_whole();
}

#[test]
fn scrub_finds_a_missing_object_and_discard_gives_up_only_its_samples() {
    let mut scene = Scene::new(1);
    RealVfs.remove(&blocks(&scene.folder())[0]).unwrap();
    scene.cluster.nodes[0].set("SARSEN_SCRUB_PERIOD", "4s");
    scene.restart();
    await_faults(&scene.client, 1);

    assert_has(&sarsen(&scene.client, "cold discard").unwrap_err(), &["is missing", "--yes"]);
    assert_has(&sarsen(&scene.client, "cold discard --yes").unwrap(), &["gave up 1 object"]);
    await_stored(&scene.cluster, 2 * SHARDS - 1);
    let left = digest(&scene.client, "m[1d]", scene.end);
    assert!(left.0 == 101 && left != scene.expected);
}

#[test]
fn lost_stubs_of_a_single_node_are_made_again_from_their_objects() {
    let mut scene = Scene::new(1);
    scene.cluster.nodes[0].terminate();
    let stubs = blocks(&scene.cluster.nodes[0].dir.join("data/blocks"));
    let is_stub = |path: &&PathBuf| fs::read(path).is_ok_and(|bytes| bytes[8] == 5);
    stubs.iter().filter(is_stub).for_each(|stub| fs::write(stub, "damaged").unwrap());
    scene.cluster.nodes[0].start();

    await_stored(&scene.cluster, 2 * SHARDS);
    scene.assert_whole();
}
