//! Reads the labels of many series.

use super::format::Section;
use super::reader::Reader;
use super::samples::{LoadedPages, Table};
use super::series::{Offsets, Pair};
use super::symbols;
use crate::{Error, Result};
use model::{Labels, labels};
use std::ops::Range;

/// Reads series labels, caching the position in the series table and the previous series' labels. Adjacent series share
/// most labels, so in ascending order only the differing labels are decoded.
pub struct LabelCursor<'a> {
    reader: &'a Reader,
    table: Table,
    symbols: LoadedPages,
    last: Text,
}

/// Canonical label bytes of one series, with the byte range of each label.
#[derive(Default)]
struct Text {
    bytes: Vec<u8>,
    parts: Vec<(Pair, Range<usize>)>,
    spare_bytes: Vec<u8>,
    spare_parts: Vec<(Pair, Range<usize>)>,
    name: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> LabelCursor<'a> {
    pub(super) fn new(reader: &'a Reader) -> LabelCursor<'a> {
        LabelCursor {
            reader,
            table: Table::with_labels(),
            symbols: LoadedPages::default(),
            last: Text::default(),
        }
    }

    /// Creates a cursor for one pass that bypasses the cache.
    pub(super) fn uncached(reader: &'a Reader) -> LabelCursor<'a> {
        LabelCursor { table: Table::uncached(), symbols: LoadedPages::uncached(), ..LabelCursor::new(reader) }
    }

    pub(super) fn offsets(&mut self, series: u32) -> Result<&Offsets> {
        self.table.entry(self.reader, series)
    }

    pub fn labels(&mut self, series: u32) -> Result<Labels> {
        self.load(series)?;
        if !labels::is_canonical(&self.last.bytes) {
            return Err(self.malformed(series));
        }
        Ok(Labels::from_canonical(&self.last.bytes))
    }

    /// Appends the canonical label bytes of a series.
    pub fn bytes(&mut self, series: u32, out: &mut Vec<u8>) -> Result<()> {
        self.load(series)?;
        out.extend_from_slice(&self.last.bytes);
        Ok(())
    }

    /// Returns the symbol of the value that a series has for the label whose name has the symbol `name`.
    pub(super) fn value(&mut self, series: u32, name: u32) -> Result<Option<u32>> {
        self.table.entry(self.reader, series)?;
        Ok(self.table.entries.labels.iter().find(|pair| pair.0 == name).map(|pair| pair.1))
    }

    /// Returns the symbol of `text`, if the block has it.
    pub(super) fn find_symbol(&mut self, text: &str) -> Result<Option<u32>> {
        let symbols = self.reader.whole(&mut self.symbols, Section::Symbols)?;
        symbols::find(symbols, text.as_bytes())
            .ok_or_else(|| self.reader.malformed(Section::Symbols, 0, "a symbol"))
    }

    /// Returns the text of a symbol.
    pub(super) fn symbol(&mut self, number: u32) -> Result<&str> {
        let symbols = self.reader.whole(&mut self.symbols, Section::Symbols)?;
        let text = symbols::get(symbols, number, &mut self.last.value).map(|()| &self.last.value);
        text.and_then(|text| str::from_utf8(text).ok())
            .ok_or_else(|| self.reader.malformed(Section::Symbols, 0, "a symbol"))
    }

    fn malformed(&self, series: u32) -> Error {
        self.reader.malformed(Section::Series, 0, &format!("the labels of series {series}"))
    }

    fn load(&mut self, series: u32) -> Result<()> {
        self.table.entry(self.reader, series)?;
        let symbols = self.reader.whole(self.symbols.or(&self.table.groups), Section::Symbols)?;
        self.last.translate(&self.table.entries.labels, symbols).ok_or_else(|| self.malformed(series))
    }
}

impl Text {
    /// Builds the canonical bytes of `labels`, copying the labels shared with the previous series.
    fn translate(&mut self, labels: &[Pair], symbols: &[u8]) -> Option<()> {
        self.spare_bytes.clear();
        self.spare_parts.clear();
        for (at, &pair) in labels.iter().enumerate() {
            let from = self.spare_bytes.len();
            let known = self.parts.get(at).filter(|part| part.0 == pair).or_else(|| {
                let at = self.parts.binary_search_by_key(&pair, |part| part.0).ok()?;
                self.parts.get(at)
            });
            if let Some((_, range)) = known {
                self.spare_bytes.extend_from_slice(self.bytes.get(range.clone())?);
            } else {
                symbols::get(symbols, pair.0, &mut self.name)?;
                symbols::get(symbols, pair.1, &mut self.value)?;
                labels::push(&mut self.spare_bytes, &self.name, &self.value);
            }
            self.spare_parts.push((pair, from..self.spare_bytes.len()));
        }
        std::mem::swap(&mut self.bytes, &mut self.spare_bytes);
        std::mem::swap(&mut self.parts, &mut self.spare_parts);
        Some(())
    }
}
