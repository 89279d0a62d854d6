//! The messages in which nodes tell each other their usage: `docs/format/transport.md`.

use prost::Message;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum Topic {
    /// The counters of the namespaces whose limits the nodes share.
    Load = 0,
    /// The counters of all namespaces, with the series and bytes in some shards.
    Namespaces = 1,
    /// The reads of one namespace, and the bytes of its metrics in some shards.
    Metrics = 2,
}

#[derive(Clone, Message)]
pub(super) struct Question {
    #[prost(enumeration = "Topic", tag = "1")]
    pub topic: i32,
    #[prost(string, tag = "2")]
    pub namespace: String,
    #[prost(uint32, repeated, tag = "3")]
    pub shards: Vec<u32>,
}

#[derive(Message)]
pub(super) struct Answer {
    #[prost(btree_map = "string, message", tag = "1")]
    pub namespaces: BTreeMap<String, Counters>,
    #[prost(btree_map = "string, uint64", tag = "2")]
    pub bytes_by_metric: BTreeMap<String, u64>,
    #[prost(message, repeated, tag = "3")]
    pub reads: Vec<Read>,
    /// The time at which the node began to record reads.
    #[prost(sint64, tag = "4")]
    pub reads_since_ms: i64,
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
}

impl Counters {
    pub(super) fn add_to(&self, usage: &mut api::NamespaceUsage) {
        usage.active_series += self.active_series;
        usage.bytes += self.bytes;
        usage.samples += self.samples;
        usage.rejected_samples += self.rejected_samples;
        usage.refused_requests += self.refused_requests;
        usage.queries += self.queries;
        usage.query_seconds += self.query_seconds;
    }
}

/// An entry of [`super::Reads`].
#[derive(Message)]
pub(super) struct Read {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "2")]
    pub text: String,
    #[prost(sint64, tag = "3")]
    pub last_ms: i64,
    #[prost(double, tag = "4")]
    pub seconds: f64,
}
