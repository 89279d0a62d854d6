//! The `SarsenCluster` controller. Reconciles a cluster on watch events and on a timer.
//!
//! ```text
//! watch ─► observe (cached) ─► plan ─┬─ safe on stale state ───────────────────┬─► act in order ─► Events, status
//!                                    └─ otherwise ─► observe (fresh) ─► plan ──┘
//! ```

use crate::act::{self, Executor, Kind, set_finalizer};
use crate::api::{ClusterStatus, SarsenCluster, names};
use crate::events::Events;
use crate::metrics::Metrics;
use crate::observe::{Freshness, Key, Observer, ShuttingDown, Triggers};
use crate::plan::drill::HealthSummary;
use crate::plan::{self, Deferral, Desired, Ms, Observed, Plan};
use crate::refusals::{Failure, Refusals};
use crate::render::MANAGER;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::events::{Event, EventType};
use kube::runtime::watcher;
use kube::{Api, Client, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Reconcile interval for a cluster that is ready, paused or invalid.
const IDLE: Duration = Duration::from_secs(10);
/// Reconcile interval for a cluster that has not reached its desired state.
const BUSY: Duration = Duration::from_secs(2);
/// Delay before the next reconcile after actions were executed.
const SOON: Duration = Duration::from_millis(500);
/// Delay before retrying after an error.
pub const RETRY: Duration = Duration::from_secs(5);
/// Maximum number of concurrent reconciles.
const CONCURRENCY: u16 = 4;
/// Time window in which watch events are merged into one reconcile.
pub const DEBOUNCE: Duration = Duration::from_millis(100);

/// Log hint for a failed watch, in case the CRDs are not installed.
pub const CRD_HINT: &str = "if the CRDs are missing, apply `sarsen-operator manifests --only crds`";
/// Maximum number of characters in an Event's note. The API server's limit is 1024 bytes.
const NOTE_CHARS_MAX: usize = 1000;

/// State shared by all reconciles.
pub struct Context {
    pub client: Client,
    pub observer: Observer,
    pub metrics: Arc<Metrics>,
    pub events: Events,
    /// Each cluster's postponed work from the previous reconcile, so that each postponement produces only one Event.
    pub deferred: Mutex<HashMap<Key, BTreeSet<(String, &'static str)>>>,
    /// Retry state of rejected actions.
    pub refusals: Arc<Refusals>,
    /// The latest health summary of each database, for the drill controller.
    pub summaries: Mutex<HashMap<Key, HealthSummary>>,
}

/// A `SarsenCluster` that may have failed to deserialize.
type Guarded = DeserializeGuard<SarsenCluster>;

/// The reason that a reconcile failed. Failed reconciles are retried.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Kube(#[from] kube::Error),
    /// The watches have stopped because the process is shutting down.
    #[error(transparent)]
    ShuttingDown(#[from] ShuttingDown),
}

/// Runs the controller until `stop` completes.
pub async fn run(
    context: Arc<Context>,
    namespace: &str,
    triggers: Triggers,
    stop: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let clusters = Api::<Guarded>::namespaced(context.client.clone(), namespace);
    let owned = stream::select_all(triggers.owned).map(|key| key.object());
    Controller::new(clusters, watcher::Config::default())
        .with_config(Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE))
        .reconcile_on(owned)
        .reconcile_all_on(stream::select_all(triggers.any))
        .graceful_shutdown_on(stop)
        .run(reconcile, failed, context.clone())
        .for_each(|result| {
            use kube::runtime::controller::Error::{ObjectNotFound, QueueError};
            match result {
                // An owned object triggered a reconcile, but its cluster has been deleted.
                Err(ObjectNotFound(gone)) => {
                    let namespace = gone.namespace.unwrap_or_default();
                    context.forget(&Key { namespace, name: gone.name });
                }
                Err(QueueError(error)) => {
                    tracing::warn!(%error, "cannot watch SarsenClusters, retrying; {CRD_HINT}");
                }
                // Other errors are logged where they are handled.
                _ => {}
            }
            std::future::ready(())
        })
        .await;
}

impl Context {
    /// Drops all in-memory state and gauges of a deleted cluster.
    fn forget(&self, key: &Key) {
        self.observer.forget(key);
        self.deferred.lock().remove(key);
        self.refusals.forget(key);
        self.summaries.lock().remove(key);
        self.metrics.forget(&key.namespace, &key.name);
    }

    /// Stores a database's health summary. Keeps the previous summary if the database did not respond.
    fn store_health(&self, key: &Key, health: Option<HealthSummary>) {
        let Some(health) = health else { return };
        let mut summaries = self.summaries.lock();
        let health = health.after(summaries.get(key));
        summaries.insert(key.clone(), health);
    }

    /// Publishes an Event about `object`. `part` names an instance or another part of it, and may be empty. Events with
    /// the same part, reason and note are merged. Errors are only logged, because nothing depends on Events.
    pub async fn event(&self, object: &ObjectReference, part: &str, warning: bool, reason: &str, note: &str) {
        let event = Event {
            type_: if warning { EventType::Warning } else { EventType::Normal },
            reason: reason.into(),
            note: Some(note.chars().take(NOTE_CHARS_MAX).collect()),
            action: "Reconcile".into(),
            secondary: (!part.is_empty()).then(|| ObjectReference {
                api_version: Some("v1".into()),
                kind: Some("Pod".into()),
                name: Some(part.into()),
                namespace: object.namespace.clone(),
                ..ObjectReference::default()
            }),
        };
        if let Err(error) = self.events.publish(&event, object).await {
            tracing::debug!(%error, reason, "failed to publish an Event");
        }
    }
}

fn failed(cluster: Arc<Guarded>, error: &Error, context: Arc<Context>) -> Action {
    tracing::warn!(cluster = cluster.name_any(), %error, "reconcile failed; retrying");
    context.metrics.failed("look");
    Action::requeue(RETRY)
}

async fn reconcile(guarded: Arc<Guarded>, context: Arc<Context>) -> Result<Action, Error> {
    let started = Instant::now();
    let key = Key::of(&*guarded, &guarded.name_any());
    let is_deleting = guarded.meta().deletion_timestamp.is_some();
    if is_deleting && !guarded.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER) {
        // The cluster is being deleted and needs no cleanup.
        context.forget(&key);
        return Ok(Action::await_change());
    }
    let cluster = match &guarded.0 {
        Ok(cluster) => cluster,
        // The delete policy cannot be read, so keep the PVCs.
        Err(_) if is_deleting => {
            set_finalizer(&context.client, &*guarded, names::FINALIZER, false).await?;
            return Ok(Action::requeue(SOON));
        }
        Err(invalid) => {
            let why = format!("cannot parse the spec: {}; correct it with kubectl edit", invalid.error);
            report_unparsable(&context, &guarded, why).await?;
            return Ok(Action::requeue(IDLE));
        }
    };
    // An unsynced cache would make all objects appear to be missing.
    context.observer.caches.filled().await?;
    let observe = async |freshness| {
        let observed = context.observer.observe(cluster, freshness).await?;
        Ok::<_, Error>(Observed { refusals: context.refusals.of(&key), ..observed })
    };
    let mut observed = observe(Freshness::Cached).await?;
    crate::loss::relay(&context.client, context.observer.nodes(&key), cluster, &observed).await?;
    let mut plan = plan::plan(&observed);
    if plan.needs_fresh_read() {
        // Destructive actions must be planned from a fresh read, because the caches may be stale.
        observed = observe(Freshness::Fresh).await?;
        plan = plan::plan(&observed);
    }
    let (outcome, done) = act(&context, &key, cluster, &observed, &plan).await;
    publish_events(&context, &key, cluster, &plan, &done).await;
    context.store_health(&key, plan.health.take());
    // A create request that got no response may have succeeded, so its instance name must not be reused.
    if outcome != Outcome::Failed {
        plan.release_unused_names(&done);
    }
    if is_deleting && plan.actions.contains(&plan::Action::RemoveFinalizer) {
        // Skip the status update, because the object may already be gone.
        return Ok(Action::requeue(if outcome == Outcome::Failed { RETRY } else { SOON }));
    }
    if cluster.status.as_ref() != Some(&plan.status) {
        write_cluster_status(&context.client, &key, plan.status.clone()).await?;
    }
    context.metrics.reconciled(&key.namespace, &key.name, &plan, started.elapsed());
    Ok(Action::requeue(next_delay(&plan, observed.now, outcome)))
}

/// The result of executing a plan, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// No action was executed.
    Nothing,
    /// Every action either succeeded, or was rejected and will be retried with its own backoff.
    Done,
    /// An action was planned from stale state.
    Outdated,
    /// A request got no usable response, or there was a name conflict.
    Failed,
}

/// Executes the plan. Returns the outcome and the indices of the successful actions. After a failure, skips later
/// actions with the same subject, or all of them if the API server is unreachable.
async fn act(
    context: &Context,
    key: &Key,
    cluster: &SarsenCluster,
    observed: &Observed,
    plan: &Plan,
) -> (Outcome, BTreeSet<usize>) {
    let (database, has_ipv6) = (&context.observer.nodes(key), context.observer.uses_ipv6(key));
    let executor = Executor { client: &context.client, database, cluster, observed, has_ipv6 };
    let asked = (observed.generation, observed.now);
    let (mut worst, mut done) = (Outcome::Nothing, BTreeSet::new());
    let mut refused = BTreeSet::new();
    for (place, action) in plan.actions.iter().enumerate() {
        if refused.contains(&action.subject()) {
            continue;
        }
        match executor.act(action).await {
            Ok(()) => {
                tracing::info!(cluster = observed.name, %action, "action succeeded");
                context.metrics.acted(action);
                done.insert(place);
                worst = worst.max(Outcome::Done);
            }
            // Only the user can resolve a name conflict. Report it until then, and continue with the other actions.
            Err(ref error @ act::Error::NameTaken { ref object, .. }) => {
                let why = error.to_string();
                if context.observer.record_conflict(key, object, &why) {
                    tracing::warn!(cluster = observed.name, %action, why, "action skipped because of a name conflict");
                    context.event(&cluster.object_ref(&()), "", true, "NameTaken", &why).await;
                }
                worst = Outcome::Failed;
            }
            Err(error) if error.is_outdated() => {
                tracing::info!(cluster = observed.name, %action, %error, "action skipped: the state changed after it was planned");
                let why = error.refusal().unwrap_or_else(|| error.to_string());
                context.refusals.add(key, action, asked, &why, Failure::Outdated);
                refused.insert(action.subject());
                worst = worst.max(Outcome::Outdated);
            }
            Err(error) => {
                context.metrics.failed("action");
                let Some(why) = error.refusal() else {
                    tracing::warn!(cluster = observed.name, %action, %error, "action failed; retrying");
                    if matches!(error, act::Error::Kube(_)) {
                        return (Outcome::Failed, done);
                    }
                    worst = Outcome::Failed;
                    continue;
                };
                let failure = if error.is_permanent() { Failure::Permanent } else { Failure::Transient };
                if context.refusals.add(key, action, asked, &why, failure) {
                    tracing::warn!(cluster = observed.name, %action, why, "action rejected; retrying with backoff");
                }
                refused.insert(action.subject());
                worst = worst.max(Outcome::Done);
            }
        }
    }
    let wanted = refused.into_iter().chain(plan.held.iter().cloned()).collect();
    context.refusals.keep(key, &wanted);
    (worst, done)
}

/// Returns the delay before the next reconcile.
fn next_delay(plan: &Plan, now: Ms, outcome: Outcome) -> Duration {
    let usual = match outcome {
        Outcome::Failed => RETRY,
        Outcome::Done | Outcome::Outdated => SOON,
        Outcome::Nothing if matches!(plan.status.phase.as_str(), "Ready" | "Paused" | "Invalid") => IDLE,
        Outcome::Nothing => BUSY,
    };
    let due = plan.again.map_or(usual, |at| Duration::from_millis(u64::try_from(at - now).unwrap_or(0)));
    usual.min(due).max(DEBOUNCE)
}

/// Writes a cluster's status. Omits the fields that the CRD of an earlier release lacks, as after a Helm upgrade.
async fn write_cluster_status(client: &Client, key: &Key, mut status: ClusterStatus) -> Result<(), Error> {
    loop {
        let result = write_status::<SarsenCluster>(client, &key.namespace, &key.name, &status).await;
        let Err(Error::Kube(kube::Error::Api(error))) = &result else { return result };
        let rejected = status.clone();
        status.replication_factor.take_if(|_| error.message.contains("replicationFactor"));
        if error.message.contains("sizeMin") {
            status.groups.iter_mut().for_each(|group| group.size_min.clear());
        }
        if status == rejected {
            return result;
        }
    }
}

/// Writes an object's status. Succeeds if the object no longer exists.
pub async fn write_status<K: Kind>(
    client: &Client,
    namespace: &str,
    name: &str,
    status: &impl Serialize,
) -> Result<(), Error> {
    let api = Api::<K>::namespaced(client.clone(), namespace);
    let patch = json!({ "apiVersion": K::api_version(&()), "kind": K::kind(&()), "status": status });
    match api.patch_status(name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(patch)).await {
        Err(kube::Error::Api(gone)) if gone.is_not_found() => Ok(()),
        other => Ok(other.map(drop)?),
    }
}

/// Reports an unparsable spec in the cluster's status. Running pods are left alone.
async fn report_unparsable(context: &Context, guarded: &Guarded, why: String) -> Result<(), Error> {
    let (namespace, name) = (guarded.namespace().unwrap_or_default(), guarded.name_any());
    // Preserve the previous status if it can be parsed.
    let kind = ApiResource::erase::<SarsenCluster>(&());
    let objects = Api::<DynamicObject>::namespaced_with(context.client.clone(), &namespace, &kind);
    let known = objects.get_opt(&name).await?.and_then(|object| {
        let status = object.data.get("status").cloned()?;
        serde_json::from_value::<ClusterStatus>(status).ok()
    });
    let observed = Observed {
        now: k8s_openapi::jiff::Timestamp::now().as_millisecond(),
        name,
        status: known.clone().unwrap_or_default(),
        generation: guarded.meta().generation.unwrap_or(0),
        wanted: Desired { problems: vec![why], ..Desired::default() },
        ..Observed::default()
    };
    let status = plan::plan(&observed).status;
    if known.as_ref() == Some(&status) {
        return Ok(());
    }
    write_status::<SarsenCluster>(&context.client, &namespace, &observed.name, &status).await
}

/// Publishes the plan's Events, and an Event for each newly postponed action.
async fn publish_events(
    context: &Context,
    key: &Key,
    cluster: &SarsenCluster,
    plan: &Plan,
    done: &BTreeSet<usize>,
) {
    let id = |deferral: &Deferral| (deferral.instance.clone(), deferral.reason.word());
    let now = plan.deferrals.iter().map(id).collect();
    let before = context.deferred.lock().insert(key.clone(), now).unwrap_or_default();
    let object = cluster.object_ref(&());
    for event in plan.events.iter().filter(|event| event.action.is_none_or(|action| done.contains(&action))) {
        context.event(&object, &event.about, event.warning, event.reason, &event.message).await;
    }
    for deferral in plan.deferrals.iter().filter(|deferral| !before.contains(&id(deferral))) {
        let Deferral { instance, reason, message } = deferral;
        let message = if instance.is_empty() { message.clone() } else { format!("{instance}: {message}") };
        context.event(&object, instance, !reason.is_usual(), reason.word(), &message).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requeue_delay_depends_on_the_outcome() {
        let plan = |phase: &str, again: Option<Ms>| {
            let mut plan = Plan { again, ..Plan::default() };
            plan.status.phase = phase.into();
            plan
        };
        let at = |phase: &str, again, outcome| super::next_delay(&plan(phase, again), 1_000_000, outcome);
        assert_eq!(at("Ready", None, Outcome::Nothing), IDLE);
        assert_eq!(at("Paused", None, Outcome::Nothing), IDLE);
        assert_eq!(at("Invalid", None, Outcome::Nothing), IDLE);
        assert_eq!(at("Degraded", None, Outcome::Nothing), BUSY);
        for outcome in [Outcome::Done, Outcome::Outdated] {
            assert_eq!(at("Ready", None, outcome), SOON);
        }
        assert_eq!(at("Degraded", None, Outcome::Failed), RETRY);
        // An earlier deadline shortens the delay, a past deadline causes no busy loop, and a later one has no effect.
        assert_eq!(at("Ready", Some(1_003_000), Outcome::Nothing), Duration::from_secs(3));
        assert_eq!(at("Ready", Some(0), Outcome::Nothing), DEBOUNCE);
        assert_eq!(at("Ready", Some(9_000_000), Outcome::Nothing), IDLE);
    }

    #[test]
    fn outcomes_are_ordered_from_best_to_worst() {
        use Outcome::{Done, Failed, Nothing, Outdated};
        assert!(Nothing < Done && Done < Outdated && Outdated < Failed);
    }
}
