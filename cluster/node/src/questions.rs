//! Carries the questions of one node to a component of another. Their content is opaque here.
//!
//! They are `Describe` frames that begin with [`MARK`] and their subject. An older release cannot decode one, and answers as to a probe.

use super::performer::{PeerRequest, Thread};
use super::race::Race;
use super::shared::Shared;
use super::{Node, Respond};
use bytes::Bytes;
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Begins a question and its answer. It is neither a valid count of metadata nor a plausible time.
pub(super) const MARK: &[u8] = &[0x81, 0, 0xff, 0xff, 0xff, 0xff, 0xff];

/// The component that a question is for.
#[derive(Clone, Copy)]
pub enum Subject {
    Usage = 0xff,
    Backups = 0xfe,
    Removals = 0xfd,
    Alerts = 0xfc,
    RuleFiles = 0xfb,
    Pages = 0xfa,
    Arrivals = 0xf9,
    Requests = 0xf8,
    Cold = 0xf7,
}

/// Callback that answers a question, or returns `None` if it cannot. Blocks.
pub(super) type Responder = Arc<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

impl Node {
    /// Sets the callback that answers [`Node::ask_about`] on this node.
    pub fn answer_about(
        &self,
        subject: Subject,
        responder: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) {
        self.shared.responders.lock().insert(subject as u8, Arc::new(responder));
    }

    /// Sends a question to a peer. Returns `None` if it does not answer in time, or is of an older release.
    pub async fn ask_about(
        &self,
        subject: Subject,
        to: NodeId,
        question: &[u8],
        timeout_ms: u64,
    ) -> Option<Bytes> {
        self.shared.ask_about(subject, to, question, timeout_ms).await
    }

    /// Sends each peer its question, all at once. Returns the answers that [`Node::ask_about`] would.
    pub async fn ask_each(
        &self,
        subject: Subject,
        questions: Vec<(NodeId, Vec<u8>)>,
        timeout_ms: u64,
    ) -> BTreeMap<NodeId, Bytes> {
        let mut pending = Race::default();
        for (to, question) in questions {
            let shared = self.shared.clone();
            pending
                .push(async move { Some((to, shared.ask_about(subject, to, &question, timeout_ms).await?)) });
        }

        let mut answers = BTreeMap::new();
        while let Some(answer) = pending.next().await {
            answers.extend(answer);
        }
        answers
    }

    /// Sends one question to all peers, and returns an entry for each. It does not wait for a peer that is known not to
    /// answer.
    pub async fn ask_peers(
        &self,
        subject: Subject,
        question: &[u8],
        timeout_ms: u64,
    ) -> BTreeMap<NodeId, Option<Bytes>> {
        let view = self.view();
        let peers = Vec::from_iter(view.nodes.keys().copied().filter(|node| *node != view.me));
        let asked = peers.iter().filter(|node| view.answers(**node));
        let questions = asked.map(|node| (*node, question.to_vec())).collect();

        let mut answers = self.ask_each(subject, questions, timeout_ms).await;
        peers.into_iter().map(|node| (node, answers.remove(&node))).collect()
    }
}

impl Shared {
    /// See [`Node::ask_about`].
    pub async fn ask_about(
        &self,
        subject: Subject,
        to: NodeId,
        question: &[u8],
        timeout_ms: u64,
    ) -> Option<Bytes> {
        let mark = [MARK, &[subject as u8]].concat();
        let ask =
            PeerRequest { to, kind: Kind::Describe, body: [&mark, question].concat().into(), timeout_ms };
        let answer = self.performer.ask(ask).await.ok()?;
        answer.starts_with(&mark).then(|| answer.slice(mark.len()..))
    }
}

pub(super) fn answer(shared: &Arc<Shared>, question: Vec<u8>, respond: Respond) {
    let own = shared.clone();
    let work = move || {
        let answer = question.split_first().and_then(|(subject, question)| {
            let responder = own.responders.lock().get(subject)?.clone();
            Some([MARK, &[*subject], &responder(question)?].concat())
        });
        respond(Ok(answer.unwrap_or_default().into()));
    };
    shared.performer.work(Thread::Any, Box::new(work));
}
