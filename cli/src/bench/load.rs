//! Sends the writes, and the queries beside them.

use super::report::{Latencies, Report};
use super::servers::Servers;
use super::{Options, Plan, in_parallel};
use crate::import::progress::{self, StatusLine};
use crate::import::source::compress;
use anyhow::{Context, Result};
use common::time::now_ms;
use fleet::QUERIES;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// Maximum time for which a waiting writer does not notice that another has failed.
const PAUSE_MS_MAX: i64 = 200;

struct Load<'a> {
    options: &'a Options,
    plan: &'a Plan,
    began: Instant,
    began_ms: i64,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    report: Report,
    writes: Latencies,
    queries: BTreeMap<&'static str, Latencies>,
    /// The latest time up to which a request has been acknowledged.
    written_until: i64,
    status: StatusLine,
}

pub fn run(options: &Options, plan: &Plan) -> Result<Report> {
    let load = Load { options, plan, began: Instant::now(), began_ms: now_ms(), tally: Mutex::default() };
    let servers = Servers::new(options, 0)?;
    let seconds = std::thread::scope(|scope| {
        let (_writing, ended) = mpsc::channel();
        scope.spawn(|| options.query_every.map(|pause| load.query(servers, pause, ended)));
        let written = in_parallel(options.connections, |number, has_failed| load.write(number, has_failed));
        written.map(|()| load.began.elapsed().as_secs_f64())
    });
    let Tally { report, writes, queries, .. } = load.tally.into_inner();
    let seconds =
        seconds.with_context(|| format!("stopped after {} of {} samples", report.samples, plan.samples()))?;
    Ok(Report {
        seconds,
        samples_per_second: report.samples as f64 / seconds,
        writes: writes.summary(),
        queries: queries.into_iter().map(|(name, latencies)| (name, latencies.summary())).collect(),
        ..report
    })
}

impl Load<'_> {
    /// Returns the Unix time in milliseconds, without the steps of the wall clock.
    fn now_ms(&self) -> i64 {
        self.began_ms + self.began.elapsed().as_millis() as i64
    }

    /// Sends one connection's requests. A series always uses the same connection, so its samples arrive in order.
    fn write(&self, connection: u64, has_failed: &AtomicBool) -> Result<()> {
        let Options { batch, connections, series, .. } = *self.options;
        let servers = Servers::new(self.options, connection)?;
        let mut request = Vec::new();
        for scrape in self.plan.scrapes.clone() {
            for first in (connection * batch..series).step_by((connections * batch) as usize) {
                let end = series.min(first + batch);
                let time = self.plan.time(scrape, end);
                let due = time + self.plan.delay_ms;
                while let left @ 1.. = due - self.now_ms()
                    && !has_failed.load(Relaxed)
                {
                    std::thread::park_timeout(Duration::from_millis(left.min(PAUSE_MS_MAX) as u64));
                }
                if has_failed.load(Relaxed) {
                    return Ok(());
                }
                request.clear();
                self.plan.fleet.encode(first..end, scrape, &mut request);
                let body = compress(&request);
                let sent = Instant::now();
                servers.retry(|server| {
                    server.write(&body).inspect_err(|_| self.tally.lock().report.retries += 1)
                })?;
                self.record(end - first, sent.elapsed(), time);
            }
        }
        Ok(())
    }

    fn record(&self, samples: u64, latency: Duration, time: i64) {
        let Tally { report, writes, written_until, status, .. } = &mut *self.tally.lock();
        writes.add(latency);
        report.samples += samples;
        *written_until = time.max(*written_until);
        let due = time + self.plan.delay_ms;
        let behind = (due > self.began_ms).then(|| (self.now_ms() - due) as f64 / 1e3);
        report.behind_seconds = behind;
        report.behind_seconds_max = report.behind_seconds_max.into_iter().chain(behind).reduce(f64::max);
        if self.options.is_quiet {
            return;
        }
        status.show(|| {
            let percent = 100 * report.samples / self.plan.samples();
            let rate = report.samples as f64 / self.began.elapsed().as_secs_f64();
            let behind = behind.map(|seconds| format!(", {seconds:.1} s behind")).unwrap_or_default();
            format!(
                "{percent} %, {} samples, {rate:.0}/s{behind}, {} retries",
                report.samples, report.retries
            )
        });
    }

    /// Asks one query after the other about the newest samples, until the writes have `ended`.
    fn query(&self, servers: Servers, pause: Duration, ended: mpsc::Receiver<()>) {
        let mut queries = QUERIES.iter().cycle();
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let until = self.tally.lock().written_until;
            let Some(query) = (until > 0).then(|| queries.next()).flatten() else { continue };
            let (path, params) = query.request(&self.plan.fleet, until / 1000 + 1);
            let sent = Instant::now();
            let answer = servers.any(|server| server.get(path, &params));
            let mut tally = self.tally.lock();
            match answer {
                Ok(_) => tally.queries.entry(query.name).or_default().add(sent.elapsed()),
                Err(failure) => {
                    tally.report.failed_queries += 1;
                    if tally.report.failed_queries.is_power_of_two() {
                        progress::warn(format_args!(
                            "the query {:?} failed: {:#}",
                            query.name, failure.error
                        ));
                    }
                }
            }
        }
    }
}
