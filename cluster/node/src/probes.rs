//! Sends and answers [probes](cluster_core::probe). The replies also show whether this node's clock is wrong.

use super::performer::PeerRequest;
use super::race::Race;
use super::shared::Shared;
use bytes::Bytes;
use cluster_control::Event;
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use cluster_core::probe::{Evidence, Reply, Report};
use cluster_core::view::Obstacle;
use cluster_replication::write::DescribeMessage;
use model::Timestamp;
use model::clock::ClockTrust;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Interval between probes of a peer.
const INTERVAL_MS: u64 = 1_000;
/// Interval between probes of a peer whose state is about to change, so that its recovery shows promptly.
const SHORT_INTERVAL_MS: u64 = 250;
/// Timeout for a probe, and for the disk to complete a peer's write.
const TIMEOUT_MS: u64 = 5_000;
/// Time that a peer may take to accept a new placement.
const ACCEPT_MS: u64 = 3_000;
/// Maximum round trip of a reply whose clock reading is used.
const CLOCK_ROUND_TRIP_MS_MAX: u64 = 2_000;

/// Tracks the peers' writes that wait for the disk.
#[derive(Default)]
pub(super) struct PendingSyncs {
    count: usize,
    /// Time at which the last sync completed, or at which the oldest pending one began if that is later.
    progress_ms: u64,
}

impl PendingSyncs {
    pub fn begin(&mut self, now_ms: u64) {
        if self.count == 0 {
            self.progress_ms = now_ms;
        }
        self.count += 1;
    }

    pub fn end(&mut self, now_ms: u64) {
        (self.count, self.progress_ms) = (self.count - 1, now_ms);
    }

    fn is_stalled(&self, now_ms: u64) -> bool {
        self.count > 0 && now_ms.saturating_sub(self.progress_ms) >= TIMEOUT_MS
    }
}

/// Returns this node's current report.
pub(super) fn report(shared: &Shared) -> Report {
    let replica = shared.data().map(|data| &data.replica);
    let obstacles = [
        (replica.is_none(), Obstacle::Starting),
        (shared.pending_syncs.lock().is_stalled(shared.performer.now_ms()), Obstacle::Stalled),
        (shared.is_leaving.load(Ordering::Relaxed), Obstacle::Stopping),
        (replica.is_some_and(|replica| replica.is_at_series_limit()), Obstacle::SeriesLimit),
    ];
    Report {
        obstacle: obstacles.into_iter().find_map(|(applies, obstacle)| applies.then_some(obstacle)),
        is_read_only: replica.is_some_and(|replica| replica.is_read_only()),
        is_damaged: replica
            .zip(shared.view())
            .is_some_and(|(replica, view)| !view.uncovered(replica.damage()).is_empty()),
        is_open: (shared.options.is_open)(),
        unreachable: shared.unreachable.lock().clone(),
    }
}

/// Encodes the reply to a probe.
pub(super) fn answer(shared: &Shared) -> Bytes {
    let (clock, epoch) = (&shared.options.clock, shared.view().map_or(0, |view| view.epoch()));
    let clock = Some((clock.now(), clock.standing() == ClockTrust::Confirmed));
    Reply { clock, report: Some((epoch, report(shared))) }.encode().into()
}

/// The probing state of one node.
#[derive(Default)]
struct Target {
    /// Time of the next probe. `u64::MAX` while a probe is pending.
    due_ms: u64,
    /// An epoch that the node had not accepted, and the time at which that was first seen.
    lacks: Option<(u64, u64)>,
}

impl Target {
    /// Interprets the reply to a probe that was sent at `sent_ms`. `own_epoch` is this node's current epoch.
    fn evidence(&mut self, reply: Option<Reply>, sent_ms: u64, own_epoch: u64) -> Evidence {
        let lacks = self.lacks.take();
        let Some(reply) = reply else { return Evidence::Unreachable };
        let Some((epoch, report)) = reply.report else { return Evidence::Reached };
        if epoch < own_epoch && report.obstacle != Some(Obstacle::Starting) {
            self.lacks = lacks.filter(|(lacked, _)| epoch < *lacked).or(Some((own_epoch, sent_ms)));
        }
        match self.lacks {
            Some((_, since_ms)) if sent_ms - since_ms >= ACCEPT_MS => Evidence::Behind,
            _ => Evidence::Reported(report),
        }
    }
}

/// Probes all nodes, including this one, until the future is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    let _watched = shared.watch("probing");
    let performer = &shared.performer;
    let (mut targets, mut pending) = (BTreeMap::<NodeId, Target>::new(), Race::default());
    let mut tick = performer.pause(0);
    loop {
        tokio::select! { biased;
            Some((node, sent_ms, reply)) = pending.next() => {
                if let Some(target) = targets.get_mut(&node) {
                    let evidence = target.evidence(reply, sent_ms, shared.known_view().epoch());
                    target.due_ms = sent_ms + record(&shared, node, &evidence);
                    shared.tell_control(Event::Probed { node, evidence }).await;
                }
            }
            () = &mut tick => {
                let (view, now_ms) = (shared.known_view(), performer.now_ms());
                targets.retain(|node, _| view.nodes.contains_key(node));
                shared.unreachable.lock().retain(|node| view.nodes.contains_key(node));
                for &node in view.nodes.keys() {
                    let target = targets.entry(node).or_default();
                    if target.due_ms <= now_ms {
                        target.due_ms = u64::MAX;
                        let shared = shared.clone();
                        pending.push(async move { (node, now_ms, probe(&shared, node).await) });
                    }
                }
                tick = performer.pause(SHORT_INTERVAL_MS);
            }
        }
    }
}

/// Records whether writes reach `node`, and returns the interval until its next probe.
fn record(shared: &Shared, node: NodeId, evidence: &Evidence) -> u64 {
    let mut unreachable = shared.unreachable.lock();
    if matches!(evidence, Evidence::Unreachable | Evidence::Behind) {
        unreachable.insert(node);
        return SHORT_INTERVAL_MS;
    }
    unreachable.remove(&node);
    let is_changing = matches!(evidence, Evidence::Reported(report)
        if report.obstacle == Some(Obstacle::Starting) || !report.unreachable.is_subset(&unreachable));
    if is_changing { SHORT_INTERVAL_MS } else { INTERVAL_MS }
}

async fn probe(shared: &Shared, node: NodeId) -> Option<Reply> {
    if node == shared.process.node {
        return Some(Reply { clock: None, report: Some((shared.known_view().epoch(), report(shared))) });
    }
    let sent_ms = shared.performer.now_ms();
    let ask = PeerRequest {
        to: node,
        kind: Kind::Describe,
        body: DescribeMessage::PROBE.into(),
        timeout_ms: TIMEOUT_MS,
    };
    let reply = Reply::decode(&shared.performer.ask(ask).await.ok()?);
    let round_trip_ms = shared.performer.now_ms() - sent_ms;
    if let Some((time, is_confirmed)) = reply.clock.filter(|_| round_trip_ms <= CLOCK_ROUND_TRIP_MS_MAX) {
        let time = Timestamp(time.0.saturating_add_unsigned(round_trip_ms / 2));
        shared.options.clock.record_peer(node.0, time, is_confirmed);
    }
    Some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_behind_only_if_it_misses_the_same_epoch_for_long() {
        let at = |epoch| Some(Reply { clock: None, report: Some((epoch, Report::default())) });
        let mut target = Target::default();
        // While shards move, a healthy peer may be one epoch behind at every probe.
        for second in 0..10 {
            assert_ne!(target.evidence(at(second), second * 1_000, second + 1), Evidence::Behind);
        }
        assert_ne!(target.evidence(at(9), 9_000 + ACCEPT_MS - 1, 10), Evidence::Behind);
        assert_eq!(target.evidence(at(9), 9_000 + ACCEPT_MS, 10), Evidence::Behind);
        assert_ne!(target.evidence(at(10), 20_000, 10), Evidence::Behind);
    }

    #[test]
    fn a_disk_is_stalled_while_no_pending_sync_completes() {
        let mut syncs = PendingSyncs::default();
        assert!(!syncs.is_stalled(60_000));
        syncs.begin(60_000);
        syncs.begin(64_000);
        assert!(!syncs.is_stalled(64_999) && syncs.is_stalled(65_000));
        syncs.end(66_000);
        assert!(!syncs.is_stalled(66_000));
    }
}
