//! Encodes Prometheus's float chunks (type XOR).
//!
//! ```text
//! chunk := count: u16 BE, first, second, later*
//! first := time: zigzag varint, value: 64 bits
//! then timestamps as a varint delta (second) or a delta of deltas (later), values as the XOR with the previous value
//! ```

use super::bits::{Bits, XorEncoder};
use model::varint::zigzag;

/// The bit widths for the delta of deltas of timestamps.
const DISTANCES: [u32; 4] = [14, 17, 20, 64];

/// Encodes a chunk of 1 to 65,535 samples.
pub fn encode(timestamps: &[i64], values: &[f64]) -> Vec<u8> {
    let mut out = Bits::default();
    out.put(timestamps.len() as u64, 16);
    let (mut before, mut distance) = (timestamps[0], 0);
    out.put_varint(zigzag(before));
    out.put_float(values[0]);
    let mut row = XorEncoder::after(values[0]);
    for (i, (&timestamp, &value)) in timestamps.iter().zip(values).enumerate().skip(1) {
        let next = timestamp.wrapping_sub(before);
        match i {
            1 => out.put_varint(next as u64),
            _ => out.put_sized(next.wrapping_sub(distance), &DISTANCES),
        }
        (before, distance) = (timestamp, next);
        row.put(&mut out, value);
    }
    out.into_bytes()
}
