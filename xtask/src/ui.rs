//! `cargo xtask ui`: builds the web page. This module also runs the page's tests for `cargo xtask test`.

use crate::process::{Missing, forward, must, which};
use crate::{peers, test, workspace};
use anyhow::{Context, Result};
use std::path::PathBuf;
use std::process::{Command, ExitCode};

/// The name under which the page's tests are listed.
pub const PACKAGE: &str = "ui";
/// Minimum Node.js major version for the page's tools.
const NODE_MAJOR_MIN: u32 = 26;

#[derive(clap::Args)]
pub struct Options {
    /// Then build the server, run the page's tests, and save a picture of every page in ui/artifacts/screenshots
    #[arg(long)]
    screenshots: bool,
}

/// Generates `api/schema.json` from the Rust types, then builds `ui/dist` from the schema and the page's sources.
pub fn run(options: &Options) -> Result<ExitCode> {
    anyhow::ensure!(has_node(), "building the page needs Node.js {NODE_MAJOR_MIN} or newer, with npm");
    must(workspace::cargo().args(["test", "--quiet", "--package", "api", "--lib"]).env("WRITE_SCHEMA", "1"))?;
    install()?;
    must(&mut npm(&["run", "build"]))?;
    if !options.screenshots {
        return Ok(ExitCode::SUCCESS);
    }
    test::build_programs()?;
    forward(tests([""].into_iter())?.env("CHROMIUM", prepare_tests()?).env("SCREENSHOTS", "1"))
}

/// Installs the tools of the page's tests, and returns the path of Chromium.
pub fn prepare_tests() -> Result<PathBuf> {
    anyhow::ensure!(has_node(), Missing("Node.js 26 or newer, with npm"));
    let chromium = peers::chromium()?.context(Missing("chromium on the PATH or in CHROMIUM"))?;
    install()?;
    Ok(chromium)
}

/// Returns a command that runs the tests with the given titles and reports in the format of `cargo test`.
pub fn tests<'a>(titles: impl Iterator<Item = &'a str>) -> Result<Command> {
    let escape = |c: char| if c.is_ascii_punctuation() { format!("\\{c}") } else { c.into() };
    let patterns: Vec<String> = titles.map(|title| title.chars().map(escape).collect()).collect();
    let mut command = npm(&["test", "--silent", "--", "--grep", &patterns.join("|")]);
    command.env("SARSEN_BIN", workspace::target_dir()?.join("debug/sarsen"));
    Ok(command)
}

fn has_node() -> bool {
    let Ok(output) = Command::new("node").arg("--version").output() else { return false };
    let version = String::from_utf8_lossy(&output.stdout);
    let major = version.trim_start_matches('v').split('.').next().and_then(|major| major.parse().ok());
    major >= Some(NODE_MAJOR_MIN) && which("npm").is_some()
}

fn install() -> Result<()> {
    must(&mut npm(&["ci", "--no-audit", "--no-fund", "--prefer-offline"]))
}

fn npm(arguments: &[&str]) -> Command {
    let mut command = Command::new("npm");
    command.current_dir(workspace::root().join("ui")).args(arguments);
    command
}
