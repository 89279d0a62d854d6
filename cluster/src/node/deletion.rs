//! Deleting series everywhere.

use super::performer::Ask;
use super::{Error, Node};
use crate::control::{Answer, Call, ControlError};
use crate::placement::NodeId;
use crate::state::{Command, DELETING, Fault, Outcome, Refusal};
use crate::transport::Kind;
use crate::view::Health;
use model::{Deletion, Matcher, TimeRange};

/// How long a node may take to say which features it knows.
const ASK_MS: u64 = 3_000;
/// How long nodes that answer may take to make a deletion, and how often that is looked at.
const MADE_WITHIN_MS: u64 = 10_000;
const LOOK_MS: u64 = 50;

impl Node {
    /// Deletes the samples that there are now of the series that satisfy all matchers of one selector, on all nodes. When it returns no node that
    /// answers has them; one that is away deletes them before it answers again.
    ///
    /// # Errors
    /// When no leader took it in time, or a node does not know deletions yet.
    pub async fn delete(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Result<(), Error> {
        self.agree_on_deletions().await?;
        let bytes = Deletion { number: 0, selectors, range }.encode();
        let outcome = self.propose(Command::DeleteSeries { deletion: bytes }).await?;
        let Outcome::Record { id, .. } = outcome else {
            return Err(Refusal::invalid("BUG: a deletion has no number").into());
        };
        self.catch_up().await?;
        let performer = &self.shared.performer;
        let end_ms = performer.now_ms() + MADE_WITHIN_MS;
        loop {
            let late = self.still_deleting(id as i64);
            if late.is_empty() {
                return Ok(());
            }
            if performer.now_ms() >= end_ms {
                let text = format!(
                    "the deletion is agreed on, and not made within {} s by {}, which can answer with the samples until it is",
                    MADE_WITHIN_MS / 1000,
                    late.join(", ")
                );
                return Err(Refusal::new(Fault::Conflict, text).into());
            }
            performer.pause(LOOK_MS).await;
        }
    }

    /// The addresses of nodes that answer and do not work under a view with this deletion yet.
    fn still_deleting(&self, number: i64) -> Vec<String> {
        let view = self.view();
        let health = self.shared.health.lock().clone();
        let is_late = |node: NodeId| match health.nodes.iter().find(|(other, _)| *other == node) {
            _ if node == view.me => view.deleted < number,
            Some((_, seen)) => seen.health == Health::Up && seen.beat.epoch < view.epoch(),
            None => false,
        };
        let late = view.nodes.iter().filter(|(node, _)| is_late(**node));
        late.map(|(_, peer)| peer.address.clone()).collect()
    }

    /// Before the first deletion of a cluster all nodes must know what that is; a release that does not would show the samples again.
    async fn agree_on_deletions(&self) -> Result<(), Error> {
        if self.shared.state().await?.feature_version() >= DELETING {
            return Ok(());
        }
        let view = self.view();
        for (node, peer) in view.nodes.iter().filter(|(node, _)| **node != view.me) {
            let body = Call::Features.encode(view.cluster).into();
            let ask = Ask { to: *node, kind: Kind::Control, body, timeout_ms: ASK_MS };
            let answer = self.shared.performer.ask(ask).await.ok();
            let knows = answer.and_then(|answer| Answer::decode(&answer).ok());
            if !matches!(knows, Some(Answer::Features(version)) if version >= DELETING) {
                let text = format!(
                    "before series are deleted for the first time, all nodes must run a release that can; the node at {} did not answer that it does: start it, upgrade it, or remove it from the cluster",
                    peer.address
                );
                return Err(Refusal::new(Fault::Conflict, text).into());
            }
        }
        self.propose(Command::RaiseFeatures { version: DELETING }).await?;
        Ok(())
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        Error::Control(ControlError::Refused(refusal))
    }
}
