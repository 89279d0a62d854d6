//! Selects the rows to restore, and writes them in batches. They take the usual write path, so the cluster may have
//! other series ids, shards and nodes than the original.

use crate::fit::{Fit, Sides};
use crate::{Error, Result};
use crate::{conflicts, ranges, rollups};
use database::namespace::{DESCRIPTION, Description};
use model::downsample::Resolution;
use model::{
    Batch, Deletion, Labels, Lane, Ledger, Reservation, Samples, SeriesKey, Share, TimeRange, namespace,
    rollup,
};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use storage::block::{Reader, SampleCursor};

/// The usual value of [`crate::Parts::batch_bytes`].
pub const BATCH_BYTES: usize = 1 << 20;

/// Decides which rows are restored. No I/O.
pub(crate) struct Filter {
    /// The rows to restore are those that this deletion would remove.
    selection: Deletion,
    /// The rows outside the selection's time.
    outside: Vec<TimeRange>,
    /// Deletions since the backup, each with its rows.
    deletions: Vec<(Deletion, Vec<TimeRange>)>,
}

impl Filter {
    pub fn new(selection: Deletion, deletions: impl IntoIterator<Item = Deletion>) -> Filter {
        let with_rows = |deletion: Deletion| {
            let rows = deletion.rows();
            (deletion, rows)
        };
        let deletions = deletions.into_iter().map(with_rows).collect();
        Filter { outside: ranges::gaps(selection.rows()), selection, deletions }
    }

    pub fn may_select(&self, rows: TimeRange) -> bool {
        self.selection.overlaps(&rows)
    }

    /// Returns the last selected time.
    pub fn end(&self) -> i64 {
        self.selection.range.max.0
    }

    /// Removes the rows outside the selected time from `samples`, which lie within `span`.
    pub fn keep_selected(&self, span: TimeRange, samples: &mut Samples) {
        let outside = &self.outside[self.outside.partition_point(|range| range.max < span.min)..];
        outside
            .iter()
            .take_while(|range| range.min <= span.max)
            .for_each(|range| samples.cut_out(0, 0, *range));
    }

    pub fn remove_deleted(&self, labels: &Labels, span: TimeRange, samples: &mut Samples) {
        let deleted = self
            .deletions
            .iter()
            .filter(|(deletion, _)| deletion.concerns(labels))
            .flat_map(|(_, rows)| rows);
        deleted.filter(|range| range.overlaps(&span)).for_each(|range| samples.cut_out(0, 0, *range));
    }
}

/// The cluster that rows are restored to.
pub(crate) struct Target<'a> {
    pub key: SeriesKey,
    pub ledger: Ledger,
    /// The namespaces that exist.
    pub namespaces: BTreeMap<String, Sides>,
    /// Reads the stored rows of a series.
    pub read: &'a dyn Fn(&Labels, TimeRange) -> Result<Samples>,
    /// Size at which a batch is written.
    pub batch_bytes: usize,
    /// Writes a batch durably.
    pub write: &'a dyn Fn(&Arc<Batch>) -> Result<()>,
}

/// The reason why rows of a namespace are missing after a restore.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    Namespace,
    Samples,
    Summaries,
    /// The target has summarized other samples of the same interval.
    Conflict,
    /// The target has not recorded the backup's rollups.
    Groups,
    /// Groups were restored without settings.
    HiddenGroups,
    /// A rollup of the target has replaced the time of raw samples.
    RolledUp,
    /// The target has other rows for the same groups.
    OtherGroups,
}

pub(crate) struct Writer<'a> {
    pub target: &'a Target<'a>,
    pub filter: &'a Filter,
    /// By namespace, and by the expiries that concern a series.
    fits: BTreeMap<(&'a str, Vec<bool>), Rc<Fit>>,
    batch: Batch,
    /// Approximate size of `batch`.
    pub(crate) bytes: usize,
    _memory: Reservation,
    pub samples: u64,
    pub expired_samples: u64,
    pub gaps: BTreeSet<(String, Gap)>,
    /// The days that are left to [`crate::summarize`].
    pub unsummarized: Vec<TimeRange>,
}

fn count(samples: &Samples, range: &TimeRange) -> u64 {
    let rows = |is_before: &dyn Fn(i64) -> bool| {
        samples.timestamps.partition_point(|time| is_before(*time))
            + samples.histograms.partition_point(|(time, ..)| is_before(*time))
    };
    (rows(&|time| time <= range.max.0) - rows(&|time| time < range.min.0)) as u64
}

fn is_description(labels: &Labels) -> bool {
    labels.get(rollup::RULE) == Some(DESCRIPTION)
}

impl<'a> Writer<'a> {
    pub fn new(target: &'a Target<'a>, filter: &'a Filter) -> Writer<'a> {
        // A slice of a series, the batch, its copy, and its frames.
        let _memory = target.ledger.charge(Share::Maintenance, 7 * target.batch_bytes as u64);
        Writer {
            target,
            filter,
            batch: Batch::default(),
            bytes: 0,
            _memory,
            samples: 0,
            expired_samples: 0,
            fits: BTreeMap::new(),
            gaps: BTreeSet::new(),
            unsummarized: Vec::new(),
        }
    }

    /// Groups are selected whole or not at all. Their descriptions come with any series of their namespace.
    pub fn selects(&self, labels: &Labels) -> bool {
        self.filter.selection.selectors.iter().any(|selector| match is_description(labels) {
            true => namespace::may_select(selector, namespace::of(labels.as_bytes())),
            false => namespace::selects(selector, labels) && !rollup::is_split(labels, selector),
        })
    }

    /// Restores the selected rows of a block.
    pub fn block(&mut self, block: &Reader) -> Result<()> {
        let (mut series, mut cursor, mut samples) =
            (block.cursor(), SampleCursor::default(), Samples::default());
        for number in 0..block.series_count() {
            let labels = series.labels(number)?;
            if !self.selects(&labels) {
                continue;
            }
            // The rows of a summary must stay together.
            let slices = match Lane::of(block.meta().span) {
                Lane::Summaries => vec![block.meta().span],
                Lane::Samples => cursor.slices(block, number)?.collect(),
            };
            for slice in slices {
                samples.clear();
                cursor.read(block, number, slice, &mut samples)?;
                self.series(&labels, slice.intersection(block.meta().span), &mut samples)?;
            }
        }
        Ok(())
    }

    /// Restores the selected ones of a selected series' `samples`, which lie within `span`.
    pub fn series(&mut self, labels: &Labels, span: TimeRange, samples: &mut Samples) -> Result<()> {
        if is_description(labels) {
            let own = namespace::strip(labels.clone());
            let rows = samples.timestamps.iter().zip(&samples.values);
            let all = rows.filter_map(|(time, after)| Description::parse(&own, *time, *after));
            self.describe_end(namespace::of(labels.as_bytes()), all)?;
        }
        self.filter.keep_selected(span, samples);
        self.filter.remove_deleted(labels, span, samples);
        let name = namespace::of(labels.as_bytes());
        let Some(fit) = self.fit(labels) else {
            self.gaps.extend((!samples.is_empty()).then(|| (name.to_owned(), Gap::Namespace)));
            return Ok(());
        };
        if is_description(labels) && !self.filter.selection.concerns(labels) {
            return self.append_description(labels, samples);
        }
        self.remove_unused(labels, span, &fit, samples)?;
        for range in fit.missing.iter().filter(|range| count(samples, range) > 0) {
            self.gaps.insert((
                name.to_owned(),
                if Lane::of(*range) == Lane::Summaries { Gap::Summaries } else { Gap::Samples },
            ));
        }
        self.expired_samples += fit.left_out.iter().map(|range| count(samples, range)).sum::<u64>();
        for range in &fit.summarized {
            if let number @ 1.. = count(samples, range) {
                self.samples += number;
                self.unsummarized = ranges::union(
                    self.unsummarized.drain(..).chain([Resolution::DAY.align(range.intersection(span))]),
                );
                samples.cut_out(0, 0, *range);
            }
        }
        fit.dropped.iter().for_each(|range| samples.cut_out(0, 0, *range));
        self.remove_conflicts(labels, samples)?;
        self.samples += count(samples, &TimeRange::ALL)
            - fit.left_out.iter().map(|range| count(samples, range)).sum::<u64>();
        self.append(labels, samples)
    }

    /// Describes the selected part of a rollup's time that goes on after the selection. Its own description lies at its
    /// end, and is therefore not selected. `all` has the descriptions of one rule in the namespace `name`.
    pub fn describe_end(&mut self, name: &str, mut all: impl Iterator<Item = Description>) -> Result<()> {
        let Some(part) = all.find_map(|one| one.cut_at(self.filter.end())) else { return Ok(()) };
        let labels = part.labels_in(name);
        let mut sample = part.sample();
        self.filter.keep_selected(part.times, &mut sample);
        self.filter.remove_deleted(&labels, part.times, &mut sample);
        if self.selects(&labels) { self.append_description(&labels, &mut sample) } else { Ok(()) }
    }

    /// Writes descriptions that the user has not selected. They are neither counted nor missed.
    fn append_description(&mut self, labels: &Labels, samples: &mut Samples) -> Result<()> {
        let Some(fit) = self.fit(labels) else { return Ok(()) };
        let sides = &self.target.namespaces[namespace::of(labels.as_bytes())];
        let unused = rollups::unused(sides, labels).into_iter().flat_map(|one| one.dropped);
        for range in unused.chain(fit.dropped.iter().copied()).chain([Lane::Summaries.rows()]) {
            samples.cut_out(0, 0, range);
        }
        self.append(labels, samples)
    }

    /// Removes the rows that the target would ignore because of its rollups, and those that would spoil its groups.
    fn remove_unused(
        &mut self,
        labels: &Labels,
        span: TimeRange,
        fit: &Fit,
        samples: &mut Samples,
    ) -> Result<()> {
        let name = namespace::of(labels.as_bytes());
        let Some(unused) = rollups::unused(&self.target.namespaces[name], labels) else { return Ok(()) };
        let is_group = labels.get(rollup::RULE).is_some();
        let expired = ranges::without(fit.left_out.iter().copied(), fit.missing.iter().copied());
        if ranges::without(unused.missing, expired).iter().any(|range| count(samples, range) > 0) {
            self.gaps.insert((
                name.to_owned(),
                match (is_group, self.target.namespaces[name].has_settings) {
                    (true, true) => Gap::Groups,
                    (true, false) => Gap::HiddenGroups,
                    (false, _) => Gap::RolledUp,
                },
            ));
        }
        unused.dropped.iter().for_each(|range| samples.cut_out(0, 0, *range));
        if is_group && Lane::of(span) == Lane::Samples && !samples.is_empty() {
            let own = (self.target.read)(labels, span)?;
            if rollups::remove_conflicts(samples, &own) {
                self.gaps.insert((name.to_owned(), Gap::OtherGroups));
            }
        }
        Ok(())
    }

    /// Removes from `rows` the summaries that would replace other samples of the target.
    pub fn remove_conflicts(&mut self, labels: &Labels, rows: &mut Samples) -> Result<()> {
        let Some((&first, &last)) = rows.timestamps.first().zip(rows.timestamps.last()) else {
            return Ok(());
        };
        let name = namespace::of(labels.as_bytes());
        let tiers = &self.target.namespaces[name].target.tiers;
        for (at, &(resolution, _)) in tiers.resolutions.iter().enumerate() {
            let Some(times) = resolution.times(TimeRange::new(first, last)) else { continue };

            // Where a tier has expired, its summaries feed the next one.
            let mut until = tiers.horizon;
            for &(shown, expired_until) in &tiers.resolutions[at..] {
                let times = shown.align(times).intersection(TimeRange::new(expired_until + 1, until));
                until = until.min(expired_until);
                if times.min > times.max {
                    continue;
                }

                let own = (self.target.read)(labels, shown.rows(times))?;
                if !own.is_empty() && conflicts::remove(resolution, shown, times, rows, &own) {
                    self.gaps.insert((name.to_owned(), Gap::Conflict));
                }
            }
        }
        Ok(())
    }

    /// Returns `None` if the series' namespace does not exist.
    pub fn fit(&mut self, labels: &Labels) -> Option<Rc<Fit>> {
        let (name, sides) = self.target.namespaces.get_key_value(namespace::of(labels.as_bytes()))?;
        let applies = |expiry: &Deletion| expiry.concerns(labels);
        let key = sides.saved.expiries.iter().chain(&sides.target.expiries).map(applies).collect();
        Some(self.fits.entry((name, key)).or_insert_with(|| sides.fit(applies).into()).clone())
    }

    /// Writes rows as they are.
    pub fn append(&mut self, labels: &Labels, samples: &Samples) -> Result<()> {
        if !samples.is_empty() {
            self.bytes += self.batch.push(self.target.key.id(labels.as_bytes()), labels.as_bytes(), samples);
        }
        if self.bytes >= self.target.batch_bytes { self.flush() } else { Ok(()) }
    }

    /// Writes the pending rows.
    pub fn flush(&mut self) -> Result<()> {
        let batch = std::mem::take(&mut self.batch);
        if std::mem::take(&mut self.bytes) == 0 { Ok(()) } else { (self.target.write)(&Arc::new(batch)) }
    }
}

/// Decodes a deletion from the control plane.
pub(crate) fn decode(bytes: &[u8]) -> Result<Deletion> {
    Deletion::decode(0, bytes).ok_or_else(|| Error::Invalid("the job has a malformed selector".to_owned()))
}
