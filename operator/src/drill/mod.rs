//! Runs `SarsenDrill` objects, which cause deliberate failures and record how the database recovered.
//!
//! ```text
//! SarsenDrill, health ─► plan::drill (pure) ─► status ─► one step, such as marking PVCs or comparing replicas
//! ```
//!
//! This controller only marks PVCs. The cluster's plan decides whether to delete the marked pods.

mod control;
mod copies;

pub use control::run;
