//! The cluster as a [`Sink`]: rows, metadata and exemplars of this node's clients.

use super::shared::Shared;
use super::write::Write;
use crate::quorum::Consistency;
use crate::transport::{self, Kind};
use crate::write::{by_node, encode_exemplars, encode_metadata, in_frames};
use bytes::Bytes;
use model::{Appended, Batch, Error, Exemplar, Metadata, SeriesKey, Sink};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Writes with one consistency.
pub(super) struct ClusterSink {
    pub shared: Arc<Shared>,
    pub consistency: Option<Consistency>,
}

impl Sink for ClusterSink {
    fn key(&self) -> SeriesKey {
        self.shared.open_data().replica.key()
    }

    fn append(&self, batch: &Arc<Batch>, only: Option<&[u32]>) -> Result<Appended, Error> {
        Write::begin(&self.shared, self.consistency, batch, only).append(None)
    }

    fn describe(&self, metadata: &[Metadata]) -> Result<(), Error> {
        let (data, view) = (self.shared.open_data(), self.shared.known_view());
        data.replica.describe(metadata)?;
        if view.nodes.len() > 1 {
            let changed = data.described.lock().changed(metadata);
            for some in in_frames(&changed, self.shared.options.bounds.frame_bytes_max) {
                let body = Bytes::from(encode_metadata(some));
                for node in view.nodes.keys().filter(|node| **node != view.me) {
                    // An absent peer gets the metadata when it returns. A busy peer gets it when it is next written.
                    if let Err(transport::Error::Busy(_)) =
                        self.shared.performer.send(*node, Kind::Describe, body.clone())
                    {
                        self.shared.tell_metadata_again();
                    }
                }
            }
        }
        Ok(())
    }

    /// The own replica keeps those of its shards. The others count as kept when they are on their way to a node that has a copy.
    fn exemplify(&self, exemplars: &[Exemplar]) -> Result<u64, Error> {
        let (data, view) = (self.shared.open_data(), self.shared.known_view());
        if view.is_alone() {
            return data.replica.exemplify(exemplars);
        }
        let mut nodes = by_node(&view, exemplars);
        let mut own: BTreeSet<Exemplar> = BTreeSet::new();
        let mut kept = 0;
        if let Some(exemplars) = nodes.remove(&view.me) {
            match data.replica.exemplify(&exemplars) {
                Ok(count) => {
                    kept += count;
                    own.extend(exemplars);
                }
                // The samples of the request may be durable elsewhere.
                Err(error) => tracing::debug!(%error, "exemplars were not kept on this node"),
            }
        }
        let mut elsewhere: BTreeSet<&Exemplar> = BTreeSet::new();
        for (node, exemplars) in &nodes {
            let mut bodies = encode_exemplars(exemplars, self.shared.options.bounds.frame_bytes_max);
            // A node that is away, or has no room, goes without them: other copies have them.
            if bodies.all(|body| self.shared.performer.send(*node, Kind::Describe, body.into()).is_ok()) {
                elsewhere.extend(exemplars.iter().filter(|one| !own.contains(one)));
            }
        }
        Ok(kept + elsewhere.len() as u64)
    }
}
