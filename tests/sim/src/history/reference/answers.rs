//! Compares answers with the model.

use super::{Fate, HOUR, Key, Namespace, Promise, RAW, SCRAPE, Series};
use crate::history::{Finding, Problem};
use std::collections::BTreeMap;

/// The window of aggregations. It is a multiple of every resolution, so summaries give exact answers.
pub const WINDOW: i64 = 6 * HOUR;

/// The values of an answer.
pub type Found = BTreeMap<Key, f64>;

/// The circumstances of a read.
#[derive(Clone, Copy)]
pub struct Read {
    pub began: i64,
    pub ended: i64,
    /// Whether a node doubted its clock, and so hid nothing.
    pub may_show_expired: bool,
    /// Whether a clock was off by more than a day, and so hid anything.
    pub may_hide: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Aggregate {
    Count,
    Sum,
    Max,
    Min,
}

impl Aggregate {
    fn of(self, values: impl Iterator<Item = u32>) -> f64 {
        let values = values.map(f64::from);
        match self {
            Aggregate::Count => values.count() as f64,
            Aggregate::Sum => values.sum(),
            Aggregate::Max => values.fold(0.0, f64::max),
            Aggregate::Min => values.fold(f64::INFINITY, f64::min),
        }
    }
}

impl Namespace {
    /// Returns the promise that a read must keep.
    pub fn owed(&self, key: Key, read: Read) -> Option<&Promise> {
        let promise = self.promise(key).filter(|promise| promise.since < read.began && !read.may_hide)?;
        self.settings.iter().all(|one| promise.is_visible(key, one, read.ended)).then_some(promise)
    }

    /// Returns the problem if a read returns the sample.
    fn forbidden(&self, key: Key, read: Read) -> Option<Problem> {
        let is_hidden = !read.may_show_expired && self.settings.iter().all(|one| one.hides(key, read.began));
        match self.samples.get(&key).map(|sample| &sample.fate) {
            None => Some(Problem::SampleInvented),
            Some(Fate::Gone(problem)) => Some(*problem),
            Some(_) => is_hidden.then_some(Problem::ExpiredSampleReturned),
        }
    }

    /// Checks a read of all samples. Behind the horizon, it has only some of them.
    pub fn check_samples(&mut self, found: &Found, read: Read) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (key, value) in found {
            let sample = self.samples.get(key);
            let was_sent = sample.is_some_and(|sample| sample.values.contains(&(*value as u32)));
            if let Some(problem) =
                self.forbidden(*key, read).or((!was_sent).then_some(Problem::SampleInvented))
            {
                findings
                    .push(Finding { problem, message: format!("{key:?} is {value}; expected {sample:?}") });
            }
        }
        let before = self.clone();
        self.revise(|key @ (series, time), promise| {
            if series.is_shadow() || before.owed(key, read).is_none() || !promise.forms.contains_key(&RAW) {
                return true;
            }
            let is_of_pair = promise.is_of_pair();
            let interval = if series.metric == "up" { SCRAPE } else { super::MINUTE };
            let near = |scrapes: i64| {
                found.range((series, time - scrapes * interval)..=(series, time + scrapes * interval))
            };
            // A failover may add one sample.
            let is_exclusive = |key: Key| {
                before.promise(key).is_some_and(Promise::is_of_pair)
                    && !before.overlaps.iter().any(|times| times.contains(&key.1))
            };
            let of_pair = || near(2).filter(|(key, _)| is_exclusive(**key)).count();
            if is_of_pair && series.metric == "up" && of_pair() > 6 {
                findings.push(Finding {
                    problem: Problem::PairStoresTwice,
                    message: format!("five scrapes gave {:?}", near(2)),
                });
            }
            let is_kept = match is_of_pair {
                true => near(1).next().is_some(),
                false => found.get(&key).is_some_and(|value| *value >= promise.value.into()),
            };
            if !is_kept {
                let message = format!("{key:?} is {:?}; expected {promise:?}", found.get(&key));
                findings.push(Finding { problem: promise.problem, message });
            }
            promise.problem = Problem::SampleMissed;
            is_kept && !is_of_pair
        });
        findings
    }

    /// Checks an aggregation over each [`WINDOW`]. `group` returns the point to which a sample contributes.
    pub fn check_windows(
        &mut self,
        aggregate: Aggregate,
        group: impl Fn(Key) -> Option<Key>,
        found: &Found,
        read: Read,
    ) -> Vec<Finding> {
        let mut windows: BTreeMap<Key, Vec<Key>> = found.keys().map(|point| (*point, Vec::new())).collect();
        for &(series, time) in self.samples.keys() {
            if let Some(point) = group((series, (time + WINDOW - 1) / WINDOW * WINDOW)) {
                windows.entry(point).or_default().push((series, time));
            }
        }
        let mut findings = Vec::new();
        for (point, keys) in windows {
            let owed = || {
                keys.iter().filter_map(|key| {
                    Some((key, self.owed(*key, read).filter(|promise| !promise.is_of_pair())?))
                })
            };
            let allowed = || {
                keys.iter()
                    .filter(|key| self.forbidden(**key, read).is_none())
                    .map(|key| &self.samples[key].values)
            };
            let value = found.get(&point).copied().unwrap_or(aggregate.of([].into_iter()));
            let (lacks, exceeds) = match aggregate {
                Aggregate::Min => (
                    value > aggregate.of(owed().map(|(key, _)| *self.samples[key].values.end())),
                    value < aggregate.of(allowed().map(|values| *values.start())),
                ),
                _ => (
                    value < aggregate.of(owed().map(|(_, promise)| promise.value)),
                    value > aggregate.of(allowed().map(|values| *values.end())),
                ),
            };

            let problem = match (lacks, exceeds) {
                (true, _) => owed().map(|(_, promise)| promise.problem).max(),
                (_, true) => keys.iter().find_map(|key| self.forbidden(*key, read)),
                _ => continue,
            };
            let problem = problem
                .filter(|problem| *problem != Problem::SampleMissed)
                .unwrap_or(Problem::WrongAggregate);
            let expected: Vec<_> = keys.iter().take(4).map(|key| (key.1, &self.samples[key])).collect();
            let message = format!(
                "{aggregate:?} of {point:?} is {value}; expected {} such as {expected:?}",
                keys.len()
            );
            findings.push(Finding { problem, message });
            self.revise(|key, _| !keys.contains(&key));
        }
        findings
    }

    /// Returns the number of samples of a series in `after + 1..=until` that were acknowledged before `deadline`.
    pub fn count_acknowledged(&self, series: Series, after: i64, until: i64, deadline: i64) -> usize {
        let keys = self.samples.range((series, after + 1)..=(series, until)).map(|(key, _)| *key);
        keys.filter(|key| {
            self.promise(*key).is_some_and(|promise| promise.since < deadline && !promise.is_of_pair())
        })
        .count()
    }
}
