//! The integers and lists that Prometheus's files are made of. Every function returns `None` for invalid input.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

/// The rest of a byte string. Fixed-size numbers are big-endian.
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    /// Returns the input before a trailing CRC-32C, if that is correct.
    pub fn checked(bytes: &'a [u8]) -> Option<Input<'a>> {
        let (body, checksum) = bytes.split_last_chunk()?;
        (crc32c::crc32c(body).to_be_bytes() == *checksum).then_some(Input(body))
    }

    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub fn float(&mut self) -> Option<f64> {
        self.u64().map(f64::from_bits)
    }

    pub fn varint(&mut self) -> Option<u64> {
        prost::encoding::decode_varint(&mut self.0).ok()
    }

    /// Reads a zigzag varint.
    pub fn signed(&mut self) -> Option<i64> {
        self.varint().map(|zigzag| (zigzag >> 1 ^ (zigzag & 1).wrapping_neg()).cast_signed())
    }

    /// Reads a length and that many bytes.
    pub fn string(&mut self) -> Option<&'a [u8]> {
        let len: usize = self.varint()?.try_into().ok()?;
        self.0.split_off(..len)
    }

    /// Reads a count of at most `max`, and that many items.
    pub fn list<T>(&mut self, max: u64, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.varint().filter(|count| *count <= max)?;
        (0..count).map(|_| item(self)).collect()
    }
}
