//! Copies windows of time, and compares the samples of each series.

use super::Options;
use super::batch::Batch;
use super::part::Part;
use super::progress::{self, Progress};
use super::prompb::{Label, Matcher, STALE_NAN, TimeSeries, series_name};
use super::server::{Backoff, Failure, Kind};
use super::source::{Consumer, History, Source};
use super::target::Target;
use super::values::{Peaks, Seams, digest, hash, points};
use anyhow::{Context, Result};
use common::time::print_rfc3339;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::ops::{AddAssign, Range};
use std::time::{Duration, Instant};

/// Length of a window. Windows are aligned like the blocks of Prometheus and Sarsen.
pub const WINDOW_MS: i64 = 2 * 3_600_000;

/// Maximum time that one search for samples covers, about three weeks. The source may load all samples in it.
const SEARCH_MS_MAX: i64 = 256 * WINDOW_MS;

/// Maximum interval between the samples of a series.
const SCRAPE_MS_MAX: i64 = 5 * 60_000;

/// The start of 2015. Earlier samples are so rare that a search may cover any time up to it.
const RARE_BEFORE_MS: i64 = 1_420_070_400_000;

/// Maximum number of series in one read, whose digests take 70 MB.
pub const SERIES_MAX: usize = 3_500_000;

/// Consecutive temporary failures before a read is split. Servers also report their limits as timeouts and cut streams.
const FAILURES_BEFORE_SPLIT: u32 = 3;

/// Time within which VictoriaMetrics exports the samples that it has acknowledged, and the interval between attempts.
const VISIBILITY_DELAY: Duration = Duration::from_secs(30);
const VISIBILITY_INTERVAL: Duration = Duration::from_millis(500);

/// The end of the name under which a classic histogram has its sum.
const SUM_SUFFIX: &str = "_sum";

/// Values by the hash of their labels, and their time.
type Values = BTreeMap<(u64, i64), f64>;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Number of samples in the source, including histograms.
    pub samples: u64,
    pub histograms: u64,
    /// Number of those samples that the target does not return with their values.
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
    target: &'a Target<'a>,
    selector: Vec<Matcher>,
    /// The selector for the same series in the target, where they have the labels of `--label`.
    target_selector: Vec<Matcher>,
    parts: Vec<Part>,
    seams: Seams,
    peaks: Peaks,
    /// Whether the target has failed to show histograms in time, so that waiting for them is useless.
    drops_histograms: bool,
    has_shown_missing: bool,
    has_shown_merge: Cell<bool>,
    /// For the series of the current period, the hash of the labels in the source, by the hash of those in the target.
    origins: RefCell<HashMap<u64, u64>>,
    /// Whether samples are written to the target, or only counted and compared.
    writes: bool,
}

impl<'a> Copier<'a> {
    pub fn new(options: &'a Options, target: &'a Target<'a>, selector: Vec<Matcher>) -> Copier<'a> {
        let target_selector = in_target(&selector, &options.labels);
        Copier {
            options,
            target,
            target_selector: if options.graphite {
                super::paths::joined_selector(target_selector)
            } else {
                target_selector
            },
            selector,
            parts: vec![Part::whole(WINDOW_MS)],
            seams: Seams::default(),
            peaks: Peaks::default(),
            drops_histograms: false,
            has_shown_missing: false,
            has_shown_merge: Cell::new(false),
            origins: RefCell::default(),
            writes: !options.dry_run,
        }
    }

    /// Returns whether the target still has the source's samples in the last copied window. Since then, the target may
    /// have been recreated, or either URL may lead to another server.
    pub fn has_window(&self, source: &dyn History, window: Range<i64>) -> Result<bool> {
        if !self.options.compares() {
            return Ok(self.target.reader.may_have(&self.target_selector, window));
        }
        let copier = Copier::new(self.options, self.target, self.selector.clone());
        let parts = vec![Part::whole(window.end - window.start)];
        let counts = Copier { parts, writes: false, has_shown_missing: true, ..copier }
            .copy(source, window.clone(), &mut Progress::new(0.0, window.start, 0))
            .context("cannot compare the last samples that were copied before the interruption")?;
        Ok(counts.samples > 0 && counts.missing == 0)
    }

    /// Like [`Copier::has_window`].
    pub fn has_batch(&self, batch: &Batch) -> Result<bool> {
        Copier::new(self.options, self.target, batch.selector())
            .has_window(batch, batch.range.clone().unwrap_or_default())
    }

    /// Like [`Copier::copy`].
    pub fn copy_batch(&mut self, batch: &Batch, progress: &mut Progress) -> Result<Counts> {
        let range = batch.range.clone().unwrap_or_default();
        self.target_selector = in_target(&batch.selector(), &self.options.labels);
        self.parts = vec![Part::whole(range.end - range.start)];
        self.copy(batch, range, progress)
    }

    /// Forgets the series so far. Those of another period may get the same labels without a warning.
    pub fn end_period(&mut self) {
        self.origins.take();
    }

    /// Returns the start of the first window in `range` that may have samples, or the end of the range.
    pub fn skip_gap(&self, source: &dyn History, range: Range<i64>) -> i64 {
        first_window(range, |range| source.may_have(&self.selector, range))
    }

    /// Reads the target's own samples at both ends of their time within `range`, if the source rounds values.
    pub fn find_seams(&mut self, source: &Source, range: Range<i64>) {
        if !source.is_export() || !self.options.compares() {
            return;
        }
        let reader = &self.target.reader;
        let first = first_window(range.clone(), |range| reader.may_have(&self.target_selector, range));
        let ends = [
            first..range.end.min(first + 2 * WINDOW_MS),
            first.max(range.end - WINDOW_MS)..range.end + SCRAPE_MS_MAX,
        ];
        if let Err(Failure { error, .. }) = ends
            .into_iter()
            .filter(|end| !end.is_empty())
            .try_for_each(|end| self.seams.learn(reader, &self.target_selector, end))
        {
            progress::warn(format_args!(
                "the source rounds values, so idle counters may show a reset where the target's own samples begin: {error:#}"
            ));
        }
    }

    /// Copies one window, in as many reads as the limits of both servers require.
    pub fn copy(
        &mut self,
        source: &dyn History,
        window: Range<i64>,
        progress: &mut Progress,
    ) -> Result<Counts> {
        let mut pending: Vec<(Part, i64)> = self.parts.drain(..).map(|part| (part, window.start)).collect();
        let (mut total, mut backoff) = (Counts::default(), Backoff::new(self.options.retry_for));
        while let Some((part, start)) = pending.pop() {
            if start == window.end {
                self.parts.push(part.regrown());
                continue;
            }
            let range = start..window.end.min(start + part.span_ms);
            let Failure { kind, error } = match self.copy_part(source, &part, range.clone(), progress) {
                Ok(counts) => {
                    total += counts;
                    backoff = Backoff::new(self.options.retry_for);
                    pending.push((part, range.end));
                    continue;
                }
                Err(failure) => failure,
            };
            let split = || part.split(source.metric_names(&self.selector, range).unwrap_or_default());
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
        source: &dyn History,
        part: &Part,
        range: Range<i64>,
        progress: &mut Progress,
    ) -> Result<Counts, Failure> {
        let [selector, target_selector] = [&self.selector, &self.target_selector]
            .map(|selector| selector.iter().cloned().chain(part.matchers()).collect::<Vec<_>>());
        let mut counts = Counts::default();
        let mut request = Vec::new();
        let mut nans = 0;
        // The digest of the source's samples minus that of the target's, by the hash of their labels.
        let mut balances = HashMap::<u64, u64>::new();
        let is_export = self.target.reader.is_export();
        self.read_source(source, &selector, range.clone(), &mut |series| {
            self.target.admit(&series)?;
            let points = points(&series);
            counts.samples += points.len() as u64;
            counts.histograms += series.histograms.len() as u64;
            nans += series
                .samples
                .iter()
                .filter(|one| one.value.is_nan() && one.value.to_bits() != STALE_NAN)
                .count() as u64;
            progress.add(points.len() as u64);
            if self.options.compares() {
                if balances.len() == SERIES_MAX {
                    return Err(
                        Kind::Refused.because(format_args!("a read has more than {SERIES_MAX} series"))
                    );
                }
                let key = hash(&series.labels);
                let balance = balances.entry(key).or_default();
                *balance = balance.wrapping_add(digest(&points));
                if is_export {
                    self.peaks.learn(key, &points);
                }
            }
            if self.writes {
                self.target.write(&series, &mut request)?;
            }
            Ok(())
        })?;
        self.target.flush(&mut request)?;
        if balances.is_empty() {
            return Ok(counts);
        }
        self.target.reader.read(&target_selector, range.clone(), &mut |series| {
            balances
                .entry(hash(&series.labels))
                .and_modify(|balance| *balance = balance.wrapping_sub(digest(&points(&series))));
            Ok(())
        })?;
        balances.retain(|_, balance| *balance != 0);
        if balances.is_empty() {
            return Ok(counts);
        }

        let written = Instant::now();
        let (missing, example) = loop {
            let differs = |key| balances.contains_key(&key);
            let stored = self.read_target(&target_selector, range.clone(), "", differs)?;
            // VictoriaMetrics stores a native histogram as a classic one.
            let sums = match is_export && counts.histograms > 0 {
                true => self.read_target(&of_sums(&target_selector), range.clone(), SUM_SUFFIX, differs)?,
                false => Values::new(),
            };
            let (missing, example) =
                self.count_missing(source, &selector, range.clone(), differs, [&stored, &sums])?;

            // An export never has NaN.
            let dropped = nans + if self.drops_histograms { counts.histograms } else { 0 };
            if !is_export || missing <= dropped {
                break (missing, example);
            }
            if written.elapsed() > VISIBILITY_DELAY {
                self.drops_histograms |= counts.histograms > 0 && sums.is_empty();
                break (missing, example);
            }
            std::thread::park_timeout(VISIBILITY_INTERVAL);
        };
        if let Some(example) = example.filter(|_| !self.has_shown_missing) {
            progress::warn(format_args!("{example}"));
            self.has_shown_missing = true;
        }
        Ok(Counts { missing: missing.min(counts.samples), ..counts })
    }

    /// Reads series in the form in which they are written.
    fn read_source(
        &self,
        source: &dyn History,
        selector: &[Matcher],
        range: Range<i64>,
        consume: &mut Consumer,
    ) -> Result<(), Failure> {
        let mut origins = self.origins.borrow_mut();
        source.read(selector, range, &mut |mut series| {
            let is_checked = !self.options.labels.is_empty() && !self.has_shown_merge.get();
            let origin = (is_checked && origins.len() < SERIES_MAX).then(|| hash(&series.labels));
            relabel(&mut series.labels, &self.options.labels);
            if origin.is_some_and(|origin| *origins.entry(hash(&series.labels)).or_insert(origin) != origin) {
                self.has_shown_merge.set(true);
                progress::warn(format_args!(
                    "--label merges several series into {}, so their samples alternate and counters seem to reset; select one of them with --match",
                    series_name(&series.labels)
                ));
            }
            self.seams.join(&mut series);
            consume(series)
        })
    }

    /// Returns the target's values of the series that differ. Their names are those in the source and `suffix`.
    fn read_target(
        &self,
        selector: &[Matcher],
        range: Range<i64>,
        suffix: &str,
        differs: impl Fn(u64) -> bool,
    ) -> Result<Values, Failure> {
        let mut stored = Values::new();
        self.target.reader.read(selector, range, &mut |mut series| {
            if let Some(name) = series.labels.iter_mut().find(|label| label.name == "__name__") {
                name.value.truncate(name.value.len().saturating_sub(suffix.len()));
            }
            let key = hash(&series.labels);
            if differs(key) {
                stored.extend(points(&series).into_iter().map(|(time, value)| ((key, time), value)));
            }
            match stored.len() > SERIES_MAX {
                true => Err(Kind::Refused
                    .because(format_args!("a read has more than {SERIES_MAX} samples to compare"))),
                false => Ok(()),
            }
        })?;
        Ok(stored)
    }

    /// Reads the series that differ again, and counts the samples that the target lacks or has with another value. Also
    /// describes the first. `sums` has the histograms that the target has converted.
    fn count_missing(
        &self,
        source: &dyn History,
        selector: &[Matcher],
        range: Range<i64>,
        differs: impl Fn(u64) -> bool,
        [stored, sums]: [&Values; 2],
    ) -> Result<(u64, Option<String>), Failure> {
        let mut total = 0;
        let mut example = None;
        self.read_source(source, selector, range.clone(), &mut |series| {
            let key = hash(&series.labels);
            let found = |time: i64| {
                let place = (key, time);
                stored.get(&place).or_else(|| sums.get(&place).filter(|_| !series.histograms.is_empty()))
            };
            let mut missing = if differs(key) { points(&series) } else { Vec::new() };
            missing.retain(|(time, value)| {
                !found(*time).is_some_and(|other| self.peaks.is_same(key, *value, *other))
            });
            total += missing.len() as u64;
            self.warn_of_other_replica(&series, stored);
            let Some((time, value)) = missing.first().filter(|_| example.is_none()) else { return Ok(()) };
            let [start, end, at] = [range.start, range.end, *time].map(print_rfc3339);
            let name = series_name(&series.labels);
            let mut text =
                format!("the target lacks {} samples of {name} between {start} and {end}", missing.len());
            if let Some(other) = found(*time) {
                text += &format!("; the values differ: at {at} it has {other} instead of {value}. ");
                text += "Delete the series there, or separate them with --label";
            }
            example = Some(text);
            Ok(())
        })?;
        Ok((total, example))
    }

    /// Warns once if the target has further samples between those of a series whose replicas were merged.
    fn warn_of_other_replica(&self, series: &TimeSeries, stored: &Values) {
        let is_checked =
            self.writes && !self.options.replica_labels.is_empty() && !self.has_shown_merge.get();
        let Some(Range { start, end }) = series.range().filter(|_| is_checked) else { return };

        let key = hash(&series.labels);
        let further = stored.range((key, start)..(key, end)).count().saturating_sub(series.count());
        if further > 0 {
            self.has_shown_merge.set(true);
            let [start, end] = [start, end].map(print_rfc3339);
            progress::warn(format_args!(
                "the target has {further} further samples of {} between {start} and {end}. If an earlier import followed another replica, both now alternate; delete that period, and import again",
                series_name(&series.labels)
            ));
        }
    }
}

/// Returns the selector for the same series after the `changes` of `--label`.
fn in_target(selector: &[Matcher], changes: &[Label]) -> Vec<Matcher> {
    let mut selector = selector.to_vec();
    for Label { name, value } in changes {
        let [name, value] = [name, value].map(|text| String::from_utf8_lossy(text));
        selector.retain(|matcher| matcher.name != name);
        selector.push(Matcher::new(&name, "=", &value));
    }
    selector
}

/// Returns a selector for the sums of the classic histograms that the selected series may have become.
fn of_sums(selector: &[Matcher]) -> Vec<Matcher> {
    let others = selector.iter().filter(|matcher| matcher.name != "__name__").cloned();
    others.chain([Matcher::new("__name__", "=~", &format!(".+{SUM_SUFFIX}"))]).collect()
}

/// Applies `--label`, and brings the labels into the form in which the target returns them.
pub fn relabel(labels: &mut Vec<Label>, changes: &[Label]) {
    for change in changes {
        labels.retain(|label| label.name != change.name);
        labels.push(change.clone());
    }
    labels.retain(|label| !label.value.is_empty());
    labels.sort_unstable();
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
