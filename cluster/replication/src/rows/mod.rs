//! The encoding of rows between nodes, used by writes, hints, read responses and repair. A section holds one shard.
//!
//! ```text
//! sections := section*
//! section  := shard:u16  length:u32  body                 length: bytes of the body; little-endian
//! body     := generation  series  flags:u8  names  runs  [starts]  [histograms]
//! names    := ( count << 3 | kind  name x count )*        until all series are named
//! name     := Ref: number | Id: id | Define: number id | Labels: bytes | DefineLabels: number bytes
//! runs     := ( repeat  count  rows )*                    until all series have their float rows
//! rows     := count 0: nothing
//!             count 1: time x repeat  integers:bitmap  value x repeat
//!             count n: ( form:u8  times  values ) x repeat
//! ```
//!
//! Integers are varints. Series numbers and timestamps are zigzag deltas from the previous one, as are integer values
//! within a series. In a typical write, each series has one row and a number that the receiver already knows, so it
//! takes one or two bytes for the number, one for the timestamp, and the value. `docs/format/rows.md` has the details.
//!
//! A series is sent with its labels if the receiver may not know it. The receiver computes the id with the cluster's
//! key, so a sender cannot store labels under the wrong id. Decoding checks sizes before allocating, and never panics.

mod decode;
mod encode;
mod rename;
#[cfg(test)]
mod tests;

pub use decode::{Decoder, Dictionary, Limits, NoNumbers, Section, sections};
pub use encode::{Encoder, Name, Rows, Values};
pub(crate) use rename::rename;

use cluster_core::wire::Malformed;

/// An error from decoding sections.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not in this format, or are inconsistent.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// A size limit was exceeded.
    #[error("{what}: {got} exceeds the limit of {max} per message")]
    TooMuch {
        /// The name of the limited quantity.
        what: &'static str,
        max: u64,
        /// The size that the input declares.
        got: u64,
    },
}

/// Tags for the variants of [`Name`].
mod kind {
    pub const REF: u64 = 0;
    pub const ID: u64 = 1;
    pub const DEFINE: u64 = 2;
    pub const LABELS: u64 = 3;
    pub const DEFINE_LABELS: u64 = 4;
}

/// Bits of a section's flags.
mod flag {
    /// Float rows have start timestamps.
    pub const STARTS: u8 = 1;
    /// The section contains histograms.
    pub const HISTOGRAMS: u8 = 2;
}

/// Encodings for a series with several rows. The form byte combines one `TIMES_*` with one `VALUES_*` constant.
mod form {
    /// The same timestamps as the previous series with several rows.
    pub const TIMES_SAME: u8 = 0;
    /// Evenly spaced timestamps.
    pub const TIMES_REGULAR: u8 = 1;
    /// Delta-of-delta encoding.
    pub const TIMES_ANY: u8 = 2;
    pub const TIMES: u8 = 3;
    /// A single value for all rows.
    pub const VALUES_CONSTANT: u8 = 0;
    /// Deltas between integer values.
    pub const VALUES_INTEGERS: u8 = 4;
    /// XOR with the previous value, without leading and trailing zero bytes.
    pub const VALUES_XOR: u8 = 8;
    /// Eight raw bytes per value.
    pub const VALUES_RAW: u8 = 12;
}

/// Values of at least this magnitude are not encoded as integers, because the varint would be no shorter than a float.
const INTEGER_MAX: i64 = 1 << 48;

/// Converts a float's bits to an integer, if the conversion is exact and the magnitude is below [`INTEGER_MAX`].
#[inline]
fn integer(bits: u64) -> Option<i64> {
    let value = f64::from_bits(bits);
    // The cast saturates and maps NaN to 0. Comparing the bits detects both cases.
    let integer = value as i64;
    (((integer as f64).to_bits() == bits) & (integer.unsigned_abs() < INTEGER_MAX as u64)).then_some(integer)
}
