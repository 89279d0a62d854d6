//! Reads a segment in which any byte may be damaged.
//!
//! [`walk`] delivers the records of one segment in order. At an offset without a valid frame, there are three cases:
//!
//! * All remaining bytes are zero: this is the end of the log.
//! * A later frame proves that the bytes were durable (see [`Frame::back`]): they are reported as **corrupt**, and the
//!   scan continues at the next intact frame.
//! * There is no such proof: a crash interrupted the last commit, which was therefore never acknowledged. The rest of
//!   the segment is **torn**, including intact frames of that commit, so the recovered records are a prefix of the
//!   appended records.
//!
//! A frame counts as invalid only if a fresh read gives the same result.
//!
//! Memory use is one read buffer plus the longest record. Time is linear in the segment size, regardless of the damage.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::frame::{FRAME_BYTES, Frame, HEADER_BYTES, Kind, SegmentId};
use super::{CorruptRange, Record};
use crate::vfs::File;
use crate::{Error, vfs};

/// Size of the read buffer.
const WINDOW_BYTES: usize = 256 << 10;
/// Granularity at which unreadable parts of a file are skipped.
const PAGE_BYTES: u64 = 4096;

/// Random read access to the bytes of a segment.
pub(super) trait Bytes {
    fn len(&self) -> u64;
    /// Returns `len` bytes at `offset`, or fewer at the end of the segment.
    fn at(&mut self, offset: u64, len: usize) -> Result<&[u8], Error>;
    /// Returns the buffered bytes at `offset`, reading more if there are none. Empty only at the end of the segment.
    fn some(&mut self, offset: u64) -> Result<&[u8], Error>;
    /// Discards the buffered bytes.
    fn clear(&mut self) {}
}

impl Bytes for &[u8] {
    fn len(&self) -> u64 {
        <[u8]>::len(self) as u64
    }
    fn at(&mut self, offset: u64, len: usize) -> Result<&[u8], Error> {
        let rest = usize::try_from(offset).ok().and_then(|from| self.get(from..)).unwrap_or_default();
        Ok(rest.get(..len).unwrap_or(rest))
    }
    fn some(&mut self, offset: u64) -> Result<&[u8], Error> {
        self.at(offset, usize::MAX)
    }
}

/// A buffered segment file. With [`super::Options::skips_unreadable`], an unreadable page reads as zeros, which fail
/// every checksum, so a bad sector loses only the records on that page and not the whole log.
pub(super) struct FileBytes {
    file: Box<dyn File>,
    len: u64,
    window: Vec<u8>,
    start: u64,
    skips_unreadable: bool,
    unreadable: Option<(u64, Error)>,
}

impl FileBytes {
    pub fn new(file: Box<dyn File>, skips_unreadable: bool) -> vfs::Result<FileBytes> {
        let len = file.len()?;
        Ok(FileBytes { file, len, window: Vec::new(), start: 0, skips_unreadable, unreadable: None })
    }

    /// Returns the offset and error of the last page that could not be read.
    pub fn unreadable(self) -> Option<(u64, Error)> {
        self.unreadable
    }

    fn fill(&mut self, offset: u64, len: usize) -> Result<(), Error> {
        self.start = offset;
        let wanted =
            usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX).min(len.max(WINDOW_BYTES));
        self.window.clear();
        self.window.resize(wanted, 0);
        let mut done = 0;
        while let Some(rest) = self.window.get_mut(done..).filter(|rest| !rest.is_empty()) {
            let at = offset + done as u64;
            match self.file.read_at(rest, at) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) => {
                    // Retry with a single page.
                    let page = usize::try_from(PAGE_BYTES - at % PAGE_BYTES).unwrap_or(1).min(rest.len());
                    let first = rest.get_mut(..page).unwrap_or_default();
                    match self.file.read_at(first, at) {
                        Ok(n) if n > 0 => done += n,
                        _ if !self.skips_unreadable => return Err(error),
                        _ => {
                            first.fill(0);
                            done += page;
                            self.unreadable = Some((at, error));
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn held(&self, offset: u64) -> &[u8] {
        let skip = offset.checked_sub(self.start).and_then(|skip| usize::try_from(skip).ok());
        skip.and_then(|skip| self.window.get(skip..)).unwrap_or_default()
    }
}

impl Bytes for FileBytes {
    fn len(&self) -> u64 {
        self.len
    }
    fn at(&mut self, offset: u64, len: usize) -> Result<&[u8], Error> {
        let there = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX).min(len);
        if self.held(offset).len() < there {
            self.fill(offset, there)?;
        }
        let held = self.held(offset);
        Ok(held.get(..there).unwrap_or(held))
    }
    fn some(&mut self, offset: u64) -> Result<&[u8], Error> {
        if self.held(offset).is_empty() {
            self.fill(offset, 0)?;
        }
        Ok(self.held(offset))
    }
    fn clear(&mut self) {
        self.window.clear();
    }
}

/// The result of [`walk`].
#[derive(Debug, Default)]
pub(super) struct Walked {
    pub records: u64,
    pub payload_bytes: u64,
    /// Offset at which appending continues: the end of the last frame, including frames known to be lost.
    pub end: u64,
    /// Start offset of the last commit. All earlier bytes are known to have been durable.
    pub durable: u64,
    pub corrupt: Vec<CorruptRange>,
    /// Start and end offsets of the torn tail, excluding trailing zeros.
    pub torn: Option<(u64, u64)>,
}

/// How much of a segment was durable, according to the next segment or the end marker.
#[derive(Clone, Copy)]
pub(super) enum Durable {
    /// The whole segment, because a later segment exists. Contains the segment's length, if known.
    All(Option<u64>),
    /// At least the bytes below this offset.
    UpTo(u64),
}

/// Passes the intact records of a segment to `visit`, in order.
pub(super) fn walk(
    bytes: &mut impl Bytes,
    place: SegmentId,
    known: Durable,
    visit: &mut dyn FnMut(Record<'_>),
) -> Result<Walked, Error> {
    let len = bytes.len();
    let (expected, known_durable) = match known {
        Durable::All(expected) => (expected, u64::MAX),
        Durable::UpTo(offset) => (None, offset),
    };
    let mut frames = Frames { bytes, seed: place.seed(), limit: len };
    let mut walked = Walked { durable: HEADER_BYTES, ..Walked::default() };
    // All bytes below this offset were durable. For the last segment this takes a search, done only on damage.
    let mut durable = (known_durable == u64::MAX).then_some(known_durable);
    let mut offset = HEADER_BYTES;
    let mut reread = None;
    while offset < frames.limit {
        let (frame, payload) = match frames.read(offset)? {
            Read::Whole(frame, payload) => (frame, payload),
            _ if reread.replace(offset) != Some(offset) => {
                frames.bytes.clear();
                continue;
            }
            damage => {
                let known_next = match damage {
                    Read::Payload(frame) => Some(offset + frame.bytes()),
                    _ => None,
                };
                // Past the segment's expected length, invalid bytes are not reported as damage. Intact frames can exist
                // there if the file was lost and later restored.
                let is_behind = expected.is_some_and(|expected| offset >= expected);
                if is_behind || is_zero(frames.bytes, offset, frames.limit)? {
                    break;
                }
                let durable = match durable {
                    Some(durable) => durable,
                    None => *durable.insert(frames.durable(offset)?.max(known_durable)),
                };
                if offset >= durable {
                    walked.torn = Some((offset, used(frames.bytes, offset, frames.limit)?));
                    break;
                }
                let next = match known_next {
                    Some(next) => next,
                    None => frames.find(offset + 1)?.unwrap_or(frames.limit.min(known_durable)),
                };
                report(&mut walked.corrupt, CorruptRange { segment: place.segment, from: offset, to: next });
                offset = next;
                continue;
            }
        };
        if frame.kind == Kind::Record {
            visit(Record { segment: place.segment, offset, payload });
            walked.records += 1;
            walked.payload_bytes += u64::from(frame.len);
        }
        walked.durable = walked.durable.max(offset - u64::from(frame.back));
        offset += frame.bytes();
    }
    walked.end = offset;
    if let Some(expected) = expected {
        // The next segment's header gives this segment's length, so missing bytes are not mistaken for its end.
        if offset < expected {
            report(&mut walked.corrupt, CorruptRange { segment: place.segment, from: offset, to: expected });
        }
        walked.end = offset.max(expected);
    } else if let Durable::UpTo(known) = known
        && offset < known
    {
        report(&mut walked.corrupt, CorruptRange { segment: place.segment, from: offset, to: known });
        (walked.end, walked.durable) = (known, known);
    }
    Ok(walked)
}

/// Appends `range`, merging it with the last range if they are adjacent.
pub(super) fn report(corrupt: &mut Vec<CorruptRange>, range: CorruptRange) {
    match corrupt.last_mut() {
        Some(last) if (last.segment, last.to) == (range.segment, range.from) => last.to = range.to,
        _ => corrupt.push(range),
    }
}

/// Returns whether the segment contains any intact frame.
pub(super) fn any_frame(bytes: &mut impl Bytes, place: SegmentId) -> Result<bool, Error> {
    let limit = bytes.len();
    let mut frames = Frames { bytes, seed: place.seed(), limit };
    Ok(frames.find(HEADER_BYTES)?.is_some())
}

/// Returns whether all bytes in `from..limit` are zero. Stops at the first nonzero byte.
fn is_zero(bytes: &mut impl Bytes, mut from: u64, limit: u64) -> Result<bool, Error> {
    while from < limit {
        let held = bytes.some(from)?;
        let within = usize::try_from(limit - from).map_or(held, |most| held.get(..most).unwrap_or(held));
        if within.is_empty() {
            break;
        }
        if !all_zero(within) {
            return Ok(false);
        }
        from += within.len() as u64;
    }
    Ok(true)
}

/// Returns the offset just after the last nonzero byte in `from..limit`, or `from` if there is none.
pub(super) fn used(bytes: &mut impl Bytes, from: u64, limit: u64) -> Result<u64, Error> {
    let (mut offset, mut used) = (from, from);
    while offset < limit {
        let held = bytes.some(offset)?;
        if held.is_empty() {
            break;
        }
        let within = usize::try_from(limit - offset).map_or(held, |most| held.get(..most).unwrap_or(held));
        if !all_zero(within)
            && let Some(last) = within.iter().rposition(|&b| b != 0)
        {
            used = offset + last as u64 + 1;
        }
        offset += within.len() as u64;
    }
    Ok(used)
}

/// Returns whether all bytes are zero. Compares whole pages, because every start reads a segment's preallocated space.
fn all_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; PAGE_BYTES as usize] = [0; _];
    bytes.chunks(ZEROS.len()).all(|page| ZEROS.starts_with(page))
}

/// Reads frames from the first `limit` bytes of a segment.
struct Frames<'a, B> {
    bytes: &'a mut B,
    seed: u32,
    limit: u64,
}

/// The result of reading a frame at an offset.
enum Read<'a> {
    Whole(Frame, &'a [u8]),
    /// The frame is intact, but its payload is damaged.
    Payload(Frame),
    Nothing,
}

impl<B: Bytes> Frames<'_, B> {
    fn read(&mut self, offset: u64) -> Result<Read<'_>, Error> {
        let head = self.bytes.at(offset, FRAME_BYTES)?;
        let Some(frame) = Frame::decode(head, self.seed, offset) else { return Ok(Read::Nothing) };
        if frame.bytes() > self.limit.saturating_sub(offset) {
            return Ok(Read::Nothing);
        }
        let whole = self.bytes.at(offset, FRAME_BYTES + frame.len as usize)?;
        let payload = whole.get(FRAME_BYTES..).unwrap_or_default();
        let intact = payload.len() == frame.len as usize && crc32fast::hash(payload) == frame.payload_crc;
        Ok(if intact { Read::Whole(frame, payload) } else { Read::Payload(frame) })
    }

    /// Returns the offset of the first intact frame at or after `offset`.
    fn find(&mut self, mut offset: u64) -> Result<Option<u64>, Error> {
        while offset < self.limit {
            let held = self.bytes.some(offset)?;
            let len = held.len() as u64;
            match held.iter().position(|&b| b == Kind::Record as u8 || b == Kind::Seal as u8) {
                None if len == 0 => break,
                None => offset += len,
                Some(skip) => {
                    offset += skip as u64;
                    if offset < self.limit && matches!(self.read(offset)?, Read::Whole(..)) {
                        return Ok(Some(offset));
                    }
                    offset += 1;
                }
            }
        }
        Ok(None)
    }

    /// Returns the highest offset up to which the frames after `offset` prove that the segment was durable.
    fn durable(&mut self, mut offset: u64) -> Result<u64, Error> {
        let mut durable = 0;
        while let Some(found) = self.find(offset)? {
            offset = found + 1;
            if let Read::Whole(frame, _) = self.read(found)? {
                offset = found + frame.bytes();
                durable = durable.max(found.saturating_sub(u64::from(frame.back)));
            }
        }
        Ok(durable)
    }
}
