//! Measurements of the stored data for users. None of them changes it.

mod cardinality;
pub(super) mod explosion;
pub(super) mod removal;
pub(super) mod usage;
