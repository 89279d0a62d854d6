//! An open block, and what can be asked of its index.

use super::column::Column;
use super::cursor::LabelCursor;
use super::extras::Extras;
use super::files::Files;
use super::format::{Footer, PAGE, Section};
use super::hidden::Hidden;
use super::index::{BareNames, Found, SEPARATOR, key};
use super::pages::{Tail, surely};
use super::reading::{Near, Reading};
use super::{Meta, postings};
use crate::postings::{Index, Values, intersect, resolve};
use crate::{Error, Result};
use bytes::Bytes;
use disk::{CrashVfs, File, OpenMode, Vfs};
use fst::{IntoStreamer, Streamer};
use model::{Labels, Matcher, Samples, TimeRange};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};

/// Blocks of this process that were found damaged.
static FOUND_DAMAGED: AtomicU64 = AtomicU64::new(0);

/// How often a block, any of this process, was found damaged: as long as it stays the same, callers need not look again.
pub fn found_damaged() -> u64 {
    FOUND_DAMAGED.load(SeqCst)
}

/// An open block. Cheap to keep: it has no open file and no memory besides its footer and checksums.
///
/// A series is named by its number, its position in the block's order.
pub struct Reader {
    pub(super) meta: Meta,
    pub(super) footer: Footer,
    /// What is between the pages and the footer: the checksum of every page, then digests of windows.
    pub(super) checksums: Arc<[u8]>,
    pub(super) files: Arc<Files>,
    /// See [`Reader::number`].
    pub(super) number: u64,
    /// Its name in `files`.
    pub(super) pages: u64,
    pub(super) hidden: Hidden,
    /// Set when the file loses its name; with the open file if a reader still uses it.
    pub(super) detached: OnceLock<Option<Arc<dyn File>>>,
    /// What has failed once is not read again: a disk takes seconds to give a sector up.
    pub(super) bad: Mutex<Vec<Range<usize>>>,
    /// Set when the FST has passed its own checksum.
    pub(super) walkable: OnceLock<()>,
    /// The first defect that was found.
    pub(super) damaged: OnceLock<String>,
}

/// What a block is made of, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stats {
    /// What the footer says.
    pub meta: Meta,
    /// Bytes of each section.
    pub sections: Vec<(Section, u64)>,
    /// Bytes of checksums, head and footer.
    pub frame_bytes: u64,
}

impl Reader {
    /// Opens a block file. Reads the end of it only.
    pub fn open(files: &Arc<Files>, path: &Path) -> Result<Reader> {
        let reader = Reader::open_as(files, path)?;
        let name = reader.footer.header.file_name();
        if path.file_name().is_none_or(|found| found != &*name) {
            return Err(reader.corrupt(reader.footer.body_len(), format!("this is the content of {name}")));
        }
        Ok(reader)
    }

    /// The same under any name.
    pub(super) fn open_as(files: &Arc<Files>, path: &Path) -> Result<Reader> {
        let tail = surely(|| Tail::read(files, path))?;
        let number = files.number();
        Ok(Reader {
            meta: tail.meta(path),
            footer: tail.footer,
            checksums: tail.checksums.into(),
            files: files.clone(),
            number,
            pages: number,
            hidden: Hidden::default(),
            detached: OnceLock::new(),
            bad: Mutex::default(),
            walkable: OnceLock::new(),
            damaged: OnceLock::new(),
        })
    }

    /// Opens a block from bytes, for tests and benchmarks; `path` is for messages.
    pub fn from_bytes(bytes: &[u8], path: &Path) -> Result<Reader> {
        let vfs = CrashVfs::new();
        vfs.create_dir_all(path.parent().unwrap_or(Path::new("")))?;
        vfs.open(path, OpenMode::Create)?.write_all_at(bytes, 0)?;
        Reader::open_as(&Files::new(Arc::new(vfs), 1 << 30), path)
    }

    /// What is known of the block.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The first defect that any reader met in it. Its owner takes it out of use.
    pub fn damaged(&self) -> Option<&str> {
        self.damaged.get().map(String::as_str)
    }

    /// How many series there are.
    pub fn series_count(&self) -> u32 {
        self.footer.series as u32
    }

    /// The series that satisfy all matchers, ascending.
    pub fn select(&self, matchers: &[Matcher]) -> Result<Vec<u32>> {
        resolve(self, matchers)
    }

    /// Reads labels of several series; for ascending numbers much faster than one by one.
    pub fn cursor(&self) -> LabelCursor<'_> {
        LabelCursor::new(self)
    }

    /// The labels of a series.
    pub fn labels(&self, series: u32) -> Result<Labels> {
        self.cursor().labels(series)
    }

    /// Appends the canonical label bytes of a series, of which its id is the hash.
    pub fn labels_bytes(&self, series: u32, out: &mut Vec<u8>) -> Result<()> {
        self.cursor().bytes(series, out)
    }

    /// Appends the samples of a series in `range`, in order of time. On an error `out` is as before. A [`Reading`] is faster
    /// for several.
    pub fn read(&self, series: u32, range: TimeRange, out: &mut Samples) -> Result<()> {
        Reading::default().read(self, series, range, out)
    }

    /// From the first sample of a series to its last.
    pub fn span(&self, series: u32) -> Result<TimeRange> {
        Reading::default().span(self, series)
    }

    /// The names of all labels, sorted.
    pub fn label_names(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let map = self.fst()?;
        let mut stream = map.search(BareNames).into_stream();
        while let Some((name, _)) = stream.next() {
            names.push(self.text(name)?);
        }
        Ok(names)
    }

    /// All values of the label `name`, sorted.
    pub fn label_values(&self, name: &str) -> Result<Vec<String>> {
        let mut values = Vec::new();
        self.visit_values(name, &mut |value| values.push(value.to_owned()))?;
        Ok(values)
    }

    /// Calls `visit` with every value of the label `name`, in order.
    pub fn visit_values(&self, name: &str, visit: &mut dyn FnMut(&str)) -> Result<()> {
        self.each_value(name, |value, _| {
            visit(std::str::from_utf8(value).map_err(|_| self.not_utf8())?);
            Ok(())
        })
    }

    /// Calls `visit` with every value of the label `name`, or with the name of every label, in order, and with the series that
    /// have it.
    pub fn visit_lists(&self, name: Option<&str>, visit: &mut dyn FnMut(&str, &[u32])) -> Result<()> {
        let mut each = |text: &[u8], list| {
            visit(std::str::from_utf8(text).map_err(|_| self.not_utf8())?, &self.list(list)?);
            Ok(())
        };
        let Some(name) = name else {
            let map = self.fst()?;
            let mut stream = map.search(BareNames).into_stream();
            while let Some((name, list)) = stream.next() {
                each(name, list)?;
            }
            return Ok(());
        };
        self.each_value(name, each)
    }

    /// The names of all labels that some of these series have, sorted.
    pub fn label_names_among(&self, series: &[u32]) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let map = self.fst()?;
        let mut stream = map.search(BareNames).into_stream();
        while let Some((name, value)) = stream.next() {
            if self.meets(value, series)? {
                names.push(self.text(name)?);
            }
        }
        Ok(names)
    }

    /// The values of the label `name` that some of these series, in ascending order, have; sorted.
    pub fn label_values_among(&self, name: &str, series: &[u32]) -> Result<Vec<String>> {
        /// Up to so many series it is cheaper to look at their labels than at the lists of all values.
        const FEW: usize = 64;
        if series.len() <= FEW {
            let mut cursor = self.cursor();
            let mut values = BTreeSet::new();
            for &number in series {
                if let Some(value) = cursor.labels(number)?.get(name) {
                    values.insert(value.to_string());
                }
            }
            return Ok(values.into_iter().collect());
        }
        let mut values = Vec::new();
        self.each_value(name, |value, list| {
            if self.meets(list, series)? {
                values.push(self.text(value)?);
            }
            Ok(())
        })?;
        Ok(values)
    }

    /// What the file is made of.
    pub fn stats(&self) -> Stats {
        let sections: Vec<(Section, u64)> =
            Section::ALL.into_iter().map(|s| (s, self.footer.section(s).len() as u64)).collect();
        let frame_bytes = self.meta.bytes - sections.iter().map(|(_, len)| len).sum::<u64>();
        Stats { meta: self.meta.clone(), sections, frame_bytes }
    }

    /// Calls `each` with every value of a label and what its key leads to.
    fn each_value(&self, name: &str, mut each: impl FnMut(&[u8], u64) -> Result<()>) -> Result<()> {
        let map = self.fst()?;
        let from = key(name, "");
        let mut to = from.clone();
        to.push(SEPARATOR);
        let mut stream = map.range().ge(&from).lt(to).into_stream();
        while let Some((key, list)) = stream.next() {
            each(key.get(from.len()..).unwrap_or(&[]), list)?;
        }
        Ok(())
    }

    /// Whether the list of an FST value and these series have one in common.
    fn meets(&self, list: u64, series: &[u32]) -> Result<bool> {
        let mut list = self.list(list)?;
        intersect(&mut list, series);
        Ok(!list.is_empty())
    }

    fn fst(&self) -> Result<fst::Map<Bytes>> {
        let wrong = |e: fst::Error| self.malformed(Section::Labels, 0, &e.to_string());
        let mut near = Near::default();
        self.whole(&mut near, Section::Labels)?;
        let map = fst::Map::new(near.shared(self.footer.section(Section::Labels))).map_err(wrong)?;
        // `fst` panics on nodes that its own builder did not write. Checksums do not rule that out, since another program may have
        // written the file. Once is enough: pages that are read again must have the same checksums.
        if self.walkable.get().is_none() {
            map.as_fst().verify().map_err(wrong)?;
            self.walkable.get_or_init(|| ());
        }
        Ok(map)
    }

    /// The series that an FST value stands for.
    pub(super) fn list(&self, value: u64) -> Result<Vec<u32>> {
        match Found::decode(value) {
            Some(Found::One(one)) if one < self.series_count() => Ok(vec![one]),
            Some(Found::List(at)) => {
                self.parse(&mut Near::default(), Section::Postings, at, "a posting list", |bytes| {
                    postings::decode(bytes, self.series_count())
                })
            }
            _ => Err(self.malformed(Section::Labels, 0, "a label that leads nowhere")),
        }
    }

    /// Everything in the FST, for verification.
    pub(super) fn each_label(&self, mut each: impl FnMut(&[u8], Vec<u32>) -> Result<()>) -> Result<()> {
        let map = self.fst()?;
        let mut stream = map.stream();
        while let Some((key, value)) = stream.next() {
            each(key, self.list(value)?)?;
        }
        Ok(())
    }

    pub(super) fn column(&self, near: &mut Near, at: usize) -> Result<Column> {
        let base = self.meta.range.min.0;
        self.parse(near, Section::Times, at, "a column of timestamps", |bytes| Column::decode(bytes, base))
    }

    pub(super) fn extras<'a>(
        &self,
        near: &'a mut Near,
        place: Range<usize>,
        float_chunks: usize,
    ) -> Result<Extras<'a>> {
        let bytes = self.part(near, Section::Extras, place.clone())?;
        Extras::decode(bytes, float_chunks, self.meta.range.min.0)
            .ok_or_else(|| self.malformed(Section::Extras, place.start, "extras"))
    }

    /// Where a group of series is in its section.
    pub(super) fn group(&self, near: &mut Near, group: usize) -> Result<Range<usize>> {
        let groups = self.whole(near, Section::Groups)?;
        let start = |group: usize| {
            let bytes = groups.get(4 * group..)?.first_chunk::<4>()?;
            Some(u32::from_le_bytes(*bytes) as usize)
        };
        let from =
            start(group).ok_or_else(|| self.malformed(Section::Groups, 4 * group, "a group's place"))?;
        Ok(from..start(group + 1).unwrap_or(self.footer.section(Section::Series).len()))
    }

    /// Parses something at `at` whose length is not known before; touches as few pages as possible.
    fn parse<T>(
        &self,
        near: &mut Near,
        section: Section,
        at: usize,
        what: &str,
        mut parse: impl FnMut(&[u8]) -> Option<T>,
    ) -> Result<T> {
        let all = self.footer.section(section);
        let mut room = 256;
        loop {
            let start = all.start.saturating_add(at);
            // Up to the end of a page: the rest of it costs nothing more.
            let end = start.saturating_add(room).next_multiple_of(PAGE).min(all.end);
            if let Some(parsed) = parse(self.part(near, section, at..end.max(all.start) - all.start)?) {
                return Ok(parsed);
            }
            if end == all.end {
                return Err(self.malformed(section, at, what));
            }
            room *= 16;
        }
    }

    /// Tells it from every other block that was ever opened here, the same file included.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn footer(&self) -> &Footer {
        &self.footer
    }

    /// See [`super::windows`].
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

    #[cold]
    pub(super) fn corrupt(&self, offset: usize, what: impl Into<String>) -> Error {
        self.found(self.defect(offset, what))
    }

    /// Bytes that are not the block's. The defect is not recorded yet: the next try may give other bytes.
    pub(super) fn defect(&self, offset: usize, what: impl Into<String>) -> Error {
        Error::Corrupt { path: self.meta.path.clone(), offset: offset as u64, what: what.into() }
    }

    /// Marks the block as damaged, if that is what the error says.
    pub(super) fn found(&self, error: Error) -> Error {
        if matches!(error, Error::Corrupt { .. }) && self.damaged.set(error.to_string()).is_ok() {
            FOUND_DAMAGED.fetch_add(1, SeqCst);
        }
        error
    }

    /// Bytes that pass their checksum and make no sense all the same.
    #[cold]
    pub(super) fn malformed(&self, section: Section, at: usize, what: &str) -> Error {
        let offset = self.footer.section(section).start.saturating_add(at);
        self.corrupt(offset, format!("malformed in {section:?}: {what}"))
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
            self.each_value(name, |value, list| {
                if values.contain(&self.text(value)?) {
                    lists.push(Cow::Owned(self.list(list)?));
                }
                Ok(())
            })?;
        }
        Ok(lists)
    }

    fn count(&self, name: &str, value: &str) -> Result<usize> {
        match self.fst()?.get(key(name, value)).filter(|_| !value.is_empty()) {
            None => Ok(0),
            Some(list) => match Found::decode(list) {
                Some(Found::List(at)) => self.parse(
                    &mut Near::default(),
                    Section::Postings,
                    at,
                    "the length of a posting list",
                    postings::count,
                ),
                _ => Ok(1),
            },
        }
    }

    fn retain(&self, series: &mut Vec<u32>, matchers: &[&Matcher]) -> Result<bool> {
        let mut cursor = self.cursor();
        let mut kept = Vec::with_capacity(series.len());
        for &number in series.iter() {
            let labels = cursor.labels(number)?;
            if matchers.iter().all(|m| m.matches(labels.get(&m.name).unwrap_or(""))) {
                kept.push(number);
            }
        }
        *series = kept;
        Ok(true)
    }
}
