//! Sparse bucket counts.

use super::Span;
use std::ops::AddAssign;
use std::sync::Arc;

/// The type of a bucket count: a float, or an accumulator for a sum or mean of floats.
pub trait Amount: Copy + Default + AddAssign {
    fn is_zero(&self) -> bool;
}

impl Amount for f64 {
    fn is_zero(&self) -> bool {
        *self == 0.0
    }
}

/// The buckets on one side of zero. Samples of a series usually have the same bucket indexes and share one list.
#[derive(Clone, Debug, Default)]
pub struct Buckets<N = f64> {
    /// Bucket indexes in ascending order.
    indexes: Arc<[i32]>,
    /// One count per index.
    counts: Vec<N>,
}

impl<N> Buckets<N> {
    pub fn len(&self) -> usize {
        self.counts.len()
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Returns the same buckets with `f` applied to each count.
    pub fn map<M>(&self, f: impl Fn(&N) -> M) -> Buckets<M> {
        Buckets { indexes: self.indexes.clone(), counts: self.counts.iter().map(f).collect() }
    }

    /// Calls `f` with the index and the mutable count of each bucket.
    pub fn each(&mut self, mut f: impl FnMut(i32, &mut N)) {
        self.indexes.iter().zip(&mut self.counts).for_each(|(index, count)| f(*index, count));
    }

    fn has_same_indexes<M>(&self, other: &Buckets<M>) -> bool {
        Arc::ptr_eq(&self.indexes, &other.indexes) || self.indexes == other.indexes
    }
}

impl Buckets {
    /// Builds buckets from spans and counts. Shares the index list of `like` if it is equal.
    pub fn from_spans(spans: &[Span], counts: Vec<f64>, like: Option<&Buckets>) -> Buckets {
        let mut next = 0i32;
        let indexes = spans.iter().flat_map(move |span| {
            let start = next.saturating_add(span.offset);
            next = start.saturating_add_unsigned(span.length);
            start..next
        });
        let indexes = indexes.take(counts.len());
        match like {
            Some(like) if indexes.clone().eq(like.indexes.iter().copied()) => {
                Buckets { indexes: like.indexes.clone(), counts }
            }
            _ => {
                let indexes: Arc<[i32]> = indexes.collect();
                // Histograms with more counts than their spans cover are already rejected on write.
                let counts = counts.into_iter().take(indexes.len()).collect();
                Buckets { indexes, counts }
            }
        }
    }

    /// Returns the spans and counts of the non-empty buckets.
    pub fn to_spans(&self) -> (Vec<Span>, Vec<f64>) {
        let (mut spans, mut counts): (Vec<Span>, Vec<f64>) = Default::default();
        let mut next = 0;
        for (index, count) in self.iter() {
            match spans.last_mut() {
                Some(last) if index == next => last.length += 1,
                _ => spans.push(Span { offset: index - next, length: 1 }),
            }
            counts.push(count);
            next = index + 1;
        }
        (spans, counts)
    }

    /// Removes the empty buckets.
    pub fn compact(&mut self) {
        if self.counts.contains(&0.0) {
            self.indexes = self.iter().map(|(index, _)| index).collect();
            self.counts.retain(|count| *count != 0.0);
        }
    }

    /// Returns whether the counts are bitwise equal, treating empty and missing buckets alike.
    pub fn has_same_counts(&self, other: &Buckets) -> bool {
        let bits = |(index, count): (i32, f64)| (index, count.to_bits());
        self.iter().map(bits).eq(other.iter().map(bits))
    }

    /// Returns whether any bucket has a lower count than in `before`.
    pub fn decreased_since(&self, before: &Buckets) -> bool {
        if self.has_same_indexes(before) {
            return self.counts.iter().zip(&before.counts).any(|(now, before)| now < before);
        }
        let mut at = 0;
        before.iter().any(|(index, count)| {
            at += self.indexes[at..].partition_point(|i| *i < index);
            let now = if self.indexes.get(at) == Some(&index) { self.counts[at] } else { 0.0 };
            now < count
        })
    }
}

impl<N: Amount> Buckets<N> {
    /// Iterates over the non-empty buckets in ascending index order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (i32, N)> + Clone {
        self.indexes.iter().copied().zip(self.counts.iter().copied()).filter(|(_, count)| !count.is_zero())
    }

    /// Maps each index with `to`, which must preserve order, and merges buckets that get the same index.
    pub fn rearrange(&mut self, to: impl Fn(i32) -> i32) {
        let mut indexes: Vec<i32> = Vec::with_capacity(self.len());
        let mut kept = 0;
        for at in 0..self.counts.len() {
            let (index, count) = (to(self.indexes[at]), self.counts[at]);
            if indexes.last() == Some(&index) {
                self.counts[kept - 1] += count;
            } else {
                indexes.push(index);
                self.counts[kept] = count;
                kept += 1;
            }
        }
        self.counts.truncate(kept);
        self.indexes = indexes.into();
    }

    /// Removes the leading buckets that satisfy `is_wanted` and returns their total count.
    pub fn take_first(&mut self, is_wanted: impl Fn(i32) -> bool) -> N {
        let end = self.indexes.partition_point(|index| is_wanted(*index));
        let mut sum = N::default();
        if end > 0 {
            self.counts.drain(..end).for_each(|count| sum += count);
            self.indexes = self.indexes[end..].into();
        }
        sum
    }

    /// Combines each bucket of `other` into the bucket with the same index, using `add`.
    pub fn combine<M: Amount>(&mut self, other: &Buckets<M>, add: impl Fn(&mut N, M)) {
        if !self.has_same_indexes(other) {
            self.make_room(&other.indexes);
        }
        if self.indexes.len() == other.indexes.len() {
            self.counts.iter_mut().zip(&other.counts).for_each(|(mine, theirs)| add(mine, *theirs));
            return;
        }
        let mut at = 0;
        for (index, count) in other.indexes.iter().zip(&other.counts) {
            while self.indexes[at] < *index {
                at += 1;
            }
            add(&mut self.counts[at], *count);
        }
    }

    /// Inserts an empty bucket for each of `indexes` that is missing.
    fn make_room(&mut self, indexes: &Arc<[i32]>) {
        let mut known = self.indexes.iter();
        if indexes.iter().all(|index| known.find(|own| *own >= index) == Some(index)) {
            return;
        }
        let (mut all, mut counts) = (Vec::with_capacity(self.len() + indexes.len()), Vec::new());
        let mut mine = self.indexes.iter().copied().zip(self.counts.iter().copied()).peekable();
        for &index in indexes.iter() {
            while let Some((own, count)) = mine.next_if(|(own, _)| *own <= index) {
                all.push(own);
                counts.push(count);
            }
            if all.last() != Some(&index) {
                all.push(index);
                counts.push(N::default());
            }
        }
        all.extend(mine.clone().map(|(index, _)| index));
        counts.extend(mine.map(|(_, count)| count));
        // Share `indexes` if it lists all buckets, because the next histogram probably uses the same list.
        self.indexes = if all.len() == indexes.len() { indexes.clone() } else { all.into() };
        self.counts = counts;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    type Map = BTreeMap<i32, f64>;

    fn map() -> impl Strategy<Value = Map> {
        prop::collection::btree_map(-20i32..20, (0u8..5).prop_map(f64::from), 0..12)
    }

    fn buckets(map: &Map) -> Buckets {
        Buckets { indexes: map.keys().copied().collect(), counts: map.values().copied().collect() }
    }

    fn counted(buckets: &Buckets) -> Vec<(i32, f64)> {
        buckets.iter().collect()
    }

    proptest! {
        /// Uses a map from index to count as the reference model.
        #[test]
        fn buckets_add_up_compare_and_move_by_their_index(a in map(), b in map(), by in 0u32..3) {
            let mut sum = buckets(&a);
            sum.combine(&buckets(&b), |mine, theirs| *mine += theirs);
            let mut expected = a.clone();
            b.iter().for_each(|(index, count)| *expected.entry(*index).or_default() += count);
            prop_assert_eq!(counted(&sum), counted(&buckets(&expected)));

            let fell = b.iter().any(|(index, count)| a.get(index).unwrap_or(&0.0) < count);
            prop_assert_eq!(buckets(&a).decreased_since(&buckets(&b)), fell);

            let mut moved = Map::new();
            a.iter().for_each(|(index, count)| *moved.entry(index >> by).or_default() += count);
            let mut coarse = buckets(&a);
            coarse.rearrange(|index| index >> by);
            prop_assert!(coarse.has_same_counts(&buckets(&moved)));

            coarse.compact();
            prop_assert_eq!(coarse.len(), moved.values().filter(|count| **count != 0.0).count());

            let (spans, counts) = coarse.to_spans();
            prop_assert!(Buckets::from_spans(&spans, counts, None).has_same_counts(&coarse));

            let first = coarse.take_first(|index| index < 3);
            prop_assert_eq!(first, moved.range(..3).map(|(_, count)| count).sum::<f64>());
            prop_assert_eq!(counted(&coarse), counted(&buckets(&moved.split_off(&3))));
        }
    }
}
