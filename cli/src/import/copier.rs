//! Copies windows of time, and compares the number of samples of each series.

use super::Options;
use super::part::Part;
use super::progress::{self, Progress};
use super::prompb::{Label, Matcher, TimeSeries, series_name};
use super::server::{Backoff, Failure, Kind};
use super::source::Source;
use super::target::Target;
use anyhow::{Context, Result};
use common::time::print_rfc3339;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::ops::{AddAssign, Range};

/// Length of a window. Windows are aligned like the blocks of Prometheus and Sarsen.
pub const WINDOW_MS: i64 = 2 * 3_600_000;

/// Maximum time that one search for samples covers, about three weeks. The source may load all samples in it.
const SEARCH_MS_MAX: i64 = 256 * WINDOW_MS;

/// The start of 2015. Earlier samples are so rare that a search may cover any time up to it.
const RARE_BEFORE_MS: i64 = 1_420_070_400_000;

/// Maximum number of series in one read, whose counts take 70 MB.
const SERIES_MAX: usize = 3_500_000;

/// Consecutive temporary failures before a read is split. Servers also report their limits as timeouts and cut streams.
const FAILURES_BEFORE_SPLIT: u32 = 3;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Number of samples in the source, including histograms.
    pub samples: u64,
    pub histograms: u64,
    /// Number of those samples that the target does not return.
    pub missing: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, more: Counts) {
        self.samples += more.samples;
        self.histograms += more.histograms;
        self.missing += more.missing;
    }
}

pub struct Copier<'a> {
    options: &'a Options,
    source: &'a Source<'a>,
    target: &'a Target<'a>,
    selector: Vec<Matcher>,
    /// The selector for the same series in the target, where they have the labels of `--label`.
    target_selector: Vec<Matcher>,
    parts: Vec<Part>,
    has_shown_missing: bool,
    /// Whether samples are written to the target, or only counted and compared.
    writes: bool,
}

impl<'a> Copier<'a> {
    pub fn new(
        options: &'a Options,
        source: &'a Source<'a>,
        target: &'a Target<'a>,
        selector: Vec<Matcher>,
    ) -> Copier<'a> {
        let mut target_selector = selector.clone();
        for Label { name, value } in &options.labels {
            let [name, value] = [name, value].map(|text| String::from_utf8_lossy(text));
            target_selector.retain(|matcher| matcher.name != name);
            target_selector.push(Matcher::new(&name, "=", &value));
        }
        let (parts, writes) = (vec![Part::WHOLE], !options.dry_run);
        Copier { options, source, target, selector, target_selector, parts, has_shown_missing: false, writes }
    }

    /// Returns whether the target still has the source's samples in the last copied window. Since then, the target may
    /// have been recreated, or either URL may lead to another server.
    pub fn can_resume(&self, last_copied: Option<(i64, i64)>) -> Result<bool> {
        let Some((start, end)) = last_copied else { return Ok(true) };
        if !self.options.compares() {
            return Ok(self.target.reader.may_have(&self.target_selector, start..end));
        }
        let copier = Copier::new(self.options, self.source, self.target, self.selector.clone());
        let counts = Copier { writes: false, has_shown_missing: true, ..copier }
            .copy(start..end, &mut Progress::new(start..end, start, 0))
            .context("cannot compare the last samples that were copied before the interruption")?;
        Ok(counts.samples > 0 && counts.missing == 0)
    }

    /// Returns the start of the first window in `range` that may have samples, or the end of the range.
    pub fn skip_gap(&self, range: Range<i64>) -> i64 {
        first_window(range, |range| self.source.may_have(&self.selector, range))
    }

    /// Copies one window, in as many reads as the limits of both servers require.
    pub fn copy(&mut self, window: Range<i64>, progress: &mut Progress) -> Result<Counts> {
        let mut pending: Vec<(Part, i64)> = self.parts.drain(..).map(|part| (part, window.start)).collect();
        let (mut total, mut backoff) = (Counts::default(), Backoff::new(self.options.retry_for));
        while let Some((part, start)) = pending.pop() {
            if start == window.end {
                self.parts.push(part.regrown());
                continue;
            }
            let range = start..window.end.min(start + part.span_ms);
            let Failure { kind, error } = match self.copy_part(&part, range.clone(), progress) {
                Ok(counts) => {
                    total += counts;
                    backoff = Backoff::new(self.options.retry_for);
                    pending.push((part, range.end));
                    continue;
                }
                Err(failure) => failure,
            };
            let split = || part.split(self.source.metric_names(&self.selector, range).unwrap_or_default());
            let parts = match kind {
                Kind::Refused => split().ok_or_else(|| {
                    part.locate(error)
                        .context("even a small read is refused; raise that server's limit, or narrow --match")
                })?,
                Kind::Temporary => {
                    backoff.wait(part.locate(error))?;
                    let smaller =
                        backoff.failures.is_multiple_of(FAILURES_BEFORE_SPLIT).then(split).flatten();
                    smaller.unwrap_or_else(|| vec![part])
                }
                Kind::NotFound | Kind::Fatal => return Err(error),
            };
            pending.extend(parts.into_iter().map(|part| (part, start)));
        }
        Ok(total)
    }

    /// Copies the result of one read, and reads it back.
    fn copy_part(
        &mut self,
        part: &Part,
        range: Range<i64>,
        progress: &mut Progress,
    ) -> Result<Counts, Failure> {
        let [selector, target_selector] = [&self.selector, &self.target_selector]
            .map(|selector| selector.iter().cloned().chain(part.matchers()).collect::<Vec<_>>());
        let (mut counts, mut request) = (Counts::default(), Vec::new());
        // Number of samples that were not yet seen in the target, by the hash of their labels.
        let mut unseen = HashMap::<u64, u64>::new();
        let hasher = unseen.hasher().clone();
        self.source.read(&selector, range.clone(), &mut |mut series| {
            relabel(&mut series.labels, &self.options.labels);
            self.target.admit(&series)?;
            let samples = distinct_timestamps(&series);
            counts += Counts { samples, histograms: series.histograms.len() as u64, missing: 0 };
            progress.add(samples);
            if self.options.compares() {
                if unseen.len() == SERIES_MAX {
                    return Err(
                        Kind::Refused.because(format_args!("a read has more than {SERIES_MAX} series"))
                    );
                }
                *unseen.entry(hasher.hash_one(&series.labels)).or_default() += samples;
            }
            if self.writes {
                self.target.write(&series, &mut request)?;
            }
            Ok(())
        })?;
        self.target.flush(&mut request)?;
        if unseen.is_empty() {
            return Ok(counts);
        }

        self.target.reader.read(&target_selector, range.clone(), &mut |series| {
            if let Some(unseen) = unseen.get_mut(&hasher.hash_one(&series.labels)) {
                *unseen = unseen.saturating_sub(distinct_timestamps(&series));
            }
            Ok(())
        })?;
        counts.missing = unseen.values().sum();
        if counts.missing > 0 && !self.has_shown_missing {
            // Labels are not kept, so an example needs another read. Its failure only costs the example.
            let _ = self.source.read(&selector, range.clone(), &mut |mut series| {
                relabel(&mut series.labels, &self.options.labels);
                let Some(missing @ 1..) = unseen.get(&hasher.hash_one(&series.labels)) else { return Ok(()) };
                let [start, end] = [range.start, range.end].map(print_rfc3339);
                let name = series_name(&series.labels);
                progress::warn(format_args!(
                    "the target lacks {missing} samples of {name} between {start} and {end}"
                ));
                self.has_shown_missing = true;
                Err(Kind::Fatal.because("found an example"))
            });
        }
        Ok(counts)
    }
}

/// Applies `--label`, and brings the labels into the form in which the target returns them.
fn relabel(labels: &mut Vec<Label>, changes: &[Label]) {
    for change in changes {
        labels.retain(|label| label.name != change.name);
        labels.push(change.clone());
    }
    labels.retain(|label| !label.value.is_empty());
    labels.sort_unstable();
}

/// Counts samples as the target stores them. VictoriaMetrics can hold several for one timestamp.
fn distinct_timestamps(series: &TimeSeries) -> u64 {
    let mut timestamps: Vec<i64> = series.timestamps().collect();
    timestamps.sort_unstable();
    timestamps.dedup();
    timestamps.len() as u64
}

/// Skips the empty windows at the start of `range`, in steps that double until one finds samples, and then halve.
fn first_window(range: Range<i64>, may_have: impl Fn(Range<i64>) -> bool) -> i64 {
    let (mut at, mut windows, mut is_growing) = (range.start, 1, true);
    while at < range.end && windows > 0 {
        let end = range.end.min((at.div_euclid(WINDOW_MS) + windows) * WINDOW_MS);
        if may_have(at..end) {
            (windows, is_growing) = (windows / 2, false);
        } else {
            at = end;
            if is_growing {
                windows = (2 * windows).min(SEARCH_MS_MAX.max(RARE_BEFORE_MS - at) / WINDOW_MS);
            }
        }
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn the_search_finds_the_window_of_the_oldest_sample_in_few_short_reads() {
        let end = 1_800_000_000_001;
        let recent = (1..2000).map(|step| end - step * 987_654_321 / 10);
        for oldest in [0, WINDOW_MS - 1, WINDOW_MS, RARE_BEFORE_MS, end - 1].into_iter().chain(recent) {
            let reads = Cell::new(0);
            let found = first_window(0..end, |range| {
                reads.set(reads.get() + 1);
                assert!(range.end - range.start.max(RARE_BEFORE_MS) <= SEARCH_MS_MAX, "{range:?}");
                range.contains(&oldest)
            });
            assert_eq!(found, oldest - oldest % WINDOW_MS);
            assert!(reads.get() < 260, "{reads:?}");
        }
        assert_eq!(first_window(-5..end, |_| false), end);
        assert_eq!(first_window(-5..end, |_| true), -5);
    }
}
