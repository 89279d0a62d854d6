//! The write path. A [`Ticket`] says where rows come from, its [`Origin`] selects the stages, and the [`Pipeline`]
//! runs them.
//!
//! Invariants: one function reaches a sink, and the database never undoes a deletion by itself.

mod arrivals;
mod deltas;
mod horizons;
mod latency;
mod origin;
mod pairs;
mod pipeline;
mod rollups;
mod series_limit;
mod stages;
mod suggestion;
mod ticket;
mod uptime;

pub use origin::Origin;
pub(crate) use pairs::Pairs;
pub use pipeline::{Fill, Pipeline, Rows};
pub use series_limit::SeriesLimiter;
pub use suggestion::PairDetector;
pub use ticket::Ticket;
