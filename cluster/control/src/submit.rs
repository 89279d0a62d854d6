//! The leader's admission of proposals to the Raft log.
//!
//! These checks run before a command is logged, because all releases in a cluster must apply the log identically.

use super::controller::Controller;
use super::message::Answer;
use super::proposal::Waiting;
use cluster_core::faults::{Mistake, planted};
use cluster_core::placement::NodeId;
use cluster_core::state::{Command, CommandRequest, Fault, Outcome, Refusal, State};
use cluster_core::stop::{Reason, copied};

impl Controller {
    /// Appends a request to the log, unless its result is already known.
    pub(super) fn submit(&mut self, mut request: CommandRequest, waiting: Waiting) {
        let Some(state) = &self.state else { return };
        if let Some(result) = state.result_of(request.token) {
            return self.report_result(waiting, state.applied(), result.clone());
        }
        if let Command::PatchNamespace { .. } = request.command {
            request.command = self.state_after_log(state).resolve(request.command);
        }
        let token = self.pending.begin(waiting);
        self.with_member(|member| member.propose(request.encode(), token));
    }

    /// Returns the state to which the next log entry will be applied, if that entry commits.
    pub(super) fn state_after_log(&self, state: &State) -> State {
        let mut state = state.clone();
        if let Some(member) = self.member.as_ref().filter(|_| !planted(Mistake::PatchStaleState)) {
            member.undelivered().iter().for_each(|(index, command)| state.replay(*index, command));
        }
        state
    }

    /// Passes the result of the command at `index` to its proposer.
    pub(super) fn report_result(&mut self, waiting: Waiting, index: u64, result: Result<Outcome, Refusal>) {
        match waiting {
            Waiting::Proposal(key) => self.answered(key, index, result),
            Waiting::Request { id, joins } => {
                let state = self.state.as_ref().filter(|_| joins && result.is_ok()).map(State::encode);
                self.respond(id, Answer::Taken { index, result, state });
            }
            Waiting::Read { .. } | Waiting::Change => {}
        }
    }

    /// Returns the answer for a process that claims a node's identity while the registered process sends heartbeats.
    /// The claimant retries at first, because the last heartbeat may have come from its predecessor.
    pub(super) fn contest(&mut self, node: NodeId, starts: u64, boot: u128) -> Option<Answer> {
        let known = &self.state.as_ref()?.nodes().get(&node)?.profile;
        let (is_me, last) = (node == self.file.node, self.detector.last_beat(node).map(|beat| beat.boot));
        let is_silent =
            self.detector.sighting(self.now_ms, node, &self.options).age_ms >= self.options.suspect_ms;
        // The state machine rejects lower start counts.
        if starts <= known.starts || last == Some(boot) || (is_silent && !is_me) {
            return None;
        }
        let refusal = Refusal::new(Fault::Directory(Reason::Copied), copied(node, &known.address));
        let contested_ms = self.now_ms - self.detector.claimed(self.now_ms, node, boot);
        Some(match is_me || (last.is_some() && contested_ms >= 2 * self.options.suspect_ms) {
            true => Answer::Taken { index: 0, result: Err(refusal), state: None },
            false => Answer::Busy,
        })
    }
}
