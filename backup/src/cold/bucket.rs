//! Reads ranges of objects for the engine, and tells a faulty object from an unavailable location.
//!
//! A location is available if its marker can be read. An unmounted folder or a deleted bucket is therefore no damage.

use crate::cipher::{self, Cipher, SALT_BYTES};
use crate::control::shorten;
use crate::format::{FORMAT, Marker};
use crate::location::{self, Access};
use crate::store::{self, with_cause};
use bytes::Bytes;
use cluster_node::Node;
use cluster_node::performer::Pending;
use futures_util::future::{join, join_all};
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use storage::Engine;
use storage::block::cold::{Fault, Object, Objects};
use tokio::sync::Semaphore;

/// The object that marks a location, and says whether it is encrypted.
pub(super) const MARKER: &str = "sarsen-cold-tier";
const MARKER_BYTES_MAX: u64 = 1 << 10;
/// Maximum number of requests in flight, and of the threads that wait for some.
const REQUESTS_MAX: usize = 64;
const READERS_MAX: usize = 96;
/// Timeout for each attempt of a request, to which the time of its bytes at [`BYTES_PER_MS_MIN`] is added.
const TIMEOUTS_MS: [u64; 2] = [2_000, 6_000];
const BYTES_PER_MS_MIN: u64 = 256;
/// Time for which requests to an unavailable location fail at once.
const PAUSE_MS: u64 = 1_000;
/// Maximum number of cached salts.
const SALTS_MAX: usize = 1 << 16;

/// The time and the waits of a [`Bucket`].
pub trait Runtime: Send + Sync {
    /// Returns the time of a monotonic clock.
    fn now_ms(&self) -> u64;

    fn pause(&self, ms: u64) -> Pending<()>;

    /// Blocks until `future` completes, or returns at once if the node has stopped.
    fn complete(&self, future: Pin<&mut dyn Future<Output = ()>>);
}

/// The node owns the engine, which owns the bucket.
impl Runtime for Weak<Node> {
    fn now_ms(&self) -> u64 {
        self.upgrade().map_or(0, |node| node.performer().now_ms())
    }

    fn pause(&self, ms: u64) -> Pending<()> {
        self.upgrade().map_or(Box::pin(async {}), |node| node.performer().pause(ms))
    }

    fn complete(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        if let Some(node) = self.upgrade() {
            node.performer().step_aside();
            node.performer().complete(future);
        }
    }
}

/// The totals of one node's reads of cold values.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub requests: u64,
    pub failed_requests: u64,
    pub bytes: u64,
    /// Current size of the cache on disk.
    pub cache_bytes: u64,
}

/// A location whose marker was read.
pub(super) struct Connection {
    pub objects: Arc<dyn ObjectStore>,
    pub secret: Option<Vec<u8>>,
}

#[derive(Default)]
struct State {
    /// By [`Object::owner`].
    locations: BTreeMap<u128, String>,
    connections: BTreeMap<String, Arc<Connection>>,
    /// The locations whose last request has failed, each with the time and the reason.
    failures: BTreeMap<String, (u64, String)>,
    salts: BTreeMap<Object, Bytes>,
}

pub(super) struct Bucket {
    access: Access,
    runtime: Arc<dyn Runtime>,
    state: Mutex<State>,
    places: Semaphore,
    readers: AtomicUsize,
    requests: AtomicU64,
    failed_requests: AtomicU64,
    bytes: AtomicU64,
}

/// Lets an engine that belongs to no running node read the objects of its stubs, without a cache on disk.
pub fn connect(engine: &Engine, access: &Access, runtime: Arc<dyn Runtime>) -> crate::Result<()> {
    let bucket = Bucket::new(access.clone(), runtime);
    bucket.add_locations(engine.cold_locations()?);
    engine.connect_bucket_without_cache(bucket);
    Ok(())
}

fn is_denied(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::PermissionDenied { .. })
        || with_cause(error).contains("Permission denied")
}

/// Returns whether a repeated request would fail alike.
fn is_final(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. }) || is_denied(error)
}

impl Bucket {
    pub fn new(access: Access, runtime: Arc<dyn Runtime>) -> Arc<Bucket> {
        Arc::new(Bucket {
            access,
            runtime,
            state: Mutex::default(),
            places: Semaphore::new(REQUESTS_MAX),
            readers: AtomicUsize::new(0),
            requests: AtomicU64::new(0),
            failed_requests: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        })
    }

    pub fn locations(&self) -> BTreeMap<u128, String> {
        self.state.lock().locations.clone()
    }

    pub fn add_locations(&self, by_owner: impl IntoIterator<Item = (u128, String)>) {
        self.state.lock().locations.extend(by_owner);
    }

    /// Returns the locations whose last request has failed.
    pub fn failing(&self) -> Vec<String> {
        self.state.lock().failures.keys().cloned().collect()
    }

    pub fn traffic(&self) -> Traffic {
        Traffic {
            requests: self.requests.load(Relaxed),
            failed_requests: self.failed_requests.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            cache_bytes: 0,
        }
    }

    /// Runs a request for about `bytes`, and once more if it is slow or fails.
    async fn request<T, F>(&self, bytes: u64, send: impl Fn() -> F) -> object_store::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let attempt = async |timeout_ms: u64| {
            let timeout_ms = timeout_ms + bytes / BYTES_PER_MS_MIN;
            self.requests.fetch_add(1, Relaxed);
            let result = tokio::select! { biased;
                result = send() => result,
                () = async { self.runtime.pause(timeout_ms).await } => {
                    let source = format!("no answer within {} s", timeout_ms / 1000).into();
                    Err(object_store::Error::Generic { store: "network", source })
                }
            };
            match &result {
                Ok(_) => self.bytes.fetch_add(bytes, Relaxed),
                Err(_) => self.failed_requests.fetch_add(1, Relaxed),
            };
            result
        };

        match attempt(TIMEOUTS_MS[0]).await {
            Err(error) if !is_final(&error) => attempt(TIMEOUTS_MS[1]).await,
            result => result,
        }
    }

    async fn get(
        &self,
        objects: &dyn ObjectStore,
        name: &str,
        range: Range<u64>,
    ) -> object_store::Result<Bytes> {
        let path = name.into();
        self.request(range.end - range.start, || objects.get_range(&path, range.clone())).await
    }

    /// Reads the marker of a location. An error is the reason why the location is unavailable.
    pub async fn open(&self, location: &str) -> Result<Arc<Connection>, String> {
        let opened = self.read_marker(location).await.map(Arc::new);
        let mut state = self.state.lock();
        match &opened {
            Ok(connection) => {
                state.failures.remove(location);
                state.connections.insert(location.to_owned(), connection.clone());
            }
            Err(why) => _ = state.failures.insert(location.to_owned(), (self.runtime.now_ms(), why.clone())),
        }
        opened
    }

    async fn read_marker(&self, location: &str) -> Result<Connection, String> {
        let known = self.state.lock().connections.get(location).map(|known| known.objects.clone());
        let objects = match known {
            Some(objects) => objects,
            None => location::connect(location, &self.access, false).map_err(|error| error.to_string())?,
        };

        let advice = "if its objects are gone for good, run `sarsen cold set` with this location again";
        let bytes = match self.get(&*objects, MARKER, 0..MARKER_BYTES_MAX).await {
            Err(object_store::Error::NotFound { .. }) => {
                return Err(format!("it has no `{MARKER}`, so it may not be mounted; {advice}"));
            }
            bytes => bytes.map_err(|error| shorten(&with_cause(&error)))?,
        };
        let marker: Marker = store::decode(MARKER, &bytes).ok_or_else(|| {
            format!("`{MARKER}` is damaged; run `sarsen cold set` with this location again")
        })?;
        if marker.format != FORMAT {
            return Err(format!("it has format {}; use the release that wrote it", marker.format));
        }

        let secret = marker.choose_secret(MARKER, self.access.secret()?, false)?;
        Ok(Connection { objects, secret })
    }

    /// Fails if a request to the location has just failed.
    fn check_recent(&self, location: &str) -> Result<(), String> {
        match self.state.lock().failures.get(location) {
            Some((at_ms, why)) if self.runtime.now_ms() < at_ms + PAUSE_MS => Err(why.clone()),
            _ => Ok(()),
        }
    }

    /// Returns the location of an owner, and the connection to it.
    async fn connection(&self, owner: u128) -> Result<(String, Arc<Connection>), Fault> {
        let location = self.state.lock().locations.get(&owner).cloned();
        let location = location.ok_or_else(|| Fault::Unavailable("its location is unknown".to_owned()))?;
        self.check_recent(&location).map_err(|why| unavailable(&location, why))?;

        let known = self.state.lock().connections.get(&location).cloned();
        let connection = match known {
            Some(connection) => connection,
            None => self.open(&location).await.map_err(|why| unavailable(&location, why))?,
        };
        Ok((location, connection))
    }

    async fn read_one(
        &self,
        location: &str,
        connection: &Connection,
        object: Object,
        range: &Range<u64>,
    ) -> Result<Bytes, Fault> {
        let _place = self.places.acquire().await;
        self.check_recent(location).map_err(|why| unavailable(location, why))?;

        let read = match &connection.secret {
            None => self.get(&*connection.objects, &object.to_string(), range.clone()).await.map(Ok),
            Some(secret) => self.read_sealed(&*connection.objects, secret, object, range).await,
        };
        match read {
            Ok(read) => read,
            Err(error) => Err(self.diagnose(location, object, &error).await),
        }
    }

    /// The inner error says which frame is not authentic.
    async fn read_sealed(
        &self,
        objects: &dyn ObjectStore,
        secret: &[u8],
        object: Object,
        range: &Range<u64>,
    ) -> object_store::Result<Result<Bytes, Fault>> {
        let name = object.to_string();
        let known = self.state.lock().salts.get(&object).cloned();
        let salt = async {
            match known {
                Some(salt) => Ok(salt),
                None => self.get(objects, &name, 0..SALT_BYTES as u64).await,
            }
        };
        let (salt, frames) =
            join(salt, self.get(objects, &name, cipher::sealed_range(range, object.bytes))).await;
        let salt = Bytes::copy_from_slice(&salt?);
        let plain = Cipher::new(secret, &name).open_range(&salt, range, &frames?);

        let salts = &mut self.state.lock().salts;
        if plain.is_err() || salts.len() >= SALTS_MAX {
            salts.clear();
        } else {
            salts.insert(object, salt);
        }
        Ok(plain.map(Bytes::from).map_err(Fault::Corrupt))
    }

    /// Finds out whether the object or its location has caused `error`.
    async fn diagnose(&self, location: &str, object: Object, error: &object_store::Error) -> Fault {
        let opened = match self.check_recent(location) {
            Ok(()) => self.open(location).await,
            Err(why) => Err(why),
        };
        let connection = match opened {
            Ok(connection) => connection,
            Err(why) => return unavailable(location, why),
        };

        let bytes =
            if connection.secret.is_some() { cipher::sealed_bytes(object.bytes) } else { object.bytes };
        let path = object.to_string().into();
        match self.request(0, || connection.objects.head(&path)).await {
            Err(object_store::Error::NotFound { .. }) => Fault::Missing,
            Ok(found) if found.size != bytes => Fault::Corrupt(found.size.min(object.bytes)),
            _ if is_denied(error) => Fault::Archived,
            _ => unavailable(location, shorten(&with_cause(error))),
        }
    }

    async fn read_all(&self, requests: &[(Object, Range<u64>)]) -> Vec<Result<Bytes, Fault>> {
        let mut connections = BTreeMap::new();
        for owner in requests.iter().map(|(object, _)| object.owner) {
            if let std::collections::btree_map::Entry::Vacant(entry) = connections.entry(owner) {
                entry.insert(self.connection(owner).await);
            }
        }

        let read = async |(object, range): &(Object, Range<u64>)| {
            let (location, connection) = connections[&object.owner].as_ref().map_err(Fault::clone)?;
            self.read_one(location, connection, *object, range).await
        };
        join_all(requests.iter().map(read)).await
    }
}

fn unavailable(location: &str, why: String) -> Fault {
    Fault::Unavailable(format!("{location}: {why}"))
}

impl Objects for Bucket {
    fn read(&self, requests: &[(Object, Range<u64>)]) -> Vec<Result<Bytes, Fault>> {
        let fail = |why: &str| vec![Err(Fault::Unavailable(why.to_owned())); requests.len()];
        let mut answers = None;
        if self.readers.fetch_add(1, Relaxed) < READERS_MAX {
            self.runtime.complete(pin!(async { answers = Some(self.read_all(requests).await) }));
        } else {
            answers = Some(fail("too many queries are waiting for it"));
        }

        self.readers.fetch_sub(1, Relaxed);
        answers.unwrap_or_else(|| fail("the node is stopping"))
    }

    fn readers(&self) -> usize {
        self.readers.load(Relaxed)
    }
}
