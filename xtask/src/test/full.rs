//! The builds and runs that only `cargo xtask test --full` does.

use super::catalog::Test;
use super::needs::Environment;
use super::tally::Tally;
use super::{FEATURES_PACKAGE, Runner, tiers};
use crate::process::{Missing, must, output};
use crate::{sim, workspace};
use anyhow::{Context, Result};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The commit of the latest release. Its nodes must run in one cluster with those of this build.
pub const PREVIOUS_RELEASE: &str = "37657191";
/// The commit of the last release without the compact log and the sums of repair.
pub const RELEASE_0_3: &str = "a18d74f9";
/// The commit of the last release without gaps and digests by the minute.
pub const RELEASE_0_2: &str = "8211c75c";
/// The commit of the last release without deduplication, rollups and atomic changes of namespaces.
pub const OLDER_RELEASE: &str = "553c19ac";
/// The commit of the last release without namespaces, query fragments and shard lists in snapshots.
pub const EARLY_RELEASE: &str = "5c43fb3";
/// Number of random event sequences on which the operator's planner is tested.
const HISTORIES: &str = "10000";
/// Prefixes of the tests that run again with the release build.
const RELEASE_TESTS: [&str; 2] = ["tests::manual::", "tests::start::"];

pub fn run(
    runner: &Runner<'_>,
    tests: &[Test],
    mut environment: Environment,
    tally: &mut Tally,
) -> Result<()> {
    tally.begin("doc tests");
    tally.follow(workspace::cargo().args(["test", "--quiet", "--workspace", "--doc"]), None)?;
    tally.begin("benchmarks and examples");
    let lints = ["clippy", "--workspace", "--benches", "--examples", "--locked", "--", "--deny=warnings"];
    tally.count("the lints of benchmarks and examples", must(workspace::cargo().args(lints)));
    tally.begin("release build");
    if let Some(program) = tally.count("the release build", build_release()) {
        environment.set("SARSEN_BIN", program);
        let is_wanted = |test: &&Test| tiers::is_in(&RELEASE_TESTS, test) || tiers::is_release_only(test);
        runner.run(&tests.iter().filter(is_wanted).cloned().collect::<Vec<_>>(), &environment, tally)?;
    }
    tally.begin("histories of the operator");
    tally.follow(&mut histories(), Some(1))?;
    tally.begin("fuzz targets");
    tally.count("the build of the fuzz targets", build_fuzz_targets());
    tally.begin("simulator");
    tally.count("fresh seeds of the simulator", sim::run_fresh_seeds());
    tally.count("histories of the whole database", sim::run_histories());
    Ok(())
}

/// Builds the database as users do, and returns its path.
pub fn build_release() -> Result<PathBuf> {
    must(workspace::cargo().args(["build", "--release", "--locked", "--package", "sarsen"]))?;
    workspace::sarsen()
}

/// Returns the command that tests the operator's planner on random event sequences, in a faster, optimised build.
fn histories() -> Command {
    let mut cargo = workspace::cargo();
    cargo.args([
        "test",
        "--config=profile.dev.package.operator-plan.opt-level=1",
        "-p",
        "operator-plan",
        "-p",
        FEATURES_PACKAGE,
    ]);
    cargo.args(["--tests", "tests::histories::random_", "--", "--nocapture"]).env("HISTORIES", HISTORIES);
    cargo
}

/// Builds the fuzz targets without instrumentation.
fn build_fuzz_targets() -> Result<()> {
    let mut cargo = workspace::cargo();
    must(cargo.env("CARGO_PROFILE_DEV_DEBUG", "false").args([
        "build",
        "--locked",
        "--manifest-path=fuzz/Cargo.toml",
    ]))
}

/// Returns the program of a release. Unless `variable` names it, the first call builds it from the git history.
pub fn released(commit: &str, variable: &str) -> Result<PathBuf> {
    if let Some(program) = std::env::var_os(variable) {
        return Ok(program.into());
    }
    let home = workspace::target_dir()?.join("previous").join(commit);
    let (program, source, archive) = (home.join("bin/sarsen"), home.join("source"), home.join("source.tar"));
    if program.is_file() {
        return Ok(program);
    }
    fs::create_dir_all(&source)?;
    let mut git = workspace::at_root(Command::new("git"));
    output(git.args(["archive", commit, "--output"]).arg(&archive)).context(Missing(
        "a release's commit; run `git fetch --unshallow`, or set SARSEN_OLD_BIN, SARSEN_0_3_BIN, SARSEN_0_2_BIN, SARSEN_OLDER_BIN and SARSEN_EARLY_BIN",
    ))?;
    must(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&source))?;
    println!("building the release {commit} (once)");
    let mut cargo = workspace::cargo();
    cargo
        .env("CARGO_INCREMENTAL", "0")
        // CI lints while it compiles, and released code cannot follow newer lints.
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .args(["install", "--quiet", "--debug", "--locked", "--root"])
        .arg(&home);
    must(cargo.arg("--path").arg(source.join("server")).arg("--target-dir").arg(source.join("target")))?;
    fs::remove_dir_all(&source)?;
    Ok(program)
}
