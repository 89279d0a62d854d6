//! The digests by which cached query results are validated.

use super::{Node, ReadOptions};
use cluster_replication::read;
use model::TimeRange;

impl Node {
    /// Returns a digest of all samples that a read with `options` would find in each range. Blocks, but reads no samples.
    ///
    /// A range has none if its replicas differ, or if they would have to read samples to compute it.
    pub fn digests(&self, options: ReadOptions, ranges: &[TimeRange]) -> Vec<Option<u64>> {
        match self.cluster_source(options) {
            Some(source) => source.digests(ranges),
            None => read::local_digests(&*self.data().replica, ranges),
        }
    }
}
