//! Builds the [`View`] from the replicated state and this node's observations.

use super::controller::Controller;
use super::event::{Effect, NodeReport};
use super::health::HealthEntry;
use cluster_core::headroom::Headroom;
use cluster_core::health::{self, Observation, Problem};
use cluster_core::placement::{NodeId, NodeState, Room};
use cluster_core::probe::Report;
use cluster_core::state::{Gone, Node, Profile, State, Table};
use cluster_core::view::{Departed, Health, Peer, View};
use cluster_core::view::{WIPE, is_wipe};
use model::Deletion;
use planted::plant;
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
    /// The measured room, as of the last heartbeat.
    room: Room,
    /// The applied index and the room from which the view's headroom was computed.
    forecast_at: (u64, Room),
}

impl Publisher {
    pub fn invalidate(&mut self) {
        self.is_current = false;
    }
}

fn states(view: &View) -> impl Iterator<Item = (NodeId, NodeState)> {
    view.nodes.iter().map(|(id, peer)| (*id, peer.state))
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

    /// Makes the next view follow the measured room.
    pub(super) fn update_room(&mut self) {
        let room = self.usage().room();
        if room != self.publisher.room {
            self.publisher.room = room;
            self.publisher.invalidate();
        }
    }

    /// Emits a new view if anything in it has changed.
    pub(super) fn publish(&mut self) {
        plant!(ViewGoesBack, self.publisher.shown = 0);
        // The state received when joining may be newer than the first snapshot. Never publish an older one.
        let is_news = |state: &&State| state.applied() >= self.publisher.shown;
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
            self.detector.expect(self.now_ms, state.members().map(|(id, _)| id));
        }
        let is_same = |(id, peer): (&NodeId, &Peer)| {
            peer.health == self.shown(*id)
                && peer.is_still_heard == self.is_still_heard(*id)
                && self.told_problems(*id).all(|(problem, applies)| peer.has(problem) == applies)
                && (!peer.has(Problem::Stopping) || self.is_heard(*id))
        };
        if self.publisher.is_current
            && self.publisher.view.as_ref().is_some_and(|view| view.nodes.iter().all(is_same))
        {
            return;
        }
        let mut view = View {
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
            headroom: self.view().map(|view| view.headroom.clone()).unwrap_or_default(),
        };
        // A forecast visits all pairs of nodes and shards, so a change of health does not repeat it.
        let forecast_at = (state.applied(), self.publisher.room.clone());
        if self.publisher.forecast_at != forecast_at {
            view.headroom = Headroom::new(&view, &self.publisher.room);
            self.publisher.forecast_at = forecast_at;
        }
        (self.publisher.is_current, self.publisher.shown) = (true, state.applied());
        if self.publisher.view.as_deref() != Some(&view) {
            plant!(ForgetEpoch, let epoch = self.file.epoch);
            if epoch > self.file.epoch {
                self.file.epoch = epoch;
                self.out.push(Effect::Remember(self.file));
            }
            let view = Arc::new(view);
            let before = self.publisher.view.replace(view.clone());
            // The leader's next estimate is a heartbeat away. Until then the status would show that no move is due.
            if before.is_some_and(|before| !states(&before).eq(states(&view))) {
                self.update_outlook();
                self.out.push(Effect::Outlook(self.tracker.outlook.clone()));
            }
            self.out.push(Effect::View(view));
        }
    }

    fn is_heard(&self, node: NodeId) -> bool {
        node == self.file.node || !self.detector.is_silent(node)
    }

    /// See [`Peer::is_still_heard`].
    fn is_still_heard(&self, node: NodeId) -> bool {
        if self.leads() {
            return node != self.file.node && self.detector.sighting(self.now_ms, node).is_still_heard();
        }
        // Without a leader, the last health table is never replaced.
        self.detector.told_of(node).is_some_and(HealthEntry::is_still_heard) && self.leader().1.is_some()
    }

    /// Returns the report in the reply to the last probe of a node.
    pub(super) fn probed(&self, node: NodeId) -> Option<&Report> {
        self.detector.evidence(node)?.report()
    }

    /// Returns the report in the last heartbeat of a node.
    pub(super) fn reported(&self, node: NodeId) -> NodeReport {
        if node == self.file.node { self.status.report } else { self.detector.report_of(node, self.leads()) }
    }

    fn shown(&self, node: NodeId) -> Health {
        match node == self.file.node {
            true => Health::Up,
            false => self.detector.shown(self.now_ms, node, self.leads()),
        }
    }

    /// Returns the problems that a heartbeat can report, each with whether it does. Empty if a probe has a report.
    fn told_problems(&self, node: NodeId) -> impl Iterator<Item = (Problem, bool)> {
        let beat = self.probed(node).is_none().then(|| self.reported(node));
        beat.into_iter()
            .flat_map(|beat| [(Problem::ReadOnly, beat.is_read_only()), (Problem::Damaged, beat.damage > 0)])
    }

    fn peers(&self, state: &State) -> BTreeMap<NodeId, Peer> {
        let observe =
            |id: NodeId| (id, Observation { health: self.shown(id), evidence: self.detector.evidence(id) });
        let verdicts =
            health::verdicts(self.file.node, &state.members().map(|(id, _)| observe(id)).collect());
        let peer = |((id, node), mut verdict): ((NodeId, &Node), health::Verdict)| {
            let Profile { address, http_address, zone, capacity, starts, .. } = node.profile.clone();
            verdict
                .problems
                .extend(self.told_problems(id).filter_map(|(problem, applies)| applies.then_some(problem)));
            // A node that announced its stop keeps serving, but only until it falls silent.
            verdict.problems.retain(|problem| *problem != Problem::Stopping || self.is_heard(id));
            let peer = Peer {
                address,
                http_address,
                zone,
                capacity,
                state: node.state,
                is_standby: node.profile.standby,
                health: self.shown(id),
                is_still_heard: self.is_still_heard(id),
                verdict,
                is_open: self.probed(id).map(|report| report.is_open),
                reserve_bytes: self
                    .probed(id)
                    .and_then(|report| report.measurements.as_ref())
                    .map_or(0, |measurements| measurements.reserve_bytes),
                starts,
            };
            (id, peer)
        };
        state.members().zip(verdicts.into_values()).map(peer).collect()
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
