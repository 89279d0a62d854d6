//! One attempt to write a batch: decode, pass the stages, append.

use super::origin::Stage;
use super::pairs::Senders;
use super::{Origin, Pipeline, Rows, Ticket};
use crate::Error;
use crate::namespace::description::Description;
use crate::namespace::{Namespace, tiers};
use cluster_core::pairs::Elections;
use cluster_node::{Accepted, Fence, SinkOptions};
use ingest::{Counted, Limits, Problems, Stored, filter};
use model::reserved::{RULE_FILE, RULE_GROUP, Reserved};
use planted::plant;

use model::{Batch, Busy, Labels, Sink};
use std::sync::Arc;

/// The reason why an attempt ended early.
pub(super) enum Interruption {
    /// Nothing was stored, because these groups of replicas need their first election.
    Election(Elections),
    /// Nothing was stored, because an import must first adopt these rollups.
    Rollups(Vec<Description>),
    Failure(Error),
}

impl<E: Into<Error>> From<E> for Interruption {
    fn from(error: E) -> Interruption {
        Interruption::Failure(error.into())
    }
}

/// A write that is appended, and may not be durable yet.
pub(super) struct PendingWrite {
    pub stored: Stored,
    /// The samples that relabelling dropped.
    pub relabeled: Counted,
    /// Number of exemplars that were dropped, because a standby replica sent them.
    pub standby_exemplars: u64,
    pub senders: Senders,
    /// Its account holds the memory of the batch.
    pub _limits: Limits,
}

impl Pipeline {
    /// Decodes and appends `rows`. No other function of the database reaches a sink.
    pub(super) fn append(
        &self,
        ticket: &Ticket,
        namespace: &Namespace,
        rows: &mut Rows,
        limits: Limits,
        has_adopted: bool,
    ) -> Result<PendingWrite, Interruption> {
        let mut cursor = ticket.deletions.clone();
        let deletions = cursor.advance(i64::MAX);
        ticket.check()?;
        let mut fence = Fence::Namespace(cursor.clone(), namespace.id.name.clone());

        // If the sink still holds a reference to the batch, allocate a new one.
        if Arc::get_mut(rows.batch).is_none() {
            *rows.batch = Arc::default();
        }
        let batch = Arc::get_mut(rows.batch).expect("BUG: the batch is shared");
        // Keep `bytes`: decompression overwrites it, and would have to zero-fill it again if it were cleared.
        batch.clear_rows();
        let key = self.env.engine.key();
        let clock = self.env.clock();
        let is_relabeled =
            ticket.origin.passes(Stage::Relabel) && !namespace.config.write_relabel_configs.is_empty();
        let lenient = is_relabeled.then(|| limits.before_relabeling());
        let mut decoded = (rows.fill)(batch, key, lenient.as_ref().unwrap_or(&limits))?;
        if is_relabeled {
            batch.series.iter_mut().for_each(|series| series.checked = false);
        }
        let mut relabeled = Counted::default();
        let mut standby_exemplars = 0;
        let mut senders = Senders::new();
        for stage in ticket.origin.route().1 {
            match stage {
                Stage::AddLabels => ingest::add_labels(batch, &ticket.scope.labels, key, &limits)?,
                Stage::CheckClock => {
                    filter::reject_outliers(batch, clock, &mut decoded.problems);
                    clock.compare(namespace.name(), batch, rows.assigned_time)?
                }
                Stage::CheckTiers => {
                    tiers::check_imported(&namespace.config.downsample, batch, clock.now().0)
                        .map_err(Error::Invalid)?
                }
                Stage::Relabel => {
                    if let Some(relabeler) = namespace.relabeler(&self.env.resources.ledger)? {
                        relabeled = relabeler.apply(batch, key, &limits, clock.running_ms())?;
                    }
                }
                Stage::ProtectState => self.protect_state(namespace, batch, &limits, &mut decoded.problems),
                Stage::AdoptRollups if has_adopted => {}
                Stage::AdoptRollups => {
                    let found = self.find_descriptions(namespace, batch, &limits)?;
                    if !found.is_empty() {
                        return Err(Interruption::Rollups(found));
                    }
                }
                Stage::ProtectRollups => {
                    self.protect_rollups(ticket.origin, namespace, batch, &limits, &mut decoded.problems)
                }
                Stage::SplitPairs => {
                    let exemplars = batch.exemplars.len();
                    senders = self.pairs.split(namespace, batch, key, &limits)?;
                    standby_exemplars = (exemplars - batch.exemplars.len()) as u64;
                }
                Stage::LimitLate => {
                    if let Some(max) = namespace.config.series_max {
                        namespace.tenant.late.lock().limit(
                            batch,
                            max,
                            self.env.engine.active_since(),
                            &mut decoded.problems,
                        );
                    }
                }
                Stage::Charge => {
                    plant!(ShareRateLimit, {
                        let all = &self.catalog.snapshot().namespaces;
                        all.iter().for_each(|one| self.charge(ticket.origin, one, batch));
                        continue;
                    });
                    self.charge(ticket.origin, namespace, batch);
                }
                Stage::Assign => ingest::assign_namespace(batch, namespace.name(), key),
                Stage::DropDeleted | Stage::RefuseDeleted => {
                    plant!(KeepDeletedRows if *stage == Stage::DropDeleted, continue);
                    fence = Fence::Any(cursor.clone());
                    if filter::remove_deleted(batch, &deletions, &limits) && *stage == Stage::RefuseDeleted {
                        let message = Busy::ConcurrentDeletion.to_string();
                        return Err(Error::Overloaded { message, key: "busy", retry_after_s: 1 }.into());
                    }
                }
            }
        }
        let stored = ingest::store(&*self.sink(ticket, namespace, fence), rows.batch, decoded, &limits)?;
        Ok(PendingWrite { stored, relabeled, standby_exemplars, senders, _limits: limits })
    }

    fn sink(&self, ticket: &Ticket, namespace: &Namespace, fence: Fence) -> Arc<dyn Sink> {
        let accepted = match ticket.origin {
            Origin::Summaries | Origin::Restore | Origin::Rollup => Accepted::Any,
            _ => Accepted::Samples {
                retention_ms: namespace.config.retention_ms(),
                horizon: self.due_horizon(namespace),
            },
        };
        let consistency = ticket.scope.consistency.or(Some(namespace.config.write_consistency));
        // More nodes may be about to join, so the nodes' own metrics must not be the cluster's first write.
        let is_provisional = ticket.origin == Origin::Own;
        let is_internal = matches!(
            ticket.origin,
            Origin::Own | Origin::Rule | Origin::RuleState | Origin::DeltaState | Origin::Rollup
        );
        self.env.cluster.sink_with(SinkOptions { consistency, accepted, fence, is_provisional, is_internal })
    }

    fn protect_state(
        &self,
        namespace: &Namespace,
        batch: &mut Batch,
        limits: &Limits,
        problems: &mut Problems,
    ) {
        let view = self.env.cluster.view();
        let files = &view.details.of(namespace.name()).rules;
        let sums_deltas = self.env.settings().sums_deltas;
        let group = |labels: &Labels| files.get(labels.get(RULE_FILE)?)?.groups.get(labels.get(RULE_GROUP)?);
        if sums_deltas || !files.is_empty() {
            filter::reject_reserved(batch, limits, problems, |metric, labels| match metric {
                Reserved::RuleCheckpoint | Reserved::AlertState => group(labels).is_some(),
                Reserved::DeltaPoints | Reserved::DeltaTotals => sums_deltas,
            });
        }
    }

    fn charge(&self, origin: Origin, namespace: &Namespace, batch: &Batch) {
        self.detector.offer(namespace, batch);
        // Earlier stages remove series, but leave their rows.
        let samples = batch.series.iter().map(|one| u64::from(one.floats_len + one.histograms_len)).sum();
        let mut counters = namespace.tenant.counters.lock();
        counters.samples += samples;
        if matches!(origin, Origin::Rule | Origin::RuleState) {
            counters.rule_samples += samples;
        }
        drop(counters);

        // The state of rules is never throttled, so it uses neither allowance.
        if origin != Origin::RuleState
            && let Some(rate) = namespace.config.samples_per_second_max
        {
            origin.rate(&namespace.tenant).lock().add(rate, self.env.clock().running_ms(), samples);
        }
    }
}
