//! A source with the series of several namespaces, which the label `__tenant_id__` tells apart, as in Mimir.

use super::union;
use model::rollup::Replacement;
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Selection, SeriesAdapter, SeriesSet,
    Source, TimeRange, WrappedSet,
};
use std::sync::Arc;

const TENANT: &str = model::namespace::TENANT_LABEL;
/// The new name of a stored label [`TENANT`].
const ORIGINAL: &str = "original___tenant_id__";

/// The namespaces by name, in order.
pub(super) struct Federated(pub Vec<(String, Arc<dyn Source>)>);

fn tag(labels: &Labels, namespace: &str) -> Labels {
    match labels.get(TENANT) {
        Some(original) => labels.with(ORIGINAL, original).with(TENANT, namespace),
        None => labels.with(TENANT, namespace),
    }
}

/// Returns the selector for the series as they are in `namespace`, or `None` if it excludes that namespace.
fn untag(selector: &[Matcher], namespace: &str) -> Option<Vec<Matcher>> {
    let admits = selector.iter().all(|one| one.name != TENANT || one.matches(namespace));
    let mut rest: Vec<Matcher> = selector.iter().filter(|one| one.name != TENANT).cloned().collect();
    rest.iter_mut().filter(|one| one.name == ORIGINAL).for_each(|one| one.name = TENANT.to_owned());
    admits.then_some(rest)
}

impl Federated {
    /// Calls `find` for each namespace that `selectors` admit, with the selectors for it. Returns the first `limit` items.
    fn merge<T: Ord>(
        &self,
        selectors: &[Vec<Matcher>],
        limit: Option<usize>,
        find: impl Fn(&str, &dyn Source, Vec<Vec<Matcher>>) -> Result<Limited<T>, Error>,
    ) -> Result<Limited<T>, Error> {
        let mut all = Limited { items: Vec::new(), truncated: false, warnings: Vec::new() };
        for (name, source) in &self.0 {
            let own: Vec<_> = selectors.iter().filter_map(|selector| untag(selector, name)).collect();
            if own.is_empty() && !selectors.is_empty() {
                continue;
            }
            let found = find(name, &**source, own)?;
            all.items.extend(found.items);
            all.items.sort();
            all.items.dedup();
            all.truncated |= found.truncated || limit.is_some_and(|limit| all.items.len() > limit);
            all.items.truncate(limit.unwrap_or(usize::MAX));
            all.warnings.extend(found.warnings);
        }
        all.warnings.sort_unstable();
        all.warnings.dedup();
        Ok(all)
    }
}

impl Source for Federated {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        let mut sets: Vec<Box<dyn SeriesSet>> = Vec::new();
        for (name, source) in &self.0 {
            if let Some(matchers) = untag(&selection.matchers, name) {
                let set = source.select(&Selection { matchers, ..selection.clone() })?;
                sets.push(Box::new(WrappedSet::new(set, Tagged { namespace: name.clone() })));
            }
        }
        union(sets, selection.series_max)
    }

    fn replacements(&self, selector: &[Matcher], range: TimeRange) -> Result<Vec<Replacement>, Error> {
        let mut all = Vec::new();
        for (name, source) in &self.0 {
            if let Some(selector) = untag(selector, name) {
                let tag = |one| Replacement { tenant: vec![Matcher::equal(TENANT, name)], ..one };
                all.extend(source.replacements(&selector, range)?.into_iter().map(tag));
            }
        }
        Ok(all)
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.merge(&query.selectors, query.limit, |name, source, selectors| {
            let mut found = source.series(&LabelQuery { selectors, ..query.clone() })?;
            found.items.iter_mut().for_each(|labels| *labels = tag(labels, name));
            Ok(found)
        })
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.merge(&query.selectors, query.limit, |_, source, selectors| {
            let mut found = source.label_names(&LabelQuery { selectors, ..query.clone() })?;
            if !found.items.is_empty() {
                let added = if found.items.iter().any(|name| name == TENANT) { ORIGINAL } else { TENANT };
                found.items.push(added.to_owned());
            }
            Ok(found)
        })
    }

    fn label_values(&self, label: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.merge(&query.selectors, query.limit, |name, source, selectors| {
            let query = LabelQuery { selectors, ..query.clone() };
            if label != TENANT {
                return source.label_values(if label == ORIGINAL { TENANT } else { label }, &query);
            }
            let Limited { items, warnings, .. } =
                source.label_names(&LabelQuery { limit: Some(1), ..query })?;
            Ok(Limited { items: items.iter().map(|_| name.to_owned()).collect(), truncated: false, warnings })
        })
    }

    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let find = |_: &str, source: &dyn Source, _| {
            Ok(Limited { items: source.metadata(family)?, ..Limited::default() })
        };
        Ok(self.merge(&[], None, find)?.items)
    }

    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        self.merge(selectors, None, |name, source, selectors| {
            let mut found = source.exemplars(&selectors, range)?;
            found.items.iter_mut().for_each(|one| one.series = tag(&one.series, name));
            Ok(found)
        })
    }
}

/// Adds the label [`TENANT`] to each series.
struct Tagged {
    namespace: String,
}

impl SeriesAdapter for Tagged {
    fn labels(&self, set: &dyn SeriesSet, index: usize) -> Labels {
        tag(&set.labels(index), &self.namespace)
    }
}
