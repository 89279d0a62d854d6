//! The latency of each peer's reads, which ranks the replicas and sets the hedging delay.

use cluster_core::placement::NodeId;
use std::collections::{BTreeMap, VecDeque};

/// Number of recent measurements per peer.
const SILENCES: usize = 64;
/// Bounds of the hedging delay.
const HEDGE_MS_MIN: u64 = 20;
const HEDGE_MS_MAX: u64 = 1_000;
/// Time after which a peer that was not asked counts as unknown, so that a slow one gets another chance.
const STALE_MS: u64 = 60_000;

/// The state of a peer at the start of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLoad {
    /// Number of requests in flight.
    pub requests: u64,
    /// Maximum silence of the peer, after which another replica is also asked.
    pub hedge_after_ms: u64,
}

#[derive(Default)]
struct Peer {
    requests: u64,
    /// The longest gap between the chunks of each recent response, newest first.
    silences_ms: VecDeque<u64>,
    /// The clamped 95th percentile of `silences_ms`, and the time of the newest.
    measured: Option<(u64, u64)>,
}

impl Peer {
    fn hedge_after_ms(&self, now_ms: u64) -> Option<u64> {
        self.measured.filter(|(_, at_ms)| now_ms < at_ms + STALE_MS).map(|(ms, _)| ms)
    }
}

/// The measurements of all peers.
#[derive(Default)]
pub(super) struct Latencies(BTreeMap<NodeId, Peer>);

impl Latencies {
    /// Returns the hedging delay of the fastest peer, which also applies to unknown ones.
    pub fn hedge_after_ms(&self) -> u64 {
        self.0.values().filter_map(|peer| Some(peer.measured?.0)).min().unwrap_or(HEDGE_MS_MAX)
    }

    pub fn loads(&self, now_ms: u64) -> BTreeMap<NodeId, PeerLoad> {
        let usual_ms = self.hedge_after_ms();
        let load = |peer: &Peer| PeerLoad {
            requests: peer.requests,
            hedge_after_ms: peer.hedge_after_ms(now_ms).unwrap_or(usual_ms),
        };
        self.0.iter().map(|(node, peer)| (*node, load(peer))).collect()
    }

    pub fn begin(&mut self, node: NodeId) {
        self.0.entry(node).or_default().requests += 1;
    }

    /// Ends a request whose longest gap was `silence_ms`. Without a response, that is only a lower bound.
    pub fn end(&mut self, now_ms: u64, node: NodeId, silence_ms: u64, has_responded: bool) {
        let usual_ms = self.hedge_after_ms();
        let peer = self.0.entry(node).or_default();
        peer.requests = peer.requests.saturating_sub(1);
        let known_ms = peer.hedge_after_ms(now_ms);
        if !has_responded && silence_ms < known_ms.unwrap_or(usual_ms) {
            return;
        }
        peer.silences_ms.truncate(if known_ms.is_some() { SILENCES - 1 } else { 0 });
        peer.silences_ms.push_front(silence_ms);
        let mut sorted = Vec::from(peer.silences_ms.clone());
        sorted.sort_unstable();
        let p95 = sorted[sorted.len() * 19 / 20].saturating_add(1);
        peer.measured = Some((p95.clamp(HEDGE_MS_MIN, HEDGE_MS_MAX), now_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_peer_has_its_own_bounded_delay_until_it_is_stale() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.hedge_after_ms(), 1_000, "nothing is known yet");
        for turn in 0..128 {
            latencies.end(0, NodeId(1), if turn % 32 == 0 { 5_000 } else { 60 }, true);
            latencies.end(0, NodeId(2), 1, true);
            latencies.end(0, NodeId(3), 9_000, false);
            // A hedged request that is canceled at once says nothing.
            latencies.end(0, NodeId(1), 1, false);
        }
        let delays =
            |now_ms| latencies.loads(now_ms).values().map(|load| load.hedge_after_ms).collect::<Vec<_>>();
        assert_eq!(delays(STALE_MS - 1), [61, 20, 1_000]);
        assert_eq!(delays(STALE_MS), [20; 3]);
    }
}
