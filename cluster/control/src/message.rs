//! Requests and responses between controllers. The layout is in `docs/format/control-state.md`.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::event::NodeReport;
use super::health::{COPIES_MAX, Copies, HealthEntry, Heard, Heartbeat, HeartbeatDetails};
use cluster_core::jobs::CopyProgress;
use cluster_core::jobs::Outlook;
use cluster_core::placement::NodeId;
use cluster_core::state::{CommandRequest, Outcome, Refusal, codec};
use cluster_core::view::Health;
use cluster_core::wire::{Malformed, Reader, Writer};

const VERSION: u8 = 1;

/// A request to another node's controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Forwards a proposal to the leader. A node joins by proposing its own addition.
    Propose(CommandRequest),
    /// Reports the caller's status to the leader.
    Heartbeat(Heartbeat, HeartbeatDetails),
    /// Asks for the receiver's cluster id.
    Whose,
    /// Asks for the highest feature version that the receiver supports.
    Features,
    /// Offers the caller's encoded [`cluster_core::state::State`] while the caller knows no leader.
    Introduce(Vec<u8>),
    /// Asks for the receiver's node id.
    Identify,
}

/// The response to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The proposal was committed and applied.
    Taken {
        /// Log index of the command.
        index: u64,
        result: Result<Outcome, Refusal>,
        /// The encoded [`cluster_core::state::State`], included after a successful join or start registration.
        state: Option<Vec<u8>>,
    },
    /// The receiver is not the leader. Carries the leader's id and address, if known.
    NotLeader(Option<(NodeId, String)>),
    /// The leader cannot take the proposal now. Retryable.
    Busy,
    /// Acknowledges a heartbeat. Carries the health of every node and the progress of all work.
    Health(Vec<(NodeId, HealthEntry)>, Outlook),
    /// Rejects a heartbeat. The sending process must stop.
    Stop(Refusal),
    /// The receiver belongs to a different cluster, with this id.
    Foreign(u128),
    /// The receiver's cluster id.
    Cluster(u128),
    /// The highest feature version that the receiver supports.
    Features(u32),
    /// The receiver's node id.
    Node(NodeId),
}

impl Call {
    /// Encodes the call. `cluster` is the caller's cluster id, or 0 if it has none yet.
    pub fn encode(&self, cluster: u128) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        out.u128(cluster);
        match self {
            Call::Propose(request) => {
                out.u8(1);
                out.0.extend_from_slice(&request.encode());
            }
            Call::Heartbeat(beat, HeartbeatDetails { copies: Copies { complete, progress }, sees }) => {
                out.u8(2);
                put_beat(&mut out, beat);
                out.count(complete.len());
                for (shard, since) in complete {
                    out.varint(u64::from(shard.0));
                    out.varint(*since);
                }
                let told = progress.get(..COPIES_MAX).unwrap_or(progress);
                out.count(told.len());
                told.iter().for_each(|copy| put_copy(&mut out, copy));
                out.count(sees.len());
                sees.iter().for_each(|node| out.u128(node.0));
            }
            Call::Whose => out.u8(3),
            Call::Features => out.u8(4),
            Call::Identify => out.u8(6),
            Call::Introduce(state) => {
                out.u8(5);
                out.0.extend_from_slice(state);
            }
        }
        out.0
    }

    /// Decodes the output of [`Call::encode`] into the caller's cluster id and the call.
    ///
    /// # Errors
    /// Fails if the input is malformed.
    pub fn decode(bytes: &[u8]) -> Result<(u128, Call), Malformed> {
        let mut reader = Reader::new(bytes, "control plane request");
        if reader.u8()? != VERSION {
            return Err(reader.malformed());
        }
        let cluster = reader.u128()?;
        let call = match reader.u8()? {
            1 => Call::Propose(CommandRequest::decode(reader.rest())?),
            2 => {
                let beat = take_beat(&mut reader)?;
                let one = |reader: &mut Reader<'_>| Ok((reader.shard()?, reader.varint()?));
                let (complete, progress) = (reader.list(one)?, reader.list(take_copy)?);
                if progress.len() > COPIES_MAX {
                    return Err(reader.malformed());
                }
                let sees = reader.list(|reader| Ok(NodeId(reader.u128()?)))?;
                Call::Heartbeat(beat, HeartbeatDetails { copies: Copies { complete, progress }, sees })
            }
            3 => Call::Whose,
            4 => Call::Features,
            5 => Call::Introduce(reader.rest().to_vec()),
            6 => Call::Identify,
            _ => return Err(reader.malformed()),
        };
        reader.end()?;
        Ok((cluster, call))
    }
}

impl Answer {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        match self {
            Answer::Taken { index, result, state } => {
                out.u8(1);
                out.varint(*index);
                codec::put_answer(&mut out, result);
                out.u8(u8::from(state.is_some()));
                out.0.extend_from_slice(state.as_deref().unwrap_or_default());
            }
            Answer::NotLeader(leader) => {
                out.u8(2);
                out.u8(u8::from(leader.is_some()));
                if let Some((node, address)) = leader {
                    out.u128(node.0);
                    out.bytes(address.as_bytes());
                }
            }
            Answer::Busy => out.u8(3),
            Answer::Health(table, outlook) => {
                out.u8(4);
                out.count(table.len());
                for (node, sighting) in table {
                    out.u128(node.0);
                    out.u8(match sighting.health {
                        Health::Up => 0,
                        Health::Suspect => 1,
                        Health::Down => 2,
                    });
                    out.varint(sighting.age_ms);
                    put_beat(&mut out, &sighting.beat);
                    out.varint(u64::from(sighting.heard.by));
                    out.varint(u64::from(sighting.heard.of));
                }
                outlook.put(&mut out);
            }
            Answer::Stop(refusal) => {
                out.u8(5);
                codec::put_answer(&mut out, &Err(refusal.clone()));
            }
            Answer::Foreign(cluster) => {
                out.u8(6);
                out.u128(*cluster);
            }
            Answer::Cluster(cluster) => {
                out.u8(7);
                out.u128(*cluster);
            }
            Answer::Features(version) => {
                out.u8(8);
                out.varint(u64::from(*version));
            }
            Answer::Node(node) => {
                out.u8(9);
                out.u128(node.0);
            }
        }
        out.0
    }

    /// Decodes the output of [`Answer::encode`].
    ///
    /// # Errors
    /// Fails if the input is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Answer, Malformed> {
        let mut reader = Reader::new(bytes, "control plane response");
        if reader.u8()? != VERSION {
            return Err(reader.malformed());
        }
        let answer = match reader.u8()? {
            1 => {
                let (index, result) = (reader.varint()?, codec::take_answer(&mut reader)?);
                let state = reader.bool()?.then(|| reader.rest().to_vec());
                Answer::Taken { index, result, state }
            }
            2 => Answer::NotLeader(match reader.bool()? {
                true => Some((NodeId(reader.u128()?), reader.string()?)),
                false => None,
            }),
            3 => Answer::Busy,
            4 => {
                let table = reader.list(|reader| {
                    let node = NodeId(reader.u128()?);
                    let health = match reader.u8()? {
                        0 => Health::Up,
                        1 => Health::Suspect,
                        2 => Health::Down,
                        _ => return Err(reader.malformed()),
                    };
                    let (age_ms, beat) = (reader.varint()?, take_beat(reader)?);
                    let heard = Heard { by: reader.varint_u32()?, of: reader.varint_u32()? };
                    Ok((node, HealthEntry { health, age_ms, beat, heard }))
                })?;
                Answer::Health(table, Outlook::take(&mut reader)?)
            }
            5 => match codec::take_answer(&mut reader)? {
                Err(refusal) => Answer::Stop(refusal),
                Ok(_) => return Err(reader.malformed()),
            },
            6 => Answer::Foreign(reader.u128()?),
            7 => Answer::Cluster(reader.u128()?),
            8 => Answer::Features(reader.varint_u32()?),
            9 => Answer::Node(NodeId(reader.u128()?)),
            _ => return Err(reader.malformed()),
        };
        reader.end()?;
        Ok(answer)
    }
}

fn put_copy(out: &mut Writer, copy: &CopyProgress) {
    let CopyProgress { shard, bytes_done, bytes_total } = copy;
    out.varint(u64::from(shard.0));
    out.varint(*bytes_done);
    out.u8(u8::from(bytes_total.is_some()));
    bytes_total.iter().for_each(|total| out.varint(*total));
}

fn take_copy(reader: &mut Reader<'_>) -> Result<CopyProgress, Malformed> {
    let (shard, bytes_done) = (reader.shard()?, reader.varint()?);
    let bytes_total = if reader.bool()? { Some(reader.varint()?) } else { None };
    Ok(CopyProgress { shard, bytes_done, bytes_total })
}

fn put_beat(out: &mut Writer, beat: &Heartbeat) {
    let Heartbeat { starts, boot, applied, epoch, leaving, report } = beat;
    out.varint(*starts);
    out.u128(*boot);
    out.varint(*applied);
    out.varint(*epoch);
    out.u8(u8::from(*leaving));
    let NodeReport { disk_free, disk_total, series, load_permille, damage, data_bytes, has_data } = report;
    let counts = [u64::from(*load_permille), u64::from(*damage)];
    let numbers = [*disk_free, *disk_total, *series, counts[0], counts[1], *data_bytes];
    numbers.into_iter().for_each(|number| out.varint(number));
    out.u8(u8::from(*has_data));
}

fn take_beat(reader: &mut Reader<'_>) -> Result<Heartbeat, Malformed> {
    Ok(Heartbeat {
        starts: reader.varint()?,
        boot: reader.u128()?,
        applied: reader.varint()?,
        epoch: reader.varint()?,
        leaving: reader.bool()?,
        report: NodeReport {
            disk_free: reader.varint()?,
            disk_total: reader.varint()?,
            series: reader.varint()?,
            load_permille: reader.varint_u32()?,
            damage: reader.varint_u32()?,
            data_bytes: reader.varint()?,
            has_data: reader.bool()?,
        },
    })
}
