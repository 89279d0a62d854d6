//! Changes of cold data and of the settings.

use super::*;
use disk::{RealVfs, Vfs};
use std::time::{Duration, Instant};

#[test]
fn set_tries_the_location_from_every_node_and_refuses_unsafe_ones() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 3, &settings(Vec::new()));
    let client = cluster.nodes[0].client.clone();
    let folder = dir.path().join("cold");
    let set = |arguments: &str| sarsen(&client, &format!("cold set {arguments}"));
    fill(&client, "m", now_ms() - 3 * DAY..now_ms() - 3 * DAY + HOUR);
    cluster.nodes.iter().for_each(flush);

    let preview = set(&format!("{} --after 1d --dry-run", folder.display())).unwrap();
    assert_has(&preview, &["3 nodes wrote, read and deleted", "KiB per copy", "no backups are scheduled"]);
    assert_has(&set(&folder.display().to_string()).unwrap_err(), &["nothing was changed", "--yes"]);
    assert_has(&preview, &["cold does not exist yet"]);
    assert!(!folder.exists());
    assert_has(&sarsen(&client, "cold status").unwrap(), &["is off"]);

    let backups = dir.path().join("backups").display().to_string();
    backup(&client, &format!("create {backups}")).unwrap();
    assert_has(&set(&format!("{backups}/cold --yes")).unwrap_err(), &["overlaps the backups"]);
    for node in &cluster.nodes {
        assert_has(
            &set(&format!("{}/data/cold --yes", node.dir.display())).unwrap_err(),
            &["data directory"],
        );
    }
    assert_has(&set(&format!("{} --after 30m --yes", folder.display())).unwrap_err(), &["at least 2h"]);
    assert_has(&set("--yes").unwrap_err(), &["give a location"]);

    let key = dir.path().join("key");
    fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    cluster.nodes[2].kill();
    cluster.nodes[2].set("SARSEN_BACKUP_KEY_FILE", &key.display().to_string()).start();
    cluster.await_safe();
    let refusal = set(&format!("{} --yes", folder.display())).unwrap_err();
    assert_has(&refusal, &[&cluster.nodes[2].address, "the same `backup_key_file`"]);
}

#[test]
fn another_node_verifies_an_upload_and_the_blocks_stay_for_the_grace_period() {
    let dir = tempfile::tempdir().unwrap();
    let environment = vec![("SARSEN_SHARDS", "1".into()), ("SARSEN_RETENTION_GRACE", "5s".into())];
    let cluster = start(dir.path(), 3, &settings(environment));
    let client = cluster.nodes[0].client.clone();
    let end = now_ms() / PERIOD * PERIOD - 2 * PERIOD;
    fill(&client, "m", end - HOUR..end);
    cluster.await_equal_digests(end - HOUR, end, BOUND);
    cluster.nodes.iter().for_each(flush);

    let has_logged = |node: &Member, text: &str| node.process.as_ref().unwrap().output().contains(text);
    let mut before_upload = Instant::now();
    sarsen(&client, &format!("cold set {}/cold --after 8h --yes", dir.path().display())).unwrap();
    let uploader = until("the upload", BOUND, || {
        let now = Instant::now();
        let uploader = cluster.nodes.iter().find(|node| has_logged(node, "uploaded a block"));
        if uploader.is_none() {
            before_upload = now;
        }
        uploader.ok_or(String::new())
    });

    until("the first stub", BOUND, || {
        let has_stub = |node: &Member| sizes(node).is_ok_and(|(_, cold)| cold > 0);
        cluster.nodes.iter().any(has_stub).then_some(()).ok_or(String::new())
    });
    assert!(before_upload.elapsed() >= Duration::from_secs(5));
    assert!(cluster.nodes.iter().any(|node| has_logged(node, "verified an upload")));
    assert!(!has_logged(uploader, "verified an upload"));
}

#[test]
fn late_samples_are_merged_by_reads_and_folded_in_once_they_are_many() {
    let scene = Scene::new(3);
    let old = blocks(&scene.folder());
    fill(&scene.client, "m", scene.end - HOUR + 1..scene.end - HOUR + 5 * MINUTE);
    let expected = digest(&scene.client, "m[1d]", scene.end);
    assert_ne!(expected, scene.expected);
    scene.flush();
    assert_eq!(digest(&scene.cluster.nodes[1].client, "m[1d]", scene.end), expected);

    fill(&scene.client, "m", scene.end - PERIOD + 2..scene.end);
    let expected = digest(&scene.client, "m[1d]", scene.end);
    scene.flush();
    until("new objects for the last period", BOUND, || {
        let left = old.iter().filter(|path| path.exists()).count();
        if left == SHARDS { Ok(()) } else { Err(format!("{left} old objects")) }
    });
    await_stored(&scene.cluster, 2 * SHARDS);
    Scene { expected, ..scene }.assert_whole();
}

#[test]
fn deletion_hides_at_once_and_cleaning_reaches_the_objects() {
    let scene = Scene::new(3);
    let old = blocks(&scene.folder());
    delete(&scene.client, &[("match[]", "m{number=~'1.'}")]);
    let expected = digest(&scene.client, "m[1d]", scene.end);
    assert_eq!(expected.0, 91);

    let cleaned = scene.client.form("/api/v1/admin/tsdb/clean_tombstones", &[]).unwrap();
    assert_eq!(cleaned.status, 202, "{cleaned:?}");
    assert_has(&cleaned.body, &["cold objects"]);
    scene.await_rewritten(&old, 2 * SHARDS);
    Scene { expected, ..scene }.assert_whole();
}

#[test]
fn objects_move_to_a_new_location_and_return_when_the_tier_is_off() {
    let scene = Scene::new(3);
    let other = scene.dir.path().join("other");
    let old = blocks(&scene.folder());
    let moving = sarsen(&scene.client, &format!("cold set {} --yes", other.display())).unwrap();
    assert_has(&moving, &["after 8h", "from earlier locations"]);
    scene.await_rewritten(&old, 2 * SHARDS);
    scene.assert_whole();
    assert_has(&sarsen(&scene.client, "status").unwrap(), &["SAFE", "other after 8h", "in the cold tier"]);
    assert_has(&sarsen(&scene.client, "ns usage").unwrap(), &["COLD SIZE"]);

    let moved = blocks(&other);
    assert_eq!(moved.len(), 2 * SHARDS);
    assert_has(&sarsen(&scene.client, "cold off --yes").unwrap(), &["KiB per copy return"]);
    scene.await_rewritten(&moved, 0);
    fs::remove_dir_all(other).unwrap();
    scene.assert_whole();
}

#[test]
fn drained_node_is_added_again_after_the_objects_of_its_stubs_were_deleted() {
    let mut scene = Scene::new(3);
    let old = blocks(&scene.folder());
    let drained = scene.cluster.nodes[2].address.clone();
    scene.cluster.add(scene.dir.path(), "", &scene.settings).await_ready();
    let run_job = |kind: &str| {
        until("the start of the job", BOUND, || {
            sarsen(&scene.client, &format!("cluster {kind} {drained} --detach"))
        });
        until("the end of the job", BOUND, || {
            let jobs = sarsen(&scene.client, "jobs list")?;
            let is_done =
                jobs.lines().any(|line| line.contains(&format!(" {kind} ")) && line.contains(" done "));
            if is_done { Ok(()) } else { Err(jobs) }
        });
    };
    run_job("drain");

    fill(&scene.client, "late", scene.end - HOUR..scene.end);
    scene.flush();
    sarsen(&scene.client, &format!("cold set {}/other --yes", scene.dir.path().display())).unwrap();
    until("the deletion of the old objects", BOUND, || {
        old.iter().find(|path| path.exists()).map_or(Ok(()), |path| Err(path.display().to_string()))
    });
    until("no stubs on the drained node", BOUND, || {
        let (_, cold) = sizes(&scene.cluster.nodes[2])?;
        if cold == 0 { Ok(()) } else { Err(format!("{cold} cold bytes")) }
    });

    run_job("add");
    scene.assert_whole();
    scene.cluster.await_safe();
}

#[test]
fn status_and_preview_of_off_name_an_unavailable_location() {
    let scene = Scene::new(1);
    RealVfs.rename(&scene.folder(), &scene.dir.path().join("away")).unwrap();
    assert_has(
        &sarsen(&scene.client, "cold off --dry-run").unwrap(),
        &["no block returns", "may not be mounted"],
    );
    await_tier(&scene.client, "the failure", |tier| tier["failure"].is_string());
    assert_has(
        &sarsen(&scene.client, "cold status").unwrap(),
        &["it fails on this node", "may not be mounted"],
    );
}

#[test]
fn expired_objects_are_deleted_and_a_size_limit_removes_none() {
    let mut scene = Scene::new(1);
    let old = blocks(&scene.folder());
    scene.cluster.nodes[0].set("SARSEN_RETENTION_BYTES", "1MiB");
    scene.restart();
    assert_has(
        &scene.client.await_condition("configuration_ignored", true),
        &["`retention_bytes` removes nothing"],
    );
    scene.assert_whole();

    scene.client.retain("12h");
    scene.client.data("/api/v1/admin/purge", &[]).unwrap();
    scene.await_rewritten(&old, 0);
    scene.assert_recent();
}
