//! Tombstones of a block. Deleted samples stay in the file until the block is rewritten, and reads filter them out.
//!
//! The tombstones of recent deletions are *pending*, and only in memory. A stub also *stores* tombstones in its file.

use super::reader::Reader;
use super::samples::SampleCursor;
use crate::Result;
use crate::postings::resolve;
use model::{Deletion, Samples, TimeRange};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The deletions that have not been applied to a block's file.
#[derive(Default)]
pub(super) struct Tombstones {
    deletions: Arc<[Arc<Deletion>]>,
    /// Deleted time ranges by series number, resolved on first use.
    series: OnceLock<BTreeMap<u32, Vec<TimeRange>>>,
}

impl Reader {
    /// Returns a new reader for the same file with exactly these deletions. Queries on the old reader are unaffected.
    pub fn with_deletions(&self, deletions: Arc<[Arc<Deletion>]>) -> Reader {
        Reader {
            meta: self.meta.clone(),
            footer: self.footer.clone(),
            checksums: self.checksums.clone(),
            files: self.files.clone(),
            number: self.files.number(),
            pages: self.pages,
            hidden: Tombstones { deletions, series: OnceLock::new() },
            detached: OnceLock::new(),
            failures: self.failures.clone(),
            fst_verified: self.fst_verified.clone(),
        }
    }

    /// Returns the deletions made since the block was written that may affect it, in order.
    pub fn deletions(&self) -> &Arc<[Arc<Deletion>]> {
        &self.hidden.deletions
    }

    /// Returns whether the block has pending deletions or stored tombstones, without reading the file.
    #[inline]
    pub fn may_have_deleted(&self) -> bool {
        !self.hidden.deletions.is_empty() || self.stored_deletions().is_some()
    }

    /// Returns whether a pending deletion overlaps the block's time span and adds a tombstone to any of its series.
    pub fn hides_any(&self) -> Result<bool> {
        Ok(!self.pending_tombstones()?.is_empty())
    }

    pub(super) fn pending_tombstones(&self) -> Result<&BTreeMap<u32, Vec<TimeRange>>> {
        if let Some(known) = self.hidden.series.get() {
            return Ok(known);
        }
        let mut found: BTreeMap<u32, Vec<TimeRange>> = BTreeMap::new();
        for deletion in self.hidden.deletions.iter().filter(|one| one.overlaps(&self.meta.span)) {
            let mut ranges = deletion.rows();
            ranges.retain(|range| range.overlaps(&self.meta.span));
            for selector in deletion.selectors.iter().filter(|_| !ranges.is_empty()) {
                for series in resolve(self, selector)? {
                    found.entry(series).or_default().extend(&ranges);
                }
            }
        }

        // An expiry recurs, and would otherwise cause a rewrite of the stub each time.
        let mut known = Vec::new();
        for (series, ranges) in found.iter().filter(|_| self.stored_deletions().is_some()) {
            let stored = self.stored_tombstones(*series)?;
            let is_stored = |range: &TimeRange| {
                stored.iter().any(|one| one.hull(range.intersection(self.meta.span)) == *one)
            };
            if ranges.iter().all(is_stored) {
                known.push(*series);
            }
        }
        found.retain(|series, _| known.binary_search(series).is_err());
        Ok(self.hidden.series.get_or_init(|| found))
    }

    /// Returns the deleted time ranges of a series.
    #[inline]
    pub(super) fn hidden_ranges(&self, series: u32) -> Result<Cow<'_, [TimeRange]>> {
        let pending = match self.hidden.deletions.is_empty() {
            true => &[],
            false => self.pending_tombstones()?.get(&series).map_or(&[][..], Vec::as_slice),
        };
        match self.stored_deletions() {
            None => Ok(Cow::Borrowed(pending)),
            Some(_) => Ok(Cow::Owned([&self.stored_tombstones(series)?, pending].concat())),
        }
    }

    /// Returns whether a pending deletion may hide samples in `range`, without reading the file.
    pub(super) fn may_hide(&self, range: TimeRange) -> bool {
        let is_known = self.hidden.series.get().is_some_and(BTreeMap::is_empty);
        !is_known && self.hidden.deletions.iter().any(|deletion| deletion.overlaps(&range))
    }

    /// Returns whether any series has a pending or a stored tombstone.
    pub(super) fn hides_samples(&self) -> Result<bool> {
        Ok(self.stored_deletions().is_some() || !self.hidden.deletions.is_empty() && self.hides_any()?)
    }

    /// Returns whether a series has samples that are not deleted.
    #[inline]
    pub(super) fn is_visible(&self, series: u32) -> Result<bool> {
        if self.hidden_ranges(series)?.is_empty() {
            return Ok(true);
        }
        let mut visible = vec![series];
        self.retain_visible(&mut visible)?;
        Ok(!visible.is_empty())
    }

    /// Removes the series whose samples are all deleted from `series`.
    pub fn retain_visible(&self, series: &mut Vec<u32>) -> Result<()> {
        if !self.hides_samples()? {
            return Ok(());
        }
        let (mut reading, mut visible) = (SampleCursor::default(), Vec::with_capacity(series.len()));
        let mut left = Samples::default();
        for &number in series.iter() {
            let hidden = self.hidden_ranges(number)?;
            let is_gone = if hidden.is_empty() {
                false
            } else if self.meta.cold.is_some() {
                self.visible_span(&reading.seek(self, number.into())?, &hidden)?.is_none()
            } else {
                let span = reading.span(self, number)?;
                let is_covered = hidden.iter().any(|range| range.min <= span.min && span.max <= range.max);
                if !is_covered && hidden.len() > 1 {
                    left.clear();
                    for slice in reading.slices(self, number)? {
                        if left.is_empty() {
                            reading.read(self, number, slice, &mut left)?;
                        }
                    }
                }
                is_covered || (hidden.len() > 1 && left.is_empty())
            };
            if !is_gone {
                visible.push(number);
            }
        }
        *series = visible;
        Ok(())
    }
}
