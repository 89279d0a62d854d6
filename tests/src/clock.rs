//! A clock of its own for a process: Debian's libfaketime shows it any time, and lets that be set while it runs.
//!
//! The monotonic clock stays the machine's, as it does when an administrator sets the time.

use disk::{RealVfs, Vfs};
use std::fs;
use std::path::{Path, PathBuf};

/// The clock of one process, or of several.
#[derive(Clone, Debug)]
pub struct Clock {
    file: PathBuf,
}

impl Clock {
    /// A clock that is right, kept in `dir`.
    pub fn in_folder(dir: &Path) -> Clock {
        fs::create_dir_all(dir).expect("a folder can be made");
        let clock = Clock { file: dir.join("clock") };
        clock.set_days(0);
        clock
    }

    /// From now on it is so many days ahead of the machine's.
    pub fn set_days(&self, days: i64) {
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{days:+}d\n")).expect("the clock can be written");
        // The process may read it at any moment.
        RealVfs.rename(&new, &self.file).expect("the clock can be replaced");
    }

    /// What a process needs in its environment to go by it.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let text = |path: &Path| path.to_str().expect("a path of text").to_owned();
        vec![
            ("LD_PRELOAD", text(&library())),
            ("FAKETIME_TIMESTAMP_FILE", text(&self.file)),
            ("FAKETIME_NO_CACHE", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }
}

/// Beside the program `faketime`, wherever that was installed or unpacked.
fn library() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let programs = std::env::split_paths(&path).filter(|dir| dir.join("faketime").is_file());
    let libraries = programs.flat_map(|dir| fs::read_dir(dir.join("../lib")).into_iter().flatten().flatten());
    let mut libraries = libraries.map(|dir| dir.path().join("faketime/libfaketimeMT.so.1"));
    libraries
        .find(|library| library.is_file())
        .expect("libfaketime: use `cargo xtask test`, or install faketime")
}
