//! Tests that evaluate rules with the real query engine, over samples in memory.

mod files;
mod semantics;
mod simulation;
pub mod store;
