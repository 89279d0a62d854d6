//! Copies the history of a server oldest first, one window of time after the other.

use super::checkpoint::{Checkpoint, State};
use super::copier::{Copier, Counts, WINDOW_MS};
use super::m3::M3;
use super::paths;
use super::progress::{self, Progress};
use super::prompb::Matcher;
use super::source::{History, Source};
use super::target::Target;
use super::{Options, Outcome};
use anyhow::{Context, Result, ensure};
use common::time::print_rfc3339;
use std::ops::Range;

/// The period after the start of an import in which a sample counts as one from the future.
const FUTURE_MS: Range<i64> = 60_000..12 * 3_600_000;

pub fn import(
    source: &Source,
    target: &Target,
    options: &Options,
    selector: Vec<Matcher>,
    Range { start, end }: Range<i64>,
) -> Result<Outcome> {
    ensure!(
        !target.is(source)
            || !options.labels.is_empty()
            || !options.from_header.is_empty()
            || options.from_config.is_some()
            || !options.headers.is_empty()
            || options.dry_run,
        "--from is the target itself; name the target with --url or --namespace"
    );
    let m3 = source.is_m3().then(|| M3::new(source));
    let history: &dyn History = m3.as_ref().map_or(source, |m3| m3);
    let history = if options.graphite { &paths::Paths(history) } else { history };
    let future = end + FUTURE_MS.start..end + FUTURE_MS.end;
    if options.between.end.is_none() && history.has_sample(&selector, future) == Some(true) {
        progress::warn(format_args!(
            "the source has samples ahead of this clock; to copy them too, give a later --end"
        ));
    }
    let mut copier = Copier::new(options, target, selector);

    let checkpoint = Checkpoint::of(options);
    let mut state = match checkpoint.load::<State>() {
        Some(state)
            if state
                .last_copied
                .map_or(Ok(true), |(start, end)| copier.has_window(history, start..end))? =>
        {
            let at = print_rfc3339(state.next);
            progress::note(format_args!("resuming at {at}; to start over, delete {checkpoint}"));
            state
        }
        _ => {
            progress::note(format_args!("looking for the oldest sample in {}", source.url()));
            let start = copier.skip_gap(history, start..end);
            State { start, next: start, last_copied: None, counts: Counts::default() }
        }
    };

    // An interrupted import has written rounded values to its next window.
    copier
        .find_seams(source, if state.next > state.start { state.next + WINDOW_MS } else { state.next }..end);
    if source.is_m3()
        && options.selector.is_none()
        && !options.graphite
        && source.may_have(&[paths::any()], state.start.min(end - WINDOW_MS)..end)
    {
        progress::warn(format_args!(
            "M3 may have Graphite series, with `__g0__` and without a metric name, which are not copied; import them with --graphite"
        ));
    }

    let window_ms = target.window_ms();
    let share = |state: &State| (state.next - state.start) as f64 / (end - state.start) as f64;
    let mut progress = Progress::new(share(&state), state.next, state.counts.samples);
    while state.next < end {
        let window = state.next..end.min(state.next - state.next.rem_euclid(window_ms) + window_ms);
        copier.end_period();
        let counts = copier.copy(history, window.clone(), &mut progress).with_context(|| {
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
            state.next = copier.skip_gap(history, window.end..end);
        } else if counts.missing == 0 {
            state.last_copied = Some((window.start, window.end));
        }
        checkpoint.save(&state);
        progress.advance(share(&state), state.next, state.counts.samples);
    }
    checkpoint.remove();
    Ok(Outcome { range: state.start..end, counts: state.counts, omissions: Vec::new() })
}
