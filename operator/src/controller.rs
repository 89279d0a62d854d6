//! The `SarsenCluster` controller. Reconciles a cluster on watch events and on a timer.
//!
//! ```text
//! watch ─► observe (cached) ─► plan ─┬─ safe on stale state ───────────────────┬─► act in order ─► Events, status
//!                                    └─ otherwise ─► observe (fresh) ─► plan ──┘
//! ```

use crate::act::{self as doing, Hands, set_finalizer};
use crate::api::{ClusterStatus, SarsenCluster, names};
use crate::events::Events;
use crate::metrics::Metrics;
use crate::observe::{Ended, Eyes, Key, Look, Triggers};
use crate::plan::drill::Standing;
use crate::plan::{self, Ms, Observed, Plan, Told, Wanted};
use crate::refusals::Refusals;
use crate::render::MANAGER;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::{DeserializeGuard, NamespaceResourceScope};
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::events::{Event, EventType};
use kube::runtime::watcher;
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Reconcile interval for a cluster that is ready, paused or invalid.
const IDLE: Duration = Duration::from_secs(10);
/// Reconcile interval for a cluster that has not reached its desired state.
const BUSY: Duration = Duration::from_secs(2);
/// Delay before the next reconcile after actions were executed.
const SOON: Duration = Duration::from_millis(500);
/// Delay before retrying after an error.
const RETRY: Duration = Duration::from_secs(5);
/// Maximum number of concurrent reconciles.
const CONCURRENCY: u16 = 4;
/// Time window in which watch events are merged into one reconcile.
pub const DEBOUNCE: Duration = Duration::from_millis(100);

/// Log hint for a failed watch, in case the CRDs are not installed.
pub const KINDS: &str = "if they are not known, apply `sarsen-operator manifests --only crds`";
/// Maximum number of characters in an Event's note. The API server's limit is 1024 bytes.
const NOTE_CHARS_MAX: usize = 1000;

/// State shared by all reconciles.
pub struct Context {
    pub client: Client,
    /// The observer of Kubernetes objects and databases.
    pub eyes: Eyes,
    pub metrics: Arc<Metrics>,
    pub events: Events,
    /// Each cluster's deferrals from the previous reconcile, so that a deferral produces only one Event.
    pub put_off: Mutex<HashMap<Key, BTreeSet<(String, &'static str)>>>,
    /// Retry state of rejected actions.
    pub refusals: Arc<Refusals>,
    /// The latest health summary of each database, for the drill controller.
    pub standings: Mutex<HashMap<Key, Standing>>,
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
    Ended(#[from] Ended),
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
        .for_each(|looked| {
            use kube::runtime::controller::Error::{ObjectNotFound, QueueError};
            match looked {
                // An owned object triggered a reconcile, but its cluster has been deleted.
                Err(ObjectNotFound(gone)) => {
                    let namespace = gone.namespace.unwrap_or_default();
                    context.forget(&Key { namespace, name: gone.name });
                }
                Err(QueueError(error)) => {
                    tracing::warn!(%error, "SarsenClusters cannot be watched, trying again; {KINDS}");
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
        self.eyes.forget(key);
        self.put_off.lock().expect("BUG: a holder panicked").remove(key);
        self.refusals.forget(key);
        self.standings.lock().expect("BUG: a holder panicked").remove(key);
        self.metrics.forget(&key.namespace, &key.name);
    }

    /// Stores a database's health summary. Keeps the previous summary if the database did not respond.
    fn stands(&self, key: &Key, standing: Option<Standing>) {
        let Some(standing) = standing else { return };
        let mut standings = self.standings.lock().expect("BUG: a holder panicked");
        let standing = standing.after(standings.get(key));
        standings.insert(key.clone(), standing);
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
            tracing::debug!(%error, reason, "an Event could not be written");
        }
    }
}

fn failed(cluster: Arc<Guarded>, error: &Error, context: Arc<Context>) -> Action {
    tracing::warn!(cluster = cluster.name_any(), %error, "could not look after the cluster; trying again");
    context.metrics.failed("look");
    Action::requeue(RETRY)
}

async fn reconcile(guarded: Arc<Guarded>, context: Arc<Context>) -> Result<Action, Error> {
    let started = Instant::now();
    let key = Key { namespace: guarded.namespace().unwrap_or_default(), name: guarded.name_any() };
    let is_going = guarded.meta().deletion_timestamp.is_some();
    if is_going && !guarded.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER) {
        // The cluster is being deleted and needs no cleanup.
        context.forget(&key);
        return Ok(Action::await_change());
    }
    let cluster = match &guarded.0 {
        Ok(cluster) => cluster,
        // The delete policy cannot be read, so keep the PVCs.
        Err(_) if is_going => {
            set_finalizer(&context.client, &*guarded, names::FINALIZER, false).await?;
            return Ok(Action::requeue(SOON));
        }
        Err(invalid) => {
            let why =
                format!("the specification cannot be read: {}; correct it with kubectl edit", invalid.error);
            unreadable(&context, &guarded, why).await?;
            return Ok(Action::requeue(IDLE));
        }
    };
    // An unsynced cache would make all objects appear to be missing.
    context.eyes.caches.filled().await?;
    let look = async |look| {
        let observed = context.eyes.observe(cluster, look).await?;
        Ok::<_, Error>(Observed { refusals: context.refusals.of(&key), ..observed })
    };
    let mut observed = look(Look::Cached).await?;
    let mut plan = plan::plan(&observed);
    if plan.needs_certainty() {
        // Destructive actions must be planned from a fresh read, because the caches may be stale.
        observed = look(Look::Anew).await?;
        plan = plan::plan(&observed);
    }
    let (outcome, done) = act(&context, &key, cluster, &observed, &plan).await;
    tell(&context, &key, cluster, &plan, &done).await;
    context.stands(&key, plan.standing.take());
    // A request that got no response may have succeeded, so its instance name stays reserved.
    if outcome != Outcome::Failed {
        plan.take_names_back(&done);
    }
    if is_going && plan.actions.contains(&plan::Action::RemoveFinalizer) {
        // Skip the status update, because the object may already be gone.
        return Ok(Action::requeue(if outcome == Outcome::Failed { RETRY } else { SOON }));
    }
    if cluster.status.as_ref() != Some(&plan.status) {
        write_status::<SarsenCluster>(&context.client, &key.namespace, &key.name, &plan.status).await?;
    }
    context.metrics.look(&key.namespace, &key.name, &plan, started.elapsed());
    Ok(Action::requeue(again(&plan, observed.now, outcome)))
}

/// The result of executing a plan, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// No action was executed.
    Nothing,
    /// Every action either succeeded, or was rejected and will be retried with its own backoff.
    Done,
    /// An action was planned from stale state. The remaining actions were skipped.
    Outdated,
    /// A request got no usable response, which skips the remaining actions, or there was a name conflict.
    Failed,
}

/// Executes the plan. Returns the outcome and the indices of the successful actions. After a rejection, skips later
/// actions with the same subject.
async fn act(
    context: &Context,
    key: &Key,
    cluster: &SarsenCluster,
    observed: &Observed,
    plan: &Plan,
) -> (Outcome, BTreeSet<usize>) {
    let hands = Hands { client: &context.client, database: &context.eyes.nodes(key), cluster, observed };
    let (mut worst, mut done) = (Outcome::Nothing, BTreeSet::new());
    let mut refused = BTreeSet::new();
    for (place, action) in plan.actions.iter().enumerate() {
        if refused.contains(&action.subject()) {
            continue;
        }
        match hands.act(action).await {
            Ok(()) => {
                tracing::info!(cluster = observed.name, %action, "done");
                context.metrics.acted(action);
                done.insert(place);
                worst = worst.max(Outcome::Done);
            }
            // Only the user can resolve a name conflict. Report it until then, and continue with the other actions.
            Err(doing::Error::Taken { what, whose }) => {
                let why = doing::taken(&what, &whose);
                if context.eyes.is_taken(key, &what, &why) {
                    tracing::warn!(cluster = observed.name, %action, why, "not done");
                    context.event(&cluster.object_ref(&()), "", true, "NameTaken", &why).await;
                }
                worst = Outcome::Failed;
            }
            Err(error) if error.is_outdated() => {
                tracing::info!(cluster = observed.name, %action, %error, "not done: what it was decided on has changed");
                return (Outcome::Outdated, done);
            }
            Err(error) => {
                context.metrics.failed("action");
                let Some(why) = error.refusal() else {
                    tracing::warn!(cluster = observed.name, %action, %error, "not done; trying again");
                    return (Outcome::Failed, done);
                };
                let asked = (observed.generation, observed.now);
                if context.refusals.add(key, action, asked, &why, error.lasts()) {
                    tracing::warn!(cluster = observed.name, %action, why, "refused; trying again later");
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
fn again(plan: &Plan, now: Ms, outcome: Outcome) -> Duration {
    let usual = match outcome {
        Outcome::Failed => RETRY,
        Outcome::Done | Outcome::Outdated => SOON,
        Outcome::Nothing if matches!(plan.status.phase.as_str(), "Ready" | "Paused" | "Invalid") => IDLE,
        Outcome::Nothing => BUSY,
    };
    let due = plan.again.map_or(usual, |at| Duration::from_millis(u64::try_from(at - now).unwrap_or(0)));
    usual.min(due).max(DEBOUNCE)
}

/// Writes an object's status. Succeeds if the object no longer exists.
pub async fn write_status<K>(
    client: &Client,
    namespace: &str,
    name: &str,
    status: &impl Serialize,
) -> Result<(), Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
{
    let api = Api::<K>::namespaced(client.clone(), namespace);
    let patch = json!({ "apiVersion": K::api_version(&()), "kind": K::kind(&()), "status": status });
    match api.patch_status(name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(patch)).await {
        Err(kube::Error::Api(gone)) if gone.is_not_found() => Ok(()),
        other => Ok(other.map(drop)?),
    }
}

/// Reports an unparsable spec in the cluster's status. Running pods are left alone.
async fn unreadable(context: &Context, guarded: &Guarded, why: String) -> Result<(), Error> {
    let (namespace, name) = (guarded.namespace().unwrap_or_default(), guarded.name_any());
    // Preserve the previous status if it can be parsed.
    let kind = ApiResource::erase::<SarsenCluster>(&());
    let objects = Api::<DynamicObject>::namespaced_with(context.client.clone(), &namespace, &kind);
    let known = objects.get_opt(&name).await?.and_then(|object| {
        let status = object.data.get("status").cloned()?;
        serde_json::from_value::<ClusterStatus>(status).ok()
    });
    let observed = Observed {
        now: jiff::Timestamp::now().as_millisecond(),
        name,
        status: known.clone().unwrap_or_default(),
        generation: guarded.meta().generation.unwrap_or(0),
        wanted: Wanted { problems: vec![why], ..Wanted::default() },
        ..Observed::default()
    };
    let status = plan::plan(&observed).status;
    if known.as_ref() == Some(&status) {
        return Ok(());
    }
    write_status::<SarsenCluster>(&context.client, &namespace, &observed.name, &status).await
}

/// Publishes the plan's Events, and an Event for each new deferral.
async fn tell(context: &Context, key: &Key, cluster: &SarsenCluster, plan: &Plan, done: &BTreeSet<usize>) {
    let now: BTreeSet<(String, &'static str)> =
        plan.deferrals.iter().map(|deferral| (deferral.instance.clone(), deferral.reason.word())).collect();
    let before =
        context.put_off.lock().expect("BUG: a holder panicked").insert(key.clone(), now).unwrap_or_default();
    let put_off = plan
        .deferrals
        .iter()
        .filter(|deferral| !before.contains(&(deferral.instance.clone(), deferral.reason.word())));
    let put_off = put_off.map(|deferral| {
        let about =
            if deferral.instance.is_empty() { String::new() } else { format!("{}: ", deferral.instance) };
        let message = format!("{about}{}", deferral.message);
        (deferral.instance.as_str(), !deferral.reason.is_usual(), deferral.reason.word(), message)
    });
    let is_so = |told: &&Told| told.action.is_none_or(|action| done.contains(&action));
    let told = plan.told.iter().filter(is_so);
    let told = told.map(|told| (told.about.as_str(), told.warning, told.reason, told.message.clone()));
    let reference = cluster.object_ref(&());
    for (part, warning, reason, message) in told.chain(put_off) {
        context.event(&reference, part, warning, reason, &message).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_soon_it_looks_again_depends_on_what_came_of_it() {
        let plan = |phase: &str, again: Option<Ms>| {
            let mut plan = Plan { again, ..Plan::default() };
            plan.status.phase = phase.into();
            plan
        };
        let at = |phase: &str, again, outcome| super::again(&plan(phase, again), 1_000_000, outcome);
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
    fn the_worst_of_what_came_of_several_actions_counts() {
        use Outcome::{Done, Failed, Nothing, Outdated};
        assert!(Nothing < Done && Done < Outdated && Outdated < Failed);
    }
}
