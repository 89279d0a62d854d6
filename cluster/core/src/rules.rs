//! The rule files as the control plane stores them, and the nodes that can evaluate them. Groups are opaque here.

use crate::health::Problem;
use crate::layout;
use crate::view::{Peer, View};
use crate::wire::Plain;
use prost::Message;
use prost::bytes::Bytes;
use std::collections::BTreeMap;

/// Maximum size of the rule files of all namespaces. A snapshot must fit in one message.
pub const RULES_BYTES_MAX: usize = 3 << 20;

/// A file with at least one group.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RuleFile {
    /// The program that keeps the file up to date, or empty if users do.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// The encoded groups by name.
    #[prost(btree_map = "string, bytes", tag = "2")]
    pub groups: BTreeMap<String, Bytes>,
}

/// Changes some groups of one file, and keeps the others.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RulesPatch {
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub file: String,
    /// The owner of a file that the patch creates.
    #[prost(string, tag = "3")]
    pub owner: String,
    #[prost(btree_map = "string, bytes", tag = "4")]
    pub set: BTreeMap<String, Bytes>,
    #[prost(string, repeated, tag = "5")]
    pub remove: Vec<String>,
}

/// Returns the other nodes that seem able to evaluate rules.
pub fn peers(view: &View) -> Vec<u128> {
    let is_able = |peer: &Peer| {
        !peer
            .problems()
            .any(|problem| problem.blocks_reads() || matches!(problem, Problem::Isolated | Problem::Stopping))
    };
    let able = view.nodes.iter().filter(|(id, peer)| **id != view.me && view.answers(**id) && is_able(peer));
    able.map(|(id, _)| id.0).collect()
}

layout! {
    RulesPatch as Plain: |patch, out| out.message(patch), |input| input.message();
}
