//! The `SarsenDrill` controller. Each reconcile executes at most one step.

use super::copies::agree;
use crate::api::{DrillResult, DrillStatus, SarsenCluster, SarsenDrill, names};
use crate::controller::{self, Error, write_status};
use crate::observe::{Key, convert};
use crate::plan::drill::{HealthSummary, Input, Step, begin, decide, event_for, has_finalizer, verify};
use crate::secondary;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, Patch, PatchParams};
use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::{Api, Resource, ResourceExt};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Reconcile interval while no run is active. Such a reconcile usually sends no requests.
const IDLE: Duration = Duration::from_secs(5);
/// Reconcile interval during a run.
const BUSY: Duration = Duration::from_secs(1);
/// Timeout for a node to compute its digests. Other drills are blocked meanwhile, and one of them may be due to restore
/// its zone. Nodes cache digests, so a retry is faster.
const COMPARE: Duration = Duration::from_secs(30);

type Context = secondary::Context<SarsenDrill>;

/// Runs the controller until `stop` completes. The cluster controller supplies the health of each database.
pub async fn run(
    shared: Arc<controller::Context>,
    namespace: &str,
    stop: impl Future<Output = ()> + Send + Sync + 'static,
) {
    // Reconcile one drill at a time, so that each sees whether another has started.
    secondary::run(shared, namespace, "drill", 1, reconcile, stop).await;
}

async fn reconcile(
    guarded: Arc<DeserializeGuard<SarsenDrill>>,
    context: Arc<Context>,
) -> Result<Action, Error> {
    let drill = match &guarded.0 {
        Ok(drill) => drill,
        Err(invalid) => {
            tracing::warn!(drill = guarded.name_any(), error = %invalid.error, "cannot parse the SarsenDrill; correct it with kubectl edit");
            return Ok(Action::requeue(IDLE));
        }
    };
    context.shared.observer.caches.filled().await?;
    let key = Key::of(drill, &drill.spec.cluster);
    let health = context.shared.summaries.lock().get(&key).cloned();
    let is_missing = health.is_none() && !context.has_cluster(&key).await?;
    let other = context.other(drill);
    let now = Timestamp::now().as_millisecond();
    let input = Input { now, drill, health: health.as_ref(), is_missing, other: other.as_deref() };
    let (mut status, step) = decide(&input);
    if drill.status.as_ref() == Some(&status) && step == Step::Nothing {
        context.count(drill, &status);
        return Ok(Action::requeue(if has_finalizer(drill) { BUSY } else { IDLE }));
    }
    // Acting on a stale cached drill could disrupt an instance for a run that has already ended.
    if !context.is_current(drill).await? {
        return Ok(Action::requeue(BUSY));
    }
    match &step {
        Step::Begin(run) => {
            let copies = context.compare(&key, run.data.as_ref(), health.as_ref()).await;
            status = begin(&input, (**run).clone(), copies);
        }
        Step::Verify => {
            context.report(drill, &status).await?;
            let mut drill = drill.clone();
            let data = status.runs.first().and_then(|run| run.data.clone());
            drill.status = Some(status);
            let copies = context.compare(&key, data.as_ref(), health.as_ref()).await;
            let now = Timestamp::now().as_millisecond();
            status = verify(&Input { now, drill: &drill, ..input }, copies);
        }
        _ => {}
    }
    // Write the status before executing the step, so that another operator process can resume the run.
    context.report(drill, &status).await?;
    match step {
        Step::Nothing | Step::Begin(_) | Step::Verify => {}
        Step::Hold => context.set_finalizer(drill, names::DRILL_FINALIZER, true).await?,
        Step::Mark(instances) => context.mark(drill, &key, Some(&instances)).await?,
        Step::Restore => context.mark(drill, &key, None).await?,
        Step::Release => {
            context.mark(drill, &key, None).await?;
            context.set_finalizer(drill, names::DRILL_FINALIZER, false).await?;
        }
    }
    Ok(Action::requeue(if status.is_running() || has_finalizer(drill) { BUSY } else { IDLE }))
}

impl Context {
    async fn has_cluster(&self, key: &Key) -> Result<bool, Error> {
        let clusters =
            Api::<DeserializeGuard<SarsenCluster>>::namespaced(self.shared.client.clone(), &key.namespace);
        Ok(clusters.get_metadata_opt(&key.name).await?.is_some())
    }

    /// Returns whether the cached drill has the latest resource version.
    async fn is_current(&self, drill: &SarsenDrill) -> Result<bool, Error> {
        let namespace = drill.namespace().unwrap_or_default();
        let api = Api::<SarsenDrill>::namespaced(self.shared.client.clone(), &namespace);
        let found = api.get_metadata_opt(&drill.name_any()).await?;
        Ok(found.is_some_and(|found| found.resource_version() == drill.resource_version()))
    }

    /// Returns the name of another drill on the same cluster that is taking instances down or is about to.
    fn other(&self, drill: &SarsenDrill) -> Option<String> {
        let all = self.all.state();
        let is_running = |other: &&SarsenDrill| {
            has_finalizer(other) || other.status.as_ref().is_some_and(DrillStatus::is_running)
        };
        let others = all.iter().filter_map(|other| other.0.as_ref().ok());
        let others =
            others.filter(|other| other.spec.cluster == drill.spec.cluster && other.uid() != drill.uid());
        others.filter(is_running).map(ResourceExt::name_any).next()
    }

    /// Fetches the digests of a time range from every ready node. Returns the combined digest if all replicas agree.
    async fn compare(
        &self,
        key: &Key,
        data: Option<&crate::api::DataCheck>,
        health: Option<&HealthSummary>,
    ) -> Result<String, String> {
        let (Some(data), Some(health)) = (data, health) else {
            return Err("the database is unreachable".into());
        };
        let ips = self.shared.observer.ready_ips(key);
        let path = format!("/api/v1/status/digests?start={}&end={}", data.from, data.to);
        let nodes = self.shared.observer.nodes(key).with_timeout(COMPARE);
        let asked = ips.iter().map(|ip| nodes.get(ip, &path));
        let answers: Result<Vec<_>, _> = join_all(asked).await.into_iter().collect();
        agree(&answers.map_err(|error| error.to_string())?, health.shards, health.factor)
    }

    /// Updates the metric that reports whether the latest completed run failed.
    fn count(&self, drill: &SarsenDrill, status: &DrillStatus) {
        let (namespace, name) = (drill.namespace().unwrap_or_default(), drill.name_any());
        let ended = status.runs.iter().find_map(|run| match run.result {
            DrillResult::Passed => Some(false),
            DrillResult::Failed => Some(true),
            _ => None,
        });
        let is_deleting = drill.metadata.deletion_timestamp.is_some();
        self.shared.metrics.drilled(&namespace, &drill.spec.cluster, &name, ended.filter(|_| !is_deleting));
    }

    /// Updates the drill's metric. If the status changed, writes it and publishes any resulting Event.
    async fn report(&self, drill: &SarsenDrill, status: &DrillStatus) -> Result<(), Error> {
        let (namespace, name) = (drill.namespace().unwrap_or_default(), drill.name_any());
        self.count(drill, status);
        let before = drill.status.clone().unwrap_or_default();
        if before == *status {
            return Ok(());
        }
        write_status::<SarsenDrill>(&self.shared.client, &namespace, &name, status).await?;
        if let Some(event) = event_for(&before, status) {
            tracing::info!(drill = name, event.message, "{}", event.reason);
            self.shared.event(&drill.object_ref(&()), "", event.warning, event.reason, &event.message).await;
        }
        Ok(())
    }

    /// Annotates the PVCs of `instances` as targets of the drill, or removes all of its annotations if `instances` is
    /// `None`. Bypasses the cache, which may not have a recent annotation yet.
    async fn mark(&self, drill: &SarsenDrill, key: &Key, instances: Option<&[String]>) -> Result<(), Error> {
        let api = Api::<PersistentVolumeClaim>::namespaced(self.shared.client.clone(), &key.namespace);
        let ours = ListParams::default().labels(&format!("{}={}", names::CLUSTER, key.name));
        let name = drill.name_any();
        for object in api.list(&ours).await?.items {
            let Some((instance, claim)) = convert::claim(&object) else { continue };
            let is_mine = claim.drill.as_ref().is_some_and(|taken| taken.by == name);
            let lose = drill.status.iter().flat_map(|status| &status.runs).next().map(|run| run.lose);
            let notes = match instances {
                Some(instances) if claim.drill.is_none() && instances.contains(&instance) => {
                    json!({ names::DRILL: name, names::DRILL_LOSES: lose })
                }
                None if is_mine => json!({ names::DRILL: null, names::DRILL_LOSES: null }),
                _ => continue,
            };
            // The UID is immutable, so the patch fails if the PVC was recreated under the same name.
            let patch = json!({ "metadata": { "uid": claim.uid, "annotations": notes } });
            match api.patch_metadata(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await
            {
                Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {}
                other => drop(other?),
            }
        }
        Ok(())
    }
}
