//! State files that are stored twice, because neither other files nor peers can tell what they said.
//!
//! ```text
//! <dir>/NAME        written first, and used if it is intact
//! <dir>/NAME.copy   the same bytes
//! ```
//!
//! Invariant: nothing relies on a change until both files have it. So falling back on an older copy is the same as a
//! crash before the change.

use crate::Result;
use crate::directory::{Directory, copy_of, if_room};
use crate::note::{self, Note};
use disk::Vfs;
use std::path::Path;

/// Returns the text of the state file `name`, or else that of its copy. It is missing only if both are.
pub(crate) fn read(vfs: &dyn Vfs, dir: &Path, name: &str) -> Result<Note<String>> {
    let first = note::read(vfs, &dir.join(name));
    if matches!(first, Ok(Note::Valid(_))) {
        return first;
    }
    match (first, note::read(vfs, &dir.join(copy_of(name)))?) {
        (_, copy @ Note::Valid(_)) | (Ok(Note::Missing), copy) => Ok(copy),
        (first, _) => first,
    }
}

impl Directory {
    /// Like [`Directory::read_note`], for a file that has a copy.
    pub fn read_mirrored<T>(&self, name: &str, parse: fn(&str) -> Option<T>) -> Result<Note<T>> {
        Ok(read(&*self.vfs, &self.path, name)?.parse(name, parse))
    }

    /// Like [`Directory::write_note`], and then replaces the copy.
    pub fn write_mirrored(&self, name: &str, body: &str) -> Result<()> {
        let text = note::render(&note::title(name), body);
        self.replace(name, &text)?;
        self.replace(&copy_of(name), &text)
    }

    /// Makes the state file `name` and its copy equal, if one is intact and the disk has room. Returns the name of the
    /// file that was damaged, if any.
    pub fn restore_mirrored(&self, name: &str) -> Result<Option<String>> {
        // An unreadable file may be intact and newer than its copy, so it stays until the next change.
        let Ok(first) = note::read(&*self.vfs, &self.path.join(name)) else {
            return Ok(Some(name.to_owned()));
        };
        let copy = note::read(&*self.vfs, &self.path.join(copy_of(name))).unwrap_or(Note::Corrupt);
        let (stale, text, is_damaged) = match (&first, &copy) {
            _ if first == copy => return Ok(None),
            // A crash or an older release leaves the copy outdated or absent.
            (Note::Valid(text), _) => (copy_of(name), text, copy == Note::Corrupt),
            (_, Note::Valid(text)) => (name.to_owned(), text, true),
            _ => return Ok(None),
        };
        if_room(self.replace(&stale, text))?;
        Ok(is_damaged.then_some(stale))
    }
}
