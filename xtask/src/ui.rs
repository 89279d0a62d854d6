//! `cargo xtask ui`: builds the web page. Also its tests, for `cargo xtask test`.

use crate::process::{forward, must, which};
use crate::{peers, test, workspace};
use anyhow::Result;
use std::process::{Command, ExitCode};

/// The start of the names of the page's tests.
pub const PREFIX: &str = "ui::";
/// The oldest Node.js that the page's tools run on.
const NODE_MAJOR_MIN: u32 = 20;

#[derive(clap::Args)]
pub struct Options {
    /// Then build the server, run the page's tests, and save a picture of every page in ui/artifacts/screenshots
    #[arg(long)]
    screenshots: bool,
}

/// Writes `api/schema.json` from the Rust types, and `ui/dist` from that and the sources.
pub fn run(options: &Options) -> Result<ExitCode> {
    anyhow::ensure!(has_node(), "building the page needs Node.js {NODE_MAJOR_MIN} or newer, with npm");
    must(workspace::cargo().args(["test", "--quiet", "--package", "api", "--lib"]).env("WRITE_SCHEMA", "1"))?;
    install()?;
    must(&mut npm(&["run", "build"]))?;
    if !options.screenshots {
        return Ok(ExitCode::SUCCESS);
    }
    must(workspace::cargo().args(["build", "--bin", "sarsen"]).args(test::EVERYTHING))?;
    forward(tests(None, false)?.map_err(anyhow::Error::msg)?.env("SCREENSHOTS", "1"))
}

/// The command that runs the page's tests and reports as `cargo test` does; or a sentence that says what to install.
pub fn tests(filter: Option<&str>, release: bool) -> Result<Result<Command, String>> {
    if !has_node() {
        return Ok(Err(format!("install Node.js {NODE_MAJOR_MIN} or newer, with npm")));
    }
    let Some(chromium) = peers::chromium()? else {
        return Ok(Err("install chromium on the PATH, or name it in CHROMIUM".to_owned()));
    };
    install()?;
    let sarsen = if release { workspace::sarsen()? } else { workspace::target_dir()?.join("debug/sarsen") };
    let mut command = npm(&["test", "--"]);
    if let Some(name) = filter.and_then(|filter| filter.strip_prefix(PREFIX)).filter(|name| !name.is_empty())
    {
        command.args(["--grep", name]);
    }
    command.env("CHROMIUM", chromium).env("SARSEN_BIN", sarsen);
    Ok(Ok(command))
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
