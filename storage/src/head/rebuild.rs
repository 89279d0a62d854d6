//! Rebuilds a head without its *unused* series, which are idle and have no samples.
//!
//! The new index is built in steps, between which appends continue. The series get their new slots at once, but stay
//! where they are, and move in further steps.

use super::{Head, Translation, weight};
use std::mem::{replace, swap, take};
use std::ops::Range;

#[derive(Default)]
pub struct Rebuild {
    new: Head,
    translation: Translation,
    /// For each slot of `new`, its slot in the old head.
    kept: Vec<u32>,
    /// The slots that were unused at their step.
    skipped: Vec<u32>,
}

impl Rebuild {
    /// Indexes the next `slots`.
    pub fn step(&mut self, old: &Head, slots: Range<u32>) {
        slots.for_each(|slot| self.add(old, slot));
    }

    fn add(&mut self, old: &Head, slot: u32) {
        if old.is_unused(slot) {
            return self.skipped.push(slot);
        }
        let labels = old.index.labels_in(slot).map(|label| (label as usize, old.index.label(label)));
        let new = self.new.create_translated(old.series[slot as usize].id, &mut self.translation, labels);
        self.new.set_active(new, old.activity.until(slot));
        self.kept.push(slot);
    }

    /// Replaces `head`, whose series must then be [compacted](super::SeriesList::compact). Returns the number of dropped
    /// series, and the old index to free outside of the shard's lock.
    pub fn finish(mut self, head: &mut Head) -> (usize, Head) {
        let skipped = take(&mut self.skipped);
        self.step(head, (self.kept.len() + skipped.len()) as u32..head.slots().end);
        for slot in skipped {
            self.add(head, slot);
        }

        for (new, &old) in (0..).zip(&self.kept) {
            self.new.set_active(new, head.activity.until(old));
        }
        swap(&mut self.new.series, &mut head.series);
        self.new.series.renumber(self.kept);
        let new = Head {
            newest: head.newest,
            sample_bytes: head.sample_bytes,
            spans: take(&mut head.spans),
            minutes: take(&mut head.minutes),
            ..self.new
        };
        (self.skipped.len(), replace(head, new))
    }
}

impl Head {
    pub fn is_unused(&self, slot: u32) -> bool {
        !self.is_active(slot) && self.series[slot as usize].is_empty()
    }

    /// Returns the part of the series' memory that the unused ones among `slots` take.
    pub fn unused_share(&self, slots: Range<u32>) -> f64 {
        let unused = slots.filter(|&slot| self.is_unused(slot));
        let unused: usize = unused.map(|slot| weight(self.index.label_bytes(slot))).sum();
        unused as f64 / self.activity.total_weight.max(1) as f64
    }

    /// Drops the unused series in one step, and returns their number.
    pub fn drop_idle(&mut self) -> usize {
        if !self.slots().any(|slot| self.is_unused(slot)) {
            return 0;
        }
        let (dropped, _) = Rebuild::default().finish(self);
        self.series.compact(u32::MAX);
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Labels, SeriesId};

    #[test]
    fn rebuild_keeps_what_arrives_between_its_steps() {
        let labels = |id: u128| Labels::from_pairs([("a", "b"), ("id", &id.to_string())]).unwrap();
        let mut head = Head::default();
        (0..3).for_each(|id| _ = head.create(SeriesId(id), labels(id).as_bytes()));
        head.set_active(2, 5);
        let mut rebuild = Rebuild::default();
        rebuild.step(&head, 0..3);

        head.create(SeriesId(3), labels(3).as_bytes());
        (1..4).for_each(|slot| _ = head.append_float(0, slot, slot.into(), 0, 1.0));
        head.set_active(2, 0);
        assert_eq!(rebuild.finish(&mut head).0, 1);
        assert_eq!((head.find(SeriesId(0)), head.active_count()), (None, 0));
        for id in 1..4 {
            let slot = head.find(SeriesId(id)).unwrap();
            assert_eq!(head.labels(slot), labels(id));
            assert_eq!(head.series[slot as usize].bounds(), Some((id as i64, id as i64)));
        }
    }
}
