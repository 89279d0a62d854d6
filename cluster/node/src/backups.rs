//! The writes of a restore.

use super::Node;
use super::write::Write;
use cluster_core::quorum::Consistency;
use cluster_replication::write::Bounds;
use model::{Appended, Batch, Error};
use std::sync::Arc;

impl Node {
    /// Writes rows from a backup to a majority. They may have any timestamp, including those of summaries.
    ///
    /// # Errors
    /// Same as [`model::Sink::append`].
    pub fn append_restored(&self, batch: &Arc<Batch>) -> Result<Appended, Error> {
        Write::begin_within(&self.shared, Some(Consistency::Majority), Bounds::RESTORED, batch, None)
            .append(None)
    }
}
