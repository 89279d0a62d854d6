//! Fingerprints of label bytes, for which a sender cannot construct collisions.
//!
//! The function is NH with 64-bit words, from "UMAC: Fast and Secure Message Authentication" (Black, Halevi, Krawczyk,
//! Krovetz and Rogaway, 1999). For *any* two different inputs, the probability over the key that they collide is at
//! most 2^-63. It costs one multiplication per 16 bytes, like the fastest hashes that have no such proof.
//!
//! Invariant: neither the key nor a fingerprint leaves the process. The proof depends on that.

use std::hash::{BuildHasher, RandomState};

const BLOCK_BYTES: usize = 16;

/// Number of blocks in the key, which limits the length of an input to 16 KiB.
const KEY_BLOCKS: usize = 1024;

pub(super) type Fingerprint = u128;

/// A secret key, with two words for each block of the input.
pub(super) struct Fingerprinter(Box<[[u64; 2]]>);

impl Fingerprinter {
    pub fn random() -> Fingerprinter {
        // This is SipHash with a key from the operating system.
        let random = RandomState::new();
        Fingerprinter(
            (0..KEY_BLOCKS).map(|block| [0, 1].map(|word| random.hash_one((block, word)))).collect(),
        )
    }

    /// Returns the fingerprint of `bytes`, or `None` if they are shorter than a block or too long for the key.
    #[inline]
    pub fn of(&self, bytes: &[u8]) -> Option<Fingerprint> {
        let product = |block: &[u8; BLOCK_BYTES], key: &[u64; 2]| {
            let words = u128::from_le_bytes(*block);
            u128::from((words as u64).wrapping_add(key[0]))
                * u128::from(((words >> 64) as u64).wrapping_add(key[1]))
        };
        // The last block overlaps the one before it. Together with the length, the blocks still determine the input.
        let (blocks, _) = bytes.as_chunks();
        let last = product(bytes.last_chunk()?, self.0.get(blocks.len())?);
        let products = blocks.iter().zip(&self.0).map(|(block, key)| product(block, key));
        let sum = products.fold(last.wrapping_add(bytes.len() as u128), u128::wrapping_add);
        // Hash tables use the low half, which depends on too few bits of the input. This step is reversible.
        Some(sum ^ sum >> 64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn every_bit_and_the_length_change_the_fingerprint() {
        let (fingerprinter, mut seen) = (Fingerprinter::random(), HashSet::new());
        for len in BLOCK_BYTES..100 {
            let mut bytes = vec![0; len];
            assert!(seen.insert(fingerprinter.of(&bytes).unwrap()));
            for bit in 0..8 * len {
                bytes[bit / 8] = 1 << (bit % 8);
                assert!(seen.insert(fingerprinter.of(&bytes).unwrap()), "bit {bit} of {len} bytes");
                bytes[bit / 8] = 0;
            }
        }
    }

    #[test]
    fn the_order_of_blocks_and_the_key_change_the_fingerprint() {
        let fingerprinter = Fingerprinter::random();
        let [first, second] =
            [[1, 2, 3], [2, 1, 3]].map(|fill| fill.map(|byte| [byte; BLOCK_BYTES]).concat());
        assert_ne!(fingerprinter.of(&first), fingerprinter.of(&second));
        assert_ne!(fingerprinter.of(&first), Fingerprinter::random().of(&first));
    }

    #[test]
    fn input_that_the_key_does_not_cover_has_no_fingerprint() {
        let fingerprinter = Fingerprinter::random();
        let has_one = |len| fingerprinter.of(&vec![0; len]).is_some();
        let end = BLOCK_BYTES * KEY_BLOCKS;
        assert_eq!([BLOCK_BYTES - 1, BLOCK_BYTES, end - 1, end].map(has_one), [false, true, true, false]);
    }
}
