//! An object store in memory that delays requests, refuses them and loses objects.

use super::Connection;
use crate::random::mix;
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
pub enum BucketFault {
    /// Requests take seconds.
    Slow,
    /// A third of the requests and of the responses are lost.
    Flaky,
    Unreachable,
}

#[derive(Default)]
pub struct Bucket {
    objects: InMemory,
    /// The simulated time at which each object was written.
    modified_ms: Mutex<BTreeMap<Path, i64>>,
    /// The current fault, and the Unix time at which it ends.
    pub fault: Mutex<Option<(BucketFault, i64)>>,
}

impl Bucket {
    /// Returns the paths that contain `part`, in order.
    pub fn find(&self, part: &str) -> Vec<Path> {
        self.modified_ms.lock().keys().filter(|path| path.as_ref().contains(part)).cloned().collect()
    }

    pub fn remove(&self, path: &Path) {
        self.modified_ms.lock().remove(path);
        self.objects.delete(path).now_or_never();
    }
}

impl Connection {
    /// Carries a request or a response.
    async fn travel(&self) -> Result<&Bucket> {
        let bucket = &self.outside.bucket;
        let fault =
            bucket.fault.lock().filter(|(_, ends_ms)| self.unix_ms() < *ends_ms).map(|(fault, _)| fault);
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
        let result = bucket.objects.put_opts(path, payload, options).await?;
        bucket.modified_ms.lock().insert(path.clone(), self.unix_ms());
        self.travel().await.map(|_| result)
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("BUG: a simulated object has megabytes")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.travel().await?.objects.get_opts(path, options).await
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
                let modified_ms = bucket.modified_ms.lock()[&meta.location];
                meta.last_modified = chrono::DateTime::from_timestamp_nanos(modified_ms * 1_000_000);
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
