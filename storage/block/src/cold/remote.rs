//! The fields of a stub's footer that describe its object.

use super::Object;
use crate::format::{Fields, HEAD_LEN, PAGE, Section};
use model::{Shard, TimeRange};
use std::ops::Range;

/// The offset at which a reader addresses the first byte of its object. No file reaches it.
pub(crate) const OBJECT_START: usize = 1 << 62;

/// The properties of a stub that are known without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cold {
    pub object: Object,
    /// Estimated size of the values in the object that are deleted.
    pub deleted_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remote {
    pub cold: Cold,
    /// Id of the object's block, which is part of the checksums of its pages.
    pub block_id: u128,
    /// End offsets of the object's sections `values`, `times` and `extras`.
    pub ends: [u64; 3],
    /// End offset of the object's last page.
    pub body_len: u64,
    /// The range from the first to the last tombstone, if there are any.
    pub deleted: Option<TimeRange>,
}

impl Remote {
    /// Encoded length in bytes.
    pub const LEN: usize = 3 * 16 + 8 * 8;

    pub fn encode(&self, out: &mut Vec<u8>) {
        let Cold { object, deleted_bytes } = self.cold;
        for id in [object.owner, object.key, self.block_id] {
            out.extend(id.to_le_bytes());
        }

        let deleted = self.deleted.map_or([1, 0], |range| [range.min.0 as u64, range.max.0 as u64]);
        let lengths = self.ends.into_iter().chain([self.body_len, object.bytes]);
        for number in lengths.chain(deleted).chain([deleted_bytes]) {
            out.extend(number.to_le_bytes());
        }
    }

    /// Decodes the fields. The caller sets the object's shard, which comes later in the footer.
    pub fn decode(fields: &mut Fields<'_>) -> Remote {
        let [owner, key, block_id] = std::array::from_fn(|_| fields.u128());
        let ends = std::array::from_fn(|_| fields.u64());
        let [body_len, bytes, first, last, deleted_bytes] = std::array::from_fn(|_| fields.u64());

        let object = Object { owner, shard: Shard(0), key, bytes };
        let deleted = (first as i64 <= last as i64).then(|| TimeRange::new(first as i64, last as i64));
        Remote { cold: Cold { object, deleted_bytes }, block_id, ends, body_len, deleted }
    }

    /// Returns whether the offsets ascend, and a section `values` of `len` bytes has the checksums of all pages.
    pub fn is_valid(&self, len: usize) -> bool {
        let rest = [self.body_len, self.cold.object.bytes, OBJECT_START as u64];
        [HEAD_LEN as u64].iter().chain(&self.ends).chain(&rest).is_sorted() && self.checksums_len() <= len
    }

    /// Returns the length of the checksums, with which the stub's section `values` begins.
    pub fn checksums_len(&self) -> usize {
        4 * (self.body_len as usize).div_ceil(PAGE)
    }

    /// Returns the place of the section `values` or `extras` in the object.
    pub fn section(&self, section: Section) -> Range<usize> {
        let [values, times, extras] = self.ends.map(|end| end as usize);
        if section == Section::Values { HEAD_LEN..values } else { times..extras }
    }

    /// Widens a byte range of the object to whole pages.
    pub fn pages(&self, range: Range<usize>) -> Range<usize> {
        range.start - range.start % PAGE..range.end.next_multiple_of(PAGE).min(self.body_len as usize)
    }
}
