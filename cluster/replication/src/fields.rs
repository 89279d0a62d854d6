//! Encodings of fields that the messages of repair and bootstrap share.

use cluster_core::wire::{Malformed, Reader, Writer};
use model::{Shard, TimeRange};

/// Maximum length of a failure reason, in bytes.
const REASON_MAX: usize = 512;

pub fn put_range(out: &mut Writer, range: TimeRange) {
    out.u64(range.min.0 as u64);
    out.u64(range.max.0 as u64);
}

pub fn range(input: &mut Reader<'_>) -> Result<TimeRange, Malformed> {
    let range = TimeRange::new(input.u64()? as i64, input.u64()? as i64);
    if range.min > range.max { Err(input.malformed()) } else { Ok(range) }
}

fn put_reason(out: &mut Writer, why: &str) {
    out.bytes(&why.as_bytes()[..why.floor_char_boundary(REASON_MAX)]);
}

/// Decodes a failure reason. It may be logged, so control characters are replaced to keep it on one line.
fn reason(input: &mut Reader<'_>) -> Result<String, Malformed> {
    let why = input.bytes()?;
    if why.len() > REASON_MAX {
        return Err(input.malformed());
    }
    Ok(String::from_utf8_lossy(why).replace(char::is_control, " "))
}

/// The reason why a replica does not serve a request. Each `epoch` is the replica's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request's epoch is older.
    Stale { epoch: u64 },
    /// The request's epoch is newer.
    Behind { epoch: u64 },
    /// The node has no readable replica of the shard.
    NotHeld { shard: Shard },
    /// The request failed on the replica, with this error message.
    Failed { why: String },
}

impl Refusal {
    pub(crate) fn encode(&self, out: &mut Writer) {
        match self {
            Refusal::Stale { epoch } => {
                out.u8(16);
                out.u64(*epoch);
            }
            Refusal::Behind { epoch } => {
                out.u8(17);
                out.u64(*epoch);
            }
            Refusal::NotHeld { shard } => {
                out.u8(18);
                out.varint(u64::from(shard.0));
            }
            Refusal::Failed { why } => {
                out.u8(19);
                put_reason(out, why);
            }
        }
    }

    /// Decodes the fields that follow the reply's `code`.
    pub(crate) fn decode(code: u8, input: &mut Reader<'_>) -> Result<Refusal, Malformed> {
        Ok(match code {
            16 => Refusal::Stale { epoch: input.u64()? },
            17 => Refusal::Behind { epoch: input.u64()? },
            18 => Refusal::NotHeld { shard: input.shard()? },
            19 => Refusal::Failed { why: reason(input)? },
            _ => return Err(input.malformed()),
        })
    }
}
