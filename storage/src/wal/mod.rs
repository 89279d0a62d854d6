//! The record format of the engine's write-ahead log (WAL).
//!
//! `docs/format/wal.md` describes the bytes.
//!
//! A series is defined once per *generation* and shard, and rows refer to it by the
//! number from that definition. A later generation redefines the series at its next sample, so old segments can be
//! deleted without a separate series snapshot. A checkpoint makes all records of earlier generations obsolete,
//! including those in its own segment.

mod definitions;
mod floats;
mod handle;
mod health;
mod record;

pub use definitions::Definitions;
pub use handle::Wal;
pub use health::Health;
pub use record::{
    LISTED, Other, Record, Rows, RowsWriter, encode_checkpoint, encode_deletion, encode_metadata,
    encode_metadata_removal, shard_of,
};
