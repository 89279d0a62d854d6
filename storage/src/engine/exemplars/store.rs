//! Exemplar storage. All exemplars are kept in memory and persisted in a separate log.
//!
//! ```text
//! <dir>/exemplars/   segments (`disk::log`), created when the first exemplar arrives: docs/format/exemplars.md
//!
//! append ─▶ memory and log ─▶ maintain: fsync, and rewrite the log if it has grown too long
//! ```
//!
//! Writes do not wait for the fsync, so a crash may lose the last few seconds of exemplars. Corruption in this log
//! loses only exemplars, so it gives their queries a warning but no damage record. They are kept out of the WAL because
//! a release without exemplar support would report their records as damage.
//!
//! Forgetting a shard keeps its exemplars until they expire or are deleted. Exemplar queries ask all nodes.
//!
//! Invariants:
//! * The log is rewritten only under the engine's deletion lock, so deleted exemplars cannot reappear.
//! * Each record carries the number of the last deletion. If a release without exemplar support applied a later
//!   deletion, the whole log is discarded.

use super::latest::Latest;
use crate::Result;
use crate::directory::{Directory, EXEMPLARS_FOLDER, if_room};
use crate::engine::limits::budget::Budget;
use disk::log::{self, Log};
use model::{Deletion, Exemplar, Limited, Matcher, Reservation, Share, TimeRange, Warning, exemplar, varint};
use parking_lot::Mutex;
use std::sync::Arc;

/// Maximum record size in bytes, unless the record has a single exemplar.
const RECORD_BYTES: usize = 1 << 20;
/// Unsynced bytes that trigger a commit while the log is rewritten.
const PENDING_BYTES: usize = 8 << 20;
/// The log is rewritten when it exceeds twice its size after the last rewrite plus this many bytes.
const GROWTH_BYTES: u64 = 16 << 20;

/// The exemplars of a node. Methods that take `deleted`, the number of the last deletion, need the deletion lock.
pub(in crate::engine) struct Exemplars {
    dir: Directory,
    state: Mutex<State>,
    /// The time of the start, if it found the log damaged.
    damaged_at: Option<i64>,
}

struct State {
    latest: Latest,
    /// The size of `latest` after the last append or expiry.
    reservation: Reservation,
    journal: Journal,
    /// Size of the log after the last rewrite.
    written_bytes: u64,
}

enum Journal {
    /// No exemplar has been logged yet.
    None,
    Open(Arc<Log>),
    /// The log works, but its buffer was full. The next save rewrites it from memory.
    Behind(Arc<Log>),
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

/// Returns the options of the exemplar log. Exemplars are best effort, so a bad sector must not prevent a start.
fn log_options() -> log::Options {
    log::Options { preallocate: false, reach: true, skips_unreadable: true, ..log::Options::default() }
}

/// Opens or creates the exemplar log in `dir`.
fn open(dir: &Directory) -> Result<Arc<Log>> {
    Ok(Arc::new(
        Log::recover(dir.vfs.clone(), &dir.path.join(EXEMPLARS_FOLDER), log_options(), &mut |_| ())?.0,
    ))
}

fn length(log: &Log) -> u64 {
    log.segments().iter().map(|segment| segment.bytes).sum()
}

/// Appends exemplars to a log and waits until they are durable.
fn write(log: &Log, deleted: i64, exemplars: &[Exemplar]) -> Result<()> {
    log.append_without_wake(&record(deleted, &[]))?;
    for part in exemplar::parts(exemplars, RECORD_BYTES) {
        log.append_without_wake(&record(deleted, part))?;
        if log.pending_bytes() > PENDING_BYTES {
            log.commit(log.appended())?;
        }
    }
    Ok(log.commit(log.appended())?)
}

impl Exemplars {
    /// Loads at most `max` exemplars from disk.
    pub fn open(
        dir: &Directory,
        max: usize,
        budget: &Budget,
        deleted: i64,
        now: i64,
        is_read_only: bool,
    ) -> Result<Exemplars> {
        let empty = || Latest::new(max, budget.exemplar_bytes_max());
        let folder = dir.path.join(EXEMPLARS_FOLDER);
        let mut latest = empty();
        let mut journal = Journal::None;
        let mut damaged_at = None;
        if Log::exists(&*dir.vfs, &folder)? {
            let mut last = i64::MIN;
            let mut visit = |record: log::Record<'_>| {
                if let Some((deleted, all)) = read(record.payload) {
                    last = deleted;
                    all.iter().for_each(|one| _ = latest.insert(one));
                }
            };
            let recover = if is_read_only { Log::read } else { Log::recover };
            let options = log::Options { opens_when_full: true, ..log_options() };
            let (log, recovered) = recover(dir.vfs.clone(), &folder, options, &mut visit)?;

            damaged_at = (!recovered.corrupt.is_empty()).then_some(now);
            let is_usable = damaged_at.is_none() && last >= deleted && log.check_open().is_ok();
            journal = if is_usable { Journal::Open(Arc::new(log)) } else { Journal::Failed };
            if last < deleted {
                latest = empty();
            }
        }
        let reservation = budget.ledger.charge(Share::Head, latest.bytes() as u64);
        let state = Mutex::new(State { latest, reservation, journal, written_bytes: 0 });
        Ok(Exemplars { dir: dir.clone(), state, damaged_at })
    }

    pub fn select(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Limited<Exemplar> {
        let items = self.state.lock().latest.select(selectors, range);
        let mut warnings = Vec::new();
        if self.damaged_at.is_some_and(|at| range.min.0 <= at) {
            warnings.push(Warning::Other(format!(
                "exemplars may be missing: `{EXEMPLARS_FOLDER}/` was damaged when this node started"
            )));
        }
        Limited { items, truncated: false, warnings }
    }

    /// Removes the exemplars before timestamp `oldest` from memory.
    pub fn expire(&self, oldest: i64) {
        let State { latest, reservation, .. } = &mut *self.state.lock();
        latest.expire(oldest);
        reservation.set(latest.bytes() as u64);
    }

    /// Stores the exemplars in the range `accepted`, and returns how many of `new` are now stored.
    pub fn append(&self, deleted: i64, accepted: TimeRange, new: &[Exemplar]) -> u64 {
        let State { latest, reservation, journal, .. } = &mut *self.state.lock();
        let is_new = |one: &&Exemplar| accepted.contains(one.timestamp) && latest.insert(one);
        let added: Vec<Exemplar> = new.iter().filter(is_new).cloned().collect();
        reservation.set(latest.bytes() as u64);
        if let Journal::Open(log) = journal
            && !log.has_room()
        {
            *journal = Journal::Behind(log.clone());
        }
        if let Journal::Open(log) = journal
            && exemplar::parts(&added, RECORD_BYTES)
                .any(|part| log.append_without_wake(&record(deleted, part)).is_err())
        {
            *journal = Journal::Failed;
        }
        new.iter().filter(|one| latest.contains(one)).count() as u64
    }

    /// Removes deleted exemplars from memory and disk. The caller holds the deletion lock exclusively.
    pub fn delete(&self, deleted: i64, new: &[Arc<Deletion>]) -> Result<()> {
        let log = {
            let State { latest, journal, .. } = &mut *self.state.lock();
            new.iter().for_each(|deletion| latest.delete(deletion));
            match journal {
                Journal::None if latest.is_empty() => return Ok(()),
                // Rewrite after any deletion, because the log also has exemplars that were evicted from memory.
                Journal::Open(log) if new.is_empty() => Some(log.clone()),
                _ => None,
            }
        };
        let written = self.observe(match log {
            Some(log) => write(&log, deleted, &[]),
            None => self.rewrite(deleted),
        });
        if if_room(written)?.is_none() {
            self.remove_segments()?;
        }
        Ok(())
    }

    /// Removes the files of a failed log, which needs no space. [`Exemplars::save`] writes them again from memory.
    fn remove_segments(&self) -> Result<()> {
        let folder = self.dir.path.join(EXEMPLARS_FOLDER);
        for entry in self.dir.list(&folder)? {
            self.dir.vfs.remove(&folder.join(entry.name))?;
        }
        disk::if_exists(self.dir.vfs.sync_dir(&folder))?;
        Ok(())
    }

    /// Makes new exemplars durable, rewriting the log if necessary.
    pub fn save(&self, deleted: i64) -> Result<()> {
        let log = match &*self.state.lock() {
            State { journal: Journal::None, latest, .. } if latest.is_empty() => return Ok(()),
            State { journal: Journal::Open(log), written_bytes, .. } => {
                (length(log) <= 2 * written_bytes + GROWTH_BYTES).then(|| log.clone())
            }
            _ => None,
        };
        self.observe(match log {
            Some(log) => log.commit(log.appended()).map_err(Into::into),
            None => self.rewrite(deleted),
        })
    }

    /// Passes `outcome` through, and schedules a rewrite of the log if it is an error.
    fn observe(&self, outcome: Result<()>) -> Result<()> {
        outcome.inspect_err(|_| self.state.lock().journal = Journal::Failed)
    }

    /// Rewrites the log from memory.
    fn rewrite(&self, deleted: i64) -> Result<()> {
        let known = match &self.state.lock().journal {
            Journal::Open(log) | Journal::Behind(log) => Some(log.clone()),
            Journal::None | Journal::Failed => None,
        };
        let log = known.map_or_else(|| open(&self.dir), Ok)?;
        let first = log.rotate()?;
        let all = {
            let mut state = self.state.lock();
            state.journal = Journal::Open(log.clone());
            state.latest.all()
        };
        write(&log, deleted, &all)?;
        log.remove_before(first)?;
        self.state.lock().written_bytes = length(&log);
        Ok(())
    }

    /// Writes all exemplars into the snapshot directory `dir`, whose last deletion number is 0.
    pub fn copy_to(&self, dir: &Directory) -> Result<()> {
        let all = self.state.lock().latest.all();
        if !all.is_empty() {
            let log = open(dir)?;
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
        let page = include_str!("../../../../docs/format/exemplars.md");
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
