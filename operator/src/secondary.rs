//! The parts that the `SarsenNamespace` and `SarsenDrill` controllers share. Both kinds refer to a `SarsenCluster`, and
//! depend on the caches that its controller keeps updated.

use crate::act::{Kind, set_finalizer};
use crate::controller::{self, CRD_HINT, DEBOUNCE, Error, RETRY};
use futures_util::StreamExt;
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::reflector::Store;
use kube::runtime::watcher;
use kube::{Api, ResourceExt};
use std::sync::Arc;

pub struct Context<K: Kind> {
    pub shared: Arc<controller::Context>,
    /// All objects of the kind in the Kubernetes namespace.
    pub all: Store<DeserializeGuard<K>>,
}

impl<K: Kind> Context<K> {
    /// Adds or removes a finalizer. Ignores a concurrent change or deletion, which triggers another reconcile.
    pub async fn set_finalizer(&self, object: &K, name: &str, on: bool) -> Result<(), Error> {
        match set_finalizer(&self.shared.client, object, name, on).await {
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => Ok(()),
            other => Ok(other?),
        }
    }
}

/// Runs a controller until `stop` completes. `label` identifies it in the error metric.
pub async fn run<K: Kind, F: Future<Output = Result<Action, Error>> + Send + 'static>(
    shared: Arc<controller::Context>,
    namespace: &str,
    label: &'static str,
    concurrency: u16,
    reconcile: impl FnMut(Arc<DeserializeGuard<K>>, Arc<Context<K>>) -> F,
    stop: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let failed = |object: Arc<DeserializeGuard<K>>, error: &Error, context: Arc<Context<K>>| {
        tracing::warn!(kind = %K::kind(&()), name = object.name_any(), %error, "reconcile failed; retrying");
        context.shared.metrics.failed(label);
        Action::requeue(RETRY)
    };
    let objects = Api::<DeserializeGuard<K>>::namespaced(shared.client.clone(), namespace);
    let controller = Controller::new(objects, watcher::Config::default());
    let context = Context { all: controller.store(), shared };
    controller
        .with_config(Config::default().concurrency(concurrency).debounce(DEBOUNCE))
        .graceful_shutdown_on(stop)
        .run(reconcile, failed, Arc::new(context))
        .for_each(|result| {
            if let Err(kube::runtime::controller::Error::QueueError(error)) = result {
                tracing::warn!(%error, "cannot watch {}s, retrying; {CRD_HINT}", K::kind(&()));
            }
            std::future::ready(())
        })
        .await;
}
