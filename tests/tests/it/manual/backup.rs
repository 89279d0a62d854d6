//! Runs the manual page on backups.

use super::*;
use tests::cluster::Cluster;
use tests::files::copy;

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

    let mut cluster = Cluster::start(&terminal.path("cluster"), 3);
    write(&cluster.nodes[0].client, "kept");
    for (shown, client) in ["a:7420", "b:7420", "c:7420"].iter().zip(cluster.clients()) {
        terminal.route(shown, client.url());
    }
    terminal.run(page.through("sarsen server --data-dir /srv/restored"));
    for (name, node) in ["a", "b", "c"].iter().zip(&mut cluster.nodes) {
        node.kill();
        copy(&node.dir.join("data"), &terminal.path(&format!("srv/copy/{name}")));
    }
    terminal.check("sarsen query instant 'sum(kept)'", "{} 19900 …");
    terminal.nodes.clear();

    terminal.run(page.rest());
    terminal.check("sarsen query instant 'sum(kept)' --url http://127.0.0.1:7470", "{} 19900 …");
}
