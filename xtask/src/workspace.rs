//! Paths and metadata of the Cargo workspace.

use crate::process::output;
use anyhow::{Context, Result};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the repository root.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies in the repository").to_owned()
}

/// Returns a `cargo` command that runs in the repository root.
pub fn cargo() -> Command {
    at_root(Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())))
}

/// Makes a command run in the repository root.
pub fn at_root(mut command: Command) -> Command {
    command.current_dir(root());
    // Remove the variables that `cargo run` set for xtask. Build scripts read them, which would trigger rebuilds.
    let own = std::env::vars_os().map(|(name, _)| name);
    for name in own.filter(|name| is_of_package(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

fn is_of_package(variable: &str) -> bool {
    ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|start| variable.starts_with(start))
}

/// Returns the output of `cargo metadata --no-deps`.
pub fn metadata() -> Result<Value> {
    let json = output(cargo().args(["metadata", "--no-deps", "--format-version", "1"]))?;
    serde_json::from_str(&json).context("reading the answer of cargo metadata")
}

/// Returns the names of the workspace's packages.
pub fn packages() -> Result<Vec<String>> {
    let metadata = metadata()?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    Ok(packages.iter().filter_map(|package| package["name"].as_str().map(str::to_owned)).collect())
}

/// Returns the names of the packages that plain `cargo test` tests.
pub fn default_members() -> Result<Vec<String>> {
    let metadata = metadata()?;
    let ids = metadata["workspace_default_members"]
        .as_array()
        .context("cargo metadata lists no default members")?;
    let members =
        metadata["packages"].as_array().into_iter().flatten().filter(|package| ids.contains(&package["id"]));
    Ok(members.filter_map(|package| package["name"].as_str().map(str::to_owned)).collect())
}

/// Returns a field of `rustc -vV`, such as `host`.
pub fn compiler(fact: &str) -> Result<String> {
    let facts = output(Command::new("rustc").arg("-vV"))?;
    let value = facts.lines().find_map(|line| line.strip_prefix(fact)?.strip_prefix(": "));
    Ok(value.with_context(|| format!("`rustc -vV` does not report {fact}"))?.to_owned())
}

/// Returns Cargo's target directory.
pub fn target_dir() -> Result<PathBuf> {
    let metadata = metadata()?;
    let path = metadata["target_directory"].as_str().context("cargo metadata names no target directory")?;
    Ok(path.into())
}

/// Returns the path of the database's release binary, which may not exist yet.
pub fn sarsen() -> Result<PathBuf> {
    Ok(target_dir()?.join("release/sarsen"))
}
