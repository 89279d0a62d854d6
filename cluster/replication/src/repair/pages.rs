//! The messages with which a replica requests a bad page of a quarantined file from its peers.
//!
//! A peer returns that page of each of its files that may be a copy. The requester verifies them by its own checksum.

use model::{BlockPage, Replica, Shard, TimeRange};
use prost::Message;

#[derive(Message)]
struct Question {
    #[prost(uint32, tag = "1")]
    shard: u32,
    #[prost(sint64, tag = "2")]
    min: i64,
    #[prost(sint64, tag = "3")]
    max: i64,
    #[prost(uint64, tag = "4")]
    file_bytes: u64,
    #[prost(uint64, tag = "5")]
    at: u64,
}

#[derive(Message)]
struct Answer {
    #[prost(bytes = "vec", repeated, tag = "1")]
    candidates: Vec<Vec<u8>>,
}

/// Encodes the request for a page.
pub fn question(&BlockPage { shard, range, file_bytes, at }: &BlockPage) -> Vec<u8> {
    Question { shard: shard.0.into(), min: range.min.0, max: range.max.0, file_bytes, at }.encode_to_vec()
}

/// Answers a request, unless it is malformed. Blocks.
pub fn answer(replica: &dyn Replica, question: &[u8]) -> Option<Vec<u8>> {
    let Question { shard, min, max, file_bytes, at } = Question::decode(question).ok()?;
    let page =
        BlockPage { shard: Shard(shard.try_into().ok()?), range: TimeRange::new(min, max), file_bytes, at };
    Some(Answer { candidates: replica.read_page(&page) }.encode_to_vec())
}

/// Returns the pages in an answer. A malformed answer has none.
pub fn candidates(answer: &[u8]) -> Vec<Vec<u8>> {
    Answer::decode(answer).unwrap_or_default().candidates
}
