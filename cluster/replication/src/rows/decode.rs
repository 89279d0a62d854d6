//! Decodes sections into batches.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::{Error, INTEGER_MAX, flag, form, kind};
use cluster_core::wire::Malformed;
use model::{Batch, BatchSeries, Histogram, HistogramRow, Input, SeriesId, SeriesKey, Shard, labels, varint};

/// Size limits for a decoded batch. They are checked before memory is allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of series.
    pub series_max: u32,
    /// Maximum number of float rows.
    pub rows_max: u32,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { series_max: 1 << 20, rows_max: 1 << 22 }
    }
}

/// Maps the sender's series numbers to series ids.
pub trait Dictionary {
    /// Returns the id for a number, or `None` if the number is unknown.
    fn resolve(&mut self, number: u32) -> Option<SeriesId>;

    /// Maps `number` to `id`. Returns false if the definition is invalid, for example if the number is out of range.
    fn define(&mut self, number: u32, id: SeriesId) -> bool;
}

/// A dictionary for sections without series numbers. It resolves nothing and rejects all definitions.
pub struct NoNumbers;

impl Dictionary for NoNumbers {
    fn resolve(&mut self, _: u32) -> Option<SeriesId> {
        None
    }

    fn define(&mut self, _: u32, _: SeriesId) -> bool {
        false
    }
}

/// A section whose body has not been decoded yet.
#[derive(Clone, Copy, Debug)]
pub struct Section<'a> {
    /// The shard of all series in the section.
    pub shard: Shard,
    /// The generation of the section's series numbers.
    pub generation: u32,
    pub(super) rest: &'a [u8],
    /// The whole encoded section, including its header.
    pub bytes: &'a [u8],
}

const MALFORMED: Malformed = Malformed { what: "rows" };

/// Splits `bytes` into sections. The iterator ends after the first error.
pub fn sections(bytes: &[u8]) -> impl Iterator<Item = Result<Section<'_>, Error>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let section = cut(rest);
        rest = section.map_or(&[], |(_, behind)| behind);
        Some(section.map(|(section, _)| section).ok_or(MALFORMED.into()))
    })
}

fn cut(bytes: &[u8]) -> Option<(Section<'_>, &[u8])> {
    let (shard, rest) = bytes.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (body, behind) = rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
    let (generation, rest) = varint::take(body)?;
    let section = Section {
        shard: Shard(u16::from_le_bytes(*shard)),
        generation: u32::try_from(generation).ok()?,
        rest,
        bytes: bytes.get(..bytes.len() - behind.len())?,
    };
    Some((section, behind))
}

/// Decodes sections into batches.
#[derive(Clone, Copy, Debug)]
pub struct Decoder {
    /// The key for hashing labels into series ids.
    pub key: SeriesKey,
    /// The cluster's shard count, used to check that each series belongs to its section's shard.
    pub shards: u32,
    pub limits: Limits,
}

impl Decoder {
    /// Appends a section's series to `into`. Only series that were sent with labels have labels and are `checked`.
    /// The indices of series with an unknown number are added to `unresolved`, and their ids are meaningless.
    ///
    /// After an error, the batch is incomplete and must not be used.
    pub fn decode(
        &self,
        section: &Section<'_>,
        dictionary: &mut impl Dictionary,
        into: &mut Batch,
        unresolved: &mut Vec<u32>,
    ) -> Result<(), Error> {
        let input = &mut Input(section.rest);
        let count = read_count(input).ok_or(MALFORMED)?;
        let first = into.series.len();
        within("series", u64::from(self.limits.series_max), (first + count) as u64)?;
        let flags = input.byte().ok_or(MALFORMED)?;
        into.series.reserve(count);
        self.names(section.shard, count, input, dictionary, into, unresolved)?;
        let floats = into.timestamps.len();
        self.runs(first, input, into)?;
        if flags & flag::STARTS != 0 {
            into.starts.resize(floats, 0);
            into.starts.reserve(into.timestamps.len() - floats);
            let mut start = 0i64;
            for _ in floats..into.timestamps.len() {
                start = start.wrapping_add(input.signed().ok_or(MALFORMED)?);
                into.starts.push(start);
            }
        } else if !into.starts.is_empty() {
            into.starts.resize(into.timestamps.len(), 0);
        }
        if flags & flag::HISTOGRAMS != 0 {
            histograms(first, input, into).ok_or(MALFORMED)?;
        }
        match flags & !(flag::STARTS | flag::HISTOGRAMS) == 0 && input.0.is_empty() {
            true => Ok(()),
            false => Err(MALFORMED.into()),
        }
    }

    fn names(
        &self,
        shard: Shard,
        count: usize,
        input: &mut Input<'_>,
        dictionary: &mut impl Dictionary,
        into: &mut Batch,
        unresolved: &mut Vec<u32>,
    ) -> Result<(), Error> {
        let here = |id: SeriesId| (id.shard(self.shards) == shard).then_some(id).ok_or(MALFORMED);
        let end = into.series.len() + count;
        let mut number = 0u32;
        let mut series = BatchSeries {
            id: SeriesId(0),
            checked: false,
            labels_at: 0,
            labels_len: 0,
            floats_at: 0,
            floats_len: 0,
            histograms_at: 0,
            histograms_len: 0,
        };
        while into.series.len() < end {
            let head = input.varint().ok_or(MALFORMED)?;
            let run = usize::try_from(head >> 3).map_err(|_| MALFORMED)?;
            if run == 0 || run > end - into.series.len() {
                return Err(MALFORMED.into());
            }
            for _ in 0..run {
                match head & 7 {
                    kind::REF => {
                        number = read_number(input, number).ok_or(MALFORMED)?;
                        series.id = dictionary.resolve(number).unwrap_or_else(|| {
                            unresolved.push(into.series.len() as u32);
                            SeriesId(0)
                        });
                    }
                    kind::ID => series.id = here(read_id(input).ok_or(MALFORMED)?)?,
                    kind::DEFINE => {
                        number = read_number(input, number).ok_or(MALFORMED)?;
                        series.id = here(read_id(input).ok_or(MALFORMED)?)?;
                        define(dictionary, number, series.id)?;
                    }
                    named @ (kind::LABELS | kind::DEFINE_LABELS) => {
                        if named == kind::DEFINE_LABELS {
                            number = read_number(input, number).ok_or(MALFORMED)?;
                        }
                        let len = read_count(input).ok_or(MALFORMED)?;
                        let labels = input.take(len).ok_or(MALFORMED)?;
                        if !labels::is_canonical(labels) {
                            return Err(MALFORMED.into());
                        }
                        series.id = here(self.key.id(labels))?;
                        if named == kind::DEFINE_LABELS {
                            define(dictionary, number, series.id)?;
                        }
                        let at = into.bytes.len();
                        within("bytes of labels", u64::from(u32::MAX), (at + len) as u64)?;
                        into.bytes.extend_from_slice(labels);
                        series.checked = true;
                        (series.labels_at, series.labels_len) = (at as u32, len as u32);
                    }
                    _ => return Err(MALFORMED.into()),
                }
                into.series.push(series);
                (series.checked, series.labels_at, series.labels_len) = (false, 0, 0);
            }
        }
        Ok(())
    }

    /// Decodes the float rows of the series from index `first` on.
    fn runs(&self, first: usize, input: &mut Input<'_>, into: &mut Batch) -> Result<(), Error> {
        let Batch { series, timestamps, values, .. } = into;
        let mut series = series.get_mut(first..).ok_or(MALFORMED)?.iter_mut();
        let mut time = 0i64;
        // Offset and length of the timestamps of the most recent series with several rows.
        let mut before = (0, 0);
        while series.len() > 0 {
            let (repeat, count) = (input.varint().ok_or(MALFORMED)?, input.varint().ok_or(MALFORMED)?);
            let room = u64::from(self.limits.rows_max).saturating_sub(timestamps.len() as u64);
            let rows = repeat.saturating_mul(count);
            if rows > room {
                let max = u64::from(self.limits.rows_max);
                return Err(Error::TooMuch {
                    what: "rows",
                    max,
                    got: rows.saturating_add(timestamps.len() as u64),
                });
            }
            if repeat == 0 || repeat > series.len() as u64 {
                return Err(MALFORMED.into());
            }
            let (repeat, count) = (repeat as usize, count as usize);
            let at = timestamps.len();
            for (i, one) in series.by_ref().take(repeat).enumerate() {
                (one.floats_at, one.floats_len) = ((at + i * count) as u32, count as u32);
            }
            match count {
                0 => {}
                1 => singles(repeat, &mut time, input, timestamps, values).ok_or(MALFORMED)?,
                _ => {
                    timestamps.reserve(repeat * count);
                    values.reserve(repeat * count);
                    for _ in 0..repeat {
                        several(count, &mut time, &mut before, input, timestamps, values).ok_or(MALFORMED)?;
                    }
                }
            }
        }
        Ok(())
    }
}

fn define(dictionary: &mut impl Dictionary, number: u32, id: SeriesId) -> Result<(), Error> {
    if dictionary.define(number, id) { Ok(()) } else { Err(MALFORMED.into()) }
}

fn within(what: &'static str, max: u64, got: u64) -> Result<(), Error> {
    if got > max { Err(Error::TooMuch { what, max, got }) } else { Ok(()) }
}

/// Decodes a run of `repeat` series with one row each.
fn singles(
    repeat: usize,
    time: &mut i64,
    input: &mut Input<'_>,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<u64>,
) -> Option<()> {
    if repeat > input.0.len() {
        return None;
    }
    timestamps.reserve(repeat);
    for _ in 0..repeat {
        *time = time.wrapping_add(input.signed()?);
        timestamps.push(*time);
    }
    let bitmap = input.take(repeat.div_ceil(8))?;
    values.reserve(repeat);
    let mut left = repeat;
    for &bits in bitmap {
        let here = left.min(8);
        if bits >> (here - 1) >> 1 != 0 {
            // A padding bit after the last row is set.
            return None;
        }
        for bit in 0..here {
            values.push(if bits >> bit & 1 == 1 { float(input.signed()?)? } else { input.word()? });
        }
        left -= here;
    }
    Some(())
}

/// Decodes a series with several rows.
fn several(
    count: usize,
    time: &mut i64,
    before: &mut (usize, usize),
    input: &mut Input<'_>,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<u64>,
) -> Option<()> {
    let at = timestamps.len();
    let form = input.byte()?;
    match form & form::TIMES {
        form::TIMES_SAME => {
            let (from, same) = *before;
            if same != count {
                return None;
            }
            timestamps.extend_from_within(from..from + count);
            *time = timestamps.get(at).copied().unwrap_or_default();
        }
        form::TIMES_REGULAR => {
            *time = time.wrapping_add(input.signed()?);
            let step = input.signed()?;
            let mut next = *time;
            for _ in 0..count {
                timestamps.push(next);
                next = next.wrapping_add(step);
            }
        }
        form::TIMES_ANY => {
            *time = time.wrapping_add(input.signed()?);
            let mut step = input.signed()?;
            let mut next = time.wrapping_add(step);
            timestamps.push(*time);
            timestamps.push(next);
            for _ in 2..count {
                step = step.wrapping_add(input.signed()?);
                next = next.wrapping_add(step);
                timestamps.push(next);
            }
        }
        _ => return None,
    }
    *before = (at, count);
    match form & !form::TIMES {
        form::VALUES_CONSTANT => {
            let value = input.word()?;
            values.resize(values.len() + count, value);
        }
        form::VALUES_INTEGERS => {
            let mut value = 0i64;
            for _ in 0..count {
                value = value.wrapping_add(input.signed()?);
                values.push(float(value)?);
            }
        }
        form::VALUES_XOR => {
            let mut value = input.word()?;
            values.push(value);
            for _ in 1..count {
                value ^= read_xor(input)?;
                values.push(value);
            }
        }
        form::VALUES_RAW => {
            let bytes = input.take(count.checked_mul(8)?)?;
            values.extend(bytes.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)));
        }
        _ => return None,
    }
    Some(())
}

/// Returns the bits of a float that was encoded as an integer.
#[inline]
fn float(integer: i64) -> Option<u64> {
    if integer.unsigned_abs() >= INTEGER_MAX as u64 {
        return None;
    }
    Some((integer as f64).to_bits())
}

fn histograms(first: usize, input: &mut Input<'_>, into: &mut Batch) -> Option<()> {
    let series = into.series.get_mut(first..)?;
    let count = read_count(input)?;
    let mut index = 0usize;
    for i in 0..count {
        let step = usize::try_from(input.varint()?).ok()?;
        if i > 0 && step == 0 {
            return None;
        }
        index = index.checked_add(step)?;
        let one = series.get_mut(index)?;
        let rows = read_count(input)?;
        one.histograms_at = u32::try_from(into.histograms.len()).ok()?;
        one.histograms_len = u32::try_from(rows).ok()?;
        let mut timestamp = 0i64;
        for _ in 0..rows {
            timestamp = timestamp.wrapping_add(input.signed()?);
            let start = input.signed()?;
            let (histogram, rest) = Histogram::decode(input.0)?;
            input.0 = rest;
            into.histograms.push(HistogramRow { timestamp, start, histogram });
        }
    }
    Some(())
}

#[inline]
pub(super) fn read_id(input: &mut Input<'_>) -> Option<SeriesId> {
    input.array().map(|id| SeriesId(u128::from_le_bytes(id)))
}

/// Reads a series number, encoded as a delta from `before`.
#[inline]
pub(super) fn read_number(input: &mut Input<'_>, before: u32) -> Option<u32> {
    i64::from(before).checked_add(input.signed()?)?.try_into().ok()
}

/// Reads a count of items that take at least one byte each, so it cannot exceed the remaining input.
pub(super) fn read_count(input: &mut Input<'_>) -> Option<usize> {
    input.count(usize::MAX).filter(|count| *count <= input.0.len())
}

/// Reads the XOR mask to apply to the previous value.
#[inline]
fn read_xor(input: &mut Input<'_>) -> Option<u64> {
    let control = input.byte()?;
    let (leading, trailing) = (usize::from(control >> 4), u32::from(control & 15));
    let used = 8usize.checked_sub(leading + trailing as usize)?;
    let mut word = [0; 8];
    word.get_mut(..used)?.copy_from_slice(input.take(used)?);
    Some(u64::from_le_bytes(word).unbounded_shl(trailing * 8))
}
