//! Runs the manual pages on backups.

use super::*;
use tests::cluster::Cluster;
use tests::files::copy;

fn write(client: &Client, name: &str) {
    import(client, &(0..200).map(|i| format!("{name}{{job=\"api\",i=\"{i}\"}} {i}\n")).collect::<String>());
}

#[test]
fn backups_and_snapshots_restore_a_node_and_a_cluster() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/operate/backup.md"));
    let sum = |port| format!("sarsen query instant 'sum({{i=~\".+\"}})' --url http://127.0.0.1:{port}");
    terminal.fill("/srv", terminal.path("srv").display());
    terminal.check("sarsen server --http-delete-series yes", "");
    write(&terminal.client(HTTP), "before");
    terminal.check("sarsen ns apply team-a retention=30d", "");
    terminal.check(
        r#"curl -d 'orders{job="api"} 7' http://127.0.0.1:7420/ns/team-a/api/v1/import/prometheus"#,
        "",
    );
    terminal.run(page.through("sarsen backup restore --namespace team-a"));
    terminal.check("sarsen events --acts", "… deleted the samples of 1 series … in `team-a`");
    terminal.check("sarsen query instant 'sum(orders)' --namespace team-a", "{} 7 …");
    terminal.run(page.through("sarsen snapshot"));
    write(&terminal.client(HTTP), "later");
    terminal.run(page.through("sarsen server --data-dir /srv/monday"));
    for (port, expected) in [(7420, "{} 39800 …"), (7480, "{} 19900 …")] {
        terminal.check(&sum(port), expected);
    }
    terminal.nodes.clear();

    terminal.check("sarsen server --data-dir /srv/empty", "");
    let mut cluster = Cluster::start(&terminal.path("cluster"), 3);
    write(&cluster.nodes[0].client, "kept");
    for (shown, client) in ["a:7420", "b:7420", "c:7420"].iter().zip(cluster.clients()) {
        terminal.route(shown, client.url());
    }
    terminal.run(page.through("sarsen backup restore --snapshots"));
    for (name, node) in ["a", "b", "c"].iter().zip(&mut cluster.nodes) {
        node.kill();
        copy(&node.dir.join("data"), &terminal.path(&format!("srv/copy/{name}")));
    }
    terminal.check("sarsen query instant 'sum(kept)'", "{} 19900 …");
    terminal.nodes.clear();

    terminal.run(page.rest());
    terminal.check("sarsen query instant 'sum(kept)' --url http://127.0.0.1:7470", "{} 19900 …");
}

#[test]
fn a_lost_cluster_is_recovered_although_a_sender_comes_first() {
    let mut terminal = Terminal::new();
    let mut page = Page::open("docs/operate/recovery.md");
    terminal.fill("/srv", terminal.path("srv").display());
    terminal.check("sarsen server", "");
    terminal.check("sarsen ns apply default retention=30d --yes", "");
    write(&terminal.client(HTTP), "before");
    terminal.check("sarsen backup create /srv/backups", "");
    terminal.nodes.clear();

    terminal.run(page.through("sarsen server"));
    write(&terminal.client(HTTP), "queued");
    terminal.run(page.rest());
    terminal.check("sarsen query instant 'sum(before) + sum(queued)'", "{} 39800 …");
    assert!(terminal.check("sarsen ns list", "").contains("30d"));
}
