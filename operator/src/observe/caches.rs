//! Watch caches, and the streams that trigger reconciles.

use super::capabilities::Capabilities;
use super::index::{self, Index, Object, ShuttingDown};
use super::{convert, volumes};
use crate::api::names;
use crate::plan::{Class, Machine};
use crate::render;
use futures_util::{StreamExt, stream, stream::BoxStream};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use kube::api::DynamicObject;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// The kinds of shared objects that are watched.
const WATCHED: [&str; 3] = ["ConfigMap", "Service", "PodDisruptionBudget"];

/// The watch caches. A cluster-scoped cache is `None` if the operator may not read its kind.
pub struct Caches {
    pub pods: Index<Object<Pod>>,
    pub claims: Index<Object<PersistentVolumeClaim>>,
    /// The pods that check a new template.
    pub checks: Index<Object<Pod>>,
    /// The shared objects of the kinds in `WATCHED`, by kind.
    pub shared: BTreeMap<&'static str, Index<Object<DynamicObject>>>,
    pub machines: Option<Index<Machine>>,
    pub volumes: Option<Index<volumes::ParsedVolume>>,
    pub classes: Option<Index<Class>>,
    pub drivers: Option<Index<volumes::Driver>>,
}

/// Identifies a `SarsenCluster`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    pub namespace: String,
    pub name: String,
}

/// The key under which an [`Index`] stores cluster-scoped objects.
pub(super) const ANY: Key = Key { namespace: String::new(), name: String::new() };

/// The change streams of all caches. The caches are updated only while these streams are polled.
#[derive(Default)]
pub struct Triggers {
    /// Streams that yield a cluster's key when one of its objects changes.
    pub owned: Vec<BoxStream<'static, Key>>,
    /// Streams that yield when a cluster-scoped object changes.
    pub any: Vec<BoxStream<'static, ()>>,
}

impl Caches {
    /// Sets up watches for the namespace, and for the cluster-scoped kinds that the operator may read.
    pub fn watch(client: &Client, namespace: &str, capabilities: Capabilities) -> (Caches, Triggers) {
        let mut triggers = Triggers::default();
        let caches = Caches {
            pods: triggers.keep(Api::namespaced(client.clone(), namespace), names::CLUSTER),
            claims: triggers.keep(Api::namespaced(client.clone(), namespace), names::CLUSTER),
            checks: triggers.keep(Api::namespaced(client.clone(), namespace), names::CHECK),
            shared: BTreeMap::from(WATCHED.map(|kind| {
                let api =
                    Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &render::resource(kind));
                (kind, triggers.keep(api, names::CLUSTER))
            })),
            machines: capabilities.machines.then(|| triggers.keep_wide::<Node, _>(client, convert::machine)),
            volumes: capabilities
                .machines
                .then(|| triggers.keep_wide::<PersistentVolume, _>(client, volumes::volume)),
            classes: capabilities
                .machines
                .then(|| triggers.keep_wide::<StorageClass, _>(client, volumes::class)),
            drivers: capabilities
                .drivers
                .then(|| triggers.keep_wide::<CSIDriver, _>(client, volumes::driver)),
        };
        (caches, triggers)
    }

    /// Waits until every cache has completed its initial list.
    pub async fn filled(&self) -> Result<(), ShuttingDown> {
        self.pods.filled().await?;
        self.claims.filled().await?;
        self.checks.filled().await?;
        for cache in self.shared.values() {
            cache.filled().await?;
        }
        if let (Some(machines), Some(volumes), Some(classes)) = (&self.machines, &self.volumes, &self.classes)
        {
            machines.filled().await?;
            volumes.filled().await?;
            classes.filled().await?;
        }
        if let Some(drivers) = &self.drivers {
            drivers.filled().await?;
        }
        Ok(())
    }
}

impl Triggers {
    /// Watches the objects that have `label`, whose value is the name of their cluster.
    fn keep<K>(&mut self, api: Api<K>, label: &'static str) -> Index<Object<K>>
    where
        K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let read = move |mut object: K| {
            let name = object.labels().get(label).filter(|name| !name.is_empty())?.clone();
            let key = Key { namespace: object.namespace()?, name };
            // Managed fields are large and unused.
            object.managed_fields_mut().clear();
            Some((key, object.name_any(), Object(Arc::new(object))))
        };
        let (index, touched) = watch(api, watcher::Config::default().labels(label), read);
        self.owned.push(touched);
        index
    }

    /// Watches a cluster-scoped kind. Only changes to the value extracted by `read` trigger reconciles. Otherwise each
    /// periodic Node status update would reconcile every cluster.
    fn keep_wide<K, V>(&mut self, client: &Client, read: fn(&K) -> Option<(String, V)>) -> Index<V>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
        V: Clone + PartialEq + Send + Sync + 'static,
    {
        let read = move |object: K| read(&object).map(|(name, value)| (ANY, name, value));
        let (index, touched) = watch(Api::all(client.clone()), watcher::Config::default(), read);
        self.any.push(touched.map(drop).boxed());
        index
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
                tracing::warn!(%error, "a watch failed; restarting it");
                Vec::new()
            }
        };
        stream::iter(touched)
    });
    (index, touched.boxed())
}

impl Key {
    /// Returns the key of the cluster `name` in the namespace of `object`.
    pub fn of(object: &impl ResourceExt, name: &str) -> Key {
        Key { namespace: object.namespace().unwrap_or_default(), name: name.into() }
    }

    /// Converts the key to the reference type of kube's controller.
    pub fn object<K: Resource<DynamicType = ()>>(&self) -> ObjectRef<K> {
        ObjectRef::new(&self.name).within(&self.namespace)
    }
}
