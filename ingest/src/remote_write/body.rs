//! Snappy decompression of request bodies.

use crate::limits::{DECODED_RATIO_MAX, over};
use crate::{Limits, Refusal};

/// Replaces the content of `into` with the decompressed `body`.
///
/// The declared length is checked before allocating. Snappy cannot compress by more than about 20:1, so the default
/// ratio limit rejects only bodies with a false declared length.
pub fn decompress(body: &[u8], into: &mut Vec<u8>, limits: &Limits) -> Result<(), Refusal> {
    limits.check_body(body.len())?;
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

/// Returns the size that `body` claims to have after decompression, or 0 if it is malformed.
pub fn declared_len(body: &[u8]) -> usize {
    snap::raw::decompress_len(body).unwrap_or(0)
}
