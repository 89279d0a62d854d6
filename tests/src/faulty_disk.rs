//! Disk faults for child processes, which can be turned on and off while they run. No byte on the disk changes.

use disk::{RealVfs, Vfs};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

/// A preloaded library. It fails `pread64` for files that were last modified before the marker `failing`, and injects
/// each other fault while its marker exists.
const LIBRARY: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset) {
    struct stat marker, file;
    if (!stat(getenv("FAILING_READS"), &marker) && !fstat(fd, &file) && file.st_mtime <= marker.st_mtime) {
        errno = EIO;
        return -1;
    }
    if (!access(getenv("SLOW_READS"), F_OK)) usleep(200000);
    while (!access(getenv("HUNG_READS"), F_OK)) usleep(50000);
    if (!access(getenv("FLAKY_READS"), F_OK) && random() % 10 == 0) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_pread64, fd, buffer, count, offset);
}

static int is_log(int fd) {
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/wal/");
}

static int hold(long call, int fd) {
    while (!access(getenv("STALLED_LOG"), F_OK) && is_log(fd)) usleep(50000);
    while (!access(getenv("HUNG_SYNCS"), F_OK)) usleep(50000);
    return syscall(call, fd);
}

int fsync(int fd) { return hold(SYS_fsync, fd); }
int fdatasync(int fd) { return hold(SYS_fdatasync, fd); }
"#;

/// The markers, each with the variable that names it.
const MARKERS: [(&str, &str); 6] = [
    ("failing", "FAILING_READS"),
    ("slow", "SLOW_READS"),
    ("stuck", "HUNG_READS"),
    ("flaky", "FLAKY_READS"),
    ("hung", "HUNG_SYNCS"),
    ("stalled", "STALLED_LOG"),
];

/// A switch for the disk faults of one or more processes.
pub struct FaultyDisk {
    library: PathBuf,
}

impl FaultyDisk {
    /// Builds the library in `dir`, with the C compiler that also links Rust programs. The disk works at first.
    pub fn in_folder(dir: &Path) -> FaultyDisk {
        let source = dir.join("faulty_disk.c");
        let library = source.with_extension("so");
        fs::write(&source, LIBRARY).expect("the source can be written");
        let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
        assert!(built.expect("cc runs").success());
        FaultyDisk { library }
    }

    /// Returns the path of the library.
    pub fn library(&self) -> &Path {
        &self.library
    }

    /// Returns the environment variables that subject a process to the faults.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let text = |path: &Path| path.to_str().expect("a path of text").to_owned();
        let markers = MARKERS.map(|(marker, name)| (name, text(&self.library.with_extension(marker))));
        markers.into_iter().chain([("LD_PRELOAD", text(&self.library))]).collect()
    }

    fn mark(&self, marker: &str) -> File {
        let path = self.library.with_extension(marker);
        File::options().create(true).append(true).open(path).expect("the marker can be written")
    }

    /// Fails the reads of all files that were last modified in the second of the Unix time `time`, or earlier.
    pub fn fail_until(&self, time: Duration) {
        self.mark("failing").set_modified(UNIX_EPOCH + time).expect("the marker can be changed");
    }

    /// Makes every read take 200 ms.
    pub fn slow_reads(&self) {
        self.mark("slow");
    }

    pub fn hang_reads(&self) {
        self.mark("stuck");
    }

    /// Makes one read in ten fail.
    pub fn fail_some_reads(&self) {
        self.mark("flaky");
    }

    pub fn hang_syncs(&self) {
        self.mark("hung");
    }

    /// Holds the syncs of the write-ahead log. Those of other files complete.
    pub fn stall_log(&self) {
        self.mark("stalled");
    }

    /// Ends all faults.
    pub fn end(&self) {
        for (marker, _) in MARKERS {
            disk::if_exists(RealVfs.remove(&self.library.with_extension(marker)))
                .expect("the marker can be removed");
        }
    }
}
