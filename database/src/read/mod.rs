//! The read path.
//!
//! ```text
//! Queries::track   query log, and the end of all work of a request
//! Queries::run     query gate ─► ReadPlan ─► blocking thread ─► Reader ─► the plan's source
//! ```

pub(crate) mod cardinality;
mod export;
pub(crate) mod groups;
mod plan;
mod queries;
mod reader;
mod result_cache;
mod rollups;
mod scan;
pub(crate) mod survey;

pub use export::Export;
pub(crate) use plan::ReadPlan;
pub use plan::fragment_runner;
pub use queries::Queries;
pub use reader::{Reader, retry_after_damage};
pub use result_cache::CACHED_SAMPLES_MIN;
pub(crate) use rollups::require_complete;
pub use scan::{Scan, Summaries};
