//! Series numbers for the hints of one node. Without them, ids are two thirds of a hint.
//!
//! A log defines each number once, and a start collects the definitions that are left. A hint has the sum of its ids,
//! so one whose definitions are lost is skipped, and is never delivered to other series.

use crate::rows::{Name, rename};
use model::{Ledger, Reservation, SeriesId, Share, Table};
use std::collections::BTreeMap;

/// The start of a hint with numbers. No shard has this number.
const MARK: [u8; 2] = [0xff; 2];
/// Estimated memory for a number.
const ENTRY_BYTES: u64 = 40;

pub(super) struct Numbers {
    /// The definitions of earlier processes.
    recovered: BTreeMap<u32, SeriesId>,
    /// The ids of the numbers from `first` on.
    ids: Vec<SeriesId>,
    first: u32,
    table: Table,
    memory: Reservation,
}

/// Returns the sum of the ids and the sections of a hint with numbers.
fn split(stored: &[u8]) -> Option<(u64, &[u8])> {
    let (sum, sections) = stored.strip_prefix(&MARK)?.split_first_chunk()?;
    Some((u64::from_le_bytes(*sum), sections))
}

impl Numbers {
    pub fn new(ledger: &Ledger) -> Numbers {
        Numbers {
            recovered: BTreeMap::new(),
            ids: Vec::new(),
            first: 0,
            table: Table::default(),
            memory: ledger.charge(Share::Caches, 0),
        }
    }

    pub fn memory(&self) -> u64 {
        self.memory.bytes()
    }

    fn update_memory(&mut self) {
        self.memory.set((self.recovered.len() + self.ids.len()) as u64 * ENTRY_BYTES);
    }

    /// Collects the definitions in a stored hint. Must precede the first [`Numbers::compress`].
    pub fn recover(&mut self, stored: &[u8]) {
        let Some((_, sections)) = split(stored) else { return };
        rename(sections, &mut Vec::new(), |name| {
            if let Name::Define(number, id) = name {
                self.recovered.insert(number, id);
                self.first = self.first.max(number.saturating_add(1));
            }
            Some(name)
        });
        self.update_memory();
    }

    /// Returns the stored form of `sections`, or `None` if they must be stored as they are.
    pub fn compress(&mut self, sections: &[u8], may_grow: bool) -> Option<Vec<u8>> {
        let mut sum = 0u64;
        let mut numbered = Vec::new();
        rename(sections, &mut numbered, |name| match name {
            Name::Id(id) => {
                sum = sum.wrapping_add(id.0 as u64);
                self.name(id, may_grow)
            }
            Name::Labels(_) => Some(name),
            _ => None,
        })?;
        self.update_memory();
        Some([&MARK[..], &sum.to_le_bytes(), &numbered].concat())
    }

    fn name(&mut self, id: SeriesId, may_grow: bool) -> Option<Name<'static>> {
        if let Some(slot) = self.table.find(id, |slot| self.ids[slot]) {
            return Some(Name::Ref(self.first + slot));
        }
        if !may_grow {
            return Some(Name::Id(id));
        }
        let slot = u32::try_from(self.ids.len()).ok()?;
        let number = self.first.checked_add(slot)?;
        self.ids.push(id);
        self.table.insert(id, slot, |slot| self.ids[slot]);
        Some(Name::Define(number, id))
    }

    fn id(&self, number: u32) -> Option<SeriesId> {
        match number.checked_sub(self.first) {
            Some(slot) => self.ids.get(slot as usize).copied(),
            None => self.recovered.get(&number).copied(),
        }
    }

    /// Returns the sections of a stored hint, or `None` if a definition is lost.
    pub fn expand(&self, stored: &[u8]) -> Option<Vec<u8>> {
        let Some((mut sum, numbered)) = split(stored) else { return Some(stored.to_vec()) };
        let mut sections = Vec::new();
        rename(numbered, &mut sections, |name| {
            let id = match name {
                Name::Ref(number) => self.id(number)?,
                Name::Id(id) | Name::Define(_, id) => id,
                Name::Labels(_) => return Some(name),
                Name::DefineLabels(..) => return None,
            };
            sum = sum.wrapping_sub(id.0 as u64);
            Some(Name::Id(id))
        })?;
        (sum == 0).then_some(sections)
    }
}
