//! Benchmark of `sarsen import` on the block and the log that a real Prometheus has written.

use super::load::Load;
use super::{Bench, Server, System, Table};
use crate::workspace;
use anyhow::{Result, ensure};
use std::path::Path;
use std::process::Command;
use std::slice::from_ref;

/// Numbers of series and of scrapes. The later sources have ten times the samples of the first.
const SIZES: [(u64, u64); 3] = [(100_000, 60), (100_000, 600), (1_000_000, 60)];

pub fn measure(bench: &Bench<'_>, table: &mut Table) -> Result<()> {
    for (series, scrapes) in SIZES {
        let mut source = bench.start("import", System::Prometheus)?;
        source.restart_with("--web.enable-admin-api")?;
        Load::until_now(series, scrapes)?.write(from_ref(&source), 0..scrapes, &[])?;
        source.call("POST", "/api/v1/admin/tsdb/snapshot")?;
        source.kill();

        for (kind, folder) in [("block", source.data().join("snapshots")), ("log", source.data())] {
            let usage = import(&folder, &bench.start("import", System::Sarsen)?)?;
            let cpu_s: f64 = [usage.ru_utime, usage.ru_stime]
                .iter()
                .map(|time| time.tv_sec as f64 + time.tv_usec as f64 / 1e6)
                .sum();
            let what = format!("{kind} of {series} series with {scrapes} samples");
            table.add(&format!("{what}: samples/CPU-s"), System::Sarsen, (series * scrapes) as f64 / cpu_s);
            table.add(&format!("{what}: peak memory, MiB"), System::Sarsen, usage.ru_maxrss as f64 / 1024.0);
        }
    }
    Ok(())
}

/// Imports and compares a folder, and returns the resources that the importer has used.
#[expect(unsafe_code, reason = "the standard library does not return the resource usage of a child")]
fn import(folder: &Path, target: &Server) -> Result<libc::rusage> {
    let mut command = Command::new(workspace::sarsen()?);
    command.env_clear().env("XDG_STATE_HOME", target.data().with_file_name("state"));
    let pid =
        command.args(["import", "--url", &target.url(""), "--from"]).arg(folder).spawn()?.id().cast_signed();
    let mut status = 0;
    // SAFETY: the structure consists of integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the call writes only to `status` and `usage`.
    let ended = unsafe { libc::wait4(pid, &mut status, 0, &mut usage) };
    ensure!(ended == pid && status == 0, "the import of {} has failed", folder.display());
    Ok(usage)
}
