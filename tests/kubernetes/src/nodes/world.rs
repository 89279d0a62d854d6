//! A watch-based cache of the API server's objects, shared by the controllers and kubelets.

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::storage::v1::{StorageClass, VolumeAttachment};
use k8s_openapi::serde::de::DeserializeOwned;
use kube::api::ListParams;
use kube::runtime::reflector::{Lookup, ObjectRef, Store, reflector, store};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use std::fmt::Debug;
use std::sync::Arc;
use tokio::sync::watch;

/// The taint with which an administrator declares that a node's machine is powered off.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// The node label that names its zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// All objects of the watched kinds at one point in time.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub nodes: Vec<Arc<Node>>,
    pub pods: Vec<Arc<Pod>>,
    pub claims: Vec<Arc<PersistentVolumeClaim>>,
    pub volumes: Vec<Arc<PersistentVolume>>,
    pub classes: Vec<Arc<StorageClass>>,
    pub attachments: Vec<Arc<VolumeAttachment>>,
    pub services: Vec<Arc<Service>>,
}

impl Snapshot {
    /// Lists all objects directly from the API server, bypassing the cache.
    pub async fn live(client: &Client) -> Result<Snapshot> {
        Ok(Snapshot {
            nodes: list(Api::all(client.clone())).await?,
            pods: list(Api::all(client.clone())).await?,
            claims: list(Api::all(client.clone())).await?,
            volumes: list(Api::all(client.clone())).await?,
            classes: list(Api::all(client.clone())).await?,
            attachments: list(Api::all(client.clone())).await?,
            services: list(Api::all(client.clone())).await?,
        })
    }

    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.iter().find(|node| node.metadata.name.as_deref() == Some(name))
    }

    pub fn claim(&self, namespace: &str, name: &str) -> Option<&Arc<PersistentVolumeClaim>> {
        self.claims.iter().find(|claim| {
            claim.metadata.name.as_deref() == Some(name)
                && claim.metadata.namespace.as_deref() == Some(namespace)
        })
    }

    pub fn volume(&self, name: &str) -> Option<&Arc<PersistentVolume>> {
        self.volumes.iter().find(|volume| volume.metadata.name.as_deref() == Some(name))
    }

    /// Returns the storage class of a claim.
    pub fn class(&self, claim: &PersistentVolumeClaim) -> Option<&Arc<StorageClass>> {
        let name = claim.spec.as_ref()?.storage_class_name.as_deref()?;
        self.classes.iter().find(|class| class.metadata.name.as_deref() == Some(name))
    }

    /// Returns the names of the claims that a pod references.
    pub fn claims_of(pod: &Pod) -> impl Iterator<Item = &str> {
        let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
        volumes.iter().filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.as_str()))
    }
}

async fn list<K>(api: Api<K>) -> Result<Vec<Arc<K>>>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let list = api.list(&ListParams::default()).await?;
    Ok(list.items.into_iter().map(Arc::new).collect())
}

/// Caches the API server's objects and notifies subscribers of changes.
pub struct World {
    nodes: Store<Node>,
    pods: Store<Pod>,
    claims: Store<PersistentVolumeClaim>,
    volumes: Store<PersistentVolume>,
    classes: Store<StorageClass>,
    attachments: Store<VolumeAttachment>,
    services: Store<Service>,
    news: watch::Sender<()>,
}

impl World {
    /// Returns an empty cache and the watch tasks that the caller must spawn to fill it.
    pub fn new(client: &Client) -> (World, Vec<BoxFuture<'static, ()>>) {
        let (news, _) = watch::channel(());
        let mut watches = vec![];
        let world = World {
            nodes: follow(Api::all(client.clone()), &news, &mut watches),
            pods: follow(Api::all(client.clone()), &news, &mut watches),
            claims: follow(Api::all(client.clone()), &news, &mut watches),
            volumes: follow(Api::all(client.clone()), &news, &mut watches),
            classes: follow(Api::all(client.clone()), &news, &mut watches),
            attachments: follow(Api::all(client.clone()), &news, &mut watches),
            services: follow(Api::all(client.clone()), &news, &mut watches),
            news,
        };
        (world, watches)
    }

    /// Waits until the initial list of every kind has been received.
    pub async fn wait_for_lists(&self) {
        // These calls fail only if the watches have ended, and then there is nothing to wait for.
        let _ = self.nodes.wait_until_ready().await;
        let _ = self.pods.wait_until_ready().await;
        let _ = self.claims.wait_until_ready().await;
        let _ = self.volumes.wait_until_ready().await;
        let _ = self.classes.wait_until_ready().await;
        let _ = self.attachments.wait_until_ready().await;
        let _ = self.services.wait_until_ready().await;
    }

    /// Subscribes to change notifications.
    pub fn news(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }

    /// Returns a snapshot of the cache.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            nodes: self.nodes.state(),
            pods: self.pods.state(),
            claims: self.claims.state(),
            volumes: self.volumes.state(),
            classes: self.classes.state(),
            attachments: self.attachments.state(),
            services: self.services.state(),
        }
    }

    /// Returns the cached pods that are bound to a node.
    pub fn pods_of(&self, node: &str) -> Vec<Arc<Pod>> {
        self.pods
            .state_filter(|pod| pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(node))
    }

    /// Returns a cached pod.
    pub fn pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        self.pods.get(&ObjectRef::new(name).within(namespace))
    }
}

fn follow<K>(api: Api<K>, news: &watch::Sender<()>, watches: &mut Vec<BoxFuture<'static, ()>>) -> Store<K>
where
    K: Resource<DynamicType = ()> + Lookup<DynamicType = ()> + ResourceExt,
    K: Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let (reader, writer) = store();
    let news = news.clone();
    let events = reflector(writer, watcher(api, watcher::Config::default())).default_backoff();
    let follow = events.for_each(move |_| {
        news.send_replace(());
        std::future::ready(())
    });
    watches.push(follow.boxed());
    reader
}

/// Returns the name of the node that a pod is bound to.
pub fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
}

/// Returns the phase of a pod, or an empty string if it has none.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Returns whether a pod is in a terminal phase, in which it runs nothing and uses no node resources.
pub fn is_over(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Returns whether a pod has the condition `kind` with status `True` and is not in a terminal phase.
pub fn is_condition_true(pod: &Pod, kind: &str) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    !is_over(pod) && conditions.iter().any(|condition| condition.type_ == kind && condition.status == "True")
}

/// Returns the status of a node's `Ready` condition, or `Unknown` if it has none.
pub fn readiness(node: &Node) -> &str {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    conditions.iter().find(|condition| condition.type_ == "Ready").map_or("Unknown", |known| &known.status)
}

/// Returns whether a node has a taint with this key.
pub fn has_taint(node: &Node, key: &str) -> bool {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.key == key)
}
