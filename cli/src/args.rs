//! Command-line arguments. clap prints the doc comments in this file as help text.

use crate::output::Output;
use crate::profile;
use anyhow::Context;
use clap::{Args, Subcommand};
use common::setting::{Bytes, Setting};
use std::path::PathBuf;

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

/// Parses a number of bytes per second.
pub fn parse_rate(rate: &str) -> anyhow::Result<u64> {
    let rate = rate.strip_suffix("/s").unwrap_or(rate);
    if let Err(fix) = Bytes::check_unit(rate, 1 << 10) {
        eprintln!("warning: the rate {fix}");
    }
    Ok(Bytes::parse(rate).with_context(|| format!("the rate is {} a second", Bytes::EXPECTS))?.0)
}
