//! Command-line arguments of the `sarsen` binary. clap prints the doc comments in this file as help text.

use crate::config::Flags;
use clap::{Args, Parser, Subcommand};
use cli::args::TimeRangeArgs;
use cli::output::Output;
use std::path::PathBuf;

/// A durable database for Prometheus metrics.
#[derive(Debug, Parser)]
#[command(name = "sarsen", version, about, arg_required_else_help = true, max_term_width = 100)]
#[command(
    after_help = "The manual is in the folder docs/ of the source, or of share/doc/sarsen in a package."
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// Use the URL and credentials of this profile in ~/.config/sarsen/profiles.yaml
    #[arg(long, global = true, env = "SARSEN_PROFILE", value_name = "NAME", display_order = 900)]
    pub profile: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node. By default it forms its own cluster, stores data in ./sarsen-data and listens on 127.0.0.1:7420.
    Server(Box<ServerArgs>),
    #[command(flatten)]
    Client(cli::Command),
    /// Manage recording and alerting rules.
    #[command(subcommand)]
    Rules(RulesCommand),
    /// Inspect stored data.
    #[command(subcommand)]
    Tsdb(TsdbCommand),
    /// Validate configuration files.
    #[command(subcommand)]
    Check(CheckCommand),
    /// Generate man pages and shell completions.
    #[command(subcommand)]
    Generate(GenerateCommand),
    /// Print the version of this program.
    Version,
}

#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    #[command(flatten)]
    Client(cli::rules::Command),
    /// Validate rule files. It needs no running node.
    Check {
        /// Rule files of Prometheus, or PrometheusRule objects
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}

#[derive(Debug, Subcommand)]
pub enum GenerateCommand {
    /// Print the completions for a shell.
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command.
    Man {
        /// Output directory, such as /usr/local/share/man/man1
        dir: PathBuf,
    },
}

/// Flags of `sarsen server`.
#[derive(Debug, Args)]
#[command(after_help = format!(
    "Every other setting, with its default:\n{}\n\
     Every flag is also a key of the YAML file (http_listen) and an environment variable (SARSEN_HTTP_LISTEN).\n\
     Flags override the environment, which overrides the file. `--print-config` shows the effective values, and \
     `sarsen help KEY` explains one.\n\n\
     Exit codes: 0 stopped by a signal, 2 usage, 10 wiped (an empty directory at a known address), 11 foreign (another cluster's or node's directory), \
     12 stale (an old copy), 13 copied (in use twice), 14 removed (permanently, from the cluster), 15 token (wrong join token), \
     16 disk (failed or read-only), 1 other. The last line on standard error gives the cause and the fix.",
    crate::config::others()
))]
pub struct ServerArgs {
    #[command(flatten)]
    settings: Flags,
    /// YAML file with settings
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Print the effective configuration as YAML and exit
    #[arg(long)]
    pub print_config: bool,
}

impl ServerArgs {
    /// Returns the configuration key and value of each flag that was given.
    pub fn flags(&self) -> Vec<(&'static str, String)> {
        self.settings.0.clone()
    }
}

#[derive(Debug, Subcommand)]
pub enum TsdbCommand {
    /// Print samples, one per line: series, value, timestamp in milliseconds.
    Dump {
        #[command(flatten)]
        data: Offline,
        /// Print only series that match this selector
        #[arg(long = "match", value_name = "SELECTOR")]
        selector: Option<String>,
        #[command(flatten)]
        namespace: cli::args::InNamespace,
        #[command(flatten)]
        between: TimeRangeArgs,
    },
    /// Show the metrics, labels and label pairs with the highest cardinality, of a running node (--url) or a data directory.
    Analyze {
        /// Data directory of a stopped node
        #[arg(long, value_name = "DIR", conflicts_with = "url")]
        data_dir: Option<PathBuf>,
        /// Address of a running node [env: SARSEN_URL]
        #[arg(long, value_name = "URL")]
        url: Option<String>,
        #[command(flatten)]
        namespace: cli::args::InNamespace,
        /// Number of rows in each list
        #[arg(long, default_value_t = 10)]
        limit: usize,
        /// Output format
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
    /// Verify all checksums. Exit code 1 if any data is damaged.
    Verify {
        #[command(flatten)]
        data: Offline,
    },
}

/// A data directory that no node has open.
#[derive(Debug, Args)]
pub struct Offline {
    /// Data directory of a stopped node
    #[arg(long, value_name = "DIR", default_value = "./sarsen-data", env = "SARSEN_DATA_DIR")]
    pub data_dir: PathBuf,
}

#[derive(Debug, Subcommand)]
pub enum CheckCommand {
    /// Check a web configuration (TLS, users, tokens) and the files that it names.
    WebConfig {
        /// The file
        file: PathBuf,
    },
    /// Check a configuration file.
    Config {
        /// The file
        file: PathBuf,
    },
}
