//! Benchmark of six hours of samples on disk: their size, and the latency of queries.

use super::load::Load;
use super::server::{Server, System};
use super::{Bench, Table};
use anyhow::{Context, Result};
use fleet::{Fleet, QUERIES};
use std::fs;
use std::path::Path;
use std::slice::from_ref;
use std::time::Duration;

/// Starts at 2026-01-01, which is a block boundary.
pub const LOAD: Load = Load { fleet: Fleet::new(20_000), first: 1_767_225_600 / 15 };
pub const SCRAPES: u64 = 1_440;
/// Unix time at which the samples end.
pub const END_S: u64 = LOAD.time_s(SCRAPES);
/// Timeout for compaction. Sarsen compacts a shard after ten minutes without a new block.
const MERGE_WAIT_MAX: Duration = Duration::from_secs(15 * 60);

/// Writes the samples to every system and flushes them to disk.
pub fn store(bench: &Bench<'_>, table: &mut Table) -> Result<Vec<Server>> {
    let store = |&system: &System| {
        let mut server = bench.start("blocks", system)?;
        // Several connections would drift hours apart.
        LOAD.write(from_ref(&server), 0..SCRAPES, &["--connections=1"])?;
        flush(&mut server)?;
        if system.is_sarsen() {
            table.add("bytes a sample before merging", system, bytes_a_sample(&server)?);
        }
        Ok(server)
    };
    bench.options.systems.iter().map(store).collect()
}

/// Makes a server write its samples to disk.
pub fn flush(server: &mut Server) -> Result<()> {
    match server.system {
        System::Sarsen | System::Baseline => {
            server.call("POST", "/drain")?;
            server.restart()
        }
        System::Victoria => {
            server.call("GET", "/internal/force_flush")?;
            server.call("GET", "/internal/force_merge").map(drop)
        }
        // Prometheus keeps the last hours in memory and cannot be told to flush them.
        System::Prometheus | System::Nginx => Ok(()),
    }
}

pub fn measure(bench: &Bench<'_>, mut servers: Vec<Server>, table: &mut Table) -> Result<()> {
    for server in servers.iter_mut().filter(|server| server.system != System::Prometheus) {
        println!("{:?}: waiting until it has merged its files", server.system);
        server.wait_until("finish merging", MERGE_WAIT_MAX, Duration::from_secs(1), is_merged)?;
        table.add("bytes a sample", server.system, bytes_a_sample(server)?);
    }
    for system in bench.turns() {
        let server = servers.iter().find(|server| server.system == system).expect("BUG: all are started");
        for query in &QUERIES {
            // The first query after a start reads the indexes.
            LOAD.ask(from_ref(server), query, END_S, 1)?;
            table.add(
                &format!("{}, ms", query.name),
                system,
                LOAD.ask(from_ref(server), query, END_S, 30)?.latency_ms,
            );
        }
    }
    Ok(())
}

pub fn is_merged(server: &Server) -> Result<bool> {
    if server.system == System::Victoria {
        let metrics = server.call("GET", "/metrics")?;
        return Ok(metrics
            .lines()
            .filter(|line| line.starts_with("vm_active_"))
            .all(|line| line.ends_with(" 0")));
    }
    // A block's name begins with its start time in milliseconds. After compaction, each shard has one block for the
    // benchmark's series, starting at the first scrape.
    let names = files(&server.data().join("blocks"))?.into_iter().map(|(name, _)| name);
    let mut starts = names.filter_map(|name| name.split('-').next()?.parse::<u64>().ok());
    let later = LOAD.time_s(0) + 1..END_S;
    Ok(!starts.any(|start_ms| later.contains(&(start_ms / 1_000))))
}

fn bytes_a_sample(server: &Server) -> Result<f64> {
    Ok(stored_bytes(server)? as f64 / (LOAD.fleet.series * SCRAPES) as f64)
}

/// Returns the disk usage of samples and indexes, without logs and caches.
pub fn stored_bytes(server: &Server) -> Result<u64> {
    let folders =
        if server.system == System::Victoria { ["data", "indexdb"] } else { ["blocks", "catalogs"] };
    let mut bytes = 0;
    for folder in folders.map(|folder| server.data().join(folder)).iter().filter(|folder| folder.exists()) {
        bytes += files(folder)?.iter().map(|(_, len)| len).sum::<u64>();
    }
    Ok(bytes)
}

/// Returns the name and size of every file under `dir`. Skips files that are deleted during the walk.
pub fn files(dir: &Path) -> Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("listing {}", dir.display()))?.flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => found.extend(files(&entry.path())?),
            Ok(metadata) => found.push((entry.file_name().display().to_string(), metadata.len())),
            Err(_) => {}
        }
    }
    Ok(found)
}
