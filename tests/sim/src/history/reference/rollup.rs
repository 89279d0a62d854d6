//! The meaning of a rollup of `m` across its ids.
//!
//! The model keeps no groups. Each replaced sample lives on in a shadow series, which follows retentions, summaries,
//! deletions and backups like any series. Answers are checked against its extremes. A twin checks the other fields.

use super::namespace::Sample;
use super::{Fate, HOUR, Namespace, Promise, Series};
use crate::history::Problem;

/// The metric that rollups replace.
pub const INPUT: &str = "m";
/// The metric of the shadow series.
pub const VALUE: &str = "m rolled up";
/// The longest interval of a rule. It is also the time for which raw samples stay as predecessors.
pub const INTERVAL_MAX: i64 = HOUR;

impl Series {
    pub fn is_shadow(self) -> bool {
        self.metric == VALUE
    }
}

impl Namespace {
    /// Adds the shadows of the raw samples that the newest settings have replaced.
    pub fn roll_up(&mut self, now: i64) {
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
            let key = (Series { metric: VALUE, ..series }, time);
            match self.samples.get_mut(&key).filter(|known| !matches!(known.fate, Fate::Gone(_))) {
                // A write that is still running may have reached the rollup. If the shadow may be lost, the rollup may
                // also have started over with the sample that has taken its place.
                Some(known) if raw.sent_at > known.sent_at || matches!(known.fate, Fate::May) => {
                    let (least, most) = raw.values.into_inner();
                    known.values = least.min(*known.values.start())..=most.max(*known.values.end());
                }
                Some(_) => {}
                None => {
                    let shadow =
                        |raw| Fate::Must(Promise { since: now, problem: Problem::WrongRollup, ..raw });
                    self.samples
                        .insert(key, Sample { fate: promise.map_or(Fate::May, shadow), sent_at: now, ..raw });
                }
            }
        }
        self.revise(|(series, time), _| {
            series.metric != INPUT
                || !settings.is_rolled_up(time)
                || !settings.is_rolled_up(time + INTERVAL_MAX)
        });
    }
}
