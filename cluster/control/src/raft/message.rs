//! Raft messages: an envelope that identifies sender and recipient, around the library's encoding. The layout is in
//! `docs/format/raft.md`.
//!
//! The library panics on messages that violate its invariants. This module therefore validates every incoming message,
//! so that any input from a peer is either rejected or harmless.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::history::History;
use super::record::{COUNT_MAX, Identity, Snapshot};
use cluster_core::wire::{Malformed, Reader, Writer};
use protobuf::Message as _;
use raft::RawNode;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;

const VERSION: u8 = 1;
/// Maximum size of an incoming message, in bytes.
pub(super) const BYTES_MAX: usize = 64 << 20;

/// The reason why a message was rejected. A rejected message has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The message is from another cluster.
    #[error(
        "received a message from cluster {0:032x}, but this node belongs to another cluster; correct --join on both nodes"
    )]
    Cluster(u128),
    /// The message is for another member, or for another incarnation of this one.
    #[error(
        "received a message for another member ({member}, incarnation {incarnation:016x}); if this node lost its Raft log, it must join again as a new member"
    )]
    Addressee { member: u64, incarnation: u64 },
    /// The sender uses a known member id with a different incarnation, so it does not have that member's log.
    #[error(
        "member {member} sent incarnation {got:016x}, but {known:016x} was expected; its Raft log was lost or copied, and it must join again as a new member"
    )]
    Impostor {
        member: u64,
        /// The incarnation on record.
        known: u64,
        /// The sender's incarnation.
        got: u64,
    },
    /// The message is impossible, for example because this member or the sender has lost acknowledged entries.
    #[error(
        "member {member} sent an inconsistent message ({what}); that member or this node has lost part of its Raft log and must \
         join again as a new member"
    )]
    Contradiction {
        /// The sender.
        member: u64,
        /// Description of the contradiction.
        what: &'static str,
    },
}

/// Encodes a library message inside an envelope.
pub(super) fn seal(own: &Identity, incarnations: &BTreeMap<u64, u64>, message: &Message) -> Vec<u8> {
    let mut out = Writer::default();
    out.u8(VERSION);
    out.u128(own.cluster);
    out.u64(own.member);
    out.u64(own.incarnation);
    out.u64(message.to);
    // The recipient's incarnation, or 0 if unknown, as it is until this member has received its first snapshot.
    out.u64(incarnations.get(&message.to).copied().unwrap_or(0));
    // Encoding fails only above 4 GiB, which the limits on entries and snapshots rule out.
    out.0.extend_from_slice(&message.write_to_bytes().unwrap_or_default());
    out.0
}

/// Decodes a message, and rejects it if a correctly working member could not have sent it.
pub(super) fn open(
    own: &Identity,
    incarnations: &BTreeMap<u64, u64>,
    node: &RawNode<History>,
    from: u64,
    bytes: &[u8],
) -> Result<Message, Refused> {
    let mut reader = Reader::new(bytes, "Raft message");
    if bytes.len() > BYTES_MAX || reader.u8()? != VERSION {
        return Err(reader.malformed().into());
    }
    let cluster = reader.u128()?;
    if cluster != own.cluster {
        return Err(Refused::Cluster(cluster));
    }
    let (sender, got) = (reader.u64()?, reader.u64()?);
    let (member, incarnation) = (reader.u64()?, reader.u64()?);
    if member != own.member || (incarnation != 0 && incarnation != own.incarnation) {
        return Err(Refused::Addressee { member, incarnation });
    }
    match incarnations.get(&sender) {
        Some(known) if *known != got => return Err(Refused::Impostor { member: sender, known: *known, got }),
        _ => {}
    }
    let malformed = reader.malformed();
    let mut message = Message::default();
    message.merge_from_bytes(reader.rest()).map_err(|_| malformed.clone())?;
    if sender != from || message.from != sender || message.to != member || sender == 0 || sender == own.member
    {
        return Err(malformed.into());
    }
    match contradiction(node, &message) {
        Some(what) => Err(Refused::Contradiction { member: sender, what }),
        None => Ok(message),
    }
}

fn contradiction(node: &RawNode<History>, message: &Message) -> Option<&'static str> {
    let raft = &node.raft;
    let log = &raft.raft_log;
    let current = message.term >= raft.term;
    let huge = [message.term, message.log_term, message.index, message.commit, message.reject_hint];
    if huge.iter().any(|number| *number >= COUNT_MAX) {
        return Some("a term or index is out of range");
    }
    match message.get_msg_type() {
        MessageType::MsgHeartbeat if message.commit > log.last_index() => {
            Some("its commit index exceeds the entries that this member acknowledged")
        }
        MessageType::MsgAppend => {
            let follow =
                message.entries.iter().zip(message.index + 1..).all(|(entry, index)| entry.index == index);
            let agreed = |index, term| log.term(index).is_ok_and(|known| known != term && known != 0);
            let disagrees = message
                .entries
                .iter()
                .any(|entry| entry.index <= log.committed && agreed(entry.index, entry.term));
            match (follow, current && disagrees) {
                (false, _) => Some("its entries are not consecutive"),
                (_, true) => Some("it replaces an entry that is committed"),
                _ => None,
            }
        }
        MessageType::MsgAppendResponse if !message.reject && current && message.index > log.last_index() => {
            Some("it acknowledges entries that do not exist")
        }
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp if message.entries.len() != 1 => {
            Some("a read without its context")
        }
        MessageType::MsgSnapshot => {
            let possible = Snapshot::from_message(message.get_snapshot()).is_ok_and(|s| s.is_possible());
            (!possible).then_some("a snapshot with an invalid membership")
        }
        // Members never forward proposals. The other types are local to a process.
        MessageType::MsgPropose
        | MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum => Some("unexpected message type"),
        _ => None,
    }
}
