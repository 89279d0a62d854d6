//! Benchmark of replacing a lost node whose samples are not in blocks yet.

use super::load::Load;
use super::server::{Server, cpu_s};
use super::{Bench, Table};
use anyhow::Result;
use serde_json::json;
use std::time::{Duration, Instant};

/// Twenty minutes.
const SCRAPES: u64 = 80;
const WAIT_MAX: Duration = Duration::from_secs(900);
const PAUSE: Duration = Duration::from_millis(500);

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    for system in bench.turns().filter(|system| system.is_sarsen()) {
        let mut add = |quantity: &str, figure| table.add(&format!("rebuild: {quantity}"), system, figure);
        let mut nodes = bench.start_cluster(system, 3, &["--limits-series-created-rate-max=10000000"])?;
        Load::until_now(bench.options.series, SCRAPES)?.write(&nodes[..1], 0..SCRAPES, &[])?;
        let ingest_s = cpu_s(&nodes)?;
        add("ingest on three nodes, CPU-s", ingest_s);

        let before_s = replace_last(bench, &mut nodes)?;
        let began = Instant::now();
        nodes[0].wait_until("become safe", WAIT_MAX, PAUSE, Server::is_safe)?;
        let rebuild_s = cpu_s(&nodes)? - before_s;
        add("s", began.elapsed().as_secs_f64());
        add("CPU-s of all nodes", rebuild_s);
        add("percent of the ingest", 100.0 * rebuild_s / ingest_s);
    }
    Ok(())
}

/// Kills the last of three nodes, and starts its replacement. Returns the CPU time of the new set of nodes until then.
pub fn replace_last(bench: &Bench<'_>, nodes: &mut Vec<Server>) -> Result<f64> {
    let lost = nodes.remove(2).cluster_port;
    let spare = bench.join("spare", nodes[0].system, 2, nodes.first(), &["--standby"])?;
    let address = |port: u16| format!("127.0.0.1:{port}");
    let body = json!({ "old": address(lost), "new": address(spare.cluster_port), "lost": true }).to_string();
    let replace = |node: &Server| node.request("POST", "/api/v1/admin/cluster/replace", "", body.as_bytes());
    nodes.push(spare);
    let before_s = cpu_s(nodes)?;
    // The request is refused until the old node counts as down.
    nodes[0].wait_until("replace", WAIT_MAX, PAUSE, |node| Ok(replace(node).is_ok()))?;
    Ok(before_s)
}
