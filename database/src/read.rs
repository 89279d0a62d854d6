//! The read path: the query log, the concurrency limit, the deadline, and a blocking thread with a [`Reader`].

use crate::confined::Confined;
use crate::federated::Federated;
use crate::gate::{self, Permit};
use crate::limits::{self, QUERIES, QUERY_SAMPLES};
use crate::scope::Restricted;
use crate::tenant::{Resolved, has_several};
use crate::text_settings::dedup_interval_ms;
use crate::{Cardinality, Database, Deadline, Error, Scope, Settings, Stats, result_cache};
use cluster::node::ReadOptions;
use model::{
    Account, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Source, TimeRange, Timestamp,
};
use query::{Answer, Params};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Timeout for validating a cached result. Afterwards the query is evaluated in full.
const DIGESTS_TIMEOUT: Duration = Duration::from_secs(1);

impl Database {
    /// Runs a whole read request, which is listed in the query log and can be stopped there. It also stops if its
    /// memory is revoked. Once this future ends or is dropped, all work in `account` is canceled.
    pub async fn track<T, E: From<Error> + ToString>(
        &self,
        account: Account,
        record: api::QueryRecord,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let account = CancelOnDrop(account);
        let request = async {
            tokio::select! {
                biased;
                result = request => result,
                error = account.0.ended() => Err(Error::from(error).into()),
            }
        };
        self.resources.query_log.track(record, request).await
    }

    /// Runs `work` on a blocking thread, inside the query gate and within the deadline. Call this within
    /// [`Database::track`], which stops work that has missed its deadline.
    pub async fn query<T: Send + 'static, E: From<Error> + Send + 'static>(
        self: &Arc<Self>,
        scope: Scope,
        work: impl FnOnce(&Reader) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let namespaces = self.resolve_all(&scope.namespace).await?;
        let settings = self.settings();
        let deadline = scope.deadline.unwrap_or_else(|| Deadline::after(settings.query_timeout));
        let Deadline { start, timeout } = deadline;
        let key = if timeout < settings.query_timeout { "timeout" } else { "limits.query_timeout" };
        let late = |_| Error::Timeout { timeout, key };
        let permit = timeout_at(start + timeout, self.enter_query(&namespaces)).await.map_err(late)??;
        self.cluster.before_read(deadline.remaining()).await.map_err(Error::from)?;
        let Scope { consistency, partial, .. } = scope;
        let options = ReadOptions { consistency, partial, timeout: Some(deadline.remaining()) };
        let with_source = |namespace: Resolved| (self.source_of(&namespace, options), namespace);
        let namespaces: Vec<_> = namespaces.into_iter().map(with_source).collect();
        let deduplicated = |(source, namespace): &(Arc<Confined>, Resolved)| {
            crate::dedup::deduplicate(
                source.clone(),
                dedup_interval_ms(namespace.values()).filter(|_| !scope.is_internal),
            )
        };
        let source = match &namespaces[..] {
            [only] => deduplicated(only),
            several => Arc::new(Federated(
                several.iter().map(|one| (one.1.name.clone(), deduplicated(one))).collect(),
            )),
        };
        let source = Restricted { scope, source };
        let reader = Reader { settings, queued: start.elapsed(), source, namespaces, database: self.clone() };
        // The permit moves to the thread, so that abandoned work counts until it actually stops.
        let task = tokio::task::spawn_blocking(move || {
            let (_permit, start) = (permit, Instant::now());
            let result = work(&reader);
            let seconds = start.elapsed().as_secs_f64() / reader.namespaces.len() as f64;
            for (source, namespace) in &reader.namespaces {
                reader.database.count_read(namespace, std::mem::take(&mut *source.reads.lock()), seconds);
            }
            result
        });
        timeout_at(start + timeout, task).await.map_err(late)?.map_err(|_| {
            self.resources.metrics.query_panics.inc();
            Error::Panicked
        })?
    }

    /// Returns the series of a namespace. `options.consistency` defaults to its setting.
    pub(crate) fn source_of(&self, namespace: &Resolved, options: ReadOptions) -> Arc<Confined> {
        let consistency = options.consistency.or(Some(namespace.settings.read));
        let source = self.cluster.source(ReadOptions { consistency, ..options });
        Arc::new(Confined::new(namespace.name.clone(), self.expired(namespace), source))
    }

    /// Enters the query gate. A read of several namespaces counts for the one with the lowest limit.
    async fn enter_query(&self, namespaces: &[Resolved]) -> Result<Permit, Error> {
        let (gate, Some((max, namespace))) = (&self.resources.queries, lowest(&QUERIES, namespaces.iter()))
        else {
            return self.resources.queries.enter(&namespaces[0].name).await;
        };
        let elsewhere = namespace.tenant.queries_elsewhere.load(Relaxed);
        let running_max = limits::queries_on_node(max, gate.demand(&namespace.name) + 1, elsewhere);
        gate.enter_within(&namespace.name, running_max).await.map_err(|is_at_max| match is_at_max {
            true => QUERIES.overloaded(namespace, gate::RETRY_AFTER_S),
            false => gate.full(),
        })
    }
}

/// Returns the lowest value of a limit, and the namespace that has it.
fn lowest<'a>(
    limit: &limits::Limit,
    namespaces: impl Iterator<Item = &'a Resolved>,
) -> Option<(u64, &'a Resolved)> {
    namespaces.filter_map(|one| Some((limit.of(one.values())?, one))).min_by_key(|(max, _)| *max)
}

/// Reads the series within a [`Scope`]. Its methods block.
pub struct Reader {
    /// The settings at the start of the read.
    pub settings: Settings,
    /// Time between the start of the request and that of its evaluation.
    pub queued: Duration,
    pub(crate) source: Restricted,
    /// The namespaces that `source` consists of. There is at least one.
    namespaces: Vec<(Arc<Confined>, Resolved)>,
    pub(crate) database: Arc<Database>,
}

impl Reader {
    pub fn scope(&self) -> &Scope {
        &self.source.scope
    }

    pub fn account(&self) -> &Account {
        &self.source.scope.account
    }

    /// Builds a lookup of at most `limit` items in this request's account.
    pub fn lookup(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange, limit: usize) -> LabelQuery {
        LabelQuery { selectors, range, limit: Some(limit), shards: None, account: self.account().clone() }
    }

    /// Returns the whole database, unless the scope excludes some series.
    pub fn unrestricted(&self) -> Option<&Database> {
        self.source.scope.is_everything().then_some(&*self.database)
    }

    /// Returns the name of the scope's namespace, if it has one and includes all of its series.
    pub fn whole_namespace(&self) -> Option<&str> {
        let [(_, namespace)] = &self.namespaces[..] else { return None };
        self.source.scope.is_everything().then_some(&namespace.name)
    }

    /// Returns the `limit` largest metrics, labels and label pairs of a [whole namespace](Reader::whole_namespace) in this
    /// node's memory. The statistics are empty if they would cover other namespaces.
    pub fn head_cardinality(&self, limit: usize) -> Option<(Stats, Cardinality)> {
        let (engine, name) = (&self.database.engine, self.whole_namespace()?);
        let stats = if has_several(&self.namespaces[0].1.view) { Stats::default() } else { engine.stats() };
        Some((stats, engine.cardinality_of(name, limit)))
    }

    /// Returns a warning for the client if summaries have replaced samples at or after `start`.
    pub fn approximation(&self, start: Timestamp) -> Option<String> {
        let horizon = self.namespaces.iter().map(|(source, _)| source.expired.tiers.horizon).max()?;
        (horizon > i64::MIN && start.0 <= horizon).then(|| {
            let horizon = common::time::print_rfc3339(horizon);
            format!("approximate up to {horizon}: the samples are only the first and last of each downsampled interval")
        })
    }

    /// Returns the first namespace's source, without the scope's restrictions and deduplication.
    pub(crate) fn raw(&self) -> &Confined {
        &self.namespaces[0].0
    }

    /// Keeps the series selected so far from counting as read by a query.
    pub(crate) fn forget_reads(&self) {
        self.namespaces.iter().for_each(|(source, _)| source.reads.lock().clear());
    }

    pub fn instant(&self, text: &str, at: Timestamp, params: Params) -> Result<Answer, Error> {
        self.evaluate(params, |engine, params| engine.instant(&self.source, text, at, params))
    }

    pub fn range(&self, text: &str, range: TimeRange, step_ms: i64, params: Params) -> Result<Answer, Error> {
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
        let (Database { cluster, engine: storage, results, .. }, scope) = (&*self.database, self.scope());
        // Deduplication reads samples beyond those whose digests the cache compares.
        if self.namespaces.iter().any(|(_, namespace)| dedup_interval_ms(namespace.values()).is_some()) {
            return self.range(text, range, step_ms, params);
        }
        let stored = storage.visible(TimeRange { min: Timestamp::MIN, max: storage.clock().now() });
        let readable =
            self.namespaces.iter().fold(stored, |range, (source, _)| source.expired.clip_for_all(range));
        // The digests say nothing about summaries, so steps that depend on them are always evaluated.
        let horizon = self.namespaces.iter().filter_map(|(_, namespace)| namespace.horizon()).max();
        let first = horizon.map_or(i64::MIN, |horizon| horizon.saturating_add(1));
        let readable = readable.intersection(TimeRange::new(first, i64::MAX));
        let timeout = scope.deadline.map_or(self.settings.query_timeout, Deadline::remaining) / 8;
        let timeout = Some(timeout.min(DIGESTS_TIMEOUT));
        let levels = self.namespaces.iter().map(|(_, namespace)| namespace.settings.read);
        let consistency = scope.consistency.or(levels.max_by_key(|level| *level as u8));
        let reading = ReadOptions { consistency, partial: false, timeout };
        // Samples that a namespace's retention hides are still in the digests.
        let digests = |ranges: &[TimeRange]| {
            let digests = cluster.digests(reading, ranges).into_iter().zip(ranges);
            digests.map(|(digest, range)| digest.filter(|_| range.min >= readable.min)).collect()
        };
        self.evaluate(params, |engine, params| {
            results.answer(&result_cache::Request {
                text,
                range,
                step_ms,
                options: &engine.options,
                params,
                scope,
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
        let mut options = self.settings.query.clone();
        let own = lowest(&QUERY_SAMPLES, self.namespaces.iter().map(|(_, namespace)| namespace));
        let own = own.filter(|_| !self.scope().is_exempt);
        let own =
            own.filter(|(max, _)| *max < options.samples_max).inspect(|(max, _)| options.samples_max = *max);
        let (engine, params) =
            (query::Engine::new(options), Params { account: self.account().clone(), ..params });
        let answer = match (retry_after_damage(|_| Ok(attempt(&engine, &params)?)), own) {
            (
                Err(Error::Data(model::Error::Limit { key: "limits.query_samples_max", .. })),
                Some((_, namespace)),
            ) => {
                namespace.tenant.counters.lock().refused_requests += 1;
                let (message, key) = (QUERY_SAMPLES.reached(namespace), QUERY_SAMPLES.setting.name);
                return Err(Error::NamespaceLimit { message, key });
            }
            (answer, _) => answer?,
        };
        self.count_query(answer.samples_read);
        Ok(answer)
    }

    /// Adds a finished query to the metrics. PromQL queries are counted automatically.
    pub fn count_query(&self, samples_read: u64) {
        self.database.resources.metrics.query(samples_read, self.queued);
        self.namespaces.iter().for_each(|(_, namespace)| namespace.tenant.counters.lock().queries += 1);
    }

    pub fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        let found = self.source.series(query)?;
        self.keep(&found.items, Labels::memory).map(|()| found)
    }

    pub fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        let found = self.source.label_names(query)?;
        self.keep(&found.items, String::len).map(|()| found)
    }

    pub fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        let found = self.source.label_values(name, query)?;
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

/// Runs `attempt`, and once more with the error if it found corrupt data. The first attempt marks the local copy as
/// damaged, so the second reads from other replicas.
pub(crate) fn retry_after_damage<T>(
    mut attempt: impl FnMut(Option<Error>) -> Result<T, Error>,
) -> Result<T, Error> {
    match attempt(None) {
        Err(damage @ Error::Data(model::Error::Corrupt { .. })) => attempt(Some(damage)),
        result => result,
    }
}

struct CancelOnDrop(Account);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
