//! Finds the series and labels of a time range that reaches behind the horizon.
//!
//! The index knows only the groups in which a series has summaries. If the groups at the ends of the range add anything to
//! the answer, their rows decide.

use super::{Downsampled, Resolution};
use crate::{Error, LabelQuery, Labels, Limited, Samples, Selection, TimeRange, Warning};
use std::collections::BTreeSet;

/// Maximum number of series whose rows are read for one end of a range. Above it, the whole group counts.
const CHECKED_SERIES_MAX: usize = 100_000;

impl Downsampled {
    /// Returns the union of a lookup in the samples and in the summaries. `items_of` gives the items of one series.
    pub(super) fn lookup<T: Ord>(
        &self,
        query: &LabelQuery,
        lookup: impl Fn(&LabelQuery) -> Result<Limited<T>, Error>,
        items_of: impl Fn(Labels) -> Vec<T>,
    ) -> Result<Limited<T>, Error> {
        let lookup = |range| lookup(&LabelQuery { range, ..query.clone() });
        let mut whole = Vec::from_iter(self.tiers.sampled(query.range));
        if self.tiers.resolutions.is_empty()
            && let [range] = whole[..]
        {
            return lookup(range);
        }
        let mut ends = Vec::new();
        for &(resolution, expired_until) in &self.tiers.resolutions {
            let times = query.range.intersection(TimeRange::new(expired_until + 1, self.tiers.horizon));
            if times.min <= times.max {
                let (inner, outer) = resolution.count_rows(times);
                whole.extend(inner);
                ends.extend(outer);
            }
        }
        let mut items = BTreeSet::new();
        let mut warnings = BTreeSet::new();
        let mut truncated = false;
        for rows in whole.iter().chain(&ends) {
            let mut found = lookup(*rows)?;
            let is_new = found.truncated || found.items.iter().any(|item| !items.contains(item));
            if is_new && ends.contains(rows) {
                match self.series_with(*rows, query) {
                    Ok(series) => {
                        found.items = series.into_iter().flat_map(&items_of).collect();
                        found.truncated = false;
                    }
                    Err(Error::Limit { .. }) => found.warnings.extend(Resolution::of_row(rows.min.0).map(|one| {
                        Warning::Other(format!("the list is approximate: it may have series from up to 480 intervals of {one} outside of the range"))
                    })),
                    Err(error) => return Err(error),
                }
            }
            items.extend(found.items);
            warnings.extend(found.warnings);
            truncated |= found.truncated;
        }
        let limit = query.limit.unwrap_or(usize::MAX);
        Ok(Limited {
            truncated: truncated || items.len() > limit,
            items: items.into_iter().take(limit).collect(),
            warnings: warnings.into_iter().collect(),
        })
    }

    /// Returns the matching series that have a count above 0 among `rows`.
    fn series_with(&self, rows: TimeRange, query: &LabelQuery) -> Result<Vec<Labels>, Error> {
        let mut found = Vec::new();
        let mut counts = Samples::default();
        let all =
            query.selectors.is_empty().then(|| vec![crate::namespace::matcher(crate::namespace::DEFAULT)]);
        for matchers in query.selectors.iter().cloned().chain(all) {
            let set = self.stored.select(&Selection {
                matchers,
                range: rows,
                series_max: CHECKED_SERIES_MAX,
                shards: query.shards.clone(),
                account: query.account.nested(),
            })?;
            for index in 0..set.len() {
                set.read(index, rows, &mut counts)?;
                found.extend(counts.values.iter().any(|count| *count > 0.0).then(|| set.labels(index)));
            }
        }
        Ok(found)
    }
}
