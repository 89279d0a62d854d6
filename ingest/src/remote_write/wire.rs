//! A zero-copy reader for the protobuf wire format.
//!
//! ```text
//! message := field*
//! field   := key payload          key: varint, number << 3 | type
//! payload := varint               type 0
//!          | 8 bytes LE           type 1
//!          | len: varint, bytes   type 2
//!          | 4 bytes LE           type 5
//! ```
//!
//! Groups (types 3 and 4) are rejected: none of the supported messages uses them, and they are the only way to nest
//! without a length. Otherwise decoding follows the specification: fields may come in any order, unknown fields are
//! skipped, the last value of a scalar field wins, and repeated numbers may be packed or unpacked.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use std::fmt;

/// Key of a varint field.
pub const fn varint(number: u32) -> u32 {
    number << 3
}

/// Key of an 8-byte field.
pub const fn fixed64(number: u32) -> u32 {
    number << 3 | 1
}

/// Key of a length-delimited field: bytes, a string, a message or packed numbers.
pub const fn len(number: u32) -> u32 {
    number << 3 | 2
}

/// A protobuf decoding error and its byte offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed {
    what: Defect,
    at: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    Truncated,
    Overlong,
    FieldNumber,
    Group,
    WireType,
    Packed,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.what {
            Defect::Truncated => "unexpected EOF: a field extends past the end of its message",
            Defect::Overlong => "a varint is longer than 64 bits",
            Defect::FieldNumber => "a field number is out of range",
            Defect::Group => "groups are not supported",
            Defect::WireType => "a field has the wrong wire type",
            Defect::Packed => "packed doubles are not a multiple of 8 bytes",
        };
        write!(f, "malformed protobuf at byte {}: {what}", self.at)
    }
}

impl From<Malformed> for crate::Refusal {
    #[cold]
    fn from(malformed: Malformed) -> Self {
        crate::Refusal::bad(malformed.to_string())
    }
}

/// Packs the low seven bits of each byte together, merging groups of two, four and then eight bytes.
#[inline]
fn pack_varint_bytes(word: u64) -> u64 {
    let pairs = (word & 0x007f_007f_007f_007f) | (word & 0x7f00_7f00_7f00_7f00) >> 1;
    let fours = (pairs & 0x0000_3fff_0000_3fff) | (pairs & 0x3fff_0000_3fff_0000) >> 2;
    (fours & 0x0fff_ffff) | (fours & 0x0fff_ffff_0000_0000) >> 4
}

/// If `bytes` appears to end in the one-byte `key` and a six-byte varint, returns the preceding bytes and the value.
/// Millisecond timestamps in this century take six bytes.
#[inline]
pub fn trailing_six_byte_varint(bytes: &[u8], key: u32) -> Option<(&[u8], u64)> {
    let field = u64::from_le_bytes(*bytes.last_chunk()?) >> 8;
    let fits = field & 0x0080_8080_8080_80ff == 0x0000_8080_8080_8000 | u64::from(key);
    fits.then_some((bytes.get(..bytes.len() - 7)?, pack_varint_bytes(field >> 8)))
}

/// A read position in a message. Offsets are relative to the start of the outermost message.
#[derive(Clone, Copy, Debug)]
pub struct Cursor<'a> {
    /// The outermost message, truncated at the end of the current message.
    buf: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    #[inline]
    pub fn new(buf: &'a [u8]) -> Cursor<'a> {
        Cursor { buf, at: 0 }
    }

    /// Creates a cursor at offset `at` of `buf`.
    #[inline]
    pub fn resume(buf: &'a [u8], at: usize) -> Cursor<'a> {
        Cursor { buf, at: at.min(buf.len()) }
    }

    /// Returns whether the cursor is at the end of the message.
    #[inline]
    pub fn is_done(&self) -> bool {
        self.at >= self.buf.len()
    }

    /// Returns the offset of the next byte.
    #[inline]
    pub fn at(&self) -> usize {
        self.at
    }

    /// Returns the number of unread bytes.
    #[inline]
    pub fn left(&self) -> usize {
        self.buf.len() - self.at
    }

    /// Returns the unread bytes.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.buf.get(self.at..).unwrap_or_default()
    }

    #[cold]
    fn fault(&self, what: Defect) -> Malformed {
        Malformed { what, at: self.at as u32 }
    }

    #[inline(always)]
    pub fn varint(&mut self) -> Result<u64, Malformed> {
        match self.buf.get(self.at) {
            Some(&byte) if byte < 0x80 => {
                self.at += 1;
                Ok(u64::from(byte))
            }
            _ => self.varint_long(),
        }
    }

    /// Reads a varint, with a fast path for two bytes.
    #[inline(always)]
    pub fn varint_short(&mut self) -> Result<u64, Malformed> {
        match self.buf.get(self.at..).and_then(<[u8]>::first_chunk::<2>) {
            Some(&[low, high]) if low >= 0x80 && high < 0x80 => {
                self.at += 2;
                Ok(u64::from(low & 0x7f) | u64::from(high) << 7)
            }
            _ => self.varint(),
        }
    }

    fn varint_long(&mut self) -> Result<u64, Malformed> {
        let rest = self.rest();
        if let Some(&bytes) = rest.first_chunk::<8>() {
            let word = u64::from_le_bytes(bytes);
            let ends = !word & 0x8080_8080_8080_8080;
            if ends != 0 {
                let len = ends.trailing_zeros() / 8 + 1;
                self.at += len as usize;
                return Ok(pack_varint_bytes(word & (u64::MAX >> (64 - 8 * len))));
            }
        }
        let mut value = 0u64;
        for (i, &byte) in rest.iter().enumerate().take(10) {
            // The tenth byte may only carry the 64th bit.
            if i == 9 && byte > 1 {
                return Err(self.fault(Defect::Overlong));
            }
            value |= u64::from(byte & 0x7f) << (7 * i);
            if byte < 0x80 {
                self.at += i + 1;
                return Ok(value);
            }
        }
        Err(self.fault(if rest.len() < 10 { Defect::Truncated } else { Defect::Overlong }))
    }

    #[inline(always)]
    pub fn key(&mut self) -> Result<u32, Malformed> {
        let key = self.varint()?;
        if (8..=u64::from(u32::MAX)).contains(&key) {
            Ok(key as u32)
        } else {
            Err(self.fault(Defect::FieldNumber))
        }
    }

    /// Reads an 8-byte value as raw bits.
    #[inline(always)]
    pub fn fixed64(&mut self) -> Result<u64, Malformed> {
        match self.buf.get(self.at..).and_then(<[u8]>::first_chunk::<8>) {
            Some(bytes) => {
                self.at += 8;
                Ok(u64::from_le_bytes(*bytes))
            }
            None => Err(self.fault(Defect::Truncated)),
        }
    }

    #[inline(always)]
    pub fn double(&mut self) -> Result<f64, Malformed> {
        Ok(f64::from_bits(self.fixed64()?))
    }

    /// Reads a zigzag-encoded 64-bit integer.
    #[inline]
    pub fn sint64(&mut self) -> Result<i64, Malformed> {
        Ok(model::varint::unzigzag(self.varint()?))
    }

    /// Reads a zigzag-encoded 32-bit integer. Higher bits are dropped, as protobuf specifies.
    #[inline]
    pub fn sint32(&mut self) -> Result<i32, Malformed> {
        Ok(model::varint::unzigzag(u64::from(self.varint()? as u32)) as i32)
    }

    /// Reads a length prefix and returns the payload's end offset, leaving the cursor at the payload's start.
    #[inline(always)]
    fn end(&mut self) -> Result<usize, Malformed> {
        let len = self.varint_short()?;
        if len <= (self.buf.len() - self.at) as u64 {
            Ok(self.at + len as usize)
        } else {
            Err(self.fault(Defect::Truncated))
        }
    }

    /// Reads the payload of a length-delimited field.
    #[inline(always)]
    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let end = self.end()?;
        let bytes = self.buf.get(self.at..end).unwrap_or_default();
        self.at = end;
        Ok(bytes)
    }

    /// Reads a length-delimited field and returns a cursor over its payload.
    #[inline(always)]
    pub fn message(&mut self) -> Result<Cursor<'a>, Malformed> {
        let end = self.end()?;
        let message = Cursor { buf: self.buf.get(..end).unwrap_or_default(), at: self.at };
        self.at = end;
        Ok(message)
    }

    /// Skips the payload of a length-delimited field.
    #[inline(always)]
    pub fn skip_len(&mut self) -> Result<(), Malformed> {
        self.at = self.end()?;
        Ok(())
    }

    /// Skips consecutive length-delimited fields with `key`, which must be below 128.
    #[inline(always)]
    pub fn skip_run(&mut self, key: u32) -> Result<(), Malformed> {
        while self.buf.get(self.at).is_some_and(|&byte| u32::from(byte) == key) {
            self.at += 1;
            self.skip_len()?;
        }
        Ok(())
    }

    /// Reads a packed field of doubles and calls `each` for every value.
    pub fn packed_doubles(&mut self, mut each: impl FnMut(f64)) -> Result<(), Malformed> {
        let (doubles, rest) = self.bytes()?.as_chunks::<8>();
        if !rest.is_empty() {
            return Err(self.fault(Defect::Packed));
        }
        doubles.iter().for_each(|bytes| each(f64::from_le_bytes(*bytes)));
        Ok(())
    }

    /// Skips an unknown field. `known` is a bit mask of the message's field numbers. A known number gets here only if
    /// it has the wrong wire type, which is an error.
    #[inline(never)]
    pub fn unknown(&mut self, key: u32, known: u32) -> Result<(), Malformed> {
        if known.checked_shr(key >> 3).unwrap_or(0) & 1 == 1 {
            return Err(self.wrong_type(key));
        }
        match key & 7 {
            0 => self.varint().map(|_| ()),
            1 => self.fixed64().map(|_| ()),
            2 => self.skip_len(),
            5 if self.buf.len() - self.at >= 4 => {
                self.at += 4;
                Ok(())
            }
            5 => Err(self.fault(Defect::Truncated)),
            _ => Err(self.wrong_type(key)),
        }
    }

    /// Returns the error for a field with the wrong wire type.
    #[cold]
    pub fn wrong_type(&self, key: u32) -> Malformed {
        self.fault(if matches!(key & 7, 3 | 4) { Defect::Group } else { Defect::WireType })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_every_length_are_read_whatever_follows_them() {
        for bits in 0..=64 {
            let value = u64::MAX.checked_shr(64 - bits).unwrap_or(0);
            for value in [value, value & 0xaaaa_aaaa_aaaa_aaaa, value & 0x1234_5678_9abc_def1] {
                let mut bytes = Vec::new();
                model::varint::put(&mut bytes, value);
                let len = bytes.len();
                for follows in [0, 0x7f, 0x80, 0xff] {
                    bytes.truncate(len);
                    for _ in 0..10 {
                        let mut cursor = Cursor::new(&bytes);
                        assert_eq!((cursor.varint(), cursor.at()), (Ok(value), len));
                        bytes.push(follows);
                    }
                }
                for cut in 0..len {
                    assert!(Cursor::new(&bytes[..cut]).varint().is_err());
                }
            }
        }
    }

    #[test]
    fn a_run_ends_before_another_key_and_at_a_field_that_is_cut_off() {
        let bytes = [len(1) as u8, 1, 7, len(1) as u8, 0, len(2) as u8, 0];
        let mut cursor = Cursor::new(&bytes);
        cursor.skip_run(len(1)).unwrap();
        assert_eq!(cursor.at(), 5);
        assert!(Cursor::new(&bytes[..2]).skip_run(len(1)).is_err());
    }
}
