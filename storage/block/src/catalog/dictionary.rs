//! An immutable search tree from keys to payloads.
//!
//! ```text
//! node  := entry*
//! entry := bytes shared with the previous key: varint | rest of the key: bytes | payload: bytes
//! ```
//!
//! An entry of an inner node has the first key of a child, and the child's offset and length as its payload.

use super::Catalog;
use super::pages::{Stream, Writer, take_range};
use crate::Result;
use crate::postings::Values;
use bytes::Bytes;
use model::{Input, varint};
use std::cmp::Ordering;

/// Size in bytes at which a node is completed. A lookup scans half of each node on its path.
const NODE_BYTES: usize = 1 << 10;

/// The top node, which stays in memory.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Root {
    pub node: Box<[u8]>,
    /// Number of levels below the node.
    pub height: u8,
}

/// Returns the length of the common prefix.
#[inline]
pub(super) fn shared_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    varint::put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Writes one level of a tree.
#[derive(Default)]
pub(super) struct Level {
    node: Vec<u8>,
    entries: usize,
    first_key: Vec<u8>,
    last_key: Vec<u8>,
    /// The entries of the next level.
    written: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Level {
    /// Adds an entry whose key is greater than all previous ones.
    pub fn add(&mut self, key: &[u8], payload: &[u8], out: &mut Writer<'_>) -> Result<()> {
        // With one entry per node, long keys would make the tree grow forever.
        if self.node.len() >= NODE_BYTES && self.entries >= 2 {
            self.write_node(out)?;
        }
        if self.entries == 0 {
            self.first_key = key.to_vec();
            self.last_key.clear();
        }

        let shared = shared_len(&self.last_key, key);
        varint::put(&mut self.node, shared as u64);
        put_bytes(&mut self.node, &key[shared..]);
        put_bytes(&mut self.node, payload);
        self.entries += 1;
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(&key[shared..]);
        Ok(())
    }

    fn write_node(&mut self, out: &mut Writer<'_>) -> Result<()> {
        let location = out.put(&self.node)?;
        let mut payload = Vec::new();
        varint::put(&mut payload, location.start as u64);
        varint::put(&mut payload, location.len() as u64);
        self.written.push((std::mem::take(&mut self.first_key), payload));
        self.node.clear();
        self.entries = 0;
        Ok(())
    }

    /// Writes the remaining leaves and all inner nodes.
    pub fn finish(self, out: &mut Writer<'_>) -> Result<Root> {
        let mut level = self;
        let mut height = 0;
        while !level.written.is_empty() {
            level.write_node(out)?;
            for (key, payload) in std::mem::take(&mut level).written {
                level.add(&key, &payload, out)?;
            }
            height += 1;
        }
        Ok(Root { node: level.node.into(), height })
    }
}

/// Returns the payload of the last entry whose key is at most `key`, and whether the keys are equal. The outer `None`
/// means that the node is malformed.
fn search<'a>(node: &'a [u8], key: &[u8]) -> Option<Option<(&'a [u8], bool)>> {
    let mut input = Input(node);
    let mut found = None;
    // The previous entry is less than `key`, and shares this many bytes with it.
    let mut matched = 0;
    while !input.0.is_empty() {
        let shared = input.count(usize::MAX)?;
        let rest = input.bytes()?;
        let payload = input.bytes()?;
        match shared.cmp(&matched) {
            Ordering::Less => break,
            Ordering::Greater => {}
            Ordering::Equal => {
                let wanted = key.get(matched..)?;
                let common = shared_len(rest, wanted);
                match rest.get(common).cmp(&wanted.get(common)) {
                    Ordering::Less => matched += common,
                    Ordering::Equal => return Some(Some((payload, true))),
                    Ordering::Greater => break,
                }
            }
        }
        found = Some((payload, false));
    }
    Some(found)
}

/// Reads the next entry of a node into `key`, which holds the previous key, and returns its payload.
#[inline]
fn next_entry<'a>(input: &mut Input<'a>, key: &mut Vec<u8>) -> Option<&'a [u8]> {
    key.truncate(input.count(key.len())?);
    key.extend_from_slice(input.bytes()?);
    input.bytes()
}

/// The keys that a scan visits.
pub(super) struct Keys<'a> {
    pub prefix: &'a [u8],
    /// The wanted rests of the keys after the prefix, or `None` for all.
    pub values: Option<&'a Values<'a>>,
}

impl Keys<'_> {
    fn may_be_in(&self, first: &[u8], end: Option<&[u8]>) -> bool {
        let first_rest = first.strip_prefix(self.prefix);
        if end.is_some_and(|end| end <= self.prefix) || first_rest.is_none() && first > self.prefix {
            return false;
        }
        let end_rest = end.and_then(|end| end.strip_prefix(self.prefix));
        self.values.is_none_or(|values| values.may_lie_in(first_rest.unwrap_or(&[]), end_rest))
    }
}

/// The step of a scan after an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Entry,
    /// Skips the entries that share this many leading bytes with the visited text.
    AfterPrefix(usize),
}

/// Receives a key without the prefix of the scan, and its payload.
pub(super) type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<Next>;

impl Root {
    pub fn get(&self, catalog: &Catalog, key: &[u8]) -> Result<Option<Bytes>> {
        let malformed = || catalog.malformed("a node of the dictionary");
        let mut stream = Stream::new(catalog);
        let mut found = search(&self.node, key).ok_or_else(malformed)?;
        for _ in 0..self.height {
            let Some((payload, _)) = found else { break };
            let child = take_range(&mut Input(payload)).ok_or_else(malformed)?;
            found = search(stream.get(child)?, key).ok_or_else(malformed)?;
        }
        Ok(found.filter(|(_, is_equal)| *is_equal).map(|(payload, _)| Bytes::copy_from_slice(payload)))
    }

    /// Visits, in ascending order, at least the wanted entries.
    pub fn scan(&self, catalog: &Catalog, keys: &Keys<'_>, visit: Visit<'_>) -> Result<()> {
        let mut scan = Scan { catalog, stream: Stream::new(catalog), keys, visit, skipped: Vec::new() };
        scan.node(&self.node, self.height, None)
    }
}

struct Scan<'a> {
    catalog: &'a Catalog,
    stream: Stream<'a>,
    keys: &'a Keys<'a>,
    visit: Visit<'a>,
    /// The prefix of the keys that the visitor has skipped last, or nothing.
    skipped: Vec<u8>,
}

impl Scan<'_> {
    fn is_skipped(&self, key: &[u8]) -> bool {
        !self.skipped.is_empty() && key.starts_with(&self.skipped)
    }

    /// Scans a node whose keys are less than `end`.
    fn node(&mut self, node: &[u8], height: u8, end: Option<&[u8]>) -> Result<()> {
        let catalog = self.catalog;
        let malformed = || catalog.malformed("a node of the dictionary");
        let mut input = Input(node);
        let mut key = Vec::new();
        let mut next_key = Vec::new();
        while !input.0.is_empty() {
            let payload = next_entry(&mut input, &mut key).ok_or_else(malformed)?;
            if height == 0 {
                if !self.is_skipped(&key)
                    && let Some(rest) = key.strip_prefix(self.keys.prefix)
                    && let Next::AfterPrefix(len) = (self.visit)(rest, payload)?
                {
                    key[..self.keys.prefix.len() + len].clone_into(&mut self.skipped);
                }
                continue;
            }

            next_key.clone_from(&key);
            let has_next = next_entry(&mut Input(input.0), &mut next_key).is_some();
            let child_end = if has_next { Some(&next_key[..]) } else { end };
            let is_skipped = self.is_skipped(&key) && child_end.is_some_and(|end| self.is_skipped(end));
            if !is_skipped && self.keys.may_be_in(&key, child_end) {
                let child = self.stream.shared(take_range(&mut Input(payload)).ok_or_else(malformed)?)?;
                self.node(&child, height - 1, child_end)?;
            }
        }
        Ok(())
    }
}
