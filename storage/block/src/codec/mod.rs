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

use model::Input;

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
