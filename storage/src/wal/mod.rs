//! The record format of the engine's write-ahead log (WAL).
//!
//! ```text
//! record   := 1 rows | 2 metadata | 3 checkpoint | 4 deletion
//! rows     := 0x01 shard generation definitions floats others           all of one shard
//!   definitions := count [first count x (len labels)]                   numbers first, first+1, …
//!   floats      := count [base numbers timestamps values]
//!     base       := zigzag                                              numbers: zigzag differences, from 0
//!     numbers    := count x zigzag       timestamps := count x zigzag   differences, from base
//!     values     := count x u64 LE                                      raw bits
//!   others      := count x (flags number timestamp [start] value)
//!     flags      := u8, bit 0 histogram, bit 1 start timestamp          timestamps: zigzag, absolute
//! metadata := 0x02 count x (family type:u8 help unit)                   strings: len bytes; type 0xff: removed
//! checkpoint := 0x03 generation
//! deletion := 0x04 number:zigzag bytes                                  bytes: `Deletion::encode`
//! ```
//!
//! Integers are varints unless noted. A series is defined once per *generation* and shard, and rows refer to it by the
//! number from that definition. A later generation redefines the series at its next sample, so old segments can be
//! deleted without a separate series snapshot. A checkpoint makes all records of earlier generations obsolete,
//! including those in its own segment.

mod handle;
mod health;
mod record;

pub use handle::Wal;
pub use health::Health;
pub use record::{
    LISTED, Other, Record, Rows, RowsWriter, encode_checkpoint, encode_deletion, encode_metadata,
    encode_metadata_removal, shard_of,
};
