//! Runs `sarsen bench`, and the fleet's queries.

use super::server::{Server, cpu_s};
use crate::workspace;
use anyhow::{Context, Result, ensure};
use fleet::{Fleet, Query};
use serde_json::Value;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Time after the last request in which the servers' work still counts.
pub const SETTLE: Duration = Duration::from_secs(5);

/// A fleet, and the number of its first scrape.
#[derive(Clone, Copy)]
pub struct Load {
    pub fleet: Fleet,
    pub first: u64,
}

/// The cost of one query.
#[derive(Clone, Copy)]
pub struct Cost {
    pub cpu_ms: f64,
    pub latency_ms: f64,
}

impl Load {
    /// Returns a load whose last scrape is at the current time, like a real sender's. Older samples would be a
    /// backfill, which Sarsen flushes immediately.
    pub fn until_now(series: u64, scrapes: u64) -> Result<Load> {
        let fleet = Fleet::new(series);
        Ok(Load { fleet, first: UNIX_EPOCH.elapsed()?.as_millis() as u64 / fleet.interval_ms - scrapes })
    }

    /// Returns the Unix time at which a scrape begins.
    pub const fn time_s(&self, scrape: u64) -> u64 {
        (self.first + scrape) * self.fleet.interval_ms / 1000
    }

    /// Returns the time that is left until a scrape begins.
    pub fn until(&self, scrape: u64) -> Result<Duration> {
        Ok(Duration::from_secs(self.time_s(scrape)).saturating_sub(UNIX_EPOCH.elapsed()?))
    }

    /// Returns the command that writes some scrapes to all servers in turn.
    pub fn command(&self, servers: &[Server], scrapes: Range<u64>) -> Result<Command> {
        let mut command = command()?;
        command
            .args(["--no-compare", "--allow-other-data"])
            .args(servers.iter().map(|server| format!("--url={}", server.url(""))))
            .arg(format!("--series={}", self.fleet.series))
            .arg(format!("--start={}", self.time_s(scrapes.start)))
            .arg(format!("--duration={}s", self.time_s(scrapes.end) - self.time_s(scrapes.start)));
        Ok(command)
    }

    /// Writes some scrapes, and returns the number of samples per CPU-second of the servers.
    pub fn write(&self, servers: &[Server], scrapes: Range<u64>, flags: &[&str]) -> Result<f64> {
        let before_s = cpu_s(servers)?;
        let report = Report::of(self.command(servers, scrapes)?.args(flags))?;
        std::thread::park_timeout(SETTLE);
        Ok(report.figure("/samples")? / (cpu_s(servers)? - before_s))
    }

    /// Asks the first server several times, without its result cache, and returns the average cost for all servers.
    pub fn ask(&self, servers: &[Server], query: &Query, end_s: u64, times: u32) -> Result<Cost> {
        let (path, params) = query.request(&self.fleet, end_s as i64);
        let params = form_urlencoded::Serializer::new("nocache=1".to_owned()).extend_pairs(params).finish();
        let before_s = cpu_s(servers)?;
        let began = Instant::now();
        for _ in 0..times {
            let answer = servers[0].call("GET", &format!("{path}?{params}"))?;
            ensure!(
                answer.contains("\"metric\""),
                "{:?} finds nothing for {:?}",
                servers[0].system,
                query.name
            );
        }
        let each_ms = |seconds| 1e3 * seconds / f64::from(times);
        Ok(Cost {
            latency_ms: each_ms(began.elapsed().as_secs_f64()),
            cpu_ms: each_ms(cpu_s(servers)? - before_s),
        })
    }
}

/// Returns `sarsen bench`, without the user's profile and namespace.
pub fn command() -> Result<Command> {
    let mut command = Command::new(workspace::sarsen()?);
    command.env_clear().args(["bench", "--output=json", "--seed=1"]);
    Ok(command)
}

/// The output of `sarsen bench`.
pub struct Report(Value);

impl Report {
    pub fn of(command: &mut Command) -> Result<Report> {
        let output = command.stderr(Stdio::inherit()).output().context("running `sarsen bench`")?;
        ensure!(
            output.status.success(),
            "`sarsen bench` failed: {}",
            String::from_utf8_lossy(&output.stdout)
        );
        Ok(Report(serde_json::from_slice(&output.stdout)?))
    }

    /// Returns the number at a JSON pointer.
    pub fn figure(&self, pointer: &str) -> Result<f64> {
        let figure = self.0.pointer(pointer).and_then(Value::as_f64);
        figure.with_context(|| format!("the output of `sarsen bench` lacks {pointer}: {}", self.0))
    }
}
