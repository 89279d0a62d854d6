//! Writes batches to the last segment. Only the thread that is committing uses the writer.

use super::end_marker::{EndMarker, EndMarkerFile};
use super::frame::{HEADER_BYTES, Header, SegmentId, VERSION};
use super::{Options, SegmentInfo, SegmentNumber};
use crate::Error;
use crate::vfs::{File, OpenMode, Vfs};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Buffer size for rewriting the last commit during recovery.
const COPY_BYTES: usize = 256 << 10;

/// The frames of one commit, divided into one run per segment.
#[derive(Default)]
pub(super) struct Batch {
    pub bytes: Vec<u8>,
    pub runs: Vec<Run>,
}

/// Consecutive frames in one segment. A run ends where the next run in the batch starts.
#[derive(Clone, Copy)]
pub(super) struct Run {
    pub segment: SegmentNumber,
    /// Start offset in the segment.
    pub offset: u64,
    /// Start index in [`Batch::bytes`].
    pub at: usize,
    /// Log position at the start of the run.
    pub base: u64,
}

/// The location and options of a log.
pub(super) struct LogDir {
    pub vfs: Arc<dyn Vfs>,
    pub dir: PathBuf,
    pub options: Options,
}

impl LogDir {
    pub fn new(vfs: Arc<dyn Vfs>, dir: &Path, options: Options) -> Arc<LogDir> {
        Arc::new(LogDir { vfs, dir: dir.to_owned(), options })
    }

    pub fn path(&self, place: SegmentId) -> PathBuf {
        self.dir.join(place.file_name())
    }
}

/// The right to write to a log's files. It cannot be cloned, so they have at most one writer.
pub(super) enum Ownership {
    Writing(Writer),
    /// The disk was full. The files are closed, and a successor may take them over.
    Interrupted,
    /// The log is read-only, has failed permanently, or has a successor.
    None,
}

impl Ownership {
    /// Writes and fsyncs a batch, and returns the last segment. Calls `sealed` for every finished segment. An error
    /// closes the files, because their state is then unknown.
    pub fn write(
        &mut self,
        batch: &Batch,
        sealed: &mut dyn FnMut(SegmentInfo),
    ) -> Result<SegmentInfo, Error> {
        let Ownership::Writing(writer) = self else { panic!("BUG: a commit without a writer") };
        match writer.write(batch, sealed) {
            Ok(()) => Ok(SegmentInfo { segment: writer.place.segment, bytes: writer.end }),
            Err(error) => {
                *self = if error.is_full() { Ownership::Interrupted } else { Ownership::None };
                Err(error)
            }
        }
    }
}

/// The last segment, open for writing.
pub(super) struct Writer {
    home: Arc<LogDir>,
    place: SegmentId,
    file: Box<dyn File>,
    end: u64,
    marker: Option<EndMarkerFile>,
}

/// Extends a segment to its full size, if the options ask for that and the disk has room.
fn preallocate(file: &dyn File, options: &Options) -> Result<(), Error> {
    let len = file.len()?;
    if !options.preallocate || len >= options.segment_bytes {
        return Ok(());
    }
    match file.allocate(options.segment_bytes) {
        // A failed allocation may keep the last free blocks, which a flush needs.
        Err(error) if error.is_full() => file.set_len(len),
        allocated => allocated,
    }
}

impl Writer {
    /// Creates a segment. Its header and directory entry are durable on return, before any frame is written.
    pub fn create(home: &Arc<LogDir>, place: SegmentId, base: u64) -> Result<Writer, Error> {
        let file = home.vfs.open(&home.path(place), OpenMode::Create)?;
        Writer::begin(home, place, base, file)
    }

    /// Reinitializes a segment that a crash left without a header.
    pub fn recreate(home: &Arc<LogDir>, place: SegmentId, base: u64) -> Result<Writer, Error> {
        let file = home.vfs.open(&home.path(place), OpenMode::Write)?;
        file.set_len(0)?;
        Writer::begin(home, place, base, file)
    }

    fn begin(home: &Arc<LogDir>, place: SegmentId, base: u64, file: Box<dyn File>) -> Result<Writer, Error> {
        preallocate(&*file, &home.options)?;
        file.write_all_at(&Header { version: VERSION, place, base }.encode(), 0)?;
        file.sync_data()?;
        home.vfs.sync_dir(&home.dir)?;
        Ok(Writer { home: home.clone(), place, file, end: HEADER_BYTES, marker: None })
    }

    /// Opens the last segment to append at `end`. The last commit wrote the bytes in `durable..end`.
    pub fn reopen(
        home: &Arc<LogDir>,
        place: SegmentId,
        durable: u64,
        end: u64,
        torn: bool,
    ) -> Result<Writer, Error> {
        let path = home.path(place);
        let file = home.vfs.open(&path, OpenMode::Write)?;
        if torn {
            // Truncate the torn tail. This is fsynced before any new frame is written, so that the discarded frames
            // cannot reappear after a crash.
            file.set_len(end)?;
        }
        // After a failed fsync, Linux keeps the pages but marks them clean, so a later fsync succeeds without writing
        // them. Rewrite the last commit to make sure that it is durable. Earlier bytes were already synced, or that
        // commit would not have been written. If it is the segment's first commit, rewrite the header too.
        let mut at = if durable <= HEADER_BYTES { 0 } else { durable };
        let mut buffer = vec![0; COPY_BYTES.min((end - at) as usize)];
        while at < end {
            let part = &mut buffer[..COPY_BYTES.min((end - at) as usize)];
            if !file.read_exact_at(part, at)? {
                let what = format!("the file was truncated to less than {end} bytes during recovery");
                return Err(Error::Corrupt { path, offset: at, what });
            }
            file.write_all_at(part, at)?;
            at += part.len() as u64;
        }
        preallocate(&*file, &home.options)?;
        file.sync_data()?;
        home.vfs.sync_dir(&home.dir)?;
        Ok(Writer { home: home.clone(), place, file, end, marker: None })
    }

    /// Opens the end marker, and records that the log ends at `position`.
    pub fn open_marker(&mut self, position: u64) -> Result<(), Error> {
        self.marker = Some(EndMarkerFile::open(&self.home, EndMarker { place: self.place, position })?);
        Ok(())
    }

    /// See [`super::Log::sync_end`].
    pub fn sync_end(&mut self) -> Result<(), Error> {
        self.marker.as_mut().map_or(Ok(()), EndMarkerFile::sync)
    }

    fn advance_end(&mut self, position: u64) -> Result<(), Error> {
        let end = EndMarker { place: self.place, position };
        self.marker.as_mut().map_or(Ok(()), |marker| marker.advance(end))
    }

    pub fn place(&self) -> SegmentId {
        self.place
    }

    /// Returns the number of bytes in use in the segment.
    pub fn end(&self) -> u64 {
        self.end
    }

    fn write(&mut self, batch: &Batch, sealed: &mut dyn FnMut(SegmentInfo)) -> Result<(), Error> {
        let mut position = 0;
        for (index, run) in batch.runs.iter().enumerate() {
            if run.segment != self.place.segment {
                // Make this segment fully durable before creating the next, so that only the last can be torn.
                self.file.set_len(self.end)?;
                self.file.sync_data()?;
                sealed(SegmentInfo { segment: self.place.segment, bytes: self.end });
                let place = SegmentId { segment: run.segment, ..self.place };
                let next = Writer::create(&self.home, place, run.base)?;
                *self = Writer { marker: self.marker.take(), ..next };
                // Update the end marker first, so that it covers every segment that contains a record.
                self.advance_end(run.base)?;
                self.sync_end()?;
            }
            let to = batch.runs.get(index + 1).map_or(batch.bytes.len(), |next| next.at);
            let bytes = &batch.bytes[run.at..to];
            if !bytes.is_empty() {
                debug_assert_eq!(run.offset, self.end, "BUG: a run does not continue its segment");
                self.file.write_all_at(bytes, run.offset)?;
                self.end = run.offset + bytes.len() as u64;
            }
            position = run.base + bytes.len() as u64;
        }
        if self.end > HEADER_BYTES {
            self.file.sync_data()?;
        }

        // The batch is durable even if this fails. `sync_end` writes the marker again, and reports the error.
        let _ = self.advance_end(position);
        Ok(())
    }
}
