//! Backups to a real S3 server, with writes and failures in between.

use super::*;
use tests::load::{Load, under_load};
use tests::random::Random;
use tests::s3::{BUCKET, S3};

#[test]
#[ignore = "needs seaweedfs"]
fn a_backup_under_writes_restores_into_another_number_of_nodes_after_all_disks_are_lost() {
    let dir = tempfile::tempdir().unwrap();
    let s3 = S3::start(dir.path());
    let key = dir.path().join("key");
    std::fs::write(&key, "0123456789abcdef0123456789abcdef\n").unwrap();
    let quiet =
        vec![("SARSEN_REPAIR_INTERVAL", "1h".into()), ("SARSEN_BACKUP_KEY_FILE", key.display().to_string())];
    let mut settings = settings([s3.environment(), quiet].concat());
    let mut cluster = start(dir.path(), 4, &settings);
    let (client, end) = (cluster.nodes[0].client.clone(), now_ms() / MINUTE * MINUTE);
    client.data(NAMESPACES, &[("team.retention", "30d"), ("team.series_max", "5000")]).unwrap();
    fill(&client, "m", end - 9 * HOUR..end - 3 * HOUR);
    fill(&client.in_namespace("team"), "m", end - 2 * HOUR..end);
    cluster.nodes.iter().for_each(flush);
    delete(&client, &[("match[]", "m{number=~'1.'}")]);
    // One copy lacks acknowledged samples when the backup begins.
    cluster.nodes[1].kill();
    fill(&client, "m", end - 3 * HOUR..end);
    cluster.nodes[1].start();

    let load = [Load::new("during", 50, now_ms() - 60_000, 1)];
    let mut before = 0;
    under_load(&load, &cluster.clients(), Random::announced("backup").number(), || {
        until("some writes", BOUND, || (load[0].acknowledged() >= 20).then_some(()).ok_or(String::new()));
        before = load[0].start + load[0].acknowledged() - 1;
        backup(&client, &format!("create {BUCKET}/prod")).unwrap();
    });
    let digests = |client: &Client| {
        let team = client.in_namespace("team");
        [digest(client, "m[1d]", end), digest(&team, "m[1d]", end), digest(client, "load[1h]", before)]
    };
    let (expected, id) = (digests(&client), cluster.nodes[0].status().unwrap()["cluster"].clone());
    assert_eq!(expected.map(|(series, _)| series), [101, 101, 50]);
    let namespaces = client.get(NAMESPACES).unwrap().body;
    cluster.nodes.iter_mut().for_each(Member::lose);

    let stranger = start(dir.path(), 1, &super::settings(s3.environment()));
    refuses(&stranger.nodes[0].client, &format!("restore {BUCKET}/prod"), &["is encrypted"]);
    settings.environment.push(("SARSEN_SHARDS", "8".into()));
    let restored = start(dir.path(), 3, &settings);
    backup(&restored.nodes[2].client, &format!("restore {BUCKET}/prod")).unwrap();
    restored.await_equal_digests(end - DAY, end + HOUR, BOUND);
    for node in &restored.nodes {
        assert_eq!(
            (digests(&node.client), node.client.get(NAMESPACES).unwrap().body),
            (expected, namespaces.clone())
        );
        assert_ne!(node.status().unwrap()["cluster"], id);
    }
}

#[test]
#[ignore = "needs seaweedfs"]
fn a_backup_and_a_restore_finish_although_a_node_is_killed_and_the_store_is_away() {
    let dir = tempfile::tempdir().unwrap();
    let mut s3 = S3::start(dir.path());
    let (settings, end) = (settings(s3.environment()), now_ms() / MINUTE * MINUTE);
    // The node that was asked is the coordinator.
    let mut disturb = |cluster: &mut Cluster, command: &str| {
        cluster.await_voters(3);
        let started =
            backup(&cluster.nodes[0].client, &format!("{command} {BUCKET} --rate 16KiB --detach")).unwrap();
        let other = cluster.nodes[1].client.clone();
        await_job(&other, &started, "some progress", is_midway);
        cluster.nodes[0].kill();
        s3.kill();
        await_job(&other, &started, "a report", |job| {
            job["waits_for"].to_string().contains("cannot use s3://")
        });
        s3.resume();
        backup(&other, &format!("watch {}", started["id"])).unwrap();
        digest(&other, "m[1d]", end)
    };
    let mut cluster = start(dir.path(), 3, &settings);
    fill(&cluster.nodes[0].client, "m", end - 10 * HOUR..end);
    let expected = disturb(&mut cluster, "create");
    drop(cluster);
    assert_eq!(disturb(&mut start(dir.path(), 4, &settings), "restore"), expected);
    assert_eq!(expected.0, 101);
}

#[test]
#[ignore = "needs seaweedfs"]
fn a_damaged_or_missing_object_is_named_and_the_next_backup_replaces_it() {
    let dir = tempfile::tempdir().unwrap();
    let s3 = S3::start(dir.path());
    let (settings, end) = (settings(s3.environment()), now_ms() / MINUTE * MINUTE);
    let cluster = start(dir.path(), 1, &settings);
    let client = &cluster.nodes[0].client;
    fill(client, "m", end - 5 * HOUR..end);

    // An object that is lost after its shard was saved fails the backup that is still running.
    let started = backup(client, &format!("create {BUCKET} --rate 32KiB --detach")).unwrap();
    await_job(client, &started, "some progress", is_midway);
    let index = s3.list("backups").remove(0).0;
    let shard = index.rsplit('-').nth(1).unwrap();
    let (lost, _) =
        s3.list("blocks").into_iter().find(|(url, _)| url.contains(&format!("/{shard}/"))).unwrap();
    s3.remove(&lost);
    refuses(client, &format!("watch {}", started["id"]), &[&format!("{lost} is missing")]);
    assert_eq!(backup(client, "status").unwrap()["last"], Value::Null);
    refuses(client, &format!("verify {BUCKET}"), &["is not whole", &lost]);

    backup(client, &format!("create {BUCKET}")).unwrap();
    backup(client, "verify").unwrap();
    let blocks = s3.list("blocks");
    let [(damaged, size), (missing, _)] = [&blocks[0], &blocks[blocks.len() - 1]];
    s3.put(damaged, &vec![0; *size]);
    s3.remove(missing);
    let words = [&*format!("{damaged} is damaged"), &*format!("{missing} is missing")];
    refuses(client, "verify", &words);
    assert!(client.get("/metrics").unwrap().body.contains("sarsen_backup_failed{task=\"verify\"} 1"));
    let restored = start(dir.path(), 1, &settings);
    refuses(&restored.nodes[0].client, &format!("restore {BUCKET}"), &words);

    let again = backup(client, "create").unwrap();
    assert!(again["transferred_bytes"].as_u64() < Some(again["bytes"].as_u64().unwrap() / 3), "{again}");
    backup(&restored.nodes[0].client, &format!("restore {BUCKET} --yes")).unwrap();
    assert_eq!(digest(&restored.nodes[0].client, "m[1d]", end), digest(client, "m[1d]", end));
}

#[test]
#[ignore = "needs seaweedfs"]
fn memory_does_not_grow_with_the_size_of_the_backup() {
    let dir = tempfile::tempdir().unwrap();
    let s3 = S3::start(dir.path());
    let growth = |days: i64| {
        let home = dir.path().join(days.to_string());
        let bytes = history::write(&home.join("data"), 2, 400, days);
        let mut node = Member::new(&home, &settings(s3.environment()), &[], None);
        node.set("SARSEN_SHARDS", "2").start();
        let before = node.process.as_ref().unwrap().memory();
        let made = backup(&node.client, &format!("create {BUCKET}/{days}")).unwrap();
        assert_eq!(
            (&made["transferred_bytes"], &backup(&node.client, "verify").unwrap()["bytes"]),
            (&bytes.into(), &bytes.into())
        );
        (bytes, node.process.as_ref().unwrap().memory_peak() - before)
    };
    let [(small, small_growth), (large, large_growth)] = [2, 14].map(growth);
    println!("{small} bytes took {small_growth} of memory, and {large} took {large_growth}");
    assert!(large > 200 << 20 && large_growth < small_growth + (32 << 20));
}
