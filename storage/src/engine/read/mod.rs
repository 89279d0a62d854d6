//! The read path: [`select`] returns series and their samples, and [`lookup`] labels. [`selection`] and [`lru`] cache
//! their results.

pub(super) mod lookup;
pub(super) mod lru;
mod prefetch;
pub(super) mod select;
pub(super) mod selection;
