//! Removes hidden data without waiting for the grace period: measure, take the steps, reclaim.

use super::Retention;
use super::steps::{Mode, Order, Wait};
use crate::Error;
use crate::namespace::{Namespace, Snapshot};
use crate::read::survey::{self, Question, Reclaim, Survey};
use cluster_core::placement::NodeId;
use cluster_node::Subject;
use model::{Lane, Replica, TimeRange};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use storage::Removal;

/// Timeout for the control plane. A node must be able to free a full disk without it.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for another node to free the space.
const RECLAIM_TIMEOUT_MS: u64 = 60_000;

/// The namespaces that a purge applies to, as they were when it began.
struct Scope {
    request: api::PurgeRequest,
    snapshot: Arc<Snapshot>,
    /// Whether a leader has confirmed that the snapshot is current.
    is_current: bool,
    now_ms: i64,
}

impl Scope {
    fn contains(&self, namespace: &Namespace) -> bool {
        self.request.namespace.as_ref().is_none_or(|chosen| chosen == namespace.name())
    }

    fn namespaces(&self) -> impl Iterator<Item = &Arc<Namespace>> {
        self.snapshot.namespaces.iter().filter(|one| self.contains(one))
    }

    /// Returns whether the purge applies to every namespace.
    fn is_whole(&self) -> bool {
        self.snapshot.namespaces.iter().all(|one| self.contains(one))
    }

    fn has_rollups(&self) -> bool {
        self.namespaces().any(|one| one.config.rollup_rules().next().is_some())
    }

    fn require_leader(&self) -> Result<(), Error> {
        if self.is_current {
            return Ok(());
        }
        let message = "this purge needs a leader, and none answers".into();
        Err(Error::Overloaded { message, key: "busy", retry_after_s: 5 })
    }
}

/// The state of a purge between its stages.
struct Purge {
    /// The removal of each namespace, by name, in the order of the survey's losses.
    plan: Vec<(String, Removal)>,
    survey: Survey,
    /// The other nodes that answered the first survey.
    peers: Vec<NodeId>,
    /// Messages about data that stays.
    kept: Vec<String>,
}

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
        let scope = self.scope_of(request).await?;
        let mut purge = self.measure_purge(&scope).await?;
        if scope.request.dry_run {
            return Ok(self.report(purge));
        }

        if scope.request.trust_clock {
            self.env.clock().confirm();
        }
        self.prepare_purge(&scope, &mut purge).await?;
        self.free_space(&scope, &mut purge).await?;
        match self.env.within(CONTROL_TIMEOUT, self.env.clean_cold_objects()).await {
            Some(Ok(warning)) => purge.survey.warnings.extend(warning),
            _ => purge.kept.push("cold objects are not rewritten, because no leader answers".to_owned()),
        }
        // The purge is done even if the snapshots cannot be measured now.
        let _ = self.env.with_engine(|engine| engine.snapshots()).await;

        let api::Amount { samples, bytes, .. } = purge.survey.local;
        tracing::info!(
            namespace = scope.request.namespace,
            samples,
            bytes,
            "purged expired samples on request"
        );
        Ok(self.report(purge))
    }

    async fn scope_of(&self, request: api::PurgeRequest) -> Result<Scope, Error> {
        // A retention may just have been raised again.
        let caught_up = self.env.within(CONTROL_TIMEOUT, self.env.cluster.catch_up()).await;
        let is_current = matches!(caught_up, Some(Ok(_)));

        if let Some(name) = &request.namespace {
            self.catalog.resolve(name).await?;
        }
        Ok(Scope { request, snapshot: self.catalog.snapshot(), is_current, now_ms: self.env.clock().now().0 })
    }

    /// Finds out what the purge would remove. Fails if that depends on a clock in doubt.
    async fn measure_purge(&self, scope: &Scope) -> Result<Purge, Error> {
        // The clock may be right again by the end of the measurement.
        let doubt_before = self.env.clock().doubt();

        let view = &scope.snapshot.view;
        let order = Order { mode: Mode::Preview, now_ms: scope.now_ms };
        let plan =
            Vec::from_iter(scope.namespaces().map(|one| (one.name().to_owned(), order.preview(view, one))));
        let mut survey = self.env.measure(&plan, scope.is_whole()).await;

        let doubt = match doubt_before.or_else(|| self.env.clock().doubt()) {
            Some(own) => Some(own.to_string()),
            None if scope.request.cluster => survey.doubt.take(),
            None => None,
        };
        if let Some(doubt) = doubt
            && !scope.request.trust_clock
        {
            return Err(Error::Conflict(format!(
                "{doubt}, so it is uncertain which samples have expired; correct the clock, or confirm it with `--trust-clock`"
            )));
        }

        let peers = survey.nodes.keys().copied().filter(|node| *node != view.me).collect();
        Ok(Purge { plan, survey, peers, kept: Vec::new() })
    }

    /// Takes the steps that must precede the removal, such as rollups, and reduces the plan to what they allow.
    async fn prepare_purge(self: &Arc<Self>, scope: &Scope, purge: &mut Purge) -> Result<(), Error> {
        if scope.has_rollups() || scope.namespaces().any(|one| one.horizon.is_some()) {
            scope.require_leader()?;
        }
        let order = Order { mode: Mode::Purge, now_ms: scope.now_ms };
        let mut pass = self.take_steps(order, |one| scope.contains(one), &purge.peers).await?;
        purge.kept = pass.problems;

        for ((name, removal), loss) in purge.plan.iter_mut().zip(&purge.survey.losses) {
            let after = pass.deletions.remove(name).unwrap_or_default();
            *removal = Removal { after, horizon: i64::MAX, ..Removal::default() };

            // The preview leaves out the steps that wait for a restore.
            let is_relevant = |wait| loss.series > 0 || wait == Wait::Restore;
            if let Some((.., wait)) =
                pass.waits.iter().find(|(own, _, wait)| own == name && is_relevant(*wait))
            {
                purge
                    .kept
                    .push(format!("some old data of `{name}` is kept, because {wait}; purge again later"));
            }
        }

        if !purge.kept.is_empty() {
            purge.survey = self.env.measure(&purge.plan, scope.is_whole()).await;
        }
        Ok(())
    }

    /// Removes the data of the plan from the disks.
    async fn free_space(self: &Arc<Self>, scope: &Scope, purge: &mut Purge) -> Result<(), Error> {
        let Purge { plan, survey, peers, kept } = purge;
        let peers: &[NodeId] = if scope.request.cluster { peers } else { &[] };
        self.catalog.apply_to_engine();

        // Each storage removes the samples before its own cut-off, but only a deletion reaches a node that is away.
        let is_direct = scope.is_whole() && (!scope.request.cluster || survey.warnings.is_empty());
        let cut_off = self.env.engine.visible(TimeRange::ALL).min;
        let mut rewrites_blocks = scope.has_rollups();
        let mut deletions = Vec::new();
        for ((_, removal), loss) in plan.iter().zip(&survey.losses) {
            for deletion in removal.after.iter().filter(|one| !is_direct || one.range.max >= cut_off) {
                rewrites_blocks = true;
                if loss.series > 0 || loss.is_estimate {
                    deletions.push(deletion.clone());
                }
            }
        }

        // Whole blocks go first, because that needs no free space.
        let retention_ms = scope.is_whole().then(|| scope.snapshot.view.shared_settings().retention_ms);
        let reclaim = Reclaim { retention_ms, trusts_clock: scope.request.trust_clock, ..Reclaim::default() };
        self.reclaim_on(peers, reclaim, kept).await?;

        let by_size = if scope.is_whole() { self.size_expiry() } else { None };
        if rewrites_blocks || by_size.is_some() {
            if !deletions.is_empty() {
                scope.require_leader()?;
            }
            deletions.extend(by_size);
            self.expire(deletions).await?;
            self.reclaim_on(peers, Reclaim { cleans: true, ..Reclaim::default() }, kept).await?;
        }

        for (name, removal) in plan {
            if removal.after.iter().any(|one| one.range == Lane::Summaries.rows()) {
                self.env.cluster.clear_horizon(name).await?;
            }
        }
        Ok(())
    }

    fn report(&self, Purge { plan, survey, kept, .. }: Purge) -> api::Purged {
        let view = self.env.cluster.view();
        let affected = plan.iter().zip(&survey.losses).filter(|(_, loss)| loss.series > 0);
        let of_node = |(node, loss)| Some((view.nodes.get(node)?.http_address.clone(), survey::amount(loss)));
        api::Purged {
            removes: affected.map(|((name, _), loss)| survey::describe(name, loss)).collect(),
            nodes: survey.nodes.iter().filter_map(of_node).collect(),
            amount: survey.local,
            warnings: survey.warnings.into_iter().chain(self.snapshot_warnings()).collect(),
            kept,
        }
    }

    /// Names the nodes whose snapshots keep removed blocks on the disk.
    fn snapshot_warnings(&self) -> Vec<String> {
        let status = self.env.cluster.status();
        let warning = |(id, peer): (&NodeId, &cluster_core::view::Peer)| {
            let totals = match *id == status.view.me {
                true => self.env.engine.snapshot_totals(),
                false => status.usage.nodes.get(id)?.snapshots?,
            };
            let text = storage::describe_snapshots(totals)?;
            Some(format!("a purge frees no block that is in a snapshot: on {}, {text}", peer.http_address))
        };
        status.view.nodes.iter().filter_map(warning).collect()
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
