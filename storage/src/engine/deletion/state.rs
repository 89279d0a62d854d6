//! Persistent deletion state: which deletions were applied, and which blocks and WAL segments still need them.
//!
//! ```text
//! <dir>/deletions   a state file with a copy (`crate::mirror`): docs/format/deletions.md
//! ```
//!
//! Invariant: a block that is not in this file contains no samples that an applied deletion removed.

use crate::directory::{CONTENTS_FILE, DELETIONS_FILE, Directory};
use crate::engine::damage::contents;
use crate::engine::damage::list::Finding;
use crate::engine::{Engine, Options, PastDeletions};
use crate::note::Note;
use crate::{Result, block};
use disk::log::SegmentNumber;
use model::{Deletion, Error};
use planted::plant;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::sync::Arc;

/// Stands for the segment of a deletion that has no WAL record. It is after all real segments.
pub(in crate::engine) const UNLOGGED: SegmentNumber = SegmentNumber(u64::MAX);

/// The contents of the `deletions` state file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct DeletionState {
    /// Number of the last applied deletion.
    applied: i64,
    /// Deletions that are still pending for a block or may affect rows in the WAL, in order.
    deletions: Vec<Arc<Deletion>>,
    /// By deletion number, the last WAL segment that can contain its record.
    logged: BTreeMap<i64, SegmentNumber>,
    /// By block id, the number of the last deletion that the block's file already reflects.
    blocks: BTreeMap<u128, i64>,
}

impl DeletionState {
    fn render(&self) -> String {
        let mut text = format!("made = {}\n", self.applied);
        for deletion in &self.deletions {
            let hex: String = deletion.encode().iter().map(|byte| format!("{byte:02x}")).collect();
            let _ = writeln!(text, "deletion = {} {hex}", deletion.number);
        }
        for (number, segment) in &self.logged {
            let _ = writeln!(text, "logged = {number} {}", segment.0);
        }
        for (block, free) in &self.blocks {
            let _ = writeln!(text, "block = {block:032x} {free}");
        }
        text
    }

    fn parse(body: &str) -> Option<DeletionState> {
        let mut state = DeletionState::default();
        for line in body.lines() {
            let (what, rest) = line.split_once(" = ")?;
            match what {
                "made" => state.applied = rest.parse().ok()?,
                "deletion" => {
                    let (number, hex) = rest.split_once(' ')?;
                    let pairs = hex.as_bytes().chunks(2);
                    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
                    let bytes = pairs.map(byte).collect::<Option<Vec<u8>>>()?;
                    state.deletions.push(Arc::new(Deletion::decode(number.parse().ok()?, &bytes)?));
                }
                "logged" => {
                    let (number, segment) = rest.split_once(' ')?;
                    state.logged.insert(number.parse().ok()?, SegmentNumber(segment.parse().ok()?));
                }
                "block" => {
                    let (block, free) = rest.split_once(' ')?;
                    state.blocks.insert(u128::from_str_radix(block, 16).ok()?, free.parse().ok()?);
                }
                // Ignore keys added by later releases.
                _ => {}
            }
        }
        Some(state)
    }

    /// Loads the `deletions` file of `dir` and attaches the pending deletions to `blocks`.
    ///
    /// # Errors
    /// Fails if the file and its copy are lost, because the node would return deleted samples and repair would spread
    /// them. If the node has no peers with copies and the administrator has accepted that, reports it in `lost` instead.
    pub fn open(
        dir: &Directory,
        options: &Options,
        list: Option<&contents::List>,
        blocks: &mut [Vec<Arc<block::Reader>>],
        lost: &mut Vec<Finding>,
    ) -> Result<DeletionState> {
        // The list of an older release does not mention the file.
        let is_required = list.is_some_and(|list| list.has_deletions)
            || options.past_deletions == PastDeletions::Applied
                && blocks.iter().any(|blocks| !blocks.is_empty());
        let mut state = match dir.read_mirrored(DELETIONS_FILE, DeletionState::parse)? {
            Note::Valid(state) => state,
            Note::Missing if !is_required => DeletionState::default(),
            _ if options.is_replicated || dir.has(CONTENTS_FILE)? => return Err(unknown(dir, options)),
            _ => {
                // The cluster reapplies the deletions that it still knows about.
                let what = "the file `deletions` is damaged: recently deleted samples may have reappeared; delete them again, and then run `sarsen cluster accept-gaps`";
                lost.push(Finding::anywhere(DELETIONS_FILE.to_owned(), what.to_owned()));
                DeletionState::default()
            }
        };

        // Snapshots made by older releases kept the WAL segment numbers of the original directory, which do not apply
        // to the snapshot's own WAL. Drop them for deletions that predate the snapshot (id 0 or less).
        state.logged.retain(|number, _| *number > 0);
        plant!(ForgetDeletions, return Ok(state));
        for block in blocks.iter_mut().flatten() {
            if state.blocks.contains_key(&block.meta().id) {
                *block = Arc::new(block.with_deletions(state.pending(block.meta().id).into()));
            }
        }
        Ok(state)
    }

    /// Returns the deletions that the file of block `id` does not reflect yet.
    pub fn pending(&self, id: u128) -> Vec<Arc<Deletion>> {
        let free = self.blocks.get(&id).copied().unwrap_or(self.applied);
        self.deletions.iter().filter(|deletion| deletion.number > free).cloned().collect()
    }

    /// Records that no deletion affects the file of block `id`.
    pub fn release(&mut self, id: u128) {
        self.blocks.remove(&id);
    }

    /// See [`crate::Engine::cleaned`].
    pub fn cleaned(&self) -> i64 {
        self.deletions.first().map_or(self.applied, |first| first.number - 1)
    }

    /// Returns whether the state differs from that of a directory without the file.
    pub fn needs_file(&self) -> bool {
        *self != DeletionState::default()
    }

    /// Returns whether the WAL contains a deletion.
    pub fn is_logged(&self) -> bool {
        !self.logged.is_empty()
    }

    /// Returns the number of the last applied deletion.
    pub fn applied(&self) -> i64 {
        self.applied
    }

    /// Returns the deletions that should be in the WAL, each with the last segment that can contain its record.
    pub fn logged(&self) -> VecDeque<(SegmentNumber, Arc<Deletion>)> {
        let segment = |deletion: &Arc<Deletion>| self.logged.get(&deletion.number).copied();
        self.deletions.iter().filter_map(|deletion| Some((segment(deletion)?, deletion.clone()))).collect()
    }

    /// Returns the deletions that have no WAL record, although the WAL may have their rows.
    pub fn unlogged(&self) -> Vec<Arc<Deletion>> {
        let unlogged = self.logged().into_iter().filter(|(segment, _)| *segment == UNLOGGED);
        unlogged.map(|(_, deletion)| deletion).collect()
    }

    pub fn mark_unlogged(&mut self, deletions: &[Arc<Deletion>]) {
        self.logged.extend(deletions.iter().map(|deletion| (deletion.number, UNLOGGED)));
    }

    /// Returns this state, with no unlogged deletion up to the number `last`.
    pub fn without_unlogged(&self, last: i64) -> DeletionState {
        let mut state = self.clone();
        state.logged.retain(|number, segment| *number > last || *segment != UNLOGGED);
        state
    }

    /// Returns the state after the deletions `new`, based on the current blocks and WAL segments. For the segments in
    /// `new`, see [`DeletionState::logged`].
    pub fn after(
        &self,
        applied: i64,
        new: &[(SegmentNumber, Arc<Deletion>)],
        engine: &Engine,
    ) -> DeletionState {
        let mut blocks = BTreeMap::new();
        for shard in &engine.shards {
            let state = shard.state.lock();
            let unclean = state.blocks.iter().filter_map(|block| Some((block, block.deletions().first()?)));
            blocks.extend(unclean.map(|(block, first)| (block.meta().id, first.number - 1)));
        }
        // Obsolete files are loaded again after a crash and quarantined files are read again, so they need entries
        // too. A block goes from live to obsolete to quarantined, so listing them in that order cannot miss one.
        let obsolete = engine.blocks.obsolete_ids();
        for id in obsolete.into_iter().chain(engine.damage.files().iter().map(|file| file.id)) {
            let free = self.blocks.get(&id).copied().unwrap_or(self.applied);
            let known = blocks.entry(id).or_insert(free);
            *known = free.min(*known);
        }
        let segments = engine.wal.log().segments();
        let mut logged = self.logged.clone();
        logged.extend(new.iter().map(|(segment, deletion)| (deletion.number, *segment)));
        if let Some(first) = segments.first() {
            logged.retain(|_, segment| *segment >= first.segment);
        }
        let wanted = blocks.values().min().copied().unwrap_or(applied);
        let is_wanted =
            |deletion: &&Arc<Deletion>| deletion.number > wanted || logged.contains_key(&deletion.number);
        let new = new.iter().map(|(_, deletion)| deletion);
        let deletions = self.deletions.iter().chain(new).filter(is_wanted).cloned().collect();
        DeletionState { applied, deletions, logged, blocks }
    }

    /// Returns whether no block or WAL segment contains deleted samples.
    pub fn is_settled(&self) -> bool {
        self.deletions.is_empty()
    }

    /// Rejects data from a sender whose last applied deletion, `deleted`, is older than this node's.
    pub fn admit(&self, deleted: i64) -> std::result::Result<(), Error> {
        if deleted < self.applied {
            return Err(Error::Busy(model::Busy::ConcurrentDeletion));
        }
        Ok(())
    }

    /// Returns the state for a snapshot, whose WAL has no samples. Renumbers the deletions to end at 0, because a
    /// cluster restored from the snapshot counts its own from 1.
    pub fn for_snapshot(self) -> DeletionState {
        let DeletionState { applied, mut deletions, blocks, .. } = self;
        deletions.retain(|deletion| blocks.values().any(|free| deletion.number > *free));
        let earlier = |deletion: Arc<Deletion>| {
            Arc::new(Deletion { number: deletion.number - applied, ..Deletion::clone(&deletion) })
        };
        DeletionState {
            applied: 0,
            deletions: deletions.into_iter().map(earlier).collect(),
            logged: BTreeMap::new(),
            blocks: blocks.into_iter().map(|(id, free)| (id, free - applied)).collect(),
        }
    }

    pub fn write(&self, dir: &Directory) -> Result<()> {
        dir.write_mirrored(DELETIONS_FILE, &self.render())
    }
}

/// Returns the error for a directory that has lost its deletions.
fn unknown(dir: &Directory, options: &Options) -> crate::Error {
    let fix = if options.is_replicated {
        "Replace this node with an empty one, which gets its data from the others"
    } else {
        "To use the directory anyway, remove its file `contents`, which also accepts any missing blocks, and repeat the \
         recent deletions afterwards"
    };
    let what = format!(
        "the file and its copy are damaged or missing, so it is unknown which stored samples were deleted. {fix}"
    );
    crate::Error::Corrupt { path: dir.path.join(DELETIONS_FILE), offset: 0, what }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Matcher, TimeRange};

    #[test]
    fn the_note_round_trips() {
        let deletion = |number| {
            let selectors = vec![vec![Matcher::equal("job", "a b")]];
            Arc::new(Deletion { number, selectors, range: TimeRange::new(-5, 10) })
        };
        let state = DeletionState {
            applied: 9,
            deletions: vec![deletion(7), deletion(9)],
            logged: BTreeMap::from([(9, SegmentNumber(12))]),
            blocks: BTreeMap::from([(5, 6), (6, 8)]),
        };
        assert_eq!(DeletionState::parse(&state.render()), Some(state));
    }
}
