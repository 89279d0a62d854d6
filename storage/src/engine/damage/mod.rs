//! Missing and corrupt data. [`contents`] and [`scrub`] find it, [`list`] records it, [`quarantine`] takes a block out of
//! use, and [`salvage`] keeps its intact series.

pub(super) mod contents;
pub(super) mod list;
pub(super) mod quarantine;
pub(super) mod salvage;
pub(super) mod scrub;
