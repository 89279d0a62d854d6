//! Checks of a replica's responses to its peers.

use crate::checks::Check;
use crate::node::Process;
use crate::world::Out;
use bytes::Bytes;
use cluster_core::peer::Kind;
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use cluster_node::Declined;
use cluster_replication::read::{Body, Question, serve};
use cluster_replication::{Refusal, repair, write};
use model::{Replica, ShardSet};
use std::sync::Arc;

/// A request from a peer.
pub struct Served {
    /// The sender, or `None` if it is not a cluster member.
    pub from: Option<NodeId>,
    pub kind: Kind,
    pub body: Bytes,
    /// The view that the response is checked against. Initially the view when the request arrived.
    pub view: Option<Arc<View>>,
}

impl Served {
    /// Runs the checks that are due just before the node serves the request.
    pub fn begins(mut self, process: &Process, out: &mut Out<'_>) -> Served {
        let (Some(view), Some(engine)) = (&self.view, process.replica()) else { return self };
        if self.kind == Kind::Read
            && let Some(what) = answers_damaged(view, &**engine, &self.body)
        {
            out.violated(Check::Replicas, format_args!("{what}"));
        }
        // A write is checked against the placement at the moment its rows enter the engine.
        if self.kind == Kind::Write && process.view().is_some_and(|now| now.epoch() != view.epoch()) {
            self.view = process.view().cloned();
        }
        self
    }

    /// Checks that the replica served only under its own epoch and accepted no rows from a removed node.
    pub fn check(&self, out: &mut Out<'_>, answer: &Result<Vec<Bytes>, Declined>) {
        let kind = self.kind;
        if let Err(Declined::Malformed(why)) = answer {
            out.violated(Check::Replicas, format_args!("receives a malformed {kind:?} request: {why}"));
        }
        let (Some(view), Ok(chunks)) = (&self.view, answer) else { return };
        let Some(asked) = self.epoch_if_served(chunks) else { return };
        if asked != view.epoch() {
            out.violated(
                Check::Replicas,
                format_args!("knows epoch {} and serves {kind:?} under {asked}", view.epoch()),
            );
        }
        if let Some(from) = self.from.filter(|from| kind == Kind::Write && view.gone.contains_key(from)) {
            out.violated(
                Check::Replicas,
                format_args!("knows that {from} was removed, and takes rows from it"),
            );
        }
    }

    /// Returns the request's epoch, or `None` if the request was refused or does not depend on the placement.
    fn epoch_if_served(&self, chunks: &[Bytes]) -> Option<u64> {
        let (body, first) = (&self.body, chunks.first()?);
        let (epoch, is_served) = match self.kind {
            Kind::Write => {
                let (_, reply) = write::Reply::decode(first).ok()?;
                // A reply that asks for missing series may not have appended any rows.
                let is_taken = matches!(reply, write::Reply::Appended { missing, .. } if missing.is_empty());
                (write::Header::decode(body).ok()?.0.epoch, is_taken)
            }
            Kind::Repair => {
                let reply = repair::Reply::decode(first).ok()?;
                let is_refused =
                    matches!(reply, repair::Reply::Refused(Refusal::Stale { .. } | Refusal::Behind { .. }));
                (repair::RepairRequest::decode(body).ok()?.epoch, !is_refused)
            }
            // A refusal is one chunk; a response has at least a header and an end marker.
            Kind::Read => match Question::decode(body).ok()? {
                // Metadata belongs to no shard.
                Question { body: Body::Metadata { .. }, .. } => return None,
                question => (question.epoch, chunks.len() > 1),
            },
            _ => return None,
        };
        is_served.then_some(epoch)
    }
}

/// Describes the violation if the replica would serve samples from shards that it knows are damaged, although the
/// request does not allow damaged data.
fn answers_damaged(view: &View, replica: &dyn Replica, body: &[u8]) -> Option<String> {
    let damage = view.uncovered(replica.damage());
    if damage.is_empty() {
        return None;
    }
    let Ok(mut request) = Question::decode(body) else { return None };
    let Body::Select { selection, damaged: false, summaries, .. } = &mut request.body else { return None };
    summaries.clear();
    let asked = selection.shards.take()?;
    let hurt = damage.iter().filter(|d| d.range.overlaps(&selection.range) && asked.contains(d.shard));
    let hurt: ShardSet = hurt.map(|d| d.shard).collect();
    if hurt.is_empty() || request.epoch != view.epoch() {
        return None;
    }
    let text = format!("answers for {hurt:?}, which it knows to be damaged");
    selection.shards = Some(hurt);
    let mut chunks = 0;
    let mut emit = |_| {
        chunks += 1;
        Ok(())
    };
    let _ = serve(view, replica, &request.encode(), 1, &Default::default(), &|| 0, &mut emit);
    // Refusing all shards takes two chunks: the header and the end marker.
    (chunks > 2).then_some(text)
}
