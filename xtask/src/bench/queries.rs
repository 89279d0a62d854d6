//! Compares the CPU time and latency of each `tsbench` query between this build and another, on any number of nodes.
//!
//! Both clusters run at once and take short turns, so that a change in the machine's speed affects both alike.

use super::Bench;
use super::blocks::{END_S, FLEET, SCRAPES};
use super::server::{Server, System};
use super::table::median;
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Approximate duration of one turn.
const TURN_MS: f64 = 50.0;
/// Number of turns of each build in a round.
const TURNS: usize = 7;

/// The cost of one query in a turn.
#[derive(Clone, Copy)]
struct Cost {
    cpu_ms: f64,
    latency_ms: f64,
}

/// By query, the costs of the baseline and of this build in adjacent turns.
type Pairs = BTreeMap<String, Vec<[Cost; 2]>>;

/// Returns a Markdown table with the median ratios of this build to the baseline.
pub fn measure(bench: &Bench<'_>) -> Result<String> {
    let mut pairs = Pairs::new();
    // Two processes of one build can differ by a tenth, so each round starts new ones.
    for round in 1..=bench.options.rounds {
        println!("queries: round {round} of {}", bench.options.rounds);
        compare(bench, &[store(bench, System::Baseline)?, store(bench, System::Sarsen)?], &mut pairs)?;
    }
    let mut table = "| query | baseline, CPU ms | CPU ratio | latency ratio |\n|---|--:|--:|--:|".to_owned();
    for (name, pairs) in pairs {
        let middle =
            |figure: fn(&[Cost; 2]) -> f64| median(pairs.iter().map(figure).collect()).unwrap_or(f64::NAN);
        let baseline = middle(|[old, _]| old.cpu_ms);
        let cpu = middle(|[old, new]| new.cpu_ms / old.cpu_ms);
        let latency = middle(|[old, new]| new.latency_ms / old.latency_ms);
        table += &format!("\n| {name} | {baseline:.2} | {cpu:.2} | {latency:.2} |");
    }
    Ok(table)
}

fn compare(bench: &Bench<'_>, [baseline, own]: &[Vec<Server>; 2], pairs: &mut Pairs) -> Result<()> {
    let all = bench.tsbench.query(&baseline[0], END_S, &["--repetitions", "3"])?;
    for name in all.0["queries"].as_object().context("tsbench ran no queries")?.keys() {
        let latency = format!("/queries/{name}/latency_ms/p50");
        let repetitions = (TURN_MS / all.figure(&latency)?).ceil();
        let flags = ["--only", name, "--repetitions", &repetitions.to_string(), "--param", "nocache=1"];
        let turn = |nodes: &[Server]| -> Result<Cost> {
            let cpu_s = || nodes.iter().map(Server::cpu_s).sum::<Result<f64>>();
            let before_s = cpu_s()?;
            let latency_ms = bench.tsbench.query(&nodes[0], END_S, &flags)?.figure(&latency)?;
            // tsbench runs the query once more than it repeats it.
            Ok(Cost { cpu_ms: 1e3 * (cpu_s()? - before_s) / (repetitions + 1.0), latency_ms })
        };
        for number in 0..TURNS {
            // Neither build is always first.
            let early = number.is_multiple_of(2).then(|| turn(own)).transpose()?;
            pairs
                .entry(name.clone())
                .or_default()
                .push([turn(baseline)?, early.map_or_else(|| turn(own), Ok)?]);
        }
    }
    Ok(())
}

/// Starts a cluster and writes the samples to it.
fn store(bench: &Bench<'_>, system: System) -> Result<Vec<Server>> {
    let mut nodes: Vec<Server> = Vec::new();
    for index in 0..bench.options.nodes.get() {
        let mut flags = vec![format!("--zone=z{}", index % 3), "--join-token=benchmark".to_owned()];
        flags.extend(nodes.first().map(|first| format!("--join=127.0.0.1:{}", first.cluster_port)));
        nodes.push(bench.start_with(&format!("queries-{index}"), system, &flags)?);
    }
    if nodes.len() > 1 {
        nodes[0].wait_until("become safe", Duration::from_secs(300), Duration::from_secs(1), |node| {
            let status: Value = serde_json::from_str(&node.call("GET", "/api/v1/status/cluster")?)?;
            Ok(status["data"]["safety"] == "safe" && status["data"]["shards"]["moving"] == 0)
        })?;
    }
    bench.tsbench.write(&nodes[0], FLEET, 0..SCRAPES)?;
    // A snapshot flushes the samples to blocks.
    nodes.iter().try_for_each(|node| node.call("POST", "/api/v1/admin/tsdb/snapshot").map(drop))?;
    Ok(nodes)
}
