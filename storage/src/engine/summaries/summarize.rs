//! Writes the summaries of downsampled namespaces, as a part of compaction.
//!
//! ```text
//! days that are due ([`super::summarized`]) ─▶ for each series: samples ─▶ first tier ─▶ second tier ─▶ …
//!                                              each compared with the stored summaries ─▶ one block per resolution
//! ```
//!
//! Only summaries that are new or have changed are written, so summarizing a day again is harmless. Behind the
//! horizon, the samples may be incomplete and are not used, but each tier still feeds the next.
//!
//! Lock order: compaction ▸ deletions ▸ settings ▸ seen ▸ shard.

use super::summarized::{Saved, Summarized, times_of};
use crate::directory::SUMMARIZED_FILE;
use crate::engine::blocks::compact::{Compacted, Merge};
use crate::engine::blocks::writer::BlockWriter;
use crate::engine::read::select::{Cursors, Selected};
use crate::engine::{Engine, Options};
use crate::shard::{Change, ShardStore};
use crate::{Error, Result, block};
use model::downsample::{self, DAY_MS, Downsampling, Resolution, Summary, TIMES, floor_day};
use model::{
    Deletion, Digest, Lane, Pressure, Replica, Samples, SeriesKey, Share, TimeRange, dedup, namespace,
};
use parking_lot::{Mutex, RwLock};
use planted::plant;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of days that are summarized at once, and of the intervals in them.
const JOB_DAYS: i64 = 20;
const JOB_INTERVALS: i64 = 2_400;

/// The settings of the namespaces that are downsampled, and the state file as it was last written.
pub(in crate::engine) struct Summaries {
    settings: RwLock<Arc<Settings>>,
    /// The namespaces that have series in the summarized days. The settings of others cannot affect those days.
    seen: Mutex<BTreeSet<String>>,
    saved: Mutex<Saved>,
}

struct Settings {
    namespaces: BTreeMap<String, Downsampling>,
    /// The resolutions of all namespaces.
    resolutions: BTreeSet<Resolution>,
    /// [`Settings::hash_of`] all namespaces.
    hash: u64,
}

impl Settings {
    fn new(namespaces: BTreeMap<String, Downsampling>) -> Arc<Settings> {
        let resolutions =
            namespaces.values().flat_map(|one| &one.tiers).map(|tier| tier.resolution).collect();
        let settings = Settings { hash: 0, resolutions, namespaces };
        Arc::new(Settings { hash: settings.hash_of(settings.namespaces.keys()), ..settings })
    }

    /// Returns a hash of everything that determines how the series of these namespaces are summarized.
    fn hash_of<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> u64 {
        let describe = |name: &String| {
            let one = self.namespaces.get(name)?;
            let resolutions: String = one.tiers.iter().map(|tier| format!(" {}", tier.resolution)).collect();
            Some(format!("{name} {}{resolutions}\n", one.dedup_ms.unwrap_or(0)))
        };
        // A job reads only the blocks of known resolutions, so it may have missed a namespace that has a new one.
        let resolutions = self.resolutions.iter().map(|resolution| format!("{resolution}\n"));
        let text: String = resolutions.chain(names.into_iter().filter_map(describe)).collect();
        SeriesKey([0; 4]).hash(text.as_bytes()).0 as u64
    }
}

impl Summaries {
    pub fn new(options: &Options) -> Summaries {
        Summaries {
            settings: RwLock::new(Settings::new(options.downsampling.clone())),
            seen: Mutex::default(),
            saved: Mutex::default(),
        }
    }

    fn settings(&self) -> Arc<Settings> {
        self.settings.read().clone()
    }

    /// Records the namespaces of a job. Returns false if their settings are no longer the job's `settings`.
    fn see(&self, names: BTreeSet<String>, settings: &Settings) -> bool {
        let now = self.settings.read();
        let is_current = now.hash_of(&names) == settings.hash_of(&names);
        self.seen.lock().extend(names);
        is_current
    }

    /// Returns the time that must be summarized again after `deletion`.
    pub fn outdated_by(&self, deletion: &Deletion) -> Option<TimeRange> {
        let may_select =
            |name: &String| deletion.selectors.iter().any(|selector| namespace::may_select(selector, name));
        deletion.outdated_summaries().filter(|_| self.settings().namespaces.keys().any(may_select))
    }

    pub fn has_tiers(&self) -> bool {
        !self.settings().resolutions.is_empty()
    }

    /// Returns the longest retention of the summaries at `resolution`.
    pub fn retention_ms(&self, resolution: Resolution) -> Option<i64> {
        let settings = self.settings();
        let tiers = settings.namespaces.values().flat_map(|one| &one.tiers);
        tiers.filter(|tier| tier.resolution == resolution).map(|tier| tier.retention_ms).max()
    }
}

/// Returns the timestamp from which samples are kept whatever their age.
pub(in crate::engine) fn held_from(namespaces: &BTreeMap<String, Downsampling>) -> i64 {
    plant!(ExpireUnsummarized, return i64::MAX);
    namespaces.values().map(|one| downsample::held_from(one.horizon)).min().unwrap_or(i64::MAX)
}

impl Engine {
    /// Sets the namespaces that are downsampled. Their samples stay until the horizon has passed them.
    pub fn set_downsampling(&self, namespaces: BTreeMap<String, Downsampling>) {
        self.retention.hold_from(held_from(&namespaces));
        let (new, mut settings) = (Settings::new(namespaces), self.summaries.settings.write());
        let mut seen = self.summaries.seen.lock();
        if new.hash_of(&*seen) != settings.hash_of(&*seen) {
            seen.clear();
            self.shards.iter().for_each(|shard| shard.state.lock().summarized = Summarized::default());
        }
        *settings = new;
    }

    /// Returns the value that [`model::Replica::summarized`] expects of a replica with the same settings.
    pub fn downsampling_hash(&self) -> u64 {
        self.summaries.settings().hash
    }

    /// See [`model::Replica::summarized`].
    pub(in crate::engine) fn summarized_digest(
        &self,
        shard: &ShardStore,
        days: TimeRange,
        hash: u64,
    ) -> std::result::Result<Option<Digest>, model::Error> {
        // Samples that come back behind the horizon would never be summarized. Ahead of it, summaries are made again.
        let horizon = self.summaries.settings().namespaces.values().map(|one| one.horizon).max();
        let is_input = |rows: TimeRange| {
            rows.overlaps(&days)
                || times_of(rows)
                    .any(|times| times.overlaps(&days) && Some(times.min.max(days.min).0) <= horizon)
        };
        let is_summarized = || {
            let is_damaged = self.damage().iter().any(|one| one.shard == shard.number && is_input(one.range));
            let settings = self.summaries.settings.read();
            !is_damaged && settings.hash == hash && shard.state.lock().is_summarized(days)
        };
        if !is_summarized() {
            return Ok(None);
        }
        // The digests of whole windows are known without a scan.
        let window_ms = self.options.block_window_ms;
        // Each replica removes the samples behind all horizons at its own pace.
        let first = days.min.0.saturating_sub(1).max(held_from(&self.summaries.settings().namespaces));
        let last = days.max.0.saturating_add(window_ms - 1);
        let digest = if first <= last {
            self.digest_of(shard, TimeRange::new(first, last))?
        } else {
            Digest::default()
        };
        Ok(is_summarized().then_some(digest))
    }

    pub(in crate::engine) fn restore_summarized(&self) -> Result<()> {
        if let Some(saved) = self.dir.read_note(SUMMARIZED_FILE, Saved::parse)?.valid() {
            let settings = self.summaries.settings().hash_of(&saved.namespaces);
            saved.restore(settings, self.deleted.read().applied(), &self.shards);
            self.summaries.seen.lock().clone_from(&saved.namespaces);
            *self.summaries.saved.lock() = saved;
        }
        Ok(())
    }

    /// Writes the state file if it is out of date.
    pub(in crate::engine) fn save_summarized(&self) -> Result<()> {
        let now = {
            let (deleted, settings) = (self.deleted.read(), self.summaries.settings.read());
            let seen = self.summaries.seen.lock();
            Saved::of(settings.hash_of(&*seen), &seen, deleted.applied(), &self.shards)
        };
        let mut saved = self.summaries.saved.lock();
        if now != *saved && self.wal.health.check_writable().is_ok() {
            self.dir.write_note(SUMMARIZED_FILE, &now.render())?;
            *saved = now;
        }
        Ok(())
    }

    fn past_days(&self) -> TimeRange {
        TIMES.intersection(TimeRange::new(i64::MIN, floor_day(self.clock.now().0 - 1)))
    }

    /// See [`crate::Stats::summary_days`].
    pub(in crate::engine) fn summary_days(&self) -> Option<[u64; 3]> {
        self.summaries.settings().resolutions.first()?;
        let past = self.past_days();
        let mut totals = [0; 3];
        for shard in &self.shards {
            let state = shard.state.lock();
            let all = [state.summarized_in(past), state.due_in(past), state.unflushed_in(past)];
            for (total, ranges) in totals.iter_mut().zip(all) {
                *total += ranges
                    .iter()
                    .map(|days| (days.max.0.abs_diff(days.min.0) + 1) / DAY_MS as u64)
                    .sum::<u64>();
            }
        }
        Some(totals)
    }

    /// Summarizes the days of a shard that are due, oldest first.
    pub(in crate::engine) fn summarize_shard(
        &self,
        shard: &ShardStore,
        go_on: &mut dyn FnMut() -> bool,
        done: &mut Compacted,
    ) -> Result<Merge> {
        let mut rest = self.past_days();
        while let Some(finest) = self.summaries.settings().resolutions.first().copied()
            && self.wal.health.check_writable().is_ok()
            && self.budget.ledger.pressure() < Pressure::Head
        {
            let (days, blocks) = {
                let mut state = shard.state.lock();
                let Some(due) = state.due_in(rest).first().copied().filter(|_| rest.min <= rest.max) else {
                    break;
                };
                let length = floor_day(JOB_INTERVALS * finest.ms()).min(JOB_DAYS * DAY_MS);
                let days = TimeRange::new(due.min.0, due.max.0.min(due.min.0 - 1 + length));
                state.summarized.job = Some(days);
                (days, state.blocks.to_vec())
            };
            rest.min.0 = days.max.0 + 1;
            match self.summarize_days(shard, days, blocks, go_on, done) {
                Ok(Merge::Cancelled) => return Ok(Merge::Cancelled),
                // The next maintenance run recovers the readable series of a damaged block.
                Ok(Merge::Finished) | Err(Error::Corrupt { .. }) => {}
                // These days wait for the bucket, and later ones need not.
                Err(Error::Cold { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Merge::Finished)
    }

    fn summarize_days(
        &self,
        shard: &ShardStore,
        days: TimeRange,
        mut blocks: Vec<Arc<block::Reader>>,
        go_on: &mut dyn FnMut() -> bool,
        done: &mut Compacted,
    ) -> Result<Merge> {
        let settings = self.summaries.settings();
        let ranges = settings.resolutions.iter().map(|resolution| resolution.rows(days));
        let ranges: Vec<TimeRange> = ranges.chain([dedup::widen(days, dedup::INTERVAL_MS_MAX)]).collect();
        blocks.retain(|block| ranges.iter().any(|range| block.digest(*range) != Some(Digest::default())));
        let (mut all, mut memory) = (Vec::new(), self.budget.ledger.charge(Share::Maintenance, 0));
        let mut collector = self.collector(TimeRange::ALL, true, &mut all);
        blocks.iter().try_for_each(|block| collector.block(block, |_| true))?;
        memory.set(all.iter().map(Selected::memory).sum::<usize>() as u64);
        let names: BTreeSet<&str> =
            all.iter().map(|series| namespace::of(series.labels.as_bytes())).collect();
        if !self.summaries.see(names.into_iter().map(str::to_owned).collect(), &settings) {
            return Ok(Merge::Finished);
        }
        let mut all: Vec<(&Selected, &Downsampling)> = (all.iter())
            .filter_map(|series| {
                Some((series, settings.namespaces.get(namespace::of(series.labels.as_bytes()))?))
            })
            .collect();
        all.sort_unstable_by(|a, b| block::order(&a.0.labels, &b.0.labels));

        let (mut writers, mut buffers) = (BTreeMap::new(), Buffers::default());
        let mut buffered = self.budget.ledger.charge(Share::Maintenance, block::Slices::WORKING_BYTES as u64);
        for (series, settings) in all {
            if !go_on() {
                return Ok(Merge::Cancelled);
            }
            let mut summaries = buffers.of_samples(series, settings, days)?;
            for (number, tier) in settings.tiers.iter().enumerate() {
                let resolution = tier.resolution;
                if number > 0 {
                    summaries = downsample::coarsen(resolution, &summaries);
                }
                let bytes = summaries.iter().map(Summary::memory).sum::<usize>();
                buffered.set(buffered.bytes().max(4 * bytes as u64));
                buffers.reconcile(series, resolution, days, &mut summaries)?;
                let writer = match writers.entry(resolution) {
                    Entry::Occupied(writer) => writer.into_mut(),
                    Entry::Vacant(new) => {
                        let writer = BlockWriter::new(&self.blocks, shard.number, resolution.rows(days), 0);
                        let writer = new.insert(writer);
                        writer.free_min = self.options.disk_reserve_bytes;
                        writer
                    }
                };
                writer.add(series.id, &series.labels, &buffers.rows)?;
            }
        }

        // Hold off series deletions, which must know every block file that has samples from before them.
        let _no_deletion = self.deleted.hold_off();
        if shard.state.lock().summarized.job != Some(days) {
            return Ok(Merge::Finished);
        }
        let mut new = Vec::new();
        for writer in writers.into_values() {
            new.extend(writer.finish().inspect_err(|_| self.blocks.discard(&new))?);
        }
        let mut state = shard.state.lock();
        if state.summarized.job != Some(days) {
            drop(state);
            self.blocks.discard(&new);
            return Ok(Merge::Finished);
        }
        done.written += new.len() as u64;
        done.bytes += new.iter().map(|block| block.meta().bytes).sum::<u64>();
        let differs = (!new.is_empty()).then_some(Lane::Summaries.rows());
        state.change_blocks(self.clock.now().0, Change { add: new, differs, ..Change::default() });
        state.summarized.finish();
        Ok(Merge::Finished)
    }
}

#[derive(Default)]
struct Buffers {
    cursors: Cursors,
    rows: Samples,
}

impl Buffers {
    /// Returns the first tier's summaries of the samples in `days` that are after the horizon.
    fn of_samples(
        &mut self,
        series: &Selected,
        settings: &Downsampling,
        days: TimeRange,
    ) -> Result<Vec<Summary>> {
        let (range, mut summaries) =
            (TimeRange::new(settings.horizon + 1, i64::MAX).intersection(days), Vec::new());
        let Some(first) = settings.tiers.first().filter(|_| range.min <= range.max) else {
            return Ok(summaries);
        };
        let dedup_ms = dedup::interval_for(&series.labels, settings.dedup_ms);
        for slice in series.measure(range, &mut self.cursors)?.split(range) {
            series.read(dedup::widen(slice, dedup_ms.unwrap_or(0)), &mut self.cursors, &mut self.rows)?;
            downsample::summarize(first.resolution, &mut self.rows, slice, dedup_ms, &mut summaries);
        }
        Ok(summaries)
    }

    /// Puts the rows of the `summaries` that supersede the stored ones into `self.rows`, and replaces `summaries` with
    /// those that hold afterwards.
    fn reconcile(
        &mut self,
        series: &Selected,
        resolution: Resolution,
        days: TimeRange,
        summaries: &mut Vec<Summary>,
    ) -> Result<()> {
        let mut stored = Vec::new();
        series.read(resolution.rows(days), &mut self.cursors, &mut self.rows)?;
        resolution.decode(&self.rows, days, &mut stored);
        summaries.retain_mut(|summary| {
            let at = stored.binary_search_by_key(&summary.end, |stored| stored.end);
            summary.supersedes(at.ok().map(|at| &stored[at]))
        });
        resolution.encode(summaries, &mut self.rows);
        if !stored.is_empty() {
            summaries.append(&mut stored);
            summaries.sort_by_key(|summary| summary.end);
            summaries.dedup_by_key(|summary| summary.end);
        }
        Ok(())
    }
}
