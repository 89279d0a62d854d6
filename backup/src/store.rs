//! Blocking access to the objects at a location, with encryption and throttling. No method retries.

use crate::cipher::Cipher;
use crate::control::Control;
use crate::location::{self, Access};
use crate::{Error, Result};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{GetResultPayload, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use prost::Message;
use std::io::Read;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

/// Size of the pieces in which objects are read and written.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// Minimum size of the parts of an upload.
const PART_BYTES: usize = 5 << 20;
/// Maximum number of parts. S3 takes 10,000, and encryption adds some bytes.
const PARTS_MAX: u64 = 9_000;
/// Maximum memory of a transfer with parts of the minimum size.
pub(crate) const TRANSFER_BYTES: u64 = (2 * PART_BYTES + 3 * CHUNK_BYTES) as u64;
/// Maximum size of an object that is not a block.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// Parts of the messages of permanent errors. The library has no type for them in listings and deletions.
const DENIALS: [&str; 6] = [
    "401 Unauthorized",
    "403 Forbidden",
    "AccessDenied",
    "NoSuchBucket",
    "ContainerNotFound",
    "incorrectly configured region",
];
/// The error codes with which S3 servers refuse an upload without a checksum.
const NEEDS_CHECKSUM: [&str; 2] = ["InvalidRequest", "MissingContentMD5"];

pub(crate) struct Store {
    pub location: String,
    objects: Mutex<Arc<dyn ObjectStore>>,
    access: Access,
    pub secret: Option<Vec<u8>>,
    pub control: Arc<Control>,
}

impl Store {
    /// Connects without encryption. Sends no request.
    pub fn connect(location: &str, access: &Access, control: Arc<Control>) -> Result<Store> {
        let objects = location::connect(location, access, false)
            .map_err(|error| Error::Denied { location: location.to_owned(), why: error.to_string() })?;
        Ok(Store {
            location: location.to_owned(),
            objects: objects.into(),
            access: access.clone(),
            secret: None,
            control,
        })
    }

    pub fn objects(&self) -> Arc<dyn ObjectStore> {
        self.objects.lock().clone()
    }

    pub fn denial(&self, why: impl ToString) -> Error {
        Error::Denied { location: self.location.clone(), why: why.to_string() }
    }

    /// Separates the errors that need the user from those that pass.
    fn classify(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        use std::io::ErrorKind::{NotADirectory, PermissionDenied, ReadOnlyFilesystem};
        let text = with_cause(error);
        let mut causes = std::iter::successors(Some(error), |cause| cause.source())
            .filter_map(|cause| cause.downcast_ref::<std::io::Error>());
        let is_folder = self.location.starts_with('/');
        let is_denied = if is_folder {
            causes.any(|cause| matches!(cause.kind(), NotADirectory | PermissionDenied | ReadOnlyFilesystem))
        } else {
            DENIALS.iter().any(|words| text.contains(words))
        };
        if is_denied { self.denial(text) } else { self.failure(text) }
    }

    /// Runs `write`, and again with checksums if the bucket needs them. Later writes then have checksums too.
    pub fn adapt<T>(&self, write: impl Fn() -> Result<T>) -> Result<T> {
        match write() {
            Err(error) if NEEDS_CHECKSUM.iter().any(|code| error.to_string().contains(code)) => {
                let objects = location::connect(&self.location, &self.access, true).map_err(|_| error)?;
                let earlier = std::mem::replace(&mut *self.objects.lock(), objects);
                write().inspect_err(|_| *self.objects.lock() = earlier)
            }
            result => result,
        }
    }

    /// Writes a small object without encryption. Every job does that first, so it also [adapts](Store::adapt).
    pub fn put_plain(&self, name: &str, bytes: &[u8], mode: PutMode) -> Result<()> {
        self.adapt(|| {
            let objects = self.objects();
            self.wait(objects.put_opts(&name.into(), bytes.to_vec().into(), mode.clone().into())).map(drop)
        })
    }

    pub fn failure(&self, why: impl ToString) -> Error {
        Error::Store { location: self.location.clone(), why: why.to_string() }
    }

    pub fn damage(&self, name: &str, why: impl ToString) -> Error {
        Error::Damaged { object: format!("{}/{name}", self.location), why: why.to_string() }
    }

    pub fn wait<T, E: std::error::Error + 'static>(
        &self,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<T> {
        self.control.wait(future)?.map_err(|error| self.classify(&error))
    }

    fn cipher<'a>(&'a self, name: &'a str) -> Option<Cipher<'a>> {
        self.secret.as_deref().map(|secret| Cipher::new(secret, name))
    }

    /// Writes an object of about `bytes` atomically and durably. Returns its size.
    pub fn put(&self, name: &str, bytes: u64, chunks: impl Iterator<Item = Result<Vec<u8>>>) -> Result<u64> {
        let part_bytes = PART_BYTES.max(bytes.div_ceil(PARTS_MAX) as usize);
        let mut writer =
            BufWriter::with_capacity(self.objects(), name.into(), part_bytes).with_max_concurrency(1);
        let (mut cipher, mut size) = (self.cipher(name), 0);
        let written = chunks.map(|chunk| chunk.map(Some)).chain([Ok(None)]).try_for_each(|chunk| {
            let bytes = match &mut cipher {
                Some(cipher) => cipher.seal(chunk?.as_deref()),
                None => chunk?.unwrap_or_default(),
            };
            size += bytes.len() as u64;
            self.control.throttle(bytes.len())?;
            self.wait(writer.put(bytes.into()))
        });
        if let Err(error) = written {
            self.control.detach(async move { drop(writer.abort().await) });
            return Err(error);
        }
        self.wait(writer.shutdown()).map(|()| size)
    }

    /// Passes an object to `each`, in pieces. Returns its size, or `None` if it does not exist.
    pub fn get(&self, name: &str, mut each: impl FnMut(&[u8]) -> Result<()>) -> Result<Option<u64>> {
        let found = match self.control.wait(self.objects().get(&name.into()))? {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found.map_err(|error| self.classify(&error))?,
        };
        let (mut payload, mut cipher) = (found.payload, self.cipher(name));
        loop {
            let chunk: Option<Bytes> = match &mut payload {
                GetResultPayload::Stream(stream) => self.wait(stream.try_next())?,
                GetResultPayload::File(file, _) => {
                    let mut chunk = Vec::with_capacity(CHUNK_BYTES.min(found.meta.size as usize));
                    file.take(CHUNK_BYTES as u64)
                        .read_to_end(&mut chunk)
                        .map_err(|error| self.failure(error))?;
                    (!chunk.is_empty()).then(|| chunk.into())
                }
            };
            self.control.throttle(chunk.as_ref().map_or(0, Bytes::len))?;
            match &mut cipher {
                Some(cipher) => {
                    let plain = cipher.open(chunk.as_deref());
                    each(&plain.ok_or_else(|| self.damage(name, "is damaged: it fails authentication"))?)?;
                }
                None => each(chunk.as_deref().unwrap_or_default())?,
            }
            if chunk.is_none() {
                return Ok(Some(found.meta.size));
            }
        }
    }

    /// Writes a message, followed by its checksum.
    pub fn put_message(&self, name: &str, message: &impl Message) -> Result<u64> {
        let bytes = encode(name, message);
        self.put(name, bytes.len() as u64, [Ok(bytes)].into_iter())
    }

    pub fn get_message<T: Message + Default>(&self, name: &str) -> Result<Option<T>> {
        let mut bytes = Vec::new();
        let damage = || self.damage(name, "is damaged: it fails its checksum");
        let append = |chunk: &[u8]| {
            bytes.extend_from_slice(chunk);
            if bytes.len() > MESSAGE_BYTES_MAX { Err(damage()) } else { Ok(()) }
        };
        if self.get(name, append)?.is_none() {
            return Ok(None);
        }
        decode(name, &bytes).map(Some).ok_or_else(damage)
    }

    /// Returns all objects below a folder.
    pub fn list(&self, folder: &str) -> Result<Vec<ObjectMeta>> {
        self.wait(self.objects().list(Some(&folder.into())).try_collect())
    }

    /// Returns the names of the folders in a folder, sorted.
    pub fn folders(&self, folder: &str) -> Result<Vec<String>> {
        let found = self.wait(self.objects().list_with_delimiter(Some(&folder.into())))?.common_prefixes;
        let mut names: Vec<String> =
            found.iter().filter_map(|path| Some(path.filename()?.to_owned())).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Removes the objects that exist.
    pub fn remove(&self, paths: Vec<Path>) -> Result<()> {
        let results = self.objects().delete_stream(futures_util::stream::iter(paths).map(Ok).boxed());
        let mut errors = results.filter_map(|result| {
            std::future::ready(
                result.err().filter(|error| !matches!(error, object_store::Error::NotFound { .. })),
            )
        });
        self.wait(async { errors.next().await.map_or(Ok(()), Err) })
    }
}

/// Encodes the message for the object `name`, followed by its checksum.
pub(crate) fn encode(name: &str, message: &impl Message) -> Vec<u8> {
    let mut bytes = message.encode_to_vec();
    bytes.extend(crc32fast::hash(&[name.as_bytes(), &bytes].concat()).to_le_bytes());
    bytes
}

/// Reverses [`encode`].
pub(crate) fn decode<T: Message + Default>(name: &str, bytes: &[u8]) -> Option<T> {
    let (body, checksum) = bytes.split_last_chunk()?;
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(name.as_bytes());
    hasher.update(body);
    T::decode(body).ok().filter(|_| hasher.finalize().to_le_bytes() == *checksum)
}

/// Returns the message of an error with its innermost cause, such as a refused connection.
pub(crate) fn with_cause(error: &dyn std::error::Error) -> String {
    let (text, cause) =
        (error.to_string(), std::iter::successors(error.source(), |cause| cause.source()).last());
    match cause.map(ToString::to_string).filter(|cause| !text.contains(cause)) {
        Some(cause) => format!("{text}: {cause}"),
        None => text,
    }
}
