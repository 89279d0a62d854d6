//! Watch caches, and the streams that trigger reconciles.

use super::index::{self, Ended, Index, Object};
use super::sight::Sight;
use super::{seen, volumes};
use crate::api::names;
use crate::plan::{Class, Machine};
use futures_util::{StreamExt, stream, stream::BoxStream};
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use kube::api::PartialObjectMeta;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// The watch caches. A cluster-scoped cache is `None` if the operator may not read its kind.
pub struct Caches {
    pods: Index<Object<Pod>>,
    claims: Index<Object<PersistentVolumeClaim>>,
    configs: Index<Object<PartialObjectMeta<ConfigMap>>>,
    services: Index<Object<PartialObjectMeta<Service>>>,
    budgets: Index<Object<PodDisruptionBudget>>,
    pub machines: Option<Wide<Machine>>,
    pub volumes: Option<Wide<volumes::Known>>,
    pub classes: Option<Wide<Class>>,
    /// Names of the CSI drivers that do not attach their volumes.
    pub attachless: Option<Wide<()>>,
}

/// A cache of cluster-scoped objects, which can affect any `SarsenCluster`.
pub struct Wide<V>(Index<V>);

/// Identifies a `SarsenCluster`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    pub namespace: String,
    pub name: String,
}

/// The key under which an [`Index`] stores cluster-scoped objects.
const ANY: Key = Key { namespace: String::new(), name: String::new() };

/// The change streams of all caches. The caches are updated only while these streams are polled.
#[derive(Default)]
pub struct Triggers {
    /// Streams that yield a cluster's key when one of its objects changes.
    pub owned: Vec<BoxStream<'static, Key>>,
    /// Streams that yield when a cluster-scoped object changes.
    pub any: Vec<BoxStream<'static, ()>>,
}

impl Caches {
    /// Sets up watches for the namespace, and for the cluster-scoped kinds that `sight` permits.
    pub fn watch(client: &Client, namespace: &str, sight: Sight) -> (Caches, Triggers) {
        let mut triggers = Triggers::default();
        let caches = Caches {
            pods: triggers.keep(Api::namespaced(client.clone(), namespace)),
            claims: triggers.keep(Api::namespaced(client.clone(), namespace)),
            configs: triggers.keep(Api::namespaced(client.clone(), namespace)),
            services: triggers.keep(Api::namespaced(client.clone(), namespace)),
            budgets: triggers.keep(Api::namespaced(client.clone(), namespace)),
            machines: sight.machines.then(|| triggers.keep_wide::<Node, _>(client, seen::machine)),
            volumes: sight
                .machines
                .then(|| triggers.keep_wide::<PersistentVolume, _>(client, volumes::volume)),
            classes: sight.machines.then(|| triggers.keep_wide::<StorageClass, _>(client, volumes::class)),
            attachless: sight
                .drivers
                .then(|| triggers.keep_wide::<CSIDriver, _>(client, volumes::attachless)),
        };
        (caches, triggers)
    }

    pub fn pods_of(&self, key: &Key) -> Vec<Arc<Pod>> {
        all_of(&self.pods, key)
    }

    pub fn claims_of(&self, key: &Key) -> Vec<Arc<PersistentVolumeClaim>> {
        all_of(&self.claims, key)
    }

    pub fn configs_of(&self, key: &Key) -> Vec<Arc<PartialObjectMeta<ConfigMap>>> {
        all_of(&self.configs, key)
    }

    pub fn services_of(&self, key: &Key) -> Vec<Arc<PartialObjectMeta<Service>>> {
        all_of(&self.services, key)
    }

    pub fn budgets_of(&self, key: &Key) -> Vec<Arc<PodDisruptionBudget>> {
        all_of(&self.budgets, key)
    }

    /// Waits until every cache has completed its initial list.
    pub async fn filled(&self) -> Result<(), Ended> {
        self.pods.filled().await?;
        self.claims.filled().await?;
        self.configs.filled().await?;
        self.services.filled().await?;
        self.budgets.filled().await?;
        if let (Some(machines), Some(volumes), Some(classes)) = (&self.machines, &self.volumes, &self.classes)
        {
            machines.0.filled().await?;
            volumes.0.filled().await?;
            classes.0.filled().await?;
        }
        if let Some(attachless) = &self.attachless {
            attachless.0.filled().await?;
        }
        Ok(())
    }
}

impl<V> Wide<V> {
    /// Returns all objects by name.
    pub fn all(&self) -> Arc<BTreeMap<String, V>> {
        self.0.of(&ANY)
    }
}

fn all_of<K>(index: &Index<Object<K>>, key: &Key) -> Vec<Arc<K>> {
    index.of(key).values().map(|object| object.0.clone()).collect()
}

impl Triggers {
    /// Watches the objects that have the cluster label.
    fn keep<K>(&mut self, api: Api<K>) -> Index<Object<K>>
    where
        K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let read = |mut object: K| {
            let name = object.labels().get(names::CLUSTER).filter(|name| !name.is_empty())?.clone();
            let key = Key { namespace: object.namespace()?, name };
            // Managed fields are large and unused.
            object.managed_fields_mut().clear();
            Some((key, object.name_any(), Object(Arc::new(object))))
        };
        let (index, touched) = watch(api, watcher::Config::default().labels(names::CLUSTER), read);
        self.owned.push(touched);
        index
    }

    /// Watches a cluster-scoped kind. Only changes to the value extracted by `read` trigger reconciles. Otherwise each
    /// periodic Node status update would reconcile every cluster.
    fn keep_wide<K, V>(&mut self, client: &Client, read: fn(&K) -> Option<(String, V)>) -> Wide<V>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
        V: Clone + PartialEq + Send + Sync + 'static,
    {
        let read = move |object: K| read(&object).map(|(name, value)| (ANY, name, value));
        let (index, touched) = watch(Api::all(client.clone()), watcher::Config::default(), read);
        self.any.push(touched.map(drop).boxed());
        Wide(index)
    }
}

/// Returns an index, and a stream that updates it and yields the keys of the changed clusters.
fn watch<K, V>(
    api: Api<K>,
    config: watcher::Config,
    read: impl Fn(K) -> Option<(Key, String, V)> + Send + 'static,
) -> (Index<V>, BoxStream<'static, Key>)
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    V: Clone + PartialEq + Send + Sync + 'static,
{
    let (index, mut writer) = index::index();
    let touched = watcher(api, config).default_backoff().flat_map(move |event| {
        let touched = match event {
            Ok(event) => writer.take(event, &read),
            Err(error) => {
                tracing::warn!(%error, "a watch was cut off; it begins anew");
                Vec::new()
            }
        };
        stream::iter(touched)
    });
    (index, touched.boxed())
}

impl Key {
    /// Converts the key to the reference type of kube's controller.
    pub fn object<K: Resource<DynamicType = ()>>(&self) -> ObjectRef<K> {
        ObjectRef::new(&self.name).within(&self.namespace)
    }
}
