//! The resolution at which a namespace shows each time. Reads, expiry, previews and messages all derive from it.
//!
//! ```text
//!   hidden or gone │ coarse summaries │ fine summaries │ samples
//! ─────────────────┴──────────────────┴────────────────┴───────────────┴──────▶
//!               oldest                              horizon ─────▶ due horizon
//! ```
//!
//! Stored rows that it does not show are hidden, until the grace period or a purge removes them.

use super::config::Config;
use super::description::Description;
use super::retention::Rule;
use super::rollups::{Setting, may_overlap};
use cluster_core::details::NamespaceDetails;
use cluster_core::view::{self, View};
use common::time::print_rfc3339;
use model::downsample::{TIMES, Tiers, floor_day};
use model::rollup::{self, PREDECESSOR_MS, Rollup};
use model::time::without;
use model::{Deletion, Lane, Matcher, TimeRange, namespace};
use std::fmt;
use std::sync::Arc;
use storage::Removal;

#[derive(Clone, Debug, Default)]
pub struct Lifetimes {
    pub name: String,
    /// The oldest timestamp that is kept at any resolution.
    pub oldest: i64,
    /// The oldest timestamp within the `retention`, unless that is unlimited.
    pub cut_off: Option<i64>,
    pub tiers: Tiers,
    /// The horizon, while the namespace may have summaries, even hidden ones.
    pub summarized_until: Option<i64>,
    /// The rows that `retention_rules` have expired, with a client's selectors.
    pub rules: Vec<Deletion>,
    /// The same for stored series.
    pub expiries: Vec<Deletion>,
    /// The interval by which samples are deduplicated before they are summarized.
    pub dedup_ms: Option<i64>,
    /// The rollups that have replaced raw samples.
    pub rolled_up: Arc<[Rollup]>,
    /// The rollup rules, each with the horizon that is due.
    pub(crate) due_rollups: Vec<(Setting, i64)>,
}

impl Lifetimes {
    /// Evaluates settings at the time `now`. Without a time that can be trusted, nothing has expired.
    pub(crate) fn at(name: &str, config: &Config, horizon: Option<i64>, now: Option<i64>) -> Lifetimes {
        let downsampling = config.downsampling(horizon.or(Some(i64::MIN)));
        let tiers = downsampling.map(|one| one.visible(now)).unwrap_or_default();
        let is_known = !config.has_unknown_tiers();
        let cut_off =
            now.zip(config.retention_ms()).filter(|_| is_known).map(|(now, ms)| now.saturating_sub(ms));
        let expiry = |rule: &Rule| {
            let selector = rollup::spare_split_groups(&rule.selector, config.rollup_rules());
            Some(Deletion::expiry(vec![Description::spare(selector)], now?.saturating_sub(rule.retention_ms)))
        };
        let rules: Vec<Deletion> = config.retention_rules.iter().filter_map(expiry).collect();
        let confine = |rule: &Deletion| Deletion {
            selectors: vec![namespace::confine(name, &rule.selectors[0])],
            ..*rule
        };
        Lifetimes {
            name: name.to_owned(),
            oldest: tiers
                .resolutions
                .iter()
                .map(|(_, after)| after + 1)
                .fold(cut_off.unwrap_or(i64::MIN), i64::min),
            expiries: rules.iter().map(confine).collect(),
            summarized_until: horizon.filter(|_| is_known),
            dedup_ms: config.dedup_interval,
            rolled_up: config.rolled_up.clone(),
            due_rollups: config
                .rollups
                .iter()
                .filter_map(|one| Some((one.clone(), one.due(now?)?)))
                .collect(),
            cut_off,
            rules,
            tiers,
        }
    }

    /// Like [`Lifetimes::of`], for stored settings.
    pub fn new(
        name: &str,
        fields: &view::Namespace,
        details: &NamespaceDetails,
        now: Option<i64>,
    ) -> Lifetimes {
        Lifetimes::at(name, &Config::parse(fields, details), details.horizon, now)
    }

    /// Returns `None` if the namespace does not exist.
    pub fn of(view: &View, name: &str, now: Option<i64>) -> Option<Lifetimes> {
        Some(Lifetimes::new(name, &view.namespace_named(name)?, view.details.of(name), now))
    }

    pub(crate) fn is_downsampled(&self) -> bool {
        !self.tiers.resolutions.is_empty()
    }

    /// Returns the time that is kept at any resolution.
    pub fn times(&self) -> TimeRange {
        TimeRange::new(self.oldest, Lane::Samples.rows().max.0)
    }

    /// Returns the time that is kept as samples.
    pub fn samples(&self) -> Option<TimeRange> {
        self.tiers.sampled(self.times())
    }

    /// Returns the rows of the summaries that have replaced samples.
    pub fn summaries(&self) -> Vec<TimeRange> {
        self.summaries_until(self.tiers.horizon)
    }

    fn summaries_until(&self, end: i64) -> Vec<TimeRange> {
        let kept = self.tiers.resolutions.iter().filter(|(_, after)| *after < end);
        kept.flat_map(|(resolution, after)| resolution.exact_rows(TimeRange::new(after + 1, end))).collect()
    }

    /// Keeps the expired summaries that the horizon has not passed. They are not made again, and a longer tier needs them.
    pub(crate) fn for_removal(mut self) -> Lifetimes {
        let horizon = self.tiers.horizon;
        self.tiers.resolutions.iter_mut().for_each(|(_, after)| *after = horizon.min(*after));
        self
    }

    fn all_series(&self) -> Vec<Vec<Matcher>> {
        vec![vec![namespace::matcher(&self.name)]]
    }

    /// Returns the deletion of the samples that summaries have replaced.
    pub(crate) fn replaced_samples(&self) -> Option<Deletion> {
        (self.tiers.horizon > i64::MIN)
            .then(|| Deletion::expiry_of_samples(self.all_series(), self.tiers.horizon + 1))
    }

    /// Returns the deletions of the samples that have expired without a replacement.
    pub(crate) fn expired_samples(&self) -> Vec<Deletion> {
        let own = self
            .cut_off
            .filter(|_| !self.is_downsampled())
            .map(|end| Deletion::expiry(self.all_series(), end));
        self.expiries.iter().cloned().chain(own).collect()
    }

    /// Returns the deletions of all summaries but the rows that are `kept`.
    pub(crate) fn summaries_except(&self, kept: impl IntoIterator<Item = TimeRange>) -> Vec<Deletion> {
        let rows = without(self.summarized_until.map(|_| Lane::Summaries.rows()), kept);
        rows.into_iter().map(|range| Deletion { number: 0, selectors: self.all_series(), range }).collect()
    }

    /// Returns the deletions of all rows that are not shown.
    pub(crate) fn hidden(&self) -> Vec<Deletion> {
        let summaries = self.summaries_except(self.summaries_until(TIMES.max.0));
        [self.expired_samples(), Vec::from_iter(self.replaced_samples()), summaries].concat()
    }

    /// Adds the samples that go when the horizon catches up with the retention.
    pub(crate) fn with_due_horizon(&self, mut removal: Removal) -> Removal {
        if let Some(due) =
            self.cut_off.map(floor_day).filter(|due| self.is_downsampled() && *due > self.tiers.horizon)
        {
            let is_partly_lost = self.oldest > self.tiers.horizon + 1;
            removal
                .after
                .extend(is_partly_lost.then(|| Deletion::expiry_of_samples(self.all_series(), self.oldest)));
            removal.replaced.push(Deletion::expiry_of_samples(self.all_series(), due + 1));
        }
        removal
    }

    /// Returns the deletions of the raw samples that the chosen rules replace when their horizons catch up.
    pub(crate) fn due_for_rollups(&self, is_chosen: impl Fn(&Setting) -> bool) -> Vec<Deletion> {
        let mut deletions = Vec::new();
        for (Setting { rule, .. }, due) in self.due_rollups.iter().filter(|(setting, _)| is_chosen(setting)) {
            for times in self.open_to(rule, *due) {
                let range = TimeRange::new(times.min.0, times.max.0 - PREDECESSOR_MS);
                let selectors = vec![namespace::confine(&self.name, &rule.inputs())];
                deletions.extend((range.min <= range.max).then_some(Deletion {
                    number: 0,
                    selectors,
                    range,
                }));
            }
        }
        deletions
    }

    /// Returns the times up to `due` that `rule` may roll up. If a former rule has replaced a part of one of its
    /// intervals, the other samples of that interval stay.
    pub(crate) fn open_to(&self, rule: &rollup::Rule, due: i64) -> Vec<TimeRange> {
        let is_former = |one: &&Rollup| {
            may_overlap(&one.rule.metrics, &rule.metrics)
                && self.due_rollups.iter().all(|(setting, _)| setting.rule.id != one.rule.id)
        };
        let horizons =
            self.rolled_up.iter().filter(is_former).flat_map(|one| &one.times).map(|times| times.max.0);
        let divided = horizons.map(|horizon| TimeRange::new(rule.floor(horizon) + 1, rule.ceil(horizon)));
        let is_empty = |times: &TimeRange| times.min > times.max;
        let open = Some(TimeRange::new(self.first_for_rollups(rule), due)).filter(|open| !is_empty(open));
        without(open, divided.filter(|interval| !is_empty(interval)))
    }

    /// Returns the earliest time that `rule` can still roll up. Older samples are summarized, or about to expire.
    fn first_for_rollups(&self, rule: &rollup::Rule) -> i64 {
        let after = match self.cut_off {
            Some(cut_off) if !self.is_downsampled() => cut_off.saturating_add(2 * PREDECESSOR_MS),
            _ => self.tiers.horizon,
        };
        rule.ceil(after.max(TIMES.min.0 - 1)) + 1
    }

    /// Returns the effect of other settings, which are evaluated at the same time.
    pub(crate) fn change_to(&self, new: &Lifetimes) -> Removal {
        let horizon = self.summarized_until.unwrap_or(i64::MIN);
        let before = Vec::from_iter(self.due_rollups.iter().map(|(setting, _)| setting.clone()));
        let replaced = new.due_for_rollups(|setting| setting.replaces_more(&before));
        let removal = Removal { before: self.hidden(), after: new.hidden(), horizon, replaced };
        if new.cut_off > self.cut_off || new.oldest > self.oldest {
            new.with_due_horizon(removal)
        } else {
            removal
        }
    }
}

/// Lists the resolutions with their times, newest first.
impl fmt::Display for Lifetimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let after = |time: i64| {
            if time == i64::MIN { "of any age".to_owned() } else { format!("after {}", print_rfc3339(time)) }
        };
        write!(f, "samples {}", after(self.cut_off.unwrap_or(i64::MIN).max(self.tiers.horizon)))?;
        self.tiers
            .resolutions
            .iter()
            .try_for_each(|(resolution, time)| write!(f, ", summaries of {resolution} {}", after(*time)))
    }
}
