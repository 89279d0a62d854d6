//! Admits reads, and runs them on blocking threads.

use super::reader::lowest;
use super::result_cache::ResultCache;
use super::{ReadPlan, Reader};
use crate::Error;
use crate::namespace::limits::{self, QUERIES};
use crate::namespace::{Catalog, Namespace};
use crate::resources::gate::{self, Permit};
use crate::resources::{Environment, Purpose, Scope, slices};
use cluster_node::performer::Thread;
use model::{Account, ColdReads};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub struct Queries {
    env: Arc<Environment>,
    catalog: Arc<Catalog>,
    results: Arc<ResultCache>,
}

impl Queries {
    pub(crate) fn new(env: Arc<Environment>, catalog: Arc<Catalog>) -> Arc<Queries> {
        let results = ResultCache::new(
            env.resources.ledger.clone(),
            env.resources.metrics.query_cache_hits.clone(),
            env.resources.cached_samples_min,
        );
        Arc::new(Queries { env, catalog, results: Arc::new(results) })
    }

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
        self.env.resources.query_log.track(record, request).await
    }

    /// Runs `work` on a blocking thread, inside the query gate and within the deadline. Call this within
    /// [`Queries::track`], which stops work that has missed its deadline.
    pub async fn run<T: Send + 'static, E: From<Error> + Send + 'static>(
        &self,
        mut scope: Scope,
        work: impl FnOnce(&Reader) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let timeout_max = self.env.settings().query_timeout;
        let deadline = *scope.deadline.get_or_insert_with(|| self.env.deadline(timeout_max));
        let key = if deadline.timeout < timeout_max { "timeout" } else { "limits.query_timeout" };
        let late = || Error::Timeout { timeout: deadline.timeout, key };
        let namespaces = self.catalog.resolve_all(&scope.namespace).await?;
        let permit = self
            .env
            .within(self.env.remaining(deadline), self.enter(&namespaces, scope.purpose))
            .await
            .ok_or_else(late)??;
        self.env.cluster.before_read(self.env.remaining(deadline)).await.map_err(Error::from)?;
        let snapshot = self.catalog.snapshot();
        // A horizon may have moved while the read was waiting.
        let current = |old: &Arc<Namespace>| {
            snapshot.get(old.name()).filter(|new| new.id == old.id).unwrap_or(old).clone()
        };
        let namespaces = Vec::from_iter(namespaces.iter().map(current));
        let plan = ReadPlan::new(scope, &namespaces, &snapshot, self.env.clock());
        let permit = Arc::new(permit);
        let gate = &self.env.resources.queries;
        let slice = gate.slice;
        let queued = self.env.now() - deadline.start;
        let overdue = gate.overdue(Arc::downgrade(&permit), queued, |timeout| self.env.sleep(timeout));
        let pacer = slice.map(|slice| {
            let permit = permit.clone();
            let env = self.env.clone();
            Arc::new(move |account: &Account| slices::pace(&permit, slice, account, env.now())) as _
        });
        let reader = Reader {
            pacer: query::Pacer(pacer),
            settings: self.env.settings(),
            queued,
            source: plan.open_cluster(&self.env.cluster, self.env.remaining(deadline)),
            namespaces,
            env: self.env.clone(),
            results: self.results.clone(),
            deleted: snapshot.view.deleted,
            missing: Default::default(),
            catalog: self.catalog.clone(),
        };
        let catalog = self.catalog.clone();
        let task = self.env.cluster.performer().run(Thread::Any, move || {
            // Abandoned work keeps its place until it actually stops.
            let permit = permit;
            slices::take_cpu(reader.env.now());
            let start = reader.env.now();
            let cold_before = reader.account().cold_reads();
            let result = work(&reader);
            permit.charge(slice.map_or_else(Default::default, |_| slices::take_cpu(reader.env.now())));
            charge(&catalog, &reader, (reader.env.now() - start).as_secs_f64(), cold_before);
            result
        });
        let finished = tokio::select! { biased;
            finished = self.env.within(self.env.remaining(deadline), task) => finished.ok_or_else(late)?,
            error = overdue, if slice.is_some() => return Err(error.into()),
        };
        finished.map_err(|_| {
            self.env.resources.metrics.query_panics.inc();
            Error::Panicked
        })?
    }

    /// Returns the plan for reading a namespace as it is stored, outside of the query gate.
    pub(crate) fn plan_stored(&self, namespace: &Arc<Namespace>) -> ReadPlan {
        let scope = Scope { purpose: Purpose::State, ..Scope::default() };
        ReadPlan::new(scope, std::slice::from_ref(namespace), &self.catalog.snapshot(), self.env.clock())
    }

    /// Drops the cached results that are outdated, or all if memory is short.
    pub(crate) fn relieve(&self) {
        self.results.relieve(self.env.cluster.view().deleted);
    }

    /// Enters the query gate. A read of several namespaces counts for the one with the lowest limit.
    async fn enter(&self, namespaces: &[Arc<Namespace>], purpose: Purpose) -> Result<Permit, Error> {
        let gate = &self.env.resources.queries;
        gate.set_hung(self.env.cluster.disk_latency().hung_reads + self.env.engine.cold_readers());
        let sleep = |timeout| self.env.sleep(timeout);
        let Some((max, namespace)) =
            lowest(namespaces, |config| config.query_concurrency_max).filter(|_| purpose != Purpose::State)
        else {
            return gate
                .enter_within(namespaces[0].name(), purpose, u64::MAX, sleep)
                .await
                .map_err(|_| gate.full());
        };
        let elsewhere = namespace.tenant.queries_elsewhere.load(Relaxed);
        let running_max = limits::queries_on_node(max, gate.demand(namespace.name()) + 1, elsewhere);
        gate.enter_within(namespace.name(), purpose, running_max, sleep).await.map_err(|is_at_max| {
            match is_at_max {
                true => QUERIES.overloaded(namespace, self.env.clock().running_ms(), gate::RETRY_AFTER_S),
                false => gate.full(),
            }
        })
    }
}

/// Adds a finished read to the costs of its namespaces. A long request is several reads in one account.
fn charge(catalog: &Catalog, reader: &Reader, seconds: f64, cold_before: ColdReads) {
    let count = reader.namespaces.len() as u64;
    let seconds = seconds / count as f64;
    let cold = reader.account().cold_reads();
    for (namespace, keys) in reader.namespaces.iter().zip(reader.source.take_reads()) {
        let mut counters = namespace.tenant.counters.lock();
        counters.query_seconds += seconds;
        counters.cold_requests += (cold.requests - cold_before.requests).div_ceil(count);
        counters.cold_read_bytes += (cold.bytes - cold_before.bytes) / count;
        drop(counters);

        if !keys.is_empty() && catalog.exists(&namespace.id) {
            catalog.with_reads(|reads| {
                reads.record(namespace.name(), keys, reader.env.clock().now().0, seconds)
            });
        }
    }
}

struct CancelOnDrop(Account);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
