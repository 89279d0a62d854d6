//! The Kubernetes operator for Sarsen. It replaces lost nodes and volumes automatically.
//!
//! ```text
//! observe ─► plan (pure) ─► act
//! ```

pub mod act;
pub mod args;
pub mod controller;
pub mod database;
pub mod drill;
pub mod events;
mod loss;
pub mod manifests;
#[cfg(test)]
mod manual_tests;
pub mod metrics;
pub mod namespace;
pub mod observe;
pub mod plugin;
mod protection;
pub mod refusals;
pub mod render;
pub mod run;
mod secondary;
mod secrets;

pub use operator_plan as plan;
pub use operator_resources as api;
