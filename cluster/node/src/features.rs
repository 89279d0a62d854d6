//! The cluster's feature version, which gates commands and messages that older releases do not understand.

use super::performer::PeerRequest;
use super::shared::Shared;
use super::{Error, Node};
use cluster_control::{Answer, Call};
use cluster_core::Feature;
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use cluster_core::state::{Command, Fault, Refusal};
use cluster_core::view::View;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Timeout for asking a peer for its feature version.
const ASK_MS: u64 = 3_000;

/// Interval between checks for peers whose feature version is unknown.
const INTERVAL_MS: u64 = 500;

pub(super) async fn follow(shared: Arc<Shared>) {
    loop {
        shared.learn_features().await;
        shared.performer.pause(INTERVAL_MS).await;
    }
}

impl Shared {
    /// Asks the peers whose feature version is unknown, so that their later death does not block new features.
    async fn learn_features(&self) {
        let view = self.known_view();
        for node in view.nodes.keys().filter(|node| **node != view.me && view.answers(**node)) {
            if self.known_features(&view, *node).is_none() {
                self.ask_features(&view, *node).await;
            }
        }
    }

    async fn ask_features(&self, view: &View, node: NodeId) {
        let body = Call::Features.encode(view.cluster).into();
        let ask = PeerRequest { to: node, kind: Kind::Control, body, timeout_ms: ASK_MS };
        if let Ok(answer) = self.performer.ask(ask).await
            && let Ok(Answer::Features(version)) = Answer::decode(&answer)
        {
            self.peer_features.lock().insert(node, (view.nodes[&node].starts, version));
        }
    }

    /// Returns the version that a peer has reported since its last start.
    fn known_features(&self, view: &View, node: NodeId) -> Option<u32> {
        let (starts, version) = *self.peer_features.lock().get(&node)?;
        (starts == view.nodes[&node].starts).then_some(version)
    }

    /// Returns the peers that have reported their support since their last start.
    pub fn peers_with(&self, feature: Feature) -> BTreeSet<NodeId> {
        let view = self.known_view();
        view.nodes
            .keys()
            .copied()
            .filter(|node| self.known_features(&view, *node) >= Some(feature.version()))
            .collect()
    }

    /// Returns whether all reachable peers have reported their support since their last start.
    pub fn peers_support(&self, feature: Feature) -> bool {
        let view = self.known_view();
        let mut peers = view.nodes.keys().filter(|node| **node != view.me && view.answers(**node));
        peers.all(|node| self.known_features(&view, *node) >= Some(feature.version()))
    }

    /// Raises the cluster's feature version if `command` needs that.
    pub async fn require_feature_of(&self, command: &Command) -> Result<(), Error> {
        let Some((feature, purpose)) = command.feature() else { return Ok(()) };
        self.require_feature(feature, purpose).await
    }

    async fn require_feature(&self, feature: Feature, purpose: &str) -> Result<(), Error> {
        if self.state().await?.has(feature) {
            return Ok(());
        }
        let version = feature.version();
        let view = self.known_view();
        for (node, peer) in view.nodes.iter().filter(|(node, _)| **node != view.me) {
            self.ask_features(&view, *node).await;
            if self.known_features(&view, *node) < Some(version) {
                let text = format!(
                    "{purpose} requires a release that supports it on every node, but the node at {} did not confirm its support; start it, upgrade it, or remove it from the cluster",
                    peer.address
                );
                return Err(Refusal::new(Fault::Conflict, text).into());
            }
        }
        let raised = self.propose(None, Command::RaiseFeatures { version }).await;
        // The command is refused if a concurrent request has raised the version further.
        if self.state().await?.has(feature) { Ok(()) } else { raised.map(drop) }
    }
}

impl Node {
    /// Asks the peers whose feature version is unknown.
    pub async fn learn_features(&self) {
        self.shared.learn_features().await;
    }

    /// Raises the cluster's feature version for `feature`, before work that ends in a command which needs it.
    ///
    /// # Errors
    /// Fails if a node has not confirmed its support since its last start. The message begins with `purpose`.
    pub async fn require_feature(&self, feature: Feature, purpose: &str) -> Result<(), Error> {
        self.shared.require_feature(feature, purpose).await
    }

    /// Returns whether the cluster has `feature`, after trying to raise its feature version.
    pub async fn enable_feature(&self, feature: Feature) -> bool {
        let view = self.view();
        self.shared.state().await.is_ok_and(|state| state.has(feature))
            || view.nodes.keys().all(|node| view.answers(*node))
                && self.require_feature(feature, "this change").await.is_ok()
    }
}
