//! The metadata of metric families. It is kept in memory, and logged again before old WAL segments are deleted.
//!
//! Invariant: a change is logged under the lock, so the WAL has the changes in the order in which they were applied.

use super::Engine;
use super::limits::budget::Budget;
use crate::wal::{self, Wal};
use disk::log::Log;
use model::{Error, Metadata, Reservation, Share, namespace};
use parking_lot::Mutex;
use resources::fair;
use std::collections::{BTreeMap, BTreeSet};

/// Number of rounds of expiry without a description, after which a family is idle.
const IDLE_ROUNDS: u8 = 3;

/// A value, and the number of rounds of expiry since it was last sent.
struct Aged<T> {
    value: T,
    rounds: u8,
}

impl<T> Aged<T> {
    fn new(value: T) -> Aged<T> {
        Aged { value, rounds: 0 }
    }
}

pub(super) struct MetadataStore {
    families: Mutex<BTreeMap<String, Aged<Metadata>>>,
    /// The last family for which there was no room. It is locked after `families`.
    ignored: Mutex<Option<Aged<String>>>,
    families_max: usize,
    /// The size of `families`. It is locked after them.
    reservation: Mutex<Reservation>,
    bytes_max: u64,
}

/// Returns the memory of an entry. The nodes of the map are a little more than half full.
fn bytes(one: &Metadata) -> u64 {
    (2 * (size_of::<(String, Metadata)>() + one.family.len()) + one.help.len() + one.unit.len()) as u64
}

impl MetadataStore {
    pub fn new(families: BTreeMap<String, Metadata>, families_max: usize, budget: &Budget) -> MetadataStore {
        let reservation = Mutex::new(budget.ledger.charge(Share::Head, families.values().map(bytes).sum()));
        let bytes_max = budget.metadata_bytes_max() as u64;
        let families = Mutex::new(families.into_iter().map(|(name, one)| (name, Aged::new(one))).collect());
        MetadataStore { families, ignored: Mutex::default(), families_max, reservation, bytes_max }
    }

    /// Returns the metadata of `family`, or of all families.
    pub fn get(&self, family: Option<&str>) -> Vec<Metadata> {
        let known = self.families.lock();
        match family {
            Some(family) => known.get(family).map(|one| one.value.clone()).into_iter().collect(),
            None => known.values().map(|one| one.value.clone()).collect(),
        }
    }

    pub fn families(&self, wanted: impl Fn(&str) -> bool) -> BTreeSet<String> {
        self.families.lock().keys().filter(|family| wanted(family)).cloned().collect()
    }

    /// Stores and logs the entries that changed. Entries that would exceed a limit, or their namespace's share of it, are
    /// ignored.
    pub fn update(
        &self,
        wal: &Wal,
        metadata: &[Metadata],
        is_shared: bool,
        is_admitted: bool,
    ) -> Result<(), Error> {
        let mut known = self.families.lock();
        let mut changed = Vec::new();
        for one in metadata {
            match known.get_mut(&one.family) {
                Some(known) if known.value == *one => known.rounds = 0,
                _ => changed.push(one),
            }
        }
        if changed.is_empty() {
            return Ok(());
        }
        let log = wal.admit(is_admitted)?;
        let mut reservation = self.reservation.lock();
        // The families and bytes of each namespace are counted only when a limit is near.
        let mut used = BTreeMap::<&str, [u64; 2]>::new();
        changed.retain(|&m| {
            let name = namespace::unqualify(&m.family).0;
            let count = || {
                let own = known
                    .values()
                    .map(|one| &one.value)
                    .filter(|one| namespace::unqualify(&one.family).0 == name);
                own.fold([0, 0], |[count, total], one| [count + 1, total + bytes(one)])
            };
            let mut own =
                |kind: usize| if is_shared { used.entry(name).or_insert_with(count)[kind] } else { 0 };
            let before = known.get(&m.family).map(|one| bytes(&one.value));
            let total = reservation.bytes() + bytes(m) - before.unwrap_or(0);
            let fits = (before.is_some()
                || fair::admits(known.len() as u64 + 1, self.families_max as u64, || own(0)))
                && (total <= reservation.bytes() || fair::admits(total, self.bytes_max, || own(1)));
            if fits {
                used.entry(name).and_modify(|own| *own = [own[0] + 1, own[1] + bytes(m)]);
                reservation.set(total);
                known.insert(m.family.clone(), Aged::new(m.clone()));
            } else {
                *self.ignored.lock() = Some(Aged::new(m.family.clone()));
            }
            fits
        });
        let mut record = Vec::new();
        wal::encode_metadata(changed.into_iter(), &mut record);
        Ok(wal.append(&log, &record)?)
    }

    /// Removes `families`, and then logs that.
    pub fn remove(&self, wal: &Wal, log: &Log, families: &BTreeSet<String>) -> crate::Result<()> {
        let mut record = Vec::new();
        wal::encode_metadata_removal(families, &mut record);
        let mut known = self.families.lock();
        known.retain(|family, _| !families.contains(family));
        self.reservation.lock().set(known.values().map(|one| bytes(&one.value)).sum());
        *self.ignored.lock() = None;
        wal.append(log, &record)
    }

    /// Calls `append` with one record of all metadata, unless there is none.
    pub fn log_all(&self, append: impl FnOnce(&[u8]) -> crate::Result<()>) -> crate::Result<()> {
        let (known, mut record) = (self.families.lock(), Vec::new());
        if known.is_empty() {
            return Ok(());
        }
        wal::encode_metadata(known.values().map(|one| &one.value), &mut record);
        append(&record)
    }
}

impl Engine {
    /// Ends a round of expiry, and returns the families that no sender has described for several rounds.
    pub fn age_metadata(&self) -> Vec<String> {
        let mut known = self.metadata.families.lock();
        for one in known.values_mut() {
            one.rounds = one.rounds.saturating_add(1);
        }
        let mut ignored = self.metadata.ignored.lock();
        *ignored = ignored.take().filter(|last| last.rounds == 0).map(|last| Aged { rounds: 1, ..last });
        known.iter().filter(|(_, one)| one.rounds >= IDLE_ROUNDS).map(|(name, _)| name.clone()).collect()
    }

    /// Removes those of `families` that are still idle, and returns their number.
    pub fn expire_metadata(&self, mut families: BTreeSet<String>) -> Result<usize, Error> {
        let known = self.metadata.families.lock();
        families.retain(|name| known.get(name).is_some_and(|one| one.rounds >= IDLE_ROUNDS));
        drop(known);
        if !families.is_empty() {
            self.metadata.remove(&self.wal, &*self.wal.admit(false)?, &families)?;
        }
        Ok(families.len())
    }

    /// Returns a family whose metadata has found no room in this round of expiry or the last.
    pub fn ignored_metadata(&self) -> Option<String> {
        self.metadata.ignored.lock().as_ref().map(|last| last.value.clone())
    }
}
