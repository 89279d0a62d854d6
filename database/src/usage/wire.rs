//! The messages in which nodes tell each other their usage: `docs/format/transport.md`.

use crate::namespace::{Counters, Rhythm};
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
    /// The reads and the recent queries of one namespace.
    Queries = 3,
    /// The times of the writes to all namespaces.
    Rhythms = 4,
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
    #[prost(string, repeated, tag = "5")]
    pub queries: Vec<String>,
    #[prost(btree_map = "string, message", tag = "6")]
    pub rhythms: BTreeMap<String, Rhythm>,
}

/// An entry of the record of reads.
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
