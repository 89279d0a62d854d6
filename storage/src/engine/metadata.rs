//! The metadata of metric families. It is kept in memory, and logged again before old WAL segments are deleted.
//!
//! Invariant: a change is logged under the lock, so the WAL has the changes in the order in which they were applied.

use super::budget::Budget;
use crate::wal::{self, Wal};
use disk::log::Log;
use model::{Error, Metadata, Reservation, Share, namespace};
use parking_lot::Mutex;
use resources::fair;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct MetadataStore {
    families: Mutex<BTreeMap<String, Metadata>>,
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
        MetadataStore { families: Mutex::new(families), families_max, reservation, bytes_max }
    }

    /// Returns the metadata of `family`, or of all families.
    pub fn get(&self, family: Option<&str>) -> Vec<Metadata> {
        let known = self.families.lock();
        match family {
            Some(family) => known.get(family).cloned().into_iter().collect(),
            None => known.values().cloned().collect(),
        }
    }

    pub fn families(&self, wanted: impl Fn(&str) -> bool) -> BTreeSet<String> {
        self.families.lock().keys().filter(|family| wanted(family)).cloned().collect()
    }

    /// Stores and logs the entries that changed. Entries that would exceed a limit, or their namespace's share of it, are
    /// ignored.
    pub fn update(&self, wal: &Wal, metadata: &[Metadata], is_shared: bool) -> Result<(), Error> {
        let mut known = self.families.lock();
        let mut changed: Vec<&Metadata> =
            metadata.iter().filter(|m| known.get(&m.family) != Some(*m)).collect();
        if changed.is_empty() {
            return Ok(());
        }
        let log = wal.admit()?;
        let mut reservation = self.reservation.lock();
        // The families and bytes of each namespace are counted only when a limit is near.
        let mut used = BTreeMap::<&str, [u64; 2]>::new();
        changed.retain(|&m| {
            let name = namespace::unqualify(&m.family).0;
            let count = || {
                let own = known.values().filter(|one| namespace::unqualify(&one.family).0 == name);
                own.fold([0, 0], |[count, total], one| [count + 1, total + bytes(one)])
            };
            let mut own =
                |kind: usize| if is_shared { used.entry(name).or_insert_with(count)[kind] } else { 0 };
            let before = known.get(&m.family).map(bytes);
            let total = reservation.bytes() + bytes(m) - before.unwrap_or(0);
            let fits = (before.is_some()
                || fair::admits(known.len() as u64 + 1, self.families_max as u64, || own(0)))
                && (total <= reservation.bytes() || fair::admits(total, self.bytes_max, || own(1)));
            if fits {
                used.entry(name).and_modify(|own| *own = [own[0] + 1, own[1] + bytes(m)]);
                reservation.set(total);
                known.insert(m.family.clone(), m.clone());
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
        self.reservation.lock().set(known.values().map(bytes).sum());
        wal.append(log, &record)
    }

    /// Calls `append` with one record of all metadata, unless there is none.
    pub fn log_all(&self, append: impl FnOnce(&[u8]) -> crate::Result<()>) -> crate::Result<()> {
        let (known, mut record) = (self.families.lock(), Vec::new());
        if known.is_empty() {
            return Ok(());
        }
        wal::encode_metadata(known.values(), &mut record);
        append(&record)
    }
}
