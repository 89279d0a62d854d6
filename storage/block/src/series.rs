//! The series table: the labels and sample offsets of every series, each entry delta-encoded against the previous one.
//!
//! ```text
//! shapes  := (count: varint | symbol of a label name: varint x count) for each list of names that occurs
//! groups  := start in the series section: u32, for every 16th series
//! series  := groups
//! group   := where the first series' values start: varint | up to 16 entries
//! entry   := offset of the shape: varint
//!            | one bit a label, lowest first, set if the value is not the predicted one: (count + 7) / 8 bytes
//!            | symbol of the value - predicted: zigzag varint, for each set bit
//!            | (offset of the column + 1) * 2 + has extras: varint; 0 or 1 if there are no floats
//!            | [length of the values: varint, if there are floats]
//!            | [offset of the extras: varint | their length: varint, if there are extras]
//! ```
//!
//! A label's predicted value is its value in the previous entry, or 0 if it has none. Prediction restarts with each
//! group. Offsets are relative to their section. A series' values directly follow those of the previous series.

use model::{Input, varint};
use std::ops::Range;

/// Number of series in a group, and so the maximum number of entries decoded to reach a series.
pub(super) const GROUP: usize = 16;

/// A label as the symbol numbers of its name and value.
pub(super) type Pair = (u32, u32);

/// Offsets of a series' samples, relative to their sections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Offsets {
    /// Offset of the timestamp column, if there are floats.
    pub column: Option<usize>,
    pub values: Range<usize>,
    pub extras: Option<Range<usize>>,
}

/// Appends the entry of a series with these labels.
pub(super) fn encode(shape: usize, labels: &[Pair], before: &[Pair], places: &Offsets, out: &mut Vec<u8>) {
    varint::put(out, shape as u64);
    let mask = out.len();
    out.resize(mask + labels.len().div_ceil(8), 0);
    for (i, &(name, value)) in labels.iter().enumerate() {
        let predicted = predict(before, name);
        if value != predicted {
            out[mask + i / 8] |= 1 << (i % 8);
            varint::put(out, varint::zigzag(i64::from(value) - i64::from(predicted)));
        }
    }
    let column = places.column.map_or(0, |at| at as u64 + 1);
    varint::put(out, column << 1 | u64::from(places.extras.is_some()));
    if places.column.is_some() {
        varint::put(out, places.values.len() as u64);
    }
    if let Some(extras) = &places.extras {
        varint::put(out, extras.start as u64);
        varint::put(out, extras.len() as u64);
    }
}

fn predict(before: &[Pair], name: u32) -> u32 {
    let at = before.binary_search_by_key(&name, |pair| pair.0);
    at.ok().and_then(|at| before.get(at)).map_or(0, |pair| pair.1)
}

/// Decodes a group's entries sequentially. The caller must pass the same group bytes to every call.
#[derive(Default)]
pub(super) struct Entries {
    /// Offset of the next entry in the group.
    at: usize,
    values_at: usize,
    /// Labels of the last decoded entry, if `keep_labels` was set.
    pub labels: Vec<Pair>,
    spare: Vec<Pair>,
}

impl Entries {
    /// Moves to the start of a group.
    pub fn begin(&mut self, group: &[u8]) -> Option<()> {
        let mut input = Input(group);
        self.values_at = input.count(usize::MAX)?;
        self.at = group.len() - input.0.len();
        self.labels.clear();
        Some(())
    }

    /// Decodes the next entry. `labels` is valid only if `keep_labels` was set for every entry of the group so far.
    #[inline]
    pub fn next(&mut self, group: &[u8], shapes: &[u8], keep_labels: bool) -> Option<Offsets> {
        let mut input = Input(group.get(self.at..)?);
        let shape = input.count(shapes.len())?;
        let mut shape = Input(shapes.get(shape..)?);
        let count = shape.count(shape.0.len())?;
        let mask = input.take(count.div_ceil(8))?;
        if keep_labels {
            self.spare.clear();
            for i in 0..count {
                let name = shape.number()?;
                let predicted = predict(&self.labels, name);
                let changed = mask.get(i / 8)? >> (i % 8) & 1 != 0;
                let delta = if changed { input.signed()? } else { 0 };
                let value = u32::try_from(i64::from(predicted).checked_add(delta)?).ok()?;
                self.spare.push((name, value));
            }
            std::mem::swap(&mut self.labels, &mut self.spare);
        } else {
            for _ in 0..mask.iter().map(|byte| byte.count_ones()).sum::<u32>() {
                input.varint()?;
            }
        }
        let place = input.count(usize::MAX)?;
        let column = (place >> 1).checked_sub(1);
        let len = if column.is_some() { input.count(usize::MAX)? } else { 0 };
        let values = self.values_at..self.values_at.checked_add(len)?;
        self.values_at = values.end;
        let extras = if place & 1 != 0 {
            let at = input.count(usize::MAX)?;
            Some(at..at.checked_add(input.count(usize::MAX)?)?)
        } else {
            None
        };
        self.at = group.len() - input.0.len();
        Some(Offsets { column, values, extras })
    }
}
