//! The rule files as the control plane stores them. Groups are opaque here.

use crate::layout;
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

layout! {
    RulesPatch as Plain: |patch, out| out.message(patch), |input| input.message();
}
