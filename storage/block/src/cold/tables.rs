//! The data that a stub keeps in place of its values, so that lookups need no request.
//!
//! ```text
//! values := checksum: u32, for each page of the object | (series: u64 | min: i64 | max: i64) for each tombstone
//! extras := a column with the timestamps of each series' histograms | (extras: u64 | column: u64) for each | count: u64
//! ```
//!
//! Both tables ascend by their first field. They are searched in their pages, because they can have a row for each series.

use crate::column::{self, Chunk};
use crate::format::Section;
use crate::samples::LoadedPages;
use crate::series::Offsets;
use crate::{Reader, Result};
use model::TimeRange;
use std::ops::Range;

/// A table of rows with `N` numbers.
struct Table<'a, const N: usize> {
    stub: &'a Reader,
    section: Section,
    /// Place in the section.
    place: Range<usize>,
    loaded: LoadedPages,
}

impl<const N: usize> Table<'_, N> {
    fn len(&self) -> usize {
        self.place.len() / (8 * N)
    }

    fn row(&mut self, number: usize) -> Result<[u64; N]> {
        let at = self.place.start + 8 * N * number;
        let (fields, _) = self.stub.part(&mut self.loaded, self.section, at..at + 8 * N)?.as_chunks();
        Ok(std::array::from_fn(|field| u64::from_le_bytes(fields[field])))
    }

    /// Returns the rows whose first number is `key`.
    fn find(mut self, key: u64) -> Result<Vec<[u64; N]>> {
        let mut open = 0..self.len();
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            open = if self.row(middle)?[0] < key { middle + 1..open.end } else { open.start..middle };
        }

        let mut rows = Vec::new();
        for number in open.start..self.len() {
            match self.row(number)? {
                row if row[0] == key => rows.push(row),
                _ => break,
            }
        }
        Ok(rows)
    }
}

/// Appends a row of a table.
pub(super) fn put_row<const N: usize>(row: [u64; N], out: &mut Vec<u8>) {
    out.extend(row.into_iter().flat_map(u64::to_le_bytes));
}

fn range_of([_, min, max]: [u64; 3]) -> TimeRange {
    TimeRange::new(min as i64, max as i64)
}

impl Reader {
    /// Returns the range from the first to the last tombstone in the file. Only a stub has any.
    #[inline]
    pub(crate) fn stored_deletions(&self) -> Option<TimeRange> {
        self.footer.remote.as_ref()?.deleted
    }

    fn tombstone_table(&self) -> Table<'_, 3> {
        let place = self.remote().checksums_len()..self.footer.section(Section::Values).len();
        Table { stub: self, section: Section::Values, place, loaded: LoadedPages::default() }
    }

    /// Returns the deleted ranges of a series that the file lists. They neither overlap nor touch.
    pub(crate) fn stored_tombstones(&self, series: u32) -> Result<Vec<TimeRange>> {
        if self.stored_deletions().is_none() {
            return Ok(Vec::new());
        }
        Ok(self.tombstone_table().find(series.into())?.into_iter().map(range_of).collect())
    }

    /// Returns all tombstones that the file lists, each with the number of its series.
    pub(super) fn all_stored_tombstones(&self) -> Result<Vec<(u32, TimeRange)>> {
        if self.stored_deletions().is_none() {
            return Ok(Vec::new());
        }

        let mut table = self.tombstone_table();
        let mut all = Vec::new();
        for number in 0..table.len() {
            let row = table.row(number)?;
            if row[0] >= u64::from(self.series_count()) {
                return Err(self.malformed(
                    Section::Values,
                    0,
                    "a tombstone of a series that does not exist",
                ));
            }
            all.push((row[0] as u32, range_of(row)));
        }
        Ok(all)
    }

    /// Returns the place in a stub's section `extras` of the timestamps of a series' histograms, if it has any.
    pub(crate) fn histogram_column(&self, offsets: &Offsets) -> Result<Option<usize>> {
        let Some(extras) = &offsets.extras else { return Ok(None) };
        let section = Section::Extras;
        let malformed = || self.malformed(section, 0, "the table of histograms");

        let end = self.footer.section(section).len().checked_sub(8).ok_or_else(malformed)?;
        let mut last = Table { stub: self, section, place: end..end + 8, loaded: LoadedPages::default() };
        let [count] = last.row(0)?;
        let start = (count as usize).checked_mul(16).and_then(|len| end.checked_sub(len));

        let table =
            Table { stub: self, section, place: start.ok_or_else(malformed)?..end, loaded: last.loaded };
        Ok(table.find(extras.start as u64)?.first().map(|[_, column]| *column as usize))
    }

    /// Returns the place of each column of timestamps that a stub's series has.
    fn columns_of(&self, offsets: &Offsets) -> Result<impl Iterator<Item = (Section, usize)> + use<>> {
        let columns = [(Section::Times, offsets.column), (Section::Extras, self.histogram_column(offsets)?)];
        Ok(columns.into_iter().filter_map(|(section, at)| Some((section, at?))))
    }

    /// Decodes a chunk of the column whose chunks begin at `base`.
    fn times_of(
        &self,
        loaded: &mut LoadedPages,
        section: Section,
        base: usize,
        chunk: &Chunk,
    ) -> Result<Vec<i64>> {
        let start = base + chunk.at;
        let mut times = Vec::new();
        column::decode_chunk(self.part(loaded, section, start..start + chunk.len)?, chunk, &mut times)
            .ok_or_else(|| self.malformed(section, start, "timestamps"))?;
        Ok(times)
    }

    /// Returns the ascending timestamps in `range` of a stub's series, including deleted ones.
    pub(crate) fn stub_times(&self, offsets: &Offsets, range: TimeRange) -> Result<Vec<i64>> {
        let mut times = Vec::new();
        for (section, at) in self.columns_of(offsets)? {
            let mut loaded = LoadedPages::default();
            let column = self.column_in(&mut loaded, section, at)?;
            for chunk in &column.chunks[column.overlapping(range)] {
                times.extend(self.times_of(&mut loaded, section, at + column.directory, chunk)?);
            }
        }

        times.retain(|time| range.contains(*time));
        times.sort();
        Ok(times)
    }

    /// Returns the range from the first to the last sample of a stub's series that is not `hidden`.
    pub(crate) fn visible_span(&self, offsets: &Offsets, hidden: &[TimeRange]) -> Result<Option<TimeRange>> {
        let mut spans = Vec::new();
        for (section, at) in self.columns_of(offsets)? {
            spans.extend(self.visible_span_of_column(section, at, hidden)?);
        }
        Ok(spans.into_iter().reduce(TimeRange::hull))
    }

    fn visible_span_of_column(
        &self,
        section: Section,
        at: usize,
        hidden: &[TimeRange],
    ) -> Result<Option<TimeRange>> {
        let mut loaded = LoadedPages::default();
        let column = self.column_in(&mut loaded, section, at)?;
        let is_hidden =
            |first: i64, last: i64| hidden.iter().any(|one| one.contains(first) && one.contains(last));
        let chunks = column.chunks.iter().filter(|chunk| !is_hidden(chunk.first, chunk.last));

        let mut visible_in = |chunk: &Chunk| -> Result<Option<TimeRange>> {
            let mut times = self.times_of(&mut loaded, section, at + column.directory, chunk)?;
            times.retain(|time| !is_hidden(*time, *time));
            Ok(times.first().zip(times.last()).map(|(first, last)| TimeRange::new(*first, *last)))
        };
        let first = chunks.clone().find_map(|chunk| visible_in(chunk).transpose()).transpose()?;
        let last = chunks.rev().find_map(|chunk| visible_in(chunk).transpose()).transpose()?;
        Ok(first.zip(last).map(|(first, last)| first.hull(last)))
    }
}
