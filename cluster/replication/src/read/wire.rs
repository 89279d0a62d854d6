//! Wire format of read requests and responses. `docs/format/read.md` describes the bytes.
//!
//! A response is a stream of chunks: a header that lists the shards covered, then the content, then an end chunk with
//! the number of content items. A stream without an end chunk is incomplete and does not count.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::coordinator::{FailureReason, Mode};
use super::range_digests::{decode_ranges, decode_settings, encode_ranges, encode_settings};
use super::summary::{Compared, Summaries, SummaryRange};
use cluster_core::quorum::Consistency;
use cluster_core::wire::{Malformed, Reader, Writer};
use model::fragment::Fragment;
use model::{
    Account, Arrival, Exemplar, LabelQuery, MatchOp, Matcher, Metadata, MetricType, Selection, SeriesId,
    Shard, ShardSet, TimeRange, Warning, exemplar, varint,
};
use prost::Message;

/// Format version, the first byte of every request.
pub(super) const VERSION: u8 = 2;

/// Maximum number of matchers in a request.
pub(super) const MATCHERS_MAX: usize = 1024;

/// Maximum total bytes of label names, values and regular expressions in a request's matchers.
pub(super) const MATCHER_BYTES_MAX: usize = 1 << 20;

/// Size in bytes at which a chunk is sent.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// Maximum size of a chunk or request in bytes. Larger messages are rejected.
pub(super) const CHUNK_BYTES_MAX: usize = 4 << 20;

/// A request to a replica.
#[derive(Clone, Debug)]
pub struct Question {
    /// The sender's placement epoch.
    pub epoch: u64,
    /// How long the sender waits for the response.
    pub timeout_ms: u64,
    pub body: Body,
}

/// The operation that a request asks for.
#[derive(Clone, Debug)]
pub enum Body {
    /// Select matching series, as full data or as digests. The selection must list its shards.
    Select {
        selection: Selection,
        mode: Mode,
        /// Whether to include shards that are known to be damaged.
        damaged: bool,
        /// Summaries of the sender's local copies. Only allowed in digest mode.
        summaries: Summaries,
    },
    /// Fetch the samples of specific series.
    Fetch { range: TimeRange, groups: Vec<Group> },
    /// Look up series, label names or label values. The query must list its shards.
    Lookup {
        what: LookupKind,
        query: LabelQuery,
        /// Whether to include shards that are known to be damaged.
        damaged: bool,
    },
    /// Get the metadata of metric families.
    Metadata {
        /// The family's name, or `None` for all families.
        family: Option<String>,
    },
    /// Get exemplars. Releases without exemplar support reject this request as malformed.
    Exemplars {
        /// A series matches if it satisfies all matchers of at least one selector.
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    },
    /// Run a fragment of a query. Releases without fragments reject this request as malformed.
    Fragment(FragmentRequest),
}

/// A fragment, and the parameters of the read on which it runs.
#[derive(Clone, Debug)]
pub struct FragmentRequest {
    pub fragment: Fragment,
    pub shards: ShardSet,
    pub consistency: Consistency,
    /// Oldest timestamp to read.
    pub oldest: i64,
}

/// The encoding of a [`FragmentRequest`].
#[derive(Clone, PartialEq, Message)]
struct EncodedFragment {
    #[prost(bytes = "vec", tag = "1")]
    program: Vec<u8>,
    /// A list of selectors, as in a lookup.
    #[prost(bytes = "vec", tag = "2")]
    filters: Vec<u8>,
    #[prost(uint32, repeated, tag = "3")]
    shards: Vec<u32>,
    #[prost(string, tag = "4")]
    consistency: String,
    #[prost(sint64, tag = "5")]
    oldest: i64,
}

impl FragmentRequest {
    fn encode(&self) -> Vec<u8> {
        let mut filters = Writer::default();
        filters.count(self.fragment.filters.len());
        self.fragment.filters.iter().for_each(|matchers| put_matchers(&mut filters, matchers));
        let encoded = EncodedFragment {
            program: self.fragment.program.clone(),
            filters: filters.0,
            shards: self.shards.iter().map(|shard| shard.0.into()).collect(),
            consistency: self.consistency.to_string(),
            oldest: self.oldest,
        };
        encoded.encode_to_vec()
    }

    fn decode(bytes: &[u8], room: &mut Room) -> Option<FragmentRequest> {
        let EncodedFragment { program, filters, shards, consistency, oldest } =
            Message::decode(bytes).ok()?;
        let filters = selectors(&mut Reader::new(&filters, "filters"), room).ok()?;
        Some(FragmentRequest {
            fragment: Fragment { program, filters, account: room.account.clone() },
            shards: shards
                .into_iter()
                .map(|shard| shard.try_into().ok().map(Shard))
                .collect::<Option<_>>()?,
            consistency: consistency.parse().ok()?,
            oldest,
        })
    }
}

/// The series to fetch from one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub shard: Shard,
    /// Whether the response must include the labels, because the sender does not know them.
    pub labels: bool,
    /// Series ids in ascending order.
    pub series: Vec<SeriesId>,
}

/// The kind of item that a lookup returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupKind {
    /// Label sets, as canonical bytes.
    Series,
    /// Label names.
    Names,
    /// The values of the named label.
    Values(String),
    /// Each shard's digests of these ranges. Releases without a result cache reject this request as malformed.
    Digests(Vec<TimeRange>),
    /// Each shard's [digest](model::Replica::summarized) of the query's range, under the settings with this hash.
    Summarized(u64),
    /// Each shard's whole digest of the query's range, even if samples must be read for it.
    Scanned,
}

/// One message of a response stream. The letter is the tag byte on the wire.
#[derive(Debug)]
pub(super) enum Chunk<'a> {
    /// `H`: the shards that the response covers, and the refused shards with their reasons.
    Header { shards: ShardSet, refused: Vec<(Shard, FailureReason)> },
    /// `R`: the whole request is refused.
    Refused(FailureReason),
    /// `P`: the result of comparing summaries. Precedes all digests.
    Compared(Compared),
    /// `D`: pairs of series id and the lower 64 bits of the series' digest.
    Digests(Digests<'a>),
    /// `S`: sections of rows.
    Sections(&'a [u8]),
    /// `I`: items of a lookup.
    Items(Vec<&'a [u8]>),
    /// `M`: metric families.
    Metadata(Vec<Metadata>),
    /// `X`: exemplars.
    Exemplars(Vec<Exemplar>),
    /// `L`: the request's series limit was exceeded.
    Limit { max: u64, got: u64 },
    /// `E`: the response is complete.
    End { truncated: bool, warnings: Vec<Warning>, count: u64 },
}

/// Pairs of series id and digest, still in wire encoding.
#[derive(Clone, Copy, Debug)]
pub(super) struct Digests<'a>(&'a [[u8; DIGEST_BYTES]]);

/// Size of an entry: a 16-byte id and 8 bytes of digest. The 2^-64 chance of missing a difference is acceptable.
pub(super) const DIGEST_BYTES: usize = 24;

impl Digests<'_> {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (SeriesId, u64)> + '_ {
        self.0.iter().map(|entry| {
            let [a @ .., b0, b1, b2, b3, b4, b5, b6, b7] = *entry;
            (SeriesId(u128::from_le_bytes(a)), u64::from_le_bytes([b0, b1, b2, b3, b4, b5, b6, b7]))
        })
    }
}

pub(super) fn push_digest(out: &mut Vec<u8>, id: SeriesId, digest: u64) {
    out.extend_from_slice(&id.0.to_le_bytes());
    out.extend_from_slice(&digest.to_le_bytes());
}

impl Question {
    /// Encodes the request. A selection or query whose `shards` is `None` is encoded as asking for no shards.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.u8(VERSION);
        out.u64(self.epoch);
        out.varint(self.timeout_ms);
        match &self.body {
            Body::Select { selection, mode, damaged, summaries } => {
                out.u8(b'S');
                let with_arrivals = has_arrivals(summaries);
                out.u8(u8::from(*mode == Mode::Digests)
                    | u8::from(*damaged) << 1
                    | u8::from(with_arrivals) << 2);
                put_shards(&mut out, selection.shards.as_ref().unwrap_or(&ShardSet::default()));
                put_range(&mut out, selection.range);
                out.count(selection.series_max);
                put_matchers(&mut out, &selection.matchers);
                out.count(summaries.len());
                for (shard, pieces) in summaries {
                    out.varint(u64::from(shard.0));
                    out.count(pieces.len());
                    for piece in pieces {
                        put_range(&mut out, piece.range);
                        out.u64(piece.digest);
                        if with_arrivals {
                            out.count(piece.arrivals.len());
                            piece.arrivals.iter().for_each(|digest| out.u64(*digest));
                        }
                    }
                }
            }
            Body::Fetch { range, groups } => {
                out.u8(b'F');
                put_range(&mut out, *range);
                out.count(groups.len());
                for group in groups {
                    out.varint(u64::from(group.shard.0));
                    out.u8(u8::from(group.labels));
                    out.count(group.series.len());
                    group.series.iter().for_each(|id| out.u128(id.0));
                }
            }
            Body::Lookup { what, query, damaged } => {
                out.u8(b'L');
                let (number, name) = match what {
                    LookupKind::Series => (0, ""),
                    LookupKind::Names => (1, ""),
                    LookupKind::Values(name) => (2, &name[..]),
                    LookupKind::Digests(_) => (3, ""),
                    LookupKind::Summarized(_) => (4, ""),
                    LookupKind::Scanned => (8, ""),
                };
                out.u8(number);
                out.bytes(name.as_bytes());
                out.u8(u8::from(*damaged));
                match what {
                    LookupKind::Digests(ranges) => out.bytes(&encode_ranges(ranges)),
                    LookupKind::Summarized(settings) => out.bytes(&encode_settings(*settings)),
                    LookupKind::Series | LookupKind::Names | LookupKind::Values(_) | LookupKind::Scanned => {}
                }
                put_shards(&mut out, query.shards.as_ref().unwrap_or(&ShardSet::default()));
                put_range(&mut out, query.range);
                out.varint(query.limit.map_or(0, |limit| (limit as u64).saturating_add(1)));
                out.count(query.selectors.len());
                query.selectors.iter().for_each(|matchers| put_matchers(&mut out, matchers));
            }
            Body::Metadata { family } => {
                out.u8(b'M');
                out.u8(u8::from(family.is_some()));
                out.bytes(family.as_deref().unwrap_or("").as_bytes());
            }
            Body::Exemplars { selectors, range } => {
                out.u8(b'X');
                put_range(&mut out, *range);
                out.count(selectors.len());
                selectors.iter().for_each(|matchers| put_matchers(&mut out, matchers));
            }
            Body::Fragment(request) => {
                out.u8(b'Q');
                out.bytes(&request.encode());
            }
        }
        out.0
    }

    /// Returns whether an encoded request is a fragment, without decoding its body.
    pub fn is_fragment(bytes: &[u8]) -> bool {
        let mut r = Reader::new(bytes, "read request");
        r.u8().is_ok() && r.u64().is_ok() && r.varint().is_ok() && r.u8().is_ok_and(|kind| kind == b'Q')
    }

    /// Decodes untrusted bytes.
    pub fn decode(bytes: &[u8]) -> Result<Question, Malformed> {
        Question::decode_within(bytes, &Account::default()).expect("BUG: an unlimited account refused memory")
    }

    /// Like [`Question::decode`], for a request that is served in `account`.
    pub(super) fn decode_for(bytes: &[u8], account: &Account) -> Result<Question, FailureReason> {
        let decoded = Question::decode_within(bytes, account);
        let decoded = decoded.map_err(|error| FailureReason::Failed(error.to_string()))?;
        decoded.map_err(|error| FailureReason::Malformed(error.to_string()))
    }

    /// The outer error is the account's.
    pub(super) fn decode_within(
        bytes: &[u8],
        account: &Account,
    ) -> Result<Result<Question, Malformed>, model::Error> {
        let mut room = Room { matchers: MATCHERS_MAX, bytes: MATCHER_BYTES_MAX, account, refused: None };
        let question = Question::read(bytes, &mut room);
        room.refused.map_or(Ok(question), Err)
    }

    fn read(bytes: &[u8], room: &mut Room) -> Result<Question, Malformed> {
        let mut r = Reader::new(bytes, "read request");
        let bad = r.malformed();
        if bytes.len() > CHUNK_BYTES_MAX || r.u8()? != VERSION {
            return Err(bad);
        }
        let (epoch, timeout_ms) = (r.u64()?, r.varint()?);
        let account = room.account.clone();
        let body = match r.u8()? {
            b'S' => {
                let flags = r.u8()?;
                let mode = if flags & 1 == 1 { Mode::Digests } else { Mode::Whole };
                let shards = Some(shards(&mut r)?);
                let range = range(&mut r)?;
                let series_max = usize::try_from(r.varint()?).map_err(|_| bad.clone())?;
                let matchers = matchers(&mut r, room)?;
                let summaries: Summaries = r.list(|r| summary(r, flags & 4 == 4))?.into_iter().collect();
                if flags >> 2 != u8::from(has_arrivals(&summaries))
                    || !summaries.is_empty() && mode == Mode::Whole
                {
                    return Err(bad);
                }
                let selection = Selection { matchers, range, series_max, shards, account };
                Body::Select { selection, mode, damaged: flags & 2 == 2, summaries }
            }
            b'F' => Body::Fetch { range: range(&mut r)?, groups: r.list(group)? },
            b'L' => {
                let (number, name, damaged) = (r.u8()?, r.string()?, r.bool()?);
                let what = match number {
                    0 if name.is_empty() => LookupKind::Series,
                    1 if name.is_empty() => LookupKind::Names,
                    2 => LookupKind::Values(name),
                    3 if name.is_empty() => {
                        LookupKind::Digests(decode_ranges(r.bytes()?).ok_or(bad.clone())?)
                    }
                    8 if name.is_empty() => LookupKind::Scanned,
                    4 if name.is_empty() => {
                        LookupKind::Summarized(decode_settings(r.bytes()?).ok_or(bad.clone())?)
                    }
                    _ => return Err(bad),
                };
                let shards = Some(shards(&mut r)?);
                let range = range(&mut r)?;
                let limit =
                    r.varint()?.checked_sub(1).map(usize::try_from).transpose().map_err(|_| bad.clone())?;
                let selectors = selectors(&mut r, room)?;
                Body::Lookup { what, query: LabelQuery { selectors, range, limit, shards, account }, damaged }
            }
            b'M' => {
                let (is_one, family) = (r.bool()?, r.string()?);
                if !is_one && !family.is_empty() {
                    return Err(bad);
                }
                Body::Metadata { family: is_one.then_some(family) }
            }
            b'X' => {
                let range = range(&mut r)?;
                Body::Exemplars { selectors: selectors(&mut r, room)?, range }
            }
            b'Q' => Body::Fragment(FragmentRequest::decode(r.bytes()?, room).ok_or(bad)?),
            _ => return Err(bad),
        };
        r.end()?;
        Ok(Question { epoch, timeout_ms, body })
    }
}

impl Chunk<'_> {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        match self {
            Chunk::Header { shards, refused } => {
                out.u8(b'H');
                put_shards(&mut out, shards);
                out.count(refused.len());
                for (shard, why) in refused {
                    out.varint(u64::from(shard.0));
                    put_why(&mut out, why);
                }
            }
            Chunk::Refused(why) => {
                out.u8(b'R');
                put_why(&mut out, why);
            }
            Chunk::Compared(Compared { equal, partly, range }) => {
                out.u8(b'P');
                put_shards(&mut out, equal);
                put_shards(&mut out, partly);
                out.u8(u8::from(range.is_some()));
                range.iter().for_each(|range| put_range(&mut out, *range));
            }
            Chunk::Digests(digests) => {
                out.u8(b'D');
                out.0.extend_from_slice(digests.0.as_flattened());
            }
            Chunk::Sections(bytes) => {
                out.u8(b'S');
                out.0.extend_from_slice(bytes);
            }
            Chunk::Items(items) => {
                out.u8(b'I');
                items.iter().for_each(|item| out.bytes(item));
            }
            Chunk::Metadata(families) => {
                out.u8(b'M');
                for family in families {
                    out.bytes(family.family.as_bytes());
                    out.u8(family.metric_type as u8);
                    out.bytes(family.help.as_bytes());
                    out.bytes(family.unit.as_bytes());
                }
            }
            Chunk::Exemplars(exemplars) => {
                out.u8(b'X');
                exemplar::encode(exemplars, &mut out.0);
            }
            Chunk::Limit { max, got } => {
                out.u8(b'L');
                out.varint(*max);
                out.varint(*got);
            }
            Chunk::End { truncated, warnings, count } => {
                out.u8(b'E');
                out.u8(u8::from(*truncated));
                out.varint(*count);
                out.count(warnings.len());
                warnings.iter().for_each(|warning| out.bytes(warning.to_string().as_bytes()));
            }
        }
        out.0
    }
}

impl<'a> Chunk<'a> {
    pub fn decode(bytes: &'a [u8]) -> Result<Chunk<'a>, Malformed> {
        let mut r = Reader::new(bytes, "answer to a read");
        let bad = r.malformed();
        if bytes.len() > CHUNK_BYTES_MAX {
            return Err(bad);
        }
        let chunk = match r.u8()? {
            b'H' => {
                let shards = shards(&mut r)?;
                let one = |r: &mut Reader<'_>| Ok((r.shard()?, why(r)?));
                Chunk::Header { shards, refused: r.list(one)? }
            }
            b'R' => Chunk::Refused(why(&mut r)?),
            b'P' => {
                let (equal, partly) = (shards(&mut r)?, shards(&mut r)?);
                let range = r.bool()?.then(|| range(&mut r)).transpose()?;
                Chunk::Compared(Compared { equal, partly, range })
            }
            b'D' => {
                let (entries, []) = r.rest().as_chunks() else { return Err(bad) };
                Chunk::Digests(Digests(entries))
            }
            b'S' => Chunk::Sections(r.rest()),
            b'I' => {
                let mut items = Vec::new();
                while r.end().is_err() {
                    items.push(r.bytes()?);
                }
                Chunk::Items(items)
            }
            b'M' => {
                let mut families = Vec::new();
                while r.end().is_err() {
                    families.push(Metadata {
                        family: r.string()?,
                        metric_type: MetricType::from_wire(u64::from(r.u8()?)),
                        help: r.string()?,
                        unit: r.string()?,
                    });
                }
                Chunk::Metadata(families)
            }
            b'X' => Chunk::Exemplars(exemplar::decode(r.rest()).ok_or(bad)?),
            b'L' => Chunk::Limit { max: r.varint()?, got: r.varint()? },
            b'E' => Chunk::End {
                truncated: r.bool()?,
                count: r.varint()?,
                warnings: r.list(|r| Ok(Warning::parse(&r.string()?)))?,
            },
            _ => return Err(bad),
        };
        r.end()?;
        Ok(chunk)
    }
}

fn put_shards(out: &mut Writer, shards: &ShardSet) {
    out.count(shards.len());
    let mut next = 0;
    for shard in shards.iter() {
        out.varint(u64::from(shard.0) - next);
        next = u64::from(shard.0) + 1;
    }
}

/// Decodes an ascending list of shards. Each is encoded as the number of shards skipped since the previous one.
fn shards(r: &mut Reader<'_>) -> Result<ShardSet, Malformed> {
    let count = r.count()?;
    let mut shards = ShardSet::default();
    let mut next = 0u64;
    for _ in 0..count {
        let shard = next.checked_add(r.varint()?).and_then(|shard| u16::try_from(shard).ok());
        let shard = shard.ok_or(r.malformed())?;
        shards.insert(Shard(shard));
        next = u64::from(shard) + 1;
    }
    Ok(shards)
}

fn put_range(out: &mut Writer, range: TimeRange) {
    out.varint(varint::zigzag(range.min.0));
    out.varint(varint::zigzag(range.max.0));
}

fn range(r: &mut Reader<'_>) -> Result<TimeRange, Malformed> {
    Ok(TimeRange::new(varint::unzigzag(r.varint()?), varint::unzigzag(r.varint()?)))
}

/// Decodes a shard's digests by time range. The ranges must be in order and must not overlap.
fn summary(r: &mut Reader<'_>, with_arrivals: bool) -> Result<(Shard, Vec<SummaryRange>), Malformed> {
    let shard = r.shard()?;
    let pieces = r.list(|r| {
        Ok(SummaryRange {
            range: range(r)?,
            digest: r.u64()?,
            arrivals: if with_arrivals { r.list(Reader::u64)? } else { Vec::new() },
        })
    })?;
    let follows = |a: &SummaryRange, b: &SummaryRange| a.range.max < b.range.min;
    if !pieces.is_sorted_by(follows)
        || pieces
            .iter()
            .any(|piece| piece.range.min > piece.range.max || piece.arrivals.len() > Arrival::LISTED_MAX)
    {
        return Err(r.malformed());
    }
    Ok((shard, pieces))
}

fn has_arrivals(summaries: &Summaries) -> bool {
    summaries.values().flatten().any(|piece| !piece.arrivals.is_empty())
}

fn group(r: &mut Reader<'_>) -> Result<Group, Malformed> {
    let (shard, labels) = (r.shard()?, r.bool()?);
    let series = r.list(|r| r.u128().map(SeriesId))?;
    if !series.is_sorted_by(|a, b| a < b) {
        return Err(r.malformed());
    }
    Ok(Group { shard, labels, series })
}

/// The remaining budget for a request's matchers.
struct Room<'a> {
    matchers: usize,
    bytes: usize,
    account: &'a Account,
    /// The error of `account`, if that ended the decoding.
    refused: Option<model::Error>,
}

impl Room<'_> {
    fn take(&mut self, bytes: usize) -> Option<()> {
        self.matchers = self.matchers.checked_sub(1)?;
        self.bytes = self.bytes.checked_sub(bytes)?;
        Some(())
    }
}

fn put_matchers(out: &mut Writer, matchers: &[Matcher]) {
    out.count(matchers.len());
    for matcher in matchers {
        out.u8(match matcher.op {
            MatchOp::Equal => 0,
            MatchOp::NotEqual => 1,
            MatchOp::Matches => 2,
            MatchOp::NotMatches => 3,
        });
        out.bytes(matcher.name.as_bytes());
        out.bytes(matcher.value.as_bytes());
    }
}

/// Decodes matchers. Regular expressions are sent as text and compiled here, within the limits of [`Matcher::within`].
fn matchers(r: &mut Reader<'_>, room: &mut Room) -> Result<Vec<Matcher>, Malformed> {
    let count = r.count()?;
    let mut matchers = Vec::new();
    for _ in 0..count {
        let op = match r.u8()? {
            0 => MatchOp::Equal,
            1 => MatchOp::NotEqual,
            2 => MatchOp::Matches,
            3 => MatchOp::NotMatches,
            _ => return Err(r.malformed()),
        };
        let (name, value) = (r.string()?, r.string()?);
        room.take(name.len() + value.len()).ok_or(r.malformed())?;
        matchers.push(Matcher::within(name, op, value, room.account).map_err(|error| {
            if let go_regex::Error::Account(refused) = error {
                room.refused = Some(refused.into());
            }
            r.malformed()
        })?);
    }
    Ok(matchers)
}

fn selectors(r: &mut Reader<'_>, room: &mut Room) -> Result<Vec<Vec<Matcher>>, Malformed> {
    let count = r.count()?;
    let mut selectors = Vec::new();
    for _ in 0..count {
        room.take(0).ok_or(r.malformed())?;
        selectors.push(matchers(r, room)?);
    }
    Ok(selectors)
}

fn put_why(out: &mut Writer, why: &FailureReason) {
    let (code, epoch, text) = match why {
        FailureReason::Damaged(text) => (0, 0, &text[..]),
        FailureReason::NotHeld => (1, 0, ""),
        FailureReason::Stale(epoch) => (2, *epoch, ""),
        FailureReason::Behind(epoch) => (3, *epoch, ""),
        FailureReason::TimedOut => (4, 0, ""),
        FailureReason::Changed => unreachable!("BUG: only the reader can notice a change"),
        FailureReason::Failed(text) => (5, 0, &text[..]),
        FailureReason::Malformed(text) => (6, 0, &text[..]),
    };
    out.u8(code);
    out.varint(epoch);
    out.bytes(text.as_bytes());
}

fn why(r: &mut Reader<'_>) -> Result<FailureReason, Malformed> {
    let (code, epoch, text) = (r.u8()?, r.varint()?, r.string()?);
    Ok(match code {
        0 => FailureReason::Damaged(text),
        1 => FailureReason::NotHeld,
        2 => FailureReason::Stale(epoch),
        3 => FailureReason::Behind(epoch),
        4 => FailureReason::TimedOut,
        5 => FailureReason::Failed(text),
        6 => FailureReason::Malformed(text),
        _ => return Err(r.malformed()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../../docs/format/read.md");

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn the_page_and_the_code_agree() {
        let page = PAGE.replace(' ', "");
        let group = Group { shard: Shard(2), labels: true, series: vec![SeriesId(1)] };
        let body = Body::Fetch { range: TimeRange::new(0, 60_000), groups: vec![group] };
        let fetch = hex(&Question { epoch: 5, timeout_ms: 1000, body }.encode());
        assert!(page.contains(&fetch), "{fetch}");
        let end = hex(&Chunk::End { truncated: false, warnings: vec![], count: 1 }.encode());
        assert!(page.contains(&format!("`{end}`")), "{end}");
        let shards = [Shard(0), Shard(3)].into_iter().collect();
        let header =
            hex(&Chunk::Header { shards, refused: vec![(Shard(2), FailureReason::NotHeld)] }.encode());
        assert!(page.contains(&format!("`{header}`")), "{header}");
        assert!(PAGE.contains(&format!("This page describes version {VERSION}.")));
        for kind in ["S", "F", "L", "M", "X", "Q", "H", "P", "D", "I", "E", "R"] {
            assert!(PAGE.contains(&format!("| `{kind}` ")), "{kind}");
        }
        let whys = [
            FailureReason::Damaged(String::new()),
            FailureReason::NotHeld,
            FailureReason::Stale(0),
            FailureReason::Behind(0),
            FailureReason::TimedOut,
            FailureReason::Failed(String::new()),
            FailureReason::Malformed(String::new()),
        ];
        for (code, why) in whys.iter().enumerate() {
            let mut out = Writer::default();
            put_why(&mut out, why);
            assert_eq!(out.0.first().copied().map(usize::from), Some(code));
            assert!(PAGE.contains(&format!("\n| {code} | ")), "{code}");
        }
        assert!(PAGE.contains("1,024 matchers") && MATCHERS_MAX == 1024);
        assert!(PAGE.contains("1 MiB of text") && MATCHER_BYTES_MAX == 1 << 20);
        assert!(PAGE.contains("at most 4 MiB") && CHUNK_BYTES_MAX == 4 << 20);
        assert!(PAGE.contains("about 256 KiB") && CHUNK_BYTES == 256 << 10);
    }
}
