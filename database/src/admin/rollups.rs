//! The dry run of rollup rules, and the list of their horizons.

use super::Namespaces;
use super::change::{Update, Wanted};
use crate::Error;
use crate::namespace::Config;
use crate::namespace::rollups::Setting;
use crate::read::{Reader, Scan};
use common::time::print_rfc3339;
use model::downsample::{DAY_MS, TIMES};
use model::rollup::{PREDECESSOR_MS, Replacement, Rollup};
use model::{Labels, Matcher, Samples, ShardSet, TimeRange, Timestamp};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::BuildHasher;

/// The ages up to which series count. The next is tried if there are none.
const AGES_MS: [i64; 3] = [3 * 3_600_000, DAY_MS, 30 * DAY_MS];
/// Number of metrics whose scrape interval is measured. Their average stands for the others.
const MEASURED_METRICS: usize = 500;
/// Size of the fields of one group in one interval, by the benchmark `rollups`.
const INTERVAL_BYTES: f64 = 4.6;
/// Maximum number of rules and of queries that a preview lists.
const LISTED_MAX: usize = 20;

pub(super) fn describe(config: &Config) -> Vec<api::RolledUp> {
    let of_rollup = |Rollup { rule, times, .. }: &Rollup| {
        let describe = |times: &TimeRange| api::RolledUp {
            rule: rule.to_string(),
            interval: rule.interval.to_string(),
            after: print_rfc3339(times.min.0 - 1),
            until: print_rfc3339(times.max.0),
            is_former: !config.has_rollup_rule(rule),
        };
        Vec::from_iter(times.iter().map(describe))
    };
    let mut all = Vec::from_iter(config.rolled_up.iter().flat_map(of_rollup));
    all.sort_by(|a, b| (&a.after, &a.rule).cmp(&(&b.after, &b.rule)));
    all
}

/// The recent series of a rule.
#[derive(Default)]
struct Census {
    series: u64,
    /// The number of series of each metric, and the labels of one.
    metrics: BTreeMap<String, (u64, Labels)>,
    labels: BTreeSet<String>,
    /// The hashes of the groups.
    groups: HashSet<u64>,
}

impl Census {
    fn take(reader: &Reader, Setting { rule, .. }: &Setting, range: TimeRange) -> Result<Census, Error> {
        let mut census = Census::default();
        let mut memory = reader.account().reserve(0)?;
        let mut samples = Samples::default();
        for shard in ShardSet::all(reader.env.cluster.view().shards()).iter() {
            let mut scan = Scan::new(&[rule.inputs()], range, usize::MAX, Some(ShardSet::from_iter([shard])));
            scan.labels_only = true;
            while let Some(labels) = scan.next(reader, &mut samples)? {
                census.add(&labels, &rule.group(&labels));
                memory
                    .cover(24 * census.groups.len() + 512 * (census.metrics.len() + census.labels.len()))?;
            }
        }
        reader.forget_reads();
        Ok(census)
    }

    fn add(&mut self, labels: &Labels, group: &Labels) {
        self.metrics
            .entry(labels.metric_name().unwrap_or_default().to_owned())
            .or_insert_with(|| (0, labels.clone()))
            .0 += 1;
        self.series += 1;
        if self.groups.insert(self.groups.hasher().hash_one(group)) {
            self.labels.extend(labels.iter().map(|(name, _)| name.to_owned()));
        }
    }
}

/// Returns the median time between the samples of a series since `start_ms`.
fn scrape_interval_ms(reader: &Reader, labels: &Labels, start_ms: i64) -> Result<Option<i64>, Error> {
    let selector = labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
    let mut samples = Samples::default();
    Scan::new(&[selector], TimeRange::new(start_ms, i64::MAX), usize::MAX, None)
        .next(reader, &mut samples)?;
    samples.timestamps.extend(samples.histograms.iter().map(|row| row.0));
    samples.timestamps.sort_unstable();
    let mut gaps = Vec::from_iter(samples.timestamps.array_windows().map(|[a, b]| b - a));
    gaps.sort_unstable();
    Ok(gaps.get(gaps.len() / 2).copied())
}

/// Returns a warning for each retention rule that cannot apply to the groups of a rollup.
pub(super) fn retention_warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    for selector in config.retention_rules.iter().map(|one| &one.selector) {
        let split = config.rollup_rules().filter(|rule| rule.splitting_label(selector).is_some());
        warnings.extend(split.map(|rule| {
            format!("the retention rule {} selects by a label that the rollup `{rule}` drops, so its samples stay in the totals", crate::namespace::selector::print(selector))
        }));
    }
    warnings
}

/// Returns the preview of one rule. `rules` are names with expressions, and `queries` are expressions.
fn preview(
    reader: &Reader,
    setting: &Setting,
    bytes_per_sample: f64,
    rules: &[(String, String)],
    queries: &[String],
) -> Result<api::RollupPreview, Error> {
    let rule = &setting.rule;
    let now_ms = reader.env.clock().now().0;
    let mut census = Census::default();
    let mut start_ms = now_ms;
    for age_ms in AGES_MS {
        if census.series == 0 {
            start_ms = now_ms - age_ms;
            census = Census::take(reader, setting, TimeRange::new(start_ms, i64::MAX))?;
        }
    }
    let groups = census.groups.len() as u64;
    let mut measured = Vec::new();
    for (name, (series, labels)) in census.metrics.iter().take(MEASURED_METRICS) {
        measured.extend(
            scrape_interval_ms(reader, labels, start_ms.min(now_ms - DAY_MS))?
                .map(|ms| (name, *series as f64, ms)),
        );
    }
    reader.forget_reads();
    let samples: f64 = measured.iter().map(|(_, series, ms)| series * DAY_MS as f64 / *ms as f64).sum();
    let samples_per_day = samples / measured.iter().map(|(_, series, _)| series).sum::<f64>().max(1.0);
    let mut preview = api::RollupPreview {
        rule: rule.to_string(),
        metrics: census.metrics.len() as u64,
        series: census.series,
        groups,
        bytes_before: (census.series as f64 * samples_per_day * bytes_per_sample) as u64,
        bytes_after: ((groups * (DAY_MS / rule.interval.ms()) as u64) as f64 * INTERVAL_BYTES) as u64,
        ..api::RollupPreview::default()
    };
    let absent = Vec::from_iter(
        rule.labels.iter().filter(|label| !census.labels.contains(*label)).map(|label| format!("`{label}`")),
    );
    if census.series == 0 {
        preview
            .warnings
            .push("no recent metric matches; `metrics` is a regular expression for whole names".to_owned());
    } else if !absent.is_empty() {
        preview.warnings.push(format!("no series has the label {}", absent.join(" or ")));
    }
    let limits = [
        (PREDECESSOR_MS, "their increase would be 0"),
        (reader.settings.query.lookback_ms, "their sums and counts may have gaps"),
    ];
    for (limit_ms, effect) in limits {
        let sparse = shorten(
            measured.iter().filter(|(.., ms)| *ms > limit_ms).map(|(name, ..)| (*name).clone()).collect(),
        );
        let limit = common::time::print_duration_ms(limit_ms);
        preview.warnings.extend((!sparse.is_empty()).then(|| format!("the samples of {} are over {limit} apart, so {effect}; leave them out with an earlier rule that has no `keep_raw`", sparse.join(", "))));
    }
    if 10 * groups > census.series {
        preview.warnings.push(
            "the groups are more than a tenth of the series, so their five fields save little".to_owned(),
        );
    }
    let Some(keep_raw_ms) = setting.keep_raw_ms else {
        preview.warnings.push("without `keep_raw`, raw samples stay, and nothing is rolled up".to_owned());
        return Ok(preview);
    };
    let horizon = now_ms.saturating_sub(keep_raw_ms).max(TIMES.min.0);
    let rollup = Rollup::new(rule.clone(), vec![TimeRange::new(TIMES.min.0, horizon)]);
    let find = |selector: &[Matcher], _| {
        let names = || selector.iter().filter(|one| one.name == model::labels::METRIC_NAME);
        let is_named = names().any(|one| one.op == model::MatchOp::Equal) && rule.may_concern(selector);
        let is_selected =
            is_named || census.metrics.keys().any(|metric| names().all(|one| one.matches(metric)));
        Ok(Vec::from_iter(is_selected.then(|| Replacement {
            dropped:
                census.labels.iter().chain(&rule.labels).filter(|label| rule.drops(label)).cloned().collect(),
            is_split: rule.splitting_label(selector).is_some(),
            ..Replacement::new(rollup.clone())
        })))
    };
    let engine = query::Engine::new(reader.settings.query.clone());
    let is_lost =
        |text: &str, at| matches!(engine.is_answered(&reader.source, text, Timestamp(at), &find), Ok(false));
    let failing = rules.iter().filter(|(_, expr)| is_lost(expr, now_ms)).map(|(name, _)| name.clone());
    preview.failing_rules = shorten(failing.collect());
    preview.unanswered_queries =
        shorten(queries.iter().filter(|text| is_lost(text, horizon)).cloned().collect());
    Ok(preview)
}

fn shorten(mut list: Vec<String>) -> Vec<String> {
    if let Some(more @ 1..) = list.len().checked_sub(LISTED_MAX) {
        list.truncate(LISTED_MAX);
        list.push(format!("and {more} more"));
    }
    list
}

impl Namespaces {
    /// Returns the effect of each rollup rule of the namespaces whose `rollups` an update changes. `rules_of` returns the
    /// names and expressions of a namespace's recording and alerting rules.
    pub async fn preview_rollups(
        &self,
        wanted: &Wanted,
        rules_of: impl Fn(&str) -> Vec<(String, String)>,
    ) -> Result<Vec<api::RollupPreview>, Error> {
        let view = self.env.cluster.view();
        let mut previews = Vec::new();
        for (name, settings) in
            wanted.iter().filter(|(_, settings)| settings.contains_key(cluster_core::rollups::SETTING))
        {
            let Update { before, after, is_new, .. } =
                Update::plan(&view, name, settings).map_err(Error::Invalid)?;
            let is_known = |new: &Setting| {
                before
                    .rollups
                    .iter()
                    .any(|old| old.rule.id == new.rule.id && old.keep_raw_ms == new.keep_raw_ms)
            };
            for setting in after.rollups.into_iter().filter(|one| !is_new && !is_known(one)) {
                let rules = rules_of(name);
                let queries = self.env.resources.query_log.expressions(name);
                let bytes_per_sample = self.retention.bytes_per_sample();
                let rule = setting.rule.to_string();
                let found = self
                    .read(name, move |reader| preview(reader, &setting, bytes_per_sample, &rules, &queries))
                    .await;
                // A user must be able to change the rules while their series cannot be read.
                let unknown = |error| api::RollupPreview {
                    rule,
                    warnings: vec![format!("its effect is unknown: {error}")],
                    ..Default::default()
                };
                previews
                    .push(api::RollupPreview { namespace: name.clone(), ..found.unwrap_or_else(unknown) });
            }
        }
        Ok(previews)
    }
}
