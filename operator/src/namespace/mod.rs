//! Applies the settings in a `SarsenNamespace` to a database namespace.
//!
//! ```text
//! object, database's settings ─► decide (pure) ─► one step ─► condition `Applied`
//! ```
//!
//! The settings are stored in the database. Settings that the object omits are left alone. If a user changes any other
//! setting directly in the database, the next reconcile reverts it.

mod control;
mod decide;
mod rules;
mod tokens;

pub use control::run;
