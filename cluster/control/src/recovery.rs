//! The controller's part in accepting a loss ([`cluster_core::loss`]): it answers surveys and installs a recovery.

use super::controller::Controller;
use super::event::Effect;
use super::message::Answer;
use cluster_core::loss::{Recovery, Survey};
use cluster_core::placement::{NodeId, NodeState};
use cluster_core::state::{Fault, Outcome, Refusal, State};
use cluster_core::wire::Id;

impl Controller {
    /// Returns whether a caller belongs to the cluster and is not known to be removed.
    pub(super) fn may_be_member(&self, caller: Option<NodeId>) -> bool {
        let node = caller.and_then(|id| self.state.as_ref()?.nodes().get(&id));
        node.is_none_or(|node| node.state != NodeState::Gone) && caller.is_some()
    }

    pub(super) fn answer_survey(&mut self, id: u64) {
        match self.survey() {
            Some(survey) => self.out.push(Effect::Survey { id, survey }),
            None => self.respond(id, Answer::Busy),
        }
    }

    fn survey(&self) -> Option<Survey> {
        let (member, state) = (self.member.as_ref()?, self.state.as_ref()?);
        let position = member.position()?;
        let heard = self.detector.not_down(state.nodes().keys().copied());
        Some(Survey {
            state: self.state_after_log(state).encode(),
            applied: state.applied(),
            position,
            epoch: self.file.epoch,
            leads: member.leads(),
            voters: member.membership().voters.clone(),
            heard: heard.iter().map(Id::of).collect(),
            compared: Vec::new(),
        })
    }

    /// Starts to install a recovery. The caller sees it take effect in its view.
    pub(super) fn recover(&mut self, id: u64, recovery: Recovery) {
        let result = self.install(recovery).map(|()| Outcome::Done);
        self.respond(id, Answer::Taken { index: 0, result, state: None });
    }

    fn install(&mut self, Recovery { state: bytes, term, expected }: Recovery) -> Result<(), Refusal> {
        let state = State::decode(&bytes).map_err(Refusal::invalid)?;
        let Some(member) = self.member.as_mut().filter(|member| member.position() == Some(expected)) else {
            let text =
                "the control plane has changed meanwhile; check `sarsen status`, and run the command again";
            return Err(Refusal::new(Fault::Conflict, text));
        };
        let members = state.members().map(|(_, node)| (node.member, node.incarnation)).collect();
        let effects = member.recover((state.applied(), term), members, bytes).map_err(Refusal::invalid)?;
        self.perform(effects);
        Ok(())
    }
}
