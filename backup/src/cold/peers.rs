//! The questions that nodes ask each other about the cold tier. `docs/format/cold.md` describes them.

use super::Tier;
use super::pass::{Entry, Pass};
use super::probe::Trial;
use crate::Result;
use cluster_core::cold::Object;
use cluster_core::placement::NodeId;
use cluster_core::wire::Id;
use cluster_node::Subject;
use model::{Digest, Import, Replica, SealedBlock, Shard, TimeRange};
use prost::{Message, Oneof};
use std::collections::BTreeMap;

const TIMEOUT_MS: u64 = 10_000;
/// Size of the pieces in which a file is copied. They share their connection with writes.
const PIECE_BYTES: u64 = 256 << 10;

#[derive(Message)]
pub(super) struct Question {
    #[prost(oneof = "About", tags = "1, 2, 3, 4")]
    pub about: Option<About>,
}

#[derive(Oneof)]
pub(super) enum About {
    #[prost(message, tag = "1")]
    Location(Trial),
    #[prost(message, tag = "2")]
    Period(PeriodId),
    #[prost(message, tag = "3")]
    Piece(Piece),
    /// Asks for the number of bytes that may return to the disk.
    #[prost(message, tag = "4")]
    Room(()),
}

/// Asks for a [`Report`], which a node gives only if it knows exactly this revision of the period.
#[derive(Message)]
pub(super) struct PeriodId {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(uint64, tag = "2")]
    id: u64,
    #[prost(uint64, tag = "3")]
    revision: u64,
}

/// Asks for bytes of a block file.
#[derive(Message)]
pub(super) struct Piece {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(message, required, tag = "2")]
    block: Id,
    #[prost(uint64, tag = "3")]
    at: u64,
    #[prost(uint64, tag = "4")]
    bytes: u64,
}

/// The blocks and stubs of one replica in the time of a period.
#[derive(Message)]
pub(super) struct Report {
    /// The keys of the objects of which it has a stub.
    #[prost(message, repeated, tag = "1")]
    pub stubs: Vec<Id>,
    /// The keys of the objects that may equal one of its blocks.
    #[prost(message, repeated, tag = "2")]
    pub equal: Vec<Id>,
    /// Whether it has damage, which may hide a stub.
    #[prost(bool, tag = "3")]
    pub has_damage: bool,
    /// The files that can be copied.
    #[prost(message, repeated, tag = "4")]
    pub offers: Vec<Offer>,
    /// The number of the latest deletion, none of whose samples are in the offers.
    #[prost(sint64, tag = "5")]
    pub deleted: i64,
    /// Whether it may get a stub, because it is creating one, or because a crash would bring back a dropped one.
    #[prost(bool, tag = "6")]
    pub may_get_stub: bool,
}

/// A [`SealedBlock`].
#[derive(Clone, Copy, Message)]
pub(super) struct Offer {
    /// The key of the object, if the block is a stub.
    #[prost(message, optional, tag = "1")]
    pub key: Option<Id>,
    #[prost(message, required, tag = "2")]
    id: Id,
    #[prost(message, optional, tag = "3")]
    digest: Option<Id>,
    #[prost(sint64, tag = "4")]
    range_min: i64,
    #[prost(sint64, tag = "5")]
    range_max: i64,
    #[prost(sint64, tag = "6")]
    span_min: i64,
    #[prost(sint64, tag = "7")]
    span_max: i64,
    #[prost(uint64, tag = "8")]
    samples: u64,
    #[prost(uint64, tag = "9")]
    bytes: u64,
    #[prost(uint64, tag = "10")]
    tail_bytes: u64,
    #[prost(fixed64, tag = "11")]
    seal: u64,
}

impl Report {
    /// Returns whether the replica has a stub of `object`, or may make one.
    pub fn has(&self, object: &Object) -> bool {
        self.stubs.contains(&object.key) || self.equal.contains(&object.key)
    }
}

impl Offer {
    fn new(block: &SealedBlock, key: Option<u128>) -> Offer {
        Offer {
            key: key.map(Id::new),
            id: Id::new(block.id),
            digest: block.digest.map(|digest| Id::new(digest.0)),
            range_min: block.range.min.0,
            range_max: block.range.max.0,
            span_min: block.span.min.0,
            span_max: block.span.max.0,
            samples: block.samples,
            bytes: block.bytes,
            tail_bytes: block.tail_bytes,
            seal: block.seal,
        }
    }

    pub fn block(&self) -> SealedBlock {
        SealedBlock {
            id: self.id.get(),
            range: TimeRange::new(self.range_min, self.range_max),
            span: TimeRange::new(self.span_min, self.span_max),
            samples: self.samples,
            bytes: self.bytes,
            tail_bytes: self.tail_bytes,
            seal: self.seal,
            digest: self.digest.map(|digest| Digest(digest.get())),
        }
    }
}

impl Tier {
    pub(super) fn answer(&self, question: &[u8]) -> Option<Vec<u8>> {
        match Question::decode(question).ok()?.about? {
            About::Location(trial) => Some(self.try_location(&trial).encode_to_vec()),
            About::Period(period) => Some(self.report(&period)?.encode_to_vec()),
            About::Room(()) => Some(self.engine().room_to_thaw().ok()?.encode_to_vec()),
            About::Piece(Piece { shard, block, at, bytes }) => {
                let mut piece = vec![0; bytes.min(PIECE_BYTES) as usize];
                let is_read =
                    self.shards.files().read(Shard(shard as u16), block.get(), at, &mut piece).ok()?;
                is_read.then_some(piece)
            }
        }
    }

    /// Returns the number of bytes that may return to each node that answers.
    pub(super) fn rooms(&self) -> Result<BTreeMap<NodeId, u64>> {
        let question = Question { about: Some(About::Room(())) }.encode_to_vec();
        let answers =
            self.backups.control().wait(self.node().ask_peers(Subject::Cold, &question, TIMEOUT_MS))?;
        let others =
            answers.into_iter().filter_map(|(node, answer)| Some((node, u64::decode(answer?).ok()?)));
        Ok(others.chain([(self.node().me(), self.engine().room_to_thaw()?)]).collect())
    }

    fn report(&self, asked: &PeriodId) -> Option<Report> {
        // In this order, a stub that an earlier view has allowed is listed, whenever it appears.
        let view = self.node().view();
        let shard = Shard(asked.shard as u16);
        let period = view
            .details
            .cold
            .as_ref()?
            .period(shard, asked.id)
            .filter(|period| period.revision == asked.revision)?;
        let creating = *self.creating.lock();
        let engine = self.engine();
        let is_damaged = || {
            engine
                .damage()
                .iter()
                .any(|damage| damage.shard == shard && damage.range.overlaps(&period.range()))
        };
        let was_damaged = is_damaged();

        let deleted = engine.deleted();
        let mut listed = self.shards.files().list(shard).ok()?;
        let local = engine.local_blocks_of(shard);
        let stubs = engine.stubs_of(shard);
        listed.retain(|block| block.range.overlaps(&period.range()) && engine.deleted() == deleted);

        // Read after the stubs, so that a stub that is dropped meanwhile is in one of the two lists.
        let dropped = engine.objects_of_dropped_stubs();
        let may_appear = |key| creating == Some(key) || dropped.iter().any(|object| object.key == key);

        let offer = |block: &SealedBlock| match stubs.iter().find(|stub| stub.id == block.id) {
            Some(stub) => Some(Offer::new(block, Some(stub.cold.object.key))),
            None => local.iter().any(|meta| meta.id == block.id).then(|| Offer::new(block, None)),
        };
        let unlike = self.unlike.lock().clone();
        let equal = period.objects.iter().filter(|object| {
            local.iter().any(|meta| meta.digest == Some(object.digest()))
                && !unlike.contains(&object.key.get())
        });
        let has_stub = |key: &Id| stubs.iter().any(|stub| stub.cold.object.key == key.get());
        Some(Report {
            stubs: period.objects.iter().map(|object| object.key).filter(has_stub).collect(),
            equal: equal.map(|object| object.key).collect(),
            has_damage: was_damaged || is_damaged(),
            offers: listed.iter().filter_map(offer).collect(),
            deleted,
            may_get_stub: period.objects.iter().any(|object| may_appear(object.key.get())),
        })
    }
}

impl Pass<'_> {
    /// Returns the reports of the replicas that answer, including this node, and whether these are all.
    pub fn reports(
        &self,
        Entry { view, shard, id, period, .. }: Entry,
    ) -> Result<(BTreeMap<NodeId, Report>, bool)> {
        let asked = PeriodId { shard: shard.0.into(), id, revision: period.revision };
        let own = self.tier.report(&asked);
        let question = Question { about: Some(About::Period(asked)) }.encode_to_vec();

        let replicas = view.placement.replicas(shard);
        let peers = replicas
            .iter()
            .map(|replica| replica.node)
            .filter(|node| *node != view.me && view.answers(*node));
        let questions = peers.map(|node| (node, question.clone())).collect();
        let answers = self.control.wait(self.tier.node().ask_each(Subject::Cold, questions, TIMEOUT_MS))?;

        let others =
            answers.into_iter().filter_map(|(node, answer)| Some((node, Report::decode(answer).ok()?)));
        let reports = BTreeMap::from_iter(others.chain(own.map(|report| (view.me, report))));
        let are_all = replicas.iter().all(|replica| reports.contains_key(&replica.node));
        Ok((reports, are_all))
    }

    /// Copies a block file from a peer, whose report had the deletion `deleted`.
    pub fn copy_from(&self, peer: NodeId, shard: Shard, offer: &Offer, deleted: i64) -> Result<()> {
        self.import(shard, &offer.block(), deleted, |at, bytes| {
            let piece = Piece { shard: shard.0.into(), block: offer.id, at, bytes };
            let question = Question { about: Some(About::Piece(piece)) }.encode_to_vec();
            let answer =
                self.control.wait(self.tier.node().ask_about(Subject::Cold, peer, &question, TIMEOUT_MS))?;
            Ok(answer
                .filter(|answer| answer.len() as u64 == bytes)
                .ok_or(model::Error::Busy(model::Busy::Maintenance))?
                .into())
        })
    }

    /// Adds a block file to the local replica. `read` returns its bytes at an offset. The engine verifies them.
    pub fn import(
        &self,
        shard: Shard,
        block: &SealedBlock,
        deleted: i64,
        read: impl Fn(u64, u64) -> Result<Vec<u8>>,
    ) -> Result<()> {
        // The source may have samples that were written after a deletion that this node has yet to apply.
        if deleted != self.tier.engine().deleted() || block.tail_bytes > SealedBlock::TAIL_BYTES_MAX {
            return Err(model::Error::Busy(model::Busy::ConcurrentDeletion).into());
        }
        let pieces = |range: std::ops::Range<u64>| {
            (range.start..range.end)
                .step_by(PIECE_BYTES as usize)
                .map(move |at| (at, PIECE_BYTES.min(range.end - at)))
        };
        let tail = pieces(block.tail_at()..block.bytes).map(|(at, bytes)| read(at, bytes));
        let tail = tail.collect::<Result<Vec<_>>>()?.concat();

        let files = self.tier.shards.files();
        let copy = || {
            if let Import::Missing(missing) = files.begin_import(shard, block, &tail, deleted)? {
                for (at, bytes) in missing.into_iter().flat_map(pieces) {
                    files.import(shard, block.id, at, &read(at, bytes)?)?;
                }
                files.finish_import(shard, block.id)?;
            }
            Ok(files.record_imports()?)
        };
        copy().inspect_err(|_| _ = files.abandon_imports(shard, Some(block.id)))
    }
}
