//! The dry run of rollup rules, and the list of their horizons.

use super::Namespaces;
use super::change::{Update, Wanted};
use crate::Error;
use crate::namespace::Config;
use crate::namespace::rollups::Setting;
use crate::read::{Reader, Scan};
use common::time::print_rfc3339;
use model::downsample::{DAY_MS, TIMES};
use model::rollup::{Replacement, Rollup};
use model::{Labels, Matcher, Samples, ShardSet, TimeRange, Timestamp};
use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher;

/// The ages up to which series count. The next is tried if there are none.
const AGES_MS: [i64; 3] = [3_600_000, DAY_MS, 30 * DAY_MS];
/// Number of series whose samples are counted.
const SAMPLED_SERIES: u64 = 200;
/// Size of the fields of one group in one interval, by the benchmark `rollups`.
const INTERVAL_BYTES: f64 = 8.0;
/// Maximum number of rules and of queries that a preview lists.
const LISTED_MAX: usize = 20;

pub(super) fn describe(config: &Config) -> Vec<api::RolledUp> {
    let of_rollup = |Rollup { rule, times }: &Rollup| {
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
    metrics: BTreeSet<String>,
    labels: BTreeSet<String>,
    /// The hashes of the groups.
    groups: HashSet<u64>,
    /// The number of gaps between the samples of some series, and their total length.
    gaps: u64,
    gaps_ms: i64,
}

impl Census {
    fn take(reader: &Reader, Setting { rule, .. }: &Setting, range: TimeRange) -> Result<Census, Error> {
        let mut census = Census::default();
        let mut memory = reader.account().reserve(0)?;
        let mut samples = Samples::default();
        for shard in ShardSet::all(reader.env.cluster.view().shards()).iter() {
            let mut scan = Scan::new(&[rule.inputs()], range, usize::MAX, Some(ShardSet::from_iter([shard])));
            scan.labels_only = census.series >= SAMPLED_SERIES;
            while let Some(labels) = scan.next(reader, &mut samples)? {
                census.add(&labels, &rule.group(&labels), &samples);
                scan.labels_only = census.series >= SAMPLED_SERIES;
                memory
                    .cover(24 * census.groups.len() + 128 * (census.metrics.len() + census.labels.len()))?;
            }
        }
        reader.forget_reads();
        Ok(census)
    }

    fn add(&mut self, labels: &Labels, group: &Labels, samples: &Samples) {
        self.series += 1;
        if self.groups.insert(self.groups.hasher().hash_one(group)) {
            self.metrics.extend(labels.metric_name().map(str::to_owned));
            self.labels.extend(labels.iter().map(|(name, _)| name.to_owned()));
        }
        let times = || samples.timestamps.iter().chain(samples.histograms.iter().map(|row| &row.0));
        if let Some((first, last)) = times().min().zip(times().max()) {
            self.gaps += times().count() as u64 - 1;
            self.gaps_ms += last - first;
        }
    }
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
    for age_ms in AGES_MS {
        if census.series == 0 {
            census = Census::take(reader, setting, TimeRange::new(now_ms - age_ms, i64::MAX))?;
        }
    }
    let groups = census.groups.len() as u64;
    let samples_per_day = census.gaps as f64 * DAY_MS as f64 / census.gaps_ms.max(1) as f64;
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
    if 10 * groups > census.series {
        preview.warnings.push("the groups are more than a tenth of the series, so their five fields save little; drop more labels".to_owned());
    }
    let Some(keep_raw_ms) = setting.keep_raw_ms else {
        preview.warnings.push("without `keep_raw`, raw samples stay, and nothing is rolled up".to_owned());
        return Ok(preview);
    };
    let horizon = now_ms.saturating_sub(keep_raw_ms).max(TIMES.min.0);
    let rollup = Rollup { rule: rule.clone(), times: vec![TimeRange::new(TIMES.min.0, horizon)] };
    let find = |selector: &[Matcher], _| {
        let names = || selector.iter().filter(|one| one.name == model::labels::METRIC_NAME);
        let is_named = names().any(|one| one.op == model::MatchOp::Equal) && rule.may_concern(selector);
        let is_selected =
            is_named || census.metrics.iter().any(|metric| names().all(|one| one.matches(metric)));
        Ok(Vec::from_iter(is_selected.then(|| Replacement {
            rollup: rollup.clone(),
            tenant: Vec::new(),
            dropped:
                census.labels.iter().chain(&rule.labels).filter(|label| rule.drops(label)).cloned().collect(),
            is_split: selector.iter().any(|one| rule.is_split_by(one)),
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
