//! A cache from label bytes to series ids for remote write 1.
//!
//! Parsing a series' labels and hashing them into its id costs more than all other work on its sample. Senders write
//! the same series in the same order on every scrape, so entries are kept in arrival order, and a lookup first tries
//! the entry after the previous hit.

use super::fingerprint::{Fingerprint, Fingerprinter};
use model::{Batch, Ledger, Pressure, Reservation, SeriesId, SeriesKey, Share, Table};
use parking_lot::{RwLock, RwLockReadGuard};
use smallvec::SmallVec;
use std::time::{Duration, Instant};

/// Maximum number of cached series if memory is not limited. Further series take the slow path.
const SERIES_MAX: usize = 1 << 26;

/// Number of series that are best looked up together, so that their cache misses overlap.
pub(super) const GROUP_SERIES: usize = 64;

/// Memory per entry, with the average spare capacity of its vector and table.
const ENTRY_BYTES: usize = 56;

/// Age at which the cache is cleared, to free the entries of series that have ended.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// A cache of series ids, keyed by a [`Fingerprint`] of the label bytes. It does not affect the result of decoding.
pub struct Seen {
    fingerprinter: Fingerprinter,
    memory: RwLock<Entries>,
    ledger: Ledger,
}

struct Entries {
    key: SeriesKey,
    since: Instant,
    /// In arrival order.
    series: Vec<(Fingerprint, SeriesId)>,
    /// Indexes into `series`.
    table: Table,
    reservation: Reservation,
}

impl Entries {
    fn new(key: SeriesKey, ledger: &Ledger) -> Entries {
        let reservation = ledger.charge(Share::Caches, 0);
        Entries { key, since: Instant::now(), series: Vec::new(), table: Table::default(), reservation }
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
        Seen { fingerprinter: Fingerprinter::random(), memory, ledger }
    }

    /// Takes the read lock for the lookups of one request. Entries cached under a different `key` are not used.
    pub(super) fn read(&self, key: SeriesKey) -> SeenReader<'_> {
        if self.ledger.pressure() != Pressure::None && !self.memory.read().series.is_empty() {
            *self.memory.write() = Entries::new(key, &self.ledger);
        }
        let memory = Some(self.memory.read()).filter(|memory| memory.key == key);
        SeenReader { fingerprinter: &self.fingerprinter, memory, next: 0, slots: SmallVec::new() }
    }

    /// Caches the given series of `batch`. Their label bytes must be consecutive, complete `labels` fields.
    pub(super) fn learn(&self, key: SeriesKey, batch: &Batch, series: &[u32]) {
        let is_old = |memory: &Entries| memory.key != key || memory.since.elapsed() > AGE_MAX;
        let series_max = SERIES_MAX.min((self.ledger.limit(Share::Caches) / 4 / ENTRY_BYTES as u64) as usize);
        let is_full = |memory: &Entries| memory.series.len() == series_max && !is_old(memory);
        // With a full cache, every request has uncached series. Avoid the write lock, which would block all readers.
        if self.ledger.pressure() != Pressure::None || is_full(&self.memory.read()) {
            return;
        }
        let mut memory = self.memory.write();
        if is_old(&memory) {
            *memory = Entries::new(key, &self.ledger);
        }
        let Entries { series: known, table, reservation, .. } = &mut *memory;
        for series in series.iter().filter_map(|&index| batch.series.get(index as usize)) {
            let Some(fingerprint) = self.fingerprinter.of(batch.labels(series)) else { continue };
            let slot = known.len();
            if slot == series_max || reservation.cover(ENTRY_BYTES * (slot + 1)).is_err() {
                return;
            }
            // Another connection may have added the series in the meantime.
            if table.find(fingerprint, |slot| known[slot].0).is_none() {
                known.push((fingerprint, series.id));
                table.insert(fingerprint, slot as u32, |slot| known[slot].0);
            }
        }
    }
}

/// A read view of the cache, held while one request is decoded.
pub(super) struct SeenReader<'a> {
    fingerprinter: &'a Fingerprinter,
    memory: Option<RwLockReadGuard<'a, Entries>>,
    /// Index of the entry expected next if the sender repeats its order.
    next: u32,
    slots: SmallVec<Option<u32>, GROUP_SERIES>,
}

impl SeenReader<'_> {
    /// Returns the key under which the series with these label bytes may be cached.
    #[inline]
    pub fn fingerprint(&self, labels: &[u8]) -> Option<Fingerprint> {
        self.fingerprinter.of(labels)
    }

    /// Returns the cached id if the series is the one expected next.
    #[inline]
    pub fn expected(&mut self, fingerprint: Fingerprint) -> Option<SeriesId> {
        let entry = self.memory.as_ref()?.series.get(self.next as usize);
        let (_, id) = entry.filter(|entry| entry.0 == fingerprint)?;
        self.next += 1;
        Some(*id)
    }

    /// Returns the cached id for each fingerprint. The result may end early if no further one is cached.
    #[inline]
    pub fn ids(
        &mut self,
        fingerprints: impl Iterator<Item = Fingerprint> + Clone,
    ) -> impl Iterator<Item = Option<SeriesId>> {
        let memory = self.memory.as_deref();
        self.slots.clear();
        if let Some(Entries { series, table, .. }) = memory {
            table.locate(fingerprints, &mut self.next, |slot| series[slot].0, &mut self.slots);
        }
        self.slots.iter().map(move |slot| Some(memory?.series[(*slot)? as usize].1))
    }
}
