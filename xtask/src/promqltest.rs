//! `cargo xtask promqltest`: runs Prometheus's test scripts against the query engine.

use crate::{process, workspace};
use anyhow::{Context, Result};
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(clap::Args)]
pub struct Options {
    /// Test scripts
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Print every failed case, with what was expected and what came
    #[arg(short, long)]
    verbose: bool,
}

pub fn run(options: &Options) -> Result<ExitCode> {
    let mut command = workspace::cargo();
    command.args(["run", "--quiet", "--package", "promql", "--example", "promqltest", "--"]);
    if options.verbose {
        command.arg("--verbose");
    }
    for file in &options.files {
        // cargo runs in the repository root, but the paths are relative to the caller's directory.
        command.arg(std::path::absolute(file).with_context(|| format!("finding {}", file.display()))?);
    }
    process::forward(&mut command)
}
