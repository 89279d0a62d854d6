//! The outermost source of a read, which restricts it to its scope.

use super::ReadPlan;
use super::confined::Confined;
use crate::namespace::Snapshot;
use crate::namespace::reads::ReadKey;
use model::downsample::{Resolution, Summary, Tiers};
use model::fragment::{Division, EachPart, Fragment, Part};
use model::labels::METRIC_NAME;
use model::namespace::FAMILY_SUFFIXES;
use model::rollup::Replacement;
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Samples, Selection, SeriesId, SeriesSet,
    Source, TimeRange, Timestamp, Warning,
};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

/// An open [`ReadPlan`].
pub(crate) struct Restricted {
    pub plan: ReadPlan,
    pub(super) source: Arc<dyn Source>,
    /// The sources of the plan's parts, which `source` consists of.
    pub(super) parts: Vec<Arc<Confined>>,
}

impl Restricted {
    /// Takes the rollups from a later snapshot. Returns whether any has changed.
    pub fn follow_rollups(&self, snapshot: &Snapshot) -> bool {
        let mut has_changed = false;
        for (part, confined) in self.plan.parts.iter().zip(&self.parts) {
            let Some(namespace) = snapshot.get(&part.namespace.name) else { continue };
            let new = &namespace.config.rolled_up;
            let old = std::mem::replace(&mut *confined.rolled_up.lock(), new.clone());
            has_changed |= !old.iter().map(|one| &one.times).eq(new.iter().map(|one| &one.times));
        }
        has_changed
    }

    pub fn note_labels(&self, labels: &[String]) {
        self.parts
            .iter()
            .for_each(|part| part.reads.lock().extend(labels.iter().cloned().map(ReadKey::Label)));
    }

    /// Removes and returns the metrics and labels that were selected so far, for each part.
    pub fn take_reads(&self) -> Vec<BTreeSet<ReadKey>> {
        self.parts.iter().map(|part| std::mem::take(&mut *part.reads.lock())).collect()
    }
}

impl Source for Restricted {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        if self.plan.scope.is_everything() {
            return self.source.select(selection);
        }
        Ok(self.select_all(std::slice::from_ref(selection))?.pop().expect("BUG: a selection without a set"))
    }

    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        if self.plan.scope.is_everything() || selections.is_empty() {
            return self.source.select_all(selections);
        }
        let each = self.plan.scope.filters.len().max(1);
        let selectors: Vec<_> = selections.iter().map(|selection| selection.matchers.clone()).collect();
        let narrow = |(index, matchers): (usize, Vec<Matcher>)| {
            let Selection { range, series_max, shards, account, .. } = &selections[index / each];
            Selection {
                matchers,
                range: *range,
                series_max: *series_max,
                shards: shards.clone(),
                account: account.clone(),
            }
        };
        let narrowed: Vec<_> =
            self.plan.scope.narrow(&selectors)?.into_iter().enumerate().map(narrow).collect();
        let mut sets = self.source.select_all(&narrowed)?.into_iter();
        selections
            .iter()
            .map(|selection| union(sets.by_ref().take(each).collect(), selection.series_max))
            .collect()
    }

    /// Returns the division for the filter with the most series.
    fn divide(&self, selection: &Selection) -> Option<Division> {
        if self.plan.scope.is_everything() {
            return self.source.divide(selection);
        }
        let selectors = self.plan.scope.narrow(std::slice::from_ref(&selection.matchers)).ok()?;
        let divide = |matchers| self.source.divide(&Selection { matchers, ..selection.clone() });
        selectors.into_iter().filter_map(divide).max_by_key(|division| division.series_per_shard)
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        self.source.delegate(&self.plan.enclose(fragment)?, parts, each)
    }

    fn replacements(&self, selector: &[Matcher], range: TimeRange) -> Result<Vec<Replacement>, Error> {
        if self.plan.scope.is_everything() {
            return self.source.replacements(selector, range);
        }
        let mut all = Vec::new();
        for selector in self.plan.scope.narrow(&[selector.to_vec()])? {
            all.extend(self.source.replacements(&selector, range)?);
        }
        Ok(all)
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.source.series(&self.plan.scope.lookup(query)?)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.source.label_names(&self.plan.scope.lookup(query)?)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.source.label_values(name, &self.plan.scope.lookup(query)?)
    }

    /// Returns the metadata of the families that have a series within the scope.
    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let mut found = self.source.metadata(family)?;
        if !self.plan.scope.is_everything() {
            let range = TimeRange { min: Timestamp::MIN, max: Timestamp::MAX };
            let query = LabelQuery {
                selectors: Vec::new(),
                range,
                limit: None,
                shards: None,
                account: self.plan.scope.account.clone(),
            };
            let names = self.label_values(METRIC_NAME, &query)?.items;
            let families: HashSet<&str> = names
                .iter()
                .flat_map(|name| FAMILY_SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(*suffix)))
                .collect();
            found.retain(|metadata| families.contains(metadata.family.as_str()));
        }
        Ok(found)
    }

    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        self.source.exemplars(&self.plan.scope.narrow(selectors)?, range)
    }
}

/// The series of several sets, each once.
struct Union {
    sets: Vec<Box<dyn SeriesSet>>,
    /// The index of each series' set, and its index in that set.
    positions: Vec<(usize, usize)>,
    warnings: Vec<Warning>,
}

/// Combines `sets`. Fails if several sets together have more than `series_max` distinct series.
pub(crate) fn union(
    mut sets: Vec<Box<dyn SeriesSet>>,
    series_max: usize,
) -> Result<Box<dyn SeriesSet>, Error> {
    if sets.len() == 1 {
        return Ok(sets.remove(0));
    }
    let (mut seen, mut positions) = (HashSet::new(), Vec::new());
    for (at, set) in sets.iter().enumerate() {
        positions.extend((0..set.len()).filter(|&index| seen.insert(set.id(index))).map(|index| (at, index)));
        if positions.len() > series_max {
            let (what, key) = ("series fetched by one query", "limits.query_series_max");
            return Err(Error::Limit { what, key, max: series_max as u64, got: positions.len() as u64 });
        }
    }
    let mut warnings: Vec<Warning> = sets.iter().flat_map(|set| set.warnings()).cloned().collect();
    warnings.sort_unstable();
    warnings.dedup();
    Ok(Box::new(Union { sets, positions, warnings }))
}

impl SeriesSet for Union {
    fn len(&self) -> usize {
        self.positions.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        let (set, index) = self.positions[index];
        self.sets[set].id(index)
    }

    fn labels(&self, index: usize) -> Labels {
        let (set, index) = self.positions[index];
        self.sets[set].labels(index)
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        let (set, index) = self.positions[index];
        self.sets[set].read(index, range, into)
    }

    fn tiers(&self, index: usize) -> Option<&Tiers> {
        let (set, index) = self.positions[index];
        self.sets[set].tiers(index)
    }

    fn read_summaries(
        &self,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        let (set, index) = self.positions[index];
        self.sets[set].read_summaries(index, resolution, range, into)
    }

    fn warnings(&self) -> &[Warning] {
        &self.warnings
    }
}
