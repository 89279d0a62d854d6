//! The segment file format: a header followed by frames. See `docs/format/log.md` for the byte layout.
//!
//! A frame's checksum covers the log id, the segment number and the frame's offset. Misplaced bytes (a misdirected
//! write, a renamed file, disk blocks left over from another log) are therefore never mistaken for a record.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::SegmentNumber;

/// First bytes of every segment.
pub(super) const MAGIC: [u8; 8] = *b"SarsnLog";
/// The format version that this program writes. It also reads version 1, which differs only in its records.
pub(super) const VERSION: u32 = 2;
/// Length of the segment header, which is also the offset of the first frame.
pub(super) const HEADER_BYTES: u64 = 40;
/// Length of a frame without its payload.
pub(super) const FRAME_BYTES: usize = 17;
/// Maximum payload length. Larger than any request, but small enough for a frame to fit in memory.
pub const RECORD_BYTES_MAX: usize = 256 << 20;

/// The first byte of a frame. Recovery searches for it to find the next frame, so it must not be zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A record appended by a caller.
    Record = b'R' as isize,
    /// Marks a clean shutdown. It has no payload and only proves that all earlier frames were durable.
    Seal = b'S' as isize,
}

impl Kind {
    fn of(byte: u8) -> Option<Kind> {
        match byte {
            b'R' => Some(Kind::Record),
            b'S' => Some(Kind::Seal),
            _ => None,
        }
    }
}

/// Identifies a segment by log id and segment number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentId {
    /// The log's random id.
    pub log: u64,
    pub segment: SegmentNumber,
}

impl SegmentId {
    /// Returns the CRC of the log id and segment number, which is the initial state of every frame checksum.
    pub fn seed(self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.log.to_le_bytes());
        hasher.update(&self.segment.0.to_le_bytes());
        hasher.finalize()
    }

    /// Returns the segment's file name. It repeats the log id and segment number from the header, so that frames can
    /// be verified even if the header is damaged.
    pub fn file_name(self) -> String {
        format!("{:016x}-{:016x}.log", self.segment.0, self.log)
    }

    /// Parses a segment file name. Returns `None` for any other name.
    pub fn from_file_name(name: &str) -> Option<SegmentId> {
        let (segment, log) = name.strip_suffix(".log")?.split_once('-')?;
        let number = |s: &str| {
            let canonical = s.len() == 16 && s.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
            canonical.then(|| u64::from_str_radix(s, 16).ok())?
        };
        let place = SegmentId { log: number(log)?, segment: SegmentNumber(number(segment)?) };
        // Reject huge segment numbers, so that incrementing them cannot overflow.
        (place.segment.0 < 1 << 62).then_some(place)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub version: u32,
    pub place: SegmentId,
    /// The log's [`super::Position`] at the segment's first frame. It also determines the previous segment's length.
    pub base: u64,
}

impl Header {
    pub fn encode(&self) -> [u8; HEADER_BYTES as usize] {
        with_checksum(&[
            &MAGIC,
            &self.version.to_le_bytes(),
            &self.place.log.to_le_bytes(),
            &self.place.segment.0.to_le_bytes(),
            &self.base.to_le_bytes(),
        ])
    }

    /// Returns `None` if the checksum or the magic is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Header> {
        let mut rest = checked(bytes.get(..HEADER_BYTES as usize)?)?.strip_prefix(&MAGIC)?;
        let version = u32::from_le_bytes(take(&mut rest)?);
        let log = u64::from_le_bytes(take(&mut rest)?);
        let segment = SegmentNumber(u64::from_le_bytes(take(&mut rest)?));
        let base = u64::from_le_bytes(take(&mut rest)?);
        Some(Header { version, place: SegmentId { log, segment }, base })
    }
}

/// Concatenates `fields` and their CRC-32, which must add up to `N` bytes.
pub(super) fn with_checksum<const N: usize>(fields: &[&[u8]]) -> [u8; N] {
    let mut bytes = fields.concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes.try_into().expect("BUG: the fields have the wrong length")
}

/// Returns the fields of the output of [`with_checksum`], or `None` if the checksum is wrong.
pub(super) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (fields, checksum) = bytes.split_last_chunk()?;
    (crc32fast::hash(fields) == u32::from_le_bytes(*checksum)).then_some(fields)
}

pub(super) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (head, tail) = rest.split_first_chunk::<N>()?;
    *rest = tail;
    Some(*head)
}

/// The fixed-size part of a frame, which precedes the payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub kind: Kind,
    /// Payload length in bytes.
    pub len: u32,
    /// Number of bytes before this frame in this segment that belong to the same commit. All earlier bytes were durable
    /// when this frame was written. Recovery uses this to distinguish corruption from a torn tail.
    pub back: u32,
    /// CRC-32 of the payload.
    pub payload_crc: u32,
}

impl Frame {
    pub fn encode(&self, seed: u32, offset: u64) -> [u8; FRAME_BYTES] {
        let mut bytes = [0; FRAME_BYTES];
        let [kind, rest @ ..] = &mut bytes;
        *kind = self.kind as u8;
        let fields = [self.len, self.back, self.payload_crc];
        for (to, field) in rest.as_chunks_mut().0.iter_mut().zip(fields) {
            *to = field.to_le_bytes();
        }
        let checksum = checksum_of_frame(&bytes, seed, offset);
        if let Some(tail) = bytes.last_chunk_mut() {
            *tail = checksum.to_le_bytes();
        }
        bytes
    }

    /// Returns `None` unless `bytes` start with a valid frame that was written for this segment and offset.
    pub fn decode(bytes: &[u8], seed: u32, offset: u64) -> Option<Frame> {
        let bytes: &[u8; FRAME_BYTES] = bytes.first_chunk()?;
        let mut rest = bytes.as_slice();
        let [kind] = take(&mut rest)?;
        let kind = Kind::of(kind)?;
        let len = u32::from_le_bytes(take(&mut rest)?);
        let back = u32::from_le_bytes(take(&mut rest)?);
        let payload_crc = u32::from_le_bytes(take(&mut rest)?);
        let checksum = u32::from_le_bytes(take(&mut rest)?);
        let valid = len as usize <= RECORD_BYTES_MAX
            && u64::from(back) + HEADER_BYTES <= offset
            && checksum == checksum_of_frame(bytes, seed, offset);
        valid.then_some(Frame { kind, len, back, payload_crc })
    }

    /// Returns the length of the frame including its payload.
    pub fn bytes(&self) -> u64 {
        FRAME_BYTES as u64 + u64::from(self.len)
    }
}

fn checksum_of_frame(bytes: &[u8; FRAME_BYTES], seed: u32, offset: u64) -> u32 {
    // One update of more than 16 bytes uses the CPU's instructions. Two shorter ones would use tables.
    let mut input = [0; size_of::<u64>() + FRAME_BYTES - size_of::<u32>()];
    input.iter_mut().zip(offset.to_le_bytes().iter().chain(bytes)).for_each(|(to, from)| *to = *from);

    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    hasher.update(&input);
    hasher.finalize()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use super::*;
    use crate::log::{Log, Options};
    use crate::{CrashVfs, OpenMode, Vfs};
    use std::path::Path;
    use std::sync::Arc;

    const PAGE: &str = include_str!("../../../docs/format/log.md");

    /// Returns the bytes of the example in the format document. They are in the second column, in hexadecimal.
    fn example() -> Vec<u8> {
        let block = PAGE.split("```example").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
        let pairs = |line: &'static str| line.split('|').nth(1).unwrap_or_default().split_whitespace();
        block.lines().flat_map(pairs).map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect()
    }

    /// Performs the writes that the example describes and returns the segment's bytes.
    fn written() -> Vec<u8> {
        let vfs = CrashVfs::new();
        let dir = Path::new("/wal");
        let place = SegmentId { log: 0x0123_4567_89ab_cdef, segment: SegmentNumber(7) };
        vfs.create_dir_all(dir).unwrap();
        let path = dir.join(place.file_name());
        let header = Header { version: VERSION, place, base: 1000 };
        vfs.open(&path, OpenMode::Create).unwrap().write_all_at(&header.encode(), 0).unwrap();
        let options = Options { preallocate: false, ..Options::default() };
        let (log, _) = Log::recover(Arc::new(vfs.clone()), dir, options, &mut |_| ()).unwrap();
        log.append(b"sarsen").unwrap();
        log.append(b"").unwrap();
        log.commit(log.appended()).unwrap();
        log.append(b"ring").unwrap();
        log.close();
        vfs.read(&path).unwrap()
    }

    #[test]
    fn the_format_page_shows_the_bytes_that_are_written() {
        let written = written();
        let hex: Vec<String> = written.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            example(),
            written,
            "docs/format/log.md does not show what the code writes:\n{}",
            hex.join(" ")
        );
    }

    #[test]
    fn the_format_page_names_every_constant_and_the_file() {
        let place = SegmentId { log: 0x0123_4567_89ab_cdef, segment: SegmentNumber(7) };
        for fact in [
            place.file_name(),
            format!("version {VERSION}"),
            format!("{HEADER_BYTES}-byte header"),
            format!("{FRAME_BYTES} bytes"),
            format!("{RECORD_BYTES_MAX} bytes"),
        ] {
            assert!(PAGE.contains(&fact), "docs/format/log.md does not say {fact:?}");
        }
    }

    #[test]
    fn file_names_are_read_back_and_others_are_refused() {
        let place = SegmentId { log: u64::MAX, segment: SegmentNumber(0xabc) };
        assert_eq!(SegmentId::from_file_name(&place.file_name()), Some(place));
        for name in [
            "",
            ".log",
            "-.log",
            "0000000000000abc.log",
            "0000000000000abc-ffffffffffffffff",
            "0000000000000ABC-ffffffffffffffff.log",
            "+000000000000abc-ffffffffffffffff.log",
            "ffffffffffffffff-ffffffffffffffff.log",
        ] {
            assert_eq!(SegmentId::from_file_name(name), None, "{name}");
        }
    }

    #[test]
    fn a_frame_is_only_a_frame_where_it_was_written() {
        let place = SegmentId { log: 1, segment: SegmentNumber(2) };
        let frame = Frame { kind: Kind::Record, len: 5, back: 60, payload_crc: 0x1234_5678 };
        let bytes = frame.encode(place.seed(), 100);
        assert_eq!(Frame::decode(&bytes, place.seed(), 100), Some(frame));
        assert_eq!(Frame::decode(&bytes, place.seed(), 101), None);
        for other in [SegmentId { log: 2, ..place }, SegmentId { segment: SegmentNumber(3), ..place }] {
            assert_eq!(Frame::decode(&bytes, other.seed(), 100), None);
        }
        for bit in 0..FRAME_BYTES * 8 {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Frame::decode(&damaged, place.seed(), 100), None, "bit {bit}");
        }
        assert_eq!(Frame::decode(&bytes[..FRAME_BYTES - 1], place.seed(), 100), None);
    }
}
