//! Remote read requests.
#![deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use crate::Refusal;
use crate::limits::over;
use crate::remote_write::encode;
use crate::remote_write::wire::{Cursor, len, varint};
use model::{Account, MatchOp, Matcher, TimeRange};

/// A `prometheus.ReadRequest`.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The queries, which are answered independently and in order.
    pub queries: Vec<Query>,
    /// Wire values of the response types that the client accepts, in order of preference.
    accepted: Vec<u64>,
}

/// A selector and a time range.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    pub range: TimeRange,
    /// A series must satisfy all matchers. An empty list selects every series.
    pub matchers: Vec<Matcher>,
    /// Whether the client wants only the labels of the series, without samples.
    pub labels_only: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseType {
    /// One message with all samples, compressed.
    Samples = 0,
    /// A stream of frames with encoded chunks.
    StreamedXorChunks = 1,
}

/// Maximum total number of queries and matchers per request. A typical request has one query with a few matchers.
const PARTS_MAX: usize = 10_000;

impl Request {
    /// Decodes a body of at most `bytes_max` bytes after decompression. `key` is that limit's configuration key.
    /// `account` keeps the memory of the request.
    pub fn decode(
        body: &[u8],
        bytes_max: usize,
        key: &'static str,
        account: &Account,
    ) -> Result<Request, Refusal> {
        let corrupt = |error: snap::Error| Refusal::bad(format!("snappy: corrupt input ({error})"));
        let bytes = snap::raw::decompress_len(body).map_err(corrupt)?;
        if bytes > bytes_max {
            return Err(over(400, "bytes of the decoded read request", bytes, bytes_max, key));
        }
        // One byte of the message becomes at most one response type, in a vector that grows by doubling.
        account.keep(16 * bytes as u64).map_err(Refusal::of_account)?;
        let message = snap::raw::Decoder::new().decompress_vec(body).map_err(corrupt)?;
        Request::read(Cursor::new(&message), account)
    }

    /// Encodes a request body, for tests.
    pub fn encode(queries: &[Query], accepted: &[ResponseType]) -> Vec<u8> {
        let mut out = Vec::new();
        for query in queries {
            encode::message(&mut out, 1, |out| {
                encode::number(out, 1, query.range.min.0 as u64);
                encode::number(out, 2, query.range.max.0 as u64);
                for matcher in &query.matchers {
                    encode::message(out, 3, |out| {
                        encode::number(out, 1, matcher.op as u64);
                        encode::bytes_always(out, 2, matcher.name.as_bytes());
                        encode::bytes_always(out, 3, matcher.value.as_bytes());
                    });
                }
                if query.labels_only {
                    encode::message(out, 4, |out| encode::bytes_always(out, 2, b"series"));
                }
            });
        }
        accepted.iter().for_each(|&accepted| {
            encode::key(&mut out, 2, 0);
            model::varint::put(&mut out, accepted as u64);
        });
        encode::compress(&out)
    }

    fn read(mut message: Cursor, account: &Account) -> Result<Request, Refusal> {
        let (mut queries, mut accepted, mut parts) = (Vec::new(), Vec::new(), PARTS_MAX);
        while !message.is_done() {
            match message.key()? {
                QUERIES => {
                    count(&mut parts)?;
                    queries.push(query(message.message()?, &mut parts, account)?);
                }
                ACCEPTED => accepted.push(message.varint()?),
                ACCEPTED_PACKED => {
                    let mut packed = message.message()?;
                    while !packed.is_done() {
                        accepted.push(packed.varint()?);
                    }
                }
                key => message.unknown(key, 1 << 1 | 1 << 2)?,
            }
        }
        Ok(Request { queries, accepted })
    }

    /// Returns the first accepted response type that is supported. A client that lists none predates streaming.
    pub fn response_type(&self) -> Result<ResponseType, Refusal> {
        if self.accepted.is_empty() {
            return Ok(ResponseType::Samples);
        }
        let known = [ResponseType::Samples, ResponseType::StreamedXorChunks];
        let find = |number: &u64| known.into_iter().find(|known| *known as u64 == *number);
        self.accepted.iter().find_map(find).ok_or_else(|| {
            let accepted = self.accepted.iter().take(10).map(u64::to_string).collect::<Vec<_>>().join(", ");
            Refusal::bad(format!(
                "server does not support any of the requested response types: {accepted}; supported: 0 (SAMPLES), 1 \
                 (STREAMED_XOR_CHUNKS)"
            ))
        })
    }
}

const QUERIES: u32 = len(1);
const ACCEPTED: u32 = varint(2);
const ACCEPTED_PACKED: u32 = len(2);

fn count(parts: &mut usize) -> Result<(), Refusal> {
    let none = || Refusal::bad(format!("a read request may have at most {PARTS_MAX} queries and matchers"));
    *parts = parts.checked_sub(1).ok_or_else(none)?;
    Ok(())
}

fn query(mut message: Cursor, parts: &mut usize, account: &Account) -> Result<Query, Refusal> {
    const START: u32 = varint(1);
    const END: u32 = varint(2);
    const MATCHERS: u32 = len(3);
    const HINTS: u32 = len(4);
    let (mut start, mut end, mut matchers, mut hints) = (0, 0, Vec::new(), Hints::default());
    while !message.is_done() {
        match message.key()? {
            START => start = message.varint()? as i64,
            END => end = message.varint()? as i64,
            MATCHERS => {
                count(parts)?;
                matchers.push(matcher(message.message()?, account)?);
            }
            HINTS => hints = Hints::read(message.message()?)?,
            key => message.unknown(key, 1 << 1 | 1 << 2 | 1 << 3 | 1 << 4)?,
        }
    }
    let mut range = TimeRange::new(start, end);
    // The range covers the client's whole evaluation, and the hints narrow it to this selector. Zero hints mean unset.
    if (hints.start, hints.end) != (0, 0) {
        range = range.intersection(TimeRange::new(hints.start, hints.end));
    }
    Ok(Query { range, matchers, labels_only: hints.labels_only })
}

fn matcher(mut message: Cursor, account: &Account) -> Result<Matcher, Refusal> {
    const OP: u32 = varint(1);
    const NAME: u32 = len(2);
    const VALUE: u32 = len(3);
    let (mut op, mut name, mut value) = (0, &b""[..], &b""[..]);
    while !message.is_done() {
        match message.key()? {
            OP => op = message.varint()?,
            NAME => name = message.bytes()?,
            VALUE => value = message.bytes()?,
            key => message.unknown(key, 1 << 1 | 1 << 2 | 1 << 3)?,
        }
    }
    let op = match op {
        0 => MatchOp::Equal,
        1 => MatchOp::NotEqual,
        2 => MatchOp::Matches,
        3 => MatchOp::NotMatches,
        other => return Err(Refusal::bad(format!("invalid matcher type: {other}"))),
    };
    let text = |bytes| {
        std::str::from_utf8(bytes).map_err(|_| Refusal::bad("a matcher's name or value is not valid UTF-8"))
    };
    let (name, value) = (text(name)?, text(value)?);
    Matcher::within(name.to_owned(), op, value.to_owned(), account).map_err(|error| match error {
        go_regex::Error::Account(refused) => Refusal::of_account(refused),
        error => Refusal::bad(format!("matcher of {name:?}: {error}")),
    })
}

/// The fields of `ReadHints` that Sarsen uses.
#[derive(Default)]
struct Hints {
    start: i64,
    end: i64,
    labels_only: bool,
}

impl Hints {
    fn read(mut message: Cursor) -> Result<Hints, Refusal> {
        const FUNCTION: u32 = len(2);
        const START: u32 = varint(3);
        const END: u32 = varint(4);
        let mut hints = Hints::default();
        while !message.is_done() {
            match message.key()? {
                FUNCTION => hints.labels_only = message.bytes()? == b"series",
                START => hints.start = message.varint()? as i64,
                END => hints.end = message.varint()? as i64,
                key => message.unknown(key, 1 << 2 | 1 << 3 | 1 << 4)?,
            }
        }
        Ok(hints)
    }
}
