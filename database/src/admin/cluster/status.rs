//! Converts the cluster's status and placement to API types.

use super::Cluster;
use super::{autopilot, jobs};
use cluster_core::advice::advice;
use cluster_core::headroom::Rebuild;
use cluster_core::health::Problem;
use cluster_core::placement::{NodeId, NodeState, Phase, Replica, ReplicaState};
use cluster_core::safety;
use cluster_core::view::{Health, Peer, View};
use cluster_node::Status;
use model::Shard;
use std::collections::BTreeMap;

/// Upper bound of the normal delay between a node's last heartbeat and the moment its silence is noticed.
const DETECTION_MS: u64 = 5_000;

impl Cluster {
    pub fn status(&self) -> api::ClusterStatus {
        let down_since_ms = |id, heartbeat_age_ms| {
            down_since_ms(self.now_ms(), self.history.lock().silent_since_ms(id), heartbeat_age_ms)
        };
        let status = cluster(&self.env.cluster.status(), &self.view(), &down_since_ms);
        api::ClusterStatus { backups: self.backups(), cold: self.cold(), ..status }
    }

    pub fn placement(&self) -> api::Placement {
        placement(&self.env.cluster.view())
    }
}

/// Returns the time since which a node has not responded. This node's own observation is stable and therefore
/// preferred, unless the last heartbeat shows that the silence began before this node started to observe.
fn down_since_ms(now_ms: u64, observed_ms: Option<u64>, heartbeat_age_ms: Option<u64>) -> u64 {
    let observed_ms = observed_ms.unwrap_or(now_ms);
    let heartbeat_ms = heartbeat_age_ms.map(|age_ms| now_ms.saturating_sub(age_ms));
    heartbeat_ms.filter(|at_ms| at_ms + DETECTION_MS < observed_ms).unwrap_or(observed_ms)
}

fn cluster(
    status: &Status,
    view: &View,
    down_since_ms: &dyn Fn(NodeId, Option<u64>) -> u64,
) -> api::ClusterStatus {
    let (safety, summary) = safety::assess(view);
    let safety::Shards { total, under_replicated, unavailable, moving, min_copies } = safety::shards(view);
    let mut copies = count_copies(view);
    let nodes = view.nodes.iter().map(|(id, peer)| {
        let member = member(status, view, *id, peer, copies.remove(id).unwrap_or_default());
        let down_since_ms = (peer.health != Health::Up).then(|| down_since_ms(*id, member.seen_ms_ago));
        api::Member { down_since_ms, ..member }
    });
    let nodes = Vec::from_iter(nodes);
    // A node keeps the series of a shard that has moved away for a while, so the lowest ratio counts.
    let shard_series = nodes.iter().filter_map(|node| node.series?.checked_div(node.shards as u64)).min();
    let gone = view.gone.iter().map(|(id, gone)| api::FormerMember {
        id: id.to_string(),
        address: gone.address.clone(),
        gone_ms: (gone.at_ms > 0).then_some(gone.at_ms),
        replaced_by: gone.heir.map(|heir| heir.to_string()),
    });
    let damage = status.damage.iter().map(|damage| api::Damage {
        shard: damage.shard.0,
        start: damage.range.min.0,
        end: damage.range.max.0,
        what: damage.what.clone(),
    });
    api::ClusterStatus {
        safety: api::Safety::from_word(safety.word()),
        title: safety.title().to_owned(),
        summary,
        advice: advice(view, shard_series.unwrap_or(0)),
        headroom: Some(headroom(view)),
        cluster: format!("{:032x}", view.cluster),
        me: view.me.to_string(),
        leader: view.leader.map(|leader| leader.to_string()),
        epoch: view.epoch(),
        has_data: Some(view.has_data),
        replication_factor: view.replication_factor,
        shards: api::ShardCounts { total, under_replicated, unavailable, min_copies, moving },
        nodes,
        gone: gone.collect(),
        jobs: jobs::recent(status),
        moves: jobs::remaining(status),
        waits_for: status.outlook.waits.iter().cloned().chain(jobs::copy_failures(view)).collect(),
        autopilot: autopilot::describe(status),
        repair: repair(status),
        hints: hints(status),
        damage: damage.collect(),
        gaps: super::gaps::describe(view, u64::MAX),
        ..Default::default()
    }
}

fn headroom(view: &View) -> api::Headroom {
    let headroom = &view.headroom;
    let cold = match view.details.cold.as_ref().map_or(0, |cold| cold.bytes_in_use()) {
        0 => String::new(),
        bytes => format!("; a rebuild copies none of the {} in the cold tier", storage::print_size(bytes)),
    };
    let rebuild = |rebuild: &Rebuild| match rebuild {
        Rebuild::Fits => api::Rebuild::Fits,
        Rebuild::TooFewNodes => api::Rebuild::TooFewNodes,
        Rebuild::NoRoom(_) => api::Rebuild::NoRoom,
    };
    api::Headroom {
        node: rebuild(&headroom.node),
        zone: headroom.zone.as_ref().map(rebuild),
        copies_without_room: headroom.shortage.as_ref().map_or(0, |shortage| shortage.copies),
        summary: format!("{headroom}{cold}"),
    }
}

fn member(status: &Status, view: &View, id: NodeId, peer: &Peer, copies: api::CopyCounts) -> api::Member {
    let seen = status.health.iter().find(|(node, _)| *node == id).map(|(_, seen)| seen);
    let report = seen.map(|seen| seen.beat.report);
    let usage = status.usage.nodes.get(&id).filter(|_| peer.health != Health::Down);
    api::Member {
        id: id.to_string(),
        zone: peer.zone.to_string(),
        state: safety::state(peer).to_owned(),
        member_state: Some(match peer.state {
            NodeState::Joining => api::MemberState::Joining,
            NodeState::Draining => api::MemberState::Draining,
            NodeState::Lost => api::MemberState::Lost,
            NodeState::Gone => api::MemberState::Gone,
            NodeState::Up | NodeState::Away => api::MemberState::Up,
        }),
        health: match peer.health {
            Health::Up => api::Health::Up,
            Health::Suspect => api::Health::Suspect,
            Health::Down => api::Health::Down,
        },
        empty: safety::is_empty(view, id),
        down_since_ms: None,
        read_only: peer.has(Problem::ReadOnly),
        impaired: peer.problem().is_some(),
        problems: peer.problems().map(|problem| problem.word().to_owned()).collect(),
        sick: view.is_sick(id),
        catching_up: peer.verdict.is_catching_up,
        why: safety::explain(view, id),
        address: peer.address.clone(),
        http_address: peer.http_address.clone(),
        version: None,
        capacity: peer.capacity,
        starts: peer.starts,
        shards: view.held_by(id).len(),
        voter: view.voters.contains(&id),
        copies,
        filling: status.outlook.to(id).map(|left| api::Filling {
            copies: left.copies,
            bytes: left.bytes,
            eta_s: left.eta_s,
        }),
        seen_ms_ago: seen.map(|seen| seen.age_ms),
        seen_by: seen.map(|seen| api::SeenBy { count: seen.heard.by, of: seen.heard.of }),
        epoch: seen.map(|seen| seen.beat.epoch),
        series: report.map(|report| report.series),
        samples_per_second: status.samples_per_s.get(&id).copied(),
        data_bytes: report.filter(|report| report.disk_total > 0).map(|report| report.data_bytes),
        load: report.map(|report| f64::from(report.load_permille) / 1000.0),
        damaged: report.map(|report| report.damage),
        disk: report.filter(|report| report.disk_total > 0).map(|report| api::Disk {
            free_bytes: status.usage.disk_free(id, report.disk_free),
            total_bytes: report.disk_total,
            reserve_bytes: peer.reserve_bytes,
        }),
        fullness: api::Fullness {
            disk: usage.and_then(|usage| usage.disk).map(|gauge| gauge.used),
            series: usage.and_then(|usage| usage.series).map(|gauge| gauge.used),
        },
        snapshots: usage.and_then(|usage| usage.snapshots).map(crate::admin::node::snapshot_totals),
    }
}

fn count_copies(view: &View) -> BTreeMap<NodeId, api::CopyCounts> {
    let mut held: BTreeMap<NodeId, api::CopyCounts> = BTreeMap::new();
    for replica in view.placement.shards().iter().flatten() {
        let copies = held.entry(replica.node).or_default();
        match replica.state {
            ReplicaState::Initializing { .. } => copies.initializing += 1,
            // A new replica that is complete already serves reads, so it counts as available before its move ends.
            ReplicaState::Available | ReplicaState::Arrived => copies.available += 1,
            ReplicaState::Leaving => copies.leaving += 1,
        }
    }
    held
}

fn repair(Status { repair, .. }: &Status) -> api::Repair {
    api::Repair {
        windows_compared: repair.compared,
        windows_divergent: repair.divergent,
        divergent_now: repair.divergent_now,
        rows_fetched: repair.rows,
        rows_appended: repair.appended,
        bytes_fetched: repair.bytes,
        running: repair.running,
        waiting: repair.waiting,
        eta_ms: repair.eta_ms,
        copying: repair.copying,
        copied: repair.copied,
    }
}

fn hints(Status { hints, .. }: &Status) -> api::Hints {
    let nodes = hints.waiting.iter().map(|&(id, bytes)| api::HintBacklog { id: id.to_string(), bytes });
    api::Hints {
        bytes: hints.counts.bytes,
        queued_bytes: hints.queued_bytes,
        kept: hints.counts.added,
        replayed: hints.replayed.delivered,
        dropped: hints.replayed.dropped + hints.lost,
        dropped_bytes: hints.counts.dropped_bytes,
        expired_bytes: hints.counts.expired_bytes + hints.replayed.expired_bytes,
        nodes: nodes.collect(),
    }
}

fn placement(view: &View) -> api::Placement {
    let shards = (0..=u16::MAX).zip(view.placement.shards()).zip(safety::copies(view));
    let shards = shards.map(|((shard, replicas), copies)| api::PlacedShard {
        shard,
        state: match copies.live {
            _ if !copies.is_available => api::ShardState::Unavailable,
            live if live < usize::from(view.replication_factor) => api::ShardState::UnderReplicated,
            _ => api::ShardState::Ok,
        },
        live: copies.live,
        r#move: match view.placement.phase(Shard(shard)) {
            Phase::Settled => None,
            Phase::Copying(_) => Some("copying".to_owned()),
            Phase::CutOver => Some("cut-over".to_owned()),
        },
        need: copies.need,
        replicas: replicas.iter().map(replica).collect(),
    });
    api::Placement {
        epoch: view.epoch(),
        replication_factor: view.replication_factor,
        shards: shards.collect(),
    }
}

fn replica(replica: &Replica) -> api::Replica {
    let state = match replica.state {
        ReplicaState::Initializing { .. } => api::ReplicaState::Initializing,
        ReplicaState::Available => api::ReplicaState::Available,
        ReplicaState::Leaving => api::ReplicaState::Leaving,
        ReplicaState::Arrived => api::ReplicaState::Arrived,
    };
    api::Replica { node: replica.node.to_string(), state }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_down_since_its_last_heartbeat_only_if_this_node_missed_the_failure() {
        assert_eq!(down_since_ms(90_000, Some(60_000), Some(31_000)), 60_000);
        assert_eq!(down_since_ms(90_000, Some(60_000), Some(80_000)), 10_000);
        // A new leader counts the age of a heartbeat from its election.
        assert_eq!(down_since_ms(90_000, Some(60_000), Some(2_000)), 60_000);
        assert_eq!(down_since_ms(90_000, None, None), 90_000);
    }
}
