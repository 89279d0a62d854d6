//! Detects a cluster that was created by accident.
//!
//! A node started without `--join` in an empty directory creates a cluster immediately. If it is really the first node
//! of an existing cluster and its volume is not mounted, writes to it would never reach the other nodes. Those nodes
//! keep connecting to its address and name the node id that they expect. The first write is therefore acknowledged only
//! after the node has listened for longer than their reconnect interval. Until then, a request addressed to another
//! node stops this node.
//!
//! Afterwards such a request is only logged, because a caller without the token can claim anything.

use super::shared::Shared;
use cluster_core::placement::NodeId;
use cluster_core::stop::{Reason, Stop};
use cluster_core::view::View;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

/// Minimum time to listen before acknowledging the first write. It exceeds the maximum reconnect backoff
/// ([`cluster_core::peer::Bounds::backoff`]), and each peer reconnects on several connections in parallel.
const LISTENS_MS: u64 = 3_000;

impl Shared {
    /// Whether the cluster may be accidental: no other node's address is configured, and it has one node and no data.
    fn may_be_accidental(&self, view: &View) -> bool {
        let options = &self.options;
        let own =
            |address: &String| *address == options.listen || Some(address) == options.advertise.as_ref();
        options.join.iter().all(own) && view.nodes.len() == 1 && !view.has_data
    }

    /// Delays the cluster's first write so that peers of an existing cluster can connect. Fails if the node must stop.
    pub async fn await_callers(&self) -> Result<(), ()> {
        // Skip the delay if the operating system chose the port: no existing peer can know it.
        let is_known = self.options.advertise.is_some() || !self.options.listen.ends_with(":0");
        if is_known && self.view().is_some_and(|view| self.may_be_accidental(&view)) {
            let since_ms = self.reachable_ms.get().copied().unwrap_or_else(|| self.performer.now_ms());
            self.performer.wake_at(since_ms + LISTENS_MS).await;
        }
        if self.has_failed() { Err(()) } else { Ok(()) }
    }

    /// Handles a request addressed to a node of another cluster. Stops this node if its cluster may be accidental, and
    /// otherwise logs an error once.
    pub fn on_misdirected_call(&self, from: IpAddr, cluster: Option<u128>, node: NodeId) {
        let Some(view) = self.view() else { return };
        let cluster = cluster.map_or("another cluster".to_owned(), |id| format!("cluster {id:032x}"));
        let known = format!("{from} connects to this address and expects node {node} of {cluster}");
        if self.may_be_accidental(&view) {
            let id = view.cluster;
            self.fail(Stop::new(
                Reason::Wiped,
                format!(
                    "{known}, but this process has created another cluster ({id:032x}) in an empty data directory. \
                     Nothing was written to it. If this is that node, its directory was lost or not mounted: put the \
                     directory back. If it is permanently lost, remove the node from that cluster (`sarsen cluster \
                     remove {node} --lost`) and start with --join and an empty directory. For a database of its own, \
                     choose another address with --cluster-listen"
                ),
            ));
        } else if !self.claimed.swap(true, Ordering::Relaxed) {
            tracing::error!(
                "{known}: two clusters claim this address. Writes to this node do not reach the other cluster; stop \
                 this node and restore its original data directory, or give it another address"
            );
        }
    }
}
