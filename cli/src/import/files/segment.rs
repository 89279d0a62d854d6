//! Splits a segment of a write-ahead log into records.
//!
//! ```text
//! segment  := page*                                  of 32 KiB; the last one may be short
//! page     := fragment* zeros
//! fragment := flags:u8 length:u16 crc:u32 bytes      a whole record, or its first, middle or last part
//! ```
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use super::input::Input;
use super::store::{Error, Reader, Result};
use prost::bytes::Bytes;
use std::io::Read;

const PAGE_BYTES: u64 = 32 << 10;
const HEADER_BYTES: u64 = 7;
/// Maximum size of a record, compressed or not.
const RECORD_BYTES_MAX: usize = 256 << 20;

/// The flags of a fragment.
const PART: u8 = 7;
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
const SNAPPY: u8 = 8;
const ZSTD: u8 = 16;

/// An iterator over the records of a segment. After damage it continues with the next page.
pub struct Segment {
    file: Reader,
    offset: u64,
    /// Whether the segment was being written, so that its last record may be incomplete.
    is_last: bool,
}

impl Segment {
    pub fn new(file: Reader, is_last: bool) -> Segment {
        Segment { file, offset: 0, is_last }
    }

    fn damage(&self, offset: u64) -> Error {
        self.file.damage(format_args!("damaged or cut off at byte {offset}"))
    }

    /// Returns the flags and the bytes of the next fragment, or `None` at the end.
    fn fragment(&mut self) -> Result<Option<(u8, Bytes)>> {
        while self.offset < self.file.len {
            let start = self.offset;
            self.offset = (start + 1).next_multiple_of(PAGE_BYTES);
            let page = self.file.read(start, self.offset - start)?;
            if page.iter().all(|byte| *byte == 0) {
                // Zeros pad a page. A page of them has replaced data, unless a crash has left it at the end.
                let is_hole = start.is_multiple_of(PAGE_BYTES)
                    && (!self.is_last
                        || self.file.read(self.offset, 1)?.first().is_some_and(|byte| *byte != 0));
                if is_hole {
                    return Err(self.damage(start));
                }
                continue;
            }

            let mut input = Input(&page);
            let header = input.array::<3>().zip(input.u32());
            let len = header.map_or(0, |([_, len @ ..], _)| u16::from_be_bytes(len));
            let end = start + HEADER_BYTES + u64::from(len);
            return match header.zip(input.0.get(..len.into())) {
                Some((([flags, ..], checksum), bytes)) if crc32c::crc32c(bytes) == checksum => {
                    self.offset = end;
                    Ok(Some((flags, page.slice_ref(bytes))))
                }
                None if self.is_last && end <= self.offset => Ok(None),
                _ => Err(self.damage(start)),
            };
        }
        Ok(None)
    }

    fn record(&mut self) -> Result<Option<Vec<u8>>> {
        let start = self.offset;
        let mut record = Vec::new();
        let mut has_begun = false;
        while let Some((flags, bytes)) = self.fragment()? {
            record.extend_from_slice(&bytes);
            match (has_begun, flags & PART) {
                (false, FIRST) | (true, MIDDLE) if record.len() <= RECORD_BYTES_MAX => has_begun = true,
                (false, WHOLE) | (true, LAST) => {
                    return decompress(flags, record).map(Some).ok_or_else(|| self.damage(start));
                }
                _ => return Err(self.damage(start)),
            }
        }
        if has_begun && !self.is_last { Err(self.damage(start)) } else { Ok(None) }
    }
}

impl Iterator for Segment {
    type Item = Result<Vec<u8>>;

    fn next(&mut self) -> Option<Result<Vec<u8>>> {
        self.record().transpose()
    }
}

fn decompress(flags: u8, stored: Vec<u8>) -> Option<Vec<u8>> {
    match flags & !PART {
        0 => Some(stored),
        SNAPPY if snap::raw::decompress_len(&stored).ok()? <= RECORD_BYTES_MAX => {
            snap::raw::Decoder::new().decompress_vec(&stored).ok()
        }
        ZSTD => {
            let mut record = Vec::new();
            let decoder = zstd::Decoder::with_buffer(&*stored).ok()?;
            let len = decoder.take(RECORD_BYTES_MAX as u64 + 1).read_to_end(&mut record).ok()?;
            (len <= RECORD_BYTES_MAX).then_some(record)
        }
        _ => None,
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;

    fn fragment(flags: u8, bytes: &[u8]) -> Vec<u8> {
        [&[flags][..], &(bytes.len() as u16).to_be_bytes(), &crc32c::crc32c(bytes).to_be_bytes(), bytes]
            .concat()
    }

    /// Returns the length of each record, or `None` for damage.
    fn lengths(bytes: &[u8], is_last: bool) -> Vec<Option<usize>> {
        Segment::new(bytes.to_vec().into(), is_last).map(|record| Some(record.ok()?.len())).collect()
    }

    #[test]
    fn records_are_joined_and_decompressed() {
        let packed = zstd::encode_all(&[7; 900][..], 1).unwrap();
        let snappy = snap::raw::Encoder::new().compress_vec(&[7; 500]).unwrap();
        let parts = [(FIRST | ZSTD, &packed[..4]), (LAST | ZSTD, &packed[4..]), (WHOLE | SNAPPY, &snappy)];
        assert_eq!(
            lengths(&parts.map(|(flags, bytes)| fragment(flags, bytes)).concat(), false),
            [Some(900), Some(500)]
        );
    }

    #[test]
    fn incomplete_record_is_normal_only_in_the_last_segment() {
        let bytes = [fragment(WHOLE, b"a"), fragment(FIRST, b"bc"), fragment(LAST, b"de")].concat();
        for len in 9..bytes.len() {
            assert_eq!(lengths(&bytes[..len], true), [Some(1)]);
            assert_eq!(lengths(&bytes[..len], false), [Some(1), None]);
        }
    }

    #[test]
    fn damage_is_reported_and_costs_only_its_page() {
        let page = fragment(WHOLE, &[1; (PAGE_BYTES - HEADER_BYTES) as usize]);
        for zeroed in [0..1, 1..2, 100..101, 0..page.len()] {
            let mut bytes = [page.clone(), fragment(WHOLE, b"a")].concat();
            bytes[zeroed].fill(0);
            assert_eq!(lengths(&bytes, true), [None, Some(1)]);
        }
    }
}
