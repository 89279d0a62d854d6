//! A source that returns one sample per interval, for pairs of senders with equal labels.

use super::prefetched::metric;
use model::dedup::{thin, widen};
use model::fragment::{Division, EachPart, Fragment, Part};
use model::rollup::{self, Replacement};
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Samples, Selection, SeriesAdapter,
    SeriesSet, Source, TimeRange, WrappedSet,
};
use std::collections::BTreeSet;
use std::sync::Arc;

struct Deduplicated {
    inner: Arc<dyn Source>,
    interval_ms: i64,
    exempt: Option<Arc<BTreeSet<String>>>,
}

/// Keeps one sample per interval. Summaries are already made from deduplicated samples.
struct Thinned {
    interval_ms: i64,
}

/// Returns `source`, deduplicated if there is an interval, except for the `exempt` metrics.
pub(super) fn deduplicate(
    source: Arc<dyn Source>,
    interval_ms: Option<i64>,
    exempt: Option<Arc<BTreeSet<String>>>,
) -> Arc<dyn Source> {
    match interval_ms {
        Some(interval_ms) => Arc::new(Deduplicated { inner: source, interval_ms, exempt }),
        None => source,
    }
}

impl Deduplicated {
    fn is_exempt(&self, selection: &Selection) -> bool {
        // Groups are selected apart from raw series.
        selection.matchers.iter().any(|one| one.name == rollup::RULE && !one.matches_missing())
            || self
                .exempt
                .as_ref()
                .zip(metric(&selection.matchers))
                .is_some_and(|(exempt, name)| exempt.contains(name))
    }
}

impl Source for Deduplicated {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        Ok(self.select_all(std::slice::from_ref(selection))?.pop().expect("BUG: a selection without a set"))
    }

    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        let wider = |selection: &Selection| Selection {
            range: widen(selection.range, self.interval_ms),
            ..selection.clone()
        };
        let sets = self.inner.select_all(&selections.iter().map(wider).collect::<Vec<_>>())?;
        let wrap = |(inner, selection): (_, &Selection)| match self.is_exempt(selection) {
            true => inner,
            false => Box::new(WrappedSet::new(inner, Thinned { interval_ms: self.interval_ms }))
                as Box<dyn SeriesSet>,
        };
        Ok(sets.into_iter().zip(selections).map(wrap).collect())
    }

    /// Does not delegate an exempt metric, because the owners know only the interval.
    fn divide(&self, selection: &Selection) -> Option<Division> {
        let division = self
            .inner
            .divide(&Selection { range: widen(selection.range, self.interval_ms), ..selection.clone() })?;
        Some(Division { is_delegated: division.is_delegated && !self.is_exempt(selection), ..division })
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        self.inner.delegate(fragment, parts, each)
    }

    fn replacements(&self, selector: &[Matcher], range: TimeRange) -> Result<Vec<Replacement>, Error> {
        self.inner.replacements(selector, range)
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

impl SeriesAdapter for Thinned {
    fn read(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        range: TimeRange,
        into: &mut Samples,
    ) -> Result<(), Error> {
        set.read(index, widen(range, self.interval_ms), into)?;
        thin(into, self.interval_ms);
        into.restrict(range);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::downsample::{Resolution, Summary, Tiers};
    use model::value::is_stale;
    use model::{SeriesId, Warning};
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

        fn tiers(&self, _: usize) -> Option<&Tiers> {
            None
        }

        fn read_summaries(
            &self,
            _: usize,
            _: Resolution,
            _: TimeRange,
            _: &mut Vec<Summary>,
        ) -> Result<(), Error> {
            Ok(())
        }

        fn warnings(&self) -> &[Warning] {
            &[]
        }
    }

    fn read(stored: &[(i64, i64)], from: i64, to: i64) -> Vec<(i64, i64)> {
        let set = WrappedSet::new(Box::new(Set(stored.to_vec())), Thinned { interval_ms: 15_000 });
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
            Some(Division {
                shards: 64,
                parts: Vec::new(),
                series_per_shard: 50_000,
                series_min: 0,
                is_delegated: true,
            })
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
    fn aggregation_is_delegated_unless_its_metric_is_exempt() {
        let selection = Selection {
            matchers: vec![Matcher::new("__name__", model::MatchOp::Equal, "own").unwrap()],
            range: TimeRange::ALL,
            series_max: 1,
            shards: None,
            account: Default::default(),
        };
        for (exempt, is_delegated) in [("other", true), ("own", false)] {
            let source =
                deduplicate(Arc::new(Wide), Some(15_000), Some(Arc::new([exempt.to_owned()].into())));
            assert_eq!(source.divide(&selection).unwrap().is_delegated, is_delegated);
        }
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
