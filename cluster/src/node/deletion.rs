//! Cluster-wide deletion of series.

use super::performer::Ask;
use super::{Error, Node};
use crate::control::{Answer, Call, ControlError};
use crate::placement::NodeId;
use crate::state::{Command, DELETING, Fault, Outcome, Refusal};
use crate::transport::Kind;
use crate::view::Health;
use model::{Deletion, Matcher, TimeRange};

/// Timeout for asking a peer for its feature version.
const ASK_MS: u64 = 3_000;
/// Timeout for all live nodes to apply a deletion. Progress is polled every [`LOOK_MS`].
const MADE_WITHIN_MS: u64 = 10_000;
const LOOK_MS: u64 = 50;

impl Node {
    /// Deletes, on all nodes, the existing samples in `range` of the series that match any selector. On success no
    /// live node has the samples. A node that is down deletes them before it serves requests again.
    ///
    /// # Errors
    /// Fails if the deletion is not committed or applied in time, or if a node does not support deletions.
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

    /// Returns the addresses of the live nodes that have not yet accepted a view with deletion `number`.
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

    /// Enables the deletion feature after checking that every node supports it. A node running an older release would
    /// make the deleted samples reappear.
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
