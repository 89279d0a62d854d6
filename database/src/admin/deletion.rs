//! Deletion of series, together with the state that alerts and deltas keep about them.

use crate::Error;
use crate::lifecycle::expiry::pack;
use crate::namespace::description::Description;
use crate::namespace::{Catalog, Config, check_single};
use crate::read::{Queries, Reader, Scan, cardinality, survey};
use crate::resources::{Environment, Scope};
use cluster_core::state::RECORD_BYTES_MAX;
use common::time::print_rfc3339;
use ingest::otlp::deltas;
use model::Source;
use model::labels::METRIC_NAME;
use model::namespace::{DEFAULT, is_named_in};
use model::reserved::{self, METRIC};
use model::rollup::{self, Rollup};
use model::{Deletion, Matcher, Samples, Share, Sink, TimeRange, namespace};
use planted::plant;
use std::sync::Arc;
use storage::Removal;

/// Maximum number of deletions for one request. Each begins an epoch, and is kept until the next backup.
const DELETIONS_MAX: usize = 6;
/// Maximum number of series that are counted for the record of a deletion, and the timeout for that.
const COUNTED_MAX: usize = 10_000;
const COUNT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);
/// The last time that a record names. Later ones stand for an open end.
const YEAR_9999_MS: i64 = 253_370_764_800_000;
const SELECTORS_REMAIN: &str = "the samples are removed, but the selectors stay in cluster/raft until every node has \
    applied the deletion; start or remove the nodes that are down";
const HELPERS_REMAIN: &str = "the series are deleted, but some helper series of deltas may remain; \
    delete `{__name__=~\"sarsen_delta_.+\",metric=\"NAME\"}`, which restarts the totals of that metric";

impl Reader {
    /// Counts the matching series and samples that queries see.
    pub fn count_visible(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<api::Matched, Error> {
        let mut scan = Scan::new(selectors, range, usize::MAX, None);
        let mut found = api::Matched::default();
        let mut samples = Samples::default();
        while scan.next(self, &mut samples)?.is_some() {
            found.series += 1;
            found.samples += samples.len() as u64;
        }
        self.forget_reads();
        found.warnings.extend(
            self.missing().map(|text| format!("more may be deleted than is counted, because {text}")),
        );
        Ok(found)
    }
}

pub struct Deletions {
    pub(crate) env: Arc<Environment>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) queries: Arc<Queries>,
}

impl Deletions {
    /// Describes a deletion that is about to happen. It names no value of a label, because a secret in one may be the
    /// reason for the deletion.
    pub async fn describe(&self, scope: &Scope, selectors: &[Vec<Matcher>], range: TimeRange) -> String {
        let lookup = Scope {
            account: self.catalog.account(&scope.namespace, Share::Queries),
            deadline: Some(self.env.deadline(COUNT_TIMEOUT)),
            ..scope.clone()
        };
        let matching = selectors.to_vec();
        let count = move |reader: &Reader| {
            let found = reader.source.series(&reader.lookup(matching, range, COUNTED_MAX));
            reader.forget_reads();
            let found = found?;
            Ok::<_, Error>(format!("{}{} ", if found.truncated { "over " } else { "" }, found.items.len()))
        };
        // The series must be deleted even if they cannot be counted.
        let count = self.queries.run(lookup, count).await.unwrap_or_default();

        let hide_value = |matcher: &Matcher| match &*matcher.name {
            METRIC_NAME => matcher.to_string(),
            name => format!("{name}…"),
        };
        let shape = |selector: &Vec<Matcher>| {
            format!("{{{}}}", Vec::from_iter(selector.iter().map(hide_value)).join(","))
        };
        let time = |ms: i64, open: &str| match ms {
            0..=YEAR_9999_MS => print_rfc3339(ms),
            _ => open.to_owned(),
        };
        format!(
            "deleted the samples of {count}series of {} from {} to {}",
            Vec::from_iter(selectors.iter().map(shape)).join(" or "),
            time(range.min.0, "the beginning"),
            time(range.max.0, "the end"),
        )
    }

    /// Measures the data that [`Deletions::delete`] would delete, including hidden data. A query has `found` a part
    /// of it: that count is exact at any size, and merges copies that differ.
    pub async fn preview(
        &self,
        scope: &Scope,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        mut found: api::Matched,
    ) -> Result<api::Matched, Error> {
        let selectors = narrow(scope, selectors, range)?;
        let name = scope.namespace.to_string();
        let namespace = self.catalog.resolve_all(&name).await?.remove(0);
        let deletion =
            Deletion { number: 0, selectors: spare_rollups(&namespace.config, &selectors, range)?, range };
        let last_rows = last_rows(&namespace.config, &deletion);
        let before = Vec::from_iter(namespace.lifetimes(None).replaced_samples());
        let after = [&before[..], &[deletion], &last_rows].concat();
        let removal =
            Removal { before, after, horizon: namespace.horizon.unwrap_or(i64::MIN), replaced: Vec::new() };
        let mut survey = self.env.measure(&[(name.clone(), removal)], false).await;
        survey.warnings.extend(remaining_groups(&namespace.config, &selectors, range));
        survey.warnings.append(&mut found.warnings);
        let loss = &survey.losses[0];
        if !loss.is_estimate {
            found.series = found.series.max(loss.series as usize);
            found.samples = found.samples.max(loss.lost);
        }
        plant!(PreviewOneSeries, found.samples /= found.series.max(1) as u64);
        plant!(PreviewOnlyWarning if !survey.warnings.is_empty(), found.samples = 0);
        Ok(api::Matched { removes: Some(survey::describe(&name, loss)), warnings: survey.warnings, ..found })
    }

    /// Deletes the existing samples of the matching series on all nodes. Returns warnings if the deletion is incomplete.
    pub async fn delete(
        &self,
        command_id: Option<&[u8]>,
        scope: &Scope,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<String>, Error> {
        let requested = narrow(scope, selectors, range)?;
        self.catalog.resolve(&scope.namespace).await?;
        // A rollup rule may just have been added through another node.
        self.env.cluster.catch_up().await?;
        let namespace = self.catalog.resolve(&scope.namespace).await?;
        let own = spare_rollups(&namespace.config, &requested, range)?;
        let selectors = scope.narrow(selectors)?;
        let confine = |selector: Vec<Matcher>| namespace::confine(&scope.namespace, &selector);
        let mut alerts: Vec<_> = selectors.iter().map(|one| confine(reserved::alert_state_of(one))).collect();
        let lookup = Scope {
            namespace: scope.namespace.clone(),
            account: self.catalog.account(&scope.namespace, Share::Queries),
            partial: true,
            ..Scope::default()
        };
        // With rules, a running turn may be about to store the namespace's first alert.
        let has_no_rules = self.env.cluster.view().details.of(&scope.namespace).rules.is_empty();
        let find = move |reader: &Reader| {
            let has_no_alerts = has_no_rules && has_no_alerts(reader)?;
            Ok::<_, Error>((has_no_alerts, delta_helpers(reader, &selectors, range)?))
        };
        // The series must be deleted even if their helper series cannot be found.
        let (has_no_alerts, (helpers, is_complete)) =
            self.queries.run(lookup, find).await.unwrap_or_default();
        if has_no_alerts {
            // These selectors would double the size of the deletion in the control state.
            alerts.clear();
        }
        let state: Vec<_> = alerts.into_iter().chain(helpers.into_iter().map(confine)).collect();
        let mut groups = vec![[&own[..], &state].concat()];
        if !fits(&groups[0], range) {
            groups =
                [own.clone()].into_iter().chain(pack(state)).filter(|group| fits(group, range)).collect();
        }
        let mut warnings = Vec::new();
        if groups.len() > DELETIONS_MAX || !is_complete && self.env.settings().sums_deltas {
            warnings.push(HELPERS_REMAIN.to_owned());
        }
        let last_rows = last_rows(&namespace.config, &Deletion { number: 0, selectors: own, range });
        let deletions =
            groups.into_iter().take(DELETIONS_MAX).map(|selectors| Deletion { number: 0, selectors, range });
        let request = Deletion { number: 0, selectors: requested, range };
        let mut id = command_id.map(<[u8]>::to_vec);
        let mut late = Vec::new();
        for deletion in deletions.chain(last_rows) {
            let is_confined = |selector: &Vec<Matcher>| scope.namespace == DEFAULT || is_named_in(selector);
            assert!(deletion.selectors.iter().all(is_confined), "BUG: a deletion leaves its namespace");
            late = self.env.cluster.delete_for(id.as_deref(), &request, &deletion).await?;
            // Each deletion needs an id of its own.
            id.iter_mut().for_each(|id| id.push(0));
        }
        // A horizon may have moved in the meantime.
        let config = &self.catalog.find(&scope.namespace).unwrap_or(namespace).config;
        warnings.extend(remaining_groups(config, &request.selectors, range));
        if !late.is_empty() {
            warnings.push(format!(
                "the deletion is committed, but {} may return the samples until it is applied there; matching samples that are written until then may be deleted too",
                late.join(", ")
            ));
        }
        // Do not log the selectors: the series may be being deleted because a label contains a secret.
        tracing::info!(namespace = &*scope.namespace, start = %range.min, end = %range.max, "deleted series on request");
        Ok(warnings)
    }

    /// Reclaims the disk space of deleted samples on this node now. Returns warnings if the Raft log or the cold tier
    /// still has something of them.
    pub async fn clean_tombstones(&self) -> Result<Vec<String>, Error> {
        self.env.with_engine(|engine| engine.clean(&mut || true)).await?;
        let mut warnings = Vec::from_iter(self.env.clean_cold_objects().await?);
        if !self.env.cluster.await_deletions_erased().await {
            warnings.push(SELECTORS_REMAIN.to_owned());
        }
        Ok(warnings)
    }
}

/// Excludes the descriptions of rollups, and the groups of which `selectors` match only some inputs.
fn spare_rollups(
    config: &Config,
    selectors: &[Vec<Matcher>],
    range: TimeRange,
) -> Result<Vec<Vec<Matcher>>, Error> {
    plant!(DeleteSplitGroups, return Ok(selectors.to_vec()));
    let spare = |selector: &Vec<Matcher>| {
        Description::spare(rollup::spare_split_groups(selector, config.rollup_rules()))
    };
    let spared = Vec::from_iter(selectors.iter().map(spare));
    if fits(&spared, range) {
        Ok(spared)
    } else if config.rollup_rules().next().is_none() {
        Ok(selectors.to_vec())
    } else {
        Err(Error::Invalid(
            "the deletion is too large with the matchers that protect rollups; split the request".to_owned(),
        ))
    }
}

/// Returns the deletions of the rows of groups whose interval begins within `deletion`, and ends after it.
fn last_rows(config: &Config, deletion: &Deletion) -> Vec<Deletion> {
    let end = deletion.range.max.0;
    let of_rollup = |Rollup { rule, .. }: &Rollup| {
        let range = TimeRange::new(end + 1, rule.interval.align(TimeRange::new(end, end)).max.0);
        let selectors = deletion
            .selectors
            .iter()
            .filter(|one| rule.may_concern(one) && !one.iter().any(|matcher| rule.is_split_by(matcher)));
        let selectors = Vec::from_iter(selectors.map(|one| [one, &[rule.groups()][..]].concat()));
        (range.min <= range.max && !selectors.is_empty()).then_some(Deletion { number: 0, selectors, range })
    };
    config
        .rolled_up
        .iter()
        .filter(|one| one.overlaps(&TimeRange::new(end, end)))
        .filter_map(of_rollup)
        .collect()
}

/// Returns a warning for each rollup whose groups keep the share of the series that `selectors` match.
fn remaining_groups(config: &Config, selectors: &[Vec<Matcher>], range: TimeRange) -> Vec<String> {
    let warn = |rollup: &Rollup| {
        let rule = &rollup.rule;
        let label = selectors.iter().find_map(|one| rule.splitting_label(one))?;
        let horizon = common::time::print_rfc3339(rollup.horizon()?);
        Some(format!(
            "up to {horizon}, the samples stay in the totals of the rollup `{rule}`, which has dropped the label `{label}`; to delete whole groups, select by kept labels only"
        ))
    };
    config.rolled_up.iter().filter(|one| one.overlaps(&range)).filter_map(warn).collect()
}

/// Returns whether the namespace is known to have no state of alerts.
fn has_no_alerts(reader: &Reader) -> Result<bool, Error> {
    let lookup = reader.lookup(vec![reserved::alert_state_of(&[])], TimeRange::ALL, 1);
    let found = reader.label_values(METRIC_NAME, &lookup)?;
    Ok(found.items.is_empty() && found.warnings.is_empty())
}

/// Returns selectors for the helper series of the delta streams that `selectors` match, and whether these are all.
fn delta_helpers(
    reader: &Reader,
    selectors: &[Vec<Matcher>],
    range: TimeRange,
) -> Result<(Vec<Vec<Matcher>>, bool), Error> {
    let lookup = |selectors| reader.lookup(selectors, range, DELETIONS_MAX * deltas::STREAMS_PER_SELECTOR);
    let metrics = reader.label_values(METRIC, &lookup(vec![vec![reserved::delta_helpers()]]))?;
    let mut is_complete = !metrics.truncated && metrics.warnings.is_empty();
    let is_whole = |metric: &String| {
        selectors
            .iter()
            .any(|selector| selector.iter().all(|one| one.name == METRIC_NAME && one.matches(metric)))
    };
    let (whole, partial): (Vec<_>, Vec<_>) = metrics.items.into_iter().partition(is_whole);
    let mut helpers: Vec<_> =
        whole.iter().map(|metric| vec![reserved::delta_helpers(), Matcher::equal(METRIC, metric)]).collect();
    for metrics in partial.chunks(cardinality::GROUP_METRICS_MAX) {
        let found = reader.stored_series(&lookup(cardinality::narrow(selectors, metrics)?))?;
        is_complete &= !found.truncated && found.warnings.is_empty();
        for series in found.items.chunks(deltas::STREAMS_PER_SELECTOR) {
            let streams = series.iter().map(|labels| reader.env.engine.key().hash(labels.as_bytes()));
            helpers.push(deltas::helpers_of(streams).map_err(|error| Error::Invalid(error.to_string()))?);
        }
    }
    Ok((helpers, is_complete))
}

fn fits(selectors: &[Vec<Matcher>], range: TimeRange) -> bool {
    selectors.iter().map(Vec::len).sum::<usize>() <= Deletion::MATCHERS_MAX
        && Deletion { number: 0, selectors: selectors.to_vec(), range }.encode().len() <= RECORD_BYTES_MAX
}

/// Restricts `selectors` to the scope, and checks that they fit into one deletion.
fn narrow(scope: &Scope, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Vec<Vec<Matcher>>, Error> {
    check_single(&scope.namespace)?;
    let confine = |selector: &Vec<Matcher>| namespace::confine(&scope.namespace, selector);
    let selectors: Vec<_> = scope.narrow(selectors)?.iter().map(confine).collect();
    if !fits(&selectors, range) {
        return Err(Error::Invalid(format!(
            "a deletion may have at most {} matchers, of at most {RECORD_BYTES_MAX} bytes together; split the request",
            Deletion::MATCHERS_MAX
        )));
    }
    Ok(selectors)
}
