//! Tests of `sarsen bench`.

use serde_json::Value;
use std::process::Command;
use tests::cluster::Cluster;
use tests::peers;
use tests::process::{Sarsen, binary, free_port};

/// A load of 20,000 samples in the past.
const HISTORY: &str = "--series 1000 --duration 5m --rate unlimited --churn 1m --batch 300";

/// Runs the command, asserts its exit code, and returns its report and its standard error.
pub fn bench(code: i32, url: &str, flags: &str) -> (Value, String) {
    let mut command = Command::new(binary());
    let output = command
        .env_clear()
        .args(["bench", "-o", "json", "--url", url])
        .args(flags.split(' '))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{errors}");
    (serde_json::from_slice(&output.stdout).unwrap_or_default(), errors)
}

#[test]
fn namespace_with_other_data_is_refused_unless_allowed() {
    let dir = tempfile::tempdir().unwrap();
    let node = Sarsen::start(dir.path());
    let url = node.client.base();
    // The node's own metrics and the series of earlier runs are not other data.
    for seed in [1, 1, 2] {
        assert_eq!(bench(0, url, &format!("{HISTORY} --seed {seed}")).0["compared"]["correct"], 20_000);
    }
    node.client.send("POST", "/api/v1/import/prometheus", &[], b"revenue 1 1500000000000\n").unwrap();
    let (_, errors) = bench(1, url, &format!("{HISTORY} --seed 3"));
    assert!(errors.contains("revenue") && errors.contains("--allow-other-data"), "{errors}");
    let runs = node.client.get("/api/v1/label/sarsen_bench/values").unwrap().json();
    assert_eq!(runs["data"].as_array().unwrap().len(), 2, "{runs}");
    bench(0, url, &format!("{HISTORY} --allow-other-data"));
}

#[test]
fn hidden_samples_fail_the_comparison() {
    let dir = tempfile::tempdir().unwrap();
    let node = Sarsen::start(dir.path());
    node.client.data("/api/v1/admin/namespaces", &[("thin.dedup_interval", "1m")]).unwrap();
    let (report, errors) = bench(1, node.client.base(), &format!("{HISTORY} -n thin --retry-for 1s"));
    assert!(report["compared"]["missing"].as_u64() > Some(5000), "{report}");
    assert!(errors.contains("lacks its sample"), "{errors}");
}

#[test]
fn writes_and_queries_avoid_a_dead_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 3);
    let urls = cluster.nodes.iter().map(|node| node.client.base()).collect::<Vec<_>>().join(",");
    cluster.nodes[2].kill();
    let (report, _) =
        bench(0, &urls, "--series 1000 --rate 2000 --duration 5s --query-every 10ms --allow-other-data");
    assert_eq!(report["compared"]["correct"], 10_000);
    assert!(report["retries"].as_u64() > Some(0) && report["seconds"].as_f64() > Some(1.0), "{report}");
    assert!(report["queries"]["one series"].is_object(), "{report}");
}

#[test]
fn silent_server_times_out_and_is_avoided() {
    let dir = tempfile::tempdir().unwrap();
    let node = Sarsen::start(dir.path());
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = format!("{}/ns/default/api/v1,http://{}", node.client.base(), silent.local_addr().unwrap());
    let flags = format!("{HISTORY} -n default --timeout 2s --connections 1 --allow-other-data");
    let (report, _) = bench(0, &urls, &flags);
    assert_eq!(report["compared"]["correct"], 20_000);
    assert!((1..20).contains(&report["retries"].as_u64().unwrap()), "{report}");
}

#[test]
#[ignore = "needs prometheus and victoria-metrics"]
fn other_servers_are_written_and_compared() {
    let dir = tempfile::tempdir().unwrap();
    for peer in
        [peers::prometheus_with(dir.path(), free_port(), "", &[]), peers::victoria_metrics(dir.path())]
    {
        assert_eq!(bench(0, peer.client.base(), HISTORY).0["compared"]["correct"], 20_000);
    }
}
