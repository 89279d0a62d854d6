//! Binary encoding of a placement, used in the Raft log, in snapshots and in each node's cache. The layout is in
//! `docs/design/placement.md`.
//!
//! The encoding is canonical: equal placements have equal bytes, and the decoder rejects anything the encoder would not
//! write. There is no checksum, because the enclosing format has one.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::error::Error;
use super::node::NodeId;
use super::table::{Placement, Replica, ReplicaState};
use model::{Input, Shard, varint};
use std::collections::BTreeSet;

const VERSION: u8 = 2;

impl Placement {
    pub fn encode(&self) -> Vec<u8> {
        let nodes: BTreeSet<NodeId> = self.shards().iter().flatten().map(|r| r.node).collect();
        let nodes: Vec<NodeId> = nodes.into_iter().collect();
        let mut out = vec![VERSION];
        varint::put(&mut out, self.epoch());
        varint::put(&mut out, nodes.len() as u64);
        nodes.iter().for_each(|node| out.extend(node.0.to_le_bytes()));
        out.push(self.shards().len().trailing_zeros() as u8);
        for (shard, replicas) in self.shards().iter().enumerate() {
            varint::put(&mut out, self.changed(Shard(shard as u16)));
            out.push(replicas.len() as u8);
            for replica in replicas {
                let node = nodes.binary_search(&replica.node).expect("BUG: every node was collected above");
                // The source of an initializing replica is not stored: it is the shard's leaving replica.
                let state = match replica.state {
                    ReplicaState::Available => 0,
                    ReplicaState::Initializing { .. } => 1,
                    ReplicaState::Leaving => 2,
                    ReplicaState::Arrived => 3,
                };
                varint::put(&mut out, node as u64 * 4 + state);
            }
        }
        out
    }

    /// Decodes the output of [`encode`](Self::encode) and rejects any other input.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader { bytes, input: Input(bytes) };
        let version = reader.byte("a version")?;
        if version != VERSION {
            return Err(Error::Version { got: version, known: VERSION });
        }
        let epoch = reader.varint("an epoch")?;
        let count = reader.varint("a number of nodes")?;
        // Each id takes 16 bytes. This check bounds the allocation by the input length.
        if count > (reader.input.0.len() / 16) as u64 {
            return Err(reader.malformed("as many node ids as the header declares"));
        }
        let mut nodes = Vec::with_capacity(count as usize);
        for _ in 0..count {
            let id = reader.input.array().ok_or_else(|| reader.malformed("a node id"))?;
            let node = NodeId(u128::from_le_bytes(id));
            if nodes.last().is_some_and(|&last| last >= node) {
                return Err(reader.malformed("node ids in ascending order"));
            }
            nodes.push(node);
        }
        let bits = reader.byte("a number of shards")?;
        if bits > 16 || reader.input.0.len() < 2 << bits {
            return Err(reader.malformed("as many shards as the header declares, at most 2^16"));
        }
        let mut used = vec![false; nodes.len()];
        let mut shards = Vec::with_capacity(1 << bits);
        let mut changed = Vec::with_capacity(1 << bits);
        for _ in 0..1u32 << bits {
            let since = reader.varint("the epoch of a shard's last change")?;
            if since > epoch {
                return Err(reader.malformed("a last change no later than the placement's epoch"));
            }
            changed.push(since);
            shards.push(reader.shard(&nodes, &mut used)?);
        }
        if !reader.input.0.is_empty() {
            return Err(reader.malformed("the end of the input"));
        }
        if used.contains(&false) {
            return Err(reader.malformed("every listed node to hold a replica"));
        }
        Ok(Self::from_parts(epoch, shards, changed))
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
    input: Input<'a>,
}

impl Reader<'_> {
    fn malformed(&self, what: &'static str) -> Error {
        Error::Malformed { offset: self.bytes.len() - self.input.0.len(), what }
    }

    fn byte(&mut self, what: &'static str) -> Result<u8, Error> {
        self.input.byte().ok_or_else(|| self.malformed(what))
    }

    fn varint(&mut self, what: &'static str) -> Result<u64, Error> {
        self.input.strict_varint().ok_or_else(|| self.malformed(what))
    }

    fn shard(&mut self, nodes: &[NodeId], used: &mut [bool]) -> Result<Vec<Replica>, Error> {
        let count = self.byte("a number of replicas")?;
        let mut replicas: Vec<Replica> = Vec::new();
        let (mut initializing, mut arrived, mut leaving) = (0, 0, None);
        for _ in 0..count {
            let value = self.varint("a replica")?;
            let index = usize::try_from(value / 4).unwrap_or(usize::MAX);
            let (Some(&node), Some(used)) = (nodes.get(index), used.get_mut(index)) else {
                return Err(self.malformed("a replica on a listed node"));
            };
            if replicas.last().is_some_and(|last| last.node >= node) {
                return Err(self.malformed("replicas in ascending order"));
            }
            *used = true;
            let state = match value % 4 {
                0 => ReplicaState::Available,
                1 => {
                    initializing += 1;
                    ReplicaState::Initializing { source: None }
                }
                3 => {
                    arrived += 1;
                    ReplicaState::Arrived
                }
                _ => {
                    if leaving.replace(node).is_some() {
                        return Err(self.malformed("at most one leaving replica"));
                    }
                    ReplicaState::Leaving
                }
            };
            replicas.push(Replica { node, state });
        }
        if initializing + arrived > 1 {
            return Err(self.malformed("at most one initializing or arrived replica"));
        }
        for replica in &mut replicas {
            if let ReplicaState::Initializing { source } = &mut replica.state {
                *source = leaving;
            }
        }
        Ok(replicas)
    }
}
