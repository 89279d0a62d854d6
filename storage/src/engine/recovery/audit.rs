//! Finds out at a start which data the directory has lost, and records that in its damage list.

use super::start::{ReplayedLog, ShardBlocks};
use crate::directory::{
    BLOCK_SUFFIX, CONTENTS_FILE, DAMAGE_FILE, DELETIONS_FILE, Directory, IDENTITY_FILE, TEMPORARY_SUFFIX,
    if_room,
};
use crate::engine::Options;
use crate::engine::damage::contents::{self, List};
use crate::engine::damage::list::{self, DamageList, Finding};
use crate::engine::deletion::DeletionState;
use crate::engine::retention::history::Retention;
use crate::note::Note;
use crate::{Error, Result, block};
use model::Shard;
use planted::plant;
use std::path::PathBuf;
use std::sync::Arc;

/// The comparison of a directory with its file manifest and its known damage.
pub(super) struct Audit {
    dir: Directory,
    is_read_only: bool,
    /// Whether the file manifest exists. An administrator who removes it accepts the loss of whatever cannot be read.
    pub has_manifest: bool,
    manifest: Option<List>,
    pub damage: DamageList,
    /// Block files that exist, but cannot be opened or still wait for quarantine.
    pub unreadable: Vec<(Shard, PathBuf)>,
    /// Losses within files that exist. Their shards and times are unknown.
    lost: Vec<Finding>,
    has_lost_deletions: bool,
}

impl Audit {
    pub fn open(dir: &Directory, options: &Options, is_read_only: bool) -> Result<Audit> {
        // A replica need not lose anything, so it takes the copy of a removed manifest to find out what to repair.
        let has_manifest = dir.has(CONTENTS_FILE)?;
        let manifest = if has_manifest || options.is_replicated { List::open(dir)? } else { Note::Missing };

        let mut damage = DamageList::open(dir)?;
        if manifest == Note::Corrupt {
            damage.add(contents::corrupt());
        }
        Ok(Audit {
            dir: dir.clone(),
            is_read_only,
            has_manifest,
            manifest: manifest.valid(),
            damage,
            unreadable: Vec::new(),
            lost: Vec::new(),
            has_lost_deletions: false,
        })
    }

    /// Opens the blocks of one shard and deletes temporary files.
    pub fn open_blocks(&mut self, files: &Arc<block::Files>, shard: Shard) -> Result<ShardBlocks> {
        let folder = self.dir.blocks(shard);
        let mut blocks = Vec::new();
        for entry in self.dir.list(&folder)? {
            if entry.name.ends_with(BLOCK_SUFFIX) {
                blocks.extend(self.open_block(files, shard, &entry.name)?.map(Arc::new));
            } else if entry.name.ends_with(TEMPORARY_SUFFIX) && !self.is_read_only {
                self.dir.vfs.remove(&folder.join(&entry.name))?;
            }
        }
        Ok(blocks)
    }

    /// Returns `None` for a file that is corrupt, or that the disk cannot read. It does not prevent the start.
    fn open_block(
        &mut self,
        files: &Arc<block::Files>,
        shard: Shard,
        name: &str,
    ) -> Result<Option<block::Reader>> {
        let path = self.dir.blocks(shard).join(name);
        match block::Reader::open(files, &path) {
            Ok(reader) => {
                // A block in the damage list is either waiting for quarantine or was restored by the operator.
                let source = list::block_source(shard, name);
                if self.damage.has_entry(&source) {
                    if reader.verify_bytes().is_err() {
                        // Its entry can be closed only from quarantine. In use, the file could also be merged away.
                        self.unreadable.push((shard, path));
                        return Ok(None);
                    }
                    self.damage.remove(&source);
                }
                Ok(Some(reader))
            }
            Err(Error::Disk(error)) if !error.is_device_error() => Err(error.into()),
            Err(error) => {
                if let Some(found) = block::later_version(&*self.dir.vfs, &path) {
                    return Err(disk::Error::Version { path, found, known: block::VERSION_MAX }.into());
                }

                let digest = self.manifest.as_ref().and_then(|manifest| manifest.digest_of(shard, name));
                self.damage.add(Finding::of_block(shard, name, &error.to_string(), digest));
                self.unreadable.push((shard, path));
                Ok(None)
            }
        }
    }

    /// Reads the deletions, and applies them to the blocks.
    pub fn open_deletions(&mut self, options: &Options, blocks: &mut [ShardBlocks]) -> Result<DeletionState> {
        let deleted =
            DeletionState::open(&self.dir, options, self.manifest.as_ref(), blocks, &mut self.lost)?;
        self.has_lost_deletions = !self.lost.is_empty();
        Ok(deleted)
    }

    /// Adds missing files and the losses of the WAL to the damage list.
    ///
    /// Fails if files are newly missing on a node without peers.
    pub fn find_losses(
        &mut self,
        options: &Options,
        blocks: &[ShardBlocks],
        log: &ReplayedLog,
    ) -> Result<()> {
        let mut missing = self.missing_files(options, blocks, log)?;
        self.find_holes(log, &mut missing);
        self.find_skipped_records(log);
        plant!(TakeMissingForEmpty, missing.clear());

        // A run of missing WAL segments that has grown keeps its damage key, but may now include the segments that held
        // the repaired rows. Report it as new damage.
        for gap in missing.iter().filter(|finding| finding.shard.is_none()) {
            self.damage.remove_if_changed(gap);
        }

        // Refuse to start only if there is a file manifest. Without one, an administrator has accepted the data loss,
        // or an older version has already run with it.
        if options.alone && self.has_manifest && !self.is_read_only {
            let new = missing.iter().filter(|finding| !self.damage.has_entry(&finding.source));
            let new: Vec<&str> = new.map(|finding| &*finding.what).collect();
            if !new.is_empty() {
                return Err(self.dir.refusal(contents::refusal(&new)));
            }
        }

        let findings = Vec::from_iter(missing.into_iter().chain(self.lost.drain(..)));
        self.damage.drop_repaired(&Vec::from_iter(findings.iter().map(|finding| finding.source.clone())));
        for finding in findings {
            self.damage.add(finding);
        }
        Ok(())
    }

    /// Returns the files of the manifest that do not exist.
    fn missing_files(
        &self,
        options: &Options,
        blocks: &[ShardBlocks],
        log: &ReplayedLog,
    ) -> Result<Vec<Finding>> {
        let found = contents::Found {
            log: &log.log,
            blocks,
            unreadable: &self.unreadable,
            damage: &self.damage,
            removable: Retention::removable_at_start(&self.dir, options, log.setup.now)?,
        };
        Ok(match &self.manifest {
            Some(manifest) if log.replayed.is_listed => manifest.missing(&found),
            _ => Vec::new(),
        })
    }

    /// Finds the parts of the WAL that could not be read. Adds whole segments to `missing`.
    fn find_holes(&mut self, ReplayedLog { log, recovered, .. }: &ReplayedLog, missing: &mut Vec<Finding>) {
        // If the start of the WAL is missing, the check against the file manifest has already reported it.
        let first = log.segments().first().map(|info| info.segment).unwrap_or_default();
        let is_start_reported = missing.iter().any(|finding| finding.shard.is_none());

        for range in &recovered.corrupt {
            if is_start_reported && range.segment < first {
                continue;
            }
            // The damage key includes the end offset, so a corrupt range that has grown since its repair counts as new
            // damage.
            let source = format!("log/{}/{}-{}", range.segment.0, range.from, range.to);
            if let Some(gap) = recovered.missing.iter().find(|gap| gap.0 == range.segment && range.from == 0)
            {
                missing.push(contents::missing_segments(*gap, source));
            } else {
                let what = format!(
                    "log segment {}, bytes {} to {}: corrupt; the acknowledged samples in this range are lost on this node",
                    range.segment.0, range.from, range.to
                );
                self.lost.push(Finding::anywhere(source, what));
            }
        }

        let requires_log = self.has_manifest && self.manifest.as_ref().is_none_or(List::requires_log);
        if recovered.is_end_unknown && requires_log {
            let what = "the log's end is incomplete and `wal.end` is damaged or missing, so acknowledged samples may be lost";
            self.lost.push(Finding::anywhere("wal.end".to_owned(), what.to_owned()));
        }
    }

    /// Finds the records and rows that were read, but could not be replayed.
    fn find_skipped_records(&mut self, ReplayedLog { replayed, .. }: &ReplayedLog) {
        for (segment, offset) in &replayed.malformed {
            let place = format!("log segment {} at byte {offset}", segment.0);
            let source = format!("log/record/{}", place.replace(' ', "-"));
            self.lost
                .push(Finding::anywhere(source, format!("{place}: the record is malformed and was skipped")));
        }

        let orphans: u64 = replayed.orphans.values().sum();
        if orphans > 0
            && let Some((newest, _)) = replayed.orphans.last_key_value()
        {
            let what = format!(
                "{orphans} samples in the log belong to series whose labels are missing from it, and were skipped"
            );
            self.lost.push(Finding::anywhere(format!("log/orphans/{newest}/{orphans}"), what));
        }
    }

    /// Restores small files from their copies, and saves the damage list. Returns the damaged files among them.
    pub fn save(&mut self, deleted: &DeletionState) -> Result<Vec<String>> {
        if self.is_read_only {
            return Ok(Vec::new());
        }

        let mut damaged_copies = Vec::new();
        let manifest = self.has_manifest.then_some(CONTENTS_FILE);
        for name in [IDENTITY_FILE, DELETIONS_FILE, DAMAGE_FILE].into_iter().chain(manifest) {
            damaged_copies.extend(self.dir.restore_mirrored(name)?);
        }

        // The evidence of a loss stays until the loss is recorded.
        if if_room(self.damage.save(&self.dir))?.is_some() {
            self.damage.sweep_quarantine(&self.dir)?;
            if self.has_lost_deletions {
                if_room(deleted.write(&self.dir))?;
            }
        }
        Ok(damaged_copies)
    }
}
