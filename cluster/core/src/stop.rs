//! Fatal errors that stop a node or prevent its start. Each has a message for users and a category for supervisors.

use crate::placement::NodeId;
use std::{fmt, io};

/// The category of a fatal error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Reason {
    /// Any other cause, such as an address in use, invalid settings or a bug. The data directory may be fine.
    Other = 0,
    /// The data directory is partly missing, or is empty although the cluster has a node at this address.
    Wiped = 1,
    /// The data directory belongs to another node or cluster.
    Foreign = 2,
    /// The data directory is an outdated copy of this node's.
    Stale = 3,
    /// Another process is running on a copy of the data directory.
    Copied = 4,
    /// The node was permanently removed from its cluster.
    Removed = 5,
    /// The join token does not match the cluster's.
    Token = 6,
    /// The disk fails reads or writes, or returns corrupt data. A full disk does not count.
    Disk = 7,
}

impl Reason {
    /// All reasons, indexed by their discriminant.
    pub const ALL: [Reason; 8] = [
        Reason::Other,
        Reason::Wiped,
        Reason::Foreign,
        Reason::Stale,
        Reason::Copied,
        Reason::Removed,
        Reason::Token,
        Reason::Disk,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Reason::Other => "other",
            Reason::Wiped => "wiped",
            Reason::Foreign => "foreign",
            Reason::Stale => "stale",
            Reason::Copied => "copied",
            Reason::Removed => "removed",
            Reason::Token => "token",
            Reason::Disk => "disk",
        }
    }

    /// Classifies an error from the `disk` crate.
    pub fn of_disk(error: &disk::Error) -> Reason {
        match error {
            disk::Error::Io { source, .. } => Reason::of_io(source),
            disk::Error::Failed { full: false, .. } | disk::Error::Corrupt { .. } => Reason::Disk,
            disk::Error::Failed { .. } | disk::Error::Limit { .. } | disk::Error::Version { .. } => {
                Reason::Other
            }
        }
    }

    /// Classifies an OS error. Missing permissions, a wrong path and a full disk are not disk failures.
    pub fn of_io(error: &io::Error) -> Reason {
        // Linux, on all supported architectures: EIO, ENXIO, ENODEV, EROFS, EUCLEAN, EREMOTEIO, ENOMEDIUM.
        const BROKEN: [i32; 7] = [5, 6, 19, 30, 117, 121, 123];
        let is_broken = error.raw_os_error().is_some_and(|code| BROKEN.contains(&code));
        match is_broken || error.kind() == io::ErrorKind::ReadOnlyFilesystem {
            true => Reason::Disk,
            false => Reason::Other,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A fatal error of a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct Stop {
    pub reason: Reason,
    /// Message for the user, with the cause and the remedy.
    pub why: String,
}

impl Stop {
    pub fn new(reason: Reason, why: impl Into<String>) -> Stop {
        Stop { reason, why: why.into() }
    }

    /// Creates an error without a specific category.
    pub fn other(why: impl Into<String>) -> Stop {
        Stop::new(Reason::Other, why)
    }
}

/// Returns the message for a process that claims the identity of `node`, which runs at `address`.
pub fn copied(node: NodeId, address: &str) -> String {
    format!(
        "node {node} is running at {address}, and two processes must not use copies of one data directory. To start the \
         copies as a separate cluster, give each of them `--fork NAME` with a new name, and all but one `--join` with the \
         address of that one. To move the node, stop the original first"
    )
}

impl From<disk::Error> for Stop {
    fn from(error: disk::Error) -> Stop {
        Stop::new(Reason::of_disk(&error), error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Error, ErrorKind};

    #[test]
    fn a_disk_that_is_only_full_or_may_not_be_used_has_not_failed() {
        let io = |kind| disk::Error::Io { op: "write", path: "/data".into(), source: Error::from(kind) };
        for kind in [ErrorKind::StorageFull, ErrorKind::PermissionDenied, ErrorKind::NotFound] {
            assert_eq!(Reason::of_disk(&io(kind)), Reason::Other);
        }
        assert_eq!(Reason::of_disk(&io(ErrorKind::ReadOnlyFilesystem)), Reason::Disk);
        // EIO.
        let source = Error::from_raw_os_error(5);
        let broken = disk::Error::Io { op: "fsync", path: "/data".into(), source };
        assert_eq!(Stop::from(broken).reason, Reason::Disk);
        let log = |full| disk::Error::Failed { path: "/data".into(), reason: "first".into(), full };
        assert_eq!([log(true), log(false)].map(|e| Reason::of_disk(&e)), [Reason::Other, Reason::Disk]);
    }

    #[test]
    fn numbers_are_places() {
        for (number, reason) in Reason::ALL.into_iter().enumerate() {
            assert_eq!(reason as usize, number);
        }
    }
}
