//! Lets a node learn about peers that joined while it was away. It ignores their Raft messages until it knows them.

use super::controller::Controller;
use super::event::Target;
use super::message::Call;
use super::proposal::{Owner, Purpose};
use cluster_core::state::State;

/// Interval between attempts.
const MEET_MS: u64 = 5_000;

/// Earliest times of the next attempts to request and to send the state.
#[derive(Default)]
pub(super) struct Meeting {
    ask_ms: u64,
    /// Time at which the state is next sent to the voters. `None` while a leader is known.
    introduce_ms: Option<u64>,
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
