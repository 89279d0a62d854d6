//! The cluster's feature version, which gates commands and messages that older releases do not understand.

use super::performer::PeerRequest;
use super::{Error, Node};
use cluster_control::{Answer, Call};
use cluster_core::peer::Kind;
use cluster_core::state::{Command, Fault, Refusal};

/// Timeout for asking a peer for its feature version.
const ASK_MS: u64 = 3_000;

impl Node {
    /// Raises the cluster's feature version to at least `version`. `feature` names its purpose in the error message.
    ///
    /// # Errors
    /// Fails if the version must be raised and a node does not confirm that it supports it.
    pub async fn require_feature(&self, version: u32, feature: &str) -> Result<(), Error> {
        if self.shared.state().await?.feature_version() >= version {
            return Ok(());
        }
        let view = self.view();
        for (node, peer) in view.nodes.iter().filter(|(node, _)| **node != view.me) {
            let body = Call::Features.encode(view.cluster).into();
            let ask = PeerRequest { to: *node, kind: Kind::Control, body, timeout_ms: ASK_MS };
            let answer = self.shared.performer.ask(ask).await.ok();
            let knows = answer.and_then(|answer| Answer::decode(&answer).ok());
            if !matches!(knows, Some(Answer::Features(known)) if known >= version) {
                let text = format!(
                    "{feature} requires a release that supports it on every node, but the node at {} did not confirm its support; start it, upgrade it, or remove it from the cluster",
                    peer.address
                );
                return Err(Refusal::new(Fault::Conflict, text).into());
            }
        }
        let raised = self.shared.propose(None, Command::RaiseFeatures { version }).await;
        // The command is refused if a concurrent request has raised the version further.
        if self.shared.state().await?.feature_version() >= version { Ok(()) } else { raised.map(drop) }
    }
}
