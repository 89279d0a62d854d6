//! Salvages the readable series of damaged blocks, and keeps their files until the damage is repaired.
//!
//! See [`super::damage`] for the order of the steps.

use super::blocks::Disposal;
use super::flush::Maintenance;
use super::{Engine, damage};
use crate::directory::Directory;
use crate::shard::{Change, ShardStore};
use crate::{Error, Result, block};
use disk::if_exists;
use model::{Labels, Samples, TimeRange};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const FOLDER: &str = "quarantine";

pub(super) struct Quarantined {
    pub path: PathBuf,
    pub id: u128,
    pub range: TimeRange,
}

/// Durably moves a block file to quarantine. The damage may be that the file is missing.
pub(super) fn add(dir: &Directory, shard: model::Shard, path: &Path) -> Result<()> {
    let folder = dir.path.join(FOLDER);
    dir.vfs.create_dir_all(&folder)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if if_exists(dir.vfs.rename(path, &folder.join(format!("{}.{name}", shard.0))))?.is_some() {
        // Sync the new name first, so that the file always has a durable name.
        dir.vfs.sync_dir(&folder)?;
        dir.vfs.sync_dir(path.parent().unwrap_or(&dir.path))?;
    }
    Ok(())
}

pub(super) fn list(dir: &Directory) -> Result<Vec<Quarantined>> {
    let folder = dir.path.join(FOLDER);
    let file = |entry: &disk::Entry| {
        let (_shard, name) = entry.name.split_once('.')?;
        let range = block::Header::range_of_file_name(name).unwrap_or(TimeRange::ALL);
        Some(Quarantined { path: folder.join(&entry.name), id: block::Header::id_of_file_name(name)?, range })
    };
    Ok(dir.list(&folder)?.iter().filter_map(file).collect())
}

/// Durably deletes a quarantined file, if it exists.
pub(super) fn remove(dir: &Directory, path: &Path) -> Result<()> {
    if if_exists(dir.vfs.remove(path))?.is_some() {
        dir.vfs.sync_dir(path.parent().unwrap_or(path))?;
    }
    Ok(())
}

impl Engine {
    /// Replaces damaged blocks with copies of their readable series, and quarantines their files. Also drops the
    /// records of damage to data that has expired.
    pub(super) fn quarantine(&self, maintenance: &Maintenance) -> Result<()> {
        self.damage.expire(self.retention.removable())?;
        let damaged = damage::damaged_blocks(&self.shards);
        if damaged.is_empty() {
            return Ok(());
        }
        self.damage.record(&damaged);
        // The record of the damage must be durable before any block is replaced.
        self.damage.save()?;
        for (shard, block) in damaged {
            // Hold off series deletions until the recovered block has replaced the damaged one.
            let _deleted = self.deleted.read();
            let salvaged = self.salvage(shard, &block)?;
            let change = Change {
                remove: vec![block.clone()],
                add: salvaged.iter().cloned().collect(),
                differs: Some(block.meta().span),
            };
            match self.blocks.change(shard, change, Disposal::Quarantine(shard.number), |_| ()) {
                Some(()) => self.damage.renew(shard, &block),
                None => self.blocks.discard(&salvaged),
            }
        }
        self.sweep(maintenance)
    }

    /// Writes a new block with the readable series of a damaged block. Returns `None` if there are none.
    fn salvage(&self, shard: &ShardStore, damaged: &block::Reader) -> Result<Option<Arc<block::Reader>>> {
        let meta = damaged.meta();
        let mut builder = self.blocks.builder(shard.number, meta.range, meta.level)?;
        damaged.clear_bad_pages();
        // Match deletions against each series' labels, because the index may be corrupt.
        let deletions: Vec<_> =
            damaged.deletions().iter().map(|deletion| (deletion, deletion.rows())).collect();
        let damaged = &damaged.with_deletions(Arc::default());
        let (mut cursor, mut reading) = (damaged.cursor(), block::SampleCursor::default());
        let (mut samples, mut last) = (Samples::default(), None::<Labels>);
        for series in 0..damaged.series_count() {
            let Some(labels) = intact(cursor.labels(series))? else { continue };
            let Some(slices) = intact(reading.slices(damaged, series))? else { continue };
            let id = self.key.id(labels.as_bytes());
            // Drop series and samples that pass their checksums but are inconsistent.
            let is_in_order = last.as_ref().is_none_or(|last| block::order(last, &labels).is_lt());
            if !is_in_order || id.shard(self.options.shards) != shard.number {
                continue;
            }
            for slice in slices {
                samples.clear();
                let is_sound = intact(reading.read(damaged, series, slice, &mut samples))?.is_some()
                    && samples.timestamps.is_sorted_by(|a, b| a < b)
                    && samples.histograms.is_sorted_by(|a, b| a.0 < b.0)
                    && (samples.timestamps.iter().chain(samples.histograms.iter().map(|h| &h.0)))
                        .all(|t| meta.range.intersection(slice).contains(*t));
                for (_, ranges) in deletions.iter().filter(|(deletion, _)| deletion.concerns(&labels)) {
                    ranges.iter().for_each(|range| samples.cut_out(0, 0, *range));
                }
                if is_sound {
                    builder.add(id, &labels, &samples)?;
                    last = Some(labels.clone());
                }
            }
        }
        (!builder.is_empty()).then(|| self.blocks.open(&builder.finish()?.path)).transpose()
    }
}

/// Turns corruption into `None`. Other errors, such as running out of files, must not drop data. Maintenance retries.
fn intact<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(Error::Corrupt { .. }) => Ok(None),
        read => read.map(Some),
    }
}
