//! Series numbers: short aliases that take one or two bytes on the wire instead of a 16-byte series id.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use crate::rows;
use model::{Ledger, Reservation, SeriesId, Shard, Share, Table};
use parking_lot::{Mutex, MutexGuard};
use planted::plant;

/// Maximum number of numbered series across all shards if memory is not limited.
const SERIES_MAX: u64 = 1 << 27;

/// A full dictionary is reset after this many rows without a number for each of its entries. That frees the numbers of
/// series that have ended, and defining the others again adds at most this share of ids.
const MISSES_PER_ENTRY: u64 = 16;

/// Memory per series of a dictionary whose list and table have just doubled.
const ENTRY_BYTES_MAX: u64 = 44;

/// Returns the number of series per shard for which numbers are kept. A dictionary uses up to half of the caches'
/// share. A series without a number is sent by its id.
fn kept_max(shards: u32, ledger: &Ledger) -> u32 {
    let fitting = ledger.limit(Share::Caches) / 2 / ENTRY_BYTES_MAX;
    (fitting.min(SERIES_MAX) / u64::from(shards.max(1))).max(64) as u32
}

/// Identifies one run of a sender's process. A receiver discards the series numbers of earlier sessions.
///
/// The upper 32 bits are the node's start count, so the value increases with every start. The lower 32 bits are random,
/// so it does not repeat even if a data directory was copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Session(pub u64);

impl Session {
    /// Creates the session for the node's `starts`-th start.
    pub fn new(starts: u64, random: u32) -> Session {
        Session(starts << 32 | u64::from(random))
    }
}

/// The series numbers that this node has assigned, shared by all receivers and requests. Each shard has its own lock,
/// and no other lock is taken while it is held.
#[derive(Debug)]
pub struct Dictionary {
    shards: Vec<Mutex<Numbers>>,
}

#[derive(Debug)]
pub(super) struct Numbers {
    /// Incremented whenever the numbers are reset. Starts at 1, because 0 marks a section without numbers.
    pub generation: u32,
    /// Series ids, indexed by number.
    ids: Vec<SeriesId>,
    table: Table,
    /// The number after the most recently located one.
    next: u32,
    /// The size of `ids` and `table`.
    reservation: Reservation,
    series_max: u32,
    /// Number of times that a series got no number in this generation.
    misses: u64,
}

impl Dictionary {
    pub fn new(shards: u32) -> Dictionary {
        Dictionary::with_ledger(shards, &Ledger::unlimited())
    }

    /// Creates a dictionary that is counted in `ledger` and bounded by it.
    pub fn with_ledger(shards: u32, ledger: &Ledger) -> Dictionary {
        let series_max = kept_max(shards, ledger);
        let numbers = || {
            let reservation = ledger.charge(Share::Caches, 0);
            let (ids, table) = (Vec::new(), Table::default());
            Mutex::new(Numbers { generation: 1, ids, table, next: 0, reservation, series_max, misses: 0 })
        };
        Dictionary { shards: (0..shards).map(|_| numbers()).collect() }
    }

    /// Returns how many series have a number.
    pub fn series(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().ids.len()).sum()
    }

    /// Locks a shard's numbers. If they have been exhausted for long, resets them and starts a new generation.
    pub(super) fn shard(&self, shard: Shard) -> Option<MutexGuard<'_, Numbers>> {
        let mut numbers = self.shards.get(usize::from(shard.0))?.lock();
        if numbers.misses > MISSES_PER_ENTRY * numbers.ids.len() as u64 {
            numbers.misses = 0;
            numbers.ids.clear();
            numbers.table = Table::default();
            numbers.generation += 1;
        }
        Some(numbers)
    }
}

#[expect(clippy::indexing_slicing, reason = "the table holds only indexes into `ids`")]
impl Numbers {
    #[inline]
    pub fn get(&self, id: SeriesId) -> Option<u32> {
        self.table.find(id, |number| self.ids[number])
    }

    /// Replaces the contents of `numbers` with the result of [`Numbers::get`] for each id.
    pub fn locate(&mut self, ids: impl Iterator<Item = SeriesId> + Clone, numbers: &mut Vec<Option<u32>>) {
        numbers.clear();
        self.table.locate(ids, &mut self.next, |number| self.ids[number], numbers);
    }

    /// Assigns the next number to a series that has none. Returns `None` if the numbers below `limit` are exhausted.
    pub fn give(&mut self, id: SeriesId, limit: u32) -> Option<u32> {
        let number = self.ids.len() as u32;
        if number >= self.series_max.min(limit) {
            self.misses += 1;
            return None;
        }
        self.ids.push(id);
        self.table.insert(id, number, |number| self.ids[number]);
        self.reservation.set((self.ids.capacity() * size_of::<SeriesId>() + self.table.bytes()) as u64);
        Some(number)
    }
}

/// A receiver's copy of one sender's [`Dictionary`]. It may be incomplete.
#[derive(Debug)]
pub struct Mirror {
    session: Session,
    shards: Vec<Mutex<Reflected>>,
    /// Definitions from this number on are valid but not kept, because the sender has more memory than this node.
    kept_max: u32,
}

#[derive(Debug)]
struct Reflected {
    generation: u32,
    /// Series ids, indexed by number. [`SeriesId`] 0 marks an undefined number: no series has that id, and a sender
    /// cannot define it.
    ids: Vec<SeriesId>,
    /// The size of `ids`.
    reservation: Reservation,
}

impl Mirror {
    pub fn new(session: Session, shards: u32, ledger: &Ledger) -> Mirror {
        let empty =
            |_| Reflected { generation: 0, ids: Vec::new(), reservation: ledger.charge(Share::Caches, 0) };
        Mirror {
            session,
            shards: (0..shards).map(empty).map(Mutex::new).collect(),
            kept_max: kept_max(shards, ledger),
        }
    }

    pub fn session(&self) -> Session {
        self.session
    }

    /// Returns the numbers for decoding a section. For an earlier session or generation, the result resolves nothing
    /// and ignores definitions.
    pub(super) fn of(&self, session: Session, shard: Shard, generation: u32) -> Reflection<'_> {
        plant!(KeepOldNumbers, let session = self.session);
        let usable = generation > 0 && session == self.session;
        let numbers = self.shards.get(usize::from(shard.0)).filter(|_| usable).and_then(|shard| {
            let mut numbers = shard.lock();
            if generation > numbers.generation {
                numbers.ids.clear();
                numbers.generation = generation;
            }
            (generation == numbers.generation).then_some(numbers)
        });
        Reflection { numbers, kept_max: self.kept_max }
    }
}

/// One shard of a [`Mirror`], locked while a section is decoded.
pub(super) struct Reflection<'a> {
    numbers: Option<MutexGuard<'a, Reflected>>,
    kept_max: u32,
}

impl rows::Dictionary for Reflection<'_> {
    #[inline]
    fn resolve(&mut self, number: u32) -> Option<SeriesId> {
        let id = *self.numbers.as_ref()?.ids.get(number as usize)?;
        (id != SeriesId(0)).then_some(id)
    }

    fn define(&mut self, number: u32, id: SeriesId) -> bool {
        if id == SeriesId(0) {
            return false;
        }
        if let Some(numbers) = self.numbers.as_mut().filter(|_| number < self.kept_max) {
            let at = number as usize;
            if numbers.ids.len() <= at {
                numbers.ids.resize(at + 1, SeriesId(0));
                let bytes = numbers.ids.capacity() * size_of::<SeriesId>();
                numbers.reservation.set(bytes as u64);
            }
            if let Some(known) = numbers.ids.get_mut(at) {
                *known = id;
            }
        }
        true
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing)]
mod tests {
    use super::*;
    use crate::rows::Dictionary as _;

    #[test]
    fn full_dictionary_keeps_its_numbers_until_many_rows_have_missed() {
        let dictionary = Dictionary::new(4);
        let mirror = Mirror::new(Session(5), 4, &Ledger::unlimited());
        let shard = Shard(3);
        for i in 1..=64u128 {
            let mut numbers = dictionary.shard(shard).unwrap();
            assert_eq!((numbers.get(SeriesId(i)), numbers.generation), (None, 1));
            let number = numbers.give(SeriesId(i), 64).unwrap();
            assert!(mirror.of(Session(5), shard, 1).define(number, SeriesId(i)));
        }
        assert_eq!(mirror.of(Session(5), shard, 1).resolve(63), Some(SeriesId(64)));
        for _ in 0..=64 * MISSES_PER_ENTRY {
            let mut numbers = dictionary.shard(shard).unwrap();
            assert_eq!((numbers.give(SeriesId(65), 64), numbers.get(SeriesId(1))), (None, Some(0)));
        }
        let mut numbers = dictionary.shard(shard).unwrap();
        assert_eq!((numbers.generation, numbers.give(SeriesId(65), 64)), (2, Some(0)));
        assert!(mirror.of(Session(5), shard, 2).define(0, SeriesId(65)));
        // A late section of the old generation resolves nothing and does not restore that generation.
        assert_eq!(mirror.of(Session(5), shard, 1).resolve(0), None);
        assert!(mirror.of(Session(5), shard, 1).define(1, SeriesId(9)));
        assert_eq!(mirror.of(Session(5), shard, 2).resolve(1), None);
        assert_eq!(mirror.of(Session(5), shard, 2).resolve(0), Some(SeriesId(65)));
        // Another session resolves nothing either.
        assert_eq!(mirror.of(Session(4), shard, 2).resolve(0), None);
    }

    #[test]
    fn a_small_node_keeps_only_the_numbers_that_fit() {
        let ledger = Ledger::new(16 << 20);
        let (dictionary, mirror) = (Dictionary::with_ledger(1, &ledger), Mirror::new(Session(1), 1, &ledger));
        for number in 0..200_000 {
            let id = SeriesId((u128::from(number) + 1) * 0x9e37_79b9_7f4a_7c15);
            dictionary.shard(Shard(0)).unwrap().give(id, u32::MAX);
            assert!(mirror.of(Session(1), Shard(0), 1).define(number, id));
        }
        let resolves = |number| mirror.of(Session(1), Shard(0), 1).resolve(number).is_some();
        assert!(resolves(10_000) && !resolves(199_999));
        assert!((1 << 20..ledger.limit(Share::Caches)).contains(&ledger.used(Share::Caches)));
    }

    #[test]
    fn a_later_start_is_a_later_session() {
        assert!(Session::new(2, 0) > Session::new(1, u32::MAX));
    }
}
