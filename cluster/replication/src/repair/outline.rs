//! Narrows the ranges of a pull by sums, which neither replica has to scan for.
//!
//! ```text
//! ranges ─┬─ equal, or empty at the peer: skip
//!         ├─ empty here: copy files, and compare again
//!         ├─ long: split ─► ranges
//!         └─ a window: compare its minutes in the same way ─► the rest needs digests
//! ```

use super::windows::{cover, is_leaf, minutes, split};
use model::{Digest, TimeRange};
use std::collections::VecDeque;

/// Maximum number of ranges in one request, except for the minutes of a window.
const COMPARE_MAX: usize = 64;

/// The ranges of one request for sums.
#[derive(Debug)]
pub(super) struct Question {
    pub ranges: Vec<TimeRange>,
    /// The window whose minutes these are, if they are.
    window: Option<TimeRange>,
}

#[derive(Debug, Default)]
pub(super) struct Outline {
    /// The ranges that have not been compared, newest first.
    ranges: VecDeque<TimeRange>,
    /// The windows whose minutes have not been compared, newest first.
    windows: VecDeque<TimeRange>,
    /// The periods whose files were already asked for.
    fetched: Vec<TimeRange>,
}

/// The result of a comparison of sums.
pub(super) enum Finding {
    /// This replica has no samples in parts of this period, unlike the peer. The same ranges are compared again.
    Missing(TimeRange),
    /// Only digests can tell more about these ranges, of which the newest comes first.
    Open(Vec<TimeRange>),
}

impl Outline {
    /// Adds ranges that are newer than all others, oldest first.
    pub fn add(&mut self, ranges: impl IntoIterator<Item = TimeRange>) {
        for range in ranges {
            self.ranges.push_front(range);
        }
    }

    /// Takes the next ranges to compare.
    pub fn question(&mut self) -> Option<Question> {
        let window = self.windows.pop_front();
        let ranges = match window {
            Some(window) => minutes(window),
            None => self.ranges.drain(..self.ranges.len().min(COMPARE_MAX)).collect(),
        };
        (!ranges.is_empty()).then_some(Question { ranges, window })
    }

    /// Compares the peer's and the local sums. Also returns the number of ranges that were split.
    pub fn compare(
        &mut self,
        question: Question,
        theirs: &[Option<Digest>],
        ours: &[Option<Digest>],
    ) -> (Finding, u32) {
        let empty = Some(Digest::default());
        let mut differing = Vec::new();
        let mut missing = None;
        for ((&range, &theirs), &ours) in question.ranges.iter().zip(theirs).zip(ours) {
            if theirs == empty || theirs.is_some() && theirs == ours {
                continue;
            }
            differing.push((range, theirs.and(ours).is_some()));
            if ours == empty && !self.fetched.iter().any(|period| period.hull(range) == *period) {
                missing = Some(missing.map_or(range, |missing| range.hull(missing)));
            }
        }

        let ranges = Vec::from_iter(differing.iter().map(|(range, _)| *range));
        if let Some(period) = missing {
            self.fetched.push(period);
            match question.window {
                Some(window) => self.windows.push_front(window),
                None => self.add(ranges.into_iter().rev()),
            }
            return (Finding::Missing(period), 0);
        }
        if question.window.is_some() {
            return (Finding::Open(cover(&ranges).rev().collect()), 0);
        }

        let mut open = Vec::new();
        let mut splits = 0;
        for (range, is_known) in differing.into_iter().rev() {
            if is_leaf(range) {
                self.windows.push_front(range);
            } else if is_known {
                self.add(split(range));
                splits += 1;
            } else {
                // One scan of a long block is cheaper than one for each of its windows.
                open.insert(0, range);
            }
        }
        (Finding::Open(open), splits)
    }
}
