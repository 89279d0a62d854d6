//! The read path for the queries that clients send to this node.

use super::performer::PeerRequest;
use super::shared::Shared;
use super::{Error, Node, ReadOptions};
use bytes::Bytes;
use cluster_core::Feature;
use cluster_core::peer::{self, Kind};
use cluster_core::placement::NodeId;
use cluster_replication::read::{self, Asker, ClusterSource, Inbox};
use cluster_replication::repair;
use model::{Busy, Lane, ShardSet, Source, TimeRange};
use planted::plant;
use std::any::Any;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

/// Allowance for clock skew. Samples that expire within this time are not read, because a replica with a faster clock
/// may already hide them, and the replicas would then appear to differ.
const CLOCKS_DIFFER_MS: i64 = 60_000;

const MINUTE_MS: i64 = 60_000;

impl Node {
    /// Must be called before every read. If the view says that the cluster has no data, this first catches up with the
    /// control plane: the node may have missed the first write and its placement, and would otherwise answer from its
    /// own replica alone. Once the cluster is known to have data, this never waits.
    ///
    /// # Errors
    /// Fails if no leader responds in time, or if the node cannot accept the current view.
    pub async fn before_read(&self, within: Duration) -> Result<(), model::Error> {
        plant!(ReadBeforeNote, return Ok(()));
        if self.view().has_data {
            return Ok(());
        }
        match self.shared.performer.within(within.as_millis() as u64, self.catch_up()).await {
            Some(Ok(())) => Ok(()),
            Some(Err(Error::Behind)) => Err(model::Error::Busy(Busy::PlacementChanging)),
            _ => Err(model::Error::Busy(Busy::NoLeaderForFirstRead)),
        }
    }

    /// Returns the source for a query. Call [`Node::before_read`] first. Like every source, it blocks.
    pub fn source(&self, options: ReadOptions) -> Arc<dyn Source> {
        match self.cluster_source(options) {
            Some(source) => Arc::new(source),
            None => self.data().replica.clone(),
        }
    }

    /// Returns a source that queries peers, or `None` if this node is the only replica of every shard.
    pub fn cluster_source(&self, options: ReadOptions) -> Option<ClusterSource<impl Asker + use<>>> {
        let view = self.shared.view()?;
        plant!(ReadOwnCopy if view.held_by(view.me).iter().count() == view.shards() as usize, return None);
        // The replica's own warnings do not include the gaps of former nodes.
        if view.is_alone() && view.open_gaps().all(|gap| gap.node() == view.me) {
            return None;
        }
        let own = &self.shared.options;
        let cut_off = own.clock.cut_off(view.retention_ms());
        let options = read::Options {
            consistency: options.consistency.unwrap_or(view.namespace().read),
            partial: options.partial,
            timeout_ms: options.timeout.unwrap_or(own.read_timeout).as_millis() as u64,
            fetch_bytes_max: own.fetch_bytes_max,
            threads: own.read_threads,
            oldest: cut_off.filter(|oldest| *oldest > i64::MIN).map_or(i64::MIN, |oldest| {
                oldest.saturating_add(CLOCKS_DIFFER_MS).min(view.details.held_from().unwrap_or(i64::MAX))
            }),
        };
        Some(self.shared.source(options))
    }
}

impl Shared {
    /// Returns a source that queries peers. The node's data must be open.
    pub fn source(self: &Arc<Shared>, options: read::Options) -> ClusterSource<Shared> {
        let (shared, data) = (self.clone(), self.open_data());
        let view = Arc::new(move || shared.known_view());
        ClusterSource::new(view, data.replica.clone(), self.clone(), data.reading.clone(), options)
    }
}

impl Asker for Shared {
    fn ask(&self, to: NodeId, request: Vec<u8>, timeout_ms: u64, mut inbox: Inbox) -> Box<dyn Any + Send> {
        let each = move |chunk: Result<Bytes, peer::Error>| match chunk {
            Ok(chunk) => inbox.put(chunk.into()).map_or(ControlFlow::Break(()), ControlFlow::Continue),
            Err(error) => {
                inbox.fail(error.to_string());
                ControlFlow::Break(())
            }
        };
        let ask = PeerRequest { to, kind: Kind::Read, body: request.into(), timeout_ms };
        Box::new(self.performer.task(self.performer.stream(ask, Box::new(each))))
    }

    fn now_ms(&self) -> u64 {
        self.performer.now_ms()
    }

    fn accepts_arrivals(&self) -> bool {
        self.peers_support(Feature::Arrivals)
    }

    fn executor(&self) -> Box<dyn read::Executor> {
        self.performer.read_executor()
    }

    fn differed(&self, shards: &ShardSet, range: TimeRange) {
        // Whole minutes are compared without reading their rows.
        let minute = |t: i64| t.saturating_sub(t.rem_euclid(MINUTE_MS));
        let minutes = TimeRange::new(minute(range.min.0), minute(range.max.0).saturating_add(MINUTE_MS - 1));
        let range = minutes.intersection(Lane::of(range).rows());
        for shard in shards.iter() {
            self.offer_repair(repair::Notice::Suspect { shard, range, peer: None });
        }
    }
}
