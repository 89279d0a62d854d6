//! The `kubectl-sarsen` binary, which kubectl runs as `kubectl sarsen`.

#[path = "../../../packaging/resolver.rs"]
mod resolver;

use clap::Parser;
use operator::plugin;
use std::process::ExitCode;

fn main() -> ExitCode {
    resolver::use_built_in_sources();
    match plugin::run(plugin::Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
