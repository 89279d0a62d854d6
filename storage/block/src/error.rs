//! Storage engine errors, grouped by how a caller can react.

use crate::cold::{Fault, Object};
use std::path::PathBuf;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Data on disk failed its checksum or is malformed, and is not returned. The file must be repaired from a replica
    /// or quarantined.
    #[error("corrupt {} at byte {offset}: {what}", path.display())]
    Corrupt {
        path: PathBuf,
        /// Byte offset of the corruption in the file.
        offset: u64,
        /// Description of the defect.
        what: String,
    },
    /// The values of a stub cannot be read. No local file is damaged.
    #[error("cannot read the cold object {object}: {fault}")]
    Cold { object: Object, fault: Fault },
    /// The data directory cannot be used safely.
    #[error("data directory {}: {why}", dir.display())]
    Refused {
        dir: PathBuf,
        /// The reason and how to fix it.
        why: String,
    },
    /// A file system or WAL operation failed.
    #[error(transparent)]
    Disk(#[from] disk::Error),
    /// A limit was exceeded.
    #[error("{what}: {got} is over the limit of {max} ({})", model::error::limit_advice(key))]
    Limit {
        /// Human-readable name of the limited quantity.
        what: &'static str,
        /// The configuration key that sets the limit, or [`model::error::FIXED`].
        key: &'static str,
        max: u64,
        /// The value that exceeded the limit.
        got: u64,
    },
}

impl From<Error> for model::Error {
    fn from(error: Error) -> model::Error {
        match error {
            Error::Corrupt { path, offset, what } => model::Error::Corrupt { path, offset, what },
            ref cold @ Error::Cold { object, ref fault } => model::Error::Cold {
                shard: (!matches!(fault, Fault::Unavailable(_))).then_some(object.shard),
                range: model::TimeRange::ALL,
                what: cold.to_string(),
            },
            refused @ Error::Refused { .. } => model::Error::ReadOnly { reason: refused.to_string() },
            Error::Limit { what, key, max, got } => model::Error::Limit { what, key, max, got },
            Error::Disk(disk::Error::Io { op, path, source }) => {
                model::Error::Io { op, path, message: source.to_string() }
            }
            Error::Disk(disk::Error::Corrupt { path, offset, what }) => {
                model::Error::Corrupt { path, offset, what }
            }
            Error::Disk(other) => model::Error::ReadOnly { reason: other.to_string() },
        }
    }
}
