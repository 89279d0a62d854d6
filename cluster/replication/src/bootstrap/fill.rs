//! The block transfer for one shard (a *fill*): the blocks that peers offer, the chosen blocks, and their progress.

use super::event::Period;
use super::window::{self, Window};
use super::work::BootstrapWork;
use cluster_core::placement::NodeId;
use model::{Digest, SealedBlock, Shard};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// Maximum number of blocks listed per peer. Further blocks are left to repair.
const OFFERED_MAX: usize = 32 << 10;

/// Identifies a block transfer: the index of its window, and a sequence number that is never reused.
pub(super) type Key = (usize, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Requesting the peers' block lists, starting no earlier than `not_before_ms`.
    Listing { not_before_ms: u64 },
    /// Reading the local block ids and window digests.
    Surveying,
    /// Transferring blocks.
    Copying,
    /// Removing unfinished imports.
    Ending,
}

/// The part of a peer's block list received so far.
#[derive(Debug, Default)]
pub(super) struct List {
    pub blocks: Vec<SealedBlock>,
    pub is_asked: bool,
    pub is_complete: bool,
}

/// The stage of a block transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The next piece of the block's tail has not been requested yet.
    Tail,
    TailAsked,
    Beginning,
    Pieces,
    Finishing,
}

/// The transfer of one block.
#[derive(Debug)]
pub(super) struct Copy {
    pub block: SealedBlock,
    /// Peers that have an identical file.
    pub sources: Vec<NodeId>,
    pub stage: Stage,
    /// The part of the tail that has arrived.
    pub tail: Vec<u8>,
    /// Byte ranges still to be requested.
    pub todo: VecDeque<Range<u64>>,
    /// Number of the block's byte ranges that are being fetched or written.
    pub under_way: usize,
    pub bytes: u64,
}

impl Copy {
    /// Returns the length of the next piece of the tail.
    pub fn tail_piece_bytes(&self) -> u64 {
        (self.block.tail_bytes - self.tail.len() as u64).min(super::PIECE_BYTES_MAX)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub bytes_total: u64,
    pub bytes_done: u64,
    pub blocks: u64,
}

/// The block transfer for one shard.
pub(super) struct Fill {
    pub shard: Shard,
    /// The missing period, unless the transfer is for a move.
    pub period: Option<Period>,
    /// Epoch of the last change to the shard's replicas, such as the start of its move.
    pub since: u64,
    /// Unique id of this transfer, so that late results from an earlier transfer of the shard are ignored.
    pub number: u64,
    /// Number of other live replicas of the shard.
    pub live: usize,
    pub phase: Phase,
    /// Number of times that listing has been restarted.
    pub round: u32,
    /// The last round in which a block was imported.
    pub fruitful_round: u32,
    /// Number of samples in the imported blocks.
    pub samples: u64,
    pub lists: BTreeMap<NodeId, List>,
    /// The peers in use as sources.
    pub peers: BTreeSet<NodeId>,
    windows: Vec<Window>,
    /// Local digest of each window, taken before this round's transfers.
    digests: Vec<Digest>,
    /// Ids of the local blocks, including those imported by this transfer.
    here: BTreeSet<u128>,
    pub copies: BTreeMap<Key, Copy>,
    /// The blocks whose transfer has started. The others are in `waiting`.
    pub begun: BTreeSet<Key>,
    pub waiting: BTreeSet<Key>,
    next: u64,
    /// Ids of the blocks that no peer can supply any more, whose partial imports must be removed.
    pub dropped: Vec<u128>,
    pub tally: Tally,
    /// Whether the move was cancelled or superseded, or must wait for room, so that the result is not reported.
    pub is_stopped: bool,
    /// The reason for ending early, if any.
    pub failure: Option<String>,
}

impl Fill {
    pub fn new(shard: Shard, since: u64, number: u64, peers: &[NodeId]) -> Fill {
        let mut fill = Fill {
            shard,
            since,
            number,
            live: peers.len(),
            phase: Phase::Listing { not_before_ms: 0 },
            period: None,
            round: 0,
            fruitful_round: 0,
            samples: 0,
            lists: BTreeMap::new(),
            peers: BTreeSet::new(),
            windows: Vec::new(),
            digests: Vec::new(),
            here: BTreeSet::new(),
            copies: BTreeMap::new(),
            begun: BTreeSet::new(),
            waiting: BTreeSet::new(),
            next: 0,
            dropped: Vec::new(),
            tally: Tally::default(),
            is_stopped: false,
            failure: None,
        };
        fill.list_again(peers, 0);
        fill
    }

    /// Restarts the listing phase with `peers`.
    pub fn list_again(&mut self, peers: &[NodeId], not_before_ms: u64) {
        self.lists = peers.iter().map(|peer| (*peer, List::default())).collect();
        self.peers = peers.iter().copied().collect();
        self.phase = Phase::Listing { not_before_ms };
    }

    /// Records one page of a peer's block list.
    pub fn listed(&mut self, peer: NodeId, blocks: Vec<SealedBlock>, more: bool) {
        let Some(list) = self.lists.get_mut(&peer) else { return };
        list.blocks.extend(blocks);
        list.is_asked = false;
        list.is_complete = !more || list.blocks.len() >= OFFERED_MAX;
    }

    pub fn all_listed(&self) -> bool {
        self.lists.values().all(|list| list.is_complete)
    }

    /// Groups the offered blocks into windows, and returns the operation that compares them with the local data.
    pub fn divide(&mut self) -> BootstrapWork {
        let mut offers = BTreeMap::new();
        for (peer, List { mut blocks, .. }) in std::mem::take(&mut self.lists) {
            blocks.retain(|block| self.period.is_none_or(|period| period.range.overlaps(&block.span)));
            offers.insert(peer, blocks);
        }
        let offered = self.period.map(|_| offers.values().flatten().copied().collect());
        self.windows = window::divide(offers);
        self.phase = Phase::Surveying;

        let shard = self.shard;
        match offered {
            Some(offered) => BootstrapWork::Compare { shard, offered },
            None => {
                BootstrapWork::Survey { shard, windows: self.windows.iter().map(|one| one.range).collect() }
            }
        }
    }

    /// Records the local block ids and window digests, and chooses the blocks to fetch for each window.
    pub fn surveyed(&mut self, ids: Vec<u128>, digests: Vec<Digest>) {
        self.phase = Phase::Copying;
        // A merge may have replaced the blocks of earlier rounds. Copying them again would count as progress forever.
        self.here.extend(ids);
        self.digests = digests;
        (0..self.windows.len()).for_each(|at| self.choose(at));
    }

    /// Queues the missing blocks of the best peer's list for time window `at`, unless the local data is identical.
    fn choose(&mut self, at: usize) {
        let window = &mut self.windows[at];
        let Some((_, blocks)) = window.choose(self.shard) else { return };
        let is_here = window::digest(blocks).is_some_and(|digest| self.digests.get(at) == Some(&digest));
        let coming: BTreeSet<u128> =
            self.copies.range((at, 0)..(at + 1, 0)).map(|(_, copy)| copy.block.id).collect();
        let wanted =
            |block: &&SealedBlock| !is_here && !self.here.contains(&block.id) && !coming.contains(&block.id);
        let missing: Vec<SealedBlock> = blocks.iter().filter(wanted).copied().collect();
        window.is_filled = missing.is_empty() && coming.is_empty();
        for block in missing {
            let sources = window.sources(&block);
            let (stage, todo) = (Stage::Tail, VecDeque::new());
            self.next += 1;
            let key = (at, self.next);
            self.copies
                .insert(key, Copy { block, sources, stage, tail: Vec::new(), todo, under_way: 0, bytes: 0 });
            self.waiting.insert(key);
            self.tally.bytes_total += block.bytes;
        }
    }

    /// Returns the disk space that the files of begun imports take beyond their stored bytes.
    pub fn preallocated_bytes(&self) -> u64 {
        let begun = self.begun.iter().filter_map(|key| self.copies.get(key));
        let with_file = begun.filter(|copy| matches!(copy.stage, Stage::Pieces | Stage::Finishing));
        with_file.map(|copy| copy.block.bytes.saturating_sub(copy.bytes)).sum()
    }

    /// Records that `bytes` more of a block are stored.
    pub fn came(&mut self, key: Key, bytes: u64) {
        if let Some(copy) = self.copies.get_mut(&key) {
            copy.bytes += bytes;
            self.tally.bytes_done += bytes;
        }
    }

    /// Records that a block is completely imported.
    pub fn finished(&mut self, key: Key) {
        let Some(copy) = self.forget(key) else { return };
        self.tally.bytes_done += copy.block.bytes - copy.bytes;
        self.tally.blocks += 1;
        self.samples += copy.block.samples;
        self.fruitful_round = self.round;
        self.here.insert(copy.block.id);
        if self.copies.range((key.0, 0)..(key.0 + 1, 0)).next().is_none() {
            self.windows[key.0].is_filled = true;
        }
    }

    fn forget(&mut self, key: Key) -> Option<Copy> {
        self.begun.remove(&key);
        self.waiting.remove(&key);
        self.copies.remove(&key)
    }

    /// Stops using a peer for time window `at`. If no other peer has one of its blocks, chooses other blocks.
    pub fn drop_peer(&mut self, at: usize, peer: NodeId) {
        let Some(window) = self.windows.get_mut(at) else { return };
        window.offers.remove(&peer);
        let mut lost = Vec::new();
        for (key, copy) in self.copies.range_mut((at, 0)..(at + 1, 0)) {
            copy.sources.retain(|source| *source != peer);
            lost.extend(copy.sources.is_empty().then_some(*key));
        }
        for key in &lost {
            let Some(copy) = self.forget(*key) else { continue };
            self.tally.bytes_total -= copy.block.bytes - copy.bytes;
            self.dropped.push(copy.block.id);
        }
        if !lost.is_empty() {
            self.choose(at);
        }
    }

    /// Leaves the window of a block to the next round.
    pub fn postpone(&mut self, key: Key) {
        if self.copies.contains_key(&key) {
            for peer in std::mem::take(&mut self.windows[key.0].offers).into_keys() {
                self.drop_peer(key.0, peer);
            }
        }
    }

    /// Stops using a peer for this shard's transfer.
    pub fn leave(&mut self, peer: NodeId) {
        if !self.peers.remove(&peer) {
            return;
        }
        self.lists.remove(&peer);
        for at in 0..self.windows.len() {
            if self.windows[at].offers.contains_key(&peer) {
                self.drop_peer(at, peer);
            }
        }
    }

    /// Whether the total size of the transfer is known.
    pub fn is_sized(&self) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Ending)
    }

    /// Returns the number of windows that have not been transferred completely.
    pub fn missed(&self) -> u64 {
        self.windows.iter().filter(|window| !window.is_filled).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TimeRange;

    #[test]
    fn block_is_not_copied_again_after_a_local_merge() {
        let span = TimeRange::new(0, 9);
        let block = SealedBlock {
            id: 7,
            range: span,
            span,
            samples: 1,
            bytes: 99,
            tail_bytes: 9,
            seal: 1,
            digest: None,
        };
        let peers = [NodeId(2)];
        let mut fill = Fill::new(Shard(0), 1, 1, &peers);
        let mut round = |local_ids| {
            fill.list_again(&peers, 0);
            fill.listed(peers[0], vec![block], false);
            fill.divide();
            fill.surveyed(local_ids, Vec::new());
            let copied = Vec::from_iter(fill.copies.keys().copied());
            copied.iter().for_each(|key| fill.finished(*key));
            copied.len()
        };
        assert_eq!([round(Vec::new()), round(vec![8])], [1, 0]);
    }
}
