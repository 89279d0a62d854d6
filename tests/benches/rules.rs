//! Runs 10,000 rules at one minute on three nodes, on one node and in Prometheus, and prints the CPU time of each.
//!
//! `cargo build --release && cargo bench -p tests --bench rules -- [GROUPS]`, with `prometheus` on the `PATH`. Each group
//! has 25 rules over its own 100 series. The run fails if a node skips a turn or a rule fails.

use std::time::Duration;
use tests::certificates::save;
use tests::client::Client;
use tests::cluster::{Cluster, Settings};
use tests::peers::prometheus_with;
use tests::process::{Process, free_port};
use tests::random::now_ms;
use tests::until::until;
use tests::wire::{Series, v1};

const MINUTES: u32 = 2;

fn rules(groups: usize) -> String {
    let mut text = "groups:\n".to_owned();
    for group in 0..groups {
        text += &format!("- name: g{group}\n  rules:\n");
        for number in 0..5 {
            let selector = format!("requests_total{{job=\"j{group}\",path=\"p{number}\"}}");
            text += &format!(
                "  - {{record: 'job:rate{number}', expr: 'sum by (job) (rate({selector}[5m]))'}}\n\
                 \x20 - {{record: 'job:peak{number}', expr: 'max by (job) (irate({selector}[5m]))'}}\n\
                 \x20 - {{alert: Busy{number}, expr: 'rate({selector}[5m]) > 100', for: 5m}}\n\
                 \x20 - {{alert: Reset{number}, expr: 'resets({selector}[5m]) > 0', for: 5m}}\n\
                 \x20 - {{alert: Idle{number}, expr: 'job:rate{number}{{job=\"j{group}\"}} == 0', for: 5m}}\n"
            );
        }
    }
    text
}

/// Writes the samples of the whole run in advance, so that ingest does not count.
fn fill(client: &Client, groups: usize) {
    let first_ms = now_ms() - 300_000;
    for group in 0..groups {
        let series = (0..100).map(|number| {
            let (instance, job, path) =
                (format!("i{}", number / 5), format!("j{group}"), format!("p{}", number % 5));
            let series = Series::new(&[
                ("__name__", "requests_total"),
                ("instance", &instance),
                ("job", &job),
                ("path", &path),
            ]);
            (0..56).fold(series, |series, step| {
                series.sample(first_ms + step * 15_000, (step * (1 + number)) as f64)
            })
        });
        let body = v1::request(&series.collect::<Vec<_>>()).snappy();
        until("a write", Duration::from_secs(60), || match client.post_bytes("/api/v1/write", &body)? {
            (204, _) => Ok(()),
            (status, _) => Err(status.to_string()),
        });
    }
}

/// Returns the sum of a metric over all its labels and servers.
fn metric(clients: &[Client], name: &str) -> f64 {
    let texts: Vec<String> =
        clients.iter().map(|client| client.get("/metrics").expect("an answer").body).collect();
    let lines = texts.iter().flat_map(|text| text.lines()).filter(|line| line.starts_with(name));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Lets every group have its first turn, and then measures the next minutes.
fn measure(system: &str, processes: &[&Process], clients: &[Client], prefix: &str, skipped: &str) {
    let minutes =
        |count: u32| {
            let end_ms = now_ms() + 60_000 * i64::from(count);
            until("the time to pass", Duration::MAX, || {
                if now_ms() < end_ms { Err(String::new()) } else { Ok(()) }
            });
        };
    let cpu = || processes.iter().map(|process| process.cpu()).sum::<Duration>();
    let count = |name: &str| metric(clients, &format!("{prefix}_rule_{name}_total"));
    minutes(1);
    let before = (count("evaluations"), cpu());
    minutes(MINUTES);
    let (seconds, evaluations) = ((cpu() - before.1).as_secs_f64(), count("evaluations") - before.0);
    let (skipped, failures) = (count(skipped), count("evaluation_failures"));
    println!(
        "{system}: {evaluations} evaluations in {seconds:.2} CPU-s, {skipped} turns skipped, {failures} failures"
    );
    assert!(skipped == 0.0 && failures == 0.0);
}

fn main() {
    let groups = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(400);
    for nodes in [3, 1] {
        let dir = tempfile::tempdir().expect("a temporary folder can be made");
        let cluster = Cluster::start_with(dir.path(), nodes, &Settings::default());
        let clients = cluster.clients();
        fill(&clients[0], groups);
        clients[0].data("/api/v1/admin/rules", &[("files.bench", &rules(groups))]).expect("the rules load");
        let processes: Vec<_> = cluster.nodes.iter().filter_map(|node| node.process.as_ref()).collect();
        measure(&format!("Sarsen on {nodes}"), &processes, &clients, "sarsen", "turns_skipped");
    }
    let dir = tempfile::tempdir().expect("a temporary folder can be made");
    let config = format!("rule_files: [{}]", save(dir.path().join("rules.yml"), &rules(groups)));
    let peer = prometheus_with(dir.path(), free_port(), &config, &[]);
    fill(&peer.client, groups);
    measure(
        "Prometheus",
        &[&peer.process],
        std::slice::from_ref(&peer.client),
        "prometheus",
        "group_iterations_missed",
    );
}
