//! A cache from label bytes to series ids for remote write 1.
//!
//! Parsing a series' labels and hashing them into its id costs more than all other work on its sample. Senders write
//! the same series in the same order on every scrape, so entries are kept in arrival order, and a lookup first tries
//! the entry after the previous hit.

use foldhash::quality::RandomState;
use hashbrown::HashTable;
use model::{Batch, Ledger, Pressure, Reservation, SeriesId, SeriesKey, Share};
use parking_lot::{RwLock, RwLockReadGuard};
use std::hash::BuildHasher;
use std::time::{Duration, Instant};

/// Maximum number of cached series. Further series take the slow path.
const SERIES_MAX: usize = 1 << 21;

/// Memory per entry, with the average spare capacity of its vectors and table.
const ENTRY_BYTES: usize = 48;

/// Age at which the cache is cleared, to free the entries of series that have ended.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// A cache of series ids, keyed by a 64-bit hash of the label bytes. Barring hash collisions, it does not affect the
/// result of decoding.
pub struct Seen {
    /// Randomly seeded per process, so that a sender cannot precompute colliding labels.
    hasher: RandomState,
    memory: RwLock<Entries>,
    ledger: Ledger,
}

struct Entries {
    key: SeriesKey,
    since: Instant,
    /// Hashes of the label bytes, in arrival order.
    hashes: Vec<u64>,
    ids: Vec<SeriesId>,
    /// A hash table of indexes into `hashes` and `ids`.
    places: HashTable<u32>,
    reservation: Reservation,
}

impl Entries {
    fn new(key: SeriesKey, ledger: &Ledger) -> Entries {
        let (hashes, ids, reservation) = (Vec::new(), Vec::new(), ledger.charge(Share::Caches, 0));
        Entries { key, since: Instant::now(), hashes, ids, places: HashTable::new(), reservation }
    }

    fn place(&self, hash: u64) -> Option<usize> {
        let is_it = |&place: &u32| self.hashes.get(place as usize) == Some(&hash);
        self.places.find(hash, is_it).map(|&place| place as usize)
    }
}

impl Default for Seen {
    fn default() -> Seen {
        Seen::new(Ledger::unlimited())
    }
}

impl Seen {
    /// Creates a cache that takes at most a quarter of the caches' share, and is emptied under memory pressure.
    pub fn new(ledger: Ledger) -> Seen {
        let memory = RwLock::new(Entries::new(SeriesKey([0; 4]), &ledger));
        Seen { hasher: RandomState::default(), memory, ledger }
    }

    /// Takes the read lock for the lookups of one request. Entries cached under a different `key` are not used.
    pub(super) fn read(&self, key: SeriesKey) -> SeenReader<'_> {
        if self.ledger.pressure() != Pressure::None && !self.memory.read().hashes.is_empty() {
            *self.memory.write() = Entries::new(key, &self.ledger);
        }
        let memory = Some(self.memory.read()).filter(|memory| memory.key == key);
        SeenReader { hasher: &self.hasher, memory, next: 0 }
    }

    /// Caches the given series of `batch`. Their label bytes must be consecutive, complete `labels` fields.
    pub(super) fn learn(&self, key: SeriesKey, batch: &Batch, series: &[u32]) {
        let is_old = |memory: &Entries| memory.key != key || memory.since.elapsed() > AGE_MAX;
        let series_max = SERIES_MAX.min((self.ledger.limit(Share::Caches) / 4 / ENTRY_BYTES as u64) as usize);
        let is_full = |memory: &Entries| memory.hashes.len() == series_max && !is_old(memory);
        // With a full cache, every request has uncached series. Avoid the write lock, which would block all readers.
        if self.ledger.pressure() != Pressure::None || is_full(&self.memory.read()) {
            return;
        }
        let mut memory = self.memory.write();
        if is_old(&memory) {
            *memory = Entries::new(key, &self.ledger);
        }
        for series in series.iter().filter_map(|&index| batch.series.get(index as usize)) {
            let hash = self.hasher.hash_one(batch.labels(series));
            let place = memory.hashes.len();
            if place == series_max || memory.reservation.cover(ENTRY_BYTES * (place + 1)).is_err() {
                return;
            }
            // Another connection may have added the series in the meantime.
            if memory.place(hash).is_none() {
                memory.hashes.push(hash);
                memory.ids.push(series.id);
                let Entries { hashes, places, .. } = &mut *memory;
                let again = |&place: &u32| hashes.get(place as usize).copied().unwrap_or_default();
                places.insert_unique(hash, place as u32, again);
            }
        }
    }
}

/// A read view of the cache, held while one request is decoded.
pub(super) struct SeenReader<'a> {
    hasher: &'a RandomState,
    memory: Option<RwLockReadGuard<'a, Entries>>,
    /// Index of the entry expected next if the sender repeats its order.
    next: usize,
}

impl SeenReader<'_> {
    /// Returns the cached id of the series with these label bytes.
    #[inline]
    pub fn id(&mut self, labels: &[u8]) -> Option<SeriesId> {
        let memory = self.memory.as_deref()?;
        let hash = self.hasher.hash_one(labels);
        let place = match memory.hashes.get(self.next) {
            Some(next) if *next == hash => self.next,
            _ => memory.place(hash)?,
        };
        self.next = place + 1;
        memory.ids.get(place).copied()
    }
}
