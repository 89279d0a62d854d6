//! The metric names of a head in sorted order, so that a search can skip all names with a prefix.
//!
//! Graphite has a name for each series, so a head can have hundreds of thousands.

/// Maximum number of names in a run. An insertion moves the later names of its run.
const RUN_LEN: usize = if cfg!(test) { 8 } else { 1 << 14 };

/// Label numbers in runs of [`RUN_LEN`], each of which is sorted by name.
///
/// Invariant: the position of a name never decreases, so a walk misses no name if others are inserted meanwhile.
#[derive(Default)]
pub struct SortedNames(Vec<u32>);

impl SortedNames {
    pub fn get(&self, position: usize) -> Option<u32> {
        self.0.get(position).copied()
    }

    pub fn insert<'a>(&mut self, label: u32, name_of: impl Fn(u32) -> &'a [u8]) {
        let name = name_of(label);
        let start = self.0.len() / RUN_LEN * RUN_LEN;
        let offset = self.0[start..].partition_point(|&other| name_of(other) < name);
        self.0.insert(start + offset, label);
    }

    /// Returns the first position after `position` whose name may sort after all names with `prefix`.
    pub fn skip<'a>(&self, position: usize, prefix: &[u8], name_of: impl Fn(u32) -> &'a [u8]) -> usize {
        let end = (position + 1).next_multiple_of(RUN_LEN).min(self.0.len());
        let rest = &self.0[position + 1..end];
        let is_skipped = |&label: &u32| {
            let name = name_of(label);
            &name[..name.len().min(prefix.len())] <= prefix
        };

        // Most prefixes have few names, so the search gallops.
        let mut stride = 1;
        while rest.get(stride - 1).is_some_and(is_skipped) {
            stride *= 2;
        }
        let known = stride / 2;
        position + 1 + known + rest[known..rest.len().min(stride - 1)].partition_point(is_skipped)
    }

    pub fn memory(&self) -> usize {
        self.0.capacity() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn walk_visits_each_other_name_and_one_skipped_name_per_run(
            names in prop::collection::vec("[ab.]{0,4}", 0..60),
            inserted_before in 0usize..60,
            prefix in "[ab.]{0,2}",
        ) {
            let name_of = |label: u32| names[label as usize].as_bytes();
            let is_skipped = |label: &u32| name_of(*label).starts_with(prefix.as_bytes());
            let mut sorted = SortedNames::default();
            let mut labels = 0..names.len() as u32;
            let early = Vec::from_iter(labels.by_ref().take(inserted_before));
            early.iter().for_each(|&label| sorted.insert(label, name_of));

            let mut visited = BTreeSet::new();
            let mut position = 0;
            while let Some(label) = sorted.get(position) {
                visited.insert(label);
                labels.next().into_iter().for_each(|late| sorted.insert(late, name_of));
                position = match is_skipped(&label) {
                    true => sorted.skip(position, prefix.as_bytes(), name_of),
                    false => position + 1,
                };
            }

            prop_assert!(early.iter().all(|label| is_skipped(label) || visited.contains(label)));
            if early.len() == names.len() {
                prop_assert!(visited.into_iter().filter(is_skipped).count() <= names.len().div_ceil(RUN_LEN));
            }
        }
    }
}
