//! Development commands for this repository, run as `cargo xtask <command>`.

mod bench;
mod deny;
mod fuzz;
mod manifests;
mod monitoring;
mod package;
mod peers;
mod process;
mod promqltest;
mod sim;
mod test;
mod tidy;
mod ui;
mod workspace;

use anyhow::Result;
use clap::{Parser, Subcommand};
use std::process::ExitCode;

#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", about = "The developer's commands")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs the tests of the database, or the chosen ones; the last line is `N passed, N failed`
    Test(test::Options),
    /// Runs PromQL test scripts against the engine and prints, per file, passed of total
    Promqltest(promqltest::Options),
    /// Runs seeds of the simulator: a cluster in simulated time, with everything that can go wrong
    Sim(sim::Options),
    /// Fuzzes the decoders of outside bytes (all targets, or those named)
    Fuzz(fuzz::Options),
    /// Measures ingest, restart, size and queries against Debian's VictoriaMetrics and Prometheus, in pairs
    Bench(bench::Options),
    /// Makes a Debian package, a tarball and container images in target/package
    Package(package::Options),
    /// Generates the CRDs, roles and Helm chart in operator/deploy
    Manifests,
    /// Writes the Grafana dashboards and alert rules in docs/monitoring
    Monitoring,
    /// Builds the web page into ui/dist, which the server embeds (needs Node.js)
    Ui(ui::Options),
    /// Checks the house rules: layers, purity, file sizes, documents
    Tidy,
    /// Checks licences, sources and bans of all dependencies with cargo-deny
    Deny(deny::Options),
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Test(options) => test::run(&options),
        Command::Promqltest(options) => promqltest::run(&options),
        Command::Sim(options) => sim::run(&options),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Bench(options) => bench::run(&options),
        Command::Package(options) => package::run(&options),
        Command::Manifests => manifests::run(),
        Command::Monitoring => monitoring::run(),
        Command::Ui(options) => ui::run(&options),
        Command::Tidy => tidy::run(),
        Command::Deny(options) => deny::run(&options),
    }
}
