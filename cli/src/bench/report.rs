//! The figures of a run.

use super::check::Compared;
use crate::output::{Output, print_json};
use crate::table;
use anyhow::{Result, bail, ensure};
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::{Write, stdout};
use std::time::Duration;

/// Numbers of requests by latency in microseconds, rounded down by less than 1 %.
#[derive(Default)]
pub struct Latencies(BTreeMap<u64, u64>);

impl Latencies {
    pub fn add(&mut self, latency: Duration) {
        let micros = latency.as_micros() as u64;
        let dropped_bits = micros.max(1).ilog2().saturating_sub(7);
        *self.0.entry(micros >> dropped_bits << dropped_bits).or_default() += 1;
    }

    pub fn summary(&self) -> Summary {
        let requests: u64 = self.0.values().sum();
        let percentile = |percent: u64| {
            let mut seen = 0;
            let found = self.0.iter().find(|(_, count)| {
                seen += **count;
                seen * 100 >= requests * percent
            });
            found.map_or(0.0, |(micros, _)| *micros as f64 / 1e3)
        };
        Summary { requests, median_ms: percentile(50), p99_ms: percentile(99), max_ms: percentile(100) }
    }
}

#[derive(Default, Serialize)]
pub struct Summary {
    requests: u64,
    median_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

#[derive(Default, Serialize)]
pub struct Report {
    /// A selector for the written series.
    pub selector: String,
    /// Number of acknowledged samples.
    pub samples: u64,
    pub seconds: f64,
    pub samples_per_second: f64,
    /// Time from when the last request was due until its acknowledgement. `None` if it was due before the run.
    pub behind_seconds: Option<f64>,
    pub behind_seconds_max: Option<f64>,
    pub retries: u64,
    /// The latencies of writes, including their retries.
    pub writes: Summary,
    pub queries: BTreeMap<&'static str, Summary>,
    pub failed_queries: u64,
    pub compared: Option<Compared>,
}

impl Report {
    pub fn print(&self, output: Output) -> Result<()> {
        if output == Output::Json {
            return print_json(&serde_json::to_value(self)?);
        }
        let Report { samples, seconds, samples_per_second, retries, .. } = self;
        let retries = table::counted(*retries, "retry", "retries");
        writeln!(
            stdout(),
            "wrote {samples} samples in {seconds:.1} s: {samples_per_second:.0} per second, {retries}"
        )?;
        if let Some((last, max)) = self.behind_seconds.zip(self.behind_seconds_max) {
            writeln!(stdout(), "behind schedule: {max:.1} s at most, {last:.1} s at the end")?;
        }
        if let Some(Compared { correct, missing, wrong, .. }) = &self.compared {
            writeln!(stdout(), "read back: {correct} correct, {missing} missing, {wrong} wrong")?;
        }
        let row = |(name, summary): (&&str, &Summary)| {
            let times = [summary.median_ms, summary.p99_ms, summary.max_ms].map(|ms| format!("{ms:.1} ms"));
            [name.to_string(), summary.requests.to_string()].into_iter().chain(times).collect()
        };
        let rows: Vec<_> = [(&"write", &self.writes)].into_iter().chain(&self.queries).map(row).collect();
        Ok(table::print(&["REQUEST", "COUNT", "MEDIAN", "P99", "MAX"], &rows)?)
    }

    /// Fails if a sample or an answer is missing or wrong.
    pub fn outcome(&self) -> Result<()> {
        if let Some(Compared { example: Some(example), .. }) = &self.compared {
            bail!(
                "the server does not return what it has acknowledged: {example}; \
                 if it relabels, deduplicates or expires samples on purpose, pass --no-compare"
            );
        }
        ensure!(
            self.failed_queries == 0,
            "{} failed",
            table::counted(self.failed_queries, "query", "queries")
        );
        Ok(())
    }
}
