//! The protection of a node.
