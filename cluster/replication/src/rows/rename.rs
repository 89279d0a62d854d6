//! Replaces the names in encoded sections, without decoding their rows.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use super::decode::{read_count, read_id, read_number};
use super::{Encoder, Name, kind, sections};
use model::{Input, varint};

/// Appends the sections in `bytes` to `out`, with `change` applied to each name.
///
/// Returns `None` if the names are malformed or `change` fails. `out` is then incomplete.
pub fn rename<'a>(
    bytes: &'a [u8],
    out: &mut Vec<u8>,
    mut change: impl FnMut(Name<'a>) -> Option<Name<'a>>,
) -> Option<()> {
    let mut encoder = Encoder::default();
    let mut body = Vec::new();
    for section in sections(bytes) {
        let section = section.ok()?;
        let input = &mut Input(section.rest);
        let mut left = input.varint()?;
        varint::put(&mut body, section.generation.into());
        varint::put(&mut body, left);
        body.push(input.byte()?);

        let mut number = 0;
        while left > 0 {
            let head = input.varint()?;
            left = left.checked_sub(head >> 3)?;
            for _ in 0..head >> 3 {
                encoder.name(change(read_name(head & 7, &mut number, input)?)?);
            }
        }
        encoder.finish_names(&mut body);
        body.extend_from_slice(input.0);

        out.extend(section.shard.0.to_le_bytes());
        out.extend(u32::try_from(body.len()).ok()?.to_le_bytes());
        out.append(&mut body);
    }
    Some(())
}

/// Reads a name. `number` is the last number of the section.
fn read_name<'a>(kind: u64, number: &mut u32, input: &mut Input<'a>) -> Option<Name<'a>> {
    if matches!(kind, kind::REF | kind::DEFINE | kind::DEFINE_LABELS) {
        *number = read_number(input, *number)?;
    }
    let labels = |input: &mut Input<'a>| read_count(input).and_then(|len| input.take(len));
    Some(match kind {
        kind::REF => Name::Ref(*number),
        kind::ID => Name::Id(read_id(input)?),
        kind::DEFINE => Name::Define(*number, read_id(input)?),
        kind::LABELS => Name::Labels(labels(input)?),
        kind::DEFINE_LABELS => Name::DefineLabels(*number, labels(input)?),
        _ => return None,
    })
}
