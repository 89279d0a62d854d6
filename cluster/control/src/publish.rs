//! Builds the [`View`] from the replicated state and this node's observations.

use super::controller::Controller;
use super::event::Effect;
use cluster_core::faults::{Mistake, planted};
use cluster_core::placement::{NodeId, NodeState};
use cluster_core::probe::{Evidence, Report};
use cluster_core::state::tombstones::{WIPE, is_wipe};
use cluster_core::state::{Gone, Node, Profile, State, Table};
use cluster_core::view::{Departed, Health, Obstacle, Peer, View};
use model::Deletion;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The last view and progress message that the controller has emitted.
#[derive(Default)]
pub(super) struct Publisher {
    view: Option<Arc<View>>,
    /// Whether nothing but the health of nodes can have changed since `view` was built.
    is_current: bool,
    /// Applied index of `view`.
    shown: u64,
    progress: String,
}

impl Publisher {
    pub fn invalidate(&mut self) {
        self.is_current = false;
    }
}

impl Controller {
    /// Returns the view of the last [`Effect::View`].
    pub fn view(&self) -> Option<&Arc<View>> {
        self.publisher.view.as_ref()
    }

    /// Emits a progress message, unless it repeats the previous one.
    pub(super) fn report_progress(&mut self, text: String) {
        if self.publisher.progress != text {
            self.publisher.progress.clone_from(&text);
            self.out.push(Effect::Progress(text));
        }
    }

    /// Emits a new view if anything in it has changed.
    pub(super) fn publish(&mut self) {
        // The state received when joining may be newer than the first snapshot. Never publish an older one.
        let is_news =
            |state: &&State| state.applied() >= self.publisher.shown || planted(Mistake::ViewGoesBack);
        let Some(state) = self.state.as_ref().filter(is_news) else { return };
        let epoch = state.placement().epoch();
        if epoch < self.file.epoch {
            // The log is behind the epoch in the node file: entries were lost in a power failure, or the newer state
            // came directly from the leader. A node must never return to an older epoch, so wait for the log.
            let text = format!(
                "waiting for placement {}: this node had accepted it before, but its log only reaches {epoch}",
                self.file.epoch
            );
            return self.report_progress(text);
        }
        if !self.publisher.is_current {
            self.detector.drop_outdated(|node| Some(state.nodes().get(&node)?.profile.starts));
        }
        let is_same = |(id, peer): (&NodeId, &Peer)| {
            (peer.health, peer.is_read_only, peer.is_damaged) == self.observed(*id)
                && (peer.obstacle != Some(Obstacle::Stopping) || self.is_heard(*id))
        };
        if self.publisher.is_current
            && self.publisher.view.as_ref().is_some_and(|view| view.nodes.iter().all(is_same))
        {
            return;
        }
        let view = View {
            cluster: state.cluster().id,
            key: state.cluster().key(),
            me: self.file.node,
            placement: state.placement().clone(),
            replication_factor: state.replication_factor(),
            nodes: self.peers(state),
            gone: state.nodes().iter().filter_map(|(id, node)| Some((*id, departed(node)?))).collect(),
            namespaces: state.namespaces().clone(),
            details: state.details().clone(),
            jobs: state.jobs().clone(),
            deleted: state.deleted(),
            deletions: deletions(state, self.publisher.view.as_deref()),
            leader: self.leader().1,
            voters: self.voters(),
            has_data: state.has_data(),
            move_bytes_per_second: match state.settings().move_bytes_per_second {
                0 => None,
                bytes => Some(bytes),
            },
            autopilot_paused: state.settings().autopilot_paused,
            lease: state.settings().lease.as_ref().map(|lease| (lease.holder.clone(), lease.ttl_ms)),
        };
        (self.publisher.is_current, self.publisher.shown) = (true, state.applied());
        if self.publisher.view.as_deref() != Some(&view) {
            if epoch > self.file.epoch && !planted(Mistake::ForgetEpoch) {
                self.file.epoch = epoch;
                self.out.push(Effect::Remember(self.file));
            }
            let view = Arc::new(view);
            self.publisher.view = Some(view.clone());
            self.out.push(Effect::View(view));
        }
    }

    fn is_heard(&self, node: NodeId) -> bool {
        node == self.file.node || !self.detector.is_silent(node, &self.options)
    }

    fn report_of(&self, node: NodeId) -> Option<&Report> {
        match self.detector.evidence(node)? {
            Evidence::Reported(report) => Some(report),
            _ => None,
        }
    }

    /// Returns a node's health, and whether it is read-only and damaged. A probe is more recent than a heartbeat.
    fn observed(&self, node: NodeId) -> (Health, bool, bool) {
        let (health, beat) = match node == self.file.node {
            true => (Health::Up, self.status.report),
            false => self.detector.shown(self.now_ms, node, self.leads(), &self.options),
        };
        match self.report_of(node) {
            Some(report) => (health, report.is_read_only, report.is_damaged),
            None => (health, beat.is_read_only(), beat.damage > 0),
        }
    }

    fn peers(&self, state: &State) -> BTreeMap<NodeId, Peer> {
        let members = || state.nodes().iter().filter(|(_, node)| node.state != NodeState::Gone);
        let up: Vec<NodeId> =
            members().map(|(id, _)| *id).filter(|id| self.observed(*id).0 == Health::Up).collect();
        let mut blocked: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
        for sender in &up {
            for node in self.report_of(*sender).into_iter().flat_map(|report| &report.unreachable) {
                blocked.entry(*node).or_default().push(*sender);
            }
        }
        let peer = |(id, node): (&NodeId, &Node)| {
            let Profile { address, http_address, zone, capacity, starts, .. } = node.profile.clone();
            let (health, is_read_only, is_damaged) = self.observed(*id);
            // Leave this node out of the list: its report lags behind its probe results, which `obstacle` uses.
            let mut unreachable_from = blocked.remove(id).unwrap_or_default();
            unreachable_from.retain(|sender| *sender != self.file.node);
            let senders = up.len() - usize::from(up.contains(id));
            let obstacle = self.obstacle(*id, unreachable_from.len(), senders);
            let peer = Peer {
                address,
                http_address,
                zone,
                capacity,
                state: node.state,
                health,
                obstacle,
                unreachable_from,
                is_read_only,
                is_damaged,
                is_open: self.report_of(*id).map(|report| report.is_open),
                starts,
            };
            (*id, peer)
        };
        members().map(peer).collect()
    }

    /// Returns the most severe reason why `node` does not take every write. Of the `senders` other nodes that are up,
    /// `blocked` report that they cannot reach it.
    fn obstacle(&self, node: NodeId, blocked: usize, senders: usize) -> Option<Obstacle> {
        if planted(Mistake::CountUnreachable) || planted(Mistake::CountSuspect) {
            return None;
        }
        let is_me = node == self.file.node;
        let own = match self.detector.evidence(node) {
            None if is_me => None,
            None | Some(Evidence::Unreachable) => Some(Obstacle::Unreachable),
            Some(Evidence::Behind) => Some(Obstacle::Behind),
            Some(Evidence::Reached) => None,
            Some(Evidence::Reported(report)) => report.obstacle,
        };
        // A node that announced its stop keeps serving, but only until it falls silent.
        let own = own.filter(|own| *own != Obstacle::Stopping || self.is_heard(node));
        let others = match blocked {
            0 => None,
            _ if 2 * blocked > senders => Some(Obstacle::Unreachable),
            _ => Some(Obstacle::PartlyUnreachable),
        };
        [own, others].into_iter().flatten().min()
    }
}

/// Returns the committed deletions, reusing the previous view's list if it is unchanged.
fn deletions(state: &State, before: Option<&View>) -> Arc<[Arc<Deletion>]> {
    let records = state.records(Table::Tombstones);
    let known = before.map(|view| &view.deletions);
    if let Some(known) = known
        && known.iter().map(|deletion| deletion.number).eq(records.keys().map(|id| *id as i64))
        && known.iter().zip(records.values()).all(|(one, record)| record.bytes != *WIPE || is_wipe(one))
    {
        return known.clone();
    }
    // Skip undecodable records. Older releases allowed arbitrary bytes in this table, but never wrote any.
    records
        .iter()
        .filter_map(|(id, record)| Deletion::decode(*id as i64, &record.bytes).map(Arc::new))
        .collect()
}

fn departed(node: &Node) -> Option<Departed> {
    let Gone { at_ms, heir } = node.gone;
    let address = node.profile.address.clone();
    (node.state == NodeState::Gone).then_some(Departed { address, at_ms, heir })
}
