//! Runs the manual page on backups.

use super::*;
use tests::cluster::Cluster;

fn write(client: &Client, name: &str) {
    import(client, &(0..200).map(|i| format!("{name}{{i=\"{i}\"}} {i}\n")).collect::<String>());
}

#[test]
fn snapshots_restore_a_node_and_a_cluster() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/operate/backup.md"));
    let sum = "sarsen query instant 'sum({i=~\".+\"})'";
    terminal.fill("/srv", terminal.path("srv").display());
    terminal.check("sarsen server", "");
    write(&terminal.client(HTTP), "before");
    terminal.run(page.through("sarsen snapshot"));
    write(&terminal.client(HTTP), "later");
    terminal.check(sum, "{} 39800 …");
    terminal.nodes.clear();
    terminal.run(page.through("sarsen server"));
    terminal.check(sum, "{} 19900 …");
    terminal.nodes.clear();

    let cluster = Cluster::start(&terminal.path("cluster"), 3);
    write(&cluster.nodes[0].client, "kept");
    for (shown, client) in ["a:7420", "b:7420", "c:7420"].iter().zip(cluster.clients()) {
        terminal.route(shown, client.url());
    }
    terminal.run(page.rest());
    drop(cluster);
    terminal.check("sarsen query instant 'sum(kept)'", "{} 19900 …");
}
