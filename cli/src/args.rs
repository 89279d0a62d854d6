//! Command-line arguments. clap prints the doc comments in this file as help text.

use crate::{Output, profile};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// The subcommands that talk to a running node.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Ask a node: PromQL, series, labels.
    #[command(subcommand)]
    Query(QueryCommand),
    /// Show whether the data is safe, and how the cluster and a node are doing.
    Status(Remote),
    /// Look at the nodes of a cluster and at who holds what; add, drain, remove and replace nodes.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Look at the work on a cluster; pause it, give it up.
    #[command(subcommand)]
    Jobs(JobsCommand),
    /// Look at namespaces and change how they keep samples.
    #[command(subcommand)]
    Ns(NsCommand),
    /// Copy all data of a running node, within seconds: files are shared with it. docs/operate/backup.md tells more.
    Snapshot {
        /// A folder that does not exist yet, on the node's machine [default: below snapshots/ in its data directory]
        #[arg(value_name = "DIR")]
        to: Option<PathBuf>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Delete samples that there are of series, from all nodes. What is written later stays. The node must allow it (http_delete_series).
    Delete {
        /// Selectors, such as 'up{job="node"}'
        #[arg(required = true, value_name = "SELECTOR")]
        selectors: Vec<String>,
        #[command(flatten)]
        between: Between,
        /// Only count
        #[arg(long)]
        dry_run: bool,
        /// Do not ask back
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        remote: Remote,
    },
}

/// A node, and how to print its answer.
#[derive(Debug, Args)]
pub struct Remote {
    /// Address of the node [env: SARSEN_URL]
    #[arg(long, default_value = profile::url(), value_name = "URL")]
    pub url: String,
    /// How to print the answer
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Let a node that waits for a cluster to join (--join) make one, as its first node.
    Create(Remote),
    /// List the nodes.
    Nodes(Remote),
    /// List the nodes that hold each shard.
    Placement(Remote),
    /// List the shards that lack copies.
    Shards {
        /// The others too
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Give a node its share of the copies.
    Add {
        /// The node, by its id or the beginning of it
        #[arg(value_name = "ID")]
        node: String,
        #[command(flatten)]
        how: Operation,
    },
    /// Empty a node: its copies go to others. It stays a member; `add` fills it again.
    Drain {
        /// The node, by its id or the beginning of it
        #[arg(value_name = "ID")]
        node: String,
        #[command(flatten)]
        how: Operation,
    },
    /// Take a node that does not answer for lost, and make its copies on others at once; it is welcome when it comes back.
    Heal {
        /// The node, by its id or the beginning of it
        #[arg(value_name = "ID")]
        node: String,
        #[command(flatten)]
        how: Operation,
    },
    /// Empty a node and then remove it for ever.
    Remove {
        /// The node, by its id or the beginning of it
        #[arg(value_name = "ID")]
        node: String,
        /// It never comes back: remove it at once and make its copies anew from the others
        #[arg(long)]
        lost: bool,
        #[command(flatten)]
        how: Operation,
    },
    /// Let a new node take over what another has, which is removed for ever.
    Replace {
        /// The node that goes
        #[arg(value_name = "OLD-ID")]
        old: String,
        /// The node that comes: one that has joined
        #[arg(value_name = "NEW-ID")]
        new: String,
        /// The old node never comes back: remove it at once and make its copies anew from the others
        #[arg(long)]
        lost: bool,
        #[command(flatten)]
        how: Operation,
    },
    /// Move copies to where the failure domains and the capacities of the nodes want them.
    Rebalance {
        #[command(flatten)]
        how: Operation,
    },
    /// See whether lost nodes are healed automatically; stop that for a while.
    #[command(subcommand)]
    Autopilot(AutopilotCommand),
    /// Keep another number of copies of everything.
    ReplicationFactor {
        /// Copies of each shard
        #[arg(value_name = "N")]
        factor: u8,
        #[command(flatten)]
        how: Operation,
    },
}

#[derive(Debug, Subcommand)]
pub enum AutopilotCommand {
    /// Say whether nodes are taken for lost, and why not.
    Status(Remote),
    /// Take no more nodes for lost, such as before work on the network; nodes that are lost already go on being healed.
    Pause(Remote),
    /// Go on.
    Resume(Remote),
}

/// How an operation on the cluster is done.
#[derive(Debug, Args)]
pub struct Operation {
    /// Only show what would be done: every move, why, how much, how safe
    #[arg(long)]
    pub dry_run: bool,
    /// Do not wait until it is done. (On a terminal it is waited for; Ctrl-C leaves it running.)
    #[arg(long)]
    pub detach: bool,
    #[command(flatten)]
    pub remote: Remote,
}

#[derive(Debug, Subcommand)]
pub enum JobsCommand {
    /// List the jobs: those at work and the last ones that are over.
    List(Remote),
    /// Follow a job until it is over. Exit code 1 if it failed or was given up.
    Watch(OneJob),
    /// Begin no more moves of a job; those under way end.
    Pause(OneJob),
    /// Go on with a job that was paused.
    Resume(OneJob),
    /// Give a job up, and undo what can be undone: a node that was to be emptied takes copies again.
    Cancel(OneJob),
    /// Bound how much each node copies from others, for all jobs together.
    Throttle {
        /// Bytes a second of blocks, such as 32MiB; `default` for what each node is configured with
        #[arg(value_name = "RATE")]
        rate: String,
        #[command(flatten)]
        remote: Remote,
    },
}

/// A job.
#[derive(Debug, Args)]
pub struct OneJob {
    /// Its number, as `sarsen jobs list` shows it
    #[arg(value_name = "ID")]
    pub id: u64,
    #[command(flatten)]
    pub remote: Remote,
}

#[derive(Debug, Subcommand)]
pub enum NsCommand {
    /// List the namespaces and their settings.
    List(Remote),
    /// Change settings; what is not named stays. Shows the difference.
    Apply {
        /// The namespace
        #[arg(required_unless_present = "file")]
        name: Option<String>,
        /// What shall be different, such as retention=30d or write_consistency=all
        #[arg(value_name = "SETTING=VALUE", requires = "name")]
        settings: Vec<String>,
        /// YAML file with settings by namespace
        #[arg(short, long, value_name = "FILE", conflicts_with = "name")]
        file: Option<PathBuf>,
        /// Only show the difference
        #[arg(long)]
        dry_run: bool,
        /// Do not ask back before samples are hidden
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Remove at once, from all nodes, what is past the retention. Otherwise that happens after `retention_grace`.
    Purge {
        /// Do not ask back
        #[arg(long)]
        yes: bool,
        /// The machines' clocks are right, whatever contradicts them
        #[arg(long)]
        trust_clock: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Delete a namespace with its samples.
    Delete {
        /// The namespace
        name: String,
        #[command(flatten)]
        remote: Remote,
    },
}

/// Times of a lookup or query: `now`, `now-1h30m`, RFC 3339, or Unix seconds.
#[derive(Debug, Args)]
pub struct Between {
    /// Beginning: `now-1h`, RFC 3339, or Unix seconds
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub start: Option<String>,
    /// End
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub end: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum QueryCommand {
    /// Evaluate an expression at one moment.
    Instant {
        /// PromQL
        expr: String,
        /// The moment: `now-1h`, RFC 3339, or Unix seconds [default: now]
        #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
        time: Option<String>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Evaluate an expression over a range [default: the last hour].
    Range {
        /// PromQL
        expr: String,
        #[command(flatten)]
        between: Between,
        /// Distance of the points, such as 30s [default: the range in 250 points]
        #[arg(long, value_name = "DURATION")]
        step: Option<String>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Evaluate an expression, and print what each part of it cost.
    Explain {
        /// PromQL
        expr: String,
        #[command(flatten)]
        between: Between,
        /// Distance of the points, such as 30s [default: the range in 250 points]
        #[arg(long, value_name = "DURATION")]
        step: Option<String>,
        #[command(flatten)]
        remote: Remote,
    },
    /// List the series that match selectors.
    Series {
        /// Selectors, such as 'up{job="node"}'
        #[arg(required = true)]
        selectors: Vec<String>,
        #[command(flatten)]
        between: Between,
        /// Most series to print
        #[arg(long)]
        limit: Option<u64>,
        #[command(flatten)]
        remote: Remote,
    },
    /// List label names, or the values of one label.
    Labels {
        /// The label whose values are wanted
        name: Option<String>,
        /// Only of series that match
        #[arg(long = "match", value_name = "SELECTOR")]
        selectors: Vec<String>,
        #[command(flatten)]
        between: Between,
        /// Most items to print
        #[arg(long)]
        limit: Option<u64>,
        #[command(flatten)]
        remote: Remote,
    },
}
