//! Tests that evaluate rules with the real query engine, over samples in memory.

mod bench;
mod deadline;
mod files;
mod late;
mod semantics;
pub mod store;
