//! The backups at one location, and the locks that keep pruning away from other jobs.
//!
//! A job writes its lock, and then reads the others. Of two jobs, at least one therefore sees the other: a prune spares
//! what a locked backup needs, and every other job waits for a prune. Locks age by the store's clock.

use crate::control::Control;
use crate::format::{FORMAT, Index, MARKER, Manifest, Marker, Name, Object, Settings};
use crate::location::Access;
use crate::store::{self, Store};
use crate::transfer::{Expected, Fetched};
use crate::{Error, Result};
use database::Shards;

use model::{Digest, SeriesKey};
use object_store::{ObjectStoreExt, PutMode};
use parking_lot::Mutex;
use prost::Message;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which a job writes its lock again.
const RENEW_AFTER: Duration = Duration::from_secs(60);
/// Age at which the lock of a prune, and that of another job, is abandoned.
const PRUNE_LOCK_AGE_MAX: Duration = Duration::from_secs(600);
const LOCK_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The content of a lock that its job has given up, but was not allowed to remove.
const RELEASED: &[u8] = b"released";
/// The suffix of an empty object that marks the block with the rest of its name as damaged.
pub(crate) const DAMAGED: &str = ".damaged";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Mode {
    Read,
    /// The repository must be encrypted if the node has a key.
    Write,
    /// Like `Write`, but a missing repository is created.
    Create,
}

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

impl Repository {
    /// Opens the repository at a location, if there is one.
    pub fn open(
        location: &str,
        access: &Access,
        control: Arc<Control>,
        mode: Mode,
    ) -> Result<Option<Repository>> {
        let mut store = Store::connect(location, access, control)?;
        let secret = access.secret().map_err(|why| store.denial(why))?;
        let is_source = |name: &str| name.len() == 8 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let marker = match store.get_message::<Marker>(MARKER)? {
            Some(marker) => marker,
            // With a new marker, backups could rely on blocks that were written with another key.
            None if store.folders("blocks")?.iter().any(|name| is_source(name)) => {
                let why =
                    "is missing; copy it from a location that uses the same key, or choose a new location";
                return Err(store.damage(MARKER, why));
            }
            None if mode != Mode::Create => return Ok(None),
            None if store.get("identity", |_| Ok(()))?.is_some() => {
                return Err(Error::Invalid(format!(
                    "{location} is a data directory or a snapshot; choose a separate folder, preferably on another disk"
                )));
            }
            None => {
                let marker = Marker::new(MARKER, store.control.node.random() as u64, secret.as_deref());
                let put = |mode| store.put_plain(MARKER, &store::encode(MARKER, &marker), mode);
                // If this fails, another cluster came first, or the store has no conditional writes.
                if put(PutMode::Create).is_err() && store.get_message::<Marker>(MARKER)?.is_none() {
                    put(PutMode::Overwrite)?;
                }
                store.get_message(MARKER)?.ok_or_else(|| store.failure("a new object cannot be read"))?
            }
        };
        if marker.format != FORMAT {
            return Err(Error::Invalid(format!(
                "{location} has format {}; use the release that wrote it",
                marker.format
            )));
        }
        let secret = marker.choose_secret(MARKER, secret, mode != Mode::Read);
        store.secret = secret.map_err(|why| store.denial(why))?;
        Ok(Some(Repository { store, id: marker.id, lock: Mutex::default() }))
    }

    /// Writes a lock, and returns the other locks, each with whether it is still in force.
    pub fn lock(&self, lock: &Lock) -> Result<Vec<(Lock, bool)>> {
        let written_at = self.store.control.now();
        self.store.put_plain(&lock.name(), &[], PutMode::Overwrite)?;
        *self.lock.lock() = Some((lock.clone(), written_at));
        let listed = self.store.list("locks")?;
        let mut all: Vec<(Lock, i64)> = (listed.iter())
            .filter_map(|meta| {
                let is_released = meta.size == RELEASED.len() as u64;
                Some((
                    Lock::parse(meta.location.filename()?)?,
                    if is_released { 0 } else { meta.last_modified.timestamp() },
                ))
            })
            .collect();
        let own = all.iter().position(|(other, at_s)| other == lock && *at_s > 0);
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
                let minutes = PRUNE_LOCK_AGE_MAX.as_secs() / 60;
                Err(self.store.failure(format!(
                    "it is being pruned; try again. If that prune was interrupted, its lock expires within {minutes} minutes"
                )))
            }
            Err(error @ (Error::Store { .. } | Error::Denied { .. }))
                if !is_required && self.store.list("locks").is_ok() =>
            {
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
            self.store.put_plain(&lock.name(), &[], PutMode::Overwrite)?;
            if lock.backup.is_none() && self.store.control.now() - written_at > PRUNE_LOCK_AGE_MAX / 2 {
                return Err(self.store.failure("the lock was not renewed in time"));
            }
            *self.lock.lock() = Some((lock, now));
        }
        Ok(())
    }

    /// Removes a lock, or else marks it as released.
    fn release(&self, lock: &Lock) -> impl Future<Output = object_store::Result<()>> + use<> {
        let objects = self.store.objects();
        let path = lock.name().into();
        async move {
            match objects.delete(&path).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(_) => objects.put(&path, RELEASED.into()).await.map(drop),
            }
        }
    }

    /// Writes a lock that is already released, and removes it.
    pub fn touch(&self, lock: &Lock) -> Result<()> {
        self.store.put_plain(&lock.name(), RELEASED, PutMode::Overwrite)?;
        self.unlock(lock)
    }

    pub fn unlock(&self, lock: &Lock) -> Result<()> {
        self.store.wait(self.release(lock))
    }

    /// Unlocks in the background, even after the job has stopped. If that fails, the lock expires.
    pub fn abandon(&self, lock: &Lock) {
        let release = self.release(lock);
        self.store.control.detach(async move { drop(release.await) });
    }

    /// Returns the names of the backups, including unfinished ones, oldest first.
    pub fn names(&self) -> Result<Vec<Name>> {
        Ok(self.store.folders("backups")?.iter().filter_map(|name| Name::parse(name)).collect())
    }

    /// Returns `None` if the backup is not finished.
    pub fn manifest(&self, name: &Name) -> Result<Option<Manifest>> {
        let file = name.file("manifest");
        self.store.get_message(&file).map_err(|error| self.isolate(&file, error))
    }

    pub fn finished(&self, name: &Name) -> Result<Manifest> {
        self.manifest(name)?.ok_or_else(|| {
            let location = &self.store.location;
            Error::NotFound(format!("{location} has no finished backup {name}; see `sarsen backup list`"))
        })
    }

    /// Reads a message that must exist.
    pub fn message<T: Message + Default>(&self, name: &str) -> Result<T> {
        self.store
            .get_message(name)
            .map_err(|error| self.isolate(name, error))?
            .ok_or_else(|| self.store.damage(name, "is missing"))
    }

    /// Reads the settings of a backup. The inner result is an error if they are damaged.
    pub fn settings(&self, name: &Name) -> Result<Result<Settings>> {
        match self.message(&name.file("settings")) {
            Err(error) if !matches!(error, Error::Damaged { .. }) => Err(error),
            settings => Ok(settings),
        }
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

    /// Like [`Repository::blocks`], without those that were found damaged since their upload.
    pub fn sound_blocks(&self, name: &Name, shard: u32) -> Result<HashMap<Digest, Object>> {
        let listed = self.store.list(&name.blocks(shard))?;
        let marked: HashMap<_, _> = listed
            .iter()
            .filter_map(|meta| Some((meta.location.as_ref().strip_suffix(DAMAGED)?, meta.last_modified)))
            .collect();
        let sound =
            listed.iter().filter(|meta| marked.get(meta.location.as_ref()) < Some(&meta.last_modified));
        Ok(sound.filter_map(Object::listed).map(|object| (object.digest(), object)).collect())
    }

    /// Fails if an object of a backup is missing, or known to be damaged. Reads no block.
    pub fn check_presence(&self, name: &Name) -> Result<()> {
        let manifest = self.finished(name)?;
        self.settings(name)??;
        for shard in 0..manifest.indexes.len() as u32 {
            self.renew()?;
            let sound = self.sound_blocks(name, shard)?;
            if let Some(object) =
                self.index(name, &manifest, shard)?.iter().find(|one| !sound.contains_key(&one.digest()))
            {
                return Err(self.store.damage(&name.block(shard, object), "is missing or damaged"));
            }
        }
        Ok(())
    }

    /// Treats an object that is refused as damaged, unless the whole repository is. It may be archived.
    fn isolate(&self, name: &str, error: Error) -> Error {
        let is_readable =
            || matches!(self.store.control.wait(self.store.objects().get(&MARKER.into())), Ok(Ok(_)));
        match error {
            Error::Denied { why, .. } if is_readable() => {
                self.store.damage(name, format!("cannot be read: {why}"))
            }
            error => error,
        }
    }

    /// Downloads a block to a file in `dir`, and checks that its samples are those that its name states. Otherwise
    /// marks it, so that the next backup uploads it again.
    pub fn fetch(
        &self,
        name: &str,
        object: &Object,
        key: SeriesKey,
        dir: &Path,
        node: &Shards,
    ) -> Result<Fetched> {
        self.renew()?;
        let expected = Expected { bytes: object.bytes, digest: Some(object.digest()), key };
        let result =
            self.store.download(name, expected, dir, node).map_err(|error| self.isolate(name, error));
        if let Err(Error::Damaged { .. }) = result
            && let Err(error) = self.store.put_plain(&format!("{name}{DAMAGED}"), &[], PutMode::Overwrite)
        {
            tracing::warn!(%error, object = name, "cannot mark a damaged object; remove it, so that it is uploaded again");
        }
        result?.ok_or_else(|| self.store.damage(name, "is missing"))
    }
}
