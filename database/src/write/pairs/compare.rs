//! Compares the samples of a replica with the stored series.
//!
//! Nearly all samples of a standby are covered, which this node's own copy shows by a lookup. Only the rest takes a read
//! of the cluster.

use super::gaps::{Check, Gaps, Verdict};
use super::record::{Record, Target};
use super::scrapes::{Scraped, Scrapes};
use super::targets::{TARGET_LABELS, Targets, UP};
use cluster_core::pairs::FilledScrapes;
use ingest::pairs::{copy_series, labels_of, range_of};
use model::dedup::level;
use model::labels::METRIC_NAME;
use model::value::is_stale;
use model::{
    Account, Batch, BatchSeries, Error, Labels, MatchOp, Matcher, Replica, Samples, Selection, SeriesId,
    ShardSet, Source, TimeRange, namespace,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

/// Time before and after the samples in which stored samples are read.
pub const WINDOW_MS: i64 = 630_000;
/// Endings of the names of counters.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_count", "_sum", "_bucket"];
const CADENCES_MAX: usize = 50_000;
const EXPORT_BYTES: usize = 1 << 20;

/// A series of the request, and its labels unless they are invalid.
type Sent<'a> = (&'a BatchSeries, Option<Labels>);

/// Callback for [`Cadences::observe`].
type Bound<'a> = dyn Fn(SeriesId, i64) -> Option<i64> + 'a;

/// Callback that returns the time in which a standby has filled in a series `up`.
type Filled<'a> = dyn Fn(&Labels) -> Option<RangeInclusive<i64>> + 'a;

/// For series that have too few stored samples: the time of one that a replica has sent, and its distance to the nearest.
#[derive(Default)]
pub(super) struct Cadences(HashMap<u64, (i64, Option<i64>)>);

impl Cadences {
    /// Records a sample, and returns a time that the interval of its series does not exceed.
    pub fn observe(&mut self, series: u64, time: i64) -> Option<i64> {
        if self.0.len() >= CADENCES_MAX {
            self.0 = HashMap::new();
        }
        let (first, nearest) = self.0.entry(series).or_insert((time, None));
        if time != *first {
            *nearest = Some(time.saturating_sub(*first).saturating_abs().min(nearest.unwrap_or(i64::MAX)));
        }
        *nearest
    }
}

#[derive(Default)]
pub(super) struct Sorted {
    /// Includes invalid series, so that they are reported.
    pub missing: Batch,
    /// Missing samples that must not be stored before all nodes have their record.
    pub deferred: Batch,
    pub undecided: Batch,
    /// Number of series of which the elected replica seems to send nothing.
    pub unmatched: usize,
    /// The missing series `up`, each with the range of its samples.
    pub missing_up: Vec<(Labels, TimeRange)>,
    /// The record of all missing samples.
    pub missing_scrapes: FilledScrapes,
}

pub(super) struct Comparison<'a> {
    rows: &'a Batch,
    check: &'a Check,
    record: &'a Record<'a>,
    bound: &'a Bound<'a>,
    /// The series that are not sorted yet.
    open: Vec<Sent<'a>>,
    sorted: Sorted,
}

fn points(all: impl Iterator<Item = (i64, f64)>) -> Vec<(i64, f64)> {
    let mut points = Vec::from_iter(all);
    points.sort_by_key(|(time, _)| *time);
    points
}

fn without_markers(all: impl Iterator<Item = (i64, f64)>) -> Vec<(i64, f64)> {
    points(all.filter(|(_, value)| !is_stale(*value)))
}

fn points_of(samples: &Samples) -> Vec<(i64, f64)> {
    let floats = samples.timestamps.iter().copied().zip(samples.values.iter().copied());
    points(floats.chain(samples.histograms.iter().map(|(time, _, histogram)| (*time, level(histogram)))))
}

fn rows_of(batch: &Batch, series: &BatchSeries) -> impl Iterator<Item = (i64, f64)> {
    let floats = series.floats().map(|row| (batch.timestamps[row], f64::from_bits(batch.values[row])));
    floats
        .chain(batch.histograms[series.histograms()].iter().map(|row| (row.timestamp, level(&row.histogram))))
}

fn target(labels: &Option<Labels>) -> Target<'_> {
    TARGET_LABELS.map(|name| labels.as_ref()?.get(name))
}

impl<'a> Comparison<'a> {
    pub fn new(
        rows: &'a Batch,
        check: &'a Check,
        record: &'a Record<'a>,
        bound: &'a Bound<'a>,
        limits: &ingest::Limits,
    ) -> Comparison<'a> {
        let open = rows.series.iter().map(|one| (one, labels_of(rows, one, limits))).collect();
        Comparison { rows, check, record, bound, open, sorted: Sorted::default() }
    }

    fn range(&self) -> Option<TimeRange> {
        self.open.iter().map(|(one, _)| range_of(self.rows, one)).reduce(TimeRange::hull).map(widen)
    }

    /// Returns the highest verdict on the samples of a series, and sorts them unless that exceeds `most`.
    fn sort(
        &mut self,
        (one, labels): &Sent,
        stored: &[(i64, f64)],
        scrapes: Option<&Scrapes>,
        most: Verdict,
    ) -> Verdict {
        let name = labels.as_ref().and_then(Labels::metric_name).unwrap_or_default();
        let is_counter = one.histograms_len > 0 || COUNTER_SUFFIXES.iter().any(|end| name.ends_with(end));
        let live = without_markers(stored.iter().copied());
        // Series without a target share a timestamp only by chance, unless one rule has recorded them.
        let target = match target(labels) {
            [None, None] => [Some(METRIC_NAME), Some(name)],
            target => target,
        };
        let is_senders = |time| self.record.is_senders(target, time);
        let gaps = Gaps::new(&live, &without_markers(rows_of(self.rows, one)), is_counter, self.check)
            .with_record(&is_senders);
        // The costlier estimate only covers more samples, so the first pass, which stores none, can do without it.
        let gaps = if most == Verdict::Missing { gaps.without_interleaved() } else { gaps };
        let gaps = gaps.within(|| (self.bound)(one.id, range_of(self.rows, one).max.0));
        let scraped = scrapes
            .zip(self.check.wait)
            .map(|(scrapes, wait)| Scraped::new(scrapes, stored, gaps.estimate_ms(), wait));
        let judge = |time, value| match (gaps.judge(time, value), &scraped) {
            (Verdict::Missing, Some(scraped)) => scraped.judge(time, value),
            (verdict, _) => verdict,
        };

        let highest = rows_of(self.rows, one)
            .map(|(time, value)| judge(time, value))
            .fold(Verdict::Covered, Verdict::max);
        if highest > Verdict::Covered && highest <= most {
            let Sorted { missing, deferred, undecided, unmatched, missing_up, missing_scrapes } =
                &mut self.sorted;
            // Several nodes fill a series in no order. If it has no other samples, their holes pass for its interval,
            // and a node without the record would drop the samples that belong into them.
            let is_deferred =
                self.check.can_defer && live.iter().all(|(time, _)| is_senders(*time) == Some(true));
            let missing = if is_deferred { deferred } else { missing };
            for (verdict, into) in [(Verdict::Missing, &mut *missing), (Verdict::Undecided, undecided)] {
                copy_series(self.rows, one, self.rows.labels(one), into, |time, value| {
                    judge(time, value) == verdict
                });
            }
            if let Some(copy) = missing.series.last().filter(|_| highest == Verdict::Missing) {
                missing_scrapes
                    .extend(rows_of(missing, copy).map(|(time, _)| self.record.entry(target, time)));
                if name == UP {
                    missing_up.extend(labels.clone().map(|up| (up, range_of(missing, copy))));
                }
            }
            let is_behind =
                |last: &(i64, f64)| highest == Verdict::Missing && last.0 < range_of(self.rows, one).min.0;
            *unmatched += usize::from(live.last().is_none_or(is_behind));
        }
        highest
    }

    /// Sorts the series that lack no sample in this node's `shards`. A series of another shard follows those of its target,
    /// because a scrape has all of them.
    pub fn with_replica(&mut self, replica: &dyn Replica, shards: &ShardSet, name: &str) {
        let Some(range) = self.range() else { return };
        let all = std::mem::take(&mut self.open);
        let prefix = namespace::prefix(name);
        let id = |labels: &Labels| replica.key().id(&[&prefix, labels.as_bytes()].concat());
        let mut by_shard = BTreeMap::<_, Vec<(SeriesId, &Sent)>>::new();
        let mut remote = Vec::new();
        for sent in &all {
            match sent.1.as_ref().map(id).filter(|id| shards.contains(id.shard(replica.shards()))) {
                Some(id) => by_shard.entry(id.shard(replica.shards())).or_default().push((id, sent)),
                None => remote.push(sent),
            }
        }
        let mut by_target = HashMap::new();
        let mut stored = Batch::default();
        for (shard, series) in by_shard {
            let ids = Vec::from_iter(BTreeSet::from_iter(series.iter().map(|(id, _)| *id)));
            stored.clear();
            // The series that this omits are read from the cluster in the end.
            let _ = replica.export(shard, range, &ids, EXPORT_BYTES, &mut stored);
            for (id, sent) in series {
                let place = stored.series.binary_search_by_key(&id, |series| series.id);
                let found = place.map(|at| points(rows_of(&stored, &stored.series[at])));
                let verdict = self.sort(sent, &found.unwrap_or_default(), None, Verdict::Undecided);
                let highest = by_target.entry(target(&sent.1)).or_insert(verdict);
                *highest = verdict.max(*highest);
                self.open.extend((verdict == Verdict::Missing).then(|| sent.clone()));
            }
        }
        for sent @ (one, labels) in remote {
            let can_follow = target(labels)[1].is_some() && !self.check.is_repeated;
            let undecided = &mut self.sorted.undecided;
            match by_target.get(&target(labels)) {
                Some(Verdict::Covered) if can_follow => {}
                Some(Verdict::Undecided) if can_follow => {
                    copy_series(self.rows, one, self.rows.labels(one), undecided, |_, _| true);
                }
                _ => self.open.push(sent.clone()),
            }
        }
    }

    /// Reads the scrapes of the targets that `selection` matches.
    fn read_targets(
        &self,
        source: &dyn Source,
        mut selection: Selection,
        group_labels: &[String],
        filled: &Filled,
    ) -> Result<Option<Targets>, Error> {
        let Some(wait) = self.check.wait else { return Ok(None) };
        selection.matchers.push(Matcher::new(METRIC_NAME, MatchOp::Equal, UP).expect("BUG: not a regex"));
        let set = source.select(&selection)?;

        let mut targets = Targets::default();
        let mut samples = Samples::default();
        for index in 0..set.len() {
            samples.clear();
            set.read(index, selection.range, &mut samples)?;
            let up = set.labels(index);
            let scrapes = Scrapes::new(points_of(&samples), filled(&up), wait);
            targets.insert(up, scrapes, group_labels);
        }
        Ok(Some(targets))
    }

    /// Sorts all other series.
    pub fn with_cluster(
        mut self,
        source: &dyn Source,
        group_labels: &[String],
        filled: &Filled,
        account: &Account,
    ) -> Result<Sorted, Error> {
        let Some(range) = self.range() else { return Ok(self.sorted) };
        let all = std::mem::take(&mut self.open);
        let selection = |matchers| Selection {
            matchers,
            range,
            series_max: usize::MAX,
            shards: None,
            account: account.clone(),
        };
        let names = Vec::from_iter(group_labels.iter().cloned().chain(TARGET_LABELS.map(str::to_owned)));
        let mut wanted = matchers(&all, &names, account)?;
        let targets = self.read_targets(source, selection(wanted.clone()), group_labels, filled)?;

        wanted.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("BUG: not a regex"));
        wanted.extend(matchers(&all, &[METRIC_NAME.to_owned()], account)?);
        let set = source.select(&selection(wanted))?;
        let mut places: HashMap<Labels, Option<usize>> =
            all.iter().filter_map(|(_, labels)| Some((labels.clone()?, None))).collect();
        let _memory = account.reserve(48 * places.len() as u64)?;
        for index in 0..set.len() {
            places.get_mut(&set.labels(index)).into_iter().for_each(|place| *place = Some(index));
        }
        let mut samples = Samples::default();
        for sent @ (one, labels) in &all {
            samples.clear();
            if let Some(index) = labels.as_ref().and_then(|labels| places.get(labels)?.as_ref()) {
                set.read(*index, widen(range_of(self.rows, one)), &mut samples)?;
            }
            let scrapes = targets.as_ref().and_then(|targets| targets.of(labels.as_ref()?));
            self.sort(sent, &points_of(&samples), scrapes, Verdict::Missing);
        }
        Ok(self.sorted)
    }
}

/// Returns matchers for a superset of `series`.
fn matchers(series: &[Sent], names: &[String], account: &Account) -> Result<Vec<Matcher>, Error> {
    let mut matchers = Vec::new();
    for name in names {
        let valid = series.iter().filter_map(|(_, labels)| labels.as_ref());
        let values = BTreeSet::from_iter(valid.map(|labels| labels.get(name).unwrap_or("")));
        let regex = values.into_iter().map(regex_syntax::escape).collect::<Vec<_>>().join("|");
        match Matcher::within(name.clone(), MatchOp::Matches, regex, account) {
            Ok(matcher) => matchers.push(matcher),
            Err(go_regex::Error::Account(denied)) => return Err(denied.into()),
            // The expression is too large, and the other matchers must do.
            Err(go_regex::Error::Invalid { .. }) => {}
        }
    }
    Ok(matchers)
}

fn widen(range: TimeRange) -> TimeRange {
    TimeRange::new(range.min.0.saturating_sub(WINDOW_MS), range.max.0.saturating_add(WINDOW_MS))
}
