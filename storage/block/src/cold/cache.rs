//! A bounded cache of the pages of objects, in one file.
//!
//! The file is a ring of pages, and its index is only in memory. It is never synced, and no error of it reaches a query.
//! Callers verify each page, so a slot that is being overwritten is just a miss.

use super::Object;
use crate::Result;
use crate::format::PAGE;
use disk::{File, OpenMode, Vfs, if_exists};
use foldhash::HashMap;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub struct CacheOptions {
    pub path: PathBuf,
    /// Maximum size of the file.
    pub bytes_max: u64,
    /// Free disk space below which the file does not grow.
    pub free_min: u64,
}

/// The [`Object::key`] and the offset of a page.
type Key = (u128, usize);

#[derive(Default)]
pub(super) struct Cache(Mutex<State>);

#[derive(Default)]
struct State {
    options: CacheOptions,
    file: Option<Arc<dyn File>>,
    /// The page that was last written to each slot.
    pages: Vec<Key>,
    slots: HashMap<Key, usize>,
    /// The slot that is overwritten next.
    oldest: usize,
}

impl State {
    fn folder(&self) -> &Path {
        self.options.path.parent().unwrap_or(Path::new(""))
    }

    /// Assigns a slot to a page, or returns `None` if the cache has no room at all.
    fn assign(&mut self, key: Key, may_grow: bool) -> Option<usize> {
        let slot = if may_grow && ((self.pages.len() + 1) * PAGE) as u64 <= self.options.bytes_max {
            self.pages.push(key);
            self.pages.len() - 1
        } else {
            let slot = self.oldest;
            let evicted = std::mem::replace(self.pages.get_mut(slot)?, key);
            if self.slots.get(&evicted) == Some(&slot) {
                self.slots.remove(&evicted);
            }
            self.oldest = (slot + 1) % self.pages.len();
            slot
        };
        self.slots.insert(key, slot);
        Some(slot)
    }
}

impl Cache {
    /// Applies `options`, and removes the file of an earlier run.
    pub fn configure(&self, vfs: &dyn Vfs, options: CacheOptions) -> Result<()> {
        self.0.lock().options = options;
        self.clear(vfs)
    }

    pub fn clear(&self, vfs: &dyn Vfs) -> Result<()> {
        let mut state = self.0.lock();
        *state = State { options: std::mem::take(&mut state.options), ..State::default() };

        let is_configured = state.options.path != Path::new("");
        if is_configured && if_exists(vfs.remove(&state.options.path))?.is_some() {
            // The file may contain deleted samples, so a crash must not bring it back.
            vfs.sync_dir(state.folder())?;
        }
        Ok(())
    }

    pub fn bytes(&self) -> u64 {
        (self.0.lock().pages.len() * PAGE) as u64
    }

    pub fn has(&self, object: &Object, at: usize) -> bool {
        self.0.lock().slots.contains_key(&(object.key, at))
    }

    /// Returns the `len` bytes of the page at offset `at`, without verification.
    pub fn get(&self, object: &Object, at: usize, len: usize) -> Option<Vec<u8>> {
        let (file, slot) = {
            let state = self.0.lock();
            state.file.clone().zip(state.slots.get(&(object.key, at)).copied())?
        };
        let mut page = vec![0; len];
        file.read_exact_at(&mut page, (slot * PAGE) as u64).ok()?.then_some(page)
    }

    /// Stores the page at offset `at`, if the disk allows it.
    pub fn put(&self, vfs: &dyn Vfs, object: &Object, at: usize, page: &[u8]) {
        let mut state = self.0.lock();
        let may_grow = vfs.space(state.folder()).is_ok_and(|space| space.free > state.options.free_min);
        let Some(slot) = state.assign((object.key, at), may_grow) else { return };
        if state.file.is_none() {
            state.file = vfs.open(&state.options.path, OpenMode::Create).ok().map(Arc::from);
        }

        let Some(file) = state.file.clone() else { return };
        drop(state);
        // After a failure, the slot fails its checksum.
        let _ = file.write_all_at(page, (slot * PAGE) as u64);
    }
}
