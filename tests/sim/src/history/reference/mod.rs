//! The reference model: the samples that a namespace must have, may have, and must not have.
//!
//! It has no shards, copies or files, and uses no code of the product. Times are true Unix times in milliseconds.
//!
//! A sample *may* be there once it is sent, and *must* be once it is acknowledged or restored. It only *may* be there
//! again after it was hidden for the grace period, purged, or lost with a majority. It is *gone* once it is deleted.

mod answers;
pub mod calm;
mod namespace;
pub mod rollup;
mod settings;

pub use answers::{Aggregate, Found, Read, WINDOW};
pub use namespace::{Fate, Namespace, Promise, RAW};
pub use settings::Settings;

pub const SECOND: i64 = 1_000;
pub const MINUTE: i64 = 60 * SECOND;
pub const HOUR: i64 = 60 * MINUTE;
pub const DAY: i64 = 24 * HOUR;
/// The scrape interval of the senders.
pub const SCRAPE: i64 = 5 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    pub metric: &'static str,
    pub id: u8,
    pub replica: Option<char>,
}

/// Identifies a sample by its series and its timestamp.
pub type Key = (Series, i64);
