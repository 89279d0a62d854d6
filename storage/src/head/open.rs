//! The open rows of a series: its newest floats, in an encoding that is cheap to append to.
//!
//! The newest row is stored uncompressed. Each earlier row is a *step*: its difference from the following row. Steps
//! are decoded from newest to oldest, so a read of the last few minutes can stop early.
//!
//! ```text
//! step    := interval XOR the next interval: 0, 1, 2 or 4 bytes                        (only in memory)
//!            | the next word minus this one, without its low zero bytes and its high sign bytes | control
//!            | only if the next row has another scale: the scale of this row, and `RESCALED`
//! control : bits 0-2 and 3-5 the bytes omitted at the low and high end; bits 6-7 an index into `INTERVAL_BYTES`
//! ```
//!
//! Words and scales are those of [`Decimal`], so a counter of hundredths of a second takes as little as one of requests.

use crate::decimal::Decimal;
use model::TimeRange;

/// Maximum number of buffered rows before they are compressed into a chunk. A series with the usual interval of 15 s is
/// flushed before it has that many.
const ROWS_MAX: u8 = 160;
/// Size in bytes of the inline buffer of delta-encoded rows, chosen so that a series fills exactly two cache lines.
const TAIL: usize = 53;
const INTERVAL_BYTES: [usize; 4] = [0, 1, 2, 4];
/// Marks a change of scale. No step has this control byte, which would omit 14 bytes of a word.
const RESCALED: u8 = 0xff;

/// Up to [`ROWS_MAX`] rows in ascending order, spanning at most `u32::MAX` milliseconds.
#[derive(Clone)]
#[repr(C)]
pub struct Open {
    /// Greatest timestamp ever pushed, or `i64::MIN` initially.
    last: i64,
    /// [`Decimal::word`] of the newest row.
    word: i64,
    /// Milliseconds between the two newest rows.
    interval: u32,
    /// Milliseconds between the oldest and the newest row.
    span: u32,
    /// [`Decimal::scale`] of the newest row.
    scale: u8,
    rows: u8,
    tail_len: u8,
    /// The newest delta-encoded rows. Until this buffer is full, an append touches no other memory.
    tail: [u8; TAIL],
    /// Older delta-encoded rows, moved out of `tail`.
    spilled: Box<[u8]>,
}

impl Default for Open {
    fn default() -> Open {
        let (tail, spilled) = ([0; TAIL], Box::default());
        Open { last: i64::MIN, word: 0, interval: 0, span: 0, scale: 0, rows: 0, tail_len: 0, tail, spilled }
    }
}

impl Open {
    #[inline]
    pub fn len(&self) -> usize {
        usize::from(self.rows)
    }

    /// Returns whether `t` is greater than every timestamp ever pushed.
    #[inline]
    pub fn is_next(&self, t: i64) -> bool {
        t > self.last
    }

    /// Returns whether an in-order row at `t` fits.
    #[inline]
    pub fn has_room(&self, t: i64) -> bool {
        self.rows == 0 || (self.rows < ROWS_MAX && t.abs_diff(self.last) <= u64::from(u32::MAX - self.span))
    }

    /// Appends a row, which must be in order and fit. Updates the head's memory counter `bytes`.
    #[inline]
    pub fn push(&mut self, t: i64, v: f64, bytes: &mut usize) {
        let Decimal { scale, word } = Decimal::preferring(self.scale, v);
        if self.rows > 0 {
            let interval = t.abs_diff(self.last) as u32;
            self.push_step(self.interval ^ interval, word.wrapping_sub(self.word), bytes);
            if scale != self.scale {
                self.push_scale(bytes);
            }
            self.interval = interval;
            self.span += interval;
        }

        self.last = t;
        self.word = word;
        self.scale = scale;
        self.rows += 1;
    }

    #[inline]
    fn push_step(&mut self, interval: u32, change: i64, bytes: &mut usize) {
        let class = usize::from(interval > 0) + usize::from(interval > 0xff) + usize::from(interval > 0xffff);
        let sign_bits = (change ^ change << 1 | 1).leading_zeros();
        let high = (sign_bits / 8) as usize;
        let low = ((change.trailing_zeros() / 8) as usize).min(8 - high);

        // Whole words are written even if only some of their bytes are kept.
        if usize::from(self.tail_len) + INTERVAL_BYTES[class] + size_of::<i64>() >= TAIL {
            self.spill(bytes);
        }
        let mut at = usize::from(self.tail_len);
        self.tail[at..at + 4].copy_from_slice(&interval.to_le_bytes());
        at += INTERVAL_BYTES[class];
        self.tail[at..at + 8].copy_from_slice(&(change >> (8 * low)).to_le_bytes());
        at += 8 - high - low;
        self.tail[at] = (class << 6 | high << 3 | low) as u8;
        self.tail_len = at as u8 + 1;
    }

    /// Ends the newest step with the scale of its row.
    #[cold]
    fn push_scale(&mut self, bytes: &mut usize) {
        if usize::from(self.tail_len) + 2 > TAIL {
            self.spill(bytes);
        }
        self.tail[usize::from(self.tail_len)..][..2].copy_from_slice(&[self.scale, RESCALED]);
        self.tail_len += 2;
    }

    fn spill(&mut self, bytes: &mut usize) {
        let tail = &self.tail[..usize::from(std::mem::take(&mut self.tail_len))];
        *bytes += tail.len();
        self.spilled = [&self.spilled[..], tail].concat().into();
    }

    /// Removes all rows but keeps the last timestamp, so that older rows are still out of order.
    pub fn clear(&mut self, bytes: &mut usize) {
        *bytes = bytes.saturating_sub(self.bytes());
        *self = Open { last: self.last, ..Open::default() };
    }

    /// Removes the rows up to and including `t`, by cutting off their steps.
    pub fn remove_until(&mut self, t: i64, bytes: &mut usize) {
        match self.bounds() {
            Some((_, last)) if last <= t => return self.clear(bytes),
            Some((first, _)) if first <= t => {}
            _ => return,
        }
        let mut cursor = Cursor::new(self);
        let mut rows = 1;
        while cursor.t - i64::from(cursor.interval) > t {
            cursor.step_back();
            rows += 1;
        }
        let span = self.last.abs_diff(cursor.t) as u32;
        let removed = cursor.spilled.len() + cursor.steps.len();
        let of_spilled = removed.min(self.spilled.len());
        self.tail.copy_within(removed - of_spilled..usize::from(self.tail_len), 0);
        self.tail_len -= (removed - of_spilled) as u8;
        self.spilled = self.spilled[of_spilled..].into();
        *bytes = bytes.saturating_sub(of_spilled);
        self.rows = rows;
        self.span = span;
    }

    /// Makes rows up to `t` out of order. There must be no rows.
    pub fn skip_to(&mut self, t: i64) {
        debug_assert_eq!(self.rows, 0, "BUG: the newest row would change its timestamp");
        self.last = t;
    }

    /// Returns the first and last timestamp.
    pub fn bounds(&self) -> Option<(i64, i64)> {
        (self.rows > 0).then(|| (self.last - i64::from(self.span), self.last))
    }

    /// Iterates over the rows from newest to oldest.
    pub fn backwards(&self) -> impl Iterator<Item = (i64, f64)> {
        let mut cursor = Cursor::new(self);
        (0..self.rows).map(move |row| {
            if row > 0 {
                cursor.step_back();
            }
            (cursor.t, cursor.decimal.value())
        })
    }

    /// Iterates over the rows in `range` from newest to oldest.
    pub fn backwards_in(&self, range: TimeRange) -> impl Iterator<Item = (i64, f64)> {
        let is_near = self.bounds().is_some_and(|(first, _)| first <= range.max.0);
        let rows = self.backwards().take_while(move |row| is_near && row.0 >= range.min.0);
        rows.filter(move |row| row.0 <= range.max.0)
    }

    /// Appends the rows in `range` to two columns of equal length.
    pub fn unpack(&self, range: TimeRange, timestamps: &mut Vec<i64>, values: &mut Vec<f64>) {
        if self.bounds().is_none_or(|(first, _)| first > range.max.0) {
            return;
        }
        // Unlike the iterator, this loop keeps the cursor in registers.
        let (from, mut cursor) = (timestamps.len(), Cursor::new(self));
        for row in 0..self.rows {
            if row > 0 {
                cursor.step_back();
            }
            if cursor.t < range.min.0 {
                break;
            }
            if cursor.t <= range.max.0 {
                timestamps.push(cursor.t);
                values.push(cursor.decimal.value());
            }
        }
        timestamps[from..].reverse();
        values[from..].reverse();
    }

    /// Returns the heap memory usage in bytes.
    pub fn bytes(&self) -> usize {
        self.spilled.len()
    }
}

/// A decoded row, and the steps that lead to the earlier ones.
struct Cursor<'a> {
    t: i64,
    decimal: Decimal,
    interval: u32,
    steps: &'a [u8],
    spilled: &'a [u8],
}

impl Cursor<'_> {
    /// Starts at the newest row.
    fn new(open: &Open) -> Cursor<'_> {
        let steps = &open.tail[..usize::from(open.tail_len)];
        let decimal = Decimal { scale: open.scale, word: open.word };
        Cursor { t: open.last, decimal, interval: open.interval, steps, spilled: &open.spilled }
    }

    /// Moves to the previous row, which must exist.
    #[inline(always)]
    fn step_back(&mut self) {
        let mut control = self.pop_byte();
        if control == RESCALED {
            self.decimal.scale = self.pop_byte();
            control = self.pop_byte();
        }

        let [class, high, low] = [control >> 6, control >> 3 & 7, control & 7].map(usize::from);
        // The arithmetic shift restores the sign bytes.
        let change = pop_high(&mut self.steps, 8 - high - low).cast_signed() >> (8 * high);
        self.decimal.word = self.decimal.word.wrapping_sub(change);
        self.t -= i64::from(self.interval);
        if class > 0 {
            let len = INTERVAL_BYTES[class];
            self.interval ^= (pop_high(&mut self.steps, len) >> (64 - 8 * len)) as u32;
        }
    }

    #[inline(always)]
    fn pop_byte(&mut self) -> u8 {
        if self.steps.is_empty() {
            self.steps = std::mem::take(&mut self.spilled);
        }
        *self.steps.split_off_last().expect("BUG: an open row has no step")
    }
}

/// Removes `len` bytes (at most eight) from the end and returns them as the high bytes of a little-endian number.
#[inline(always)]
fn pop_high(bytes: &mut &[u8], len: usize) -> u64 {
    let (rest, taken) = bytes.split_at(bytes.len() - len);
    match std::mem::replace(bytes, rest).last_chunk() {
        Some(word) => u64::from_le_bytes(*word) & !u64::MAX.unbounded_shr(8 * len as u32),
        None => taken.iter().fold(0, |number, byte| number >> 8 | u64::from(*byte) << 56),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decimal::any_bits;
    use proptest::prelude::*;

    /// Generates intervals of every encoded length, with the bits of an unrelated value or of a change to the last one.
    /// A change has any number of zero bytes at either end.
    fn steps() -> impl Strategy<Value = Vec<(u64, (Option<u64>, i64))>> {
        let interval =
            prop_oneof![60 => Just(15_000), 30 => 14_900u64..15_500, 9 => 1u64..1 << 25, 1 => 1u64..1 << 33];
        let change = (any::<i64>(), 0u32..=64, 0u32..64).prop_map(|(x, a, b)| x.unbounded_shr(a) << b);
        prop::collection::vec((interval, (prop::option::of(any_bits()), change)), 0..400)
    }

    #[test]
    fn a_decimal_counter_takes_two_bytes_per_row() {
        let mut open = Open::default();
        let mut bytes = 0;
        for row in 0..100 {
            open.push(15_000 * row, (123_456_789 + 97 * row) as f64 / 100.0, &mut bytes);
        }
        // The first step also has the interval.
        assert_eq!(bytes + usize::from(open.tail_len), 2 + 2 * 99);
    }

    proptest! {
        #[test]
        fn rows_of_any_range_come_back_bit_for_bit(
            start in prop_oneof![Just(i64::MIN), -1000i64..1000, Just(i64::MAX - (1 << 42))],
            steps in steps(), from in 0i64..2_000_000, to in 0i64..100_000, flush_rows in 1usize..300
        ) {
            let (mut open, mut rows, mut bytes) = (Open::default(), Vec::new(), 0);
            let (mut t, mut bits) = (start, 0);
            for (interval, (other, change)) in steps {
                t += interval as i64;
                bits = other.unwrap_or(u64::wrapping_add_signed(bits, change));
                if !open.has_room(t) {
                    open.clear(&mut bytes);
                    prop_assert!(rows.drain(..).all(|(t, _)| !open.is_next(t)));
                }
                open.push(t, f64::from_bits(bits), &mut bytes);
                rows.push((t, bits));
                if let Some(until) = t.checked_sub(from + 1).filter(|_| rows.len() == flush_rows) {
                    open.remove_until(until, &mut bytes);
                    rows.retain(|row| row.0 > until);
                }
                prop_assert_eq!((open.bounds(), open.bytes()), (Some((rows[0].0, t)), bytes));
                for range in [TimeRange::ALL, TimeRange::new(t.saturating_sub(from), t.saturating_sub(to))] {
                    let (mut timestamps, mut values) = (Vec::new(), Vec::new());
                    open.unpack(range, &mut timestamps, &mut values);
                    let found = timestamps.into_iter().zip(values.into_iter().map(f64::to_bits));
                    prop_assert!(found.eq(rows.iter().copied().filter(|row| range.contains(row.0))));
                }
            }
        }
    }
}
