//! One change of a namespace's rollups, under one state of the control plane.
//!
//! ```text
//! find the first day with raw samples ─► compute ─► compare with the stored groups ─► equal: move the horizon
//!                                           ▲                 │ first pass, or missing rows: write all rows
//!                                           └─────────────────┘ other rows: delete the metric's groups of that day
//! ```
//!
//! Writes of that day have been refused for a grace period, so the second comparison normally succeeds.

use crate::Error;
use crate::lifecycle::Retention;
use crate::lifecycle::steps::{Mode, Order, Wait};
use crate::namespace::config::LIFETIMES;
use crate::namespace::description::Description;
use crate::namespace::{Namespace, Snapshot};
use crate::read::groups::compare;
use crate::read::{Reader, require_complete};
use crate::resources::{Purpose, Scope};
use crate::write::{Origin, Ticket};
use cluster_core::details::DetailsPatch;
use cluster_core::quorum::Consistency;
use cluster_core::rollups::Times;
use common::time::print_rfc3339;
use model::downsample::{DAY_MS, TIMES, floor_day};
use model::labels::METRIC_NAME;
use model::rollup::{PREDECESSOR_MS, Rollup, Rule, whole_days};
use model::time::without;
use model::{Batch, Deletion, Matcher, Share, Sink, Source, TimeRange, namespace};
use planted::plant;
use std::sync::Arc;

/// Number of comparisons of one day before its step fails.
const PASSES_MAX: usize = 3;

pub(super) struct Step {
    retention: Arc<Retention>,
    snapshot: Arc<Snapshot>,
    namespace: Arc<Namespace>,
    ticket: Ticket,
    order: Order,
    /// The time at which reads apply the retentions. Unlike that of `order`, more than one reading of a clock has confirmed it.
    as_of: i64,
}

/// Returns whether a smaller read may succeed.
fn is_too_large(error: &Error) -> bool {
    matches!(error, Error::Timeout { .. } | Error::Data(model::Error::Limit { .. }))
}

impl Step {
    /// Fails if the lifetimes are no longer those of `planned`, or if a restore may be adding samples.
    pub async fn begin(retention: &Arc<Retention>, planned: &Namespace, order: Order) -> Result<Step, Error> {
        let as_of = order.now_ms;
        retention.env.cluster.catch_up().await?;
        let name = planned.name();
        let ticket = retention.writes.ticket(
            Origin::Rollup,
            Scope {
                namespace: name.to_owned().into(),
                consistency: Some(Consistency::Majority),
                ..Scope::default()
            },
        );
        let snapshot = retention.catalog.snapshot();
        let is_same = |one: &&Arc<Namespace>| {
            one.id == planned.id
                && one.config.differences(&planned.config).all(|setting| !LIFETIMES.contains(&setting))
        };
        let Some(namespace) = snapshot.get(name).filter(is_same).cloned() else {
            return Err(Error::Conflict("the settings have changed meanwhile".to_owned()));
        };
        if snapshot.view.restore_of(name).is_some() {
            return Err(Error::Conflict(Wait::Restore.to_string()));
        }
        let now_ms = retention
            .env
            .clock()
            .cut_off(Some(0))
            .ok_or_else(|| Error::Conflict("this node doubts its clock".to_owned()))?;
        Ok(Step {
            retention: retention.clone(),
            order: Order { now_ms, ..order },
            as_of,
            snapshot,
            namespace,
            ticket,
        })
    }

    fn name(&self) -> &str {
        self.namespace.name()
    }

    /// Returns whether this node knows that the step cannot be committed.
    pub fn is_outdated(&self) -> bool {
        self.retention.env.cluster.view().fingerprint(self.name())
            != self.snapshot.view.fingerprint(self.name())
    }

    /// Reads all acknowledged samples, in the namespace's turn at the query gate.
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Reader) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let Retention { catalog, queries, .. } = &*self.retention;
        let scope = Scope {
            namespace: self.name().to_owned().into(),
            consistency: Some(self.namespace.config.complete_consistency()),
            account: catalog.account(self.name(), Share::Queries),
            purpose: Purpose::Rule,
            as_of: Some(self.as_of),
            ..Scope::default()
        };
        let account = scope.account.clone();
        let work = |reader: &Reader| {
            let outcome = work(reader);
            reader.forget_reads();
            outcome
        };
        // Work that has missed its deadline would otherwise go on.
        queries.run(scope, work).await.inspect_err(|_| account.cancel())
    }

    /// Returns the metrics that may have samples of `selectors` in `range`.
    async fn metrics(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Result<Vec<String>, Error> {
        self.read(move |reader| {
            let query = model::LabelQuery { limit: None, ..reader.lookup(selectors, range, 0) };
            let found = reader.source.label_values(METRIC_NAME, &query)?;
            require_complete(&found.warnings).map(|()| found.items)
        })
        .await
    }

    /// Returns the first day of `range`, or the part of it, that may have samples of `selectors` or follow one `within_ms`.
    async fn first_day(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        within_ms: i64,
    ) -> Result<Option<TimeRange>, Error> {
        let mut pending = Vec::from_iter((range.min <= range.max).then_some(range));
        while let Some(range) = pending.pop() {
            if self
                .metrics(selectors.to_vec(), TimeRange::new(range.min.0 - within_ms, range.max.0))
                .await?
                .is_empty()
            {
                continue;
            }
            let [first, last] = [range.min.0, range.max.0].map(|time| floor_day(time - 1));
            if first == last {
                return Ok(Some(range));
            }
            let middle = floor_day(first.midpoint(last)) + DAY_MS;
            pending.extend([TimeRange::new(middle + 1, range.max.0), TimeRange::new(range.min.0, middle)]);
        }
        Ok(None)
    }

    /// Rolls up the first day that has raw samples up to `due`. Returns false if there is none.
    pub async fn advance(&self, rule: &Arc<Rule>, due: i64) -> Result<bool, Error> {
        let recorded = self.namespace.config.rolled_up.iter().find(|one| one.rule.id == rule.id);
        let replaced = recorded.map(|one| one.times.clone()).unwrap_or_default();
        let open = self.namespace.lifetimes(Some(self.order.now_ms)).open_to(rule, due);
        // An earlier attempt may have left groups, and a sample counts until the end of the lookback.
        let selectors = [rule.inputs(), vec![rule.groups()]];
        let lookback_ms = self.retention.env.settings().query.lookback_ms;
        for gap in without(open, replaced.iter().copied()) {
            let mut rest = gap;
            while let Some(day) = self.first_day(&selectors, rest, lookback_ms).await? {
                rest.min.0 = day.max.0 + 1;
                let Some(first_row) = self.verify(rule, &selectors, day, lookback_ms).await? else {
                    continue;
                };
                let continues = replaced.iter().any(|times| times.max.0 + 1 == gap.min.0);
                let times = TimeRange::new(
                    if continues { gap.min.0 } else { rule.floor(first_row - 1) + 1 },
                    day.max.0,
                );
                assert!(times.max.0 <= due, "BUG: a rollup replaces samples that are not due");
                // A backup or a new grace period may have begun during the run, as after an accepted loss.
                let is_due = self.order.replaces_at(&self.retention.env.cluster.view(), self.name());
                is_due.map_err(|wait| Error::Conflict(wait.to_string()))?;
                self.record(rule, Times::from_iter([times])).await?;
                tracing::info!(
                    namespace = self.name(),
                    rule = rule.to_string(),
                    until = print_rfc3339(times.max.0),
                    "a rollup has replaced raw samples"
                );
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Makes the stored groups of `day` equal to those of its raw samples. Returns the time of their first row.
    async fn verify(
        &self,
        rule: &Arc<Rule>,
        selectors: &[Vec<Matcher>],
        day: TimeRange,
        lookback_ms: i64,
    ) -> Result<Option<i64>, Error> {
        for pass in 0..PASSES_MAX {
            let mut first = None;
            let mut is_verified = true;
            for metric in
                self.metrics(selectors.to_vec(), TimeRange::new(day.min.0 - lookback_ms, day.max.0)).await?
            {
                let mut pending = vec![day];
                while let Some(times) = pending.pop() {
                    let inputs = (self.name().to_owned(), rule.clone(), metric.clone());
                    let intervals = (times.max.0 - times.min.0 + 1) / rule.interval.ms();
                    let comparison = match self
                        .read(move |reader| compare(reader, &inputs.0, &inputs.1, &inputs.2, times))
                        .await
                    {
                        Err(error) if intervals > 1 && is_too_large(&error) => {
                            let middle = times.min.0 + intervals / 2 * rule.interval.ms();
                            pending.extend([
                                TimeRange::new(middle, times.max.0),
                                TimeRange::new(times.min.0, middle - 1),
                            ]);
                            continue;
                        }
                        comparison => comparison?,
                    };
                    if comparison.has_others {
                        // A greater value would win over a corrected one. The deletion outdates this step.
                        self.discard_groups(vec![Matcher::equal(METRIC_NAME, &metric), rule.groups()], day)
                            .await?;
                        return Err(Error::Conflict(format!(
                            "the raw samples of {metric} have changed during their rollup"
                        )));
                    }
                    first = first.into_iter().chain(comparison.first).min();
                    plant!(RecordUnwrittenRollup, continue);
                    // The rows of a failed write can be readable without being durable, so each step writes its own.
                    if pass == 0 || comparison.has_missing {
                        is_verified &= comparison.rows.is_empty();
                        self.write(&comparison.rows).await?;
                    }
                }
            }
            if is_verified {
                return Ok(first);
            }
        }
        Err(Error::Conflict(format!(
            "the groups of `{rule}` up to {} keep changing",
            print_rfc3339(day.max.0)
        )))
    }

    async fn write(&self, batches: &[Batch]) -> Result<(), Error> {
        for batch in batches {
            // Another node may have finished this day, and deleted the raw samples that the rows were computed from.
            if self.is_outdated() {
                return Err(Error::Conflict("the namespace has changed during its rollup".to_owned()));
            }
            let stored = self.retention.writes.write_batch(&self.ticket, batch).await?;
            if let Some(problem) = stored.problems.messages().first() {
                return Err(Error::Conflict(format!("groups are rejected: {}", problem.message)));
            }
        }
        Ok(())
    }

    async fn record(&self, rule: &Rule, times: Times) -> Result<(), Error> {
        let rollups = [(rule.definition.clone(), times)].into();
        let patch = DetailsPatch { namespace: self.name().to_owned(), rollups, ..DetailsPatch::default() };
        Ok(self.retention.env.cluster.patch_if_unchanged(&self.snapshot.view, patch).await?)
    }

    async fn delete(&self, selector: Vec<Matcher>, range: TimeRange) -> Result<(), Error> {
        assert!(!selector.is_empty(), "BUG: a rollup deletes all series");
        let deletion =
            Deletion { number: 0, selectors: vec![namespace::confine(self.name(), &selector)], range };
        Ok(self
            .retention
            .env
            .cluster
            .delete_if_unchanged(&self.snapshot.view, self.name(), &deletion)
            .await?)
    }

    /// Deletes groups outside of the recorded times, unless a description may show that they have replaced raw samples.
    async fn discard_groups(&self, selector: Vec<Matcher>, range: TimeRange) -> Result<(), Error> {
        let descriptions = self.read(Reader::descriptions).await?;
        require_complete(&descriptions.warnings)?;
        if self.recover_from(descriptions.items).await? { Ok(()) } else { self.delete(selector, range).await }
    }

    /// Returns `range` from the first day that has samples of `selector`, without the summaries that also cover other times.
    async fn occupied(&self, selector: &[Matcher], range: TimeRange) -> Result<Option<TimeRange>, Error> {
        let horizon = self.namespace.horizon.unwrap_or(i64::MIN);
        let days = whole_days(range);
        let mut rest = TimeRange {
            min: if range.min.0 <= horizon { days.min } else { range.min },
            max: if range.max.0 <= horizon { days.max } else { range.max },
        };
        while let Some(day) = self.first_day(&[selector.to_vec()], rest, 0).await? {
            let own = selector.to_vec();
            if self.read(move |reader| reader.has_samples(&own, day)).await? {
                return Ok(Some(TimeRange { min: day.min, ..rest }));
            }
            rest.min.0 = day.max.0 + 1;
        }
        Ok(None)
    }

    /// Removes one thing that is no longer needed: replaced raw samples, unverified groups of a former rule, or, in a
    /// purge, a former rule whose groups are gone. Returns false if there is none.
    pub async fn clean_up(&self) -> Result<bool, Error> {
        let config = &self.namespace.config;
        for rollup @ Rollup { rule, times, .. } in config.rolled_up.iter() {
            // Anyone who may write can describe a rollup. That proves no replacement, and is no order to delete.
            let is_ordered = !self.snapshot.view.details.of(self.name()).is_imported(&rule.definition)
                || config.rollups.iter().any(|one| one.rule.id == rule.id && one.keep_raw_ms.is_some());
            for (times, obsolete) in times.iter().zip(rollup.obsolete()).filter(|_| is_ordered) {
                let inherited = config.rolled_up.iter().filter_map(|one| one.predecessors_for(rule, *times));
                for (selector, range) in
                    Vec::from_iter([(rule.inputs(), obsolete)].into_iter().chain(inherited))
                {
                    if let Some(range) = self.occupied(&selector, range).await? {
                        self.describe(rule, *times).await?;
                        return self.delete(selector, range).await.map(|()| true);
                    }
                }
            }
            if config.has_rollup_rule(rule) {
                continue;
            }
            for range in without(is_ordered.then_some(TIMES), times.iter().copied()) {
                if let Some(range) = self.occupied(&[rule.groups()], range).await? {
                    return self.discard_groups(vec![rule.groups()], range).await.map(|()| true);
                }
            }
            // Expired groups stay on disk for an unknown time, and need their rule. Only a purge removes them at once.
            if self.order.mode == Mode::Purge
                && self.metrics(vec![vec![rule.groups()]], TIMES).await?.is_empty()
            {
                let descriptions =
                    [Description::selector(), vec![Matcher::equal("rule", &rule.definition)]].concat();
                match self.occupied(&descriptions, TIMES).await? {
                    Some(_) => self.delete(descriptions, TIMES).await?,
                    None => self.record(rule, Times::default()).await?,
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Stores the description of replaced `times`, so that a snapshot has it.
    async fn describe(&self, rule: &Arc<Rule>, times: TimeRange) -> Result<(), Error> {
        let description = Description::new(rule, times, self.snapshot.view.cluster, self.name());
        let labels = description.labels_in(self.name());
        let id = self.retention.env.engine.key().id(labels.as_bytes());
        let mut batch = Batch::default();
        batch.push(id, labels.as_bytes(), &description.sample());
        self.write(&[batch]).await
    }

    /// Records a rollup that only its description knows, as on a node that was started on a snapshot. Its groups would
    /// otherwise count as unverified, and be deleted. Returns false if there is none.
    pub async fn recover(&self) -> Result<bool, Error> {
        self.recover_from(self.read(Reader::descriptions).await?.items).await
    }

    async fn recover_from(&self, descriptions: Vec<Description>) -> Result<bool, Error> {
        for description in descriptions {
            let Description { rule, times, .. } = &description;
            let known = self.namespace.config.rolled_up.iter().filter(|one| one.rule.id == rule.id);
            for unknown in without([*times], known.flat_map(|one| one.times.iter().copied())) {
                // Raw samples that still exist are rolled up again.
                let obsolete = TimeRange::new(unknown.min.0, unknown.max.0 - PREDECESSOR_MS);
                if self.occupied(&rule.inputs(), obsolete).await?.is_none()
                    && self.occupied(&[rule.groups()], unknown).await?.is_some()
                {
                    return self.record(rule, description.record_of(unknown)).await.map(|()| true);
                }
            }
        }
        Ok(false)
    }
}
