//! Command-line arguments. clap prints the doc comments in this file as help text.

use crate::{Output, profile};
use clap::{Args, Subcommand};
use std::path::PathBuf;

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
    /// Show whether the data is safe, and the status of the cluster and of one node.
    Status {
        /// Print only the verdict, and exit with its code: 0 safe, 3 as configured, 4 one node, 5 degraded, 6 read-only, 7 unavailable, 8 starting, 9 waiting. 1 means that the node gave no verdict
        #[arg(long, conflicts_with = "output")]
        check: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show the cluster's history since the node started: joins, failures, leader changes, jobs and verdicts.
    Events(Remote),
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
    Backup(crate::backup::Command),
    /// Copy history from a server with remote read, or from VictoriaMetrics, and compare the counts. See docs/start/migrate.md.
    Import(Box<crate::import::Options>),
    /// Write generated metrics to any remote write server, measure it, and check the values. See docs/benchmarks.md.
    Bench(Box<crate::bench::Options>),
    /// Take a snapshot of a running node's data. Blocks are hard-linked, so it takes seconds. See docs/operate/backup.md.
    Snapshot {
        /// A new directory on the node's machine [default: under snapshots/ in its data directory]
        #[arg(value_name = "DIR")]
        to: Option<PathBuf>,
        #[command(flatten)]
        remote: Remote,
    },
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

/// The node to connect to, and the output format.
#[derive(Debug, Args)]
pub struct Remote {
    /// Address of the node [env: SARSEN_URL]
    #[arg(long, default_value = profile::url(), value_name = "URL")]
    pub url: String,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

/// The namespace whose series a command addresses.
#[derive(Debug, Args)]
pub struct InNamespace {
    /// The namespace [default: the only one of the credentials, or `default`]
    #[arg(short, long, value_name = "NAME", env = NAMESPACE_VARIABLE)]
    pub namespace: Option<String>,
}

const NAMESPACE_VARIABLE: &str = "SARSEN_NAMESPACE";

impl InNamespace {
    pub(crate) fn from_environment() -> InNamespace {
        InNamespace { namespace: std::env::var(NAMESPACE_VARIABLE).ok() }
    }

    /// Returns the namespace of a command that removes something. An empty variable chooses none, and an empty flag fails.
    pub(crate) fn chosen(&self) -> anyhow::Result<Option<&str>> {
        let is_empty = |one: &InNamespace| one.namespace.as_deref() == Some("");
        anyhow::ensure!(
            !is_empty(self) || is_empty(&InNamespace::from_environment()),
            "--namespace is empty; name one, such as `default`"
        );
        if is_empty(self) {
            eprintln!("warning: {NAMESPACE_VARIABLE} is empty, so it selects no namespace");
        }
        Ok(self.namespace.as_deref().filter(|name| !name.is_empty()))
    }

    /// Like [`InNamespace::path`], for a route that removes something.
    pub(crate) fn checked_path(&self, route: &str) -> anyhow::Result<String> {
        self.chosen().map(|_| self.path(route))
    }

    /// Returns the path of `route` in the namespace.
    pub(crate) fn path(&self, route: &str) -> String {
        match self.namespace.as_deref() {
            None | Some("") => route.to_owned(),
            Some(name) => format!("/ns/{}{route}", crate::http::encode(name)),
        }
    }
}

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

#[derive(Debug, Subcommand)]
pub enum AutopilotCommand {
    /// Show whether the autopilot is active, or why it is not.
    Status(Remote),
    /// Stop declaring nodes lost, for example before network maintenance. Healing that has started continues.
    Pause(Remote),
    /// Resume declaring unreachable nodes lost.
    Resume(Remote),
}

#[derive(Debug, Args)]
pub struct NodeJob {
    /// The node's id, a unique prefix of the id, its address, or its host
    #[arg(value_name = "NODE")]
    pub node: String,
    #[command(flatten)]
    pub options: JobOptions,
}

/// Options of a cluster operation.
#[derive(Debug, Args)]
pub struct JobOptions {
    /// Show the plan without applying it: each move with its reason, size and live copies
    #[arg(long)]
    pub dry_run: bool,
    /// Do not wait for the job. By default, a terminal shows its progress, and Ctrl-C leaves it running
    #[arg(long)]
    pub detach: bool,
    #[command(flatten)]
    pub remote: Remote,
}

#[derive(Debug, Subcommand)]
pub enum JobsCommand {
    /// List active and recently finished jobs.
    List(Remote),
    /// Show a job's progress until it ends. Exit code 1 if it failed or was cancelled.
    Watch(JobArgs),
    /// Pause a job. Moves in progress finish, and no new ones start.
    Pause(JobArgs),
    /// Resume a paused job.
    Resume(JobArgs),
    /// Cancel a job and undo it where possible: a draining node accepts copies again.
    Cancel(JobArgs),
    /// Limit the rate at which each node copies data, across all jobs.
    Throttle {
        /// Bytes per second, such as 32MiB, or `default` for each node's own limit
        #[arg(value_name = "RATE")]
        rate: String,
        #[command(flatten)]
        remote: Remote,
    },
}

#[derive(Debug, Args)]
pub struct JobArgs {
    /// Job id, as shown by `sarsen jobs list`
    #[arg(value_name = "ID")]
    pub id: u64,
    #[command(flatten)]
    pub remote: Remote,
}

#[derive(Debug, Subcommand)]
pub enum NsCommand {
    /// List the namespaces and their settings.
    List(Remote),
    /// Print the settings as a file for `apply -f`.
    Export {
        /// The namespace [default: all]
        name: Option<String>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Change the given settings, keep the others, and show the changes. A new namespace starts as a copy of `default`, without series.
    Apply {
        /// The namespace [default: SARSEN_NAMESPACE, or default]
        #[arg(required_unless_present = "file")]
        name: Option<String>,
        /// Settings to change, such as retention=30d. `sarsen ns export default` prints all of them
        #[arg(value_name = "SETTING=VALUE", requires = "name")]
        settings: Vec<String>,
        /// YAML file with settings by namespace
        #[arg(short, long, value_name = "FILE", conflicts_with = "name")]
        file: Option<PathBuf>,
        /// Show the changes without applying them
        #[arg(long)]
        dry_run: bool,
        /// Confirm a change that hides samples or summaries
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Delete expired samples and summaries from all nodes now, instead of after `retention_grace`.
    Purge {
        /// The namespace [default: all]
        #[arg(short, long, value_name = "NAME", env = NAMESPACE_VARIABLE)]
        namespace: Option<String>,
        /// Show the data without deleting it
        #[arg(long)]
        dry_run: bool,
        /// Confirm the deletion
        #[arg(long)]
        yes: bool,
        /// Trust the nodes' clocks, even if other evidence contradicts them
        #[arg(long)]
        trust_clock: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show the costs of all namespaces, or of the metrics and labels of one.
    Usage {
        /// The namespace
        name: Option<String>,
        /// Number of rows in each list of a namespace
        #[arg(long, default_value_t = 10, requires = "name")]
        limit: usize,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show or set the meaning of the header X-Scope-OrgID.
    Tenancy {
        /// `off` ignores it. With `known`, it names an existing namespace. With `auto`, a write creates the namespace
        #[arg(value_parser = ["off", "known", "auto"])]
        mode: Option<String>,
        /// Confirm that `off` merges the tenants into `default`
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Delete a namespace with its samples.
    Delete {
        /// The namespace
        name: String,
        /// Confirm the deletion of a namespace that has data or rules
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        remote: Remote,
    },
}

/// Times of a lookup or query: `now`, `now-1h30m`, RFC 3339, or Unix seconds.
#[derive(Debug, Args)]
pub struct TimeRangeArgs {
    /// Start time: `now-1h`, RFC 3339, or Unix seconds
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub start: Option<String>,
    /// End time, in the same formats
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub end: Option<String>,
}

/// The node to query, the copies to read, and the output format.
#[derive(Debug, Args)]
pub struct QueryOptions {
    /// Return the available data with a warning, instead of failing, if too few copies of a shard answer
    #[arg(long)]
    pub partial: bool,
    /// Number of copies of each shard to read [default: the namespace's read_consistency]
    #[arg(long, value_name = "LEVEL", value_parser = ["one", "majority", "all"])]
    pub consistency: Option<String>,
    #[command(flatten)]
    pub namespace: InNamespace,
    /// Address of the node [env: SARSEN_URL]
    #[arg(long, default_value = profile::url(), value_name = "URL")]
    pub url: String,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = QueryOutput::Table)]
    pub output: QueryOutput,
}

/// Output format of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum QueryOutput {
    /// Aligned columns.
    Table,
    /// The JSON that the API returns.
    Json,
    /// Comma-separated values, with a column for each label.
    Csv,
}

#[derive(Debug, Args)]
pub struct RangeQuery {
    /// PromQL
    pub expr: String,
    #[command(flatten)]
    pub between: TimeRangeArgs,
    /// Interval between points, such as 30s [default: about 250 points in the range]
    #[arg(long, value_name = "DURATION")]
    pub step: Option<String>,
    #[command(flatten)]
    pub options: QueryOptions,
}

#[derive(Debug, Subcommand)]
pub enum QueryCommand {
    /// Evaluate an expression at a single time.
    Instant {
        /// PromQL
        expr: String,
        /// Evaluation time: `now-1h`, RFC 3339, or Unix seconds [default: now]
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        time: Option<String>,
        #[command(flatten)]
        options: QueryOptions,
    },
    /// Evaluate an expression over a range [default: the last hour].
    Range(RangeQuery),
    /// Evaluate an expression and show the cost of each subexpression.
    Explain(RangeQuery),
    /// List the series that match selectors.
    Series {
        /// Selectors, such as 'up{job="node"}'
        #[arg(required = true)]
        selectors: Vec<String>,
        #[command(flatten)]
        between: TimeRangeArgs,
        /// Maximum number of series
        #[arg(long)]
        limit: Option<u64>,
        #[command(flatten)]
        options: QueryOptions,
    },
    /// List label names, or the values of one label.
    Labels {
        /// List the values of this label
        name: Option<String>,
        /// Consider only series that match this selector
        #[arg(long = "match", value_name = "SELECTOR")]
        selectors: Vec<String>,
        #[command(flatten)]
        between: TimeRangeArgs,
        /// Maximum number of names or values
        #[arg(long)]
        limit: Option<u64>,
        #[command(flatten)]
        options: QueryOptions,
    },
}
