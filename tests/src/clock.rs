//! A fake wall clock for child processes, based on Debian's libfaketime. It can be changed while a process runs.
//!
//! The monotonic clock is unaffected, as it is when an administrator sets the system time.

use disk::{RealVfs, Vfs};
use std::fs;
use std::path::{Path, PathBuf};

/// A fake wall clock that one or more processes read from a file.
#[derive(Clone, Debug)]
pub struct Clock {
    file: PathBuf,
}

impl Clock {
    /// Creates a clock that shows the real time and keeps its file in `dir`.
    pub fn in_folder(dir: &Path) -> Clock {
        fs::create_dir_all(dir).expect("a folder can be made");
        let clock = Clock { file: dir.join("clock") };
        clock.set_days(0);
        clock
    }

    /// Sets the offset from the real time, in days.
    pub fn set_days(&self, days: i64) {
        let new = self.file.with_extension("new");
        fs::write(&new, format!("{days:+}d\n")).expect("the clock can be written");
        // Replace the file atomically, because the process may read it at any time.
        RealVfs.rename(&new, &self.file).expect("the clock can be replaced");
    }

    /// Returns the environment variables that make a process use this clock.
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

/// Finds libfaketime relative to the `faketime` program in `PATH`.
fn library() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let programs = std::env::split_paths(&path).filter(|dir| dir.join("faketime").is_file());
    let libraries = programs.flat_map(|dir| fs::read_dir(dir.join("../lib")).into_iter().flatten().flatten());
    let mut libraries = libraries.map(|dir| dir.path().join("faketime/libfaketimeMT.so.1"));
    libraries
        .find(|library| library.is_file())
        .expect("libfaketime: use `cargo xtask test --rest`, or install faketime")
}
