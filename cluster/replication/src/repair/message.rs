//! Wire format of repair requests and replies. `docs/format/repair.md` describes the bytes.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use crate::fields::{Refusal, put_range, range};
use cluster_core::wire::{Malformed, Reader, Writer};
use model::{Digest, SeriesId, Shard, TimeRange};

/// Maximum number of ranges in a digest request.
pub(super) const RANGES_MAX: usize = 256;
/// Number of series per page of digests. Only the last page may have fewer.
pub(super) const PAGE_SERIES: usize = 32 << 10;
/// Maximum number of series in a request for rows.
pub(super) const EXPORT_SERIES_MAX: usize = 8 << 10;
/// Approximate maximum size of the rows in one reply. The series that crosses the limit is still sent in full.
pub const EXPORT_BYTES_MAX: usize = 4 << 20;

/// A repair request to another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairRequest {
    /// The sender's placement epoch.
    pub epoch: u64,
    /// How long the sender waits for the reply.
    pub timeout_ms: u32,
    pub shard: Shard,
    pub ask: RepairQuery,
    /// Identifies the request across its retries. Needs [`cluster_core::Feature::RepairSums`].
    pub id: Option<u64>,
}

/// The operation that a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairQuery {
    /// Get the digest of each range.
    Digests(Vec<TimeRange>),
    /// Get those [sums](super::work::sums) that need no scan. Needs [`cluster_core::Feature::RepairSums`].
    Sums(Vec<TimeRange>),
    /// Get one page of digests of the series that have samples in `range`.
    Series {
        range: TimeRange,
        /// The lowest series id to include.
        from: SeriesId,
        /// The asker's [`model::Replica::cold_digest`]. Any other than the default needs [`cluster_core::Feature::Cold`].
        cold: Digest,
    },
    /// Get the rows of the listed series in `range`.
    Export {
        range: TimeRange,
        /// Series ids in ascending order.
        series: Vec<SeriesId>,
    },
}

/// A replica's digest of one range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen<D = Digest> {
    pub digest: D,
    /// Whether the range may lack samples because of damage.
    pub damaged: bool,
}

/// The reply to a [`RepairRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// For [`RepairQuery::Digests`]: one entry per range, in the same order.
    Digests(Vec<Seen>),
    /// For [`RepairQuery::Sums`]: one entry per range, in the same order.
    Sums(Vec<Seen<Option<Digest>>>),
    /// An earlier request with the same id is still running.
    Working,
    /// For [`RepairQuery::Series`].
    Series {
        /// The series and their digests, sorted by id.
        series: Vec<(SeriesId, Digest)>,
        /// The first id of the next page, if there is one.
        next: Option<SeriesId>,
    },
    /// For [`RepairQuery::Export`].
    Rows {
        /// Sections in the format of [`crate::rows`].
        rows: Vec<u8>,
        /// The first requested series that did not fit into this reply, if any.
        next: Option<SeriesId>,
    },
    Refused(Refusal),
}

fn put_next(out: &mut Writer, next: Option<SeriesId>) {
    out.put(&next.map(|next| next.0));
}

fn next(input: &mut Reader<'_>) -> Result<Option<SeriesId>, Malformed> {
    Ok(input.get::<Option<u128>>()?.map(SeriesId))
}

/// Decodes a list, and rejects it if it has more than `max` items.
fn list<'a, T>(
    input: &mut Reader<'a>,
    max: usize,
    one: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let all = input.list(one)?;
    if all.len() > max { Err(input.malformed()) } else { Ok(all) }
}

impl RepairRequest {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u64(self.epoch);
        out.varint(u64::from(self.timeout_ms));
        out.varint(u64::from(self.shard.0));
        match &self.ask {
            RepairQuery::Digests(ranges) | RepairQuery::Sums(ranges) => {
                out.u8(if matches!(self.ask, RepairQuery::Sums(_)) { 4 } else { 1 });
                out.count(ranges.len());
                ranges.iter().for_each(|range| put_range(&mut out, *range));
            }
            RepairQuery::Series { range, from, cold } => {
                let has_cold = *cold != Digest::default();
                out.u8(if has_cold { 5 } else { 2 });
                put_range(&mut out, *range);
                out.u128(from.0);
                if has_cold {
                    out.u128(cold.0);
                }
            }
            RepairQuery::Export { range, series } => {
                out.u8(3);
                put_range(&mut out, *range);
                out.count(series.len());
                series.iter().for_each(|id| out.u128(id.0));
            }
        }
        if let Some(id) = self.id {
            out.u64(id);
        }
        out.0
    }

    /// Decodes untrusted bytes.
    pub fn decode(bytes: &[u8]) -> Result<RepairRequest, Malformed> {
        let mut input = Reader::new(bytes, "repair request");
        let epoch = input.u64()?;
        let timeout_ms = input.varint_u32()?;
        let shard = input.shard()?;
        let ask = match input.u8()? {
            1 => RepairQuery::Digests(list(&mut input, RANGES_MAX, range)?),
            kind @ (2 | 5) => {
                let range = range(&mut input)?;
                let from = SeriesId(input.u128()?);
                let cold = if kind == 5 { Digest(input.u128()?) } else { Digest::default() };
                if kind == 5 && cold == Digest::default() {
                    return Err(input.malformed());
                }
                RepairQuery::Series { range, from, cold }
            }
            3 => {
                let range = range(&mut input)?;
                let series = list(&mut input, EXPORT_SERIES_MAX, |input| Ok(SeriesId(input.u128()?)))?;
                if !series.is_sorted_by(|a, b| a < b) {
                    return Err(input.malformed());
                }
                RepairQuery::Export { range, series }
            }
            4 => RepairQuery::Sums(list(&mut input, RANGES_MAX, range)?),
            _ => return Err(input.malformed()),
        };
        let id = input.end().is_err().then(|| input.u64()).transpose()?;
        input.end()?;
        Ok(RepairRequest { epoch, timeout_ms, shard, ask, id })
    }
}

impl Reply {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        match self {
            Reply::Digests(seen) => {
                out.u8(1);
                out.count(seen.len());
                for seen in seen {
                    out.u128(seen.digest.0);
                    out.u8(u8::from(seen.damaged));
                }
            }
            Reply::Series { series, next } => {
                out.u8(2);
                put_next(&mut out, *next);
                out.count(series.len());
                for (id, digest) in series {
                    out.u128(id.0);
                    out.u128(digest.0);
                }
            }
            Reply::Rows { rows, next } => {
                out.u8(3);
                put_next(&mut out, *next);
                out.0.extend_from_slice(rows);
            }
            Reply::Sums(seen) => {
                out.u8(4);
                out.count(seen.len());
                for seen in seen {
                    out.put(&seen.digest.map(|digest| digest.0));
                    out.u8(u8::from(seen.damaged));
                }
            }
            Reply::Working => out.u8(5),
            Reply::Refused(refusal) => refusal.encode(&mut out),
        }
        out.0
    }

    /// Decodes untrusted bytes. Checks that a page's series ids are strictly ascending.
    pub fn decode(bytes: &[u8]) -> Result<Reply, Malformed> {
        let mut input = Reader::new(bytes, "repair reply");
        let reply = match input.u8()? {
            1 => Reply::Digests(list(&mut input, RANGES_MAX, |input| {
                Ok(Seen { digest: Digest(input.u128()?), damaged: input.bool()? })
            })?),
            2 => {
                let next = next(&mut input)?;
                let series = list(&mut input, PAGE_SERIES, |input| {
                    Ok((SeriesId(input.u128()?), Digest(input.u128()?)))
                })?;
                let ascending = series.is_sorted_by(|a, b| a.0 < b.0);
                // The next page must start after this one, or paging would never end.
                let onward = match (next, series.last()) {
                    (Some(next), Some(last)) => series.len() == PAGE_SERIES && last.0 < next,
                    (Some(_), None) => false,
                    (None, _) => true,
                };
                if !ascending || !onward {
                    return Err(input.malformed());
                }
                Reply::Series { series, next }
            }
            3 => Reply::Rows { next: next(&mut input)?, rows: input.rest().to_vec() },
            4 => Reply::Sums(list(&mut input, RANGES_MAX, |input| {
                Ok(Seen { digest: input.get::<Option<u128>>()?.map(Digest), damaged: input.bool()? })
            })?),
            5 => Reply::Working,
            code => Reply::Refused(Refusal::decode(code, &mut input)?),
        };
        input.end()?;
        Ok(reply)
    }
}
