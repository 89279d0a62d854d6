//! Takes samples out of a head in steps, between which appends continue.
//!
//! A flush freezes all slots, writes the frozen series to blocks, and then lets the same slots forget them. No deletion
//! or rebuild may run meanwhile.

use super::series::{Frozen, Garbage};
use super::{Head, Snapshot, Translation};
use crate::block::SeriesLabels;
use model::labels::{METRIC_NAME, Pairs};
use model::{SeriesId, TimeRange};
use std::collections::VecDeque;
use std::ops::Range;

#[derive(Default)]
pub struct Flushing {
    pub series: FrozenSeries,
    pub forgetting: Forgetting,
}

impl Flushing {
    /// Reserves room for `count` series, so that no step has to move those of the earlier ones.
    pub fn with_capacity(count: usize) -> Flushing {
        let series = FrozenSeries { snapshots: Vec::with_capacity(count), ..FrozenSeries::default() };
        Flushing { series, ..Flushing::default() }
    }
}

/// The samples of a flush, and a copy of their distinct labels.
#[derive(Default)]
pub struct FrozenSeries {
    pub snapshots: Vec<Snapshot>,
    /// For each snapshot, the id of its series and its part of `numbers`.
    series: Vec<(SeriesId, Range<usize>)>,
    /// Positions in `labels`.
    numbers: Vec<u32>,
    /// The canonical bytes of the labels, one after the other.
    labels: Vec<u8>,
    label_count: u32,
    translation: Translation,
}

/// Frozen series in the [order](crate::block::order) of a block.
pub struct Sorted<'a> {
    frozen: &'a FrozenSeries,
    table: Vec<(&'a str, &'a str)>,
    /// Replaces [`FrozenSeries::numbers`] by positions in the sorted `table`.
    numbers: Vec<u32>,
    order: Vec<usize>,
}

impl FrozenSeries {
    /// Returns the memory usage in bytes, including that of [`FrozenSeries::sorted`].
    pub fn memory(&self) -> usize {
        let lists = size_of_val(&self.series[..]) + size_of_val(&self.numbers[..]);
        let table = self.label_count as usize * size_of::<(&str, &str)>();
        size_of_val(&self.snapshots[..]) + self.labels.len() + 2 * (lists + table)
    }

    /// Sorts the labels by their text, and then the series by the numbers of their labels.
    pub fn sorted(&self) -> Sorted<'_> {
        let text = |bytes| str::from_utf8(bytes).expect("BUG: a label is not UTF-8");
        let mut labels =
            Vec::from_iter(Pairs::new(&self.labels).map(|(name, value)| (text(name), text(value))).zip(0..));
        labels.sort_unstable();
        let mut ranks = vec![0; labels.len()];
        for (rank, (_, number)) in (0..).zip(&labels) {
            ranks[*number] = rank;
        }
        let table = Vec::from_iter(labels.into_iter().map(|(label, _)| label));
        let numbers = Vec::from_iter(self.numbers.iter().map(|&number| ranks[number as usize]));

        let mut order = Vec::from_iter(0..self.series.len());
        order.sort_by_cached_key(|&index| {
            let own = &numbers[self.series[index].1.clone()];
            (own.iter().copied().find(|&number| table[number as usize].0 == METRIC_NAME), own)
        });
        Sorted { frozen: self, table, numbers, order }
    }
}

impl Sorted<'_> {
    pub fn iter(&self) -> impl Iterator<Item = (SeriesId, SeriesLabels<'_>, &Snapshot)> {
        self.order.iter().map(|&index| {
            let (id, own) = &self.frozen.series[index];
            let labels = SeriesLabels::Numbered { table: &self.table, numbers: &self.numbers[own.clone()] };
            (*id, labels, &self.frozen.snapshots[index])
        })
    }
}

/// The progress of removing flushed samples. Drop it outside of the shard's lock.
#[derive(Default)]
pub struct Forgetting {
    frozen: VecDeque<(u32, Frozen)>,
    garbage: Garbage,
    /// [`Head::sample_bytes`] at the first step.
    bytes_before: Option<usize>,
    /// Size of the samples that are left in the slots so far.
    bytes_left: usize,
}

impl Head {
    /// Sets aside the samples earlier than `before` in the next `slots`.
    pub fn freeze(&mut self, slots: Range<u32>, before: i64, into: &mut Flushing) {
        let FrozenSeries { snapshots, series, numbers, labels, label_count, translation } = &mut into.series;
        for slot in slots {
            let Some((frozen, snapshot)) = self.series[slot as usize].freeze(before) else { continue };
            let first = numbers.len();
            for label in self.index.labels_in(slot) {
                numbers.push(translation.get(label as usize, || {
                    labels.extend_from_slice(self.index.label(label));
                    *label_count += 1;
                    *label_count - 1
                }));
            }
            series.push((self.series[slot as usize].id, first..numbers.len()));
            snapshots.push(snapshot);
            into.forgetting.frozen.push_back((slot, frozen));
        }
    }

    /// Removes the frozen samples of the next `slots`. The steps must cover all slots that exist at the first one.
    pub fn forget(&mut self, slots: Range<u32>, progress: &mut Forgetting) {
        progress.bytes_before.get_or_insert(self.sample_bytes);
        let spans = self.next_spans.get_or_insert_default();
        for slot in slots {
            let series = &mut self.series[slot as usize];
            if let Some((_, frozen)) = progress.frozen.pop_front_if(|next| next.0 == slot) {
                series.forget(frozen, &mut self.scratch, &mut progress.garbage);
            }
            progress.bytes_left += series.bytes();
            if let Some((first, last)) = series.bounds() {
                spans.add(TimeRange::new(first, last));
            }
        }
    }

    /// Updates the head's size and spans. Samples that have arrived between the steps may count twice until the next flush.
    pub fn finish_forgetting(&mut self, progress: &Forgetting) {
        self.spans = self.next_spans.take().unwrap_or_default();
        let arrived = progress.bytes_before.map_or(0, |before| self.sample_bytes.saturating_sub(before));
        self.sample_bytes = progress.bytes_left + arrived;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Labels;
    use proptest::prelude::*;

    fn append(head: &mut Head, slot: u32, t: i64) {
        head.append_float(0, slot, t, 0, 1.0);
        head.record_range(TimeRange::new(t, t));
    }

    proptest! {
        #[test]
        fn frozen_series_have_the_order_of_a_block(
            sets in prop::collection::btree_set(prop::collection::btree_map("A|__name__|a|ab|é", "[ab]{1,2}", 0..4), 0..40)
        ) {
            let labels = sets.iter().rev().map(|set| Labels::from_pairs(set.iter().map(|(a, b)| (&**a, &**b))).unwrap());
            let mut expected = Vec::from_iter((0..).map(SeriesId).zip(labels));
            let mut head = Head::default();
            for (id, labels) in &expected {
                let slot = head.create(*id, labels.as_bytes());
                append(&mut head, slot, 1);
            }
            let mut flushing = Flushing::default();
            head.freeze(head.slots(), 2, &mut flushing);
            expected.sort_by(|a, b| crate::block::order(&a.1, &b.1));
            let found = Vec::from_iter(flushing.series.sorted().iter().map(|series| series.0));
            prop_assert_eq!(found, Vec::from_iter(expected.iter().map(|series| series.0)));
        }
    }

    #[test]
    fn spans_cover_the_samples_that_arrive_between_steps() {
        let mut head = Head::default();
        for id in 0..2 {
            let slot = head.create(SeriesId(id), &[]);
            append(&mut head, slot, 1);
        }
        let mut flushing = Flushing::default();
        head.freeze(head.slots(), 2, &mut flushing);
        head.forget(0..1, &mut flushing.forgetting);
        assert_eq!(head.oldest(), Some(1));
        append(&mut head, 0, 500);
        head.forget(1..2, &mut flushing.forgetting);
        head.finish_forgetting(&flushing.forgetting);
        assert_eq!(head.oldest(), Some(500));
    }
}
