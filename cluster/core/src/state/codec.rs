//! Binary encoding of the state and of commands. The layout is in `docs/format/control-state.md`.
//!
//! The encoding is canonical: equal states have equal bytes.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;
use crate::placement::Change;
use crate::quorum::Consistency;
use crate::stop::Reason;
use crate::view::NamespacePatch;
use crate::wire::{Fixed, Malformed, Plain, Reader, Wire, Writer};
use crate::{jobs, layout};

const VERSION: u8 = 1;
/// Version of a fork's state, which also has the origin.
const FORK_VERSION: u8 = 2;
/// Base tag of `Fault::Directory`. The reason's number is added to it.
const DIRECTORY: u8 = 32;

impl State {
    /// Encodes the state for a snapshot or a joining node.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(if self.cluster.origin.is_some() { FORK_VERSION } else { VERSION });
        out.u128(self.cluster.id);
        self.cluster.origin.iter().for_each(|origin| out.u128(*origin));
        out.put(&self.cluster.shards);
        out.put(&self.replication_factor);
        out.put(&self.feature_version);
        out.put(&self.has_data);
        out.put(&self.settings);
        out.put(&self.applied);
        out.put(&self.members_given);
        out.put(&self.nodes);
        out.put(&self.namespaces);
        out.put(&self.placement);
        out.put(&self.jobs);
        out.put(&self.tombstones);
        out.count(self.answers.len());
        self.answers.iter().for_each(|answer| out.put(answer));
        if *self.details != Details::default() {
            out.message(&*self.details);
        }
        out.0
    }

    /// Decodes the output of [`State::encode`].
    ///
    /// # Errors
    /// Fails if the input is malformed or has an unsupported version.
    pub fn decode(bytes: &[u8]) -> Result<State, Malformed> {
        let mut reader = Reader::new(bytes, "control state");
        let version = reader.u8()?;
        if version != VERSION && version != FORK_VERSION {
            return Err(Malformed { what: "control state (unsupported version)" });
        }
        let id = reader.u128()?;
        let origin = if version == FORK_VERSION { Some(reader.u128()?) } else { None };
        // The order of the fields below is their order in the encoding.
        let state = State {
            cluster: Cluster { id, origin, shards: reader.get()? },
            replication_factor: reader.get()?,
            feature_version: reader.get()?,
            has_data: reader.get()?,
            settings: reader.get()?,
            applied: reader.get()?,
            members_given: reader.get()?,
            nodes: reader.get()?,
            namespaces: reader.get()?,
            placement: reader.get()?,
            jobs: reader.get()?,
            tombstones: reader.get()?,
            answers: reader.list(Reader::get)?.into(),
            details: Arc::new(read_details(&mut reader)?),
        };
        reader.end()?;
        let fits = state.placement.shards().len() == state.cluster.shards as usize
            && state.replication_factor > 0
            && (1..=Feature::VERSION_MAX).contains(&state.feature_version)
            && state.answers.len() <= TOKENS_MAX
            && state.jobs.all.len() <= jobs::ACTIVE_MAX + jobs::OVER_MAX
            && state.namespaces.contains_key("default");
        if fits { Ok(state) } else { Err(reader.malformed()) }
    }
}

/// Reads the details that end a state. Empty details are omitted, so that older releases can read the state.
fn read_details(reader: &mut Reader<'_>) -> Result<Details, Malformed> {
    if reader.end().is_ok() {
        return Ok(Details::default());
    }
    Some(reader.message()?).filter(|details| *details != Details::default()).ok_or(reader.malformed())
}

impl CommandRequest {
    /// Encodes the request for the Raft log or for forwarding to the leader.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.put(self);
        out.0
    }

    /// Decodes the output of [`CommandRequest::encode`].
    ///
    /// # Errors
    /// Fails if the input is malformed or has an unsupported version.
    pub fn decode(bytes: &[u8]) -> Result<CommandRequest, Malformed> {
        Reader::new(bytes, "command of the control plane").last()
    }
}

impl Wire for CommandRequest {
    fn write_to(&self, out: &mut Writer) {
        out.u8(VERSION);
        out.put(&self.token);
        out.put(&self.command);
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        if input.u8()? != VERSION {
            return Err(Malformed { what: "command of the control plane (unsupported version)" });
        }
        Ok(CommandRequest { token: input.get()?, command: input.get()? })
    }
}

layout! {
    enum Command {
        1 => AddNode { id, disk, incarnation: Fixed, cluster, profile },
        2 => RegisterStart { node, disk, profile },
        3 => SetNodeState { id, state },
        4 => ApplyNamespace { name, namespace },
        5 => DeleteNamespace { name },
        6 => AdoptPlacement { from_epoch, placement },
        7 => NoteData,
        8 => SetReplicationFactor { factor },
        9 => RaiseFeatures { version },
        10 => Put { table, id, revision, bytes },
        11 => Delete { table, id, revision },
        12 => NoteStart { node, starts, boot },
        13 => MoveShards { from_epoch, changes },
        14 => PauseAutopilot { paused },
        15 => HoldLease { holder, ttl_ms },
        16 => EndLease { renewals },
        17 => ThrottleMoves { bytes_per_second },
        20 => StartJob { kind, lost, epoch, at_ms, by, copies, bytes },
        21 => ChangeJob { id, revision, step, at_ms },
        22 => DeleteSeries { deletion },
        23 => PatchNamespace { name, patch },
        24 => PatchDetails { patch },
        25 => CreateNamespace { patch },
        26 => AdvanceExpiry { step },
        27 => ApplyNamespaces { changes },
        28 => IfUnchanged { namespace, fingerprint: Fixed, patch, deletion },
        35 => PatchRules { patch },
        40 => AcceptLoss { loss },
        45 => ChangeBackups { change },
        46 => RecordGaps { gaps },
        47 => WithdrawGaps { ids },
        48 => AcceptGaps { through },
        49 => ChangeCold { change },
    }
}

layout! {
    enum Change {
        1 => Begin { shard, from: ZeroIfNone, to: ZeroIfNone },
        2 => CutOver { shard, since },
        3 => Finish { shard, since },
        4 => Cancel { shard, since },
    }
}

layout! { enum NodeState { 0 => Joining, 1 => Up, 2 => Away, 3 => Draining, 4 => Gone, 5 => Lost } }
layout! { enum Consistency { 0 => One, 1 => Majority, 2 => All } }
layout! { enum Table { 1 => Tombstones } }
layout! { enum Outcome { 0 => Done, 1 => Member(id), 2 => Epoch(epoch), 3 => Record { id, revision } } }
layout! { struct Refusal { fault, text } }
layout! { struct Settings { autopilot_paused, move_bytes_per_second, lease } }
layout! { struct Lease { holder, ttl_ms, renewals } }
layout! { struct Profile { address, http_address, zone, capacity, standby, starts, boot } }
layout! { struct Gone { at_ms, heir } }
layout! { struct Namespace { retention_ms, fsync, write, read } }
layout! { struct NamespacePatch { retention_ms, fsync, write, read } }
layout! { struct Jobs { given, all } }
layout! { struct Records { given, all } }
layout! { struct Record { revision, bytes } }

/// Selects the wire encoding for an optional node id, in which 0 means `None`. 0 is never a node id.
struct ZeroIfNone;

layout! {
    Option<NodeId> as ZeroIfNone:
        |node, out| out.u128(node.map_or(0, |node| node.0)),
        |input| input.u128().map(|id| (id != 0).then_some(NodeId(id)));
    Domain as Plain:
        |zone, out| out.put(&zone.to_string()),
        |input| input.string()?.parse().map_err(|_| input.malformed());
    Placement as Plain:
        |placement, out| out.bytes(&placement.encode()),
        |input| Placement::decode(input.bytes()?).map_err(|_| input.malformed());
}

impl Wire for Node {
    fn write_to(&self, out: &mut Writer) {
        out.put(&self.profile);
        out.put(&self.disk);
        out.u64(self.incarnation);
        out.put(&self.member);
        out.put(&self.state);
        if self.state == NodeState::Gone {
            out.put(&self.gone);
        }
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (profile, disk, incarnation) = (input.get()?, input.get()?, input.u64()?);
        let (member, state): (u64, NodeState) = input.get()?;
        let gone = if state == NodeState::Gone { input.get()? } else { Gone::default() };
        Ok(Node { profile, disk, incarnation, member, state, gone })
    }
}

impl Wire for Fault {
    fn write_to(&self, out: &mut Writer) {
        out.u8(match self {
            Fault::Invalid => 16,
            Fault::NotFound => 17,
            Fault::Conflict => 18,
            Fault::Limit => 19,
            Fault::Directory(reason) => DIRECTORY + *reason as u8,
        });
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match input.u8()? {
            16 => Fault::Invalid,
            17 => Fault::NotFound,
            18 => Fault::Conflict,
            19 => Fault::Limit,
            number => {
                let reason = number.checked_sub(DIRECTORY).and_then(|n| Reason::ALL.get(usize::from(n)));
                Fault::Directory(*reason.ok_or_else(|| input.malformed())?)
            }
        })
    }
}

/// The tags of an [`Outcome`] are below 16, and those of a [`Fault`] are not.
impl Wire for Result<Outcome, Refusal> {
    fn write_to(&self, out: &mut Writer) {
        match self {
            Ok(outcome) => out.put(outcome),
            Err(refusal) => out.put(refusal),
        }
    }

    fn read_from(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        if input.clone().u8()? < 16 { input.get().map(Ok) } else { input.get().map(Err) }
    }
}
