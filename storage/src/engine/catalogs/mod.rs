//! The life of [catalogs](crate::block::catalog): [`plan`] chooses their blocks, [`pace`] their time, and [`upkeep`]
//! writes and removes them.
//!
//! Invariant: a shard lists a catalog only while it lists all of its blocks. The file of a catalog becomes obsolete no
//! later than that of any of its blocks, so it never keeps the labels of deleted series for longer.

mod pace;
mod plan;
mod upkeep;

pub(super) use pace::Pace;
