//! An in-memory file system that simulates power loss.
//!
//! [`CrashVfs`] behaves like a disk behind a page cache and records every operation. The [`Journal`] returned by
//! [`CrashVfs::journal`] generates the disk states that a crash after any operation could leave. Each state is itself a
//! `CrashVfs`, so crashes during recovery can be tested too.
//!
//! ```
//! # use disk::{CrashVfs, OpenMode, Vfs, crash::Exploration};
//! # use std::path::Path;
//! let vfs = CrashVfs::new();
//! let path = Path::new("/a");
//! let file = vfs.open(path, OpenMode::Create)?;
//! file.write_all_at(b"hello", 0)?;
//! file.sync_data()?;
//! let before = vfs.operations(); // the file must exist after any crash later than this
//! vfs.sync_dir(Path::new("/"))?;
//! for crash in vfs.journal().states(&Exploration::default()) {
//!     assert!(crash.after <= before || crash.vfs.exists(path)?, "{crash}");
//! }
//! # Ok::<(), disk::Error>(())
//! ```
//!
//! Possible outcomes of unsynced operations:
//!
//! * Any subset of a write's sectors may reach the disk. A lost sector keeps its old bytes or, beyond the durable
//!   length, contains zeros or garbage.
//! * A file may have any length that it had since its last sync, regardless of which data survives.
//! * Each creation, rename or removal since the last sync of its directory survives or is lost independently.
//!   `sync_data` does not make a file's name durable. A rename is atomic, and is durable once either of its
//!   directories is synced.
//!
//! Directories created by `create_dir_all` are durable immediately, as the trait requires, and so are the other entries
//! of their parents. Locking creates no file.

mod image;
mod journal;

pub use journal::{Crash, Exploration, Journal, Survivors};

use crate::Error;
use crate::fault::{self, Fault};
use crate::rng::Rng;
use crate::vfs::{Entry, File, OpenMode, Result, Space, Vfs};
use image::{Image, Link, Node, NodeId};
use journal::Op;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The crash-simulating file system. Clones share the same disk.
#[derive(Clone)]
pub struct CrashVfs {
    world: Arc<Mutex<World>>,
}

struct World {
    /// The initial, durable contents.
    base: Image,
    /// The contents as a running program sees them, including unsynced changes.
    live: Image,
    ops: Vec<Op>,
    next_node: NodeId,
    /// Number of calls to [`Vfs::unique`].
    drawn: u64,
    /// Number of shared guards for each locked path, or [`EXCLUSIVE`] for an exclusive lock.
    locked: BTreeMap<PathBuf, u32>,
}

/// The data that reads return after the kernel has dropped dirty pages because of a failed fsync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped {
    /// The new bytes: the page stays in the cache and is marked clean, although it never reached the disk.
    Readable,
    /// The old bytes: the page was evicted and read from the disk again.
    Evicted,
}

impl CrashVfs {
    /// Creates an empty disk.
    pub fn new() -> CrashVfs {
        CrashVfs::from_image(Image::empty())
    }

    fn from_image(image: Image) -> CrashVfs {
        let next_node = image.node_count();
        let world = World {
            base: image.clone(),
            live: image,
            ops: Vec::new(),
            next_node,
            drawn: 0,
            locked: BTreeMap::new(),
        };
        CrashVfs { world: Arc::new(Mutex::new(world)) }
    }

    /// Returns the number of operations recorded so far. Data that is durable now must survive every crash after at
    /// least this many operations.
    pub fn operations(&self) -> usize {
        self.world.lock().ops.len()
    }

    /// Returns a snapshot of the operations recorded so far.
    pub fn journal(&self) -> Journal {
        let world = self.world.lock();
        Journal::new(world.base.clone(), world.ops.clone())
    }

    /// Durably flips one bit of a file to simulate bit rot. Open handles see the change too.
    pub fn flip_bit(&self, path: &Path, at: u64, bit: u32) -> Result<()> {
        let file = self.open(path, OpenMode::Write)?;
        let mut byte = [0];
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 1 << bit], at)?;
        file.sync_data()
    }

    /// Makes every read of a file's byte at `offset` fail with `EIO`, also after a crash. The fault belongs to the file,
    /// so it follows a rename, and a new file with the same name is readable.
    pub fn add_bad_sector(&self, path: &Path, offset: u64) -> Result<()> {
        let mut world = self.world.lock();
        let node = world.file("add bad sector", path)?;
        world.live.content(node).bad_sectors.insert(offset);
        world.ops.push(Op::BadSector { node, offset });
        Ok(())
    }

    /// Returns another disk with everything that was written to this one, without its bad sectors and locks.
    pub fn copy(&self) -> CrashVfs {
        let mut image = self.journal().complete_image();
        image.clear_bad_sectors();
        CrashVfs::from_image(image)
    }

    /// Discards a file's unsynced writes, as Linux does when fsync fails. They never reach the disk, even though a
    /// later fsync succeeds. The file length is kept.
    pub fn drop_unsynced(&self, path: &Path, dropped: Dropped) -> Result<()> {
        let mut world = self.world.lock();
        let node = world.file("drop pages", path)?;
        world.ops.push(Op::Dropped { node });
        if dropped == Dropped::Evicted {
            let len = world.live.content(node).len();
            let durable = Journal::new(world.base.clone(), world.ops.clone()).durable_content(node);
            let content = world.live.content(node);
            *content = durable;
            content.set_len(len);
        }
        Ok(())
    }
}

impl Default for CrashVfs {
    fn default() -> CrashVfs {
        CrashVfs::new()
    }
}

fn fail<T>(op: &'static str, path: &Path, kind: io::ErrorKind) -> Result<T> {
    Err(Error::Io { op, path: path.to_owned(), source: kind.into() })
}

impl World {
    fn file(&self, op: &'static str, path: &Path) -> Result<NodeId> {
        match self.live.resolve(path) {
            Some(node) if self.live.file(node).is_some() => Ok(node),
            Some(_) => fail(op, path, io::ErrorKind::IsADirectory),
            None => fail(op, path, io::ErrorKind::NotFound),
        }
    }

    fn folder(&self, op: &'static str, path: &Path) -> Result<NodeId> {
        match self.live.resolve(path) {
            Some(node) if self.live.folder(node).is_some() => Ok(node),
            Some(_) => fail(op, path, io::ErrorKind::NotADirectory),
            None => fail(op, path, io::ErrorKind::NotFound),
        }
    }

    /// Returns the parent directory and the file name of `path`.
    fn parent(&self, op: &'static str, path: &Path) -> Result<(NodeId, Arc<str>)> {
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
            return fail(op, path, io::ErrorKind::InvalidInput);
        };
        let folder = self.folder(op, path.parent().unwrap_or(Path::new("")))?;
        Ok((folder, name.into()))
    }

    fn new_node(&mut self, node: Node) -> NodeId {
        let id = self.next_node;
        self.next_node += 1;
        self.live.insert(id, node);
        id
    }

    /// Changes directory entries atomically.
    fn link(&mut self, links: Vec<Link>) {
        links.iter().for_each(|link| self.live.link(link));
        self.ops.push(Op::Links(links.into()));
    }
}

impl Vfs for CrashVfs {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        let mut world = self.world.lock();
        let node = match mode {
            OpenMode::Read | OpenMode::Write => world.file("open", path)?,
            OpenMode::Create => {
                let (folder, name) = world.parent("create", path)?;
                if world.live.resolve(path).is_some() {
                    return fail("create", path, io::ErrorKind::AlreadyExists);
                }
                let node = world.new_node(Node::File(Arc::default()));
                world.link(vec![(folder, name, Some(node))]);
                node
            }
        };
        Ok(Box::new(CrashFile {
            world: self.world.clone(),
            node,
            path: path.to_owned(),
            writable: mode != OpenMode::Read,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let mut world = self.world.lock();
        let Some(node) = world.live.resolve(from) else {
            return fail("rename", from, io::ErrorKind::NotFound);
        };
        let (from_folder, from_name) = world.parent("rename", from)?;
        let (to_folder, to_name) = world.parent("rename", to)?;
        let is_folder = world.live.folder(node).is_some();
        if let Some(there) = world.live.resolve(to) {
            if there == node {
                return Ok(());
            }
            match (is_folder, world.live.folder(there)) {
                (true, Some(entries)) if entries.is_empty() => {}
                (true, Some(_)) => return fail("rename", to, io::ErrorKind::DirectoryNotEmpty),
                (true, None) => return fail("rename", to, io::ErrorKind::NotADirectory),
                (false, Some(_)) => return fail("rename", to, io::ErrorKind::IsADirectory),
                (false, None) => {}
            }
        }
        world.link(vec![(from_folder, from_name, None), (to_folder, to_name, Some(node))]);
        Ok(())
    }

    fn link(&self, from: &Path, to: &Path) -> Result<()> {
        let mut world = self.world.lock();
        let node = world.file("link", from)?;
        let (folder, name) = world.parent("link", to)?;
        if world.live.resolve(to).is_some() {
            return fail("link", to, io::ErrorKind::AlreadyExists);
        }
        world.link(vec![(folder, name, Some(node))]);
        Ok(())
    }

    fn remove(&self, path: &Path) -> Result<()> {
        let mut world = self.world.lock();
        world.file("remove", path)?;
        let (folder, name) = world.parent("remove", path)?;
        world.link(vec![(folder, name, None)]);
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> Result<()> {
        let mut world = self.world.lock();
        let node = world.folder("remove folder", path)?;
        if world.live.folder(node).is_some_and(|entries| !entries.is_empty()) {
            return fail("remove folder", path, io::ErrorKind::DirectoryNotEmpty);
        }
        let (folder, name) = world.parent("remove folder", path)?;
        world.link(vec![(folder, name, None)]);
        Ok(())
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        let mut world = self.world.lock();
        let ancestors: Vec<&Path> = path.ancestors().collect();
        for folder in ancestors.into_iter().rev() {
            match world.live.resolve(folder) {
                Some(node) if world.live.folder(node).is_some() => {}
                Some(_) => return fail("create folder", folder, io::ErrorKind::AlreadyExists),
                None => {
                    let (parent, name) = world.parent("create folder", folder)?;
                    let node = world.new_node(Node::Folder(Arc::default()));
                    let link = (parent, name, Some(node));
                    world.live.link(&link);
                    world.ops.push(Op::Folder(link));
                }
            }
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> Result<Vec<Entry>> {
        let world = self.world.lock();
        let folder = world.folder("list", path)?;
        let entries = world.live.folder(folder).into_iter().flatten();
        let entry = |(name, node): (&String, &NodeId)| match world.live.file(*node) {
            Some(content) => Entry { name: name.clone(), is_dir: false, len: content.len() },
            None => Entry { name: name.clone(), is_dir: true, len: 0 },
        };
        Ok(entries.map(entry).collect())
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        let mut world = self.world.lock();
        let node = world.folder("sync folder", path)?;
        world.ops.push(Op::SyncFolder { node });
        Ok(())
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        Ok(self.world.lock().live.resolve(path).is_some())
    }

    fn space(&self, path: &Path) -> Result<Space> {
        let world = self.world.lock();
        match world.live.resolve(path) {
            Some(_) => Ok(Space { free: 1 << 40, total: 1 << 40 }),
            None => fail("statvfs", path, io::ErrorKind::NotFound),
        }
    }

    fn lock(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        let mut world = self.world.lock();
        world.parent("open lock", path)?;
        if world.locked.contains_key(path) {
            return Ok(None);
        }
        world.locked.insert(path.to_owned(), EXCLUSIVE);
        Ok(Some(Box::new(Lock { world: self.world.clone(), path: path.to_owned() })))
    }

    fn lock_shared(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        let mut world = self.world.lock();
        world.parent("open lock", path)?;
        let guards = world.locked.entry(path.to_owned()).or_default();
        if *guards == EXCLUSIVE {
            return Ok(None);
        }
        *guards += 1;
        Ok(Some(Box::new(Lock { world: self.world.clone(), path: path.to_owned() })))
    }

    fn unique(&self) -> u64 {
        let mut world = self.world.lock();
        world.drawn += 1;
        // Mix in the next inode number, so that a disk recovered from a crash does not repeat earlier random values.
        Rng(world.next_node << 32 ^ world.drawn).next_u64()
    }
}

const EXCLUSIVE: u32 = u32::MAX;

struct Lock {
    world: Arc<Mutex<World>>,
    path: PathBuf,
}

impl Drop for Lock {
    fn drop(&mut self) {
        let mut world = self.world.lock();
        match world.locked.get_mut(&self.path) {
            Some(guards) if (2..EXCLUSIVE).contains(guards) => *guards -= 1,
            _ => {
                world.locked.remove(&self.path);
            }
        }
    }
}

struct CrashFile {
    world: Arc<Mutex<World>>,
    node: NodeId,
    path: PathBuf,
    writable: bool,
}

impl CrashFile {
    fn change(&self, op: &'static str, change: Op) -> Result<()> {
        if !self.writable {
            return fail(op, &self.path, io::ErrorKind::PermissionDenied);
        }
        let mut world = self.world.lock();
        change.apply_data(world.live.content(self.node));
        world.ops.push(change);
        Ok(())
    }
}

impl File for CrashFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let world = self.world.lock();
        let Some(content) = world.live.file(self.node) else { return Ok(0) };
        if content.bad_sectors.range(offset..offset.saturating_add(buf.len() as u64)).next().is_some() {
            return fault::error(Fault::Eio, "read", &self.path);
        }
        Ok(content.read(buf, offset))
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.change("write", Op::Write { node: self.node, offset, bytes: bytes.into() })
    }

    fn sync_data(&self) -> Result<()> {
        self.world.lock().ops.push(Op::SyncFile { node: self.node });
        Ok(())
    }

    fn len(&self) -> Result<u64> {
        Ok(self.world.lock().live.file(self.node).map_or(0, |content| content.len()))
    }

    fn set_len(&self, len: u64) -> Result<()> {
        if self.len()? == len {
            return Ok(());
        }
        self.change("set length", Op::SetLen { node: self.node, len })
    }

    fn allocate(&self, len: u64) -> Result<()> {
        if self.len()? >= len {
            return Ok(());
        }
        self.change("allocate", Op::SetLen { node: self.node, len })
    }
}
