//! A member's on-disk log. Performs each [`super::Effect::Persist`] in order, with blocking I/O.

use super::member::whole;
use super::record::{self, Batch, Durable, Identity, Replay};
use crate::file::SINGLE_NODE_ADVICE;
use cluster_core::stop::{Reason, Stop};
use disk::Vfs;
use disk::log::{Log, Options};
use planted::plant;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Segment size. It can be small, because snapshots compact the log frequently.
const SEGMENT_BYTES: u64 = 4 << 20;

/// An error from opening or writing a member's log.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Disk(#[from] disk::Error),
    /// The log is corrupt. It may lack a vote or an acknowledged entry, so continuing could violate Raft's safety.
    #[error(
        "the Raft log in {} is damaged ({what}); move the folder away, and start once with --rejoin and --join and the \
         address of another node. {SINGLE_NODE_ADVICE}",
        dir.display()
    )]
    Damaged { dir: PathBuf, what: String },
    /// The log belongs to another member or is missing.
    #[error(
        "the Raft log in {} belongs to {} and this node is {}; restore this node's original folder, or let this node join again as a new member",
        dir.display(),
        Identity::describe(*found),
        Identity::describe(Some(*expected))
    )]
    Foreign {
        dir: PathBuf,
        /// The identity that the node claims.
        expected: Identity,
        /// The identity in the log, or `None` if the log is empty.
        found: Option<Identity>,
    },
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        match error {
            Error::Disk(error) => error.into(),
            damaged @ Error::Damaged { .. } => Stop::new(Reason::Disk, damaged.to_string()),
            foreign @ Error::Foreign { .. } => Stop::new(Reason::Foreign, foreign.to_string()),
        }
    }
}

/// The open log of a member.
#[derive(Debug)]
pub struct Store {
    log: Log,
}

impl Store {
    /// Opens and replays the log in `dir`. If `expected` is given, an empty log or another member's log is rejected.
    /// The caller must ensure that no other process has the directory open.
    pub fn open(
        vfs: Arc<dyn Vfs>,
        dir: &Path,
        expected: Option<Identity>,
    ) -> Result<(Store, Durable), Error> {
        // An empty folder begins a new log, for a rejoin or a fork. The node file tells whether that is allowed.
        if disk::if_exists(vfs.list(dir))?.is_none_or(|files| files.is_empty()) {
            Log::forget_end(&*vfs, dir)?;
        }

        let options =
            Options { segment_bytes: SEGMENT_BYTES, preallocate: false, reach: true, ..Options::default() };
        let mut replay = Replay::default();
        let mut first_segment = None;
        let mut has_obsolete_segments = false;
        let (log, recovered) = Log::recover(vfs, dir, options, &mut |record| {
            let first = *first_segment.get_or_insert(record.segment);
            has_obsolete_segments |= record.segment > first && record::is_snapshot(record.payload);
            replay.take(record.payload);
        })?;

        let damaged = |what: String| Error::Damaged { dir: dir.to_owned(), what };
        if let Some(range) = recovered.corrupt.first() {
            return Err(damaged(format!(
                "bytes {} to {} of segment {} fail their checksum or are missing",
                range.from, range.to, range.segment.0
            )));
        }
        if let Some(path) = recovered.foreign.first() {
            return Err(damaged(format!("{} belongs to another log", path.display())));
        }
        let durable = replay.finish().map_err(|error| damaged(error.to_string()))?;
        if let Some(expected) = expected.filter(|expected| durable.identity() != Some(*expected)) {
            return Err(Error::Foreign { dir: dir.to_owned(), expected, found: durable.identity() });
        }

        // Finish an interrupted compaction: its old segments may hold the selectors of a deletion.
        let store = Store { log };
        if let Some(identity) = durable.identity().filter(|_| has_obsolete_segments) {
            let records = whole(&identity, &durable);
            store.persist(&Batch { sequence: 0, records, sync: true, whole: true })?;
        }
        Ok((store, durable))
    }

    /// Appends a batch. If it has `sync` or `whole` set, it and all earlier batches are durable on return.
    ///
    /// # Errors
    /// After the first failure the log rejects all writes. The member must then stop, because its in-memory state is
    /// ahead of its durable state.
    pub fn persist(&self, batch: &Batch) -> Result<(), Error> {
        let first = if batch.whole { Some(self.log.rotate()?) } else { None };
        for record in &batch.records {
            self.log.append(record)?;
        }
        let must_sync = batch.sync || batch.whole || !self.log.has_room();
        plant!(SkipRaftSync, let must_sync = false);
        if must_sync {
            self.log.commit(self.log.appended())?;
        }
        if let Some(first) = first {
            self.log.remove_before(first)?;
        }
        Ok(())
    }
}
