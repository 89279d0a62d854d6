//! Runs `tsbench` and parses its JSON output.

use super::Options;
use super::server::Server;
use crate::process::output;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::ops::Range;
use std::process::Command;
use std::time::UNIX_EPOCH;

/// The default scrape interval of `tsbench`.
pub const SCRAPE_INTERVAL_S: u64 = 15;

/// The number of series to write, and the time of their first scrape.
#[derive(Clone, Copy)]
pub struct Fleet {
    pub series: u64,
    pub start_s: u64,
}

impl Fleet {
    /// Returns a workload whose last scrape is at the current time, like a real sender's. Older samples would be a
    /// backfill, which Sarsen flushes immediately.
    pub fn until_now(series: u64, scrapes: u64) -> Result<Fleet> {
        Ok(Fleet { series, start_s: UNIX_EPOCH.elapsed()?.as_secs() - scrapes * SCRAPE_INTERVAL_S })
    }
}

/// The output of one `tsbench` run.
pub struct Report(pub Value);

impl Report {
    /// Returns the number at a JSON pointer.
    pub fn figure(&self, pointer: &str) -> Result<f64> {
        let figure = self.0.pointer(pointer).and_then(Value::as_f64);
        figure.with_context(|| format!("the output of tsbench lacks {pointer}: {}", self.0))
    }

    /// Returns the server's resident memory after a write.
    pub fn memory_mib(&self) -> Result<f64> {
        Ok(self.figure("/server_settled/rss_bytes")? / f64::from(1 << 20))
    }
}

pub struct Tsbench<'a>(pub &'a Options);

impl Tsbench<'_> {
    /// Writes a range of scrapes. The measurement includes the server's work in the following ten seconds.
    pub fn write(&self, server: &Server, fleet: Fleet, scrapes: Range<u64>) -> Result<Report> {
        let report = report(
            self.command("write", server, "/api/v1/write")
                .args(["--prebuild", "--settle", "10s", "--protocol", &self.0.protocol])
                .args(["--connections", &self.0.connections.to_string()])
                .args(["--series", &fleet.series.to_string(), "--start", &fleet.start_s.to_string()])
                .args(["--first-step", &scrapes.start.to_string()])
                .args(["--steps", &(scrapes.end - scrapes.start).to_string()]),
        )?;
        ensure!(
            report.figure("/failed_samples")? == 0.0,
            "{:?} refused samples: {}",
            server.system,
            report.0
        );
        Ok(report)
    }

    /// Runs the queries over data that ends at `end_s`.
    pub fn query(&self, server: &Server, end_s: u64, flags: &[&str]) -> Result<Report> {
        report(self.command("query", server, "").args(["--end", &end_s.to_string()]).args(flags))
    }

    fn command(&self, name: &str, server: &Server, path: &str) -> Command {
        let mut command = Command::new(&self.0.tsbench);
        command.args([name, "--url", &server.url(path), "--pid", &server.pid().to_string()]);
        command
    }
}

fn report(command: &mut Command) -> Result<Report> {
    Ok(Report(serde_json::from_str(&output(command)?).context("parsing the output of tsbench")?))
}
