//! `sarsen status`. The first line of output says whether the data is safe.

use crate::args::Remote;
use crate::output::{Output, print_json, read};
use crate::{cluster, http, problems, table, team};
use serde_json::Value;

/// Describes the use of the memory budget. Returns `None` for a node of a release without one.
fn budget(memory: &api::Memory) -> Option<String> {
    let used = table::bytes(memory.shares.iter().map(|share| share.used_bytes).sum());
    let share = |share: &api::MemoryShare| format!("{} {}", share.name, table::bytes(share.used_bytes));
    let shares = memory.shares.iter().map(share).collect::<Vec<_>>().join(", ");
    (memory.budget_bytes > 0).then(|| format!("{used} of {}: {shares}", table::bytes(memory.budget_bytes)))
}

fn summaries(api::SummaryDays { done, due, unflushed }: api::SummaryDays) -> String {
    match done + due + unflushed {
        0 => "none yet: a day is summarized after it has ended".to_owned(),
        total => format!(
            "{done} of {total} shard-days are done; {due} follow with the next merges, and {unflushed} after a flush from memory"
        ),
    }
}

pub fn run(remote: &Remote) -> anyhow::Result<()> {
    let mut data = match http::status(&remote.url, "/api/v1/status/node?cluster=true") {
        Err(error) if error.is::<http::Forbidden>() && team::is_bound(&remote.url) => {
            return team::run(remote, None);
        }
        data => data?,
    };
    let included = data.as_object_mut().and_then(|fields| fields.remove("clusterStatus"));
    let node: api::NodeStatus = read(&data)?;
    let cluster = match node.state {
        // A node that is starting or waiting to join has no cluster status yet.
        api::Phase::Starting | api::Phase::Waiting => None,
        _ if included.is_some() => included,
        // Older nodes do not include it.
        _ => Some(http::status(&remote.url, "/api/v1/status/cluster")?),
    };
    if remote.output == Output::Json {
        if let (Some(data), Some(Value::Object(cluster))) = (data.as_object_mut(), cluster) {
            data.extend(cluster);
        }
        return print_json(&data);
    }
    let cluster: Option<api::ClusterStatus> = cluster.as_ref().map(read).transpose()?;
    let problems = problems::of(&node, cluster.as_ref());
    match &cluster {
        Some(cluster) => cluster::print_summary(cluster, &problems)?,
        None => {
            println!("{}: {}", node.state.word().to_uppercase(), node.reason);
            println!("{}", problems::describe(&problems, &Default::default()));
        }
    }
    let durability = match node.durability.as_str() {
        "interval" => "interval (acknowledged before the fsync: a power cut can lose 200 ms)",
        _ => "fsync (acknowledged means durable)",
    };
    let mut rows = vec![
        ("state", format!("{} ({})", node.state.word(), node.reason)),
        ("version", node.version),
        ("uptime", table::seconds(node.uptime_seconds)),
        ("data", node.data_dir),
        ("retention", node.retention),
        ("durability", durability.to_string()),
        ("memory", table::bytes(node.resident_bytes.unwrap_or(0))),
    ];
    rows.extend(budget(&node.memory).map(|text| ("budget", text)));
    rows.extend(cluster.as_ref().and_then(cluster::ingest));
    rows.extend(cluster.iter().flat_map(cluster::healing));
    let backups =
        cluster.iter().map(|cluster| &cluster.backups).filter(|all| **all != api::Backups::default());
    rows.extend(backups.map(|backups| ("backup", crate::backup::last(backups))));
    rows.extend(
        cluster
            .iter()
            .flat_map(|cluster| &cluster.cold)
            .map(|tier| ("cold tier", crate::cold::summary(tier))),
    );
    if let Some(storage) = node.storage {
        let cold = match storage.cold_bytes {
            0 => String::new(),
            bytes => format!(" on this node, {} in the cold tier", table::bytes(bytes)),
        };
        let blocks = format!("{} ({}{cold})", storage.blocks, table::bytes(storage.block_bytes));
        rows.extend([
            ("series", format!("{} in memory", storage.series)),
            ("samples", format!("{} in memory, {} in blocks", storage.head_samples, storage.block_samples)),
            ("blocks", blocks),
            ("log", format!("{} segments", storage.wal_segments)),
        ]);
        rows.extend(storage.summary_days.map(|days| ("summaries", summaries(days))));
        rows.extend(storage.suspect.into_iter().map(|place| ("damaged", place)));
    }
    let rows = Vec::from_iter(rows.into_iter().map(|(key, value)| vec![key.to_string(), value]));
    Ok(table::print(&["NODE", &remote.url], &rows)?)
}
