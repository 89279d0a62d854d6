//! Admits a write, repeats its attempts, and waits until it is durable.
//!
//! A typical batch takes well under a millisecond and holds no lock for long, so it is decoded and appended on the
//! caller's runtime thread. For a large one, the runtime first moves its other tasks away from that thread.

use super::latency::{LatencyTracker, WriteLatencies};
use super::origin::{Admission, Stage};
use super::stages::{Interruption, PendingWrite};
use super::uptime::Uptime;
use super::{Origin, PairDetector, Pairs, SeriesLimiter, Ticket};
use crate::Error;
use crate::namespace::limits::RATE;
use crate::namespace::{Catalog, Namespace, Tenancy};
use crate::read::Queries;
use crate::resources::{Environment, Scope, Settings, block_if, retry_delay};
use ingest::store::Decoded;
use ingest::{Counted, Limits, Refusal, Stored};
use model::{Batch, Busy, SeriesKey, Sink, Timestamp};
use parking_lot::Mutex;
use planted::plant;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// Interval between reports of the write latency.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Callback that decodes rows into an empty batch. It is called once for each attempt.
pub type Fill<'a> = dyn FnMut(&mut Batch, SeriesKey, &Limits) -> Result<Decoded, Refusal> + Send + 'a;

/// The input of a write.
pub struct Rows<'a> {
    /// The buffer for `fill`.
    pub batch: &'a mut Arc<Batch>,
    pub fill: &'a mut Fill<'a>,
    /// The timestamp that this node gave to samples without one. The clock check ignores those.
    pub assigned_time: Option<Timestamp>,
    /// Whether decoding may take long.
    pub is_large: bool,
    /// A hash of the name of the sending program, or 0 if that is unknown.
    pub program: u64,
}

impl<'a> Rows<'a> {
    /// Returns rows of any size that have their own timestamps.
    pub fn new(batch: &'a mut Arc<Batch>, fill: &'a mut Fill<'a>) -> Rows<'a> {
        Rows { batch, fill, assigned_time: None, is_large: true, program: 0 }
    }
}

pub struct Pipeline {
    pub(super) env: Arc<Environment>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) queries: Arc<Queries>,
    pub(crate) pairs: Arc<Pairs>,
    pub detector: Arc<PairDetector>,
    pub series: Arc<SeriesLimiter>,
    latencies: WriteLatencies,
    pub(super) uptime: Mutex<Uptime>,
}

impl Pipeline {
    pub(crate) fn new(env: Arc<Environment>, catalog: Arc<Catalog>, queries: Arc<Queries>) -> Arc<Pipeline> {
        Arc::new(Pipeline {
            pairs: Pairs::new(env.clone(), catalog.clone()),
            detector: PairDetector::new(env.clone(), catalog.clone(), queries.clone()),
            series: Arc::new(SeriesLimiter::new(env.clone())),
            latencies: WriteLatencies::default(),
            uptime: Mutex::default(),
            env,
            catalog,
            queries,
        })
    }

    pub fn ticket(&self, origin: Origin, scope: Scope) -> Ticket {
        Ticket { scope, origin, deletions: self.catalog.snapshot().deletions.clone() }
    }

    /// Moves a ticket to the present, for the next part of a long upload. An invalid ticket stays invalid.
    pub fn renew(&self, ticket: &mut Ticket) {
        let deletions = self.catalog.snapshot().deletions.clone();
        if ticket.check().is_ok() {
            ticket.deletions = deletions;
        }
    }

    /// Stores rows, and waits until they are durable. Samples that the namespace's settings drop count as written,
    /// because senders treat other counts as a failure.
    pub async fn write(&self, ticket: &Ticket, rows: Rows<'_>) -> Result<Stored, Error> {
        let start = self.env.now();
        let result = self.try_write(ticket, rows).await;
        if let Ok(stored) = &result
            && !stored.problems.is_empty()
            && ticket.origin != Origin::Own
        {
            let now_ms = self.env.clock().running_ms();
            self.env.resources.rejections.record_write(now_ms, &ticket.scope.namespace, &stored.problems);
        }
        if ticket.origin.is_sender()
            && let Err(Error::Overloaded { .. } | Error::Data(_) | Error::Control(_)) = &result
            && !matches!(result, Err(Error::Data(model::Error::Limit { .. })))
            // A sender over its namespace's rate never catches up, so the rules would wait in vain.
            && !matches!(result, Err(Error::Overloaded { key, .. }) if key == RATE.setting)
            && let Some(namespace) = self.catalog.find(&ticket.scope.namespace)
        {
            let start_ms = self.env.clock().now().0 - common::time::millis(self.env.now() - start);
            namespace.tenant.arrivals.lock().record_refusal(start_ms);
        }
        result
    }

    async fn try_write(&self, ticket: &Ticket, mut rows: Rows<'_>) -> Result<Stored, Error> {
        if ticket.origin.needs(Admission::Create)
            && self.catalog.find(&ticket.scope.namespace).is_none()
            && self.catalog.tenancy() == Tenancy::Auto
        {
            // A request that is refused must not create its namespace.
            let limits = Limits { account: ticket.scope.account.nested(), ..self.env.settings().ingest };
            let mut batch = Batch::default();
            let Decoded { problems, .. } =
                block_if(rows.is_large, || (rows.fill)(&mut batch, self.env.engine.key(), &limits))?;
            if batch.series.is_empty() && !problems.is_empty() {
                let mut stored = Stored::nothing();
                stored.problems = problems;
                return Ok(stored);
            }
        }
        plant!(RefuseForPlacement, return Err(model::Error::Busy(Busy::PlacementChanging).into()));
        let namespace = self.admit(ticket).await?;
        let start = self.env.now();
        let PendingWrite { mut stored, relabeled, standby_exemplars, senders, _limits } =
            self.store(ticket, &namespace, &mut rows).await?;
        let mut standby = Counted::default();
        if !senders.is_empty() {
            let finish = Box::pin(self.finish_senders(ticket, &namespace, senders, &mut stored));
            let timeout = self.env.settings().write_timeout.saturating_sub(self.env.now() - start);
            standby = self.in_time(timeout, finish).await?;
        }
        self.count_skipped(&mut stored, relabeled, Counted { exemplars: standby_exemplars, ..standby });
        if ticket.origin.passes(Stage::Charge) {
            self.series.finish_write(&namespace, &mut stored, rows.batch).await;
        }
        Ok(stored)
    }

    /// Like [`Pipeline::write`], for decoded rows whose origin has no senders.
    pub async fn write_batch(&self, ticket: &Ticket, rows: &Batch) -> Result<Stored, Error> {
        let namespace = self.admit(ticket).await?;
        let mut copy = |batch: &mut Batch, _, _: &Limits| {
            batch.clone_from(rows);
            Ok(Decoded::default())
        };
        Ok(self.store(ticket, &namespace, &mut Rows::new(&mut Arc::default(), &mut copy)).await?.stored)
    }

    async fn admit(&self, ticket: &Ticket) -> Result<Arc<Namespace>, Error> {
        ticket.check()?;
        if ticket.origin.needs(Admission::Create) {
            self.catalog.create_on_demand(&ticket.scope.namespace).await?;
        }
        let namespace = self.catalog.resolve(&ticket.scope.namespace).await?;
        if ticket.origin.needs(Admission::Throttle)
            && let Some(rate) = namespace.config.samples_per_second_max
            && let Some(wait_s) =
                ticket.origin.rate(&namespace.tenant).lock().wait_s(rate, self.env.clock().running_ms())
        {
            return Err(RATE.overloaded(&namespace, self.env.clock().running_ms(), wait_s));
        }
        if ticket.origin.needs(Admission::Create) {
            namespace.check_disk()?;
        }
        if ticket.origin.passes(Stage::SplitPairs) && namespace.config.ha_replica_label.is_some() {
            self.pairs.await_lease().await;
        }
        Ok(namespace)
    }

    /// Retries after a first election, a shortage of memory or a new epoch.
    async fn store(
        &self,
        ticket: &Ticket,
        namespace: &Namespace,
        rows: &mut Rows<'_>,
    ) -> Result<PendingWrite, Error> {
        let settings = self.env.settings();
        let start = self.env.now();
        let mut adopting = None;
        loop {
            let namespace = adopting.as_deref().unwrap_or(namespace);
            let cause = match self.attempt(ticket, namespace, rows, &settings, adopting.is_some()).await {
                Ok(appended) => return Ok(appended),
                Err(Interruption::Election(candidates)) => {
                    self.pairs.elect_first(namespace.name(), candidates).await?;
                    continue;
                }
                Err(Interruption::Rollups(rollups)) => {
                    adopting = Some(Box::pin(self.adopt_rollups(namespace.name(), rollups)).await?);
                    continue;
                }
                Err(Interruption::Failure(error)) => match error {
                    Error::Decode(refusal) if refusal.is_temporary() => Busy::Memory,
                    Error::Data(model::Error::Busy(
                        cause @ (Busy::ConcurrentDeletion | Busy::PlacementChanging),
                    )) => cause,
                    error => return Err(error),
                },
            };
            *rows.batch = Arc::default();
            let delay = retry_delay(self.env.now() - start, settings.write_queue_timeout);
            self.env.sleep(delay.ok_or(model::Error::Busy(cause))?).await;
        }
    }

    async fn attempt(
        &self,
        ticket: &Ticket,
        namespace: &Namespace,
        rows: &mut Rows<'_>,
        settings: &Settings,
        has_adopted: bool,
    ) -> Result<PendingWrite, Interruption> {
        let start = self.env.now();
        let permit = match ticket.origin.needs(Admission::Queue) {
            true => Some(
                self.env.resources.writes.enter(namespace.name(), |timeout| self.env.sleep(timeout)).await?,
            ),
            false => None,
        };
        let mut limits = Limits { account: ticket.scope.account.nested(), ..settings.ingest.clone() };
        if ticket.origin == Origin::RuleState {
            // The state of an alert has all labels of its result, with longer names, and some more.
            limits = limits.before_relabeling();
        }
        let horizons = self.known_horizons(ticket.origin, namespace);
        let is_large = rows.is_large;
        let append = AssertUnwindSafe(|| self.append(ticket, namespace, rows, limits, has_adopted));
        let mut appended = block_if(is_large, || catch_unwind(append)).map_err(|_| Error::Panicked)??;
        drop(permit);
        let durable = self.in_time(settings.write_timeout, appended.stored.wait(rows.batch)).await;
        if ticket.origin.passes(Stage::Charge) {
            self.latencies.record(self.env.now() - start);
        }
        plant!(IgnoreFailedWrite, let durable = Ok(()));
        durable?;
        if let Some(known) = horizons {
            Box::pin(self.confirm_horizons(ticket.origin, namespace.name(), known, rows.batch)).await?;
        }
        if ticket.origin.is_sender() {
            self.record_arrival(ticket.origin, &namespace.tenant, rows);
        }
        if !matches!(ticket.origin, Origin::Own | Origin::Restore | Origin::Rollup) {
            self.env.resources.metrics.stored(&appended.stored);
        }
        Ok(appended)
    }

    pub(super) async fn in_time<T, E: From<model::Error>>(
        &self,
        timeout: Duration,
        write: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.env.within(timeout, write).await.ok_or(model::Error::Busy(Busy::WriteTimeout))?
    }

    pub(super) fn count_skipped(&self, stored: &mut Stored, relabeled: Counted, standby: Counted) {
        if [relabeled, standby] != [Counted::default(); 2] {
            let total = |skipped: Counted| skipped.samples + skipped.histograms;
            self.env.resources.metrics.skipped(total(relabeled), total(standby));
            stored.written.samples += relabeled.samples + standby.samples;
            stored.written.histograms += relabeled.histograms + standby.histograms;
            stored.written.exemplars += relabeled.exemplars + standby.exemplars;
        }
    }

    /// Reports write latency to the cluster node, so that shard copying can back off.
    pub(crate) async fn report_latency(self: Arc<Self>) {
        let mut tracker = LatencyTracker::default();
        loop {
            self.env.sleep(REPORT_INTERVAL).await;
            // Count moves to other nodes too, because this node may be their source.
            let is_copying = self.env.cluster.view().placement.moving().next().is_some();
            if let Some((latency, baseline)) = tracker.update(&self.latencies, is_copying) {
                self.env.cluster.tell_latency(latency, baseline).await;
            }
        }
    }
}
