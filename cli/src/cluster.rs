//! `sarsen cluster …`: shows nodes and shard placement, and starts cluster operations.

use crate::args::{AutopilotCommand, JobOptions, NodeJob, Remote};
use crate::node_names::{fetch, short_names, shorten_ids};
use crate::output::{Output, print_json, read};
use crate::{autopilot, http, jobs, operation, table};
use api::{ClusterStatus, OperationRequest};
use clap::Subcommand;
use common::time::print_duration_ms;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Create a cluster on a node that is waiting to join one (--join).
    Create(Remote),
    /// List the nodes.
    Nodes(Remote),
    /// List the nodes that hold each shard.
    Placement(Remote),
    /// List the under-replicated and unavailable shards.
    Shards {
        /// List healthy shards too
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Move a share of the shard copies to a node.
    Add(NodeJob),
    /// Move all copies off a node. It stays a member, and `add` fills it again.
    Drain(NodeJob),
    /// Declare an unreachable node lost and rebuild its copies on other nodes now. It may return later.
    Heal(NodeJob),
    /// Drain a node and then remove it permanently.
    Remove {
        /// The node's id, a unique prefix of the id, its address, or its host
        #[arg(value_name = "NODE")]
        node: String,
        /// The node will never return: remove it now and rebuild its copies from other nodes
        #[arg(long)]
        lost: bool,
        #[command(flatten)]
        options: JobOptions,
    },
    /// Move a node's copies to a new node, and remove the old one permanently.
    Replace {
        /// The node to remove, by id or address
        #[arg(value_name = "OLD")]
        old: String,
        /// The replacement, which must already have joined
        #[arg(value_name = "NEW")]
        new: String,
        /// The old node will never return: remove it now and rebuild its copies from other nodes
        #[arg(long)]
        lost: bool,
        #[command(flatten)]
        options: JobOptions,
    },
    /// List the times in which damaged disks may have lost samples, and give those samples up.
    AcceptGaps(crate::gaps::AcceptGaps),
    /// Continue without nodes whose disks are gone for good, although shards have lost their majority.
    AcceptLoss(crate::loss::AcceptLoss),
    /// Redistribute copies according to the nodes' failure domains and capacities.
    Rebalance {
        #[command(flatten)]
        options: JobOptions,
    },
    /// Show, pause or resume the automatic healing of lost nodes.
    #[command(subcommand)]
    Autopilot(AutopilotCommand),
    /// Change the number of copies of each shard.
    ReplicationFactor {
        /// Copies of each shard
        #[arg(value_name = "N")]
        factor: u8,
        #[command(flatten)]
        options: JobOptions,
    },
}

pub fn run(command: ClusterCommand) -> anyhow::Result<()> {
    let about = |node| OperationRequest { node: Some(node), ..Default::default() };
    match command {
        ClusterCommand::Create(remote) => create(&remote),
        ClusterCommand::Nodes(remote) => nodes(&remote),
        ClusterCommand::Placement(remote) => placement(&remote),
        ClusterCommand::Shards { all, remote } => shards(&remote, all),
        ClusterCommand::Add(NodeJob { node, options }) => operation::run("add", about(node), &options),
        ClusterCommand::Drain(NodeJob { node, options }) => operation::run("drain", about(node), &options),
        ClusterCommand::Heal(NodeJob { node, options }) => operation::run("heal", about(node), &options),
        ClusterCommand::Remove { node, lost, options } => {
            operation::run("remove", OperationRequest { lost, ..about(node) }, &options)
        }
        ClusterCommand::Replace { old, new, lost, options } => {
            let request = OperationRequest { old: Some(old), new: Some(new), lost, ..Default::default() };
            operation::run("replace", request, &options)
        }
        ClusterCommand::AcceptGaps(args) => crate::gaps::run(&args),
        ClusterCommand::AcceptLoss(args) => crate::loss::run(&args),
        ClusterCommand::Rebalance { options } => {
            operation::run("rebalance", OperationRequest::default(), &options)
        }
        ClusterCommand::Autopilot(command) => autopilot::run(&command),
        ClusterCommand::ReplicationFactor { factor, options } => {
            let request = OperationRequest { factor: Some(factor), ..Default::default() };
            operation::run("replication-factor", request, &options)
        }
    }
}

/// Returns the word that begins the status, such as `SAFE`.
pub fn verdict(cluster: &ClusterStatus) -> String {
    // Older nodes do not send a title.
    if cluster.title.is_empty() { cluster.safety.word() } else { &cluster.title }.to_uppercase()
}

/// Returns the explanation of the verdict, with the nodes' short names.
pub fn summary(cluster: &ClusterStatus) -> String {
    shorten_ids(&cluster.summary, &short_names(cluster))
}

/// Prints whether the data is safe, followed by the problems, the nodes and any work in progress.
pub fn print_summary(cluster: &ClusterStatus, problems: &[api::Problem]) -> anyhow::Result<()> {
    println!("{}: {}", verdict(cluster), summary(cluster));
    println!("{}", crate::problems::describe(problems, &short_names(cluster)));
    print_nodes(cluster)?;
    for (name, why) in reasons(cluster) {
        println!("node {name} {why}");
    }
    for line in snapshots(cluster) {
        println!("{line}");
    }
    if let Some(headroom) = cluster.headroom.as_ref().filter(|_| cluster.nodes.len() > 1) {
        println!("headroom: {}", headroom.summary);
    }
    cluster.advice.iter().for_each(|advice| println!("advice: {advice}"));
    println!();
    let work = work(cluster);
    if !work.is_empty() {
        println!("{work}");
    }
    Ok(())
}

/// Returns a line for each node that has snapshots.
fn snapshots(cluster: &ClusterStatus) -> Vec<String> {
    let names = short_names(cluster);
    let of = |node: &api::Member| {
        let totals = crate::snapshot::totals(node.snapshots.filter(|all| all.count > 0)?);
        let name = &names[&node.id];
        Some(format!(
            "node {name} has {totals}; see `sarsen snapshots list` with the `--url` of {}",
            node.http_address
        ))
    };
    cluster.nodes.iter().filter_map(of).collect()
}

/// Returns the short name and explanation of each node whose state has an explanation.
fn reasons(cluster: &ClusterStatus) -> Vec<(String, String)> {
    let names = short_names(cluster);
    let why = |node: &api::Member| Some((names[&node.id].clone(), shorten_ids(node.why.as_ref()?, &names)));
    cluster.nodes.iter().filter_map(why).collect()
}

/// Formats the active jobs, the remaining copies and anything that blocks them. Empty if the cluster is idle.
fn work(cluster: &ClusterStatus) -> String {
    let names = short_names(cluster);
    let active: Vec<api::Job> = cluster.jobs.iter().filter(|job| job.state.is_active()).cloned().collect();
    let mut out = if active.is_empty() { String::new() } else { jobs::render(&active, &names) };
    let moves = &cluster.moves;
    if moves.copies > 0 {
        let (copies, copy) = (moves.copies, if moves.copies == 1 { "copy" } else { "copies" });
        out.push_str(&format!("{copies} {copy} to be made, {}", table::bytes(moves.bytes)));
        if let Some(rate) = moves.bytes_per_second {
            out.push_str(&format!(" at {}/s", table::bytes(rate)));
        }
        if let Some(eta) = moves.eta_s.filter(|_| cluster.waits_for.is_empty()) {
            out.push_str(&format!(", done in about {}", table::seconds(eta)));
        }
        out.push('\n');
    }
    let is_shown = |why: &String| active.iter().any(|job| job.waits_for.as_ref() == Some(why));
    for why in cluster.waits_for.iter().filter(|why| !is_shown(why)) {
        out.push_str(&format!("waits: {}\n", shorten_ids(why, &names)));
    }
    for why in autopilot::inactive_reasons(&cluster.autopilot) {
        out.push_str(&format!("autopilot: {}\n", shorten_ids(&why, &names)));
    }
    out
}

/// Returns the status row for the rate of samples. `None` if no node reports one.
pub fn ingest(cluster: &ClusterStatus) -> Option<(&'static str, String)> {
    let all = cluster.nodes.iter().filter_map(|node| node.samples_per_second).reduce(u64::saturating_add)?;
    let own =
        cluster.nodes.iter().find(|node| node.id == cluster.me).and_then(|node| node.samples_per_second);
    let own = own
        .filter(|_| cluster.nodes.len() > 1)
        .map(|own| format!(" in the cluster, {own} through this node"));
    Some(("ingest", format!("{all} samples/s{}", own.unwrap_or_default())))
}

/// Returns the status rows for this node's repair, hints and damage. Empty for a single-node cluster.
pub fn healing(cluster: &ClusterStatus) -> Vec<(&'static str, String)> {
    if cluster.nodes.len() < 2 {
        return Vec::new();
    }
    let repair = &cluster.repair;
    let due = repair.running + repair.waiting;
    let progress = match (due, repair.eta_ms) {
        (0, _) => "all copies were compared".to_string(),
        (due, 0) => format!("{} due", table::counted(due, "comparison", "comparisons")),
        (due, eta_ms) => format!(
            "{} due, done in about {}",
            table::counted(due, "comparison", "comparisons"),
            print_duration_ms(i64::try_from(eta_ms).unwrap_or(i64::MAX))
        ),
    };
    let differ = match repair.divergent_now {
        0 => "no window differs".to_string(),
        count => {
            format!("{} when last compared", table::counted(count, "window differed", "windows differed"))
        }
    };
    let fetched = format!(
        "{} fetched ({})",
        table::counted(repair.rows_fetched, "sample", "samples"),
        table::bytes(repair.bytes_fetched)
    );
    let hints = &cluster.hints;
    let names = short_names(cluster);
    let waiting: Vec<String> = hints
        .nodes
        .iter()
        .map(|node| {
            let id = &node.id;
            let name = names.get(id).unwrap_or(id);
            format!("{} for {name}", table::bytes(node.bytes))
        })
        .collect();
    let waiting = if waiting.is_empty() { "none pending".to_string() } else { waiting.join(", ") };
    let dropped = match hints.dropped {
        0 => String::new(),
        count => format!("; {count} dropped and left to repair"),
    };
    let shards: BTreeSet<u16> = cluster.damage.iter().map(|damage| damage.shard).collect();
    let damaged = table::counted(shards.len() as u64, "shard of this node", "shards of this node");
    let damage = match shards.len() {
        0 => "none".to_string(),
        _ if cluster.gaps.is_empty() => format!("in {damaged}; reads use other copies until it is repaired"),
        _ => format!("in {damaged}"),
    };
    vec![
        ("repair", format!("{progress}; {differ}; {fetched}")),
        ("hints", format!("{waiting}; {} replayed{dropped}", hints.replayed)),
        ("damage", damage),
    ]
}

fn create(remote: &Remote) -> anyhow::Result<()> {
    let made = http::send("POST", &remote.url, "/api/v1/admin/cluster/create", &[], None)?;
    if remote.output == Output::Json {
        return print_json(&made);
    }
    let made: api::Created = read(&made)?;
    println!(
        "node {} created cluster {}; other waiting nodes join it automatically",
        made.node,
        made.cluster.unwrap_or_default()
    );
    Ok(())
}

fn nodes(remote: &Remote) -> anyhow::Result<()> {
    let cluster = http::get(&remote.url, "/api/v1/status/cluster", &[])?;
    match remote.output {
        Output::Json => print_json(&cluster["nodes"]),
        Output::Table => print_nodes(&read(&cluster)?),
    }
}

fn print_nodes(cluster: &ClusterStatus) -> anyhow::Result<()> {
    let names = short_names(cluster);
    let row = |node: &api::Member| {
        let name = &names[&node.id];
        let is_leader = cluster.leader.as_ref() == Some(&node.id);
        let mut roles = Vec::new();
        for (is, role) in
            [(node.id == cluster.me, "asked"), (is_leader, "leader"), (node.voter && !is_leader, "voter")]
        {
            roles.extend(is.then_some(role));
        }
        vec![
            name.clone(),
            state(node),
            Some(node.zone.as_str()).filter(|zone| !zone.is_empty()).unwrap_or("-").to_string(),
            node.address.clone(),
            node.http_address.clone(),
            node.shards.to_string(),
            node.data_bytes.map_or("-".to_owned(), table::bytes),
            node.disk.as_ref().map_or("-".to_owned(), disk),
            fullness(&node.fullness),
            roles.join(", "),
        ]
    };
    // Group the nodes by failure domain.
    let mut nodes: Vec<&api::Member> = cluster.nodes.iter().collect();
    nodes.sort_by_key(|node| (&node.zone, &node.address));
    let rows: Vec<Vec<String>> = nodes.into_iter().map(row).collect();
    Ok(table::print(
        &["NODE", "STATE", "ZONE", "ADDRESS", "HTTP", "SHARDS", "DATA", "DISK FREE", "FULL", "ROLE"],
        &rows,
    )?)
}

/// Formats a node's state. A node that does not respond is shown with the time since which it has been silent.
fn state(node: &api::Member) -> String {
    match node.down_since_ms {
        Some(ms) => format!("{} since {}", node.state, table::time(ms)),
        None if node.empty => "empty".to_owned(),
        None => node.state.clone(),
    }
}

/// Formats the share of the resource that is nearest to its limit.
fn fullness(&api::Fullness { disk, series }: &api::Fullness) -> String {
    let shares = [disk.zip(Some("disk")), series.zip(Some("series"))];
    let nearest = shares.into_iter().flatten().max_by(|a, b| a.0.total_cmp(&b.0));
    nearest.map_or("-".to_owned(), |(share, resource)| format!("{:.0}% {resource}", 100.0 * share))
}

fn disk(disk: &api::Disk) -> String {
    // A node that takes no writes reports no free space.
    let free = if disk.free_bytes == 0 { "none usable".to_owned() } else { table::bytes(disk.free_bytes) };
    format!("{free} of {}", table::bytes(disk.total_bytes))
}

fn placement(remote: &Remote) -> anyhow::Result<()> {
    let placement = http::get(&remote.url, "/api/v1/status/placement", &[])?;
    if remote.output == Output::Json {
        return print_json(&placement);
    }
    let names = marked_names(&fetch(remote)?);
    let placement: api::Placement = read(&placement)?;
    println!("epoch {}, {} copies wanted\n", placement.epoch, placement.replication_factor);
    let rows: Vec<Vec<String>> =
        placement.shards.iter().map(|shard| vec![shard.shard.to_string(), replicas(shard, &names)]).collect();
    Ok(table::print(&["SHARD", "NODES"], &rows)?)
}

fn shards(remote: &Remote, all: bool) -> anyhow::Result<()> {
    let data = http::get(&remote.url, "/api/v1/status/placement", &[])?;
    let placement: api::Placement = read(&data)?;
    let shown = placement.shards.iter().filter(|shard| all || shard.state != api::ShardState::Ok);
    if remote.output == Output::Json {
        let shards = shown.map(|shard| data["shards"][usize::from(shard.shard)].clone());
        return print_json(&shards.collect());
    }
    let names = marked_names(&fetch(remote)?);
    let rows: Vec<Vec<String>> = shown
        .map(|shard| {
            vec![
                shard.shard.to_string(),
                shard.state.word().replace('_', "-"),
                format!("{} of {}", shard.live, placement.replication_factor),
                shard.need.to_string(),
                replicas(shard, &names),
            ]
        })
        .collect();
    if rows.is_empty() {
        println!("every shard has its {} copies", placement.replication_factor);
        return Ok(());
    }
    Ok(table::print(&["SHARD", "STATE", "COPIES", "NEEDS", "NODES"], &rows)?)
}

/// Formats the nodes that hold a shard, adding the state of each replica that is not `Available`.
fn replicas(shard: &api::PlacedShard, names: &BTreeMap<String, String>) -> String {
    let replica = |replica: &api::Replica| {
        let id = &replica.node;
        let name = names.get(id).unwrap_or(id);
        match replica.state {
            api::ReplicaState::Available => name.to_string(),
            state => format!("{name} ({})", state.word()),
        }
    };
    shard.replicas.iter().map(replica).collect::<Vec<_>>().join("  ")
}

/// Like [`short_names`], but adds the most severe problem of each node that has one.
fn marked_names(cluster: &ClusterStatus) -> BTreeMap<String, String> {
    let mut names = short_names(cluster);
    for node in &cluster.nodes {
        if let Some((name, problem)) = names.get_mut(&node.id).zip(node.problems.first()) {
            *name += &format!(" ({})", problem.replace('_', " "));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Builds a cluster status from `fields` plus the required fields.
    fn status(fields: &Value) -> ClusterStatus {
        let mut all = json!({ "cluster": "c", "epoch": 1, "replication_factor": 3 });
        all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        read(&all).unwrap()
    }

    #[test]
    fn names_are_as_short_as_they_can_be_told_apart() {
        let of = |ids: &[&str]| {
            let nodes: Vec<Value> = ids.iter().map(|id| json!({ "id": id })).collect();
            short_names(&status(&json!({ "nodes": nodes }))).into_values().collect::<Vec<_>>()
        };
        assert_eq!(of(&["0123456789abcdef", "fedcba9876543210"]), ["01234567", "fedcba98"]);
        assert_eq!(of(&["0123456789abcdef", "0123456789abcdff"]), ["0123456789abcde", "0123456789abcdf"]);
        assert_eq!(of(&["1"]), ["1"]);
    }

    #[test]
    fn an_emptied_node_is_empty_and_a_dead_node_has_a_time() {
        let of = |node: Value| state(&read(&node).unwrap());
        assert_eq!(of(json!({ "state": "draining" })), "draining");
        assert_eq!(of(json!({ "state": "draining", "empty": true })), "empty");
        assert_eq!(
            of(json!({ "state": "down", "down_since_ms": 61_500 })),
            "down since 1970-01-01T00:01:01Z"
        );
    }

    #[test]
    fn fullness_names_the_resource_that_is_nearest_to_its_limit() {
        let of = |disk, series| fullness(&api::Fullness { disk, series });
        assert_eq!(of(Some(0.79), Some(0.81)), "81% series");
        assert_eq!(of(Some(0.79), Some(0.6)), "79% disk");
        assert_eq!(of(None, Some(0.6)), "60% series");
        assert_eq!(of(None, None), "-");
    }

    #[test]
    fn repair_hints_and_damage_are_told_in_a_line_each() {
        let told = |cluster: &Value| -> Vec<String> {
            healing(&status(cluster)).into_iter().map(|(key, text)| format!("{key}: {text}")).collect()
        };
        assert_eq!(told(&json!({ "nodes": [{ "id": "1" }] })), [""; 0]);
        let nodes = json!([{ "id": "0123456789abcdef" }, { "id": "fedcba9876543210" }]);
        assert_eq!(
            told(&json!({ "nodes": nodes, "repair": {}, "hints": {}, "damage": [] })),
            [
                "repair: all copies were compared; no window differs; 0 samples fetched (0 B)",
                "hints: none pending; 0 replayed",
                "damage: none"
            ]
        );
        let busy = json!({
            "nodes": nodes,
            "repair": { "running": 1, "waiting": 2, "eta_ms": 90_000, "divergent_now": 1, "rows_fetched": 7, "bytes_fetched": 2048 },
            "hints": { "nodes": [{ "id": "fedcba9876543210", "bytes": 1536 }], "replayed": 3, "dropped": 2 },
            "damage": [{ "shard": 4 }, { "shard": 4 }],
        });
        assert_eq!(
            told(&busy),
            [
                "repair: 3 comparisons due, done in about 1m30s; 1 window differed when last compared; 7 samples fetched (2.0 KiB)",
                "hints: 1.5 KiB for fedcba98; 3 replayed; 2 dropped and left to repair",
                "damage: in 1 shard of this node; reads use other copies until it is repaired"
            ]
        );
    }

    #[test]
    fn work_and_what_it_waits_for_is_told_and_nothing_where_there_is_none() {
        let nodes = json!([{ "id": "0123456789abcdef" }, { "id": "fedcba9876543210" }]);
        let idle = json!({ "nodes": nodes, "jobs": [{ "id": 1, "state": "done" }], "moves": { "copies": 0 }, "waits_for": [] });
        assert_eq!(work(&status(&idle)), "");
        let busy = json!({
            "nodes": nodes,
            "jobs": [{ "id": 1, "state": "done" }, {
                "id": 2, "what": "drain fedcba9876543210", "state": "running", "phase": "copying", "percent": 12.5, "copies": 8, "copies_left": 7,
                "bytes": 4096, "bytes_left": 3584, "created_ms": 0, "by": "ada",
            }],
            "moves": { "copies": 9, "bytes": 4608, "bytes_per_second": 512, "eta_s": 9 },
            "waits_for": ["2 copies wait for node 0123456789abcdef, which is down"],
            "autopilot": { "paused": false, "lease": null, "held": "node fedcba9876543210 still hears node 0123456789abcdef" },
        });
        insta::assert_snapshot!(work(&status(&busy)), @r"
        JOB  WHAT            PHASE    DONE  COPIES  BYTES             RATE  LEFT  SINCE                 BY
          2  drain fedcba98  copying  12 %  1 of 8  512 B of 4.0 KiB  -     -     1970-01-01T00:00:00Z  ada
        9 copies to be made, 4.5 KiB at 512 B/s
        waits: 2 copies wait for node 01234567, which is down
        autopilot: a node has been away or sick for longer than node_loss_grace, and its copies are not made elsewhere: node fedcba98 still hears node 01234567
        ");
    }

    #[test]
    fn ingest_rate_is_summed_and_nodes_with_a_problem_are_marked() {
        let nodes = json!([
            { "id": "a", "samples_per_second": 5 },
            { "id": "b", "samples_per_second": 7, "problems": ["slow_disk", "damaged"] },
        ]);
        let cluster = status(&json!({ "me": "a", "nodes": nodes }));
        assert_eq!(ingest(&cluster).unwrap().1, "12 samples/s in the cluster, 5 through this node");
        assert_eq!(marked_names(&cluster).into_values().collect::<Vec<_>>(), ["a", "b (slow disk)"]);
    }

    #[test]
    fn what_is_special_about_a_copy_is_said() {
        let shard = json!({ "replicas": [{ "node": "a", "state": "available" }, { "node": "b", "state": "leaving" }] });
        let shard = read(&shard).unwrap();
        assert_eq!(replicas(&shard, &BTreeMap::from([("a".to_string(), "A".to_string())])), "A  b (leaving)");
    }
}
