//! The one way to change which blocks a shard has, and what becomes of the files of those that leave.
//!
//! ```text
//! change: out of the read set, in one step with what takes their place ─▶ left over
//! sweep (maintenance): the list of contents says so ─▶ the files go, or to quarantine/ if they are damaged
//! ```
//!
//! A crash in between brings files back. What was merged is there twice then, and is merged again; what was past the retention or was forgotten goes
//! again.
//!
//! A block of the same name may come back as an import before its file is gone: an import that gives a file its name takes it off the list
//! before, and a file is touched only while it is on the list.
//!
//! Locks: maintenance ▸ what is left over ▸ the shard's.

use super::flush::Maintenance;
use super::{Engine, damage};
use crate::shard::{Change, ShardStore, State};
use crate::{Result, block};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// What becomes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Removed,
    /// It is damaged, and of this shard.
    SetAside(model::Shard),
}

/// Files of blocks that have left the read set.
#[derive(Default)]
pub(super) struct LeftOver(Mutex<BTreeMap<PathBuf, Fate>>);

impl LeftOver {
    /// The file of this name is to stay.
    pub fn keep(&self, path: &Path) {
        self.0.lock().remove(path);
    }

    /// Files that are of no use, whatever they were.
    pub fn add(&self, path: PathBuf) {
        self.0.lock().insert(path, Fate::Removed);
    }

    /// By which the blocks were told from others.
    pub fn ids(&self) -> Vec<u128> {
        let all = self.0.lock();
        all.keys().filter_map(|path| block::Header::id_of_file_name(path.file_name()?.to_str()?)).collect()
    }

    fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

impl Engine {
    /// Changes the blocks of a shard, and `also` its state, in one step for reads. `None`, with nothing changed, if a block that is to leave is not
    /// there any more.
    pub(super) fn change<T>(
        &self,
        shard: &ShardStore,
        change: Change,
        fate: Fate,
        also: impl FnOnce(&mut State) -> T,
    ) -> Option<T> {
        let (removed, is_new) = (change.remove.clone(), change.remove.is_empty() && !change.add.is_empty());
        let mut left = self.left_over.0.lock();
        let done = {
            let mut state = shard.state.lock();
            if is_new {
                state.blocks_since_ms = self.time.running_ms();
            }
            state.change_blocks(self.time.now().0, change).then(|| also(&mut state))
        }?;
        for block in removed {
            block.detach();
            left.insert(block.meta().path.clone(), fate);
        }
        Some(done)
    }

    /// Removes or sets aside the files that are left over.
    pub(super) fn sweep(&self, _only_maintenance: &Maintenance) -> Result<()> {
        if self.left_over.is_empty() {
            return Ok(());
        }
        self.list_before_removal()?;
        // No damaged file leaves its place before the damage is written down.
        self.damage.lock().save(&*self.vfs, &self.options.dir)?;
        let mut folders = BTreeSet::new();
        loop {
            let mut left = self.left_over.0.lock();
            let Some((path, fate)) = left.first_key_value().map(|(path, fate)| (path.clone(), *fate)) else {
                break;
            };
            match fate {
                Fate::Removed => match self.vfs.remove(&path) {
                    Err(e) if !e.is_not_found() => return Err(e.into()),
                    _ => {}
                },
                Fate::SetAside(shard) => {
                    damage::quarantine_file(&*self.vfs, &self.options.dir, shard, &path)?
                }
            }
            left.remove(&path);
            folders.extend(path.parent().map(Path::to_owned));
        }
        folders.iter().try_for_each(|folder| Ok(self.vfs.sync_dir(folder)?))
    }
}
