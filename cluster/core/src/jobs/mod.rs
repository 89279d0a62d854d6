//! Cluster operations as durable jobs: their records, progress and dry runs.
//!
//! ```text
//!   a client ── StartJob ──▶ state: the job and its initial effect, atomically (state::jobs)
//!                              │
//!                  target ── plan ──▶ moves, which the regular autopilot makes (control::autopilot)
//!                              │
//!   leader ── Finish ◀── none of the job's moves remain                        (control::jobs)
//! ```
//!
//! A job does not move shards itself. It changes the desired state (for example, marks a node as draining), and the
//! autopilot makes the resulting moves like any others. [`Kind::owns`] attributes moves to a job, so that they can be
//! counted, paused and awaited. As a result, no work is lost when a node dies, and jobs cannot issue conflicting moves.
//!
//! This module uses no clock or I/O.

mod job;
mod outlook;
mod pace;
mod preview;

pub use job::{Job, Kind, Stage, Step};
pub use outlook::{CopyProgress, Filling, Outlook, Progress, cut};
pub use pace::Pace;
pub use preview::{Preview, sizes};

/// Maximum number of active jobs.
pub const ACTIVE_MAX: usize = 64;
/// Maximum number of finished jobs that are kept.
pub const OVER_MAX: usize = 64;
/// Maximum length of a string in a job, in bytes.
pub const TEXT_BYTES_MAX: usize = 255;

#[cfg(test)]
mod tests;
