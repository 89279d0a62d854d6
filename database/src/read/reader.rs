//! The operations of one read.

use super::plan::Restricted;
use super::result_cache::{self, ResultCache};
use crate::Error;
use crate::namespace::limits::QUERY_SAMPLES;
use crate::namespace::{Catalog, Config, Namespace};
use crate::resources::{Environment, Purpose, Scope, Settings};
use cluster_node::ReadOptions;
use model::{
    Account, Exemplar, LabelQuery, Labels, Lane, Limited, Matcher, Metadata, Source, TimeRange, Timestamp,
    Warning,
};
use query::{Answer, Params};
use std::sync::Arc;
use std::time::Duration;
use storage::{Cardinality, Stats};

/// Timeout for validating a cached result. Afterwards the query is evaluated in full.
const DIGESTS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the lowest value of a limit, and the namespace that has it.
pub(super) fn lowest(
    namespaces: &[Arc<Namespace>],
    limit: fn(&Config) -> Option<u64>,
) -> Option<(u64, &Namespace)> {
    namespaces.iter().filter_map(|one| Some((limit(&one.config)?, &**one))).min_by_key(|(max, _)| *max)
}

/// Reads the series within a [`Scope`]. Its methods block.
pub struct Reader {
    pub(super) pacer: query::Pacer,
    /// The settings at the start of the read.
    pub settings: Settings,
    /// Time between the start of the request and that of its evaluation.
    pub queued: Duration,
    pub(crate) source: Restricted,
    /// The namespaces that `source` consists of. There is at least one.
    pub(super) namespaces: Vec<Arc<Namespace>>,
    pub(crate) env: Arc<Environment>,
    pub(super) results: Arc<ResultCache>,
    pub(super) catalog: Arc<Catalog>,
    /// The number of the latest deletion when the read was planned.
    pub(super) deleted: i64,
    /// See [`Reader::missing`].
    pub(super) missing: std::sync::OnceLock<String>,
}

impl Reader {
    pub fn scope(&self) -> &Scope {
        &self.source.plan.scope
    }

    pub fn account(&self) -> &Account {
        &self.source.plan.scope.account
    }

    /// Builds a lookup of at most `limit` items in this request's account.
    pub fn lookup(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange, limit: usize) -> LabelQuery {
        LabelQuery { selectors, range, limit: Some(limit), shards: None, account: self.account().clone() }
    }

    /// Returns the name of the scope's namespace, if it has one and includes all of its series.
    pub fn whole_namespace(&self) -> Option<&str> {
        let [namespace] = &self.namespaces[..] else { return None };
        self.source.plan.scope.is_everything().then_some(namespace.name())
    }

    pub(crate) fn namespace_names(&self) -> impl Iterator<Item = &str> {
        self.namespaces.iter().map(|one| one.name())
    }

    /// Returns the `limit` largest metrics, labels and label pairs of a [whole namespace](Reader::whole_namespace) in this
    /// node's memory. The statistics are empty if they would cover other namespaces.
    pub fn head_cardinality(&self, limit: usize) -> Option<(Stats, Cardinality)> {
        let cardinality = self.env.engine.cardinality_of(self.whole_namespace()?, limit);
        let is_alone = self.env.cluster.view().namespaces_in_use().nth(1).is_none();
        Some((if is_alone { self.env.engine.stats() } else { Stats::default() }, cardinality))
    }

    /// Returns a warning for the client if summaries have replaced samples at or after `start`.
    pub fn approximation(&self, start: Timestamp) -> Option<String> {
        self.source.plan.summarized_until().filter(|horizon| start.0 <= *horizon).map(|horizon| {
            let horizon = common::time::print_rfc3339(horizon);
            format!("approximate up to {horizon}: the samples are only the first and last of each downsampled interval")
        })
    }

    /// Returns the first warning of a [scan](super::Scan) that samples may be missing.
    pub fn missing(&self) -> Option<&String> {
        self.missing.get()
    }

    pub(super) fn note_missing(&self, warnings: &[Warning]) {
        if let Some(warning) = warnings.iter().find(|warning| matches!(warning, Warning::Missing { .. })) {
            self.missing.get_or_init(|| warning.to_string());
        }
    }

    /// Finds out whether samples in `range` may be [missing](Reader::missing), without reading any.
    pub(super) fn check_missing(&self, range: TimeRange) -> Result<(), Error> {
        let nothing = vec![Matcher::equal(model::labels::METRIC_NAME, " ")];
        self.note_missing(&self.source.label_names(&self.lookup(vec![nothing], range, 1))?.warnings);
        Ok(())
    }

    /// Keeps the series selected so far from counting as read by a query.
    pub(crate) fn forget_reads(&self) {
        self.source.take_reads();
    }

    /// Counts the labels that a query uses outside of its selectors as read.
    fn note_labels(&self, text: &str) {
        if let Ok(Ok(expr)) = query::parser::parse_within(text, &self.account().nested()) {
            self.source.note_labels(&expr.labels());
        }
    }

    pub fn instant(&self, text: &str, at: Timestamp, params: Params) -> Result<Answer, Error> {
        self.note_labels(text);
        self.evaluate(params, |engine, params| engine.instant(&self.source, text, at, params))
    }

    /// Runs a query that wraps the source, under the usual limits.
    pub fn custom(
        &self,
        query: impl Fn(&query::Engine, &dyn Source, &Params) -> Result<Answer, query::Error>,
    ) -> Result<Answer, Error> {
        self.evaluate(Params::default(), |engine, params| query(engine, &self.source, params))
    }

    pub fn range(&self, text: &str, range: TimeRange, step_ms: i64, params: Params) -> Result<Answer, Error> {
        self.note_labels(text);
        self.evaluate(params, |engine, params| {
            engine.range(&self.source, text, range.min, range.max, step_ms, params)
        })
    }

    /// Like [`Reader::range`], but reuses the steps of earlier queries whose samples have not changed. The statistics
    /// cover only the other steps.
    pub fn cached_range(
        &self,
        text: &str,
        range: TimeRange,
        step_ms: i64,
        params: Params,
    ) -> Result<Answer, Error> {
        let Environment { cluster, engine: storage, .. } = &*self.env;
        let plan = &self.source.plan;
        let Some(key) = plan.cache_key() else { return self.range(text, range, step_ms, params) };
        self.note_labels(text);
        let mut readable =
            plan.cacheable(storage.visible(TimeRange { min: Timestamp::MIN, max: storage.clock().now() }));
        // Steps that need rollups read beyond the samples whose digests are compared.
        if plan.rolled_up().next().is_some()
            && let Ok(Ok(expr)) = query::parser::parse_within(text, &self.account().nested())
        {
            let horizon = self.concerning(&expr.selectors()).filter_map(|rollup| rollup.horizon()).max();
            readable.min.0 = readable.min.0.max(horizon.map_or(i64::MIN, |horizon| horizon + 1));
        }
        let remaining =
            plan.scope.deadline.map_or(self.settings.query_timeout, |deadline| self.env.remaining(deadline));
        let timeout = Some(DIGESTS_TIMEOUT.min(remaining / 8));
        let reading = ReadOptions { consistency: plan.consistency(), partial: false, timeout };
        // Samples that a namespace's retention hides are still in the digests.
        let digests = |ranges: &[TimeRange]| {
            let mut rows: Vec<TimeRange> = ranges.iter().flat_map(|range| plan.rows(*range)).collect();
            rows.sort_by_key(|rows| (rows.min, rows.max));
            rows.dedup();
            // A replica knows the digests of the newest minutes only in a request without summaries.
            let lanes = rows.chunk_by(|a, b| Lane::of(*a) == Lane::of(*b));
            let digests: Vec<_> = lanes.flat_map(|rows| cluster.digests(reading, rows)).collect();
            let add = |sum: u64, part: &TimeRange| {
                Some(sum.rotate_left(7).wrapping_add(digests[rows.iter().position(|rows| rows == part)?]?))
            };
            let digest = |range: &TimeRange| {
                plan.rows(*range).iter().try_fold(0, add).filter(|_| range.min >= readable.min)
            };
            ranges.iter().map(digest).collect()
        };
        self.evaluate(params, |engine, params| {
            self.results.answer(&result_cache::Request {
                text,
                range,
                step_ms,
                options: &engine.options,
                params,
                plan: &key,
                deleted: cluster.view().deleted,
                readable,
                evaluate: &|part, params| {
                    engine.range(&self.source, text, part.min, part.max, step_ms, params)
                },
                digests: &digests,
            })
        })
    }

    fn evaluate(
        &self,
        params: Params,
        attempt: impl Fn(&query::Engine, &Params) -> Result<Answer, query::Error>,
    ) -> Result<Answer, Error> {
        let needs_all_steps = self.scope().purpose == Purpose::Rule;
        let params =
            Params { account: self.account().clone(), pacer: self.pacer.clone(), needs_all_steps, ..params };
        let answer = self.within_limits(|samples_max| {
            let engine = query::Engine::new(query::Options { samples_max, ..self.settings.query.clone() });
            Ok(attempt(&engine, &params)?)
        })?;
        self.count_query(answer.samples_read);
        Ok(answer)
    }

    /// Runs a request in Graphite's language. Returns its result, and the warnings of its reads.
    pub fn graphite<T>(
        &self,
        request: impl Fn(&graphite::Evaluator) -> Result<T, graphite::Error>,
    ) -> Result<(T, Vec<Warning>), Error> {
        let scoped = self.scope().labels.iter().map(|(name, _)| name.clone());
        let tenant = (self.namespaces.len() > 1).then(|| model::namespace::TENANT_LABEL.to_owned());
        let hidden_labels = Vec::from_iter(scoped.chain(tenant));
        let pace = || self.pacer.0.iter().for_each(|pace| pace(self.account()));

        let (result, warnings, samples_read) = self.within_limits(|points_max| {
            let options = graphite::Options {
                steps: self.namespaces.iter().map(|one| &one.config.graphite_steps).collect(),
                hidden_labels: hidden_labels.clone(),
                points_max,
                series_max: self.settings.query.series_max,
            };
            let evaluator = graphite::Evaluator::new(&self.source, self.account(), &options, &pace);
            Ok((request(&evaluator)?, evaluator.warnings(), evaluator.samples_read()))
        })?;
        self.count_query(samples_read);
        Ok((result, warnings))
    }

    /// Runs `attempt` with the maximum number of samples in memory, and again if the data has changed under it.
    fn within_limits<T>(&self, attempt: impl Fn(u64) -> Result<T, Error>) -> Result<T, Error> {
        let node_max = self.settings.query.samples_max;
        let own = lowest(&self.namespaces, |config| config.query_samples_max);
        let own = own.filter(|(max, _)| self.scope().purpose != Purpose::State && *max < node_max);
        let attempt = |_| loop {
            let answer = attempt(own.map_or(node_max, |(max, _)| max));
            // The deletion may have taken raw samples that a rollup has replaced since the read was planned.
            let snapshot = self.catalog.snapshot();
            if snapshot.view.deleted == self.deleted || !self.source.follow_rollups(&snapshot) {
                return answer;
            }
        };

        let answer = match retry_after_damage(attempt) {
            // The next attempt leaves out the cold samples that cannot be read.
            Err(Error::Data(model::Error::Cold { .. })) if self.scope().partial => {
                retry_after_damage(attempt)
            }
            answer => answer,
        };
        match (answer, own) {
            (
                Err(Error::Data(model::Error::Limit { key: "limits.query_samples_max", .. })),
                Some((_, namespace)),
            ) => Err(self.too_many_samples(namespace)),
            (answer, _) => answer,
        }
    }

    /// Counts a read that `query_samples_max` of `namespace` refuses, and returns its error.
    fn too_many_samples(&self, namespace: &Namespace) -> Error {
        let message = QUERY_SAMPLES.refuse(namespace, self.env.clock().running_ms());
        Error::NamespaceLimit { message, key: QUERY_SAMPLES.setting }
    }

    /// Fails if a read without PromQL holds more samples in memory than its namespaces allow.
    pub fn check_held(&self, samples: u64) -> Result<(), Error> {
        match lowest(&self.namespaces, |config| config.query_samples_max) {
            Some((max, namespace)) if samples > max => Err(self.too_many_samples(namespace)),
            _ => Ok(()),
        }
    }

    /// Adds a finished query to the metrics. PromQL queries are counted automatically.
    pub fn count_query(&self, samples_read: u64) {
        self.env.resources.metrics.query(samples_read, self.queued);
        self.namespaces.iter().for_each(|namespace| namespace.tenant.counters.lock().queries += 1);
    }

    /// Lists series for a client, who is warned of those that rollups have replaced.
    pub fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.warn_of_rollups(query, self.stored_series(query)?, |_| true)
    }

    pub(crate) fn stored_series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        let found = self.source.series(query)?;
        self.keep(&found.items, Labels::memory).map(|()| found)
    }

    pub fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        let found = self.warn_of_rollups(query, self.source.label_names(query)?, |_| false)?;
        self.keep(&found.items, String::len).map(|()| found)
    }

    pub fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        let found = self.source.label_values(name, query)?;
        let found =
            self.warn_of_rollups(query, found, |one| one.dropped.iter().any(|label| label == name))?;
        self.keep(&found.items, String::len).map(|()| found)
    }

    pub fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let found = self.source.metadata(family)?;
        self.keep(&found, |one| one.family.len() + one.help.len() + one.unit.len()).map(|()| found)
    }

    pub fn exemplars(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Limited<Exemplar>, Error> {
        let found = self.source.exemplars(selectors, range)?;
        self.keep(&found.items, |one| one.labels.memory()).map(|()| found)
    }

    /// Counts a result until the request ends.
    fn keep<T>(&self, items: &[T], heap_bytes: impl Fn(&T) -> usize) -> Result<(), Error> {
        Ok(self.account().keep((size_of_val(items) + items.iter().map(heap_bytes).sum::<usize>()) as u64)?)
    }
}

/// Runs `attempt`, and again with the error whenever it fails to read a file, at most twice for each file.
///
/// A failure marks that part of the local copy as damaged, so the next attempt reads it from other replicas. The mark
/// of an intermittent error may be gone by then, but after a second error the source avoids the local copy.
pub fn retry_after_damage<T>(mut attempt: impl FnMut(Option<Error>) -> Result<T, Error>) -> Result<T, Error> {
    let mut failed = Vec::new();
    let mut result = attempt(None);
    while let Err(Error::Data(model::Error::Corrupt { path, .. } | model::Error::Io { path, .. })) = &result
        && failed.iter().filter(|other| *other == path).count() < cluster_node::OWN_FAILURES_MAX as usize
    {
        failed.push(path.clone());
        result = attempt(result.err());
    }
    result
}
