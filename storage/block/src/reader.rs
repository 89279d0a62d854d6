//! Opens a block and queries its index.

use super::column::Column;
use super::cursor::LabelCursor;
use super::extras::Extras;
use super::failures::{Failure, confirm};
use super::files::Files;
use super::format::{Footer, PAGE, Section};
use super::index::{BareNames, PostingsRef, SEPARATOR, key};
use super::pages::Tail;
use super::samples::{LoadedPages, SampleCursor};
use super::tombstones::Tombstones;
use super::{Meta, lists};
use crate::postings::{Index, Values, intersect, resolve};
use crate::{Error, Result};
use bytes::Bytes;
use disk::{CrashVfs, File, OpenMode, Vfs};
use fst::{IntoStreamer, Streamer};
use model::{Labels, Matcher, Samples, SealedBlock, TimeRange};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// An open block. It is cheap to keep, because it holds only its footer and checksums, and no file handle.
///
/// A series is identified by its number, which is its position in the block.
pub struct Reader {
    pub(super) meta: Meta,
    pub(super) footer: Footer,
    /// The bytes between the pages and the footer: page checksums, then window digests.
    pub(super) checksums: Arc<[u8]>,
    pub(super) files: Arc<Files>,
    /// See [`Reader::number`].
    pub(super) number: u64,
    /// Cache key in `files`. Shared by readers of the same file that differ only in their deletions.
    pub(super) pages: u64,
    pub(super) hidden: Tombstones,
    /// Set before the file is deleted or renamed. Holds the open file if a query still uses it.
    pub(super) detached: OnceLock<Option<Arc<dyn File>>>,
    /// The reads that have failed. Shared by readers of the same file that differ only in their deletions.
    pub(super) failures: Arc<Mutex<Vec<Failure>>>,
    /// Set when the FST has passed its own checksum.
    pub(super) fst_verified: OnceLock<()>,
}

/// Size breakdown of a block, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stats {
    pub meta: Meta,
    /// Size of each section in bytes.
    pub sections: Vec<(Section, u64)>,
    /// Bytes outside the sections: file header, checksums, window digests and footer.
    pub frame_bytes: u64,
}

impl Reader {
    /// Opens a block file and checks that its name matches its footer. Reads only the tail.
    pub fn open(files: &Arc<Files>, path: &Path) -> Result<Reader> {
        let reader = Reader::open_as(files, path)?;
        let name = reader.footer.header.file_name();
        if path.file_name().is_none_or(|found| found != &*name) {
            return Err(reader.corrupt(
                reader.footer.body_len(),
                format!("the file name does not match its footer, which identifies it as {name}"),
            ));
        }
        Ok(reader)
    }

    /// Opens a block file without checking its name.
    pub fn open_as(files: &Arc<Files>, path: &Path) -> Result<Reader> {
        let tail = confirm(|| Tail::read(files, path))?;
        let number = files.number();
        Ok(Reader {
            meta: tail.footer.meta(path, tail.len),
            footer: tail.footer,
            checksums: tail.checksums.into(),
            files: files.clone(),
            number,
            pages: number,
            hidden: Tombstones::default(),
            detached: OnceLock::new(),
            failures: Arc::default(),
            fst_verified: OnceLock::new(),
        })
    }

    /// Opens a block from bytes, for tests and benchmarks. `path` appears in error messages.
    pub fn from_bytes(bytes: &[u8], path: &Path) -> Result<Reader> {
        let vfs = CrashVfs::new();
        vfs.create_dir_all(path.parent().unwrap_or(Path::new("")))?;
        vfs.open(path, OpenMode::Create)?.write_all_at(bytes, 0)?;
        Reader::open_as(&Files::new(Arc::new(vfs), 1 << 30), path)
    }

    #[inline]
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Returns the description that a peer needs to copy the block.
    pub fn sealed(&self) -> SealedBlock {
        let Meta { id, range, span, samples, bytes, digest, .. } = self.meta;
        let (tail_bytes, seal) = (bytes - self.footer.body_len() as u64, self.footer.seal());
        SealedBlock { id, range, span, samples, bytes, tail_bytes, seal, digest }
    }

    /// Returns a fingerprint that identifies the file together with its id.
    pub(super) fn seal(&self) -> u64 {
        self.footer.seal()
    }

    #[inline]
    pub fn series_count(&self) -> u32 {
        self.footer.series as u32
    }

    /// Returns the size of the sections that hold labels and lead to series.
    pub fn index_bytes(&self) -> u64 {
        (self.footer.body_len() - self.footer.section(Section::Symbols).start) as u64
    }

    /// Returns the memory that a label cursor and a sample cursor on this block keep loaded.
    pub fn cursor_bytes(&self) -> usize {
        let whole = [Section::Symbols, Section::Shapes, Section::Groups];
        let whole: usize = whole.into_iter().map(|section| self.footer.section(section).len()).sum();
        (whole + 8 * PAGE).min(self.meta.bytes as usize)
    }

    /// Returns the series that satisfy all matchers, in ascending order.
    pub fn select(&self, matchers: &[Matcher]) -> Result<Vec<u32>> {
        resolve(self, matchers)
    }

    /// Returns a label cursor. For ascending series numbers it is much faster than separate lookups.
    pub fn cursor(&self) -> LabelCursor<'_> {
        LabelCursor::new(self)
    }

    pub fn labels(&self, series: u32) -> Result<Labels> {
        self.cursor().labels(series)
    }

    /// Appends the canonical label bytes of a series. The series id is their hash.
    pub fn labels_bytes(&self, series: u32, out: &mut Vec<u8>) -> Result<()> {
        self.cursor().bytes(series, out)
    }

    /// Appends the samples of a series in `range`, in time order. On error, `out` is unchanged. Use a
    /// [`SampleCursor`] for several series.
    pub fn read(&self, series: u32, range: TimeRange, out: &mut Samples) -> Result<()> {
        SampleCursor::default().read(self, series, range, out)
    }

    /// Returns the range from the first to the last sample of a series.
    pub fn span(&self, series: u32) -> Result<TimeRange> {
        SampleCursor::default().span(self, series)
    }

    /// Returns all label names, sorted.
    pub fn label_names(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        self.each_text(None, |name, _| self.text(name).map(|name| names.push(name)))?;
        Ok(names)
    }

    /// Returns all values of the label `name`, sorted.
    pub fn label_values(&self, name: &str) -> Result<Vec<String>> {
        let mut values = Vec::new();
        self.visit_values(name, &mut |value| values.push(value.to_owned()))?;
        Ok(values)
    }

    /// Calls `visit` with every value of the label `name`, in order.
    pub fn visit_values(&self, name: &str, visit: &mut dyn FnMut(&str)) -> Result<()> {
        self.each_text(Some(name), |value, _| {
            visit(std::str::from_utf8(value).map_err(|_| self.not_utf8())?);
            Ok(())
        })
    }

    /// Calls `visit` with each value of the label `name` and its posting list, in order. If `name` is `None`, visits
    /// label names instead.
    pub fn visit_lists(&self, name: Option<&str>, visit: &mut dyn FnMut(&str, &[u32])) -> Result<()> {
        self.each_text(name, |text, list| {
            visit(std::str::from_utf8(text).map_err(|_| self.not_utf8())?, &self.list(list)?);
            Ok(())
        })
    }

    /// Returns the sorted label names that occur in `series`, which must be ascending.
    pub fn label_names_among(&self, series: &[u32]) -> Result<Vec<String>> {
        self.texts_among(None, series)
    }

    /// Returns the sorted values of the label `name` that occur in `series`, which must be ascending.
    pub fn label_values_among(&self, name: &str, series: &[u32]) -> Result<Vec<String>> {
        if !self.are_few(series) {
            return self.texts_among(Some(name), series);
        }
        let mut cursor = self.cursor();
        let Some(name) = cursor.find_symbol(name)? else { return Ok(Vec::new()) };
        let values = series.iter().filter_map(|&number| cursor.value(number, name).transpose());
        // Symbols are numbered in sorted order.
        let values = values.collect::<Result<BTreeSet<u32>>>()?;
        values.into_iter().map(|value| cursor.symbol(value).map(str::to_owned)).collect()
    }

    /// Returns whether reading a label of each of `series` is cheaper than reading the posting lists of all its values.
    fn are_few(&self, series: &[u32]) -> bool {
        series.len() <= 64.max(self.series_count() as usize / 16)
    }

    pub fn stats(&self) -> Stats {
        let sections: Vec<(Section, u64)> =
            Section::ALL.into_iter().map(|s| (s, self.footer.section(s).len() as u64)).collect();
        let frame_bytes = self.meta.bytes - sections.iter().map(|(_, len)| len).sum::<u64>();
        Stats { meta: self.meta.clone(), sections, frame_bytes }
    }

    /// Calls `each` with every value of the label `name`, or every label name if `None`, and its FST value.
    fn each_text(&self, name: Option<&str>, mut each: impl FnMut(&[u8], u64) -> Result<()>) -> Result<()> {
        let map = self.fst()?;
        let Some(name) = name else {
            let mut stream = map.search(BareNames).into_stream();
            while let Some((name, list)) = stream.next() {
                each(name, list)?;
            }
            return Ok(());
        };
        let from = key(name, "");
        let mut to = from.clone();
        to.push(SEPARATOR);
        let mut stream = map.range().ge(&from).lt(to).into_stream();
        while let Some((key, list)) = stream.next() {
            each(key.get(from.len()..).unwrap_or(&[]), list)?;
        }
        Ok(())
    }

    /// Returns the values of the label `name`, or the label names if `name` is `None`, that occur in `series`.
    fn texts_among(&self, name: Option<&str>, series: &[u32]) -> Result<Vec<String>> {
        let mut texts = Vec::new();
        self.each_text(name, |text, list| {
            let mut list = self.list(list)?;
            intersect(&mut list, series);
            if !list.is_empty() {
                texts.push(self.text(text)?);
            }
            Ok(())
        })?;
        Ok(texts)
    }

    fn fst(&self) -> Result<fst::Map<Bytes>> {
        let wrong = |e: fst::Error| self.malformed(Section::Labels, 0, &e.to_string());
        let mut loaded = LoadedPages::default();
        self.whole(&mut loaded, Section::Labels)?;
        let map = fst::Map::new(loaded.shared(self.footer.section(Section::Labels))).map_err(wrong)?;
        // `fst` panics on malformed nodes. Page checksums do not rule those out, because another program may have
        // written the file. Verifying once is enough, since pages that are reread must have the same checksums.
        if self.fst_verified.get().is_none() {
            map.as_fst().verify().map_err(wrong)?;
            self.fst_verified.get_or_init(|| ());
        }
        Ok(map)
    }

    /// Returns the posting list for an FST value.
    pub(super) fn list(&self, value: u64) -> Result<Vec<u32>> {
        match PostingsRef::decode(value) {
            Some(PostingsRef::One(one)) if one < self.series_count() => Ok(vec![one]),
            Some(PostingsRef::List(at)) => {
                self.parse(&mut LoadedPages::default(), Section::Postings, at, "a posting list", |bytes| {
                    lists::decode(bytes, self.series_count())
                })
            }
            _ => Err(self.malformed(Section::Labels, 0, "a label with an invalid posting list reference")),
        }
    }

    /// Returns the length of [`Reader::list`] without decoding it.
    fn list_len(&self, value: u64) -> Result<usize> {
        match PostingsRef::decode(value) {
            Some(PostingsRef::List(at)) => self.parse(
                &mut LoadedPages::default(),
                Section::Postings,
                at,
                "the length of a posting list",
                lists::count,
            ),
            _ => Ok(1),
        }
    }

    /// Calls `each` with every FST key and its posting list, for verification.
    pub(super) fn each_label(&self, mut each: impl FnMut(&[u8], Vec<u32>) -> Result<()>) -> Result<()> {
        let map = self.fst()?;
        let mut stream = map.stream();
        while let Some((key, value)) = stream.next() {
            each(key, self.list(value)?)?;
        }
        Ok(())
    }

    pub(super) fn column(&self, loaded: &mut LoadedPages, at: usize) -> Result<Column> {
        self.column_in(loaded, Section::Times, at)
    }

    pub(super) fn column_in(&self, loaded: &mut LoadedPages, section: Section, at: usize) -> Result<Column> {
        let base = self.meta.range.min.0;
        self.parse(loaded, section, at, "a column of timestamps", |bytes| Column::decode(bytes, base))
    }

    pub(super) fn extras<'a>(
        &self,
        loaded: &'a mut LoadedPages,
        place: Range<usize>,
        float_chunks: usize,
    ) -> Result<Extras<'a>> {
        let bytes = self.sample_part(loaded, Section::Extras, place.clone())?;
        Extras::decode(bytes, float_chunks, self.meta.range.min.0)
            .ok_or_else(|| self.malformed(Section::Extras, place.start, "extras"))
    }

    /// Returns the byte range of a group in the series section.
    pub(super) fn group(&self, loaded: &mut LoadedPages, group: usize) -> Result<Range<usize>> {
        let groups = self.whole(loaded, Section::Groups)?;
        let start = |group: usize| {
            let bytes = groups.get(4 * group..)?.first_chunk::<4>()?;
            Some(u32::from_le_bytes(*bytes) as usize)
        };
        let from = start(group)
            .ok_or_else(|| self.malformed(Section::Groups, 4 * group, "the offset of a series group"))?;
        Ok(from..start(group + 1).unwrap_or(self.footer.section(Section::Series).len()))
    }

    /// Parses a structure of unknown length at offset `at`, reading as few pages as possible.
    fn parse<T>(
        &self,
        loaded: &mut LoadedPages,
        section: Section,
        at: usize,
        what: &str,
        mut parse: impl FnMut(&[u8]) -> Option<T>,
    ) -> Result<T> {
        let all = self.footer.section(section);
        let mut room = 256;
        loop {
            let start = all.start.saturating_add(at);
            // Extend to the end of the page, which is read anyway.
            let end = start.saturating_add(room).next_multiple_of(loaded.unit()).min(all.end);
            if let Some(parsed) = parse(self.part(loaded, section, at..end.max(all.start) - all.start)?) {
                return Ok(parsed);
            }
            if end == all.end {
                return Err(self.malformed(section, at, what));
            }
            room *= 16;
        }
    }

    /// Returns an id that is unique among the engine's readers, even those of the same file.
    #[inline]
    pub fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn footer(&self) -> &Footer {
        &self.footer
    }

    /// Returns the encoded window digests; see [`super::windows`].
    pub(super) fn windows(&self) -> &[u8] {
        self.checksums.get(4 * self.footer.body_len().div_ceil(PAGE)..).unwrap_or(&[])
    }

    pub(super) fn text(&self, bytes: &[u8]) -> Result<String> {
        String::from_utf8(bytes.to_vec()).map_err(|_| self.not_utf8())
    }

    #[cold]
    fn not_utf8(&self) -> Error {
        self.malformed(Section::Labels, 0, "a label that is not UTF-8")
    }

    /// Marks the block as corrupt, for a defect that another read cannot change.
    #[cold]
    pub(super) fn corrupt(&self, offset: usize, what: impl Into<String>) -> Error {
        self.record(0..0, self.defect(offset, what))
    }

    /// Creates a corruption error without marking the block as damaged, because a retry may succeed.
    pub(super) fn defect(&self, offset: usize, what: impl Into<String>) -> Error {
        Error::Corrupt { path: self.meta.path.clone(), offset: offset as u64, what: what.into() }
    }

    /// Marks the block as damaged and returns an error for bytes that pass their checksum but cannot be decoded.
    #[cold]
    pub(super) fn malformed(&self, section: Section, at: usize, what: &str) -> Error {
        let offset = self.footer.section(section).start.saturating_add(at);
        self.corrupt(offset, format!("malformed data in section {section:?}: {what}"))
    }
}

impl Index for Reader {
    fn all(&self) -> Result<Vec<u32>> {
        Ok((0..self.series_count()).collect())
    }

    fn postings(&self, name: &str, value: &str) -> Result<Cow<'_, [u32]>> {
        match self.fst()?.get(key(name, value)) {
            Some(list) if !value.is_empty() => self.list(list).map(Cow::Owned),
            _ => Ok(Cow::Borrowed(&[])),
        }
    }

    fn having(&self, name: &str) -> Result<Cow<'_, [u32]>> {
        match self.fst()?.get(name) {
            Some(list) => self.list(list).map(Cow::Owned),
            None => Ok(Cow::Borrowed(&[])),
        }
    }

    fn matching(&self, name: &str, values: &Values<'_>) -> Result<Vec<Cow<'_, [u32]>>> {
        let mut lists = Vec::new();
        let prefix = key(name, "");
        if let Some(automaton) = values.automaton(&prefix) {
            let map = self.fst()?;
            let mut stream = map.search(automaton).into_stream();
            while let Some((_, list)) = stream.next() {
                lists.push(Cow::Owned(self.list(list)?));
            }
        } else {
            self.each_text(Some(name), |value, list| {
                if values.contains(&self.text(value)?) {
                    lists.push(Cow::Owned(self.list(list)?));
                }
                Ok(())
            })?;
        }
        Ok(lists)
    }

    fn count(&self, name: &str, value: &str) -> Result<usize> {
        self.fst()?
            .get(key(name, value))
            .filter(|_| !value.is_empty())
            .map_or(Ok(0), |list| self.list_len(list))
    }

    fn count_having(&self, name: &str) -> Result<usize> {
        self.fst()?.get(name).map_or(Ok(0), |list| self.list_len(list))
    }

    fn retain(&self, series: &mut Vec<u32>, matchers: &[&Matcher]) -> Result<bool> {
        let mut cursor = self.cursor();
        for matcher in matchers {
            let name = cursor.find_symbol(&matcher.name)?;
            let mut kept = Vec::with_capacity(series.len());
            // Adjacent series often have the same value.
            let mut last = (None, matcher.matches(""));
            for &number in series.iter() {
                let value = name.map(|name| cursor.value(number, name)).transpose()?.flatten();
                if value != last.0 {
                    last = (value, matcher.matches(value.map_or(Ok(""), |value| cursor.symbol(value))?));
                }
                kept.extend(last.1.then_some(number));
            }
            *series = kept;
        }
        Ok(true)
    }

    fn values_max(&self, _: &str) -> Result<usize> {
        Ok(self.fst()?.len())
    }
}
