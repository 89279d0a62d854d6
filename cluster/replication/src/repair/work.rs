//! Blocking operations on the local replica for this node's pulls.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::message::{EXPORT_BYTES_MAX, EXPORT_SERIES_MAX};
use crate::rows::{self, Decoder, Limits, NoNumbers};
use cluster_core::wire::Malformed;
use model::{
    AppendOptions, Batch, BatchSeries, Busy, Damage, Digest, Error, HistogramRow, Replica, Samples, SeriesId,
    Shard, Share, TimeRange, merge,
};
use planted::plant;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The digests of all series in a range, sorted by id. Computing them reads all samples, so they serve all pages.
pub type Listing = Arc<Vec<(SeriesId, Digest)>>;

/// An operation on the local replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairWork {
    /// Compute the digest of each range.
    Digests { shard: Shard, ranges: Vec<TimeRange> },
    /// Look up the [`sums`] of the ranges.
    Sums { shard: Shard, ranges: Vec<TimeRange> },
    /// Find the series in a page of the peer's digests that differ from the local data.
    Differ {
        shard: Shard,
        range: TimeRange,
        /// The peer's digests, sorted by series id.
        theirs: Vec<(SeriesId, Digest)>,
        /// The local digests, if an earlier page has computed them.
        ours: Option<Listing>,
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
    CloseDamage {
        /// The [`Damage::number`].
        number: u64,
    },
}

/// The result of a [`RepairWork`] operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// For [`RepairWork::Digests`]: one digest per range, in the same order, and its [`Replica::cold_digest`].
    Digests(Vec<(Digest, Digest)>),
    /// For [`RepairWork::Differ`]: the differing series with the peer's digests, sorted by id, and the local digests.
    Differ(Vec<(SeriesId, Digest)>, Listing),
    /// For [`RepairWork::Sums`].
    Sums(Vec<Option<Digest>>),
    /// For [`RepairWork::Apply`].
    Applied {
        /// Number of rows received.
        fetched: u64,
        /// Number of received rows that were missing locally and were appended.
        appended: u64,
        /// Number of series that were not received or did not match the peer's digest.
        mismatches: u32,
        /// Number of series that were not received. They are included in `mismatches`.
        missing: u32,
    },
    /// For [`RepairWork::Apply`]: the rows were malformed or not requested. Nothing was appended.
    Refused(String),
    /// For [`RepairWork::Sync`].
    Synced,
    /// For [`RepairWork::Damage`].
    Damage(Vec<Damage>),
    /// For [`RepairWork::CloseDamage`].
    DamageClosed {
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
            let digests = |range| Ok((replica.digest(shard, range)?, replica.cold_digest(shard, range)));
            Done::Digests(ranges.into_iter().map(digests).collect::<Result<_, Error>>()?)
        }
        RepairWork::Sums { shard, ranges } => Done::Sums(sums(replica, shard, &ranges)),
        RepairWork::Differ { shard, range, mut theirs, ours } => {
            // A peer omits series only if this replica has the same cold samples.
            let is_partial = theirs.extract_if(.., |series| series.0 == SeriesId::OMITTED).count() > 0;
            let cold = if is_partial { replica.cold_digest(shard, range) } else { Digest::default() };
            let ours =
                ours.map_or_else(|| replica.series_digests_beside(shard, range, cold).map(Arc::new), Ok)?;
            let same = |(id, digest): &(SeriesId, Digest)| {
                let at = ours.binary_search_by_key(id, |own| own.0).ok();
                plant!(CompareSeriesOnly, return at.is_some());
                at.and_then(|at| ours.get(at)).is_some_and(|own| own.1 == *digest)
            };
            Done::Differ(theirs.into_iter().filter(|series| !same(series)).collect(), ours)
        }
        RepairWork::Apply { shard, range, wanted, rows, deleted } => {
            apply(replica, (shard, range), &wanted, &rows, deleted)?
        }
        RepairWork::Sync => {
            replica.commit()?;
            // The copy may count as complete next, and must not lose a file unnoticed.
            if let Some(sealed) = replica.sealed() {
                sealed.record_imports()?;
            }
            Done::Synced
        }
        RepairWork::Damage => Done::Damage(replica.damage()),
        RepairWork::CloseDamage { number } => {
            // Commit first: the compared digests include rows that are only in memory, for example after a failed sync.
            replica.commit()?;
            let was_open = replica.damage().iter().any(|damage| damage.number == number);
            replica.mark_repaired(number)?;
            Done::DamageClosed { was_open }
        }
    })
}

/// Returns the *sum* of each range that has one without a scan: its digest, which may include rows that repeated a
/// timestamp. Equal sums prove equal samples, but not the reverse.
pub(super) fn sums(replica: &dyn Replica, shard: Shard, ranges: &[TimeRange]) -> Vec<Option<Digest>> {
    let of_pieces = |range: TimeRange| {
        let pieces = replica.summary(shard, range);
        let is_tiled = pieces.first()?.0.hull(pieces.last()?.0) == range
            && pieces.array_windows().all(|[a, b]| a.0.max.0 + 1 == b.0.min.0);
        is_tiled.then(|| pieces.into_iter().map(|(_, digest)| digest).sum())
    };
    let known = replica.known_digests(shard, ranges).into_iter().zip(ranges);
    known.map(|(known, range)| known.or_else(|| of_pieces(*range))).collect()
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
    let mismatches = wanted.len().saturating_sub(alike) as u32;
    Ok(Done::Applied { fetched, appended, mismatches, missing })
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
    let mut appended = replica.append(&Arc::new(batch), AppendOptions::repaired(deleted))?;
    if let Some(rejection) = appended.rejected.first() {
        return Err(Error::Busy(Busy::RepairRejected(rejection.reason)));
    }
    replica.commit()?;
    match appended.durable.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => Err(Error::Busy(Busy::RepairCommitPending)),
    }
}
