//! `SarsenNamespace`: the settings of a namespace of a database, kept as a person wrote them.
//!
//! ```text
//! object, database's settings ─► decide (pure) ─► one step ─► condition `Applied`
//! ```
//!
//! The settings live in the database. Settings that the object does not name are left alone. A direct change of the others in the database is reverted at the next look.

mod control;
mod decide;

pub use control::run;
