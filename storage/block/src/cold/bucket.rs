//! The connection of an engine to its objects.

use super::cache::{Cache, CacheOptions};
use crate::{Error, Files, Result};
use bytes::Bytes;
use model::Shard;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// A block file in a bucket. Its `Display` is its name there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// Random id of the location's folder that has it. Only one cluster writes there.
    pub owner: u128,
    pub shard: Shard,
    /// Unique among all uploads.
    pub key: u128,
    /// Length of the block file.
    pub bytes: u64,
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}/{}/{:032x}.block", self.owner, self.shard.0, self.key)
    }
}

/// The reason why an object cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The bucket does not answer, which says nothing about the object.
    #[error("its location is unavailable: {0}")]
    Unavailable(String),
    #[error("it is missing")]
    Missing,
    #[error("it is archived, or access to it is denied")]
    Archived,
    #[error("it is corrupt at byte {0}")]
    Corrupt(u64),
}

/// Ranged reads of objects.
pub trait Objects: Send + Sync {
    /// Returns the bytes of each range, in the same order. Runs several requests at once, and blocks until all have ended.
    fn read(&self, requests: &[(Object, Range<u64>)]) -> Vec<Result<Bytes, Fault>>;

    /// Returns the number of calls of [`Objects::read`] that are running.
    fn readers(&self) -> usize {
        0
    }
}

#[derive(Default)]
pub(crate) struct Bucket {
    objects: RwLock<Option<Arc<dyn Objects>>>,
    pub(super) cache: Cache,
    /// The objects that were missing or corrupt, each with the offset of the read that found this.
    damaged: Mutex<BTreeMap<Object, (u64, Fault)>>,
}

impl Bucket {
    /// Like [`Objects::read`]. Every answer has the requested length.
    pub(super) fn read(&self, requests: &[(Object, Range<u64>)]) -> Vec<Result<Bytes>> {
        let objects = self.objects.read().clone();
        let answers = match objects {
            Some(objects) => objects.read(requests),
            None => vec![Err(Fault::Unavailable("it is not connected yet".to_owned())); requests.len()],
        };
        assert_eq!(answers.len(), requests.len(), "BUG: a request has no answer");

        let mut results = Vec::new();
        for (answer, (object, range)) in answers.into_iter().zip(requests) {
            results.push(match answer {
                Ok(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
                Ok(_) => Err(self.fail(*object, range.start, Fault::Corrupt(range.start))),
                Err(fault @ Fault::Corrupt(at)) => Err(self.fail(*object, at, fault)),
                Err(fault) => Err(self.fail(*object, range.start, fault)),
            });
        }
        results
    }

    pub(super) fn read_one(&self, object: Object, range: Range<u64>) -> Result<Bytes> {
        self.read(&[(object, range)]).pop().expect("BUG: a request has no answer")
    }

    /// Records that a read at offset `at` has failed, and returns its error.
    pub(super) fn fail(&self, object: Object, at: u64, fault: Fault) -> Error {
        if !matches!(fault, Fault::Unavailable(_)) {
            self.damaged.lock().insert(object, (at, fault.clone()));
        }
        Error::Cold { object, fault }
    }

    /// Returns the offset of the read that found an object missing or corrupt.
    pub(super) fn failed_at(&self, object: &Object) -> Option<u64> {
        self.damaged.lock().get(object).map(|(at, _)| *at)
    }

    /// Records that the bytes at offset `at` were verified. The object is whole again if it had failed there.
    pub(super) fn succeed(&self, object: Object, at: u64) {
        let mut damaged = self.damaged.lock();
        if damaged
            .get(&object)
            .is_some_and(|(failed_at, fault)| *failed_at == at || !matches!(fault, Fault::Corrupt(_)))
        {
            damaged.remove(&object);
        }
    }
}

impl Files {
    /// Sets the source of the values of stubs.
    pub fn connect(&self, objects: Arc<dyn Objects>) {
        *self.bucket.objects.write() = Some(objects);
    }

    /// Starts an empty cache of cold pages on disk.
    pub fn configure_cold_cache(&self, cache: CacheOptions) -> Result<()> {
        self.bucket.cache.configure(self.vfs(), cache)
    }

    pub fn is_connected(&self) -> bool {
        self.bucket.objects.read().is_some()
    }

    /// Returns the fault of an object, if a read has found it missing or corrupt.
    pub fn fault_of(&self, object: &Object) -> Option<Fault> {
        self.bucket.damaged.lock().get(object).map(|(_, fault)| fault.clone())
    }

    /// See [`Objects::readers`].
    pub fn cold_readers(&self) -> usize {
        self.bucket.objects.read().as_ref().map_or(0, |objects| objects.readers())
    }

    /// Returns the size of the cache on disk.
    pub fn cold_cache_bytes(&self) -> u64 {
        self.bucket.cache.bytes()
    }

    /// Durably removes the cache on disk.
    pub fn clear_cold_cache(&self) -> Result<()> {
        self.bucket.cache.clear(self.vfs())
    }
}
