//! The life of block files: [`flush`] writes them from the heads, [`compact`] merges them as [`levels`] decides, and
//! [`store`] keeps each shard's list and removes obsolete files. [`crate::block`] has their format.

pub(super) mod additions;
pub(super) mod compact;
pub(super) mod flush;
pub(super) mod levels;
pub(super) mod parallel;
pub(super) mod store;
pub(super) mod writer;
