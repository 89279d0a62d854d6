//! The plain floats of a rows record.
//!
//! No row depends on another record, so a damaged record costs only its own samples.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use crate::decimal::{self, Decimal, SCALES};
use model::{Input, varint};
use planted::plant;
use std::hint::select_unpredictable;

/// The number of a series, a timestamp and a value.
pub type Float = (u32, i64, f64);

/// Bits of a row's control byte.
const LENGTH: u8 = 0x0f;
const SCALE_SHIFT: u8 = 4;
const HAS_NUMBER: u8 = 0x40;
const HAS_TIME: u8 = 0x80;

/// The length of a value that is stored as its bits.
const RAW: usize = 8;

/// A row whose value has been shortened.
struct Row {
    number: u32,
    time: i64,
    word: u64,
    scale: u8,
    len: u8,
}

/// Collects rows, and writes them at the end. The position of a row depends on the divisions for the previous one, so
/// writing it at once would make each append wait for them.
#[derive(Default)]
pub struct Encoder(Vec<Row>);

impl Encoder {
    #[inline]
    pub fn push(&mut self, number: u32, time: i64, value: f64) {
        plant!(RoundLoggedValues, let value = value.round());
        let Decimal { scale, word } = Decimal::shortest(value);
        let short = varint::zigzag(word);
        let (word, len) = select_unpredictable(
            scale == decimal::RAW,
            (word.cast_unsigned(), RAW),
            (short, RAW - short.leading_zeros() as usize / 8),
        );
        self.0.push(Row { number, time, word, scale: scale % decimal::RAW, len: len as u8 });
    }

    /// Returns the memory of the rows in bytes. Their encoding is no larger.
    pub fn len(&self) -> usize {
        size_of_val(&self.0[..])
    }

    /// Appends the rows to `into`, and resets the encoder.
    pub fn finish(&mut self, into: &mut Vec<u8>) {
        varint::put(into, self.0.len() as u64);

        // The series number and timestamp that the next row need not state.
        let mut next_number = 0;
        let mut next_time = 0;
        for Row { number, time, word, scale, len } in self.0.drain(..) {
            let number_step = i64::from(number.wrapping_sub(next_number).cast_signed());
            let time_step = time.wrapping_sub(next_time);
            let flag = |step, flag| if step == 0 { 0 } else { flag };
            into.push(flag(time_step, HAS_TIME) | flag(number_step, HAS_NUMBER) | scale << SCALE_SHIFT | len);
            for step in [number_step, time_step] {
                if step != 0 {
                    varint::put(into, varint::zigzag(step));
                }
            }

            // A copy of a fixed size needs no call.
            into.extend_from_slice(&word.to_le_bytes());
            into.truncate(into.len() - RAW + usize::from(len));
            next_number = number.wrapping_add(1);
            next_time = time;
        }
    }
}

pub fn decode(input: &mut Input<'_>) -> Option<Vec<Float>> {
    let count = input.count(input.0.len())?;
    let mut rows = Vec::with_capacity(count);
    let mut number = 0u32;
    let mut time = 0i64;
    for _ in 0..count {
        let control = input.byte()?;
        if control & HAS_NUMBER != 0 {
            number = number.wrapping_add_signed(input.signed()?.try_into().ok()?);
        }
        if control & HAS_TIME != 0 {
            time = time.wrapping_add(input.signed()?);
        }
        let value = match usize::from(control & LENGTH) {
            RAW => input.float()?,
            len @ ..RAW => {
                let scale = SCALES.get(usize::from(control >> SCALE_SHIFT) % SCALES.len())?;
                varint::unzigzag(take_word(input, len)?) as f64 / scale
            }
            _ => return None,
        };
        rows.push((number, time, value));
        number = number.wrapping_add(1);
    }
    Some(rows)
}

/// Reads a little-endian number of fewer than eight bytes.
#[inline]
fn take_word(input: &mut Input<'_>, len: usize) -> Option<u64> {
    let whole = input.0.first_chunk().map(|word| u64::from_le_bytes(*word) & !(u64::MAX << (8 * len)));
    let bytes = input.take(len)?;
    Some(whole.unwrap_or_else(|| bytes.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte))))
}

/// Decodes the three columns of version 1. A series number outside `u32` becomes `u32::MAX`.
pub fn decode_v1(input: &mut Input<'_>) -> Option<Vec<Float>> {
    let mut rows = vec![Float::default(); input.count(input.0.len())?];
    let mut time = if rows.is_empty() { 0 } else { input.signed()? };
    let mut number = 0i64;
    for row in &mut rows {
        number = number.wrapping_add(input.signed()?);
        row.0 = u32::try_from(number).unwrap_or(u32::MAX);
    }
    for row in &mut rows {
        time = time.wrapping_add(input.signed()?);
        row.1 = time;
    }
    for row in &mut rows {
        row.2 = input.float()?;
    }
    Some(rows)
}
