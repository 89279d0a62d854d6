//! Keeps writes out of the time that rollups replace, and takes over the rollups of an export.

use super::{Origin, Pipeline};
use crate::Error;
use crate::namespace::Namespace;
use crate::namespace::description::{self, DESCRIPTION, Description};
use crate::read::Reader;
use crate::resources::{Purpose, Scope};
use cluster_core::Feature;
use cluster_core::details::DetailsPatch;
use cluster_core::quorum::Consistency;
use cluster_core::state::Command;
use common::time::print_rfc3339;
use ingest::pairs::labels_of;
use ingest::{Limits, Problems, Reason, filter};
use model::rollup::{FIELD, RULE, Rule};
use model::time::without;
use model::{Batch, Matcher, RejectReason, Share, TimeRange};
use std::sync::Arc;

impl Pipeline {
    /// Returns the times in which each rule accepts no raw samples.
    pub(super) fn closed_times<'a>(
        &self,
        origin: Origin,
        namespace: &'a Namespace,
    ) -> Vec<(&'a Rule, TimeRange)> {
        let view = self.env.cluster.view();
        let mut closed = Vec::new();
        for setting in &namespace.config.rollups {
            let Some(keep_raw_ms) = setting.keep_raw_ms else { continue };
            // The horizon may move to its due time at any moment, even if this node's clock is not confirmed.
            let due = view
                .details
                .round
                .as_ref()
                .and_then(|round| setting.due(round.expired_at(namespace.name())?));
            let oldest = self.env.clock().bounds(Some(keep_raw_ms), 0).0;
            closed.push((
                &*setting.rule,
                TimeRange::new(i64::MIN, due.unwrap_or(i64::MIN).max(oldest.saturating_sub(1))),
            ));
        }
        for rollup in namespace.config.rolled_up.iter() {
            // An export has the raw samples that stay as predecessors. It is imported before its rule is set.
            let takes_predecessors = origin == Origin::Import
                && view.details.of(namespace.name()).is_imported(&rollup.rule.definition)
                && !namespace.config.has_rollup_rule(&rollup.rule);
            let times = if takes_predecessors { rollup.obsolete().collect() } else { rollup.times.clone() };
            closed.extend(times.into_iter().map(|times| (&*rollup.rule, times)));
        }
        closed
    }

    pub(super) fn protect_rollups(
        &self,
        origin: Origin,
        namespace: &Namespace,
        batch: &mut Batch,
        limits: &Limits,
        problems: &mut Problems,
    ) {
        if origin != Origin::Import && namespace.config.rollup_rules().next().is_none() {
            return;
        }
        let closed = self.closed_times(origin, namespace);
        let latest = closed.iter().map(|(_, times)| times.max.0).max().unwrap_or(i64::MIN);
        let mut times = batch.timestamps.iter().chain(batch.histograms.iter().map(|row| &row.timestamp));
        if times.all(|time| *time > latest) && !filter::may_have_label(batch, RULE) {
            return;
        }
        let mut series = std::mem::take(&mut batch.series);
        series.retain_mut(|one| {
            let Some(labels) = labels_of(batch, one, limits) else { return true };
            let rows = one.floats_len + one.histograms_len;
            if let Some(id) = labels.get(RULE).filter(|id| origin != Origin::Import || *id != DESCRIPTION) {
                let known = namespace.config.rolled_up.iter().find(|known| known.rule.id == id && origin == Origin::Import);
                let is_replaced = |time| known.is_some_and(|known| known.overlaps(&TimeRange::new(time, time)));
                if let rejected @ 1.. = filter::retain_rows(batch, one, is_replaced) {
                    problems.add(Reason::InvalidLabels, rejected.into(), || {
                        format!("the label {RULE} of {labels} is reserved for rollups; to import them, send the first lines of their export first")
                    });
                }
            }
            let name = labels.metric_name().filter(|_| labels.get(RULE).is_none());
            for (rule, times) in closed.iter().filter(|(rule, _)| name.is_some_and(|name| rule.has_metric(name))) {
                if let rejected @ 1.. = filter::retain_rows(batch, one, |time| !times.contains(time)) {
                    problems.add(Reason::Rejected(RejectReason::TooOld), rejected.into(), || {
                        let until = print_rfc3339(times.max.0);
                        format!("out of bounds: the rollup `{rule}` takes no raw samples up to {until}, by its `keep_raw` or its horizon, for series {labels}; write older samples to another namespace")
                    });
                }
            }
            rows == 0 || one.floats_len + one.histograms_len > 0
        });
        batch.series = series;
    }

    /// Returns the descriptions of rollups in `batch`.
    pub(super) fn find_descriptions(
        &self,
        namespace: &Namespace,
        batch: &Batch,
        limits: &Limits,
    ) -> Result<Vec<Description>, Error> {
        let mut all = Vec::new();
        let candidates =
            if filter::may_have_label(batch, description::METRIC) { &batch.series[..] } else { &[] };
        for series in candidates {
            let Some(labels) =
                labels_of(batch, series, limits).filter(|one| one.get(RULE) == Some(DESCRIPTION))
            else {
                continue;
            };
            if !namespace.config.write_relabel_configs.is_empty() {
                return Err(Error::Invalid(
                    "groups of rollups cannot be relabelled; set the namespace's `write_relabel_configs` after the import"
                        .to_owned(),
                ));
            }
            for row in series.floats() {
                let found =
                    Description::parse(&labels, batch.timestamps[row], f64::from_bits(batch.values[row]));
                all.push(found.filter(|one| one.times.max <= self.env.clock().now()).ok_or_else(|| {
                    Error::Invalid(format!("{labels} does not describe a rollup of the past; import rollups as they were exported, and without `extra_label`"))
                })?);
            }
        }
        Ok(all)
    }

    /// Records the rollups of an import, unless they would hide or mix with other samples. Returns the changed namespace.
    pub(super) async fn adopt_rollups(
        &self,
        name: &str,
        descriptions: Vec<Description>,
    ) -> Result<Arc<Namespace>, Error> {
        let cluster = &self.env.cluster;
        cluster.require_feature(Feature::Rollups, "an import of rollups").await?;
        cluster.catch_up().await?;
        let view = cluster.view();
        let namespace = self.catalog.resolve(name).await?;
        let scope = Scope {
            namespace: name.to_owned().into(),
            account: self.catalog.account(name, Share::Queries),
            consistency: Some(Consistency::Majority),
            purpose: Purpose::State,
            ..Scope::default()
        };
        let read = |reader: &Reader| reader.descriptions().inspect(|_| reader.forget_reads());
        let stored = self.queries.run(scope, read).await?.items;
        let mut patch = DetailsPatch { namespace: name.to_owned(), ..DetailsPatch::default() };
        let mut adopted = Vec::new();
        for description @ Description { rule, times, source, .. } in &descriptions {
            let added = patch.rollups.entry(rule.definition.clone()).or_default();
            *added = added.with(&description.record_of(*times));
            let known = view.details.of(name).rollups.get(&rule.definition).cloned().unwrap_or_default();
            let is_foreign = |one: &Description| {
                one.rule.id == rule.id && one.source != *source && one.times.overlaps(times)
            };
            let mut has_others = stored.iter().any(is_foreign);
            let groups =
                [&rule.names[..], &[Matcher::not_equal(FIELD, ""), Matcher::not_equal(RULE, &rule.id)]]
                    .concat();
            let selectors = [rule.inputs(), groups];
            for times in without([*times], known.ranges()) {
                if view.restore_of(name).is_some() {
                    let message = "rollups cannot be imported while a restore adds samples".to_owned();
                    return Err(Error::Overloaded { message, key: "busy", retry_after_s: 5 });
                }
                has_others = has_others || self.env.has_stored_samples(&namespace, &selectors, times).await?;
                adopted.push((rule, times));
            }
            if has_others {
                let [after, until] = bounds(*times);
                return Err(Error::Conflict(format!(
                    "the imported rollup `{rule}` would hide the samples or groups that its metrics have from {after} to {until}, counting expired ones until they are purged; import it into another namespace"
                )));
            }
        }
        if view.restarted_backup().is_some() {
            cluster.enable_feature(Feature::ImportsDuringBackups).await;
        }
        cluster.propose(Command::PatchDetails { patch }).await?;
        for (rule, times) in adopted {
            let [after, until] = bounds(times);
            tracing::info!(namespace = name, rule = rule.to_string(), after, until, "a rollup was imported");
        }
        cluster.catch_up().await?;
        self.catalog.resolve(name).await
    }
}

/// Formats the exclusive start and the inclusive end of `times`.
fn bounds(times: TimeRange) -> [String; 2] {
    [times.min.0 - 1, times.max.0].map(print_rfc3339)
}
