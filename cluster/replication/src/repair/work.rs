//! Blocking operations on the local replica, for this node's pulls and for requests from peers.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::machine::{Notice, holds};
use super::message::{
    EXPORT_BYTES_MAX, EXPORT_SERIES_MAX, PAGE_SERIES, RepairQuery, RepairRequest, Reply, Seen,
};
use crate::Refusal;
use crate::rows::{self, Decoder, Encoder, Limits, Name, NoNumbers};
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use cluster_core::wire::Malformed;
use model::{
    Batch, BatchSeries, Busy, Damage, Digest, Error, HistogramRow, Replica, Samples, SeriesId, Shard, Share,
    TimeRange, merge,
};
use planted::plant;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// An operation on the local replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairWork {
    /// Compute the digest of each range.
    Digests { shard: Shard, ranges: Vec<TimeRange> },
    /// Find the series in a page of the peer's digests that differ from the local data.
    Differ {
        shard: Shard,
        range: TimeRange,
        /// The peer's digests, sorted by series id.
        theirs: Vec<(SeriesId, Digest)>,
    },
    /// Append the fetched rows that are missing locally, and make all fetched rows durable.
    Apply {
        shard: Shard,
        range: TimeRange,
        /// The series that `rows` may contain, with the digests that the peer reported, sorted by id.
        wanted: Vec<(SeriesId, Digest)>,
        /// The encoded rows from the peer.
        rows: Vec<u8>,
        /// The number of the latest deletion at the time of the request.
        deleted: i64,
    },
    /// Make all previously appended rows durable.
    Sync,
    /// List the damaged ranges.
    Damage,
    /// Mark a damaged range as repaired.
    Mend {
        /// The [`Damage::number`].
        number: u64,
    },
}

/// The result of a [`RepairWork`] operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// For [`RepairWork::Digests`]: one digest per range, in the same order.
    Digests(Vec<Digest>),
    /// For [`RepairWork::Differ`]: the differing series with the peer's digests, sorted by id.
    Differ(Vec<(SeriesId, Digest)>),
    /// For [`RepairWork::Apply`].
    Applied {
        /// Number of rows received.
        fetched: u64,
        /// Number of received rows that were missing locally and were appended.
        appended: u64,
        /// Number of series that were not received or did not match the peer's digest.
        unlike: u32,
        /// Number of series that were not received. They are included in `unlike`.
        missing: u32,
    },
    /// For [`RepairWork::Apply`]: the rows were malformed or not requested. Nothing was appended.
    Refused(String),
    /// For [`RepairWork::Sync`].
    Synced,
    /// For [`RepairWork::Damage`].
    Damage(Vec<Damage>),
    /// For [`RepairWork::Mend`].
    Mended {
        /// False if the damage was closed meanwhile in another way.
        was_open: bool,
    },
    /// The operation failed.
    Failed(String),
}

/// Performs an operation on the local replica. Blocks.
pub fn perform(replica: &dyn Replica, local: RepairWork) -> Done {
    try_perform(replica, local).unwrap_or_else(|e| Done::Failed(e.to_string()))
}

fn try_perform(replica: &dyn Replica, local: RepairWork) -> Result<Done, Error> {
    Ok(match local {
        RepairWork::Digests { shard, ranges } => {
            let digests = ranges.into_iter().map(|range| replica.digest(shard, range));
            Done::Digests(digests.collect::<Result<_, _>>()?)
        }
        RepairWork::Differ { shard, range, theirs } => {
            let ours = replica.series_digests(shard, range)?;
            let same = |(id, digest): &(SeriesId, Digest)| {
                let at = ours.binary_search_by_key(id, |own| own.0).ok();
                plant!(CompareSeriesOnly, return at.is_some());
                at.and_then(|at| ours.get(at)).is_some_and(|own| own.1 == *digest)
            };
            Done::Differ(theirs.into_iter().filter(|series| !same(series)).collect())
        }
        RepairWork::Apply { shard, range, wanted, rows, deleted } => {
            apply(replica, (shard, range), &wanted, &rows, deleted)?
        }
        RepairWork::Sync => {
            replica.commit()?;
            Done::Synced
        }
        RepairWork::Damage => Done::Damage(replica.damage()),
        RepairWork::Mend { number } => {
            // Commit first: the compared digests include rows that are only in memory, for example after a failed sync.
            replica.commit()?;
            let was_open = replica.damage().iter().any(|damage| damage.number == number);
            replica.mark_repaired(number)?;
            Done::Mended { was_open }
        }
    })
}

fn apply(
    replica: &dyn Replica,
    (shard, range): (Shard, TimeRange),
    wanted: &[(SeriesId, Digest)],
    rows: &[u8],
    deleted: i64,
) -> Result<Done, Error> {
    let batch = match decode(replica, shard, rows) {
        Ok(batch) => batch,
        Err(e) => return Ok(Done::Refused(e.to_string())),
    };
    // The rows are held as received, by series, as stored locally, and as appended.
    let histograms: usize = batch.histograms.iter().map(|row| row.histogram.memory()).sum();
    let bytes = batch.bytes.len() + 4 * (16 * batch.timestamps.len() + histograms);
    let _reservation = replica.ledger().charge(Share::Maintenance, bytes as u64);
    let mut alike = 0;
    let mut last = None;
    let mut theirs = Vec::with_capacity(batch.series.len());
    for series in &batch.series {
        let told =
            wanted.binary_search_by_key(&series.id, |wanted| wanted.0).ok().and_then(|at| wanted.get(at));
        let Some((_, told)) = told else {
            return Ok(Done::Refused(format!("series {:?} was not asked for", series.id)));
        };
        if last.replace(series.id).is_some_and(|last| last >= series.id) {
            return Ok(Done::Refused(format!("series {:?} is out of order", series.id)));
        }
        let Some(samples) = samples(&batch, series).filter(|samples| is_inside(samples, range)) else {
            return Ok(Done::Refused(format!("series {:?} has rows that were not asked for", series.id)));
        };
        alike += usize::from(Digest::of(series.id, &samples) == *told);
        theirs.push(samples);
    }
    let count = |batch: &Batch| (batch.timestamps.len() + batch.histograms.len()) as u64;
    let fetched = count(&batch);
    let missing = wanted.len().saturating_sub(batch.series.len()) as u32;
    let lacking = lacking(replica, shard, range, batch, &theirs)?;
    let appended = count(&lacking);
    if fetched > 0 {
        append(replica, lacking, deleted)?;
    }
    // A series that was not received counts as a mismatch.
    let unlike = wanted.len().saturating_sub(alike) as u32;
    Ok(Done::Applied { fetched, appended, unlike, missing })
}

/// Removes the rows that exist locally from the batch `came`, so that they are not logged and stored twice. `theirs`
/// holds the batch's samples by series. Series left without rows stay in the batch: their local rows may not be
/// durable yet, and an append waits until all of its series are.
fn lacking(
    replica: &dyn Replica,
    shard: Shard,
    range: TimeRange,
    came: Batch,
    theirs: &[Samples],
) -> Result<Batch, Error> {
    let ids: Vec<SeriesId> = came.series.iter().map(|series| series.id).collect();
    let mut lacking = Batch { bytes: came.bytes, ..Batch::default() };
    let (mut own, mut left) = (Batch::default(), Samples::default());
    let mut all = came.series.iter().zip(theirs).peekable();
    // Read the local rows in chunks of the same size as a response, to bound memory use.
    let mut rest = &ids[..];
    while !rest.is_empty() {
        own.clear();
        let next = replica.export(shard, range, rest, EXPORT_BYTES_MAX, &mut own)?;
        rest = match next {
            Some(next) => rest.get(rest.partition_point(|id| *id < next)..).unwrap_or(&[]),
            None => &[],
        };
        while let Some((series, theirs)) = all.next_if(|(series, _)| next.is_none_or(|next| series.id < next))
        {
            let here = own.series.binary_search_by_key(&series.id, |own| own.id).ok();
            let ours = here.and_then(|at| samples(&own, own.series.get(at)?)).unwrap_or_default();
            merge::lacking(&ours, theirs, &mut left);
            push(&mut lacking, series, &left);
        }
    }
    Ok(lacking)
}

/// Adds a series with `rows` to `batch`, which must already contain its label bytes.
fn push(batch: &mut Batch, series: &BatchSeries, rows: &Samples) {
    batch.series.push(BatchSeries {
        floats_at: batch.timestamps.len() as u32,
        floats_len: rows.timestamps.len() as u32,
        histograms_at: batch.histograms.len() as u32,
        histograms_len: rows.histograms.len() as u32,
        ..*series
    });
    if !rows.starts.is_empty() || !batch.starts.is_empty() {
        // Pad with zeros for earlier rows and for rows without a start timestamp.
        batch.starts.resize(batch.timestamps.len(), 0);
        batch.starts.extend_from_slice(&rows.starts);
        batch.starts.resize(batch.timestamps.len() + rows.timestamps.len(), 0);
    }
    batch.timestamps.extend_from_slice(&rows.timestamps);
    batch.values.extend(rows.values.iter().map(|value| value.to_bits()));
    batch.histograms.extend(rows.histograms.iter().map(|(timestamp, start, histogram)| HistogramRow {
        timestamp: *timestamp,
        start: *start,
        histogram: (**histogram).clone(),
    }));
}

/// Decoding limits for one chunk. A series' window is never split, so it may exceed the usual chunk size.
const LIMITS: Limits = Limits { series_max: EXPORT_SERIES_MAX as u32, rows_max: 1 << 22 };

/// Decodes a chunk of rows. Ids are computed from the labels so that a peer cannot forge them. Series without labels
/// or from another shard are rejected.
fn decode(replica: &dyn Replica, shard: Shard, rows: &[u8]) -> Result<Batch, rows::Error> {
    let decoder = Decoder { key: replica.key(), shards: replica.shards(), limits: LIMITS };
    let (mut batch, mut unresolved) = (Batch::default(), Vec::new());
    for section in rows::sections(rows) {
        decoder.decode(&section?, &mut NoNumbers, &mut batch, &mut unresolved)?;
    }
    let wrong = |series: &BatchSeries| !series.checked || series.id.shard(decoder.shards) != shard;
    if batch.series.iter().any(wrong) {
        return Err(Malformed { what: "rows of a replica" }.into());
    }
    Ok(batch)
}

fn encode(shard: Shard, batch: &Batch) -> Vec<u8> {
    let (mut encoder, mut out) = (Encoder::default(), Vec::new());
    for series in &batch.series {
        encoder.push_batch(Name::Labels(batch.labels(series)), batch, series);
    }
    encoder.finish(shard, 0, &mut out);
    out
}

/// Copies the rows of one series out of a batch.
fn samples(batch: &Batch, series: &BatchSeries) -> Option<Samples> {
    let bits = batch.values.get(series.floats())?;
    Some(Samples {
        timestamps: batch.timestamps.get(series.floats())?.to_vec(),
        values: bits.iter().map(|bits| f64::from_bits(*bits)).collect(),
        starts: series.floats().map(|row| batch.start(row)).collect(),
        histograms: batch
            .histograms
            .get(series.histograms())?
            .iter()
            .map(|row| (row.timestamp, row.start, Arc::new(row.histogram.clone())))
            .collect(),
    })
}

fn is_inside(samples: &Samples, range: TimeRange) -> bool {
    let mut times = samples.timestamps.iter().copied().chain(samples.histograms.iter().map(|row| row.0));
    times.all(|t| range.contains(t))
}

/// Appends a batch and blocks until it is durable.
fn append(replica: &dyn Replica, batch: Batch, deleted: i64) -> Result<(), Error> {
    let mut appended = replica.append_repaired(&Arc::new(batch), deleted)?;
    if let Some(rejection) = appended.rejected.first() {
        return Err(Error::Busy(Busy::RepairRejected(rejection.reason)));
    }
    replica.commit()?;
    match appended.durable.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => Err(Error::Busy(Busy::RepairCommitPending)),
    }
}

/// Serves a request from an authenticated peer, after checking its epoch. A copy that has moved away counts as
/// damaged. Calls `emit` once with the reply. A malformed request returns an error, and the caller should close the
/// connection.
///
/// A peer that asks for a window's series has found that the two copies differ there. The peer may be the one with more
/// rows, so this returns [`Notice::Suspect`] to make this node pull too. Both copies then converge in a single round.
pub fn serve(
    view: &View,
    replica: &dyn Replica,
    from: NodeId,
    request: &[u8],
    emit: &mut dyn FnMut(Vec<u8>),
) -> Result<Option<Notice>, Malformed> {
    let request = RepairRequest::decode(request)?;
    let shard = request.shard;
    let differs = match &request.ask {
        RepairQuery::Series { range, from: SeriesId(0) } => Some(*range),
        _ => None,
    };
    let reply = answer(view, replica, request);
    let suspect = differs.filter(|_| matches!(reply, Reply::Series { .. }));
    emit(reply.encode());
    Ok(suspect.map(|range| Notice::Suspect { shard, range, peer: Some(from) }))
}

fn answer(view: &View, replica: &dyn Replica, request: RepairRequest) -> Reply {
    let (epoch, shard) = (view.epoch(), request.shard);
    if request.epoch < epoch {
        return Reply::Refused(Refusal::Stale { epoch });
    }
    plant!(PassBeforeAccepted, let epoch = request.epoch);
    if request.epoch > epoch {
        return Reply::Refused(Refusal::Behind { epoch });
    }
    if u32::from(shard.0) >= view.shards() {
        return Reply::Refused(Refusal::NotHeld { shard });
    }
    look(replica, shard, holds(view, shard), request.ask)
        .unwrap_or_else(|e| Reply::Refused(Refusal::Failed { why: e.to_string() }))
}

fn look(replica: &dyn Replica, shard: Shard, is_held: bool, ask: RepairQuery) -> Result<Reply, Error> {
    Ok(match ask {
        RepairQuery::Digests(ranges) => {
            let digests =
                ranges.iter().map(|range| replica.digest(shard, *range)).collect::<Result<Vec<_>, _>>()?;
            // List the damage after computing the digests, to include any that has changed them. Pending damage has not.
            let mut damage = replica.damage();
            damage.retain(|damage| !damage.is_pending());
            let damaged = |range: &TimeRange| {
                !is_held || damage.iter().any(|d| d.shard == shard && d.range.overlaps(range))
            };
            let seen =
                ranges.iter().zip(digests).map(|(range, digest)| Seen { digest, damaged: damaged(range) });
            Reply::Digests(seen.collect())
        }
        RepairQuery::Series { range, from } => {
            let all = replica.series_digests(shard, range)?;
            let rest = all.get(all.partition_point(|series| series.0 < from)..).unwrap_or(&[]);
            let (page, behind) = rest.split_at_checked(PAGE_SERIES).unwrap_or((rest, &[]));
            Reply::Series { series: page.to_vec(), next: behind.first().map(|series| series.0) }
        }
        RepairQuery::Export { range, series } => {
            let mut batch = Batch::default();
            let next = replica.export(shard, range, &series, EXPORT_BYTES_MAX, &mut batch)?;
            Reply::Rows { rows: encode(shard, &batch), next }
        }
    })
}
