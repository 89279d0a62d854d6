//! Looks up which standby has filled in a stored sample.
//!
//! The record is exact where it has an entry. The absence of one proves nothing: the record is bounded, lives in memory,
//! and takes two exchanges to reach another node.

use cluster_core::pairs::{FilledScrape, FilledScrapes};
use model::SeriesKey;

/// The values of the [labels](super::targets::TARGET_LABELS) that a series shares with its target.
pub type Target<'a> = [Option<&'a str>; 2];

/// The filled scrapes, as the sender of a request sees them.
pub struct Record<'a> {
    scrapes: &'a FilledScrapes,
    key: SeriesKey,
    group: &'a str,
    replica: u32,
}

impl<'a> Record<'a> {
    pub fn new(scrapes: &'a FilledScrapes, key: SeriesKey, group: &'a str, replica: &str) -> Record<'a> {
        Record { scrapes, key, group, replica: key.hash(replica.as_bytes()).0 as u32 }
    }

    /// Returns the entry that records a fill by the sender.
    pub fn entry(&self, target: Target, time_ms: i64) -> (u64, FilledScrape) {
        let [job, instance] = target.map(|value| value.unwrap_or_default().as_bytes());
        let bytes = [self.group.as_bytes(), job, instance, &time_ms.to_le_bytes()].join(&0xff);
        (self.key.hash(&bytes).0 as u64, FilledScrape { time_ms, replica: self.replica })
    }

    /// Returns whether the sender or another standby has filled in a scrape, or `None` if there is no entry.
    pub fn is_senders(&self, target: Target, time_ms: i64) -> Option<bool> {
        if self.scrapes.is_empty() {
            return None;
        }
        let (id, own) = self.entry(target, time_ms);
        self.scrapes.get(&id).map(|scrape| *scrape == own)
    }
}
