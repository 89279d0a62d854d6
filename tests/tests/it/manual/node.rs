//! Runs the manual pages that need a single node.

use super::*;
use tests::peers::{prometheus_with, scrape_config};
use tests::process::free_port;
use tests::random::now_ms;

#[test]
fn the_first_write_of_the_readme_can_be_read_back() {
    let printed = Terminal::new().run(Page::open("README.md").rest());
    assert!(printed.contains("kitchen") && printed.contains("21.5"), "{printed}");
}

#[test]
fn a_node_is_started_queried_and_given_a_retention() {
    let mut terminal = Terminal::new();
    terminal.run(Page::open("docs/start/one-node.md").rest());
    terminal.run(Page::open("docs/use/queries.md").rest());
    terminal.run(Page::open("docs/operate/retention.md").rest());
    terminal.check("sarsen ns list", "default 1w …");
}

#[test]
fn series_are_counted_and_deleted() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/operate/deletion.md"));
    terminal.run(page.through("sarsen server"));
    let start = now_ms() - 60_000;
    let row = |i: i64| format!("m{}{{job=\"trial\"}} 1 {}\n", i % 12, start + i);
    import(&terminal.client(HTTP), &(0..3600).map(row).collect::<String>());
    terminal.run(page.rest());
}

#[test]
#[ignore = "needs prometheus and vmctl"]
fn data_arrives_from_prometheus_from_files_and_from_a_snapshot() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/use/sending.md"));
    terminal.check("sarsen server", "");
    let text = page::read("docs/use/sending.md").replace(HTTP, &terminal.address(HTTP));
    let remote_write =
        text.split("```").find_map(|block| block.strip_prefix("yaml\n")).expect("a YAML block");
    let port = free_port();
    let config = scrape_config(&[("node", port)]) + remote_write;
    let prometheus = prometheus_with(&terminal.path("peer"), port, &config, &["--web.enable-admin-api"]);
    terminal.write("FILE", "rain 3\n");
    terminal.run(page.through("-T up.jsonl"));
    terminal.check("sarsen query instant rain", "rain{site=\"berlin\"} 3 …");

    let snapshot = prometheus.client.data("/api/v1/admin/tsdb/snapshot", &[]).expect("a snapshot");
    drop(prometheus);
    terminal.nodes.clear();
    terminal.check("sarsen server --data-dir empty", "");
    // The progress bar of vmctl needs a terminal device.
    terminal.fill("vmctl", r#"on_tty() { script -qec "$*" /dev/null; }; on_tty vmctl"#);
    terminal.fill("DIR", format!("peer/prometheus/snapshots/{}", snapshot["name"]));
    terminal.run(page.rest());
    terminal.check("sarsen query labels job", "node");
}
