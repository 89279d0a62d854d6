//! Validates a response as its chunks arrive.

use super::coordinator::FailureReason;
use super::packed::Unpacker;
use super::wire::Chunk;
use crate::rows;
use model::{Digest, Labels, Matcher, Samples, SeriesId, Shard, ShardSet, TimeRange, Warning};

/// The result of processing one chunk.
pub(super) enum ChunkOutcome<'a> {
    /// The header arrived, so the replica is working on the request.
    Begun,
    /// A content chunk, which the caller must still validate.
    Content(Chunk<'a>),
    Complete {
        shards: ShardSet,
        refused: Vec<(Shard, FailureReason)>,
        truncated: bool,
        warnings: Vec<Warning>,
    },
    /// The request's series limit was exceeded.
    Limit { max: u64, got: u64 },
    /// The request was refused, or the response is invalid.
    Failed(FailureReason),
}

/// The state of a response that is being received.
pub(super) struct Incoming {
    /// The requested shards.
    asked: ShardSet,
    header: Option<(ShardSet, Vec<(Shard, FailureReason)>)>,
    /// Number of content items received so far, to check against the count in the end chunk.
    count: u64,
    pub open: bool,
}

impl Incoming {
    pub fn new(asked: ShardSet) -> Incoming {
        Incoming { asked, header: None, count: 0, open: true }
    }

    /// Returns whether the header lists `shard` as covered.
    pub fn covers(&self, shard: Shard) -> bool {
        self.header.as_ref().is_some_and(|(shards, _)| shards.contains(shard))
    }

    /// Counts validated content items.
    pub fn add(&mut self, count: u64) {
        self.count += count;
    }

    /// Decodes the next chunk and checks that it is valid at this point of the stream.
    pub fn take<'a>(&mut self, bytes: &'a [u8]) -> ChunkOutcome<'a> {
        let malformed = |what: &str| ChunkOutcome::Failed(FailureReason::Malformed(what.to_owned()));
        let chunk = match Chunk::decode(bytes) {
            Ok(chunk) => chunk,
            Err(error) => return malformed(&error.to_string()),
        };
        match (chunk, &mut self.header) {
            (Chunk::Refused(why), _) => ChunkOutcome::Failed(why),
            (Chunk::Limit { max, got }, _) => ChunkOutcome::Limit { max, got },
            (Chunk::Header { shards, refused }, header @ None) => {
                let answers = shards.iter().chain(refused.iter().map(|(shard, _)| *shard));
                if !answers.into_iter().all(|shard| self.asked.contains(shard)) {
                    return malformed("it covers shards that were not requested");
                }
                *header = Some((shards, refused));
                ChunkOutcome::Begun
            }
            (_, None) => malformed("its header is missing"),
            (Chunk::Header { .. }, Some(_)) => malformed("it has two headers"),
            (Chunk::End { truncated, warnings, count }, Some((shards, refused))) => match count == self.count
            {
                true => {
                    let (shards, refused) = (shards.clone(), refused.clone());
                    ChunkOutcome::Complete { shards, refused, truncated, warnings }
                }
                false => malformed("a part of it is missing"),
            },
            (content, Some(_)) => ChunkOutcome::Content(content),
        }
    }
}

/// Received rows, still in wire encoding.
#[derive(Default)]
pub(super) struct Received {
    pub chunks: Vec<Vec<u8>>,
    pub sections: Vec<Packed>,
}

/// The location of one section of a series in [`Received::chunks`].
pub(super) struct Packed {
    pub id: SeriesId,
    /// Present only on the first section of a series, and only if labels were requested.
    pub labels: Option<Labels>,
    pub chunk: u32,
    pub at: u32,
    pub len: u32,
    /// Digest of this section's rows.
    pub digest: Digest,
}

/// Conditions that received rows must satisfy.
pub(super) struct Rules<'a> {
    pub matchers: &'a [Matcher],
    pub range: TimeRange,
    /// Returns whether a series is expected, given its id and whether its section carries labels.
    pub expected: &'a dyn Fn(SeriesId, bool) -> bool,
}

impl Received {
    /// Validates and stores a chunk of sections, including its tag byte. Returns the number of sections, or a
    /// description of the violation.
    pub fn take(&mut self, bytes: &[u8], unpacker: &mut Unpacker, rules: &Rules<'_>) -> Result<u64, String> {
        let mut samples = Samples::default();
        let (mut at, mut count) = (1, 0);
        for section in rows::sections(&bytes[1..]) {
            let section = section.map_err(|error| error.to_string())?;
            let unpacked = unpacker.read(&section, &mut samples).map_err(|error| error.to_string())?;
            let labels = unpacked.labels.map(Labels::from_canonical);
            let id = unpacked.id;
            let follows = self.sections.last().is_some_and(|before| before.id == id);
            let is_expected = (rules.expected)(id, labels.is_some()) || follows && labels.is_none();
            if !is_expected {
                return Err("it contains a series that was not requested".into());
            }
            if let Some(labels) = &labels {
                let matches = |m: &Matcher| m.matches(labels.get(&m.name).unwrap_or(""));
                if !rules.matchers.iter().all(matches) {
                    return Err("it contains a series that does not match the selector".into());
                }
            }
            if !lies_in(&samples, rules.range) {
                return Err("it contains samples outside the time range".into());
            }
            self.sections.push(Packed {
                id,
                labels,
                chunk: self.chunks.len() as u32,
                at,
                len: section.bytes.len() as u32,
                digest: Digest::of(id, &samples),
            });
            at += section.bytes.len() as u32;
            count += 1;
        }
        self.chunks.push(bytes.to_vec());
        Ok(count)
    }
}

fn lies_in(samples: &Samples, range: TimeRange) -> bool {
    let ends = [samples.timestamps.first(), samples.timestamps.last()];
    let histograms = [samples.histograms.first(), samples.histograms.last()];
    ends.into_iter().flatten().all(|t| range.contains(*t))
        && histograms.into_iter().flatten().all(|(t, ..)| range.contains(*t))
}
