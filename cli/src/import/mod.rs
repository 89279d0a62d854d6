//! `sarsen import`: copies history from another server. clap prints the doc comments of the arguments as help text.
//!
//! ```text
//! Source ─ remote read or export ─► Copier ─ remote write ─► Target
//!                                      ▲───── remote read ──────┘     to compare the samples of each series
//! ```
//!
//! The history is copied oldest first, one window of time after the other. Writes are idempotent, so a retry or a resumed
//! import repeats part of a window.

mod checkpoint;
pub mod chunks;
mod copier;
pub mod export;
mod part;
pub(crate) mod progress;
pub(crate) mod prompb;
pub mod remote_read;
pub(crate) mod server;
pub(crate) mod source;
mod target;
mod values;

use crate::args::{InNamespace, Remote, TimeRangeArgs};
use crate::output::{Output, print_json};
use crate::profile::Profile;
use crate::query;
use anyhow::{Context, Result, bail, ensure};
use checkpoint::{Checkpoint, State};
use clap::Args;
use common::time::{now_ms, parse_duration_ms, print_rfc3339};
use copier::{Copier, Counts, WINDOW_MS};
use progress::Progress;
use prompb::{Label, Matcher};
use serde_json::json;
use source::Source;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;
use target::Target;
use ureq::http::{HeaderName, HeaderValue};

/// Limit for `--start` and `--end` on both sides of 1970, about 280 years.
const TIME_MS_MAX: i64 = 1 << 43;

#[derive(Debug, Args)]
pub struct Options {
    /// The source: its base URL, or the URL of its remote read or export route
    #[arg(long, value_name = "URL")]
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
    #[command(flatten)]
    between: TimeRangeArgs,
    /// Set a label on every series, or remove it if the value is empty. Can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<Label>,
    /// Read and count the samples without storing them
    #[arg(long)]
    dry_run: bool,
    /// Continue when the target rejects samples
    #[arg(long)]
    skip_rejected: bool,
    /// Do not read the samples back from the target to compare them
    #[arg(long)]
    no_compare: bool,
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

pub(crate) fn run(options: &Options) -> Result<()> {
    let now = now_ms();
    let (start, end) = query::range(&options.between, now)?;
    let [start, last] = [start.unwrap_or(0), end.unwrap_or(now)].map(|t| t.clamp(-TIME_MS_MAX, TIME_MS_MAX));
    ensure!(start <= last, "--start is after --end");
    let end = last + 1;

    let profile = options.from_config.as_deref().map(Profile::read).transpose()?.unwrap_or_default();
    let source = Source::discover(&options.from, &profile, options.from_header.clone())?;
    let target = Target::open(options, now)?;
    let selector = target.parse_selector(options.selector.as_deref())?;
    ensure!(
        source.url() != target.reader.url()
            || !options.labels.is_empty()
            || !options.from_header.is_empty()
            || options.from_config.is_some()
            || options.dry_run,
        "--from is the target itself; name the target with --url or --namespace"
    );
    let mut copier = Copier::new(options, &source, &target, selector);

    let checkpoint = Checkpoint::of(options);
    let mut state = match checkpoint.load() {
        Some(state) if copier.can_resume(state.last_copied)? => {
            let at = print_rfc3339(state.next);
            progress::note(format_args!("resuming at {at}; to start over, delete {checkpoint}"));
            state
        }
        _ => {
            progress::note(format_args!("looking for the oldest sample in {}", source.url()));
            let start = copier.skip_gap(start..end);
            State { start, next: start, last_copied: None, counts: Counts::default() }
        }
    };

    // An interrupted import has written rounded values to its next window.
    copier.find_seams(if state.next > state.start { state.next + WINDOW_MS } else { state.next }..end);
    if source.is_m3()
        && options.selector.is_none()
        && source.may_have(&[Matcher::new("__g0__", "!=", "")], state.start.min(end - WINDOW_MS)..end)
    {
        progress::warn(format_args!(
            "M3 may have Graphite series, with `__g0__` and without a metric name, which are not copied; read them through its Graphite API, and send them as Graphite lines"
        ));
    }
    let mut progress = Progress::new(state.start..end, state.next, state.counts.samples);
    while state.next < end {
        let window = state.next..end.min(state.next - state.next.rem_euclid(WINDOW_MS) + WINDOW_MS);
        let counts = copier.copy(window.clone(), &mut progress).with_context(|| {
            let at = print_rfc3339(window.start);
            let advice = if state.counts.samples == 0 && options.between.start.is_none() {
                " (if the source refuses times outside its retention, give --start)"
            } else {
                ""
            };
            format!("stopped at {at}, where the same command will resume{advice}")
        })?;
        state.counts += counts;
        state.next = window.end;
        if counts.samples == 0 {
            state.next = copier.skip_gap(window.end..end);
        } else if counts.missing == 0 {
            state.last_copied = Some((window.start, window.end));
        }
        checkpoint.save(&state);
        progress.advance(state.next, state.counts.samples);
    }
    drop(progress);
    checkpoint.remove();
    report(options, &state, last, &target)
}

/// Prints the counts, and fails if there was nothing to copy or samples are missing.
fn report(options: &Options, state: &State, last: i64, target: &Target) -> Result<()> {
    let Counts { samples, histograms, missing } = state.counts;
    ensure!(
        samples > 0,
        "the source has no such samples; check --match, --start and --end, and the tenant in --from or --from-header"
    );
    let [start, end] = [state.start, last].map(print_rfc3339);
    // Missing samples take precedence over a closed output, which ends the program with exit code 0.
    let printed = if options.remote.output == Output::Json {
        let missing = options.compares().then_some(missing);
        print_json(
            &json!({ "start": start, "end": end, "samples": samples, "histograms": histograms, "missing": missing }),
        )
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
    if missing > 0 {
        let cause = match target.lossy_settings() {
            Some(settings) => format!("if {settings} of the namespace explains that, use --no-compare"),
            None => "the warnings above name an example".to_owned(),
        };
        bail!("{missing} of {samples} samples are missing in the target; {cause}");
    }
    printed
}
