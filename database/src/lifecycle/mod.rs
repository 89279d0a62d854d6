//! The ageing of stored data: flushes, compaction, horizons, rollups and expiry.

mod chores;
pub(crate) mod expiry;
mod horizon;
mod metadata;
mod purge;
mod retention;
mod rollup;
mod shortened;
mod steps;
mod workers;

pub use chores::Chore;
pub use retention::Retention;
pub use workers::Workers;
pub(crate) use workers::flush_for_stop;
