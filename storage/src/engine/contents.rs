//! The contents list: a manifest of the files that a data directory must have, so that startup detects missing ones.
//!
//! ```text
//! <dir>/contents   the WAL's id, its first required segment, and the name of every block
//!
//! flush    write blocks ─▶ update contents ─▶ log checkpoint and LISTED marker ─▶ delete WAL segments
//! removal  unlist blocks from the shard ─▶ update contents ─▶ delete the files
//! ```
//!
//! Invariants:
//! * A file is durable before it is listed, and is unlisted before it is deleted. Unlisted files are harmless; a crash
//!   may leave some.
//! * The list, the blocks and the WAL are cross-checked. They may come from different points in time only if no WAL
//!   segment was deleted in between.
//! * An older version that keeps no list logs no `LISTED` marker after a flush. The list is then stale and is rebuilt.
//!
//! The WAL itself tracks the segments after the first ([`disk::log::Options::reach`]).

use super::Engine;
use super::damage::{Finding, Ledger, block_source};
use crate::directory::Directory;
use crate::{Result, block, wal};
use disk::log::{Log, SegmentNumber};
use model::{Shard, TimeRange};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::fmt::Write;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

pub(super) const FILE: &str = "contents";

pub(super) type Blocks = [Arc<block::Reader>];

/// The state last written to the contents file, used to skip redundant writes.
#[derive(Default)]
pub(super) struct Contents(Mutex<Option<Written>>);

struct Written {
    log: u64,
    first: SegmentNumber,
    /// Each shard's block list. Every change allocates a new list, so pointer equality detects changes.
    blocks: Vec<Weak<Blocks>>,
}

/// The contents file as read at startup.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct List {
    log: u64,
    first: SegmentNumber,
    blocks: Vec<(Shard, String)>,
}

/// The files actually found in a data directory.
pub(super) struct Found<'a> {
    pub log: &'a Log,
    pub blocks: &'a [Vec<Arc<block::Reader>>],
    /// Block files that exist but cannot be opened.
    pub unreadable: &'a [(Shard, PathBuf)],
    pub ledger: &'a Ledger,
    /// Blocks that end before this timestamp may have expired. On a full disk they are deleted but stay in the
    /// manifest.
    pub removable: i64,
}

fn render<'a>(
    log: u64,
    first: SegmentNumber,
    blocks: impl Iterator<Item = (Shard, std::borrow::Cow<'a, str>)>,
) -> String {
    let mut body = format!("log = {log:016x}\nfirst = {}\n", first.0);
    for (shard, name) in blocks {
        // Writing to a `String` cannot fail.
        let _ = writeln!(body, "{}/{name}", shard.0);
    }
    body
}

/// Writes the file manifest of `dir`: the WAL id, its first required segment, and the blocks of every shard.
pub(super) fn write(
    dir: &Directory,
    (log, first): (u64, SegmentNumber),
    blocks: &[Arc<Blocks>],
) -> Result<()> {
    let names = blocks.iter().enumerate().flat_map(|(shard, blocks)| {
        blocks.iter().map(move |block| (Shard(shard as u16), block.meta().file_name()))
    });
    dir.write_note(FILE, &render(log, first, names))
}

impl List {
    fn parse(body: &str) -> Option<List> {
        let mut lines = body.lines();
        let log = u64::from_str_radix(lines.next()?.strip_prefix("log = ")?, 16).ok()?;
        let first = SegmentNumber(lines.next()?.strip_prefix("first = ")?.parse().ok()?);
        let block = |line: &str| {
            let (shard, name) = line.split_once('/')?;
            Some((Shard(shard.parse().ok()?), name.to_owned()))
        };
        let list = List { log, first, blocks: lines.map(block).collect::<Option<_>>()? };
        let names = list.blocks.iter().map(|(shard, name)| (*shard, name.as_str().into()));
        (render(list.log, list.first, names) == body).then_some(list)
    }

    /// Reads the file manifest of `dir`. Returns `None` if it is corrupt or absent. It is absent if an older version
    /// wrote the directory, or if an administrator removed it to accept a data loss.
    pub fn open(dir: &Directory) -> Result<Option<List>> {
        Ok(dir.read_note(FILE, List::parse)?.valid())
    }

    /// Returns damage findings for the listed WAL segments and blocks that are missing.
    pub fn missing(&self, found: &Found<'_>) -> Vec<Finding> {
        self.missing_log(found.log).into_iter().chain(self.missing_blocks(found)).collect()
    }

    /// Returns a damage report if the first WAL segments are missing. Its wording must not change, because it is
    /// compared with the saved report ([`Ledger::remove_if_changed`]).
    fn missing_log(&self, log: &Log) -> Option<Finding> {
        let segments = log.segments();
        let first = segments.first().map(|info| info.segment);
        let what = match first {
            Some(first) if log.id() == self.log && first <= self.first => return None,
            Some(first) if log.id() == self.log => {
                format!("the log's segments {} to {}", self.first.0, first.0 - 1)
            }
            _ => format!("the log {:016x} from its segment {} on", self.log, self.first.0),
        };
        Some(Finding {
            shard: None,
            range: TimeRange::ALL,
            source: format!("log/{:016x}/from-{}", self.log, self.first.0),
            what: format!("{what} in wal/: missing, with the samples that were in no block yet"),
        })
    }

    /// Returns one damage report for each shard with missing blocks.
    fn missing_blocks(&self, found: &Found<'_>) -> Vec<Finding> {
        let opened = found.blocks.iter().enumerate().flat_map(|(shard, blocks)| {
            blocks.iter().map(move |block| (Shard(shard as u16), block.meta().file_name()))
        });
        let unreadable = found
            .unreadable
            .iter()
            .map(|(shard, path)| (*shard, path.file_name().unwrap_or_default().to_string_lossy()));
        let there: HashSet<(Shard, std::borrow::Cow<'_, str>)> = opened.chain(unreadable).collect();
        let mut missing: BTreeMap<Shard, (TimeRange, u64, &str)> = BTreeMap::new();
        for (shard, name) in &self.blocks {
            let range = block::Header::range_of_file_name(name).unwrap_or(TimeRange::ALL);
            if there.contains(&(*shard, name.as_str().into()))
                || range.max.0 < found.removable
                || found.ledger.has_entry(&block_source(*shard, name))
            {
                continue;
            }
            let (all, count, _) = missing.entry(*shard).or_insert((range, 0, name));
            *all = all.hull(range);
            *count += 1;
        }
        let finding = |(shard, (range, count, first)): (Shard, (TimeRange, u64, &str))| Finding {
            shard: Some(shard),
            range,
            source: format!("blocks/{}/{count}/{first}", shard.0),
            what: format!("{count} blocks of shard {} in blocks/: missing, the first is {first}", shard.0),
        };
        missing.into_iter().map(finding).collect()
    }
}

/// Returns the damage report for segments that are missing in the middle or at the end of the WAL. The wording must not
/// change; see [`List::missing_log`].
pub(super) fn missing_segments((first, last): (SegmentNumber, SegmentNumber), source: String) -> Finding {
    let what = format!(
        "the log's segments {} to {} in wal/: missing, with the samples that were in no block yet",
        first.0, last.0
    );
    Finding { shard: None, range: TimeRange::ALL, source, what }
}

/// Returns the error message for a directory with missing files and no replica, including the possible fixes.
pub(super) fn refusal(missing: &[&str]) -> String {
    const SHOWN: usize = 3;
    let more = match missing.len().saturating_sub(SHOWN) {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    format!(
        "data is missing ({}{more}), and no other node has it. Was a volume not mounted, or a copy made while the server was running? Restore the \
         missing files, or remove the file `{FILE}` in this directory to accept the loss and start with the remaining data",
        missing[..missing.len().min(SHOWN)].join("; ")
    )
}

impl Engine {
    /// Updates the contents file. `first` is the first required WAL segment; `None` means the oldest existing one.
    pub(super) fn list_contents(&self, first: Option<SegmentNumber>) -> Result<()> {
        let mut written = self.blocks.contents.0.lock();
        let log = self.wal.log();
        let there = || log.segments().first().map(|info| info.segment);
        let first = first.or_else(there).unwrap_or_default();
        let blocks: Vec<Arc<Blocks>> =
            self.shards.iter().map(|s| s.state.lock().blocks.shared().clone()).collect();
        let is_written = written.as_ref().is_some_and(|written| {
            let same =
                |(old, new): (&Weak<Blocks>, &Arc<Blocks>)| std::ptr::addr_eq(old.as_ptr(), Arc::as_ptr(new));
            (written.log, written.first) == (log.id(), first) && written.blocks.iter().zip(&blocks).all(same)
        });
        if is_written {
            return Ok(());
        }
        write(&self.dir, (log.id(), first), &blocks)?;
        *written =
            Some(Written { log: log.id(), first, blocks: blocks.iter().map(Arc::downgrade).collect() });
        Ok(())
    }

    /// Updates the contents file unless the disk is full, and returns whether it is up to date.
    pub(super) fn list_contents_if_room(&self) -> Result<bool> {
        match self.list_contents(None) {
            Err(crate::Error::Disk(error)) if error.is_full() => Ok(false),
            listed => listed.map(|()| true),
        }
    }

    /// Appends a WAL marker stating that the file manifest reflects the last flush. Older versions read the marker as a
    /// no-op checkpoint.
    pub(super) fn log_listed(&self, log: &Log) -> Result<()> {
        let mut record = Vec::new();
        wal::encode_checkpoint(wal::LISTED, &mut record);
        self.wal.append(log, &record)
    }

    /// Writes the file manifest at startup, so that the files found now are required from here on.
    pub(super) fn create_list(&self, is_flush_listed: bool) -> Result<()> {
        // On a full disk reads still work, and maintenance writes the manifest once there is space.
        if self.list_contents_if_room()? && !is_flush_listed {
            self.log_listed(&self.wal.log())?;
            self.commit()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_page_shows_the_text_that_is_written_and_it_is_read_back() {
        let dir = Directory::in_memory();
        let name = "-1000-999-0-00000000000000000000000000000007.block";
        let body = render(0x0123_4567_89ab_cdef, SegmentNumber(7), [(Shard(3), name.into())].into_iter());
        dir.write_note(FILE, &body).unwrap();
        let list = List::open(&dir).unwrap().unwrap();
        assert_eq!((list.first, &*list.blocks), (SegmentNumber(7), &[(Shard(3), name.to_owned())][..]));
        let text = dir.text_of(FILE);
        let page = include_str!("../../../docs/format/contents.md");
        assert!(page.contains(&text), "docs/format/contents.md does not show:\n{text}");
    }
}
