//! Sends and answers [probes](cluster_core::probe). The replies also show whether this node's clock is wrong.
//!
//! Nothing here waits for the disk or for the controller, so that a sick node still knows and tells what is wrong.

use super::performer::{PeerRequest, Thread};
use super::race::Race;
use super::shared::Shared;
use bytes::Bytes;
use cluster_control::Event;
use cluster_core::health::{self, Problem};
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use cluster_core::probe::{Evidence, Measurements, Reply, Report};
use cluster_core::view::View;
use cluster_replication::write::DescribeMessage;
use disk::timed::{self, Latency};
use model::clock::ClockTrust;
use model::{Occupancy, Timestamp};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval between probes of a peer, and between this node's checks of itself.
const INTERVAL_MS: u64 = 1_000;
/// Interval between probes of a peer whose state is about to change, so that its recovery shows promptly.
const SHORT_INTERVAL_MS: u64 = 250;
/// Timeout for a probe.
const TIMEOUT_MS: u64 = 5_000;
/// Time that a peer may take to accept a new placement.
const ACCEPT_MS: u64 = 3_000;
/// Time that this node may take before it is no longer ready.
const OWN_ACCEPT_MS: u64 = 5_000;
/// Time for which a node must be isolated. The reports of its peers can be out of date for a probe's timeout.
const ISOLATED_MS: u64 = 2 * TIMEOUT_MS;
/// Maximum round trip of a reply whose clock reading is used.
const CLOCK_ROUND_TRIP_MS_MAX: u64 = 2_000;
/// Number of checks over which the rate of samples is averaged. It covers the usual scrape intervals.
const RATE_CHECKS: usize = 60;

/// The results of probing.
#[derive(Default)]
pub(super) struct Findings {
    /// The peers that this node's writes do not reach.
    unreachable: BTreeSet<NodeId>,
    /// Time of each peer's last probe of this node.
    called_ms: BTreeMap<NodeId, u64>,
    is_behind: bool,
    is_isolated: bool,
    pub laggard: Option<NodeId>,
    pub disk: Latency,
    /// The rate at which clients send samples to each node that reports it.
    pub samples_per_s: BTreeMap<NodeId, u64>,
    /// This node's last measurement, once its data is open.
    pub occupancy: Option<Occupancy>,
}

/// Returns this node's current report.
pub(super) fn report(shared: &Shared) -> Report {
    let data = shared.data();
    let replica = data.map(|data| &data.replica);
    let is_damaged = replica
        .zip(shared.view())
        .is_some_and(|(replica, view)| !view.uncovered(replica.damage()).is_empty());
    let hinted = data.iter().flat_map(|data| data.hints.store.nodes()).map(|(node, _)| node).collect();
    let is_repairing = data.is_some_and(|data| data.repaired.lock().is_catching_up);
    let is_read_only = replica.is_some_and(|replica| replica.is_read_only());
    let is_at_series_limit = replica.is_some_and(|replica| replica.is_at_series_limit());
    let is_open = (shared.options.is_open)();
    let reserve_bytes = (shared.options.disk_reserve_bytes)();
    let findings = shared.findings.lock();
    let problems = [
        (replica.is_none(), Problem::Starting),
        (findings.is_behind, Problem::Behind),
        (findings.disk.is_stalled, Problem::Stalled),
        (is_read_only, Problem::ReadOnly),
        (findings.is_isolated, Problem::Isolated),
        (shared.is_leaving.load(Ordering::Relaxed), Problem::Stopping),
        (is_at_series_limit, Problem::SeriesLimit),
        (is_damaged, Problem::Damaged),
    ];
    let ms = |latency: Duration| if latency < timed::NOTICEABLE { 0 } else { latency.as_millis() as u64 };
    Report {
        problems: problems.into_iter().filter_map(|(applies, problem)| applies.then_some(problem)).collect(),
        is_open,
        is_repairing,
        copy_failure: data.and_then(|data| data.copy_failure.lock().clone()),
        is_overloaded: shared.performer.is_overloaded(),
        unreachable: findings.unreachable.clone(),
        measurements: Some(Measurements {
            sync_ms: ms(findings.disk.sync),
            read_ms: ms(findings.disk.read),
            reserve_bytes,
            laggard: findings.laggard,
            hinted,
        }),
    }
}

/// Returns whether a peer's last probe of this node may have been sent before the node's port was open.
pub(super) fn may_predate_port(shared: &Shared) -> bool {
    shared.reachable_ms.get().is_none_or(|since_ms| shared.performer.now_ms() < since_ms + TIMEOUT_MS)
}

/// Encodes the reply to a probe.
pub(super) fn answer(shared: &Shared, from: NodeId) -> Bytes {
    let clock = &shared.options.clock;
    let clock = Some((clock.now(), clock.standing() == ClockTrust::Confirmed));
    let view = shared.view();
    let report = Some((view.as_ref().map_or(0, |view| view.epoch()), report(shared)));
    let mut findings = shared.findings.lock();
    if view.is_some_and(|view| view.nodes.contains_key(&from)) {
        findings.called_ms.insert(from, shared.performer.now_ms());
    }
    // The occupancy follows the rate in the encoding, and no move may begin before the leader knows it.
    let samples_per_s = Some(findings.samples_per_s.get(&shared.process.node).copied().unwrap_or(0));
    Reply { clock, report, samples_per_s, occupancy: findings.occupancy.clone() }.encode().into()
}

/// An epoch that a node has not accepted, and the time at which that was first seen.
#[derive(Default)]
struct Lag(Option<(u64, u64)>);

impl Lag {
    /// Returns for how long a node at `epoch` has missed the same placement. `newest` is the highest known epoch.
    fn update(&mut self, now_ms: u64, epoch: u64, newest: u64) -> u64 {
        self.0 = self
            .0
            .filter(|(lacked, _)| epoch < *lacked)
            .or(Some((newest, now_ms)))
            .filter(|_| epoch < newest);
        self.0.map_or(0, |(_, since_ms)| now_ms - since_ms)
    }
}

/// The probing state of one node.
#[derive(Default)]
struct Target {
    /// Time of the next probe. `u64::MAX` while a probe is pending.
    due_ms: u64,
    lag: Lag,
    /// The epoch and the report in the reply to the last probe.
    reply: Option<(u64, Report)>,
}

impl Target {
    /// Interprets the reply to a probe that was sent at `sent_ms`. `own_epoch` is this node's current epoch.
    fn evidence(&mut self, reply: Option<Reply>, sent_ms: u64, own_epoch: u64) -> Evidence {
        let silent = if reply.is_some() { Evidence::Reached } else { Evidence::Unreachable };
        self.reply = reply.and_then(|reply| reply.report);
        let serving = self.reply.as_ref().filter(|(_, report)| !report.has(Problem::Starting));
        let lag_ms = self.lag.update(sent_ms, serving.map_or(own_epoch, |(epoch, _)| *epoch), own_epoch);
        let Some((_, mut report)) = self.reply.clone() else { return silent };
        report.problems.extend((lag_ms >= ACCEPT_MS).then_some(Problem::Behind));
        Evidence::Reported(report)
    }
}

/// The state of this node's checks of itself.
#[derive(Default)]
struct SelfCheck {
    due_ms: u64,
    lag: Lag,
    commits: timed::CommitWatch,
    isolated_since_ms: Option<u64>,
    /// The time and the number of received samples at the recent checks, newest first.
    samples: VecDeque<(u64, u64)>,
}

impl SelfCheck {
    fn run(&mut self, shared: &Arc<Shared>, view: &View, targets: &BTreeMap<NodeId, Target>) {
        let now_ms = shared.performer.now_ms();
        self.due_ms = now_ms + INTERVAL_MS;
        let (mut disk, tests) = shared.options.disk_timings.sample();
        let oldest = shared.open_data().replica.oldest_uncommitted();
        disk.is_stalled |= self.commits.is_stalled(Duration::from_millis(now_ms), oldest);
        // A single node's disk has nothing to be compared with, and may rest.
        tests.into_iter().filter(|_| view.nodes.len() > 1).for_each(|test| test_disk(shared, test));
        let samples = shared.samples.load(Ordering::Relaxed);
        self.samples.truncate(RATE_CHECKS);
        let (then_ms, before) = self.samples.back().copied().unwrap_or((now_ms, samples));
        self.samples.push_front((now_ms, samples));

        let replies =
            || targets.iter().filter(|(node, _)| **node != view.me).filter_map(|(_, one)| one.reply.as_ref());
        let newest = replies().map(|(epoch, _)| *epoch).max().unwrap_or(0);
        let mut findings = shared.findings.lock();
        let callers = findings.called_ms.iter().filter(|(_, at_ms)| now_ms < **at_ms + 3 * INTERVAL_MS);
        let callers = callers.map(|(node, _)| *node).collect();
        let reports = replies().map(|(_, report)| report);
        let is_isolated = health::is_isolated(&view.placement, &findings.unreachable, &callers, reports);
        self.isolated_since_ms = is_isolated.then(|| self.isolated_since_ms.unwrap_or(now_ms));
        findings.is_isolated =
            self.isolated_since_ms.is_some_and(|since_ms| now_ms - since_ms >= ISOLATED_MS);
        findings.is_behind = self.lag.update(now_ms, view.epoch(), newest) >= OWN_ACCEPT_MS;
        findings.disk = disk;
        findings.samples_per_s.insert(view.me, (samples - before) * 1_000 / (now_ms - then_ms).max(1));
    }
}

/// Starts a test of the disk. Its time includes the opening of the file, where a hung disk may block too.
fn test_disk(shared: &Arc<Shared>, test: timed::Test) {
    let begun = shared.options.disk_timings.begin(test.access());
    let thread = if test == timed::Test::Sync { Thread::RaftLog } else { Thread::Any };
    let node = shared.clone();
    let work = move || {
        // Errors are reported by the operations that need the disk.
        let _ = test.run(&*node.vfs, &node.options.data_dir.join("cluster").join("probe"));
        node.options.disk_timings.end(begun);
    };
    shared.performer.work(thread, Box::new(work));
}

/// Probes all nodes, including this one, until the future is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    let _watched = shared.watch("probing");
    let performer = &shared.performer;
    let mut targets = BTreeMap::<NodeId, Target>::new();
    let mut pending = Race::<(NodeId, u64, Option<Reply>)>::default();
    let mut own = SelfCheck::default();
    let mut tick = performer.pause(0);
    loop {
        tokio::select! { biased;
            Some((node, sent_ms, mut reply)) = pending.next() => {
                if let Some(target) = targets.get_mut(&node) {
                    let samples_per_s = reply.as_ref().and_then(|reply| reply.samples_per_s);
                    let occupancy = reply.as_mut().and_then(|reply| reply.occupancy.take());
                    let evidence = target.evidence(reply, sent_ms, shared.known_view().epoch());
                    target.due_ms = sent_ms + record(&shared, node, &evidence, samples_per_s);
                    // If the queue is full, the next probe brings the evidence.
                    shared.offer_control(Event::Probed { node, evidence, occupancy });
                }
            }
            () = &mut tick => {
                let view = shared.known_view();
                let now_ms = performer.now_ms();
                targets.retain(|node, _| view.nodes.contains_key(node));
                shared.findings.lock().retain(&view);
                if own.due_ms <= now_ms {
                    own.run(&shared, &view, &targets);
                }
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

impl Findings {
    /// Forgets the nodes that are no longer members.
    fn retain(&mut self, view: &View) {
        self.unreachable.retain(|node| view.nodes.contains_key(node));
        self.called_ms.retain(|node, _| view.nodes.contains_key(node));
        self.samples_per_s.retain(|node, _| view.nodes.contains_key(node));
    }
}

/// Records the result of a probe, and returns the interval until the next one.
fn record(shared: &Shared, node: NodeId, evidence: &Evidence, samples_per_s: Option<u64>) -> u64 {
    let findings = &mut *shared.findings.lock();
    if node != shared.process.node {
        findings.samples_per_s.remove(&node);
        findings.samples_per_s.extend(samples_per_s.map(|rate| (node, rate)));
    }
    if *evidence == Evidence::Unreachable {
        findings.unreachable.insert(node);
        return SHORT_INTERVAL_MS;
    }
    findings.unreachable.remove(&node);
    let is_changing = evidence.report().is_some_and(|report| {
        report.has(Problem::Starting)
            || report.has(Problem::Behind)
            || !report.unreachable.is_subset(&findings.unreachable)
    });
    if is_changing { SHORT_INTERVAL_MS } else { INTERVAL_MS }
}

async fn probe(shared: &Shared, node: NodeId) -> Option<Reply> {
    if node == shared.process.node {
        let report = Some((shared.known_view().epoch(), report(shared)));
        return Some(Reply {
            report,
            occupancy: shared.findings.lock().occupancy.clone(),
            ..Reply::default()
        });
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
        let mut target = Target::default();
        let mut is_behind = |epoch, sent_ms, own_epoch| {
            let reply = Reply { report: Some((epoch, Report::default())), ..Reply::default() };
            target.evidence(Some(reply), sent_ms, own_epoch).report().unwrap().has(Problem::Behind)
        };
        // While shards move, a healthy peer may be one epoch behind at every probe.
        for second in 0..10 {
            assert!(!is_behind(second, second * 1_000, second + 1));
        }
        assert!(!is_behind(9, 9_000 + ACCEPT_MS - 1, 10));
        assert!(is_behind(9, 9_000 + ACCEPT_MS, 10));
        assert!(!is_behind(10, 20_000, 10));
    }
}
