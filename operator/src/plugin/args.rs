//! The command line.

use clap::{Args, Parser, Subcommand, ValueEnum};

/// Inspects Sarsen databases and their operator, and replaces instances.
#[derive(Debug, Parser)]
#[command(name = "kubectl sarsen", bin_name = "kubectl sarsen", version, about, max_term_width = 100)]
pub struct Cli {
    #[command(flatten)]
    pub target: Target,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Args)]
pub struct Target {
    /// Namespace of the databases [default: the context's namespace]
    #[arg(short, long, global = true, value_name = "NAMESPACE")]
    pub namespace: Option<String>,
    /// Name of the kubeconfig context [default: the current context]
    #[arg(long, global = true, value_name = "CONTEXT")]
    pub context: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all databases, or show one with its groups, instances and replacements
    Status {
        /// Cluster name
        name: Option<String>,
        /// Output format
        #[arg(short, long, value_enum)]
        output: Option<Format>,
    },
    /// Show the operator's work in progress, and its deferred work with reasons and suggested fixes
    Plan {
        /// Cluster name [default: all]
        name: Option<String>,
        /// Output format
        #[arg(short, long, value_enum)]
        output: Option<Format>,
    },
    /// Explain the state of an instance or cluster: evidence of loss, pod problems, deferred work and recent Events
    Why {
        /// Instance name, such as metrics-a-1, or cluster name
        name: String,
        /// Output format
        #[arg(short, long, value_enum)]
        output: Option<Format>,
    },
    /// Replace an instance with a new one on a new volume
    Replace {
        /// Instance name, such as metrics-a-1
        instance: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Continue without instances whose volumes are lost for good, when they were a majority
    AcceptLoss {
        /// Cluster name
        name: String,
        /// The lost instances. Required with --yes [default: all that do not answer]
        #[arg(value_name = "INSTANCE", required_if_eq("yes", "true"))]
        instances: Vec<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Create a database again from its backup, when all its volumes are lost
    Restore {
        /// Cluster name
        name: String,
        /// Location of the backups [default: spec.backup.location]
        #[arg(long, value_name = "URL")]
        from: Option<String>,
        /// Name of the backup [default: the newest]
        #[arg(long, value_name = "NAME")]
        backup: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Remove the finalizer, so that a cluster can be deleted after the operator is uninstalled
    RemoveFinalizer {
        /// Cluster name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Clone, Copy, Debug, Args)]
pub struct Confirmation {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Validate the change with the API server, without applying it
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Json,
}
