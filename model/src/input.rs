//! A cursor for decoding the binary formats.

use crate::varint;

/// A cursor over untrusted bytes. Its methods return `None` if the input is exhausted or malformed.
#[derive(Clone)]
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    pub fn byte(&mut self) -> Option<u8> {
        let (&byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(byte)
    }

    #[inline]
    pub fn varint(&mut self) -> Option<u64> {
        let (value, rest) = varint::take(self.0)?;
        self.0 = rest;
        Some(value)
    }

    /// Reads a varint in its shortest form, so that a value has only one encoding.
    #[inline]
    pub fn strict_varint(&mut self) -> Option<u64> {
        let before = self.0.len();
        self.varint().filter(|value| varint::len(*value) == before - self.0.len())
    }

    /// Reads a zigzag-encoded varint.
    #[inline]
    pub fn signed(&mut self) -> Option<i64> {
        self.varint().map(varint::unzigzag)
    }

    /// Reads a varint that must fit in 32 bits.
    #[inline]
    pub fn number(&mut self) -> Option<u32> {
        u32::try_from(self.varint()?).ok()
    }

    /// Reads a varint that must be at most `max`.
    #[inline]
    pub fn count(&mut self, max: usize) -> Option<usize> {
        usize::try_from(self.varint()?).ok().filter(|&count| count <= max)
    }

    /// Reads a little-endian `u64`.
    #[inline]
    pub fn word(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*head)
    }

    #[inline]
    pub fn float(&mut self) -> Option<f64> {
        self.word().map(f64::from_bits)
    }

    #[inline]
    pub fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(head)
    }

    /// Reads a varint length and that many bytes.
    #[inline]
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.count(usize::MAX)?;
        self.take(len)
    }

    /// Reads a varint length and that many bytes of UTF-8.
    pub fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }
}
