//! An object store in memory that delays requests, refuses them, and loses and corrupts objects.
//!
//! The engine reads ranges while it holds locks, where a simulated thread must not wait. Such a read is answered at once,
//! and a slow one counts as timed out.

use super::Connection;
use crate::random::mix;
use bytes::Bytes;
use cluster_node::performer::Performer;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
pub enum BucketFault {
    /// Requests take seconds.
    Slow,
    /// A third of the requests and of the responses are lost.
    Flaky,
    Unreachable,
    /// Uploads to the cold tier are stored with a flipped bit.
    Corrupting,
}

/// The beginning of the paths of the cold tier. Backups use the others.
pub const COLD: &str = "cold";

#[derive(Default)]
pub struct Bucket {
    objects: InMemory,
    /// The simulated time at which each object was written.
    modified_ms: Mutex<BTreeMap<Path, i64>>,
    /// The current fault, and the Unix time at which it ends.
    pub fault: Mutex<Option<(BucketFault, i64)>>,
    /// Number of ranged reads.
    pub reads: AtomicU64,
}

fn flipped(bytes: &[u8]) -> PutPayload {
    let mut bytes = bytes.to_vec();
    // The values follow the header.
    if let Some(byte) = bytes.get_mut(20) {
        *byte ^= 1;
    }
    bytes.into()
}

impl Bucket {
    pub fn get(&self, path: &Path) -> Option<Bytes> {
        self.objects.get(path).now_or_never()?.ok()?.bytes().now_or_never()?.ok()
    }

    pub fn put(&self, path: &Path, bytes: PutPayload, at_ms: i64) {
        self.modified_ms.lock().insert(path.clone(), at_ms);
        self.objects.put(path, bytes).now_or_never();
    }

    pub fn corrupt(&self, path: &Path, at_ms: i64) {
        self.get(path).into_iter().for_each(|bytes| self.put(path, flipped(&bytes), at_ms));
    }

    /// Returns the paths that contain `part`, in order.
    pub fn find(&self, part: &str) -> Vec<Path> {
        self.modified_ms.lock().keys().filter(|path| path.as_ref().contains(part)).cloned().collect()
    }

    fn modified(&self, path: &Path) -> chrono::DateTime<chrono::Utc> {
        chrono::DateTime::from_timestamp_nanos(self.modified_ms.lock()[path] * 1_000_000)
    }

    pub fn remove(&self, path: &Path) {
        self.modified_ms.lock().remove(path);
        self.objects.delete(path).now_or_never();
    }
}

impl Connection {
    fn fault(&self) -> Option<BucketFault> {
        self.outside
            .bucket
            .fault
            .lock()
            .filter(|(_, ends_ms)| self.unix_ms() < *ends_ms)
            .map(|(fault, _)| fault)
    }

    /// Carries a ranged read and its response.
    fn read(&self) -> Result<&Bucket> {
        let bucket = &self.outside.bucket;
        let is_unlucky = mix(self.host.now_ms() ^ mix(bucket.reads.fetch_add(1, Relaxed))).is_multiple_of(3);
        match self.fault() {
            None | Some(BucketFault::Corrupting) => Ok(bucket),
            Some(BucketFault::Slow | BucketFault::Flaky) if !is_unlucky => Ok(bucket),
            Some(_) => Err(Error::Generic { store: "simulated", source: "no answer".into() }),
        }
    }

    /// Carries a request or a response.
    async fn travel(&self) -> Result<&Bucket> {
        let bucket = &self.outside.bucket;
        let fault = self.fault();
        let random = mix(self.host.now_ms());
        let delay_max_ms = if fault == Some(BucketFault::Slow) { 2_000 } else { 20 };
        self.host.performer().pause(1 + random % delay_max_ms).await;
        if fault == Some(BucketFault::Unreachable)
            || fault == Some(BucketFault::Flaky) && random.is_multiple_of(3)
        {
            return Err(Error::Generic { store: "simulated", source: "connection reset".into() });
        }
        Ok(bucket)
    }
}

#[async_trait::async_trait]
impl ObjectStore for Connection {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let bucket = self.travel().await?;
        let is_cold_block = path.as_ref().starts_with(COLD) && path.extension() == Some("block");
        let is_corrupted = is_cold_block && self.fault() == Some(BucketFault::Corrupting);
        let payload = if is_corrupted { flipped(&Bytes::from(payload)) } else { payload };
        let result = bucket.objects.put_opts(path, payload, options).await?;
        bucket.modified_ms.lock().insert(path.clone(), self.unix_ms());
        self.travel().await.map(|_| result)
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("BUG: a simulated object has megabytes")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let bucket =
            if options.range.is_some() || options.head { self.read()? } else { self.travel().await? };
        let mut found = bucket.objects.get_opts(path, options).await?;
        found.meta.last_modified = bucket.modified(path);
        Ok(found)
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let delete = |(path, connection): (Result<Path>, Connection)| async move {
            let path = path?;
            connection.travel().await?.remove(&path);
            connection.travel().await.map(|_| path)
        };
        paths.zip(stream::repeat(self.clone())).then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let connection = self.clone();
        let prefix = prefix.cloned();
        let list = async move {
            let bucket = connection.travel().await?;
            let mut all: Vec<ObjectMeta> = bucket.objects.list(prefix.as_ref()).try_collect().await?;
            for meta in &mut all {
                meta.last_modified = bucket.modified(&meta.location);
            }
            Ok::<_, Error>(stream::iter(all).map(Ok))
        };
        stream::once(list).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.travel().await?.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("BUG: a backup copies an object")
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated bucket")
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
