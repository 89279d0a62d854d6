//! Runs the manual pages that need several nodes.

use super::*;
use std::time::{Duration, Instant};
use tests::cluster::{Cluster, Member, Settings};

/// Starts a node that waits for a request to create a cluster.
pub fn waiting_node(terminal: &mut Terminal) -> Member {
    let (join, token) = ([terminal.address("absent:7421")], "shared-by-all-nodes");
    let mut node = Member::new(&terminal.path("waiting"), &Settings::default(), &join, Some(token));
    node.spawn();
    node
}

/// Waits until the control plane has three voters, so that it also survives the loss of a node.
pub fn await_voters(terminal: &mut Terminal) {
    terminal.check("test $(sarsen cluster nodes | grep -cE 'leader|voter') -ge 3", "");
}

#[test]
fn three_nodes_are_safe_in_two_minutes_survive_a_kill_and_replace_a_dead_node() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/start/cluster.md"));
    let began = Instant::now();
    terminal.run(page.through("sarsen status"));
    assert!(began.elapsed() < Duration::from_secs(120), "{:?}", began.elapsed());
    let printed = terminal.run(page.through("sarsen query"));
    assert!(printed.contains(" 21.5 "), "{printed}");
    await_voters(&mut terminal);

    terminal.nodes[1].kill();
    terminal.check("sarsen status", "DEGRADED: … is down…");
    terminal.check("sarsen query instant room_temperature_celsius", "… 21.5 …");
    terminal.run(page.through("sarsen server"));
    terminal.check("sarsen status", "SAFE: …");
    terminal.run(Page::open("docs/operate/monitoring.md").rest());
    terminal.run(Page::open("docs/use/consistency.md").rest());

    let mut losses = Page::open("docs/operate/losses.md");
    let old = node_id(&terminal.client("127.0.0.1:7440"));
    terminal.nodes[2].kill();
    let first = terminal.address("127.0.0.1:7421");
    terminal.route("10.0.0.1:7421", &first);
    terminal.fill("TOKEN", "$(cat sarsen-data/join-token)");
    terminal.fill(" /data", " new");
    // The page's commands run on the new machine, so map the default address to it.
    let http = terminal.address("10.0.0.4:7420");
    terminal.route(HTTP, &http);
    terminal.run(losses.through("sarsen server"));
    let new = node_id(&terminal.client(HTTP));
    terminal.fill("OLD-ID NEW-ID", format!("{old} {new}"));
    terminal.run(losses.through("sarsen cluster replace"));
    terminal.check("sarsen status", "SAFE: …");
    accept_a_loss(losses);

    let mut node = waiting_node(&mut terminal);
    terminal.route("10.0.0.1:7420", node.client.url());
    terminal.run(page.rest());
    node.await_ready();
}

/// Runs the rest of the page on losses, in a new cluster that loses two of its three nodes.
fn accept_a_loss(page: Page) {
    let mut terminal = Terminal::new();
    let mut cluster = Cluster::start(&terminal.path("cluster"), 3);
    import(&cluster.nodes[0].client, "kept 7\n");
    terminal.route(HTTP, cluster.nodes[0].client.url());
    terminal.check("sarsen status", "repair all copies were compared…");
    for (node, shown) in cluster.nodes[1..].iter_mut().zip(["10.0.0.2:7421", "10.0.0.3:7421"]) {
        node.lose();
        terminal.route(shown, &node.address);
    }
    terminal.run(page.rest());
    terminal.check("sarsen query instant kept", "… 7 …");
}

#[test]
fn a_drain_is_previewed_and_all_addresses_change() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/operate/nodes.md"));
    let mut cluster = Cluster::start(&terminal.path("cluster"), 4);
    terminal.route(HTTP, cluster.nodes[0].client.url());
    import(&cluster.nodes[0].client, &(0..200).map(|i| format!("m{i} 1\n")).collect::<String>());
    terminal.fill("drain ID", format!("drain {}", node_id(&cluster.nodes[3].client)));
    terminal.run(page.through("--dry-run"));

    cluster.nodes.iter_mut().for_each(Member::kill);
    terminal.fill(" /data", " cluster/node0/data");
    let mut join = vec![terminal.address("10.1.0.2:7421")];
    for (node, shown) in
        cluster.nodes[1..].iter_mut().zip(["10.1.0.1:7421", "10.1.0.3:7421", "10.1.0.4:7421"])
    {
        *node = Member::new(&node.dir, &Settings::default(), &join, None);
        node.spawn();
        terminal.route(shown, &node.address);
        join.push(node.address.clone());
    }
    terminal.run(page.rest());
    terminal.check("sarsen status", "SAFE: …");
}

#[test]
fn troubleshooting_explains_a_503_and_a_slow_query() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/operate/troubleshooting.md"));
    let mut cluster = Cluster::start(&terminal.path("cluster"), 3);
    terminal.route(HTTP, cluster.nodes[0].client.url());
    import(&cluster.nodes[0].client, "before 1\n");
    terminal.run(page.through("sarsen status"));

    cluster.nodes[1..].iter_mut().for_each(Member::kill);
    let write = "! curl -d 'during 1' $SARSEN_URL/api/v1/import/prometheus";
    terminal.check(write, "…replicas that are needed…");
    terminal.run(page.through("sarsen_requests_rejected_total"));

    cluster.nodes[1].start();
    terminal.run(page.rest());
}
