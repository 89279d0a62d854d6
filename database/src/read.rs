//! The read path: the query log, the concurrency limit, the deadline, and a blocking thread with a [`Reader`].

use crate::scope::Restricted;
use crate::{Database, Deadline, Error, Scope, Settings};
use cluster::node::ReadOptions;
use model::{Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Source, TimeRange, Timestamp};
use query::{Answer, Params};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

impl Database {
    /// Runs `work` on a blocking thread, within the query concurrency limit and the deadline. With a `record`, it is
    /// listed in the query log and can be stopped there. Dropping the future cancels the work.
    pub async fn query<T: Send + 'static, E: From<Error> + ToString + Send + 'static>(
        self: &Arc<Self>,
        scope: Scope,
        record: Option<api::QueryRecord>,
        work: impl FnOnce(&Reader) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let limit = self.settings().query_timeout;
        let deadline = scope.deadline.unwrap_or_else(|| Deadline::after(limit));
        let evaluation = async {
            let permit = self.resources.queries.enter(1).await?;
            let reader = self.reader(scope, deadline).await?;
            let Deadline { start, timeout } = deadline;
            let key = if timeout < limit { "timeout" } else { "limits.query_timeout" };
            let result = tokio::time::timeout_at(start + timeout, reader.run(Some(permit), work)).await;
            result.unwrap_or(Err(Error::Timeout { timeout, key }))?
        };
        match record {
            Some(record) => self.resources.query_log.track(record, evaluation).await,
            None => evaluation.await,
        }
    }

    /// Produces one chunk of a streamed response on a blocking thread, within the query concurrency limit. A stream may
    /// take any time, so the timeout starts again with each chunk, and applies only to reads from other nodes.
    pub async fn query_piece<T: Send + 'static>(
        self: &Arc<Self>,
        scope: Scope,
        work: impl FnOnce(&Reader) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let permit = self.resources.queries.enter(1).await?;
        let timeout = scope.deadline.map_or(self.settings().query_timeout, |deadline| deadline.timeout);
        self.reader(scope, Deadline::after(timeout)).await?.run(Some(permit), work).await?
    }

    pub(crate) async fn reader(self: &Arc<Self>, scope: Scope, deadline: Deadline) -> Result<Reader, Error> {
        scope.check_namespace()?;
        self.cluster.before_read(deadline.remaining()).await?;
        let Scope { consistency, partial, .. } = scope;
        let source =
            self.cluster.source(ReadOptions { consistency, partial, timeout: Some(deadline.remaining()) });
        Ok(Reader {
            settings: self.settings(),
            queued: deadline.start.elapsed(),
            source: Restricted { scope, source },
            cancel: Arc::default(),
            database: self.clone(),
        })
    }
}

/// Reads the series within a [`Scope`]. Its methods block.
pub struct Reader {
    /// The settings at the start of the read.
    pub settings: Settings,
    /// Time between the start of the request and that of its evaluation.
    pub queued: Duration,
    pub(crate) source: Restricted,
    /// Set when the read is abandoned: the client disconnected, or the query timed out or was stopped.
    pub(crate) cancel: Arc<AtomicBool>,
    pub(crate) database: Arc<Database>,
}

impl Reader {
    /// Runs `work` on a blocking thread. The permit moves there, so that abandoned work counts until it actually stops.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        permit: Option<OwnedSemaphorePermit>,
        work: impl FnOnce(&Reader) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (_cancel, resources) = (CancelOnDrop(self.cancel.clone()), self.database.resources.clone());
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&self)
        });
        task.await.map_err(|_| {
            resources.metrics.query_panics.inc();
            Error::Panicked
        })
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

    fn evaluate(
        &self,
        params: Params,
        attempt: impl Fn(&query::Engine, &Params) -> Result<Answer, query::Error>,
    ) -> Result<Answer, Error> {
        let engine = query::Engine::new(self.settings.query.clone());
        let params = Params { cancel: Some(self.cancel.clone()), ..params };
        let answer = retry_after_damage(|_| Ok(attempt(&engine, &params)?))?;
        self.count_query(answer.samples_read);
        Ok(answer)
    }

    /// Adds a finished query to the metrics. PromQL queries are counted automatically.
    pub fn count_query(&self, samples_read: u64) {
        self.database.resources.metrics.query(samples_read, self.queued);
    }

    pub fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        Ok(self.source.series(query)?)
    }

    pub fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        Ok(self.source.label_names(query)?)
    }

    pub fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        Ok(self.source.label_values(name, query)?)
    }

    pub fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        Ok(self.source.metadata(family)?)
    }

    pub fn exemplars(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Limited<Exemplar>, Error> {
        Ok(self.source.exemplars(selectors, range)?)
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

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
