//! A source that returns one sample per interval, for pairs of senders with equal labels.
//!
//! The first sample of each aligned interval is kept, so that later samples do not change past results. A stale marker
//! takes effect only when no sender has had a sample for a whole interval.

use model::fragment::Division;
use model::value::is_stale;
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Samples, Selection, SeriesId, SeriesSet,
    Source, TimeRange,
};
use std::sync::Arc;

/// Wraps a [`Source`] or one of its sets.
pub(crate) struct Deduplicated<T> {
    inner: T,
    interval_ms: i64,
}

/// Returns `source`, deduplicated if there is an interval.
pub(crate) fn deduplicate(source: Arc<dyn Source>, interval_ms: Option<i64>) -> Arc<dyn Source> {
    match interval_ms {
        Some(interval_ms) => Arc::new(Deduplicated { inner: source, interval_ms }),
        None => source,
    }
}

impl<T> Deduplicated<T> {
    /// Returns the range of the samples that determine the result in `range`.
    fn widen(&self, range: TimeRange) -> TimeRange {
        let (before, after) = (3 * self.interval_ms, jitter_ms(self.interval_ms));
        TimeRange::new(range.min.0.saturating_sub(before), range.max.0.saturating_add(after))
    }
}

impl Source for Deduplicated<Arc<dyn Source>> {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        Ok(self.select_all(std::slice::from_ref(selection))?.pop().expect("BUG: a selection without a set"))
    }

    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        let widen =
            |selection: &Selection| Selection { range: self.widen(selection.range), ..selection.clone() };
        let sets = self.inner.select_all(&selections.iter().map(widen).collect::<Vec<_>>())?;
        Ok(sets
            .into_iter()
            .map(|inner| Box::new(Deduplicated { inner, interval_ms: self.interval_ms }) as _)
            .collect())
    }

    /// Never delegates, because the owners would aggregate the samples of both senders.
    fn divide(&self, selection: &Selection) -> Option<Division> {
        let division =
            self.inner.divide(&Selection { range: self.widen(selection.range), ..selection.clone() })?;
        Some(Division { is_delegated: false, ..division })
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.inner.series(query)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.inner.label_names(query)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.inner.label_values(name, query)
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        self.inner.metadata(family)
    }

    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        self.inner.exemplars(selectors, range)
    }
}

impl SeriesSet for Deduplicated<Box<dyn SeriesSet>> {
    fn len(&self) -> usize {
        self.inner.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        self.inner.id(index)
    }

    fn labels(&self, index: usize) -> Labels {
        self.inner.labels(index)
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        self.inner.read(index, self.widen(range), into)?;
        thin(into, self.interval_ms);
        into.restrict(range);
        Ok(())
    }

    fn warnings(&self) -> &[String] {
        self.inner.warnings()
    }
}

/// Returns the time by which a scrape may be late.
fn jitter_ms(interval_ms: i64) -> i64 {
    interval_ms / 10
}

/// The position of a sample.
#[derive(Clone, Copy)]
enum Row {
    Float(usize),
    Histogram(usize),
}

/// Removes the duplicates in place.
fn thin(samples: &mut Samples, interval_ms: i64) {
    let (mut read, mut written) = ([0, 0], [0, 0]);
    let mut keep = |samples: &mut Samples, row, time| match row {
        Row::Float(from) => {
            (samples.timestamps[written[0]], samples.values[written[0]]) = (time, samples.values[from]);
            if !samples.starts.is_empty() {
                samples.starts[written[0]] = samples.starts[from];
            }
            written[0] += 1;
        }
        Row::Histogram(from) => {
            samples.histograms.swap(written[1], from);
            samples.histograms[written[1]].0 = time;
            written[1] += 1;
        }
    };
    // The last kept sample, the time of the last sample, and the stale marker that follows it.
    let (mut kept, mut last, mut marker) = (None::<(i64, f64)>, i64::MIN, None::<(Row, i64)>);
    loop {
        let (row, time, value) = match (samples.timestamps.get(read[0]), samples.histograms.get(read[1])) {
            (Some(&time), next) if next.is_none_or(|next| time < next.0) => {
                (Row::Float(read[0]), time, samples.values[read[0]])
            }
            (_, Some((time, _, histogram))) => {
                (Row::Histogram(read[1]), *time, ingest::pairs::level(histogram))
            }
            (_, None) => break,
        };
        read[usize::from(matches!(row, Row::Histogram(_)))] += 1;
        if is_stale(value) {
            marker.get_or_insert((row, time.max(last.saturating_add(interval_ms))));
            continue;
        }
        last = time;
        if let Some((row, end)) =
            marker.take().filter(|(_, end)| time > end.saturating_add(jitter_ms(interval_ms)))
        {
            keep(samples, row, end);
        }
        let is_duplicate = |(kept_time, kept_value): (i64, f64)| {
            // Across a boundary, a lower value that follows closely may be an earlier reading by a clock that is ahead.
            kept_time.div_euclid(interval_ms) == time.div_euclid(interval_ms)
                || value < kept_value && time.abs_diff(kept_time) < interval_ms as u64 / 2
        };
        if !kept.is_some_and(is_duplicate) {
            keep(samples, row, time);
            kept = Some((time, value));
        }
    }
    if let Some((row, end)) = marker {
        keep(samples, row, end);
    }
    samples.timestamps.truncate(written[0]);
    samples.values.truncate(written[0]);
    samples.starts.truncate(written[0]);
    samples.histograms.truncate(written[1]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const STALE: i64 = -1;

    /// One series of (seconds, value) pairs.
    struct Set(Vec<(i64, i64)>);

    impl SeriesSet for Set {
        fn len(&self) -> usize {
            1
        }

        fn id(&self, _: usize) -> SeriesId {
            SeriesId(0)
        }

        fn labels(&self, _: usize) -> Labels {
            Labels::default()
        }

        fn read(&self, _: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
            let value = |value| if value == STALE { model::value::stale() } else { value as f64 };
            (into.timestamps, into.values) = self.0.iter().map(|(s, v)| (s * 1000, value(*v))).unzip();
            into.starts = into.values.iter().map(|value| *value as i64).collect();
            into.restrict(range);
            Ok(())
        }
    }

    fn read(stored: &[(i64, i64)], from: i64, to: i64) -> Vec<(i64, i64)> {
        let set =
            Deduplicated { inner: Box::new(Set(stored.to_vec())) as Box<dyn SeriesSet>, interval_ms: 15_000 };
        let mut samples = Samples::default();
        set.read(0, TimeRange::new(from * 1000, to * 1000), &mut samples).unwrap();
        assert!(samples.values.iter().map(|value| *value as i64).eq(samples.starts));
        let value = |value: f64| if is_stale(value) { STALE } else { value as i64 };
        samples.timestamps.iter().zip(samples.values).map(|(ms, v)| (ms / 1000, value(v))).collect()
    }

    /// A source that would delegate every aggregation.
    struct Wide;

    impl Source for Wide {
        fn divide(&self, _: &Selection) -> Option<Division> {
            Some(Division { shards: 64, parts: Vec::new(), series_per_shard: 50_000, is_delegated: true })
        }

        fn select(&self, _: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
            unreachable!()
        }

        fn series(&self, _: &LabelQuery) -> Result<Limited<Labels>, Error> {
            unreachable!()
        }

        fn label_names(&self, _: &LabelQuery) -> Result<Limited<String>, Error> {
            unreachable!()
        }

        fn label_values(&self, _: &str, _: &LabelQuery) -> Result<Limited<String>, Error> {
            unreachable!()
        }

        fn metadata(&self, _: Option<&str>) -> Result<Vec<Metadata>, Error> {
            unreachable!()
        }
    }

    #[test]
    fn an_aggregation_is_divided_but_not_delegated() {
        let selection = Selection {
            matchers: Vec::new(),
            range: TimeRange::ALL,
            series_max: 1,
            shards: None,
            account: Default::default(),
        };
        let division = deduplicate(Arc::new(Wide), Some(15_000)).divide(&selection).unwrap();
        assert_eq!((division.series_per_shard, division.is_delegated), (50_000, false));
    }

    #[test]
    fn a_clock_that_is_ahead_causes_no_reset() {
        assert_eq!(read(&[(2, 20), (3, 19), (17, 170), (18, 169)], 0, 99), [(2, 20), (17, 170)]);
        assert_eq!(read(&[(14, 140), (15, 139), (29, 290), (30, 289)], 0, 99), [(14, 140), (29, 290)]);
    }

    #[test]
    fn a_stale_marker_counts_only_when_both_senders_have_stopped() {
        let one_stopped = [(1, 1), (9, 9), (16, STALE), (24, 24), (39, 39)];
        assert_eq!(read(&one_stopped, 0, 99), [(1, 1), (24, 24), (39, 39)]);
        assert_eq!(read(&one_stopped[..3], 0, 23), [(1, 1)]);
        assert_eq!(read(&[(1, 1), (9, 9), (16, STALE), (24, STALE)], 0, 99), [(1, 1), (24, STALE)]);
        assert_eq!(read(&[(1, 1), (16, STALE), (31, 31)], 0, 99), [(1, 1), (16, STALE), (31, 31)]);
    }

    proptest! {
        #[test]
        fn the_result_does_not_depend_on_the_range(
            stored in prop::collection::btree_map(-100..100_i64, any::<bool>(), 0..60),
            from in -100..100_i64,
            length in 0..100_i64,
        ) {
            let sample = |(time, is_marker)| (time, if is_marker { STALE } else { time + 100 });
            let stored: Vec<_> = stored.into_iter().map(sample).collect();
            let mut all = read(&stored, -200, 200);
            prop_assert!(all.is_sorted_by(|a, b| a.0 < b.0));
            // Whether a series has ended once or twice makes no difference.
            let mut part = read(&stored, from, from + length);
            let has_ended = all.iter().rfind(|sample| sample.0 < from).is_none_or(|sample| sample.1 == STALE);
            all.retain(|sample| (from..=from + length).contains(&sample.0));
            for samples in [&mut all, &mut part] {
                if has_ended && samples.first().is_some_and(|sample| sample.1 == STALE) {
                    samples.remove(0);
                }
            }
            prop_assert_eq!(part, all);
        }
    }
}
