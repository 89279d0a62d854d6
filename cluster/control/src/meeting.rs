//! Spreads the replicated state where the Raft log does not reach.
//!
//! A node may be cut off from the leader, or the leader may have joined while the node was away. A node ignores Raft
//! messages until it knows their sender.

use super::controller::Controller;
use super::event::Target;
use super::message::{Answer, Call};
use super::proposal::{Owner, Purpose};
use cluster_core::placement::NodeId;
use cluster_core::state::State;

/// Interval between attempts.
const MEET_MS: u64 = 5_000;
/// Time without a Raft message after which a node polls its peers for the state.
const UNLED_MS: u64 = 1_000;
/// Interval between polls. Requests that meet a newer placement wait for the next one.
const POLL_MS: u64 = 200;

/// Earliest times of the next attempts to request and to send the state.
#[derive(Default)]
pub(super) struct Meeting {
    ask_ms: u64,
    /// Time at which the state is next sent to the voters. `None` while a leader is known.
    introduce_ms: Option<u64>,
    poll_ms: u64,
    polls: usize,
}

impl Meeting {
    /// Records that the leader has sent a Raft message.
    pub fn led(&mut self, now_ms: u64) {
        self.poll_ms = now_ms + UNLED_MS;
    }
}

impl Controller {
    /// Handles a Raft message from an unknown node by registering again, because the response carries the current
    /// state. The sender may be the leader, in which case this node cannot learn about it from the log.
    pub(super) fn meet(&mut self) {
        let asks = self.pending.proposals().any(|(owner, _)| owner == Owner::Register);
        if !asks && self.now_ms >= self.meeting.ask_ms {
            self.meeting.ask_ms = self.now_ms + MEET_MS;
            self.propose_start();
        }
    }

    /// Adopts another node's state if it is newer. Log entries up to its applied index are then skipped.
    pub(super) fn learn(&mut self, bytes: &[u8]) {
        let Ok(told) = State::decode(bytes) else { return };
        let is_news = |own: &State| own.cluster() == told.cluster() && own.applied() < told.applied();
        if self.state.as_ref().is_some_and(is_news) {
            self.set_state(told);
        }
    }

    /// Asks the peers in turn for a newer state, while no leader reaches this node.
    pub(super) fn poll(&mut self) {
        let Some(state) = self.state.as_ref().filter(|_| self.has_joined() && !self.leads()) else { return };
        if self.now_ms < self.meeting.poll_ms || self.pending.has_call(|purpose| *purpose == Purpose::Poll) {
            return;
        }
        // Older releases do not know the call. A node without a view sends no probes, and must try anyway.
        let can_answer = |id: &NodeId| {
            self.view().is_none() || self.probed(*id).is_some_and(|report| report.measurements.is_some())
        };
        let peers: Vec<NodeId> = self.members().filter(|id| *id != self.me()).filter(can_answer).collect();
        let Some(turn) = self.meeting.polls.checked_rem(peers.len()) else { return };
        let body = Call::StateAfter(state.applied()).encode(self.file.cluster);
        self.meeting.polls += 1;
        self.meeting.poll_ms = self.now_ms + POLL_MS;
        self.call(Target::Node(peers[turn]), body, Purpose::Poll);
    }

    pub(super) fn answer_poll(&mut self, id: u64, applied: u64) {
        let state = self.state.as_ref().filter(|state| state.applied() > applied);
        self.respond(id, Answer::State(state.map(State::encode)));
    }

    /// Sends the state to the voters while there is no leader. A voter that was away has no leader to ask, and the
    /// election may need its vote.
    pub(super) fn introduce(&mut self) {
        if self.leader().1.is_some() {
            self.meeting.introduce_ms = None;
        } else if self.now_ms >= *self.meeting.introduce_ms.get_or_insert(self.now_ms + MEET_MS) {
            self.meeting.introduce_ms = None;
            let Some(state) = &self.state else { return };
            let (me, body) = (self.me(), Call::Introduce(state.encode()).encode(self.file.cluster));
            for voter in self.voters().into_iter().filter(|voter| *voter != me) {
                self.call(Target::Node(voter), body.clone(), Purpose::Greeting(voter));
            }
        }
    }
}
