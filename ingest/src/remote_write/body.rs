//! Decompression of request bodies.
//!
//! Snappy and zstd are told apart by their content, because vmagent can mislabel the blocks in its queue. No snappy block
//! begins with the magic bytes of zstd.

use crate::compression::Compression;
use crate::limits::{DECODED_RATIO_MAX, over};
use crate::{Limits, Refusal};

/// Decompressed size above which decoding takes several milliseconds.
const LARGE_BYTES: usize = 4 << 20;

/// Replaces the content of `into` with the decompressed `body`.
///
/// The declared length is checked before allocating. Snappy cannot compress by more than about 20:1, so the default
/// ratio limit rejects only bodies with a false declared length.
pub fn decompress(body: &[u8], into: &mut Vec<u8>, limits: &Limits) -> Result<(), Refusal> {
    limits.check_body(body.len())?;
    if is_zstd(body) {
        return Compression::Zstd.decompress(body, into, limits, 400);
    }
    let corrupt = |why: &dyn std::fmt::Display| Refusal::bad(format!("snappy: corrupt input ({why})"));
    if body.is_empty() {
        return Err(corrupt(&"the body is empty"));
    }
    let declared = snap::raw::decompress_len(body).map_err(|e| corrupt(&e))?;
    limits.check_decoded(declared, 400)?;
    let ratio = declared / body.len();
    if ratio > limits.decoded_ratio_max {
        let what = "the compression ratio";
        return Err(over(400, what, ratio, limits.decoded_ratio_max, DECODED_RATIO_MAX));
    }
    limits.reserve(declared)?;
    // Do not clear first: existing bytes will be overwritten, so only the added part needs zeroing.
    into.resize(declared, 0);
    match snap::raw::Decoder::new().decompress(body, into) {
        Ok(len) => {
            into.truncate(len);
            Ok(())
        }
        Err(error) => {
            into.clear();
            Err(corrupt(&error))
        }
    }
}

/// Returns whether decoding `body` may take long. A zstd frame need not declare its size.
pub fn is_large(body: &[u8]) -> bool {
    is_zstd(body) || snap::raw::decompress_len(body).is_ok_and(|declared| declared > LARGE_BYTES)
}

fn is_zstd(body: &[u8]) -> bool {
    Compression::detect(body) == Some(Compression::Zstd)
}
