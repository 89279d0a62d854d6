//! Carries the questions of one node about the usage of namespaces on another. Their content is opaque here.
//!
//! They are `Describe` frames that begin with [`MARK`]. An older release cannot decode one, and answers as to a probe.

use super::performer::{PeerRequest, Thread};
use super::shared::Shared;
use super::{Node, Respond};
use bytes::Bytes;
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use std::sync::Arc;

/// Begins a question and its answer. It is neither a valid count of metadata nor a plausible time.
pub(super) const MARK: &[u8] = &[0x81, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];

/// Callback that answers a question, or returns `None` if it cannot. Blocks.
pub(super) type Responder = Box<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

impl Node {
    /// Sets the callback that answers [`Node::ask_usage`] on this node. Later calls have no effect.
    pub fn answer_usage(&self, responder: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static) {
        self.shared.usage.get_or_init(|| Box::new(responder));
    }

    /// Sends a question to a peer. Returns `None` if it does not answer in time, or is of an older release.
    pub async fn ask_usage(&self, to: NodeId, question: &[u8], timeout_ms: u64) -> Option<Bytes> {
        let ask =
            PeerRequest { to, kind: Kind::Describe, body: [MARK, question].concat().into(), timeout_ms };
        let answer = self.shared.performer.ask(ask).await.ok()?;
        answer.starts_with(MARK).then(|| answer.slice(MARK.len()..))
    }
}

pub(super) fn answer(shared: &Arc<Shared>, question: Vec<u8>, respond: Respond) {
    let own = shared.clone();
    let work = move || {
        let answer = own.usage.get().and_then(|responder| responder(&question));
        respond(Ok(answer.map_or_else(Bytes::new, |answer| [MARK, &answer].concat().into())));
    };
    shared.performer.work(Thread::Any, Box::new(work));
}
