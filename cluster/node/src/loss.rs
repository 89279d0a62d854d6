//! Continues without nodes that are permanently lost. [`cluster_core::loss`] makes the decisions.

use super::control::Input;
use super::performer::PeerRequest;
use super::shared::Shared;
use super::{Error, Node};
use cluster_control::{Answer, Call, ControlError};
use cluster_core::loss::{Compared, Plan, Surveys};
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use cluster_core::state::{Command, Fault, Refusal};
use model::ShardSet;
use std::collections::BTreeSet;
use tokio::sync::oneshot;

/// Timeout for a peer's answer, which may carry the whole state.
const ASK_MS: u64 = 10_000;
/// Timeout for this node to accept the placement of a recovery.
const RECOVER_MS: u64 = 30_000;

impl Node {
    /// Asks all other members what the loss of the nodes `lost` would mean. Changes nothing.
    ///
    /// # Errors
    /// Fails if one of them does not answer, or as [`Surveys::plan`] does.
    pub async fn plan_loss(&self, lost: &BTreeSet<NodeId>) -> Result<Plan, Error> {
        let (view, mut surveys) = (self.view(), Surveys::default());
        for &node in view.nodes.keys().filter(|node| **node == view.me || !lost.contains(node)) {
            let Some(Answer::Survey(survey)) = self.call(node, Call::Survey).await else {
                let text = format!(
                    "every node that is not lost must take part, but node {node} ({}) does not; start it, upgrade it, \
                     or name it too if it is lost",
                    view.address_of(node)
                );
                return Err(Refusal::new(Fault::Conflict, text).into());
            };
            surveys.add(node, survey);
        }
        Ok(surveys.plan(lost, u64::try_from(self.shared.now().wall.0).unwrap_or(0))?)
    }

    /// Permanently removes the nodes `lost`, whatever only they had, and returns the plan that was carried out. Works
    /// without a majority of the voters. A repeated call changes nothing, and returns an empty plan.
    ///
    /// # Errors
    /// Fails like [`Node::plan_loss`], or with [`Error::Unconfirmed`].
    pub async fn accept_loss(&self, lost: &BTreeSet<NodeId>) -> Result<Plan, Error> {
        let mut plan = self.plan_loss(lost).await?;
        match &mut plan.recovery {
            None if plan.nodes.is_empty() => {}
            None => drop(self.propose(Command::AcceptLoss { loss: plan.loss.clone() }).await?),
            Some((founder, recovery)) => {
                // Without an answer the recovery may still be under way.
                let answer = self.call(*founder, Call::Recover(std::mem::take(recovery))).await;
                if let Some(Answer::Taken { result: Err(refusal), .. }) = answer {
                    return Err(refusal.into());
                }
            }
        }
        let is_done = self.shared.view_where(|view| {
            view.leader.is_some_and(|leader| !lost.contains(&leader))
                && lost.iter().all(|node| !view.nodes.contains_key(node))
        });
        if self.shared.performer.within(RECOVER_MS, is_done).await.is_none() {
            let why = ControlError::NoLeader("the remaining nodes have not confirmed the loss".to_owned());
            return Err(Error::Unconfirmed(Box::new(why.into())));
        }
        // A node that was away may know none of the others, and would ignore their leader.
        let (view, state) = (self.view(), self.shared.state().await?.encode());
        for &node in view.nodes.keys().filter(|node| **node != view.me) {
            self.call(node, Call::Introduce(state.clone())).await;
        }
        Ok(plan)
    }

    /// Calls the controller of any member, including this node. Returns `None` if it does not answer.
    async fn call(&self, to: NodeId, call: Call) -> Option<Answer> {
        let (view, shared) = (self.view(), &self.shared);
        let body = call.encode(view.cluster);
        let answer = if to == view.me {
            let (done, answer) = oneshot::channel();
            let respond = Box::new(move |answer| drop(done.send(answer)));
            shared.inputs.send(Input::Request { from: Some(to), body, respond }).await.ok()?;
            answer.await.ok()?.ok()?
        } else {
            let ask = PeerRequest { to, kind: Kind::Control, body: body.into(), timeout_ms: ASK_MS };
            shared.performer.ask(ask).await.ok()?
        };
        Answer::decode(&answer).ok()
    }
}

impl Shared {
    /// Returns the results of repair's comparisons. Those of a damaged shard prove nothing, and are left out.
    pub fn compared(&self) -> Vec<Compared> {
        let Some(data) = self.data() else { return Vec::new() };
        let damaged: ShardSet = data.replica.damage().iter().map(|damage| damage.shard).collect();
        let mut compared = data.compared.lock().clone();
        compared.retain(|one| !damaged.contains(model::Shard(one.shard as u16)));
        compared
    }
}
