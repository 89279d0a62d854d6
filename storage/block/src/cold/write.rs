//! Writes a stub, from a block that equals an object or from an earlier stub. It lists the deletions of its source.

use super::tables::put_row;
use super::{Cold, Fault, Object, Remote};
use crate::codec::CHUNK_MAX;
use crate::format::{Footer, MAGIC, PAGE, STUB_VERSION, Section, is_page_intact};
use crate::output::Output;
use crate::samples::{LoadedPages, SampleCursor, Table};
use crate::windows::{self, WindowDigests};
use crate::{Header, Reader, Result, Staged, column};
use disk::Vfs;
use foldhash::HashMap;
use model::time::union;
use model::{Samples, SeriesKey, TimeRange};
use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// The file of a new stub.
pub struct Target<'a> {
    pub vfs: &'a dyn Vfs,
    pub folder: PathBuf,
    pub id: u128,
    pub key: SeriesKey,
    /// See [`crate::Builder::keep_free`].
    pub free_min: u64,
}

impl Reader {
    /// Writes a stub of `object`, if each of its pages equals that of this block. Makes one request, for the object's
    /// checksums. Also returns `None` once `go_on` returns `false`.
    pub fn stage_stub<'a>(
        &self,
        object: Object,
        target: Target<'a>,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Staged<'a>>> {
        assert!(self.footer.remote.is_none(), "BUG: a stub has no values to compare");
        if (object.shard, object.bytes) != (self.meta.shard, self.meta.bytes) {
            return Ok(None);
        }

        let body_len = self.footer.body_len();
        let tail = self.files.bucket.read_one(object, body_len as u64..object.bytes)?;
        let corrupt = || self.files.bucket.fail(object, body_len as u64, Fault::Corrupt(body_len as u64));
        let theirs = Footer::decode_end(&tail, object.bytes as usize).map_err(|_| corrupt())?;
        if (theirs.ends, theirs.digest) != (self.footer.ends, self.footer.digest) {
            return Ok(None);
        }
        if crc32fast::hash(&tail[..tail.len() - theirs.len()]) != theirs.checksums {
            return Err(corrupt());
        }
        self.files.bucket.succeed(object, body_len as u64);

        for at in (0..body_len).step_by(PAGE) {
            let page = self.checked(at..body_len.min(at + PAGE), false)?;
            if !go_on() || !is_page_intact(&tail, &page, theirs.header.id, at) {
                return Ok(None);
            }
        }

        let remote = Remote {
            cold: Cold { object, deleted_bytes: 0 },
            block_id: theirs.header.id,
            ends: std::array::from_fn(|section| theirs.ends[section]),
            body_len: body_len as u64,
            deleted: None,
        };
        let checksums = &tail[..remote.checksums_len()];
        self.write_stub(remote, checksums, target).map(Some)
    }

    /// Writes a copy of this stub that also lists its pending deletions. Reads the samples that they delete.
    pub fn restage_stub<'a>(&self, target: Target<'a>) -> Result<Staged<'a>> {
        let remote = self.remote().clone();
        let mut loaded = LoadedPages::uncached();
        let checksums = self.part(&mut loaded, Section::Values, 0..remote.checksums_len())?;
        self.write_stub(remote, checksums, target)
    }

    fn write_stub<'a>(&self, mut remote: Remote, checksums: &[u8], target: Target<'a>) -> Result<Staged<'a>> {
        let deleted = self.digests_of_deleted(target.key)?;
        let header = Header { id: target.id, ..self.footer.header };
        let path = target.folder.join(header.file_name());
        let mut output = Output::new(target.vfs, path.with_extension("tmp"), header.id);
        output.keep_free(target.free_min);
        output.put(&[&MAGIC[..], &STUB_VERSION.to_le_bytes(), &[0; 4]].concat())?;

        let mut ends = [0; 9];
        for section in Section::ALL {
            match section {
                Section::Values => {
                    output.put(checksums)?;
                    self.write_tombstones(&mut remote, &mut output)?;
                }
                Section::Extras if self.footer.remote.is_none() => self.write_histogram_times(&mut output)?,
                _ => self.copy(self.footer.section(section), &mut output)?,
            }
            ends[section as usize] = output.len();
        }

        let mut tail = output.end_pages()?;
        tail.extend(windows::subtract(self.windows(), &deleted));
        let checksums = crc32fast::hash(&tail);
        let footer = Footer {
            version: STUB_VERSION,
            ends,
            header,
            checksums,
            digest: self.footer.digest.map(|digest| digest - deleted.total()),
            remote: Some(remote),
            ..self.footer.clone()
        };
        tail.extend(footer.encode());
        let meta = footer.meta(&path, output.len() as usize + tail.len());
        Ok(Staged { file: output.finish(&tail)?, meta })
    }

    /// Returns the digests of the samples that only pending deletions hide. Without them, each comparison of replicas would
    /// read the whole object.
    fn digests_of_deleted(&self, key: SeriesKey) -> Result<WindowDigests> {
        let before = self.with_deletions(Arc::default());
        let mut digests = WindowDigests::new(self.footer.window_ms);
        let mut cursor = SampleCursor::default();
        let mut samples = Samples::default();

        for (&series, ranges) in self.pending_tombstones()? {
            let id = key.id(self.labels(series)?.as_bytes());
            let ranges = union(ranges.iter().copied());
            for slice in cursor.slices(&before, series)? {
                for range in ranges.iter().filter(|range| range.overlaps(&slice)) {
                    samples.clear();
                    cursor.read(&before, series, range.intersection(slice), &mut samples)?;
                    digests.add(id, &samples);
                }
            }
        }
        Ok(digests)
    }

    /// Appends a verified range of this file.
    fn copy(&self, range: Range<usize>, output: &mut Output<'_>) -> Result<()> {
        for at in (range.start - range.start % PAGE..range.end).step_by(PAGE) {
            let page = self.checked(at..self.footer.body_len().min(at + PAGE), false)?;
            output.put(&page[range.start.saturating_sub(at)..page.len().min(range.end - at)])?;
        }
        Ok(())
    }

    /// Appends the stored and the pending tombstones, and records their totals in `remote`.
    fn write_tombstones(&self, remote: &mut Remote, output: &mut Output<'_>) -> Result<()> {
        let mut by_series: BTreeMap<u32, Vec<TimeRange>> = self.pending_tombstones()?.clone();
        for (series, range) in self.all_stored_tombstones()? {
            by_series.entry(series).or_default().push(range);
        }

        let length = |range: TimeRange| range.max.0.abs_diff(range.min.0) as f64 + 1.0;
        let mut cursor = SampleCursor::default();
        let mut rows = Vec::new();
        let mut deleted_bytes = 0.0;
        for (series, ranges) in by_series {
            let offsets = cursor.seek(self, series.into())?;
            let span = cursor.span_at(self, &offsets)?;
            let bytes = offsets.values.len() + offsets.extras.map_or(0, |extras| extras.len());

            rows.clear();
            for range in union(ranges) {
                put_row([series.into(), range.min.0 as u64, range.max.0 as u64], &mut rows);
                remote.deleted = Some(remote.deleted.map_or(range, |deleted| deleted.hull(range)));
                if range.overlaps(&span) {
                    deleted_bytes += bytes as f64 * length(range.intersection(span)) / length(span);
                }
            }
            output.put(&rows)?;
        }
        remote.cold.deleted_bytes = deleted_bytes.ceil() as u64;
        Ok(())
    }

    /// Appends the timestamps of each series' histograms, and the table that leads to them.
    fn write_histogram_times(&self, output: &mut Output<'_>) -> Result<()> {
        let start = output.len();
        let base = self.meta.range.min.0;
        let key = SeriesKey::of_cluster(self.meta.id);
        let mut table = Table::default();
        let mut times = LoadedPages::uncached();
        let mut extras = LoadedPages::uncached();
        let mut columns = HashMap::default();
        let mut rows = Vec::new();

        for series in (0..self.series_count()).filter(|_| self.meta.histograms > 0) {
            let offsets = table.entry(self, series)?;
            let Some(place) = offsets.extras.clone() else { continue };
            let floats =
                offsets.column.map(|at| self.column(&mut times, at)).transpose()?.unwrap_or_default();
            let timestamps = self.extras(&mut extras, place.clone(), floats.chunks.len())?.histogram_times();
            let timestamps =
                timestamps.ok_or_else(|| self.malformed(Section::Extras, place.start, "histograms"))?;

            let mut column = column::Encoder::default();
            for chunk in timestamps.chunks(CHUNK_MAX) {
                column.push(chunk);
            }
            let Some(mut bytes) = column.directory(base) else { continue };
            bytes.append(&mut column.chunks);

            // Histograms that were scraped together share one column.
            let at = match columns.entry(key.id(&bytes)) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    let at = output.len() - start;
                    output.put(&bytes)?;
                    *new.insert(at)
                }
            };
            put_row([place.start as u64, at], &mut rows);
        }

        put_row([rows.len() as u64 / 16], &mut rows);
        output.put(&rows)
    }
}
