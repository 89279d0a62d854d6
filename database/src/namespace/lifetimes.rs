//! The stored rows that the settings of a namespace keep at one moment.

use super::config::Config;
use super::retention::Rule;
use cluster_core::details::NamespaceDetails;
use cluster_core::view::{self, View};
use model::downsample::Tiers;
use model::{Deletion, Lane, TimeRange, namespace};

#[derive(Clone, Debug)]
pub struct Lifetimes {
    /// The oldest timestamp that is kept at any resolution.
    pub oldest: i64,
    pub tiers: Tiers,
    /// The rows that `retention_rules` have expired.
    pub expiries: Vec<Deletion>,
    /// The interval by which samples are deduplicated before they are summarized.
    pub dedup_ms: Option<i64>,
}

impl Lifetimes {
    /// Evaluates settings at the time `now`. Without a time that can be trusted, nothing has expired.
    pub fn new(
        name: &str,
        fields: &view::Namespace,
        details: &NamespaceDetails,
        now: Option<i64>,
    ) -> Lifetimes {
        let config = Config::parse(fields, details);
        let downsampling = config.downsampling(details.horizon.or(Some(i64::MIN)));
        let tiers = downsampling.map(|one| one.visible(now)).unwrap_or_default();
        let cut_off = now.zip(config.retention_ms()).map_or(i64::MIN, |(now, ms)| now.saturating_sub(ms));
        let expiry = |rule: &Rule| {
            let selector =
                [namespace::confine(name, &rule.selector), vec![namespace::matcher(name)]].concat();
            Some(Deletion::expiry(vec![selector], now?.saturating_sub(rule.retention_ms)))
        };
        let summarized = tiers
            .resolutions
            .iter()
            .map(|(_, after)| after + 1)
            .filter(|first| *first <= tiers.horizon)
            .min();
        let longest = tiers.resolutions.iter().map(|(_, after)| after + 1).fold(cut_off, i64::min);
        let sampled = tiers.sampled(TimeRange::new(longest, i64::MAX)).map_or(longest, |range| range.min.0);
        Lifetimes {
            oldest: summarized.unwrap_or(sampled),
            expiries: config.retention_rules.iter().filter_map(expiry).collect(),
            dedup_ms: config.dedup_interval,
            tiers,
        }
    }

    /// Returns `None` if the namespace does not exist.
    pub fn of(view: &View, name: &str, now: Option<i64>) -> Option<Lifetimes> {
        Some(Lifetimes::new(name, &view.namespace_named(name)?, view.details.of(name), now))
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
        let Tiers { horizon, resolutions } = &self.tiers;
        let kept = resolutions.iter().filter(|(_, after)| after < horizon);
        kept.flat_map(|(resolution, after)| resolution.exact_rows(TimeRange::new(after + 1, *horizon)))
            .collect()
    }
}
