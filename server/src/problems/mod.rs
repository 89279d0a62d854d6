//! The one list of problems, and its views.
//!
//! ```text
//! the node ───┐                       ┌─► list      status, page, `sarsen_problem`
//! refusals ───┼─► Report ─► overview ─┤
//! credentials ┘   of each node        └─► released  conditions, notices, senders
//! ```
//!
//! Invariant: a client that is bound to namespaces sees only facts that those namespaces own, and fixed texts.
//! The facts are filtered before they are merged, so no merged text can name another team.

mod credentials;
mod list;
mod log;
mod overview;
mod refusals;
pub mod released;

pub use log::ProblemLog;
pub use overview::{Facts, Overview, Report};
pub use refusals::{CAUSES, Refusals, Refused, fix, printable};
