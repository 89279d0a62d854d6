//! The contents list: a manifest of the files that a data directory must have, so that startup detects missing ones.
//!
//! ```text
//! <dir>/contents   the WAL's id, its first required segment, whether `deletions` must exist, and the name and digest of every block
//!
//! flush    write blocks ─▶ update contents ─▶ log checkpoint and LISTED marker ─▶ delete WAL segments
//! removal  unlist blocks from the shard ─▶ update contents ─▶ delete the files
//! ```
//!
//! Invariants:
//! * A file is durable before it is listed, and is unlisted before it is deleted. Unlisted files are harmless; a crash
//!   may leave some.
//! * The damage of a block is recorded before the block is unlisted.
//! * The list, the blocks and the WAL are cross-checked. They may come from different points in time only if no WAL
//!   segment was deleted in between.
//! * An older version that keeps no list logs no `LISTED` marker after a flush. The list is then stale and is rebuilt.
//!
//! The WAL itself tracks the segments after the first ([`disk::log::Options::reach`]).

use super::list::{DamageList, Finding, parse_digest, render_digest};
use crate::directory::{CONTENTS_FILE, Directory};
use crate::engine::Engine;
use crate::note::Note;
use crate::{Result, block, wal};
use disk::log::{Log, SegmentNumber};
use model::{Digest, Shard, TimeRange};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// The first line of the current format. Older releases take such a file for corrupt, and write a new one.
const FORMAT: &str = "format = 3\n";
/// The first line of the format that never has [`DELETIONS`].
const FORMAT_2: &str = "format = 2\n";
/// The line that requires the file `deletions`.
const DELETIONS: &str = "requires = deletions";
/// The first segment of a WAL that a full disk has kept from being created. The next start gives it another id.
const NO_SEGMENT: SegmentNumber = SegmentNumber(0);

pub(in crate::engine) type Blocks = [Arc<block::Reader>];

/// The state last written to the contents file, used to skip redundant writes.
#[derive(Default)]
pub(in crate::engine) struct Contents(Mutex<Option<Written>>);

struct Written {
    log: u64,
    first: SegmentNumber,
    has_deletions: bool,
    /// Each shard's block list. Every change allocates a new list, so pointer equality detects changes.
    blocks: Vec<Weak<Blocks>>,
}

/// The contents file as read at startup.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::engine) struct List {
    log: u64,
    first: SegmentNumber,
    /// Whether the directory must have the file `deletions`.
    pub has_deletions: bool,
    blocks: Vec<Listed>,
}

/// A block in the contents file.
#[derive(Debug, PartialEq, Eq)]
struct Listed {
    shard: Shard,
    name: String,
    /// The time span and the digest of its samples, if known. They can prove that a lost block is restored.
    digest: Option<(TimeRange, Digest)>,
}

/// The files actually found in a data directory.
pub(in crate::engine) struct Found<'a> {
    pub log: &'a Log,
    pub blocks: &'a [Vec<Arc<block::Reader>>],
    /// Block files that exist but cannot be opened.
    pub unreadable: &'a [(Shard, PathBuf)],
    pub damage: &'a DamageList,
    /// Blocks that end before this timestamp may have expired. On a full disk they are deleted but stay in the
    /// manifest.
    pub removable: i64,
}

/// Writes the file manifest of `dir`: the WAL id, its first required segment, and the blocks of every shard.
pub(in crate::engine) fn write(
    dir: &Directory,
    (log, first): (u64, SegmentNumber),
    has_deletions: bool,
    blocks: &[Arc<Blocks>],
) -> Result<()> {
    let listed = |(shard, block): (u16, &Arc<block::Reader>)| {
        let span = block.meta().span;
        let digest = block.digest(span).map(|digest| (span, digest));
        Listed { shard: Shard(shard), name: block.meta().file_name().into_owned(), digest }
    };
    let blocks =
        (0..=u16::MAX).zip(blocks).flat_map(|(shard, all)| all.iter().map(move |block| (shard, block)));
    let list = List { log, first, has_deletions, blocks: blocks.map(listed).collect() };
    dir.write_mirrored(CONTENTS_FILE, &format!("{FORMAT}{}", list.render()))
}

impl List {
    fn render(&self) -> String {
        let mut body = format!("log = {:016x}\nfirst = {}\n", self.log, self.first.0);
        if self.has_deletions {
            body += &format!("{DELETIONS}\n");
        }
        for Listed { shard, name, digest } in &self.blocks {
            let digest = digest.map(|digest| format!(" {}", render_digest(&digest))).unwrap_or_default();
            body += &format!("{}/{name}{digest}\n", shard.0);
        }
        body
    }

    fn parse(body: &str) -> Option<List> {
        let body = body.strip_prefix(FORMAT).or(body.strip_prefix(FORMAT_2)).unwrap_or(body);
        let mut lines = body.lines().peekable();
        let log = u64::from_str_radix(lines.next()?.strip_prefix("log = ")?, 16).ok()?;
        let first = SegmentNumber(lines.next()?.strip_prefix("first = ")?.parse().ok()?);
        let has_deletions = lines.next_if_eq(&DELETIONS).is_some();
        let block = |line: &str| {
            let (path, digest) = line.split_once(' ').unwrap_or((line, ""));
            let (shard, name) = path.split_once('/')?;
            Some(Listed {
                shard: Shard(shard.parse().ok()?),
                name: name.to_owned(),
                digest: parse_digest(digest),
            })
        };
        let list = List { log, first, has_deletions, blocks: lines.map(block).collect::<Option<_>>()? };
        (list.render() == body).then_some(list)
    }

    /// Returns the time span and the digest of a listed block's samples, if known.
    pub fn digest_of(&self, shard: Shard, name: &str) -> Option<(TimeRange, Digest)> {
        self.blocks.iter().find(|block| block.shard == shard && block.name == name)?.digest
    }

    /// Reads the file manifest of `dir`. It is missing if an older version wrote the directory.
    pub fn open(dir: &Directory) -> Result<Note<List>> {
        dir.read_mirrored(CONTENTS_FILE, List::parse)
    }

    /// Returns `false` if the WAL could not be created, and so has never had a record.
    pub fn requires_log(&self) -> bool {
        self.first != NO_SEGMENT
    }

    /// Returns damage findings for the listed WAL segments and blocks that are missing.
    pub fn missing(&self, found: &Found<'_>) -> Vec<Finding> {
        self.missing_log(found.log).into_iter().chain(self.missing_blocks(found)).collect()
    }

    /// Returns a damage report if the first WAL segments are missing. Its wording must not change, because it is
    /// compared with the saved report ([`DamageList::remove_if_changed`]).
    fn missing_log(&self, log: &Log) -> Option<Finding> {
        let segments = log.segments();
        let first = segments.first().map(|info| info.segment);
        let what = match first {
            _ if !self.requires_log() => return None,
            Some(first) if log.id() == self.log && first <= self.first => return None,
            Some(first) if log.id() == self.log => {
                format!("the log's segments {} to {}", self.first.0, first.0 - 1)
            }
            _ => format!("the log {:016x} from its segment {} on", self.log, self.first.0),
        };
        Some(Finding::anywhere(
            format!("log/{:016x}/from-{}", self.log, self.first.0),
            format!("{what} in wal/: missing, with the samples that were in no block yet"),
        ))
    }

    /// Returns one damage report for each missing block. Like a quarantined file, it keeps its pending deletions.
    fn missing_blocks(&self, found: &Found<'_>) -> Vec<Finding> {
        let opened = found.blocks.iter().enumerate().flat_map(|(shard, blocks)| {
            blocks.iter().map(move |block| (Shard(shard as u16), block.meta().file_name()))
        });
        let unreadable = found
            .unreadable
            .iter()
            .map(|(shard, path)| (*shard, path.file_name().unwrap_or_default().to_string_lossy()));
        let there: HashSet<(Shard, std::borrow::Cow<'_, str>)> = opened.chain(unreadable).collect();
        let finding = |Listed { shard, name, digest }: &Listed| Finding {
            what: format!("the block {name} of shard {} in blocks/: missing", shard.0),
            ..Finding::of_block(*shard, name, "", *digest)
        };
        let missing =
            self.blocks.iter().filter(|block| !there.contains(&(block.shard, block.name.as_str().into())));
        let is_news =
            |one: &Finding| one.range.max.0 >= found.removable && !found.damage.has_entry(&one.source);
        missing.map(finding).filter(is_news).collect()
    }
}

/// Returns the damage report for segments that are missing in the middle or at the end of the WAL. The wording must not
/// change; see [`List::missing_log`].
pub(in crate::engine) fn missing_segments(
    (first, last): (SegmentNumber, SegmentNumber),
    source: String,
) -> Finding {
    let what = format!(
        "the log's segments {} to {} in wal/: missing, with the samples that were in no block yet",
        first.0, last.0
    );
    Finding::anywhere(source, what)
}

/// Returns the damage report for a manifest that has no intact copy.
pub(in crate::engine) fn corrupt() -> Finding {
    let what = format!(
        "the file `{CONTENTS_FILE}` is corrupt, so it is unknown whether blocks or log segments are missing"
    );
    Finding::anywhere(CONTENTS_FILE.to_owned(), what)
}

/// Returns the error message for a directory with missing files and no replica, including the possible fixes.
pub(in crate::engine) fn refusal(missing: &[&str]) -> String {
    const SHOWN: usize = 3;
    let more = match missing.len().saturating_sub(SHOWN) {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    format!(
        "data is missing ({}{more}), and no other node has it. Was a volume not mounted, or a copy made while the server was running? Restore the \
         missing files, or remove the file `{CONTENTS_FILE}` in this directory to accept the loss and start with the remaining data",
        missing[..missing.len().min(SHOWN)].join("; ")
    )
}

/// Adds the possible fixes to the error of a WAL page that cannot be read.
pub(in crate::engine) fn explain_unreadable(dir: &Directory, error: disk::Error) -> crate::Error {
    let disk::Error::Io { op: "read", .. } = error else { return error.into() };
    dir.refusal(format!(
        "{error}; the log may have samples that no other node has, so nothing was changed. Start again when the disk \
         reads, or remove the file `{CONTENTS_FILE}` in this directory to start without the unreadable pages"
    ))
}

impl Engine {
    /// Updates the contents file. `first` is the first required WAL segment; `None` means the oldest existing one,
    /// which a concurrent flush must not be about to delete.
    pub(in crate::engine) fn list_contents(&self, first: Option<SegmentNumber>) -> Result<()> {
        self.list_contents_through(&self.dir, first)
    }

    /// Like [`Engine::list_contents`], through another handle of the same directory.
    pub(in crate::engine) fn list_contents_through(
        &self,
        dir: &Directory,
        first: Option<SegmentNumber>,
    ) -> Result<()> {
        let has_deletions = self.deleted.read().needs_file();
        let mut written = self.blocks.contents.0.lock();
        let log = self.wal.log();
        let there = || log.segments().first().map(|info| info.segment);
        let first = first.or_else(there).unwrap_or(NO_SEGMENT);
        let blocks: Vec<Arc<Blocks>> =
            self.shards.iter().map(|s| s.state.lock().blocks.shared().clone()).collect();
        self.damage.save_through(dir)?;

        let is_written = written.as_ref().is_some_and(|written| {
            let same =
                |(old, new): (&Weak<Blocks>, &Arc<Blocks>)| std::ptr::addr_eq(old.as_ptr(), Arc::as_ptr(new));
            (written.log, written.first, written.has_deletions) == (log.id(), first, has_deletions)
                && written.blocks.iter().zip(&blocks).all(same)
        });
        if is_written {
            return Ok(());
        }
        // After an error, the files may have either list.
        *written = None;
        write(dir, (log.id(), first), has_deletions, &blocks)?;
        *written = Some(Written {
            log: log.id(),
            first,
            has_deletions,
            blocks: blocks.iter().map(Arc::downgrade).collect(),
        });
        Ok(())
    }

    /// Appends a WAL marker stating that the file manifest reflects the last flush. Older versions read the marker as a
    /// no-op checkpoint.
    pub(in crate::engine) fn log_listed(&self, log: &Log) -> Result<()> {
        let mut record = Vec::new();
        wal::encode_checkpoint(wal::LISTED, &mut record);
        self.wal.append(log, &record)
    }

    /// Writes the file manifest at startup, so that the files found now are required from here on.
    pub(in crate::engine) fn create_list(&self, is_flush_listed: bool) -> Result<()> {
        self.list_contents(None)?;
        if !is_flush_listed {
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
        let digest = Some((TimeRange::new(-990, 985), Digest(0x5f0c)));
        let blocks = vec![Listed { shard: Shard(3), name: name.to_owned(), digest }];
        let list = List { log: 0x0123_4567_89ab_cdef, first: SegmentNumber(7), has_deletions: true, blocks };
        dir.write_note(CONTENTS_FILE, &format!("{FORMAT}{}", list.render())).unwrap();
        assert_eq!(List::open(&dir).unwrap().valid(), Some(list));
        let released = List::parse(&format!("log = 0123456789abcdef\nfirst = 7\n3/{name}\n")).unwrap();
        assert_eq!(released.blocks, [Listed { shard: Shard(3), name: name.to_owned(), digest: None }]);
        let text = dir.text_of(CONTENTS_FILE);
        let page = include_str!("../../../../docs/format/contents.md");
        assert!(page.contains(&text), "docs/format/contents.md does not show:\n{text}");
    }
}
