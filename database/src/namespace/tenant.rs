//! This node's counters for one namespace. They last through changes of its settings, and end with it.

use super::Arrivals;
use super::late::LateSeries;
use super::limits::{RateLimiter, Reached};
use parking_lot::Mutex;
use prost::Message;
use resources::memory::Owner;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};

#[derive(Default)]
pub(crate) struct Tenant {
    pub memory: Owner,
    /// The samples that all nodes have taken from senders.
    pub rate: Mutex<RateLimiter>,
    /// The results of this node's rules. They are no part of `rate`, because rules could then lock all senders out.
    pub rate_of_rules: Mutex<RateLimiter>,
    pub late: Mutex<LateSeries>,
    /// The writes of this node, and those of the others as of the time in `arrivals_asked`.
    pub arrivals: Mutex<Arrivals>,
    pub arrivals_asked: tokio::sync::Mutex<Option<std::time::Duration>>,
    /// The writes of all nodes.
    pub rhythm: Mutex<super::Rhythm>,
    /// Whether the namespace is older than this process, so that `former` may be incomplete.
    pub predates_start: AtomicBool,
    pub scrapers: Mutex<super::Scrapers>,
    /// Whether the namespace has used up its share of this node's disk.
    pub fills_disk: AtomicBool,
    /// Number of the namespace's queries that run or wait on other nodes.
    pub queries_elsewhere: AtomicU64,
    /// The last refusal by each limit, by its setting.
    pub reached: Mutex<BTreeMap<&'static str, Reached>>,
    pub counters: Mutex<Counters>,
    /// The outcome of this node's last run of the rollups.
    pub rollups: Mutex<RollupStatus>,
    /// Recent settings with other lifetimes, each with the running time at which it ended.
    pub former: Mutex<Vec<(super::Config, u64)>>,
}

#[derive(Default)]
pub(crate) struct RollupStatus {
    /// The id of each rule whose work is done, with the horizon that was due.
    pub finished: Vec<(String, i64)>,
    /// The fingerprint of the namespace at the start of that work.
    pub fingerprint: u64,
    /// The time of the first of the failures since then, and the last error.
    pub failure: Option<(std::time::Duration, String)>,
}

impl RollupStatus {
    /// Returns the time up to which summaries may replace samples, because none of `rules` still needs them.
    pub fn released(&self, rules: &[super::rollups::Setting]) -> i64 {
        let finished = |id: &String| {
            self.finished.iter().find(|(known, _)| known == id).map_or(i64::MIN, |(_, due)| *due)
        };
        let replacing = rules.iter().filter(|setting| setting.keep_raw_ms.is_some());
        replacing.map(|setting| finished(&setting.rule.id)).min().unwrap_or(i64::MAX)
    }
}

/// One node's part of an [`api::NamespaceUsage`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Counters {
    #[prost(uint64, tag = "1")]
    pub active_series: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(uint64, tag = "3")]
    pub samples: u64,
    #[prost(uint64, tag = "4")]
    pub rejected_samples: u64,
    #[prost(uint64, tag = "5")]
    pub refused_requests: u64,
    #[prost(uint64, tag = "6")]
    pub queries: u64,
    #[prost(double, tag = "7")]
    pub query_seconds: f64,
    /// Number of queries that run or wait now.
    #[prost(uint64, tag = "8")]
    pub query_demand: u64,
    #[prost(uint64, tag = "9")]
    pub cold_bytes: u64,
    #[prost(uint64, tag = "10")]
    pub cold_requests: u64,
    #[prost(uint64, tag = "11")]
    pub cold_read_bytes: u64,
    /// The part of `samples` that rules have written. Nodes up to 0.4.0 report 0.
    #[prost(uint64, tag = "12")]
    pub rule_samples: u64,
}

impl Counters {
    /// Returns the number of samples that count towards the rate of senders.
    pub fn sent_samples(&self) -> u64 {
        self.samples.saturating_sub(self.rule_samples)
    }

    pub fn add_to(&self, usage: &mut api::NamespaceUsage) {
        usage.active_series += self.active_series;
        usage.bytes += self.bytes;
        usage.samples += self.samples;
        usage.rejected_samples += self.rejected_samples;
        usage.refused_requests += self.refused_requests;
        usage.queries += self.queries;
        usage.query_seconds += self.query_seconds;
        usage.cold_bytes += self.cold_bytes;
        usage.cold_requests += self.cold_requests;
        usage.cold_read_bytes += self.cold_read_bytes;
    }
}
