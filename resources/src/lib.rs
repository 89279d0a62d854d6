//! The limited resources of a node, and the rules by which work shares them.

pub mod fair;
pub mod memory;
pub mod threads;
