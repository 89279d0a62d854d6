//! Removes hidden data without waiting for the grace period: plan, measure, run.

use super::Retention;
use super::steps::{Mode, Order, Wait};
use crate::Error;
use crate::namespace::Namespace;
use crate::read::survey::{self, Question, Reclaim, Survey};
use cluster_core::placement::NodeId;
use cluster_node::Subject;
use model::{Deletion, Lane, Replica, TimeRange};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use storage::Removal;

/// Timeout for the control plane. A node must be able to free a full disk without it.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for another node to free the space.
const RECLAIM_TIMEOUT_MS: u64 = 60_000;

impl Retention {
    pub(super) fn answer_peers(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.env.cluster.answer_about(Subject::Removals, move |question| {
            let retention = weak.upgrade()?;
            let question = Question::decode(question).ok()?;
            let mut answer = retention.env.answer(&question)?;
            let failure = question.reclaim.and_then(|reclaim| retention.reclaim(reclaim).err());
            answer.failure = failure.map(|error| error.to_string());
            Some(answer.encode_to_vec())
        });
    }

    /// Removes the hidden data of one namespace or of all, unless it is a dry run.
    pub async fn purge(self: &Arc<Self>, request: api::PurgeRequest) -> Result<api::Purged, Error> {
        let api::PurgeRequest { dry_run, trust_clock, namespace, cluster } = request;
        // A retention may just have been raised again.
        let caught_up = self.env.within(CONTROL_TIMEOUT, self.env.cluster.catch_up()).await;
        let is_current = matches!(caught_up, Some(Ok(_)));
        if let Some(name) = &namespace {
            self.catalog.resolve(name).await?;
        }
        let is_chosen = |one: &Namespace| namespace.as_ref().is_none_or(|chosen| chosen == one.name());
        let snapshot = self.catalog.snapshot();
        let chosen = Vec::from_iter(snapshot.namespaces.iter().filter(|one| is_chosen(one)));
        let is_whole = chosen.len() == snapshot.namespaces.len();
        let order = Order { mode: Mode::Preview, now_ms: self.env.clock().now().0 };
        // The clock may be right again by the end of the measurement.
        let doubt = self.env.clock().doubt();
        let mut plan = Vec::from_iter(
            chosen.iter().map(|one| (one.name().to_owned(), order.preview(&snapshot.view, one))),
        );
        let mut survey = self.env.measure(&plan, is_whole).await;
        let doubt = doubt
            .or_else(|| self.env.clock().doubt())
            .map(|doubt| doubt.to_string())
            .or(survey.doubt.take().filter(|_| cluster));
        if let Some(doubt) = doubt.filter(|_| !trust_clock) {
            return Err(Error::Conflict(format!(
                "{doubt}, so it is uncertain which samples have expired; correct the clock, or confirm it with `--trust-clock`"
            )));
        }
        if dry_run {
            return Ok(self.report(&plan, survey));
        }
        if trust_clock {
            self.env.clock().confirm();
        }
        let require_leader = || match is_current {
            true => Ok(()),
            false => Err(Error::Overloaded {
                message: "this purge needs a leader, and none answers".into(),
                key: "busy",
                retry_after_s: 5,
            }),
        };
        let has_rollups = chosen.iter().any(|one| one.config.rollup_rules().next().is_some());
        if has_rollups || chosen.iter().any(|one| one.horizon.is_some()) {
            require_leader()?;
        }
        let mut nodes = Vec::from_iter(survey.nodes.keys().copied().filter(|node| *node != snapshot.view.me));
        let order = Order { mode: Mode::Purge, ..order };
        let mut pass = self.take_steps(order, is_chosen, &nodes).await?;
        nodes.retain(|_| cluster);
        let mut kept = pass.problems;
        for ((name, removal), loss) in plan.iter_mut().zip(&survey.losses) {
            let after = pass.deletions.remove(name).unwrap_or_default();
            *removal = Removal { after, horizon: i64::MAX, ..Removal::default() };
            // The preview leaves out the steps that wait for a restore.
            let is_relevant = |wait| loss.series > 0 || wait == Wait::Restore;
            let wait = pass.waits.iter().find(|(own, _, wait)| own == name && is_relevant(*wait));
            kept.extend(wait.map(|(.., wait)| {
                format!("some old data of `{name}` is kept, because {wait}; purge again later")
            }));
        }
        if !kept.is_empty() {
            survey = self.env.measure(&plan, is_whole).await;
        }

        self.catalog.apply_to_engine();
        // Each storage removes the samples before its own cut-off, but only a deletion reaches a node that is away.
        let is_direct = is_whole && (!cluster || survey.warnings.is_empty());
        let cut_off = self.env.engine.visible(TimeRange::ALL).min;
        let is_needed = |deletion: &&Deletion| !is_direct || deletion.range.max >= cut_off;
        let cleans =
            has_rollups || plan.iter().flat_map(|(_, removal)| &removal.after).any(|one| is_needed(&one));
        let affected =
            plan.iter().zip(&survey.losses).filter(|(_, loss)| loss.series > 0 || loss.is_estimate);
        let deletions: Vec<_> =
            affected.flat_map(|((_, removal), _)| &removal.after).filter(is_needed).cloned().collect();
        let retention_ms = is_whole.then(|| snapshot.view.shared_settings().retention_ms);
        let reclaim = Reclaim { retention_ms, trusts_clock: trust_clock, ..Reclaim::default() };
        // Whole blocks go first, because that needs no free space.
        self.reclaim_on(&nodes, reclaim, &mut kept).await?;
        let by_size = self.size_expiry().filter(|_| is_whole);
        if cleans || by_size.is_some() {
            deletions.first().map_or(Ok(()), |_| require_leader())?;
            self.expire(deletions.into_iter().chain(by_size).collect()).await?;
            self.reclaim_on(&nodes, Reclaim { cleans: true, ..Reclaim::default() }, &mut kept).await?;
        }
        for (name, removal) in &plan {
            if removal.after.iter().any(|one| one.range == Lane::Summaries.rows()) {
                self.env.cluster.clear_horizon(name).await?;
            }
        }
        let api::Amount { samples, bytes, .. } = survey.local;

        tracing::info!(namespace, samples, bytes, "purged expired samples on request");
        Ok(api::Purged { kept, ..self.report(&plan, survey) })
    }

    fn report(&self, plan: &[(String, Removal)], survey: Survey) -> api::Purged {
        let view = self.env.cluster.view();
        let affected = plan.iter().zip(&survey.losses).filter(|(_, loss)| loss.series > 0);
        let of_node = |(node, loss)| Some((view.nodes.get(node)?.http_address.clone(), survey::amount(loss)));
        api::Purged {
            removes: affected.map(|((name, _), loss)| survey::describe(name, loss)).collect(),
            nodes: survey.nodes.iter().filter_map(of_node).collect(),
            amount: survey.local,
            warnings: survey.warnings,
            kept: Vec::new(),
        }
    }

    /// Frees the space on this node and on `others`.
    pub(super) async fn reclaim_on(
        self: &Arc<Self>,
        others: &[NodeId],
        reclaim: Reclaim,
        kept: &mut Vec<String>,
    ) -> Result<(), Error> {
        let view = self.env.cluster.view();
        let question =
            Question { deleted: self.env.engine.deleted(), reclaim: Some(reclaim), ..Question::default() };
        let retention = self.clone();
        let own = self.env.blocking("purge", move || retention.reclaim(reclaim));
        let (own, answers) =
            futures_util::future::join(own, self.env.ask(others.to_vec(), &question, RECLAIM_TIMEOUT_MS))
                .await;
        for &node in others {
            let failure = answers
                .get(&node)
                .map_or(Some("it has not answered in time"), |answer| answer.failure.as_deref());
            kept.extend(failure.map(|why| {
                format!("node {} may not have freed the space yet: {why}", view.address_of(node))
            }));
        }
        own?
    }

    /// Blocks.
    fn reclaim(
        &self,
        Reclaim { retention_ms, trusts_clock, cleans, summarizes }: Reclaim,
    ) -> Result<(), Error> {
        if trusts_clock {
            self.env.clock().confirm();
        }
        if let Some(retention_ms) = retention_ms {
            if retention_ms != self.env.cluster.view().shared_settings().retention_ms {
                return Err(Error::Conflict("the retention has changed meanwhile; purge again".to_owned()));
            }
            self.catalog.apply_to_engine();
            self.env.engine.purge().map_err(model::Error::from)?;
        }
        if summarizes {
            self.catalog.apply_to_engine();
            self.env.engine.summarize().map_err(model::Error::from)?;
        }
        if cleans {
            self.env.engine.clean(&mut || true).map_err(model::Error::from)?;
        }
        Ok(())
    }
}
