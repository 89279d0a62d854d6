//! `sarsen snapshot`.

use super::{Output, http, query, read, table};
use crate::args::Remote;
use anyhow::{Context, bail};
use disk::{OpenMode, RealVfs, Vfs};
use std::io::ErrorKind;
use std::path::Path;

const SNAPSHOT: &str = "/api/v1/admin/tsdb/snapshot";

/// Asks a node to take a snapshot, and moves it to the directory `to` if given.
pub fn run(remote: &Remote, to: Option<&Path>) -> anyhow::Result<()> {
    if let Some(to) = to.filter(|to| to.exists()) {
        bail!("{} exists already; name a folder that does not", to.display());
    }
    // Create the parent first: failing after the snapshot is taken would leave the snapshot behind.
    if let Some(parent) = to.and_then(Path::parent) {
        std::fs::create_dir_all(parent)
            .with_context(|| format!("the folder {} cannot be made", parent.display()))?;
    }
    let mut taken = http::send("POST", &remote.url, SNAPSHOT, &[], None)?.data;
    if let Some(to) = to {
        let from = taken["path"].as_str().context("the answer names no path; is it a Sarsen?")?;
        put(Path::new(from), to).with_context(|| format!("the snapshot stays in {from}"))?;
        taken["path"] = std::path::absolute(to)?.to_string_lossy().into();
    }
    if remote.output == Output::Json {
        return query::print_json(&taken);
    }
    let api::Snapshot { path, blocks, bytes, .. } = read(&taken)?;
    println!("{path}: {blocks} blocks, {}", table::bytes(bytes));
    Ok(())
}

/// Moves a directory, falling back to copy and delete across file systems.
fn put(from: &Path, to: &Path) -> anyhow::Result<()> {
    if !from.is_dir() {
        bail!("that is on the machine of the node, not here: copy it from there, or run this command there");
    }
    match RealVfs.rename(from, to) {
        Err(disk::Error::Io { source, .. }) if source.kind() == ErrorKind::CrossesDevices => {
            copy(from, to)?;
            Ok(std::fs::remove_dir_all(from)?)
        }
        renamed => Ok(renamed?),
    }
}

/// Copies a directory durably. `identity` is copied last, so that a partial copy is not a valid data directory.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir(to)?;
    let mut entries = std::fs::read_dir(from)?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(|entry| entry.file_name() == "identity");
    for entry in entries {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to)?;
            continue;
        }
        std::fs::copy(&from, &to).with_context(|| format!("cannot copy {}", from.display()))?;
        RealVfs.open(&to, OpenMode::Write)?.sync_data()?;
    }
    Ok(RealVfs.sync_dir(to)?)
}
