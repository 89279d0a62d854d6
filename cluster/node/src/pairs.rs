//! Exchanges the progress of elected senders through the leader.

use super::Node;
use super::control::Input;
use super::performer::PeerRequest;
use cluster_control::{Answer, Call};
use cluster_core::pairs::Progress;
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use tokio::sync::oneshot;

/// Timeout for the leader's answer.
const ASK_MS: u64 = 1_000;

impl Node {
    /// Reports this node's progress. Returns the leader and the progress of all nodes, or `None` if no leader answers.
    /// Requires the feature version [`cluster_core::Feature::Details`].
    pub async fn exchange_progress(&self, own: Progress) -> Option<(NodeId, Progress)> {
        let view = self.view();
        let (leader, body) = (view.leader?, Call::Progress(own).encode(view.cluster));
        let answer = if leader == view.me {
            let (done, answer) = oneshot::channel();
            let respond = Box::new(move |answer| drop(done.send(answer)));
            self.shared.inputs.send(Input::Request { from: Some(leader), body, respond }).await.ok()?;
            answer.await.ok()?.ok()?
        } else {
            let ask = PeerRequest { to: leader, kind: Kind::Control, body: body.into(), timeout_ms: ASK_MS };
            self.shared.performer.ask(ask).await.ok()?
        };
        match Answer::decode(&answer) {
            Ok(Answer::Progress(all)) => Some((leader, all)),
            _ => None,
        }
    }
}
