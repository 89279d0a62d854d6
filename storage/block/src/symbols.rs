//! The symbol table: all distinct label names and values, sorted and front-coded in groups.
//!
//! ```text
//! section := count: u32 | starts: u32 x groups, from the first group | groups
//! group   := up to 8 x (shared: varint | len: varint | bytes)      shared with the symbol before; 0 for the first
//! ```

use model::{Input, varint};
use std::cmp::Ordering;

/// Number of symbols in a group. Longer groups compress better but make lookups slower.
const GROUP: usize = 8;

/// Appends the section. `sorted` must be sorted and free of duplicates.
pub(super) fn encode(sorted: &[&str], out: &mut Vec<u8>) -> Option<()> {
    out.extend(u32::try_from(sorted.len()).ok()?.to_le_bytes());
    let mut groups = Vec::new();
    for group in sorted.chunks(GROUP) {
        out.extend(u32::try_from(groups.len()).ok()?.to_le_bytes());
        let mut before: &[u8] = &[];
        for symbol in group {
            let symbol = symbol.as_bytes();
            let shared = before.iter().zip(symbol).take_while(|(a, b)| a == b).count();
            varint::put(&mut groups, shared as u64);
            varint::put(&mut groups, (symbol.len() - shared) as u64);
            groups.extend_from_slice(&symbol[shared..]);
            before = symbol;
        }
    }
    out.append(&mut groups);
    Some(())
}

/// Returns the number of the symbol `text`, if there is one. The outer `None` means that the section is malformed.
pub(super) fn find(section: &[u8], text: &[u8]) -> Option<Option<u32>> {
    let mut range = 0..u32::from_le_bytes(*section.first_chunk()?);
    let mut symbol = Vec::new();
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        get(section, middle, &mut symbol)?;
        match symbol[..].cmp(text) {
            Ordering::Less => range.start = middle + 1,
            Ordering::Equal => return Some(Some(middle)),
            Ordering::Greater => range.end = middle,
        }
    }
    Some(None)
}

/// Replaces `into` with symbol `number`. Returns `None` if there is no such symbol or the section is malformed.
pub(super) fn get(section: &[u8], number: u32, into: &mut Vec<u8>) -> Option<()> {
    into.clear();
    let (count, rest) = section.split_first_chunk::<4>()?;
    let count = u32::from_le_bytes(*count) as usize;
    let number = number as usize;
    if number >= count {
        return None;
    }
    let (starts, groups) = rest.split_at_checked(4 * count.div_ceil(GROUP))?;
    let start = starts.get(4 * (number / GROUP)..)?.first_chunk::<4>()?;
    let mut input = Input(groups.get(u32::from_le_bytes(*start) as usize..)?);
    for _ in 0..=number % GROUP {
        let shared = input.count(into.len())?;
        into.truncate(shared);
        into.extend_from_slice(input.bytes()?);
    }
    Some(())
}
