//! The `SarsenNamespace` controller. Each reconcile executes at most one step.

use super::decide::{Database, Input, Step, Verdict, decide, has_finalizer};
use crate::api::{NamespaceStatus, SarsenCluster, SarsenNamespace, names};
use crate::controller::{self, Error, write_status};
use crate::database::{self, Settings};
use crate::observe::Key;
use crate::plan::condition_of;
use crate::secondary;
use hyper::{Method, StatusCode};
use k8s_openapi::jiff::Timestamp;
use kube::api::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::{Api, Resource, ResourceExt};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks for drift, because a user can change settings directly in the database.
const IDLE: Duration = Duration::from_secs(60);
/// Delay before retrying while the database is unavailable.
const WAIT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent reconciles.
const CONCURRENCY: u16 = 2;

const PATH: &str = "/api/v1/admin/namespaces";

type Context = secondary::Context<SarsenNamespace>;

/// Runs the controller until `stop` completes.
pub async fn run(
    shared: Arc<controller::Context>,
    namespace: &str,
    stop: impl Future<Output = ()> + Send + Sync + 'static,
) {
    secondary::run(shared, namespace, "namespace", CONCURRENCY, reconcile, stop).await;
}

async fn reconcile(
    guarded: Arc<DeserializeGuard<SarsenNamespace>>,
    context: Arc<Context>,
) -> Result<Action, Error> {
    let object = match &guarded.0 {
        Ok(object) => object,
        Err(invalid) => {
            let message = format!("cannot parse the spec: {}; correct it with kubectl edit", invalid.error);
            let verdict = Verdict { applied: Some(false), reason: "SpecInvalid", message };
            // The previous status is unavailable too, because the whole object failed to deserialize.
            context.report(guarded.meta(), &NamespaceStatus::default(), &verdict).await?;
            return Ok(Action::requeue(IDLE));
        }
    };
    context.shared.observer.caches.filled().await?;
    let (database, ips) = context.ask(object).await?;
    let all = context.all.state();
    let all: Vec<&SarsenNamespace> = all.iter().filter_map(|other| other.0.as_ref().ok()).collect();
    let is_paused = database == Database::Paused;
    let (step, verdict) = decide(&Input { object, all: &all, database });
    // The finalizer ensures that the tokens are revoked.
    let tokens = match has_finalizer(object) && (!is_paused || step == Step::RemoveFinalizer) {
        true => super::tokens::sync(&context.shared.client, object).await?,
        false => None,
    };
    let is_deleting = object.metadata.deletion_timestamp.is_some();
    let verdict = match step {
        // The object is being deleted and needs no cleanup.
        Step::Nothing if is_deleting && !has_finalizer(object) => return Ok(Action::await_change()),
        Step::Nothing => verdict,
        Step::AddFinalizer => {
            context.set_finalizer(object, names::NAMESPACE_FINALIZER, true).await?;
            // Adding the finalizer triggers another reconcile.
            return Ok(Action::requeue(WAIT));
        }
        Step::RemoveFinalizer => {
            context.release(object, is_deleting, &verdict).await?;
            return Ok(Action::requeue(WAIT));
        }
        Step::Apply(settings) => context.apply(object, &ips, settings, verdict).await,
        Step::Delete => match context.delete(object, &ips).await {
            Ok(()) => {
                context.release(object, true, &verdict).await?;
                return Ok(Action::await_change());
            }
            Err(verdict) => verdict,
        },
    };
    let verdict = match verdict.applied {
        Some(true) if !is_deleting => {
            let loaded =
                super::rules::load(&context.shared.client, context.nodes(object), &ips, object).await;
            tokens.unwrap_or_else(|| loaded.map_or_else(self::verdict, |rules| rules.unwrap_or(verdict)))
        }
        _ => verdict,
    };
    let last = object.status.clone().unwrap_or_default();
    context.report(&object.metadata, &last, &verdict).await?;
    Ok(Action::requeue(if verdict.applied.is_none() { WAIT } else { IDLE }))
}

impl Context {
    /// Fetches the database's namespaces. Also returns the IP addresses of its ready nodes.
    async fn ask(&self, object: &SarsenNamespace) -> Result<(Database, Vec<String>), Error> {
        let (namespace, cluster) = (object.namespace().unwrap_or_default(), &object.spec.cluster);
        let clusters =
            Api::<DeserializeGuard<SarsenCluster>>::namespaced(self.shared.client.clone(), &namespace);
        let Some(found) = clusters.get_opt(cluster).await? else {
            return Ok((Database::Missing, Vec::new()));
        };
        let paused = found.annotations().get(names::PAUSE).is_some_and(|text| text != "false")
            || found.0.as_ref().is_ok_and(|cluster| cluster.spec.paused);
        if paused {
            return Ok((Database::Paused, Vec::new()));
        }
        let ips = self.shared.observer.ready_ips(&Key::of(object, cluster));
        if let Some(cluster) =
            found.0.as_ref().ok().filter(|it| it.spec.restore_from.is_some() && !ips.is_empty())
        {
            let path = "/api/v1/status/cluster";
            let status =
                self.nodes(object).any(ips.iter().map(String::as_str), Method::GET, path, None).await;
            let state =
                database::database(&status.unwrap_or_default(), &Default::default(), "", &|id, _| id.into());
            if state.is_none_or(|state| state.is_restoring(&cluster.spec)) {
                return Ok((Database::Restoring, ips));
            }
        }
        let response = match self.nodes(object).any(ips.iter().map(String::as_str), Method::GET, PATH, None).await {
            Ok(response) => database::namespaces(&response).map_or_else(
                || Database::Unreachable("cannot parse the database's namespace list: use compatible versions of the operator and the database".into()),
                Database::Namespaces,
            ),
            Err(error) => Database::Unreachable(error.to_string()),
        };
        Ok((response, ips))
    }

    async fn apply(
        &self,
        object: &SarsenNamespace,
        ips: &[String],
        settings: Settings,
        applied: Verdict,
    ) -> Verdict {
        let wanted = json!({ object.spec.name.clone(): settings });
        let ips = ips.iter().map(String::as_str);
        match self.nodes(object).any(ips, Method::POST, PATH, Some(&wanted)).await {
            // The database prints some values in another form, and omits those at their defaults.
            Ok(response) if response["changes"] == json!([]) && response["created"].is_null() => applied,
            Ok(_) => {
                tracing::info!(namespace = object.name_any(), %wanted, "applied");
                self.shared
                    .event(&object.object_ref(&()), "", false, "SettingsApplied", &wanted.to_string())
                    .await;
                applied
            }
            Err(error) => verdict(error),
        }
    }

    fn nodes(&self, object: &SarsenNamespace) -> database::Client {
        self.shared.observer.nodes(&Key::of(object, &object.spec.cluster))
    }

    async fn delete(&self, object: &SarsenNamespace, ips: &[String]) -> Result<(), Verdict> {
        let (nodes, ips) = (self.nodes(object), || ips.iter().map(String::as_str));
        let path = format!("{PATH}/{}", object.spec.name);
        let mut response = nodes.any(ips(), Method::DELETE, &path, None).await;
        // The namespace has series. Older nodes have none in it, and reject the parameter.
        if let Err(database::Error::Refused { status: StatusCode::CONFLICT, .. }) = response {
            response = nodes.any(ips(), Method::DELETE, &format!("{path}?delete_series=true"), None).await;
        }
        match response {
            Ok(_) => Ok(()),
            // Another client has already deleted the namespace.
            Err(database::Error::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
            Err(error) => Err(verdict(error)),
        }
    }

    /// Removes the finalizer. If the object is being deleted, publishes the outcome (`verdict`) as an Event.
    async fn release(
        &self,
        object: &SarsenNamespace,
        is_deleting: bool,
        verdict: &Verdict,
    ) -> Result<(), Error> {
        if is_deleting {
            self.shared.event(&object.object_ref(&()), "", false, verdict.reason, &verdict.message).await;
        }
        self.set_finalizer(object, names::NAMESPACE_FINALIZER, false).await
    }

    /// Writes the `Applied` condition if it has changed.
    async fn report(
        &self,
        meta: &ObjectMeta,
        last: &NamespaceStatus,
        verdict: &Verdict,
    ) -> Result<(), Error> {
        let status = status(meta.generation.unwrap_or(0), last, verdict, Timestamp::now());
        if status == *last {
            return Ok(());
        }
        let (namespace, name) =
            (meta.namespace.clone().unwrap_or_default(), meta.name.clone().unwrap_or_default());
        write_status::<SarsenNamespace>(&self.shared.client, &namespace, &name, &status).await
    }
}

/// Converts a failed request into an `Applied` condition. Only a 4xx response counts as a rejection.
fn verdict(error: database::Error) -> Verdict {
    match error {
        database::Error::Refused { message, status, .. } if status.is_client_error() => {
            Verdict::refused(message)
        }
        other => Verdict::unreachable(other.to_string()),
    }
}

/// Builds the status. The result equals `last` if nothing has changed, so that the caller can skip the write.
fn status(generation: i64, last: &NamespaceStatus, verdict: &Verdict, now: Timestamp) -> NamespaceStatus {
    let Verdict { applied, reason, message } = verdict;
    let at = (now.as_millisecond(), generation);
    let condition = condition_of(&last.conditions, at, "Applied", *applied, reason, message);
    NamespaceStatus { observed_generation: generation, conditions: vec![condition] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    #[test]
    fn the_transition_time_changes_only_with_the_condition_status() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let unknown = Verdict::unreachable("nobody answers".into());
        let first = status(1, &NamespaceStatus::default(), &unknown, at(100));
        assert_eq!(status(1, &first, &unknown, at(200)), first);
        let later = status(2, &first, &Verdict::unreachable("nobody at all".into()), at(200));
        assert_eq!((later.observed_generation, later.conditions.len()), (2, 1));
        // The status is still `Unknown`, so the new message is not a transition.
        assert_eq!(later.conditions[0].last_transition_time, Time(at(100)));
        let applied = status(2, &later, &Verdict::applied(), at(300));
        assert_eq!(
            (applied.conditions[0].status.as_str(), &applied.conditions[0].last_transition_time),
            ("True", &Time(at(300)))
        );
    }

    #[test]
    fn only_a_client_error_counts_as_a_rejection() {
        let refused = |status| database::Error::Refused {
            url: "http://x".into(),
            status,
            message: "takes at least 1h".into(),
        };
        assert_eq!(verdict(refused(StatusCode::BAD_REQUEST)), Verdict::refused("takes at least 1h".into()));
        assert_eq!(verdict(refused(StatusCode::SERVICE_UNAVAILABLE)).applied, None);
        assert_eq!(verdict(database::Error::NoReadyNode).applied, None);
    }
}
