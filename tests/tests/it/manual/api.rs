//! Runs the examples of the HTTP API reference.

use super::cluster::{await_voters, waiting_node};
use super::*;
use tests::cluster::{Cluster, Member, Settings};

/// A query that runs for minutes and needs no data.
const SLOW_QUERY: &str = "max_over_time(mad_over_time(sin(vector(time()))[6h:1s])[21h:1s])";

#[test]
fn every_example_of_the_api_gives_the_answer_shown() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/reference/api.md"));
    let environment =
        vec![("SARSEN_HTTP_DELETE_SERIES", "yes".into()), ("SARSEN_SELF_SCRAPE_INTERVAL", "15s".into())];
    let cluster = Cluster::start_with(&terminal.path("data"), 3, &Settings { environment });
    terminal.route(HTTP, cluster.nodes[0].client.url());
    terminal.run(page.through("status/queries"));
    stop_a_query(&mut terminal, &mut page);
    terminal.run(page.through("tsdb/snapshot"));
    drop(cluster);

    change_nodes(&mut terminal, &mut page);

    let mut node = waiting_node(&mut terminal);
    connect(&mut terminal, &node);
    terminal.run(page.through("cluster/create"));
    node.await_ready();
    terminal.run(page.rest());
}

/// Sends later examples to `node`.
fn connect(terminal: &mut Terminal, node: &Member) {
    terminal.route(HTTP, node.client.url());
    terminal.check("N=$SARSEN_URL A=$SARSEN_URL/api/v1", "");
}

fn stop_a_query(terminal: &mut Terminal, page: &mut Page) {
    let client = terminal.client(HTTP);
    std::thread::scope(|scope| {
        let query = scope.spawn(|| client.form("/api/v1/query", &[("query", SLOW_QUERY)]));
        let id = until("the query to run", BOUND, || {
            let answer = client.get("/api/v1/status/queries")?;
            let first = &answer.json()["data"]["running"][0];
            first["id"].as_u64().filter(|_| first["query"] == SLOW_QUERY).ok_or(answer.body)
        });
        terminal.fill("queries/7", format!("queries/{id}"));
        terminal.run(page.through("/stop"));
        assert_eq!(query.join().expect("no panic").expect("an answer").status, 499);
    });
}

/// Runs the examples of node operations on a new cluster. It has no data, so that jobs finish immediately.
fn change_nodes(terminal: &mut Terminal, page: &mut Page) {
    let mut cluster = Cluster::start(&terminal.path("cluster"), 4);
    connect(terminal, &cluster.nodes[0]);
    terminal.fill("\"ID\"", format!("{:?}", node_id(&cluster.nodes[3].client)));
    terminal.run(page.through("cluster/add"));
    terminal.check("sarsen jobs watch 2", "");
    await_voters(terminal);
    cluster.nodes[3].kill();
    terminal.run(page.through("cluster/heal"));
    cluster.nodes[3].start();
    terminal.run(page.through("cluster/remove"));

    let join = [cluster.nodes[0].address.clone()];
    let mut standby =
        Member::new(&terminal.path("standby"), &Settings::default(), &join, Some(&cluster.token));
    standby.set("SARSEN_STANDBY", "yes").start();
    terminal.fill("OLD-ID", node_id(&cluster.nodes[2].client));
    terminal.fill("NEW-ID", node_id(&standby.client));
    // There are too few nodes for five replicas, so this job waits and can be paused.
    let answer = terminal.run(page.through("replication-factor"));
    let answer: serde_json::Value = serde_json::from_str(&answer).expect("JSON");
    terminal.fill("jobs/1", format!("jobs/{}", answer["data"]["job"]["id"]));
    terminal.run(page.through("/pause"));
}
