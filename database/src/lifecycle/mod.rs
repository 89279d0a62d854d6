//! The ageing of stored data: flushes, compaction, horizons and expiry.

mod chores;
mod horizon;
mod purge;
mod retention;
pub(crate) mod rules;
mod shortened;
mod tiers;
mod workers;

pub use chores::Chore;
pub use retention::Retention;
pub use workers::Workers;
pub(crate) use workers::flush_for_stop;
