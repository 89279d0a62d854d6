//! `sarsen bench`: writes a generated fleet to any remote write server, queries it meanwhile, and reads it back. clap
//! prints the doc comments of the arguments as help text.
//!
//! A sample is sent when its timestamp is due. A run that starts in the past therefore writes as fast as it can.

pub(crate) mod check;
pub(crate) mod load;
mod report;
mod servers;

use crate::args::InNamespace;
use crate::import::{parse_duration, parse_header, progress};
use crate::output::Output;
use crate::profile;
use anyhow::{Context, Result, ensure};
use clap::{Parser, value_parser};
use common::time::{now_ms, parse_human_time, print_duration_ms};
use fleet::Fleet;
use servers::Servers;
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use ureq::http::{HeaderName, HeaderValue};

#[derive(Debug, Parser)]
pub struct Options {
    /// The server's base URL, or the URL of its remote write route. Requests take turns between several [env: SARSEN_URL]
    #[arg(long = "url", value_name = "URL", default_value = profile::url(), value_delimiter = ',')]
    urls: Vec<String>,
    /// Base URL for queries, if the server reads and writes at different addresses
    #[arg(long, value_name = "URL")]
    query_url: Option<String>,
    /// A header for all requests, such as 'X-Scope-OrgID: bench'. Can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE", value_parser = parse_header)]
    headers: Vec<(HeaderName, HeaderValue)>,
    #[command(flatten)]
    namespace: InNamespace,
    /// Number of active series
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    series: u64,
    /// Time between two samples of a series [default: 15s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    interval: Option<Duration>,
    /// Samples per second, which sets the interval; or `unlimited`, to write the past --duration at full speed
    #[arg(long, value_parser = parse_rate)]
    rate: Option<Rate>,
    /// Time that the samples span
    #[arg(long, default_value = "1m", value_parser = parse_duration)]
    duration: Duration,
    /// Time of the first samples. Those in the past are sent at full speed [default: now]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    start: Option<String>,
    /// Replace each pod after this time. Pods have three eighths of the series [default: never]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    churn: Option<Duration>,
    /// Selects the labels and values [default: a new one for each run]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Number of concurrent requests
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = value_parser!(u64).range(1..=1000))]
    connections: u64,
    /// Number of samples in a request
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = value_parser!(u64).range(1..=100_000))]
    batch: u64,
    /// Pause between the queries beside the writes [default: no queries]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    query_every: Option<Duration>,
    /// Do not read the samples back to compare them
    #[arg(long)]
    no_compare: bool,
    /// Write even if the namespace has other data, or cannot be queried
    #[arg(long)]
    allow_other_data: bool,
    /// Time for which a failing request is retried, and for which written samples may stay invisible
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    retry_for: Duration,
    /// Time after which a silent server counts as failed
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    /// Whether the progress of the writes is hidden.
    #[arg(skip)]
    pub(crate) is_quiet: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rate {
    PerSecond(NonZeroU64),
    Unlimited,
}

fn parse_rate(text: &str) -> Result<Rate> {
    match text {
        "unlimited" => Ok(Rate::Unlimited),
        _ => text.parse().ok().map(Rate::PerSecond).context("expected a positive number, or `unlimited`"),
    }
}

/// The samples of one run.
pub(crate) struct Plan {
    fleet: Fleet,
    scrapes: Range<u64>,
    /// Time from a sample's timestamp until it is sent. It lets a run begin at once in the middle of an interval.
    delay_ms: i64,
}

impl Plan {
    pub fn new(options: &Options, now: i64) -> Result<Plan> {
        let interval_ms = match options.rate {
            Some(Rate::PerSecond(rate)) => {
                ensure!(options.interval.is_none(), "a --rate sets the interval; give only one of the two");
                options.series * 1000 / rate
            }
            _ => options.interval.map_or(15_000, |interval| interval.as_millis() as u64),
        };
        ensure!(
            (1..=86_400_000).contains(&interval_ms),
            "a series would get a sample every {interval_ms} ms; change --series, --rate or --interval to get 1ms to 1d"
        );
        ensure!(!options.duration.is_zero(), "--duration must be positive");
        ensure!(!options.timeout.is_zero(), "--timeout must be positive");
        let count = (options.duration.as_millis() as u64).div_ceil(interval_ms);
        let start = match (&options.start, options.rate) {
            (Some(text), _) => parse_human_time(text, now)
                .context("--start must be a time, such as -1h or 2026-01-01T00:00:00Z")?,
            (None, Some(Rate::Unlimited)) => now.saturating_sub_unsigned(count * interval_ms),
            (None, _) => now,
        };
        ensure!(
            (0..=now).contains(&start),
            "the first sample must be between 1970 and now; change --start or --duration"
        );
        let pod_lifetime_ms = options.churn.map(|churn| churn.as_millis() as u64).filter(|ms| *ms > 0);
        // A repeated seed would measure series that exist already.
        let seed = options.seed.unwrap_or(now as u64);
        let first = start as u64 / interval_ms;
        Ok(Plan {
            fleet: Fleet { seed, series: options.series, interval_ms, pod_lifetime_ms },
            scrapes: first..first + count,
            delay_ms: start % interval_ms as i64,
        })
    }

    fn samples(&self) -> u64 {
        self.fleet.series.saturating_mul(self.scrapes.end - self.scrapes.start)
    }

    /// Returns the time at which a scrape reaches a series.
    fn time(&self, scrape: u64, series: u64) -> i64 {
        (scrape * self.fleet.interval_ms + series * self.fleet.interval_ms / self.fleet.series) as i64
    }
}

/// Runs `work` on `threads` threads. Its second argument is set once one of them has failed.
fn in_parallel(threads: u64, work: impl Fn(u64, &AtomicBool) -> Result<()> + Sync) -> Result<()> {
    let has_failed = AtomicBool::new(false);
    let run = |number| work(number, &has_failed).inspect_err(|_| has_failed.store(true, Relaxed));
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|number| scope.spawn(move || run(number))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("BUG: a thread has panicked"))
    })
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let plan = Plan::new(options, now_ms())?;
    let servers = Servers::new(options, 0)?;
    if !options.allow_other_data {
        servers.refuse_other_data()?;
    }
    if !options.no_compare {
        servers.check_readable()?;
    }
    let selector = format!("{{{}={:?}}}", fleet::MARK, plan.fleet.name());
    let interval = print_duration_ms(plan.fleet.interval_ms as i64);
    progress::note(format_args!(
        "writing {} samples to {selector}: {} series, every {interval} for {}, --seed {}",
        plan.samples(),
        options.series,
        print_duration_ms(plan.time(plan.scrapes.end, 0) - plan.time(plan.scrapes.start, 0)),
        plan.fleet.seed
    ));
    let mut report = load::run(options, &plan)?;
    report.selector = selector;
    // The figures of a long run are worth printing even if its samples cannot be read.
    let compared = (!options.no_compare).then(|| check::run(options, &plan)).transpose();
    report.compared = compared.as_ref().ok().cloned().flatten();
    report.print(options.output)?;
    compared.context("cannot read the samples back")?;
    report.outcome()
}
