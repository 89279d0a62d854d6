//! Compares the CPU time and latency of each query between this build and another, on any number of nodes.
//!
//! Both clusters run at once and take short turns, so that a change in the machine's speed affects both alike.

use super::Bench;
use super::blocks::{END_S, LOAD, SCRAPES};
use super::load::Cost;
use super::server::{Server, System};
use super::table::median;
use anyhow::Result;
use fleet::QUERIES;
use std::collections::BTreeMap;

/// Approximate duration of one turn.
const TURN_MS: f64 = 50.0;
/// Number of turns of each build in a round.
const TURNS: usize = 7;

/// By query, the costs of the baseline and of this build in adjacent turns.
type Pairs = BTreeMap<String, Vec<[Cost; 2]>>;

/// Returns a Markdown table with the median ratios of this build to the baseline.
pub fn measure(bench: &Bench<'_>) -> Result<String> {
    let mut pairs = Pairs::new();
    // Two processes of one build can differ by a tenth, so each round starts new ones.
    for round in 1..=bench.options.rounds {
        println!("queries: round {round} of {}", bench.options.rounds);
        for size in &bench.options.nodes {
            compare(
                &store(bench, System::Baseline, size.get())?,
                &store(bench, System::Sarsen, size.get())?,
                &mut pairs,
            )?;
        }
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

fn compare(baseline: &[Server], own: &[Server], pairs: &mut Pairs) -> Result<()> {
    for query in &QUERIES {
        let name = format!("{} nodes: {}", own.len(), query.name);
        let times = (TURN_MS / LOAD.ask(baseline, query, END_S, 3)?.latency_ms).ceil() as u32;
        let turn = |nodes| LOAD.ask(nodes, query, END_S, times);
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
fn store(bench: &Bench<'_>, system: System, size: usize) -> Result<Vec<Server>> {
    let nodes = bench.start_cluster(system, size, &[])?;
    LOAD.write(&nodes, 0..SCRAPES, &[])?;
    // A snapshot flushes the samples to blocks.
    nodes.iter().try_for_each(|node| node.call("POST", "/api/v1/admin/tsdb/snapshot").map(drop))?;
    Ok(nodes)
}
