//! Errors of file operations.

use std::io;
use std::path::PathBuf;

/// A failed file operation, or invalid file contents.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system returned an error.
    #[error("{op} {}: {source}", path.display())]
    Io {
        op: &'static str,
        /// The file or directory.
        path: PathBuf,
        source: io::Error,
    },
    /// Data failed its checksum or is malformed.
    #[error("corrupt {} at byte {offset}: {what}", path.display())]
    Corrupt {
        path: PathBuf,
        /// Byte offset in the file.
        offset: u64,
        /// Description of the expected and the actual data.
        what: String,
    },
    /// The log accepts no more writes, because an earlier write or fsync failed or the log is closed.
    #[error("{} no longer accepts writes ({reason})", path.display())]
    Failed {
        /// The log's directory.
        path: PathBuf,
        /// The message of the first failure.
        reason: String,
        /// Whether the first failure satisfied [`Error::is_full`].
        full: bool,
    },
    /// A record is too long.
    #[error("{name} would be {got} bytes, over the limit of {max}; write less at once")]
    Limit {
        name: &'static str,
        /// The limit, in bytes.
        max: u64,
        /// The requested size, in bytes.
        got: u64,
    },
    /// The file is intact, but this program does not support its format version.
    #[error("{} has format version {found} but this program reads up to {known}; use a newer release", path.display())]
    Version {
        path: PathBuf,
        found: u32,
        /// The highest supported version.
        known: u32,
    },
}

impl Error {
    /// Returns whether disk space, quota or file descriptors ran out. The condition is temporary and damages no data.
    pub fn is_full(&self) -> bool {
        match self {
            Error::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
                    || self.is_out_of_files()
            }
            Error::Failed { full, .. } => *full,
            _ => false,
        }
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self, Error::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Returns whether an operation on a file has met a directory.
    pub fn is_directory(&self) -> bool {
        matches!(self, Error::Io { source, .. } if source.kind() == io::ErrorKind::IsADirectory)
    }

    /// Returns whether too many files are open. The condition is temporary and does not indicate damage to the file.
    pub fn is_out_of_files(&self) -> bool {
        matches!(self, Error::Io { source, .. } if matches!(source.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)))
    }

    /// Returns whether the device or its file system failed, as opposed to a lack of file descriptors, memory or
    /// permissions. Neither says anything about the contents of the file.
    pub fn is_device_error(&self) -> bool {
        let of_process = [libc::EMFILE, libc::ENFILE, libc::ENOMEM, libc::EAGAIN, libc::EACCES, libc::EPERM];
        match self {
            Error::Io { source, .. } => !source.raw_os_error().is_some_and(|code| of_process.contains(&code)),
            _ => false,
        }
    }
}
