//! Answers the repair requests of peers.
//!
//! A scan may take longer than its caller waits. It continues, and a retry with the same id gets [`Reply::Working`] or
//! its result. A peer has at most one request in flight for each shard.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::event::Notice;
use super::machine::holds;
use super::message::{EXPORT_BYTES_MAX, PAGE_SERIES, RepairQuery, RepairRequest, Reply, Seen};
use super::work::{Listing, sums};
use crate::Refusal;
use crate::rows::{Encoder, Name};
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use cluster_core::wire::Malformed;
use model::{Batch, Error, Replica, Reservation, SeriesId, Shard, Share, TimeRange};
use parking_lot::Mutex;
use planted::plant;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Time without a request after which a session is dropped.
const SESSION_MS: u64 = 300_000;

/// The digests from which the further pages of a range are served.
struct Pages {
    range: TimeRange,
    listing: Listing,
    _memory: Reservation,
}

/// The last scan of one peer in one shard.
#[derive(Default)]
struct Scan {
    reply: Option<Reply>,
    pages: Option<Pages>,
}

#[derive(Default)]
struct Session {
    id: Option<u64>,
    asked_ms: u64,
    /// Locked while the scan runs. A request with another id replaces it.
    scan: Arc<Mutex<Scan>>,
}

#[derive(Default)]
pub struct Server(Mutex<BTreeMap<(NodeId, Shard), Session>>);

impl Server {
    /// Returns the reply to a request from an authenticated peer, after checking its epoch. Blocks.
    ///
    /// A peer that asks for a window's series has found that the two copies differ there. The peer may be the one with more
    /// rows, so this also returns [`Notice::Suspect`] to make this node pull too. Both copies then converge in a single round.
    pub fn serve(
        &self,
        now_ms: u64,
        view: &View,
        replica: &dyn Replica,
        from: NodeId,
        request: &[u8],
    ) -> Result<(Vec<u8>, Option<Notice>), Malformed> {
        let request = RepairRequest::decode(request)?;
        if let Some(refusal) = refusal(view, &request) {
            return Ok((Reply::Refused(refusal).encode(), None));
        }

        let RepairRequest { shard, ask, .. } = &request;
        let reply = match self.scan(now_ms, from, &request).try_lock().as_deref_mut() {
            None => Reply::Working,
            Some(Scan { reply, pages }) => {
                reply.get_or_insert_with(|| answer(view, replica, *shard, ask, pages)).clone()
            }
        };
        let suspect = match (ask, &reply) {
            (RepairQuery::Series { range, from: SeriesId(0), .. }, Reply::Series { .. }) => {
                Some(Notice::Suspect { shard: *shard, range: *range, peer: Some(from) })
            }
            _ => None,
        };
        Ok((reply.encode(), suspect))
    }

    /// Returns the state of a request, which is new unless the request is the retry of a scan.
    fn scan(&self, now_ms: u64, from: NodeId, request: &RepairRequest) -> Arc<Mutex<Scan>> {
        plant!(RestartScan, return Arc::default());
        let mut sessions = self.0.lock();
        sessions.retain(|_, session| now_ms < session.asked_ms + SESSION_MS);
        let session = sessions.entry((from, request.shard)).or_default();
        session.asked_ms = now_ms;
        // Rows are always read anew, because they may have been deleted since.
        if matches!(request.ask, RepairQuery::Export { .. }) {
            return Arc::default();
        }
        if request.id.is_none() || session.id != request.id {
            let pages = session.scan.try_lock().and_then(|mut scan| scan.pages.take());
            session.id = request.id;
            session.scan = Arc::new(Mutex::new(Scan { reply: None, pages }));
        }
        session.scan.clone()
    }
}

fn refusal(view: &View, request: &RepairRequest) -> Option<Refusal> {
    let epoch = view.epoch();
    if request.epoch < epoch {
        return Some(Refusal::Stale { epoch });
    }
    plant!(PassBeforeAccepted, let epoch = request.epoch);
    if request.epoch > epoch {
        return Some(Refusal::Behind { epoch });
    }
    (u32::from(request.shard.0) >= view.shards()).then_some(Refusal::NotHeld { shard: request.shard })
}

fn answer(
    view: &View,
    replica: &dyn Replica,
    shard: Shard,
    ask: &RepairQuery,
    pages: &mut Option<Pages>,
) -> Reply {
    look(view, replica, shard, ask, pages)
        .unwrap_or_else(|error| Reply::Refused(Refusal::Failed { why: error.to_string() }))
}

fn look(
    view: &View,
    replica: &dyn Replica,
    shard: Shard,
    ask: &RepairQuery,
    pages: &mut Option<Pages>,
) -> Result<Reply, Error> {
    let earlier = pages.take();
    Ok(match ask {
        RepairQuery::Digests(ranges) => {
            let digests =
                ranges.iter().map(|range| replica.digest(shard, *range)).collect::<Result<_, _>>()?;
            Reply::Digests(with_damage(view, replica, shard, ranges, digests))
        }
        RepairQuery::Sums(ranges) => {
            Reply::Sums(with_damage(view, replica, shard, ranges, sums(replica, shard, ranges)))
        }
        &RepairQuery::Series { range, from, cold } => {
            let listing = match earlier {
                Some(earlier) if earlier.range == range && from != SeriesId(0) => earlier.listing,
                _ => Arc::new(replica.series_digests_beside(shard, range, cold)?),
            };
            let (_, rest) = listing.split_at(listing.partition_point(|series| series.0 < from));
            let (page, behind) = rest.split_at(rest.len().min(PAGE_SERIES));
            if !behind.is_empty() {
                let _memory =
                    replica.ledger().charge(Share::Maintenance, size_of_val(listing.as_slice()) as u64);
                *pages = Some(Pages { range, listing: listing.clone(), _memory });
            }
            Reply::Series { series: page.to_vec(), next: behind.first().map(|series| series.0) }
        }
        RepairQuery::Export { range, series } => {
            let mut batch = Batch::default();
            let next = replica.export(shard, *range, series, EXPORT_BYTES_MAX, &mut batch)?;
            Reply::Rows { rows: encode(shard, &batch), next }
        }
    })
}

/// Adds to the digest of each range whether it is damaged. A copy that has moved away counts as damaged.
fn with_damage<D>(
    view: &View,
    replica: &dyn Replica,
    shard: Shard,
    ranges: &[TimeRange],
    digests: Vec<D>,
) -> Vec<Seen<D>> {
    // List the damage after computing the digests, to include any that has changed them. Pending damage has not.
    let mut damage = replica.damage();
    damage.retain(|damage| damage.shard == shard && !damage.is_pending());
    let is_damaged =
        |range: &TimeRange| !holds(view, shard) || damage.iter().any(|one| one.range.overlaps(range));
    ranges.iter().zip(digests).map(|(range, digest)| Seen { digest, damaged: is_damaged(range) }).collect()
}

fn encode(shard: Shard, batch: &Batch) -> Vec<u8> {
    let (mut encoder, mut out) = (Encoder::default(), Vec::new());
    for series in &batch.series {
        encoder.push_batch(Name::Labels(batch.labels(series)), batch, series);
    }
    encoder.finish(shard, 0, &mut out);
    out
}
