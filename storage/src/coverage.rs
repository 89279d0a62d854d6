//! The shards that a snapshot covers. A node of a cluster may hold only some of them.
//!
//! ```text
//! <snapshot>/blocks/covered/<shard>   an empty file for each shard that the node held
//! ```
//!
//! The files are in `blocks/`, so that combining the blocks of several snapshots combines their coverage. Snapshots of
//! older releases have none. Their coverage is inferred: series spread evenly, so many of them leave no shard empty.
//! The inference misses a shard that the node has given away, but whose files it still has.

use crate::directory::{BLOCK_SUFFIX, Directory, LOCK_FILE};
use crate::engine::{DamageList, SNAPSHOT};
use crate::{Identity, Result, block};
use disk::{OpenMode, Vfs};
use model::{Matcher, Shard, ShardSet};
use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;

/// Maximum probability that the empty shards of a complete snapshot are taken for missing.
const FALSE_ALARM: f64 = 1e-6;

pub(crate) fn write(dir: &Directory, shards: &ShardSet) -> Result<()> {
    let folder = dir.covered();
    dir.vfs.create_dir_all(&folder)?;
    for shard in shards.iter() {
        dir.vfs.open(&folder.join(shard.0.to_string()), OpenMode::Create)?;
    }
    Ok(dir.vfs.sync_dir(&folder)?)
}

/// Prepares the snapshot in `path` for its first start. If it lacks shards, records them as damage, so that the status
/// and queries warn, and returns the warning.
pub fn check(vfs: Arc<dyn Vfs>, path: &Path) -> Result<Option<String>> {
    let dir = Directory { vfs, path: path.to_owned() };
    let Some(_lock) = dir.vfs.lock(&path.join(LOCK_FILE))? else {
        return Err(dir.refusal("another process has it open; stop that process first"));
    };
    let shards = Identity::existing(&*dir.vfs, path)?.shards;
    let missing = missing(&dir, shards)?;
    if missing.is_empty() {
        return Ok(None);
    }
    let what = format!(
        "this node was started on a snapshot that covers only {} of its cluster's {shards} shards, so it lacks the \
         series of the others. Restore the snapshots of all nodes with `sarsen backup restore --snapshots`; to accept the loss \
         instead, stop the node and remove the file `damage`",
        shards as usize - missing.len()
    );
    let mut damage = DamageList::open(&dir)?;
    damage.add_shards(missing, SNAPSHOT, what.clone());
    damage.save(&dir)?;
    Ok(Some(what))
}

/// Returns the shards that the snapshot in `path` does not cover. Changes nothing.
pub fn lacking(vfs: Arc<dyn Vfs>, path: &Path) -> Result<ShardSet> {
    let shards = Identity::existing(&*vfs, path)?.shards;
    missing(&Directory { vfs, path: path.to_owned() }, shards)
}

/// Returns whether the snapshot in `path` records its shards. Otherwise [`lacking`] may return too few.
pub fn is_recorded(vfs: Arc<dyn Vfs>, path: &Path) -> Result<bool> {
    let dir = Directory { vfs, path: path.to_owned() };
    Ok(dir.vfs.exists(&dir.covered())?)
}

fn missing(dir: &Directory, shards: u32) -> Result<ShardSet> {
    let all = ShardSet::all(shards);
    if let Some(files) = disk::if_exists(dir.vfs.list(&dir.covered()))? {
        let covered: ShardSet = files.iter().filter_map(|file| file.name.parse().ok().map(Shard)).collect();
        return Ok(all.iter().filter(|shard| !covered.contains(*shard)).collect());
    }
    let (mut empty, mut series) = (ShardSet::default(), 0.0);
    let files = block::Files::new(dir.vfs.clone(), 0);
    // Until a cluster's first write, each node stores its own metrics in all shards, so they show nothing.
    let own = [Matcher::equal("job", "sarsen")];
    for shard in all.iter() {
        let count_series = |name: &str| -> Result<usize> {
            let block = block::Reader::open(&files, &dir.blocks(shard).join(name))?;
            Ok((block.series_count() as usize).saturating_sub(block.select(&own)?.len()))
        };
        let mut blocks = dir.list(&dir.blocks(shard))?;
        blocks.retain(|file| file.name.ends_with(BLOCK_SUFFIX));
        blocks.sort_unstable_by_key(|file| Reverse(file.len));
        // The engine reports a block that cannot be read.
        let found = blocks.iter().map(|file| count_series(&file.name).unwrap_or(1)).find(|count| *count > 0);
        if let Some(count) = found {
            series += count as f64;
        } else {
            empty.insert(shard);
        }
    }
    Ok(if is_chance(shards, empty.len() as u32, series) { ShardSet::default() } else { empty })
}

/// Returns whether `series` series could plausibly leave `empty` of the `shards` shards empty.
fn is_chance(shards: u32, empty: u32, series: f64) -> bool {
    // The probability is at most C(shards, empty) * (1 - empty / shards) ^ series.
    let choices: f64 = (0..empty).map(|n| (f64::from(shards - n) / f64::from(n + 1)).ln()).sum();
    empty == shards || choices + series * (1.0 - f64::from(empty) / f64::from(shards)).ln() > FALSE_ALARM.ln()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_series_show_that_empty_shards_are_missing() {
        assert!(!is_chance(64, 16, 749.0) && !is_chance(64, 16, 170.0));
        assert!(is_chance(64, 16, 100.0) && is_chance(64, 1, 1_000.0) && is_chance(64, 64, 0.0));
    }
}
