//! Writes a block.

use super::format::{FORMAT_VERSION, Footer, HEAD_LEN, MAGIC};
use super::output::{DeferredSection, Output};
use super::series::{self, Offsets, Pair};
use super::windows::{self, WindowDigests};
use super::{Header, Meta, column, extras, index, order, symbols};
use crate::codec::{CHUNK_MAX, floats};
use crate::{Error, Result};
use disk::Vfs;
use foldhash::{HashMap, HashMapExt};
use model::{Labels, Samples, SeriesId, SeriesKey, TimeRange, varint};
use std::collections::hash_map::Entry;
use std::path::{Path, PathBuf};

/// Streams series into a block file. Sample data is written as it is added; labels and offsets stay in memory.
pub struct Builder<'a> {
    header: Header,
    path: PathBuf,
    output: Output<'a>,
    times: DeferredSection<'a>,
    columns: Columns,
    extras: DeferredSection<'a>,
    symbols: HashMap<Box<str>, u32>,
    /// Labels and offsets of each series. Symbols are numbered in order of first appearance until `finish` sorts them.
    series: Vec<(Vec<Pair>, Offsets)>,
    last: Option<Labels>,
    span: TimeRange,
    samples: u64,
    histograms: u64,
    chunks: u64,
    window_ms: i64,
    windows: WindowDigests,
    chunk: Vec<u8>,
    lengths: Vec<u8>,
}

/// Deduplicates timestamp columns by a keyed 128-bit hash, like series ids. The columns of a long block are too large
/// to keep in memory for comparison.
struct Columns {
    key: SeriesKey,
    places: HashMap<SeriesId, usize>,
    bytes: Vec<u8>,
    /// Timestamps and offset of the previous series' column, which the next series usually shares.
    last: (Vec<i64>, usize),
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
            columns: Columns {
                key: SeriesKey::of_cluster(header.id),
                places: HashMap::new(),
                bytes: Vec::new(),
                last: (Vec::new(), 0),
            },
            extras: DeferredSection::new(vfs, path.with_extension("extras.tmp")),
            path,
            symbols: HashMap::new(),
            series: Vec::new(),
            last: None,
            span: TimeRange::new(i64::MAX, i64::MIN),
            samples: 0,
            histograms: 0,
            chunks: 0,
            window_ms,
            windows: WindowDigests::new(window_ms),
            chunk: Vec::new(),
            lengths: Vec::new(),
        })
    }

    /// Makes a write fail as on a full disk if it would leave less than `bytes` free.
    pub fn keep_free(&mut self, bytes: u64) {
        self.output.keep_free(bytes);
        self.times.keep_free(bytes);
        self.extras.keep_free(bytes);
    }

    /// Adds the next series in [`order`]. `id` is the hash of its labels. Timestamps must be strictly ascending and
    /// within the header's range. A series without samples is skipped.
    pub fn add(&mut self, id: SeriesId, labels: &Labels, samples: &Samples) -> Result<()> {
        assert!(
            self.last.as_ref().is_none_or(|last| order(last, labels).is_lt()),
            "BUG: {labels} was added to a block after {:?}",
            self.last
        );
        self.last = Some(labels.clone());
        if samples.is_empty() {
            return Ok(());
        }
        if self.series.len() >= u32::MAX as usize {
            return Err(too_large("series of one block", self.series.len() as u64));
        }
        let mut places = Offsets::default();
        let base = self.header.range.min.0;
        if let (Some(&first), Some(&last)) = (samples.timestamps.first(), samples.timestamps.last()) {
            assert!(samples.timestamps.is_sorted_by(|a, b| a < b), "BUG: {labels} has unsorted samples");
            assert_eq!(samples.timestamps.len(), samples.values.len(), "BUG: columns of different length");
            self.widen(first, last);
            places.column = Some(self.columns.place(&samples.timestamps, base, &mut self.times)?);
            places.values = self.add_values(&samples.values)?;
        }
        if let (Some(first), Some(last)) = (samples.histograms.first(), samples.histograms.last()) {
            assert!(
                samples.histograms.is_sorted_by(|a, b| a.0 < b.0),
                "BUG: {labels} has unsorted histograms"
            );
            self.widen(first.0, last.0);
        }
        if extras::needed(samples) {
            places.extras = Some(self.extras.put(|out| extras::encode(samples, base, out))?);
        }
        let mut pairs = Vec::new();
        for (name, value) in labels.iter() {
            pairs.push((self.intern(name)?, self.intern(value)?));
        }
        self.series.push((pairs, places));
        self.windows.add(id, samples);
        self.samples += (samples.timestamps.len() + samples.histograms.len()) as u64;
        self.histograms += samples.histograms.len() as u64;
        self.chunks += samples.timestamps.len().div_ceil(CHUNK_MAX) as u64;
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    fn widen(&mut self, first: i64, last: i64) {
        let range = self.header.range;
        assert!(
            range.contains(first) && range.contains(last),
            "BUG: samples outside of the block's {range:?}"
        );
        self.span = TimeRange::new(self.span.min.0.min(first), self.span.max.0.max(last));
    }

    /// Writes the lengths of all value chunks but the last, then the chunks. Returns their range in the section.
    fn add_values(&mut self, values: &[f64]) -> Result<std::ops::Range<usize>> {
        let Builder { output, chunk: chunks, lengths, .. } = self;
        let at = output.len() as usize - HEAD_LEN;
        chunks.clear();
        lengths.clear();
        let mut last = 0;
        for (number, chunk) in values.chunks(CHUNK_MAX).enumerate() {
            if number > 0 {
                varint::put(lengths, (chunks.len() - last) as u64);
                last = chunks.len();
            }
            floats::encode(chunk, chunks);
        }
        output.put(lengths)?;
        output.put(chunks)?;
        Ok(at..output.len() as usize - HEAD_LEN)
    }

    fn intern(&mut self, text: &str) -> Result<u32> {
        if let Some(&number) = self.symbols.get(text) {
            return Ok(number);
        }
        let count = self.symbols.len();
        let number = u32::try_from(count)
            .map_err(|_| too_large("label names and values of one block", count as u64))?;
        self.symbols.insert(text.into(), number);
        Ok(number)
    }

    /// Completes the file and makes it durable. An interrupted call leaves only `.tmp` files or the complete block.
    pub fn finish(self) -> Result<Meta> {
        let Builder { header, path, mut output, times, extras, symbols, series, .. } = self;
        let mut ends = vec![output.len()];
        times.move_to(&mut output)?;
        ends.push(output.len());
        extras.move_to(&mut output)?;
        ends.push(output.len());

        // Renumber the symbols in sorted order, so that similar symbols are adjacent.
        let mut sorted: Vec<(&str, u32)> = symbols.iter().map(|(text, &number)| (&**text, number)).collect();
        sorted.sort_unstable();
        let mut numbers = vec![0; sorted.len()];
        sorted.iter().enumerate().for_each(|(new, &(_, old))| numbers[old as usize] = new as u32);
        let texts: Vec<&str> = sorted.iter().map(|&(text, _)| text).collect();
        let mut table_of_symbols = Vec::new();
        symbols::encode(&texts, &mut table_of_symbols)
            .ok_or_else(|| too_large("bytes of labels in one block", u64::MAX))?;

        let (mut labels, places): (Vec<Vec<Pair>>, Vec<Offsets>) = series.into_iter().unzip();
        for pair in labels.iter_mut().flatten() {
            *pair = (numbers[pair.0 as usize], numbers[pair.1 as usize]);
        }
        let (shapes, table, groups) = series_table(&labels, &places)
            .ok_or_else(|| too_large("bytes of the series table of one block", u64::MAX))?;
        let (fst, postings) = index::encode(&texts, &labels);
        for section in [table_of_symbols, shapes, table, groups, fst, postings] {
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
            columns: self.columns.places.len() as u64,
            digest: Some(self.windows.total()),
            window_ms: self.window_ms,
            windows: (windows.len() / windows::ENTRY) as u64,
            checksums: crc32fast::hash(&tail),
        };
        tail.extend(footer.encode());
        let len = output.finish(&tail, &path)?;
        Ok(footer.meta(&path, len as usize))
    }
}

impl Columns {
    /// Returns the offset of the column with these timestamps, appending the column if it is new.
    fn place(&mut self, timestamps: &[i64], base: i64, times: &mut DeferredSection<'_>) -> Result<usize> {
        if self.last.0 == timestamps {
            return Ok(self.last.1);
        }
        self.bytes.clear();
        self.bytes.extend(timestamps.iter().flat_map(|t| t.to_le_bytes()));
        let at = match self.places.entry(self.key.id(&self.bytes)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => *new.insert(times.put(|out| column::encode(timestamps, base, out))?.start),
        };
        self.last.0.clear();
        self.last.0.extend_from_slice(timestamps);
        self.last.1 = at;
        Ok(at)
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
