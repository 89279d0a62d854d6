//! Divides the samples of one series into slices of time, so that it can be processed in bounded memory.

use model::TimeRange;

/// Decoded size of a float sample in bytes.
pub const FLOAT_BYTES: usize = 16;
/// Decoded bytes per mark. It is prime, so that the marks do not fall on the same row of every chunk.
const MARK_BYTES: usize = 16_381;
/// Number of marks per slice, which makes a slice about 2 MiB.
const MARKS: usize = 128;

/// The distribution of a series' decoded size over time, collected from all of its sources in any order.
#[derive(Default)]
pub struct Slices {
    /// One timestamp for every [`MARK_BYTES`].
    marks: Vec<i64>,
    /// Bytes added since the last mark.
    rest: usize,
}

impl Slices {
    /// Memory needed to read, merge and encode one slice.
    pub const WORKING_BYTES: usize = 3 * MARKS * MARK_BYTES;

    /// Records samples that start at timestamp `t` and take `bytes` when decoded.
    pub fn add(&mut self, t: i64, bytes: usize) {
        self.rest += bytes;
        self.marks.extend(std::iter::repeat_n(t, self.rest / MARK_BYTES));
        self.rest %= MARK_BYTES;
    }

    /// Returns the decoded size of all recorded samples.
    pub fn bytes(&self) -> usize {
        self.marks.len() * MARK_BYTES + self.rest
    }

    /// Splits `range` into consecutive slices. Most series are a single slice.
    pub fn split(mut self, range: TimeRange) -> impl Iterator<Item = TimeRange> {
        self.marks.retain(|&t| range.min.0 < t && t <= range.max.0);
        self.marks.sort_unstable();
        let mut starts: Vec<i64> = self.marks.into_iter().step_by(MARKS).skip(1).collect();
        starts.dedup();
        let mut min = range.min.0;
        let ends = starts.into_iter().map(|start| start - 1).chain([range.max.0]);
        ends.map(move |max| TimeRange::new(std::mem::replace(&mut min, max.saturating_add(1)), max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn slices_cover_the_range_once_and_have_a_bounded_size(
            chunks in prop::collection::vec((-100_000i64..100_000, 0usize..100_000), 0..500),
            min in prop_oneof![Just(i64::MIN), -100_000i64..0], max in prop_oneof![Just(i64::MAX), 0i64..100_000]
        ) {
            let mut slices = Slices::default();
            chunks.iter().for_each(|&(t, bytes)| slices.add(t, bytes));
            prop_assert_eq!(slices.bytes(), chunks.iter().map(|chunk| chunk.1).sum::<usize>());
            let slices: Vec<_> = slices.split(TimeRange::new(min, max)).collect();
            prop_assert_eq!((slices[0].min.0, slices[slices.len() - 1].max.0), (min, max));
            prop_assert!(slices.array_windows().all(|[a, b]| a.min <= a.max && a.max.0 + 1 == b.min.0));
            for slice in slices {
                let bytes: usize = chunks.iter().filter(|chunk| slice.contains(chunk.0)).map(|chunk| chunk.1).sum();
                prop_assert!(bytes < 2 * MARKS * MARK_BYTES, "{bytes} bytes in {slice:?}");
            }
        }
    }
}
