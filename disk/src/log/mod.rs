//! The segment log. After any crash, committed records are either recovered in order or reported as damaged.
//!
//! ```text
//!  append ──► pending batch (memory) ──commit──► segment 7, segment 8, …  (files, one header and then frames each)
//!             frames ready to write              only the last one is written to
//! ```
//!
//! [`Log::append`] copies a record into the pending batch. [`Log::commit`] writes the batch and fsyncs the file. The
//! first caller does this on behalf of all waiting callers (group commit), and records appended meanwhile form the next
//! batch. A batch is written only after the previous batch is durable. Each frame stores where its batch starts, which
//! proves that all earlier bytes were durable. Recovery uses this to distinguish a torn tail from corruption (see
//! `scan.rs`). See `docs/format/log.md` for the byte layout.
//!
//! # Invariants
//!
//! * `commit` returns only after the file's fsync and, in a new segment, the fsyncs of the header and the directory.
//! * A segment is fully durable before the next one is created, so only the last segment can be torn.
//! * After a failed write or fsync, the log has failed permanently. fsync is never retried, because the kernel may have
//!   dropped the dirty pages and would then report success.
//! * Only the log that has the [`Ownership`] writes to the files. [`Log::reopen`] moves it to a successor.
//! * After a crash, recovery delivers a prefix of the appended records that includes every successful commit.
//!
//! Lock order: `ownership` or `removal` before `state`. No I/O is done under `state`.

mod end_marker;
mod frame;
mod recovery;
mod scan;
mod ticket;
mod writer;

pub use frame::RECORD_BYTES_MAX;
pub use ticket::Ticket;

use crate::Error;
use crate::vfs::{OpenMode, Vfs, if_exists};
use frame::{FRAME_BYTES, Frame, HEADER_BYTES, Header, Kind, SegmentId};
use parking_lot::{Condvar, Mutex, MutexGuard};
use recovery::{Access, Opened};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;
use writer::{Batch, LogDir, Ownership, Run};

/// Pending bytes at which the commit thread is woken even if more records are about to follow, to keep the disk busy.
/// A request with 2,000 new series produces half as much, so it needs only one fsync.
const WAKE_BYTES: usize = 1 << 20;

/// Number of requests around one commit that shows concurrent writers. A single write with new series makes two.
const CONCURRENT_MIN: usize = 3;

/// Configuration of a [`Log`].
#[derive(Clone, Debug)]
pub struct Options {
    /// Maximum segment size. A segment exceeds it only to hold a single larger record.
    pub segment_bytes: u64,
    /// Size of the pending batch from which [`Log::has_room`] returns false.
    pub pending_bytes_max: usize,
    /// Whether to allocate a segment's full size on creation if the disk has room, so that fsync does not have to update
    /// the file length.
    pub preallocate: bool,
    /// Whether to record the end of the log in a file next to its directory, so that recovery can detect the loss of
    /// the last commits, the last segments or the directory.
    pub reach: bool,
    /// Whether recovery reports a page that cannot be read as corrupt, and continues. Otherwise it fails, because the
    /// page may be readable later.
    pub skips_unreadable: bool,
    /// Whether recovery succeeds on a full disk. The log has then failed, and can be [reopened](Log::reopen).
    pub opens_when_full: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: 64 << 20,
            pending_bytes_max: 32 << 20,
            preallocate: true,
            reach: false,
            skips_unreadable: false,
            opens_when_full: false,
        }
    }
}

/// The byte offset of a record's end in the stream of all frames ever appended. Increases across segments and restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub u64);

/// The number of a segment, starting at 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentNumber(pub u64);

impl SegmentNumber {
    pub fn next(self) -> SegmentNumber {
        SegmentNumber(self.0 + 1)
    }
}

/// A record read from the log.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    pub segment: SegmentNumber,
    /// Byte offset of the record's frame in the segment.
    pub offset: u64,
    pub payload: &'a [u8],
}

/// The number and size of an existing segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    pub segment: SegmentNumber,
    /// Bytes in use, including the header.
    pub bytes: u64,
}

/// The result of recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Number of records delivered.
    pub records: u64,
    /// Total payload bytes of the delivered records.
    pub bytes: u64,
    /// The unacknowledged tail that a crash left incomplete. [`Log::recover`] truncates it.
    pub torn: Option<Torn>,
    /// Whether the last segment is incomplete, and no end marker tells whether a crash or damage is the cause.
    pub is_end_unknown: bool,
    /// Whether the last segment has an earlier version. Until the next rotation, older programs still open the log.
    pub is_outdated: bool,
    /// Damaged ranges that were once durable, so acknowledged records may be lost. Recovery does not repair them.
    pub corrupt: Vec<CorruptRange>,
    /// The first and last number of each run of missing segments. They are also reported in `corrupt`.
    pub missing: Vec<(SegmentNumber, SegmentNumber)>,
    /// Segment files in the directory that belong to another log. They are neither read nor modified.
    pub foreign: Vec<PathBuf>,
}

/// The incomplete last commit that a crash left at the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Torn {
    /// Always the last segment.
    pub segment: SegmentNumber,
    /// Byte offset at which the segment is truncated.
    pub offset: u64,
    /// Number of bytes discarded, excluding trailing zeros.
    pub bytes_cut: u64,
}

/// A damaged part of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptRange {
    /// For a run of missing segments, this is the first of them, and the range has their combined length.
    pub segment: SegmentNumber,
    /// Offset of the first damaged byte.
    pub from: u64,
    /// End offset, exclusive.
    pub to: u64,
}

/// An append-only log in its own directory. Threads share it by reference or through an `Arc`.
pub struct Log {
    shared: Arc<Shared>,
}

/// State shared between a log and its tickets.
pub(crate) struct Shared {
    home: Arc<LogDir>,
    log: u64,
    ownership: Mutex<Ownership>,
    state: Mutex<State>,
    /// Signalled when a commit succeeds or fails.
    done: Condvar,
    /// Signalled when a commit is requested, and when the log is closed or fails.
    work: Condvar,
    /// Serializes removals. Set while the last removal is not durable.
    removal: Mutex<bool>,
}

struct State {
    pending: Batch,
    /// The previous batch's buffers, kept for reuse.
    spare: Batch,
    /// Segment and offset of the next frame.
    segment: SegmentNumber,
    offset: u64,
    /// Initial CRC state for frames in `segment`.
    seed: u32,
    appended: Position,
    durable: Position,
    /// Sequence number of the pending batch. All earlier batches are written or being written.
    batch: u64,
    /// Number of durable batches.
    batches_durable: u64,
    committing: bool,
    /// Number of requests to commit the pending batch.
    requests: usize,
    /// Number of requests that the previous batch served.
    requests_before: usize,
    /// Number of requests that the commit thread is waiting for.
    requests_awaited: usize,
    closed: bool,
    failed: Option<Failure>,
    segments: Vec<SegmentInfo>,
    wakers: BTreeMap<(Position, u64), Waker>,
    tickets: u64,
}

#[derive(Clone)]
struct Failure {
    reason: String,
    full: bool,
}

impl From<&Error> for Failure {
    fn from(error: &Error) -> Failure {
        Failure { reason: error.to_string(), full: error.is_full() }
    }
}

impl Log {
    /// Opens the log in `dir`, creating the directory if needed, and passes every record to `visit` in order, using
    /// constant memory. Truncates a torn tail. Corruption is reported in [`Recovered`] and is not an error.
    ///
    /// The caller must ensure that no other process uses the directory ([`Vfs::lock`]).
    pub fn recover(
        vfs: Arc<dyn Vfs>,
        dir: &Path,
        options: Options,
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<(Log, Recovered), Error> {
        let home = LogDir::new(vfs, dir, options);
        Ok(Log::opened(home.clone(), recovery::recover(&home, Access::Write, visit)?))
    }

    /// Like [`Log::recover`], but read-only: no segment is created, truncated or removed, and a torn tail is only
    /// reported. The returned log is already closed.
    ///
    /// The caller must ensure that no process writes to the log meanwhile ([`Vfs::lock_shared`]).
    pub fn read(
        vfs: Arc<dyn Vfs>,
        dir: &Path,
        options: Options,
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<(Log, Recovered), Error> {
        let home = LogDir::new(vfs, dir, options);
        Ok(Log::opened(home.clone(), recovery::recover(&home, Access::Read, visit)?))
    }

    /// Returns the successor of a log that has failed on a full disk. Returns `None` if the log works, has failed for
    /// another reason, or has a successor already.
    ///
    /// This log stays failed, so a position from before the failure can never be mistaken for a durable one.
    pub fn reopen(&self) -> Result<Option<Log>, Error> {
        let mut ownership = self.shared.ownership.lock();
        if !matches!(*ownership, Ownership::Interrupted) {
            return Ok(None);
        }

        let home = &self.shared.home;
        let options = Options { opens_when_full: false, ..home.options.clone() };
        let (successor, _) = Log::recover(home.vfs.clone(), &home.dir, options, &mut |_| ())?;
        *ownership = Ownership::None;
        Ok(Some(successor))
    }

    /// Removes the end marker of the log in `dir`, which must not be open. Its next recovery then misses nothing.
    pub fn forget_end(vfs: &dyn Vfs, dir: &Path) -> Result<(), Error> {
        end_marker::remove(vfs, dir)
    }

    /// Returns whether the log in `dir` has a directory or an end marker.
    pub fn exists(vfs: &dyn Vfs, dir: &Path) -> Result<bool, Error> {
        Ok(vfs.exists(dir)? || vfs.exists(&end_marker::path(dir))?)
    }

    fn opened(home: Arc<LogDir>, opened: Opened) -> (Log, Recovered) {
        let (ownership, failed) = match opened.writer {
            None => (Ownership::None, None),
            Some(Ok(writer)) => (Ownership::Writing(writer), None),
            Some(Err(error)) => (Ownership::Interrupted, Some(Failure::from(&error))),
        };
        let (place, offset) = match &ownership {
            Ownership::Writing(writer) => (writer.place(), writer.end()),
            _ => (SegmentId { log: opened.log, segment: SegmentNumber(0) }, HEADER_BYTES),
        };
        let mut state = State {
            pending: Batch::default(),
            spare: Batch::default(),
            segment: place.segment,
            offset,
            seed: place.seed(),
            appended: Position(opened.end),
            durable: Position(opened.end),
            batch: 0,
            batches_durable: 0,
            committing: false,
            requests: 0,
            requests_before: 0,
            requests_awaited: 1,
            closed: matches!(ownership, Ownership::None),
            failed,
            segments: opened.segments,
            wakers: BTreeMap::new(),
            tickets: 0,
        };
        state.begin_batch();
        let shared = Shared {
            home,
            log: place.log,
            ownership: Mutex::new(ownership),
            state: Mutex::new(state),
            done: Condvar::new(),
            work: Condvar::new(),
            removal: Mutex::new(false),
        };
        (Log { shared: Arc::new(shared) }, opened.recovered)
    }

    /// Copies a record into the pending batch, wakes the commit thread, and returns the record's end position. Never
    /// performs or waits for I/O.
    ///
    /// # Errors
    /// [`Error::Failed`] after a failed commit or [`Log::close`]. [`Error::Limit`] if the record is too long.
    pub fn append(&self, record: &[u8]) -> Result<Position, Error> {
        let position = self.append_without_wake(record)?;
        self.wake_committer();
        Ok(position)
    }

    /// Like [`Log::append`], for one of several records that should share an fsync. The commit thread is not woken
    /// until [`Log::wake_committer`], unless the pending batch is already large.
    ///
    /// # Errors
    /// The same as for [`Log::append`].
    pub fn append_without_wake(&self, record: &[u8]) -> Result<Position, Error> {
        if record.len() > RECORD_BYTES_MAX {
            return Err(Error::Limit {
                name: "a log record",
                max: RECORD_BYTES_MAX as u64,
                got: record.len() as u64,
            });
        }
        let payload_crc = crc32fast::hash(record);
        let shared = &*self.shared;
        let mut state = shared.state.lock();
        shared.check_open(&state)?;
        state.push(shared, Kind::Record, record, payload_crc);
        if state.pending.bytes.len() >= WAKE_BYTES {
            state.requests = state.requests.max(1);
            shared.work.notify_all();
        }
        Ok(state.appended)
    }

    /// Asks the commit thread to commit the pending batch, unless that is empty.
    pub fn wake_committer(&self) {
        let mut state = self.shared.state.lock();
        state.requests += usize::from(!state.pending.is_empty());
        if state.requests == state.requests_awaited {
            drop(state);
            self.shared.work.notify_all();
        }
    }

    /// Blocks the commit thread after a commit, so that concurrent writers share the next fsync. It waits until as many
    /// have asked as the last commit served or delayed, or for `timeout`. A lone writer is never delayed.
    pub fn gather(&self, timeout: Duration) {
        let mut state = self.shared.state.lock();
        let writers = state.requests_before + state.requests;
        if writers < CONCURRENT_MIN {
            return;
        }
        state.requests_awaited = writers;
        let is_early = |state: &mut State| {
            state.requests < writers && state.pending.bytes.len() < WAKE_BYTES && !state.closed
        };
        self.shared.work.wait_while_for(&mut state, is_early, timeout);
        state.requests_awaited = 1;
    }

    /// Returns whether the pending batch is below [`Options::pending_bytes_max`].
    ///
    /// Callers ask before they begin a change, which bounds the memory while the disk stalls. An append itself is never
    /// refused for a full batch, because its caller may be unable to undo the change.
    pub fn has_room(&self) -> bool {
        self.pending_bytes() < self.shared.home.options.pending_bytes_max
    }

    /// Returns an error if the log has failed or is closed.
    pub fn check_open(&self) -> Result<(), Error> {
        self.shared.check_open(&self.shared.state.lock())
    }

    /// Returns the start of the oldest record that waits for a commit. A failed log has none.
    pub fn oldest_uncommitted(&self) -> Option<Position> {
        let state = self.shared.state.lock();
        (state.failed.is_none() && state.durable < state.appended).then_some(state.durable)
    }

    /// Makes the end marker durable. A commit only writes it, so until then it may fall back in a power cut.
    pub fn sync_end(&self) -> Result<(), Error> {
        match &mut *self.shared.ownership.lock() {
            Ownership::Writing(writer) => writer.sync_end(),
            Ownership::Interrupted | Ownership::None => Ok(()),
        }
    }

    /// Returns the size of the pending batch.
    pub fn pending_bytes(&self) -> usize {
        self.shared.state.lock().pending.bytes.len()
    }

    /// Returns the end position of the last appended record.
    pub fn appended(&self) -> Position {
        self.shared.state.lock().appended
    }

    /// Returns the position up to which the log is known to be durable.
    pub fn durable(&self) -> Position {
        self.shared.state.lock().durable
    }

    /// Blocks until the log is durable up to `upto`. The first caller writes and fsyncs the whole pending batch, and
    /// concurrent callers wait for it.
    pub fn commit(&self, upto: Position) -> Result<(), Error> {
        self.shared.commit(upto)
    }

    /// Returns a future that resolves when the log is durable up to `upto`. Polling it does not start a commit.
    pub fn ticket(&self, upto: Position) -> Ticket {
        Ticket { shared: self.shared.clone(), upto, id: None }
    }

    /// Blocks the commit thread until there is a batch to commit (`true`), or until the thread should exit because the
    /// log is closed or has failed (`false`).
    pub fn wait_pending(&self) -> bool {
        let mut state = self.shared.state.lock();
        loop {
            if state.failed.is_some() {
                return false;
            }
            if !state.pending.is_empty() && (state.requests > 0 || state.closed) {
                return true;
            }
            if state.closed {
                return false;
            }
            self.shared.work.wait(&mut state);
        }
    }

    /// Commits all pending records and starts a new segment, unless the current one is empty. All records appended
    /// before the call are in segments below the returned number.
    pub fn rotate(&self) -> Result<SegmentNumber, Error> {
        let mut state = self.shared.state.lock();
        self.shared.check_open(&state)?;
        if state.offset > HEADER_BYTES {
            state.begin_segment(self.shared.log);
        }
        let (segment, batch) = (state.segment, state.batch);
        self.shared.lead(state, |state| state.batches_durable > batch)?;
        Ok(segment)
    }

    /// Removes the segments below `segment`, oldest first, but never the last segment. Each removal is made durable
    /// before the next, so that a crash cannot leave a gap that looks like a lost segment.
    pub fn remove_before(&self, segment: SegmentNumber) -> Result<(), Error> {
        let shared = &*self.shared;
        let home = &shared.home;
        let mut needs_sync = shared.removal.lock();
        loop {
            if *needs_sync {
                home.vfs.sync_dir(&home.dir)?;
                *needs_sync = false;
            }
            let first = match shared.state.lock().segments.as_slice() {
                [first, _, ..] if first.segment < segment => first.segment,
                _ => return Ok(()),
            };
            if_exists(home.vfs.remove(&home.path(SegmentId { log: shared.log, segment: first })))?;
            *needs_sync = true;
            shared.state.lock().segments.retain(|info| info.segment != first);
        }
    }

    /// Passes the intact records of a finished segment to `visit`, and skips damaged ones.
    pub fn read_segment(
        &self,
        segment: SegmentNumber,
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<(), Error> {
        let home = &self.shared.home;
        let place = SegmentId { log: self.shared.log, segment };
        let file = home.vfs.open(&home.path(place), OpenMode::Read)?;
        let mut bytes = scan::FileBytes::new(file, false)?;
        scan::walk(&mut bytes, place, scan::Durable::All(None), visit).map(drop)
    }

    /// Returns the log's random id.
    pub fn id(&self) -> u64 {
        self.shared.log
    }

    /// Returns the segments on disk, oldest first. There is none if a full disk has kept the first from being created.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.shared.state.lock().segments.clone()
    }

    /// Commits pending records, marks a clean shutdown, and rejects further appends. Errors are reported to the callers
    /// that wait for a commit. Dropping a log without closing it is equivalent to a crash, and equally safe.
    pub fn close(&self) {
        let shared = &*self.shared;
        let mut state = shared.state.lock();
        if state.closed || state.failed.is_some() {
            return;
        }
        state.closed = true;
        let batch = state.batch;
        let mut result =
            shared.lead(state, |state| state.batches_durable > batch || state.pending.is_empty());
        if result.is_ok() {
            let mut state = shared.state.lock();
            if state.offset > HEADER_BYTES {
                state.push(shared, Kind::Seal, &[], 0);
                let batch = state.batch;
                result = shared.lead(state, |state| state.batches_durable > batch);
            }
        }
        if result.is_ok() {
            // Best effort: an outdated end marker only makes recovery's check for missing data less precise.
            let _ = self.sync_end();
        }
        // Any failure is stored in the state, where waiters and later callers see it.
        drop(result);
        shared.work.notify_all();
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        // Wake the threads in `wait_pending`, because no more work will arrive.
        self.shared.state.lock().closed = true;
        self.shared.work.notify_all();
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.shared.state.lock();
        f.debug_struct("Log")
            .field("dir", &self.shared.home.dir)
            .field("appended", &state.appended)
            .field("durable", &state.durable)
            .finish_non_exhaustive()
    }
}

impl Shared {
    fn failure(&self, failure: &Failure) -> Error {
        Error::Failed { path: self.home.dir.clone(), reason: failure.reason.clone(), full: failure.full }
    }

    fn check_open(&self, state: &State) -> Result<(), Error> {
        match &state.failed {
            Some(failure) => Err(self.failure(failure)),
            None if state.closed => {
                Err(self.failure(&Failure { reason: "the log is closed".into(), full: false }))
            }
            None => Ok(()),
        }
    }

    /// Returns `Ok` if `upto` is durable, an error if the log failed first, and `None` while the commit is pending.
    fn outcome(&self, state: &State, upto: Position) -> Option<Result<(), Error>> {
        if state.durable >= upto {
            return Some(Ok(()));
        }
        state.failed.as_ref().map(|failure| Err(self.failure(failure)))
    }

    fn commit(&self, upto: Position) -> Result<(), Error> {
        let state = self.state.lock();
        let upto = upto.min(state.appended);
        self.lead(state, |state| state.durable >= upto)
    }

    /// Blocks until `reached` returns true, committing batches whenever no other thread is committing.
    fn lead<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        reached: impl Fn(&State) -> bool,
    ) -> Result<(), Error> {
        loop {
            if reached(&state) {
                return Ok(());
            }
            if let Some(failure) = &state.failed {
                return Err(self.failure(failure));
            }
            if state.committing {
                self.done.wait(&mut state);
                continue;
            }
            state.committing = true;
            let mut batch = state.take_batch();
            let upto = state.appended;
            drop(state);
            let mut leader = Leader { shared: self, finished: false };
            let mut sealed = Vec::new();
            let result = self.ownership.lock().write(&batch, &mut |info| sealed.push(info));
            batch.trim();
            state = self.state.lock();
            leader.finished = true;
            state.committing = false;
            state.spare = batch;
            let outcome = match result {
                Ok(last) => {
                    state.durable = upto;
                    state.batches_durable += 1;
                    state.note_segments(sealed, last);
                    Ok(())
                }
                Err(error) => {
                    state.failed = Some(Failure::from(&error));
                    Err(error)
                }
            };
            self.announce(&mut state);
            outcome?;
        }
    }

    /// Wakes the tickets that are now durable, or all tickets after a failure, and notifies blocked threads.
    fn announce(&self, state: &mut MutexGuard<'_, State>) {
        let first_later = (Position(state.durable.0 + 1), 0);
        let later = match state.failed {
            Some(_) => BTreeMap::new(),
            None => state.wakers.split_off(&first_later),
        };
        let now = std::mem::replace(&mut state.wakers, later);
        if !now.is_empty() {
            // Release the lock, because a waker may call back into this log.
            MutexGuard::unlocked(state, || now.into_values().for_each(Waker::wake));
        }
        self.done.notify_all();
        if state.failed.is_some() {
            self.work.notify_all();
        }
    }
}

/// Guard that fails the log if a commit panics, so that other threads do not wait forever.
struct Leader<'a> {
    shared: &'a Shared,
    finished: bool,
}

impl Drop for Leader<'_> {
    fn drop(&mut self) {
        if !self.finished {
            let mut state = self.shared.state.lock();
            state.committing = false;
            state.failed = Some(Failure { reason: "a commit panicked".into(), full: false });
            self.shared.announce(&mut state);
        }
    }
}

impl State {
    /// Starts a batch at the end of the last frame.
    fn begin_batch(&mut self) {
        let run = Run { segment: self.segment, offset: self.offset, at: 0, base: self.appended.0 };
        self.pending.runs.push(run);
    }

    /// Takes the pending batch and starts the next one in the spare buffers.
    fn take_batch(&mut self) -> Batch {
        let mut next = std::mem::take(&mut self.spare);
        next.bytes.clear();
        next.runs.clear();
        let batch = std::mem::replace(&mut self.pending, next);
        self.batch += 1;
        self.requests_before = std::mem::take(&mut self.requests);
        self.begin_batch();
        batch
    }

    fn begin_segment(&mut self, log: u64) {
        self.segment = self.segment.next();
        self.offset = HEADER_BYTES;
        self.seed = SegmentId { log, segment: self.segment }.seed();
        let run = Run {
            segment: self.segment,
            offset: HEADER_BYTES,
            at: self.pending.bytes.len(),
            base: self.appended.0,
        };
        self.pending.runs.push(run);
    }

    /// Appends a frame to the pending batch, in a new segment if it does not fit into the current one.
    fn push(&mut self, shared: &Shared, kind: Kind, payload: &[u8], payload_crc: u32) {
        let bytes = (FRAME_BYTES + payload.len()) as u64;
        if self.offset > HEADER_BYTES && self.offset + bytes > shared.home.options.segment_bytes {
            self.begin_segment(shared.log);
        }
        let run = self.pending.runs.last().expect("BUG: a batch without a run");
        let back = u32::try_from(self.offset - run.offset).expect("BUG: a segment has over 4 GiB");
        let frame = Frame { kind, len: payload.len() as u32, back, payload_crc };
        self.pending.bytes.extend_from_slice(&frame.encode(self.seed, self.offset));
        self.pending.bytes.extend_from_slice(payload);
        self.offset += bytes;
        self.appended.0 += bytes;
    }

    fn note_segments(&mut self, sealed: Vec<SegmentInfo>, last: SegmentInfo) {
        for info in sealed.into_iter().chain([last]) {
            match self.segments.last_mut() {
                Some(end) if end.segment == info.segment => *end = info,
                _ => self.segments.push(info),
            }
        }
    }
}

impl Batch {
    /// Frees excess capacity left by a burst or a stalled disk, once a batch uses only a small part of it.
    fn trim(&mut self) {
        if self.bytes.capacity() > 8 * self.bytes.len().max(16 << 10) {
            self.bytes.shrink_to(2 * self.bytes.len());
        }
    }

    /// Returns whether the batch neither contains frames nor starts a new segment.
    fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.runs.len() <= 1
    }
}

/// The result of [`decode_segment`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decoded {
    /// Number of records delivered.
    pub records: u64,
    /// Byte offset of the torn tail, if any.
    pub torn: Option<u64>,
    pub corrupt: Vec<CorruptRange>,
}

/// Decodes untrusted bytes as the last segment of a log. Returns `None` unless they start with an intact header of a
/// supported version.
pub fn decode_segment(mut bytes: &[u8], visit: &mut dyn FnMut(Record<'_>)) -> Option<Decoded> {
    let header = Header::decode(bytes).filter(|header| (1..=frame::VERSION).contains(&header.version))?;
    // Reading from memory cannot fail.
    let walked = scan::walk(&mut bytes, header.place, scan::Durable::UpTo(HEADER_BYTES), visit).ok()?;
    Some(Decoded {
        records: walked.records,
        torn: walked.torn.map(|(offset, _)| offset),
        corrupt: walked.corrupt,
    })
}
