//! The meaning of a namespace's settings.

use super::{DAY, HOUR, Key, MINUTE, RAW, Series};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const FOREVER: i64 = 100_000 * DAY;
/// Time around the end of a retention in which a sample may be visible or hidden. Clocks jump by up to an hour.
const MARGIN: i64 = 3 * HOUR;

#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    pub retention: i64,
    /// The retention of the series with the id 0.
    pub selector_retention: i64,
    /// The retention of each resolution.
    pub tiers: BTreeMap<i64, i64>,
    /// The time up to which summaries replace the samples. The database chooses when it moves.
    pub horizon: i64,
    /// The rollup rule of `m`, and its `keep_raw`.
    pub rollup: Option<[serde_json::Value; 2]>,
    pub keep_raw: i64,
    /// The times that rollups have replaced. The database chooses when they grow.
    pub rolled_up: Vec<RangeInclusive<i64>>,
    pub has_pairs: bool,
    pub has_rules: bool,
    /// Whether relabelling drops the id 1, and whether it turns the id 2 of `m` into 3.
    drops: bool,
    merges: bool,
    pub series_max: Option<usize>,
    pub rate_max: Option<usize>,
    pub queries_max: Option<usize>,
}

/// Parses a duration such as `5m` or `1w5d`. Any other text means forever.
fn duration(text: &str) -> i64 {
    let units = [('m', MINUTE), ('h', HOUR), ('d', DAY), ('w', 7 * DAY), ('y', 365 * DAY)];
    let part = |part: &str| {
        units.iter().find_map(|(unit, ms)| Some(part.strip_suffix(*unit)?.parse::<i64>().ok()? * ms))
    };
    text.split_inclusive(char::is_alphabetic).map(part).sum::<Option<i64>>().unwrap_or(FOREVER)
}

impl Settings {
    /// The settings that the model knows.
    pub const NAMES: [&str; 9] = [
        "retention",
        "retention_rules",
        "downsample",
        "rollups",
        "ha_replica_label",
        "write_relabel_configs",
        "series_max",
        "samples_per_second_max",
        "query_concurrency_max",
    ];

    pub fn new(retention: Option<i64>, horizon: Option<i64>, has_rules: bool) -> Settings {
        Settings {
            retention: retention.unwrap_or(FOREVER),
            selector_retention: FOREVER,
            tiers: BTreeMap::new(),
            horizon: horizon.unwrap_or(i64::MIN),
            rollup: None,
            keep_raw: FOREVER,
            rolled_up: Vec::new(),
            has_pairs: false,
            has_rules,
            drops: false,
            merges: false,
            series_max: None,
            rate_max: None,
            queries_max: None,
        }
    }

    /// Applies changes, given as a user writes them.
    pub fn with(mut self, changes: &BTreeMap<String, String>) -> Settings {
        for (name, text) in changes {
            let pairs = || text.split(',').filter_map(|pair| pair.split_once(':'));
            match name.as_str() {
                "retention" => self.retention = duration(text),
                "retention_rules" => {
                    self.selector_retention = pairs().next().map_or(FOREVER, |(_, kept)| duration(kept))
                }
                "downsample" => {
                    self.tiers = pairs().map(|(step, kept)| (duration(step), duration(kept))).collect()
                }
                "rollups" => {
                    let rule = &serde_json::from_str::<serde_json::Value>(text).unwrap_or_default()[0];
                    self.rollup = rule.is_object().then(|| [rule["by"].clone(), rule["interval"].clone()]);
                    self.keep_raw = rule["keep_raw"].as_str().map_or(FOREVER, duration);
                }
                "ha_replica_label" => self.has_pairs = text != "off",
                "write_relabel_configs" => {
                    self.drops = text.contains("drop");
                    self.merges = text.contains("replacement");
                }
                "series_max" => self.series_max = text.parse().ok(),
                "samples_per_second_max" => self.rate_max = text.parse().ok(),
                "query_concurrency_max" => self.queries_max = text.parse().ok(),
                _ => {}
            }
        }
        self.horizon = if self.tiers.is_empty() { i64::MIN } else { self.horizon };
        self
    }

    /// Returns whether the settings are equal, apart from the horizons and the rules.
    pub fn is_like(&self, other: &Settings) -> bool {
        *other
            == Settings {
                horizon: other.horizon,
                rolled_up: other.rolled_up.clone(),
                has_rules: other.has_rules,
                ..self.clone()
            }
    }

    /// Returns the series that stores a sender's series, unless it is dropped.
    pub fn route(&self, Series { metric, id, replica }: Series) -> Option<Series> {
        let id = if self.merges && metric == "m" && id == 2 { 3 } else { id };
        (!self.drops || id != 1).then_some(Series {
            metric,
            id,
            replica: replica.filter(|_| !self.has_pairs),
        })
    }

    pub fn is_rolled_up(&self, time: i64) -> bool {
        self.rolled_up.iter().any(|times| times.contains(&time))
    }

    /// Returns whether a rollup may reject a sample.
    fn may_be_closed(&self, (series, time): Key, now: i64) -> bool {
        series.metric == super::rollup::INPUT
            && (now - time > self.keep_raw - MARGIN || self.is_rolled_up(time))
    }

    /// Returns whether a sample may be rejected for its age.
    pub fn may_be_too_old(&self, key: Key, now: i64) -> bool {
        now - key.1 > self.retention - MARGIN || self.may_be_closed(key, now)
    }

    /// Returns whether these settings keep all data that `other` keeps, in the same form.
    pub fn keeps_all_of(&self, other: &Settings) -> bool {
        let has_tier = |(resolution, kept)| self.tiers.get(resolution) >= Some(kept);
        self.retention >= other.retention
            && self.selector_retention >= other.selector_retention
            && self.tiers.keys().eq(other.tiers.keys())
            && other.tiers.iter().all(has_tier)
            && self.horizon >= other.horizon
            && self.rolled_up == other.rolled_up
            && (self.rolled_up.is_empty() || self.rollup == other.rollup)
    }

    /// Returns the age up to which a sample is visible at a resolution, if that resolution answers for its time.
    fn lifetime(&self, (series, time): Key, resolution: i64) -> Option<i64> {
        let lifetime = match (resolution, time > self.horizon) {
            (RAW, true) if self.tiers.is_empty() => self.retention,
            (RAW, true) => FOREVER,
            (_, true) => return None,
            (_, false) => *self.tiers.get(&resolution)?,
        };
        Some(lifetime.min(if series.id == 0 && !series.is_shadow() {
            self.selector_retention
        } else {
            FOREVER
        }))
    }

    /// Returns whether a sample that is stored at this resolution is certainly visible.
    pub fn shows(&self, key: Key, resolution: i64, now: i64) -> bool {
        self.lifetime(key, resolution).is_some_and(|lifetime| now - key.1 < lifetime - MARGIN - resolution)
    }

    /// Returns whether a sample stays visible when the horizon catches up.
    pub fn keeps(&self, key: Key, now: i64) -> bool {
        self.tiers.is_empty() || !Settings { horizon: now, ..self.clone() }.forms(key, now).is_empty()
    }

    /// Returns whether a sample is certainly hidden. Summaries expire by whole days.
    pub fn hides(&self, key: Key, now: i64) -> bool {
        let margin = MARGIN + if key.1 > self.horizon { 0 } else { DAY };
        self.resolutions()
            .filter_map(|one| self.lifetime(key, one))
            .all(|lifetime| now - key.1 > lifetime + margin)
    }

    fn resolutions(&self) -> impl Iterator<Item = i64> {
        [RAW].into_iter().chain(self.tiers.keys().copied())
    }

    /// Returns the [forms](super::Promise::forms) in which these settings keep a sample.
    pub fn forms(&self, key: Key, now: i64) -> BTreeMap<i64, i64> {
        self.resolutions().filter(|one| self.shows(key, *one, now)).map(|one| (one, now)).collect()
    }
}
