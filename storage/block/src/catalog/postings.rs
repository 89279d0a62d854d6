//! The inverted index of one part of a catalog.
//!
//! ```text
//! key     := 0 namespace ff                 all series of a namespace, which is empty for `default`
//!          | 1 namespace ff name            those with a label of this name
//!          | 2 namespace ff name ff value   those with this label
//! payload := number of rows: varint | number of values, for a name: varint | presence
//!            | length of the list * 2 + is stored apart: varint | the list, or its offset: varint
//! list    := (distance from the end of the previous range * 2 + is longer than one row: varint
//!             | [its length - 2: varint])*
//! ```
//!
//! Each namespace has its own keys, so that its queries do not pay for the others.

use super::dictionary::{Keys, Level, Next, Root};
use super::pages::{PAGE, Stream, Writer, take_offset};
use super::presence::Presence;
use super::rows::{Cursor, Row, split};
use super::{Catalog, Part};
use crate::Result;
use crate::postings::{Index, Values};
use bytes::Bytes;
use foldhash::HashMap;
use model::{Input, MatchOp, Matcher, namespace, varint};
use std::borrow::Cow;
use std::cell::RefCell;
use std::ops::Range;

const NAMESPACE: u8 = 0;
const NAME: u8 = 1;
const LABEL: u8 = 2;
/// Follows the namespace and the name in a key. It occurs in no UTF-8.
const SEPARATOR: u8 = 0xff;
/// Maximum size in bytes of a list inside the dictionary.
const INLINE_BYTES_MAX: usize = 96;
/// Number of lookups that a view remembers. The resolution of a selector repeats each one.
const REMEMBERED_MAX: usize = 8;

/// Replaces `key` with the key of a namespace, a name or a label.
fn set_key(key: &mut Vec<u8>, namespace: &[u8], name: Option<&[u8]>, value: Option<&[u8]>) {
    key.clear();
    key.push(name.map_or(NAMESPACE, |_| value.map_or(NAME, |_| LABEL)));
    key.extend_from_slice(namespace);
    key.push(SEPARATOR);
    key.extend_from_slice(name.unwrap_or(&[]));
    if let Some(value) = value {
        key.push(SEPARATOR);
        key.extend_from_slice(value);
    }
}

/// The rows of one key, while they are collected.
struct List {
    /// The encoded ranges before `open`, and the end of the last one.
    closed: Vec<u8>,
    closed_end: u32,
    open: Range<u32>,
    count: u32,
    values: u32,
    presence: Presence,
}

impl List {
    /// Adds a row, and returns the growth of the list in bytes.
    #[inline]
    fn add(&mut self, row: u32, presence: Presence) -> usize {
        let capacity = self.closed.capacity();
        if self.open.end != row {
            self.close();
            self.open.start = row;
        }
        self.open.end = row + 1;
        self.count += 1;
        self.presence.add(presence);
        self.closed.capacity() - capacity
    }

    fn close(&mut self) {
        let len = self.open.len() as u64;
        varint::put(&mut self.closed, u64::from(self.open.start - self.closed_end) << 1 | u64::from(len > 1));
        if len > 1 {
            varint::put(&mut self.closed, len - 2);
        }
        self.closed_end = self.open.end;
    }
}

/// The lists of a label and of its name.
#[derive(Clone, Copy)]
struct LabelLists {
    name: u32,
    label: u32,
}

/// Collects the inverted index of a part in memory.
#[derive(Default)]
pub(super) struct Builder {
    numbers: HashMap<Box<[u8]>, u32>,
    lists: Vec<List>,
    /// Heap memory of the keys and the lists.
    heap_bytes: usize,
    key: Vec<u8>,
    /// The labels of the previous row, with the range and the lists of each. Most recur in the next row.
    last_labels: Vec<u8>,
    last: Vec<(Range<usize>, LabelLists)>,
    last_namespace: u32,
    spare: Vec<(Range<usize>, LabelLists)>,
}

impl Builder {
    /// Estimates the peak memory, which includes a doubling of the tables.
    pub fn memory(&self) -> usize {
        self.heap_bytes + 3 * self.lists.len() * (size_of::<List>() + size_of::<(Box<[u8]>, u32)>())
    }

    pub fn add(&mut self, number: u32, row: &Row) {
        let (prefix, _) = namespace::split(&row.labels);
        let namespace = split(prefix).next().map_or(&[][..], |(.., value)| value);
        if number == 0 || namespace::split(&self.last_labels).0 != prefix {
            self.last.clear();
            set_key(&mut self.key, namespace, None, None);
            self.last_namespace = self.list_of_key(number, row.presence);
        }
        self.heap_bytes += self.lists[self.last_namespace as usize].add(number, row.presence);

        let mut at = 0;
        for (position, (label, name, value)) in split(&row.labels).enumerate() {
            let known =
                self.last.get(position).filter(|(range, _)| self.last_labels[range.clone()] == *label);
            let lists = match known {
                Some((_, lists)) => *lists,
                None => self.lists_of(namespace, name, value, number, row.presence),
            };
            for list in [lists.name, lists.label] {
                self.heap_bytes += self.lists[list as usize].add(number, row.presence);
            }
            self.spare.push((at..at + label.len(), lists));
            at += label.len();
        }

        std::mem::swap(&mut self.last, &mut self.spare);
        self.spare.clear();
        self.last_labels.clone_from(&row.labels);
    }

    fn lists_of(
        &mut self,
        namespace: &[u8],
        name: &[u8],
        value: &[u8],
        row: u32,
        presence: Presence,
    ) -> LabelLists {
        set_key(&mut self.key, namespace, Some(name), Some(value));
        let label = self.list_of_key(row, presence);
        set_key(&mut self.key, namespace, Some(name), None);
        let name = self.list_of_key(row, presence);

        self.lists[name as usize].values += u32::from(self.lists[label as usize].count == 0);
        LabelLists { name, label }
    }

    /// Returns the list of `self.key`. A new one expects the row `first`.
    fn list_of_key(&mut self, first: u32, presence: Presence) -> u32 {
        if let Some(number) = self.numbers.get(&self.key[..]) {
            return *number;
        }
        let number = self.lists.len() as u32;
        self.numbers.insert(self.key[..].into(), number);
        self.heap_bytes += self.key.len().next_multiple_of(16);
        let open = first..first;
        self.lists.push(List { closed: Vec::new(), closed_end: 0, open, count: 0, values: 0, presence });
        number
    }

    /// Writes the dictionary. Presences are stored relative to `base`.
    pub fn finish(mut self, base: Presence, out: &mut Writer<'_>) -> Result<Root> {
        let mut keys = Vec::from_iter(self.numbers);
        keys.sort_unstable();

        // The long lists come first, so that a scan of the leaves does not read them.
        let mut offsets = HashMap::default();
        for (_, number) in &keys {
            let list = &mut self.lists[*number as usize];
            list.close();
            if list.closed.len() > INLINE_BYTES_MAX {
                offsets.insert(*number, out.put(&list.closed)?.start);
            }
        }

        let mut leaves = Level::default();
        let mut payload = Vec::new();
        for (key, number) in &keys {
            let list = &self.lists[*number as usize];
            let offset = offsets.get(number);
            payload.clear();
            varint::put(&mut payload, u64::from(list.count));
            varint::put(&mut payload, u64::from(list.values));
            list.presence.encode(base, &mut payload);
            varint::put(&mut payload, (list.closed.len() as u64) << 1 | u64::from(offset.is_some()));
            match offset {
                Some(offset) => varint::put(&mut payload, *offset as u64),
                None => payload.extend_from_slice(&list.closed),
            }
            leaves.add(key, &payload, out)?;
        }
        leaves.finish(out)
    }
}

/// A decoded payload of the dictionary.
#[derive(Clone)]
struct Entry<B> {
    count: usize,
    values: usize,
    presence: Presence,
    list: Stored<B>,
}

#[derive(Clone)]
enum Stored<B> {
    Inline(B),
    Apart(Range<usize>),
}

impl<'a> Entry<&'a [u8]> {
    #[inline]
    fn decode(payload: &'a [u8], part: &Part, base: Presence) -> Option<Entry<&'a [u8]>> {
        let mut input = Input(payload);
        let count = input.count(part.row_count as usize)?;
        let values = input.count(count)?;
        let presence = Presence::decode(&mut input, base)?;

        let word = take_offset(&mut input)?;
        let list = match word & 1 {
            0 => Stored::Inline(input.take(word >> 1)?),
            _ => Stored::Apart(take_offset(&mut input).map(|at| at..at + (word >> 1))?),
        };
        Some(Entry { count, values, presence, list })
    }
}

/// Calls `each` with the ranges of a list, until it returns `false`. Returns `None` if the list is malformed.
#[inline]
fn each_range(list: &[u8], row_count: u32, mut each: impl FnMut(Range<u32>) -> bool) -> Option<()> {
    let mut input = Input(list);
    let mut end = 0u32;
    while !input.0.is_empty() {
        let word = input.number()?;
        let start = end.checked_add(word >> 1)?;
        let len = if word & 1 != 0 { input.number()?.checked_add(2)? } else { 1 };
        end = start.checked_add(len).filter(|end| *end <= row_count)?;
        if !each(start..end) {
            break;
        }
    }
    Some(())
}

/// Receives a value of a label, and the times at which its series have samples.
pub(super) type VisitValue<'a> = &'a mut dyn FnMut(&str, Presence) -> Result<Next>;

/// A key, and its entry if it has one.
type Lookup = (Vec<u8>, Option<Entry<Bytes>>);

/// The series of one namespace in a part.
pub(super) struct View<'a> {
    catalog: &'a Catalog,
    part: &'a Part,
    namespace: Cow<'a, str>,
    remembered: RefCell<Vec<Lookup>>,
}

impl<'a> View<'a> {
    /// Returns the views of the namespaces that `matchers` select.
    pub fn all_of(catalog: &'a Catalog, part: &'a Part, matchers: &'a [Matcher]) -> Result<Vec<View<'a>>> {
        let view = |namespace| View { catalog, part, namespace, remembered: RefCell::default() };
        let matchers = matchers.iter().filter(|matcher| matcher.name == namespace::LABEL);

        let mut views = Vec::new();
        if let Some(exact) = matchers.clone().find(|matcher| matcher.op == MatchOp::Equal) {
            views.push(view(exact.value.as_str().into()));
        } else if matchers.clone().next().is_none() {
            views.push(view("".into()));
        } else {
            part.root.scan(catalog, &Keys { prefix: &[NAMESPACE], values: None }, &mut |key, _| {
                let name = key.strip_suffix(&[SEPARATOR]).and_then(|name| str::from_utf8(name).ok());
                views.push(view(name.ok_or_else(|| catalog.malformed("a namespace"))?.to_owned().into()));
                Ok(Next::Entry)
            })?;
        }
        views.retain(|view| matchers.clone().all(|matcher| matcher.matches(&view.namespace)));
        Ok(views)
    }

    fn key(&self, name: Option<&str>, value: Option<&str>) -> Vec<u8> {
        let mut key = Vec::with_capacity(64);
        set_key(&mut key, self.namespace.as_bytes(), name.map(str::as_bytes), value.map(str::as_bytes));
        key
    }

    fn decode<'p>(&self, payload: &'p [u8]) -> Result<Entry<&'p [u8]>> {
        Entry::decode(payload, self.part, Presence::of(self.catalog.span()))
            .ok_or_else(|| self.catalog.malformed("an entry of the dictionary"))
    }

    fn entry(&self, name: Option<&str>, value: Option<&str>) -> Result<Option<Entry<Bytes>>> {
        let key = self.key(name, value);
        let mut remembered = self.remembered.borrow_mut();
        if let Some((_, entry)) = remembered.iter().find(|(known, _)| *known == key) {
            return Ok(entry.clone());
        }

        let mut entry = None;
        if let Some(payload) = self.part.root.get(self.catalog, &key)? {
            let Entry { count, values, presence, list } = self.decode(&payload)?;
            let list = match list {
                Stored::Inline(list) => Stored::Inline(payload.slice_ref(list)),
                Stored::Apart(range) => Stored::Apart(range),
            };
            entry = Some(Entry { count, values, presence, list });
        }
        if remembered.len() < REMEMBERED_MAX {
            remembered.push((key, entry.clone()));
        }
        Ok(entry)
    }

    fn each_range(
        &self,
        list: &Stored<impl AsRef<[u8]>>,
        each: impl FnMut(Range<u32>) -> bool,
    ) -> Result<()> {
        let mut stream = Stream::new(self.catalog);
        let list = match list {
            Stored::Inline(list) => list.as_ref(),
            Stored::Apart(range) => stream.get(range.clone())?,
        };
        each_range(list, self.part.row_count, each).ok_or_else(|| self.catalog.malformed("a posting list"))
    }

    fn rows(&self, entry: Option<Entry<impl AsRef<[u8]>>>) -> Result<Vec<u32>> {
        let Some(entry) = entry else { return Ok(Vec::new()) };
        let mut rows = Vec::with_capacity(entry.count);
        self.each_range(&entry.list, |range| {
            rows.extend(range);
            true
        })?;
        Ok(rows)
    }

    /// Removes the rows that are not in `list`, without expanding its ranges.
    fn intersect(&self, rows: &mut Vec<u32>, list: &Stored<Bytes>) -> Result<()> {
        let mut both = Vec::new();
        let mut rest = &rows[..];
        self.each_range(list, |range| {
            while let Some((row, behind)) = rest.split_first().filter(|(row, _)| **row < range.end) {
                both.extend(range.contains(row).then_some(*row));
                rest = behind;
            }
            !rest.is_empty()
        })?;
        *rows = both;
        Ok(())
    }

    /// Visits the values of the label `name`, or the label names if it is `None`, without reading any row.
    pub fn visit_texts(&self, name: Option<&str>, visit: &mut dyn FnMut(&str, Presence)) -> Result<()> {
        let prefix = self.key(name.or(Some("")), name.map(|_| ""));
        self.part.root.scan(self.catalog, &Keys { prefix: &prefix, values: None }, &mut |text, payload| {
            visit(self.catalog.text(text)?, self.decode(payload)?.presence);
            Ok(Next::Entry)
        })
    }

    /// Visits the entries of the label `name` whose value is in `values`, in ascending order.
    fn scan_values(
        &self,
        name: &str,
        values: &Values<'_>,
        mut visit: impl FnMut(&str, Entry<&[u8]>) -> Result<Next>,
    ) -> Result<()> {
        let prefix = self.key(Some(name), Some(""));
        let keys = Keys { prefix: &prefix, values: Some(values) };
        self.part.root.scan(self.catalog, &keys, &mut |value, payload| {
            let value = self.catalog.text(value)?;
            if values.contains(value) { visit(value, self.decode(payload)?) } else { Ok(Next::Entry) }
        })
    }

    /// Like [`View::visit_texts`], for those values of the label `name` that are in `values`.
    pub fn walk_values(&self, name: &str, values: &Values<'_>, visit: VisitValue<'_>) -> Result<()> {
        self.scan_values(name, values, |value, entry| visit(value, entry.presence))
    }
}

impl Catalog {
    pub(super) fn text<'a>(&self, bytes: &'a [u8]) -> Result<&'a str> {
        str::from_utf8(bytes).map_err(|_| self.malformed("a label that is not UTF-8"))
    }
}

impl Index for View<'_> {
    fn all(&self) -> Result<Vec<u32>> {
        self.rows(self.entry(None, None)?)
    }

    fn postings(&self, name: &str, value: &str) -> Result<Cow<'_, [u32]>> {
        self.rows(self.entry(Some(name), Some(value))?).map(Cow::Owned)
    }

    fn having(&self, name: &str) -> Result<Cow<'_, [u32]>> {
        self.rows(self.entry(Some(name), None)?).map(Cow::Owned)
    }

    fn matching(&self, name: &str, values: &Values<'_>) -> Result<Vec<Cow<'_, [u32]>>> {
        let mut lists = Vec::new();
        self.scan_values(name, values, |_, entry| {
            lists.push(Cow::Owned(self.rows(Some(entry))?));
            Ok(Next::Entry)
        })?;
        Ok(lists)
    }

    fn count(&self, name: &str, value: &str) -> Result<usize> {
        Ok(self.entry(Some(name), Some(value))?.map_or(0, |entry| entry.count))
    }

    fn values_max(&self, name: &str) -> Result<usize> {
        Ok(self.entry(Some(name), None)?.map_or(0, |entry| entry.values))
    }

    fn retain_default(&self, _: &mut Vec<u32>) -> Result<()> {
        // A selector without a namespace gets the view of `default`.
        Ok(())
    }

    fn retain(&self, rows: &mut Vec<u32>, matchers: &[&Matcher]) -> Result<bool> {
        // Each row may cost a page, so a shorter list is cheaper.
        let mut remaining = Vec::new();
        for matcher in matchers {
            let is_exact = matcher.op == MatchOp::Equal && !matcher.value.is_empty();
            let entry = if is_exact { self.entry(Some(&matcher.name), Some(&matcher.value))? } else { None };
            match entry.map(|entry| entry.list) {
                Some(Stored::Apart(range)) if range.len() > PAGE * rows.len() => remaining.push(matcher),
                Some(list) => self.intersect(rows, &list)?,
                None => remaining.push(matcher),
            }
        }
        if remaining.is_empty() {
            return Ok(true);
        }

        let mut cursor = Cursor::new(self.catalog, self.part, 0);
        let mut kept = Vec::new();
        'rows: for &row in rows.iter() {
            let labels = &cursor.row(row)?.labels;
            for matcher in &remaining {
                let label = split(labels).find(|(_, name, _)| *name == matcher.name.as_bytes());
                if !matcher.matches(self.catalog.text(label.map_or(&[], |(.., value)| value))?) {
                    continue 'rows;
                }
            }
            kept.push(row);
        }
        *rows = kept;
        Ok(true)
    }
}
