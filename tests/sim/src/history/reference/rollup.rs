//! The meaning of a rollup of `m` across its ids.
//!
//! The model keeps no groups. Each replaced sample lives on in two shadow series: one with its value, and one with its
//! increase. They follow retentions, summaries, deletions and backups like any series, and answers are checked against
//! their sums and extremes.

use super::namespace::Sample;
use super::{Fate, HOUR, Key, Namespace, Promise, RAW, Series, Settings};
use crate::history::Problem;

/// The metric that rollups replace.
pub const INPUT: &str = "m";
/// The metrics of the shadow series.
pub const VALUE: &str = "m rolled up";
pub const INCREASE: &str = "m increase";
/// The longest interval of a rule. It is also the time for which raw samples stay as predecessors.
pub const INTERVAL_MAX: i64 = HOUR;

impl Series {
    pub fn is_shadow(self) -> bool {
        [VALUE, INCREASE].contains(&self.metric)
    }
}

impl Namespace {
    /// Adds the shadows of the raw samples that the newest settings have replaced. Increases are known only if the
    /// model `is_current`, that is, if no deletion or restore is running.
    pub fn roll_up(&mut self, is_current: bool, now: i64) {
        let Some(settings) = self.settings.last().cloned().filter(|one| !one.rolled_up.is_empty()) else {
            return;
        };
        let replaced = Vec::from_iter(
            self.stored().filter(|(series, time)| series.metric == INPUT && settings.is_rolled_up(*time)),
        );
        for &key @ (series, time) in &replaced {
            let raw = self.samples[&key].clone();
            let promise = self
                .promise(key)
                .filter(|one| !one.is_of_pair() && one.is_visible(key, &settings, now))
                .cloned();
            let increase = self.increase(key, &settings, now).filter(|_| is_current);
            let shadows = [
                (VALUE, raw.values.clone()),
                (INCREASE, increase.map_or(0..=*raw.values.end(), |one| one..=one)),
            ];
            for (metric, values) in shadows {
                let key = (Series { metric, ..series }, time);
                match self.samples.get_mut(&key).filter(|known| !matches!(known.fate, Fate::Gone(_))) {
                    // A write that is still running may have reached the rollup.
                    Some(known) if raw.sent_at > known.sent_at => {
                        known.values =
                            *values.start().min(known.values.start())..=*values.end().max(known.values.end());
                    }
                    Some(_) => {}
                    None => {
                        let shadow = |raw: &Promise| Promise {
                            value: if metric == VALUE { raw.value } else { *values.start() },
                            since: now,
                            problem: Problem::WrongRollup,
                            ..raw.clone()
                        };
                        let fate = promise.as_ref().map_or(Fate::May, |raw| Fate::Must(shadow(raw)));
                        self.samples.insert(key, Sample { fate, values, sent_at: now, ..raw.clone() });
                    }
                }
            }
        }
        self.revise(|(series, time), _| {
            series.metric != INPUT
                || !settings.is_rolled_up(time)
                || !settings.is_rolled_up(time + INTERVAL_MAX)
        });
    }

    /// Returns the increase of a sample since its predecessor, if both are certain.
    fn increase(&self, key @ (series, time): Key, settings: &Settings, now: i64) -> Option<u32> {
        let value = |key: Key| {
            let promise =
                self.promise(key).filter(|one| !one.is_of_pair() && one.forms.contains_key(&RAW))?;
            (settings.shows(key, RAW, now) && promise.value == *self.samples[&key].values.end())
                .then_some(promise.value)
        };
        let own = value(key)?;
        let earlier = self.samples.range((series, time - HOUR - INTERVAL_MAX)..key);
        let Some((&before, _)) = earlier.rev().find(|(_, one)| !matches!(one.fate, Fate::Gone(_))) else {
            return Some(0);
        };
        let previous = value(before).filter(|_| time - before.1 < HOUR)?;
        Some(own.checked_sub(previous).unwrap_or(own))
    }
}
