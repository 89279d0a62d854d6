//! The parameters and headers with which other databases restrict a request to some series, or add labels to it.
//!
//! Proxies rely on these to keep users apart, so they are obeyed or refused. Reads get their [`Source`] only through
//! [`Scope::restrict`], and writes get their sink only together with [`extra_labels`].

use super::error::ApiError;
use super::params::{self, Params};
use axum::http::HeaderMap;
use model::labels::METRIC_NAME;
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, MatchOp, Matcher, Metadata, Samples, Selection, SeriesId,
    SeriesSet, Source, TimeRange, Timestamp,
};
use std::collections::HashSet;
use std::sync::Once;

/// The parameters that make up a [`Scope`].
pub const PARAMS: [&str; 2] = [LABEL, FILTERS];
const LABEL: &str = "extra_label";
const FILTERS: &str = "extra_filters[]";

/// Headers that restrict or change labels in Grafana Enterprise Metrics and M3.
const REFUSED_HEADERS: [&str; 3] = ["x-prom-label-policy", "m3-restrict-by-tags-json", "m3-map-tags-json"];

/// Headers that name a tenant in Mimir, Thanos and VictoriaMetrics.
const TENANT_HEADERS: [&str; 4] = ["x-scope-orgid", "thanos-tenant", "accountid", "projectid"];

/// Maximum size of the selectors that result from combining a request's selectors with its filters.
const COMBINED_BYTES_MAX: usize = 16 << 20;

/// Suffixes that the metrics of a family may add to its name.
const SUFFIXES: [&str; 9] =
    ["", "_total", "_bucket", "_sum", "_count", "_gsum", "_gcount", "_created", "_info"];

/// Returns the tenant header of a request, if it has one.
pub fn tenant_header(headers: &HeaderMap) -> Option<&str> {
    headers.keys().map(|name| name.as_str()).find(|name| TENANT_HEADERS.contains(name))
}

/// Refuses the headers that would restrict or change labels.
///
/// A tenant header is accepted, as in Mimir without multi-tenancy: senders and dashboards that were set up for Mimir
/// always send it, and a sender drops its samples when it is refused.
fn check_headers(headers: &HeaderMap) -> Result<(), ApiError> {
    static WARNING: Once = Once::new();
    if let Some(name) = headers.keys().find(|name| REFUSED_HEADERS.contains(&name.as_str())) {
        let text =
            format!("the header `{name}` is not supported; use the parameter `{LABEL}` or `{FILTERS}`");
        return Err(ApiError::bad_data(text));
    }
    if let Some(header) = tenant_header(headers) {
        WARNING.call_once(|| {
            tracing::warn!(header, "a request names a tenant, but all tenants share the same series; keep them apart with `extra_label`");
        });
    }
    Ok(())
}

/// Returns the `extra_label` parameters as names and values. Fails if there are more than `labels_max`.
fn labels(params: &Params, labels_max: u64) -> Result<Vec<(&str, &str)>, ApiError> {
    let got = params.all(LABEL).count() as u64;
    if got > labels_max {
        let key = ingest::limits::LABELS_MAX;
        return Err(ApiError::parameter(
            LABEL,
            Error::Limit { what: "extra labels", key, max: labels_max, got },
        ));
    }
    let bad = |text| ApiError::bad_data(format!("{LABEL} must be name=value, got {text:?}"));
    let labels = params.all(LABEL);
    labels
        .map(|text| text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or_else(|| bad(text)))
        .collect()
}

/// Returns the labels to set on every series of a write: `own` and `extra_label`. The last value of a name wins.
pub fn extra_labels(
    params: &Params,
    headers: &HeaderMap,
    mut own: Vec<(String, String)>,
    labels_max: u64,
) -> Result<Vec<(String, String)>, ApiError> {
    check_headers(headers)?;
    for (name, value) in labels(params, labels_max)? {
        own.retain(|(other, _)| other != name);
        own.push((name.to_owned(), value.to_owned()));
    }
    Ok(own)
}

/// Refuses a body that adds filters to those in the URL. Filters are alternatives, so a client could otherwise see
/// more than the proxy that set the URL allows.
pub fn refuse_widening(url: &Params, body: &Params) -> Result<(), ApiError> {
    let allowed: HashSet<&str> = url.all(FILTERS).collect();
    match allowed.is_empty() || body.all(FILTERS).all(|filter| allowed.contains(filter)) {
        true => Ok(()),
        false => Err(ApiError::parameter(
            FILTERS,
            "the URL and the body have different filters; give them in one place",
        )),
    }
}

/// The series that a request may see or delete.
#[derive(Debug)]
pub struct Scope {
    /// Matchers that a series must all satisfy.
    labels: Vec<Matcher>,
    /// Selectors of which a series must match one. Never empty.
    filters: Vec<Vec<Matcher>>,
}

impl Scope {
    /// Reads `extra_label` and `extra_filters[]`. Refuses similar names, because a typo would expose all series.
    pub fn new(params: &Params, headers: &HeaderMap, labels_max: u64) -> Result<Scope, ApiError> {
        check_headers(headers)?;
        let is_similar = |name: &str| name.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("extra"));
        if let Some(name) = params.names().find(|name| is_similar(name) && !params::is_among(name, &PARAMS)) {
            return Err(params::unknown(name, &PARAMS));
        }
        let labels = labels(params, labels_max)?
            .into_iter()
            .map(|(name, value)| Matcher::equal(name, value))
            .collect();
        let filters = params.all(FILTERS).map(params::filter).collect::<Result<Vec<_>, _>>();
        let filters = filters.map_err(|error| ApiError::parameter(FILTERS, error.message))?;
        Ok(Scope { labels, filters: if filters.is_empty() { vec![Vec::new()] } else { filters } })
    }

    /// Returns whether the scope includes every series.
    pub fn is_everything(&self) -> bool {
        self.labels.is_empty() && self.filters.iter().any(Vec::is_empty)
    }

    /// Returns a source that has only the series of `source` within the scope.
    pub fn restrict<'a>(&'a self, source: &'a dyn Source) -> impl Source + 'a {
        Restricted { scope: self, source }
    }

    /// Returns selectors for the series within the scope that match any of `selectors`. As in a [`LabelQuery`], an
    /// empty list matches every series.
    pub fn narrow(&self, selectors: &[Vec<Matcher>]) -> Result<Vec<Vec<Matcher>>, Error> {
        if self.is_everything() {
            return Ok(selectors.to_vec());
        }
        let named =
            Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("BUG: only a regex can be invalid");
        let everything = [vec![named]];
        let (mut combined, mut bytes) = (Vec::new(), 0);
        for selector in if selectors.is_empty() { &everything[..] } else { selectors } {
            for filter in &self.filters {
                let matchers = [&selector[..], &self.labels[..], &filter[..]].concat();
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
        let LabelQuery { selectors, range, limit, shards } = query;
        Ok(LabelQuery {
            selectors: self.narrow(selectors)?,
            range: *range,
            limit: *limit,
            shards: shards.clone(),
        })
    }
}

/// A source that is restricted to a [`Scope`].
struct Restricted<'a> {
    scope: &'a Scope,
    source: &'a dyn Source,
}

impl Source for Restricted<'_> {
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
        let each = self.scope.filters.len();
        let selectors: Vec<_> = selections.iter().map(|selection| selection.matchers.clone()).collect();
        let narrow = |(index, matchers): (usize, Vec<Matcher>)| {
            let Selection { range, series_max, shards, .. } = &selections[index / each];
            Selection { matchers, range: *range, series_max: *series_max, shards: shards.clone() }
        };
        let narrowed: Vec<_> = self.scope.narrow(&selectors)?.into_iter().enumerate().map(narrow).collect();
        let mut sets = self.source.select_all(&narrowed)?.into_iter();
        selections
            .iter()
            .map(|selection| union(sets.by_ref().take(each).collect(), selection.series_max))
            .collect()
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
            let query = LabelQuery { selectors: Vec::new(), range, limit: None, shards: None };
            let names = self.label_values(METRIC_NAME, &query)?.items;
            let families: HashSet<&str> = names
                .iter()
                .flat_map(|name| SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(*suffix)))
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
    places: Vec<(usize, usize)>,
    warnings: Vec<String>,
}

fn union(mut sets: Vec<Box<dyn SeriesSet>>, series_max: usize) -> Result<Box<dyn SeriesSet>, Error> {
    if sets.len() == 1 {
        return Ok(sets.remove(0));
    }
    let (mut seen, mut places) = (HashSet::new(), Vec::new());
    for (at, set) in sets.iter().enumerate() {
        places.extend((0..set.len()).filter(|&index| seen.insert(set.id(index))).map(|index| (at, index)));
        if places.len() > series_max {
            let (what, key) = ("series fetched by one query", "limits.query_series_max");
            return Err(Error::Limit { what, key, max: series_max as u64, got: places.len() as u64 });
        }
    }
    let mut warnings: Vec<String> = sets.iter().flat_map(|set| set.warnings()).cloned().collect();
    warnings.sort_unstable();
    warnings.dedup();
    Ok(Box::new(Union { sets, places, warnings }))
}

impl SeriesSet for Union {
    fn len(&self) -> usize {
        self.places.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        let (set, index) = self.places[index];
        self.sets[set].id(index)
    }

    fn labels(&self, index: usize) -> Labels {
        let (set, index) = self.places[index];
        self.sets[set].labels(index)
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        let (set, index) = self.places[index];
        self.sets[set].read(index, range, into)
    }

    fn warnings(&self) -> &[String] {
        &self.warnings
    }
}
