//! Removes hidden data without waiting for the grace period: plan, measure, run.

use super::Retention;
use crate::Error;
use crate::namespace::Namespace;
use crate::read::survey::{self, Question, Reclaim, Survey};
use cluster_node::Subject;
use model::downsample::floor_day;
use model::{Deletion, Lane, Replica, TimeRange, rollup};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::{Loss, Removal};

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
        let is_chosen = |name: &str| namespace.as_ref().is_none_or(|chosen| chosen == name);
        let snapshot = self.catalog.snapshot();
        let is_whole = snapshot.namespaces.iter().all(|one| is_chosen(one.name()));
        let now_ms = self.env.clock().now().0;
        // The clock may be right again by the end of the measurement.
        let doubt = self.env.clock().doubt();
        let mut plan = self.plan(is_chosen, now_ms, None);
        for (name, removal) in &mut plan {
            removal.replaced.extend(
                snapshot
                    .get(name)
                    .into_iter()
                    .flat_map(|one| one.lifetimes(Some(now_ms)).due_for_rollups(|_| true)),
            );
        }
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
        let mut kept = Vec::new();
        let mut rolled_up = None;
        let with_rollups = snapshot.namespaces.iter().filter(|one| is_chosen(one.name()));
        let with_rollups =
            Vec::from_iter(with_rollups.filter(|one| one.config.rollup_rules().next().is_some()));
        if !with_rollups.is_empty() {
            require_leader()?;
            for namespace in with_rollups {
                if let Err(error) = Box::pin(self.roll_up(namespace, now_ms, true)).await {
                    kept.push(format!(
                        "some raw samples of `{}` are kept, because their rollup has failed: {error}",
                        namespace.name()
                    ));
                }
            }
            // The rest of the purge concerns what the rollups have left.
            plan.iter_mut().for_each(|(_, removal)| {
                removal.replaced.retain(|one| !one.selectors[0].contains(&rollup::raw()))
            });
            rolled_up = Some(std::mem::replace(&mut survey, self.env.measure(&plan, is_whole).await));
        }
        let snapshot = self.catalog.snapshot();
        if snapshot.namespaces.iter().any(|one| is_chosen(one.name()) && one.horizon.is_some()) {
            require_leader()?;
            let summarize = Reclaim { summarizes: true, ..Reclaim::default() };
            // A failure only keeps the data that lacks summaries, which is reported below.
            let _ = self.reclaim_on(&survey, true, summarize, &mut Vec::new()).await;
            let due = |name: &str, retention_ms| {
                is_chosen(name).then(|| floor_day(now_ms.saturating_sub(retention_ms)))
            };
            self.move_horizons_to(&snapshot.view, due).await?;
            let are_tiers_complete = self.are_tiers_complete().await?;
            self.env.cluster.catch_up().await?;
            let previewed =
                std::mem::replace(&mut plan, self.plan(is_chosen, now_ms, Some(are_tiers_complete)));
            if plan != self.plan(is_chosen, now_ms, None) || previewed.len() != plan.len() {
                let rows = |loss: &Loss| loss.samples + loss.summaries;
                let expected: BTreeMap<_, _> =
                    previewed.iter().map(|(name, _)| name).zip(survey.losses.iter().map(rows)).collect();
                survey = self.env.measure(&plan, is_whole).await;
                let partial = plan
                    .iter()
                    .zip(&survey.losses)
                    .filter(|((name, _), loss)| Some(&rows(loss)) < expected.get(name));
                kept.extend(partial.map(|((name, _), _)| {
format!("some expired data of `{name}` is kept, because no majority of copies has summarized it yet; purge again later")
}));
            }
        }

        self.catalog.apply_to_engine();
        // Each storage removes the samples before its own cut-off, but only a deletion reaches a node that is away.
        let is_direct = is_whole && (!cluster || survey.warnings.is_empty());
        let cut_off = self.env.engine.visible(TimeRange::ALL).min;
        let is_needed = |deletion: &&Deletion| !is_direct || deletion.range.max >= cut_off;
        let cleans = rolled_up.is_some()
            || plan.iter().flat_map(|(_, removal)| &removal.after).any(|one| is_needed(&one));
        let affected =
            plan.iter().zip(&survey.losses).filter(|(_, loss)| loss.series > 0 || loss.is_estimate);
        let deletions: Vec<_> =
            affected.flat_map(|((_, removal), _)| &removal.after).filter(is_needed).cloned().collect();
        let retention_ms = is_whole.then(|| snapshot.view.shared_settings().retention_ms);
        let reclaim = Reclaim { retention_ms, trusts_clock: trust_clock, ..Reclaim::default() };
        // Whole blocks go first, because that needs no free space.
        self.reclaim_on(&survey, cluster, reclaim, &mut kept).await?;
        let by_size = self.size_expiry().filter(|_| is_whole);
        if cleans || by_size.is_some() {
            deletions.first().map_or(Ok(()), |_| require_leader())?;
            self.expire(deletions.into_iter().chain(by_size).collect()).await?;
            self.reclaim_on(&survey, cluster, Reclaim { cleans: true, ..Reclaim::default() }, &mut kept)
                .await?;
        }
        for (name, removal) in &plan {
            if removal.after.iter().any(|one| one.range == Lane::Summaries.rows()) {
                self.env.cluster.clear_horizon(name).await?;
            }
        }
        let survey =
            rolled_up.filter(|all| kept.is_empty() && all.losses.len() == plan.len()).unwrap_or(survey);
        let api::Amount { samples, bytes, .. } = survey.local;

        tracing::info!(namespace, samples, bytes, "purged expired samples on request");
        Ok(api::Purged { kept, ..self.report(&plan, survey) })
    }

    /// Returns the removal of each chosen namespace. Until it is known whether the tiers are complete, it assumes that
    /// everything that has expired is summarized.
    fn plan(
        &self,
        is_chosen: impl Fn(&str) -> bool,
        now_ms: i64,
        are_tiers_complete: Option<bool>,
    ) -> Vec<(String, Removal)> {
        let plan = |namespace: &Arc<Namespace>| {
            let lifetimes = namespace.lifetimes(Some(now_ms));
            let lifetimes = if are_tiers_complete.is_some() { lifetimes.for_removal() } else { lifetimes };
            let mut removal = Removal { after: lifetimes.hidden(), horizon: i64::MAX, ..Removal::default() };
            removal
                .after
                .retain(|one| are_tiers_complete != Some(false) || Lane::of(one.range) == Lane::Samples);
            let removal =
                if are_tiers_complete.is_none() { lifetimes.with_due_horizon(removal) } else { removal };
            (lifetimes.name, removal)
        };
        self.catalog.snapshot().namespaces.iter().filter(|one| is_chosen(one.name())).map(plan).collect()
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

    /// Frees the space on this node, and on the others of `survey` if `cluster` is set.
    async fn reclaim_on(
        self: &Arc<Self>,
        survey: &Survey,
        cluster: bool,
        reclaim: Reclaim,
        kept: &mut Vec<String>,
    ) -> Result<(), Error> {
        let view = self.env.cluster.view();
        let others: Vec<_> =
            survey.nodes.keys().copied().filter(|node| cluster && *node != view.me).collect();
        let question =
            Question { deleted: self.env.engine.deleted(), reclaim: Some(reclaim), ..Question::default() };
        let retention = self.clone();
        let own = self.env.blocking("purge", move || retention.reclaim(reclaim));
        let (own, answers) =
            futures_util::future::join(own, self.env.ask(others.clone(), &question, RECLAIM_TIMEOUT_MS))
                .await;
        for node in others {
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
