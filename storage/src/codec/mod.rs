//! Column compression, in independent chunks of up to [`CHUNK_MAX`] values.
//!
//! ```text
//! floats ── decimal? ──▶ integers ──▶ ints ──▶ bits
//! times ── minus grid ──▶ integers ──▶ ints ──▶ bits
//! ```
//!
//! [`ints`] does the compression: it divides by the greatest common divisor, takes differences, and picks the smallest
//! layout. [`floats`] and [`times`] only convert their values into integers that compress well. Every encoder is
//! deterministic, so equal columns have equal bytes.
//!
//! A chunk does not store its number of values. The caller knows it from the timestamp column or the head's chunk
//! header. Decoders treat their input as untrusted: they never panic, return `None` for malformed input, and write no
//! more values than requested.
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing))]

mod bits;
pub mod floats;
mod graded;
pub mod histograms;
pub mod ints;
pub mod times;

/// Maximum number of values in a chunk. Shorter chunks take 1-8% more space, and longer ones save nothing.
pub const CHUNK_MAX: usize = 480;

/// Calls `f` with a zeroed stack buffer of `len` values. Returns `None` if `len` exceeds [`CHUNK_MAX`]. There are three
/// buffer sizes, because zeroing the largest costs as much as decoding a short chunk.
#[inline]
fn with_room<T: Copy + Default, R>(len: usize, f: impl FnOnce(&mut [T]) -> Option<R>) -> Option<R> {
    let zero = T::default();
    match len {
        0..=32 => f([zero; 32].get_mut(..len)?),
        33..=128 => f([zero; 128].get_mut(..len)?),
        _ => f([zero; CHUNK_MAX].get_mut(..len)?),
    }
}

/// A cursor over untrusted bytes. Its methods return `None` when the input is exhausted.
pub(crate) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    pub fn byte(&mut self) -> Option<u8> {
        let (&byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(byte)
    }

    #[inline]
    pub fn varint(&mut self) -> Option<u64> {
        let (value, rest) = model::varint::take(self.0)?;
        self.0 = rest;
        Some(value)
    }

    #[inline]
    pub fn signed(&mut self) -> Option<i64> {
        self.varint().map(model::varint::unzigzag)
    }

    /// Reads a varint that must be at most `max`.
    #[inline]
    pub fn count(&mut self, max: usize) -> Option<usize> {
        usize::try_from(self.varint()?).ok().filter(|&count| count <= max)
    }

    #[inline]
    pub fn word(&mut self) -> Option<u64> {
        let (head, rest) = self.0.split_first_chunk::<8>()?;
        self.0 = rest;
        Some(u64::from_le_bytes(*head))
    }

    #[inline]
    pub fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(head)
    }
}
