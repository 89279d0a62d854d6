//! Encodings of fields that the messages of repair and bootstrap share.

use cluster_core::wire::{Malformed, Reader, Writer};
use model::TimeRange;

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

pub fn put_reason(out: &mut Writer, why: &str) {
    out.bytes(&why.as_bytes()[..why.floor_char_boundary(REASON_MAX)]);
}

/// Decodes a failure reason. It may be logged, so control characters are replaced to keep it on one line.
pub fn reason(input: &mut Reader<'_>) -> Result<String, Malformed> {
    let why = input.bytes()?;
    if why.len() > REASON_MAX {
        return Err(input.malformed());
    }
    Ok(String::from_utf8_lossy(why).replace(char::is_control, " "))
}
