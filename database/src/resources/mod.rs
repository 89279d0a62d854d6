//! The handles, limits and counters that all components share.

mod environment;
pub(crate) mod gate;
mod metrics;
mod prefetch;
pub mod query_log;
mod rejections;
mod scope;
mod shared;
pub(crate) mod slices;
mod supervisor;

pub use environment::{Environment, block_if, random};
pub use gate::Gate;
pub(crate) use prefetch::Fetched;
pub use prefetch::Prefetch;
pub use scope::{Deadline, Purpose, Scope};
pub use shared::{Resources, Settings, retry_delay};
pub use supervisor::Supervisor;
