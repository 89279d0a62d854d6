//! The backups at one location, and the locks that keep pruning away from other jobs.
//!
//! A job writes its lock, and then reads the others. Of two jobs, at least one therefore sees the other: a prune spares
//! what a locked backup needs, and every other job waits for a prune. Locks age by the store's clock.

use crate::cipher::Cipher;
use crate::control::Control;
use crate::format::{FORMAT, Index, MARKER, Manifest, Marker, Name, Object};
use crate::location::{self, Access};
use crate::scratch::Scratch;
use crate::store::{Store, TRANSFER_BYTES};
use crate::{Error, Result};
use database::Shards;

use model::{Digest, Reservation, SeriesKey, Share};
use object_store::ObjectStoreExt;
use parking_lot::Mutex;
use prost::Message;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage::block::{Files, Reader};

/// Interval at which a job writes its lock again.
const RENEW_AFTER: Duration = Duration::from_secs(60);
/// Age at which the lock of a prune, and that of another job, is abandoned.
const PRUNE_LOCK_AGE_MAX: Duration = Duration::from_secs(600);
const LOCK_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Memory for the index of a block that is read.
const CACHE_BYTES: u64 = 4 << 20;

pub(crate) struct Repository {
    pub store: Store,
    pub id: u64,
    /// The lock that this job holds, and when it was last written.
    lock: Mutex<Option<(Lock, Duration)>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    /// See [`cluster_core::backups::Job::token`].
    pub token: u64,
    /// The backup that the job writes or reads, or `None` for a prune.
    pub backup: Option<Name>,
}

impl Lock {
    pub fn name(&self) -> String {
        format!(
            "locks/{:016x}-{}",
            self.token,
            self.backup.as_ref().map_or("prune".to_owned(), Name::to_string)
        )
    }

    fn parse(name: &str) -> Option<Lock> {
        let (token, rest) = name.split_once('-')?;
        let backup = if rest == "prune" { None } else { Some(Name::parse(rest)?) };
        Some(Lock { token: u64::from_str_radix(token, 16).ok()?, backup })
    }
}

/// A downloaded and verified block.
pub(crate) struct Fetched {
    pub reader: Reader,
    pub transferred_bytes: u64,
    _held: (Scratch, Reservation),
}

impl Repository {
    /// Opens the repository at a location, if there is one. With `to_write` it is created if necessary, and must be
    /// encrypted if the node has a key.
    pub fn open(
        location: &str,
        access: &Access,
        control: Arc<Control>,
        to_write: bool,
    ) -> Result<Option<Repository>> {
        let failure = |why: String| Error::Store { location: location.to_owned(), why };
        let objects = location::connect(location, access).map_err(|error| failure(error.to_string()))?;
        let secret = access.secret().map_err(failure)?;
        let store = Store { location: location.to_owned(), objects, secret: None, control };
        let is_source = |name: &str| name.len() == 8 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let marker = match store.get_message::<Marker>(MARKER)? {
            Some(marker) => marker,
            // With a new marker, backups could rely on blocks that were written with another key.
            None if store.folders("blocks")?.iter().any(|name| is_source(name)) => {
                let why =
                    "is missing; copy it from a location that uses the same key, or choose a new location";
                return Err(store.damage(MARKER, why));
            }
            None if !to_write => return Ok(None),
            None if store.get("identity", |_| Ok(()))?.is_some() => {
                return Err(Error::Invalid(format!(
                    "{location} is a data directory or a snapshot; choose a separate folder, preferably on another disk"
                )));
            }
            None => {
                let key_check = secret.as_ref().map(|secret| Cipher::new(secret, MARKER).seal(None));
                let marker = Marker {
                    format: FORMAT,
                    id: store.control.node.random() as u64,
                    key_check: key_check.unwrap_or_default(),
                };
                store.put_message(MARKER, &marker)?;
                marker
            }
        };
        if marker.format != FORMAT {
            return Err(Error::Invalid(format!(
                "{location} has format {}; use the release that wrote it",
                marker.format
            )));
        }
        let fits = |secret: &Vec<u8>| {
            let mut cipher = Cipher::new(secret, MARKER);
            cipher.open(Some(&marker.key_check)).and_then(|_| cipher.open(None)).is_some()
        };
        let secret = match (marker.key_check.is_empty(), secret) {
            (true, Some(_)) if to_write => {
                Err("it is not encrypted, but `backup_key_file` is set; choose a new location")
            }
            (true, _) => Ok(None),
            (false, None) => Err("it is encrypted; set `backup_key_file` on every node"),
            (false, secret) => secret
                .filter(fits)
                .map(Some)
                .ok_or("it is encrypted with another key than that in `backup_key_file`"),
        };
        let secret = secret.map_err(|why| store.failure(why))?;
        Ok(Some(Repository { store: Store { secret, ..store }, id: marker.id, lock: Mutex::default() }))
    }

    /// Writes a lock, and returns the other locks, each with whether it is still in force.
    pub fn lock(&self, lock: &Lock) -> Result<Vec<(Lock, bool)>> {
        let written_at = self.store.control.now();
        self.store.put(&lock.name(), std::iter::empty())?;
        *self.lock.lock() = Some((lock.clone(), written_at));
        let listed = self.store.list("locks")?;
        let mut all: Vec<(Lock, i64)> = (listed.iter())
            .filter_map(|meta| {
                Some((Lock::parse(meta.location.filename()?)?, meta.last_modified.timestamp()))
            })
            .collect();
        let own = all.iter().position(|(other, _)| other == lock);
        let (_, now_s) = all.remove(own.ok_or_else(|| self.store.failure("a new lock is not listed"))?);
        let judge = |(lock, at_s): (Lock, i64)| {
            let age_max = if lock.backup.is_some() { LOCK_AGE_MAX } else { PRUNE_LOCK_AGE_MAX };
            (lock, now_s - at_s < age_max.as_secs() as i64)
        };
        Ok(all.into_iter().map(judge).collect())
    }

    /// Locks a backup, and fails for now if a prune is running. Without `is_required`, the location may be read-only.
    pub fn protect(&self, lock: &Lock, is_required: bool) -> Result<()> {
        match self.lock(lock) {
            Ok(others) if others.iter().any(|(other, in_force)| *in_force && other.backup.is_none()) => {
                Err(self.store.failure("it is being pruned; try again"))
            }
            Err(error @ Error::Store { .. }) if !is_required && self.store.list("locks").is_ok() => {
                tracing::warn!(%error, "cannot lock the backup; do not prune it while it is read");
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Writes the lock again if that is due. Fails if it is a prune's and may have expired: other jobs may have begun
    /// meanwhile, so the prune must [lock](Repository::lock) again.
    pub fn renew(&self) -> Result<()> {
        let Some((lock, written_at)) = self.lock.lock().clone() else { return Ok(()) };
        let now = self.store.control.now();
        if now - written_at >= RENEW_AFTER {
            self.store.put(&lock.name(), std::iter::empty())?;
            if lock.backup.is_none() && self.store.control.now() - written_at > PRUNE_LOCK_AGE_MAX / 2 {
                return Err(self.store.failure("the lock was not renewed in time"));
            }
            *self.lock.lock() = Some((lock, now));
        }
        Ok(())
    }

    /// Removes a lock in the background. If that fails, the lock expires.
    pub fn unlock(&self, lock: &Lock) {
        let (objects, path) = (self.store.objects.clone(), lock.name().into());
        self.store.control.detach(async move { drop(objects.delete(&path).await) });
    }

    /// Returns the names of the backups, including unfinished ones, oldest first.
    pub fn names(&self) -> Result<Vec<Name>> {
        Ok(self.store.folders("backups")?.iter().filter_map(|name| Name::parse(name)).collect())
    }

    /// Returns `None` if the backup is not finished.
    pub fn manifest(&self, name: &Name) -> Result<Option<Manifest>> {
        self.store.get_message(&name.file("manifest"))
    }

    pub fn finished(&self, name: &Name) -> Result<Manifest> {
        self.manifest(name)?.ok_or_else(|| {
            let location = &self.store.location;
            Error::NotFound(format!("{location} has no finished backup {name}; see `sarsen backup list`"))
        })
    }

    /// Reads a message that must exist.
    pub fn message<T: Message + Default>(&self, name: &str) -> Result<T> {
        self.store.get_message(name)?.ok_or_else(|| self.store.damage(name, "is missing"))
    }

    pub fn index(&self, name: &Name, manifest: &Manifest, shard: u32) -> Result<Vec<Object>> {
        let Some(id) = manifest.indexes.get(shard as usize) else { return Ok(Vec::new()) };
        Ok(self.message::<Index>(&name.index(shard, *id))?.objects)
    }

    /// Returns the blocks of a shard that are at the location, whichever backups need them.
    pub fn blocks(&self, name: &Name, shard: u32) -> Result<HashMap<Digest, Object>> {
        let listed = self.store.list(&name.blocks(shard))?;
        Ok(listed.iter().filter_map(Object::listed).map(|object| (object.digest(), object)).collect())
    }

    /// Downloads a block to a file in `dir`, and checks that its samples are those that its name states.
    pub fn fetch(
        &self,
        name: &str,
        object: &Object,
        key: SeriesKey,
        dir: &Path,
        node: &Shards,
    ) -> Result<Fetched> {
        self.renew()?;
        let ledger = node.ledger();
        let mut memory = ledger.charge(Share::Maintenance, object.bytes.min(TRANSFER_BYTES));
        let (scratch, file) =
            Scratch::create(&self.store.control.node, dir, object.bytes, node.disk_reserve_bytes())?;
        let mut at = 0;
        let append = |chunk: &[u8]| {
            file.write_all_at(chunk, at)?;
            at += chunk.len() as u64;
            Ok(())
        };
        let transferred_bytes =
            self.store.get(name, append)?.ok_or_else(|| self.store.damage(name, "is missing"))?;
        let mut verify = || {
            let reader = Reader::open_as(
                &Files::with_ledger(scratch.vfs.clone(), CACHE_BYTES, ledger.clone()),
                &scratch.path,
            )?;
            // Verification rebuilds the index.
            memory.set(reader.cursor_bytes() as u64 + 128 * reader.meta().series);
            reader.verify(key).map(|()| reader)
        };
        let reader = match verify() {
            Err(storage::Error::Corrupt { offset, what, .. }) => {
                return Err(self.store.damage(name, format!("is damaged at byte {offset}: {what}")));
            }
            reader => reader?,
        };
        if reader.meta().digest != Some(object.digest()) {
            return Err(self.store.damage(name, "is damaged: its samples have another digest"));
        }
        Ok(Fetched { reader, transferred_bytes, _held: (scratch, memory) })
    }
}
