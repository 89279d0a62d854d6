//! The page cache and file handle cache shared by all blocks of an engine.
//!
//! Block files are never memory-mapped: a bit flip after a page was verified would change query results, an unreadable
//! sector would raise a signal, and the number of mappings per process is limited. Pages are read into private buffers,
//! and verified and used there. Only recently used files stay open.

use super::cold::Bucket;
use bytes::Bytes;
use disk::{File, OpenMode, Vfs};
use memmap2::MmapMut;
use model::{Ledger, Pressure, Reservation, Share};
use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, UnitWeighter, Weighter};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Minimum capacity of a cache shard in bytes. An index section of a large block has megabytes and is one entry, so
/// smaller cache shards fill unevenly, and some evict indexes while others have room.
const PART_BYTES_MIN: u64 = 64 << 20;
/// Overhead of a cache entry in bytes.
const ENTRY_BYTES: u64 = 128;
/// Minimum size in bytes of a buffer allocated as an anonymous mapping, which is returned to the OS when dropped.
const MAPPED_BYTES_MIN: usize = 1 << 20;

/// Cache key: the block's number and a byte range in its file.
type Place = (u64, Range<usize>);

#[derive(Clone)]
struct Length;

impl Weighter<Place, Bytes> for Length {
    fn weight(&self, _: &Place, bytes: &Bytes) -> u64 {
        bytes.len() as u64 + ENTRY_BYTES
    }
}

/// Cached access to an engine's block files.
pub struct Files {
    vfs: Arc<dyn Vfs>,
    checked: Cache<Place, Bytes, Length>,
    ledger: Ledger,
    /// The size of `checked`.
    reservation: Mutex<Reservation>,
    /// Open files by block number.
    open: Cache<u64, Arc<dyn File>>,
    numbers: AtomicU64,
    pub(super) bucket: Bucket,
}

impl Files {
    /// Default number of cached file handles. A node must work with 1,024 file descriptors, including connections.
    pub const OPEN_MAX: usize = 64;

    /// Creates a page cache with a capacity of `cache_bytes`.
    pub fn new(vfs: Arc<dyn Vfs>, cache_bytes: u64) -> Arc<Files> {
        Files::with_limits(vfs, cache_bytes, Files::OPEN_MAX, Ledger::unlimited())
    }

    /// Like [`Files::new`], with up to `open_max` handles, and a cache that is counted in `ledger` and does not grow under
    /// memory pressure.
    pub fn with_limits(vfs: Arc<dyn Vfs>, cache_bytes: u64, open_max: usize, ledger: Ledger) -> Arc<Files> {
        let parts = (cache_bytes / PART_BYTES_MIN).clamp(1, 64);
        let options = OptionsBuilder::new()
            // The cache would round its shard count up to a power of two. Round down to keep the cache shards large
            // enough.
            .shards(1 << parts.ilog2())
            .weight_capacity(cache_bytes)
            .build()
            .expect("BUG: the capacity is set");
        let checked =
            Cache::with_options(options, Length, DefaultHashBuilder::default(), DefaultLifecycle::default());
        let options = OptionsBuilder::new().shards(1).weight_capacity(open_max as u64).build();
        let options = options.expect("BUG: the capacity is set");
        let open = Cache::with_options(
            options,
            UnitWeighter,
            DefaultHashBuilder::default(),
            DefaultLifecycle::default(),
        );

        let reservation = Mutex::new(ledger.charge(Share::Caches, 0));
        let numbers = AtomicU64::new(1);
        Arc::new(Files { vfs, checked, ledger, reservation, open, numbers, bucket: Bucket::default() })
    }

    pub(super) fn vfs(&self) -> &dyn Vfs {
        &*self.vfs
    }

    pub fn cached_bytes(&self) -> u64 {
        self.checked.weight()
    }

    /// Allocates a unique block number. Reopening a file gets a new number, so stale cache entries are never used.
    pub(super) fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Relaxed)
    }

    pub(super) fn cached(&self, block: u64, place: &Range<usize>) -> Option<Bytes> {
        self.checked.get(&(block, place.clone()))
    }

    pub(super) fn keep(&self, block: u64, place: Range<usize>, bytes: &Bytes) {
        if self.ledger.pressure() == Pressure::None {
            self.checked.insert((block, place), bytes.clone());
            self.reservation.lock().set(self.checked.weight());
        }
    }

    /// Empties the page cache.
    pub fn clear(&self) {
        self.checked.clear();
        self.reservation.lock().set(self.checked.weight());
    }

    /// Returns the block's cached file handle, opening the file if necessary.
    pub(super) fn open(&self, block: u64, path: &Path) -> disk::vfs::Result<Arc<dyn File>> {
        if let Some(file) = self.open.get(&block) {
            return Ok(file);
        }
        let file: Arc<dyn File> = self.open_uncached(path)?.into();
        self.open.insert(block, file.clone());
        Ok(file)
    }

    /// Opens the file currently at `path`, bypassing the handle cache.
    pub(super) fn open_uncached(&self, path: &Path) -> disk::vfs::Result<Box<dyn File>> {
        match self.vfs.open(path, OpenMode::Read) {
            Err(e) if e.is_out_of_files() => {
                // Out of file descriptors: close the cached handles and retry.
                self.open.clear();
                self.vfs.open(path, OpenMode::Read)
            }
            opened => opened,
        }
    }

    /// Closes a block's cached handle. A deleted file occupies disk space for as long as it is open.
    pub(super) fn close(&self, block: u64) {
        self.open.remove(&block);
    }
}

/// Allocates a buffer of `len` bytes, fills it with `fill`, and returns it without copying.
pub(super) fn filled<E>(len: usize, fill: impl FnOnce(&mut [u8]) -> Result<(), E>) -> Result<Bytes, E> {
    if len >= MAPPED_BYTES_MIN
        && let Ok(mut map) = MmapMut::map_anon(len)
    {
        fill(&mut map)?;
        return Ok(Bytes::from_owner(map));
    }
    let mut bytes = vec![0; len];
    fill(&mut bytes)?;
    Ok(bytes.into())
}
