//! Running other programs.

use anyhow::{Context, Result};
use std::fmt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Output};

/// Runs a command with inherited output, and fails unless it succeeds.
pub fn must(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("starting {command:?}"))?;
    anyhow::ensure!(status.success(), "{command:?} ended with {status}");
    Ok(())
}

/// Runs a command that must succeed, and returns its standard output.
pub fn output(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8_lossy(&output_bytes(command)?).into_owned())
}

/// Like [`output`], for binary output.
pub fn output_bytes(command: &mut Command) -> Result<Vec<u8>> {
    let Output { status, stdout, stderr } =
        command.output().with_context(|| format!("starting {command:?}"))?;
    let text = String::from_utf8_lossy;
    anyhow::ensure!(status.success(), "{command:?} ended with {status}:\n{}{}", text(&stdout), text(&stderr));
    Ok(stdout)
}

/// Runs a command and returns its exit code.
pub fn forward(command: &mut Command) -> Result<ExitCode> {
    let status = command.status().with_context(|| format!("starting {command:?}"))?;
    Ok(ExitCode::from(status.code().map_or(1, |code| code.clamp(0, 255) as u8)))
}

/// Searches the `PATH` for a program.
pub fn which(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// The error for a prerequisite that this machine lacks and cannot fetch.
#[derive(Debug)]
pub struct Missing(pub &'static str);

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "needs {}", self.0)
    }
}
