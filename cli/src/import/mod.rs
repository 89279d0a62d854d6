//! `sarsen import`: copies history from a server or its files. clap prints the doc comments of the arguments as help text.
//!
//! ```text
//! Source ─ remote read or export ─┬─► Copier ─ remote write ─► Target
//! files ────────── Batch ─────────┘      ▲───── remote read ──────┘     to compare the samples of each series
//! ```
//!
//! Writes are idempotent, so a retry or a resumed import repeats some of them.

mod batch;
mod checkpoint;
pub mod chunks;
mod copier;
pub mod export;
pub mod files;
mod m3;
mod part;
mod paths;
pub(crate) mod progress;
pub mod prompb;
pub mod remote_read;
pub(crate) mod server;
pub(crate) mod source;
mod target;
mod values;
mod windows;

use crate::args::{InNamespace, Remote, TimeRangeArgs};
use crate::output::{Output, print_json};
use crate::profile::Profile;
use crate::query;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use common::time::{now_ms, parse_duration_ms, print_rfc3339};
use copier::Counts;
use object_store::ObjectStore;
use prompb::{Label, Matcher};
use serde_json::json;
use source::Source;
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use target::Target;
use ureq::http::{HeaderName, HeaderValue};

/// Limit for `--start` and `--end` on both sides of 1970, about 280 years.
const TIME_MS_MAX: i64 = 1 << 43;

#[derive(Debug, Args)]
pub struct Options {
    /// The source: a folder or s3://BUCKET/PATH with Prometheus's blocks, a server's base URL, or that of its remote read or export
    #[arg(long, value_name = "FOLDER|URL")]
    from: String,
    /// YAML file with the source's credentials and certificates, in the keys of a profile
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// A header for the source, such as 'X-Scope-OrgID: team-a'. Can be repeated
    #[arg(long, value_name = "NAME: VALUE", value_parser = parse_header)]
    from_header: Vec<(HeaderName, HeaderValue)>,
    /// Copy only the series that match this selector [default: all]
    #[arg(long = "match", value_name = "SELECTOR")]
    selector: Option<String>,
    /// Copy M3's Graphite series, under their paths, instead of its other series
    #[arg(long)]
    graphite: bool,
    #[command(flatten)]
    between: TimeRangeArgs,
    /// Set a label on every series, or remove it if the value is empty. Can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<Label>,
    /// An external label that tells the replicas in a bucket apart. Each series is copied once, without it. Can be repeated
    #[arg(long = "replica-label", value_name = "NAME")]
    replica_labels: Vec<String>,
    /// Read and count the samples without storing them
    #[arg(long)]
    dry_run: bool,
    /// Continue when the target rejects samples
    #[arg(long)]
    skip_rejected: bool,
    /// Do not read the samples back from the target to compare them
    #[arg(long)]
    no_compare: bool,
    /// A header for the target. Can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE", value_parser = parse_header)]
    headers: Vec<(HeaderName, HeaderValue)>,
    /// The URL at which the target is read for the comparison, if --url only takes writes
    #[arg(long, value_name = "URL")]
    query_url: Option<String>,
    /// Time for which a failing request is retried
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    retry_for: Duration,
    #[command(flatten)]
    namespace: InNamespace,
    #[command(flatten)]
    remote: Remote,
}

impl Options {
    fn compares(&self) -> bool {
        !self.dry_run && !self.no_compare
    }
}

pub(crate) fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once(':').context("expected `NAME: VALUE`")?;
    Ok((name.trim().parse()?, value.trim().parse()?))
}

fn parse_label(text: &str) -> Result<Label> {
    let (name, value) = text.split_once('=').context("expected NAME=VALUE")?;
    ensure!(!["", "__name__"].contains(&name), "the name must not be empty or `__name__`");
    Ok(Label { name: name.to_owned().into(), value: value.to_owned().into() })
}

pub(crate) fn parse_duration(text: &str) -> Result<Duration> {
    let ms = parse_duration_ms(text).context("expected a duration, such as 30m")?;
    Ok(Duration::from_millis(ms.unsigned_abs()))
}

/// The parts of the program that an import uses, and that this crate cannot import.
pub struct Services {
    pub parse_selector: fn(&str) -> Result<Vec<Matcher>, String>,
    /// Returns the client for the scheme and the name of a bucket.
    pub connect: fn(&str, &str) -> object_store::Result<Arc<dyn ObjectStore>>,
}

pub(crate) struct Outcome {
    range: Range<i64>,
    counts: Counts,
    /// The parts of the source that could not be read, each with its cause.
    omissions: Vec<String>,
}

pub(crate) fn run(options: &Options, services: &Services) -> Result<()> {
    let now = now_ms();
    let is_server = ["http://", "https://"].iter().any(|scheme| options.from.starts_with(scheme));
    let (start, end) = query::range(&options.between, now)?;
    let [earliest, latest] = if is_server { [0, now] } else { [i64::MIN, i64::MAX] };
    let [start, last] =
        [start.unwrap_or(earliest), end.unwrap_or(latest)].map(|t| t.clamp(-TIME_MS_MAX, TIME_MS_MAX));
    ensure!(start <= last, "--start is after --end");
    let selector = options.selector.as_deref().map(services.parse_selector).transpose();
    let selector = selector
        .map_err(anyhow::Error::msg)
        .context("parse error in --match, which must be a plain selector")?;

    if let Some(matcher) = selector.iter().flatten().find(|one| options.replica_labels.contains(&one.name)) {
        bail!("--replica-label reads all replicas, so remove `{}` from --match", matcher.name);
    }

    if is_server {
        ensure!(
            options.replica_labels.is_empty(),
            "--replica-label is for folders and buckets; from a server, copy one replica with --match '{{NAME=\"VALUE\"}}' --label NAME="
        );
        let profile = options.from_config.as_deref().map(Profile::read).transpose()?.unwrap_or_default();
        let source = Source::discover(&options.from, &profile, options.from_header.clone())?;
        let target = Target::open(options, now)?;
        ensure!(
            !options.graphite || source.is_m3(),
            "--graphite is for M3; other servers keep the paths as metric names"
        );
        let selector = match options.graphite {
            true => selector.into_iter().flatten().chain([paths::any()]).collect(),
            false => selector.unwrap_or_else(|| vec![Matcher::new("__name__", "!=", "")]),
        };
        report(options, &windows::import(&source, &target, options, selector, start..last + 1)?, &target)
    } else {
        ensure!(!options.graphite, "--graphite is for the URL of an M3 coordinator");
        let store =
            files::store::Store::open(&options.from, services, options.retry_for).context("--from")?;
        ensure!(
            options.from_config.is_none() && options.from_header.is_empty(),
            "--from-config and --from-header are for servers; a bucket takes its keys from the environment, and a tenant from its path"
        );
        let target = Target::open(options, now)?;
        report(
            options,
            &files::import(&store, &target, options, selector.unwrap_or_default(), start..last + 1)?,
            &target,
        )
    }
}

/// Prints the counts, and fails if there was nothing to copy or samples are missing.
fn report(options: &Options, outcome: &Outcome, target: &Target) -> Result<()> {
    let Counts { samples, histograms, missing } = outcome.counts;
    for omission in &outcome.omissions {
        progress::note(format_args!("left out, wholly or in part: {omission}"));
    }
    let is_whole = outcome.omissions.is_empty();
    ensure!(samples > 0 || is_whole, "no sample could be read");
    ensure!(
        samples > 0,
        "the source has no such samples; check --match, --start and --end, and the tenant in --from or --from-header"
    );
    let [start, end] = [outcome.range.start, outcome.range.end - 1].map(print_rfc3339);
    // Missing samples take precedence over a closed output, which ends the program with exit code 0.
    let printed = if options.remote.output == Output::Json {
        let missing = options.compares().then_some(missing);
        let mut counts = json!({ "start": start, "end": end, "samples": samples, "histograms": histograms, "missing": missing });
        if !is_whole {
            counts["omissions"] = json!(outcome.omissions);
        }
        print_json(&counts)
    } else {
        let outcome = if options.dry_run {
            "nothing was stored (--dry-run)".to_owned()
        } else if options.no_compare {
            "in target  not compared (--no-compare)".to_owned()
        } else {
            format!("in target  {} of them", samples - missing)
        };
        let source = format!("in source  {samples} samples, including {histograms} native histograms");
        writeln!(io::stdout(), "period     {start} to {end}\n{source}\n{outcome}")
            .map_err(anyhow::Error::from)
    };
    if target.is_foreign && histograms > 0 && (missing > 0 || options.no_compare) {
        progress::warn(format_args!(
            "some servers, such as older releases of VictoriaMetrics, accept native histograms without storing them as such"
        ));
    }
    ensure!(is_whole, "the parts of the source that are named above could not be read");
    if missing > 0 {
        let cause = match target.lossy_settings() {
            Some(settings) => format!("if {settings} of the namespace explains that, use --no-compare"),
            None => "the warnings above name an example".to_owned(),
        };
        bail!("{missing} of {samples} samples are missing in the target; {cause}");
    }
    printed
}
