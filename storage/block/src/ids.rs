//! Finds the series of a block by their ids.
//!
//! A file stores no ids, and deriving them reads all labels. So a sorted list of *fingerprints*, the low 32 bits of the
//! ids, is built on first use and kept in the page cache. Callers must check the id of each match.

use super::reader::Reader;
use crate::Result;
use bytes::Bytes;
use model::{SeriesId, SeriesKey};

/// Number of series in one list. Its 2 MiB fit the cache, however large the block is.
const LIST_SERIES: u32 = 1 << 18;

/// A fingerprint above a series number, so that entries sort by fingerprint.
type Entry = [u8; 8];

pub fn fingerprint(id: SeriesId) -> u32 {
    id.0 as u32
}

fn split(entry: &Entry) -> (u32, u32) {
    let entry = u64::from_le_bytes(*entry);
    ((entry >> 32) as u32, entry as u32)
}

impl Reader {
    /// Returns the ascending numbers of the series that have one of `fingerprints`.
    pub fn find(&self, key: SeriesKey, fingerprints: &[u32]) -> Result<Vec<u32>> {
        let mut numbers = Vec::new();
        for list in self.id_lists(key) {
            let list = list?;
            let (entries, _) = list.as_chunks();
            for &wanted in fingerprints {
                let (_, rest) = entries.split_at(entries.partition_point(|entry| split(entry).0 < wanted));
                let matches = rest.iter().map(split).take_while(|(found, _)| *found == wanted);
                numbers.extend(matches.map(|(_, number)| number));
            }
        }
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers)
    }

    /// Returns the fingerprints of all series, in ascending order.
    pub fn fingerprints(&self, key: SeriesKey) -> Result<Vec<u32>> {
        let mut all = Vec::new();
        for list in self.id_lists(key) {
            all.extend(list?.as_chunks().0.iter().map(|entry| split(entry).0));
        }
        all.sort();
        Ok(all)
    }

    fn id_lists(&self, key: SeriesKey) -> impl Iterator<Item = Result<Bytes>> {
        (0..self.series_count()).step_by(LIST_SERIES as usize).map(move |first| self.id_list(key, first))
    }

    fn id_list(&self, key: SeriesKey, first: u32) -> Result<Bytes> {
        // No pages have this range.
        let place = first as usize..usize::MAX;
        if let Some(list) = self.files.cached(self.pages, &place) {
            return Ok(list);
        }

        let mut cursor = self.cursor();
        let mut labels = Vec::new();
        let mut entries = Vec::new();
        for number in (first..self.series_count()).take(LIST_SERIES as usize) {
            labels.clear();
            cursor.bytes(number, &mut labels)?;
            entries.push(u64::from(fingerprint(key.id(&labels))) << 32 | u64::from(number));
        }
        entries.sort_unstable();

        let list = Bytes::from_iter(entries.into_iter().flat_map(u64::to_le_bytes));
        self.files.keep(self.pages, place, &list);
        Ok(list)
    }
}
