//! Series deletion: [`apply`] hides the samples at once, and [`clean`] later removes them from all files.

mod apply;
pub(super) mod clean;
mod lock;
mod metadata;
mod state;

pub(super) use lock::DeletionLock;
pub(super) use state::{DeletionState, UNLOGGED};
