//! Log recovery: reads all segments and prepares the last one for appending.

use super::end_marker::{self, EndMarker};
use super::frame::{HEADER_BYTES, Header, SegmentId, VERSION};
use super::scan::{self, Bytes, Durable, FileBytes, Walked};
use super::writer::{LogDir, Writer};
use super::{CorruptRange, Record, Recovered, SegmentInfo, SegmentNumber, Torn};
use crate::Error;
use crate::vfs::{OpenMode, if_exists};
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

/// The state of a log after recovery.
pub(super) struct Opened {
    /// The log's id.
    pub log: u64,
    /// `None` for [`Access::Read`]. The error is that of a full disk.
    pub writer: Option<Result<Writer, Error>>,
    pub segments: Vec<SegmentInfo>,
    /// The position at the end of the log.
    pub end: u64,
    pub recovered: Recovered,
}

/// An open segment file with its parsed name and header.
struct SegmentFile {
    place: SegmentId,
    bytes: FileBytes,
    header: HeaderState,
}

#[derive(Clone, Copy)]
enum HeaderState {
    Good(Header),
    /// The header is intact but belongs to another segment: the file was renamed or copied.
    Foreign,
    Damaged,
}

pub(super) fn recover(
    home: &Arc<LogDir>,
    access: Access,
    visit: &mut dyn FnMut(Record<'_>),
) -> Result<Opened, Error> {
    let mut recovered = Recovered::default();
    let known = match end_marker::read(&*home.vfs, &home.dir) {
        Err(Error::Io { op: "read", .. }) if home.options.skips_unreadable => None,
        known => known?,
    };
    let (log, places) = places(home, known, &mut recovered)?;
    let known = known.filter(|known| known.place.log == log);
    let mut segments = Vec::new();
    let mut end = 0;
    let mut files = places.into_iter().map(|place| find(home, place));
    let mut current = files.next().transpose()?;
    let mut last = None;
    while let Some(mut found) = current {
        let base = match found.header {
            HeaderState::Good(header) => header.base,
            _ => end,
        };
        let Some(next) = files.next().transpose()? else {
            recovered.is_outdated =
                matches!(found.header, HeaderState::Good(header) if header.version < VERSION);
            last = Some((found, base));
            break;
        };
        // This segment was fully durable before the next one was created, and the next header gives its length.
        let next_base = match next.header {
            HeaderState::Good(header) if header.base >= base => Some(header.base),
            _ => None,
        };
        let follows = next.place.segment == found.place.segment.next();
        let expected = match (found.header, next_base) {
            (HeaderState::Good(_), Some(next_base)) if follows => Some(HEADER_BYTES + (next_base - base)),
            _ => None,
        };
        note_header(&found, &mut recovered.corrupt);
        let walked = scan::walk(&mut found.bytes, found.place, Durable::All(expected), visit)?;
        segments.push(SegmentInfo { segment: found.place.segment, bytes: walked.end });
        end = base + (walked.end - HEADER_BYTES);
        note(&mut recovered, walked);
        if !follows {
            let to = HEADER_BYTES + next_base.map_or(0, |next_base| next_base.saturating_sub(end));
            let first = found.place.segment.next();
            recovered.corrupt.push(CorruptRange { segment: first, from: 0, to });
            recovered.missing.push((first, SegmentNumber(next.place.segment.0 - 1)));
        }
        end = end.max(next_base.unwrap_or(end));
        current = Some(next);
    }
    let tail = match last {
        None => Tail::Create { place: SegmentId { log, segment: SegmentNumber(1) }, base: 0 },
        Some((found, base)) => read_last(found, base, known, &mut segments, &mut recovered, visit)?,
    };
    let is_incomplete = recovered.torn.is_some() || matches!(tail, Tail::Recreate { .. });
    recovered.is_end_unknown = home.options.reach && known.is_none() && is_incomplete;
    let tail = match known {
        Some(known) => tail.skip_missing(known, &mut segments, &mut recovered),
        None => tail,
    };
    if access == Access::Read {
        if let Tail::Reopen { place, end, .. } = tail {
            segments.push(SegmentInfo { segment: place.segment, bytes: end });
        }
        return Ok(Opened { log, writer: None, segments, end, recovered });
    }
    let (place, base, bytes) = match tail {
        Tail::Unreadable(error) => return Err(error),
        Tail::Create { place, base } | Tail::Recreate { place, base } => (place, base, HEADER_BYTES),
        Tail::Reopen { place, base, end, .. } => (place, base, end),
    };
    let end = base + (bytes - HEADER_BYTES);
    let has_header = matches!(tail, Tail::Reopen { .. });
    let writer = match tail.open(home, end) {
        Err(error) if !(error.is_full() && home.options.opens_when_full) => return Err(error),
        writer => writer,
    };
    if has_header || writer.is_ok() {
        segments.push(SegmentInfo { segment: place.segment, bytes });
    }
    Ok(Opened { log, writer: Some(writer), segments, end, recovered })
}

/// The action needed before the log can be appended to.
enum Tail {
    /// Create a new segment.
    Create { place: SegmentId, base: u64 },
    /// Reinitialize a segment that a crash left without a header.
    Recreate { place: SegmentId, base: u64 },
    /// Continue a segment at `end`. The last commit wrote `durable..end`. `cut` is set if the file must be resized.
    Reopen { place: SegmentId, base: u64, durable: u64, end: u64, cut: bool },
    /// The tail is unreadable and may contain acknowledged records, so it must not be truncated.
    Unreadable(Error),
}

impl Tail {
    /// Prepares the last segment for appending at the log position `position`.
    fn open(self, home: &Arc<LogDir>, position: u64) -> Result<Writer, Error> {
        home.vfs.create_dir_all(&home.dir)?;
        let mut writer = match self {
            Tail::Unreadable(error) => return Err(error),
            Tail::Create { place, base } => Writer::create(home, place, base)?,
            Tail::Recreate { place, base } => Writer::recreate(home, place, base)?,
            Tail::Reopen { place, durable, end, cut, .. } => Writer::reopen(home, place, durable, end, cut)?,
        };

        if home.options.reach {
            // Overwriting the end marker hides no data loss: missing segments now show as a gap in the segment numbers.
            match writer.open_marker(position) {
                Err(Error::Io { op: "read", .. }) if home.options.skips_unreadable => {}
                opened => opened?,
            }
        }
        Ok(writer)
    }

    /// Reports final segments that the end marker file records but that are missing, and continues the log with a
    /// higher segment number. The missing files can thus be restored later. Until then, every recovery reports the gap.
    fn skip_missing(
        self,
        known: EndMarker,
        segments: &mut Vec<SegmentInfo>,
        recovered: &mut Recovered,
    ) -> Tail {
        let (last, position) = match &self {
            Tail::Create { place, base } => (place.segment.0 - 1, *base),
            Tail::Recreate { place, base } => (place.segment.0, *base),
            Tail::Reopen { place, base, end, .. } => (place.segment.0, base + (end - HEADER_BYTES)),
            Tail::Unreadable(_) => return self,
        };
        if known.place.segment.0 <= last {
            return self;
        }
        if let Tail::Reopen { place, end, .. } = &self {
            segments.push(SegmentInfo { segment: place.segment, bytes: *end });
        }
        let first = SegmentNumber(last + 1);
        let to = HEADER_BYTES + known.position.saturating_sub(position);
        recovered.corrupt.push(CorruptRange { segment: first, from: 0, to });
        recovered.missing.push((first, known.place.segment));
        let place = SegmentId { segment: known.place.segment.next(), ..known.place };
        Tail::Create { place, base: known.position.max(position) }
    }
}

/// Returns the log id and its segments in order. The id with the most files wins, and the highest segment number breaks
/// ties. Files of other logs are reported and left untouched.
fn places(
    home: &LogDir,
    known: Option<EndMarker>,
    recovered: &mut Recovered,
) -> Result<(u64, Vec<SegmentId>), Error> {
    let entries = if_exists(home.vfs.list(&home.dir))?.unwrap_or_default();
    let mut places: Vec<SegmentId> =
        entries.iter().filter(|e| !e.is_dir).filter_map(|e| SegmentId::from_file_name(&e.name)).collect();
    places.sort_by_key(|place| place.segment);
    let votes = |log| places.iter().filter(|place| place.log == log).count();
    let Some(log) = places.iter().max_by_key(|p| (votes(p.log), p.segment)).map(|place| place.log) else {
        let log = known.map_or_else(|| home.vfs.unique(), |known| known.place.log);
        return Ok((log, Vec::new()));
    };
    let (own, foreign) = places.into_iter().partition(|place| place.log == log);
    recovered.foreign = Vec::<SegmentId>::into_iter(foreign).map(|place| home.path(place)).collect();
    Ok((log, own))
}

fn find(home: &LogDir, place: SegmentId) -> Result<SegmentFile, Error> {
    let path = home.path(place);
    let mut bytes = FileBytes::new(home.vfs.open(&path, OpenMode::Read)?, home.options.skips_unreadable)?;
    let mut read_header = || {
        bytes.clear();
        bytes.at(0, HEADER_BYTES as usize).map(Header::decode)
    };
    let header = match read_header()?.map_or_else(read_header, |header| Ok(Some(header)))? {
        Some(header) if !(1..=VERSION).contains(&header.version) => {
            return Err(Error::Version { path, found: header.version, known: VERSION });
        }
        Some(header) if header.place == place => HeaderState::Good(header),
        Some(_) => HeaderState::Foreign,
        None => HeaderState::Damaged,
    };
    Ok(SegmentFile { place, bytes, header })
}

fn note_header(found: &SegmentFile, corrupt: &mut Vec<CorruptRange>) {
    if !matches!(found.header, HeaderState::Good(_)) {
        corrupt.push(CorruptRange { segment: found.place.segment, from: 0, to: HEADER_BYTES });
    }
}

fn note(recovered: &mut Recovered, walked: Walked) {
    recovered.records += walked.records;
    recovered.bytes += walked.payload_bytes;
    walked.corrupt.into_iter().for_each(|range| scan::report(&mut recovered.corrupt, range));
}

/// Reads the last segment and decides how the log continues after it.
fn read_last(
    mut found: SegmentFile,
    base: u64,
    known: Option<EndMarker>,
    segments: &mut Vec<SegmentInfo>,
    recovered: &mut Recovered,
    visit: &mut dyn FnMut(Record<'_>),
) -> Result<Tail, Error> {
    let place = found.place;
    let next = SegmentId { segment: place.segment.next(), ..place };
    let len = found.bytes.len();
    match found.header {
        HeaderState::Good(_) => {}
        HeaderState::Damaged if !scan::any_frame(&mut found.bytes, place)? => {
            let used = scan::used(&mut found.bytes, 0, len)?;
            if let Some((from, error)) = found.bytes.unreadable() {
                recovered.corrupt.push(CorruptRange { segment: place.segment, from, to: len });
                return Ok(Tail::Unreadable(error));
            }
            if let Some(known) = known.filter(|known| known.place.segment >= place.segment) {
                // The segment once had a header. Keep the file, and report the range that later recoveries will find.
                let to = if used > HEADER_BYTES { len } else { HEADER_BYTES };
                recovered.corrupt.push(CorruptRange { segment: place.segment, from: 0, to });
                segments.push(SegmentInfo { segment: place.segment, bytes: to });
                return Ok(Tail::Create { place: next, base: base.max(known.position) });
            }
            // The header is durable before any frame is written, so the crash happened while creating this segment.
            if used > 0 {
                recovered.torn = Some(Torn { segment: place.segment, offset: 0, bytes_cut: used });
            }
            return Ok(Tail::Recreate { place, base });
        }
        HeaderState::Damaged => note_header(&found, &mut recovered.corrupt),
        HeaderState::Foreign => {
            // The file contains another segment's data. Keep it and continue in a new segment.
            recovered.corrupt.push(CorruptRange { segment: place.segment, from: 0, to: len });
            segments.push(SegmentInfo { segment: place.segment, bytes: len });
            return Ok(Tail::Create { place: next, base });
        }
    }
    // The end marker holds a position in the whole log. Mapping it to a file offset requires the segment's start
    // position, which is unknown if the header is damaged.
    let known = known.filter(|_| matches!(found.header, HeaderState::Good(_)));
    let known_durable = match known {
        Some(known) if known.place.segment > place.segment => Durable::All(None),
        Some(known) if known.place == place => {
            Durable::UpTo(HEADER_BYTES + known.position.saturating_sub(base))
        }
        _ => Durable::UpTo(HEADER_BYTES),
    };
    let walked = scan::walk(&mut found.bytes, place, known_durable, visit)?;
    let (end, durable, torn) = (walked.end, walked.durable, walked.torn);
    // A file that is shorter than its known end must be extended again.
    let is_short = end > len;
    note(recovered, walked);
    if let Some((from, error)) = found.bytes.unreadable()
        && from >= end
    {
        recovered.corrupt.push(CorruptRange { segment: place.segment, from, to: len });
        return Ok(Tail::Unreadable(error));
    }
    if let Some((offset, used)) = torn {
        recovered.torn = Some(Torn { segment: place.segment, offset, bytes_cut: used - offset });
    }
    Ok(Tail::Reopen { place, base, durable, end, cut: torn.is_some() || is_short })
}
