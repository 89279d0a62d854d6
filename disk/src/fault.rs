//! A file system wrapper that injects faults according to rules.
//!
//! ```
//! # use disk::{CrashVfs, FaultVfs, OpenMode, Vfs, fault::{Fault, Operation, Rule}};
//! # use std::path::Path;
//! let vfs = FaultVfs::new(CrashVfs::new());
//! vfs.add(Rule::new(Operation::Sync, Fault::Eio).path("wal").nth(2));
//! let file = vfs.open(Path::new("/wal"), OpenMode::Create)?;
//! file.sync_data()?;
//! assert!(file.sync_data().is_err());
//! assert_eq!((vfs.injected(), vfs.calls(Operation::Sync, "wal")), (1, 2));
//! # Ok::<(), disk::Error>(())
//! ```
//!
//! An fsync that fails by injection is not forwarded to the inner file system. [`FaultVfs::dropping`] also simulates
//! Linux's behavior on a [`CrashVfs`]: the unsynced writes are lost, although the next fsync succeeds.

use crate::Error;
use crate::crash::{CrashVfs, Dropped};
use crate::rng::Rng;
use crate::vfs::{Entry, File, OpenMode, Result, Space, Vfs};
use foldhash::HashMap;
use parking_lot::Mutex;
use std::ffi::{OsStr, OsString};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The kind of operation that a rule applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// `open` of an existing file.
    Open,
    /// `open` with [`OpenMode::Create`], and `link`.
    Create,
    Read,
    Write,
    Sync,
    SetLen,
    Allocate,
    /// `rename`. Rules match the old path.
    Rename,
    /// `remove` and `remove_dir`.
    Remove,
    /// `create_dir_all`.
    CreateFolder,
    List,
    /// `sync_dir`.
    SyncFolder,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A device error. The operation has no effect.
    Eio,
    /// The disk is full. The operation has no effect.
    Enospc,
    /// Too many open files. The operation has no effect.
    Emfile,
    /// Permission is denied. The operation has no effect.
    Eacces,
    /// A read succeeds but is short. A write stores half of its bytes and then fails because the disk is full.
    Short,
    /// One bit of the data read or written is flipped, and no error is returned.
    Flip,
}

/// A fault and the conditions under which it is injected.
#[derive(Clone, Debug)]
pub struct Rule {
    operation: Operation,
    fault: Fault,
    path: String,
    nth: Option<u64>,
    percent: u64,
    bytes: Range<u64>,
    seen: u64,
}

impl Rule {
    /// Creates a rule that matches every call of `operation`. The other methods narrow it.
    pub fn new(operation: Operation, fault: Fault) -> Rule {
        Rule { operation, fault, path: String::new(), nth: None, percent: 100, bytes: 0..u64::MAX, seen: 0 }
    }

    /// Restricts the rule to paths that contain `part`.
    pub fn path(self, part: &str) -> Rule {
        Rule { path: part.to_owned(), ..self }
    }

    /// Restricts the rule to the n-th matching operation after it is added, counting from 1.
    pub fn nth(self, n: u64) -> Rule {
        Rule { nth: Some(n), ..self }
    }

    /// Restricts the rule to reads and writes that overlap this byte range, to simulate a bad sector.
    pub fn bytes(self, bytes: Range<u64>) -> Rule {
        Rule { bytes, ..self }
    }

    /// Injects the fault with this probability. [`FaultVfs::seeded`] sets the random seed.
    pub fn percent(self, percent: u64) -> Rule {
        Rule { percent, ..self }
    }
}

/// Callback that receives the file's path after an injected fsync failure.
pub type AfterFailedSync = dyn Fn(&Path) + Send + Sync;

/// Callback that runs before an operation. It may block, and may add rules.
pub type Observer = dyn Fn(Operation, &Path) + Send + Sync;

/// Wraps a file system and injects faults into it. Clones share the rules.
#[derive(Clone)]
pub struct FaultVfs<V> {
    inner: V,
    plan: Arc<Plan>,
}

struct Plan {
    state: Mutex<State>,
    after_failed_sync: Box<AfterFailedSync>,
    observer: Mutex<Option<Arc<Observer>>>,
}

struct State {
    rules: Vec<Rule>,
    /// Call counts by path and operation. The keys are strings because comparing `Path`s by component took a fifth of a
    /// simulation's run time.
    calls: HashMap<OsString, Vec<(Operation, u64)>>,
    injected: u64,
    bytes_read: u64,
    space: Option<Arc<dyn Fn() -> Space + Send + Sync>>,
    rng: Rng,
}

impl<V: Vfs> FaultVfs<V> {
    /// Wraps `inner`, initially without rules.
    pub fn new(inner: V) -> FaultVfs<V> {
        FaultVfs::with(inner, 0, Box::new(|_| ()))
    }

    /// Like `new`, with a seed for probabilistic rules and for choosing the bits to flip.
    pub fn seeded(inner: V, seed: u64) -> FaultVfs<V> {
        FaultVfs::with(inner, seed, Box::new(|_| ()))
    }

    /// Like `seeded`, with a function that is called with the path after each injected failure of a sync.
    pub fn with(inner: V, seed: u64, after_failed_sync: Box<AfterFailedSync>) -> FaultVfs<V> {
        let state = State {
            rules: Vec::new(),
            calls: HashMap::default(),
            injected: 0,
            bytes_read: 0,
            space: None,
            rng: Rng(seed),
        };
        let plan = Plan { state: Mutex::new(state), after_failed_sync, observer: Mutex::new(None) };
        FaultVfs { inner, plan: Arc::new(plan) }
    }

    /// Sets or removes the callback that runs before every operation.
    pub fn observe(&self, observer: Option<Arc<Observer>>) {
        *self.plan.observer.lock() = observer;
    }

    /// Adds a rule. If several rules match, the oldest applies.
    pub fn add(&self, rule: Rule) {
        self.plan.state.lock().rules.push(rule);
    }

    /// Removes all rules.
    pub fn clear(&self) {
        self.plan.state.lock().rules.clear();
    }

    /// Makes the file system report the result of `space`. That fails no write.
    pub fn report_space(&self, space: impl Fn() -> Space + Send + Sync + 'static) {
        self.plan.state.lock().space = Some(Arc::new(space));
    }

    /// Returns the number of faults injected so far.
    pub fn injected(&self) -> u64 {
        self.plan.state.lock().injected
    }

    /// Returns the total number of bytes requested by reads.
    pub fn bytes_read(&self) -> u64 {
        self.plan.state.lock().bytes_read
    }

    /// Returns the number of calls of `operation`, including failed calls, on paths that contain `part`.
    pub fn calls(&self, operation: Operation, part: &str) -> u64 {
        let state = self.plan.state.lock();
        let paths = state.calls.iter().filter(|(path, _)| path.to_string_lossy().contains(part));
        paths.flat_map(|(_, calls)| calls).filter(|(op, _)| *op == operation).map(|(_, n)| n).sum()
    }

    pub fn inner(&self) -> &V {
        &self.inner
    }
}

impl FaultVfs<CrashVfs> {
    /// Like `new`, but a failed fsync discards the file's unsynced writes, as on Linux.
    pub fn dropping(inner: CrashVfs, dropped: Dropped) -> FaultVfs<CrashVfs> {
        let below = inner.clone();
        let drop_pages = move |path: &Path| {
            // The file may have been removed, in which case there is nothing to discard.
            let _ = below.drop_unsynced(path, dropped);
        };
        FaultVfs::with(inner, 0, Box::new(drop_pages))
    }
}

impl Plan {
    /// Counts a call and returns the fault to inject, if any, with a random number that selects the bit to flip.
    fn fault(&self, operation: Operation, path: &Path) -> Option<(Fault, u64)> {
        self.fault_at(operation, path, 0..u64::MAX)
    }

    /// Like `fault`, for an operation on a byte range of the file.
    fn fault_at(&self, operation: Operation, path: &Path, bytes: Range<u64>) -> Option<(Fault, u64)> {
        let observer = self.observer.lock().clone();
        if let Some(observer) = observer {
            observer(operation, path);
        }

        let mut state = self.state.lock();
        let State { rules, calls, injected, bytes_read, rng, .. } = &mut *state;
        if operation == Operation::Read {
            *bytes_read += bytes.end - bytes.start;
        }
        count(calls, operation, path.as_os_str());
        let mut found = None;
        for rule in rules {
            let touched = bytes.start < rule.bytes.end && rule.bytes.start < bytes.end;
            if rule.operation != operation || !touched || !path.to_string_lossy().contains(&rule.path) {
                continue;
            }
            rule.seen += 1;
            let due = rule.nth.is_none_or(|nth| nth == rule.seen);
            if found.is_none() && due && (rule.percent >= 100 || rng.percent(rule.percent)) {
                found = Some((rule.fault, rng.next_u64()));
            }
        }
        *injected += u64::from(found.is_some());
        found
    }

    /// Returns the injected error, if any, for an operation that cannot partially succeed.
    fn check(&self, operation: Operation, op: &'static str, path: &Path) -> Result<()> {
        match self.fault(operation, path) {
            None => Ok(()),
            Some((fault, _)) => error(fault, op, path),
        }
    }
}

fn count(calls: &mut HashMap<OsString, Vec<(Operation, u64)>>, operation: Operation, path: &OsStr) {
    let of_path = match calls.get_mut(path) {
        Some(known) => known,
        None => calls.entry(path.to_owned()).or_default(),
    };
    match of_path.iter_mut().find(|(op, _)| *op == operation) {
        Some((_, n)) => *n += 1,
        None => of_path.push((operation, 1)),
    }
}

/// Returns the error with which the operating system reports `fault`.
pub(crate) fn error<T>(fault: Fault, op: &'static str, path: &Path) -> Result<T> {
    let code = match fault {
        Fault::Enospc | Fault::Short => libc::ENOSPC,
        Fault::Emfile => libc::EMFILE,
        Fault::Eacces => libc::EACCES,
        Fault::Eio | Fault::Flip => libc::EIO,
    };
    Err(Error::Io { op, path: path.to_owned(), source: io::Error::from_raw_os_error(code) })
}

fn flip(bytes: &mut [u8], random: u64) {
    if !bytes.is_empty() {
        let bit = random % (bytes.len() as u64 * 8);
        bytes[(bit / 8) as usize] ^= 1 << (bit % 8);
    }
}

impl<V: Vfs> Vfs for FaultVfs<V> {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        match mode {
            OpenMode::Create => self.plan.check(Operation::Create, "create", path)?,
            _ => self.plan.check(Operation::Open, "open", path)?,
        }
        let inner = self.inner.open(path, mode)?;
        Ok(Box::new(FaultFile { inner, plan: self.plan.clone(), path: path.to_owned() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.plan.check(Operation::Rename, "rename", from)?;
        self.inner.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> Result<()> {
        self.plan.check(Operation::Create, "link", to)?;
        self.inner.link(from, to)
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.plan.check(Operation::Remove, "remove", path)?;
        self.inner.remove(path)
    }

    fn remove_dir(&self, path: &Path) -> Result<()> {
        self.plan.check(Operation::Remove, "remove folder", path)?;
        self.inner.remove_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.plan.check(Operation::CreateFolder, "create folder", path)?;
        self.inner.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> Result<Vec<Entry>> {
        self.plan.check(Operation::List, "list", path)?;
        self.inner.list(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.plan.check(Operation::SyncFolder, "sync folder", path)?;
        self.inner.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        self.inner.exists(path)
    }

    fn space(&self, path: &Path) -> Result<Space> {
        let space = self.plan.state.lock().space.clone();
        space.map_or_else(|| self.inner.space(path), |space| Ok(space()))
    }

    fn lock(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        self.inner.lock(path)
    }

    fn lock_shared(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        self.inner.lock_shared(path)
    }

    fn unique(&self) -> u64 {
        self.inner.unique()
    }
}

struct FaultFile {
    inner: Box<dyn File>,
    plan: Arc<Plan>,
    path: PathBuf,
}

impl File for FaultFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let bytes = offset..offset.saturating_add(buf.len() as u64);
        match self.plan.fault_at(Operation::Read, &self.path, bytes) {
            None => self.inner.read_at(buf, offset),
            Some((Fault::Short, _)) => {
                let part = buf.len().div_ceil(2);
                self.inner.read_at(&mut buf[..part], offset)
            }
            Some((Fault::Flip, random)) => {
                let n = self.inner.read_at(buf, offset)?;
                flip(&mut buf[..n], random);
                Ok(n)
            }
            Some((fault, _)) => error(fault, "read", &self.path),
        }
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        let touched = offset..offset.saturating_add(bytes.len() as u64);
        match self.plan.fault_at(Operation::Write, &self.path, touched) {
            None => self.inner.write_all_at(bytes, offset),
            Some((Fault::Short, _)) => {
                self.inner.write_all_at(&bytes[..bytes.len() / 2], offset)?;
                error(Fault::Short, "write", &self.path)
            }
            Some((Fault::Flip, random)) => {
                let mut bytes = bytes.to_vec();
                flip(&mut bytes, random);
                self.inner.write_all_at(&bytes, offset)
            }
            Some((fault, _)) => error(fault, "write", &self.path),
        }
    }

    fn sync_data(&self) -> Result<()> {
        self.plan.check(Operation::Sync, "sync", &self.path).inspect_err(|_| {
            (self.plan.after_failed_sync)(&self.path);
        })?;
        self.inner.sync_data()
    }

    fn len(&self) -> Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.plan.check(Operation::SetLen, "set length", &self.path)?;
        self.inner.set_len(len)
    }

    fn allocate(&self, len: u64) -> Result<()> {
        self.plan.check(Operation::Allocate, "allocate", &self.path)?;
        self.inner.allocate(len)
    }
}
