//! The command line.

use crate::manifests::Component;
use clap::{Args, Parser, Subcommand};
use std::path::PathBuf;

/// Runs Sarsen databases on Kubernetes, and replaces lost nodes and volumes automatically.
#[derive(Debug, Parser)]
#[command(name = "sarsen-operator", version, about, arg_required_else_help = true, max_term_width = 100)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Manage the databases in a namespace.
    Run(RunArgs),
    /// Print the YAML manifests that install the operator.
    Manifests(ManifestsArgs),
    /// Print the version.
    Version,
}

#[derive(Debug, Args)]
pub struct RunArgs {
    /// Namespace of the databases and of the leader election lease
    #[arg(long, env = "POD_NAMESPACE", value_name = "NAMESPACE")]
    pub namespace: String,
    /// Name of this process in leader election
    #[arg(long, env = "POD_NAME", value_name = "NAME", default_value = "sarsen-operator")]
    pub identity: String,
    /// Listen address for /metrics, /healthz and /readyz
    #[arg(long, value_name = "HOST:PORT", default_value = "[::]:8080")]
    pub listen: String,
    /// Minimum log level: error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub log_level: String,
}

#[derive(Debug, Args)]
pub struct ManifestsArgs {
    /// Namespace of the operator and its databases
    #[arg(long, value_name = "NAMESPACE", default_value = "sarsen")]
    pub namespace: String,
    /// Container image of the operator [default: sarsen-operator:VERSION]
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    /// Print only this component
    #[arg(long, value_enum)]
    pub only: Option<Component>,
    /// Add ClusterRoles: access to Nodes and volumes, which is needed to protect machines and to replace lost ones, and access to the custom resources for the roles admin, edit and view
    #[arg(long)]
    pub cluster_scoped: bool,
    /// Leave the operator's user and group IDs to OpenShift
    #[arg(long)]
    pub openshift: bool,
    /// Write the generated files of `operator/deploy` to this directory instead
    #[arg(long, value_name = "DIR", hide = true, conflicts_with_all = ["only", "cluster_scoped", "image", "openshift"])]
    pub write: Option<PathBuf>,
}
