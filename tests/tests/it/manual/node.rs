//! Runs the manual pages that need a single node.

use super::*;
use tests::peers::{prometheus_with, scrape_config};
use tests::process::free_port;
use tests::random::now_ms;

#[test]
fn a_node_is_started_queried_and_given_a_retention() {
    let mut terminal = Terminal::new();
    terminal.run(Page::open("docs/start/one-node.md").rest());
    terminal.run(Page::open("docs/use/queries.md").rest());
    terminal.run(Page::open("docs/operate/retention.md").rest());
    terminal.check("sarsen ns list", "default 1w …");
}

#[test]
fn a_namespace_is_downsampled() {
    let mut terminal = Terminal::new();
    terminal.check("sarsen server", "");
    terminal.run(Page::open("docs/operate/downsampling.md").rest());
}

#[test]
fn cold_tier_is_previewed_and_set() {
    let mut terminal = Terminal::new();
    terminal.fill("/mnt", terminal.path("mnt").display());
    terminal.check("sarsen server", "");
    terminal.run(Page::open("docs/operate/cold.md").rest());
}

#[test]
fn rollup_is_previewed_and_set() {
    let mut terminal = Terminal::new();
    terminal.check("sarsen server", "");
    terminal.run(Page::open("docs/operate/rollups.md").rest());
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
fn a_namespace_is_created_limited_and_deleted() {
    let mut terminal = Terminal::new();
    terminal.check("sarsen server", "");
    terminal.run(Page::open("docs/use/namespaces.md").rest());
}

#[test]
fn series_are_relabeled_and_pairs_are_deduplicated() {
    let mut terminal = Terminal::new();
    terminal.check("sarsen server", "");
    let client = terminal.client(HTTP);
    terminal.write("namespaces.yaml", &yaml_block("docs/use/relabeling.md"));
    terminal.run(Page::open("docs/use/relabeling.md").rest());
    terminal.run(Page::open("docs/use/pairs.md").rest());
    for (replica, value) in [("a", 1), ("b", 2)] {
        let labels = format!("{{cluster=\"eu\",__replica__=\"{replica}\",request_id=\"3\"}}");
        import(&client, &format!("go_threads{labels} {value}\nhits{labels} {value}\n"));
    }
    let printed = terminal.check("sarsen query instant '{cluster=\"eu\"}'", "hits{cluster=\"eu\"} 1 …");
    assert!(!printed.contains("go_threads"), "{printed}");
    terminal.check("sarsen ns list", "default: {cluster=\"eu\"} is stored from the replica \"a\"");
}

#[test]
fn rules_are_loaded_and_backfilled() {
    let mut terminal = Terminal::new();
    terminal.check("sarsen server", "");
    terminal.write("api.yml", &yaml_block("docs/use/rules.md"));
    terminal.run(Page::open("docs/use/rules.md").rest());
}

#[test]
#[ignore = "needs prometheus"]
fn data_arrives_from_prometheus_and_from_files() {
    let (mut terminal, page) = (Terminal::new(), Page::open("docs/use/sending.md"));
    terminal.check("sarsen server", "");
    let remote_write = yaml_block("docs/use/sending.md").replace(HTTP, &terminal.address(HTTP));
    let port = free_port();
    let config = scrape_config(&[("node", port)]) + &remote_write;
    let _prometheus = prometheus_with(&terminal.path("peer"), port, &config, &[]);
    terminal.write("FILE", "rain 3\n");
    terminal.check("sarsen ns apply team-a retention=30d", "");
    terminal.fill("prometheus:9090", format!("127.0.0.1:{port}"));
    terminal.check("sarsen query instant 'count(up{job=\"node\"})'", "{} 1 …");
    terminal.run(page.rest());
    terminal.check("sarsen query instant 'count(up)' --namespace team-a", "{} 1 …");
    terminal.check("sarsen query instant rain", "rain{site=\"berlin\"} 3 …");
}

#[test]
#[ignore = "needs prometheus"]
fn native_histograms_and_exemplars_arrive_with_the_snippet_of_the_readme() {
    let mut terminal = Terminal::new();
    let _node = terminal.spawn("sarsen server");
    let remote_write = yaml_block("README.md").replace("127.0.0.1:7420", &terminal.address("127.0.0.1:7420"));
    let config =
        tests::peers::scrape_config(&[("native", crate::prometheus::native::start())]) + &remote_write;
    let features = ["--enable-feature=native-histograms,exemplar-storage"];
    let _sender = tests::peers::prometheus_with(
        &terminal.path("sender"),
        tests::process::free_port(),
        &config,
        &features,
    );

    let client = terminal.client("127.0.0.1:7420");
    for (route, query, word) in
        [("query", "latency_seconds", "buckets"), ("query_exemplars", "requests_total", "trace_id")]
    {
        until(word, BOUND, || {
            let answer = client.data(&format!("/api/v1/{route}"), &[("query", query)])?.to_string();
            if answer.contains(word) { Ok(()) } else { Err(answer) }
        });
    }
}
