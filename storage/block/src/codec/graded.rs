//! A variable-length code for values of very different sizes. Each value is prefixed with its bit length in unary.
//!
//! ```text
//! stream := floor: u8 | values, lowest bit first, padded to a whole byte
//! value  := 1 | the value in `floor` bits                         if it fits
//!         | n zeros | 1 | the value without its highest bit       if it has `floor + n` bits
//! ```
//!
//! This is similar to an exponential Golomb code. The exact encoded size follows from the histogram of bit lengths.

use super::Input;
use super::bits::{Writer, bit_len};

/// Maximum value width in bits, so that one load reads a value at any bit offset.
const WIDTH_MAX: u32 = 56;

/// Returns the best minimum value width (`floor`) and the resulting stream size in bits, where `lengths[n]` is the
/// number of `n`-bit values. Returns `None` if the values are too wide.
pub fn plan(lengths: &[u16]) -> Option<(u32, usize)> {
    if lengths.len() > WIDTH_MAX as usize + 1 {
        return None;
    }
    let count: usize = lengths.iter().map(|&n| usize::from(n)).sum();
    // Count and total bit length of the values that are longer than `floor` bits.
    let (mut longer, mut longer_bits) = (0, 0);
    let sizes = lengths.iter().enumerate().rev().map(|(floor, &n)| {
        let bits = 8 + (count - longer) * (1 + floor) + 2 * longer_bits - longer * floor;
        longer += usize::from(n);
        longer_bits += usize::from(n) * floor;
        (floor as u32, bits)
    });
    sizes.min_by_key(|&(_, bits)| bits)
}

/// Appends `values`, using the minimum value width (`floor`) returned by [`plan`].
pub fn encode(values: &[u64], floor: u32, out: &mut Vec<u8>) {
    out.push(floor as u8);
    let mut writer = Writer::new(out);
    for &value in values {
        let zeros = bit_len(value).saturating_sub(floor);
        let width = floor + zeros.saturating_sub(1);
        writer.put(1 << zeros, zeros + 1);
        writer.put(value & ((1 << width) - 1), width);
    }
    writer.finish();
}

/// Decodes `out.len()` values.
pub fn decode(input: &mut Input<'_>, out: &mut [i64]) -> Option<()> {
    let floor = u32::from(input.byte()?);
    let mut at = 0;
    for value in out {
        let zeros = load(input.0, at)?.trailing_zeros();
        if floor + zeros > WIDTH_MAX {
            return None;
        }
        let width = floor + zeros.saturating_sub(1);
        at += zeros as usize + 1;
        *value = (load(input.0, at)? & ((1 << width) - 1) | u64::from(zeros > 0) << width) as i64;
        at += width as usize;
    }
    input.take(at.div_ceil(8)).map(drop)
}

/// Loads at least 57 bits starting at bit offset `at`, padded with zeros past the end.
#[inline]
fn load(bytes: &[u8], at: usize) -> Option<u64> {
    let rest = bytes.get(at / 8..)?;
    let word = match rest.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => rest.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    Some(word >> (at % 8))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn values_come_back_and_take_the_bits_that_were_planned(
            drawn in prop::collection::vec((any::<u64>(), prop_oneof![8u32..=64, 60u32..=64]), 0..100)
        ) {
            let values: Vec<u64> = drawn.iter().map(|(value, shift)| value.unbounded_shr(*shift)).collect();
            let mut lengths = [0; WIDTH_MAX as usize + 1];
            values.iter().for_each(|&value| lengths[bit_len(value) as usize] += 1);
            let (best, bits) = plan(&lengths).unwrap();
            for floor in [best, 0, WIDTH_MAX] {
                let (mut bytes, mut back) = (Vec::new(), vec![0; values.len()]);
                encode(&values, floor, &mut bytes);
                prop_assert!(bytes.len() == bits.div_ceil(8) || floor != best && bytes.len() > bits / 8);
                let mut input = Input(&bytes);
                prop_assert!(decode(&mut input, &mut back).is_some() && input.0.is_empty());
                prop_assert!(back.iter().map(|&value| value as u64).eq(values.iter().copied()));
                prop_assert!(decode(&mut Input(&bytes[..bytes.len() - 1]), &mut back).is_none());
            }
        }
    }
}
