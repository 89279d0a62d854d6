//! A source that has only one namespace, as its clients see it: without the namespace's label and expired samples.

use crate::namespace::Namespace;
use crate::namespace::description::Description;
use crate::namespace::reads::ReadKey;
use model::downsample::{Downsampled, Resolution, Summary, Tiers};
use model::fragment::{Division, EachPart, Fragment, Part};
use model::namespace::{self, DEFAULT, LABEL};
use model::rollup::{self, Replacement, Rollup};
use model::time::without;
use model::{
    Account, Deletion, Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Samples, Selection,
    SeriesAdapter, SeriesSet, Source, TimeRange, Timestamp, WrappedSet,
};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The samples of a namespace that its retention hides, and that storage may still have.
#[derive(Clone, Debug, Default)]
pub(super) struct Expired {
    /// The oldest time that is kept of any series.
    pub oldest: Option<i64>,
    /// The [expiries](Deletion::expiry) of series with a shorter retention. Their selectors are in the client's terms.
    pub rules: Arc<[Deletion]>,
    /// The summaries that replace expired samples.
    pub tiers: Tiers,
    /// The time that is still kept as samples. Only rollups need it.
    pub sampled: Option<TimeRange>,
}

impl Expired {
    /// Returns the samples that reads must hide now. While the clock is in doubt, there are none. Storage hides those of a
    /// namespace that `is_alone`.
    pub fn of(namespace: &Namespace, is_alone: bool, now: Option<i64>) -> Expired {
        let lifetimes = namespace.lifetimes(now);
        let oldest = lifetimes.cut_off.filter(|_| !is_alone && !lifetimes.is_downsampled());
        Expired {
            oldest,
            sampled: lifetimes.samples(),
            rules: lifetimes.rules.into(),
            tiers: lifetimes.tiers,
        }
    }

    fn clip(&self, range: TimeRange) -> TimeRange {
        TimeRange { min: range.min.max(Timestamp(self.oldest.unwrap_or(i64::MIN))), ..range }
    }

    /// Clips `range` to the retention of one series.
    fn clip_for(&self, labels: &Labels, range: TimeRange) -> TimeRange {
        let rules = self.rules.iter().filter(|rule| rule.concerns(labels));
        rules.fold(self.clip(range), after)
    }

    /// Clips `range` to the time in which no series has expired samples.
    pub fn clip_for_all(&self, range: TimeRange) -> TimeRange {
        self.rules.iter().fold(self.clip(range), after)
    }
}

fn after(range: TimeRange, expiry: &Deletion) -> TimeRange {
    TimeRange { min: range.min.max(Timestamp(expiry.range.max.0.saturating_add(1))), ..range }
}

pub(super) struct Confined {
    namespace: String,
    expired: Expired,
    source: Arc<dyn Source>,
    /// The metrics and labels that were selected so far.
    pub reads: Mutex<BTreeSet<ReadKey>>,
    /// The namespace's rollups. They are updated if a horizon moves during a query.
    pub rolled_up: Mutex<Arc<[Rollup]>>,
    account: Account,
}

impl Confined {
    pub fn new(part: &super::Part, source: Arc<dyn Source>, account: Account) -> Confined {
        let namespace = part.namespace.name.to_string();
        let expired = part.expired.clone();
        let source = Arc::new(Downsampled { stored: source, tiers: expired.tiers.clone() });
        Confined {
            namespace,
            expired,
            source,
            reads: Mutex::default(),
            rolled_up: Mutex::new(part.rolled_up.clone()),
            account,
        }
    }

    /// Returns a selector that matches groups only if it names their rule, and then only whole ones.
    fn hide_groups(&self, selector: &[Matcher]) -> Vec<Matcher> {
        match rollup::is_named_in(selector) {
            true => self.whole_groups(selector),
            false => [selector, &[rollup::raw()]].concat(),
        }
    }

    fn whole_groups(&self, selector: &[Matcher]) -> Vec<Matcher> {
        rollup::spare_split_groups(selector, self.rolled_up.lock().iter().map(|one| &*one.rule))
    }

    /// Looks up names or values. The kept labels of groups count, so that dashboards find their old series.
    fn strings(
        &self,
        query: &LabelQuery,
        hidden: &[&str],
        find: impl Fn(&LabelQuery) -> Result<Limited<String>, Error>,
    ) -> Result<Limited<String>, Error> {
        let query = self.lookup_with_rollups(query, |selector| {
            let others = (!rollup::is_named_in(selector)).then(Description::others);
            self.whole_groups(selector).into_iter().chain(others).collect()
        });
        if self.rolled_up.lock().is_empty() {
            return find(&query);
        }
        let limit = query.limit.unwrap_or(usize::MAX);
        let mut found = find(&LabelQuery {
            limit: query.limit.map(|limit| limit.saturating_add(hidden.len())),
            ..query
        })?;
        found.items.retain(|item| !hidden.contains(&item.as_str()));
        found.truncated |= found.items.len() > limit;
        found.items.truncate(limit);
        Ok(found)
    }

    fn selection(&self, selection: &Selection) -> Selection {
        let Selection { matchers, range, .. } = selection;
        self.reads.lock().extend(ReadKey::of(matchers));
        let matchers = self.hide_groups(&namespace::confine(&self.namespace, matchers));
        Selection { matchers, range: self.expired.clip(*range), ..selection.clone() }
    }

    fn selectors(&self, selectors: &[Vec<Matcher>]) -> Vec<Vec<Matcher>> {
        selectors.iter().map(|selector| namespace::confine(&self.namespace, selector)).collect()
    }

    fn lookup(&self, query: &LabelQuery) -> LabelQuery {
        let LabelQuery { selectors, range, limit, shards, account } = query;
        let selectors = match selectors.is_empty() && self.namespace != DEFAULT {
            true => self.selectors(&[Vec::new()]),
            false => self.selectors(selectors),
        };
        let range = self.expired.clip(*range);
        LabelQuery { selectors, range, limit: *limit, shards: shards.clone(), account: account.clone() }
    }

    /// Like [`Confined::lookup`]. If the namespace has rollups, there is at least one selector, and each is rewritten.
    fn lookup_with_rollups(
        &self,
        query: &LabelQuery,
        rewrite: impl Fn(&[Matcher]) -> Vec<Matcher>,
    ) -> LabelQuery {
        let mut query = self.lookup(query);
        if !self.rolled_up.lock().is_empty() {
            query.selectors.resize(query.selectors.len().max(1), Vec::new());
            query.selectors.iter_mut().for_each(|selector| *selector = rewrite(selector));
        }
        query
    }

    fn set(&self, set: Box<dyn SeriesSet>) -> Box<dyn SeriesSet> {
        if self.namespace == DEFAULT && self.expired.clip_for_all(TimeRange::ALL) == TimeRange::ALL {
            return set;
        }
        Box::new(WrappedSet::new(set, Visible { expired: self.expired.clone() }))
    }
}

impl Source for Confined {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        Ok(self.set(self.source.select(&self.selection(selection))?))
    }

    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        let selections: Vec<_> = selections.iter().map(|selection| self.selection(selection)).collect();
        Ok(self.source.select_all(&selections)?.into_iter().map(|set| self.set(set)).collect())
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        self.source.divide(&self.selection(selection))
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        self.source.delegate(fragment, parts, each)
    }

    fn replacements(&self, selector: &[Matcher], range: TimeRange) -> Result<Vec<Replacement>, Error> {
        let rolled_up = self.rolled_up.lock().clone();
        let mut found = Vec::new();
        for rollup in rolled_up.iter().filter(|one| one.overlaps(&range) && one.rule.may_concern(selector)) {
            let rule = &rollup.rule;
            let (splitting, mut whole): (Vec<_>, Vec<_>) =
                selector.iter().cloned().partition(|one| rule.is_split_by(one));
            whole.push(rule.groups());
            let unreadable = self
                .expired
                .sampled
                .map(|sampled| rollup.unreadable(sampled.intersection(range)))
                .unwrap_or_default();
            let labels_in = |range| {
                let selectors = vec![whole.clone()];
                // A row has the timestamp of the end of its interval.
                let range = rule.interval.align(range);
                let query =
                    LabelQuery { selectors, range, limit: None, shards: None, account: self.account.clone() };
                self.source.label_names(&self.lookup(&query))
            };
            let Limited { items: mut dropped, warnings, .. } = labels_in(range)?;
            if !dropped.is_empty() || !warnings.is_empty() || !unreadable.is_empty() {
                dropped.retain(|label| rule.drops(label));
                // A rule also passes the time of other rules, where they have left it nothing of these series.
                let mut rollup = rollup.clone();
                let others =
                    rolled_up.iter().filter(|one| one.rule.id != rule.id && one.rule.may_concern(selector));
                for times in others.flat_map(|one| &one.times).filter(|times| times.overlaps(&range)) {
                    if rollup.summarized_until.is_none() && rollup.overlaps(times) {
                        let Limited { items, warnings, .. } = labels_in(*times)?;
                        if items.is_empty() && warnings.is_empty() {
                            rollup.times = without(rollup.times, [*times]);
                        }
                    }
                }
                found.push(Replacement {
                    dropped,
                    is_split: !splitting.is_empty(),
                    unreadable,
                    ..Replacement::new(rollup)
                });
            }
        }
        Ok(found)
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        let stored = self.lookup_with_rollups(query, |selector| self.hide_groups(selector));
        let found = self.source.series(&stored)?;
        let is_kept = |labels: &Labels| self.expired.clip_for(labels, query.range).min <= query.range.max;
        Ok(Limited {
            items: found.items.into_iter().map(namespace::strip).filter(is_kept).collect(),
            ..found
        })
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        let limit = query.limit.map(|limit| limit.saturating_add(usize::from(self.namespace != DEFAULT)));
        let query = LabelQuery { limit, ..query.clone() };
        let mut found =
            self.strings(&query, &[rollup::RULE, rollup::FIELD], |query| self.source.label_names(query))?;
        found.items.retain(|name| name != LABEL);
        Ok(found)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        if name == LABEL {
            Ok(Limited::default())
        } else {
            self.strings(query, &[rollup::PLACEHOLDER], |query| self.source.label_values(name, query))
        }
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let qualified = family.map(|family| namespace::qualify(&self.namespace, family));
        let own = |one: Metadata| {
            let (namespace, family) = namespace::unqualify(&one.family);
            let family = (namespace == self.namespace).then(|| family.to_owned())?;
            Some(Metadata { family, ..one })
        };
        Ok(self.source.metadata(qualified.as_deref())?.into_iter().filter_map(own).collect())
    }

    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        let mut found = self.source.exemplars(&self.selectors(selectors), self.expired.clip(range))?;
        for exemplars in found.items.chunk_by_mut(|a, b| a.series == b.series) {
            let series = namespace::strip(exemplars[0].series.clone());
            exemplars.iter_mut().for_each(|one| one.series = series.clone());
        }
        found.items.retain(|one| self.expired.clip_for(&one.series, range).contains(one.timestamp));
        Ok(found)
    }
}

/// Hides the namespace's label and the expired samples of each series.
struct Visible {
    expired: Expired,
}

impl Visible {
    fn clip(&self, set: &dyn SeriesSet, index: usize, range: TimeRange) -> TimeRange {
        // Most reads are of recent samples, which need no look at the labels.
        match self.expired.clip_for_all(range) == self.expired.clip(range) {
            true => self.expired.clip(range),
            false => self.expired.clip_for(&self.labels(set, index), range),
        }
    }
}

impl SeriesAdapter for Visible {
    fn labels(&self, set: &dyn SeriesSet, index: usize) -> Labels {
        namespace::strip(set.labels(index))
    }

    fn read(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        range: TimeRange,
        into: &mut Samples,
    ) -> Result<(), Error> {
        let range = self.clip(set, index, range);
        if range.min > range.max {
            into.clear();
            return Ok(());
        }
        set.read(index, range, into)
    }

    fn read_summaries(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        let mut kept = self.clip(set, index, range);
        if kept.min > range.min {
            // Skip the interval whose first samples have expired.
            kept.min.0 = resolution.align(TimeRange::new(kept.min.0 - 1, kept.min.0 - 1)).max.0 + 1;
        }
        if kept.min > kept.max { Ok(()) } else { set.read_summaries(index, resolution, kept, into) }
    }
}
