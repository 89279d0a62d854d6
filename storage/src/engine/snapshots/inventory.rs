//! Lists and deletes the snapshots in the data directory, and measures the space that only they hold.
//!
//! A snapshot does not change, so their files are listed again only when one is added or removed.

use crate::Result;
use crate::block::Header;
use crate::directory::{Directory, IDENTITY_FILE, LOCK_FILE, print_size};
use crate::engine::Engine;
use foldhash::{HashMap, HashSet};
use model::SnapshotTotals;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};

/// Maximum depth of a snapshot's folders. It also ends a walk through a loop of symbolic links.
const DEPTH_MAX: usize = 6;

/// A snapshot in the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptSnapshot {
    pub name: String,
    /// Size of all its files.
    pub bytes: u64,
    /// Disk space that deleting this snapshot alone would free.
    pub own_bytes: u64,
    /// Whether it is neither being taken, nor left over from an interruption.
    pub is_complete: bool,
}

/// The last measurement of the snapshots.
#[derive(Default)]
pub(in crate::engine) struct Inventory {
    listing: Mutex<Listing>,
    /// Separate, for readers that must not wait for the disk.
    totals: Mutex<SnapshotTotals>,
}

#[derive(Default)]
struct Listing {
    /// Their `own_bytes` are those of the files other than blocks.
    snapshots: Vec<KeptSnapshot>,
    /// By id, the size of each block, and the index of its snapshot if it is in only one.
    blocks: HashMap<u128, (u64, Option<usize>)>,
}

impl Listing {
    fn read(dir: &Directory, names: Vec<(String, bool)>) -> Result<Listing> {
        let mut listing = Listing::default();
        for (index, (name, is_complete)) in names.into_iter().enumerate() {
            let path = dir.snapshots().join(&name);
            let mut snapshot = KeptSnapshot { name, bytes: 0, own_bytes: 0, is_complete };
            visit_files(dir, &path, DEPTH_MAX, &mut |file| {
                snapshot.bytes += file.len;
                match Header::id_of_file_name(&file.name) {
                    Some(id) => {
                        listing
                            .blocks
                            .entry(id)
                            .and_modify(|block| block.1 = None)
                            .or_insert((file.len, Some(index)));
                    }
                    None => snapshot.own_bytes += file.len,
                }
            })?;
            listing.snapshots.push(snapshot);
        }
        Ok(listing)
    }
}

fn visit_files(
    dir: &Directory,
    path: &Path,
    depth: usize,
    visit: &mut dyn FnMut(&disk::Entry),
) -> Result<()> {
    for entry in dir.list(path)? {
        match entry.is_dir {
            true if depth > 0 => visit_files(dir, &path.join(&entry.name), depth - 1, visit)?,
            true => {}
            false => visit(&entry),
        }
    }
    Ok(())
}

/// Removes a file or a folder. It removes a symbolic link, and not the folder that the link names.
fn remove_all(dir: &Directory, path: &Path) -> Result<()> {
    match disk::if_exists(dir.vfs.remove(path)) {
        Err(error) if error.is_directory() => {}
        removed => return Ok(removed.map(drop)?),
    }

    // Data without an identity is refused, so the rest of an interrupted deletion cannot be used.
    if disk::if_exists(dir.vfs.remove(&path.join(IDENTITY_FILE)))?.is_some() {
        dir.vfs.sync_dir(path)?;
    }
    dir.list(path)?.iter().try_for_each(|entry| remove_all(dir, &path.join(&entry.name)))?;
    Ok(dir.vfs.remove_dir(path)?)
}

/// Advises to delete snapshots, if they hold any space.
pub fn describe_snapshots(SnapshotTotals { count, bytes }: SnapshotTotals) -> Option<String> {
    let subject = if count == 1 { "1 snapshot holds".to_owned() } else { format!("{count} snapshots hold") };
    (bytes > 0).then(|| format!("{subject} {}; see `sarsen snapshots list` and `delete`", print_size(bytes)))
}

impl Engine {
    /// Returns the folder for snapshots that have no other target.
    pub fn snapshots_dir(&self) -> PathBuf {
        self.dir.snapshots()
    }

    /// Returns the totals as of the last call of [`Engine::snapshots`].
    pub fn snapshot_totals(&self) -> SnapshotTotals {
        *self.snapshots.totals.lock()
    }

    /// Measures the snapshots in the data directory, and returns them in the order of their names.
    pub fn snapshots(&self) -> Result<Vec<KeptSnapshot>> {
        let mut listing = self.snapshots.listing.lock();
        let names = self.snapshot_names()?;
        let known = listing.snapshots.iter().map(|one| (&one.name, one.is_complete));
        if !known.eq(names.iter().map(|(name, is_complete)| (name, *is_complete))) {
            *listing = Listing::read(&self.dir, names)?;
        }

        let mut snapshots = listing.snapshots.clone();
        let mut bytes = snapshots.iter().map(|snapshot| snapshot.own_bytes).sum();
        let shards = self.shards.iter().filter(|_| !listing.blocks.is_empty());
        let live = HashSet::from_iter(shards.flat_map(|shard| shard.blocks()).map(|block| block.meta().id));
        for (_, &(len, owner)) in listing.blocks.iter().filter(|(id, _)| !live.contains(id)) {
            bytes += len;
            if let Some(owner) = owner {
                snapshots[owner].own_bytes += len;
            }
        }
        *self.snapshots.totals.lock() = SnapshotTotals { count: snapshots.len() as u64, bytes };
        Ok(snapshots)
    }

    /// Returns the sorted names of the snapshots, each with whether it is complete.
    fn snapshot_names(&self) -> Result<Vec<(String, bool)>> {
        let folder = self.dir.snapshots();
        let mut names = Vec::new();
        for entry in self.dir.list(&folder)?.into_iter().filter(|entry| entry.is_dir) {
            let is_complete = self.dir.vfs.exists(&folder.join(&entry.name).join(IDENTITY_FILE))?;
            names.push((entry.name, is_complete));
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Deletes a snapshot in the data directory, and returns it. Returns `None` if there is none of that name.
    ///
    /// # Errors
    /// Fails if a node or a restore uses the snapshot.
    pub fn delete_snapshot(&self, name: &str) -> Result<Option<KeptSnapshot>> {
        // A snapshot that is being taken holds this lock.
        drop(self.tasks.maintenance.lock());
        let Some(snapshot) = self.snapshots()?.into_iter().find(|snapshot| snapshot.name == name) else {
            return Ok(None);
        };

        let copy = Directory { path: self.dir.snapshots().join(name), ..self.dir.clone() };
        // A full disk may have no room for a new lock file, and then no process holds it.
        let lock = copy.vfs.lock(&copy.path.join(LOCK_FILE));
        if matches!(lock, Ok(None)) {
            return Err(copy.refusal("a node or a restore is using this snapshot; stop it first"));
        }

        remove_all(&copy, &copy.path)?;
        self.snapshots()?;
        Ok(Some(snapshot))
    }
}
