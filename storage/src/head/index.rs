//! The head's in-memory inverted index.
//!
//! Each name-value pair is interned as its canonical bytes, so a series' label set is the concatenation of its interned
//! labels. Each label has a posting list of slots, which is sorted because slots are allocated in ascending order.
//!
//! Posting lists grow by doubling. Smaller steps make inserts 20% slower and save less than 1 MiB at 100,000 series.

use super::sorted::SortedNames;
use crate::Result;
use crate::postings::{self, Values};
use foldhash::quality::RandomState;
use hashbrown::HashTable;
use model::labels::METRIC_NAME;
use model::{Matcher, labels, namespace, varint};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::hash::BuildHasher;
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Size from which [`Strings`] grow by an eighth. All shards would double at the same time, and so would the head.
const DOUBLING_BYTES_MAX: usize = 64 << 10;

/// Byte strings stored contiguously and addressed by index.
#[derive(Default)]
struct Strings {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl Strings {
    #[inline]
    fn get(&self, number: u32) -> &[u8] {
        let from = number.checked_sub(1).map_or(0, |before| self.ends[before as usize]);
        &self.bytes[from as usize..self.ends[number as usize] as usize]
    }

    /// Returns the value in the canonical bytes of a label.
    #[inline]
    fn value(&self, number: u32) -> &[u8] {
        labels::take_pair(self.get(number)).expect("BUG: a label without a value").1
    }

    fn len(&self) -> u32 {
        u32::try_from(self.ends.len()).expect("BUG: more series or labels than u32 can count")
    }

    /// Adds the string of at most `len_max` bytes that `write` appends.
    fn push(&mut self, len_max: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let len = self.bytes.len();
        if len + len_max > self.bytes.capacity().max(DOUBLING_BYTES_MAX) {
            self.bytes.reserve_exact(len_max + len / 8);
        }
        write(&mut self.bytes);
        self.ends.push(u32::try_from(self.bytes.len()).expect("BUG: over 4 GiB of labels in one shard"));
    }

    fn memory(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<u32>()
    }
}

/// The posting list of one label. Most labels belong to one pod or host, which has few series per shard. Four inline
/// slots take no more space than a heap pointer and length.
type Slots = SmallVec<u32, 4>;

/// A small vector with one element per label of a series.
type PerLabel<T> = SmallVec<T, 16>;

/// One label name and its values.
struct Name {
    name: Box<str>,
    /// Indices into `Index::labels`, in the order of first appearance.
    labels: Vec<u32>,
}

/// The inverted index of one head.
#[derive(Default)]
pub struct Index {
    /// Canonical bytes of each label, by label number.
    labels: Strings,
    /// Posting list of each label, by label number.
    slots: Vec<Slots>,
    /// Label numbers of each series as varints, by slot.
    series: Strings,
    /// Label numbers of the most recently inserted series.
    last: PerLabel<u32>,
    by_bytes: HashTable<u32>,
    names: Vec<Name>,
    by_name: HashTable<u32>,
    metric_names: SortedNames,
    hasher: RandomState,
    /// Heap memory of the posting lists and the names.
    list_bytes: usize,
    number: Number,
}

/// Maps the label numbers of one table to those of another.
#[derive(Default)]
pub struct Translation(Vec<Option<u32>>);

impl Translation {
    #[inline]
    pub fn get(&mut self, number: usize, assign: impl FnOnce() -> u32) -> u32 {
        if number >= self.0.len() {
            self.0.resize(number + 1, None);
        }
        *self.0[number].get_or_insert_with(assign)
    }
}

/// A nonzero index id that is unique within the process.
struct Number(u64);

impl Default for Number {
    fn default() -> Number {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Number(NEXT.fetch_add(1, Relaxed))
    }
}

/// Splits canonical label bytes into the bytes of its labels.
fn split(mut canonical: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (len, rest) = varint::take(canonical.get(1..)?)?;
        let end = canonical.len() - rest.len() + len as usize;
        let (label, after) = canonical.split_at(end);
        canonical = after;
        Some(label)
    })
}

/// Number of labels of the previous series that each new label is compared with. Two series of one target differ in at
/// most two or three consecutive labels.
const NEAR: usize = 4;

impl Index {
    /// Adds a series and returns its slot.
    pub fn insert(&mut self, canonical: &[u8]) -> u32 {
        let (mut numbers, mut others) = (PerLabel::new(), PerLabel::new());
        self.compare_with_last(canonical, &mut numbers, &mut others);
        // Prefetch: these loads are independent, so their cache misses overlap.
        let guesses = others.iter().filter_map(|&(_, hash, _)| self.by_bytes.find(hash, |_| true));
        black_box(guesses.fold(0, |sum, &n| sum ^ u32::from(self.label(n)[0]) ^ self.slots(n).len() as u32));
        for &(place, hash, label) in &others {
            numbers[place] = self.intern(hash, label);
        }
        self.insert_numbers(numbers)
    }

    /// Like [`Index::insert`], for labels that are numbered elsewhere. Each one is looked up once per `translation`.
    pub fn insert_translated<'a>(
        &mut self,
        translation: &mut Translation,
        labels: impl Iterator<Item = (usize, &'a [u8])>,
    ) -> u32 {
        let translate =
            |(number, label)| translation.get(number, || self.intern(self.hasher.hash_one(label), label));
        let numbers = labels.map(translate).collect();
        self.insert_numbers(numbers)
    }

    fn insert_numbers(&mut self, numbers: PerLabel<u32>) -> u32 {
        let slot = self.series.len();
        for &number in &numbers {
            let list = &mut self.slots[number as usize];
            if list.len() == list.capacity() {
                // The capacity doubles. A list that was inline had no heap memory.
                self.list_bytes += size_of_val(&list[..]) * if list.spilled() { 1 } else { 2 };
            }
            list.push(slot);
        }
        let write =
            |bytes: &mut Vec<u8>| numbers.iter().for_each(|&number| varint::put(bytes, number.into()));
        self.series.push(5 * numbers.len(), write);
        self.last = numbers;
        slot
    }

    /// Resolves the labels shared with the previous series without hashing them; series of one target arrive together
    /// and share most labels. Every other label gets a placeholder in `numbers`, and is added to `others` with the
    /// placeholder's position and its hash.
    fn compare_with_last<'a>(
        &self,
        canonical: &'a [u8],
        numbers: &mut PerLabel<u32>,
        others: &mut PerLabel<(usize, u64, &'a [u8])>,
    ) {
        let mut last = &self.last[..];
        for label in split(canonical) {
            if let Some(at) = last.iter().take(NEAR).position(|&number| self.label(number) == label) {
                numbers.push(last[at]);
                last = &last[at + 1..];
            } else {
                others.push((numbers.len(), self.hasher.hash_one(label), label));
                numbers.push(u32::MAX);
            }
        }
    }

    /// Returns the label numbers of a series in canonical order.
    pub fn labels_in(&self, slot: u32) -> impl Iterator<Item = u32> {
        let numbers =
            std::iter::successors(varint::take(self.series.get(slot)), |(_, rest)| varint::take(rest));
        numbers.map(|(number, _)| number as u32)
    }

    /// Returns the namespace of a series.
    pub fn namespace(&self, slot: u32) -> &str {
        self.labels_in(slot).next().map_or(namespace::DEFAULT, |first| namespace::of(self.label(first)))
    }

    /// Returns the length of a series' canonical label bytes.
    pub fn label_bytes(&self, slot: u32) -> usize {
        self.labels_in(slot).map(|number| self.label(number).len()).sum()
    }

    fn intern(&mut self, hash: u64, label: &[u8]) -> u32 {
        let Index { labels, by_bytes, hasher, .. } = self;
        if let Some(&number) = by_bytes.find(hash, |&n| labels.get(n) == label) {
            return number;
        }
        let number = labels.len();
        by_bytes.insert_unique(hash, number, |&n| hasher.hash_one(labels.get(n)));
        labels.push(label.len(), |bytes| bytes.extend_from_slice(label));
        self.slots.push(Slots::new());
        let (name, _) = labels::Pairs::new(label).next().expect("BUG: a label without a name");
        if name == METRIC_NAME.as_bytes() {
            self.metric_names.insert(number, |label| self.labels.value(label));
        }

        let name = self.intern_name(name);
        let of_name = &mut self.names[name as usize].labels;
        let before = of_name.capacity();
        of_name.push(number);
        self.list_bytes += (of_name.capacity() - before) * size_of::<u32>();
        number
    }

    fn intern_name(&mut self, name: &[u8]) -> u32 {
        if let Some(number) = self.find_name(name) {
            return number;
        }
        let Index { names, by_name, hasher, .. } = self;
        let number = names.len() as u32;
        by_name.insert_unique(hasher.hash_one(name), number, |&n| {
            hasher.hash_one(names[n as usize].name.as_bytes())
        });
        let name = str::from_utf8(name).expect("BUG: label bytes are not UTF-8");
        names.push(Name { name: name.into(), labels: Vec::new() });
        self.list_bytes += name.len();
        number
    }

    fn find_name(&self, name: &[u8]) -> Option<u32> {
        self.by_name
            .find(self.hasher.hash_one(name), |&n| self.names[n as usize].name.as_bytes() == name)
            .copied()
    }

    /// Returns the canonical bytes of a label.
    pub fn label(&self, number: u32) -> &[u8] {
        self.labels.get(number)
    }

    /// Returns the name and the value of a label.
    pub fn pair(&self, number: u32) -> (&str, &str) {
        labels::Iter::new(self.label(number)).next().expect("BUG: a label without a value")
    }

    pub fn value(&self, number: u32) -> &str {
        self.pair(number).1
    }

    /// Returns the value that each of `slots` has for the label `name`, or an empty one.
    pub fn values_in(&self, slots: &[u32], name: &str) -> Vec<&str> {
        let has_name = |number: &u32| {
            labels::take_pair(self.label(*number)).is_some_and(|pair| pair.0 == name.as_bytes())
        };
        let position_in = |slot| self.labels_in(slot).position(|number| has_name(&number));

        // Each label that is looked at is a cache miss. Most series have this one at the same position, and the loads
        // of a loop that does nothing else overlap.
        let usual = slots.first().and_then(|&slot| position_in(slot)).unwrap_or(0);
        let guesses = Vec::from_iter(slots.iter().map(|&slot| self.labels_in(slot).nth(usual)));
        black_box(guesses.iter().flatten().fold(0, |sum, &number| sum ^ self.label(number)[0]));

        let value = |(&slot, guess): (&u32, Option<u32>)| {
            let number = guess.filter(has_name).or_else(|| self.labels_in(slot).find(has_name));
            number.map_or("", |number| self.value(number))
        };
        slots.iter().zip(guesses).map(value).collect()
    }

    /// Returns the process-unique id of this index. Slots and label numbers are stable for the lifetime of the index.
    pub fn number(&self) -> u64 {
        self.number.0
    }

    pub fn name_count(&self) -> usize {
        self.names.len()
    }

    /// Returns the position of a label name for [`Index::name`].
    pub fn name_position(&self, name: &str) -> Option<usize> {
        self.find_name(name.as_bytes()).map(|at| at as usize)
    }

    /// Returns the label name at position `at` in insertion order, and the numbers of its labels.
    pub fn name(&self, at: usize) -> (&str, &[u32]) {
        let name = &self.names[at];
        (&name.name, &name.labels)
    }

    /// Returns the posting list of a label.
    pub fn slots(&self, number: u32) -> &[u32] {
        &self.slots[number as usize]
    }

    /// Returns the number of distinct labels. All label numbers are less than this.
    pub fn label_count(&self) -> usize {
        self.slots.len()
    }

    /// Returns the numbers of the labels with this name, in insertion order.
    pub fn labels_of(&self, name: &str) -> &[u32] {
        self.find_name(name.as_bytes()).map_or(&[], |n| &self.names[n as usize].labels)
    }

    /// Returns the label number of the metric name at a position of [`SortedNames`].
    pub fn metric_name_at(&self, position: usize) -> Option<u32> {
        self.metric_names.get(position)
    }

    /// Returns the next position of a metric name. It may skip the names that sort before `prefix` or begin with it.
    pub fn next_metric_name(&self, position: usize, prefix: Option<&[u8]>) -> usize {
        let skip = |prefix| self.metric_names.skip(position, prefix, |label| self.labels.value(label));
        prefix.map_or(position + 1, skip)
    }

    /// Returns the posting list of an exact name-value pair.
    fn slots_of(&self, name: &str, value: &str) -> &[u32] {
        let mut label = Vec::with_capacity(name.len() + value.len() + 12);
        labels::push(&mut label, name.as_bytes(), value.as_bytes());
        let hash = self.hasher.hash_one(&label[..]);
        match self.by_bytes.find(hash, |&n| self.label(n) == label) {
            Some(&number) => &self.slots[number as usize],
            None => &[],
        }
    }

    /// Returns the approximate memory usage in bytes.
    pub fn bytes(&self) -> usize {
        let lists = self.slots.capacity() * size_of::<Slots>() + self.names.capacity() * size_of::<Name>();
        let tables =
            self.by_bytes.allocation_size() + self.by_name.allocation_size() + self.metric_names.memory();
        self.labels.memory() + self.series.memory() + lists + self.list_bytes + tables
    }
}

impl postings::Index for Index {
    fn all(&self) -> Result<Vec<u32>> {
        Ok((0..self.series.len()).collect())
    }

    fn postings(&self, name: &str, value: &str) -> Result<Cow<'_, [u32]>> {
        Ok(self.slots_of(name, value).into())
    }

    fn having(&self, name: &str) -> Result<Cow<'_, [u32]>> {
        let lists = self.labels_of(name).iter().map(|&n| Cow::from(self.slots(n)));
        Ok(postings::union(lists.collect()).into())
    }

    fn has_namespaces(&self) -> Result<bool> {
        Ok(!self.labels_of(namespace::LABEL).is_empty())
    }

    fn retain_default(&self, series: &mut Vec<u32>) -> Result<()> {
        // The posting lists of other namespaces may be far longer than `series`.
        if self.has_namespaces()? {
            let is_default = |first| namespace::split(self.label(first)).0.is_empty();
            series.retain(|&slot| self.labels_in(slot).next().is_none_or(is_default));
        }
        Ok(())
    }

    fn values_max(&self, name: &str) -> Result<usize> {
        Ok(self.labels_of(name).len())
    }

    fn retain(&self, series: &mut Vec<u32>, matchers: &[&Matcher]) -> Result<bool> {
        // An intersection with a posting list in memory is faster than any look at the labels.
        if matchers.iter().all(|matcher| matcher.regex().is_none()) {
            return Ok(false);
        }
        for matcher in matchers {
            let mut values = self.values_in(series, &matcher.name).into_iter();
            series.retain(|_| values.next().is_some_and(|value| matcher.matches(value)));
        }
        Ok(true)
    }

    fn matching(&self, name: &str, values: &Values<'_>) -> Result<Vec<Cow<'_, [u32]>>> {
        let labels = self.labels_of(name);
        if let Some(words) = values.words().filter(|words| words.len() < labels.len()) {
            let lists = words.iter().map(|value| Cow::from(self.slots_of(name, value)));
            return Ok(lists.filter(|list| !list.is_empty()).collect());
        }
        if name != METRIC_NAME {
            let labels = labels.iter().filter(|&&n| values.contains(self.value(n)));
            return Ok(labels.map(|&n| Cow::from(self.slots(n))).collect());
        }

        let mut lists = Vec::new();
        let mut position = 0;
        while let Some(label) = self.metric_name_at(position) {
            let verdict = values.test(self.value(label));
            if verdict.is_member {
                lists.push(Cow::from(self.slots(label)));
            }
            position = self.next_metric_name(position, verdict.excluded_through.as_deref());
        }
        Ok(lists)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postings::Index as _;
    use model::Labels;

    #[test]
    fn labels_come_back_as_the_bytes_they_were() {
        let mut index = Index::default();
        let long = "x".repeat(300);
        let sets = [
            vec![("__name__", "up"), ("job", "a")],
            vec![("__name__", "up"), ("job", long.as_str())],
            vec![],
        ];
        for pairs in sets {
            let labels = Labels::from_pairs(pairs).unwrap();
            let slot = index.insert(labels.as_bytes());
            let bytes: Vec<u8> = index.labels_in(slot).flat_map(|r| index.label(r).to_vec()).collect();
            assert_eq!(bytes, labels.as_bytes());
        }
        assert_eq!(index.slots_of("__name__", "up"), [0, 1]);
        assert_eq!(index.slots_of("job", &long), [1]);
        assert_eq!(index.slots_of("job", "b"), [0u32; 0]);
        assert_eq!(*index.having("job").unwrap(), [0, 1]);
        assert_eq!(index.having("nope").unwrap().len(), 0);
        assert_eq!(index.all().unwrap(), [0, 1, 2]);
    }
}
