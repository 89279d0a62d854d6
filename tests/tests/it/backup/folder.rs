//! Backups to a folder: increments, partial restores, pruning and the schedule.

use super::*;

fn number(job: &Value, field: &str) -> f64 {
    job[field].as_f64().expect("a number")
}

#[test]
fn a_second_backup_after_an_hour_of_writes_uploads_about_that_hour() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, to) = (start(dir.path(), 3, &settings(vec![])), dir.path().join("backups"));
    // The hour crosses the end of a block's window.
    let (client, end) =
        (&cluster.nodes[0].client, now_ms() / (2 * HOUR) * (2 * HOUR) - 2 * HOUR - 30 * MINUTE);
    fill(client, "m", end - 20 * HOUR..end);
    cluster.nodes[..2].iter().for_each(flush);
    let hour =
        number(&backup(client, &format!("create {}", to.display())).unwrap(), "transferred_bytes") / 20.0;
    fill(client, "m", end..end + HOUR);
    cluster.nodes[1..].iter().for_each(flush);
    let second = backup(&cluster.nodes[1].client, "create").unwrap();
    // Each object also has an index.
    assert!((0.8 * hour..2.0 * hour).contains(&number(&second, "transferred_bytes")), "{hour} {second}");
    assert_eq!(second["samples"], 101 * 21 * 60);
    assert_eq!(backup(client, "create").unwrap()["transferred_bytes"], 0);
    assert_eq!(backup(client, "verify").unwrap()["samples"], second["samples"]);
}

#[test]
fn a_partial_restore_undoes_one_deletion_and_can_keep_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, end) = (start(dir.path(), 3, &settings(vec![])), now_ms() / MINUTE * MINUTE);
    let (client, team) = (&cluster.nodes[0].client, &cluster.nodes[0].client.in_namespace("team"));
    client.data(NAMESPACES, &[("team.retention", "30d")]).unwrap();
    [client, team].iter().for_each(|client| fill(client, "m", end - 4 * HOUR..end));
    let before = [digest(team, "m[1d]", end), digest(team, "m{number=~'1.'}[1h]", end - MINUTE)];
    backup(client, &format!("create {}/backups", dir.path().display())).unwrap();
    [client, team].iter().for_each(|client| delete(client, &[("match[]", "m{number=~'[12].'}")]));
    let rest = digest(client, "m[1d]", end);

    let restore = format!("restore -n team --match m{{number=~'1.'}} --start {}", (end - HOUR) / 1000);
    refuses(client, &restore, &["--yes"]);
    assert_eq!(backup(client, &format!("{restore} --yes")).unwrap()["samples"], 600);
    assert_eq!(digest(team, "m{number=~'[12].'}[1d]", end), before[1]);
    assert_eq!(backup(client, "restore --keep-deleted --yes").unwrap()["samples"], 2 * 81 * 240);
    assert_eq!(digest(client, "m[1d]", end), rest);

    let deleted = client.send("DELETE", &format!("{NAMESPACES}/team?delete_series=true"), &[], &[]).unwrap();
    assert_eq!(deleted.status, 200);
    backup(client, "restore -n team --yes").unwrap();
    assert_eq!([digest(team, "m[1d]", end), digest(client, "m[1d]", end)], [before[0], rest]);
    assert!(client.get(NAMESPACES).unwrap().body.contains("30d"));
}

#[test]
fn a_restore_that_would_miss_the_wanted_data_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().join("backups").display().to_string();
    let clusters = [(); 2].map(|()| start(dir.path(), 1, &settings(vec![])));
    let [original, empty] = [0, 1].map(|number| &clusters[number].nodes[0].client);
    fill(original, "m", now_ms() - HOUR..now_ms());
    backup(original, &format!("create {to}")).unwrap();
    let data = clusters[0].nodes[0].dir.join("data");
    refuses(original, &format!("create {}", data.display()), &["is a data directory"]);
    refuses(original, "restore -n taem --yes", &["has no namespace", "taem"]);
    backup(empty, &format!("create {to}")).unwrap();
    refuses(empty, &format!("restore {to}"), &["several clusters"]);
}

#[test]
fn newest_descendant_is_restored_unless_its_ancestor_went_on() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().join("backups").display().to_string();
    let clusters = [(); 4].map(|()| start(dir.path(), 1, &settings(vec![])));
    let clients = clusters.each_ref().map(|cluster| &cluster.nodes[0].client);
    let end = now_ms();
    for generation in 0..3 {
        fill(clients[generation], &format!("m{generation}"), end - HOUR..end);
        let saved = backup(clients[generation], &format!("create {to}")).unwrap();
        assert_eq!(
            backup(clients[generation + 1], &format!("restore {to}")).unwrap()["samples"],
            saved["samples"]
        );
    }
    for client in [clients[0], clients[2]] {
        backup(client, &format!("create {to}")).unwrap();
    }
    refuses(clients[3], &format!("restore {to} --yes"), &["several clusters"]);
}

#[test]
fn a_restore_that_keeps_deletions_also_keeps_one_that_is_made_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, end) = (start(dir.path(), 1, &settings(vec![])), now_ms());
    let (client, folder) = (&cluster.nodes[0].client, dir.path().display());
    fill(client, "m", end - 5 * HOUR..end);
    // The last good backup is not at the location of the schedule.
    backup(client, &format!("schedule {folder}/scheduled --every 1d")).unwrap();
    await_job(client, &serde_json::json!({ "id": 1 }), "a backup", |job| job["state"] == "done");
    backup(client, &format!("create {folder}/manual")).unwrap();
    let started = backup(client, "restore --keep-deleted --yes --rate 32KiB --detach").unwrap();
    await_job(client, &started, "some progress", is_midway);
    delete(client, &[("match[]", "m{number!~'1.'}")]);
    backup(client, &format!("watch {}", started["id"])).unwrap();
    assert_eq!(digest(client, "m[1d]", end).0, 10);
}

#[test]
fn restore_does_not_undo_a_deletion_that_is_made_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), 1, &settings(vec![]));
    let client = &cluster.nodes[0].client;
    let end = now_ms();
    fill(client, "m", end - 5 * HOUR..end);
    backup(client, &format!("create {}/backups", dir.path().display())).unwrap();
    delete(client, &[("match[]", "m")]);
    let started = backup(client, "restore --yes --rate 32KiB --detach").unwrap();
    await_job(client, &started, "some progress", is_midway);
    delete(client, &[("match[]", "m{number!~'1.'}")]);
    backup(client, &format!("watch {}", started["id"])).unwrap();
    assert_eq!(digest(client, "m[1d]", end).0, 10);
}

#[test]
fn summaries_settings_rules_and_metadata_are_restored() {
    let dir = tempfile::tempdir().unwrap();
    let settings = settings(vec![("SARSEN_RETENTION_GRACE", "1s".into())]);
    let (cluster, end) = (start(dir.path(), 1, &settings), now_ms() / DAY * DAY - 6 * DAY);
    let client = &cluster.nodes[0].client;
    fill(client, "m", end - 6 * HOUR + MINUTE..end + MINUTE);
    client.send("POST", "/api/v1/write", &[], &v1::metadata("m", 2, "Some help", "").snappy()).unwrap();
    client
        .data(NAMESPACES, &[("default.downsample", "30m:forever"), ("team.dedup_interval", "15s")])
        .unwrap();
    client.data("/api/v1/admin/tenancy", &[("mode", "known")]).unwrap();
    let group = b"{name: g, interval: 1h, rules: [{alert: Never, expr: 'vector(0) > 1'}]}";
    assert_eq!(
        client.in_namespace("team").send("POST", "/config/v1/rules/f", &[], group).unwrap().status,
        202
    );
    flush(&cluster.nodes[0]);
    client.data(NAMESPACES, &[("default.retention", "2d")]).unwrap();
    until("the horizon", BOUND, || {
        client.data("/api/v1/admin/purge", &[])?;
        let listed = client.get(NAMESPACES)?;
        listed.body.contains("downsampled_until").then_some(()).ok_or(listed.body)
    });
    let describe = |client: &Client| {
        let paths = [NAMESPACES, "/api/v1/admin/tenancy", "/ns/team/config/v1/rules", "/api/v1/metadata"];
        (paths.map(|path| client.get(path).unwrap().body), digest(client, "count_over_time(m[6h])", end))
    };
    let (expected, to) = (describe(client), dir.path().join("backups"));
    assert!(
        expected.1.0 == 101 && expected.0[2].contains("Never") && expected.0[3].contains("Some help"),
        "{expected:?}"
    );
    backup(client, &format!("create {}", to.display())).unwrap();
    for count in [1, 2] {
        let restored = start(dir.path(), count, &settings);
        let client = &restored.nodes[0].client;
        backup(client, &format!("restore {}", to.display())).unwrap();
        assert_eq!(describe(client), expected);
    }
}

#[test]
fn a_prune_removes_nothing_that_a_running_backup_or_restore_needs() {
    let dir = tempfile::tempdir().unwrap();
    let (to, end) = (dir.path().join("backups").display().to_string(), now_ms() / MINUTE * MINUTE);
    let clusters = [(); 2].map(|()| start(dir.path(), 1, &settings(vec![])));
    let [original, other] = [0, 1].map(|number| &clusters[number].nodes[0].client);
    fill(original, "m", end - 4 * HOUR..end);
    let first = backup(original, &format!("create {to}")).unwrap()["backup"].as_str().unwrap().to_owned();

    // The running backup relies on the objects of the only other one, which another cluster removes.
    fill(original, "n", end - 4 * HOUR..end);
    fill(original, "m", end..end + MINUTE);
    let second = backup(original, "create --rate 32KiB --detach").unwrap();
    await_job(original, &second, "some progress", is_midway);
    clusters[0].nodes[0].signal(libc::SIGSTOP);
    assert_eq!(backup(other, &format!("prune {to} --backup {first}")).unwrap()["removed"], 1);
    clusters[0].nodes[0].signal(libc::SIGCONT);
    backup(original, &format!("watch {}", second["id"])).unwrap();
    backup(original, "verify").unwrap();

    let expected = digest(original, "{number!=''}[1d]", end);
    let restore = backup(other, &format!("restore {to} --rate 32KiB --detach")).unwrap();
    clusters[1].nodes[0].signal(libc::SIGSTOP);
    delete(original, &[("match[]", "m")]);
    let third = backup(original, "create").unwrap();
    assert_eq!(backup(original, "prune --keep 1").unwrap()["removed"], 0);
    refuses(original, &format!("prune --backup {}", second["backup"].as_str().unwrap()), &["is in use"]);
    clusters[1].nodes[0].signal(libc::SIGCONT);
    backup(other, &format!("watch {}", restore["id"])).unwrap();
    assert_eq!(digest(other, "{number!=''}[1d]", end), expected);

    let pruned = until("the lock to go", BOUND, || {
        backup(original, "prune --keep 1")
            .and_then(|job| if job["removed"] == 1 { Ok(job) } else { Err(job.to_string()) })
    });
    assert!(number(&pruned, "bytes") > 0.9 * number(&third, "bytes"), "{pruned}");
    assert_eq!(backup(original, "verify").unwrap()["samples"], 101 * 240);
}

#[test]
fn a_folder_that_only_one_node_has_gets_every_shard() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, end) = (start(dir.path(), 4, &settings(vec![])), now_ms() / MINUTE * MINUTE);
    for node in &mut cluster.nodes {
        node.terminate();
        let home = node.dir.display().to_string();
        node.wrap(vec!["env".into(), "--chdir".into(), home]).start();
    }
    cluster.await_safe();
    let client = &cluster.nodes[3].client;
    fill(client, "m", end - 40 * HOUR..end);
    // This path leads to another folder on each node.
    backup(client, "create /proc/self/cwd/backups").unwrap();
    assert_eq!(cluster.nodes.iter().filter(|node| node.dir.join("backups").exists()).count(), 1);
    assert_eq!(backup(client, "verify").unwrap()["samples"], 101 * 40 * 60);
    assert_eq!(backup(&cluster.nodes[0].client, "list").unwrap()[0]["samples"], 101 * 40 * 60);
}

#[test]
fn schedule_creates_and_prunes_backups_and_reports_failures() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, to) = (start(dir.path(), 1, &settings(vec![])), dir.path().join("mount/backups"));
    let client = cluster.nodes[0].client.clone();
    fill(&client, "m", now_ms() - HOUR..now_ms());
    refuses(&client, "schedule --every 1s", &["give a location"]);
    backup(&client, &format!("schedule {} --every 1s --keep 2", to.display())).unwrap();
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    until("a prune that removes a backup", BOUND, || {
        let status = backup(&client, "status")?;
        status["jobs"]
            .as_array()
            .unwrap()
            .iter()
            .any(|job| job["removed"] == 1)
            .then_some(())
            .ok_or(status.to_string())
    });
    assert!(!client.get("/metrics").unwrap().body.contains("sarsen_backup_last_success_timestamp_seconds 0"));

    cluster.nodes[0].terminate();
    std::fs::remove_dir_all(dir.path().join("mount")).unwrap();
    std::fs::write(dir.path().join("mount"), "").unwrap();
    cluster.nodes[0].start();
    client.await_condition("backup_overdue", true);
    assert_eq!(backup(&client, "schedule --every off").unwrap()["schedule"], Value::Null);
    client.await_condition("backup_overdue", false);
}
