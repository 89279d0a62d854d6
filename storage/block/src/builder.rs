//! Writes a block.

use super::format::{FORMAT_VERSION, Footer, HEAD_LEN, MAGIC};
use super::output::{DeferredSection, Output, Synced};
use super::pending::Pending;
use super::series::{self, Offsets, Pair};
use super::windows::{self, WindowDigests};
use super::{Header, Meta, index, order, symbols};
use crate::{Error, Result};
use disk::Vfs;
use foldhash::{HashMap, HashMapExt};
use model::{Labels, Samples, SeriesId, SeriesKey, TimeRange, varint};
use std::collections::hash_map::Entry;
use std::path::{Path, PathBuf};

/// Peak memory per series, label of a series, and distinct label, while the index is encoded.
const SERIES_BYTES: usize = 256;
const PAIR_BYTES: usize = 24;
const LABEL_BYTES: usize = 256;
/// Number of copies of a label's text while the index is encoded, including the spare capacity of their buffers.
const TEXT_COPIES: usize = 6;

/// The labels of a series that is added to a block.
#[derive(Clone, Copy)]
pub enum SeriesLabels<'a> {
    Canonical(&'a Labels),
    /// Positions in a table of names and values. All series of the block must use the same table.
    Numbered {
        table: &'a [(&'a str, &'a str)],
        numbers: &'a [u32],
    },
}

impl<'a> From<&'a Labels> for SeriesLabels<'a> {
    fn from(labels: &'a Labels) -> SeriesLabels<'a> {
        SeriesLabels::Canonical(labels)
    }
}

/// Streams series into a block file. Sample data is written after each series; labels and offsets stay in memory.
pub struct Builder<'a> {
    header: Header,
    path: PathBuf,
    output: Output<'a>,
    times: DeferredSection<'a>,
    /// Offsets of the timestamp columns, by the hashes of their directory and their chunks. The columns of a long block
    /// are too large to keep in memory for comparison.
    columns: HashMap<[SeriesId; 2], usize>,
    extras: DeferredSection<'a>,
    symbols: HashMap<Box<str>, Symbol>,
    /// Labels and offsets of each series. Symbols are numbered in order of first appearance until `stage` sorts them.
    series: Vec<(Vec<Pair>, Offsets)>,
    /// Memory that encoding the index will take.
    index_bytes: usize,
    /// The symbols of each position in the table of [`SeriesLabels::Numbered`].
    numbered: Vec<Option<Pair>>,
    /// The previous series, in the form in which it was added.
    last: Option<Labels>,
    last_id: Option<SeriesId>,
    /// The samples of the previous series, if it has any.
    pending: Option<Pending>,
    span: TimeRange,
    samples: u64,
    histograms: u64,
    chunks: u64,
    window_ms: i64,
    windows: WindowDigests,
}

struct Symbol {
    number: u32,
    /// The label name under which the symbol was last used as a value. Each name adds a key to the index.
    name: Option<u32>,
}

/// A complete block under a temporary name. The file is deleted on drop.
pub struct Staged<'a> {
    pub(super) file: Synced<'a>,
    pub(super) meta: Meta,
}

impl Staged<'_> {
    /// Returns the path that [`Staged::publish`] gives the block.
    pub fn path(&self) -> &Path {
        &self.meta.path
    }

    /// Durably gives the block its name.
    pub fn publish(self) -> Result<Meta> {
        self.file.rename(&self.meta.path)?;
        Ok(self.meta)
    }
}

impl<'a> Builder<'a> {
    /// Starts an empty block in `dir` that stores a digest for each window of `window_ms` milliseconds.
    pub fn new(vfs: &'a dyn Vfs, dir: &Path, header: Header, window_ms: i64) -> Result<Builder<'a>> {
        let path = dir.join(header.file_name());
        let mut output = Output::new(vfs, path.with_extension("tmp"), header.id);
        output.put(&MAGIC)?;
        output.put(&FORMAT_VERSION.to_le_bytes())?;
        output.put(&[0; 4])?;
        Ok(Builder {
            header,
            output,
            times: DeferredSection::new(vfs, path.with_extension("times.tmp")),
            columns: HashMap::new(),
            extras: DeferredSection::new(vfs, path.with_extension("extras.tmp")),
            path,
            symbols: HashMap::new(),
            series: Vec::new(),
            index_bytes: 0,
            numbered: Vec::new(),
            last: None,
            last_id: None,
            pending: None,
            span: TimeRange::new(i64::MAX, i64::MIN),
            samples: 0,
            histograms: 0,
            chunks: 0,
            window_ms,
            windows: WindowDigests::new(window_ms),
        })
    }

    /// Makes a write fail as on a full disk if it would leave less than `bytes` free.
    pub fn keep_free(&mut self, bytes: u64) {
        self.output.keep_free(bytes);
        self.times.keep_free(bytes);
        self.extras.keep_free(bytes);
    }

    /// Adds samples of the next series in [`order`], or later samples of the previous series. `id` is the hash of the
    /// labels. Timestamps must be strictly ascending and within the header's range. A series without samples is skipped.
    pub fn add<'l>(
        &mut self,
        id: SeriesId,
        labels: impl Into<SeriesLabels<'l>>,
        samples: &Samples,
    ) -> Result<()> {
        let labels = labels.into();
        if self.advance(id, labels) {
            self.end_series()?;
        }
        let Samples { timestamps, histograms, .. } = samples;
        let first = timestamps.first().into_iter().chain(histograms.first().map(|h| &h.0)).min();
        let last = timestamps.last().into_iter().chain(histograms.last().map(|h| &h.0)).max();
        let (Some(&first), Some(&last)) = (first, last) else { return Ok(()) };
        let mut pending = match self.pending.take() {
            Some(pending) => pending,
            None => self.begin_series(labels)?,
        };
        let is_sorted = timestamps.is_sorted_by(|a, b| a < b) && pending.last.replace(last) < Some(first);
        assert!(is_sorted, "BUG: {id:?} has unsorted samples");
        assert!(histograms.is_sorted_by(|a, b| a.0 < b.0), "BUG: {id:?} has unsorted histograms");
        assert_eq!(timestamps.len(), samples.values.len(), "BUG: columns of different length");
        let range = self.header.range;
        assert!(
            range.contains(first) && range.contains(last),
            "BUG: samples outside of the block's {range:?}"
        );
        self.span = self.span.hull(TimeRange::new(first, last));
        pending.push(samples, range.min.0);
        self.pending = Some(pending);
        self.windows.add(id, samples);
        self.samples += (timestamps.len() + histograms.len()) as u64;
        self.histograms += histograms.len() as u64;
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.samples == 0
    }

    /// Returns the number of series before the current one.
    pub fn series_count(&self) -> usize {
        self.series.len()
    }

    /// Returns the size of the samples of the series before the current one.
    pub fn bytes(&self) -> u64 {
        self.output.len() + (self.times.len() + self.extras.len()) as u64
    }

    /// Like [`Builder::stage`], for a block of the level [`Header::FULL`].
    pub fn stage_full(mut self) -> Result<Staged<'a>> {
        self.header.level = Header::FULL;
        self.path.set_file_name(self.header.file_name());
        self.stage()
    }

    /// Estimates the peak memory needed to finish the block now, apart from a few MiB of buffers.
    pub fn memory(&self) -> usize {
        self.index_bytes + self.pending.as_ref().map_or(0, Pending::memory)
    }

    /// Makes a series the previous one. Returns whether it is another one.
    fn advance(&mut self, id: SeriesId, labels: SeriesLabels<'_>) -> bool {
        match labels {
            SeriesLabels::Numbered { .. } => self.last_id.replace(id) != Some(id),
            SeriesLabels::Canonical(labels) if self.last.as_ref() == Some(labels) => false,
            SeriesLabels::Canonical(labels) => {
                if let Some(last) = self.last.replace(labels.clone()) {
                    assert!(order(&last, labels).is_lt(), "BUG: {labels} was added to a block after {last}");
                }
                true
            }
        }
    }

    fn intern_label(&mut self, (name, value): (&str, &str)) -> Result<Pair> {
        let number = self.intern(name, None)?;
        Ok((number, self.intern(value, Some((number, name.len())))?))
    }

    fn begin_series(&mut self, labels: SeriesLabels<'_>) -> Result<Pending> {
        if self.series.len() >= u32::MAX as usize {
            return Err(too_large("series of one block", self.series.len() as u64));
        }
        let mut pending = Pending::default();
        match labels {
            SeriesLabels::Canonical(labels) => {
                pending.labels =
                    labels.iter().map(|label| self.intern_label(label)).collect::<Result<_>>()?;
            }
            SeriesLabels::Numbered { table, numbers } => {
                self.numbered.resize(table.len(), None);
                pending.labels.reserve_exact(numbers.len());
                for at in numbers.iter().map(|&number| number as usize) {
                    let pair = self.numbered[at].map_or_else(|| self.intern_label(table[at]), Ok)?;
                    pending.labels.push(*self.numbered[at].insert(pair));
                }
            }
        }
        self.index_bytes += SERIES_BYTES + PAIR_BYTES * pending.labels.len();
        Ok(pending)
    }

    /// Writes the pending series, if there is one.
    fn end_series(&mut self) -> Result<()> {
        let Some(mut pending) = self.pending.take() else { return Ok(()) };
        let (base, mut places) = (self.header.range.min.0, Offsets::default());
        pending.end(base);
        if let Some(directory) = pending.column.directory(base) {
            let (key, parts) =
                (SeriesKey::of_cluster(self.header.id), [&directory[..], &pending.column.chunks]);
            places.column = Some(match self.columns.entry(parts.map(|part| key.id(part))) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => *new.insert(self.times.put(&parts)?.start),
            });
            let at = self.output.len() as usize - HEAD_LEN;
            self.output.put(&pending.lengths)?;
            self.output.put(&pending.values)?;
            places.values = at..self.output.len() as usize - HEAD_LEN;
        }
        places.extras = pending.extras.finish(|parts| self.extras.put(parts)).transpose()?;
        self.chunks += pending.chunks;
        self.series.push((pending.labels, places));
        Ok(())
    }

    /// Returns the symbol number of a label name, or of a value together with the number and length of its name.
    fn intern(&mut self, text: &str, name: Option<(u32, usize)>) -> Result<u32> {
        let bytes = LABEL_BYTES + TEXT_COPIES * (text.len() + name.map_or(0, |name| name.1));
        let name = name.map(|name| name.0);
        if let Some(symbol) = self.symbols.get_mut(text) {
            if name.is_some() && std::mem::replace(&mut symbol.name, name) != name {
                self.index_bytes += bytes;
            }
            return Ok(symbol.number);
        }
        let count = self.symbols.len();
        let number = u32::try_from(count)
            .map_err(|_| too_large("label names and values of one block", count as u64))?;
        self.symbols.insert(text.into(), Symbol { number, name });
        self.index_bytes += bytes;
        Ok(number)
    }

    /// Completes the file and makes it durable. An interrupted call leaves only `.tmp` files or the complete block.
    pub fn finish(self) -> Result<Meta> {
        self.stage()?.publish()
    }

    /// Completes the file under its temporary name, and frees the builder's memory.
    pub fn stage(mut self) -> Result<Staged<'a>> {
        self.end_series()?;
        let Builder { header, path, mut output, times, extras, symbols, series, .. } = self;
        let mut ends = vec![output.len()];
        times.move_to(&mut output)?;
        ends.push(output.len());
        extras.move_to(&mut output)?;
        ends.push(output.len());

        // Renumber the symbols in sorted order, so that similar symbols are adjacent.
        let mut sorted: Vec<(&str, u32)> =
            symbols.iter().map(|(text, symbol)| (&**text, symbol.number)).collect();
        sorted.sort_unstable();
        let mut numbers = vec![0; sorted.len()];
        sorted.iter().enumerate().for_each(|(new, &(_, old))| numbers[old as usize] = new as u32);
        let texts: Vec<&str> = sorted.iter().map(|&(text, _)| text).collect();
        let mut table_of_symbols = Vec::new();
        symbols::encode(&texts, &mut table_of_symbols)
            .ok_or_else(|| too_large("bytes of labels in one block", u64::MAX))?;
        output.put(&table_of_symbols)?;
        ends.push(output.len());
        drop(table_of_symbols);

        let (mut labels, places): (Vec<Vec<Pair>>, Vec<Offsets>) = series.into_iter().unzip();
        for pair in labels.iter_mut().flatten() {
            *pair = (numbers[pair.0 as usize], numbers[pair.1 as usize]);
        }
        let (shapes, table, groups) = series_table(&labels, &places)
            .ok_or_else(|| too_large("bytes of the series table of one block", u64::MAX))?;
        let (fst, postings) = index::encode(&texts, &labels);
        for section in [shapes, table, groups, fst, postings] {
            output.put(&section)?;
            ends.push(output.len());
        }

        let mut tail = output.end_pages()?;
        let windows = self.windows.encode();
        tail.extend_from_slice(&windows);
        let footer = Footer {
            version: FORMAT_VERSION,
            ends: ends.try_into().expect("BUG: a section is missing"),
            header,
            span: self.span,
            series: labels.len() as u64,
            samples: self.samples,
            histograms: self.histograms,
            chunks: self.chunks,
            columns: self.columns.len() as u64,
            digest: Some(self.windows.total()),
            window_ms: self.window_ms,
            windows: (windows.len() / windows::ENTRY) as u64,
            remote: None,
            checksums: crc32fast::hash(&tail),
        };
        tail.extend(footer.encode());
        let meta = footer.meta(&path, output.len() as usize + tail.len());
        Ok(Staged { file: output.finish(&tail)?, meta })
    }
}

/// Encodes the `shapes`, `series` and `groups` sections. Returns `None` if an offset exceeds 32 bits.
fn series_table(labels: &[Vec<Pair>], places: &[Offsets]) -> Option<(Vec<u8>, Vec<u8>, Vec<u8>)> {
    let (mut shapes, mut table, mut groups) = (Vec::new(), Vec::new(), Vec::new());
    let mut known: HashMap<Vec<u32>, usize> = HashMap::new();
    let mut values_at = 0;
    let mut before: &[Pair] = &[];
    for (number, (labels, places)) in labels.iter().zip(places).enumerate() {
        if number % series::GROUP == 0 {
            groups.extend(u32::try_from(table.len()).ok()?.to_le_bytes());
            varint::put(&mut table, values_at as u64);
            before = &[];
        }
        let names: Vec<u32> = labels.iter().map(|pair| pair.0).collect();
        let shape = *known.entry(names).or_insert_with_key(|names| {
            let at = shapes.len();
            varint::put(&mut shapes, names.len() as u64);
            names.iter().for_each(|&name| varint::put(&mut shapes, u64::from(name)));
            at
        });
        series::encode(shape, labels, before, places, &mut table);
        before = labels;
        values_at = values_at.max(places.values.end);
    }
    Some((shapes, table, groups))
}

#[cold]
fn too_large(what: &'static str, got: u64) -> Error {
    Error::Limit { what, key: model::error::FIXED, max: u64::from(u32::MAX), got }
}
