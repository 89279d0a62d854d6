//! A cluster that was founded by mistake.
//!
//! A node without `--join` in an empty directory founds a cluster at once. If it is the first node of a cluster whose volume is not mounted, the
//! others go on calling its address, and name the node that they know there. What clients would write here would never reach them. So the very
//! first write is acknowledged only after the node has listened for as long as others pause between two calls; and a call for
//! another node ends this one as long as nothing was acknowledged.
//!
//! Afterwards a call proves nothing, since callers without the token can say anything: it is logged, and the node goes on.

use super::shared::Shared;
use crate::placement::NodeId;
use crate::stop::{Reason, Stop};
use crate::view::View;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

/// Longer than the longest pause between two attempts to connect ([`crate::transport::Bounds::backoff`]), of which each peer makes several side by side.
const LISTENS_MS: u64 = 3_000;

impl Shared {
    /// Whether this node may have founded a cluster by mistake: it was given no other addresses, and its cluster has no other nodes and no data.
    fn may_be_mistaken(&self, view: &View) -> bool {
        let options = &self.options;
        let own =
            |address: &String| *address == options.listen || Some(address) == options.advertise.as_ref();
        options.join.iter().all(own) && view.nodes.len() == 1 && !view.has_data
    }

    /// Before the first data of a cluster is acknowledged. `Err`: the node ends.
    pub async fn await_callers(&self) -> Result<(), ()> {
        // An address that the operating system has just chosen is known to no other node.
        let is_known = self.options.advertise.is_some() || !self.options.listen.ends_with(":0");
        if is_known && self.view().is_some_and(|view| self.may_be_mistaken(&view)) {
            let since_ms = self.reachable_ms.get().copied().unwrap_or_else(|| self.performer.now_ms());
            self.performer.wake_at(since_ms + LISTENS_MS).await;
        }
        if self.has_failed() { Err(()) } else { Ok(()) }
    }

    /// A caller expects another node, of another cluster, at this address.
    pub fn mistaken(&self, from: IpAddr, cluster: Option<u128>, node: NodeId) {
        let Some(view) = self.view() else { return };
        let cluster = cluster.map_or("another cluster".to_owned(), |id| format!("cluster {id:032x}"));
        let known = format!("{from} calls this address for node {node} of {cluster}");
        if self.may_be_mistaken(&view) {
            let id = view.cluster;
            self.fail(Stop::new(
                Reason::Wiped,
                format!(
                    "{known}, and this start has founded another one ({id:032x}) in an empty data directory. Nothing was written to it. If this is that node, its directory was lost or not mounted: \
                     put the directory back. If it is lost for good, remove the node there (`sarsen cluster remove {node} --lost`) and start with --join and an empty directory. For a database of \
                     its own, choose another address with --cluster-listen"
                ),
            ));
        } else if !self.claimed.swap(true, Ordering::Relaxed) {
            tracing::error!(
                "{known}: two clusters claim it. What is written here does not reach the other one; stop this node and put the directory back, or give one of them another address"
            );
        }
    }
}
