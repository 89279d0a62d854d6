//! Observes Kubernetes and the database. Uses watch caches normally, and fresh reads before destructive actions.

mod caches;
mod capabilities;
mod changes;
pub mod convert;
mod desired;
mod index;
mod members;
mod mounts;
mod observer;
mod required;
mod token;
mod volumes;

pub use caches::{Caches, Key, Triggers};
pub use capabilities::{Capabilities, has_ipv6};
pub use desired::{earlier_configs, identify};
pub use index::{Object, ShuttingDown};
pub use observer::{Freshness, Observer, ready_ips};
pub use volumes::ParsedVolume;
