//! The leader's admission of proposals to the Raft log.
//!
//! These checks run before a command is logged, because all releases in a cluster must apply the log identically.

use super::controller::Controller;
use super::event::Target;
use super::message::{Answer, Call};
use super::proposal::{Purpose, Waiting};
use crate::event::SUSPECT_MS;
use crate::raft::Dropped;
use cluster_core::placement::NodeId;
use cluster_core::state::{Command, CommandRequest, Fault, Outcome, Refusal, State};
use cluster_core::stop::{Reason, copied};
use planted::plant;
use std::collections::BTreeMap;

/// Time for which an address is asked, before it counts as not being that of the process that claims it.
const INQUIRY_MS: u64 = 20_000;

/// The open inquiries about addresses that two members claim, by the boot id of the starting process. An answer thus
/// never predates the start that it decides.
#[derive(Default)]
pub(super) struct Inquiries(BTreeMap<u128, Inquiry>);

struct Inquiry {
    since_ms: u64,
    /// The node that has answered at the address.
    occupant: Option<NodeId>,
}

impl Inquiries {
    pub fn answer(&mut self, boot: u128, occupant: NodeId) {
        self.0.entry(boot).and_modify(|inquiry| inquiry.occupant = Some(occupant));
    }

    /// Ends and returns the inquiry for `boot` if it is answered or has timed out. Begins one if there is none.
    fn poll(&mut self, now_ms: u64, boot: u128) -> Option<Inquiry> {
        self.0.retain(|_, inquiry| now_ms < inquiry.since_ms + 2 * INQUIRY_MS);
        let inquiry = self.0.entry(boot).or_insert(Inquiry { since_ms: now_ms, occupant: None });
        if inquiry.occupant.is_none() && now_ms < inquiry.since_ms + INQUIRY_MS {
            return None;
        }
        self.0.remove(&boot)
    }
}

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
        match self.free_address(&request) {
            Ok(()) => self.with_member(|member| member.propose(request.encode(), token)),
            Err(why) => self.dropped(token, why),
        }
    }

    /// Takes an address from another member's record if the starting node answers there. If it does not, the state
    /// machine refuses the start.
    ///
    /// # Errors
    /// Fails while the address is being asked. The start is then retried.
    fn free_address(&mut self, start: &CommandRequest) -> Result<(), Dropped> {
        let (Command::RegisterStart { node, profile, .. }, Some(state)) = (&start.command, &self.state)
        else {
            return Ok(());
        };
        let Some(command) = self.state_after_log(state).displacement(&start.command) else { return Ok(()) };
        let Some(inquiry) = self.inquiries.poll(self.now_ms, profile.boot) else {
            let purpose = Purpose::Identify(profile.boot);
            if !self.pending.has_call(|pending| *pending == purpose) {
                self.call(
                    Target::Address(profile.address.clone()),
                    Call::Identify.encode(self.file.cluster),
                    purpose,
                );
            }
            return Err(Dropped::Busy);
        };
        if inquiry.occupant == Some(*node) {
            let token = self.pending.begin(Waiting::Unheeded);
            let request = CommandRequest { token: self.profile.boot.wrapping_add(token.into()), command };
            self.with_member(|member| member.propose(request.encode(), token));
        }
        Ok(())
    }

    /// Returns the state to which the next log entry will be applied, if that entry commits.
    pub(super) fn state_after_log(&self, state: &State) -> State {
        let mut state = state.clone();
        plant!(PatchStaleState, return state);
        if let Some(member) = &self.member {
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
            Waiting::Read { .. } | Waiting::Change | Waiting::Unheeded => {}
        }
    }

    /// Returns the answer for a process that claims a node's identity while the registered process sends heartbeats.
    /// The claimant retries at first, because the last heartbeat may have come from its predecessor.
    pub(super) fn contest(&mut self, node: NodeId, starts: u64, boot: u128) -> Option<Answer> {
        let known = &self.state.as_ref()?.nodes().get(&node)?.profile;
        let (is_me, last) = (node == self.file.node, self.detector.last_beat(node).map(|beat| beat.boot));
        let is_silent = self.detector.sighting(self.now_ms, node).age_ms >= SUSPECT_MS;
        // The state machine rejects lower start counts.
        if starts <= known.starts || last == Some(boot) || (is_silent && !is_me) {
            return None;
        }
        let refusal = Refusal::new(Fault::Directory(Reason::Copied), copied(node, &known.address));
        let contested_ms = self.now_ms - self.detector.claimed(self.now_ms, node, boot);
        Some(match is_me || (last.is_some() && contested_ms >= 2 * SUSPECT_MS) {
            true => Answer::Taken { index: 0, result: Err(refusal), state: None },
            false => Answer::Busy,
        })
    }
}
