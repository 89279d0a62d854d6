//! `sarsen snapshot` and `sarsen snapshots …`.

use crate::args::Remote;
use crate::output::{Output, print_json, read};
use crate::{http, table};
use anyhow::{Context, bail};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

const SNAPSHOT: &str = "/api/v1/admin/tsdb/snapshot";
const SNAPSHOTS: &str = "/api/v1/admin/tsdb/snapshots";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List a node's snapshots, and the disk space that only they hold.
    List(Remote),
    /// Delete snapshots of a node for good.
    Delete {
        /// Names, as `sarsen snapshots list` shows them
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        remote: Remote,
    },
}

pub fn manage(command: Command) -> anyhow::Result<()> {
    match command {
        Command::List(remote) => list(&remote),
        Command::Delete { names, remote } => delete(&names, &remote),
    }
}

/// Describes the totals of a node's snapshots.
pub fn totals(api::SnapshotTotals { count, own_bytes }: api::SnapshotTotals) -> String {
    format!(
        "{}, with {} that nothing else uses",
        table::counted(count, "snapshot", "snapshots"),
        table::bytes(own_bytes)
    )
}

fn list(remote: &Remote) -> anyhow::Result<()> {
    let listed = http::get(&remote.url, SNAPSHOTS, &[])?;
    if remote.output == Output::Json {
        return print_json(&listed);
    }

    let listed: api::Snapshots = read(&listed)?;
    let row = |one: &api::KeptSnapshot| {
        let state = if one.complete { "complete" } else { "incomplete" };
        vec![one.name.clone(), state.to_owned(), table::bytes(one.bytes), table::bytes(one.own_bytes)]
    };
    if !listed.snapshots.is_empty() {
        table::print(&["NAME", "STATE", "SIZE", "FREES"], &Vec::from_iter(listed.snapshots.iter().map(row)))?;
    }
    println!("{}", totals(listed.totals));
    Ok(())
}

fn delete(names: &[String], remote: &Remote) -> anyhow::Result<()> {
    // A typo in one name must not leave the work half done.
    let listed: api::Snapshots = read(&http::get(&remote.url, SNAPSHOTS, &[])?)?;
    if let Some(name) = names.iter().find(|name| listed.snapshots.iter().all(|one| one.name != **name)) {
        bail!(
            "{} has no snapshot {name:?}, so nothing was deleted; `sarsen snapshots list` shows the names",
            remote.url
        );
    }

    let mut all = Vec::new();
    for snapshot in listed.snapshots.iter().filter(|one| names.contains(&one.name)) {
        let path = format!("{SNAPSHOTS}/{}", http::encode(&snapshot.name));
        let deleted = http::send("DELETE", &remote.url, &path, &[], None)?;
        if remote.output == Output::Table {
            let api::KeptSnapshot { name, own_bytes, .. } = read(&deleted)?;
            println!("deleted {name}, which freed {}", table::bytes(own_bytes));
        }
        all.push(deleted);
    }
    if remote.output == Output::Json { print_json(&all.into()) } else { Ok(()) }
}

/// Asks a node to take a snapshot, and moves it to the directory `to` if given.
pub fn run(remote: &Remote, to: Option<&Path>) -> anyhow::Result<()> {
    if let Some(to) = to.filter(|to| to.exists()) {
        bail!("{} already exists; give a new directory", to.display());
    }
    if let Some(word) = to.and_then(Path::to_str).filter(|word| ["list", "delete"].contains(word)) {
        eprintln!(
            "warning: this takes a snapshot into the directory {word}; did you mean `sarsen snapshots {word}`?"
        );
    }

    // Create the parent first: failing after the snapshot is taken would leave the snapshot behind.
    if let Some(parent) = to.and_then(Path::parent) {
        fs::create_dir_all(parent)
            .with_context(|| format!("cannot create the directory {}", parent.display()))?;
    }
    let mut taken = http::send("POST", &remote.url, SNAPSHOT, &[], None)?;
    if let Some(to) = to {
        let from = taken["path"].as_str().context("the response has no path; is this a Sarsen node?")?;
        move_dir(Path::new(from), to).with_context(|| format!("the snapshot stays in {from}"))?;
        taken["path"] = std::path::absolute(to)?.to_string_lossy().into();
    }
    if remote.output == Output::Json {
        return print_json(&taken);
    }
    let api::Snapshot { path, blocks, bytes, shards, shards_total, .. } = read(&taken)?;
    println!("{path}: {blocks} blocks, {}", table::bytes(bytes));
    if shards.len() < shards_total as usize {
        println!("it covers only {} of {shards_total} shards; take a snapshot of every node", shards.len());
    }
    Ok(())
}

/// Moves a directory, falling back to copy and delete across file systems.
#[expect(clippy::disallowed_methods, reason = "the command line has no `Vfs`")]
fn move_dir(from: &Path, to: &Path) -> anyhow::Result<()> {
    if !from.is_dir() {
        bail!("the snapshot is on the node's machine; copy it from there, or run this command there");
    }
    match fs::rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {
            copy(from, to)?;
            Ok(fs::remove_dir_all(from)?)
        }
        renamed => renamed.with_context(|| format!("cannot move it to {}", to.display())),
    }
}

/// Copies a directory durably. `identity` is copied last, so that a partial copy is not a valid data directory.
#[expect(clippy::disallowed_methods, reason = "the command line has no `Vfs`")]
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir(to)?;
    let mut entries = fs::read_dir(from)?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(|entry| entry.file_name() == "identity");
    for entry in entries {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to)?;
            continue;
        }
        fs::copy(&from, &to).with_context(|| format!("cannot copy {}", from.display()))?;
        File::open(&to)?.sync_data()?;
    }
    Ok(File::open(to)?.sync_all()?)
}
