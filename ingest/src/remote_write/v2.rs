//! Decodes remote write 2: `io.prometheus.write.v2.Request`.
//!
//! ```text
//! Request    { string symbols = 4, timeseries = 5 }
//! TimeSeries { uint32 labels_refs = 1, samples = 2, histograms = 3, exemplars = 4, metadata = 5 }
//! Sample     { double value = 1, int64 timestamp = 2, int64 start_timestamp = 3 }
//! Exemplar   { uint32 labels_refs = 1, double value = 2, int64 timestamp = 3 }
//! Metadata   { type = 1, uint32 help_ref = 3, uint32 unit_ref = 4 }
//! ```
//!
//! Label references are name and value pairs of indexes into `symbols`, whose first entry is the empty string. The body
//! is scanned twice, since symbols may follow the series that use them. Label bytes are assembled after the body:
//!
//! ```text
//! Batch::bytes := body | labels of series 0 | labels of series 1 | ..
//! ```
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::histogram;
use super::wire::{Cursor, Malformed, fixed64, len, varint};
use crate::limits::Budget;
use crate::problems::{Problems, Reason};
use crate::series::{self, Text};
use crate::store::Decoded;
use crate::{Limits, Refusal, exemplars, metadata};
use model::histogram::Invalid;
use model::labels::METRIC_NAME;
use model::{Batch, BatchSeries, Exemplar, Labels, MetricType, SeriesKey};
use std::ops::Range;

const SYMBOLS: u32 = len(4);
const TIMESERIES: u32 = len(5);
/// The `timeseries` field of version 1. Version 2 reserves its number so that the versions can be distinguished.
const V1_TIMESERIES: u32 = len(1);

const LABELS_REFS: u32 = varint(1);
const LABELS_REFS_PACKED: u32 = len(1);
const SAMPLES: u32 = len(2);
const HISTOGRAMS: u32 = len(3);
const EXEMPLARS: u32 = len(4);
const METADATA: u32 = len(5);

const SAMPLE_VALUE: u32 = fixed64(1);
const SAMPLE_TIMESTAMP: u32 = varint(2);
const SAMPLE_START: u32 = varint(3);
const EXEMPLAR_VALUE: u32 = fixed64(2);
const EXEMPLAR_TIMESTAMP: u32 = varint(3);
const METADATA_TYPE: u32 = varint(1);
const METADATA_HELP: u32 = varint(3);
const METADATA_UNIT: u32 = varint(4);

/// The location of a symbol in the body.
#[derive(Clone, Copy, Debug, Default)]
struct Symbol {
    at: u32,
    len: u32,
    /// Size of the symbol as a protobuf field, including tag and length.
    field_len: u32,
}

/// Decodes the `Request` in `batch.bytes` into the columns of `batch`. After an error, the batch is partly filled
/// and must be cleared.
pub fn decode_v2(batch: &mut Batch, key: SeriesKey, limits: &Limits) -> Result<Decoded, Refusal> {
    limits.check_decoded(batch.bytes.len(), 400)?;
    let mut budget = limits.budget();
    let symbols = symbols(&batch.bytes, &mut budget)?;
    // Move the body out to read it while the columns grow. It is put back even on error, to reuse its allocation.
    let mut bytes = std::mem::take(&mut batch.bytes);
    let body_len = bytes.len();
    let mut visitor = Visitor {
        batch,
        key,
        limits,
        budget,
        symbols,
        body_len,
        assembled_to: body_len,
        current: CurrentSeries::default(),
        described: [None; METADATA_SLOTS],
        problems: Problems::default(),
        exemplars: 0,
    };
    let result = visitor.request(&mut bytes);
    bytes.truncate(visitor.assembled_to);
    let decoded = Decoded { problems: visitor.problems, exemplars: visitor.exemplars };
    batch.bytes = bytes;
    result.map(|()| decoded)
}

fn symbols(body: &[u8], budget: &mut Budget) -> Result<Vec<Symbol>, Refusal> {
    let mut symbols: Vec<Symbol> = Vec::new();
    let mut message = Cursor::new(body);
    while !message.is_done() {
        match message.key()? {
            SYMBOLS => {
                let symbol = message.bytes()?;
                if symbols.is_empty() && !symbol.is_empty() {
                    let got = series::Quoted(symbol);
                    return Err(Refusal::bad(format!("symbols[0] must be the empty string, got {got}")));
                }
                budget.take(size_of::<Symbol>())?;
                let len = symbol.len() as u32;
                symbols.push(Symbol {
                    at: (message.at() - symbol.len()) as u32,
                    len,
                    field_len: 1 + varint_len(len) + len,
                });
            }
            TIMESERIES => message.skip_len()?,
            // Skipping this field would acknowledge a version 1 request with 204 and lose its samples.
            V1_TIMESERIES => {
                message.skip_len()?;
                return Err(super::wrong_version(super::Protocol::V1));
            }
            key => message.unknown(key, 1 << 4 | 1 << 5)?,
        }
    }
    Ok(symbols)
}

/// The state of the series being decoded, apart from its samples. The vectors are reused across series.
#[derive(Default)]
struct CurrentSeries {
    refs: Vec<u32>,
    /// The label references of all exemplars of the series, concatenated.
    exemplar_refs: Vec<u32>,
    exemplars: Vec<PendingExemplar>,
    state: State,
}

/// An exemplar whose label references are not yet resolved.
struct PendingExemplar {
    /// Index range in [`CurrentSeries::exemplar_refs`].
    refs: Range<usize>,
    timestamp: i64,
    value: u64,
}

#[derive(Default)]
struct State {
    floats_at: usize,
    histograms_at: usize,
    histogram_fault: Option<Invalid>,
    histograms_rejected: u64,
    exemplar_fault: Option<String>,
    exemplars_rejected: u64,
    has_exemplars: bool,
    exemplar_latest: Option<i64>,
    described: MetadataRefs,
}

/// The unresolved metadata of a series, plus the symbol reference of its metric name.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct MetadataRefs {
    name_ref: u32,
    metric_type: u64,
    help_ref: u32,
    unit_ref: u32,
}

/// Number of slots in the cache that deduplicates the metadata sent with each series of a family.
const METADATA_SLOTS: usize = 256;

struct Visitor<'a> {
    batch: &'a mut Batch,
    key: SeriesKey,
    limits: &'a Limits,
    budget: Budget,
    symbols: Vec<Symbol>,
    body_len: usize,
    /// End of the used part of [`Batch::bytes`]. The rest is spare space.
    assembled_to: usize,
    current: CurrentSeries,
    /// Direct-mapped cache of recently added metadata, indexed by [`MetadataRefs::name_ref`].
    described: [Option<MetadataRefs>; METADATA_SLOTS],
    problems: Problems,
    exemplars: u64,
}

impl Visitor<'_> {
    fn request(&mut self, bytes: &mut Vec<u8>) -> Result<(), Refusal> {
        let mut at = 0;
        while at < self.body_len {
            // Recreate the cursor for each field, because `finish` appends label bytes to the vector it borrows.
            let mut message = Cursor::resume(bytes.get(..self.body_len).unwrap_or_default(), at);
            match message.key()? {
                TIMESERIES => {
                    let series = message.message()?;
                    at = message.at();
                    self.series(series)?;
                    self.finish(bytes)?;
                }
                // The first pass has already read the symbols and validated all other fields.
                SYMBOLS => {
                    message.skip_len()?;
                    at = message.at();
                }
                key => {
                    message.unknown(key, 0)?;
                    at = message.at();
                }
            }
        }
        Ok(())
    }

    #[inline]
    fn series(&mut self, mut message: Cursor) -> Result<(), Refusal> {
        self.current.refs.clear();
        self.current.state = State {
            floats_at: self.batch.timestamps.len(),
            histograms_at: self.batch.histograms.len(),
            ..State::default()
        };
        while !message.is_done() {
            match message.key()? {
                LABELS_REFS_PACKED => refs(message.message()?, &mut self.current.refs, &mut self.budget)?,
                LABELS_REFS => {
                    self.budget.take(size_of::<u32>())?;
                    self.current.refs.push(message.varint()? as u32);
                }
                SAMPLES => {
                    let (timestamp, value, start) = sample(message.message()?)?;
                    self.budget.take(24)?;
                    if start != 0 && self.batch.starts.is_empty() {
                        self.batch.starts.resize(self.batch.timestamps.len(), 0);
                    }
                    if start != 0 || !self.batch.starts.is_empty() {
                        self.batch.starts.push(start);
                    }
                    self.batch.timestamps.push(timestamp);
                    self.batch.values.push(value);
                }
                HISTOGRAMS => {
                    let mut row = histogram::decode(message.message()?, &mut self.budget, true)?;
                    match histogram::accept(&mut row) {
                        Ok(()) => self.batch.histograms.push(row),
                        Err(why) => {
                            self.current.state.histograms_rejected += 1;
                            self.current.state.histogram_fault.get_or_insert(why);
                        }
                    }
                }
                EXEMPLARS => self.exemplar(message.message()?)?,
                METADATA => metadata_refs(message.message()?, &mut self.current.state.described)?,
                key => message.unknown(key, 0b11_1110)?,
            }
        }
        Ok(())
    }

    fn exemplar(&mut self, mut message: Cursor) -> Result<(), Refusal> {
        self.exemplars += 1;
        let CurrentSeries { exemplar_refs, exemplars, state, .. } = &mut self.current;
        if !std::mem::replace(&mut state.has_exemplars, true) {
            exemplar_refs.clear();
            exemplars.clear();
        }
        let at = exemplar_refs.len();
        let (mut timestamp, mut value) = (0, 0);
        while !message.is_done() {
            match message.key()? {
                LABELS_REFS_PACKED => refs(message.message()?, exemplar_refs, &mut self.budget)?,
                LABELS_REFS => {
                    self.budget.take(size_of::<u32>())?;
                    exemplar_refs.push(message.varint()? as u32);
                }
                EXEMPLAR_VALUE => value = message.fixed64()?,
                EXEMPLAR_TIMESTAMP => timestamp = message.varint()? as i64,
                key => message.unknown(key, 0b1110)?,
            }
        }
        let refs = exemplar_refs.get(at..).unwrap_or_default();
        let fault = match refs_fault(refs, self.symbols.len()) {
            Some(fault) => Some(format!("parsing exemplar: {fault}")),
            None if state.exemplar_latest.is_some_and(|latest| timestamp < latest) => {
                Some("out of order exemplar".to_string())
            }
            None => None,
        };
        match fault {
            Some(fault) => {
                state.exemplars_rejected += 1;
                state.exemplar_fault.get_or_insert(fault);
            }
            None => {
                state.exemplar_latest = Some(timestamp);
                self.budget.take(size_of::<PendingExemplar>())?;
                exemplars.push(PendingExemplar { refs: at..exemplar_refs.len(), timestamp, value });
            }
        }
        Ok(())
    }

    /// Assembles the labels of the current series and adds it to the batch. If its references are invalid, reports the
    /// problem and removes its samples.
    #[inline]
    fn finish(&mut self, bytes: &mut Vec<u8>) -> Result<(), Refusal> {
        let State { floats_at, histograms_at, .. } = self.current.state;
        let floats_len = self.batch.timestamps.len() - floats_at;
        let histograms_len = self.batch.histograms.len() - histograms_at;
        let Some(len) = labels_len(&self.current.refs, &self.symbols) else {
            self.reject();
            return Ok(());
        };
        self.budget.take(len + size_of::<BatchSeries>())?;
        let at = self.assembled_to;
        if bytes.len() < at + len + SLACK {
            // Grow in large steps to amortize the cost of resizing.
            bytes.resize(at + len + SLACK + (at - self.body_len).max(64 << 10), 0);
        }
        let (body, tail) = bytes.split_at_mut(self.body_len);
        let room = tail.get_mut(at - self.body_len..).unwrap_or_default();
        assemble(&self.current.refs, &self.symbols, body, room);
        let labels = room.get(..len).unwrap_or_default();
        if floats_len + histograms_len == 0
            || self.current.state.exemplars_rejected > 0
            || self.current.state.histograms_rejected > 0
        {
            self.report(labels, floats_len + histograms_len > 0);
        }
        if self.current.state.described != MetadataRefs::default() {
            self.describe(body, labels)?;
        }
        if self.current.state.has_exemplars {
            self.add_exemplars(body, labels)?;
        }
        if floats_len + histograms_len == 0 {
            return Ok(());
        }
        self.batch.series.push(BatchSeries {
            id: self.key.hash(labels),
            checked: false,
            labels_at: at as u32,
            labels_len: len as u32,
            floats_at: floats_at as u32,
            floats_len: floats_len as u32,
            histograms_at: histograms_at as u32,
            histograms_len: histograms_len as u32,
        });
        self.assembled_to = at + len;
        Ok(())
    }

    /// Reports invalid label references and removes the samples of the current series.
    #[cold]
    fn reject(&mut self) {
        let CurrentSeries { refs, state, .. } = &self.current;
        let rows =
            self.batch.timestamps.len() - state.floats_at + self.batch.histograms.len() - state.histograms_at;
        let fault = refs_fault(refs, self.symbols.len()).unwrap_or_default();
        self.problems.add(Reason::Malformed, rows as u64 + state.histograms_rejected, || {
            format!("parsing labels for series {}: {fault}", RefsText(refs))
        });
        self.batch.timestamps.truncate(state.floats_at);
        self.batch.values.truncate(state.floats_at);
        self.batch.starts.truncate(state.floats_at);
        self.batch.histograms.truncate(state.histograms_at);
    }

    /// Reports the problems of a series whose label references are valid.
    #[cold]
    fn report(&mut self, labels: &[u8], has_rows: bool) {
        let State {
            histogram_fault,
            histograms_rejected,
            exemplar_fault,
            exemplars_rejected,
            has_exemplars,
            ..
        } = &self.current.state;
        if !has_rows {
            // This series will not reach the sink, so validate its labels here. A label error takes precedence.
            if let Err(fault) = series::check(labels, &mut Vec::new(), self.limits) {
                self.problems.add(fault.reason(), *histograms_rejected, || fault.message(labels));
                return;
            }
            // Prometheus sends each exemplar as a separate series without samples, so that is not an error.
            if *histograms_rejected == 0 && !has_exemplars {
                self.problems.add(Reason::NoSamples, 0, || {
                    format!(
                        "TimeSeries must contain at least one sample or histogram for series {}",
                        Text(labels)
                    )
                });
            }
        }
        if let Some(why) = histogram_fault {
            self.problems.add(Reason::InvalidHistogram, *histograms_rejected, || {
                format!("{why} for series {}", Text(labels))
            });
        }
        if let Some(why) = exemplar_fault {
            self.problems.add(Reason::Exemplar, 0, || {
                format!("{why} for series {} ({exemplars_rejected} exemplars)", Text(labels))
            });
        }
    }

    /// Resolves the exemplars of the current series and adds them to the batch.
    #[cold]
    fn add_exemplars(&mut self, body: &[u8], labels: &[u8]) -> Result<(), Refusal> {
        let text = |reference: &u32| {
            let symbol = self.symbols.get(*reference as usize).copied().unwrap_or_default();
            body.get(symbol.at as usize..symbol.end()).unwrap_or_default()
        };
        let first = self.batch.exemplars.len();
        for waiting in &self.current.exemplars {
            let refs = self.current.exemplar_refs.get(waiting.refs.clone()).unwrap_or_default();
            let pairs = refs.as_chunks::<2>().0.iter().map(|[name, value]| (text(name), text(value)));
            let Some(labels) = exemplars::labels(pairs) else { continue };
            self.budget.take(size_of::<Exemplar>() + labels.as_bytes().len())?;
            let (timestamp, value) = (waiting.timestamp, f64::from_bits(waiting.value));
            self.batch.exemplars.push(Exemplar { series: Labels::default(), timestamp, value, labels });
        }
        self.budget.take(labels.len())?;
        exemplars::set_series(&mut self.batch.exemplars, first, labels, self.limits);
        Ok(())
    }

    /// Adds the metadata of the current series to the batch, unless the cache shows it was already added.
    fn describe(&mut self, body: &[u8], labels: &[u8]) -> Result<(), Refusal> {
        let text = |symbol: Symbol| body.get(symbol.at as usize..symbol.end()).unwrap_or_default();
        let name_ref = self.current.refs.as_chunks::<2>().0.iter().find_map(|[name, value]| {
            let name = self.symbols.get(*name as usize)?;
            (name.len as usize == METRIC_NAME.len() && text(*name) == METRIC_NAME.as_bytes())
                .then_some(*value)
        });
        let Some(name_ref) = name_ref else { return Ok(()) };
        let described = MetadataRefs { name_ref, ..self.current.state.described };
        let slot = self.described.get_mut(name_ref as usize % METADATA_SLOTS);
        if slot.as_ref().is_some_and(|slot| **slot == Some(described)) {
            return Ok(());
        }
        let symbol = |reference: u32| self.symbols.get(reference as usize).copied().map(text);
        for (what, reference) in [("help_ref", described.help_ref), ("unit_ref", described.unit_ref)] {
            // Reference 0 means unset, even if the symbol table is empty.
            if reference != 0 && symbol(reference).is_none() {
                let size = self.symbols.len();
                self.problems.add(Reason::Malformed, 0, || {
                    let text = Text(labels);
                    format!("parsing metadata for series {text}: {what} {reference} outside of symbols table (size {size})")
                });
                return Ok(());
            }
        }
        let metric_type = MetricType::from_wire(described.metric_type);
        let family = metadata::family(symbol(name_ref).unwrap_or_default(), metric_type);
        let help = symbol(described.help_ref).unwrap_or_default();
        let unit = symbol(described.unit_ref).unwrap_or_default();
        metadata::add(
            [family, help, unit],
            metric_type,
            self.limits,
            &mut self.budget,
            &mut self.batch.metadata,
        )?;
        if let Some(slot) = slot {
            *slot = Some(described);
        }
        Ok(())
    }
}

impl Symbol {
    #[inline(always)]
    fn end(self) -> usize {
        self.at as usize + self.len as usize
    }
}

#[inline]
fn refs(mut packed: Cursor, into: &mut Vec<u32>, budget: &mut Budget) -> Result<(), Refusal> {
    budget.take(size_of::<u32>() * packed.left())?;
    while !packed.is_done() {
        into.push(packed.varint_short()? as u32);
    }
    Ok(())
}

#[inline(always)]
fn sample(mut message: Cursor) -> Result<(i64, u64, i64), Malformed> {
    let (mut timestamp, mut value, mut start) = (0, 0, 0);
    while !message.is_done() {
        match message.key()? {
            SAMPLE_VALUE => value = message.fixed64()?,
            SAMPLE_TIMESTAMP => timestamp = message.varint()? as i64,
            SAMPLE_START => start = message.varint()? as i64,
            key => message.unknown(key, 0b1110)?,
        }
    }
    Ok((timestamp, value, start))
}

fn metadata_refs(mut message: Cursor, described: &mut MetadataRefs) -> Result<(), Malformed> {
    while !message.is_done() {
        match message.key()? {
            METADATA_TYPE => described.metric_type = message.varint()? & u64::from(u32::MAX),
            METADATA_HELP => described.help_ref = message.varint()? as u32,
            METADATA_UNIT => described.unit_ref = message.varint()? as u32,
            key => message.unknown(key, 0b1_1010)?,
        }
    }
    Ok(())
}

/// Returns Prometheus's error message for invalid references, or `None` if they are valid.
#[cold]
fn refs_fault(refs: &[u32], size: usize) -> Option<String> {
    let (pairs, rest) = refs.as_chunks::<2>();
    if !rest.is_empty() {
        return Some(format!("invalid labelRefs length {}", refs.len()));
    }
    pairs.iter().find(|pair| pair.iter().any(|r| *r as usize >= size)).map(|[name, value]| {
        format!("labelRefs {name} (name) = {value} (value) outside of symbols table (size {size})")
    })
}

/// Displays a list of references as Go does: `[1 2 3]`.
struct RefsText<'a>(&'a [u32]);

/// Maximum number of references shown in a message.
const SHOWN_MAX: usize = 128;

impl std::fmt::Display for RefsText<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let shown: Vec<String> = self.0.iter().take(SHOWN_MAX).map(u32::to_string).collect();
        write!(f, "[{}{}]", shown.join(" "), if self.0.len() > SHOWN_MAX { " …" } else { "" })
    }
}

/// Size in bytes of the fixed-length copy used for short symbols.
const WORD: usize = 32;

/// Number of bytes that [`assemble`] may write past the labels: a label's tags and lengths, and two fixed-size copies.
const SLACK: usize = 6 + 2 * WORD;

/// Protobuf tag of a label field.
const LABEL_TAG: u8 = 0x0a;
const NAME_TAG: u8 = 0x0a;
const VALUE_TAG: u8 = 0x12;

#[inline(always)]
fn varint_len(value: u32) -> u32 {
    // Equals `bits.div_ceil(7)` for 1 to 32 bits.
    let bits = 32 - (value | 1).leading_zeros();
    (9 * bits + 64) / 64
}

/// Returns the encoded size of the labels, or `None` if a reference is out of range or their number is odd.
#[inline]
fn labels_len(refs: &[u32], symbols: &[Symbol]) -> Option<usize> {
    let (pairs, rest) = refs.as_chunks::<2>();
    if !rest.is_empty() {
        return None;
    }
    pairs.iter().try_fold(0usize, |len, [name, value]| {
        // This cannot overflow, because a body is at most 1 GiB.
        let pair = symbols.get(*name as usize)?.field_len + symbols.get(*value as usize)?.field_len;
        Some(len + (1 + varint_len(pair) + pair) as usize)
    })
}

/// Writes the labels to the start of `room` in the encoding of [`model::labels`], in reference order.
///
/// Symbols are short, so copying a fixed [`WORD`] and overshooting is several times faster than an exact copy.
/// `room` must be at least [`SLACK`] bytes longer than [`labels_len`].
#[inline]
fn assemble(refs: &[u32], symbols: &[Symbol], body: &[u8], room: &mut [u8]) {
    let mut out = Out { room, at: 0 };
    for [name, value] in refs.as_chunks::<2>().0 {
        let (Some(&name), Some(&value)) = (symbols.get(*name as usize), symbols.get(*value as usize)) else {
            return;
        };
        let pair = name.field_len + value.field_len;
        if !out.short_label(body, pair, name, value) {
            out.tag(LABEL_TAG, pair);
            out.tag(NAME_TAG, name.len);
            out.copy(body, name);
            out.tag(VALUE_TAG, value.len);
            out.copy(body, value);
        }
    }
}

struct Out<'a> {
    room: &'a mut [u8],
    at: usize,
}

impl Out<'_> {
    #[inline(always)]
    fn byte(&mut self, byte: u8) {
        if let Some(to) = self.room.get_mut(self.at) {
            *to = byte;
            self.at += 1;
        }
    }

    #[inline(always)]
    fn tag(&mut self, tag: u8, mut len: u32) {
        self.byte(tag);
        while len >= 0x80 {
            self.byte(len as u8 | 0x80);
            len >>= 7;
        }
        self.byte(len as u8);
    }

    /// Fast path for the common label whose name and value each fit in a [`WORD`]. Returns false if they do not, or if
    /// reading a full word would pass the end of the body.
    #[inline(always)]
    fn short_label(&mut self, body: &[u8], pair: u32, name: Symbol, value: Symbol) -> bool {
        if name.len as usize > WORD || value.len as usize > WORD {
            return false;
        }
        let word = |symbol: Symbol| body.get(symbol.at as usize..)?.first_chunk::<WORD>();
        let (Some(name_word), Some(value_word)) = (word(name), word(value)) else { return false };
        let room = self.room.get_mut(self.at..).unwrap_or_default();
        let Some(to) = room.first_chunk_mut::<{ 4 + WORD }>() else { return false };
        let (head, to) = to.split_at_mut(4);
        head.copy_from_slice(&[LABEL_TAG, pair as u8, NAME_TAG, name.len as u8]);
        to.copy_from_slice(name_word);
        // Overwrite the excess bytes copied after the name.
        let room = room.get_mut(4 + name.len as usize..).unwrap_or_default();
        let Some(to) = room.first_chunk_mut::<{ 2 + WORD }>() else { return false };
        let (head, to) = to.split_at_mut(2);
        head.copy_from_slice(&[VALUE_TAG, value.len as u8]);
        to.copy_from_slice(value_word);
        self.at += 2 + pair as usize;
        true
    }

    fn copy(&mut self, body: &[u8], symbol: Symbol) {
        let (from, len) = (symbol.at as usize, symbol.len as usize);
        if let (Some(from), Some(to)) =
            (body.get(from..from + len), self.room.get_mut(self.at..self.at + len))
        {
            to.copy_from_slice(from);
        }
        self.at += len;
    }
}
