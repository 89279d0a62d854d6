//! Read errors for child processes, which can be turned on and off while they run. No byte on the disk changes.

use disk::{RealVfs, Vfs};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

/// A preloaded library that fails `pread64` for files that were last modified before the marker file.
const LIBRARY: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset) {
    struct stat marker, file;
    if (!stat(getenv("FAILING_READS"), &marker) && !fstat(fd, &file) && file.st_mtime <= marker.st_mtime) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_pread64, fd, buffer, count, offset);
}
"#;

/// A switch for the read errors of one or more processes.
pub struct FailingReads {
    library: PathBuf,
    marker: PathBuf,
}

impl FailingReads {
    /// Builds the library in `dir`, with the C compiler that also links Rust programs. Reads work at first.
    pub fn in_folder(dir: &Path) -> FailingReads {
        let source = dir.join("failing_reads.c");
        let library = source.with_extension("so");
        fs::write(&source, LIBRARY).expect("the source can be written");
        let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
        assert!(built.expect("cc runs").success());
        FailingReads { library, marker: source.with_extension("marker") }
    }

    /// Returns the environment variables that subject a process to the errors.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let text = |path: &Path| path.to_str().expect("a path of text").to_owned();
        vec![("LD_PRELOAD", text(&self.library)), ("FAILING_READS", text(&self.marker))]
    }

    /// Fails the reads of all files that were last modified in the second of the Unix time `time`, or earlier.
    pub fn fail_until(&self, time: Duration) {
        let marker = File::options().create(true).append(true).open(&self.marker);
        marker.and_then(|file| file.set_modified(UNIX_EPOCH + time)).expect("the marker can be written");
    }

    pub fn end(&self) {
        RealVfs.remove(&self.marker).expect("the marker can be removed");
    }
}
