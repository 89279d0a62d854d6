//! Imports the files of Prometheus, Thanos and Mimir, and never writes to them.
//!
//! ```text
//! Store ─► Survey ─┬─► Group of blocks ─► Cursor ─┬─► Batch ─► Copier
//!                  └─► Log ─► Sorter ─────────────┘
//! ```
//!
//! A block can span a month, and stores one series after the other. It is therefore copied in that order instead of by time.

mod advice;
pub mod block;
mod group;
mod input;
mod job;
mod log;
mod meta;
mod omissions;
pub mod record;
mod replicas;
pub mod segment;
mod selection;
mod sorter;
pub mod store;
mod survey;
mod wal;

pub(super) use job::import;

/// Maximum number of labels of a series.
const LABELS_MAX: u64 = 4096;

fn period(range: &std::ops::Range<i64>) -> String {
    let limit = super::TIME_MS_MAX;
    [range.start, range.end].map(|time| common::time::print_rfc3339(time.clamp(-limit, limit))).join(" to ")
}
