//! The samples of one namespace, and the effect of each operation on them.

use super::rollup::{INPUT, INTERVAL_MAX};
use super::{Key, SCRAPE, Series, Settings, WINDOW};
use crate::history::Problem;
use crate::program::server::GRACE_MS;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The resolution of a sample that is stored as it was sent.
pub const RAW: i64 = 0;

#[derive(Clone, Default)]
pub struct Namespace {
    /// The settings that some node may be using, newest last. Empty if the namespace does not exist.
    pub settings: Vec<Settings>,
    pub samples: BTreeMap<Key, Sample>,
    /// The time that the preview of the last change has named as lost.
    pub announced: Option<RangeInclusive<i64>>,
    /// The newest tiers that the namespace has had.
    last_tiers: BTreeMap<i64, i64>,
    /// The times at which both replicas of a pair may be stored.
    pub overlaps: Vec<RangeInclusive<i64>>,
}

#[derive(Clone, Debug)]
pub struct Sample {
    pub fate: Fate,
    /// The least and the greatest value that was sent.
    pub values: RangeInclusive<u32>,
    /// The last times at which a write and a deletion of the sample were running.
    pub(super) sent_at: i64,
    pub(super) deleted_at: i64,
}

#[derive(Clone, Debug)]
pub enum Fate {
    Must(Promise),
    May,
    /// Like `May`, for a sample that was found missing after a majority of its copies was destroyed.
    Lost(Promise),
    /// The sample must be gone. Its presence is this problem.
    Gone(Problem),
}

#[derive(Clone, Debug)]
pub struct Promise {
    /// The greatest acknowledged value. A greater one wins over it.
    pub value: u32,
    /// The time from which the promise holds.
    pub since: i64,
    /// The resolutions at which the sample must be stored, each with the last time at which it was visible.
    pub forms: BTreeMap<i64, i64>,
    /// The problem that the sample's absence is. It names the last operation that had to keep the sample.
    pub problem: Problem,
}

impl Promise {
    /// Returns whether the other replica's sample of the same scrape keeps the promise too.
    pub fn is_of_pair(&self) -> bool {
        matches!(self.problem, Problem::PairLeavesGap | Problem::PairDropsBacklog)
    }

    pub fn is_visible(&self, key: Key, settings: &Settings, now: i64) -> bool {
        self.forms.keys().any(|resolution| settings.shows(key, *resolution, now))
    }

    /// Names the operation that has to keep the sample.
    pub fn blame(&mut self, problem: Problem) {
        if !self.is_of_pair() {
            self.problem = problem;
        }
    }
}

/// Numbers of samples that must be stored, and of all that may be.
#[derive(Debug, Default)]
pub struct Amount {
    pub visible: u64,
    pub hidden: u64,
    pub summarized: u64,
    pub most: u64,
}

impl Namespace {
    /// Visits each promise, and withdraws it unless `keep` returns true and leaves it a form.
    pub fn revise(&mut self, mut keep: impl FnMut(Key, &mut Promise) -> bool) {
        for (key, sample) in &mut self.samples {
            if let Fate::Must(promise) = &mut sample.fate
                && (!keep(*key, promise) || promise.forms.is_empty())
            {
                sample.fate = Fate::May;
            }
        }
    }

    pub fn promise(&self, key: Key) -> Option<&Promise> {
        if let Fate::Must(promise) = &self.samples.get(&key)?.fate { Some(promise) } else { None }
    }

    /// Records that a write of the sample is running.
    pub fn send(&mut self, key: Key, values: RangeInclusive<u32>, now: i64) {
        let new = Sample { fate: Fate::May, values: values.clone(), sent_at: now, deleted_at: i64::MIN };
        let sample = self.samples.entry(key).or_insert(new.clone());
        if let Fate::Gone(_) = sample.fate {
            *sample = Sample { deleted_at: sample.deleted_at, ..new };
        }
        sample.values = *values.start().min(sample.values.start())..=*values.end().max(sample.values.end());
        sample.sent_at = now;
    }

    /// Records the success of a write that `began` at some time. A concurrent deletion may have come after it.
    pub fn acknowledge(&mut self, key: Key, promise: Promise, began: i64) {
        let is_covered = self.promise(key).is_some_and(|known| {
            let has_forms = promise.forms.keys().all(|form| known.forms.contains_key(form));
            promise.is_of_pair() || !known.is_of_pair() && known.value >= promise.value && has_forms
        });
        if let Some(sample) = self.samples.get_mut(&key)
            && sample.deleted_at < began
            && !is_covered
            && !promise.forms.is_empty()
        {
            sample.fate = Fate::Must(promise);
        }
    }

    /// Gives up the forms that have been hidden for the grace period.
    pub fn age(&mut self, now: i64) {
        self.roll_up(now);
        let Some(settings) = self.settings.last().cloned() else { return };
        self.revise(|key, promise| {
            promise.forms.retain(|resolution, visible_at| {
                *visible_at = if settings.shows(key, *resolution, now) { now } else { *visible_at };
                now - *visible_at < GRACE_MS - 2_000
            });
            true
        });
    }

    /// Records new settings. `summarizer` is to blame for the samples that the horizon passes.
    pub fn change(&mut self, new: Settings, summarizer: Problem, now: i64) {
        self.age(now);
        let old = self.settings.last().unwrap_or(&new).clone();
        let announced = self.announced.clone().filter(|_| summarizer == Problem::WrongSummary);
        let is_undo_of_off = old.tiers.is_empty() && new.tiers == self.last_tiers;
        if !new.tiers.is_empty() {
            self.last_tiers = new.tiers.clone();
        }

        self.revise(|key, promise| {
            let was_visible = promise.is_visible(key, &old, now);
            let forms = new.forms(key, now);
            // An announcement has the times of stored rows, and a group is stored at the end of its interval
            // (guarantee T5).
            let stored_until = key.1 + if key.0.is_shadow() { INTERVAL_MAX } else { 0 };
            let is_announced =
                |times: &RangeInclusive<i64>| *times.start() <= stored_until && key.1 <= *times.end();
            if key.1 <= new.horizon && promise.forms.contains_key(&RAW) {
                // An undo brings back a horizon that has not summarized the samples that were restored since.
                if is_undo_of_off && announced.as_ref().is_some_and(is_announced) {
                    return false;
                }
                promise.forms = forms;
                promise.blame(summarizer);
            } else if promise.is_visible(key, &new, now) {
                if !was_visible {
                    promise.blame(Problem::UndoLosesSamples);
                }
            } else if was_visible
                && key.1 <= new.horizon
                && !forms.is_empty()
                && !announced.as_ref().is_some_and(is_announced)
            {
                // Other tiers claim to cover the sample's time.
                let is_finer = forms.keys().last() < promise.forms.keys().last();
                promise.blame(if is_finer && summarizer == Problem::WrongSummary {
                    Problem::FinerTierLosesHistory
                } else {
                    summarizer
                });
                promise.forms = forms;
            }
            !promise.is_of_pair()
        });
        self.settings.push(new);
    }

    /// Records a deletion that ran `during` some time. Behind the horizon it may take whole intervals.
    pub fn delete(
        &mut self,
        is_selected: impl Fn(Series) -> bool,
        splits_groups: bool,
        range: RangeInclusive<i64>,
        during: RangeInclusive<i64>,
    ) {
        let is_input = |series: Series| is_selected(Series { metric: INPUT, ..series });
        let matches = |series: Series| {
            if series.is_shadow() { !splits_groups && is_input(series) } else { is_selected(series) }
        };
        // A rollup that was committed meanwhile may have followed the deletion.
        self.revise(|(series, _), promise| {
            !series.is_shadow() || !is_input(series) || promise.since < *during.start()
        });
        self.revise(|(series, time), promise| {
            let reach = if series.is_shadow() {
                WINDOW + INTERVAL_MAX
            } else if promise.is_of_pair() {
                SCRAPE
            } else if promise.forms.contains_key(&RAW) {
                0
            } else {
                WINDOW
            };
            !matches(series) || time + reach < *range.start() || time - reach > *range.end()
        });
        for (_, sample) in
            self.samples.iter_mut().filter(|((series, time), _)| matches(*series) && range.contains(time))
        {
            sample.deleted_at = *during.end();
            if sample.sent_at < *during.start() {
                sample.fate = Fate::Gone(Problem::DeletionUndone);
            }
        }
    }

    /// Records the deletion of the namespace.
    pub fn remove(&mut self, now: i64) {
        self.settings.clear();
        for sample in self.samples.values_mut() {
            sample.fate = Fate::Gone(Problem::SampleOutlivesNamespace);
            sample.deleted_at = now;
        }
    }

    /// Ends the grace period of the forms that any node hides.
    pub fn purge(&mut self, now: i64, matches: impl Fn(Key) -> bool) {
        let mut all = self.settings.clone();
        let horizon = all.last().map_or(i64::MIN, |newest| newest.horizon);
        all.iter_mut().filter(|one| !one.tiers.is_empty()).for_each(|one| one.horizon = horizon);
        self.revise(|key, promise| {
            promise.forms.retain(|resolution, _| {
                !matches(key) || all.iter().all(|one| one.shows(key, *resolution, now))
            });
            true
        });
    }

    /// Returns the content of a backup that `began` at some time and ends now.
    pub fn backup(&self, began: i64, now: i64) -> Namespace {
        let mut saved = self.clone();
        saved.roll_up(now);
        saved.purge(now, |_| true);
        saved.revise(|_, promise| promise.since < began && !promise.is_of_pair());
        saved
    }

    /// Records that a restore may have written samples of a backup.
    pub fn send_backup(&mut self, saved: &Namespace, now: i64) {
        for (key, sample) in saved.samples.iter().filter(|(_, sample)| !matches!(sample.fate, Fate::Gone(_)))
        {
            self.send(*key, sample.values.clone(), now);
        }
    }

    /// Returns whether the settings are sure to keep all of a backup.
    pub fn keeps_all_of(&self, saved: &Namespace) -> bool {
        self.settings.last().is_some_and(|own| saved.settings.iter().all(|one| own.keeps_all_of(one)))
    }

    /// Returns the series that were ever sent.
    pub fn series(&self) -> BTreeSet<Series> {
        self.samples.keys().map(|(series, _)| *series).filter(|series| !series.is_shadow()).collect()
    }

    /// Two summaries of one interval cannot be merged. Returns whether a restore may meet such a pair. If they share a
    /// sample, it cannot tell whether one includes the other.
    pub fn settle_conflicts(&mut self, saved: &mut Namespace) -> bool {
        let horizon = self.settings.last().map_or(i64::MIN, |settings| settings.horizon);
        let window = |(series, time): Key| (series, (time - 1) / WINDOW);
        let surplus = |one: &Namespace, other: &Namespace| -> BTreeSet<Key> {
            let stored = one
                .samples
                .iter()
                .filter(|(key, sample)| key.1 <= horizon && !matches!(sample.fate, Fate::Gone(_)));
            stored
                .filter(|(key, sample)| {
                    other.promise(**key).is_none() || other.samples[*key].values != sample.values
                })
                .map(|(key, _)| window(*key))
                .collect()
        };
        let [own, others] = [surplus(self, saved), surplus(saved, self)];
        let shared: BTreeSet<Key> = self.stored().filter(|key| saved.may_have(*key)).map(window).collect();
        let undecidable = &(&own & &others) & &shared;
        let may_conflict = self.stored().any(|key| others.contains(&window(key)))
            || saved.stored().any(|key| own.contains(&window(key)));
        for side in [self, saved] {
            side.revise(|key, promise| {
                if own.contains(&window(key)) && others.contains(&window(key)) {
                    promise.blame(Problem::RestoreReplacesSummary);
                }
                !undecidable.contains(&window(key))
            });
        }
        may_conflict
    }

    fn may_have(&self, key: Key) -> bool {
        self.samples.get(&key).is_some_and(|sample| !matches!(sample.fate, Fate::Gone(_)))
    }

    /// Returns the samples that may be stored.
    pub fn stored(&self) -> impl Iterator<Item = Key> {
        self.samples.keys().copied().filter(|key| self.may_have(*key))
    }

    /// Records the success of a restore. Returns the number of samples that the settings hide, unlike the backup's own.
    pub fn restore(&mut self, saved: &Namespace, now: i64) -> usize {
        let Some(settings) = self.settings.last().cloned() else { return 0 };
        let mut hidden = 0;
        for (&key, mut promise) in
            saved.samples.keys().filter_map(|key| Some((key, saved.promise(*key)?.clone())))
        {
            let is_owed =
                saved.settings.iter().all(|own| promise.is_visible(key, own, now) && own.keeps(key, now));
            hidden += usize::from(is_owed && settings.hides(key, now));
            let mut forms = settings.forms(key, now);
            if promise.is_visible(key, &settings, now) {
                forms.retain(|resolution, _| promise.forms.contains_key(resolution));
                promise.blame(Problem::RestoreOmitsSamples);
            } else if promise.forms.contains_key(&RAW) {
                promise.blame(Problem::RestoreOmitsSamplesBehindHorizon);
            } else if is_owed {
                promise.blame(Problem::RestoreOmitsSummaries);
            } else {
                continue;
            }
            self.acknowledge(key, Promise { forms, since: now, ..promise }, now);
        }
        hidden
    }

    /// Counts the matching samples, as a preview that `began` at some time must.
    pub fn measure(&mut self, matches: impl Fn(Key) -> bool, began: i64, now: i64) -> Amount {
        self.age(now);
        let mut amount = Amount::default();
        for (key, sample) in self.samples.iter().filter(|(key, _)| !key.0.is_shadow() && matches(**key)) {
            amount.most += u64::from(!matches!(sample.fate, Fate::Gone(_)));
            match self.promise(*key).filter(|promise| promise.since < began) {
                Some(promise) if promise.is_of_pair() => {}
                Some(promise) if !promise.forms.contains_key(&RAW) => amount.summarized += 1,
                Some(_) if self.settings.iter().all(|one| one.shows(*key, RAW, now)) => amount.visible += 1,
                Some(_) => amount.hidden += 1,
                None => {}
            }
        }
        amount
    }
}
