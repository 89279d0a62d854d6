//! The replica side of a write. One receiver serves all senders and is shared between threads.
//!
//! Lock order: `mirrors`, then `admitted` or a shard of a mirror. No lock is held while the replica appends.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::{Header, Mirror, Refused, Reply, Session};
use crate::rows::{self, Decoder, Limits};
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use model::{AppendOptions, Appended, Batch, Busy, Durable, Error, Ledger, Replica, Written};
use parking_lot::Mutex;
use planted::plant;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Appends the rows that other nodes send to the local replica.
#[derive(Debug, Default)]
pub struct Receiver {
    /// The series numbers of each sender. There is at most one mirror per cluster node, and each is bounded in size.
    mirrors: Mutex<BTreeMap<NodeId, Arc<Mirror>>>,
    /// The senders whose latest rows found room in the log's buffer. See [`Receiver::admit`].
    admitted: Mutex<BTreeSet<NodeId>>,
    limits: Limits,
    ledger: Ledger,
}

/// The result of processing a frame.
pub struct Received {
    /// The frame's round, to be echoed in the reply.
    pub round: u8,
    /// The reply to send once `durable` resolves. If that fails, send [`Received::failed`] instead.
    pub reply: Reply,
    /// Resolves when the rows are durable. `None` if nothing was appended.
    pub durable: Option<Durable>,
}

impl Received {
    /// Creates a result whose reply can be sent immediately.
    fn now(round: u8, reply: Reply) -> Received {
        Received { round, reply, durable: None }
    }

    /// Returns the reply for rows that failed to become durable.
    pub fn failed(error: &Error) -> Reply {
        Reply::Failed { why: error.to_string() }
    }
}

/// Maximum row and series capacity of a batch that is kept for reuse.
const KEEP_ROWS: usize = 1 << 16;

/// Maximum label bytes and histogram capacity of a batch that is kept for reuse. Both are rare in frames.
const KEEP_BYTES: usize = 1 << 20;
const KEEP_HISTOGRAMS: usize = 1 << 12;

fn is_worth_keeping(batch: &Batch) -> bool {
    let rows = batch.timestamps.capacity().max(batch.series.capacity());
    rows <= KEEP_ROWS
        && batch.bytes.capacity() <= KEEP_BYTES
        && batch.histograms.capacity() <= KEEP_HISTOGRAMS
}

thread_local! {
    /// The previous frame's batch, kept to reuse its memory.
    static BATCH: RefCell<Arc<Batch>> = RefCell::default();
}

impl Receiver {
    pub fn new(limits: Limits) -> Receiver {
        Receiver { limits, ..Receiver::default() }
    }

    /// Creates a receiver whose mirrors are counted in `ledger` and bounded by it.
    pub fn with_ledger(ledger: Ledger) -> Receiver {
        Receiver { ledger, ..Receiver::default() }
    }

    /// Appends the rows of a frame. The transport must have authenticated the sender `from`.
    pub fn receive(&self, view: &View, replica: &dyn Replica, from: NodeId, frame: &[u8]) -> Received {
        let (header, sections) = match Header::decode(frame) {
            Ok(decoded) => decoded,
            Err(error) => return Received::now(0, Reply::Never { why: error.to_string() }),
        };
        let reply = |reply| Received::now(header.round, reply);
        // A removed node may still have an open connection, and the epoch may not have changed since its removal.
        let is_removed = view.gone.contains_key(&from);
        plant!(TakeFromRemoved, let is_removed = false);
        if is_removed {
            let why = format!("node {from} was permanently removed from the cluster");
            return reply(Reply::Failed { why });
        }
        let epoch = view.epoch();
        plant!(SkipEpochCheck, let epoch = header.epoch);
        plant!(
            AcceptAfterLeaving if rows::sections(sections).flatten().all(|one| !holds(view, one.shard)),
            let epoch = epoch.min(header.epoch)
        );
        if header.epoch < epoch {
            return reply(Reply::StaleEpoch { epoch });
        } else if header.epoch > epoch {
            return reply(Reply::BehindEpoch { epoch });
        }
        for section in rows::sections(sections) {
            plant!(AcceptAfterLeaving, break);
            match section {
                Err(error) => return reply(Reply::Never { why: error.to_string() }),
                Ok(section) if !holds(view, section.shard) => {
                    return reply(Reply::NotHeld { shard: section.shard });
                }
                Ok(_) => {}
            }
        }
        let mut batch = BATCH.take();
        let received = match fresh(&mut batch) {
            Some(into) => match self.decode(view, from, &header, sections, into) {
                Ok(missing) => self.append(view, replica, from, header.round, &batch, missing),
                Err(error) => reply(Reply::Never { why: error.to_string() }),
            },
            None => reply(Reply::Failed { why: "BUG: a batch is in use".to_owned() }),
        };
        if is_worth_keeping(&batch) {
            BATCH.set(batch);
        }
        received
    }

    /// Decodes all sections into `into`. Returns the positions of the series whose numbers are unknown.
    fn decode(
        &self,
        view: &View,
        from: NodeId,
        header: &Header,
        sections: &[u8],
        into: &mut Batch,
    ) -> Result<Vec<u32>, rows::Error> {
        let decoder = Decoder { key: view.key, shards: view.shards(), limits: self.limits };
        let mirror = self.mirror(view, from, header.session);
        let mut missing = Vec::new();
        for section in rows::sections(sections) {
            let section = section?;
            let mut numbers = mirror.of(header.session, section.shard, section.generation);
            decoder.decode(&section, &mut numbers, into, &mut missing)?;
        }
        Ok(missing)
    }

    fn append(
        &self,
        view: &View,
        replica: &dyn Replica,
        from: NodeId,
        round: u8,
        batch: &Arc<Batch>,
        missing: Vec<u32>,
    ) -> Received {
        let only = known(batch.series.len() as u32, &missing);
        if only.as_ref().is_some_and(Vec::is_empty) || batch.series.is_empty() {
            let reply = Reply::Appended { missing, unknown: Vec::new(), refused: Vec::new() };
            return Received::now(round, reply);
        }

        let options = AppendOptions { only: only.as_deref(), ..AppendOptions::replicated(view.deleted) };
        match self.admit(replica, from, batch, options) {
            // Storage applies a deletion before the node publishes the epoch that it begins.
            Err(Error::Busy(Busy::ConcurrentDeletion)) => {
                Received::now(round, Reply::StaleEpoch { epoch: view.epoch() + 1 })
            }
            Err(error) => Received::now(round, Received::failed(&error)),
            Ok(appended) => {
                let mut unknown = appended.unknown;
                unknown.sort_unstable();
                plant!(SkipLabelRequest, unknown.clear());
                let refused = appended.rejected.iter().map(|one| Refused {
                    position: one.series,
                    reason: one.reason,
                    timestamp: one.timestamp,
                    rows: one.rows,
                });
                let reply = Reply::Appended { missing, unknown, refused: refused.collect() };
                plant!(AcknowledgeBeforeSync, return Received::now(round, reply));
                Received { round, reply, durable: Some(appended.durable) }
            }
        }
    }

    /// Appends `batch`, even to a full log buffer if the sender's previous rows found room in it.
    ///
    /// A write sends its known series and its new series in two frames, and the first must not keep out the second in
    /// every retry. Frames do not name their write, so any frame of the sender may follow, but only one: a stalled log
    /// exceeds its limit by at most one frame per sender. A resend with labels follows the reply, which waits for
    /// the fsync of any rows that were stored.
    fn admit(
        &self,
        replica: &dyn Replica,
        from: NodeId,
        batch: &Arc<Batch>,
        options: AppendOptions<'_>,
    ) -> Result<Appended, Error> {
        match replica.append(batch, options) {
            Ok(appended) => {
                if appended.is_admitted {
                    self.admitted.lock().insert(from);
                }
                return Ok(appended);
            }
            Err(Error::Busy(Busy::LogBacklog)) if self.admitted.lock().remove(&from) => {}
            Err(error) => return Err(error),
        }

        let appended = replica.append(batch, AppendOptions { is_admitted: true, ..options })?;
        if appended.written == Written::default() {
            // The reply to a frame of only unknown series may not wait for an fsync, so the resend needs the exception.
            self.admitted.lock().insert(from);
        }
        Ok(appended)
    }

    /// Returns a sender's mirror. A newer session replaces the mirror; an older session leaves it unchanged.
    fn mirror(&self, view: &View, from: NodeId, session: Session) -> Arc<Mirror> {
        let mut mirrors = self.mirrors.lock();
        plant!(KeepOldNumbers, let session = mirrors.get(&from).map_or(session, |mirror| mirror.session()));
        match mirrors.get(&from) {
            Some(mirror) if mirror.session() >= session => mirror.clone(),
            _ => {
                mirrors.retain(|node, _| view.nodes.contains_key(node));
                self.admitted.lock().retain(|node| view.nodes.contains_key(node));
                let mirror = Arc::new(Mirror::new(session, view.shards(), &self.ledger));
                mirrors.insert(from, mirror.clone());
                mirror
            }
        }
    }
}

fn holds(view: &View, shard: model::Shard) -> bool {
    view.placement.replicas(shard).iter().any(|replica| replica.node == view.me)
}

/// Returns an empty batch, reusing the memory of `batch` unless it is still shared.
fn fresh(batch: &mut Arc<Batch>) -> Option<&mut Batch> {
    if Arc::get_mut(batch).is_none() {
        *batch = Arc::default();
    }
    let batch = Arc::get_mut(batch)?;
    batch.clear();
    Some(batch)
}

/// Returns the indices below `count` that are not in the sorted list `missing`, or `None` if that list is empty.
fn known(count: u32, missing: &[u32]) -> Option<Vec<u32>> {
    let mut rest = missing.iter().peekable();
    (!missing.is_empty()).then(|| (0..count).filter(|index| rest.next_if_eq(&index).is_none()).collect())
}
