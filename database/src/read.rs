//! The read path: the query log, the concurrency limit, the deadline, and a blocking thread with a [`Reader`].

use crate::result_cache;
use crate::scope::Restricted;
use crate::{Database, Deadline, Error, Scope, Settings};
use cluster::node::ReadOptions;
use model::{
    Account, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Source, TimeRange, Timestamp,
};
use query::{Answer, Params};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout_at;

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
        scope.check_namespace()?;
        let settings = self.settings();
        let deadline = scope.deadline.unwrap_or_else(|| Deadline::after(settings.query_timeout));
        let Deadline { start, timeout } = deadline;
        let key = if timeout < settings.query_timeout { "timeout" } else { "limits.query_timeout" };
        let late = |_| Error::Timeout { timeout, key };
        let permit = timeout_at(start + timeout, self.resources.queries.enter()).await.map_err(late)??;
        self.cluster.before_read(deadline.remaining()).await.map_err(Error::from)?;
        let Scope { consistency, partial, .. } = scope;
        let source =
            self.cluster.source(ReadOptions { consistency, partial, timeout: Some(deadline.remaining()) });
        let source = crate::dedup::deduplicate(
            source,
            self.dedup_interval_ms(&scope.namespace).filter(|_| !scope.is_internal),
        );
        let source = Restricted { scope, source };
        let reader = Reader { settings, queued: start.elapsed(), source, database: self.clone() };
        // The permit moves to the thread, so that abandoned work counts until it actually stops.
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&reader)
        });
        timeout_at(start + timeout, task).await.map_err(late)?.map_err(|_| {
            self.resources.metrics.query_panics.inc();
            Error::Panicked
        })?
    }
}

/// Reads the series within a [`Scope`]. Its methods block.
pub struct Reader {
    /// The settings at the start of the read.
    pub settings: Settings,
    /// Time between the start of the request and that of its evaluation.
    pub queued: Duration,
    pub(crate) source: Restricted,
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
        if self.database.dedup_interval_ms(&scope.namespace).is_some() {
            return self.range(text, range, step_ms, params);
        }
        let timeout = scope.deadline.map_or(self.settings.query_timeout, Deadline::remaining) / 8;
        let timeout = Some(timeout.min(DIGESTS_TIMEOUT));
        let reading = ReadOptions { consistency: scope.consistency, partial: false, timeout };
        self.evaluate(params, |engine, params| {
            results.answer(&result_cache::Request {
                text,
                range,
                step_ms,
                options: &engine.options,
                params,
                scope,
                deleted: cluster.view().deleted,
                readable: storage.visible(TimeRange { min: Timestamp::MIN, max: storage.clock().now() }),
                evaluate: &|part, params| {
                    engine.range(&self.source, text, part.min, part.max, step_ms, params)
                },
                digests: &|ranges| cluster.digests(reading, ranges),
            })
        })
    }

    fn evaluate(
        &self,
        params: Params,
        attempt: impl Fn(&query::Engine, &Params) -> Result<Answer, query::Error>,
    ) -> Result<Answer, Error> {
        let engine = query::Engine::new(self.settings.query.clone());
        let params = Params { account: self.account().clone(), ..params };
        let answer = retry_after_damage(|_| Ok(attempt(&engine, &params)?))?;
        self.count_query(answer.samples_read);
        Ok(answer)
    }

    /// Adds a finished query to the metrics. PromQL queries are counted automatically.
    pub fn count_query(&self, samples_read: u64) {
        self.database.resources.metrics.query(samples_read, self.queued);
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
