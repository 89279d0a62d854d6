//! The series that a request may access (its scope), and a wrapper that restricts reads to them.

use crate::{Consistency, namespaces};
use model::downsample::{Resolution, Summary, Tiers};
use model::fragment::{Division, EachPart, Fragment, Part};
use model::labels::METRIC_NAME;
use model::namespace::FAMILY_SUFFIXES;
use model::{
    Account, Error, Exemplar, LabelQuery, Labels, Limited, MatchOp, Matcher, Metadata, Samples, Selection,
    SeriesId, SeriesSet, Source, TimeRange, Timestamp,
};
use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum size of the selectors that result from combining a request's selectors with its filters.
const COMBINED_BYTES_MAX: usize = 16 << 20;

/// The series that a request may read, write or delete, and the guarantees that it needs.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The namespace. A read may name several, separated by `|`.
    pub namespace: Cow<'static, str>,
    /// `None` selects the namespace's setting.
    pub consistency: Option<Consistency>,
    /// `None` selects `limits.query_timeout` or `limits.write_timeout`.
    pub deadline: Option<Deadline>,
    /// Whether a read may omit unavailable shards, with a warning.
    pub partial: bool,
    /// Labels that a write sets on every series, and that a series must have to be read.
    pub labels: Vec<(String, String)>,
    /// Selectors of which a series must match at least one to be read. Empty means no restriction.
    pub filters: Vec<Vec<Matcher>>,
    /// The request's memory, and the signal that stops its work.
    pub account: Account,
    /// Whether the samples are the node's own. They are not relabelled or deduplicated, and do not confirm its clock.
    pub is_internal: bool,
    /// Whether the namespace's `samples_per_second_max` and `query_samples_max` never refuse the request.
    pub is_exempt: bool,
    /// Whether a write has the rows of summaries from an export, instead of samples.
    pub has_summaries: bool,
}

/// The end of the time that a request may take.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    pub start: Instant,
    pub timeout: Duration,
}

impl Deadline {
    pub fn after(timeout: Duration) -> Deadline {
        Deadline { start: Instant::now(), timeout }
    }

    pub(crate) fn remaining(self) -> Duration {
        self.timeout.saturating_sub(self.start.elapsed())
    }
}

impl Default for Scope {
    /// Returns the scope of all series in the default namespace.
    fn default() -> Scope {
        let (namespace, labels, filters) = (namespaces::DEFAULT.into(), Vec::new(), Vec::new());
        let account = Account::default();
        Scope {
            namespace,
            consistency: None,
            deadline: None,
            partial: false,
            labels,
            filters,
            account,
            is_internal: false,
            is_exempt: false,
            has_summaries: false,
        }
    }
}

impl Scope {
    /// Returns whether the scope includes every series of its namespace.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_empty() && (self.filters.is_empty() || self.filters.iter().any(Vec::is_empty))
    }

    /// Returns selectors for the series within the scope that match any of `selectors`. As in a [`LabelQuery`], an
    /// empty list matches every series.
    pub(crate) fn narrow(&self, selectors: &[Vec<Matcher>]) -> Result<Vec<Vec<Matcher>>, Error> {
        if self.is_everything() {
            return Ok(selectors.to_vec());
        }
        let named =
            Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("BUG: only a regex can be invalid");
        let everything = [vec![named]];
        let labels: Vec<_> = self.labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        let no_filter = [Vec::new()];
        let (mut combined, mut bytes) = (Vec::new(), 0);
        for selector in if selectors.is_empty() { &everything[..] } else { selectors } {
            for filter in if self.filters.is_empty() { &no_filter[..] } else { &self.filters } {
                let matchers = [&selector[..], &labels[..], &filter[..]].concat();
                bytes += size_of_val(&matchers[..])
                    + matchers.iter().map(|m| m.name.len() + m.value.len()).sum::<usize>();
                if bytes > COMBINED_BYTES_MAX {
                    let (what, key) = ("bytes of selectors combined with extra filters", model::error::FIXED);
                    return Err(Error::Limit {
                        what,
                        key,
                        max: COMBINED_BYTES_MAX as u64,
                        got: bytes as u64,
                    });
                }
                combined.push(matchers);
            }
        }
        Ok(combined)
    }

    fn lookup(&self, query: &LabelQuery) -> Result<LabelQuery, Error> {
        let LabelQuery { selectors, range, limit, shards, account } = query;
        Ok(LabelQuery {
            selectors: self.narrow(selectors)?,
            range: *range,
            limit: *limit,
            shards: shards.clone(),
            account: account.clone(),
        })
    }
}

/// A source that has only the series within a [`Scope`].
pub(crate) struct Restricted {
    pub scope: Scope,
    pub source: Arc<dyn Source>,
}

impl Source for Restricted {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        if self.scope.is_everything() {
            return self.source.select(selection);
        }
        Ok(self.select_all(std::slice::from_ref(selection))?.pop().expect("BUG: a selection without a set"))
    }

    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        if self.scope.is_everything() || selections.is_empty() {
            return self.source.select_all(selections);
        }
        let each = self.scope.filters.len().max(1);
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
        let narrowed: Vec<_> = self.scope.narrow(&selectors)?.into_iter().enumerate().map(narrow).collect();
        let mut sets = self.source.select_all(&narrowed)?.into_iter();
        selections
            .iter()
            .map(|selection| union(sets.by_ref().take(each).collect(), selection.series_max))
            .collect()
    }

    /// Returns the division for the filter with the most series.
    fn divide(&self, selection: &Selection) -> Option<Division> {
        if self.scope.is_everything() {
            return self.source.divide(selection);
        }
        let selectors = self.scope.narrow(std::slice::from_ref(&selection.matchers)).ok()?;
        let divide = |matchers| self.source.divide(&Selection { matchers, ..selection.clone() });
        selectors.into_iter().filter_map(divide).max_by_key(|division| division.series_per_shard)
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        let unrestricted = [Vec::new()];
        let filters = if fragment.filters.is_empty() { &unrestricted[..] } else { &fragment.filters };
        self.source.delegate(
            &Fragment { filters: self.scope.narrow(filters)?, ..fragment.clone() },
            parts,
            each,
        )
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.source.series(&self.scope.lookup(query)?)
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.source.label_names(&self.scope.lookup(query)?)
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.source.label_values(name, &self.scope.lookup(query)?)
    }

    /// Returns the metadata of the families that have a series within the scope.
    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let mut found = self.source.metadata(family)?;
        if !self.scope.is_everything() {
            let range = TimeRange { min: Timestamp::MIN, max: Timestamp::MAX };
            let query = LabelQuery {
                selectors: Vec::new(),
                range,
                limit: None,
                shards: None,
                account: self.scope.account.clone(),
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
        self.source.exemplars(&self.scope.narrow(selectors)?, range)
    }
}

/// The series of several sets, each once.
struct Union {
    sets: Vec<Box<dyn SeriesSet>>,
    /// The index of each series' set, and its index in that set.
    positions: Vec<(usize, usize)>,
    warnings: Vec<String>,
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
    let mut warnings: Vec<String> = sets.iter().flat_map(|set| set.warnings()).cloned().collect();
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

    fn warnings(&self) -> &[String] {
        &self.warnings
    }
}
