//! Tests of a whole database on one node, without HTTP.

mod deletions;
mod metadata;
mod namespaces;
mod node;
mod rollups;
mod supervision;
