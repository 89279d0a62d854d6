//! Backups in a folder that the nodes do not share.

use super::*;

/// Each node resolves this path in its own working directory.
const FOLDER: &str = "/proc/self/cwd/backups";

#[test]
fn any_node_reaches_the_backups_and_their_loss_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 3, &settings(Vec::new()));
    for node in &mut cluster.nodes {
        let own = tempfile::tempdir_in(dir.path()).unwrap().keep();
        node.terminate();
        node.wrap(vec!["env".into(), format!("--chdir={}", own.display())]).start();
    }
    cluster.await_safe();
    let clients = cluster.clients();
    fill(&clients[0], "m", now_ms() - 5 * MINUTE..now_ms());

    backup(&clients[0], &format!("create {FOLDER}")).unwrap();
    let newest = backup(&clients[1], &format!("create {FOLDER}")).unwrap()["backup"].take();
    for client in &clients {
        assert_eq!(backup(client, "list").unwrap().as_array().unwrap().len(), 2);
        assert_eq!(backup(client, "verify").unwrap()["backup"], newest);
        let plan = client.data("/api/v1/admin/backups/restore", &[("dry_run", "true")]).unwrap();
        assert_eq!(plan["backup"]["name"], newest);
    }

    cluster.nodes[0].lose();
    for dry_run in ["true", "false"] {
        let fields = [("node", &*cluster.nodes[0].address), ("lost", "true"), ("dry_run", dry_run)];
        let answer = until("the removal", BOUND, || clients[1].data("/api/v1/admin/cluster/remove", &fields));
        assert!(answer.to_string().contains("no other node has the last good backup"), "{answer}");
    }
    for client in &clients[1..] {
        client.await_condition("backup_missing", true);
        let metrics = client.get("/metrics").unwrap().body;
        assert!(metrics.contains("\nsarsen_backup_last_success_timestamp_seconds 0"), "{metrics}");
    }
    backup(&clients[1], "create").unwrap();
    clients[2].await_condition("backup_missing", false);
}
