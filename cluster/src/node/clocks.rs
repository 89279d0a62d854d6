//! Polls the wall clocks of the other nodes, so that this node can detect that its own is wrong ([`model::clock`]).
//!
//! ```text
//! `Describe` frame without metadata ─▶ time:i64 confirmed:u8      (older versions send an empty response)
//! ```

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::performer::Ask;
use super::shared::Shared;
use crate::placement::NodeId;
use crate::transport::Kind;
use crate::write::encode_metadata;
use bytes::Bytes;
use model::Timestamp;
use model::clock::Standing;
use std::sync::Arc;

/// Interval between polls of each peer.
const EVERY_MS: u64 = 5_000;
/// Timeout for a poll.
const WITHIN_MS: u64 = 2_000;

/// Encodes the response to a poll: this node's wall-clock time, and whether that time is confirmed.
pub(super) fn answer(shared: &Shared) -> Bytes {
    let clock = &shared.options.clock;
    let is_confirmed = clock.standing() == Standing::Confirmed;
    let mut answer = clock.now().0.to_le_bytes().to_vec();
    answer.push(u8::from(is_confirmed));
    answer.into()
}

fn read(answer: &[u8]) -> Option<(Timestamp, bool)> {
    let (time, rest) = answer.split_first_chunk()?;
    Some((Timestamp(i64::from_le_bytes(*time)), rest.first()? == &1))
}

/// Polls all peers periodically until the future is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        let view = shared.known_view();
        for node in view.nodes.keys().filter(|node| **node != view.me) {
            shared.performer.spawn(Box::pin(ask(shared.clone(), *node)));
        }
        shared.performer.pause(EVERY_MS).await;
    }
}

async fn ask(shared: Arc<Shared>, node: NodeId) {
    let asked_ms = shared.performer.now_ms();
    let ask =
        Ask { to: node, kind: Kind::Describe, body: encode_metadata(&[]).into(), timeout_ms: WITHIN_MS };
    // Detecting unresponsive nodes is left to the control plane.
    let Ok(answer) = shared.performer.ask(ask).await else { return };
    if let Some((shown, confirmed)) = read(&answer) {
        let way_ms = (shared.performer.now_ms() - asked_ms) / 2;
        shared.options.clock.hear(node.0, Timestamp(shown.0.saturating_add_unsigned(way_ms)), confirmed);
    }
}
