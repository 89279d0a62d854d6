//! A watch cache indexed by cluster, so that a reconcile never scans the objects of other clusters.

use super::caches::{ANY, Key};
use kube::Resource;
use kube::runtime::watcher::Event;
use parking_lot::RwLock;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::watch;

type Clusters<V> = HashMap<Key, Arc<BTreeMap<String, V>>>;

/// Cached objects of one kind, or values extracted from them, by cluster and name.
pub struct Index<V> {
    clusters: Arc<RwLock<Clusters<V>>>,
    is_filled: watch::Receiver<bool>,
}

/// The watch has stopped because the process is shutting down.
#[derive(Debug, thiserror::Error)]
#[error("the operator is shutting down")]
pub struct ShuttingDown;

/// Applies watch events to an [`Index`].
pub struct Writer<V> {
    clusters: Arc<RwLock<Clusters<V>>>,
    /// Objects received so far in a relist. Readers see the previous contents until the relist completes.
    listed: Clusters<V>,
    is_filled: watch::Sender<bool>,
}

/// A cached object. Equality compares only the UID and the resource version.
#[derive(Clone)]
pub struct Object<K>(pub Arc<K>);

impl<K: Resource> PartialEq for Object<K> {
    fn eq(&self, other: &Self) -> bool {
        let version = |object: &Self| {
            let meta = object.0.meta();
            (meta.uid.clone(), meta.resource_version.clone())
        };
        version(self) == version(other)
    }
}

/// Returns an empty index and its writer.
pub fn index<V>() -> (Index<V>, Writer<V>) {
    let (sender, receiver) = watch::channel(false);
    let clusters = Arc::new(RwLock::new(HashMap::new()));
    let writer = Writer { clusters: clusters.clone(), listed: HashMap::new(), is_filled: sender };
    (Index { clusters, is_filled: receiver }, writer)
}

impl<V> Index<V> {
    /// Returns the cluster's objects by name.
    pub fn of(&self, key: &Key) -> Arc<BTreeMap<String, V>> {
        self.clusters.read().get(key).cloned().unwrap_or_default()
    }

    /// Returns all objects of a cluster-scoped kind by name.
    pub fn all(&self) -> Arc<BTreeMap<String, V>> {
        self.of(&ANY)
    }

    /// Waits until the initial list is complete.
    pub async fn filled(&self) -> Result<(), ShuttingDown> {
        self.is_filled.clone().wait_for(|is_filled| *is_filled).await.map(drop).map_err(|_| ShuttingDown)
    }
}

impl<K> Index<Object<K>> {
    /// Returns the objects of all clusters by name.
    pub fn by_name(&self) -> BTreeMap<String, Object<K>> {
        let clusters = self.clusters.read();
        let objects = clusters.values().flat_map(|objects| objects.iter());
        objects.map(|(name, object)| (name.clone(), Object(object.0.clone()))).collect()
    }

    pub fn list(&self, key: &Key) -> Vec<Arc<K>> {
        self.of(key).values().map(|object| object.0.clone()).collect()
    }
}

impl<V: Clone + PartialEq> Writer<V> {
    /// Applies a watch event and returns the keys of the clusters that changed.
    pub fn take<K>(&mut self, event: Event<K>, read: impl Fn(K) -> Option<(Key, String, V)>) -> Vec<Key> {
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(object) => {
                if let Some((key, name, value)) = read(object) {
                    insert(&mut self.listed, &key, name, value);
                }
            }
            Event::InitDone => {
                let now = std::mem::take(&mut self.listed);
                let before = std::mem::replace(&mut *self.clusters.write(), now.clone());
                self.is_filled.send_replace(true);
                let gone = before.keys().filter(|key| !now.contains_key(key));
                let differ = now.iter().filter(|(key, objects)| before.get(key) != Some(objects));
                return gone.chain(differ.map(|(key, _)| key)).cloned().collect();
            }
            Event::Apply(object) => {
                let Some((key, name, value)) = read(object) else { return Vec::new() };
                let mut clusters = self.clusters.write();
                let mut changed = Vec::new();
                // A new object may only have changed its label, and is then still listed under another cluster.
                if clusters.get(&key).is_none_or(|objects| !objects.contains_key(&name)) {
                    for (other, objects) in clusters.iter_mut().filter(|(_, all)| all.contains_key(&name)) {
                        Arc::make_mut(objects).remove(&name);
                        changed.push(other.clone());
                    }
                    clusters.retain(|_, objects| !objects.is_empty());
                }
                if insert(&mut clusters, &key, name, value) {
                    changed.push(key);
                }
                return changed;
            }
            Event::Delete(object) => {
                let Some((key, name, _)) = read(object) else { return Vec::new() };
                let mut clusters = self.clusters.write();
                let Some(objects) = clusters.get_mut(&key) else { return Vec::new() };
                let is_known = Arc::make_mut(objects).remove(&name).is_some();
                if objects.is_empty() {
                    clusters.remove(&key);
                }
                if is_known {
                    return vec![key];
                }
            }
        }
        Vec::new()
    }
}

/// Inserts a value and returns whether that changed the index.
fn insert<V: Clone + PartialEq>(clusters: &mut Clusters<V>, key: &Key, name: String, value: V) -> bool {
    let objects = clusters.entry(key.clone()).or_default();
    if objects.get(&name) == Some(&value) {
        return false;
    }
    Arc::make_mut(objects).insert(name, value);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use Event::{Apply, Delete, Init, InitApply, InitDone};

    fn key(name: &str) -> Key {
        Key { namespace: "n".into(), name: name.into() }
    }

    /// A test object: cluster, name and value. `read` ignores objects with the value 0.
    type Read = (&'static str, &'static str, u8);

    fn read((cluster, name, value): Read) -> Option<(Key, String, u8)> {
        (value > 0).then(|| (key(cluster), name.to_owned(), value))
    }

    #[test]
    fn only_clusters_of_which_something_differs_are_named() {
        let (index, mut writer) = index::<u8>();
        let mut take = |event: Event<Read>| {
            let mut keys: Vec<_> = writer.take(event, read).into_iter().map(|key| key.name).collect();
            keys.sort();
            keys.join(" ")
        };
        let shown = |cluster: &str| index.of(&key(cluster)).values().copied().collect::<Vec<_>>();
        assert_eq!(
            [take(Init), take(InitApply(("a", "1", 1))), take(InitApply(("b", "1", 2)))],
            ["", "", ""]
        );
        assert!(!*index.is_filled.borrow() && shown("a").is_empty());
        assert_eq!((take(InitDone).as_str(), shown("a"), shown("b")), ("a b", vec![1], vec![2]));
        assert!(*index.is_filled.borrow());

        assert_eq!([take(Apply(("a", "1", 1))), take(Apply(("a", "1", 0)))], ["", ""]);
        assert_eq!((take(Apply(("a", "2", 3))).as_str(), shown("a")), ("a", vec![1, 3]));
        assert_eq!((take(Delete(("a", "1", 1))).as_str(), shown("a")), ("a", vec![3]));
        assert_eq!([take(Delete(("a", "1", 1))), take(Delete(("c", "1", 1)))], ["", ""]);

        // A relist after a broken watch. Unlisted objects are removed, but only once the list is complete.
        assert_eq!([take(Init), take(InitApply(("b", "1", 2)))], ["", ""]);
        assert_eq!(shown("a"), [3]);
        assert_eq!((take(InitDone).as_str(), shown("a"), shown("b")), ("a", vec![], vec![2]));
    }

    #[test]
    fn an_object_whose_label_changes_moves_to_the_other_cluster() {
        let (index, mut writer) = index::<u8>();
        writer.take(Apply(("a", "1", 1)), read);
        assert_eq!(writer.take(Apply(("b", "1", 2)), read), [key("a"), key("b")]);
        assert!(index.of(&key("a")).is_empty());
    }

    #[tokio::test]
    async fn an_index_whose_watch_has_ended_is_not_waited_for() {
        let (index, writer) = index::<u8>();
        drop(writer);
        assert!(index.filled().await.is_err());
    }
}
