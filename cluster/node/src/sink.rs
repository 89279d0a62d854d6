//! The cluster as a [`Sink`] for the rows, metadata and exemplars that clients send to this node.

use super::Fence;
use super::shared::Shared;
use super::write::Write;
use bytes::Bytes;
use cluster_core::peer::{self, Kind};
use cluster_core::quorum::Consistency;
use cluster_replication::write::{by_node, encode_exemplars, encode_metadata, in_frames};
use model::{AppendOptions, Appended, Batch, Error, Exemplar, Metadata, SeriesKey, Sink};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The rows that a sink accepts.
#[derive(Clone, Copy)]
pub enum Accepted {
    /// Samples within the retention. Those up to the horizon are rejected, because they would never be summarized.
    Samples { retention_ms: Option<i64>, horizon: Option<i64> },
    /// Rows of any lane, whose timestamps the caller has checked.
    Any,
}

pub struct SinkOptions {
    /// `None` selects the write consistency of `default`.
    pub consistency: Option<Consistency>,
    pub accepted: Accepted,
    pub fence: Fence,
    /// See [`cluster_replication::write::WriteOptions::is_provisional`].
    pub is_provisional: bool,
    /// Whether the database has produced the rows itself. They do not count towards the rate of clients.
    pub is_internal: bool,
}

pub(super) struct ClusterSink {
    pub shared: Arc<Shared>,
    pub options: SinkOptions,
}

impl ClusterSink {
    fn fenced<T>(&self, append: impl FnOnce() -> T) -> Result<T, Error> {
        self.shared.announcements.unless_crossed(&self.options.fence, append)
    }
}

impl Sink for ClusterSink {
    fn key(&self) -> SeriesKey {
        self.shared.open_data().replica.key()
    }

    fn append(&self, batch: &Arc<Batch>, options: AppendOptions<'_>) -> Result<Appended, Error> {
        Write::begin(&self.shared, &self.options, batch, options).append(None)
    }

    fn describe(&self, metadata: &[Metadata], is_admitted: bool) -> Result<(), Error> {
        let (data, view) = (self.shared.open_data(), self.shared.known_view());
        self.fenced(|| data.replica.describe(metadata, is_admitted))??;
        if view.nodes.len() > 1 {
            let changed = data.sent_metadata.lock().changed(metadata);
            for some in in_frames(&changed, self.shared.options.bounds.frame_bytes_max) {
                let body = Bytes::from(encode_metadata(some));
                for node in view.nodes.keys().filter(|node| **node != view.me) {
                    // An unreachable peer is sent the metadata again after it reconnects, and a busy peer when a client
                    // next writes it.
                    if let Err(peer::Error::Busy(_)) =
                        self.shared.performer.send(*node, Kind::Describe, body.clone())
                    {
                        self.shared.resend_metadata();
                    }
                }
            }
        }
        Ok(())
    }

    /// Stores the exemplars of local shards and forwards exemplars to their other replicas. An exemplar counts as
    /// stored if it is stored locally or queued for at least one replica.
    fn append_exemplars(&self, exemplars: &[Exemplar]) -> Result<u64, Error> {
        let (data, view) = (self.shared.open_data(), self.shared.known_view());
        if view.is_alone() {
            return self.fenced(|| data.replica.append_exemplars(exemplars))?;
        }
        let mut nodes = by_node(&view, exemplars);
        let mut own: BTreeSet<Exemplar> = BTreeSet::new();
        let mut kept = 0;
        if let Some(exemplars) = nodes.remove(&view.me) {
            match self.fenced(|| data.replica.append_exemplars(&exemplars))? {
                Ok(count) => {
                    kept += count;
                    own.extend(exemplars);
                }
                // Do not fail the request: its samples may be durable on other replicas.
                Err(error) => tracing::debug!(%error, "cannot store exemplars on this node"),
            }
        }
        let mut elsewhere: BTreeSet<&Exemplar> = BTreeSet::new();
        for (node, exemplars) in &nodes {
            let mut bodies = encode_exemplars(exemplars, self.shared.options.bounds.frame_bytes_max);
            // An unreachable or busy peer is skipped; the other replicas have the exemplars.
            if bodies.all(|body| self.shared.performer.send(*node, Kind::Describe, body.into()).is_ok()) {
                elsewhere.extend(exemplars.iter().filter(|one| !own.contains(one)));
            }
        }
        Ok(kept + elsewhere.len() as u64)
    }
}
