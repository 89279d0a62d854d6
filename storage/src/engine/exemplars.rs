//! Exemplar storage. All exemplars are kept in memory and persisted in a separate log.
//!
//! ```text
//! <dir>/exemplars/   segments (`disk::log`), created when the first exemplar arrives: docs/format/exemplars.md
//!
//! exemplify ─▶ memory and log ─▶ maintain: fsync, and rewrite the log if it has grown too long
//! ```
//!
//! Writes do not wait for the fsync, so a crash may lose the last few seconds of exemplars. Corruption in this log
//! loses only exemplars and is not reported. They are kept out of the WAL because a release without exemplar support
//! would report their records as damage.
//!
//! Forgetting a shard keeps its exemplars until they expire or are deleted. Exemplar queries ask all nodes.
//!
//! Invariants:
//! * The log is rewritten only under the [`Engine::deleted`] lock, so deleted exemplars cannot reappear.
//! * Each record carries the number of the last deletion. If a release without exemplar support applied a later
//!   deletion, the whole log is discarded.

mod latest;

use super::{Engine, Options};
use crate::Result;
use disk::Vfs;
use disk::log::{self, Log};
use latest::Latest;
use model::{Deletion, Error, Exemplar, exemplar, varint};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum record size in bytes, unless the record has a single exemplar.
const RECORD_BYTES: usize = 1 << 20;
/// Unsynced bytes that trigger a commit while the log is rewritten.
const PENDING_BYTES: usize = 8 << 20;
/// The log is rewritten when it exceeds twice its size after the last rewrite plus this many bytes.
const GROWTH_BYTES: u64 = 16 << 20;

/// The exemplars of a node.
pub(super) struct Exemplars {
    pub latest: Latest,
    journal: Journal,
    /// Size of the log after the last rewrite.
    written_bytes: u64,
}

enum Journal {
    /// No exemplar has been logged yet.
    None,
    Open(Arc<Log>),
    /// The log is incomplete or stale and must be rewritten.
    Failed,
}

/// Encodes a log record. `deleted` is the number of the last applied deletion.
fn record(deleted: i64, exemplars: &[Exemplar]) -> Vec<u8> {
    let mut record = Vec::new();
    varint::put(&mut record, varint::zigzag(deleted));
    exemplar::encode(exemplars, &mut record);
    record
}

fn read(record: &[u8]) -> Option<(i64, Vec<Exemplar>)> {
    let (deleted, exemplars) = varint::take(record)?;
    Some((varint::unzigzag(deleted), exemplar::decode(exemplars)?))
}

fn folder(dir: &Path) -> PathBuf {
    dir.join("exemplars")
}

/// Opens or creates the exemplar log in `dir`.
fn open(vfs: &Arc<dyn Vfs>, dir: &Path, visit: &mut dyn FnMut(log::Record<'_>)) -> Result<Arc<Log>> {
    let options = log::Options { preallocate: false, ..log::Options::default() };
    Ok(Arc::new(Log::recover(vfs.clone(), dir, options, visit)?.0))
}

fn length(log: &Log) -> u64 {
    log.segments().iter().map(|segment| segment.bytes).sum()
}

/// Appends exemplars to a log and waits until they are durable.
fn write(log: &Log, deleted: i64, exemplars: &[Exemplar]) -> Result<()> {
    log.append_part(&record(deleted, &[]))?;
    for part in exemplar::parts(exemplars, RECORD_BYTES) {
        log.append_part(&record(deleted, part))?;
        if log.pending_bytes() > PENDING_BYTES {
            log.commit(log.appended())?;
        }
    }
    Ok(log.commit(log.appended())?)
}

impl Exemplars {
    /// Loads the exemplars from disk. `deleted` is the number of the last applied deletion.
    pub fn open(vfs: &Arc<dyn Vfs>, options: &Options, deleted: i64, only_read: bool) -> Result<Exemplars> {
        let mut exemplars = Exemplars {
            latest: Latest::new(options.exemplars_max),
            journal: Journal::None,
            written_bytes: 0,
        };
        let dir = folder(&options.dir);
        match vfs.list(&dir) {
            Err(error) if error.is_not_found() => return Ok(exemplars),
            entries => drop(entries?),
        }
        let mut last = i64::MIN;
        let mut visit = |record: log::Record<'_>| {
            if let Some((deleted, all)) = read(record.payload) {
                last = deleted;
                for one in &all {
                    exemplars.latest.insert(one);
                }
            }
        };
        if only_read {
            Log::read(vfs.clone(), &dir, &mut visit)?;
        } else {
            exemplars.journal = Journal::Open(open(vfs, &dir, &mut visit)?);
        }
        if last < deleted {
            exemplars.latest = Latest::new(options.exemplars_max);
            exemplars.journal = Journal::Failed;
        }
        Ok(exemplars)
    }

    /// Appends to the log. On failure, the next maintenance run rewrites it.
    fn log(&mut self, deleted: i64, new: &[Exemplar]) {
        if let Journal::Open(log) = &self.journal {
            let mut parts = exemplar::parts(new, RECORD_BYTES);
            if parts.any(|part| log.append_part(&record(deleted, part)).is_err()) {
                self.journal = Journal::Failed;
            }
        }
    }
}

impl Engine {
    /// See [`model::Sink::exemplify`].
    pub(super) fn keep_exemplars(&self, new: &[Exemplar]) -> std::result::Result<u64, Error> {
        self.check_writable()?;
        let deleted = self.deleted.read();
        let (oldest, newest) = self.accepted();
        let mut exemplars = self.exemplars.lock();
        let Exemplars { latest, .. } = &mut *exemplars;
        let mut is_new = |one: &Exemplar| (oldest..=newest).contains(&one.timestamp) && latest.insert(one);
        let unknown: Vec<Exemplar> = new.iter().filter(|one| is_new(one)).cloned().collect();
        let kept = new.iter().filter(|one| latest.contains(one)).count();
        exemplars.log(deleted.made(), &unknown);
        Ok(kept as u64)
    }

    /// Removes deleted exemplars from memory and disk. The caller holds the write lock on [`Engine::deleted`].
    pub(super) fn delete_exemplars(&self, deleted: i64, new: &[Arc<Deletion>]) -> Result<()> {
        let log = {
            let Exemplars { latest, journal, .. } = &mut *self.exemplars.lock();
            new.iter().for_each(|deletion| latest.delete(deletion));
            match journal {
                Journal::None if latest.is_empty() => return Ok(()),
                // Rewrite after any deletion, because the log also has exemplars that were evicted from memory.
                Journal::Open(log) if new.is_empty() => Some(log.clone()),
                _ => None,
            }
        };
        self.settle(match log {
            Some(log) => write(&log, deleted, &[]),
            None => self.write_exemplars(deleted),
        })
    }

    /// Makes new exemplars durable, rewriting the log if necessary.
    pub(super) fn save_exemplars(&self) -> Result<()> {
        if self.check_writable().is_err() {
            return Ok(());
        }
        let deleted = self.deleted.read();
        let log = match &*self.exemplars.lock() {
            Exemplars { journal: Journal::None, latest, .. } if latest.is_empty() => return Ok(()),
            Exemplars { journal: Journal::Open(log), written_bytes, .. } => {
                (length(log) <= 2 * written_bytes + GROWTH_BYTES).then(|| log.clone())
            }
            _ => None,
        };
        self.settle(match log {
            Some(log) => log.commit(log.appended()).map_err(Into::into),
            None => self.write_exemplars(deleted.made()),
        })
    }

    /// Passes `outcome` through, and schedules a rewrite of the log if it is an error.
    fn settle(&self, outcome: Result<()>) -> Result<()> {
        outcome.inspect_err(|_| self.exemplars.lock().journal = Journal::Failed)
    }

    /// Rewrites the log from memory.
    fn write_exemplars(&self, deleted: i64) -> Result<()> {
        let known = match &self.exemplars.lock().journal {
            Journal::Open(log) => Some(log.clone()),
            Journal::None | Journal::Failed => None,
        };
        let log = known.map_or_else(|| open(&self.vfs, &folder(&self.options.dir), &mut |_| ()), Ok)?;
        let first = log.rotate()?;
        let all = {
            let mut exemplars = self.exemplars.lock();
            exemplars.journal = Journal::Open(log.clone());
            exemplars.latest.all()
        };
        write(&log, deleted, &all)?;
        log.remove_before(first)?;
        self.exemplars.lock().written_bytes = length(&log);
        Ok(())
    }

    /// Writes all exemplars into the snapshot directory `dir`, whose last deletion number is 0.
    pub(super) fn copy_exemplars(&self, dir: &Path) -> Result<()> {
        let all = self.exemplars.lock().latest.all();
        if !all.is_empty() {
            let log = open(&self.vfs, &folder(dir), &mut |_| ())?;
            write(&log, 0, &all)?;
            log.close();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Labels;

    #[test]
    fn the_format_page_shows_the_bytes_that_are_written() {
        let page = include_str!("../../../docs/format/exemplars.md");
        let block = page.split("```example").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
        let columns = block.lines().filter_map(|line| line.split('|').nth(1));
        let shown: Vec<u8> =
            columns.flat_map(str::split_whitespace).map(|hex| u8::from_str_radix(hex, 16).unwrap()).collect();
        let labels = |name, value| Labels::from_pairs([(name, value)]).unwrap();
        let first =
            Exemplar { series: labels("a", "b"), timestamp: 1000, value: 0.5, labels: labels("c", "d") };
        let second = Exemplar { timestamp: 1015, value: 1.5, labels: Labels::default(), ..first.clone() };
        let written = record(1, &[first.clone(), second.clone()]);
        assert_eq!(
            written, shown,
            "docs/format/exemplars.md does not show what the code writes: {written:02x?}"
        );
        assert_eq!(read(&shown), Some((1, vec![first, second])));
        assert_eq!(read(&shown[..shown.len() - 1]), None);
    }
}
