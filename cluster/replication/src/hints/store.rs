//! On-disk storage for hints.
//!
//! Lock order: `queues`, then the internal locks of the logs. The periodic commit runs outside `queues`. Disk I/O
//! happens under it when hints are evicted, when too many bytes are pending, and when a segment is rotated or removed.

use super::numbers::Numbers;
use crate::write::Missed;
use cluster_core::placement::NodeId;
use disk::log::{Log, Options as LogOptions, SegmentNumber};
use disk::{Error, Vfs};
use model::{Ledger, Share, Timestamp};
use parking_lot::Mutex;
use planted::plant;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The location and limits of the hint store.
#[derive(Clone, Debug)]
pub struct Options {
    /// The root directory, which has one subdirectory per target node.
    pub dir: PathBuf,
    /// Maximum bytes on disk for all target nodes together.
    pub bytes_max: u64,
    /// Maximum bytes on disk for one target node.
    pub node_bytes_max: u64,
    /// Maximum age of a hint.
    pub age_max_ms: u64,
    /// Size of a log segment. Hints are loaded and removed one segment at a time.
    pub segment_bytes: u64,
    /// Counts the series numbers, which take up to a quarter of the caches' share.
    pub ledger: Ledger,
}

impl Options {
    /// Returns the defaults: 1 GiB in total, half of that per node, and a maximum age of three hours.
    pub fn new(dir: impl Into<PathBuf>) -> Options {
        Options {
            dir: dir.into(),
            bytes_max: 1 << 30,
            node_bytes_max: 1 << 29,
            age_max_ms: 3 * 3600 * 1000,
            segment_bytes: 4 << 20,
            ledger: Ledger::unlimited(),
        }
    }
}

/// Statistics of the hint store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Current size of the hints for all nodes.
    pub bytes: u64,
    /// Number of hints added since the process started.
    pub added: u64,
    /// Bytes evicted for newer hints, lost to a disk error or with their series numbers, or rejected as too large or older than a deletion.
    pub dropped_bytes: u64,
    /// Bytes discarded for exceeding the maximum age.
    pub expired_bytes: u64,
}

/// The rows of one write that a node missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hint {
    pub missed_at: Timestamp,
    /// The encoded rows.
    pub sections: Vec<u8>,
}

/// The hints of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The segment number to pass to [`Store::remove`].
    pub segment: SegmentNumber,
    /// The hints, oldest first.
    pub hints: Vec<Hint>,
}

/// All hints that this node keeps for other nodes. Shared between threads.
pub struct Store {
    vfs: Arc<dyn Vfs>,
    options: Options,
    queues: Mutex<Queues>,
    summary: Mutex<(Vec<(NodeId, u64)>, Counts)>,
}

#[derive(Default)]
struct Queues {
    by_node: BTreeMap<NodeId, Queue>,
    counts: Counts,
    /// The number of the latest deletion applied to the store.
    deleted: i64,
    /// The number of the latest deletion for which all earlier hints are durably removed.
    cleared: i64,
}

struct Queue {
    log: Arc<Log>,
    /// Per segment, an upper bound on the time of its newest hint.
    newest: BTreeMap<SegmentNumber, i64>,
    numbers: Numbers,
}

/// Size of the timestamp at the start of a record.
const AT_BYTES: usize = 8;

/// Bytes of framing that the log adds to each record.
const FRAME_BYTES: u64 = 17;

impl Store {
    /// Opens the store and recovers its logs. Damaged hints are skipped, since repair restores their rows.
    pub fn open(vfs: Arc<dyn Vfs>, options: Options) -> Result<Store, Error> {
        vfs.create_dir_all(&options.dir)?;
        let store = Store { vfs, options, queues: Mutex::default(), summary: Mutex::default() };
        for node in store.folders()? {
            let queue = store.queue(node)?;
            store.queues.lock().by_node.insert(node, queue);
        }
        Ok(store)
    }

    /// Returns the nodes that have a directory.
    fn folders(&self) -> Result<Vec<NodeId>, Error> {
        let node = |entry: &disk::Entry| {
            let node = NodeId(u128::from_str_radix(&entry.name, 16).ok()?);
            (entry.is_dir && folder(&self.options.dir, node).file_name() == Some(entry.name.as_ref()))
                .then_some(node)
        };
        Ok(self.vfs.list(&self.options.dir)?.iter().filter_map(node).collect())
    }

    fn queue(&self, node: NodeId) -> Result<Queue, Error> {
        let options = LogOptions {
            segment_bytes: self.options.segment_bytes,
            preallocate: false,
            reach: false,
            opens_when_full: true,
            // Repair delivers the rows of a hint that is lost.
            skips_unreadable: true,
            pending_bytes_max: self.options.segment_bytes as usize,
        };
        let mut newest = BTreeMap::new();
        let mut numbers = Numbers::new(&self.options.ledger);
        let dir = folder(&self.options.dir, node);
        let (log, _) = Log::recover(self.vfs.clone(), &dir, options, &mut |record| {
            let at = missed_at(record.payload).unwrap_or(i64::MIN);
            let known = newest.entry(record.segment).or_insert(at);
            *known = at.max(*known);
            numbers.recover(record.payload.get(AT_BYTES..).unwrap_or_default());
        })?;
        Ok(Queue { log: Arc::new(log), newest, numbers })
    }

    /// Applies the deletion with number `deleted` by dropping all hints, since they may contain deleted samples. Repair
    /// restores the other rows. From then on, hints for writes that preceded the deletion are discarded.
    ///
    /// # Errors
    /// Fails on a disk error. Repeating the call removes the remaining hints.
    pub fn delete(&self, deleted: i64) -> Result<(), Error> {
        plant!(KeepHints, return Ok(()));
        let mut queues = self.queues.lock();
        if deleted <= queues.cleared {
            return Ok(());
        }
        queues.deleted = queues.deleted.max(deleted);
        drop(queues);
        // Removing whole logs needs no free disk space. A failed attempt may have left files that have no queue.
        self.folders()?.into_iter().try_for_each(|node| self.forget(node))?;
        self.queues.lock().cleared = deleted;
        Ok(())
    }

    /// Adds a hint, which becomes durable at the next [`Store::commit`]. Evicts the oldest hints if a size limit is
    /// reached. Blocks only to create a node's log, to evict, or when a segment's worth of data is uncommitted.
    ///
    /// # Errors
    /// Fails on a disk error. After that, the node's log accepts no more hints until the next [`Store::commit`].
    pub fn add(&self, now: Timestamp, missed: &Missed) -> Result<(), Error> {
        let Missed { node, sections, deleted } = missed;
        let node = *node;
        let mut queues = self.queues.lock();
        if *deleted < queues.deleted {
            queues.counts.dropped_bytes += (AT_BYTES + sections.len()) as u64 + FRAME_BYTES;
            return Ok(());
        }

        let memory: u64 = queues.by_node.values().map(|queue| queue.numbers.memory()).sum();
        let queue = match queues.by_node.entry(node) {
            Entry::Vacant(vacant) => vacant.insert(self.queue(node)?),
            Entry::Occupied(occupied) => occupied.into_mut(),
        };
        let compressed =
            queue.numbers.compress(sections, memory < self.options.ledger.limit(Share::Caches) / 4);
        let record = [&now.0.to_le_bytes(), compressed.as_deref().unwrap_or(sections)].concat();
        let bytes = record.len() as u64 + FRAME_BYTES;

        let room = self.options.node_bytes_max.min(self.options.bytes_max);
        if bytes > room {
            queues.counts.dropped_bytes += bytes;
            return Ok(());
        }
        while queues.by_node.get(&node).is_some_and(|queue| queue.bytes() + bytes > room) {
            queues.drop_oldest(node)?;
        }
        while queues.by_node.values().map(Queue::bytes).sum::<u64>() + bytes > self.options.bytes_max {
            let largest = queues.by_node.iter().max_by_key(|(_, queue)| queue.bytes()).map(|(id, _)| *id);
            queues.drop_oldest(largest.unwrap_or(node))?;
        }
        queues.counts.added += 1;
        let Some(queue) = queues.by_node.get_mut(&node) else { return Ok(()) };
        if !queue.log.has_room() {
            queue.log.commit(queue.log.appended())?;
        }
        queue.log.append(&record)?;
        // The record's segment is known only after the commit. Update every segment that it could land in, so that it
        // never expires early.
        let last = queue.log.segments().last().map_or(1, |info| info.segment.0);
        let ahead = 2 + queue.log.pending_bytes() as u64 / self.options.segment_bytes.max(1);
        for segment in (last..=last + ahead).map(SegmentNumber) {
            let known = queue.newest.entry(segment).or_insert(now.0);
            *known = now.0.max(*known);
        }
        Ok(())
    }

    /// Makes all previously added hints durable. Blocks.
    ///
    /// A log that has failed can neither take hints nor deliver them, so it is removed. Repair restores its rows.
    pub fn commit(&self) -> Result<(), Error> {
        let logs: Vec<(NodeId, Arc<Log>, u64)> = self
            .queues
            .lock()
            .by_node
            .iter()
            .map(|(node, one)| (*node, one.log.clone(), one.bytes()))
            .collect();
        for (node, log, bytes) in logs {
            if let Err(error) = log.commit(log.appended()).and_then(|()| log.check_open()) {
                self.queues.lock().counts.dropped_bytes += bytes;
                return self.forget(node).and(Err(error));
            }
        }
        Ok(())
    }

    /// Removes the segments whose hints have all exceeded the maximum age.
    pub fn expire(&self, now: Timestamp) -> Result<(), Error> {
        let oldest = now.0.saturating_sub_unsigned(self.options.age_max_ms);
        let mut queues = self.queues.lock();
        let Queues { by_node, counts, .. } = &mut *queues;
        for queue in by_node.values_mut() {
            while let Some((segment, bytes)) = queue.oldest()? {
                if queue.newest.get(&segment).is_some_and(|newest| *newest >= oldest) {
                    break;
                }
                queue.remove(segment)?;
                counts.expired_bytes += bytes;
            }
            queue.release_numbers(&self.options.ledger);
        }
        Ok(())
    }

    /// Returns the unexpired hints of the oldest segment for `node`, or `None` if there is no segment. Blocks.
    pub fn load(&self, node: NodeId, now: Timestamp) -> Result<Option<Chunk>, Error> {
        let oldest = now.0.saturating_sub_unsigned(self.options.age_max_ms);
        let mut queues = self.queues.lock();
        let Some(queue) = queues.by_node.get_mut(&node) else { return Ok(None) };
        let Some((segment, _)) = queue.oldest()? else { return Ok(None) };
        // Rotate an active segment first, so that it does not change while it is read.
        if queue.log.segments().last().is_some_and(|last| last.segment == segment) {
            queue.log.rotate()?;
        }
        let log = queue.log.clone();
        drop(queues);
        let mut records = Vec::new();
        log.read_segment(segment, &mut |record| records.push(record.payload.to_vec()))?;

        let mut hints = Vec::new();
        let mut queues = self.queues.lock();
        for (at, stored) in records.iter().filter_map(|record| record.split_first_chunk()) {
            let missed_at = Timestamp(i64::from_le_bytes(*at));
            if missed_at.0 < oldest {
                queues.counts.expired_bytes += stored.len() as u64;
                continue;
            }
            match queues.by_node.get(&node).and_then(|queue| queue.numbers.expand(stored)) {
                Some(sections) => hints.push(Hint { missed_at, sections }),
                None => queues.counts.dropped_bytes += stored.len() as u64,
            }
        }
        Ok(Some(Chunk { segment, hints }))
    }

    /// Removes a delivered segment and all earlier ones.
    pub fn remove(&self, node: NodeId, segment: SegmentNumber) -> Result<(), Error> {
        if let Some(queue) = self.queues.lock().by_node.get_mut(&node) {
            queue.remove(segment)?;
            queue.release_numbers(&self.options.ledger);
        }
        Ok(())
    }

    /// Removes all hints for a node.
    pub fn forget(&self, node: NodeId) -> Result<(), Error> {
        // The lock keeps a new log out of the folder until the old one is gone.
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.by_node.remove(&node) {
            queue.log.close();
        }
        let dir = folder(&self.options.dir, node);
        let entries = match self.vfs.list(&dir) {
            Err(error) if error.is_not_found() => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            self.vfs.remove(&dir.join(entry.name))?;
        }
        self.vfs.sync_dir(&dir)?;
        self.vfs.remove_dir(&dir)?;
        self.vfs.sync_dir(&self.options.dir)
    }

    /// Returns the nodes that have pending hints, each with the size of its hints in bytes.
    pub fn nodes(&self) -> Vec<(NodeId, u64)> {
        self.summary().0
    }

    pub fn counts(&self) -> Counts {
        self.summary().1
    }

    /// Never blocks: while another thread has the queues, and may wait for the disk, returns the last summary.
    fn summary(&self) -> (Vec<(NodeId, u64)>, Counts) {
        let mut summary = self.summary.lock();
        if let Some(queues) = self.queues.try_lock() {
            let all = queues.by_node.iter().map(|(node, queue)| (*node, queue.bytes()));
            let nodes: Vec<(NodeId, u64)> = all.filter(|(_, bytes)| *bytes > 0).collect();
            let counts = Counts { bytes: nodes.iter().map(|(_, bytes)| bytes).sum(), ..queues.counts };
            *summary = (nodes, counts);
        }
        summary.clone()
    }
}

impl Queues {
    fn drop_oldest(&mut self, node: NodeId) -> Result<(), Error> {
        if let Some(queue) = self.by_node.get_mut(&node)
            && let Some((segment, bytes)) = queue.oldest()?
        {
            queue.remove(segment)?;
            self.counts.dropped_bytes += bytes;
        }
        Ok(())
    }
}

/// Size of a segment without records.
const EMPTY_BYTES: u64 = 40;

impl Queue {
    /// Returns the size of the queue's hints, including uncommitted ones.
    fn bytes(&self) -> u64 {
        let on_disk = self.log.segments().into_iter().map(|info| info.bytes.saturating_sub(EMPTY_BYTES));
        on_disk.sum::<u64>() + self.log.pending_bytes() as u64
    }

    /// Forgets the series numbers if no hint is left.
    fn release_numbers(&mut self, ledger: &Ledger) {
        if self.bytes() == 0 {
            self.numbers = Numbers::new(ledger);
        }
    }

    /// Commits pending hints, then returns the oldest non-empty segment and the size of its hints.
    fn oldest(&self) -> Result<Option<(SegmentNumber, u64)>, Error> {
        if self.log.pending_bytes() > 0 {
            self.log.commit(self.log.appended())?;
        }
        let segments = self.log.segments();
        let full = segments.into_iter().find(|info| info.bytes > EMPTY_BYTES);
        Ok(full.map(|info| (info.segment, info.bytes - EMPTY_BYTES)))
    }

    fn remove(&mut self, segment: SegmentNumber) -> Result<(), Error> {
        if self.log.segments().last().is_some_and(|last| last.segment <= segment) {
            self.log.rotate()?;
        }
        self.log.remove_before(segment.next())?;
        self.newest = self.newest.split_off(&segment.next());
        Ok(())
    }
}

fn folder(dir: &Path, node: NodeId) -> PathBuf {
    dir.join(format!("{:032x}", node.0))
}

fn missed_at(record: &[u8]) -> Option<i64> {
    record.first_chunk().map(|at| i64::from_le_bytes(*at))
}
