//! Carries the questions of one node about the rules that another evaluates. Their content is opaque here.

use super::performer::{PeerRequest, Thread};
use super::shared::Shared;
use super::{Declined, Node, Respond};
use bytes::Bytes;
use cluster_core::peer::{self, Kind};
use cluster_core::placement::NodeId;
use std::sync::Arc;

/// Callback that answers a question, or returns `None` if it cannot. Blocks.
pub(super) type Responder = Box<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

impl Node {
    /// Sets the callback that answers [`Node::ask_rules`] on this node. Later calls have no effect.
    pub fn answer_rules(&self, responder: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static) {
        self.shared.rules.get_or_init(|| Box::new(responder));
    }

    /// Sends a question to a peer. Requires the feature version [`cluster_core::Feature::Details`].
    pub async fn ask_rules(
        &self,
        to: NodeId,
        question: Bytes,
        timeout_ms: u64,
    ) -> Result<Bytes, peer::Error> {
        self.shared.performer.ask(PeerRequest { to, kind: Kind::Rules, body: question, timeout_ms }).await
    }
}

pub(super) fn answer(shared: &Arc<Shared>, question: Vec<u8>, respond: Respond) {
    let own = shared.clone();
    let work = move || {
        let answer = own.rules.get().and_then(|responder| responder(&question));
        respond(answer.map(Bytes::from).ok_or(Declined::Busy));
    };
    shared.performer.work(Thread::Any, Box::new(work));
}
