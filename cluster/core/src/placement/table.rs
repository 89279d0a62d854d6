//! The placement table: the current replicas of each shard, and the state machine of a move.

use super::error::Error;
use super::node::NodeId;
use super::target::Target;
use model::Shard;
use planted::plant;

/// The lifecycle state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReplicaState {
    /// Is copying the shard's data and receives all new writes, but serves no reads yet.
    Initializing {
        /// The replica being replaced, or `None` if this is an additional one. Data is copied from all live replicas.
        source: Option<NodeId>,
    },
    /// Holds the complete shard and is not part of a move.
    Available,
    /// Keeps the shard until the new replica is complete and enough replicas have seen the cut-over.
    Leaving,
    /// Is complete and serves reads. Writes also need the old replica set until enough of it has seen the cut-over.
    Arrived,
}

/// One replica of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Replica {
    pub node: NodeId,
    pub state: ReplicaState,
}

/// The phase of a shard's move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// No move is in progress.
    Settled,
    /// The given node is copying the shard. Reads use the old replica set; writes need both the old and the new set.
    Copying(NodeId),
    /// Reads use the new replica set; writes need both sets. Lasts until so many old replicas have seen the cut-over
    /// that no majority of them can still serve reads under the previous placement.
    CutOver,
}

/// A change to one shard. `since` is the proposer's value of [`Placement::changed`], used to reject stale changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Starts a move in [`Phase::Copying`], or directly in [`Phase::CutOver`] if it only drops a replica.
    Begin {
        shard: Shard,
        /// The node that loses its replica.
        from: Option<NodeId>,
        /// The node that gains a replica.
        to: Option<NodeId>,
    },
    /// Marks the new replica as complete.
    CutOver { shard: Shard, since: u64 },
    /// Ends the move, after enough old replicas have seen the cut-over.
    Finish { shard: Shard, since: u64 },
    /// Reverts a move that has not reached its cut-over, or that only drops a replica. This is safe because every write
    /// so far reached a majority of the old set, which intersects every majority of the replicas that would remain.
    Cancel { shard: Shard, since: u64 },
}

/// The assignment of shards to nodes.
///
/// Invariants: a shard's replicas are sorted by node, with no node twice. At most one is initializing or has arrived.
/// At most one is leaving, and it is the source of the initializing one. Every change increments the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    epoch: u64,
    shards: Vec<Vec<Replica>>,
    /// Epoch of each shard's last change.
    changed: Vec<u64>,
}

impl Placement {
    /// Returns a placement with epoch 0 and no replicas.
    pub fn empty(shards: u32) -> Result<Self, Error> {
        match shards.is_power_of_two() && shards <= 1 << 16 {
            true => Ok(Self {
                epoch: 0,
                shards: vec![Vec::new(); shards as usize],
                changed: vec![0; shards as usize],
            }),
            false => Err(Error::ShardCount { got: shards }),
        }
    }

    /// Builds a placement without validation. The caller must uphold the invariants.
    pub(crate) fn from_parts(epoch: u64, shards: Vec<Vec<Replica>>, changed: Vec<u64>) -> Self {
        Self { epoch, shards, changed }
    }

    /// Returns the placement's version number.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the replicas of every shard, indexed by shard.
    #[inline]
    pub fn shards(&self) -> &[Vec<Replica>] {
        &self.shards
    }

    /// Returns the replicas of one shard, or an empty slice if the shard does not exist.
    #[inline]
    pub fn replicas(&self, shard: Shard) -> &[Replica] {
        self.shards.get(usize::from(shard.0)).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the node has any replica, including an initializing one.
    pub fn is_held_by(&self, node: NodeId) -> bool {
        self.shards.iter().flatten().any(|replica| replica.node == node)
    }

    /// Returns whether the node is the destination of an unfinished move.
    pub fn is_moving_to(&self, node: NodeId) -> bool {
        let is_new = |state| matches!(state, ReplicaState::Initializing { .. } | ReplicaState::Arrived);
        self.shards.iter().flatten().any(|replica| replica.node == node && is_new(replica.state))
    }

    /// Returns the epoch of the shard's last change, which identifies the current move and its phase.
    pub fn changed(&self, shard: Shard) -> u64 {
        self.changed.get(usize::from(shard.0)).copied().unwrap_or(0)
    }

    /// Returns the epoch of the last change of any shard.
    pub fn last_change(&self) -> u64 {
        self.changed.iter().copied().max().unwrap_or(0)
    }

    pub fn phase(&self, shard: Shard) -> Phase {
        let replicas = self.replicas(shard);
        let coming = |r: &&Replica| matches!(r.state, ReplicaState::Initializing { .. });
        match replicas.iter().find(coming) {
            Some(coming) => Phase::Copying(coming.node),
            None if replicas.iter().all(|r| r.state == ReplicaState::Available) => Phase::Settled,
            None => Phase::CutOver,
        }
    }

    /// Returns the shards that have a move in progress.
    pub fn moving(&self) -> impl Iterator<Item = Shard> {
        let shards = (0..self.shards.len()).map(|shard| Shard(shard as u16));
        shards.filter(|shard| self.phase(*shard) != Phase::Settled)
    }

    /// Returns the shard's replica set from before its current move.
    pub fn old_replicas(&self, shard: Shard) -> Vec<NodeId> {
        let came = |state| matches!(state, ReplicaState::Initializing { .. } | ReplicaState::Arrived);
        self.replicas(shard).iter().filter(|r| !came(r.state)).map(|r| r.node).collect()
    }

    /// Returns the nodes that must have all of the shard's data before its move can advance.
    ///
    /// This is the new replica or, if the move only drops one, all remaining replicas. For example, each acknowledged
    /// row is on two of three replicas, and must still be on two after one is dropped.
    pub fn completing(&self, shard: Shard) -> Vec<NodeId> {
        let replicas = self.replicas(shard);
        plant!(DropUnpassed if matches!(self.phase(shard), Phase::CutOver), return Vec::new());
        match self.phase(shard) {
            Phase::Copying(to) => vec![to],
            Phase::CutOver if !has_arrived(replicas) => {
                replicas.iter().filter(|r| r.state == ReplicaState::Available).map(|r| r.node).collect()
            }
            Phase::CutOver | Phase::Settled => Vec::new(),
        }
    }

    /// Returns a set of replicas such that reading any majority of them finds every acknowledged row.
    pub fn holding(&self, shard: Shard) -> Vec<NodeId> {
        match self.completing(shard).is_empty() {
            true => readable(self.replicas(shard)),
            false => self.old_replicas(shard),
        }
    }

    /// Returns a copy in which every move whose new replica is complete has finished. Such a move cannot be cancelled.
    pub(crate) fn settled(&self) -> Self {
        let mut next = self.clone();
        next.shards.iter_mut().filter(|replicas| has_arrived(replicas)).for_each(settle);
        next
    }

    /// Switches to `target` without moving data. The caller must ensure that no write has ever been acknowledged.
    pub fn adopt(&self, target: &Target) -> Self {
        let available = |&node: &NodeId| Replica { node, state: ReplicaState::Available };
        let shards: Vec<Vec<Replica>> =
            target.shards.iter().map(|nodes| nodes.iter().map(available).collect()).collect();
        let epoch = self.epoch + 1;
        let changed = shards.iter().zip(&self.shards).zip(&self.changed);
        let changed = changed.map(|((new, old), since)| if new == old { *since } else { epoch }).collect();
        Self { epoch, shards, changed }
    }

    /// Applies the changes in order, in one new epoch. If any change is invalid, none is applied.
    pub fn change(&self, changes: &[Change]) -> Result<Self, Error> {
        let mut next = self.clone();
        next.epoch += 1;
        for change in changes {
            let (shard, since) = match *change {
                Change::Begin { shard, .. } => (shard, None),
                Change::CutOver { shard, since }
                | Change::Finish { shard, since }
                | Change::Cancel { shard, since } => (shard, Some(since)),
            };
            let unfit = |why| Error::Unfit { shard, why };
            let phase = next.phase(shard);
            let at = usize::from(shard.0);
            let replicas = next.shards.get_mut(at).ok_or(unfit("there is no such shard"))?;
            match (since, phase) {
                (None, Phase::Copying(_) | Phase::CutOver) => return Err(Error::Moving { shard }),
                (Some(_), Phase::Settled) => return Err(Error::NotMoving { shard }),
                (Some(since), _) if self.changed(shard) != since => {
                    return Err(unfit("the move or its phase has already ended"));
                }
                _ => {}
            }
            match (*change, phase) {
                (Change::Begin { from, to, .. }, _) => begin(replicas, from, to).map_err(unfit)?,
                (Change::CutOver { .. }, Phase::CutOver) => {
                    return Err(unfit("its cut-over has begun and cannot be cancelled"));
                }
                (Change::Cancel { .. }, Phase::CutOver) if has_arrived(replicas) => {
                    return Err(unfit("its cut-over has begun and cannot be cancelled"));
                }
                (Change::CutOver { .. }, _) => {
                    let coming = |r: &&mut Replica| matches!(r.state, ReplicaState::Initializing { .. });
                    replicas.iter_mut().filter(coming).for_each(|r| r.state = ReplicaState::Arrived);
                }
                (Change::Cancel { .. }, _) => {
                    replicas.retain(|r| !matches!(r.state, ReplicaState::Initializing { .. }));
                    replicas.iter_mut().for_each(|r| r.state = ReplicaState::Available);
                }
                (Change::Finish { .. }, Phase::CutOver) => settle(replicas),
                (Change::Finish { .. }, _) => return Err(unfit("its copy is not complete")),
            }
            next.changed[at] = next.epoch;
        }
        Ok(next)
    }
}

fn begin(replicas: &mut Vec<Replica>, from: Option<NodeId>, to: Option<NodeId>) -> Result<(), &'static str> {
    if to.is_some_and(|to| replicas.iter().any(|r| r.node == to)) {
        return Err("the destination has a copy already");
    }
    if from.is_none() && to.is_none() {
        return Err("it has neither a source nor a destination");
    }
    if let Some(from) = from {
        let last = replicas.len() == 1 && to.is_none();
        let leaves = replicas.iter_mut().find(|r| r.node == from).ok_or("the source has no copy")?;
        if last {
            return Err("the last copy cannot be removed");
        }
        leaves.state = ReplicaState::Leaving;
    }
    if let Some(node) = to {
        replicas.push(Replica { node, state: ReplicaState::Initializing { source: from } });
        replicas.sort_unstable();
    }
    Ok(())
}

/// Returns whether a move's new replica is complete, after which the move cannot be cancelled.
fn has_arrived(replicas: &[Replica]) -> bool {
    replicas.iter().any(|r| r.state == ReplicaState::Arrived)
}

/// Finishes a move: drops the leaving replica and marks the others as available.
fn settle(replicas: &mut Vec<Replica>) {
    replicas.retain(|r| r.state != ReplicaState::Leaving);
    replicas.iter_mut().for_each(|r| r.state = ReplicaState::Available);
}

/// Returns the replicas that may serve reads. During a move this is the old set while the new replica is initializing,
/// and the new set afterwards.
pub fn readable(replicas: &[Replica]) -> Vec<NodeId> {
    let initializing = |r: &&Replica| matches!(r.state, ReplicaState::Initializing { .. });
    let copying = replicas.iter().any(|r| initializing(&r));
    plant!(ReadBeforeCutOver, let copying = false);
    let reads = |r: &&Replica| if copying { !initializing(r) } else { r.state != ReplicaState::Leaving };
    replicas.iter().filter(reads).map(|r| r.node).collect()
}
