//! Decompression of request bodies.
//!
//! Compressions are told apart by their content, because vmagent can mislabel the blocks in its queue. No snappy block
//! begins with the magic bytes of another.

use crate::compression::{Compression, snappy_block};
use crate::{Limits, Refusal};

/// Decompressed size above which decoding takes several milliseconds.
const LARGE_BYTES: usize = 4 << 20;

/// Replaces the content of `into` with the decompressed `body`.
pub fn decompress(body: &[u8], into: &mut Vec<u8>, limits: &Limits) -> Result<(), Refusal> {
    limits.check_body(body.len())?;
    match Compression::detect(body) {
        Some(compression) => compression.decompress(body, into, limits, 400),
        None => snappy_block(body, into, limits),
    }
}

/// Returns whether decoding `body` may take long. A zstd frame need not declare its size.
pub fn is_large(body: &[u8]) -> bool {
    Compression::detect(body).is_some()
        || snap::raw::decompress_len(body).is_ok_and(|declared| declared > LARGE_BYTES)
}
