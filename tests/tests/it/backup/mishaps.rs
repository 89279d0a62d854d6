//! Backups beside copies of the cluster, damage, wrong keys and other commands.

use super::*;
use tests::files::copy;

/// Starts a node with an hour of samples, and backs it up to `backups` in `dir`.
fn backed_up(dir: &Path) -> (Cluster, Client) {
    let cluster = start(dir, 1, &settings(vec![]));
    let client = cluster.nodes[0].client.clone();
    fill(&client, "m", now_ms() - 2 * HOUR..now_ms() - HOUR);
    backup(&client, &format!("create {}/backups", dir.display())).expect("a backup");
    (cluster, client)
}

#[test]
fn neither_a_copy_nor_an_earlier_state_prunes_the_backups_of_the_original() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, client) = backed_up(dir.path());
    let original = &mut cluster.nodes[0];
    let prunes_only_its_own = |client: &Client| {
        for removed in [0, 1] {
            backup(client, "create").unwrap();
            assert_eq!(backup(client, "prune --keep 1").unwrap()["removed"], removed);
        }
    };
    original.terminate();
    let data = original.dir.join("data");
    for name in ["copy/data", "earlier"] {
        copy(&data, &dir.path().join(name));
    }
    let mut elsewhere = Member::new(&dir.path().join("copy"), &settings(vec![]), &[], None);
    elsewhere.start();
    prunes_only_its_own(&elsewhere.client);
    elsewhere.kill();

    original.start();
    backup(&client, "create").unwrap();
    assert_eq!(backup(&client, "prune --keep 1 --dry-run").unwrap().as_array().unwrap().len(), 1);
    original.terminate();
    std::fs::remove_dir_all(&data).unwrap();
    copy(&dir.path().join("earlier"), &data);
    original.start();
    prunes_only_its_own(&client);
}

#[test]
fn damage_stops_prunes_until_it_is_uploaded_again() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client) = backed_up(dir.path());
    backup(&client, "create").unwrap();
    let below = |path: &std::path::PathBuf| Some(path.read_dir().ok()?.next()?.ok()?.path());
    let block = std::iter::successors(Some(dir.path().join("backups/blocks")), below).last().unwrap();
    let before = block.metadata().unwrap();
    std::fs::write(&block, vec![0; before.len() as usize]).unwrap();
    #[expect(clippy::disallowed_methods, reason = "the damage must not change the entity tag")]
    std::fs::File::open(&block).unwrap().set_modified(before.modified().unwrap()).unwrap();
    refuses(&client, "verify", &["is damaged"]);
    assert!(backup(&client, "status").unwrap()["last"]["problems"][0].is_string());
    refuses(&client, "prune --keep 1", &["earlier backups are needed"]);
    let name = backup(&client, "create").unwrap()["backup"].as_str().unwrap().to_owned();
    backup(&client, "verify").unwrap();
    std::fs::remove_dir_all(dir.path().join("backups/backups").join(&name)).unwrap();
    refuses(&client, "verify", &[&name]);
}

#[test]
fn a_schedule_does_not_start_over_in_an_empty_folder() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, client) = backed_up(dir.path());
    backup(&client, "schedule --every 1s").unwrap();
    cluster.nodes[0].terminate();
    std::fs::remove_dir_all(dir.path().join("backups")).unwrap();
    cluster.nodes[0].start();
    until("two failures", BOUND, || {
        let status = backup(&client, "status")?.to_string();
        (status.matches("mount it").count() > 1).then_some(()).ok_or(status)
    });
    assert!(!dir.path().join("backups").exists());
}

#[test]
fn a_node_without_the_key_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 3, &settings(vec![]));
    let key = dir.path().join("key");
    std::fs::write(&key, "k".repeat(40)).unwrap();
    cluster.nodes[0].terminate();
    cluster.nodes[0].set("SARSEN_BACKUP_KEY_FILE", key.to_str().unwrap()).start();
    cluster.await_safe();
    let create = format!("create {}/backups", dir.path().display());
    refuses(&cluster.nodes[0].client, &create, &["warning: 127.", "error: 127.", "it is encrypted"]);
    refuses(&cluster.nodes[1].client, &format!("{create}2"), &["would not be encrypted"]);
}

#[test]
fn a_backup_ends_despite_constant_deletions_and_restores_none_of_their_series() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client) = backed_up(dir.path());
    let to = dir.path().join("slow");
    let started = backup(&client, &format!("create {} --rate 16KiB --detach", to.display())).unwrap();
    let mut deleted = 0;
    until("the backup", BOUND, || {
        delete(&client, &[("match[]", &format!("m{{number='{deleted}'}}"))]);
        let job = await_job(&client, &started, "the job", |_| true);
        deleted += usize::from(job["shards_done"] != job["shards"]);
        (job["state"] == "done").then_some(()).ok_or(job.to_string())
    });
    backup(&client, "restore --yes").unwrap();
    // The last deletion may have come after the backup.
    let gone = 101 - digest(&client, "m[1d]", now_ms()).0;
    assert!((deleted.min(100)..=deleted + 1).contains(&gone), "{gone} of {deleted}");
}

#[test]
fn restored_rules_wait_for_the_samples() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client) = backed_up(dir.path());
    let group = b"{name: g, interval: 1s, rules: [{record: total, expr: 'sum(count_over_time(m[1d]))'}]}";
    assert_eq!(client.send("POST", "/config/v1/rules/f", &[], group).unwrap().status, 202);
    backup(&client, "create").unwrap();
    let restored = start(dir.path(), 1, &settings(vec![]));
    let client = &restored.nodes[0].client;
    backup(client, &format!("restore {}/backups --rate 16KiB", dir.path().display())).unwrap();
    let query = format!("changes(total[1h]) == 0 and timestamp(total) > {}", now_ms() / 1000 + 1);
    until("a new result that equals all others", BOUND, || {
        (digest(client, &query, now_ms()).0 == 1).then_some(()).ok_or(String::new())
    });
}

#[test]
fn a_restore_names_what_it_leaves_out_and_hides_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client) = backed_up(dir.path());
    client.data(NAMESPACES, &[("default.retention", "90m")]).unwrap();
    refuses(&client, "restore --yes", &["samples of `default` are missing", "--start"]);
    backup(&client, "restore --yes --start now-75m").unwrap();
    backup(&client, "create").unwrap();
    client.data(NAMESPACES, &[("default.retention", "1d")]).unwrap();
    refuses(&client, "restore --yes --settings", &["would hide data"]);
}
