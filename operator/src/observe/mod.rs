//! Observes Kubernetes and the database. Uses watch caches normally, and fresh reads before destructive actions.

mod caches;
mod changes;
mod index;
mod look;
mod mounts;
pub mod seen;
mod sight;
mod volumes;
mod wanted;

pub use caches::{Caches, Key, Triggers};
pub use index::Ended;
pub use look::{Eyes, Look, ready_ips};
pub use sight::Sight;
