//! Read-only access to a folder or a bucket.

use crate::import::Services;
use crate::import::server::Backoff;
use anyhow::{Context, anyhow, ensure};
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt};
use prost::bytes::Bytes;
use std::fmt::Display;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Minimum size of a read from a file, and from an object.
const FILE_READ_BYTES: u64 = 128 << 10;
const OBJECT_READ_BYTES: u64 = 4 << 20;

#[derive(Debug)]
pub enum Error {
    /// A file is missing, unreadable or invalid. Other files can still be imported.
    Damage(String),
    /// The import cannot continue.
    Fatal(anyhow::Error),
}

pub type Result<T> = std::result::Result<T, Error>;

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Error {
        Error::Fatal(error)
    }
}

impl From<Error> for anyhow::Error {
    fn from(error: Error) -> anyhow::Error {
        match error {
            Error::Damage(text) => anyhow!(text),
            Error::Fatal(error) => error,
        }
    }
}

fn damage(path: &str, why: impl Display) -> Error {
    Error::Damage(format!("{path}: {why}"))
}

/// Paths are relative to the root. That of a folder is empty, or ends with a slash.
pub enum Store {
    Folder(PathBuf),
    Bucket(Rc<Bucket>),
}

pub struct Bucket {
    client: PrefixStore<Arc<dyn ObjectStore>>,
    runtime: tokio::runtime::Runtime,
    retry_for: Duration,
}

impl Bucket {
    /// Sends a request, and retries it after temporary failures.
    fn send<T>(
        &self,
        path: &str,
        request: impl AsyncFn(&object_store::path::Path) -> object_store::Result<T>,
    ) -> Result<T> {
        use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
        let key = object_store::path::Path::parse(path).map_err(|error| damage(path, error))?;
        let mut backoff = Backoff::new(self.retry_for);
        loop {
            match self.runtime.block_on(request(&key)) {
                Ok(answer) => return Ok(answer),
                Err(NotFound { .. }) => return Err(damage(path, "the object is missing")),
                Err(error @ (PermissionDenied { .. } | Unauthenticated { .. })) => Err(anyhow!("{error}"))?,
                Err(error) => backoff.wait(anyhow!("{error}"))?,
            }
        }
    }
}

impl Store {
    pub fn open(location: &str, services: &Services, retry_for: Duration) -> anyhow::Result<Store> {
        let location = location.strip_prefix("file://").unwrap_or(location);
        let Some((scheme, rest)) = location.split_once("://") else {
            let is_found = fs::exists(location).unwrap_or(true);
            // A URL without a scheme may have credentials.
            let shown = if location.contains(['@', '?']) { "…" } else { location };
            ensure!(
                is_found,
                "there is no folder {shown:?}; for a server, write the URL with its scheme, http:// or https://, and for a bucket s3://"
            );
            fs::read_dir(location).with_context(|| format!("cannot list {location}"))?;
            return Ok(Store::Folder(location.into()));
        };

        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        ensure!(
            ["s3", "gs", "az"].contains(&scheme) && !name.contains([':', '@']) && !rest.contains('?'),
            "expected a folder, http://, https://, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH; a bucket's endpoint and keys belong in the environment"
        );
        let client = PrefixStore::new(
            (services.connect)(scheme, name).map_err(|error| anyhow!("{error}"))?,
            object_store::path::Path::parse(prefix)?,
        );
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        // A mistake in the command must not be retried.
        runtime.block_on(client.list_with_delimiter(None)).map_err(|error| {
            anyhow!("cannot list the bucket; check its name, and the endpoint and keys in the environment: {error}")
        })?;
        Ok(Store::Bucket(Rc::new(Bucket { client, runtime, retry_for })))
    }

    /// Returns the sorted names in a folder. Those of folders end with a slash.
    pub fn list(&self, folder: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        match self {
            Store::Folder(root) => {
                for entry in fs::read_dir(root.join(folder)).map_err(|error| damage(folder, error))? {
                    let entry = entry.map_err(|error| damage(folder, error))?;
                    // A broken link may be that of a block or a log.
                    let slash = if entry.path().is_file() { "" } else { "/" };
                    names.push(format!("{}{slash}", entry.file_name().display()));
                }
            }
            Store::Bucket(bucket) => {
                let found =
                    bucket.send(folder, async |key| bucket.client.list_with_delimiter(Some(key)).await)?;
                names.extend(
                    found.common_prefixes.iter().filter_map(|one| Some(format!("{}/", one.filename()?))),
                );
                names.extend(
                    found.objects.iter().filter_map(|one| one.location.filename().map(str::to_owned)),
                );
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    #[expect(clippy::disallowed_methods, reason = "the file is not part of a Sarsen database")]
    pub fn reader(&self, path: &str) -> Result<Reader> {
        let (len, origin) = match self {
            Store::Folder(root) => {
                let open = |file: File| Ok((file.metadata()?.len(), Origin::File(file)));
                File::open(root.join(path)).and_then(open).map_err(|error| damage(path, error))?
            }
            Store::Bucket(bucket) => (
                bucket.send(path, async |key| bucket.client.head(key).await)?.size,
                Origin::Object(bucket.clone()),
            ),
        };
        Ok(Reader { path: path.to_owned(), len, origin: Rc::new(origin), start: 0, buffer: Bytes::new() })
    }
}

enum Origin {
    File(File),
    Object(Rc<Bucket>),
    Memory(Bytes),
}

/// A file that is read mostly from front to back. Bytes that are appended after it was opened are ignored.
#[derive(Clone)]
pub struct Reader {
    pub path: String,
    pub len: u64,
    origin: Rc<Origin>,
    /// The offset of `buffer` in the file.
    start: u64,
    buffer: Bytes,
}

impl From<Vec<u8>> for Reader {
    fn from(bytes: Vec<u8>) -> Reader {
        let len = bytes.len() as u64;
        let origin = Rc::new(Origin::Memory(bytes.into()));
        Reader { path: "memory".to_owned(), len, origin, start: 0, buffer: Bytes::new() }
    }
}

impl Reader {
    pub fn damage(&self, why: impl Display) -> Error {
        damage(&self.path, why)
    }

    /// Returns `len` bytes at `offset`, or fewer at the end of the file.
    pub fn read(&mut self, offset: u64, len: u64) -> Result<Bytes> {
        let end = offset.saturating_add(len).min(self.len);
        if offset >= end {
            return Ok(Bytes::new());
        }
        if offset < self.start || end > self.start + self.buffer.len() as u64 {
            let ahead =
                if matches!(*self.origin, Origin::Object(_)) { OBJECT_READ_BYTES } else { FILE_READ_BYTES };
            self.buffer = self.fetch(offset..end.max(self.len.min(offset + ahead)))?;
            self.start = offset;
        }
        Ok(self.buffer.slice((offset - self.start) as usize..(end - self.start) as usize))
    }

    /// Returns the whole file, unless it has more than `bytes_max` bytes.
    pub fn read_all(&mut self, bytes_max: u64) -> Result<Bytes> {
        if self.len > bytes_max {
            return Err(self.damage(format_args!("the file has more than {bytes_max} bytes")));
        }
        self.read(0, self.len)
    }

    fn fetch(&self, range: Range<u64>) -> Result<Bytes> {
        let len = (range.end - range.start) as usize;
        let bytes = match &*self.origin {
            Origin::File(file) => {
                let mut bytes = vec![0; len];
                file.read_exact_at(&mut bytes, range.start).map_err(|error| self.damage(error))?;
                bytes.into()
            }
            Origin::Object(bucket) => {
                bucket.send(&self.path, async |key| bucket.client.get_range(key, range.clone()).await)?
            }
            Origin::Memory(bytes) => bytes.slice(range.start as usize..range.end as usize),
        };
        if bytes.len() == len { Ok(bytes) } else { Err(self.damage("the file has changed its size")) }
    }
}
