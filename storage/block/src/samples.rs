//! Reads samples from a block, remembering the last pages used and the position in the series table.
//!
//! Adjacent series are adjacent in every section. A sequential reader therefore accesses the page cache only once per
//! few thousand series, and otherwise just compares offsets.

use super::column::{self, Column};
use super::format::{PAGE, Section};
use super::reader::Reader;
use super::series::{Entries, GROUP, Offsets};
use super::slices::{FLOAT_BYTES, Slices};
use crate::Result;
use crate::catalog::{SECTOR, Sectors};
use crate::codec::{floats, ints};
use bytes::Bytes;
use model::{Input, Samples, TimeRange};
use std::ops::Range;

/// Maximum size of the extras that a cursor keeps after it has passed them. Extras are loaded for a whole series.
const KEPT_BYTES_MAX: usize = 512 << 10;

/// The verified pages most recently used for one section.
#[derive(Default)]
pub(super) struct LoadedPages {
    /// File offset of `bytes`.
    pub at: usize,
    pub bytes: Bytes,
    pub access: Access,
}

/// The way in which missing bytes are loaded.
#[derive(Default)]
pub(super) enum Access {
    /// As whole pages, which enter the cache.
    #[default]
    Cached,
    /// As whole pages, which do not enter the cache.
    Uncached,
    /// As a few sectors, if possible.
    Sectors(Sectors),
}

/// A series of a block.
#[derive(Clone, Copy)]
pub struct Located<'a> {
    pub number: u32,
    pub(super) shortcut: Option<&'a Shortcut>,
}

impl From<u32> for Located<'_> {
    fn from(number: u32) -> Self {
        Located { number, shortcut: None }
    }
}

/// The facts from a catalog with which a series is read without the block's index, and without whole pages.
pub(super) struct Shortcut {
    pub offsets: Offsets,
    pub sectors: Sectors,
}

impl LoadedPages {
    pub fn uncached() -> LoadedPages {
        LoadedPages { access: Access::Uncached, ..LoadedPages::default() }
    }

    /// Returns the number of bytes that are loaded at once.
    pub fn unit(&self) -> usize {
        if matches!(self.access, Access::Sectors(_)) { SECTOR } else { PAGE }
    }

    /// Copies the pages of `other` if this is empty, because the sections of a small block share pages.
    pub fn or(&mut self, other: &LoadedPages) -> &mut LoadedPages {
        if self.bytes.is_empty() {
            self.at = other.at;
            self.bytes = other.bytes.clone();
        }
        self
    }

    /// Returns a shared slice for the file range `place`, which must be within these pages.
    pub fn shared(&self, place: Range<usize>) -> Bytes {
        if place.is_empty() {
            return Bytes::new();
        }
        self.bytes.slice(place.start - self.at..place.end - self.at)
    }
}

/// A cursor in the series table.
#[derive(Default)]
pub(super) struct Table {
    keeps_labels: bool,
    shapes: LoadedPages,
    pub groups: LoadedPages,
    series: LoadedPages,
    group: Range<usize>,
    pub entries: Entries,
    /// Series number of the next entry, or 0 if no group is loaded.
    next: u32,
    places: Offsets,
}

impl Table {
    /// Creates a cursor that also decodes the labels of the current series into `entries`.
    pub fn with_labels() -> Table {
        Table { keeps_labels: true, ..Table::default() }
    }

    /// Like [`Table::with_labels`], for one pass that bypasses the cache.
    pub fn uncached() -> Table {
        let pages = LoadedPages::uncached;
        Table { shapes: pages(), groups: pages(), series: pages(), ..Table::with_labels() }
    }

    /// Returns the sample offsets of a series. With ascending series numbers, no entry is decoded twice.
    pub fn entry(&mut self, reader: &Reader, series: u32) -> Result<&Offsets> {
        assert!(series < reader.series_count(), "BUG: series {series} of {}", reader.series_count());
        let malformed = || {
            reader.malformed(Section::Series, 0, &format!("the labels or sample offsets of series {series}"))
        };
        let group = series as usize / GROUP;
        let is_ahead = series + 1 >= self.next && (self.next as usize).div_ceil(GROUP) == group + 1;
        if !is_ahead {
            self.next = 0;
            self.group = reader.group(&mut self.groups, group)?;
            let bytes = reader.part(self.series.or(&self.groups), Section::Series, self.group.clone())?;
            self.entries.begin(bytes).ok_or_else(malformed)?;
            self.next = (group * GROUP) as u32;
        }
        if self.next <= series {
            let bytes = reader.part(&mut self.series, Section::Series, self.group.clone())?;
            let shapes = reader.whole(self.shapes.or(&self.groups), Section::Shapes)?;
            while self.next <= series {
                let Some(places) = self.entries.next(bytes, shapes, self.keeps_labels) else {
                    self.next = 0;
                    return Err(malformed());
                };
                self.places = places;
                self.next += 1;
            }
        }
        Ok(&self.places)
    }
}

/// Reads samples from blocks, and is fastest for adjacent series. Keeps a few pages of the current block in memory.
#[derive(Default)]
pub struct SampleCursor {
    /// [`Reader::number`] of the current block, or 0 for none.
    block: u64,
    table: Table,
    times: LoadedPages,
    values: LoadedPages,
    extras: LoadedPages,
    skips_objects: bool,
}

impl SampleCursor {
    /// Creates a cursor that makes no request. It returns each sample of a stub as a float of zero.
    pub fn without_objects() -> SampleCursor {
        SampleCursor { skips_objects: true, ..SampleCursor::default() }
    }

    /// Creates a cursor for [`SampleCursor::span_at`] that bypasses the cache.
    pub(super) fn uncached(block: &Reader) -> SampleCursor {
        let pages = LoadedPages::uncached;
        SampleCursor { block: block.number(), times: pages(), extras: pages(), ..SampleCursor::default() }
    }

    /// Moves to a series, and returns its offsets.
    #[inline]
    pub(super) fn seek(&mut self, block: &Reader, series: Located<'_>) -> Result<Offsets> {
        if self.block != block.number() {
            let skips_objects = self.skips_objects;
            *self = SampleCursor { block: block.number(), skips_objects, ..SampleCursor::default() };
        }

        if series.shortcut.is_some() != matches!(self.times.access, Access::Sectors(_)) {
            for loaded in [&mut self.times, &mut self.values, &mut self.extras] {
                loaded.access =
                    series.shortcut.map_or(Access::Cached, |one| Access::Sectors(one.sectors.clone()));
            }
        }
        match series.shortcut {
            Some(shortcut) => Ok(shortcut.offsets.clone()),
            None => self.table.entry(block, series.number).cloned(),
        }
    }

    /// Appends the samples of a series in `range`, in time order. On error, `out` is unchanged.
    pub fn read<'a>(
        &mut self,
        block: &Reader,
        series: impl Into<Located<'a>>,
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<()> {
        let series = series.into();
        let (floats, histograms) = (out.timestamps.len(), out.histograms.len());
        let starts = out.starts.len();
        let result = self.read_into(block, series, range, out).and_then(|()| {
            block
                .hidden_ranges(series.number)?
                .iter()
                .for_each(|hidden| out.cut_out(floats, histograms, *hidden));
            Ok(())
        });
        if range.max >= block.meta().span.max {
            self.release_extras();
        }
        if result.is_err() {
            out.timestamps.truncate(floats);
            out.values.truncate(floats);
            out.starts.truncate(starts);
            out.histograms.truncate(histograms);
        }
        result
    }

    fn read_into(
        &mut self,
        block: &Reader,
        series: Located<'_>,
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<()> {
        if !block.meta().span.overlaps(&range) {
            return Ok(());
        }
        let places = self.seek(block, series)?;
        if self.skips_objects && block.meta().cold.is_some() {
            out.timestamps.extend(block.stub_times(&places, range)?);
            out.values.resize(out.timestamps.len(), 0.0);
            if !out.starts.is_empty() {
                out.starts.resize(out.timestamps.len(), 0);
            }
            return Ok(());
        }

        let SampleCursor { table, times, values, extras: extras_pages, .. } = self;
        let index = &table.groups;
        let column = match places.column {
            Some(at) => Some((at, block.column(times.or(index), at)?)),
            None => None,
        };
        let chunk_count = column.as_ref().map_or(0, |(_, column)| column.chunks.len());
        let extras = match &places.extras {
            Some(place) => Some(block.extras(extras_pages.or(index), place.clone(), chunk_count)?),
            None => None,
        };
        if let Some((at, column)) = column {
            let starts = extras.as_ref().map_or(&[][..], |extras| &extras.starts);
            let floats = Floats { block, column_at: at, column, values_at: places.values.clone(), starts };
            floats.read(times, values.or(index), range, out)?;
        }
        if let (Some(extras), Some(place)) = (extras, &places.extras) {
            extras
                .read_histograms(range, &mut out.histograms)
                .ok_or_else(|| block.malformed(Section::Extras, place.start, "histograms"))?;
        }
        Ok(())
    }

    /// Records the decoded size of a series' chunks that overlap `range`, without decoding them.
    pub fn measure<'a>(
        &mut self,
        block: &Reader,
        series: impl Into<Located<'a>>,
        range: TimeRange,
        into: &mut Slices,
    ) -> Result<()> {
        let places = self.seek(block, series.into())?;
        let column =
            places.column.map(|at| block.column(&mut self.times, at)).transpose()?.unwrap_or_default();
        for chunk in &column.chunks[column.overlapping(range)] {
            into.add(chunk.first, chunk.count * FLOAT_BYTES);
        }
        if let Some(place) = &places.extras
            && !(self.skips_objects && block.meta().cold.is_some())
        {
            let extras = block.extras(&mut self.extras, place.clone(), column.chunks.len())?;
            extras.histogram_sizes(range).for_each(|(t, bytes)| into.add(t, bytes));
        }
        self.release_extras();
        Ok(())
    }

    /// Returns the slices of time in which a whole series can be read in bounded memory.
    pub fn slices(&mut self, block: &Reader, series: u32) -> Result<impl Iterator<Item = TimeRange> + use<>> {
        let mut slices = Slices::default();
        self.measure(block, series, TimeRange::ALL, &mut slices)?;
        Ok(slices.split(TimeRange::ALL))
    }

    fn release_extras(&mut self) {
        if self.extras.bytes.len() > KEPT_BYTES_MAX {
            self.extras.bytes = Bytes::new();
        }
    }

    /// Returns the range from the first to the last sample of a series. Needs no request.
    ///
    /// Deleted samples count until the block is rewritten. A stub may keep them for good, so it leaves them out.
    pub fn span<'a>(&mut self, block: &Reader, series: impl Into<Located<'a>>) -> Result<TimeRange> {
        let series = series.into();
        let places = self.seek(block, series)?;
        let deleted = block.stored_tombstones(series.number)?;
        if !deleted.is_empty()
            && let Some(span) = block.visible_span(&places, &deleted)?
        {
            return Ok(span);
        }
        self.span_at(block, &places)
    }

    /// Like [`SampleCursor::span`], for a series of the current block.
    pub(super) fn span_at(&mut self, block: &Reader, places: &Offsets) -> Result<TimeRange> {
        let column = places.column.map(|at| block.column(&mut self.times, at)).transpose()?;
        let chunk_count = column.as_ref().map_or(0, |column| column.chunks.len());
        let extras = match &places.extras {
            Some(_) if block.meta().cold.is_some() => match block.histogram_column(places)? {
                Some(at) => block.column_in(&mut self.extras, Section::Extras, at)?.span(),
                None => None,
            },
            Some(place) => block.extras(&mut self.extras, place.clone(), chunk_count)?.span(),
            None => None,
        };
        [column.and_then(|c| c.span()), extras]
            .into_iter()
            .flatten()
            .reduce(TimeRange::hull)
            .ok_or_else(|| block.malformed(Section::Series, 0, "a series without samples"))
    }
}

/// The encoded floats of one series.
struct Floats<'a> {
    block: &'a Reader,
    column_at: usize,
    column: Column,
    values_at: Range<usize>,
    /// Encoded start timestamps for each chunk; empty if there are none.
    starts: &'a [&'a [u8]],
}

impl Floats<'_> {
    fn read(
        self,
        times: &mut LoadedPages,
        values: &mut LoadedPages,
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<()> {
        let Floats { block, column_at, column, values_at, starts } = self;
        let bad_values = || block.malformed(Section::Values, values_at.start, "values");
        let count = column.chunks.len();
        // Read the chunk lengths (at most three bytes each), then only the chunks that overlap the range.
        let lengths = values_at.start..values_at.end.min(values_at.start + 3 * (count - 1));
        let mut input = Input(block.sample_part(values, Section::Values, lengths.clone())?);
        let (mut ends, mut end) = (Vec::new(), 0);
        for _ in 1..count {
            end += input.count(values_at.len()).ok_or_else(bad_values)?;
            ends.push(end);
        }
        let first = lengths.end - input.0.len();
        let all = Some(values_at.end - first).filter(|&all| all >= end).ok_or_else(bad_values)?;
        let start_of = |number: usize| match number {
            0 => 0,
            _ => ends.get(number - 1).copied().unwrap_or(all),
        };
        let wanted = column.overlapping(range);
        let part = start_of(wanted.start)..start_of(wanted.end);
        let values = block.sample_part(values, Section::Values, first + part.start..first + part.end)?;
        for (number, chunk) in column.chunks.iter().enumerate().take(wanted.end).skip(wanted.start) {
            let bytes = values
                .get(start_of(number) - part.start..start_of(number + 1) - part.start)
                .ok_or_else(bad_values)?;
            let from = out.timestamps.len();
            let start = column_at + column.directory + chunk.at;
            let times = block.part(times, Section::Times, start..start + chunk.len)?;
            column::decode_chunk(times, chunk, &mut out.timestamps)
                .ok_or_else(|| block.malformed(Section::Times, start, "timestamps"))?;
            let rest = floats::decode(bytes, chunk.count, &mut out.values).ok_or_else(bad_values)?;
            if !rest.is_empty() {
                return Err(bad_values());
            }
            if !starts.is_empty() || !out.starts.is_empty() {
                out.starts.resize(from + chunk.count, 0);
                if let (Some(bytes), Some(into)) = (starts.get(number), out.starts.get_mut(from..)) {
                    let rest = ints::decode(bytes, into);
                    rest.filter(|rest| rest.is_empty())
                        .ok_or_else(|| block.malformed(Section::Extras, 0, "start timestamps"))?;
                }
            }
            trim(out, from, range);
        }
        Ok(())
    }
}

/// Removes the floats at index `from` or later that are outside `range`.
fn trim(out: &mut Samples, from: usize, range: TimeRange) {
    let added = out.timestamps.get(from..).unwrap_or(&[]);
    if added.first().is_none_or(|&t| t >= range.min.0) && added.last().is_none_or(|&t| t <= range.max.0) {
        return;
    }
    let low = from + added.partition_point(|&t| t < range.min.0);
    let high = from + added.partition_point(|&t| t <= range.max.0);
    let high = high.max(low);
    out.timestamps.truncate(high);
    out.values.truncate(high);
    out.starts.truncate(high);
    out.timestamps.drain(from..low);
    out.values.drain(from..low);
    if !out.starts.is_empty() {
        out.starts.drain(from..low);
    }
}
