//! Namespaces: their identity, their parsed settings, and this node's state for each.

mod arrivals;
mod catalog;
pub(crate) mod config;
pub(crate) mod description;
mod engine;
mod late;
mod lifetimes;
pub(crate) mod limits;
pub(crate) mod reads;
pub(crate) mod retention;
mod rhythm;
pub(crate) mod rollups;
pub(crate) mod selector;
mod snapshot;
mod tenant;
pub(crate) mod tiers;

pub use arrivals::Arrivals;
pub(crate) use arrivals::{Ages, Scrapers};
pub use catalog::{Catalog, Tenancy};
pub(crate) use catalog::{TENANCY, check_single};
pub(crate) use config::Config;
pub use config::{NAMES, SETTINGS, get};
pub use description::{DESCRIPTION, Description};
pub use engine::{configure_engine, is_replicated, past_deletions, storage_settings};
pub use lifetimes::Lifetimes;
pub use model::namespace::DEFAULT;
pub(crate) use rhythm::Rhythm;
pub use rhythm::Sending;
pub use snapshot::NamespaceId;
pub(crate) use snapshot::{Namespace, Snapshot};
pub(crate) use tenant::{Counters, Tenant};
