//! The dry run of rollup rules, and the list of their horizons.

use super::Namespaces;
use super::change::{Update, Wanted};
use crate::Error;
use crate::namespace::Config;
use crate::namespace::rollups::Setting;
use crate::read::{Reader, Scan};
use crate::resources::query_log;
use crate::usage::Usage;
use common::time::{print_duration_ms, print_rfc3339};
use model::downsample::{DAY_MS, TIMES};
use model::rollup::{Replacement, Rollup, Rule};
use model::{Labels, Matcher, Samples, ShardSet, TimeRange, Timestamp};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;

/// The ages up to which series count. The next is tried if there are none.
const AGES_MS: [i64; 3] = [3 * 3_600_000, DAY_MS, 30 * DAY_MS];
/// Number of metrics whose scrape interval is measured. Their average stands for the others.
const MEASURED_METRICS: usize = 500;
/// Size of the increase of one group in one interval. It is a share of time, and has all digits.
const INCREASE_BYTES: f64 = 8.0;
/// Size of the other fields, in multiples of the size of a sample.
const OTHER_FIELDS: f64 = 3.0;
/// Number of characters with which a warning quotes a query.
const QUOTED_MAX: usize = 100;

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
    metrics: BTreeMap<String, Metric>,
    labels: BTreeSet<String>,
    /// The hashes of the groups.
    groups: HashSet<u64>,
}

struct Metric {
    series: u64,
    /// The labels of one of them.
    example: Labels,
    has_dropped_label: bool,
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
                census.add(&labels, rule);
                memory
                    .cover(24 * census.groups.len() + 512 * (census.metrics.len() + census.labels.len()))?;
            }
        }
        reader.forget_reads();
        Ok(census)
    }

    fn add(&mut self, labels: &Labels, rule: &Rule) {
        let group = &rule.group(labels);
        let metric = self.metrics.entry(labels.metric_name().unwrap_or_default().to_owned());
        let metric =
            metric.or_insert_with(|| Metric { series: 0, example: labels.clone(), has_dropped_label: false });
        metric.series += 1;
        metric.has_dropped_label |= group != labels;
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
    for (name, Metric { series, example, .. }) in census.metrics.iter().take(MEASURED_METRICS) {
        measured.extend(
            scrape_interval_ms(reader, example, start_ms.min(now_ms - DAY_MS))?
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
        bytes_after: ((groups * (DAY_MS / rule.interval.ms()) as u64) as f64
            * (INCREASE_BYTES + OTHER_FIELDS * bytes_per_sample)) as u64,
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
    let mut advise = |metrics: Vec<&str>, problem: String| {
        let advice = "leave them out with an earlier rule that has no `keep_raw`";
        preview
            .warnings
            .extend((!metrics.is_empty()).then(|| format!("{}: {problem}; {advice}", metrics.join(", "))));
    };
    let limits = [
        (rule.interval.ms(), "`min` and `max` miss series"),
        (reader.settings.query.lookback_ms, "their sums and counts may have gaps"),
    ];
    for (limit_ms, effect) in limits {
        // Scrapes are never exactly one interval apart.
        let sparse = measured.iter().filter(|(.., ms)| *ms > limit_ms + limit_ms / 100);
        let problem = format!("their samples are over {} apart, so {effect}", print_duration_ms(limit_ms));
        advise(sparse.map(|(name, ..)| name.as_str()).collect(), problem);
    }
    let whole = census.metrics.iter().filter(|(_, metric)| !metric.has_dropped_label);
    let problem = "their series have no label to drop, so they lose samples and save nothing";
    advise(whole.map(|(name, _)| name.as_str()).collect(), problem.to_owned());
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
        let selected = census.metrics.iter().filter(|(name, _)| names().all(|one| one.matches(name)));
        let has_dropped_label = selected.map(|(_, metric)| metric.has_dropped_label).max();
        let labels = census.labels.iter().chain(&rule.labels).filter(|_| has_dropped_label != Some(false));
        Ok(Vec::from_iter((is_named || has_dropped_label.is_some()).then(|| Replacement {
            dropped: labels.filter(|label| rule.drops(label)).cloned().collect(),
            is_split: rule.splitting_label(selector).is_some(),
            ..Replacement::new(rollup.clone())
        })))
    };
    let engine = query::Engine::new(reader.settings.query.clone());
    let is_lost =
        |text: &str, at| matches!(engine.is_answered(&reader.source, text, Timestamp(at), &find), Ok(false));
    let failing = rules.iter().filter(|(_, expr)| is_lost(expr, now_ms)).map(|(name, _)| name.clone());
    preview.failing_rules = failing.collect();
    preview.unanswered_queries = queries.iter().filter(|text| is_lost(text, horizon)).cloned().collect();
    for text in queries.iter().filter(|text| query_log::is_shortened(text)) {
        let start = String::from_iter(text.chars().take(QUOTED_MAX));
        preview.warnings.push(format!("this recent query is too long to be checked: {start}…"));
    }
    Ok(preview)
}

impl Namespaces {
    /// Returns the effect of each rollup rule of the namespaces whose `rollups` an update changes. `rules_of` returns the
    /// names and expressions of a namespace's recording and alerting rules.
    pub async fn preview_rollups(
        &self,
        wanted: &Wanted,
        usage: &Arc<Usage>,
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
                let (queries, missing) = usage.recent_queries(name).await;
                let bytes_per_sample = self.bytes_per_sample();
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
                let mut preview =
                    api::RollupPreview { namespace: name.clone(), ..found.unwrap_or_else(unknown) };
                preview
                    .warnings
                    .extend(missing.iter().map(|node| format!("not all queries are checked: {node}")));
                previews.push(preview);
            }
        }
        Ok(previews)
    }
}
