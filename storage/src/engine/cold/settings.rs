//! The settings of the cold tier that the engine uses.

use crate::Result;
use crate::block::cold::{CacheOptions, Objects};
use crate::directory::COLD_CACHE_FILE;
use crate::engine::Engine;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

/// Free space below which the cache on disk stops growing, and below which it is removed, as multiples of the disk
/// reserve. Catalogs stay for longer.
const CACHE_GROWTH_RESERVES: u64 = 3;
const CACHE_REMOVAL_RESERVES: u64 = 2;

/// In both fields, 0 means none.
#[derive(Default)]
pub(in crate::engine) struct Settings {
    after_ms: AtomicI64,
    query_bytes_max: AtomicU64,
}

impl Settings {
    /// Returns the age at which blocks go cold, if they do.
    pub fn after_ms(&self) -> Option<i64> {
        Some(self.after_ms.load(Relaxed)).filter(|after_ms| *after_ms > 0)
    }

    pub fn query_bytes_max(&self) -> u64 {
        Some(self.query_bytes_max.load(Relaxed)).filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
    }
}

impl Engine {
    /// Sets the source of the values of stubs, and the size of their cache on disk.
    pub fn connect_bucket(&self, objects: Arc<dyn Objects>, cache_bytes_max: u64) -> Result<()> {
        let cache = CacheOptions {
            path: self.dir.path.join(COLD_CACHE_FILE),
            bytes_max: cache_bytes_max,
            free_min: self.options.disk_reserve_bytes.saturating_mul(CACHE_GROWTH_RESERVES),
        };
        self.connect_bucket_without_cache(objects);
        self.blocks.files.configure_cold_cache(cache)
    }

    /// Like [`Engine::connect_bucket`], but changes no file.
    pub fn connect_bucket_without_cache(&self, objects: Arc<dyn Objects>) {
        self.blocks.files.connect(objects);
    }

    /// Sets the age at which blocks are [ripe](Engine::ripe_blocks). Merges then make no block that is longer.
    pub fn set_cold_after(&self, after_ms: Option<i64>) {
        self.cold.after_ms.store(after_ms.unwrap_or(0), Relaxed);
    }

    /// Sets the maximum number of bytes that one query fetches from the bucket, or 0 for no limit.
    pub fn limit_cold_reads(&self, bytes_max: u64) {
        self.cold.query_bytes_max.store(bytes_max, Relaxed);
    }

    /// Returns the size of the cache of cold pages on disk.
    pub fn cold_cache_bytes(&self) -> u64 {
        self.blocks.files.cold_cache_bytes()
    }

    /// Returns the number of threads that wait for the bucket.
    pub fn cold_readers(&self) -> usize {
        self.blocks.files.cold_readers()
    }

    /// Removes the cache of cold pages if the disk is filling up.
    pub(in crate::engine) fn release_cold_cache(&self) -> Result<()> {
        let free_min = self.options.disk_reserve_bytes.saturating_mul(CACHE_REMOVAL_RESERVES);
        if self.cold_cache_bytes() > 0 && !self.dir.has_room(0, free_min)? {
            self.blocks.files.clear_cold_cache()?;
        }
        Ok(())
    }
}
