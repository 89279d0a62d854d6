//! A source that answers the selectors of many queries from one read.

use crate::resources::{Fetched, Prefetch};
use model::fragment::{Division, EachPart, Fragment, Part};
use model::labels::METRIC_NAME;
use model::{
    Error, LabelQuery, Labels, Limited, MatchOp, Matcher, Metadata, Selection, SeriesSet, Source, WrappedSet,
    namespace,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of series that cost about as much as another read.
const SERIES_PER_READ: usize = 500;
/// Maximum number of series of one metric, and of all metrics.
const METRIC_SERIES_MAX: usize = 5_000;
const SERIES_MAX: usize = 20_000;

pub(super) struct Prefetched {
    pub stored: Arc<dyn Source>,
    pub namespace: String,
    pub prefetch: Arc<Prefetch>,
}

/// Returns the metric that `matchers` select, if it is a single one.
pub(super) fn metric(matchers: &[Matcher]) -> Option<&str> {
    matchers.iter().find(|one| one.name == METRIC_NAME && one.op == MatchOp::Equal).map(|one| &*one.value)
}

impl Prefetched {
    fn selection(&self, name: Matcher, others: &[Matcher]) -> Selection {
        Selection {
            matchers: namespace::confine(&self.namespace, &[&[name], others].concat()),
            range: self.prefetch.range,
            series_max: 2 * SERIES_MAX,
            shards: None,
            account: self.prefetch.account.clone(),
        }
    }

    /// Reads each metric with the matchers that all of its selectors have, unless that selects too many series.
    fn fetch(&self, selectors: &[Vec<Matcher>]) -> Option<Vec<Fetched>> {
        let mut common = BTreeMap::<&str, (Vec<Matcher>, usize)>::new();
        for (name, selector) in selectors.iter().filter_map(|one| Some((metric(one)?, one))) {
            let (matchers, uses) = common.entry(name).or_insert_with(|| (selector.clone(), 0));
            matchers.retain(|one| one.name != METRIC_NAME && selector.contains(one));
            *uses += 1;
        }
        let mut reads = Vec::<(Vec<Matcher>, BTreeSet<String>)>::new();
        let mut room = SERIES_MAX;
        for (name, (matchers, uses)) in common {
            let division =
                self.stored.divide(&self.selection(Matcher::equal(METRIC_NAME, name), &matchers))?;
            let series = division.series_per_shard.saturating_mul(division.shards as usize);
            if series <= room.min(METRIC_SERIES_MAX).min(uses * SERIES_PER_READ) && !name.contains('\\') {
                room -= series;
                match reads.iter_mut().find(|(known, _)| *known == matchers) {
                    Some((_, metrics)) => _ = metrics.insert(name.to_owned()),
                    None => reads.push((matchers, [name.to_owned()].into())),
                }
            }
        }
        let selection = |(matchers, metrics): &(Vec<Matcher>, BTreeSet<String>)| {
            let names = Vec::from_iter(metrics.iter().map(|name| format!(r"\Q{name}\E"))).join("|");
            Some(self.selection(Matcher::new(METRIC_NAME, MatchOp::Matches, names).ok()?, matchers))
        };
        let selections =
            reads.iter().map(selection).collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())?;
        let index = |((matchers, metrics), set): ((_, BTreeSet<String>), Box<dyn SeriesSet>)| {
            let mut series = BTreeMap::from_iter(metrics.into_iter().map(|name| (name, Vec::new())));
            let mut bytes = 0;
            for index in 0..set.len() {
                let labels = set.labels(index);
                bytes += 32 + labels.memory() as u64;
                series.get_mut(labels.metric_name()?)?.push((index, labels));
            }
            self.prefetch.account.keep(bytes).ok().map(|()| Fetched { matchers, series, set: set.into() })
        };
        reads.into_iter().zip(self.stored.select_all(&selections).ok()?).map(index).collect()
    }

    /// Returns the series of `selection` if the shared read has them. If that fails, each query reads for itself.
    fn find(&self, Selection { matchers, range, shards, .. }: &Selection) -> Option<WrappedSet> {
        let is_within = shards.is_none() && self.prefetch.range.hull(*range) == self.prefetch.range;
        let name = metric(matchers).filter(|_| is_within)?;
        let selectors = std::mem::take(&mut *self.prefetch.selectors.lock());
        if selectors.len() > 1 {
            let _ = self.prefetch.fetched.set(self.fetch(&selectors)?);
        }
        let fetched = self.prefetch.fetched.get()?.iter().find(|one| {
            one.series.contains_key(name) && one.matchers.iter().all(|matcher| matchers.contains(matcher))
        })?;
        let matches =
            |labels: &Labels| matchers.iter().all(|one| one.matches(labels.get(&one.name).unwrap_or("")));
        let matching = fetched.series[name].iter().filter(|(_, labels)| matches(labels));
        Some(WrappedSet::subset(fetched.set.clone(), matching.map(|(index, _)| *index).collect()))
    }
}

impl Source for Prefetched {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        match self.find(selection).filter(|set| set.len() <= selection.series_max) {
            Some(set) => Ok(Box::new(set)),
            None => self.stored.select(selection),
        }
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        match self.find(selection).filter(|set| set.len() <= selection.series_max) {
            Some(_) => None,
            None => self.stored.divide(selection),
        }
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        self.stored.delegate(fragment, parts, each)
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.stored.series(query)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.stored.label_names(query)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.stored.label_values(name, query)
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        self.stored.metadata(family)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::scan::tests::Set;
    use model::{TimeRange, Warning};

    /// A source whose series `a` and `b` come with a warning.
    struct Incomplete;

    impl Source for Incomplete {
        fn divide(&self, _: &Selection) -> Option<Division> {
            Some(Division {
                shards: 1,
                parts: Vec::new(),
                series_per_shard: 1,
                series_min: 0,
                is_delegated: false,
            })
        }

        fn select(&self, _: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
            Ok(Box::new(Set("ab", vec![Warning::missing("a gap")])))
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
    fn every_selector_of_a_shared_read_gets_its_warnings() {
        let selector = |name| vec![Matcher::equal(METRIC_NAME, name)];
        let prefetch = Prefetch::new(vec![selector("a"), selector("b")], TimeRange::ALL, Default::default());
        let source = Prefetched {
            stored: Arc::new(Incomplete),
            namespace: namespace::DEFAULT.to_owned(),
            prefetch: Arc::new(prefetch),
        };

        for name in ["a", "b"] {
            let selection = Selection {
                matchers: selector(name),
                range: TimeRange::ALL,
                series_max: 10,
                shards: None,
                account: Default::default(),
            };
            let set = source.select(&selection).unwrap();
            assert_eq!(set.len(), 1);
            assert_eq!(set.labels(0).metric_name(), Some(name));
            assert_eq!(set.warnings(), [Warning::missing("a gap")]);
        }
    }
}
