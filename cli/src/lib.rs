//! The subcommands that talk to a running node. They use only its HTTP API.

pub mod args;
mod autopilot;
mod backup;
mod bench;
mod check;
mod cluster;
mod cold;
mod consent;
mod csv;
mod deletion;
mod demo;
mod events;
mod gaps;
mod http;
pub mod import;
mod jobs;
mod loss;
pub mod names;
mod node_names;
mod ns;
mod operation;
pub mod output;
mod problems;
pub mod profile;
pub mod query;
mod relabel;
pub mod rules;
mod snapshot;
mod status;
pub mod table;
mod team;
mod tls;
pub mod tsdb;
mod usage;

use args::{InNamespace, JobsCommand, NsCommand, QueryCommand, Remote, TimeRangeArgs};
use clap::Subcommand;
use cluster::ClusterCommand;
use std::path::PathBuf;
use std::process::ExitCode;

/// The subcommands that talk to a running node.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Watch a cluster heal: start four nodes in a temporary folder, destroy one under load, and check every sample.
    Demo {
        /// Keep the cluster running afterwards, until Ctrl-C
        #[arg(long)]
        keep: bool,
    },
    /// Run PromQL queries, and list series and labels.
    #[command(subcommand)]
    Query(QueryCommand),
    /// Show whether the data is safe, all problems, and the status of the cluster and of one node.
    Status {
        /// Print only the verdict, and exit with its code: 0 safe, 3 as configured, 4 one node, 5 degraded, 6 read-only, 7 unavailable, 8 starting, 9 waiting. 1 means that the node gave no verdict
        #[arg(long, conflicts_with = "output")]
        check: bool,
        /// Show only the limits, use and problems of this namespace, as its team sees them
        #[arg(short, long, value_name = "NAME", conflicts_with = "check")]
        namespace: Option<String>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show the cluster's history: the acts of administrators, and joins, failures, jobs and verdicts since the node started.
    Events {
        /// Show only the acts of administrators
        #[arg(long)]
        acts: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show nodes and shard placement; add, drain, remove and replace nodes.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// List, watch, pause and cancel cluster jobs.
    #[command(subcommand)]
    Jobs(JobsCommand),
    /// Create and list namespaces, change their settings, and show their costs.
    #[command(subcommand)]
    Ns(NsCommand),
    /// Back up the cluster to a folder or an object store, and restore it.
    #[command(subcommand)]
    Backup(backup::Command),
    /// Move old blocks to a bucket or a folder, where queries still read them. See docs/operate/cold.md.
    #[command(subcommand)]
    Cold(cold::Command),
    /// Copy history from a server or from Prometheus's files to any remote write server, and compare it. See docs/start/migrate.md.
    Import(Box<import::Options>),
    /// Write generated metrics to any remote write server, measure it, and check the values. See docs/benchmarks.md.
    Bench(Box<bench::Options>),
    /// Take a snapshot of a running node's data. Blocks are hard-linked, so it takes seconds. See docs/operate/backup.md.
    Snapshot {
        /// A new directory on the node's machine [default: under snapshots/ in its data directory]
        #[arg(value_name = "DIR")]
        to: Option<PathBuf>,
        #[command(flatten)]
        remote: Remote,
    },
    /// List or delete the snapshots in a node's data directory.
    #[command(subcommand)]
    Snapshots(snapshot::Command),
    /// Delete the stored samples of matching series from all nodes. Later writes are not affected. Requires http_delete_series on the node.
    Delete {
        /// Selectors, such as 'up{job="node"}'
        #[arg(required = true, value_name = "SELECTOR")]
        selectors: Vec<String>,
        #[command(flatten)]
        between: TimeRangeArgs,
        #[command(flatten)]
        namespace: InNamespace,
        /// Count the matching samples without deleting them
        #[arg(long)]
        dry_run: bool,
        /// Confirm the deletion
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        remote: Remote,
    },
}

pub fn run(command: Command, services: &import::Services) -> anyhow::Result<ExitCode> {
    let outcome = match command {
        Command::Demo { keep } => demo::run(keep),
        Command::Query(command) => query::run(command),
        Command::Status { check: true, remote, .. } => return check::run(&remote.url),
        Command::Status { namespace: None, remote, .. } => status::run(&remote),
        Command::Status { namespace, remote, .. } => team::run(&remote, namespace),
        Command::Events { acts, remote } => events::run(&remote, acts),
        Command::Cluster(command) => cluster::run(command),
        Command::Jobs(command) => jobs::run(command),
        Command::Import(options) => import::run(&options, services),
        Command::Bench(options) => bench::run(&options),
        Command::Ns(command) => ns::run(command),
        Command::Backup(command) => backup::run(command),
        Command::Cold(command) => cold::run(command),
        Command::Snapshot { to, remote } => snapshot::run(&remote, to.as_deref()),
        Command::Snapshots(command) => snapshot::manage(command),
        Command::Delete { selectors, between, namespace, dry_run, yes, remote } => {
            deletion::run(&selectors, &between, &namespace, (dry_run, yes), &remote)
        }
    };
    outcome.map(|()| ExitCode::SUCCESS)
}
