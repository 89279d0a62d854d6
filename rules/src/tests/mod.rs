//! Tests that evaluate rules with the real query engine, over samples in memory.

mod files;
mod semantics;
pub mod store;
