//! A source for partial reads, which leaves out the cold samples that cannot be read.
//!
//! A set has its warnings before it is read. So the first failure fails the attempt, and the sets of the next attempt have
//! the warning and skip what fails.

use model::fragment::{Division, EachPart, Fragment, Part};
use model::time::gaps;
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Samples, Selection, SeriesAdapter,
    SeriesSet, Shard, Source, TimeRange, Warning, WrappedSet,
};
use parking_lot::RwLock;
use std::sync::{Arc, OnceLock};

pub(super) struct Partial {
    pub stored: Arc<dyn Source>,
    pub shards: u32,
    /// The warning about the first failure.
    pub failure: Arc<OnceLock<Warning>>,
}

/// Records the first failure of a cold read, and skips later ones.
struct Skipping {
    shards: u32,
    failure: Arc<OnceLock<Warning>>,
    /// `None` unless `failure` was known at the selection.
    warnings: Option<Vec<Warning>>,
    /// The times that have failed, in one shard or in all.
    skipped: RwLock<Vec<(Option<Shard>, TimeRange)>>,
}

impl Partial {
    fn wrap(&self, set: Box<dyn SeriesSet>) -> Box<dyn SeriesSet> {
        let warnings =
            self.failure.get().map(|failure| [set.warnings(), std::slice::from_ref(failure)].concat());
        let failure = self.failure.clone();
        let skipping = Skipping { shards: self.shards, failure, warnings, skipped: RwLock::default() };
        Box::new(WrappedSet::new(set, skipping))
    }
}

impl Skipping {
    /// Reads the parts of `range` that have not failed so far.
    fn read_rest(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        range: TimeRange,
        into: &mut Samples,
    ) -> Result<(), Error> {
        let own = set.id(index).shard(self.shards);
        let skipped = self.skipped.read().clone();
        let skipped = skipped.into_iter().filter(|(shard, _)| shard.is_none_or(|shard| shard == own));

        let mut parts = Vec::new();
        for rest in gaps(skipped.map(|(_, range)| range)).into_iter().filter(|rest| rest.overlaps(&range)) {
            set.read(index, rest.intersection(range), parts.push_mut(Samples::default()))?;
        }
        into.clear();
        model::merge::merge(&Vec::from_iter(&parts), into);
        Ok(())
    }
}

impl SeriesAdapter for Skipping {
    fn read(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        range: TimeRange,
        into: &mut Samples,
    ) -> Result<(), Error> {
        if self.warnings.is_none() {
            let result = set.read(index, range, into);
            if let Err(error @ Error::Cold { .. }) = &result {
                self.failure.get_or_init(|| Warning::missing(format!("cold samples are left out: {error}")));
            }
            return result;
        }

        loop {
            match self.read_rest(set, index, range, into) {
                Err(Error::Cold { shard, range, .. }) => self.skipped.write().push((shard, range)),
                result => return result,
            }
        }
    }

    fn warnings<'a>(&'a self, set: &'a dyn SeriesSet) -> &'a [Warning] {
        self.warnings.as_deref().unwrap_or(set.warnings())
    }
}

impl Source for Partial {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        Ok(self.wrap(self.stored.select(selection)?))
    }

    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        Ok(self.stored.select_all(selections)?.into_iter().map(|set| self.wrap(set)).collect())
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        self.stored.divide(selection).filter(|_| self.failure.get().is_none())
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

    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        self.stored.exemplars(selectors, range)
    }
}
