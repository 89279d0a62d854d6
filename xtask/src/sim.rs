//! `cargo xtask sim`: runs seeds of the cluster simulator (see `docs/design/simulation.md`).

use crate::process::{forward, must};
use crate::test::FEATURES_PACKAGE;
use crate::{peers, workspace};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const SIMULATOR: [&str; 4] = ["--package", "sim", "--example", "sim"];
/// Number of seeds that are run to collect the optimisation profile.
const TRAINING_SEEDS: &str = "100";
/// Numbers of fresh seeds and histories that `cargo xtask test --full` runs.
const FULL_SEEDS: &str = "4000";
const FULL_HISTORIES: &str = "1000";

#[derive(clap::Args)]
pub struct Options {
    /// Run this seed only, as often as you like: it is the same every time
    #[arg(long, group = "one")]
    seed: Option<u64>,
    /// Run the history in this file
    #[arg(long, group = "one", value_name = "FILE")]
    script: Option<PathBuf>,
    /// With --seed or --script: print everything that happens
    #[arg(long, requires = "one")]
    trace: bool,
    /// With a history: print a short script that shows its failure
    #[arg(long, requires = "one", conflicts_with = "trace")]
    shrink: bool,
    /// Run histories of the whole database; --first counts from the first of their seeds
    #[arg(long, conflicts_with = "one")]
    histories: bool,
    /// How many seeds to run
    #[arg(long, default_value_t = 1_000, conflicts_with = "one")]
    seeds: u64,
    /// The first of them
    #[arg(long, default_value_t = 0, conflicts_with = "one")]
    first: u64,
    /// Begin at a random seed, and share the seeds among all scenarios
    #[arg(long, conflicts_with_all = ["one", "first"])]
    fresh: bool,
    /// How many at a time
    #[arg(long, default_value_t = 2)]
    threads: u64,
    /// Build twice, the second time guided by a profile of the first build; for tens of thousands of seeds
    #[arg(long, conflicts_with = "one")]
    tuned: bool,
    /// Update the seeds that catch the planted bugs in tests/sim/planted.md
    #[arg(long, exclusive = true)]
    planted: bool,
}

pub fn run(options: &Options) -> Result<ExitCode> {
    if options.planted {
        return forward(debug_simulator()?.arg("--planted"));
    }
    let mut command = if options.tuned {
        Command::new(build_tuned()?)
    } else if options.seed.is_some() || options.script.is_some() || options.histories {
        debug_simulator()?
    } else {
        optimised_simulator()
    };

    match (options.seed, &options.script) {
        (_, Some(script)) => command.arg("--script").arg(std::path::absolute(script)?),
        (Some(seed), _) => command.arg("--seed").arg(seed.to_string()),
        (None, None) => command
            .args(["--first", &options.first.to_string()])
            .args(["--seeds", &options.seeds.to_string()])
            .args(["--threads", &options.threads.to_string()]),
    };
    for (flag, is_set) in [
        ("--trace", options.trace),
        ("--shrink", options.shrink),
        ("--histories", options.histories),
        ("--fresh", options.fresh),
    ] {
        if is_set {
            command.arg(flag);
        }
    }
    forward(&mut command)
}

/// Runs a random range of seeds of each scenario in the optimised build.
pub fn run_fresh_seeds() -> Result<()> {
    must(optimised_simulator().args(["--fresh", "--seeds", FULL_SEEDS]))
}

/// Runs a random range of histories in the tests' build.
pub fn run_histories() -> Result<()> {
    must(debug_simulator()?.args(["--fresh", "--histories", "--seeds", FULL_HISTORIES]))
}

/// Builds the simulator with debug assertions, and with the features of the tests, so that it shares their build.
fn debug_simulator() -> Result<Command> {
    must(workspace::cargo().arg("build").args(SIMULATOR).args(["--package", FEATURES_PACKAGE]))?;
    Ok(Command::new(workspace::target_dir()?.join("debug/examples/sim")))
}

/// Returns a `cargo run` command to which the simulator's arguments can be appended.
fn optimised_simulator() -> Command {
    let mut cargo = workspace::cargo();
    cargo.args(["run", "--profile", "sim"]).args(SIMULATOR).arg("--");
    cargo
}

/// Builds the simulator with profile-guided optimisation. The profile is kept until the code changes.
fn build_tuned() -> Result<PathBuf> {
    let profdata = peers::llvm_profdata()?;
    let dir = workspace::target_dir()?.join("tuning");
    let (counts, profile) = (dir.join("seeds.profraw"), dir.join("seeds.profdata"));
    let counting = build(&format!("-Cprofile-generate={}", dir.display()))?;
    let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    if modified(&profile) < modified(&counting) {
        println!("profiling {TRAINING_SEEDS} seeds");
        let mut training = Command::new(counting);
        training.env("LLVM_PROFILE_FILE", &counts).args(["--seeds", TRAINING_SEEDS, "--threads", "1"]);
        must(&mut training).context("the simulator failed while collecting the optimisation profile")?;
        must(Command::new(profdata).args(["merge", "-o"]).arg(&profile).arg(&counts))?;
    }
    build(&format!("-Cprofile-use={}", profile.display()))
}

/// Builds the simulator with `flag` instead of `RUSTFLAGS`. An explicit target keeps the flag away from build scripts.
fn build(flag: &str) -> Result<PathBuf> {
    let host = workspace::compiler("host")?;
    let mut cargo = workspace::cargo();
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flag).args(["build", "--profile", "sim", "--target", &host]);
    must(cargo.args(SIMULATOR))?;
    Ok(workspace::target_dir()?.join(host).join("sim/examples/sim"))
}
